//! `AckProgress`: the acknowledged end of a log, below which every batch has the durability its class promises. Pure.
//!
//! A batch of class `Durable` waits until its journal frame is flushed, one of class `Replicated` until it is written, one of class
//! `Memory` only for earlier batches: an acknowledgement covers all offsets below. The class may change between two appends. Batches of one
//! class only: the acknowledged end is the durable end, the written end, or the log's end.

use coreline_wire::ids::Offset;

use crate::config::DurabilityClass;

/// The acknowledged end of one log and what it depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AckProgress {
    /// Offset after the newest batch appended as durable.
    durable_until: Offset,
    /// Offset after the newest batch appended as replicated.
    written_until: Offset,
    /// Everything below that is of class replicated is written.
    written_end: Offset,
    ack_end: Offset,
    /// Records appended in a weaker class since the last one that was flushed, and when the first of them came.
    unflushed_records: i64,
    unflushed_since_ms: i64,
}

impl AckProgress {
    /// For a log that is durable up to `end`.
    pub fn new(end: Offset) -> AckProgress {
        AckProgress { durable_until: end, written_until: end, written_end: end, ack_end: end, unflushed_records: 0, unflushed_since_ms: 0 }
    }

    /// Notes that a batch of this class was appended, after which the log ends at `end`.
    pub fn appended(&mut self, class: DurabilityClass, end: Offset) {
        match class {
            DurabilityClass::Durable => self.durable_until = end,
            DurabilityClass::Replicated => self.written_until = end,
            DurabilityClass::Memory => {}
        }
    }

    /// Batches of class replicated are written up to `end`.
    pub fn written(&mut self, end: Offset) {
        self.written_end = self.written_end.max(end);
    }

    /// The acknowledged end: batches below it may be acknowledged and read.
    pub fn ack_end(&self) -> Offset {
        self.ack_end
    }

    /// Moves the acknowledged end as far as possible; returns it if it has moved.
    pub fn advance(&mut self, durable_end: Offset, log_end: Offset) -> Option<Offset> {
        let allowed = if durable_end < self.durable_until {
            durable_end
        } else if self.written_end.max(durable_end) < self.written_until {
            self.written_end.max(durable_end)
        } else {
            log_end
        };
        (allowed > self.ack_end).then(|| {
            self.ack_end = allowed;
            allowed
        })
    }

    /// Whether `flush.messages` or `flush.ms` require a flush of a batch whose class does not. Counts the batch.
    pub(crate) fn flush_due(&mut self, records: i64, now_ms: i64, flush_messages: i64, flush_ms: i64) -> bool {
        if self.unflushed_records == 0 {
            self.unflushed_since_ms = now_ms;
        }
        self.unflushed_records = self.unflushed_records.saturating_add(records);
        let due = self.unflushed_records >= flush_messages || now_ms.saturating_sub(self.unflushed_since_ms) >= flush_ms;
        if due {
            self.unflushed_records = 0;
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use DurabilityClass::{Durable, Memory, Replicated};
    use proptest::prelude::*;

    #[test]
    fn each_class_settles_by_its_own_mark() {
        let mut s = AckProgress::new(Offset::new(10));
        s.appended(Memory, Offset::new(12));
        assert_eq!(s.advance(Offset::new(10), Offset::new(12)), Some(Offset::new(12)));
        s.appended(Replicated, Offset::new(15));
        assert_eq!(s.advance(Offset::new(10), Offset::new(15)), None);
        s.written(Offset::new(15));
        assert_eq!(
            (s.advance(Offset::new(10), Offset::new(15)), s.advance(Offset::new(10), Offset::new(15))),
            (Some(Offset::new(15)), None)
        );
        s.appended(Durable, Offset::new(20));
        s.written(Offset::new(20));
        assert_eq!(s.advance(Offset::new(10), Offset::new(20)), None, "written is not durable");
        assert_eq!(
            (s.advance(Offset::new(15), Offset::new(20)), s.advance(Offset::new(20), Offset::new(20))),
            (None, Some(Offset::new(20)))
        );
    }

    #[test]
    fn a_weaker_batch_waits_for_a_stronger_one_before_it() {
        let mut s = AckProgress::new(Offset::new(0));
        s.appended(Durable, Offset::new(1));
        s.appended(Memory, Offset::new(2));
        assert_eq!((s.advance(Offset::new(0), Offset::new(2)), s.advance(Offset::new(1), Offset::new(2))), (None, Some(Offset::new(2))));
        s.appended(Replicated, Offset::new(3));
        s.appended(Memory, Offset::new(4));
        assert_eq!(s.advance(Offset::new(1), Offset::new(4)), None);
        s.written(Offset::new(3));
        assert_eq!(s.advance(Offset::new(1), Offset::new(4)), Some(Offset::new(4)));
    }

    #[test]
    fn flushes_are_due_by_records_and_by_age() {
        let mut s = AckProgress::new(Offset::new(0));
        let mut due = |records, now| s.flush_due(records, now, 10, 1000);
        assert_eq!([due(4, 0), due(5, 1), due(1, 2), due(9, 3), due(1, 500)], [false, false, true, false, true]);
        assert_eq!([due(1, 600), due(1, 1599), due(1, 1600), due(1, 1700)], [false, false, true, false]);
        assert!(s.flush_due(1, 5, 1, i64::MAX), "1 is each record");
    }

    proptest! {
        /// Against the definition: the longest prefix of batches of which each has what its class asks for.
        #[test]
        fn never_beyond_what_each_batch_promises(classes in proptest::collection::vec(0u8..3, 1..40), steps in proptest::collection::vec((0u8..3, 0usize..40), 1..60)) {
            let classes: Vec<_> = classes.iter().map(|c| [Durable, Replicated, Memory][usize::from(*c)]).collect();
            let mut s = AckProgress::new(Offset::new(0));
            let (mut appended, mut written, mut durable) = (0, 0, 0);
            for (step, n) in steps {
                match step {
                    0 if appended < classes.len() => {
                        appended += 1;
                        s.appended(classes[appended - 1], Offset::new(appended as i64));
                    }
                    1 => {
                        written = written.max(n.min(appended));
                        if let Some(last) = (0..written).rev().find(|i| classes[*i] == Replicated) {
                            s.written(Offset::new(last as i64 + 1));
                        }
                    }
                    _ => durable = durable.max(n.min(written)),
                }
                s.advance(Offset::new(durable as i64), Offset::new(appended as i64));
                let good = |i: &usize| match classes[*i] { Durable => *i < durable, Replicated => *i < written, Memory => true };
                let promised = (0..appended).take_while(good).count() as i64;
                prop_assert!(s.ack_end().get() <= promised, "{:?}", s);
                if durable == appended || classes[..appended].iter().all(|c| *c == classes[0]) {
                    prop_assert_eq!(s.ack_end().get(), promised);
                }
            }
        }
    }
}
