//! `SloResult`: the result of a search for the highest rate that meets an objective, with its trials.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::conclusion::{Conclusion, Holds};
use crate::objective::Outcome;

/// A finished search.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SloResult {
    /// Version of this schema.
    pub schema: u32,
    /// Name of the scenario.
    pub scenario: String,
    /// Its title.
    pub title: String,
    /// Durability of an acknowledgement.
    pub durability: String,
    /// Name of the target.
    pub target: String,
    /// The text of the objective.
    pub objective: String,
    /// The answer.
    pub answer: Answer,
    /// The records per second of the scenario as it is written, if the trials are multiples of that load.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base_rate: Option<f64>,
    /// The answer as a multiple of it, as for `--scale`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub factor: Option<f64>,
    /// True if the search was interrupted.
    pub interrupted: bool,
    /// Why it ended without an answer, if the target failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<String>,
    /// Every trial in order.
    pub trials: Vec<Trial>,
    /// The lowest rate that did not meet the objective.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lowest_unmet: Option<Unmet>,
    /// When it began, milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_unix_ms: Option<i64>,
    /// What the command line changed of the scenario.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub overrides: BTreeMap<String, String>,
    /// As of a run's target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_sha256: Option<String>,
    /// The first 16 digits of the SHA-256 of this program's executable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tool_sha256: Option<String>,
    /// Fingerprint of the host.
    pub host: serde_json::Value,
}

/// What the search found.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Answer {
    /// The highest rate that is claimed, records per second; `None` when the objective was missed at every rate.
    pub rate: Option<f64>,
    /// The confidence.
    pub sure: Sure,
    /// Confirmations: share of the rate found, trials that met the objective, trials.
    pub confirmed: Vec<(f64, usize, usize)>,
    /// The reason, for people.
    pub why: String,
}

/// The confidence of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Sure {
    /// 90 % met it always, 100 % mostly, 110 % mostly not: a limit, and here.
    Confirmed,
    /// The objective was met up to the highest rate that was tried: the limit is somewhere above.
    LowerBound,
    /// The confirmation does not agree with the search: the rate is what held, and the limit is not sharp.
    Unsteady,
    /// No rate met it.
    Never,
}

/// One trial.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Trial {
    /// Records per second that were scheduled.
    pub rate: f64,
    /// Seconds measured.
    pub seconds: f64,
    /// Its purpose.
    pub purpose: Purpose,
    /// Whether everything below held.
    pub met: bool,
    /// Whether it proves neither that nor a miss.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cannot_tell: bool,
    /// The objective's terms.
    pub terms: Vec<Outcome>,
    /// Acknowledged over scheduled.
    pub delivered: f64,
    /// Growth of the backlog, records per second; `None` with too few windows.
    pub backlog_slope: Option<f64>,
    /// Further reasons for its outcome.
    pub reasons: Vec<String>,
}

impl Trial {
    /// Its outcome.
    pub fn holds(&self) -> Holds {
        match (self.met, self.cannot_tell) {
            (true, _) => Holds::Met,
            (false, true) => Holds::CannotTell,
            (false, false) => Holds::Missed,
        }
    }
}

/// What a trial is for.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Purpose {
    /// Finding bounds.
    Climb,
    /// Narrowing them.
    Bisect,
    /// Confirming a share of the rate found.
    Confirm(f64),
}

/// A trial that did not meet the objective, with its explanation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Unmet {
    /// Records per second that were scheduled.
    pub rate: f64,
    /// Why it did not.
    pub conclusion: Conclusion,
}
