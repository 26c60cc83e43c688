//! Collects the lags of the share groups that this node coordinates, for `/metrics`.

use std::rc::Rc;
use std::time::Duration;

use coreline_coordinator::group::share::StateTopic;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::share::admin;
use futures_util::{StreamExt, stream};

/// Other nodes have to answer. The lags that take longer are unknown, so that a scrape does not time out.
const PATIENCE: Duration = Duration::from_secs(2);
/// Topics of groups that are asked for at the same time.
const BESIDE_EACH_OTHER: usize = 64;

/// A share group in one topic.
pub(super) struct ShareLag {
    pub(super) group: String,
    pub(super) topic: StateTopic,
    /// One for each partition.
    pub(super) standings: Vec<Standing>,
}

/// A share group in one partition.
#[derive(Clone, Copy)]
pub(super) enum Standing {
    /// So many records are not finished.
    Counted(u64),
    /// It has no start offset yet.
    NotStarted,
    /// A node has not answered.
    Unknown,
}

pub(super) async fn collect(shard: &Rc<Shard>) -> Vec<ShareLag> {
    let Some(groups) = &shard.coordinator else { return Vec::new() };
    let (image, mut all, mut pace) = (shard.image(), Vec::new(), Pace::new());
    for slot in 0..groups.inspect(|machine| machine.images().count()) {
        let before = all.len();
        groups.inspect(|machine| {
            for (group, roster) in machine.images().nth(slot).into_iter().flat_map(|slot| &slot.share) {
                all.extend(roster.state_topics().filter_map(|topic| Some((topic, image.live_topic(topic.id)?))).map(|(topic, now)| {
                    ShareLag {
                        group: group.clone(),
                        topic: StateTopic { name: image.public_name(now).to_string(), ..topic.clone() },
                        standings: vec![Standing::Unknown; admin::partitions_of(&image, topic.id).len()],
                    }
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
    let standings = answers.into_iter().map(|answer| match answer {
        Ok(Some(progress)) => u64::try_from(progress.lag).map_or(Standing::Unknown, Standing::Counted),
        Ok(None) => Standing::NotStarted,
        Err(_) => Standing::Unknown,
    });
    one.standings = standings.collect();
}
