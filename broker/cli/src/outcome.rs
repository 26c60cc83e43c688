//! `Outcome`: the result of each item that a command changes, also if the command ends early.

use coreline_wire::ErrorCode;
use serde::Serialize;

use crate::client::ClientError;
use crate::failure::{Failure, advice};
use crate::out::{Out, Row, harmless, quoted};
use crate::remote::Session;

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
}

impl Row for Outcome {
    const HEAD: &'static [&'static str] = &["NAME", "STATUS"];
    fn cells(&self) -> Vec<String> {
        vec![self.name.clone(), self.status.clone()]
    }
}

impl Outcome {
    /// A success.
    pub(crate) fn done(name: &str, status: &str) -> Outcome {
        Outcome { name: name.to_string(), status: status.to_string(), error: None, message: None }
    }

    /// A failure with an error code other than 0.
    pub(crate) fn failed(name: &str, code: i16, message: Option<&str>) -> Outcome {
        let code = ErrorCode::from_code(code);
        let said = message.filter(|m| !m.is_empty()).map_or_else(|| code.to_string(), |m| format!("{code}: {}", m.trim_end_matches('.')));
        let message = advice(code).map_or(said.clone(), |advice| format!("{said}; {}", advice.replace("NAME", &quoted(name))));
        Outcome { name: name.to_string(), status: "failed".into(), error: Some(code.name()), message: Some(message) }
    }
}

/// Prints the outcomes, and each failure also on standard error. Returns an error if one failed.
pub(crate) fn report(out: &mut Out, noun: &str, outcomes: &[Outcome]) -> Result<(), Failure> {
    let printed = out.rows(outcomes).and_then(|()| out.flush());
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

/// Changes one item after the other and reports on all of them. Ctrl-C and a cluster that does not respond end the command early; the
/// report then shows what was done.
pub(crate) fn each<T: AsRef<str>>(
    session: &mut Session,
    noun: &str,
    names: &[T],
    mut change: impl FnMut(&mut Session, &str) -> Result<Outcome, ClientError>,
) -> Result<(), Failure> {
    if let [only] = names {
        let outcome = change(session, only.as_ref())?;
        return report(&mut session.out, noun, &[outcome]);
    }
    session.catch_interrupts()?;
    let mut outcomes = Vec::with_capacity(names.len());
    let (mut ended, mut interrupted) = (false, false);
    for name in names.iter().map(AsRef::as_ref) {
        // Ctrl-C between two requests interrupts no wait.
        if !ended && session.stop.is_raised() {
            (ended, interrupted) = (true, true);
        }
        outcomes.push(match ended {
            true => Outcome::done(name, NOT_DONE),
            false => match change(session, name) {
                Ok(outcome) => outcome,
                Err(error) => {
                    ended = !matches!(error, ClientError::Kafka { .. } | ClientError::NoTopic { .. });
                    interrupted = matches!(error, ClientError::Interrupted);
                    let status = if ended { "unknown" } else { "failed" };
                    let why = Failure::from(error).sentence().unwrap_or_default().to_string();
                    Outcome { message: Some(why), ..Outcome::done(name, status) }
                }
            },
        });
    }
    let reported = report(&mut session.out, noun, &outcomes);
    if interrupted { Err(session.interrupted("interrupted".into())) } else { reported }
}

/// Names the nodes that a printed list lacks. A script must not take such a list for whole, so it is a failure.
pub(crate) fn left_out(nodes: &[crate::client::partial::LeftOut]) -> Result<(), Failure> {
    nodes.iter().for_each(|node| note!("{}", crate::out::harmless(&node.to_string())));
    if nodes.is_empty() { Ok(()) } else { Err(Failure::Reported) }
}
