//! The neighbour that floods a node with Metadata requests for many partitions.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use coreline_wire::ApiKey;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, TopicName};

use super::crew::Work;
use super::pipeline::Flood;
use super::stage::Stage;
use crate::client::request::encode;

/// Kafka's controller refuses a single topic of 10,000 partitions.
pub(crate) const PARTITIONS_PER_TOPIC: u32 = 1_000;
/// More than Kafka's three network threads, so that the quiet client's thread gets one.
const CONNECTIONS: usize = 4;
/// Of each connection.
const IN_FLIGHT_MAX: u64 = 16;
const REQUESTS_PER_S_MAX: u64 = 250;
const DRAIN: Duration = Duration::from_secs(5);
/// Error code, index, leader, and one replica in two lists: no version has a shorter partition.
const PARTITION_BYTES_MIN: usize = 20;

pub(super) fn start(stage: &mut Stage<'_>) -> io::Result<()> {
    // They are at most `PARTITIONS_PER_TOPIC` or a multiple of it, so all topics are alike.
    let partitions = stage.plan.partitions;
    let topics = partitions.div_ceil(PARTITIONS_PER_TOPIC);
    let names: Vec<String> = (0..topics).map(|index| stage.site.name(&format!("wide-{index}"))).collect();
    let topology = stage.site.create_topics(&names, partitions / topics, &BTreeMap::new())?;
    let version = topology.versions.of(ApiKey::Metadata).ok_or_else(|| io::Error::other("no common version of Metadata"))?;
    let topics = names.into_iter().map(|name| MetadataRequestTopic::default().with_name(Some(TopicName(name.into()))));
    let request = MetadataRequest::default().with_topics(Some(topics.collect())).with_allow_auto_topic_creation(false);
    let request = encode(version, 0, &request)?.to_vec();
    // Decoding an answer would cost more than the broker spends on it.
    let judge = move |answer: &[u8]| {
        if answer.len() < partitions as usize * PARTITION_BYTES_MIN {
            return Err(io::Error::other(format!("an answer of {} bytes cannot list {partitions} partitions", answer.len())));
        }
        Ok(Work { count: 1, bytes: answer.len() as u64 })
    };
    for _ in 0..CONNECTIONS {
        let flood = Flood { requests: vec![request.clone()], in_flight_max: IN_FLIGHT_MAX, per_s_max: REQUESTS_PER_S_MAX, drain: DRAIN };
        let node = stage.node.clone();
        stage.crew.spawn(move |tally| flood.run(&node, tally, judge))?;
    }
    Ok(())
}
