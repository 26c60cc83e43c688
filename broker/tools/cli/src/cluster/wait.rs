//! `--wait`: looks at a cluster again and again until something has happened, and says what it waits for.

use std::time::{Duration, Instant};

use clap::Args;

use crate::failure::Failure;
use crate::moment::parse_duration;
use crate::out::harmless;

/// The pause between two looks doubles from the first to the longest.
const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_LONGEST: Duration = Duration::from_secs(2);
/// Time between two lines of progress.
const REPORT_EVERY: Duration = Duration::from_secs(5);

/// The option.
#[derive(Args, Debug)]
pub(crate) struct WaitArg {
    /// Wait until it is done; with --wait=10m at most so long.
    #[arg(long, value_name = "LIMIT", num_args = 0..=1, require_equals = true, value_parser = parse_duration)]
    wait: Option<Option<Duration>>,
}

impl WaitArg {
    pub(crate) fn has_limit(&self) -> bool {
        self.wait.flatten().is_some()
    }

    /// Starts the wait, if one was asked for.
    pub(crate) fn start(&self) -> Option<Wait> {
        self.wait.map(Wait::at_most)
    }
}

/// A wait in progress. Ctrl-C ends the program and changes nothing in the cluster.
pub(crate) struct Wait {
    deadline: Option<Instant>,
    pause: Duration,
    next_report: Instant,
}

impl Wait {
    pub(crate) fn at_most(limit: Option<Duration>) -> Wait {
        let now = Instant::now();
        Wait { deadline: limit.and_then(|limit| now.checked_add(limit)), pause: PAUSE_FIRST, next_report: now + PAUSE_LONGEST }
    }

    /// Pauses before the next look. `open` says what has not happened yet, in the progress and in the error at the limit.
    pub(crate) fn pause(&mut self, open: &str) -> Result<(), Failure> {
        let now = Instant::now();
        if self.deadline.is_some_and(|deadline| now >= deadline) {
            return Err(Failure::Failed(format!("stopped waiting: {open}")));
        }
        if now >= self.next_report {
            note!("waiting: {}", harmless(open));
            self.next_report = now + REPORT_EVERY;
        }
        #[allow(clippy::disallowed_methods)] // A program of one thread, not a shard.
        std::thread::sleep(self.pause);
        self.pause = (self.pause * 2).min(PAUSE_LONGEST);
        Ok(())
    }
}
