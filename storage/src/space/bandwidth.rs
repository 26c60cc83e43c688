//! `Bandwidth`: finds out whether a disk is short of bandwidth, and so whether short runs are worth placing on it. Pure.
//!
//! Placing a short run saves its second write, and costs a write and a flush of its own. That doubles the rate of a disk that is short of
//! bytes, and can ruin one that is short of operations. No probe tells the two apart, because caps allow bursts. So when writes queue up,
//! the load itself takes each way for a second, and the faster one stays. All shards of the disk change together: in its queue, the large
//! writes of one shard would starve the short runs of another.
//!
//! ```text
//! Ample ──writes queue up──► Measuring ──► Placing ──never pays──► Journaling ──its term ends──► Ample
//!                                ▲            │ └──pays no longer──► Ample
//!                                └──its term ends
//! ```

use std::ops::Sub;
use std::time::Duration;

/// What the stores of a disk do with runs that are too short to be placed for their own sake.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ShortRuns {
    /// They are written behind if no acknowledgement waits for that.
    #[default]
    ByClass,
    /// They go through the journal.
    Journaled,
    /// They are placed.
    Placed,
}

/// What a store has done, in all or since its last report.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Writes {
    /// Bytes of batches that it has taken.
    pub(crate) appended: u64,
    /// Bytes that it has written to its journal and segments.
    pub(crate) written: u64,
    /// Bytes that placing has spared the journal.
    pub(crate) spared: u64,
    /// Those of them in runs that are placed whatever [`ShortRuns`] says.
    pub(crate) spared_anyway: u64,
}

impl Sub for Writes {
    type Output = Writes;

    fn sub(self, before: Writes) -> Writes {
        Writes {
            appended: self.appended - before.appended,
            written: self.written - before.written,
            spared: self.spared - before.spared,
            spared_anyway: self.spared_anyway - before.spared_anyway,
        }
    }
}

/// The times in which the bandwidth of a disk was used up, added up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Saturation {
    /// Their length.
    pub time: Duration,
    /// The bytes that were written in them.
    pub written_bytes: u64,
    /// The bytes of batches that were taken in them.
    pub appended_bytes: u64,
}

impl Saturation {
    /// Both together.
    pub fn and(self, other: Saturation) -> Saturation {
        Saturation {
            time: self.time + other.time,
            written_bytes: self.written_bytes + other.written_bytes,
            appended_bytes: self.appended_bytes + other.appended_bytes,
        }
    }

    /// What has been added since an earlier value.
    pub fn since(self, before: Saturation) -> Saturation {
        Saturation {
            time: self.time - before.time,
            written_bytes: self.written_bytes - before.written_bytes,
            appended_bytes: self.appended_bytes - before.appended_bytes,
        }
    }
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Bandwidth {
    stage: Stage,
    window: Window,
    saturation: Saturation,
    /// Bytes written and appended. Older ones fade.
    recent: (f64, f64),
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Stage {
    #[default]
    Ample,
    /// One window through the journal.
    Measuring { before: Figures },
    /// `wins` counts the windows that have beaten the journal, and `misses` those since the last of them.
    Placing { journal: Figures, since: Duration, wins: u32, misses: u32 },
    /// `lacks_operations`: placing was much slower.
    Journaling { until: Duration, lacks_operations: bool },
}

/// The reports since a time.
#[derive(Debug, Default)]
struct Window {
    began: Duration,
    writes: Writes,
    /// The written bytes of each report, times the share of its time in which the store stood in the disk's queue.
    queued_bytes: f64,
}

/// The outcome of a window.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Figures {
    /// Bytes of batches stored in a second.
    /// A byte that takes the journal counts half with each write, so putting off the second gains nothing.
    rate: f64,
    /// The share of the time in the disk's queue.
    queued: f64,
    /// Enough of the load is in short runs for their route to matter.
    has_short_runs: bool,
}

impl Figures {
    fn is_queued(self) -> bool {
        self.queued >= QUEUED_MIN
    }

    fn is_saturated(self) -> bool {
        self.is_queued() && self.rate >= RATE_MIN
    }

    /// If the rate is the same, something else limits it, such as the load or the disk of a follower. Then the queue must be no longer.
    fn beats(self, journal: Figures) -> bool {
        let is_as_good = self.rate >= journal.rate * SAME_RATE && self.queued <= journal.queued + SAME_QUEUE;
        self.rate >= journal.rate * GAIN || journal.is_saturated() && is_as_good
    }
}

impl Bandwidth {
    /// Takes the report of a store, which has lately stood in the disk's queue for the share `queued` of the time.
    pub(crate) fn note(&mut self, writes: Writes, queued: f64, now: Duration) -> ShortRuns {
        let Window { began, writes: sum, queued_bytes } = &mut self.window;
        sum.appended += writes.appended;
        sum.written += writes.written;
        sum.spared += writes.spared;
        sum.spared_anyway += writes.spared_anyway;
        *queued_bytes += writes.written as f64 * queued;
        if now >= *began + WINDOW {
            self.end_window(now);
        }
        match self.stage {
            Stage::Ample => ShortRuns::ByClass,
            Stage::Measuring { .. } | Stage::Journaling { .. } => ShortRuns::Journaled,
            Stage::Placing { .. } => ShortRuns::Placed,
        }
    }

    fn end_window(&mut self, now: Duration) {
        let Window { began, writes, queued_bytes } = std::mem::replace(&mut self.window, Window { began: now, ..Window::default() });
        let (time, stored) = (now - began, (writes.written + writes.spared) as f64 / 2.0);
        let figures = Figures {
            rate: stored / time.as_secs_f64(),
            queued: queued_bytes / writes.written.max(1) as f64,
            has_short_runs: (writes.spared_anyway as f64) < stored * (1.0 - SHORT_SHARE_MIN),
        };
        self.stage = self.stage.after(figures, now);
        if figures.is_saturated() && !matches!(self.stage, Stage::Journaling { lacks_operations: true, .. }) {
            self.saturation = self.saturation.and(Saturation { time, written_bytes: writes.written, appended_bytes: writes.appended });
        }
        let kept = (-time.div_duration_f64(RECENT)).exp();
        self.recent = (self.recent.0 * kept + writes.written as f64, self.recent.1 * kept + writes.appended as f64);
    }

    pub(crate) fn saturation(&self) -> Saturation {
        self.saturation
    }

    /// The bytes that were lately written for each byte of batches; 0 before there were any.
    pub(crate) fn amplification(&self) -> f64 {
        if self.recent.1 >= 1.0 { self.recent.0 / self.recent.1 } else { 0.0 }
    }
}

impl Stage {
    fn after(self, last: Figures, now: Duration) -> Stage {
        match self {
            // A trial may itself have brought the rate so low.
            Stage::Placing { journal, since, wins, misses } if last.rate >= RATE_MIN || last.is_queued() => {
                Stage::after_placing(journal, since, (wins, misses), last, now)
            }
            _ if last.rate < RATE_MIN => Stage::Ample,
            Stage::Ample if last.is_saturated() && last.has_short_runs => Stage::Measuring { before: last },
            Stage::Measuring { before } if last.is_saturated() || before.rate >= last.rate * GAIN => {
                Stage::Placing { journal: last, since: now, wins: 0, misses: 0 }
            }
            Stage::Measuring { before } if last.rate >= before.rate * GAIN => {
                Stage::Journaling { until: now + TERM_MIN, lacks_operations: false }
            }
            Stage::Measuring { .. } => Stage::Ample,
            Stage::Journaling { until, .. } if now >= until => Stage::Ample,
            _ => self,
        }
    }

    fn after_placing(journal: Figures, since: Duration, (wins, misses): (u32, u32), last: Figures, now: Duration) -> Stage {
        let gain = last.rate / journal.rate;
        if last.beats(journal) {
            // Placing can do little more than double the rate. Beyond that the journal was measured while something held up the disk.
            let lost = if gain > GAIN_MAX { 0.0 } else { (1.0 - 1.0 / gain).max(LOST_MIN) };
            let goes_on = now < since + term(WINDOW, lost);
            return if goes_on { Stage::Placing { journal, since, wins: wins + 1, misses: 0 } } else { Stage::Measuring { before: last } };
        }
        // The first windows also prepare the files and write what the journal has taken before, and any may meet a checkpoint.
        // Nor do they show their queue, because a long round counts only when it ends.
        let has_fallen = wins >= WINS_MIN && !last.is_queued();
        if !has_fallen && misses < if gain >= CLEAR_LOSS { MISSES_MAX } else { 1 } {
            return Stage::Placing { journal, since, wins, misses: misses + 1 };
        }
        // The load has changed.
        if wins >= WINS_MIN || !last.is_queued() {
            return Stage::Ample;
        }
        Stage::Journaling { until: now + term(now - since, (1.0 - gain).max(LOST_MIN)), lacks_operations: gain < SAME_RATE }
    }
}

/// How long the faster way stays, if the slower one has lost this share of the rate for so long.
fn term(tried_for: Duration, lost: f64) -> Duration {
    tried_for.mul_f64(lost.max(0.0) / TRIALS_COST).clamp(TERM_MIN, TERM_MAX)
}

/// Ten periods of a cap in Linux.
const WINDOW: Duration = Duration::from_secs(1);
/// A disk is saturated if its stores stand in its queue for this share of the time.
const QUEUED_MIN: f64 = 0.25;
/// A disk that takes fewer bytes in a second is idle or sick, and no route helps it.
const RATE_MIN: f64 = 2e6;
/// With less of the load in short runs, placing them could not show its gain.
const SHORT_SHARE_MIN: f64 = 0.2;
/// From this factor on one way is faster than the other.
const GAIN: f64 = 1.1;
const GAIN_MAX: f64 = 2.5;
/// From this factor on a rate is as good as another.
const SAME_RATE: f64 = 0.95;
/// Shares of the time in the queue that differ by less are the same.
const SAME_QUEUE: f64 = 0.1;
/// Placing goes on for some windows without a gain while it keeps this factor of the rate, and otherwise for one.
const CLEAR_LOSS: f64 = 0.3;
const MISSES_MAX: u32 = 4;
/// Fewer windows than this may have won by chance.
const WINS_MIN: u32 = 3;
/// The share of the rate that trying the slower way may cost in the long run.
const TRIALS_COST: f64 = 0.01;
/// A trial counts as this loss at least, for the latency or the bytes that it adds.
const LOST_MIN: f64 = 0.3;
const TERM_MIN: Duration = Duration::from_secs(10);
const TERM_MAX: Duration = Duration::from_secs(120);
/// Bytes count for a third in the amplification after this time.
const RECENT: Duration = Duration::from_secs(20);

#[cfg(test)]
mod tests {
    use super::*;

    /// A disk under a load: the MB/s of batches that it takes, and the share of the time in its queue.
    #[derive(Clone, Copy)]
    struct Load {
        journaled: (f64, f64),
        placed: (f64, f64),
        /// The runs are placed whatever is decided.
        is_long: bool,
    }

    const CAPPED_BYTES: Load = Load { journaled: (20.0, 0.9), placed: (34.0, 0.9), is_long: false };
    const CAPPED_OPERATIONS: Load = Load { journaled: (300.0, 0.9), placed: (16.0, 1.0), is_long: false };
    const LIGHT: Load = Load { journaled: (10.0, 0.0), placed: (10.0, 0.0), is_long: false };

    #[derive(Default)]
    struct Trial {
        bandwidth: Bandwidth,
        now: Duration,
        short_runs: ShortRuns,
    }

    impl Trial {
        /// Runs a durable load. Returns the share of the time in which short runs were placed, and the mean MB/s.
        fn run(&mut self, load: Load, seconds: u32) -> (f64, f64) {
            const STEPS: u32 = 20;
            let (mut placed_steps, mut bytes) = (0, 0);
            for _ in 0..seconds * STEPS {
                let places_short = self.short_runs == ShortRuns::Placed;
                let is_placed = places_short || load.is_long;
                let (rate, queued) = if is_placed { load.placed } else { load.journaled };
                let appended = (rate * 1e6) as u64 / u64::from(STEPS);
                let spared = if is_placed { appended } else { 0 };
                let writes =
                    Writes { appended, written: 2 * appended - spared, spared, spared_anyway: if load.is_long { spared } else { 0 } };
                self.now += Duration::from_secs(1) / STEPS;
                self.short_runs = self.bandwidth.note(writes, queued, self.now);
                (placed_steps, bytes) = (placed_steps + u32::from(places_short), bytes + appended);
            }
            (f64::from(placed_steps) / f64::from(seconds * STEPS), bytes as f64 / 1e6 / f64::from(seconds))
        }

        fn saturated_s(&self) -> u64 {
            self.bandwidth.saturation().time.as_secs()
        }
    }

    #[test]
    fn each_kind_of_cap_gets_its_faster_way_and_trials_cost_little() {
        let mut trial = Trial::default();
        trial.run(CAPPED_BYTES, 2);
        assert_eq!(trial.short_runs, ShortRuns::Placed);
        let (_, rate) = trial.run(CAPPED_BYTES, 1_000);
        assert!(rate > 0.985 * 34.0, "{rate}");
        assert_eq!(trial.saturated_s(), 1_002);
        assert!((1.0..1.05).contains(&trial.bandwidth.amplification()), "{}", trial.bandwidth.amplification());

        let mut trial = Trial::default();
        let (placed, rate) = trial.run(CAPPED_OPERATIONS, 1_000);
        assert!(placed > 0.0 && rate > 0.98 * 300.0, "{placed} {rate}");
        assert!(trial.saturated_s() < 50, "it is not the bandwidth that this disk lacks");
    }

    #[test]
    fn nothing_is_tried_without_a_queue_nor_on_a_sick_disk_nor_for_long_runs() {
        let sick = Load { journaled: (0.5, 1.0), ..CAPPED_BYTES };
        for (load, saturated_s) in [(LIGHT, 0), (sick, 0), (Load { is_long: true, ..CAPPED_BYTES }, 300)] {
            let mut trial = Trial::default();
            for _ in 0..300 {
                trial.run(load, 1);
                assert_eq!(trial.short_runs, ShortRuns::ByClass);
            }
            assert_eq!(trial.saturated_s(), saturated_s);
        }
    }

    #[test]
    fn placing_ends_when_the_journal_can_take_the_load_again() {
        let mut trial = Trial::default();
        trial.run(CAPPED_BYTES, 10);
        trial.run(LIGHT, 1);
        assert_eq!(trial.run(LIGHT, 100).0, 0.0);
        trial.run(CAPPED_BYTES, 2);
        assert_eq!(trial.short_runs, ShortRuns::Placed, "and begins again at once");
    }

    #[test]
    fn a_hiccup_of_the_disk_is_soon_forgotten() {
        for seconds in 1..5 {
            let mut trial = Trial::default();
            trial.run(Load { journaled: (3.0, 1.0), placed: (3.0, 1.0), is_long: false }, seconds);
            trial.run(LIGHT, 11);
            assert_eq!(trial.run(LIGHT, 100).0, 0.0, "{seconds} s");
        }
    }

    /// If each node went back to the journal for want of a gain, they would never all place at once.
    #[test]
    fn at_the_same_rate_placing_stays_unless_it_makes_the_queue_longer() {
        let placed_share = |queued| Trial::default().run(Load { journaled: (20.0, 0.5), placed: (20.0, queued), is_long: false }, 500).0;
        let shares = [0.2, 0.5, 0.9].map(placed_share);
        assert!(shares[0] > 0.95 && shares[1] > 0.95 && shares[2] < 0.06, "{shares:?}");
    }
}
