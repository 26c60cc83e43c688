//! Makes a period of `watch` a run for the judge, and says in one line of the log who and what made it miss.

use std::thread::JoinHandle;

use coreline_text::figures::list;

use super::Settings;
use super::evidence::{Cause, Evidence, Finding, Yardstick};
use super::ledger::Period;
use crate::conclusion::conclude;
use crate::objective::{Count, Figure, Objective, Term};
use crate::report::utc;
use crate::result::conclusion::Conclusion;
use crate::result::figures::metric;
use crate::result::{ConsumerDelivery, Counts, RunResult};
use crate::stages::measured::is_mixed;
use crate::stages::sampled::{Sampled, Unsampled};

/// What the watcher has seen itself comes before the nodes' stages if it explains this share of the bad records.
const MOST: f64 = 0.5;
/// From this share on it is the cause if the stages show none, and is mentioned otherwise.
const MUCH: f64 = 0.25;
/// A leader with this share of the bad records is named although no cause is known.
const NEARLY_ALL: f64 = 0.75;
/// A shorter throttle time makes no record fail.
const THROTTLE_MS_MIN: u64 = 5_000;
const NOT_EXPLAINED: &str = "not_explained";
const EARLIER_REQUESTS: &str = "earlier_requests";

/// A period that waits for its explanation.
pub(super) struct Missed {
    pub(super) began_unix_ms: i64,
    pub(super) lost: u64,
    pub(super) result: RunResult,
    pub(super) evidence: Evidence,
    /// The thread that asks the nodes for their stages; `None` if the cluster had not been reached.
    pub(super) asked: Option<JoinHandle<Result<Sampled, Unsampled>>>,
}

/// `refusal` has the server's words for some error. Pure.
pub(super) fn as_run(period: &Period, settings: &Settings, refusal: Option<&str>) -> RunResult {
    let mut result = RunResult { settings: settings.scenario.settings.clone(), measured: period.measured.clone(), ..RunResult::default() };
    let (Counts { scheduled, acked, received, .. }, timeout_s) = (period.measured.counts, settings.timeout_s);
    result.delivery.verified = true;
    result.delivery.consumers.push(ConsumerDelivery { lost: period.lost, expected: acked, ..ConsumerDelivery::default() });
    let reasons = &mut result.verdict.reasons;
    let named =
        |(kind, count): (&&str, &u64)| format!("{} ({count} times)", refusal.filter(|words| words.starts_with(kind)).unwrap_or(kind));
    let errors: Vec<String> = period.errors.iter().map(named).collect();
    reasons.extend(
        (acked < scheduled).then(|| format!("{} of {scheduled} records were not acknowledged within {timeout_s} s", scheduled - acked)),
    );
    reasons.extend((received < acked).then(|| format!("{} acknowledged records were not read within {timeout_s} s", acked - received)));
    if let Some(last) = reasons.last_mut().filter(|_| !errors.is_empty()) {
        *last += &format!("; errors: {}", errors.join(", "));
    }
    reasons.extend((period.lost > 0).then(|| format!("{} acknowledged records are lost", period.lost)));
    result
}

/// By the terms that have not held. Pure.
pub(super) fn yardstick(objective: &Objective, conclusion: &Conclusion) -> Yardstick {
    let missed = || objective.terms.iter().zip(&conclusion.terms).filter(|(_, outcome)| !outcome.met).map(|(term, _)| term);
    let limit = |term: &Term| Some((metric(term.figure.latency()?), term.value as u64));
    let counts_errors = missed().any(|term| matches!(term.figure, Figure::Errors | Figure::Share(Count::Errors)));
    Yardstick { limit_ns: missed().find_map(limit), counts_errors }
}

/// The answer and its period.
pub(super) fn head(conclusion: &Conclusion, began_unix_ms: i64, settings: &Settings) -> String {
    format!("{} in the {} s from {}", conclusion.holds, settings.period_s, utc(began_unix_ms, "%T"))
}

/// The measured values, and the reasons for the answer.
pub(super) fn figures(conclusion: &Conclusion) -> String {
    let terms = conclusion.terms.iter().filter(|term| term.measured.is_some()).map(|term| format!("{} ({})", term.term, term.shown));
    terms.chain(conclusion.reasons.iter().cloned()).collect::<Vec<_>>().join("; ")
}

impl Missed {
    /// Waits for the nodes' answers, which may take some seconds.
    pub(super) fn explained(mut self, settings: &Settings) -> String {
        let answered = self.asked.take().and_then(|asked| asked.join().ok());
        let mut sampled = answered.unwrap_or_else(|| Err(Unsampled::Failed("it was not reached".to_owned())));
        if let Ok(sampled) = &mut sampled {
            // What happened on another node cannot have delayed these records.
            let involved = &self.evidence.involved;
            sampled.samples.nodes.retain(|node| involved.contains(&node.node));
            sampled.samples.missing.retain(|missing| involved.contains(&missing.node));
            sampled.round_trips.retain(|node, _| involved.contains(node));
            sampled.is_mixed = is_mixed(&sampled.samples, Some(std::slice::from_ref(&settings.topic)), Some(super::NAME), None);
        }
        self.line(settings, &conclude(&self.result, &settings.objective, &sampled))
    }

    pub(super) fn line(&self, settings: &Settings, conclusion: &Conclusion) -> String {
        let Blame { who, cause, sentences } = blame(&self.evidence, self.lost, self.result.measured.counts.throttle_ms, conclusion);
        let head = head(conclusion, self.began_unix_ms, settings);
        format!("{head}: {who}, cause {cause}: {}. {}", figures(conclusion), sentences.join(" ")).trim_end().to_owned()
    }
}

struct Blame<'a> {
    who: String,
    cause: &'a str,
    sentences: Vec<String>,
}

/// Chooses between what the watcher has seen and what the nodes' stages show. Pure.
fn blame<'a>(evidence: &Evidence, lost: u64, throttle_ms: u64, conclusion: &'a Conclusion) -> Blame<'a> {
    let mut sentences = Vec::from_iter(evidence.findings.iter().filter(|finding| finding.share >= MUCH).map(sentence));
    if lost > 0 {
        return Blame { who: "the cluster".to_owned(), cause: Cause::Loss.word(), sentences };
    }
    let is_involved = conclusion.node.is_none_or(|node| evidence.involved.contains(&node));
    // The watcher's own earlier requests have waited for something else, which this period's stages do not show.
    let told = conclusion.cause.as_deref().filter(|cause| *cause != EARLIER_REQUESTS);
    let staged = told.filter(|cause| *cause != NOT_EXPLAINED && is_involved);
    // Records that a quota has made fail leave no latency to explain.
    let staged = staged.or((told.is_none() && throttle_ms >= THROTTLE_MS_MIN).then_some("quota"));
    let seen = evidence.findings.first().filter(|finding| finding.share >= if staged.is_some() { MOST } else { MUCH });
    let one = |node: Option<i32>| node.map_or("no single node".to_owned(), |node| format!("node {node}"));
    let Some(finding) = seen else {
        sentences.splice(..0, conclusion.time.iter().filter(|_| is_involved).cloned());
        let only_leader = evidence.leaders.iter().find(|(leader, share)| **share >= NEARLY_ALL && **leader >= 0).map(|(leader, _)| *leader);
        let node = match staged {
            // The quota or the setting is the watcher's, on whichever node it is felt most.
            Some("quota" | "settings" | "slow_consumers") => {
                return Blame { who: "the watcher".to_owned(), cause: staged.unwrap_or_default(), sentences };
            }
            Some(_) => conclusion.node,
            None => only_leader,
        };
        return Blame { who: one(node), cause: staged.unwrap_or(NOT_EXPLAINED), sentences };
    };
    let nodes = Vec::from_iter(finding.nodes.iter().copied());
    let mut cause = finding.trouble.cause.word();
    let who = match finding.trouble.cause {
        Cause::NodeDown if nodes.len() > 1 => format!("nodes {}", list(&nodes)),
        Cause::NodeDown => {
            // The node knows better why it did not answer.
            if staged == Some("standstill") && conclusion.node == nodes.first().copied() {
                cause = "standstill";
                sentences.extend(conclusion.time.iter().cloned());
            }
            one(nodes.first().copied())
        }
        Cause::Errors => {
            one(evidence.leaders.iter().find(|(leader, share)| **share >= NEARLY_ALL && nodes.contains(leader)).map(|it| *it.0))
        }
        Cause::Own(_) => "the watcher".to_owned(),
        Cause::Unreachable | Cause::TopicDeleted | Cause::Loss => "the cluster".to_owned(),
    };
    Blame { who, cause, sentences }
}

fn sentence(Finding { trouble, nodes, seconds, .. }: &Finding) -> String {
    let (seconds, words) = (seconds.len(), &trouble.words);
    let nodes = Vec::from_iter(nodes.iter().copied());
    match trouble.cause {
        Cause::NodeDown if nodes.len() == 1 => format!("Node {} was down or did not answer for {seconds} s of them.", nodes[0]),
        Cause::NodeDown => format!("Nodes {} were down or did not answer for {seconds} s of them.", list(&nodes)),
        Cause::Own(_) => format!("The watcher was shut out for {seconds} s of them: {words}."),
        Cause::Unreachable => format!("It could not begin for {seconds} s of them: {words}."),
        Cause::TopicDeleted | Cause::Loss => format!("It had no topic for {seconds} s of them: {words}."),
        Cause::Errors => format!("The cluster refused requests for {seconds} s of them: {words}."),
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use super::*;
    use crate::admin::promise::Replicas;
    use crate::client::obstacle::Obstacle;
    use crate::load::cells::Part;
    use crate::scenario::{Overrides, load};
    use crate::watch::evidence::{Timeline, Trouble};
    use crate::watch::ledger::Ledger;
    use crate::watch::ledger::tests::{ledger, part};

    /// Nodes 1 and 2 lead a partition each. Node 3 is a replica of both, and in sync or not.
    struct Trial {
        ledger: Ledger,
        timeline: Timeline,
    }

    impl Trial {
        fn with(in_sync: &[i32]) -> Trial {
            let mut timeline = Timeline::default();
            timeline.note_layout(0..=9, &[1, 2].map(|leader| Replicas { leader, all: vec![1, 2, 3], in_sync: in_sync.to_vec() }).into());
            Trial { ledger: ledger(), timeline }
        }

        /// How long the records of each leader took; `None` if they have failed.
        fn took(mut self, seconds: RangeInclusive<u32>, ms: [Option<u64>; 2]) -> Trial {
            for (second, (node, ms)) in seconds.flat_map(|second| [1, 2].into_iter().zip(ms).map(move |one| (second, one))) {
                ms.into_iter().for_each(|ms| self.ledger.add(part(second, node, 50, ms)));
            }
            self
        }

        fn erred(mut self, kind: &'static str) -> Trial {
            for second in 0..10 {
                let mut part = Part { second, ..Part::default() };
                part.trouble.errors.insert(kind, 1);
                self.ledger.add(part);
            }
            self
        }

        fn had(mut self, seconds: RangeInclusive<u32>, node: i32, cause: Cause) -> Trial {
            self.timeline.note_node(seconds, node, &Trouble { cause, words: "the error".to_owned() });
            self
        }

        /// The line for the period, on a server that tells no stages.
        fn line(mut self) -> String {
            let (objective, scenario) = (Objective::parse("p99(e2e) < 50ms").unwrap(), load("end-to-end", &Overrides::default()).unwrap());
            let settings = Settings {
                objective,
                scenario,
                seeds: Vec::new(),
                access: None,
                topic: String::new(),
                rate: 100,
                period_s: 10,
                timeout_s: 3,
            };
            let period = self.ledger.settle(16).remove(0);
            let result = as_run(&period, &settings, None);
            let conclusion = conclude(&result, &settings.objective, &Err(Unsampled::NotKept));
            let evidence = self.timeline.weigh(&period, 10, yardstick(&settings.objective, &conclusion));
            Missed { began_unix_ms: 0, lost: 0, result, evidence, asked: None }.line(&settings, &conclusion)
        }

        #[track_caller]
        fn says(self, parts: &[&str]) {
            let line = self.line();
            assert!(parts.iter().all(|part| line.contains(part)), "{line}");
        }
    }

    const QUICK: Option<u64> = Some(2);
    const SLOW: Option<u64> = Some(1_900);

    #[test]
    fn a_slow_node_is_named_without_stages() {
        let expected = "missed in the 10 s from 00:00:00: node 2, cause not_explained: p99(e2e) < 50 ms (300";
        Trial::with(&[1, 2]).took(0..=9, [QUICK, Some(300)]).says(&[expected]);
    }

    #[test]
    fn a_node_that_was_down_is_named_although_the_records_of_another_were_slow_or_none_has_a_sample() {
        let waiting = Trial::with(&[1, 2, 3]).took(0..=2, [QUICK; 2]).took(3..=6, [SLOW; 2]).took(7..=9, [QUICK; 2]);
        waiting.had(3..=6, 3, Cause::NodeDown).says(&[": node 3, cause node_down: ", "did not answer for 4 s of them."]);
        let outage = (1..=3).fold(Trial::with(&[1, 2]), |trial, node| trial.had(0..=9, node, Cause::NodeDown));
        outage.says(&[": nodes 1,2, cause node_down: 1000 of 1000 records were not acknowledged"]);
    }

    #[test]
    fn a_node_that_was_down_is_not_named_for_other_partitions_or_other_seconds() {
        let not_named = [": no single node, cause not_explained"];
        Trial::with(&[1, 2]).took(0..=9, [SLOW; 2]).had(0..=9, 3, Cause::NodeDown).says(&not_named);
        let later = || Trial::with(&[1, 2, 3]).took(0..=4, [QUICK; 2]).took(5..=9, [SLOW; 2]);
        later().had(0..=1, 3, Cause::NodeDown).says(&not_named);
        // Only the watcher does not reach it.
        later().had(0..=9, 3, Cause::NodeDown).says(&not_named);
    }

    #[test]
    fn a_node_outside_the_isr_is_named_if_the_partition_lacks_it() {
        Trial::with(&[1, 2]).erred("NOT_ENOUGH_REPLICAS").had(0..=9, 3, Cause::NodeDown).says(&[": node 3, cause node_down"]);
    }

    #[test]
    fn of_two_nodes_that_a_partition_lacks_the_one_that_it_did_without_is_not_named() {
        let trial = Trial::with(&[1, 2]).took(0..=4, [QUICK; 2]).erred("NOT_ENOUGH_REPLICAS");
        trial.had(0..=9, 3, Cause::NodeDown).had(5..=9, 2, Cause::NodeDown).says(&[": node 2, cause node_down"]);
    }

    #[test]
    fn a_wait_for_its_own_earlier_requests_is_no_cause() {
        let evidence = Evidence { involved: [1, 2].into(), leaders: [(1, 0.5), (2, 0.5)].into(), ..Evidence::default() };
        let plain = conclude(&RunResult::default(), &Objective::parse("p99(e2e) < 50ms").unwrap(), &Err(Unsampled::NotKept));
        let conclusion = Conclusion { cause: Some(EARLIER_REQUESTS.to_owned()), node: Some(1), ..plain };
        let said = [0, THROTTLE_MS_MIN].map(|throttle_ms| blame(&evidence, 0, throttle_ms, &conclusion)).map(|it| (it.who, it.cause));
        assert_eq!(said, [("no single node".to_owned(), NOT_EXPLAINED), ("the watcher".to_owned(), "quota")]);
    }

    #[test]
    fn the_watchers_own_troubles_are_causes_where_they_have_stopped_records() {
        let login = Cause::Own(Obstacle::Login);
        let refused = Trial::with(&[1, 2]).took(0..=9, [QUICK, None]).erred("disconnect");
        refused.had(0..=9, 2, login).says(&[": the watcher, cause login", "the error"]);
        Trial::with(&[1, 2]).took(0..=9, [QUICK, SLOW]).had(0..=9, 2, login).says(&[": node 2, cause not_explained"]);
        Trial::with(&[1, 2]).erred("TOPIC_AUTHORIZATION_FAILED").says(&[": the watcher, cause rights", "TOPIC_AUTHORIZATION_FAILED"]);
        Trial::with(&[1, 2]).took(0..=9, [None, QUICK]).erred("KAFKA_STORAGE_ERROR").says(&[": node 1, cause errors"]);
        Trial::with(&[1, 2]).took(0..=9, [None, QUICK]).erred("NOT_LEADER_OR_FOLLOWER").says(&[": node 1, cause not_explained"]);
    }
}
