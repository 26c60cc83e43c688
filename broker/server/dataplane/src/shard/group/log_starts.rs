//! Finds offsets of logs for the group coordinator, which knows none: where a group starts an added partition or goes on after an undelete,
//! and which offsets of idle groups have lost their records.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_wire::ids::Offset;
use coreline_wire::{TopicId, TopicPartition};
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};

use crate::coordinator::GroupCoordinator;
use crate::coordinator::group::GroupEvent;
use crate::coordinator::messages::{FetchAnswer, FetchedOffset, Implied, Resumption};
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
pub async fn fill_in(shard: &Rc<Shard>, answer: &mut FetchAnswer) {
    let (image, deadline, mut open) = (shard.image(), time::now() + STARTS_WITHIN, Vec::new());
    for (name, offsets) in &mut answer.topics {
        let Some(topic) = image.topic_id(name) else { continue };
        let resumed =
            |offset: &FetchedOffset| if let Implied::Resumed(place) = offset.implied.as_ref()? { Some(Arc::clone(place)) } else { None };
        let was_behind = match offsets.iter().find_map(resumed) {
            Some(place) => Box::pin(was_behind(shard, topic, &place, deadline)).await,
            None => false,
        };
        let implied = offsets.iter_mut().filter(|offset| offset.implied.is_some());
        let since_ms = |offset: &FetchedOffset| resumed(offset).filter(|_| !was_behind).map(|place| place.since_ms);
        open.extend(implied.map(|offset| (TopicPartition { topic, partition: offset.partition }, since_ms(offset), offset)));
    }
    let find = async |(id, since_ms, fetched): (TopicPartition, Option<i64>, &mut FetchedOffset)| {
        let found = match since_ms {
            Some(since_ms) => before(shard, id, since_ms, deadline).await.map(|earlier| earlier.end),
            None => log_range(shard, id, deadline).await.map(|log| log.start),
        };
        fetched.offset = found.unwrap_or(fetched.offset);
    };
    if !open.is_empty() {
        Box::pin(stream::iter(open).for_each_concurrent(CALLS_AT_ONCE, find)).await;
    }
}

/// Whether a group was reading records from before its time when the topic was deleted. A leader that does not answer cannot deny it.
async fn was_behind(shard: &Rc<Shard>, topic: TopicId, place: &Resumption, deadline: Instant) -> bool {
    let shows_it = async |&(partition, from): &(i32, Offset)| {
        let earlier = before(shard, TopicPartition { topic, partition }, place.since_ms, deadline).await;
        earlier.is_none_or(|earlier| earlier.start < from && from <= earlier.end)
    };
    join_all(place.backlogs.iter().map(shows_it)).await.contains(&true)
}

/// The offsets of a partition before its first record since a time, and before its return. Its log may still be opening.
async fn before(shard: &Rc<Shard>, id: TopicPartition, since_ms: i64, deadline: Instant) -> Option<Range<Offset>> {
    let asking = async {
        let mut backoff = Backoff::default();
        loop {
            if let Ok(Done::Bounds(start, end)) = calls::call(shard, id, Errand::Before(since_ms)).await {
                return start..end;
            }
            backoff.wait().await;
        }
    };
    clock::within(deadline.saturating_duration_since(time::now()), asking).await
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
