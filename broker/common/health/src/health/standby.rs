//! Judges a cluster that is a standby, by the note of its own topic. All its other topics are closed with that one, and need no finding.

use coreline_text::visible::harmless;

use super::Facts;
use super::closed::{Command, Findings};
use super::copies::{Cause, Copies, Hold, Note, show_age};
use super::symptom::Symptom;

pub(super) fn judge(facts: &Facts, note: &Note, command: Command) -> Findings {
    let is_unfinished = note.standby.as_ref().is_some_and(|role| role.step.is_some());
    let hold = match (note.hold(facts.now_ms), command) {
        _ if is_unfinished => Some(Hold { cause: Cause::Command, why: "a promotion or a rejoin has not ended".to_owned() }),
        // A command that cannot begin says why, and has no run.
        (Some(hold @ Hold { cause: Cause::Refusal, .. }), _) => Some(hold),
        (hold, Command::InOrder | Command::Unseen) if note.is_running => hold,
        _ => Some(Hold { cause: Cause::Command, why: "no `coreline standby follow` is copying".to_owned() }),
    };
    let copies = Copies { age_ms: note.age_ms(facts.now_ms), causes: hold.iter().map(|hold| hold.cause).collect(), is_standby: true };
    let mut verdict = Findings { copies, ..Findings::default() };
    let what = format!("this cluster is a standby, and takes no writes; {}", show_age(note.copied_ms, facts.now_ms));
    let Some(Hold { cause, why }) = hold else {
        verdict.notes.push(Symptom::Standby.finding(what, "`coreline standby status` says more"));
        return verdict;
    };
    let why = if facts.hides_holds { cause.label().to_owned() } else { harmless(&why) };
    let next = match cause {
        Cause::Source => "mend the source or the way to it; if it is lost, run `coreline standby promote --source-lost`",
        Cause::Target => "mend this cluster, and the copy goes on",
        Cause::Refusal => "do what `coreline standby follow` has printed",
        Cause::Command if is_unfinished => "run `coreline standby status`, which names the command to run again",
        Cause::Command => "start `coreline standby follow`, or read its log",
    };
    verdict.problems.push(Symptom::Standby.finding(format!("{what}; it is held up ({why})"), next));
    verdict
}
