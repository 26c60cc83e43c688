//! Where the time of one record went. Pure.
//!
//! Its own requests are found by its offset. If they were quick, only its timestamp tells when they came, and which logs have to vouch.

use coreline_text::dates::show_time;

use super::blame::{self, Blame, NOTABLE_US};
use super::coverage::Coverage;
use super::log::{Entry, Kind, Question};
use super::{Explanation, Logs, Outcome, Part, us_between};
use crate::latency::{Api, Cause, Scope, show_us};

/// A producer that nothing holds up sends a record within this time.
const SENT_WITHIN_MS: i64 = 1_000;
/// A consumer that fetches a record later than this after it was stored was not waiting for it.
const AWAITED_WITHIN_MS: i64 = 5_000;
/// Producers give up sooner, so an older timestamp is not the time of sending.
const DELIVERY_US_MAX: u64 = 300_000_000;
/// A request that begins this soon after the timestamp may have been ahead of the record.
const AHEAD_WITHIN_MS: i64 = 100;
/// Sentences on waits beside the largest.
const OTHERS_MAX: usize = 2;
const BACKLOG: &str = "A throttled client falls further behind with each pause, so the quota may have cost this record much more.";

/// The record in question.
#[derive(Clone, Debug, Default)]
pub struct Record {
    /// Its topic.
    pub topic: String,
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// When it was sent: its timestamp, or what the user says.
    pub sent_ms: Option<i64>,
    /// Why that time is missing.
    pub why_untimed: String,
    /// The nodes that have its partition now.
    pub replicas: Vec<i32>,
    /// The present leader, if that has stored it. Then no nodes but its replicas had its requests.
    pub stored_by: Option<i32>,
    /// The consumer whose fetch counts, however late it came.
    pub client: Option<String>,
    /// How late it was, if the user says so.
    pub late_us: Option<u64>,
}

impl Record {
    /// What to ask the nodes. Their answers may show that the record came at another time, and so give another question.
    pub fn question(&self, known: &Logs) -> Question {
        let near_timestamp = self.sent_ms.map(|ms| (ms.saturating_sub(SENT_WITHIN_MS), ms.saturating_add(AWAITED_WITHIN_MS)));
        let own = known.entries().filter(|(_, entry)| entry.kind == Kind::Slow && self.is_in(entry) == Some(true));
        let own = own.min_by_key(|(_, entry)| entry.until_ms).map(|(_, entry)| (entry.from_ms, entry.until_ms));
        let (from_ms, until_ms) = match (near_timestamp, own) {
            (Some(near), Some(own)) if us_between(near.0.min(own.0), near.1.max(own.1)) <= DELIVERY_US_MAX => {
                (near.0.min(own.0), near.1.max(own.1))
            }
            (near, own) => own.or(near).unwrap_or_default(),
        };
        let scope = Scope { topic: Some(self.topic.clone()), client: None };
        Question { from_ms, until_ms, scope, partition: Some(self.partition), offset: Some(self.offset) }
    }

    /// `Some(false)` if the entry's requests may have had the record.
    fn is_in(&self, entry: &Entry) -> Option<bool> {
        let spans = entry.spans(&self.topic, Some(self.partition)).filter(|span| span.has(self.offset));
        spans.map(|span| span.is_exact).max().or((entry.has_more && self.is_near(entry)).then_some(false))
    }

    /// Whether the entry's requests were under way when the record was due.
    fn is_near(&self, entry: &Entry) -> bool {
        self.sent_ms.is_some_and(|ms| entry.from_ms <= ms.saturating_add(SENT_WITHIN_MS) && ms <= entry.until_ms)
    }
}

/// What the logs have on a record.
#[derive(Default)]
struct Findings {
    blames: Vec<Blame>,
    /// What may have delayed it, for an unknown time.
    doubts: Vec<String>,
    notes: Vec<String>,
    /// When its Produce request arrived and ended, if that was slow.
    produced_ms: Option<(i64, i64)>,
    /// When the last of its slow requests ended.
    ended_ms: Option<i64>,
}

/// Explains a record.
pub fn of_record(record: &Record, logs: &Logs) -> Explanation {
    let mut found = Findings::default();
    found.add_produce(record, logs);
    found.add_fetch(record, logs);
    if let Some(sent_ms) = record.sent_ms {
        found.add_earlier(record, logs, sent_ms);
    }
    let Findings { mut blames, mut doubts, mut notes, produced_ms, ended_ms } = found;
    // What is only likely has to be twice as long to come first.
    blames.sort_by_key(|blame| std::cmp::Reverse(if blame.is_sure { blame.us } else { blame.us / 2 }));
    blames.truncate(1 + OTHERS_MAX);
    let explained_us = blames.iter().fold(0, |sum: u64, blame| sum.saturating_add(blame.us));
    let since_sent = |ms: Option<i64>| Some(us_between(record.sent_ms?, ms?)).filter(|us| *us <= DELIVERY_US_MAX);
    if let Some(us) = since_sent(produced_ms.map(|(arrived_ms, _)| arrived_ms)).filter(|us| *us >= NOTABLE_US) {
        notes.insert(0, format!("Its timestamp is {} before its request arrived, by the producer's clock.", show_us(us)));
    }
    let is_explained = match record.late_us {
        Some(late_us) => explained_us >= late_us / 2,
        None => since_sent(ended_ms).is_none_or(|us| explained_us >= us / 4),
    };
    let requests = blames.iter().filter_map(|blame| blame.request.clone()).collect();
    let details = blames.iter().map(|blame| blame.words.clone());
    let name = format!("{}:{}@{}", record.topic, record.partition, record.offset);
    let only = record.stored_by.map(|_| &record.replicas[..]);
    let coverage = match record.sent_ms {
        Some(ms) => Coverage::of(logs, (ms, ms.saturating_add(SENT_WITHIN_MS)), record.late_us, only),
        None => Coverage { doubts: vec![format!("{} Name the time with --at.", record.why_untimed)], ..Coverage::default() },
    };
    let backlog = blames.iter().any(|blame| blame.cause == Cause::Quota).then(|| BACKLOG.to_owned());
    if let Some(first) = blames.first().filter(|_| is_explained) {
        let place = match first.part {
            Part::BeforeArrival => "before it arrived",
            Part::Produce => "in its Produce request",
            Part::Replica => "on a replica",
            Part::Fetch => "until it was fetched",
        };
        let waited = if first.is_sure { "waited" } else { "has probably waited" };
        let verdict = format!("{name} {waited} up to {} {place}, for {}.", show_us(first.us), first.culprit());
        // A log that is missing may have the record's own request.
        let gaps = backlog.into_iter().chain(coverage.doubts.into_iter().filter(|_| !first.is_sure));
        return Explanation::blaming(first, [verdict].into_iter().chain(details).chain(notes).chain(gaps).collect(), requests);
    }
    doubts.extend(backlog.into_iter().chain(coverage.doubts));
    if !doubts.is_empty() {
        let verdict = format!("Where the time of {name} went is not known: the logs have no request that explains it, but may lack one.");
        let sentences = [verdict].into_iter().chain(doubts).chain(details).chain(notes).collect();
        return Explanation::without_cause(Outcome::NotKnown, sentences, requests);
    }
    let (threshold, sent) = (show_us(coverage.threshold_us), record.sent_ms.map(show_time).unwrap_or_default());
    let verdict = match blames.is_empty() {
        true => format!(
            "No request was slow for {name} around {sent}: none took {threshold} or longer. Any longer delay went outside the broker."
        ),
        false => format!("Slow requests explain only {} for {name}. The rest of its time went outside the broker.", show_us(explained_us)),
    };
    let advice = "Check the producer's linger.ms and buffer, the network, and the consumer's lag and rebalances.".to_owned();
    let sentences = [verdict].into_iter().chain(details).chain(notes).chain(coverage.stops).chain([advice]).collect();
    Explanation::without_cause(Outcome::Outside, sentences, requests)
}

impl Findings {
    fn add_produce(&mut self, record: &Record, logs: &Logs) {
        for (node, entry) in logs.entries().filter(|(_, entry)| entry.slowest.api == Api::Produce && entry.kind != Kind::Refused) {
            let Some(is_sure) = record.is_in(entry) else { continue };
            let lead = if is_sure { "Its Produce request" } else { "A Produce request that may have had it" };
            self.add_own(Blame { is_sure, ..Blame::of_entry(logs, node, entry, lead) });
            if is_sure && entry.kind == Kind::Slow {
                let (from_ms, until_ms) = self.produced_ms.unwrap_or((entry.from_ms, entry.until_ms));
                self.produced_ms = Some((from_ms.min(entry.from_ms), until_ms.min(entry.until_ms)));
                // The end of several requests may be long after that of the record's own.
                self.ended_ms = Some(entry.from_ms.saturating_add((entry.least_us / 1_000) as i64));
            }
        }
    }

    fn add_fetch(&mut self, record: &Record, logs: &Logs) {
        let stored_ms = self.produced_ms.map(|(_, until_ms)| until_ms).or(record.sent_ms);
        let wanted = Scope { topic: None, client: record.client.clone() };
        let (mut longest, mut later): (Option<(Blame, i64)>, _) = (None, None);
        for (node, entry) in logs.entries().filter(|(_, entry)| entry.slowest.api == Api::Fetch) {
            let request = &entry.slowest;
            let Some(has_it) = record.is_in(entry).filter(|_| wanted.has_client(request.client.as_deref())) else { continue };
            if record.client.is_none() && stored_ms.is_some_and(|ms| entry.from_ms > ms.saturating_add(AWAITED_WITHIN_MS)) {
                later = later.or(has_it.then(|| Blame::of_entry(logs, node, entry, "A later fetch of it").words));
                continue;
            }
            let lead = if has_it { "Its fetch" } else { "A fetch that may have had it" };
            let mut blame = Blame::of_entry(logs, node, entry, lead);
            // A fetch has the wait of the oldest records of one partition, which may be longer than this record's.
            let is_same = request.topic.as_ref() == Some(&record.topic) && request.partition == Some(record.partition);
            blame.is_sure = has_it && (is_same || !matches!(blame.cause, Cause::SlowFollower | Cause::OpenTransaction));
            let is_clock_ahead = |ms: &i64| self.produced_ms.is_none() && *ms > entry.until_ms;
            if let Some(ms) = stored_ms.filter(|ms| entry.kind == Kind::Slow && !is_clock_ahead(ms)) {
                blame.us = blame.us.min(us_between(ms, entry.until_ms));
            }
            let is_notable = blame.us >= NOTABLE_US.min(request.total_us / 2);
            if is_notable && longest.as_ref().is_none_or(|(other, _)| (other.is_sure, other.us) < (blame.is_sure, blame.us)) {
                longest = Some((blame, entry.from_ms.saturating_add((entry.least_us / 1_000) as i64)));
            }
        }
        self.notes.extend(later);
        if let Some((blame, ended_ms)) = longest {
            // A consumer that the user names may be far behind, which is not what was asked.
            self.ended_ms = self.ended_ms.max(Some(ended_ms).filter(|_| record.client.is_none()));
            self.add_own(blame);
        }
    }

    /// What only one client waits for is no likely cause for a record that may be another's.
    fn add_own(&mut self, blame: Blame) {
        if blame.is_sure || blame::is_shared(blame.cause) { self.blames.push(blame) } else { self.doubts.push(blame.words) }
    }

    /// A producer holds records back while its earlier requests are unanswered or refused, or while it cannot reach a node.
    fn add_earlier(&mut self, record: &Record, logs: &Logs, sent_ms: i64) {
        let arrived_ms = self.produced_ms.map_or(i64::MAX, |(from_ms, _)| from_ms);
        let held_us = |from_ms: i64, until_ms: i64| us_between(from_ms.max(sent_ms), until_ms.min(arrived_ms));
        let is_ahead = |from_ms: i64| from_ms <= sent_ms.saturating_add(AHEAD_WITHIN_MS);
        let (mut held, mut doubt) = (Vec::new(), None);
        for (node, entry) in logs.entries().filter(|(_, entry)| entry.slowest.api == Api::Produce && record.is_near(entry)) {
            let spans = || entry.spans(&record.topic, Some(record.partition));
            let was_refused = spans().any(|span| span.is_refused());
            if was_refused {
                doubt = doubt.or(Some(blame::refusal(node, entry)));
            }
            let us = held_us(entry.from_ms, entry.until_ms).min(entry.slowest.total_us);
            let is_before = was_refused || is_ahead(entry.from_ms) && spans().any(|span| span.end <= record.offset);
            if entry.kind != Kind::Slow || record.is_in(entry).is_some() || !is_before || us < NOTABLE_US {
                continue;
            }
            let blame = Blame::of_entry(logs, node, entry, "An earlier request to its partition");
            // Of requests that are spread over a longer time, none need have been under way just then.
            let is_at_once = us_between(entry.from_ms, entry.until_ms) / 2 <= entry.slowest.total_us;
            if blame::is_shared(blame.cause) && is_at_once {
                held.push(Blame { us, part: Part::BeforeArrival, is_sure: false, ..blame });
            } else if blame::is_shared(blame.cause) || spans().any(|span| span.end == record.offset) {
                doubt = doubt.or(Some(blame.words));
            }
        }
        let is_unexplained = held.is_empty() && self.blames.iter().all(|blame| blame.us < NOTABLE_US);
        for (node, stood) in blame::standstills(logs).filter(|(_, stood)| is_unexplained && blame::is_of_process(stood)) {
            let us = held_us(stood.from_ms, stood.until_ms);
            if !record.replicas.contains(&node) || !is_ahead(stood.from_ms) || us < NOTABLE_US {
                continue;
            }
            let blame = Blame::of_standstill(node, stood, us);
            if record.stored_by == Some(node) || record.replicas == [node] {
                held.push(blame);
            } else {
                doubt = doubt.or(Some(blame.words + " That has held the producer up only if this node was the leader then."));
            }
        }
        self.blames.extend(held.into_iter().max_by_key(|blame| blame.us));
        self.doubts.extend(doubt);
    }
}
