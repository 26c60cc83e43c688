//! Traffic, sizes and offsets of the logs of a shard's topics, for `/metrics`. Computed on request; yields to other tasks in between.

use std::time::Duration;

use coreline_wire::TopicId;
use futures_util::future::{join, join_all};
use hashbrown::HashMap;

use crate::metrics::topics::TopicShare;
use crate::runtime::clock;
use crate::runtime::yield_budget::Pace;
use crate::shard::{Shard, ShardReply, ShardRequest};

/// One entry per topic that has partitions or had traffic on this shard.
pub async fn shares(shard: &Shard) -> Vec<TopicShare> {
    let mut pace = Pace::new();
    let image = shard.image();
    let traffic = shard.metrics.topics(|topic| image.topic(topic).is_some());
    pace.steps(traffic.len() / 4).await;
    let mut shares: HashMap<TopicId, TopicShare> =
        traffic.into_iter().map(|(topic, traffic)| (topic, TopicShare { topic, traffic, ..TopicShare::default() })).collect();
    for (partition, log_bytes, offsets) in shard.partitions.ends().await {
        let topic = partition.topic;
        let share = shares.entry(topic).or_insert_with(|| TopicShare { topic, ..TopicShare::default() });
        share.log_bytes += log_bytes;
        // The offsets of a follower can be far behind, most of all while the partition has no leader.
        if image.partition(partition).is_some_and(|known| known.leader == shard.node_id()) {
            share.logs.push((partition.partition, offsets));
        }
        pace.step().await;
    }
    shares.into_values().collect()
}

/// The shares of all shards; `None` if one does not respond.
pub async fn of_node(shard: &Shard) -> Option<Vec<TopicShare>> {
    let others = shard.mesh.shards().filter(|id| *id != shard.id);
    let asked = others.map(|id| clock::within(Duration::from_secs(2), shard.mesh.call(id, ShardRequest::Topics)));
    let (mut all, answers) = join(shares(shard), join_all(asked)).await;
    for answer in answers {
        let Some(Ok(ShardReply::Topics(shares))) = answer else { return None };
        all.extend(shares);
    }
    Some(all)
}

/// On the metadata shard: whether a topic has or had records. `None` if the leader of a partition does not answer.
pub(in crate::shard) async fn was_written(shard: &Shard, topic: TopicId) -> Option<bool> {
    let mut shares = of_node(shard).await?;
    if let Some(quorum) = &shard.quorum {
        shares.extend(quorum.ends().await);
    }
    let ends: HashMap<i32, _> = shares.iter().filter(|share| share.topic == topic).flat_map(TopicShare::to_ends).collect();
    let has_records = ends.values().any(|end| end.get() > 0);
    (has_records || ends.len() >= shard.image().topic(topic)?.partitions.len()).then_some(has_records)
}
