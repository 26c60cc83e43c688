//! `MetricSpec`: the name, type and help of one metric. `registry.rs` declares them.

use std::fmt::{Display, Write};

/// Type of a metric in the text format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum MetricKind {
    /// Only grows.
    Counter,
    /// A value that can go up and down.
    Gauge,
    /// A distribution of durations in seconds.
    Histogram,
}

impl MetricKind {
    /// Name in a `# TYPE` line.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// A declared metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetricSpec {
    /// Name of the series.
    pub name: &'static str,
    /// Type.
    pub kind: MetricKind,
    /// Description, one sentence.
    pub help: &'static str,
}

impl MetricSpec {
    /// Appends the `# HELP` and `# TYPE` lines.
    pub fn append_head(&self, text: &mut String) {
        let _ = writeln!(text, "# HELP {} {}\n# TYPE {} {}", self.name, self.help.trim(), self.name, self.kind.name());
    }

    /// Appends them with the value of a metric that has no labels.
    pub fn append(&self, text: &mut String, value: impl Display) {
        self.append_head(text);
        let _ = writeln!(text, "{} {value}", self.name);
    }
}
