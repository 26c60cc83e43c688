//! Finds replicas that store records later than their peers, the leader's own among them, as evidence for the controller's verdicts.
//!
//! It samples: ten times a second it looks at some partitions with recent appends, and notes what the peers of a replica have and that
//! one lacks. The replica is late for as long as it lacks that. So an append costs nothing for it, and an idle shard does not wake.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::ids::BrokerId;

use super::Replicas;
use crate::metrics::Counter;
use crate::partition::replica::leader::StoredEnd;
use crate::runtime::clock;
use crate::runtime::credits::WakerCell;
use crate::time;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// A look that comes later than this finds a shard that stood still. The answers of its followers may wait in its sockets.
const LOOK_WITHIN: Duration = Duration::from_millis(500);
/// A partition stays in the sample for this long, and while a replica lacks something. Further appends offer it again within that time.
const SAMPLED_FOR: Duration = Duration::from_secs(1);
/// Most partitions in the sample.
const SAMPLE_MAX: usize = 32;

/// The partitions that the next look may take.
#[derive(Default)]
pub(super) struct Sample {
    offered: RefCell<BTreeSet<TopicPartition>>,
    task: WakerCell,
}

impl Sample {
    pub(super) fn offer(&self, id: TopicPartition) {
        let mut offered = self.offered.borrow_mut();
        if offered.len() < SAMPLE_MAX {
            offered.insert(id);
            self.task.wake();
        }
    }
}

/// What each replica lacked at an earlier look, and since when. Pure.
#[derive(Default)]
struct Debts(BTreeMap<(TopicPartition, BrokerId), (StoredEnd, Instant)>);

impl Debts {
    /// Takes a look, and returns for how long each node has lacked something. While `is_busy`, a node that stores anything is not late.
    fn look(&mut self, seen: &[(TopicPartition, StoredEnd)], is_busy: bool, now: Instant) -> BTreeMap<BrokerId, Duration> {
        let before = std::mem::take(&mut self.0);
        let earlier = |id: TopicPartition, end: &StoredEnd| before.get(&(id, end.node)).filter(|(then, _)| then.epoch == end.epoch);
        let has_moved = |(id, end): &&(TopicPartition, StoredEnd)| earlier(*id, end).is_some_and(|(then, _)| then.own < end.own);
        let excused: BTreeSet<BrokerId> = seen.iter().filter(|_| is_busy).filter(has_moved).map(|(_, end)| end.node).collect();
        let mut late = BTreeMap::<BrokerId, Duration>::new();
        for (id, end) in seen.iter().filter(|(_, end)| end.own < end.of_peers) {
            let unpaid = earlier(*id, end).filter(|(then, _)| end.own < then.of_peers && !excused.contains(&end.node));
            let (of_peers, since) = unpaid.map_or((end.of_peers, now), |(then, since)| (then.of_peers, *since));
            self.0.insert((*id, end.node), (StoredEnd { of_peers, ..*end }, since));
            if since < now {
                let most = late.entry(end.node).or_default();
                *most = (now - since).max(*most);
            }
        }
        late
    }
}

/// Runs until it is cancelled.
pub(super) async fn run<D: Disk>(replicas: Rc<Replicas<D>>) {
    let (sample, shard, mut debts) = (&replicas.keeper.sample, &replicas.shard, Debts::default());
    let (mut sampled, vitals) = (BTreeMap::<TopicPartition, Instant>::new(), &shard.lifecycle.vitals);
    loop {
        sample.task.wait_until(|| !sampled.is_empty() || !sample.offered.borrow().is_empty()).await;
        let (began, sent) = (time::now(), shard.metrics.counter(Counter::ReplicaBytesSent));
        clock::sleep(LOOK_EVERY).await;
        let now = time::now();
        if now - began > LOOK_WITHIN {
            debts.0.clear();
        }
        sampled.retain(|id, offered_at| now - *offered_at < SAMPLED_FOR || debts.0.keys().any(|(owing, _)| owing == id));
        for id in sample.offered.take() {
            if sampled.len() < SAMPLE_MAX || sampled.contains_key(&id) {
                sampled.insert(id, now);
            }
        }
        vitals.note_copied((shard.metrics.counter(Counter::ReplicaBytesSent) - sent) * u64::from(shard.count), LOOK_EVERY);
        let seen = Vec::from_iter(sampled.keys().flat_map(|id| stored_ends(&replicas, *id).into_iter().map(|end| (*id, end))));
        for (node, by) in debts.look(&seen, vitals.is_busy(), now) {
            tracing::debug!(%node, ?by, ends = ?seen, "a replica is later than its peers");
            vitals.note_late(node, by);
        }
    }
}

fn stored_ends<D: Disk>(replicas: &Replicas<D>, id: TopicPartition) -> Vec<StoredEnd> {
    let Ok(partition) = replicas.partitions.get(id) else { return Vec::new() };
    // Any other replica outside the ISR is late because it catches up.
    let is_watched = |node| replicas.is_kept_out(&partition, node);
    let mut ends = partition.as_leader(|leader| leader.stored_ends(is_watched)).unwrap_or_default();
    // These get no records.
    let disks = replicas.disks.borrow();
    ends.retain(|end| !disks.refuses(end.node, id) && !disks.damaged.contains(&(end.node, id)));
    ends
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The most that a replica is late in 40 looks, if it has `own(look)` records while its peers have ten for each look.
    fn most_late(is_busy: bool, own: impl Fn(i64) -> i64) -> Duration {
        let (mut debts, start) = (Debts::default(), time::now());
        let look = |number: i64| {
            let end = StoredEnd { node: 3.into(), epoch: Default::default(), own: own(number).into(), of_peers: (10 * number).into() };
            debts.look(&[(TopicPartition::default(), end)], is_busy, start + LOOK_EVERY * number as u32).into_values()
        };
        (10..50).flat_map(look).max().unwrap_or_default()
    }

    #[test]
    fn a_replica_is_late_by_its_distance_in_time_unless_a_queue_explains_it() {
        assert_eq!(most_late(false, |look| 10 * look - 9), Duration::ZERO);
        assert_eq!(most_late(false, |look| 10 * look - 25), 2 * LOOK_EVERY);
        assert_eq!(most_late(true, |look| 10 * look - 85), Duration::ZERO, "it works off a queue");
        assert_eq!(most_late(true, |look| 10 * look.min(40)), 8 * LOOK_EVERY, "it stands still");
    }
}
