//! Live progress on standard error: one line that is rewritten on a terminal, a line per phase elsewhere.

use std::io::{self, IsTerminal, Write};

use crate::objective::show_time;
use crate::report::harmless_lines;
use crate::result::Metric;
use crate::run::{Progress, SecondSeen};

/// Shows the progress of a run.
pub(super) struct Live {
    quiet: bool,
    terminal: bool,
    /// Beginning of every line: the block or trial.
    pub(super) label: String,
    open_line: bool,
}

impl Live {
    pub(super) fn new(quiet: bool) -> Live {
        Live { quiet, terminal: io::stderr().is_terminal(), label: String::new(), open_line: false }
    }

    /// Shows an event of a run.
    pub(super) fn show(&mut self, event: &Progress<'_>) {
        match event {
            Progress::SettingUp(step) => self.passing(step),
            Progress::PhaseStarted(phase) if self.terminal => self.passing(phase),
            Progress::PhaseStarted(phase) => self.line(phase),
            Progress::TopicsReady(_) | Progress::PhaseEnded(_) | Progress::LoadEnded => {}
            Progress::Second(seen) => self.passing(&second(seen)),
        }
    }

    /// Prints a permanent line.
    pub(super) fn line(&mut self, text: &str) {
        if !self.quiet {
            let clear = if self.open_line { "\r\x1b[K" } else { "" };
            let _ = writeln!(io::stderr(), "{clear}{}{}", self.label, harmless_lines(text));
            self.open_line = false;
        }
    }

    /// Prints a line that the next one replaces.
    fn passing(&mut self, text: &str) {
        if !self.quiet && self.terminal {
            let mut err = io::stderr();
            let _ = write!(err, "\r\x1b[K{}{text}", self.label).and_then(|()| err.flush());
            self.open_line = true;
        }
    }

    /// Clears the temporary line.
    pub(super) fn end(&mut self) {
        if self.open_line {
            let _ = write!(io::stderr(), "\r\x1b[K");
            self.open_line = false;
        }
    }
}

fn second(seen: &SecondSeen<'_>) -> String {
    let shown = |name: &str, metric| {
        let carried =
            |(quantile, label)| Some(format!("  {name} {label} {}", show_time(seen.latency.get(&metric)?.quantile(quantile)? as f64)));
        [(0.99, "p99"), (0.5, "p50")].into_iter().find_map(carried).unwrap_or_default()
    };
    let errors = if seen.counts.errors > 0 { format!("  {} errors", seen.counts.errors) } else { String::new() };
    format!(
        "{} {:>4} s  sent {:>8}  acked {:>8}  received {:>8}{}{}{errors}",
        seen.phase,
        seen.second,
        seen.counts.sent,
        seen.counts.acked,
        seen.counts.received,
        shown("produce", Metric::ProduceResponse),
        shown("e2e", Metric::E2eResponse)
    )
}
