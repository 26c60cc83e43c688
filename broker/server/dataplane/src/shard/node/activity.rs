//! Keeps the node's trends on the metadata shard, and answers questions about them. `start/admin/trends.rs` adds the points.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use coreline_health::activity::{KEPT_MS, NodeActivity, Subject};
use coreline_text::visible;

use super::topic_metrics;
use crate::metrics::topics::{TopicShare, Traffic};
use crate::metrics::trends::{Counters, Trends};
use crate::runtime::yield_budget::Pace;
use crate::shard::Shard;
use crate::time::{self, monotonic_ms};

/// Empty except on the metadata shard.
#[derive(Debug, Default)]
pub struct Activity {
    /// Rates and lags.
    pub trends: RefCell<Trends>,
    started_ms: Cell<i64>,
    asked: Cell<Option<Instant>>,
}

impl Activity {
    /// Call when the node begins to serve.
    pub fn start(&self) {
        self.started_ms.set(time::now_ms());
        self.trends.replace(Trends::new(monotonic_ms()));
    }

    /// Whether somebody has asked within the time that points are kept.
    pub fn is_watched(&self) -> bool {
        self.asked.get().is_some_and(|asked| time::now() - asked < Duration::from_millis(KEPT_MS.unsigned_abs()))
    }
}

/// The counters of all shards, added up by topic.
pub async fn counters(shares: &[TopicShare]) -> Counters {
    let mut counters = Counters { monotonic_ms: monotonic_ms(), ..Counters::default() };
    let mut pace = Pace::new();
    for share in shares.iter().filter(|share| share.traffic != Traffic::default()) {
        counters.topics.entry(share.topic).or_default().add(&share.traffic);
        pace.step().await;
    }
    counters
}

/// Runs on the metadata shard, without regard to rights. `None` if a shard does not respond.
pub(in crate::shard) async fn answer(shard: &Shard, subject: &Subject) -> Option<NodeActivity> {
    let Activity { trends, started_ms, asked } = &shard.activity;
    asked.set(Some(time::now()));
    let mut answer = NodeActivity {
        node: shard.node_id().get(),
        version: crate::program::VERSION.to_owned(),
        commit: crate::program::commit().map(str::to_owned),
        io: crate::program::io_mode().map(str::to_owned),
        started_ms: started_ms.get(),
        ..NodeActivity::default()
    };
    let image = shard.image();
    let only = match subject {
        Subject::Group(group) => {
            // A label that is cut off may stand for several groups.
            let label = visible::label(group);
            if label != visible::label(&format!("{group}-")) {
                answer.lags = trends.borrow().lags(&label, time::now_ms());
            }
            return Some(answer);
        }
        Subject::Topic(name) => match image.topic_id(name) {
            None => return Some(answer),
            found => found,
        },
        Subject::Topics | Subject::Node | Subject::Acks => None,
    };
    let now = counters(&topic_metrics::of_node(shard).await?).await;
    let mut pace = Pace::new();
    if *subject == Subject::Acks {
        for (topic, Traffic { records_in, records_by_acks: [none, leader], .. }) in now.topics {
            answer.acks.extend(image.topic_name(topic).map(|name| (name.to_string(), [none, leader, records_in - none - leader])));
            pace.step().await;
        }
        return Some(answer);
    }
    let present = trends.borrow().present(&now);
    for (topic, rates) in present.into_iter().filter(|(topic, _)| only.is_none_or(|only| only == *topic)) {
        match subject {
            Subject::Topics => answer.topics.extend(image.topic_name(topic).map(|name| (name.to_string(), rates))),
            _ => answer.rate += rates,
        }
        pace.step().await;
    }
    if *subject != Subject::Topics {
        answer.traffic = trends.borrow().traffic(only, time::now_ms());
    }
    Some(answer)
}
