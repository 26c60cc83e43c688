//! How old the copy of a migration is, and what holds it up. Pure.
//!
//! The command tells both in the notes of its closed topics, which outlast it. It renews the note of only one topic, so the newest note of
//! a run counts for all topics of that run. Times are milliseconds since 1970, by the clock of the command's host.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// A command that runs renews its [`Pulse`] this often.
pub const PULSE_MS: i64 = 5_000;
/// A command that has not done so for this long is stuck.
const SILENT_MS: i64 = 12 * PULSE_MS;
/// Below this age, a copy cannot be told from one that is current.
const FRESH_MS: i64 = 2 * PULSE_MS;

/// The fields of a migration's note that health reads.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Note {
    pub(super) is_running: bool,
    /// The copy has all that the source had at this time; 0 if it has never caught up. Earlier releases do not tell.
    pub(super) copied_ms: Option<i64>,
    pub(super) pulse: Option<Pulse>,
    /// Only in the note of a standby's own topic.
    pub(super) standby: Option<super::standby::State>,
}

/// What a running command has said last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pulse {
    /// When it did.
    pub at_ms: i64,
    /// What held the copy up then.
    pub hold: Option<Hold>,
}

/// Why a copy is stuck.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// The kind.
    pub cause: Cause,
    /// In words.
    pub why: String,
}

/// The kinds of a [`Hold`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Cause {
    /// The source does not answer, or answers with errors.
    Source,
    /// The same for the target.
    Target,
    /// Something cannot be copied until the operator acts.
    Refusal,
    /// The command has stopped, or says nothing.
    Command,
    /// A standby is too old, and nothing else is known.
    Age,
}

/// All migrations into a cluster.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Copies {
    /// The age of the oldest copy that has once caught up.
    pub age_ms: Option<i64>,
    /// What holds any of them up.
    pub causes: BTreeSet<Cause>,
}

impl Note {
    /// Takes what is newer in another note of the same run.
    pub(super) fn merge(&mut self, other: &Note) {
        self.copied_ms = self.copied_ms.max(other.copied_ms);
        if other.pulse.as_ref().map(|pulse| pulse.at_ms) > self.pulse.as_ref().map(|pulse| pulse.at_ms) {
            self.pulse.clone_from(&other.pulse);
        }
    }

    pub(super) fn age_ms(&self, now_ms: i64) -> Option<i64> {
        self.copied_ms.filter(|ms| *ms > 0).map(|ms| now_ms.saturating_sub(ms).max(0))
    }

    /// What holds up a command that runs.
    pub(super) fn hold(&self, now_ms: i64) -> Option<Hold> {
        let pulse = self.pulse.as_ref()?;
        match now_ms.saturating_sub(pulse.at_ms) {
            silent_ms @ SILENT_MS.. => {
                Some(Hold { cause: Cause::Command, why: format!("by this node's clock, it has said nothing for {}", span(silent_ms)) })
            }
            _ => pulse.hold.clone(),
        }
    }
}

impl Cause {
    /// Its name in the metric and in messages.
    pub fn label(self) -> &'static str {
        match self {
            Cause::Source => "source",
            Cause::Target => "target",
            Cause::Refusal => "refusal",
            Cause::Command => "command",
            Cause::Age => "age",
        }
    }

    /// The operator's next step.
    pub(super) fn remedy(self) -> &'static str {
        match self {
            Cause::Source => {
                "mend the source or the way to it, and the copy goes on; if it is gone for good, `coreline migrate --cutover --source-lost`"
            }
            Cause::Target => "mend this cluster, and the copy goes on",
            Cause::Refusal => "do what `coreline migrate` has printed; until then there is no cutover",
            Cause::Command | Cause::Age => "check the clock of the host of `coreline migrate`, and run that command again",
        }
    }
}

/// Says how old a copy is that has all that its source had at `copied_ms`.
pub fn show_age(copied_ms: Option<i64>, now_ms: i64) -> String {
    match copied_ms.map(|ms| (ms, now_ms.saturating_sub(ms))) {
        None => "the age of the copy is not known".to_owned(),
        Some((..=0, _)) => "the copy has not caught up yet".to_owned(),
        Some((_, ..FRESH_MS)) => format!("the copy is less than {} old", span(FRESH_MS)),
        Some((_, age_ms)) => format!("the copy is {} old", span(age_ms)),
    }
}

/// A time in a unit that fits it.
pub fn span(ms: i64) -> String {
    match ms / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3_600),
    }
}
