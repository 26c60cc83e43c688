//! What the leader and a load host say to each other. Both are the same program, so only the first report must stay as it is.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::carried::{Payload, Secrets};
use super::clocks::Moment;
use crate::probe;
use crate::result::{Counts, Metric, RunResult};
use crate::stages::sampled::{Sampled, Unsampled};
use crate::stats::latency::Latency;

/// From the leader, before the run.
#[derive(Serialize, Deserialize)]
pub(super) enum Order {
    /// The values for the task that follows.
    Payload(Payload),
    Task(Box<Task>),
    Cue(Cue),
}

/// From the leader, during the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Cue {
    ReadClocks,
    /// By the host's own monotonic clock.
    StartAt {
        ns: u64,
    },
    MeasureFrom {
        second: u32,
    },
    /// End the measured phase with this second, and drain.
    EndEarly,
    /// As for Ctrl-C.
    Stop,
}

/// One host's run.
#[derive(Serialize, Deserialize)]
pub(super) struct Task {
    pub(super) name: String,
    /// The whole scenario, as `show` prints it.
    pub(super) text: String,
    /// What makes it this host's share.
    pub(super) changes: Vec<String>,
    pub(super) run_id: u32,
    pub(super) brokers: String,
    pub(super) secrets: Option<Secrets>,
    /// One host asks the nodes for their stages, because the leader may not reach them.
    pub(super) asks_nodes: bool,
    pub(super) admin: Option<String>,
    pub(super) consent: crate::guard::Consent,
    /// What all hosts together write at most.
    pub(super) bytes_max: Option<u64>,
}

/// From a load host.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Report {
    Hello(Program),
    Ready,
    Clocks(Moment),
    Warm,
    Phase(String),
    Second(Second),
    Done(Box<Done>),
    Failed(Failure),
}

/// Which `coreline-bench` a host has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Program {
    version: String,
    architecture: String,
    sha256: Option<String>,
}

impl Program {
    pub(super) fn own() -> Program {
        Program {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            architecture: std::env::consts::ARCH.to_owned(),
            sha256: probe::own_sha256(),
        }
    }

    /// How another differs from this one. Builds for two architectures can only be compared by their version.
    pub(super) fn difference(&self, other: &Program) -> Option<String> {
        if other.version != self.version {
            return Some(format!("version {}, and this is {}", other.version, self.version));
        }
        let (own, others) = self.sha256.as_ref().zip(other.sha256.as_ref()).filter(|_| other.architecture == self.architecture)?;
        (own != others).then(|| format!("another build: its SHA-256 begins with {others}, this one's with {own}"))
    }
}

/// A second that has passed, for the line of progress.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Second {
    pub(super) second: u32,
    pub(super) counts: Counts,
    pub(super) latency: BTreeMap<Metric, Latency>,
}

/// A run that has a result.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Done {
    pub(super) result: RunResult,
    pub(super) sampled: Result<Sampled, Unsampled>,
}

/// A run that has none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Failure {
    pub(super) why: String,
    /// The user's input is wrong, not the host or the cluster.
    pub(super) is_usage: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_differ_by_version_and_on_one_architecture_by_build() {
        let program = |version: &str, architecture: &str, sha256: &str| Program {
            version: version.into(),
            architecture: architecture.into(),
            sha256: Some(sha256.into()),
        };
        let own = program("1.0.0", "x86_64", "aa");
        assert_eq!(own.difference(&own), None);
        assert_eq!(own.difference(&program("1.0.0", "aarch64", "bb")), None);
        assert!(own.difference(&program("1.0.0", "x86_64", "bb")).unwrap().starts_with("another build"));
        assert!(own.difference(&program("1.1.0", "aarch64", "bb")).unwrap().starts_with("version 1.1.0"));
    }
}
