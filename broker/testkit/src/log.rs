//! A broker's log: collected while it runs, and searched for errors that the test does not expect.

use std::io::{BufRead, BufReader, Read};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Instant;

use crate::PATIENCE;

/// Lines of the process's standard error so far.
#[derive(Default)]
pub struct Log {
    lines: Mutex<(Vec<String>, bool)>,
    changed: Condvar,
}

impl Log {
    /// Reads a pipe to its end on another thread.
    pub fn collect(pipe: impl Read + Send + 'static) -> Arc<Log> {
        let log = Arc::new(Log::default());
        let writer = Arc::clone(&log);
        std::thread::spawn(move || {
            for line in BufReader::new(pipe).lines().map_while(Result::ok) {
                writer.lines.lock().unwrap().0.push(line);
                writer.changed.notify_all();
            }
            writer.lines.lock().unwrap().1 = true;
            writer.changed.notify_all();
        });
        log
    }

    /// The text after `marker` in the first line that has it, waiting for it. `None` when the log ends without.
    pub fn wait_for(&self, marker: &str) -> Option<String> {
        let deadline = Instant::now() + PATIENCE;
        let mut state = self.lines.lock().unwrap();
        loop {
            let found = state.0.iter().find_map(|line| line.split_once(marker).map(|(_, rest)| rest.to_string()));
            if found.is_some() || state.1 {
                return found;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            assert!(!left.is_zero(), "no {marker:?} in the log:\n{}", state.0.join("\n"));
            state = self.changed.wait_timeout(state, left).unwrap().0;
        }
    }

    /// Everything so far.
    pub fn text(&self) -> String {
        self.lines.lock().unwrap().0.join("\n")
    }
}

/// Parts of the ERROR, DAMAGE and panic lines that a test provokes. Any other such line fails it.
#[derive(Default)]
pub struct ExpectedErrors(Vec<String>);

impl ExpectedErrors {
    /// Allows the lines that contain one of these texts.
    pub fn add(&mut self, parts: &[&str]) {
        self.0.extend(parts.iter().map(|part| (*part).to_owned()));
    }

    /// The first unexpected lines of each node's log, as the message of a failure.
    pub fn complaint(&self, logs: impl IntoIterator<Item = String>) -> Option<String> {
        let mut found = Vec::new();
        for (node, log) in logs.into_iter().enumerate() {
            let unexpected = log.lines().filter(|line| is_error(line) && !self.0.iter().any(|part| line.contains(part)));
            found.extend(unexpected.take(10).map(|line| format!("node {node}: {line}")));
        }
        let advice = "If the test provokes them, name them with `expect_errors`.";
        (!found.is_empty()).then(|| format!("unexpected errors in the log:\n{}\n{advice}", found.join("\n")))
    }
}

/// In a line of text the level follows the time.
fn is_error(line: &str) -> bool {
    line.split_whitespace().nth(1) == Some("ERROR") || [r#""level":"ERROR""#, "DAMAGE", "panicked"].iter().any(|sign| line.contains(sign))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_found_unless_they_are_expected() {
        let mut expected = ExpectedErrors::default();
        expected.add(&["disk full"]);
        let complaint = |line: &str| expected.complaint([String::new(), format!("10:00Z  INFO ready\n{line}\n")]);
        for line in ["10:00Z ERROR read failed", r#"{"level":"ERROR"}"#, "DAMAGE t-0", "thread 'shard-0' panicked at a.rs:1"] {
            assert!(complaint(line).unwrap().contains(&format!("node 1: {line}")));
        }
        for line in ["10:00Z ERROR disk full: wait", "10:00Z  WARN answered KAFKA_STORAGE_ERROR"] {
            assert_eq!(complaint(line), None);
        }
    }
}
