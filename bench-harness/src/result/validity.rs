//! `Validity`: whether a result is valid, and the words by which its reasons and notes are recognised.

use serde::{Deserialize, Serialize};

/// Beginning of the reason that concerns only the load generator.
pub(crate) const LATE: &str = "the generator was late";
/// Part of the reason that the schedule was not kept.
pub(crate) const UNSENT: &str = "of the schedule was sent";
/// Ends of the reasons that no host's noise can cause.
pub(crate) const LOST: &str = "acknowledged records are lost";
pub(crate) const DAMAGED: &str = "records or batches are damaged";
/// Beginning of a note about the defaults of the client whose file `-F` names.
pub(crate) const NOTE_ON_DEFAULTS: &str = "client settings: ";

/// Beginning of a note on how the load differs from what its scenario describes.
pub(crate) const NOTE_ON_LOAD: &str = "not as described: ";
/// Beginning of such a note if the run has left out a stream or its highest rate. It proves no objective then.
pub(crate) const NOTE_ON_PART: &str = "not as described: the measured seconds ";

/// Beginning of a comparison's note on a JVM that was not warm.
pub(crate) const NOTE_ON_COLD_JVM: &str = "Apache Kafka had ";

/// Whether a result is valid.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Validity {
    /// False if there is a reason below.
    pub valid: bool,
    /// Why it is invalid.
    pub reasons: Vec<String>,
    /// Notes that do not make the result invalid.
    pub notes: Vec<String>,
}

/// A reason or a note with the name of its stream, if that has one.
pub(crate) fn of_stream(name: &str, text: &str) -> String {
    if name.is_empty() { text.to_owned() } else { format!("stream {name}: {text}") }
}

/// Whether a reason is that records were lost or damaged.
pub(crate) fn is_harm(reason: &str) -> bool {
    reason.ends_with(LOST) || reason.ends_with(DAMAGED)
}

/// Whether the load generator was late.
pub fn is_late(verdict: &Validity) -> bool {
    verdict.reasons.iter().any(|reason| reason.starts_with(LATE))
}

/// Whether a run is invalid only because the load generator was late.
pub(crate) fn is_only_late(verdict: &Validity) -> bool {
    !verdict.reasons.is_empty() && verdict.reasons.iter().all(|reason| reason.starts_with(LATE))
}
