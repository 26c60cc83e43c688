//! `Memo`: what a migration remembers in the note of a closed topic, as JSON.

use std::collections::BTreeMap;

use coreline_client::Settings;
use coreline_health::health::copies::Pulse;
use coreline_wire::message::import::ClosedTopic;
use serde::{Deserialize, Serialize};

use crate::rules::marks::Mark;

/// See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Memo {
    /// The source's bootstrap addresses, which name it once it is gone.
    pub(crate) from: Vec<String>,
    /// Whether it was reached with TLS, and with a login.
    pub(crate) protection: (bool, bool),
    /// Whether the source enforces ACLs.
    pub(crate) has_rights: bool,
    /// Whether the copy may have passed a gap that no comparison has settled. Earlier releases did not tell.
    pub(crate) has_doubts: Option<bool>,
    /// Rules that an earlier release has added to the target. They become the first marks of the ledger.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) rules: Vec<Mark>,
    /// The source no longer had the topic when a command last looked.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_gone: bool,
    /// A command has begun, and has not ended in good order. `health/copies.rs` reads this field and the next two.
    pub(crate) is_running: bool,
    /// All topics of the run have what the source had at this time; 0 if they have never caught up.
    pub(crate) copied_ms: Option<i64>,
    /// In the note of one topic of a command that runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) pulse: Option<Pulse>,
    /// In the note of a standby's own topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) standby: Option<coreline_health::health::standby::State>,
    /// The topic was undeleted on a standby, so it stays although the source lacks it. The controller writes this. A rejoin notes it for
    /// the site's own topics until it has cut them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_undeleted: bool,
}

impl Memo {
    pub(crate) fn of(topic: &ClosedTopic) -> Memo {
        serde_json::from_str(&topic.state.note).unwrap_or_default()
    }

    pub(crate) fn note(&self) -> String {
        serde_json::to_string(self).expect("a memo is plain data")
    }
}

/// The time up to which all chosen copies have what the source had; `None` if that is not known. The newest note of each run counts.
pub(crate) fn copied_ms<'a>(all: &[ClosedTopic], chosen: impl IntoIterator<Item = &'a ClosedTopic>) -> Option<i64> {
    let mut runs = BTreeMap::new();
    for copy in all {
        let newest = runs.entry(copy.state.run).or_insert(None);
        *newest = Memo::of(copy).copied_ms.max(*newest);
    }
    chosen.into_iter().map(|copy| *runs.get(&copy.state.run)?).min().flatten()
}

/// See [`Memo::protection`].
pub(crate) fn protection(from: &Settings) -> (bool, bool) {
    (from.security.tls.is_some(), from.security.sasl.is_some())
}
