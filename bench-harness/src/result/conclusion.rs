//! `Conclusion`: what a run says about an objective.

use serde::{Deserialize, Serialize};

use crate::objective::Outcome;

/// The answer to "does it hold?".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub enum Holds {
    /// Every term held, and the server kept up.
    Met,
    /// A term did not hold, or the server lost records or fell behind.
    Missed,
    /// The run proves neither.
    #[strum(to_string = "cannot tell")]
    CannotTell,
}

/// What a run says about an objective.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Conclusion {
    /// The text of the objective.
    pub objective: String,
    /// The answer.
    pub holds: Holds,
    /// Each term with its measured value.
    pub terms: Vec<Outcome>,
    /// What else made it miss, or what keeps the run from telling and what would make it tell.
    pub reasons: Vec<String>,
    /// Where the time of a missed latency went, in sentences.
    pub time: Vec<String>,
    /// What is known of the nodes' hosts and bears on that, in sentences.
    pub hosts: Vec<String>,
    /// The cause in `time` as one word: one of `coreline cluster latency --json`, or `settings`, `slow_consumers`, `outside` or
    /// `not_explained`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The node that it points to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<i32>,
    /// What the answer does not cover.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// For each stream with a latency above its limit, also if this run is too short to prove that. A comparison adds runs up.
    #[serde(skip)]
    pub explained: Vec<Explained>,
}

/// Where the time of one stream's latency went, or of that of all records.
#[derive(Clone, Debug, PartialEq)]
pub struct Explained {
    /// As a term has it.
    pub stream: Option<String>,
    /// The latency as a multiple of its limit.
    pub excess: f64,
    /// Its part of the conclusion's `time`.
    pub time: Vec<String>,
    /// The same of `hosts`.
    pub hosts: Vec<String>,
    /// The cause as one word.
    pub cause: String,
    /// The node that it points to.
    pub node: Option<i32>,
}

impl Conclusion {
    /// Adds the explanation of a miss. The first one gives `cause` and `node`.
    pub(crate) fn add(&mut self, explained: &Explained) {
        self.time.extend(explained.time.iter().cloned());
        let hosts: Vec<String> = explained.hosts.iter().filter(|sentence| !self.hosts.contains(sentence)).cloned().collect();
        self.hosts.extend(hosts);
        if self.cause.is_none() {
            (self.cause, self.node) = (Some(explained.cause.clone()), explained.node);
        }
    }
}
