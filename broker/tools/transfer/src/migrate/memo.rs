//! `Memo`: what a migration remembers in the note of a closed topic, as JSON.

use coreline_client::Settings;
use coreline_wire::message::import::ClosedTopic;
use serde::{Deserialize, Serialize};

use crate::rules::marks::Mark;

/// See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Memo {
    /// The source's bootstrap addresses, which name it once it is gone.
    pub(super) from: Vec<String>,
    /// Whether it was reached with TLS, and with a login.
    pub(super) protection: (bool, bool),
    /// Whether the source enforces ACLs.
    pub(super) has_rights: bool,
    /// Whether the copy may have passed a gap that no comparison has settled. Earlier releases did not tell.
    pub(super) has_doubts: Option<bool>,
    /// Rules that an earlier release has added to the target. They become the first marks of the ledger.
    pub(super) rules: Vec<Mark>,
    /// A command has begun, and has not ended in good order. `health/closed.rs` reads this field.
    pub(super) is_running: bool,
}

impl Memo {
    pub(super) fn of(topic: &ClosedTopic) -> Memo {
        serde_json::from_str(&topic.state.note).unwrap_or_default()
    }

    pub(super) fn note(&self) -> String {
        serde_json::to_string(self).expect("a memo is plain data")
    }
}

/// See [`Memo::protection`].
pub(super) fn protection(from: &Settings) -> (bool, bool) {
    (from.security.tls.is_some(), from.security.sasl.is_some())
}
