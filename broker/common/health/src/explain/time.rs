//! Why the requests of some time were slow: those of one client or topic, or all. Pure.

use std::cmp::Reverse;

use coreline_text::dates::show_time;
use coreline_text::figures::count;

use super::blame::{self, Blame, NOTABLE_US};
use super::coverage::Coverage;
use super::log::{Entry, Kind, Question};
use super::{Explanation, Logs, Outcome, us_between};
use crate::latency::show_us;

/// The causes that get a sentence.
const CAUSES_MAX: usize = 3;

/// Explains what the nodes have answered to a question without an offset. `late_us` is the delay, if the user names it.
pub fn of_time(question: &Question, late_us: Option<u64>, logs: &Logs) -> Explanation {
    let Question { from_ms, until_ms, scope, partition, .. } = question;
    let place = scope.topic.as_ref().map(|topic| partition.map_or_else(|| topic.clone(), |partition| format!("{topic}:{partition}")));
    let mut which = String::new();
    which.extend(scope.client.as_ref().map(|client| format!(" of client '{client}'")));
    which.extend(place.map(|place| format!(" for {place}")));
    which += &format!(" from {} to {}", show_time(*from_ms), show_time(*until_ms));

    let is_asked = |entry: &Entry| {
        scope.has_client(entry.slowest.client.as_deref())
            && scope.topic.as_ref().is_none_or(|topic| entry.spans(topic, *partition).next().is_some())
    };
    // A quota is meant to delay its client, so it is a cause only for that one.
    let counts = |entry: &Entry| entry.kind == Kind::Slow || entry.kind == Kind::Throttled && scope.client.is_some();
    let mut slow: Vec<_> = logs.entries().filter(|(_, entry)| counts(entry) && is_asked(entry)).collect();
    slow.sort_by_key(|(_, entry)| Reverse(entry.slowest.total_us));
    let mut blames: Vec<Blame> = Vec::new();
    for (node, entry) in &slow {
        let request = &entry.slowest;
        let place = request.topic.as_ref().zip(request.partition).map(|(topic, partition)| format!(" for {topic}:{partition}"));
        let blame = Blame::of_entry(logs, *node, entry, &format!("A {} request{}", request.api.name(), place.unwrap_or_default()));
        if blames.len() < CAUSES_MAX && blames.iter().all(|other| (other.cause, other.node) != (blame.cause, blame.node)) {
            blames.push(blame);
        }
    }
    let requests = blames.iter().filter_map(|blame| blame.request.clone()).collect();
    let details = blames.iter().map(|blame| blame.words.clone());
    let coverage = Coverage::of(logs, (*from_ms, *until_ms), late_us, None);
    let is_enough = |us: u64| late_us.is_none_or(|late_us| us >= late_us / 2);
    if let Some(first) = blames.first().filter(|first| is_enough(first.us)) {
        let all = slow.iter().map(|(_, entry)| u64::from(entry.requests)).chain(logs.nodes.iter().map(|log| log.left_out));
        let all = count(all.fold(0, u64::saturating_add) as usize, "delayed request");
        let verdict = format!("The logs have {all}{which}. The slowest waited {} for {}.", show_us(first.us), first.culprit());
        return Explanation::blaming(first, [verdict].into_iter().chain(details).chain(coverage.doubts).collect(), requests);
    }
    let stood = blame::standstills(logs).filter(|(_, stood)| blame::is_of_process(stood));
    let stood = stood.map(|(node, stood)| Blame::of_standstill(node, stood, us_between(stood.from_ms, stood.until_ms)));
    let stood = stood.filter(|blame| blame.us >= NOTABLE_US && is_enough(blame.us)).max_by_key(|blame| blame.us);
    let mut doubts =
        Vec::from_iter(stood.map(|blame| blame.words + " A client that waited for a connection or for metadata sent no request."));
    let refused = logs.entries().find(|(_, entry)| entry.error.is_some() && is_asked(entry));
    doubts.extend(refused.map(|(node, entry)| blame::refusal(node, entry)));
    let unnamed = logs.entries().find(|(_, entry)| counts(entry) && !is_asked(entry));
    doubts.extend(unnamed.map(|(node, _)| format!("Node {node} had so many slow requests that it logged some without all their names.")));
    let throttled = logs.entries().find(|(_, entry)| entry.kind == Kind::Throttled && !counts(entry));
    let throttled = throttled.map(|(node, entry)| Blame::of_entry(logs, node, entry, "A request").words);
    doubts.extend(coverage.doubts);
    if !doubts.is_empty() {
        let verdict = format!("Whether a request{which} was slow is not known.");
        let sentences = [verdict].into_iter().chain(doubts).chain(details).chain(throttled).collect();
        return Explanation::without_cause(Outcome::NotKnown, sentences, requests);
    }
    let limit = show_us(blames.first().map_or(coverage.threshold_us, |first| first.us));
    let unless = if throttled.is_some() { ", unless a quota intended it" } else { "" };
    let verdict = format!("No request{which} was slow: none took more than {limit}. Any longer delay went outside the broker{unless}.");
    Explanation::without_cause(Outcome::Outside, [verdict].into_iter().chain(details).chain(throttled).collect(), requests)
}
