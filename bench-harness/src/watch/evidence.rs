//! `Timeline`: what was wrong in each second and where the partitions lay, and how much of a missed period that explains. Pure.
//!
//! A trouble counts only for the records that were slow or failed in its own seconds, and only in partitions that depended on it. So a
//! node that leads nothing and is in no ISR explains nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::ledger::{Period, Second};
use crate::admin::promise::Replicas;
use crate::client::obstacle::Obstacle;
use crate::result::Metric;

/// A node is known to be back up to this much before its partitions work again.
const AFTERMATH_S: u32 = 2;
/// A leader that delivers within this time does not wait for a silent follower.
const QUICK_NS: u64 = 1_000_000_000;
/// The first seconds of a silence may be from before the failure.
const UNSURE_S: u32 = 2;

/// A cause that the watcher sees without the nodes' stages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(super) enum Cause {
    NodeDown,
    Own(Obstacle),
    Unreachable,
    TopicDeleted,
    Loss,
    Errors,
}

impl Cause {
    pub(super) fn word(self) -> &'static str {
        match self {
            Cause::Own(obstacle) => obstacle.into(),
            cause => cause.into(),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Trouble {
    pub(super) cause: Cause,
    /// The error.
    pub(super) words: String,
}

/// What makes a record of a period a bad one, besides its failure.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Yardstick {
    /// The latency that has missed, and its limit.
    pub(super) limit_ns: Option<(Metric, u64)>,
    /// There were too many errors.
    pub(super) counts_errors: bool,
}

/// A cause with its evidence.
#[derive(Debug)]
pub(super) struct Finding {
    pub(super) trouble: Trouble,
    /// Of the period's bad records.
    pub(super) share: f64,
    /// The nodes that were down, or that have refused records.
    pub(super) nodes: BTreeSet<i32>,
    pub(super) seconds: BTreeSet<u32>,
}

/// What the watcher knows about a period by itself.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// The largest share first.
    pub(super) findings: Vec<Finding>,
    /// The leaders and in-sync followers of the partitions that had bad records.
    pub(super) involved: BTreeSet<i32>,
    /// Each leader's share of the bad records.
    pub(super) leaders: BTreeMap<i32, f64>,
}

#[derive(Debug, Default)]
struct Scene {
    /// At the beginning of the second.
    partitions: Arc<[Replicas]>,
    nodes: BTreeMap<i32, Trouble>,
    cluster: Option<Trouble>,
}

/// It has the seconds that are not judged yet: at most those of a period and a timeout.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    scenes: BTreeMap<u32, Scene>,
    /// The first second that is not judged.
    from_s: u32,
    /// Of the nodes that are down.
    silences: BTreeMap<i32, Silence>,
}

#[derive(Debug, Default)]
struct Silence {
    seconds: u32,
    /// One of its partitions has worked meanwhile, and one with this node in the ISR has.
    is_dispensable: bool,
    is_replicating: bool,
}

impl Timeline {
    pub(super) fn note_layout(&mut self, seconds: RangeInclusive<u32>, partitions: &Arc<[Replicas]>) {
        self.each(seconds, |scene| {
            if scene.partitions.is_empty() {
                scene.partitions = Arc::clone(partitions);
            }
        });
    }

    pub(super) fn note_node(&mut self, seconds: RangeInclusive<u32>, node: i32, trouble: &Trouble) {
        self.each(*seconds.start()..=seconds.end() + AFTERMATH_S, |scene| _ = scene.nodes.insert(node, trouble.clone()));
    }

    /// Of something that keeps the watcher from the whole topic.
    pub(super) fn note_cluster(&mut self, seconds: RangeInclusive<u32>, trouble: &Trouble) {
        self.each(seconds, |scene| scene.cluster = Some(trouble.clone()));
    }

    fn each(&mut self, seconds: RangeInclusive<u32>, mut change: impl FnMut(&mut Scene)) {
        (self.from_s.max(*seconds.start())..=*seconds.end()).for_each(|second| change(self.scenes.entry(second).or_default()));
    }

    /// Call it for every period in turn. It forgets the seconds before `end_s`.
    pub(super) fn weigh(&mut self, period: &Period, end_s: u32, yardstick: Yardstick) -> Evidence {
        let (mut evidence, mut total) = (Evidence::default(), 0.0);
        for second in &period.seconds {
            let scene = self.scenes.remove(&second.at_s).unwrap_or_default();
            self.follow_silences(&scene, second);
            let missing = (second.missing as f64).max(f64::from(u8::from(yardstick.counts_errors && !second.errors.is_empty())));
            if let Some(trouble) = scene.cluster.as_ref().filter(|_| scene.partitions.is_empty() && missing > 0.0) {
                evidence.add(trouble.clone(), missing, Vec::new(), second.at_s);
            }
            total += if scene.partitions.is_empty() { missing } else { 0.0 };
            for (partition, bad) in bad_records(&scene, second, yardstick, missing).filter(|(_, bad)| *bad > 0.0) {
                total += bad;
                evidence.involved.extend(partition.in_sync.iter().chain([&partition.leader]));
                *evidence.leaders.entry(partition.leader).or_default() += bad;
                if let Some((trouble, nodes)) = self.explain(&scene, second, partition, missing > 0.0) {
                    evidence.add(trouble, bad, nodes, second.at_s);
                }
            }
        }
        self.from_s = end_s;
        self.scenes = self.scenes.split_off(&end_s);
        evidence.findings.iter_mut().for_each(|finding| finding.share /= total);
        evidence.findings.sort_by(|a, b| b.share.total_cmp(&a.share));
        evidence.leaders.values_mut().for_each(|share| *share /= total);
        evidence
    }

    /// A node that only the watcher cannot reach stays in the ISRs, and holds up nothing as a follower.
    fn follow_silences(&mut self, scene: &Scene, second: &Second) {
        self.silences.retain(|node, _| scene.is_down(*node));
        for &node in scene.nodes.keys().filter(|node| scene.is_down(**node)) {
            let is_quick = |partition: &Replicas| {
                let times = second.nodes.get(&partition.leader).and_then(|times| times.get(&Metric::E2eResponse));
                times.is_some_and(|times| times.count_above(QUICK_NS) == 0) && shortfall(scene, second, partition.leader) < 1.0
            };
            let working = || scene.partitions.iter().filter(|it| it.leader != node && it.all.contains(&node) && is_quick(it));
            let silence = self.silences.entry(node).or_default();
            if silence.seconds >= UNSURE_S {
                silence.is_dispensable |= working().next().is_some();
                silence.is_replicating |= working().any(|partition| partition.in_sync.contains(&node));
            }
            silence.seconds += 1;
        }
    }

    /// The trouble behind the bad records of one partition in one second, with the nodes that it points to.
    fn explain(&self, scene: &Scene, second: &Second, partition: &Replicas, have_failed: bool) -> Option<(Trouble, Vec<i32>)> {
        let error = |is_meant: fn(&str) -> bool| second.errors.keys().copied().find(|kind| is_meant(kind));
        if let Some(kind) = error(is_of_rights) {
            return Some((Trouble { cause: Cause::Own(Obstacle::Rights), words: kind.to_owned() }, Vec::new()));
        }
        // A connection from before the refusals may still work.
        let is_refused = |trouble: &&Trouble| trouble.cause != Cause::NodeDown && error(is_of_connection).is_some();
        let refusal = scene.nodes.get(&partition.leader).filter(is_refused);
        // Without news of the cluster the watcher follows no failover, so its own trouble comes before a node's.
        if let Some(trouble) = refusal.or(scene.cluster.as_ref().filter(|_| have_failed)) {
            return Some((trouble.clone(), Vec::new()));
        }
        let lacks_replicas = error(|kind| kind.starts_with("NOT_ENOUGH_REPLICAS")).is_some() || partition.leader < 0;
        let needed_by = |partition: &Replicas| {
            let is_needed = |node: &i32, silence: &Silence| {
                let holds_up = partition.in_sync.contains(node) && !silence.is_replicating;
                *node == partition.leader || holds_up || lacks_replicas && !silence.is_dispensable
            };
            Vec::from_iter(partition.all.iter().copied().filter(|node| self.silences.get(node).is_some_and(|it| is_needed(node, it))))
        };
        // Records are counted by their leader, so they may be those of any of its partitions.
        let mut down = Vec::from_iter(scene.partitions.iter().filter(|it| it.leader == partition.leader).flat_map(needed_by));
        // A node that the cluster has done without is named only if no later failure explains the lack.
        if down.is_empty() && lacks_replicas && self.silences.values().all(|silence| silence.is_dispensable) {
            down.extend(partition.all.iter().filter(|node| self.silences.contains_key(node)));
        }
        if !down.is_empty() {
            return Some((Trouble { cause: Cause::NodeDown, words: String::new() }, down));
        }
        // Kafka's names are in capitals, and the load thread's own are not.
        let kind = error(|kind| kind.starts_with(char::is_uppercase) && !is_of_a_new_leader(kind)).filter(|_| have_failed)?;
        Some((Trouble { cause: Cause::Errors, words: kind.to_owned() }, vec![partition.leader]))
    }
}

impl Scene {
    fn is_down(&self, node: i32) -> bool {
        self.nodes.get(&node).is_some_and(|trouble| trouble.cause == Cause::NodeDown)
    }

    fn led_by(&self, leader: i32) -> f64 {
        self.partitions.iter().filter(|partition| partition.leader == leader).count() as f64
    }
}

impl Evidence {
    fn add(&mut self, trouble: Trouble, records: f64, nodes: Vec<i32>, second: u32) {
        let place = self.findings.iter().position(|finding| finding.trouble.cause == trouble.cause).unwrap_or_else(|| {
            self.findings.push(Finding { trouble, share: 0.0, nodes: BTreeSet::new(), seconds: BTreeSet::new() });
            self.findings.len() - 1
        });
        let finding = &mut self.findings[place];
        finding.share += records;
        finding.nodes.extend(nodes);
        finding.seconds.insert(second);
    }
}

pub(super) fn is_of_connection(kind: &str) -> bool {
    matches!(kind, "connect" | "disconnect")
}

/// Every change of leader brings these, and the next attempt succeeds. So they do not explain the failures of the same second.
fn is_of_a_new_leader(kind: &str) -> bool {
    matches!(kind, "NOT_LEADER_OR_FOLLOWER" | "FENCED_LEADER_EPOCH" | "UNKNOWN_LEADER_EPOCH")
}

pub(super) fn is_of_rights(kind: &str) -> bool {
    kind.ends_with("AUTHORIZATION_FAILED")
}

/// How many records fewer than its share a leader has delivered. The records go to the partitions in turn.
fn shortfall(scene: &Scene, second: &Second, leader: i32) -> f64 {
    let delivered = second.nodes.get(&leader).and_then(|times| times.get(&Metric::E2eResponse)).map_or(0, |times| times.count());
    (second.due as f64 * scene.led_by(leader) / scene.partitions.len() as f64 - delivered as f64).max(0.0)
}

/// About how many records of each partition were slow or have failed. Times are known by the leader that answered.
fn bad_records<'a>(scene: &'a Scene, second: &'a Second, yardstick: Yardstick, missing: f64) -> impl Iterator<Item = (&'a Replicas, f64)> {
    let slow = move |leader: &i32| {
        let (metric, ns) = yardstick.limit_ns?;
        Some(second.nodes.get(leader)?.get(&metric)?.count_above(ns) as f64)
    };
    let all_slow: f64 = second.nodes.keys().filter_map(slow).sum();
    let leaders = BTreeSet::from_iter(scene.partitions.iter().map(|partition| partition.leader));
    let all_short: f64 = leaders.iter().map(|leader| shortfall(scene, second, *leader)).sum();
    // The late records of a leader that has failed were answered by its successor.
    let is_lost = |leader: &&i32| scene.nodes.contains_key(leader) || **leader < 0;
    let taken_over = leaders.iter().filter(is_lost).map(|leader| shortfall(scene, second, *leader)).sum::<f64>().min(all_slow);
    let kept_share = if all_slow > 0.0 { 1.0 - taken_over / all_slow } else { 0.0 };
    scene.partitions.iter().map(move |partition| {
        let (leader, led) = (partition.leader, scene.led_by(partition.leader));
        let share = if all_short > 0.0 { shortfall(scene, second, leader) / all_short } else { led / scene.partitions.len() as f64 };
        (partition, (slow(&leader).unwrap_or(0.0) * kept_share + (missing + taken_over) * share) / led)
    })
}
