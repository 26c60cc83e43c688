//! Makes a period of `watch` a run for the judge, and says in one line of the log who and what made it miss.

use coreline_text::figures::list;

use super::Settings;
use super::ledger::Period;
use crate::conclusion::{Conclusion, conclude};
use crate::interrupt::Flag;
use crate::report::utc;
use crate::result::{ConsumerDelivery, Counts, RunResult};
use crate::stages::measured::is_mixed;
use crate::stages::nodes::{Asking, Unsampled};

/// A period that waits for its explanation.
pub(super) struct Missed {
    pub(super) began_unix_ms: i64,
    pub(super) period: Period,
    pub(super) result: RunResult,
    /// `None` if the cluster had not been reached.
    pub(super) asking: Option<Asking>,
    /// The nodes of the cluster.
    pub(super) members: usize,
}

/// `refusal` has the server's words for some error. Pure.
pub(super) fn as_run(period: &Period, settings: &Settings, refusal: Option<&str>) -> RunResult {
    let mut result = RunResult { settings: settings.scenario.settings.clone(), measured: period.measured.clone(), ..RunResult::default() };
    let (Counts { scheduled, acked, received, .. }, timeout_s) = (period.measured.counts, settings.timeout_s);
    result.delivery.verified = true;
    result.delivery.consumers.push(ConsumerDelivery { lost: period.lost, expected: acked, ..ConsumerDelivery::default() });
    let reasons = &mut result.verdict.reasons;
    if acked < scheduled {
        let named =
            |(kind, count): (&&str, &u64)| format!("{} ({count} times)", refusal.filter(|words| words.starts_with(kind)).unwrap_or(kind));
        let errors: Vec<String> = period.errors.iter().map(named).collect();
        let errors = if errors.is_empty() { String::new() } else { format!("; errors: {}", errors.join(", ")) };
        reasons.push(format!("{} of {scheduled} records were not acknowledged within {timeout_s} s{errors}", scheduled - acked));
    }
    reasons.extend((received < acked).then(|| format!("{} acknowledged records were not read within {timeout_s} s", acked - received)));
    reasons.extend((period.lost > 0).then(|| format!("{} acknowledged records are lost", period.lost)));
    result
}

/// The answer and its period.
pub(super) fn head(conclusion: &Conclusion, began_unix_ms: i64, settings: &Settings) -> String {
    format!("{} in the {} s from {}", conclusion.holds.words(), settings.period_s, utc(began_unix_ms, "%T"))
}

/// The measured values, and the reasons for the answer.
pub(super) fn figures(conclusion: &Conclusion) -> String {
    let terms = conclusion.terms.iter().filter(|term| term.measured.is_some()).map(|term| format!("{} ({})", term.term, term.shown));
    terms.chain(conclusion.reasons.iter().cloned()).collect::<Vec<_>>().join("; ")
}

impl Missed {
    /// Asks the nodes, which may take some seconds.
    pub(super) fn explained(mut self, settings: &Settings, flag: &Flag) -> String {
        let mut sampled = self.asking.take().map_or(Err(Unsampled::Failed("it was not reached".to_owned())), |asking| asking.end(flag));
        if let Ok(sampled) = &mut sampled {
            sampled.is_mixed = is_mixed(&sampled.samples, Some(std::slice::from_ref(&settings.topic)), Some(super::NAME), None);
        }
        self.line(settings, conclude(&self.result, &settings.objective, &sampled))
    }

    pub(super) fn line(&self, settings: &Settings, mut conclusion: Conclusion) -> String {
        let (who, cause, first) = blame(&self.period, self.members, &mut conclusion);
        let sentences: Vec<String> = first.into_iter().chain(conclusion.time.iter().cloned()).collect();
        let line = format!(
            "{}: {who}, cause {cause}: {}. {}",
            head(&conclusion, self.began_unix_ms, settings),
            figures(&conclusion),
            sentences.join(" ")
        );
        line.trim_end().to_owned()
    }
}

/// The nodes, the cause, and a sentence on nodes that were down. Those come first: the others' requests only show the wait for them. Pure.
fn blame(period: &Period, members: usize, conclusion: &mut Conclusion) -> (String, String, Option<String>) {
    let silent: Vec<i32> = period.silent.keys().copied().collect();
    let Some(seconds) = period.silent.values().max() else {
        let failing = period.failed.iter().max_by_key(|(_, records)| **records).map(|(node, _)| *node);
        let who = conclusion
            .node
            .or(failing)
            .map_or(if members == 0 { "the cluster" } else { "no single node" }.to_owned(), |node| format!("node {node}"));
        let otherwise = match () {
            () if members == 0 => "unreachable",
            () if period.lost > 0 => "loss",
            () if !period.errors.is_empty() => "errors",
            () => "not_explained",
        };
        return (who, conclusion.cause.clone().filter(|cause| cause != "not_explained").unwrap_or(otherwise.to_owned()), None);
    };
    let has_told_why = conclusion.cause.as_deref() == Some("standstill") && conclusion.node.is_some_and(|node| silent.contains(&node));
    if !has_told_why {
        conclusion.time.clear();
    }
    let who = format!("{} {}", if silent.len() == 1 { "node" } else { "nodes" }, list(&silent));
    let sentence = format!("{} down or did not answer for {seconds} s of them.", if silent.len() == 1 { "It was" } else { "They were" });
    (who, if has_told_why { "standstill" } else { "node_down" }.to_owned(), Some(sentence))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objective::Objective;
    use crate::scenario::{Overrides, load};
    use crate::watch::ledger::Ledger;
    use crate::watch::ledger::tests::{ledger, part};

    /// The line for a period on a server that tells no stages.
    fn line(fill: impl Fn(&mut Ledger, u32)) -> String {
        let (objective, scenario) = (Objective::parse("p99(e2e) < 50ms").unwrap(), load("end-to-end", &Overrides::default()).unwrap());
        let settings =
            Settings { objective, scenario, seeds: Vec::new(), access: None, topic: String::new(), rate: 100, period_s: 10, timeout_s: 3 };
        let mut ledger = ledger();
        (0..10).for_each(|second| fill(&mut ledger, second));
        let period = ledger.settle(16).remove(0);
        let result = as_run(&period, &settings, None);
        let conclusion = conclude(&result, &settings.objective, &Err(Unsampled::NotKept));
        Missed { began_unix_ms: 0, period, result, asking: None, members: 2 }.line(&settings, conclusion)
    }

    #[test]
    fn a_slow_node_is_named_without_stages() {
        let line = line(|ledger, second| [(1, 2), (2, 300)].into_iter().for_each(|(node, ms)| ledger.add(part(second, node, 50, ms))));
        assert!(line.starts_with("missed in the 10 s from 00:00:00: node 2, cause not_explained: p99(e2e) < 50 ms (300"), "{line}");
    }

    #[test]
    fn a_node_that_was_down_is_named_although_the_records_of_another_were_slow_or_none_has_a_sample() {
        let waiting = line(|ledger, second| {
            ledger.add(part(second, 1, 100, 900));
            ledger.note_silence(2, 3..=6);
        });
        assert!(waiting.contains(": node 2, cause node_down: ") && waiting.ends_with("did not answer for 4 s of them."), "{waiting}");
        let outage = line(|ledger, second| [1, 2].into_iter().for_each(|node| ledger.note_silence(node, second..=second)));
        assert!(outage.starts_with("missed") && outage.contains("cause node_down: 1000 of 1000 records were not acknowledged"), "{outage}");
    }
}
