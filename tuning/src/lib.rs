//! Host tuning for a low-latency broker: checks, and changes that are planned, recorded in a journal, measured and undone.
//!
//! The steps of a change: [`sysfs::Root`] (reads, cannot write) -> [`snapshot::Snapshot`] -> [`Facts`] -> [`layout`] (pure) -> a
//! knob's `look` (pure) -> [`plan`] (pure) -> [`transaction`] (the only writer, through [`tree::Tree`]) -> [`journal`]. What a knob writes
//! is declared with it under `knob/`: nothing else is ever written for it. Nothing here knows Kafka. Callers: `coreline-tune`, the
//! broker's start-up ([`startup`]), the bench harness (facts beside each result).

#![forbid(unsafe_code)]

mod ballast;
pub mod cli;
mod ethtool;
pub mod facts;
pub mod journal;
pub mod knob;
pub mod layout;
pub mod manual;
mod netdev;
mod netlink;
pub mod persist;
pub mod plan;
pub mod platform;
pub mod proc;
pub mod process_settings;
pub mod profile;
pub mod prove;
pub mod snapshot;
pub mod startup;
pub mod sysfs;
pub mod topology;
pub mod transaction;
pub mod tree;
mod udev;
pub mod value;

pub use coreline_text::text_file;

use serde::Serialize;

pub use facts::Facts;

/// How serious a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// As wanted.
    Ok,
    /// Does not apply to this kind of host (a virtual machine has no frequency control).
    Inapplicable,
    /// Could not be read (missing, or no permission).
    Unknown,
    /// An optional improvement with a cost that the knob explains; does not count as a finding.
    Hint,
    /// The broker works with worse latency or throughput.
    Advice,
    /// The broker cannot run well or at all.
    Fatal,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Stable name of the knob.
    pub id: &'static str,
    /// Part of the host that it belongs to.
    pub group: &'static str,
    /// When it is written: auto, opt-in, check or never.
    pub class: knob::Class,
    /// How serious it is.
    pub severity: Severity,
    /// The current value, or why it could not be read.
    pub current: String,
    /// The recommended value.
    pub wanted: String,
    /// What happens if it is not set, in one line.
    pub effect: &'static str,
    /// How to change it.
    pub remedy: String,
}

/// Runs all checks on the facts of a host, with the default values. Pure.
pub fn report(facts: &Facts) -> Vec<Finding> {
    knob::ALL.iter().map(|knob| knob.finding(facts, &knob.param.default_value())).collect()
}

/// The worst severity of a report; unknown settings and hints do not count.
pub fn worst(findings: &[Finding]) -> Severity {
    findings.iter().map(|f| f.severity).filter(|&s| s >= Severity::Advice).max().unwrap_or(Severity::Ok)
}
