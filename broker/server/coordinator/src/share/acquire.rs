//! Chooses the records that a fetch gets out of the batches that were read for it, and locks them.
//!
//! Nothing beyond those batches is acquired, because clients acknowledge offsets without a record as gaps, which archives them.

use std::ops::Range;

use coreline_metadata::planted::planted;
use coreline_wire::ids::Offset;
use coreline_wire::message::describe_share_group_offsets::FINISHED_RANGES_MAX;
use coreline_wire::message::share::Acquired;

use super::delivery::{Delivery, Holder, Run, State};
use super::record::RANGE_BYTES;

/// A batch that was read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Extent {
    /// Its offsets.
    pub offsets: Range<Offset>,
    /// Its place in the bytes that were read.
    pub bytes: Range<usize>,
    /// It has nothing for consumers: it is empty, a marker, or aborted.
    pub is_void: bool,
}

/// What a response may still take. One budget passes through all partitions of a fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Budget {
    /// Records left.
    pub records: i64,
    /// Bytes left. The first batch may exceed them (KIP-74).
    pub bytes: i64,
    /// A range of this many records ends with its batch.
    pub range_records: i64,
    /// Stop at the last record of the budget (KIP-1206), or else at the end of its batch.
    pub is_exact: bool,
    /// Whether the response has a record already.
    pub is_used: bool,
}

impl Budget {
    /// Whether the response is complete.
    pub fn is_spent(&self) -> bool {
        self.records <= 0 || self.bytes <= 0
    }
}

/// An acquisition in the making.
struct Choice<'a> {
    budget: &'a mut Budget,
    acquired: Vec<Acquired>,
    /// Offsets that have no record for consumers.
    void: Vec<(Range<Offset>, ())>,
    /// It has records that have failed often, and the response takes no others.
    is_rationed: bool,
}

impl Delivery {
    /// The first offset from `floor` on that can be acquired, if the log has it. `None` if too many records are in flight.
    pub fn next(&self, floor: Offset) -> Option<Offset> {
        let available = self.runs_from(floor).iter().find(|run| run.state == State::Available).map(|run| run.first.max(floor));
        Some(available.unwrap_or(self.end().max(floor))).filter(|offset| *offset < self.window_end())
    }

    /// Locks records for a session. `batches` is everything that the log has from `from` to the end of the last one.
    pub fn acquire(&mut self, holder: Holder, from: Offset, batches: &[Extent], budget: &mut Budget, now_ms: i64) -> Vec<Acquired> {
        let mut choice = Choice { budget, acquired: Vec::new(), void: Vec::new(), is_rationed: false };
        let mut at = from.max(self.start);
        for batch in &batches[batches.partition_point(|batch| batch.offsets.end <= at)..] {
            let first = if batch.is_void { batch.offsets.end } else { batch.offsets.start.max(at) };
            if at < first && at < self.window_end() && !planted!(CompactedHoleKept) {
                choice.void.push((at..first, ()));
            }
            if first >= self.window_end() || !batch.is_void && !self.choose(first, batch, &mut choice) {
                break;
            }
            at = batch.offsets.end;
        }
        let Choice { mut acquired, void, budget, is_rationed } = choice;
        if is_rationed {
            budget.records = 0;
        }
        if planted!(AcquiredBeyondRead) && at >= self.end() && !budget.is_spent() {
            acquired.last_mut().filter(|last| last.last_offset + 1 == at.get()).into_iter().for_each(|last| last.last_offset += 1);
        }
        if !void.is_empty() {
            self.edit(void, |run, (), _| run.state = if run.state == State::Available { State::Archived } else { run.state });
        }
        let until_ms = now_ms + i64::from(self.rules.lock_ms);
        let ranges = acquired.iter().map(|range| (range.first_offset.into()..(range.last_offset + 1).into(), ()));
        self.edit(ranges, |run, (), tally| {
            assert!(run.state == State::Available, "{run:?} is acquired by {holder:?}");
            if run.deliveries == 0 {
                run.company = u16::try_from(run.records()).unwrap_or(u16::MAX);
            }
            (run.state, run.deliveries) = (State::Acquired { holder, until_ms }, run.deliveries.saturating_add(1));
            tally.acquired += run.records();
        });
        acquired
    }

    /// Chooses records of one batch from `at` on. Returns whether the next batch may follow.
    fn choose(&mut self, mut at: Offset, batch: &Extent, Choice { budget, acquired, is_rationed, .. }: &mut Choice<'_>) -> bool {
        let mut unpaid_bytes = batch.bytes.len() as i64;
        if budget.is_spent() || budget.is_used && unpaid_bytes > budget.bytes {
            budget.bytes = 0;
            return false;
        }
        let limit = if budget.is_exact { self.window_end() } else { self.window_end().max(self.start + IN_FLIGHT_MAX) };
        while at < batch.offsets.end {
            let run = self.runs_from(at).first().copied().unwrap_or(Run::UNTOUCHED);
            if run.state != State::Available {
                at = run.end;
                continue;
            }
            let delivery_count = run.deliveries.saturating_add(1);
            let alike = acquired.last_mut().filter(|last| last.delivery_count == delivery_count);
            match self.ration(&run) {
                Some(most) if !budget.is_used => (budget.records, budget.is_exact, *is_rationed) = (budget.records.min(most), true, true),
                ration if (ration.is_some() || *is_rationed) && alike.is_none() => return false,
                _ => {}
            }
            let before = alike.filter(|last| last.last_offset + 1 == at.get());
            let end = run.end.min(batch.offsets.end).min(limit).min(if budget.is_exact { at + budget.records } else { Offset::MAX });
            if end <= at {
                return false;
            }
            let last_offset = end.previous().get();
            match before.filter(|last| budget.is_exact || at > batch.offsets.start || at.get() - last.first_offset < budget.range_records) {
                Some(last) => last.last_offset = last_offset,
                None => acquired.push(Acquired { first_offset: at.get(), last_offset, delivery_count }),
            }
            budget.records -= end - at;
            budget.bytes -= std::mem::take(&mut unpaid_bytes);
            (budget.is_used, self.batch_end, at) = (true, self.batch_end.max(batch.offsets.end), end);
        }
        true
    }

    /// The most records in a response that has some of this run, if they have failed so often that one of them may be the cause. From half
    /// of the limit on each attempt halves their number, and the last one is alone, so that a bad record takes no other with it.
    fn ration(&self, run: &Run) -> Option<i64> {
        let limit = self.rules.deliveries_max;
        let halvings = i32::from(run.deliveries) - i32::from((limit - limit / 2).max(2)) + 1;
        let most = || if run.deliveries >= limit - 1 { 1 } else { (i64::from(run.company) >> halvings.min(16)).max(1) };
        (halvings > 0 && !planted!(BadRecordTakesBatch)).then(most)
    }

    /// No acquisition starts at this offset or after it.
    fn window_end(&self) -> Offset {
        // After a shrink, finished runs can lie far ahead. The offsets before them must not all be in flight at once.
        self.end().max(self.start + i64::from(self.rules.locks_max)).min(self.start + IN_FLIGHT_MAX)
    }
}

/// Most offsets in flight, however large the batch that crosses the group's limit is.
const IN_FLIGHT_MAX: i64 = 20_000;

const _: () = assert!(
    (IN_FLIGHT_MAX as usize + FINISHED_RANGES_MAX) * RANGE_BYTES < 1 << 19,
    "a snapshot with a range for each record in flight, and all that a reset can add, fits into one batch"
);
