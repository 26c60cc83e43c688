//! The deadlines of a machine, in order. Times are ticks (milliseconds of the monotonic clock).

use std::collections::{BTreeMap, BTreeSet};

/// Timers by deadline. The machine bounds their number.
#[derive(Debug)]
pub(super) struct TimerSet<T> {
    deadlines: BTreeMap<T, i64>,
    order: BTreeSet<(i64, T)>,
}

impl<T> Default for TimerSet<T> {
    fn default() -> Self {
        TimerSet { deadlines: BTreeMap::new(), order: BTreeSet::new() }
    }
}

impl<T: Clone + Ord> TimerSet<T> {
    /// Sets or replaces a deadline.
    pub(super) fn set(&mut self, timer: T, at_ms: i64) {
        if let Some(before) = self.deadlines.insert(timer.clone(), at_ms) {
            if before == at_ms {
                return;
            }
            self.order.remove(&(before, timer.clone()));
        }
        self.order.insert((at_ms, timer));
        debug_assert_eq!(self.deadlines.len(), self.order.len());
    }

    /// Removes a deadline, if it is set.
    pub(super) fn clear(&mut self, timer: &T) {
        if let Some(at_ms) = self.deadlines.remove(timer) {
            self.order.remove(&(at_ms, timer.clone()));
        }
    }

    /// The earliest deadline.
    pub(super) fn next(&self) -> Option<i64> {
        self.order.first().map(|(at_ms, _)| *at_ms)
    }

    /// Removes and returns the earliest timer if its deadline has passed.
    pub(super) fn pop_due(&mut self, now_ms: i64) -> Option<T> {
        if self.next()? > now_ms {
            return None;
        }
        let (_, timer) = self.order.pop_first()?;
        self.deadlines.remove(&timer);
        Some(timer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_that_is_set_again_has_only_its_last_deadline() {
        let mut timers = TimerSet::default();
        let (a, b) = ("a", "b");
        timers.set(a, 10);
        timers.set(b, 20);
        timers.set(a, 30);
        assert_eq!(timers.next(), Some(20));
        assert_eq!(timers.pop_due(19), None);
        assert_eq!(timers.pop_due(40), Some(b));
        assert_eq!(timers.pop_due(40), Some(a));
        assert_eq!(timers.pop_due(40), None);
        timers.set(a, 50);
        timers.clear(&a);
        assert_eq!(timers.next(), None);
    }
}
