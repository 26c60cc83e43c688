//! Says where the time of a missed latency went: into a standstill, a stage of the broker, or outside it. Pure.
//!
//! A cause needs evidence. Time that neither the nodes nor the client show is not explained.

use coreline_health::latency::samples::StandstillCause;
use coreline_health::latency::{Api, BOUNDS_US, Cause, Report, Samples, StandstillRow, Verdict, analyze, older_nodes, show_share};
use coreline_text::visible::harmless;

use super::nodes::{self, Slow, named};
use super::{asked, behind};
use crate::objective::{Figure, Figures, Latency, show_time};
use crate::result::validity::UNSENT;
use crate::result::{Metric, RunResult};
use crate::stages::measured::bands;
use crate::stages::sampled::{Sampled, Unsampled};

/// A time that is more than so many times another is far above it: the other accounts for less than half of it.
const FAR: f64 = 2.0;
/// Times that differ by at most this factor are near each other, and need no reason.
const NEAR: f64 = 1.5;
/// Quicker answers do not keep a client from sending.
const QUEUES_FROM_NS: f64 = 5e6;
/// A node that stands still for this share of the time falls behind, however short each pause is.
const MOSTLY_STILL: f64 = 0.4;
/// A record makes a few trips between client and node: it waits for an earlier answer, is sent, waits for the next fetch and is received.
const TRIPS: f64 = 4.0;
/// A node that stands still for this share of the time delays records, however short each pause is.
const OFTEN_STILL: f64 = 0.1;
const NOT_EXPLAINED: &str = "not_explained";
/// The groups of the host check that bear on a process that waits or stands still.
const PROCESS: &[&str] = &["cpu", "memory"];
const OUTSIDE: &[&str] = &["cpu", "memory", "network"];

pub(super) struct Explanation {
    pub(super) sentences: Vec<String>,
    /// The groups of the host check that bear on it.
    pub(super) groups: &'static [&'static str],
    /// As one word.
    pub(super) cause: String,
    pub(super) node: Option<i32>,
}

impl Explanation {
    fn of(cause: &str, sentence: String) -> Explanation {
        Explanation { sentences: vec![sentence], groups: &[], cause: cause.to_owned(), node: None }
    }

    /// `sentence` begins with the standstill.
    fn of_standstill(row: &StandstillRow, sentence: String, next: &str) -> Explanation {
        let cause = if row.times.cause == StandstillCause::OtherProgram { Cause::BusyShard } else { Cause::Standstill };
        let groups = if row.times.cause == StandstillCause::Stop { &[] } else { PROCESS };
        Explanation { sentences: vec![sentence, format!("Next: {next}.")], groups, cause: word(cause), node: Some(row.node) }
    }
}

fn word(cause: Cause) -> String {
    serde_json::to_value(cause).ok().and_then(|word| word.as_str().map(str::to_owned)).unwrap_or_default()
}

/// One API's part of a latency.
struct Part {
    report: Report,
    /// The same figure as the client's, at most.
    bound_ns: f64,
    /// The same, about: the mean of the band that holds it.
    ns: f64,
}

/// What the client knows by itself, with any server.
struct Client {
    figure: Figure,
    ns: f64,
    median_ns: f64,
    /// The figure, counted from when the records were sent instead of from when they were due.
    sent_ns: Option<f64>,
    linger_ns: f64,
    /// A wait that the run's settings ask for, and that is at least half of the figure.
    asked: Option<asked::Wait>,
}

/// `figure` is a latency that the run has measured.
pub(super) fn explain(result: &RunResult, figure: Figure, sampled: &Result<Sampled, Unsampled>) -> Explanation {
    let client = Client::of(result, figure);
    let slow = nodes::slow(result, figure, client.ns);
    let mut explanation = match sampled {
        Ok(sampled) => in_cluster(result, sampled, &client, slow.as_ref()),
        Err(Unsampled::NotKept) => unknown(result, &client, "This server does not tell the stages of its requests; only Coreline does."),
        Err(Unsampled::Failed(why)) => {
            unknown(result, &client, &format!("The cluster did not tell the stages of its requests: {}.", harmless(why)))
        }
    };
    if let Some(Slow { nodes, sentence }) = slow {
        explanation.node = explanation.node.or(nodes.first().copied());
        explanation.sentences.push(sentence);
    }
    if let Some((node, sentence)) = sampled.as_ref().ok().and_then(|sampled| nodes::farthest(sampled, client.ns)) {
        explanation.node = (explanation.cause == "outside").then_some(node).or(explanation.node);
        explanation.sentences.push(sentence);
    }
    if let Some(asked) = &client.asked {
        explanation.sentences.insert(0, asked.sentence.clone());
        explanation.cause = "settings".to_owned();
    }
    if let Some(sent_ns) = client.sent_ns.filter(|sent_ns| client.ns > NEAR * sent_ns) {
        explanation.sentences.push(format!(
            "Counted from sending, it is only {}: the records waited in the client, for producers.linger_ms, for a CPU, or for the \
             answers to earlier requests (producers.in_flight).",
            show_time(sent_ns)
        ));
    }
    if result.verdict.reasons.iter().any(|reason| reason.contains(UNSENT)) {
        explanation.sentences.push("The rate was not kept, so records queued up; `coreline-bench slo` finds a rate that holds.".to_owned());
    }
    explanation
}

fn unknown(result: &RunResult, client: &Client, why: &str) -> Explanation {
    let Some(mut seen) = seen_by_client(result, client) else { return Explanation::of(NOT_EXPLAINED, why.to_owned()) };
    seen.sentences.push(why.to_owned());
    seen
}

/// The causes that the client sees by itself, with any server.
fn seen_by_client(result: &RunResult, client: &Client) -> Option<Explanation> {
    let throttled_ns = result.measured.counts.throttle_ms as f64 * 1e6;
    if FAR * throttled_ns >= client.ns {
        let (time, id) = (show_time(throttled_ns), crate::identity::client_id());
        let sentence = format!("A quota held the run back for {time} in all, by the responses. See the quotas of its user and of {id}.");
        return Some(Explanation::of(&word(Cause::Quota), sentence));
    }
    let is_e2e = client.figure.latency() == Some(Latency::E2e);
    behind::consumers(result, true).filter(|behind| is_e2e && FAR * behind.seconds * 1e9 >= client.ns).map(|_| {
        let sentence = "The records waited for consumers that fell behind. Let each fetch get more bytes, or add consumers.";
        Explanation::of("slow_consumers", sentence.to_owned())
    })
}

/// The samples that bear on the figure: the requests to the slow nodes, and the standstills of any node that are long or frequent enough.
fn bearing(all: &Samples, result: &RunResult, client: &Client, slow: Option<&Slow>) -> Samples {
    let mut samples = all.clone();
    for node in &mut samples.nodes {
        if slow.is_some_and(|slow| !slow.nodes.contains(&node.node)) {
            node.shards.iter_mut().for_each(|shard| shard.bands.clear());
            node.slowest.clear();
            node.intervals.clear();
        }
        if let Some(standstills) = &mut node.standstills {
            let often_us = OFTEN_STILL * result.measured.seconds * 1e6;
            standstills.retain(|one| FAR * FAR * one.longest_us as f64 * 1e3 >= client.ns || one.total_us as f64 >= often_us);
        }
    }
    samples
}

/// The cause comes first, then the two figures, then why they differ.
fn in_cluster(result: &RunResult, sampled: &Sampled, client: &Client, slow: Option<&Slow>) -> Explanation {
    let samples = &bearing(&sampled.samples, result, client, slow);
    let apis: &[Api] = if client.figure.latency() == Some(Latency::E2e) { &Api::ALL } else { &[Api::Produce] };
    let mut parts: Vec<Part> = apis.iter().filter_map(|api| part(samples, *api, client.figure)).collect();
    // Only the readers of another stream can have waited for a transaction.
    let is_foreign = |verdict: &Verdict| verdict.cause == Cause::OpenTransaction && asked::has_no_transactions(result);
    parts.retain(|part| part.report.api == Api::Produce || !part.report.verdict.as_ref().is_some_and(is_foreign));
    let missing: Vec<i32> = samples.missing.iter().map(|missing| missing.node).collect();
    if parts.is_empty() {
        let lacking = if missing.is_empty() { String::new() } else { format!(" Those of {} are missing.", named(&missing)) };
        return unknown(result, client, &format!("The time is not explained: the nodes that answered have no stages of it.{lacking}"));
    }
    let shown: Vec<String> = parts.iter().map(|part| format!("{} for {}", show_time(part.ns), part.report.api.name())).collect();
    parts.sort_by(|a, b| b.ns.total_cmp(&a.ns));
    let gap = nodes::gap(result, sampled, samples, client.figure);
    let is_enough = |gap_ns: f64| TRIPS * gap_ns >= client.sent_ns.unwrap_or(client.ns).max(client.ns / TRIPS);
    // A few slow requests do not outweigh a delay that every request has.
    let is_far = is_enough(gap.usual_ns) && (sampled.is_mixed || gap.usual_ns.max(FAR * gap.round_trip_ns) >= parts[0].ns);
    let inside = match (is_far, sampled.is_mixed) {
        (true, _) => None,
        (false, true) => felt_standstill(&parts, client),
        (false, false) => name_cause(&parts, client),
    };
    let is_inside = inside.is_some();
    let mut explanation = match inside.or_else(|| seen_by_client(result, client)) {
        Some(found) => found,
        None if client.asked.is_some() => Explanation { sentences: Vec::new(), ..Explanation::of(NOT_EXPLAINED, String::new()) },
        None if is_far || is_enough(gap.at_figure_ns) => {
            // Of several slow nodes, the slowest may have another cause.
            let node = gap.widest.filter(|_| is_far && slow.is_some());
            Explanation { node, ..outside(samples, slow, gap.usual_ns.max(gap.at_figure_ns)) }
        }
        None => Explanation::of(NOT_EXPLAINED, not_explained(sampled.is_mixed).to_owned()),
    };
    // With two causes, the verdict and its node may be those of the other.
    explanation.node = explanation.node.or_else(|| nodes::most_waited_for(samples, |cause| is_inside && word(cause) == explanation.cause));
    let lone_accuser = || nodes::lone_accuser(result, sampled, explanation.node?, slow);
    let cut_off = slow.and_then(|slow| slow.cut_off(result)).or_else(lone_accuser);
    // That a leader is cut off is only inferred, so a follower's own standstill counts for more.
    let has_stood_still = explanation.node.is_some_and(|follower| FAR * nodes::longest_standstill_ns(samples, follower) >= parts[0].ns);
    if let Some(leader) = cut_off.filter(|_| explanation.cause == word(Cause::SlowFollower) && !has_stood_still) {
        explanation.node = Some(leader);
        let sentence = format!("The other leaders have the same followers and do not wait: check the network of node {leader} first.");
        explanation.sentences.push(sentence);
    }
    let sentences = &mut explanation.sentences;
    sentences.push(format!(
        "The client's {} is {}; in the broker it is about {}.",
        client.figure,
        show_time(client.ns),
        shown.join(" and ")
    ));
    if !missing.is_empty() {
        sentences.push(format!("That lacks the stages of {}, where the time may have gone too.", named(&missing)));
    }
    sentences.extend(difference(&parts, client).filter(|_| is_inside && client.asked.is_none()));
    sentences.extend(older_nodes(&samples.nodes));
    explanation
}

fn not_explained(is_mixed: bool) -> &'static str {
    if is_mixed {
        return "The time is not explained: the nodes could not count the run's requests apart from those of other clients.";
    }
    "The time is not explained: neither the stages of the run's requests nor its round trips to the nodes show it."
}

fn outside(samples: &Samples, slow: Option<&Slow>, gap_ns: f64) -> Explanation {
    let to = slow.map_or(String::new(), |slow| format!(" to {}", named(&slow.nodes)));
    let place = match older_nodes(&samples.nodes) {
        Some(_) => {
            format!("outside what the broker measures: in the client, on the network{to}, or in the socket of a broker that stood still")
        }
        None => format!("outside the broker: on the network{to} or in the client"),
    };
    let sentence =
        format!("Most of the time was spent {place}. The client waited {} longer for answers than the node took.", show_time(gap_ns));
    Explanation { groups: OUTSIDE, ..Explanation::of("outside", sentence) }
}

/// What in the broker made the figure; `None` if nothing did.
fn name_cause(largest_first: &[Part], client: &Client) -> Option<Explanation> {
    let bound_ns: f64 = largest_first.iter().map(|part| part.bound_ns).sum();
    let is_seen = client.ns <= FAR * bound_ns;
    // Where the requests show the time, only their own verdict can name a standstill.
    for Part { report, .. } in largest_first.iter().take(if is_seen { 1 } else { usize::MAX }) {
        let Some(verdict) = &report.verdict else { continue };
        if let Some(row) = verdict.standstill.as_ref().filter(|row| client.has_felt(row, verdict.follower.is_some())) {
            return Some(Explanation::of_standstill(row, harmless(&verdict.sentence), &verdict.next));
        }
    }
    let largest = largest_first.first()?;
    if is_seen {
        return blame(&largest.report, client.figure);
    }
    if let Some(standstill) = felt_standstill(largest_first, client) {
        return Some(standstill);
    }
    if let Some(part) = largest_first.iter().find(|part| holds_records_back(part, client)) {
        // Its few slow requests are in the slowest 1 %, which the verdict is about.
        return blame(&part.report, Figure::Quantile(Latency::Produce, 0.99));
    }
    // Records queue up in a client that waits for slow answers.
    let is_seen_once_sent = client.sent_ns.is_some_and(|sent_ns| sent_ns <= FAR * bound_ns) && FAR * client.linger_ns < client.ns;
    blame(&largest.report, client.figure).filter(|_| is_seen_once_sent && largest.ns >= QUEUES_FROM_NS)
}

fn felt_standstill(parts: &[Part], client: &Client) -> Option<Explanation> {
    let row = parts.iter().flat_map(|part| &part.report.standstills).find(|row| client.has_felt(row, false))?;
    Some(Explanation::of_standstill(row, row.sentence.clone(), &row.next))
}

/// Whether few slow requests, a quota or a slow reader kept records waiting where no request counts them.
fn holds_records_back(part: &Part, client: &Client) -> bool {
    let is_long = |us: u64| FAR * us as f64 * 1e3 >= client.ns;
    let is_by_few = client.is_of_few() && part.report.slowest.first().is_some_and(|row| is_long(row.request.total_us));
    let is_rationed =
        |verdict: &Verdict| matches!(verdict.cause, Cause::Quota | Cause::SlowReader) && verdict.mean_us as f64 * 1e3 >= QUEUES_FROM_NS;
    is_by_few || part.report.verdict.as_ref().is_some_and(is_rationed)
}

/// Why the figures of client and broker are not near each other, although the cause is in the broker.
fn difference(largest_first: &[Part], client: &Client) -> Option<String> {
    if NEAR * client.ns < largest_first.first()?.ns {
        return Some("The broker's figure is higher, because it counts requests, and the client counts its records.".to_owned());
    }
    if client.ns <= NEAR * largest_first.iter().map(|part| part.ns).sum::<f64>() {
        return None;
    }
    let reports = || largest_first.iter().map(|part| &part.report);
    if reports().filter_map(|report| report.verdict.as_ref()).any(|verdict| matches!(verdict.cause, Cause::Quota | Cause::SlowReader)) {
        return Some("A client that gets less than it needs falls behind. Its records then wait where no request counts them.".to_owned());
    }
    let held_back = reports().filter_map(|report| report.held_back.as_ref()).max_by_key(|held| held.longest_us);
    let sentence = match held_back.filter(|held| FAR * held.longest_us as f64 * 1e3 >= client.ns) {
        Some(held) => held.sentence.clone(),
        None if client.is_of_few() => "A slow request counts once in the broker, but the client counts every record behind it.".to_owned(),
        None => "The rest is not explained.".to_owned(),
    };
    Some(sentence)
}

impl Client {
    fn of(result: &RunResult, figure: Figure) -> Client {
        let ns = result.figure(figure).unwrap_or_default();
        let median_ns = figure.latency().and_then(|latency| result.figure(Figure::Quantile(latency, 0.5)).ok()).unwrap_or(ns);
        let linger_ms = result.settings.get("producers.linger_ms").and_then(|ms| ms.parse().ok()).unwrap_or(0.0);
        let sent_ns = from_sending(result, figure);
        let asked = figure.latency().and_then(|latency| asked::longest(result, latency, ns - sent_ns.unwrap_or(0.0)));
        // A record waits for anything between nothing and the whole of such a time.
        let reached = match figure {
            Figure::Quantile(_, quantile) => quantile,
            Figure::Mean(_) => 0.5,
            _ => 1.0,
        };
        let asked = asked.filter(|wait| FAR * reached * wait.ns >= ns);
        Client { figure, ns, median_ns, sent_ns, linger_ns: linger_ms * 1e6, asked }
    }

    /// Whether most records were far quicker, so that passing events can have made the figure.
    fn is_of_few(&self) -> bool {
        self.ns > FAR * self.median_ns
    }

    /// Whether these standstills were long and frequent enough to make the figure. A follower has no requests to measure their share by.
    fn has_felt(&self, row: &StandstillRow, is_of_follower: bool) -> bool {
        let left_out = if let Figure::Quantile(_, quantile) = self.figure { 1.0 - quantile } else { 0.0 };
        let is_long = FAR * row.times.longest_us as f64 * 1e3 >= self.ns;
        let is_frequent = is_of_follower || row.share > 0.0 && FAR * row.share >= left_out;
        row.share >= MOSTLY_STILL || is_long && is_frequent && self.is_of_few()
    }
}

/// `None` without requests.
fn part(samples: &Samples, api: Api, figure: Figure) -> Option<Part> {
    let report = analyze(samples, api);
    let (bound_us, us) = match figure {
        Figure::Quantile(_, quantile) => {
            let rank = (report.requests as f64 * quantile).ceil().max(1.0);
            let mut seen = 0.0;
            let (place, band) = bands(samples, api).into_iter().enumerate().find(|(_, band)| {
                seen += band.requests;
                seen >= rank
            })?;
            (BOUNDS_US[place.min(BOUNDS_US.len() - 1)], (band.stage_s.values().sum::<f64>() / band.requests * 1e6) as u64)
        }
        Figure::Mean(_) => report.stacks.first().map(|all| (all.mean_us, all.mean_us))?,
        _ => report.percentiles.max_us.map(|us| (us, report.slowest.first().map_or(us, |row| row.request.total_us)))?,
    };
    Some(Part { report, bound_ns: bound_us as f64 * 1e3, ns: us as f64 * 1e3 })
}

/// Names the stage of the requests that make the figure.
fn blame(report: &Report, figure: Figure) -> Option<Explanation> {
    let api = report.api.name();
    // The broker's verdict is about the slowest 1 %, which may have another cause than the median or the very slowest.
    let other = match figure {
        Figure::Quantile(_, quantile) if quantile >= 0.999 => report.stacks.get(2).map(|stack| ("the slowest 0.1 %", &stack.stages)),
        Figure::Quantile(_, quantile) if quantile >= 0.95 => None,
        Figure::Max(_) => report.slowest.first().map(|row| ("the slowest request", &row.stages)),
        _ => report.stacks.first().map(|stack| ("all requests", &stack.stages)),
    };
    let other = other.and_then(|(who, stages)| Some((who, stages.first()?)));
    let verdict = report.verdict.as_ref()?;
    let (mut cause, mut node, mut sentences) = (verdict.cause, None, Vec::new());
    if let Some((who, stage)) = other {
        let name = harmless(&stage.stage);
        sentences.push(format!("{api}: {who} spent {} waiting for {} ({name}).", show_share(stage.share), stage.cause.words()));
        cause = stage.cause;
    }
    if cause == verdict.cause || cause == Cause::EarlierRequests {
        sentences.push(format!("{api}: {}", harmless(&verdict.sentence)));
        sentences.push(format!("Next: {}.", verdict.next));
        (cause, node) = (verdict.cause, verdict.follower.or(Some(verdict.node)));
    }
    // Requests also lie in the socket of a client that a quota holds back.
    if cause == Cause::Standstill && report.standstills.iter().all(|row| row.times.cause == StandstillCause::OtherProgram) {
        return None;
    }
    let groups: &[&str] = match cause {
        Cause::SlowDisk => &["disk"],
        Cause::SlowFollower | Cause::Coordinator => &["cpu", "disk", "network"],
        Cause::BusyShard | Cause::Standstill => PROCESS,
        Cause::SlowReader | Cause::SlowSender => &["network"],
        Cause::Quota | Cause::EarlierRequests | Cause::OpenTransaction | Cause::Other => &[],
    };
    Some(Explanation { sentences, groups, cause: word(cause), node })
}

fn from_sending(result: &RunResult, figure: Figure) -> Option<f64> {
    let times = result.latency(match figure.latency()? {
        Latency::Produce => Metric::ProduceService,
        Latency::E2e => Metric::E2eService,
        Latency::Service => return None,
    })?;
    match figure {
        Figure::Quantile(_, quantile) => times.quantile(quantile).map(|ns| ns as f64),
        Figure::Mean(_) => times.mean(),
        _ => times.max().map(|ns| ns as f64),
    }
}

#[cfg(test)]
mod tests;
