//! The rules of health for topics that are closed to clients: a note while their command runs, and a problem once it has left. Pure.

use std::collections::BTreeMap;

use coreline_text::figures::count;
use coreline_wire::message::import::{Closure, Purpose, Run};
use serde::Deserialize;

use super::judge::{condition, shown};
use super::{Facts, Finding, Symptom};

/// How the source of a topic that is being restored begins.
pub const RESTORE_SOURCE: &str = "backup ";
/// The same for a topic that is being restored from the store of tiered storage.
pub const TIER_RESTORE_SOURCE: &str = "tier ";
/// In [`Condition::runs`](super::Condition::runs): a command is just beginning a run, whose number is not known yet.
pub const ANY_RUN: Run = 0;
/// Most topics that one finding names.
const NAMED_MAX: usize = 5;

/// A topic that is closed to clients.
#[derive(Clone, Copy, Debug)]
pub struct Closed {
    work: Work,
    run: Run,
}

/// What a topic is closed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    Shrink,
    Restore,
    TierRestore,
    /// A migration whose command has not ended in good order.
    Migration,
    /// A migration that waits for its next command, as after `--once`. One of an earlier release does not say, and counts as such.
    RestingMigration,
}

/// Whether a command works on a closed topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Command {
    Gone,
    Unseen,
    /// It runs, or none is needed now.
    InOrder,
}

/// The field of a migration's note that health reads.
#[derive(Default, Deserialize)]
#[serde(default)]
struct MigrationNote {
    is_running: bool,
}

/// The findings about closed topics.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) problems: Vec<Finding>,
    pub(super) unknown: Vec<Finding>,
    pub(super) notes: Vec<Finding>,
}

impl Closed {
    /// From the metadata.
    pub fn of(closure: &Closure) -> Closed {
        let work = match closure.purpose {
            Purpose::ShrinkTo(_) | Purpose::ShrinkFrom(_) => Work::Shrink,
            Purpose::Import { .. } if closure.source.starts_with(RESTORE_SOURCE) => Work::Restore,
            Purpose::Import { .. } if closure.source.starts_with(TIER_RESTORE_SOURCE) => Work::TierRestore,
            Purpose::Import { .. } => {
                let note: MigrationNote = serde_json::from_str(&closure.note).unwrap_or_default();
                if note.is_running { Work::Migration } else { Work::RestingMigration }
            }
        };
        Closed { work, run: closure.run }
    }
}

pub(super) fn judge(facts: &Facts) -> Findings {
    let mut alike: BTreeMap<(Command, Work), Vec<&str>> = BTreeMap::new();
    for (name, closed) in &facts.closed {
        alike.entry((command_of(facts, *closed), closed.work)).or_default().push(shown(facts, name));
    }
    let mut verdict = Findings::default();
    for ((command, work), names) in alike {
        let topics = count(names.len(), "topic");
        let more = if names.len() > NAMED_MAX { ", ..." } else { "" };
        let what = format!("{topics} locked for {}: {}{more}", work.noun(), names[..names.len().min(NAMED_MAX)].join(", "));
        match command {
            Command::Gone => verdict.problems.push(Symptom::ClosedTopic.finding(format!("{what}; its command has stopped"), work.remedy())),
            Command::Unseen => {
                let what = format!("{what}; not every node reports whether its command still runs");
                verdict.unknown.push(Symptom::ClosedTopic.finding(what, format!("if it has stopped, {}", work.remedy())));
            }
            Command::InOrder => verdict.notes.push(Symptom::ClosedTopic.finding(what, work.outlook())),
        }
    }
    verdict
}

fn command_of(facts: &Facts, closed: Closed) -> Command {
    if closed.work == Work::RestingMigration || closed.run > facts.last_run {
        return Command::InOrder;
    }
    let mut command = Command::Gone;
    for node in facts.state.nodes.iter().filter(|node| !node.fenced) {
        match condition(facts, node.id).and_then(|own| own.runs.as_ref()) {
            Some(runs) if runs.contains(&closed.run) || runs.contains(&ANY_RUN) => return Command::InOrder,
            Some(_) => {}
            None => command = Command::Unseen,
        }
    }
    command
}

impl Work {
    fn noun(self) -> &'static str {
        match self {
            Work::Shrink => "a shrink",
            Work::Restore | Work::TierRestore | Work::Migration | Work::RestingMigration => "an import",
        }
    }

    /// The next step after a command has stopped.
    fn remedy(self) -> &'static str {
        match self {
            Work::Shrink => "run `coreline topic shrink` again with --execute, or with --cancel",
            Work::Restore => "run `coreline backup restore` again, or with --cancel",
            Work::TierRestore => "run `coreline tier restore` again, or with --cancel",
            Work::Migration | Work::RestingMigration => {
                "run `coreline migrate` again, with --once if the copy is to rest, or with --cancel"
            }
        }
    }

    /// The next step while all is in order.
    fn outlook(self) -> &'static str {
        match self {
            Work::Shrink => "wait: `coreline topic shrink` unlocks them when its copy is complete",
            Work::Restore => "wait: `coreline backup restore` unlocks them when its copy is complete",
            Work::TierRestore => "wait: `coreline tier restore` unlocks them when its copy is complete",
            Work::Migration | Work::RestingMigration => "`coreline migrate --cutover` unlocks them",
        }
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::TopicId;

    use super::*;
    use crate::health::Report;
    use crate::health::{self, Condition, State};

    const RUN: Run = 7;
    const IMPORT: Purpose = Purpose::Import { retires_producers: false };

    /// Two nodes and one closed topic. The first node has no connection of a command, and the second one reports `runs`.
    fn facts(purpose: Purpose, source: &str, note: &str, runs: Option<&[Run]>) -> Facts {
        let report = |runs: Option<&[Run]>| {
            Report::Given(Condition { runs: runs.map(|runs| runs.iter().copied().collect()), ..Condition::default() })
        };
        let closure = Closure { run: RUN, purpose, source: source.into(), note: note.into() };
        Facts {
            state: State::sample(&["", ""], &[&[1, 2]]),
            reports: [(1, report(Some(&[]))), (2, report(runs))].into(),
            closed: [("t".to_owned(), Closed::of(&closure))].into(),
            last_run: RUN,
            ..Facts::default()
        }
    }

    #[test]
    fn a_closed_topic_is_a_problem_once_its_command_has_left() {
        for (purpose, source, note) in [
            (Purpose::ShrinkTo(TopicId::ZERO), "a shrink of 't'", ""),
            (Purpose::ShrinkFrom(TopicId::ZERO), "a shrink of 't'", ""),
            (IMPORT, "backup 3 of cluster c", ""),
            (IMPORT, "tier 7 in state 3", ""),
            (IMPORT, "cluster c", r#"{"from": [], "is_running": true}"#),
        ] {
            let state = |runs| health::judge(&facts(purpose, source, note, runs)).state();
            assert_eq!(state(Some(&[RUN])), "healthy", "{source}");
            assert_eq!(state(Some(&[ANY_RUN])), "healthy", "{source}");
            assert_eq!(state(Some(&[])), "not healthy", "{source}");
            assert_eq!(state(Some(&[RUN - 1])), "not healthy", "{source}");
            assert_eq!(state(None), "unknown", "{source}");
        }
    }

    #[test]
    fn a_migration_at_rest_needs_no_command() {
        for note in ["", r#"{"from": []}"#, r#"{"is_running": false}"#] {
            let health = health::judge(&facts(IMPORT, "cluster c", note, Some(&[])));
            assert!(health.healthy && health.notes.iter().any(|note| note.what.ends_with("for an import: t")), "{health:?}");
        }
    }

    #[test]
    fn a_run_that_began_after_the_nodes_were_asked_is_not_taken_for_abandoned() {
        let facts = Facts { last_run: RUN - 1, ..facts(Purpose::ShrinkTo(TopicId::ZERO), "", "", Some(&[])) };
        assert!(health::judge(&facts).healthy);
    }
}
