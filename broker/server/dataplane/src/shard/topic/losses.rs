//! Asks the leaders of partitions, on this node and on others, how many records a change of settings would delete.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use coreline_wire::ids::BrokerId;
use coreline_wire::{TopicId, TopicPartition};
use futures_util::future::join_all;

use crate::config::shortening::Shortening;
pub use crate::partition::lifecycle::loss_forecast::Forecast;
use crate::partition::lifecycle::loss_forecast::Question;
use crate::partition::messages::{PartitionReply, PartitionRequest};
use crate::runtime::yield_budget::Pace;
use crate::runtime::{ShardId, clock};
use crate::shard::{Shard, ShardReply, ShardRequest, ask, route};
use crate::time;

/// A partition, and in what it would keep less.
pub type Part = (TopicPartition, Question);

/// Time for one question. After a restart it may have to read indexes.
pub const COUNTED_WITHIN: Duration = Duration::from_secs(5);
/// Time for a partition that is new, or changes its leader, to get one that answers.
const LEADERS_WITHIN: Duration = Duration::from_secs(3);
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// Partitions in one question.
const PARTS_MAX: usize = 500;

/// What a topic would lose.
#[derive(Clone, Copy, Debug, Default)]
pub struct Count {
    /// In the partitions whose leader has answered.
    pub forecast: Forecast,
    /// The other partitions.
    pub unknown_partitions: u32,
}

/// The count of each of these topics. It tells apart what expires within this time.
pub async fn of_topics(shard: &Rc<Shard>, topics: &[(TopicId, Shortening)], within_ms: i64) -> BTreeMap<TopicId, Count> {
    let (mut pace, mut open, deadline) = (Pace::new(), Vec::new(), time::now() + LEADERS_WITHIN);
    for &(topic, shortening) in topics {
        let partitions = shard.image().topic(topic).map_or(0, |topic| topic.partitions.len());
        open.extend((0..partitions as i32).map(|partition| (TopicPartition { topic, partition }, Question { shortening, within_ms })));
        pace.steps(partitions).await;
    }
    let mut counts = BTreeMap::<TopicId, Count>::new();
    while !open.is_empty() {
        let (image, mut by_leader) = (shard.image(), BTreeMap::<BrokerId, Vec<Part>>::new());
        for part in std::mem::take(&mut open) {
            pace.step().await;
            by_leader.entry(image.partition(part.0).map_or(BrokerId::NONE, |placed| placed.leader)).or_default().push(part);
        }
        let answers = join_all(by_leader.iter().map(|(leader, parts)| of_leader(shard, *leader, parts))).await;
        let is_last = time::now() >= deadline;
        for (parts, answered) in by_leader.values().zip(answers) {
            for (place, part) in parts.iter().enumerate() {
                pace.step().await;
                let count = counts.entry(part.0.topic).or_default();
                match answered.get(place).copied().flatten() {
                    Some(forecast) => count.forecast += forecast,
                    None if is_last => count.unknown_partitions += 1,
                    None => open.push(*part),
                }
            }
        }
        if !open.is_empty() {
            clock::sleep(ASK_AGAIN).await;
        }
    }
    counts
}

/// Ends at the first question that is not answered.
async fn of_leader(shard: &Rc<Shard>, leader: BrokerId, parts: &[Part]) -> Vec<Option<Forecast>> {
    let mut all = Vec::with_capacity(parts.len());
    for some in parts.chunks(PARTS_MAX) {
        let counts = match leader == shard.node_id() {
            true => of_node(shard, some).await,
            false => match shard.mesh.call(ShardId::METADATA, ShardRequest::Losses(leader, some.to_vec())).await {
                Ok(ShardReply::Losses(counts)) => counts,
                _ => None,
            },
        };
        let Some(counts) = counts.filter(|counts| counts.len() == some.len()) else { break };
        all.extend(counts);
    }
    all
}

/// The count of each part from the shards of this node; `None` if one does not respond.
pub async fn of_node(shard: &Rc<Shard>, parts: &[Part]) -> Option<Vec<Option<Forecast>>> {
    let shares = route::split_among(parts.iter().enumerate().map(|(place, part)| (place, part.0, *part)), &shard.owners);
    let asking = async { ask::send(shard, shares, PartitionRequest::Losses).await?.answers().await };
    let mut counts = vec![None; parts.len()];
    for (places, reply) in clock::within(COUNTED_WITHIN, asking).await?.ok()? {
        if let PartitionReply::Losses(found) = reply {
            places.into_iter().zip(found).for_each(|(place, count)| counts[place] = count);
        }
    }
    Some(counts)
}
