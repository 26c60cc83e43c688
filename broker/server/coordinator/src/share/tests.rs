//! Plays random histories against `Delivery` and a model with one entry per offset, and checks the fences of the stored state.

use std::panic::catch_unwind;
use std::sync::Arc;

use coreline_metadata::planted::bugs::{Bug, PLANTED};
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::message::describe_share_group_offsets::FinishedRange;
use coreline_wire::message::share::{ACCEPT, Acknowledgement, GAP, REJECT, RELEASE, RENEW};

use super::acknowledge::Verdicts;
use super::acquire::{Budget, Extent};
use super::delivery::{Delivery, Holder, Rules};
use super::record::{Key, Record, Snapshot, Stamp, Value};
use super::state::{Step, decide};
use crate::machine::LogRecord;

#[derive(Clone, Copy, Default, Debug)]
struct Entry {
    deliveries: i16,
    /// Holder and deadline.
    lock: Option<(u64, i64)>,
    is_finished: bool,
    owes_letter: bool,
}

impl Entry {
    fn end_delivery(&mut self, kind: u8, rules: &Rules) {
        self.lock = None;
        self.is_finished = kind != RELEASE || self.deliveries >= rules.deliveries_max;
        self.owes_letter = self.is_finished && rules.has_dead_letters && matches!(kind, RELEASE | REJECT);
    }
}

struct World {
    random: u64,
    delivery: Delivery,
    log: Vec<Extent>,
    log_start: usize,
    entries: Vec<Entry>,
    now_ms: i64,
    /// What the last write has stored, by the machine's count of changes.
    stored: (u64, Snapshot),
}

fn offset(index: usize) -> Offset {
    Offset::new(index as i64)
}

impl World {
    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % bound
    }

    fn append(&mut self) {
        let (first, records, is_void) = (self.entries.len(), 1 + self.below(8), self.below(6) == 0);
        self.entries.resize(first + records, Entry::default());
        self.log.push(Extent { offsets: offset(first)..offset(first + records), bytes: 0..10 * records, is_void });
    }

    fn fetch(&mut self, holder: u64, is_sent: bool) {
        let Some(from) = self.delivery.next(Offset::ZERO) else { return };
        let (batches, rules) = (1 + self.below(4), self.delivery.rules);
        let read: Vec<Extent> = self.log.iter().filter(|batch| batch.offsets.end > from).take(batches).cloned().collect();
        let (records, bytes, is_exact) = (1 + self.below(12) as i64, 1 + self.below(300) as i64, self.below(2) == 0);
        let mut budget = Budget { records, bytes, range_records: 5, is_exact, is_used: false };
        let acquired = self.delivery.acquire(Holder(holder), from, &read, &mut budget, self.now_ms);
        let each = acquired.iter().flat_map(|range| (range.first_offset..=range.last_offset).map(|at| (at as usize, range.delivery_count)));
        let each: Vec<_> = each.collect();
        assert!(!is_exact || each.len() as i64 <= records, "{acquired:?} for a limit of {records}");
        let sent: Vec<_> = read.iter().filter(|batch| each.iter().any(|(at, _)| batch.offsets.contains(&offset(*at)))).collect();
        assert!(sent.len() < 2 || sent.iter().map(|batch| batch.bytes.len() as i64).sum::<i64>() <= bytes);
        for &(at, deliveries) in &each {
            assert!(sent.iter().any(|batch| !batch.is_void && batch.offsets.contains(&offset(at))), "offset {at} has no record");
            let entry = &mut self.entries[at];
            assert!(entry.lock.is_none() && !entry.is_finished && deliveries == entry.deliveries + 1, "delivery {deliveries} of {entry:?}");
            assert!(deliveries < rules.deliveries_max.max(3) || each.len() == 1, "the last attempt at {at} is not alone");
            assert!(offset(at) - self.delivery.start() < i64::from(rules.locks_max) + 8, "offset {at} is outside the window");
            if is_sent {
                (entry.deliveries, entry.lock) = (deliveries, Some((holder, self.now_ms + i64::from(rules.lock_ms))));
            }
        }
        if !is_sent {
            self.delivery.undo(Holder(holder), &acquired);
        }
    }

    fn holds(&self, holder: u64, at: usize) -> bool {
        self.entries.get(at).and_then(|entry| entry.lock).is_some_and(|lock| lock.0 == holder)
    }

    /// Acknowledges most of what a session holds, and one offset at random if it is careless.
    fn acknowledge(&mut self, holder: u64, kinds: &[u8], is_careless: bool) {
        let (start, stray) = (self.delivery.start().get() as usize, is_careless.then(|| self.below(self.entries.len() + 2)));
        let mut chosen = Vec::new();
        for at in 0..self.entries.len() + 2 {
            if Some(at) == stray || self.holds(holder, at) && self.below(5) > 0 {
                chosen.push((at, kinds[self.below(kinds.len())]));
            }
        }
        let list = chosen.chunk_by(|a, b| a.0 + 1 == b.0).map(|range| Acknowledgement {
            first_offset: range[0].0 as i64,
            last_offset: range[range.len() - 1].0 as i64,
            types: range.iter().map(|(_, kind)| *kind).collect(),
        });
        let (verdicts, before) = (Verdicts::parse(&list.collect::<Vec<_>>(), true).unwrap(), self.delivery.clone());
        let outcome = self.delivery.acknowledge(Holder(holder), &verdicts, self.now_ms);
        chosen.retain(|(at, _)| *at >= start);
        assert_eq!(outcome.is_ok(), chosen.iter().all(|(at, _)| self.holds(holder, *at)), "{outcome:?} for {chosen:?}");
        if outcome.is_err() {
            return assert_eq!(self.delivery, before);
        }
        for (at, kind) in chosen {
            match kind {
                RENEW => self.entries[at].lock = Some((holder, self.now_ms + i64::from(before.rules.lock_ms))),
                _ => self.entries[at].end_delivery(kind, &before.rules),
            }
        }
    }

    fn end_locks(&mut self, ends: impl Fn((u64, i64)) -> bool) {
        let ended = self.entries.iter_mut().filter(|entry| entry.lock.is_some_and(&ends));
        ended.for_each(|entry| entry.end_delivery(RELEASE, &self.delivery.rules));
    }

    fn pass(&mut self, ms: i64) {
        let now_ms = self.now_ms + ms;
        self.now_ms = now_ms;
        self.delivery.expire(now_ms);
        self.end_locks(|lock| lock.1 <= now_ms);
    }

    fn write_letters(&mut self) {
        let letters: Vec<_> = self.delivery.dead_letters().collect();
        let owed = (0..).zip(&mut self.entries).filter_map(|(at, entry)| std::mem::take(&mut entry.owes_letter).then_some(at));
        assert!(owed.eq(letters.iter().flat_map(|letters| letters.offsets.start.get()..letters.offsets.end.get())));
        self.delivery.archive(&letters, Offset::MAX);
    }

    /// A new leader, which may lack the last batches and have others in their place.
    fn fail_over(&mut self, lost: usize) {
        for _ in 0..lost {
            let batch = self.log.pop_if(|batch| batch.offsets.start >= offset(self.log_start));
            self.entries.truncate(batch.map_or(usize::MAX, |batch| batch.offsets.start.get() as usize));
        }
        self.entries.iter_mut().for_each(|entry| entry.deliveries -= i16::from(entry.lock.take().is_some()));
        let value = Value { stamp: stamp(1, 2, 3), snapshot: Arc::new(self.stored.1.clone()), created_ms: 4, written_ms: 5 };
        let record = Record { key: Key::new("a:b", TopicPartition::default()), value: Some(value) };
        let (key, value) = record.encode().unwrap();
        assert_eq!(Record::decode(&key, value.as_deref()), Ok(Some(record)));
        self.delivery = Delivery::load(&self.stored.1, offset(self.entries.len()), self.delivery.rules);
        self.stored.0 = u64::MAX;
        self.append();
    }

    fn step(&mut self) {
        let holder = self.below(3) as u64;
        match self.below(40) {
            0..4 => self.append(),
            4..19 => self.fetch(holder, true),
            19 => self.fetch(holder, false),
            20..24 => self.acknowledge(holder, &[GAP, ACCEPT, ACCEPT, RELEASE, REJECT, RENEW], false),
            24..27 => self.acknowledge(holder, &[RELEASE], false),
            27..29 => self.acknowledge(holder, &[ACCEPT], true),
            29..32 => {
                self.delivery.close(Holder(holder));
                self.end_locks(|lock| lock.0 == holder);
            }
            32..35 => self.pass(40),
            35 | 36 => self.write_letters(),
            37 => self.fail_over(holder as usize),
            38 if self.log.len() > 1 => {
                let compacted = self.below(self.log.len() - 1);
                self.log.remove(compacted);
            }
            _ => {
                self.log_start = (self.log_start + self.below(9)).min(self.entries.len());
                self.entries[..self.log_start].iter_mut().for_each(|entry| (entry.lock, entry.is_finished) = (None, true));
                self.delivery.follow(offset(self.log_start));
            }
        }
        assert_eq!(self.delivery.deadline_ms(), self.entries.iter().filter_map(|entry| Some(entry.lock?.1)).min());
        if self.stored.0 != self.delivery.changes() {
            self.stored = (self.delivery.changes(), self.delivery.snapshot(LeaderEpoch::ZERO));
        }
    }
}

fn play(seed: u64) {
    let (deliveries_max, locks_max) = (2 + (seed % 5) as i16, 5 + (seed % 31) as i32);
    let rules = Rules { lock_ms: 100, deliveries_max, locks_max, may_renew: true, has_dead_letters: seed.is_multiple_of(2) };
    let (delivery, stored) = (Delivery::load(&Snapshot::at(Offset::ZERO), Offset::ZERO, rules), (0, Snapshot::at(Offset::ZERO)));
    let mut world = World { random: seed, delivery, log: Vec::new(), log_start: 0, entries: Vec::new(), now_ms: 0, stored };
    (0..200).for_each(|_| world.step());
    world.pass(100);
    let mut rounds = 0..1_000;
    while world.delivery.start() < offset(world.entries.len()) {
        assert!(rounds.next().is_some(), "the start offset stays at {}", world.delivery.start());
        world.write_letters();
        world.fetch(0, true);
        world.acknowledge(0, &[ACCEPT], false);
    }
    for at in world.log.iter().filter(|batch| !batch.is_void).flat_map(|batch| batch.offsets.start.get()..batch.offsets.end.get()) {
        assert!(world.entries[at as usize].is_finished, "offset {at} was skipped");
    }
}

#[test]
fn every_record_has_one_holder_and_ends_accepted_rejected_or_at_its_limit() {
    for seed in 0..500 {
        assert!(catch_unwind(|| play(seed)).is_ok(), "seed {seed}");
    }
}

#[test]
fn the_model_finds_each_planted_bug() {
    for bug in [
        Bug::UnsentDeliveryCounted,
        Bug::AcquiredBeyondRead,
        Bug::LoadedHoleArchived,
        Bug::CompactedHoleKept,
        Bug::ClosedSessionUncounted,
        Bug::BadRecordTakesBatch,
        Bug::ShareStateOutlivesLog,
    ] {
        PLANTED.set(Some(bug));
        assert!((0..100).any(|seed| catch_unwind(|| play(seed)).is_err()), "{bug:?} is not found");
    }
    PLANTED.set(None);
}

#[test]
fn records_that_fail_again_and_again_come_in_ever_smaller_portions() {
    let rules = Rules { lock_ms: 100, deliveries_max: 6, locks_max: 100, may_renew: true, has_dead_letters: false };
    let mut delivery = Delivery::load(&Snapshot::at(Offset::ZERO), Offset::ZERO, rules);
    let batch = [Extent { offsets: offset(0)..offset(24), bytes: 0..1, is_void: false }];
    let portions = [(); 6].map(|()| {
        let mut budget = Budget { records: 99, bytes: 99, range_records: 99, is_exact: false, is_used: false };
        let acquired = delivery.acquire(Holder(0), Offset::ZERO, &batch, &mut budget, 0);
        let offsets = acquired.iter().flat_map(|range| range.first_offset..=range.last_offset);
        let list: Vec<_> = offsets.map(|at| Acknowledgement::all(at, at, if at % 4 == 3 { ACCEPT } else { RELEASE })).collect();
        delivery.acknowledge(Holder(0), &Verdicts::parse(&list, false).unwrap(), 0).unwrap();
        list.len()
    });
    assert_eq!(portions, [24, 18, 18, 12, 6, 1]);
}

fn stamp(state_epoch: i32, leader_epoch: i32, sequence: i64) -> Stamp {
    Stamp { state_epoch, leader_epoch: leader_epoch.into(), sequence }
}

#[test]
fn only_the_newest_write_of_the_last_loader_counts() {
    use ErrorCode::{FencedLeaderEpoch, FencedStateEpoch};
    let write = |state, leader, sequence| Step::Write(stamp(state, leader, sequence), Arc::new(Snapshot::at(Offset::new(sequence))));
    let mut known = None;
    for (step, start) in [
        (write(0, 0, 1), Err(FencedStateEpoch)),
        (Step::Load(3.into(), 10), Ok(Some(-1))),
        (write(0, 3, 12), Ok(Some(12))),
        (Step::Load(3.into(), 9), Ok(Some(12))),
        (write(0, 3, 11), Err(FencedStateEpoch)),
        (Step::Load(4.into(), 1), Ok(Some(12))),
        (write(0, 3, 13), Err(FencedLeaderEpoch)),
        (Step::Load(3.into(), 14), Err(FencedLeaderEpoch)),
        (Step::Reset(Offset::new(2)), Ok(Some(2))),
        (write(0, 4, 15), Err(FencedStateEpoch)),
        (write(1, 4, 16), Ok(Some(16))),
        (Step::Delete, Ok(None)),
        (Step::Reset(Offset::ZERO), Ok(Some(0))),
        (write(1, 4, 17), Err(FencedStateEpoch)),
    ] {
        let outcome = decide(known.as_ref(), step.clone(), 0).inspect(|value| known.clone_from(value));
        assert_eq!(outcome.map(|value| value.map(|value| value.snapshot.start.get())), start, "{step:?}");
    }
}

#[test]
fn jobs_before_a_finished_range_far_ahead_are_delivered_with_a_bounded_number_in_flight() {
    let finished = [FinishedRange { first: 50_000, end: 90_000 }];
    let snapshot = Snapshot::with_finished(Offset::ZERO, &finished).unwrap();
    assert_eq!(snapshot.finished_ranges(), finished);
    let rules = Rules { lock_ms: 1_000, deliveries_max: 5, locks_max: 2_000, may_renew: true, has_dead_letters: false };
    let mut delivery = Delivery::load(&snapshot, Offset::MAX, rules);
    let log =
        Vec::from_iter((0..100).map(|n| Extent { offsets: offset(n * 1_000)..offset(n * 1_000 + 1_000), bytes: 0..1, is_void: false }));
    let mut delivered = 0;
    while delivery.start() < offset(100_000) {
        let mut budget = Budget { records: i64::MAX / 2, bytes: i64::MAX, range_records: 500, is_exact: true, is_used: false };
        let acquired = delivery.acquire(Holder(1), delivery.start(), &log, &mut budget, 0);
        let in_flight: i64 = acquired.iter().map(|range| range.last_offset + 1 - range.first_offset).sum();
        assert!((1..=20_000).contains(&in_flight), "{in_flight} from {}", delivery.start());
        assert_eq!(delivery.next(Offset::ZERO), None);
        delivered += in_flight;
        let ranges = acquired.iter().map(|range| (range.first_offset.into()..(range.last_offset + 1).into(), ()));
        delivery.edit(ranges, |run, (), _| run.state = super::delivery::State::Acknowledged);
    }
    assert_eq!(delivered, 60_000);
}

#[test]
fn finished_ranges_must_ascend_from_a_start_offset() {
    let range = |first, end| FinishedRange { first, end };
    for (start, ranges) in [(5, vec![range(4, 9)]), (5, vec![range(7, 7)]), (5, vec![range(7, 9), range(8, 11)]), (-1, vec![range(7, 9)])] {
        assert_eq!(Snapshot::with_finished(Offset::new(start), &ranges), None, "{ranges:?}");
    }
}
