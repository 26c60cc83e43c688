//! `ProbationState`: decides from the heartbeats' evidence which node goes on probation, and when that ends. Pure.
//!
//! ```text
//!  sound --a symptom--> on probation --no symptom for its time--> over --sound for the longest time--> forgotten
//!                            ^-------- a symptom: a longer time ----'
//! ```
//! The verdicts are in the metadata. What is kept here begins anew with each election, so a new controller waits longer and never shorter.
//!
//! The rails: a probation begins only if a majority is then still active and sound, and a node on probation accuses no other.
//! `controller/src/set_aside.rs` says what a probation does to leaders and ISRs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use coreline_metadata::MetadataImage;
use coreline_metadata::planted::planted;
use coreline_metadata::probation::{Effect, Verdict};
use coreline_wire::ids::BrokerId;

use super::report::{DiskState, Evidence};
use crate::cluster::controller::sessions::Run;
use crate::controller::Ruling;

/// A first probation lasts this part of `replica.slow.return.ms`: one hiccup must not cost a copy for long.
const FIRST_PART: u32 = 10;
/// Relapses make it at most this many times as long. A node that is sound for that long has its record cleared.
const FACTOR_MAX: u32 = 20;
/// Time for the planned handover of a node's leads. Those that it still has then move without its help.
const HANDOVER_WITHIN: Duration = Duration::from_secs(2);
/// A disk counts as loaded for this long after it was slow. One that hangs for longer is not merely loaded.
const LOADED_FOR: Duration = Duration::from_secs(8);
/// So many other nodes with loaded disks show that a node shares their load: the other two replicas of a partition.
const LOADED_PEERS: usize = 2;

/// The settings.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster) struct ProbationSettings {
    /// `replica.slow.return.ms`.
    pub(super) return_after: Duration,
    /// `broker.probation.enable`.
    pub(super) is_enforced: bool,
    /// Older evidence does not count.
    pub(super) fresh_for: Duration,
}

/// What the controller has heard of each node since its election.
#[derive(Debug, Default)]
pub(in crate::cluster) struct ProbationState {
    records: BTreeMap<BrokerId, NodeRecord>,
}

/// What is known of one run of a node.
#[derive(Debug)]
struct NodeRecord {
    epoch: i64,
    evidence: Evidence,
    heard_at: Instant,
    /// Its session has ended since.
    has_lapsed: bool,
    /// When its disk was last not quick, and last did not hang.
    disk_slow_at: Option<Instant>,
    disk_answered_at: Instant,
    sound_since: Instant,
    ruled_at: Instant,
}

/// Why a node is sick, the plainest cause first.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Symptom {
    Stuck(u16),
    Lapsed,
    /// Its large packets do not reach the nodes `to`, and those of the nodes `from` do not reach it.
    DropsLarge {
        to: BTreeSet<BrokerId>,
        from: BTreeSet<BrokerId>,
    },
    Late {
        witnesses: usize,
        disk: DiskState,
    },
    StillMetadata(DiskState),
}

impl Symptom {
    fn reason(&self) -> String {
        let nodes = |ids: &BTreeSet<BrokerId>| {
            let word = if ids.len() == 1 { "node" } else { "nodes" };
            format!("{word} {}", Vec::from_iter(ids.iter().map(BrokerId::to_string)).join(", "))
        };
        match self {
            Symptom::Stuck(shard) => format!("its shard {shard} got stuck"),
            Symptom::Lapsed => "its heartbeats stopped for a session: its process stood still, or the network did not reach it".to_owned(),
            Symptom::DropsLarge { to, from } if from.is_empty() => format!("its large packets to {} vanish", nodes(to)),
            Symptom::DropsLarge { to, from } if to.is_empty() => format!("large packets to it from {} vanish", nodes(from)),
            Symptom::DropsLarge { to, from } => format!("large packets between it and {} vanish", nodes(&(to | from))),
            Symptom::Late { disk: DiskState::Hung, .. } | Symptom::StillMetadata(DiskState::Hung) => {
                "its disk stood still for a second or more".to_owned()
            }
            Symptom::Late { disk: DiskState::Slow, .. } => "its disk is slow: it stores records much later than its peers".to_owned(),
            Symptom::Late { .. } => "it stores records much later than its peers, for lack of CPU time or through its network".to_owned(),
            Symptom::StillMetadata(_) => "it gets or applies no metadata".to_owned(),
        }
    }

    /// True if the node cannot be expected to hand its leads over.
    fn is_helpless(&self) -> bool {
        !matches!(self, Symptom::Late { disk: DiskState::Quick | DiskState::Slow, .. })
    }

    /// Of two nodes with symptoms, the one with more weight is the likelier cause.
    fn weight(&self) -> (u8, usize, usize) {
        match self {
            Symptom::Stuck(_) | Symptom::Lapsed => (3, 0, 0),
            Symptom::DropsLarge { to, from } => (2, (to | from).len(), from.len()),
            Symptom::Late { witnesses, disk } => (1, usize::from(*disk != DiskState::Quick), *witnesses),
            Symptom::StillMetadata(_) => (0, 0, 0),
        }
    }
}

impl ProbationState {
    /// Takes a heartbeat of a node's present run.
    pub(in crate::cluster) fn hear(&mut self, (id, epoch): Run, evidence: Evidence, now: Instant) {
        let known = self.records.remove(&id).filter(|record| record.epoch == epoch);
        let (disk_slow_at, disk_answered_at, sound_since, ruled_at) = known
            .map_or((None, now, now, now), |record| (record.disk_slow_at, record.disk_answered_at, record.sound_since, record.ruled_at));
        let disk_slow_at = if evidence.disk == DiskState::Quick { disk_slow_at } else { Some(now) };
        let disk_answered_at = if evidence.disk == DiskState::Hung { disk_answered_at } else { now };
        let record =
            NodeRecord { epoch, evidence, heard_at: now, has_lapsed: false, disk_slow_at, disk_answered_at, sound_since, ruled_at };
        self.records.insert(id, record);
    }

    /// Notes that the session of a node has ended in silence.
    pub(in crate::cluster) fn lapse(&mut self, (id, epoch): Run) {
        if let Some(record) = self.records.get_mut(&id).filter(|record| record.epoch == epoch) {
            record.has_lapsed = true;
        }
    }

    /// The next change, if one is due. The caller asks again when it is committed or has failed.
    pub(in crate::cluster) fn review(&mut self, image: &MetadataImage, settings: ProbationSettings, now: Instant) -> Option<Ruling> {
        self.records.retain(|id, record| image.broker(*id).is_some_and(|broker| broker.epoch == record.epoch));
        let on_probation: BTreeSet<BrokerId> = image.brokers().map(|node| node.id).filter(|id| image.probation(*id).is_some()).collect();
        let assessment = Assessment { records: &self.records, image, on_probation: &on_probation, settings, now };
        let symptoms: BTreeMap<BrokerId, Symptom> = self.records.keys().filter_map(|id| Some((*id, assessment.symptom(*id)?))).collect();
        let cleared = Vec::from_iter(self.records.keys().copied().filter(|id| !symptoms.contains_key(id) && assessment.is_at_work(*id)));
        for (id, record) in &mut self.records {
            record.sound_since = if cleared.contains(id) { record.sound_since } else { now };
        }
        let effect = if settings.is_enforced { Effect::Enforced } else { Effect::Advised };
        let follow_up = |(id, record): (&BrokerId, &NodeRecord)| record.follow_up(image, *id, symptoms.get(id), effect, settings, now);
        let ruling = self.records.iter().find_map(follow_up).or_else(|| self.accuse(image, &symptoms, effect, settings, now))?;
        self.records.entry(ruling.id).and_modify(|record| record.ruled_at = now);
        Some(ruling)
    }

    fn accuse(
        &self,
        image: &MetadataImage,
        symptoms: &BTreeMap<BrokerId, Symptom>,
        effect: Effect,
        settings: ProbationSettings,
        now: Instant,
    ) -> Option<Ruling> {
        let suspects = symptoms.iter().filter(|(id, _)| image.probation(**id).is_none());
        let (&id, symptom) = suspects.max_by_key(|(id, symptom)| (symptom.weight(), **id != image.controller_id))?;
        let record = self.records.get(&id)?;
        let is_impaired = |other: BrokerId| other == id || !image.is_active(other) || image.probation(other).is_some();
        let impaired = image.brokers().filter(|node| is_impaired(node.id)).count();
        let is_minority = |impaired: usize| 2 * impaired < image.brokers().count();
        if !is_minority(impaired - 1) {
            return None;
        }
        if !is_minority(impaired) {
            // A node that has recovered gives up its place. The next review then accuses the sick one.
            let mut recovered = self.records.iter().filter(|(_, record)| now - record.sound_since >= length(1, settings.return_after));
            let (id, verdict) = recovered.find_map(|(id, _)| Some((*id, image.probation(*id)?)))?;
            return Some(Ruling { id, verdict: Some(Verdict { effect: Effect::Over, ..verdict }), is_helpless: false });
        }
        let earlier = image.verdict(id).filter(|_| !planted!(RelapseForgotten)).map_or(0, |verdict| verdict.count);
        let verdict = Verdict { effect, epoch: record.epoch, count: earlier.saturating_add(1), reason: symptom.reason() };
        Some(Ruling { id, verdict: Some(verdict), is_helpless: symptom.is_helpless() })
    }
}

impl NodeRecord {
    /// The change of an earlier verdict that is due. `effect` is what a verdict would have now.
    fn follow_up(
        &self,
        image: &MetadataImage,
        id: BrokerId,
        symptom: Option<&Symptom>,
        effect: Effect,
        settings: ProbationSettings,
        now: Instant,
    ) -> Option<Ruling> {
        let sound_for = now - self.sound_since;
        let Some(verdict) = image.probation(id) else {
            // The probation itself does not count: it is easy to be sound without work.
            let is_forgotten = sound_for.min(now - self.ruled_at) >= settings.return_after * FACTOR_MAX && image.verdict(id).is_some();
            return is_forgotten.then_some(Ruling { id, verdict: None, is_helpless: false });
        };
        let effect = if sound_for >= length(verdict.count, settings.return_after) { Effect::Over } else { effect };
        if effect != verdict.effect {
            let is_helpless = symptom.is_some_and(Symptom::is_helpless);
            return Some(Ruling { id, verdict: Some(Verdict { effect, ..verdict }), is_helpless });
        }
        // It is repeated while the node is sick: its handovers may have failed, and a plainer cause may have shown.
        let is_news = |symptom: &Symptom| matches!(symptom, Symptom::Stuck(_)) && symptom.reason() != verdict.reason;
        let symptom = symptom.filter(|symptom| is_news(symptom) || now - self.ruled_at >= HANDOVER_WITHIN)?;
        let is_vague = matches!(symptom, Symptom::Late { disk: DiskState::Quick | DiskState::Slow, .. } | Symptom::StillMetadata(_));
        let reason = if is_vague { verdict.reason } else { symptom.reason() };
        Some(Ruling { id, verdict: Some(Verdict { reason, ..verdict }), is_helpless: true })
    }
}

/// For how long a node has to be sound to end its probation with this number.
fn length(count: u32, return_after: Duration) -> Duration {
    match count {
        0 | 1 => return_after / FIRST_PART,
        _ => return_after * 2u32.saturating_pow(count - 2).min(FACTOR_MAX),
    }
}

/// The evidence at one moment.
struct Assessment<'a> {
    records: &'a BTreeMap<BrokerId, NodeRecord>,
    image: &'a MetadataImage,
    on_probation: &'a BTreeSet<BrokerId>,
    settings: ProbationSettings,
    now: Instant,
}

impl Assessment<'_> {
    fn evidence(&self, id: BrokerId) -> Option<&Evidence> {
        self.records.get(&id).filter(|record| self.now - record.heard_at < self.settings.fresh_for).map(|record| &record.evidence)
    }

    /// True if the node is there to show that it is sound. Replicas on a disk that hangs or is full get no records to be late with.
    fn is_at_work(&self, id: BrokerId) -> bool {
        self.image.is_active(id) && self.evidence(id).is_some_and(|own| own.disk != DiskState::Hung)
    }

    /// The nodes whose word on `id` counts, with their evidence.
    fn witnesses(&self, id: BrokerId) -> impl Iterator<Item = (BrokerId, &Evidence)> {
        let counts = move |other: &BrokerId| *other == id || self.is_above_suspicion(*other);
        self.records.keys().copied().filter(counts).filter_map(|other| Some((other, self.evidence(other)?)))
    }

    fn is_above_suspicion(&self, id: BrokerId) -> bool {
        self.image.is_active(id) && !self.on_probation.contains(&id)
    }

    /// True if the disks of other nodes are at their limit too. Such disks store in long steps, so each node is late in turn.
    fn shares_load(&self, id: BrokerId, own: &NodeRecord) -> bool {
        let is_loaded = |record: &NodeRecord| record.disk_slow_at.is_some_and(|at| self.now - at < LOADED_FOR);
        let loaded_peers = self.records.iter().filter(|(other, record)| **other != id && is_loaded(record)).count();
        loaded_peers >= LOADED_PEERS && self.now - own.disk_answered_at < LOADED_FOR
    }

    fn symptom(&self, id: BrokerId) -> Option<Symptom> {
        let (record, broker) = (self.records.get(&id)?, self.image.broker(id)?);
        let own = Some(&record.evidence).filter(|_| !broker.leaving)?;
        if let Some(shard) = own.stuck_shard.filter(|_| own.is_withdrawn) {
            return Some(Symptom::Stuck(shard));
        }
        if record.has_lapsed {
            return Some(Symptom::Lapsed);
        }
        // A node that starts has every reason to be behind, and one with a full disk is out of the way already.
        if broker.fenced || self.image.is_full(id) {
            return None;
        }
        let to: BTreeSet<BrokerId> = own.drops_large.iter().copied().filter(|peer| self.is_above_suspicion(*peer)).collect();
        let from: BTreeSet<BrokerId> = self.witnesses(id).filter(|(_, its)| its.drops_large.contains(&id)).map(|(peer, _)| peer).collect();
        // Of one bad link, either end may be sound. The leaders then drop the follower at the other end, as for any lag.
        if (&to | &from).len() > usize::from(!self.on_probation.contains(&id)) {
            return Some(Symptom::DropsLarge { to, from });
        }
        if own.disk == DiskState::OneHung {
            return None;
        }
        let witnesses = self.witnesses(id).filter(|(_, its)| its.late.contains(&id)).count();
        if witnesses > 0 && !self.shares_load(id, record) {
            return Some(Symptom::Late { witnesses, disk: own.disk });
        }
        // A large entry holds up all nodes alike.
        let is_alone_in_it = self.witnesses(id).all(|(other, its)| other == id || !its.has_stalled_metadata);
        (own.has_stalled_metadata && is_alone_in_it).then_some(Symptom::StillMetadata(own.disk))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::ControllerRequest;
    use crate::controller::testing::{World, broker_ids};

    const BEAT: Duration = Duration::from_millis(500);
    const SETTINGS: ProbationSettings =
        ProbationSettings { return_after: Duration::from_secs(30), is_enforced: true, fresh_for: Duration::from_millis(1_500) };

    /// Plays so many seconds, in which `says(second, node, is_anybody_aside)` is each node's evidence. Returns each change of the nodes
    /// that are set aside, with its second.
    fn play(nodes: i32, seconds: u32, settings: ProbationSettings, says: impl Fn(u32, i32, bool) -> Evidence) -> Vec<(u32, Vec<i32>)> {
        let (mut world, mut probation, start) = (World::cluster(nodes), ProbationState::default(), coreline_dataplane::time::now());
        let mut changes = Vec::new();
        for beat in 0..2 * seconds {
            let (now, before) = (start + BEAT * beat, world.image.set_aside());
            (1..=nodes).for_each(|id| probation.hear((id.into(), world.epoch(id)), says(beat / 2, id, !before.is_empty()), now));
            while let Some(ruling) = probation.review(&world.image, settings, now) {
                world.submit(&ControllerRequest::Judge(ruling));
            }
            let after = world.image.set_aside();
            changes.extend((after != before).then(|| (beat / 2, after.iter().map(|id| id.get()).collect())));
        }
        changes
    }

    fn late(nodes: &[i32]) -> Evidence {
        Evidence { late: broker_ids(nodes), ..Evidence::default() }
    }

    fn drops_large(nodes: &[i32]) -> Evidence {
        Evidence { drops_large: broker_ids(nodes), ..Evidence::default() }
    }

    #[test]
    fn a_probation_ends_only_after_good_evidence_and_each_relapse_doubles_its_time() {
        assert_eq!(play(3, 200, SETTINGS, |second, _, _| late(if second < 100 { &[3] } else { &[] })), [(0, vec![3]), (102, vec![])]);
        // The worst case: it is late exactly while it is in the ISR.
        let changes = play(3, 2_200, SETTINGS, |_, _, is_aside| late(if is_aside { &[] } else { &[3] }));
        let seconds: Vec<u32> = changes.chunks_exact(2).map(|pair| pair[1].0 - pair[0].0).collect();
        assert_eq!(seconds, [3, 30, 60, 120, 240, 480, 600, 600]);
    }

    #[test]
    fn disks_that_are_slow_alike_accuse_nobody_until_one_hangs_or_stays_slow_alone() {
        let says = |disk| Evidence { disk, late: broker_ids(&[3]), ..Evidence::default() };
        let in_turn = |second: u32, node: i32| if second % 3 == node as u32 % 3 { DiskState::Hung } else { DiskState::Slow };
        assert_eq!(play(3, 60, SETTINGS, |second, node, _| says(in_turn(second, node))), []);
        let hangs =
            play(3, 60, SETTINGS, |second, node, _| says(if node == 3 && second >= 10 { DiskState::Hung } else { DiskState::Slow }));
        assert_eq!(hangs, [(17, vec![3])]);
        let alone =
            play(3, 60, SETTINGS, |second, node, _| says(if node == 3 || second < 10 { DiskState::Slow } else { DiskState::Quick }));
        assert_eq!(alone, [(17, vec![3])]);
    }

    #[test]
    fn a_node_that_has_recovered_makes_room_for_a_sick_one_and_a_sick_one_does_not() {
        let sick = |second, third_stays_sick| match second {
            0 | 10 => &[3][..],
            11..20 if third_stays_sick => &[3],
            20.. if third_stays_sick => &[2, 3],
            20.. => &[2],
            _ => &[],
        };
        let after_relapse = |stays| play(3, 60, SETTINGS, |second, _, _| late(sick(second, stays))).split_off(2);
        assert_eq!(after_relapse(false), [(10, vec![3]), (20, vec![2])]);
        assert_eq!(after_relapse(true), [(10, vec![3])]);
    }

    #[test]
    fn a_node_that_was_sound_for_long_begins_anew() {
        let changes = play(3, 800, SETTINGS, |second, _, _| late(if [0, 10, 700].contains(&second) { &[3] } else { &[] }));
        assert_eq!(Vec::from_iter(changes.iter().map(|(second, _)| *second)), [0, 3, 10, 40, 700, 703]);
    }

    #[test]
    fn the_node_with_the_most_bad_links_is_accused_and_accuses_no_other() {
        let mute = play(5, 20, SETTINGS, |second, node, _| {
            drops_large(if node != 2 {
                &[]
            } else if second == 0 {
                &[1]
            } else {
                &[1, 3]
            })
        });
        assert_eq!(mute, [(1, vec![2])], "the first link alone accuses nobody");
        assert_eq!(play(5, 20, SETTINGS, |_, node, _| drops_large(if node == 4 { &[] } else { &[4] })), [(0, vec![4])]);
        let mutual = play(5, 20, SETTINGS, |_, node, _| late(&Vec::from_iter((2..=3).contains(&node).then_some(5 - node))));
        assert!(matches!(&mutual[..], [(0, one)] if one.len() == 1), "{mutual:?}");
    }

    #[test]
    fn the_rails_leave_a_majority_alone_and_judge_nobody_as_advice() {
        let sizes = [2, 3, 4, 5].map(|nodes| play(nodes, 20, SETTINGS, |_, node, _| late(&[node])).last().map_or(0, |(_, all)| all.len()));
        assert_eq!(sizes, [0, 1, 1, 2]);
        assert_eq!(play(3, 20, ProbationSettings { is_enforced: false, ..SETTINGS }, |_, _, _| late(&[3])), []);
        assert_eq!(play(3, 20, SETTINGS, |_, _, _| Evidence { has_stalled_metadata: true, ..Evidence::default() }), []);
        let one_of_several = Evidence { disk: DiskState::OneHung, late: broker_ids(&[3]), ..Evidence::default() };
        assert_eq!(play(3, 20, SETTINGS, |_, _, _| one_of_several.clone()), []);
    }
}
