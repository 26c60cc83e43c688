//! The role of a site, and the one figure by which a standby is judged: what a takeover would lose now. Pure.
//!
//! A standby has both in the note of its own topic. The live site has the last report about it. Status, health and metrics all ask here.

use coreline_text::visible::harmless;
use coreline_wire::TopicId;
use coreline_wire::message::site::{Lineage, Watch};
use serde::{Deserialize, Serialize};

use super::Facts;
use super::closed::{Command, Findings};
use super::copies::{Cause, Hold, Note, span};
use super::symptom::Symptom;

/// The default of `standby.age.max.ms`, for a site that does not tell its own.
pub const AGE_MAX_MS: i64 = 30_000;
/// A command renews its note every second, and one that cannot begin repeats its reason every five.
const SILENT_MS: i64 = 10_000;
/// A note from further in the future shows a wrong clock.
const AHEAD_MAX_MS: i64 = 5_000;

/// What a site is. In all roles but the first it takes no writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// It takes writes.
    Live,
    /// It is a copy.
    Standby,
    /// It was live, and a switch has locked it.
    Switching,
    /// A takeover has begun to open it.
    Promoting,
    /// A rejoin has begun to make it a copy.
    Rejoining,
    /// It was live beside a site that was promoted later, and `follow` has locked it.
    Superseded,
}

/// What a site that is not live knows about itself and its source. `storage/FORMAT.md` has its stored form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// The first producer id of the source. Both sites have one cluster id, and so has a site that was founded anew.
    pub site: Option<i64>,
    /// For a source without such an id: that of its `__consumer_offsets`.
    pub anchor: Option<TopicId>,
    /// That of the source; `None` if it does not count its promotions.
    pub lineage: Option<Lineage>,
    /// See [`State::role`].
    pub step: Option<Step>,
    /// The same.
    pub is_superseded: bool,
    /// How a rejoin is cancelled, until it begins to cut.
    pub undo: Option<Undo>,
    /// When the source was at the recovery point; 0 for none.
    pub point_ms: i64,
    /// When the source had the group offsets that are here.
    pub offsets_ms: Option<i64>,
    /// The same for users, ACLs and quotas.
    pub rules_ms: Option<i64>,
    /// A promotion has noted where the copies end.
    pub has_forks: bool,
    /// The source has lost records that are here.
    pub is_ahead: bool,
    /// What the operator should know, although it holds nothing up.
    pub remarks: Vec<String>,
}

/// A command that has to end before anybody copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum Step {
    Switch,
    Failover,
    Rejoin,
}

/// What a site was before a rejoin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Undo {
    /// It took writes.
    Live,
    /// Its own topic had this source and this note.
    Locked(String, String),
}

/// How a standby stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// What a takeover would lose now; `None` if that cannot be told.
    pub age_ms: Option<i64>,
    /// Why it cannot be trusted.
    pub hold: Option<Hold>,
}

impl Role {
    /// Why a site is locked without being a copy, and what the operator does.
    pub fn advice(self) -> Option<&'static str> {
        Some(match self {
            Role::Live | Role::Standby => return None,
            Role::Switching => "a switch has not ended: run `coreline standby promote --execute` again, for the same site",
            Role::Promoting => "a takeover has not ended: run `coreline standby promote --source-lost --execute` again",
            Role::Rejoining => "a rejoin has not ended: run `coreline standby rejoin` again, or with --cancel",
            Role::Superseded => "the other site was promoted later, so this one is locked: run `coreline standby rejoin` here",
        })
    }
}

impl State {
    /// Never [`Role::Live`].
    pub fn role(&self) -> Role {
        match self.step {
            None => Role::Standby,
            Some(Step::Switch) => Role::Switching,
            Some(Step::Failover) => Role::Promoting,
            Some(Step::Rejoin) if self.is_superseded => Role::Superseded,
            Some(Step::Rejoin) => Role::Rejoining,
        }
    }

    /// A superseded site is stored as one that rejoins, so that a `follow` of 0.3.0 leaves it alone too.
    #[must_use]
    pub fn with_role(self, role: Role) -> State {
        let step = match role {
            Role::Live => unreachable!("a live site has no topic for this"),
            Role::Standby => None,
            Role::Switching => Some(Step::Switch),
            Role::Promoting => Some(Step::Failover),
            Role::Rejoining | Role::Superseded => Some(Step::Rejoin),
        };
        State { step, is_superseded: role == Role::Superseded, undo: self.undo.filter(|_| role == Role::Rejoining), ..self }
    }

    /// The time up to which a takeover keeps everything, if the records are copied up to `copied_ms`.
    pub fn safe_ms(&self, copied_ms: i64) -> Option<i64> {
        self.offsets_ms.into_iter().chain(self.rules_ms).chain([copied_ms, self.point_ms]).min().filter(|ms| *ms > 0)
    }
}

impl Verdict {
    /// Of a standby whose own topic has this note.
    pub fn of_note(note: &str, now_ms: i64, age_max_ms: i64) -> Verdict {
        Verdict::of(&serde_json::from_str(note).unwrap_or_default(), true, now_ms, age_max_ms)
    }

    fn of(note: &Note, is_attended: bool, now_ms: i64, age_max_ms: i64) -> Verdict {
        let held = |cause, why: &str| Some(Hold { cause, why: why.to_owned() });
        let Some(state) = &note.standby else {
            return Verdict { age_ms: None, hold: held(Cause::Refusal, "the note of its own topic cannot be read") };
        };
        let copied_ms = note.copied_ms.unwrap_or(0);
        let age_ms = state.safe_ms(copied_ms).map(|ms| now_ms.saturating_sub(ms).max(0));
        let pulse = note.pulse.as_ref().filter(|pulse| now_ms.saturating_sub(pulse.at_ms) < SILENT_MS);
        let hold = match (state.role().advice(), pulse.map(|pulse| (pulse.at_ms, pulse.hold.clone()))) {
            (Some(advice), _) => held(Cause::Command, advice),
            (_, Some((at_ms, _))) if at_ms > now_ms + AHEAD_MAX_MS => {
                return Verdict { age_ms: None, hold: held(Cause::Command, "the clock of the host of `coreline standby follow` is ahead") };
            }
            // A command that cannot begin says why, and has no run.
            (_, Some((_, hold @ Some(Hold { cause: Cause::Refusal, .. })))) => hold,
            (_, Some((_, hold))) if note.is_running && is_attended => hold,
            _ => held(Cause::Command, "no `coreline standby follow` is copying"),
        };
        let parts = [
            (Some(copied_ms), "records"),
            (Some(state.point_ms), "recovery point"),
            (state.offsets_ms, "group offsets"),
            (state.rules_ms, "users, ACLs and quotas"),
        ];
        let oldest = parts.into_iter().filter_map(|(ms, name)| Some((ms?, name))).min_by_key(|(ms, _)| *ms).map_or("", |(_, name)| name);
        let too_old = || match age_ms {
            None => held(Cause::Age, "the copy has not caught up yet"),
            Some(age_ms) if age_ms > age_max_ms => held(Cause::Age, &format!("{}, and the oldest part is its {oldest}", over(age_max_ms))),
            Some(_) => None,
        };
        Verdict { age_ms, hold: hold.or_else(too_old) }
    }

    /// Of a standby, as its live site knows it. A first copy is no fault of that site.
    pub fn of_watch(watch: &Watch, now_ms: i64, age_max_ms: i64) -> Verdict {
        let silent_ms = now_ms.saturating_sub(watch.at_ms).max(0);
        let age_ms = watch.age_ms.map(|ms| ms.saturating_add(silent_ms));
        let is_too_old = age_ms.unwrap_or(silent_ms) > age_max_ms;
        let hold = match &watch.hold {
            Some(why) => Some(Hold { cause: Cause::Refusal, why: why.clone() }),
            None if !is_too_old => None,
            None if silent_ms < SILENT_MS.min(age_max_ms) => Some(Hold { cause: Cause::Age, why: over(age_max_ms) }),
            None => Some(Hold { cause: Cause::Command, why: format!("nothing was heard of it for {}", span(silent_ms)) }),
        };
        Verdict { age_ms, hold }
    }

    /// The figure in words.
    pub fn loss(&self) -> String {
        match self.age_ms {
            None => "cannot tell what a takeover would lose".to_owned(),
            Some(ms @ ..120_000) => format!("a takeover would lose at most {:.1} s", ms as f64 / 1000.0),
            Some(ms) => format!("a takeover would lose {}", span(ms)),
        }
    }
}

fn over(age_max_ms: i64) -> String {
    format!("it is older than the {} of standby.age.max.ms", span(age_max_ms))
}

/// Judges a cluster that is not live. All its other topics are closed with its own one, and need no finding.
pub(super) fn judge(facts: &Facts, note: &Note, command: Command) -> Findings {
    let (verdict, mut findings) =
        (Verdict::of(note, command != Command::Gone, facts.now_ms, facts.standby_age_max_ms), Findings::default());
    let (role, remarks) = note.standby.as_ref().map_or((Role::Standby, &[][..]), |state| (state.role(), &state.remarks));
    let what = match role {
        Role::Standby => format!("this cluster is a standby, and takes no writes; {}", verdict.loss()),
        _ => "this cluster takes no writes".to_owned(),
    };
    let next = match verdict.hold.as_ref().map(|hold| hold.cause) {
        Some(Cause::Source) => "mend the source or the way to it; if it is lost, run `coreline standby promote --source-lost`",
        Some(Cause::Target) => "mend this cluster, and the copy goes on",
        Some(Cause::Refusal) => "do what `coreline standby status` says",
        Some(Cause::Command) => role
            .advice()
            .map_or("start `coreline standby follow`, or read its log", |advice| advice.split_once(": ").map_or(advice, |(_, next)| next)),
        Some(Cause::Age) => "read the log of `coreline standby follow`; if the copy is only slow, widen the link or raise --rate",
        None => "`coreline standby status` says more",
    };
    add(facts, &mut findings, what, verdict, next);
    let remark = |remark: &String| Symptom::Standby.finding(harmless(remark), "`coreline standby status` says more");
    findings.notes.extend(remarks.iter().filter(|_| !facts.hides_holds).map(remark));
    findings
}

/// Judges the standbys of a live site.
pub(super) fn judge_live(facts: &Facts) -> Findings {
    let mut findings = Findings::default();
    for watch in &facts.standbys {
        let verdict = Verdict::of_watch(watch, facts.now_ms, facts.standby_age_max_ms);
        let what = format!("this cluster has a standby at {}; {}", harmless(&watch.address), verdict.loss());
        let next = match verdict.hold {
            Some(_) => "run `coreline standby status` there; if that site is gone for good, run `coreline standby forget` here",
            None => "`coreline standby status` says more",
        };
        add(facts, &mut findings, what, verdict, next);
    }
    findings
}

fn add(facts: &Facts, findings: &mut Findings, what: String, verdict: Verdict, next: &str) {
    findings.standbys.age_ms = findings.standbys.age_ms.max(verdict.age_ms);
    let Some(Hold { cause, why }) = verdict.hold else { return findings.notes.push(Symptom::Standby.finding(what, next)) };
    findings.standbys.causes.insert(cause);
    let why = if facts.hides_holds { cause.label().to_owned() } else { harmless(&why) };
    findings.problems.push(Symptom::Standby.finding(format!("{what}; it is held up ({why})"), next));
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_000_000;

    fn judged(copied_ms: i64, state: &str) -> (Option<i64>, Option<Cause>) {
        let note = format!(r#"{{"is_running":true,"copied_ms":{copied_ms},"pulse":{{"at_ms":{NOW_MS},"hold":null}},"standby":{state}}}"#);
        let verdict = Verdict::of_note(&note, NOW_MS, AGE_MAX_MS);
        (verdict.age_ms, verdict.hold.map(|hold| hold.cause))
    }

    #[test]
    fn the_oldest_part_is_the_age_and_fails_without_a_known_cause() {
        assert_eq!(judged(999_800, r#"{"site":7,"step":null,"point_ms":998000}"#), (Some(2_000), None), "the note of 0.3.0");
        assert_eq!(judged(999_800, r#"{"point_ms":960000}"#), (Some(40_000), Some(Cause::Age)));
        assert_eq!(judged(999_800, r#"{"point_ms":999000,"offsets_ms":990000,"rules_ms":999000}"#), (Some(10_000), None));
        assert_eq!(judged(999_800, r#"{"point_ms":999000,"rules_ms":900000}"#), (Some(100_000), Some(Cause::Age)));
        assert_eq!(judged(0, r#"{"point_ms":999000}"#), (None, Some(Cause::Age)));
        assert_eq!(judged(999_800, r#"{"step":"Unheard","point_ms":999000}"#), (None, Some(Cause::Refusal)));
    }

    #[test]
    fn every_role_survives_its_note() {
        for role in [Role::Standby, Role::Switching, Role::Promoting, Role::Rejoining, Role::Superseded] {
            let note = serde_json::to_string(&State::default().with_role(role)).unwrap();
            assert_eq!(serde_json::from_str::<State>(&note).unwrap().role(), role);
        }
    }

    #[test]
    fn a_live_site_notices_a_standby_that_has_vanished_and_bears_a_first_copy() {
        let cause = |age_ms, silent_ms: i64| {
            let watch = Watch { id: TopicId::ZERO, address: "west:9092".into(), at_ms: NOW_MS - silent_ms, age_ms, hold: None };
            Verdict::of_watch(&watch, NOW_MS, AGE_MAX_MS).hold.map(|hold| hold.cause)
        };
        assert_eq!([cause(Some(2_000), 1_000), cause(None, 1_000), cause(Some(2_000), 27_000)], [None; 3]);
        assert_eq!([cause(Some(2_000), 29_000), cause(None, 31_000)], [Some(Cause::Command); 2]);
        assert_eq!(cause(Some(31_000), 1_000), Some(Cause::Age));
    }
}
