//! Finds log start offsets for the group coordinator, which knows no logs: where a group starts an added partition, and which offsets of
//! idle groups have lost their records.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use coreline_wire::TopicPartition;
use coreline_wire::ids::Offset;
use futures_util::{StreamExt, stream};

use crate::coordinator::GroupCoordinator;
use crate::coordinator::group::GroupEvent;
use crate::coordinator::messages::{FetchAnswer, FetchedOffset};
use crate::runtime::clock;
use crate::runtime::yield_budget::Pace;
use crate::shard::Shard;
use crate::shard::node::topic_metrics;
use crate::shard::share::admin::{CALLS_AT_ONCE, log_range};
use crate::time;

/// Time for the leaders of all added partitions of a request.
const STARTS_WITHIN: Duration = Duration::from_secs(2);

/// Moves the offsets that stand for a first record past what was deleted, because a client takes offset 0 for out of range then.
/// Without an answer they stay 0: one partition without a leader must not keep the group from the others.
pub async fn fill_in(shard: &Rc<Shard>, answer: &mut FetchAnswer) {
    let (image, deadline, mut open) = (shard.image(), time::now() + STARTS_WITHIN, Vec::new());
    for (name, offsets) in &mut answer.topics {
        let Some(topic) = image.topic_id(name) else { continue };
        let starts = offsets.iter_mut().filter(|offset| offset.is_start);
        open.extend(starts.map(|offset| (TopicPartition { topic, partition: offset.partition }, offset)));
    }
    let find = async |(id, fetched): (TopicPartition, &mut FetchedOffset)| {
        fetched.offset = log_range(shard, id, deadline).await.map_or(fetched.offset, |log| log.start);
    };
    if !open.is_empty() {
        Box::pin(stream::iter(open).for_each_concurrent(CALLS_AT_ONCE, find)).await;
    }
}

/// On the metadata shard: tells the coordinator where all logs start, for as long as it keeps idle offsets. Runs until it is cancelled.
pub async fn report(shard: &Shard) {
    let Some(groups) = &shard.coordinator else { return };
    loop {
        clock::sleep(Duration::from_millis(shard.config.offsets_retention_check_interval_ms.unsigned_abs())).await;
        if !groups.inspect(GroupCoordinator::has_idle_offsets) {
            // A restore can bring a topic's id back with a lower start.
            groups.send_event(GroupEvent::LogStarts(BTreeMap::new()));
            continue;
        }
        let mut shares = topic_metrics::of_node(shard).await.unwrap_or_default();
        if let Some(quorum) = &shard.quorum {
            shares.extend(quorum.ends().await);
        }
        let (mut starts, mut pace) = (BTreeMap::new(), Pace::new());
        for share in shares {
            let trimmed = share.logs.iter().filter(|(_, log)| log.start > Offset::ZERO);
            starts.extend(trimmed.map(|(partition, log)| (TopicPartition { topic: share.topic, partition: *partition }, log.start)));
            pace.steps(1 + share.logs.len() / 16).await;
        }
        groups.send_event(GroupEvent::LogStarts(starts));
    }
}
