//! Collects the lags of the share groups that this node coordinates, for `/metrics`.

use std::rc::Rc;
use std::time::Duration;

use futures_util::{StreamExt, stream};

use crate::coordinator::group::share::StateTopic;
use crate::runtime::clock;
use crate::runtime::yield_budget::Pace;
use crate::shard::Shard;
use crate::shard::share::admin;

/// Other nodes have to answer. The lags that take longer are unknown, so that a scrape does not time out.
const PATIENCE: Duration = Duration::from_secs(2);
/// Topics of groups that are asked for at the same time.
const BESIDE_EACH_OTHER: usize = 64;

/// A share group in one topic.
pub(super) struct ShareLag {
    pub(super) group: String,
    pub(super) topic: StateTopic,
    /// The partitions in which it has started, each with its lag if that is known.
    pub(super) lags: Vec<(i32, Option<u64>)>,
}

pub(super) async fn collect(shard: &Rc<Shard>) -> Vec<ShareLag> {
    let Some(groups) = &shard.coordinator else { return Vec::new() };
    let (image, mut all, mut pace) = (shard.image(), Vec::new(), Pace::new());
    for slot in 0..groups.inspect(|machine| machine.images().count()) {
        let before = all.len();
        groups.inspect(|machine| {
            for (group, roster) in machine.images().nth(slot).into_iter().flat_map(|slot| &slot.share) {
                all.extend(roster.state_topics().filter(|topic| image.topic_name(topic.id).is_some()).map(|topic| ShareLag {
                    group: group.clone(),
                    topic: topic.clone(),
                    lags: admin::partitions_of(&image, topic.id).iter().map(|id| (id.partition, None)).collect(),
                }));
            }
        });
        pace.steps(all.len() - before).await;
    }
    clock::within(PATIENCE, stream::iter(&mut all).for_each_concurrent(BESIDE_EACH_OTHER, |one| ask(shard, one))).await;
    all
}

async fn ask(shard: &Rc<Shard>, one: &mut ShareLag) {
    let partitions = admin::partitions_of(&shard.image(), one.topic.id);
    let answers = admin::offsets(shard, &one.group, &partitions).await;
    let started = partitions.iter().map(|id| &id.partition).zip(answers).filter_map(|(partition, answer)| match answer {
        Ok(progress) => progress.filter(|progress| progress.start_offset >= 0).map(|progress| (*partition, progress.lag.try_into().ok())),
        Err(_) => Some((*partition, None)),
    });
    one.lags = started.collect();
}
