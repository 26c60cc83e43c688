//! What the device costs the journal: the recent times to write a frame and to make it durable, which tell what the next stronger
//! durability class costs on this host, and the sums of its waits and stalls, by which batches are placed.
//!
//! Two small rings hold the latest samples. Until the first frame they hold the samples of the probe at opening.

use std::time::Duration;

/// A request stalls if it takes this long, and so many times as long as the quickest tenth of durable writes.
const STALL_MIN: Duration = Duration::from_millis(10);
const STALL_TIMES: u32 = 4;
/// Samples kept per ring.
const SAMPLES: usize = 256;

/// Median and 99th percentile of the samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CostRange {
    /// Median in nanoseconds; 0 without samples.
    pub p50_ns: u64,
    /// 99th percentile in nanoseconds; 0 without samples.
    pub p99_ns: u64,
}

/// Device time that an acknowledgement waits for, over the last 256 samples of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JournalCosts {
    /// A write without flush: what `replicated` waits for.
    pub written: CostRange,
    /// A write and the flush after it, or one durable write: what `durable` waits for.
    pub durable: CostRange,
}

/// How long the journal has waited for its device, since it was opened.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Waits {
    /// The frames that are written.
    pub(crate) frames: u64,
    /// The times of their writes and flushes, added up.
    pub(crate) total: Duration,
    /// Time with a stalled request.
    pub(crate) stalled: Duration,
}

/// The samples behind [`JournalCosts`].
#[derive(Debug, Default)]
pub(super) struct Costs {
    pub(super) plain: Recent,
    pub(super) durable: Recent,
    /// The times of all writes and flushes, added up.
    waited: Duration,
    /// Time with a stalled request, and the end of the last one.
    stalled: Duration,
    stalled_until: Duration,
    /// Zeros that were written to prepare files.
    pub(super) zero_bytes: u64,
}

impl Costs {
    /// A write or a flush has ended.
    pub(super) fn note_wait(&mut self, began: Duration, took_ns: u64) {
        let took = Duration::from_nanos(took_ns);
        self.waited += took;
        if took >= STALL_MIN && took >= Duration::from_nanos(self.durable.quantile(0.1)) * STALL_TIMES {
            self.stalled += (began + took).saturating_sub(began.max(self.stalled_until));
            self.stalled_until = began + took;
        }
    }

    pub(super) fn waits(&self, frames: u64) -> Waits {
        Waits { frames, total: self.waited, stalled: self.stalled }
    }

    pub(super) fn quick_durable_ns(&self) -> u64 {
        self.durable.samples.iter().copied().min().unwrap_or(0)
    }

    pub(super) fn summary(&self) -> JournalCosts {
        let range = |samples: &Recent| CostRange { p50_ns: samples.quantile(0.5), p99_ns: samples.quantile(0.99) };
        JournalCosts { written: range(&self.plain), durable: range(&self.durable) }
    }
}

/// The latest samples, in nanoseconds.
#[derive(Debug, Default)]
pub(super) struct Recent {
    samples: Vec<u64>,
    next: usize,
}

impl Recent {
    pub(super) fn push(&mut self, ns: u64) {
        if self.samples.len() < SAMPLES {
            self.samples.push(ns);
        } else {
            self.samples[self.next] = ns;
        }
        self.next = (self.next + 1) % SAMPLES;
    }

    /// The newest sample; 0 without samples.
    pub(super) fn last(&self) -> u64 {
        let newest = (self.next + SAMPLES - 1) % SAMPLES;
        self.samples.get(newest).copied().unwrap_or(0)
    }

    /// The smallest sample that is at least as long as this share of all samples; 0 without samples.
    pub(super) fn quantile(&self, share: f64) -> u64 {
        let mut sorted = self.samples.clone();
        sorted.sort_unstable();
        let rank = (share * sorted.len() as f64).ceil() as usize;
        sorted.get(rank.saturating_sub(1)).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_of_the_last_samples() {
        let mut recent = Recent::default();
        assert_eq!(recent.quantile(0.5), 0);
        (1..=100).for_each(|ns| recent.push(ns));
        assert_eq!((recent.quantile(0.5), recent.quantile(0.99), recent.quantile(1.0), recent.last()), (50, 99, 100, 100));
        (0..SAMPLES).for_each(|_| recent.push(7));
        assert_eq!((recent.quantile(0.5), recent.quantile(0.99)), (7, 7));
    }
}
