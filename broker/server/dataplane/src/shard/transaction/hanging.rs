//! Aborts transactions that are open in a partition although no coordinator knows them, as after an unclean election has lost a marker.
//!
//! A coordinator knows a transaction from before its first batch until all its markers are committed. So one is hanging if every partition
//! of `__transaction_state` is loaded somewhere and does not have it, and its producer has appended nothing since the question.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, ProducerId};

use super::markers;
use super::relay::{self, Call, Reply};
use crate::metadata::image::TRANSACTION_STATE_TOPIC;
use crate::metrics::Counter;
use crate::partition::claim::{Cause, Marker, Producer};
use crate::runtime::clock;
use crate::shard::Shard;
use crate::time;

/// How often a shard looks at its partitions.
const EVERY: Duration = Duration::from_secs(60);
/// A transaction is looked into when it is this much older than `transaction.max.timeout.ms`.
const GRACE_MS: i64 = 5 * 60_000;

/// Looks for hanging transactions in the partitions of this shard, until the future is dropped.
pub async fn run(shard: &Rc<Shard>) {
    loop {
        clock::sleep(EVERY).await;
        let before_ms = time::passed_ms() - i64::from(shard.config.transaction_max_timeout_ms) - GRACE_MS;
        for (id, leader_epoch, known) in shard.partitions.open_since(before_ms).await {
            let Some(open) = known.transaction else { continue };
            if !is_unknown(shard, open.producer_id, id).await {
                continue;
            }
            let marker = Marker {
                producer: Producer { id: known.producer_id, epoch: known.epoch },
                committed: false,
                coordinator_epoch: known.coordinator_epoch,
                raises_epoch: false,
                cause: Cause::Hanging(open.last_offset),
            };
            if markers::write(shard, marker, id, leader_epoch).await.is_ok() {
                shard.metrics.inc(Counter::HangingTransactionsAborted);
                tracing::warn!(
                    partition = %id, producer_id = open.producer_id.get(), first_offset = open.first_offset.get(),
                    "aborted a hanging transaction that no coordinator knows"
                );
            }
        }
    }
}

/// Whether the leaders of all partitions of `__transaction_state` say that they do not have it.
pub async fn is_unknown(shard: &Rc<Shard>, producer: ProducerId, id: TopicPartition) -> bool {
    let image = shard.image();
    let Some(topic) = image.topic_by_name(TRANSACTION_STATE_TOPIC) else { return false };
    let mut strangers = BTreeSet::new();
    for node in topic.partitions.iter().map(|partition| partition.leader).collect::<BTreeSet<BrokerId>>() {
        let Some(Reply::Strangers(some)) = relay::call(shard, node, Call::Strangers(producer, id)).await else { return false };
        strangers.extend(some);
    }
    (0..).zip(topic.partitions.iter()).all(|(index, partition)| strangers.contains(&(index, partition.leader_epoch)))
}
