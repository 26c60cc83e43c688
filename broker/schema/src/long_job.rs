//! Moves a parser that has worked for long to the scheduler's idle class, and notices when it starves there.
//!
//! A low priority is not enough: on two cores a busy parser at nice 5 doubles a producer's p99, and one in the idle class leaves it as it
//! is. But on a saturated host that class gets almost no time, and only root may leave it. So a job that starves begins again in a new
//! process.

use std::fs;
use std::time::{Duration, Instant};

/// How often the parent looks at a job that has not answered.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(20);
/// CPU time after which a job is long. Ordinary schemas take a few milliseconds.
const LONG_AFTER: Duration = Duration::from_millis(100);
/// A job starves if it runs for less than a quarter of this time.
const STARVING_FOR: Duration = Duration::from_secs(1);

/// What the parent does after a look.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Wait,
    MakeIdle,
    BeginAgain,
}

/// The progress of one job.
pub(crate) struct Watch {
    since: Instant,
    /// The child's CPU time at `since`.
    cpu_time: Duration,
    pub(crate) is_idle: bool,
}

impl Watch {
    pub(crate) fn new(now: Instant, cpu_time: Duration) -> Watch {
        Watch { since: now, cpu_time, is_idle: false }
    }

    pub(crate) fn look(&mut self, now: Instant, cpu_time: Duration) -> Step {
        let ran = cpu_time.saturating_sub(self.cpu_time);
        let passed = now.saturating_duration_since(self.since);
        let step = match self.is_idle {
            false if ran < LONG_AFTER => return Step::Wait,
            false => Step::MakeIdle,
            true if passed < STARVING_FOR => return Step::Wait,
            true if ran < passed / 4 => Step::BeginAgain,
            true => Step::Wait,
        };
        *self = Watch { since: now, cpu_time, is_idle: true };
        step
    }
}

/// The CPU time of a process. It is zero where the kernel does not tell it, so that no job counts as long.
pub(crate) fn cpu_time(process: u32) -> Duration {
    let of_thread = |thread| {
        let text = fs::read_to_string(format!("/proc/{process}/task/{thread}/schedstat")).ok()?;
        text.split(' ').next()?.parse::<u64>().ok()
    };
    Duration::from_nanos(threads(process).filter_map(of_thread).sum())
}

pub(crate) fn threads(process: u32) -> impl Iterator<Item = i32> {
    let entries = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The steps after looks at these times and CPU times, in milliseconds.
    fn steps(looks: &[(u64, u64)]) -> Vec<Step> {
        let (start, earlier_jobs) = (Instant::now(), Duration::from_secs(7));
        let mut watch = Watch::new(start, earlier_jobs);
        looks.iter().map(|(at, ran)| watch.look(start + Duration::from_millis(*at), earlier_jobs + Duration::from_millis(*ran))).collect()
    }

    #[test]
    fn a_job_is_long_by_its_cpu_time_and_begins_again_only_if_it_starves() {
        use Step::{BeginAgain, MakeIdle, Wait};
        assert_eq!(steps(&[(20, 5), (9_000, 99)]), [Wait, Wait]);
        assert_eq!(steps(&[(120, 100), (140, 100), (1_120, 900), (2_120, 1_200)]), [MakeIdle, Wait, Wait, Wait]);
        assert_eq!(steps(&[(120, 100), (1_120, 900), (2_120, 1_100)]), [MakeIdle, Wait, BeginAgain]);
    }
}
