//! Adds a point to the node's trends every 10 s. It reads what a request for `/metrics` reads, and like that yields in between.

use std::rc::Rc;
use std::time::Duration;

use coreline_dataplane::metrics::topics::{TopicShare, Topics};
use coreline_dataplane::metrics::trends::LAGS_MAX;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::node::{activity, topic_metrics};
use coreline_dataplane::time;
use coreline_health::activity::STEP_MS;

use super::share_lags;
use super::topics::{add_other_nodes, has_groups, lags};

/// A point costs the shards work for each partition. A cluster with more takes none while nobody looks.
const UNWATCHED_PARTITIONS_MAX: usize = 1_000;

/// Runs on the metadata shard until it is cancelled.
pub async fn record_trends(shard: Rc<Shard>) {
    shard.activity.start();
    loop {
        let now_ms = time::now_ms();
        // A timer that ends a little early must not lead to the same point twice.
        let at_ms = (now_ms + STEP_MS / 10).div_euclid(STEP_MS) * STEP_MS + STEP_MS;
        clock::sleep(Duration::from_millis((at_ms - now_ms).unsigned_abs())).await;
        // A node without a console takes points only for that of another node.
        let is_cheap = shard.config.console_address().is_some() && shard.image().partition_count() <= UNWATCHED_PARTITIONS_MAX;
        if !is_cheap && !shard.activity.is_watched() {
            continue;
        }
        let Some(shares) = topic_metrics::of_node(&shard).await else { continue };
        let counters = activity::counters(&shares).await;
        shard.activity.trends.borrow_mut().add_traffic(at_ms, counters);
        add_lags(&shard, &shares).await;
    }
}

async fn add_lags(shard: &Rc<Shard>, shares: &[TopicShare]) {
    let mut found = Vec::new();
    if has_groups(shard) {
        let mut topics = Topics::new();
        let mut pace = Pace::new();
        for share in shares {
            topics.entry(share.topic).or_default().add(share);
            pace.steps(1 + share.logs.len() / 16).await;
        }
        add_other_nodes(shard, &mut topics).await;
        // The lag of a share group takes a call to the leader of each partition.
        let shared = if shard.activity.is_watched() { share_lags::collect(shard).await } else { Vec::new() };
        found = lags(shard, &topics, &shared, LAGS_MAX, false, &|_, _| true).await.0;
    }
    shard.activity.trends.borrow_mut().add_lags(found);
}
