//! `Outcome`: the result of each item that a command changes, also if the command ends early.

use std::collections::BTreeSet;

use coreline_wire::ErrorCode;
use serde::Serialize;

use crate::client::ClientError;
use crate::client::many::{Results, only};
use crate::failure::{Failure, advice};
use crate::out::{Out, Row, harmless, quoted};
use crate::remote::Session;

/// Names in one request. If the command ends early, the outcome of so many may be unknown.
pub(crate) const AT_ONCE: usize = 100;
/// Status of items that were not tried.
const NOT_DONE: &str = "not done";

/// The result of one item.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Outcome {
    /// Name of the topic, group or other item.
    pub(crate) name: String,
    /// `created`, `deleted`, `unchanged`, ..., `failed`, or `not done`.
    pub(crate) status: String,
    /// Kafka's error code, if it failed.
    pub(crate) error: Option<&'static str>,
    /// The reason for a failure, with advice.
    pub(crate) message: Option<String>,
    /// The settings or quotas that get another value.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) changes: Vec<Difference>,
    /// Set if the change deletes records soon, or may.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) deletes: Option<Deletion>,
}

/// A setting or a quota with its old and its new value.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Difference {
    pub(crate) setting: String,
    /// Null if it had no value, or that is not known.
    pub(crate) old: Option<String>,
    /// The old value was not the item's own.
    pub(crate) was_default: bool,
    /// Null if it goes back to its default.
    pub(crate) new: Option<String>,
}

/// How much a change deletes.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Deletion {
    /// At most so many, where they could be counted.
    pub(crate) records: u64,
    /// Those of them that go with the change. The others expire within minutes, or are compacted.
    pub(crate) at_once: u64,
    /// Further ones that go later, but sooner than they would have.
    pub(crate) later: u64,
    pub(crate) unknown_partitions: u64,
    /// The topics that lose records, or are purged.
    pub(crate) topics: usize,
    /// How long a topic that is deleted on the side can be brought back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) kept_ms: Option<i64>,
}

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let old = match &self.old {
            Some(old) if self.was_default => format!("the default {old}"),
            Some(old) => old.clone(),
            None => "the default".to_owned(),
        };
        write!(f, "{} from {old} to {}", self.setting, self.new.as_deref().unwrap_or("the default"))
    }
}

impl Row for Outcome {
    const HEAD: &'static [&'static str] = &["NAME", "STATUS"];
    fn cells(&self) -> Vec<String> {
        let changes = Vec::from_iter(self.changes.iter().map(Difference::to_string)).join("; ");
        cells![self.name, if changes.is_empty() { self.status.clone() } else { format!("{}: {changes}", self.status) }]
    }
}

impl Outcome {
    /// A success.
    pub(crate) fn done(name: &str, status: &str) -> Outcome {
        Outcome { name: name.to_string(), status: status.to_string(), error: None, message: None, changes: Vec::new(), deletes: None }
    }

    /// The success of a command that sets values, which may have been set already.
    pub(crate) fn of_changes(name: &str, changes: Vec<Difference>, dry_run: bool) -> Outcome {
        let status = match () {
            () if changes.is_empty() => "unchanged",
            () if dry_run => "would be changed",
            () => "changed",
        };
        Outcome { changes, ..Outcome::done(name, status) }
    }

    /// A failure with an error code other than 0.
    pub(crate) fn failed(name: &str, code: i16, message: Option<&str>) -> Outcome {
        let code = ErrorCode::from_code(code);
        let said = message.filter(|m| !m.is_empty()).map_or_else(|| code.to_string(), |m| format!("{code}: {}", m.trim_end_matches('.')));
        let message = advice(code).map_or(said.clone(), |advice| format!("{said}; {}", advice.replace("NAME", &quoted(name))));
        Outcome { error: Some(code.name()), message: Some(message), ..Outcome::done(name, "failed") }
    }
}

/// Prints the outcomes, and each failure also on standard error. Returns an error if one failed.
pub(crate) fn report(out: &mut Out, noun: &str, outcomes: &[Outcome]) -> Result<(), Failure> {
    let printed = out.rows(outcomes);
    let mut failed = 0;
    for outcome in outcomes {
        if let Some(why) = &outcome.message {
            note!("{noun} '{}': {}", harmless(&outcome.name), harmless(why));
            failed += 1;
        }
    }
    match outcomes.iter().filter(|outcome| outcome.status == NOT_DONE).count() {
        0 if failed == 0 => return printed,
        0 => {}
        rest => note!("{rest} not done: the command ended early"),
    }
    Err(Failure::Reported)
}

/// As [`in_steps`], where a request can change only one item.
pub(crate) fn each<T: AsRef<str>>(
    session: &mut Session,
    noun: &str,
    names: &[T],
    mut change: impl FnMut(&mut Session, &str) -> Result<Outcome, ClientError>,
) -> Result<(), Failure> {
    in_steps(session, noun, names, 1, |session, names| names.iter().map(|name| change(session, name)).collect())
}

/// Changes up to `at_once` distinct items in each step, and reports on all of them. Ctrl-C and a cluster that does not respond end the
/// command early; the report then shows what was done.
pub(crate) fn in_steps<T: AsRef<str>>(
    session: &mut Session,
    noun: &str,
    names: &[T],
    at_once: usize,
    mut change: impl FnMut(&mut Session, &[&str]) -> Results<Outcome>,
) -> Result<(), Failure> {
    let names = Vec::from_iter(names.iter().map(AsRef::as_ref));
    if names.len() == 1 {
        let outcome = only(change(session, &names))?;
        return report(&mut session.out, noun, &[outcome]);
    }
    session.catch_interrupts()?;
    let mut outcomes = Vec::with_capacity(names.len());
    let (mut rest, mut ended, mut interrupted) = (&names[..], false, false);
    while !rest.is_empty() && !ended {
        // Ctrl-C between two requests interrupts no wait.
        if session.stop.is_raised() {
            interrupted = true;
            break;
        }
        // Brokers refuse a name that a request has twice.
        let mut seen = BTreeSet::new();
        let step;
        (step, rest) = rest.split_at(rest.iter().take(at_once).take_while(|name| seen.insert(**name)).count());
        for (name, result) in step.iter().zip(change(session, step)) {
            outcomes.push(result.unwrap_or_else(|error| {
                let is_unknown = !matches!(error, ClientError::Kafka { .. } | ClientError::NoTopic { .. });
                ended |= is_unknown;
                interrupted |= matches!(error, ClientError::Interrupted);
                let why = Failure::from(error).sentence().unwrap_or_default().to_string();
                Outcome { message: Some(why), ..Outcome::done(name, if is_unknown { "unknown" } else { "failed" }) }
            }));
        }
    }
    outcomes.extend(rest.iter().map(|name| Outcome::done(name, NOT_DONE)));
    let reported = report(&mut session.out, noun, &outcomes);
    if interrupted { Err(session.interrupted("interrupted".into())) } else { reported }
}

/// Takes a further step with those items whose earlier result calls for it. The others get `None`.
pub(crate) fn further<I: Clone, E, T>(
    items: &[I],
    earlier: &[E],
    is_wanted: impl Fn(&E) -> bool,
    step: impl FnOnce(&[I]) -> Vec<T>,
) -> Vec<Option<T>> {
    let wanted = Vec::from_iter(items.iter().zip(earlier).filter(|(_, result)| is_wanted(result)).map(|(item, _)| item.clone()));
    let mut results = if wanted.is_empty() { Vec::new() } else { step(&wanted) }.into_iter();
    earlier.iter().map(|result| is_wanted(result).then(|| results.next()).flatten()).collect()
}

/// For a command that sets one value and prints it: says whether it was another before.
pub(crate) fn say_change(old: &str, new: &str) {
    if old == new { note!("unchanged") } else { note!("changed from {old} to {new}") }
}

/// Names the nodes that a printed list lacks. A script must not take such a list for whole, so it is a failure.
pub(crate) fn left_out(nodes: &[crate::client::partial::LeftOut]) -> Result<(), Failure> {
    nodes.iter().for_each(|node| note!("{}", crate::out::harmless(&node.to_string())));
    if nodes.is_empty() { Ok(()) } else { Err(Failure::Reported) }
}
