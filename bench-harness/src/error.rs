//! Errors of a command and their exit codes.
//!
//! | code | meaning |
//! |---|---|
//! | 0 | done, and the result is valid; with `run --objective`: it is met |
//! | 1 | measured, but the result is invalid, an objective was missed, or `--fail-if-worse` found a figure worse |
//! | 2 | wrong command line, scenario file or objective; nothing was measured |
//! | 3 | the target could not be reached, started or kept alive, or refused the set-up; a load host failed |
//! | 4 | `--objective` or `--fail-if-worse` cannot tell, or a row of `neighbours` cannot tell |
//! | 130 | interrupted; the incomplete result is written and marked |

use std::io;

/// Exit code of a run that was measured and is valid.
pub(crate) const EXIT_OK: u8 = 0;
/// Exit code of an invalid result or a missed objective.
pub(crate) const EXIT_INVALID: u8 = 1;
/// Exit code of a wrong command line, scenario or objective.
pub const EXIT_USAGE: u8 = 2;
/// Exit code of a target that cannot be reached, started or kept.
pub(crate) const EXIT_TARGET: u8 = 3;
/// Exit code of a run that proves neither that its objective is met nor that it is missed.
pub(crate) const EXIT_CANNOT_TELL: u8 = 4;
/// Exit code of an interrupted run.
pub(crate) const EXIT_INTERRUPTED: u8 = 130;

/// The graver of two exit codes. A pipeline may let "cannot tell" pass, so that must hide no failure.
pub(crate) fn graver(one: u8, other: u8) -> u8 {
    std::cmp::max_by_key(one, other, |code| (*code != EXIT_OK && *code != EXIT_CANNOT_TELL, *code))
}

/// Why a command ended without a result. Users never see [`BenchError::Interrupted`]: the commands write an interrupted result instead.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// The scenario, an override or another input is wrong; the text names file, line and reason.
    #[error("{0}")]
    Config(String),
    /// The target could not be reached, started or stopped, or refused what the scenario needs.
    #[error("target {target}: {reason}")]
    Target {
        /// Address or name of the target.
        target: String,
        /// What happened.
        reason: String,
    },
    /// This host does not provide something: a file descriptor, a thread, an output file.
    #[error("{what}: {source}")]
    Host {
        /// The failed operation.
        what: String,
        /// The error of the system.
        source: io::Error,
    },
    /// Ctrl-C or SIGTERM before anything was measured.
    #[error("interrupted")]
    Interrupted,
}

impl BenchError {
    /// A target's error.
    pub fn target(target: impl Into<String>, reason: impl Into<String>) -> BenchError {
        BenchError::Target { target: target.into(), reason: reason.into() }
    }

    /// An error of this host.
    pub fn host(what: impl Into<String>, source: io::Error) -> BenchError {
        BenchError::Host { what: what.into(), source }
    }

    /// The exit code that goes with it.
    pub fn exit_code(&self) -> u8 {
        match self {
            BenchError::Config(_) => EXIT_USAGE,
            BenchError::Target { .. } | BenchError::Host { .. } => EXIT_TARGET,
            BenchError::Interrupted => EXIT_INTERRUPTED,
        }
    }
}
