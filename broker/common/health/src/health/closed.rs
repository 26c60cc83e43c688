//! The rules of health for closed topics: a note while their command runs, and a problem once it has left or is stuck. Pure.

use std::collections::BTreeMap;

use coreline_text::figures::count;
use coreline_text::visible::harmless;
use coreline_wire::message::import::{Closure, Purpose, Run};

use super::copies::{Cause, Copies, Hold, Note, show_age};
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
#[derive(Clone, Debug)]
pub struct Closed {
    work: Work,
    run: Run,
    /// Empty but for a migration.
    note: Note,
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
pub(super) enum Command {
    Gone,
    Unseen,
    /// It runs, or none is needed now.
    InOrder,
}

/// The findings about closed topics.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) problems: Vec<Finding>,
    pub(super) unknown: Vec<Finding>,
    pub(super) notes: Vec<Finding>,
    pub(super) copies: Copies,
    pub(super) standbys: Copies,
}

impl Closed {
    /// From the metadata.
    pub fn of(closure: &Closure) -> Closed {
        let mut note = Note::default();
        let work = match closure.purpose {
            Purpose::ShrinkTo(_) | Purpose::ShrinkFrom(_) => Work::Shrink,
            Purpose::Import { .. } if closure.source.starts_with(RESTORE_SOURCE) => Work::Restore,
            Purpose::Import { .. } if closure.source.starts_with(TIER_RESTORE_SOURCE) => Work::TierRestore,
            Purpose::Import { .. } | Purpose::Handover => {
                note = serde_json::from_str(&closure.note).unwrap_or_default();
                if note.is_running { Work::Migration } else { Work::RestingMigration }
            }
        };
        Closed { work, run: closure.run, note }
    }
}

/// The topics of one finding.
#[derive(Default)]
struct Alike<'a> {
    names: Vec<&'a str>,
    /// The run whose copy is the oldest.
    oldest: Option<&'a Note>,
}

pub(super) fn judge(facts: &Facts) -> Findings {
    if let Some(own) = facts.closed.get(coreline_wire::message::standby::TOPIC) {
        return super::standby::judge(facts, &own.note, command_of(facts, own));
    }
    let mut runs: BTreeMap<Run, Note> = BTreeMap::new();
    facts.closed.values().for_each(|closed| runs.entry(closed.run).or_default().merge(&closed.note));
    let mut verdict = super::standby::judge_live(facts);
    let mut all: BTreeMap<(Command, Work, Option<Cause>), Alike<'_>> = BTreeMap::new();
    for (name, closed) in &facts.closed {
        let (command, note) = (command_of(facts, closed), &runs[&closed.run]);
        let cause = match (closed.work, command) {
            (Work::Migration, Command::Gone) => Some(Cause::Command),
            (Work::Migration, _) => note.hold(facts.now_ms).map(|hold| hold.cause),
            _ => None,
        };
        verdict.copies.causes.extend(cause);
        verdict.copies.age_ms = verdict.copies.age_ms.max(note.age_ms(facts.now_ms));
        let alike = all.entry((command, closed.work, cause)).or_default();
        alike.names.push(shown(facts, name));
        alike.oldest = alike.oldest.filter(|oldest| oldest.copied_ms <= note.copied_ms).or(Some(note));
    }
    for ((command, work, cause), Alike { names, oldest }) in all {
        let topics = count(names.len(), "topic");
        let more = if names.len() > NAMED_MAX { ", ..." } else { "" };
        let what = format!("{topics} locked for {}: {}{more}", work.noun(), names[..names.len().min(NAMED_MAX)].join(", "));
        let copy = oldest.filter(|_| matches!(work, Work::Migration | Work::RestingMigration));
        let age = copy.map_or_else(String::new, |copy| format!("; {}", show_age(copy.copied_ms, facts.now_ms)));
        let say = |state: &str, next: &str| Symptom::ClosedTopic.finding(format!("{what}{state}{age}"), next);
        match (command, cause.and(copy).and_then(|copy| copy.hold(facts.now_ms))) {
            (Command::Gone, _) => verdict.problems.push(say("; its command has stopped", work.remedy())),
            (_, Some(Hold { cause, why })) => {
                let why = if facts.hides_holds { cause.label().to_owned() } else { harmless(&why) };
                verdict.problems.push(say(&format!("; its command is stuck ({why})"), cause.remedy()));
            }
            (Command::Unseen, None) => {
                let next = format!("if it has stopped, {}", work.remedy());
                verdict.unknown.push(say("; not every node reports whether its command still runs", &next));
            }
            (Command::InOrder, None) => verdict.notes.push(say("", work.outlook())),
        }
    }
    verdict
}

fn command_of(facts: &Facts, closed: &Closed) -> Command {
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
            assert!(
                health.healthy && health.notes.iter().any(|note| note.what.ends_with("t; the age of the copy is not known")),
                "{health:?}"
            );
        }
    }

    #[test]
    fn the_newest_note_of_a_run_tells_the_age_and_the_hold_of_all_its_topics() {
        let hold = r#"{"cause": "Source", "why": "source: no leader of 'secret'"}"#;
        for (hold, now_ms, hides_holds, causes, end) in [
            ("null", 101_000, false, &[][..], "t, u; the copy is less than 10 s old"),
            (hold, 130_000, false, &[Cause::Source], "stuck (source: no leader of 'secret'); the copy is 30 s old"),
            (hold, 130_000, true, &[Cause::Source], "stuck (source); the copy is 30 s old"),
            ("null", 400_000, false, &[Cause::Command], "it has said nothing for 5 min); the copy is 5 min old"),
        ] {
            let note = format!(r#"{{"is_running": true, "copied_ms": 100000, "pulse": {{"at_ms": 100000, "hold": {hold}}}}}"#);
            let mut all = Facts { now_ms, hides_holds, ..facts(IMPORT, "cluster c", &note, Some(&[RUN])) };
            let older = facts(IMPORT, "cluster c", r#"{"is_running": true, "copied_ms": 0}"#, None);
            all.closed.insert("u".into(), older.closed["t"].clone());
            let health = health::judge(&all);
            assert_eq!(health.copies, Copies { age_ms: Some(now_ms - 100_000), causes: causes.iter().copied().collect() });
            let findings = if causes.is_empty() { &health.notes } else { &health.problems };
            assert!(health.healthy == causes.is_empty() && findings.iter().any(|one| one.what.ends_with(end)), "{health:?}");
        }
    }

    #[test]
    fn a_run_that_began_after_the_nodes_were_asked_is_not_taken_for_abandoned() {
        let facts = Facts { last_run: RUN - 1, ..facts(Purpose::ShrinkTo(TopicId::ZERO), "", "", Some(&[])) };
        assert!(health::judge(&facts).healthy);
    }
}
