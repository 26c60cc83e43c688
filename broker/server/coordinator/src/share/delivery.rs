//! `Delivery`: who holds which records of one partition for one share group, and which are finished.
//!
//! ```text
//!  available --fetch--> acquired --accept--> acknowledged
//!      ^                  |  `----reject--> (archiving -->) archived
//!      `--release, expiry, closed session; at the delivery limit like a reject
//! ```
//! The runs cover the offsets from the start offset on without a gap, the first one is unfinished, and neighbors differ. Offsets after the
//! last run are available. Every change is one pass of `edit`.

use std::ops::Range;

use coreline_metadata::planted::planted;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::message::share::Acquired;

use super::record::{Snapshot, Stored, StoredRange};

/// The state of one group in one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delivery {
    /// The group's settings. A change applies to later events.
    pub rules: Rules,
    /// Counts for the metrics, until the caller takes them.
    pub tally: Tally,
    pub(super) start: Offset,
    pub(super) runs: Vec<Run>,
    /// The end of the last batch that records were acquired from.
    pub(super) batch_end: Offset,
    changes: u64,
    /// Empty; memory for the next pass.
    spare: Vec<Run>,
}

/// The settings of a group that concern delivery.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rules {
    /// `share.record.lock.duration.ms`.
    pub lock_ms: i32,
    /// `share.delivery.count.limit`.
    pub deliveries_max: i16,
    /// `share.partition.max.record.locks`: how far delivery may run ahead of the start offset.
    pub locks_max: i32,
    /// `share.renew.acknowledge.enable`.
    pub may_renew: bool,
    /// Whether the group has a dead-letter topic.
    pub has_dead_letters: bool,
}

/// Numbers of records by what has happened to them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Tally {
    /// Locked for a member.
    pub acquired: u64,
    /// Accepted.
    pub accepted: u64,
    /// Released by an acknowledgement or the end of a session.
    pub released: u64,
    /// Rejected.
    pub rejected: u64,
    /// Their lock has expired.
    pub expired: u64,
    /// Given up at the delivery limit.
    pub exhausted: u64,
    /// The offset of the last of those.
    pub last_exhausted: Offset,
}

/// The session that a lock belongs to. Unique on its node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Holder(pub u64);

/// Records that wait to be written to the dead-letter topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeadLetters {
    /// Their offsets.
    pub offsets: Range<Offset>,
    /// How often they were delivered.
    pub deliveries: i16,
    /// Rejected by a member, or else at the delivery limit.
    pub is_rejected: bool,
}

/// Offsets in the same condition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Run {
    pub(super) first: Offset,
    pub(super) end: Offset,
    pub(super) state: State,
    pub(super) deliveries: i16,
    /// How many records shared their first delivery. Late attempts take a fraction of that.
    pub(super) company: u16,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    Available,
    Acquired { holder: Holder, until_ms: i64 },
    Archiving { is_rejected: bool },
    Acknowledged,
    Archived,
}

impl Delivery {
    /// Continues from a snapshot. From `valid_end` on, the log has lost the records that the snapshot speaks of, and may have others.
    pub fn load(snapshot: &Snapshot, valid_end: Offset, rules: Rules) -> Delivery {
        let valid_end = if planted!(ShareStateOutlivesLog) { Offset::MAX } else { valid_end };
        let (start, tally) = (snapshot.start.min(valid_end), Tally::default());
        let mut delivery = Delivery { rules, tally, start, runs: Vec::new(), batch_end: start, changes: 0, spare: Vec::new() };
        if planted!(LoadedHoleArchived) {
            delivery.start = snapshot.ranges.first().map_or(start, |range| range.first.min(valid_end));
        }
        delivery.edit(snapshot.ranges.iter().map(|range| (range.first..range.end.min(valid_end), range)), |run, range, _| {
            (run.deliveries, run.company) = (range.deliveries, u16::try_from(run.records()).unwrap_or(u16::MAX));
            run.state = match range.state {
                Stored::Available => State::Available,
                Stored::Acknowledged => State::Acknowledged,
                Stored::Archiving => State::Archiving { is_rejected: range.deliveries < rules.deliveries_max },
                Stored::Archived => State::Archived,
            };
        });
        delivery
    }

    /// What has to survive this leader.
    pub fn snapshot(&self, log_epoch: LeaderEpoch) -> Snapshot {
        let ranges = self.runs.iter().map(Run::stored).filter(|range| (range.state, range.deliveries) != (Stored::Available, 0));
        Snapshot { start: self.start, log_epoch, ranges: ranges.collect() }
    }

    /// Grows whenever the snapshot changes.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// The start offset.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// When the next lock expires.
    pub fn deadline_ms(&self) -> Option<i64> {
        self.runs.iter().filter_map(|run| if let State::Acquired { until_ms, .. } = run.state { Some(until_ms) } else { None }).min()
    }

    /// Ends the locks whose time is over.
    pub fn expire(&mut self, now_ms: i64) {
        let rules = self.rules;
        self.edit([(self.start..self.end(), ())], |run, (), tally| {
            if matches!(run.state, State::Acquired { until_ms, .. } if until_ms <= now_ms) {
                tally.expired += run.records();
                run.release(&rules, tally);
            }
        });
    }

    /// Ends the locks of a session. The deliveries count, or a record that crashes its consumers would return for ever.
    pub fn close(&mut self, holder: Holder) {
        let rules = self.rules;
        self.edit([(self.start..self.end(), ())], |run, (), tally| {
            if run.is_held_by(holder) {
                run.deliveries -= i16::from(planted!(ClosedSessionUncounted));
                tally.released += run.records();
                run.release(&rules, tally);
            }
        });
    }

    /// Takes back an acquisition that was never sent, as if it had not happened.
    pub fn undo(&mut self, holder: Holder, unsent: &[Acquired]) {
        let end = self.end();
        let ranges = unsent.iter().map(|range| (range.first_offset.into()..end.min((range.last_offset + 1).into()), range.delivery_count));
        self.edit(ranges, |run, deliveries, _| {
            if run.is_held_by(holder) && run.deliveries == deliveries {
                (run.state, run.deliveries) = (State::Available, deliveries - i16::from(!planted!(UnsentDeliveryCounted)));
            }
        });
    }

    /// Gives up the records below the log start offset. Their dead letters are still written.
    pub fn follow(&mut self, log_start: Offset) {
        if log_start > self.start {
            self.edit([(self.start..log_start, ())], |run, (), _| {
                if matches!(run.state, State::Available | State::Acquired { .. }) {
                    run.state = State::Archived;
                }
            });
        }
    }

    /// The records that wait for the dead-letter topic, ascending.
    pub fn dead_letters(&self) -> impl Iterator<Item = DeadLetters> {
        self.runs.iter().filter_map(|run| match run.state {
            State::Archiving { is_rejected } => Some(DeadLetters { offsets: run.first..run.end, deliveries: run.deliveries, is_rejected }),
            _ => None,
        })
    }

    /// Finishes these dead letters, as far as they are below `end`.
    pub fn archive(&mut self, letters: &[DeadLetters], end: Offset) {
        self.edit(letters.iter().map(|letters| (letters.offsets.start..letters.offsets.end.min(end), ())), |run, (), _| {
            assert!(matches!(run.state, State::Archiving { .. } | State::Archived), "a dead letter was written for {run:?}");
            run.state = State::Archived;
        });
    }

    /// The end of the last run.
    pub(super) fn end(&self) -> Offset {
        self.runs.last().map_or(self.start, |run| run.end)
    }

    /// The run that has this offset, and all after it.
    pub(super) fn runs_from(&self, offset: Offset) -> &[Run] {
        &self.runs[self.runs.partition_point(|run| run.end <= offset)..]
    }

    /// Calls `change` for each run, or part of one, in these ascending ranges. Then moves the start offset over finished records.
    pub(super) fn edit<T: Copy>(
        &mut self,
        ranges: impl IntoIterator<Item = (Range<Offset>, T)>,
        mut change: impl FnMut(&mut Run, T, &mut Tally),
    ) {
        let mut old = std::mem::replace(&mut self.runs, std::mem::take(&mut self.spare));
        let (mut at, mut index) = (self.start, 0);
        for (range, argument) in ranges.into_iter().filter(|(range, _)| !range.is_empty()) {
            while at < range.end {
                let (whole, is_inside) = (old.get(index).copied().unwrap_or(Run::UNTOUCHED), at >= range.start);
                let mut run = Run { first: at, end: whole.end.min(if is_inside { range.end } else { range.start }), ..whole };
                (at, index) = (run.end, index + usize::from(run.end == whole.end));
                if is_inside {
                    let before = run;
                    change(&mut run, argument, &mut self.tally);
                    assert!(run == before || !before.is_finished(), "the finished {before:?} becomes {run:?}");
                    self.changes += u64::from(run.stored() != before.stored());
                }
                self.push(run);
            }
        }
        old.drain(..).skip(index).for_each(|run| self.push(Run { first: run.first.max(at), ..run }));
        self.spare = old;
    }

    fn push(&mut self, run: Run) {
        assert!(run.first == self.end() && run.first < run.end, "{run:?} follows offset {}", self.end());
        // The past of finished records is of no use, and would keep their runs apart.
        let run = if run.is_finished() { Run { deliveries: 1, company: 0, ..run } } else { run };
        match self.runs.last_mut() {
            None if run.is_finished() => self.start = run.end,
            Some(last) if (last.state, last.deliveries, last.company) == (run.state, run.deliveries, run.company) => last.end = run.end,
            _ => self.runs.push(run),
        }
    }
}

impl Run {
    /// The offsets after the last run.
    pub(super) const UNTOUCHED: Run = Run { first: Offset::ZERO, end: Offset::MAX, state: State::Available, deliveries: 0, company: 0 };

    pub(super) fn records(&self) -> u64 {
        (self.end - self.first) as u64
    }

    pub(super) fn is_held_by(&self, session: Holder) -> bool {
        matches!(self.state, State::Acquired { holder, .. } if holder == session)
    }

    /// Ends a delivery that has failed.
    pub(super) fn release(&mut self, rules: &Rules, tally: &mut Tally) {
        self.state = State::Available;
        if self.deliveries >= rules.deliveries_max {
            tally.exhausted += self.records();
            tally.last_exhausted = self.end.previous();
            self.give_up(rules, false);
        }
    }

    pub(super) fn give_up(&mut self, rules: &Rules, is_rejected: bool) {
        self.state = if rules.has_dead_letters { State::Archiving { is_rejected } } else { State::Archived };
    }

    fn is_finished(&self) -> bool {
        matches!(self.state, State::Acknowledged | State::Archived)
    }

    fn stored(&self) -> StoredRange {
        let (state, deliveries) = match self.state {
            State::Available => (Stored::Available, self.deliveries),
            State::Acquired { .. } => (Stored::Available, self.deliveries - 1),
            State::Archiving { .. } => (Stored::Archiving, self.deliveries),
            State::Acknowledged => (Stored::Acknowledged, self.deliveries),
            State::Archived => (Stored::Archived, self.deliveries),
        };
        StoredRange { first: self.first, end: self.end, state, deliveries }
    }
}
