//! Finds offsets of logs for the group coordinator, which knows none: where a group starts an added partition or goes on after an undelete
//! or a switch, and which offsets of idle groups have lost their records.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use coreline_wire::TopicPartition;
use coreline_wire::ids::Offset;
use futures_util::{StreamExt, stream};

use crate::coordinator::GroupCoordinator;
use crate::coordinator::group::GroupEvent;
use crate::coordinator::group::record::Interruption;
use crate::coordinator::messages::{FetchAnswer, FetchedOffset, Implied, OffsetCommit, PartitionCommit, TopicCommit};
use crate::runtime::clock;
use crate::runtime::yield_budget::Pace;
use crate::shard::Shard;
use crate::shard::node::topic_metrics;
use crate::shard::share::admin::{CALLS_AT_ONCE, log_range};
use crate::shard::share::calls::{self, Backoff, Done, Errand};
use crate::time;

/// Time for the leaders of all such partitions of a request.
const STARTS_WITHIN: Duration = Duration::from_secs(2);

/// Finds the offsets that stand for a place. Even a first record needs that, because a client takes offset 0 for out of range once it is
/// deleted. Without an answer they stay 0, which skips nothing: one partition without a leader must not keep the group from the others.
pub async fn fill_in(shard: &Rc<Shard>, group: &str, answer: &mut FetchAnswer) {
    let (image, deadline, mut open) = (shard.image(), time::now() + STARTS_WITHIN, Vec::new());
    for (name, offsets) in &mut answer.topics {
        let Some(topic) = image.topic_id(name) else { continue };
        let implied = offsets.iter_mut().filter(|offset| offset.implied.is_some());
        open.extend(implied.map(|offset| (TopicPartition { topic, partition: offset.partition }, offset)));
    }
    if open.is_empty() {
        return;
    }
    let find = async |(id, fetched): (TopicPartition, &mut FetchedOffset)| {
        let told = match fetched.implied {
            Some(Implied::Interrupted(note) | Implied::Running(note)) => {
                clock::within(deadline.saturating_duration_since(time::now()), told(shard, id, note)).await
            }
            _ => None,
        };
        fetched.offset = match told {
            Some(offset) => offset,
            // A leader of release 0.3.0 answers only this.
            None => log_range(shard, id, deadline + STARTS_WITHIN / 4).await.map_or(fetched.offset, |log| log.start),
        };
        told.filter(|_| matches!(fetched.implied, Some(Implied::Interrupted(_)))).map(|offset| (id, offset))
    };
    let found: Vec<_> = Box::pin(stream::iter(open).map(find).buffer_unordered(CALLS_AT_ONCE).collect()).await;
    let commit = |(id, offset): (TopicPartition, Offset)| {
        let partitions = vec![PartitionCommit { partition: id.partition, offset, ..PartitionCommit::default() }];
        Some(TopicCommit { name: image.topic_name(id.topic)?.to_string(), id: id.topic, partitions })
    };
    let topics = Vec::from_iter(found.into_iter().flatten().filter_map(commit));
    if !topics.is_empty() {
        // If this fails, the next request asks the leaders again.
        let found = OffsetCommit { group_id: group.to_owned(), topics, settles_places: true, ..OffsetCommit::default() };
        Box::pin(shard.groups.commit(found)).await;
    }
}

/// Where a member was told to begin, or the first record if the leader cannot tell. The log may still be opening.
async fn told(shard: &Rc<Shard>, id: TopicPartition, Interruption { since_ms, client }: Interruption) -> Offset {
    let mut backoff = Backoff::default();
    loop {
        // The clocks of two nodes need not agree.
        let within_ms = time::latest_ms().saturating_sub(since_ms);
        if let Ok(Done::Bounds(place, _)) = calls::call(shard, id, Errand::Told { client, within_ms }).await {
            return place;
        }
        backoff.wait().await;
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
