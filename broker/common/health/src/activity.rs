//! The rates of topics and the recent history of rates and lags: the question to a node, its answer, and the sum over nodes. Pure.
//!
//! Both are JSON in a tagged field of DescribeCluster. A node counts the traffic of its own clients and the lag of the groups that it
//! coordinates.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

use crate::latency::Missing;

/// The tagged field: a [`Subject`] in the request, [`NodeActivity`] in the response.
pub const TAG: i32 = 17_240;
/// The time between two points. They lie at multiples of it since 1970, so those of all nodes add up.
pub const STEP_MS: i64 = 10_000;
/// How long a node keeps a point.
pub const KEPT_MS: i64 = 30 * 60_000;
/// After this time every node has taken its point.
const SETTLED_MS: i64 = 2_000;

/// What a node is asked about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// The rate of each topic that the client may describe.
    Topics,
    /// The rate of one topic, with its history.
    Topic(String),
    /// The rate of all topics together, with its history. It needs Describe on the cluster.
    Node,
    /// The history of a group's lag.
    Group(String),
    /// The `acks` of each topic that the client may describe. Releases before 0.4.0 refuse the question.
    Acks,
}

/// Traffic per second. Bytes are those of record batches as they are stored, without replication.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rates {
    /// Records appended.
    pub records_in: f32,
    /// Bytes appended.
    pub bytes_in: f32,
    /// Bytes fetched.
    pub bytes_out: f32,
}

impl AddAssign for Rates {
    fn add_assign(&mut self, other: Rates) {
        self.records_in += other.records_in;
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
    }
}

/// A node's answer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeActivity {
    /// The node.
    pub node: i32,
    /// The version of its program.
    pub version: String,
    /// The commit that it was built from. `None` before 0.2.0.
    pub commit: Option<String>,
    /// Its I/O mode, `uring` or `epoll`. `None` before 0.2.0.
    pub io: Option<String>,
    /// When it began to serve, in milliseconds since 1970.
    pub started_ms: i64,
    /// The subject's rate in the last seconds.
    pub rate: Rates,
    /// For [`Subject::Topics`]: the same by topic, without the idle ones.
    pub topics: BTreeMap<String, Rates>,
    /// The subject's rate in the step before each time. `None` if busier topics have taken its place.
    pub traffic: Vec<(i64, Option<Rates>)>,
    /// The group's lag at each time, by topic.
    pub lags: BTreeMap<String, Vec<(i64, f32)>>,
    /// For [`Subject::Acks`]: the records since the node's start that came with 0, with 1 and with all, by topic.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub acks: BTreeMap<String, [u64; 3]>,
}

/// The answers of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Activity {
    /// The id of the cluster.
    pub cluster_id: String,
    /// The nodes that have answered.
    pub nodes: Vec<NodeActivity>,
    /// The others that are not known to be down. Their traffic is in no figure.
    pub missing: Vec<Missing>,
}

impl Activity {
    /// The subject's rate in the last seconds.
    pub fn rate(&self) -> Rates {
        let mut sum = Rates::default();
        self.nodes.iter().for_each(|node| sum += node.rate);
        sum
    }

    /// The same for a topic of [`Subject::Topics`].
    pub fn rate_of(&self, topic: &str) -> Rates {
        let mut sum = Rates::default();
        self.nodes.iter().filter_map(|node| node.topics.get(topic)).for_each(|rates| sum += *rates);
        sum
    }

    /// The history of the rate, oldest first. A time is left out if a node has dropped its part, or may not have taken it yet.
    pub fn traffic(&self, now_ms: i64) -> Vec<(i64, Rates)> {
        let mut sums: BTreeMap<i64, Option<Rates>> = BTreeMap::new();
        for (at_ms, rates) in self.nodes.iter().flat_map(|node| &node.traffic) {
            match (sums.entry(*at_ms).or_insert(Some(Rates::default())), rates) {
                (Some(sum), Some(rates)) => *sum += *rates,
                (sum, _) => *sum = None,
            }
        }
        sums.into_iter().filter(|(at_ms, _)| *at_ms <= now_ms - SETTLED_MS).filter_map(|(at_ms, sum)| Some((at_ms, sum?))).collect()
    }

    /// The history of the lag in a topic, oldest first. A group that has moved has parts of it on several nodes.
    pub fn lag(&self, topic: &str) -> Vec<(i64, f32)> {
        let points = self.nodes.iter().filter_map(|node| node.lags.get(topic)).flatten().copied();
        BTreeMap::from_iter(points).into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_adds_up_over_nodes_and_lag_does_not() {
        let of = |records_in| Some(Rates { records_in, ..Rates::default() });
        let node = |traffic, lags| NodeActivity { traffic, lags: BTreeMap::from([("t".to_owned(), lags)]), ..NodeActivity::default() };
        let first = node(vec![(0, of(1.0)), (10_000, None), (20_000, of(2.0)), (30_000, of(9.0))], vec![(10_000, 5.0), (20_000, 7.0)]);
        let second = node(vec![(10_000, of(4.0)), (20_000, of(8.0))], vec![(0, 3.0), (10_000, 5.0)]);
        let activity = Activity { nodes: vec![first, second], ..Activity::default() };
        let records: Vec<_> = activity.traffic(30_100).iter().map(|(at_ms, rates)| (*at_ms, rates.records_in)).collect();
        assert_eq!(records, [(0, 1.0), (20_000, 10.0)]);
        assert_eq!(activity.lag("t"), [(0, 3.0), (10_000, 5.0), (20_000, 7.0)]);
    }
}
