//! A topic that is compacted or has a short retention, and its producer, which writes keys and deletes most of them soon afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coreline_dataplane::runtime::clock;
use coreline_wire::record::BatchBuilder;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};

use super::client::{Client, Failed, TIMEOUT, checked, text};
use super::load::Load;
use super::nodes::Nodes;

pub(super) const TOPIC: &str = "keyed";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cleanup {
    Compaction,
    /// Most faults last longer than `delete.retention.ms`.
    HastyCompaction,
    Retention,
}

impl Cleanup {
    pub(super) fn configs(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Cleanup::Compaction => &[("cleanup.policy", "compact"), ("segment.ms", "200"), ("min.cleanable.dirty.ratio", "0")],
            Cleanup::HastyCompaction => {
                &[("cleanup.policy", "compact"), ("segment.ms", "200"), ("min.cleanable.dirty.ratio", "0"), ("delete.retention.ms", "100")]
            }
            Cleanup::Retention => &[("retention.ms", "100"), ("segment.ms", "200")],
        }
    }
}

/// For the keys whose fate is certain: whether they must have a value.
pub(super) type Fates = BTreeMap<String, bool>;

/// Runs until the producers of `load` end. Each request writes a key and deletes an earlier one, and is sent once.
pub(super) async fn write(nodes: Nodes, load: Arc<Load>, pause: Duration) -> Fates {
    let (mut client, mut fates) = (Client::new(&nodes), Fates::new());
    for number in 3.. {
        if load.is_written.load(Ordering::Relaxed) {
            break;
        }
        let (new, old) = (number.to_string(), (number % 4 != 0).then(|| (number - 3).to_string()));
        // A request that has failed may still take effect, even after a later one.
        let is_certain = old.as_ref().is_some_and(|old| fates.remove(old).is_some());
        match send(&mut client, &new, old.as_deref()).await {
            Ok(()) => fates.extend([(new, true)].into_iter().chain(old.filter(|_| is_certain).map(|old| (old, false)))),
            Err(_) => client.back_off().await,
        }
        clock::sleep(pause).await;
    }
    fates
}

async fn send(client: &mut Client<Nodes>, new: &str, old: Option<&str>) -> Result<(), Failed> {
    let ((leader, _), mut batch, now_ms) = (client.leader(TOPIC, 0)?, BatchBuilder::new(), coreline_dataplane::time::now_ms());
    batch.push(now_ms, Some(new.as_bytes()), Some(b"value"), &[]);
    old.into_iter().for_each(|old| batch.push(now_ms, Some(old.as_bytes()), None, &[]));
    let data = PartitionProduceData::default().with_records(Some(batch.build().unwrap()));
    let topic = TopicProduceData::default().with_name(text(TOPIC).into()).with_partition_data(vec![data]);
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(1_000).with_topic_data(vec![topic]);
    checked(client.call(&leader, 9, &request, TIMEOUT).await?.responses[0].partition_responses[0].error_code)
}
