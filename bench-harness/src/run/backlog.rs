//! `BacklogWatch`: decides from the counts of a run when its backlog is built and when the consumers have read it. Pure.

use crate::number::number;
use crate::result::Counts;
use crate::scenario::Backlog;

/// Records by which consumers that have caught up may be behind: these, or those of a twentieth of a second if that is more.
const BEHIND_MIN: u64 = 100;
const BEHIND_PARTS_OF_SECOND: u64 = 20;

/// The counts of a run up to the end of one of its seconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reading {
    /// Seconds of the measured phase that are over.
    pub(super) seconds: u32,
    pub(super) of_run: Counts,
    pub(super) of_measured: Counts,
    pub(super) of_last_second: Counts,
}

/// The progress of a backlog.
#[derive(Clone, Debug)]
pub(super) struct BacklogWatch {
    config: Backlog,
    /// Sets of consumers, each of which reads everything.
    copies: u64,
    built: Option<Reading>,
    drained: Option<Reading>,
    last: Reading,
}

impl BacklogWatch {
    pub(super) fn new(config: Backlog, copies: u64) -> BacklogWatch {
        BacklogWatch { config, copies, built: None, drained: None, last: Reading::default() }
    }

    pub(super) fn see(&mut self, reading: Reading) {
        self.last = reading;
        match self.built {
            None if reading.of_measured.acked_bytes >= self.config.bytes => self.built = Some(reading),
            Some(built) if self.drained.is_none() && reading.seconds > built.seconds => {
                let may_stay = (self.behind(&built) as f64 * (1.0 - self.config.drain_share)) as u64;
                let under_way = (reading.of_last_second.acked * self.copies / BEHIND_PARTS_OF_SECOND).max(BEHIND_MIN);
                let is_drained = self.config.drain_share == 0.0 || self.behind(&reading) <= may_stay + under_way;
                self.drained = is_drained.then_some(reading);
            }
            _ => {}
        }
    }

    fn behind(&self, reading: &Reading) -> u64 {
        (reading.of_run.acked * self.copies).saturating_sub(reading.of_run.received)
    }

    pub(super) fn is_built(&self) -> bool {
        self.built.is_some()
    }

    pub(super) fn is_drained(&self) -> bool {
        self.drained.is_some()
    }

    pub(super) fn figures(&self) -> Vec<(&'static str, f64)> {
        let Some(built) = self.built else { return Vec::new() };
        let mut figures = vec![("backlog.mb", built.of_measured.acked_bytes as f64 / 1e6), ("backlog.build_s", f64::from(built.seconds))];
        if let Some(drained) = self.drained {
            let seconds = f64::from(drained.seconds - built.seconds);
            let bytes = drained.of_run.received_bytes - built.of_run.received_bytes;
            figures.extend([("backlog.drain_s", seconds), ("backlog.drain_mb_per_s", bytes as f64 / 1e6 / seconds)]);
        }
        figures
    }

    /// Why a run that ends now has not measured what it was meant to.
    pub(super) fn complaint(&self) -> Option<String> {
        let seconds = self.config.longest_s;
        if !self.is_built() {
            let written = number(self.last.of_measured.acked_bytes as f64 / 1e6);
            let wanted = number(self.config.bytes as f64 / 1e6);
            return Some(format!("the backlog had only {written} of {wanted} MB after {seconds} s (backlog.longest_s)"));
        }
        let behind = number(self.behind(&self.last) as f64);
        (!self.is_drained()).then(|| format!("the consumers were still {behind} records behind after {seconds} s (backlog.longest_s)"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds in which a backlog of 3 MB is built and drained: two sets, 1,000 records of 1 kB per second.
    fn course(drain_share: f64, read_per_second: u64) -> BacklogWatch {
        let mut watch = BacklogWatch::new(Backlog { bytes: 3_000_000, drain_share, longest_s: 20 }, 2);
        let mut all = Counts::default();
        for seconds in 1..=20 {
            let received = if watch.is_built() { read_per_second.min((all.acked + 1_000) * 2 - all.received) } else { 0 };
            let second = Counts { acked: 1_000, acked_bytes: 1_000_000, received, received_bytes: received * 1_000, ..Counts::default() };
            all.add(&second);
            watch.see(Reading { seconds, of_run: all, of_measured: all, of_last_second: second });
        }
        watch
    }

    #[test]
    fn a_backlog_is_drained_when_the_wanted_share_of_it_is_read() {
        let figures = [("backlog.mb", 3.0), ("backlog.build_s", 3.0), ("backlog.drain_s", 6.0), ("backlog.drain_mb_per_s", 3.0)];
        assert_eq!(course(1.0, 3_000).figures(), figures);
        assert_eq!(course(0.5, 3_000).figures()[2], ("backlog.drain_s", 3.0));
        assert_eq!(course(0.0, 1_000).complaint(), None);
        assert!(course(1.0, 2_000).complaint().is_some_and(|why| why.contains("still 6,000 records behind")));
    }
}
