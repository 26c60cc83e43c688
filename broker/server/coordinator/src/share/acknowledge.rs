//! Checks and applies a member's acknowledgements for one partition: all of them, or none.

use std::ops::Range;

use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::Offset;
use coreline_wire::message::share::{ACCEPT, Acknowledgement, Outcome, REJECT, RELEASE, RENEW};

use super::delivery::{Delivery, Holder, State};

/// Well-formed acknowledgements: ascending ranges of offsets, each with one type.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Verdicts(Vec<(Range<Offset>, u8)>);

impl Verdicts {
    /// Checks the form of a partition's list. `renews` is the request's flag.
    pub fn parse(list: &[Acknowledgement], renews: bool) -> Result<Verdicts, Outcome> {
        let (mut ranges, mut before) = (Vec::with_capacity(list.len()), -1);
        for &Acknowledgement { first_offset, last_offset, ref types } in list {
            let faults = [
                (first_offset > last_offset, "ends before it starts"),
                (first_offset < before, "is not in ascending order"),
                (types.is_empty(), "has no type"),
                (types.len() > 1 && last_offset.abs_diff(first_offset) != types.len() as u64 - 1, "needs one type, or one for each offset"),
                (types.iter().any(|kind| *kind > RENEW), "has an unknown type"),
                (!renews && types.contains(&RENEW), "renews a lock, which needs version 2 and IsRenewAck"),
            ];
            if let Some((_, fault)) = faults.iter().find(|(applies, _)| *applies) {
                let message = format!("the acknowledgement of offsets {first_offset} to {last_offset} {fault}");
                return Err(Outcome::new(ErrorCode::InvalidRequest, message));
            }
            let mut at = first_offset;
            for same in types.chunk_by(|a, b| a == b) {
                let end = if types.len() == 1 { last_offset.saturating_add(1) } else { at.saturating_add(same.len() as i64) };
                ranges.push((at.into()..end.into(), same[0]));
                at = end;
            }
            before = last_offset;
        }
        Ok(Verdicts(ranges))
    }
}

impl Delivery {
    /// Applies the verdicts of a session. As in Kafka, those below the start offset are ignored.
    pub fn acknowledge(&mut self, holder: Holder, verdicts: &Verdicts, now_ms: i64) -> Result<(), Outcome> {
        self.check(holder, verdicts)?;
        let rules = self.rules;
        self.edit(verdicts.0.iter().cloned(), |run, kind, tally| {
            assert!(run.is_held_by(holder), "{holder:?} acknowledges {run:?}");
            match kind {
                ACCEPT => (run.state, tally.accepted) = (State::Acknowledged, tally.accepted + run.records()),
                RELEASE => {
                    tally.released += run.records();
                    run.release(&rules, tally);
                }
                REJECT => {
                    tally.rejected += run.records();
                    run.give_up(&rules, true);
                }
                RENEW => run.state = State::Acquired { holder, until_ms: now_ms + i64::from(rules.lock_ms) },
                _ => run.state = State::Archived,
            }
        });
        Ok(())
    }

    fn check(&self, holder: Holder, verdicts: &Verdicts) -> Result<(), Outcome> {
        let refused = |offset: Offset, why: &str| Err(Outcome::new(ErrorCode::InvalidRecordState, format!("offset {offset} {why}")));
        let (mut checked, known_end) = (self.start, self.end().max(self.batch_end));
        for (range, kind) in verdicts.0.iter().filter(|(range, _)| range.end > self.start) {
            let first = range.start.max(self.start);
            if range.end > self.end() {
                // Kafka's choice between the codes: the first is for offsets after the batches in flight.
                let is_beyond = range.end > known_end && known_end > self.start;
                let error = if is_beyond { ErrorCode::InvalidRequest } else { ErrorCode::InvalidRecordState };
                return Err(Outcome::new(error, format!("offset {} was not delivered by this leader", first.max(self.end()))));
            }
            if first < checked {
                return refused(first, "is acknowledged twice");
            }
            if let Some(run) = self.runs_from(first).iter().take_while(|run| run.first < range.end).find(|run| !run.is_held_by(holder)) {
                return refused(run.first.max(first), "is not locked for this member; its lock may have expired");
            }
            if *kind == RENEW && !self.rules.may_renew {
                return refused(first, "cannot be renewed: the group's share.renew.acknowledge.enable is false");
            }
            checked = range.end;
        }
        Ok(())
    }
}
