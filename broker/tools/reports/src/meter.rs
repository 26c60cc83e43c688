//! `Meter`: the progress of a copy with its rate and the time left. A terminal gets one line that is rewritten, a log a line now and then.

use std::collections::VecDeque;
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use coreline_client::world;
use coreline_text::visible::harmless;

use crate::moment::show_bytes;
use crate::notes::{are_kept, note};

/// The rate is that of so many seconds.
const WINDOW_SECONDS: usize = 20;
/// A copy begins slowly, so a rate of less time gives no estimate.
const MEASURED_MIN: Duration = Duration::from_secs(3);
/// Time between two lines in a log.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// See the module documentation.
pub struct Meter {
    verb: &'static str,
    line: Progress,
    /// Bytes done, at most one sample per second.
    samples: VecDeque<(Instant, u64)>,
    /// When the log gets its next line; `None` on a terminal.
    log_due: Option<Instant>,
    logged: String,
}

impl Meter {
    /// `verb` begins the line, such as `copied`.
    pub fn new(verb: &'static str) -> Meter {
        let log_due = (!std::io::stderr().is_terminal()).then(|| world::now() + Duration::from_secs(1));
        Meter { verb, line: Progress::new(false), samples: VecDeque::new(), log_due, logged: String::new() }
    }

    /// Shows bytes done of an estimated total. What is done at the first call does not count for the rate.
    pub fn show(&mut self, done: u64, total: u64) {
        let now = world::now();
        if self.samples.back().is_none_or(|(at, _)| now - *at >= Duration::from_secs(1)) {
            self.samples.push_back((now, done));
        }
        if self.samples.len() > WINDOW_SECONDS {
            self.samples.pop_front();
        }
        let (since, before) = self.samples[0];
        if now - since >= Duration::from_millis(500) {
            self.say(&sentence(self.verb, done, total, (done.saturating_sub(before), now - since)));
        }
    }

    /// Shows other text in its place.
    pub fn say(&mut self, text: &str) {
        self.line.show(|| harmless(text));
        if self.log_due.is_some_and(|due| due <= world::now()) && self.logged != text {
            (self.log_due, self.logged) = (Some(world::now() + LOG_INTERVAL), text.to_owned());
            note(harmless(text));
        }
    }

    /// Removes the line, before other output.
    pub fn end(&mut self) {
        self.line.end();
    }
}

/// Progress of a long operation: one line on standard error that is rewritten, only on a terminal.
pub struct Progress {
    terminal: bool,
    shown: bool,
    next: Instant,
}

impl Progress {
    /// Shows nothing yet, and never anything if other output goes to the same terminal.
    pub fn new(shared: bool) -> Progress {
        Progress {
            terminal: std::io::stderr().is_terminal() && !shared && !are_kept(),
            shown: false,
            next: world::now() + Duration::from_secs(1),
        }
    }

    /// Shows this text, at most a few times per second.
    pub fn show(&mut self, text: impl FnOnce() -> String) {
        if self.terminal && world::now() >= self.next {
            self.next = world::now() + Duration::from_millis(200);
            self.shown = true;
            let _ = write!(std::io::stderr(), "\r\x1b[K{}", text());
        }
    }

    /// Removes the line.
    pub fn end(&mut self) {
        if std::mem::take(&mut self.shown) {
            let _ = write!(std::io::stderr(), "\r\x1b[K");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.end();
    }
}

fn sentence(verb: &str, done: u64, total: u64, (bytes, measured): (u64, Duration)) -> String {
    let (total, rate) = (total.max(done), bytes as f64 / measured.as_secs_f64());
    let left = match ((total - done) as f64 / rate).ceil() as u64 {
        _ if rate < 1.0 || measured < MEASURED_MIN => "unknown time".to_owned(),
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
    };
    let percent = (done * 100).checked_div(total).unwrap_or(100);
    let [done, total, rate] = [done as i64, total as i64, rate as i64].map(show_bytes);
    format!("{verb} {done} of {total} ({percent}%), {rate}/s, {left} left")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_from_the_rate() {
        let after = |seconds| sentence("copied", 1 << 30, 4 << 30, (seconds << 20, Duration::from_secs(seconds)));
        assert_eq!(after(5), "copied 1.0 GiB of 4.0 GiB (25%), 1.0 MiB/s, 51 min left");
        assert_eq!(after(1), "copied 1.0 GiB of 4.0 GiB (25%), 1.0 MiB/s, unknown time left");
        assert_eq!(sentence("read", 9, 5, (0, MEASURED_MIN)), "read 9 B of 9 B (100%), 0 B/s, unknown time left");
    }
}
