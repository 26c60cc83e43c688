//! Says where the time of a missed latency went: into a standstill, a stage of the broker, or outside it. Pure.
//!
//! A cause needs evidence. Time that neither the nodes nor the client show is not explained.

use coreline_status::latency::samples::StandstillCause;
use coreline_status::latency::{Api, BOUNDS_US, Cause, Report, Samples, StandstillRow, Verdict, analyze, older_nodes, show_share};
use coreline_text::visible::harmless;

use super::nodes::{self, Slow, named};
use super::{asked, behind};
use crate::objective::{Figure, Figures, Latency, show_time};
use crate::result::{Metric, RunResult};
use crate::run::UNSENT;
use crate::stages::measured::bands;
use crate::stages::nodes::{Sampled, Unsampled};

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
        explanation.node = explanation.node.or((explanation.cause == "outside").then_some(node));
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
        let (time, id) = (show_time(throttled_ns), crate::client::client_id());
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
        None if is_far || is_enough(gap.at_figure_ns) => outside(samples, slow, gap.usual_ns.max(gap.at_figure_ns)),
        None => Explanation::of(NOT_EXPLAINED, not_explained(sampled.is_mixed).to_owned()),
    };
    if let Some(leader) = slow.and_then(|slow| slow.cut_off(result)).filter(|_| explanation.cause == word(Cause::SlowFollower)) {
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
mod tests {
    use coreline_status::latency::Missing;
    use coreline_status::latency::samples::{Band, Interval, SlowRequest, Standstill};

    use super::*;
    use crate::conclusion::decide::tests::{histogram, run};
    use crate::stages::measured::tests::{band, node};

    const P99: Figure = Figure::Quantile(Latency::E2e, 0.99);

    fn cluster(of_second_node: Vec<Band>) -> Sampled {
        let nodes = vec![node(1, vec![band(100, "send", 50)]), node(2, of_second_node)];
        Sampled { samples: Samples { nodes, missing: Vec::new() }, ..Sampled::default() }
    }

    /// All records went through node 2, and their acknowledgements took as long as their delivery.
    fn far(times: &[(u64, u64)]) -> RunResult {
        let mut result = run(times, &[(10_000, 20)]);
        result.measured.nodes = [(2, [Metric::ProduceService, Metric::E2eResponse].map(|metric| (metric, histogram(times))).into())].into();
        result
    }

    fn said(client_us: u64, figure: Figure, sampled: Sampled) -> String {
        explain(&far(&[(10_000, client_us)]), figure, &Ok(sampled)).sentences.join(" ")
    }

    #[test]
    fn a_stage_is_blamed_only_if_the_broker_saw_the_time() {
        let slow_disk = || cluster(vec![band(9_000, "send", 100), band(1_000, "flush", 4_500)]);
        let seen = explain(&far(&[(9_000, 300), (1_000, 6_000)]), P99, &Ok(slow_disk())).sentences.join(" ");
        assert!(seen.contains("the disk (flush), mostly on node 2") && !seen.contains("outside"), "{seen}");
        let frozen = said(455_000, P99, slow_disk());
        assert!(frozen.contains("outside what the broker measures") && !frozen.contains("disk") && !frozen.contains("flush"), "{frozen}");
    }

    /// Node 2 has been stopped twice for this long within 4 s, which five requests show.
    fn stopped_for(us: u64) -> Sampled {
        let mut sampled = cluster(vec![band(9_000, "flush", 900), band(5, "socket_wait", us)]);
        sampled.samples.nodes[0].standstills = Some(Vec::new());
        let node = &mut sampled.samples.nodes[1];
        node.standstills = Some(vec![Standstill { shard: 0, cause: StandstillCause::Stop, count: 2, total_us: 2 * us, longest_us: us }]);
        node.intervals.push(Interval { at_ms: 10_000, api: Api::Produce, requests: Vec::new() });
        sampled
    }

    #[test]
    fn a_standstill_is_named_first_if_it_can_have_made_the_figure() {
        let said = |times, us| explain(&far(times), P99, &Ok(stopped_for(us))).sentences;
        let frozen = said(&[(9_000, 1_000), (1_000, 455_000)], 500_000);
        assert!(
            frozen[0].starts_with("Node 2 stood still in 2 pauses") && frozen[3].starts_with("Few requests stand for many"),
            "{frozen:?}"
        );
        let too_short = said(&[(9_000, 1_000), (1_000, 455_000)], 40_000);
        let all_records_slow = said(&[(10_000, 455_000)], 300_000);
        for sentences in [too_short, all_records_slow] {
            assert!(sentences[0].starts_with("Most of the time was spent outside the broker"), "{sentences:?}");
        }
    }

    #[test]
    fn a_wait_that_the_settings_ask_for_is_named_first_and_is_not_outside() {
        let said = |settings: &[(&str, &str)]| {
            let mut result = far(&[(10_000, 455_000)]);
            result.measured.counts.acked_bytes = 1_000_000;
            let all = [("producers.count", "1"), ("consumers.a.latency", "true"), ("consumers.a.max_wait_ms", "500")];
            result.settings.extend(all.iter().chain(settings).map(|(key, value)| (key.to_string(), value.to_string())));
            explain(&result, P99, &Ok(cluster(vec![band(9_000, "send", 100)]))).sentences.join(" ")
        };
        let committed = ("consumers.a.isolation", "read_committed");
        for (settings, reason) in [
            (&[("producers.linger_ms", "450")][..], "450 ms for their batch"),
            (&[("producers.transaction_ms", "400"), committed], "400 ms for the commit"),
            (&[("producers.transaction_records", "301"), committed], "300 ms for the commit"),
            (&[("consumers.a.min_bytes", "1000000")], "500 ms until a fetch"),
        ] {
            let text = said(settings);
            assert!(text.starts_with("The run's own settings") && text.contains(reason) && !text.contains("outside"), "{text}");
        }
        for harmless in [("producers.linger_ms", "5"), ("producers.transaction_ms", "400"), ("consumers.a.min_bytes", "1000")] {
            assert!(said(&[harmless]).starts_with("Most of the time was spent outside"), "{harmless:?}");
        }
    }

    #[test]
    fn time_is_not_called_outside_while_a_node_is_missing() {
        let mut sampled = cluster(vec![band(9_000, "send", 100)]);
        sampled.samples.missing.push(Missing { node: 3, why: "timed out".into() });
        let text = explain(&run(&[(10_000, 455_000)], &[(10_000, 20)]), P99, &Ok(sampled)).sentences.join(" ");
        assert!(text.contains("lacks the stages of node 3") && !text.contains("outside"), "{text}");
    }

    fn named_first(result: &RunResult, sampled: Result<Sampled, Unsampled>) -> (String, Option<i32>) {
        let explanation = explain(result, P99, &sampled);
        (explanation.cause, explanation.node)
    }

    #[test]
    fn slow_delivery_with_quick_acknowledgements_is_not_outside() {
        let mut result = far(&[(9_000, 1_000), (1_000, 969_000)]);
        result.measured.nodes.get_mut(&2).unwrap().insert(Metric::ProduceService, histogram(&[(10_000, 3_000)]));
        let quick = || cluster(vec![band(9_000, "send", 100)]);
        assert_eq!(named_first(&result, Ok(quick())), (NOT_EXPLAINED.into(), None));

        // One fetch has waited for the follower on node 1, which stood still.
        let mut sampled = quick();
        let [follower, leader] = &mut sampled.samples.nodes[..] else { panic!("two nodes") };
        let stop = Standstill { shard: 0, cause: StandstillCause::Stop, count: 1, total_us: 1_000_000, longest_us: 1_000_000 };
        (follower.standstills, leader.standstills) = (Some(vec![stop]), Some(Vec::new()));
        let waited = Band { api: Api::Fetch, ..band(1, "replica_wait", 990_000) };
        leader.slowest.push(SlowRequest {
            api: Api::Fetch,
            at_ms: 11_000,
            shard: 0,
            total_us: 990_000,
            stage_us: waited.stage_us.clone(),
            topic: None,
            partition: None,
            follower: Some(1),
            client: None,
            user: None,
            address: None,
        });
        leader.shards[0].bands.extend([Band { api: Api::Fetch, ..band(9_000, "send", 100) }, waited]);
        assert_eq!(named_first(&result, Ok(sampled)), ("standstill".into(), Some(1)));
    }

    #[test]
    fn a_far_node_is_named_beside_a_larger_cause_if_its_distance_counts() {
        let said = |far_ms| {
            let mut sampled = cluster(vec![band(10_000, "flush", 900_000)]);
            sampled.round_trips = [(1, far_ms), (2, 1)].map(|(node, ms)| (node, std::time::Duration::from_millis(ms))).into();
            said(1_000_000, P99, sampled)
        };
        assert!(said(300).contains("(flush)") && said(300).contains("A round trip to node 1 takes 300 ms"), "{}", said(300));
        assert!(!said(10).contains("round trip"));
    }

    #[test]
    fn the_only_leader_that_waits_for_followers_is_named_if_the_others_have_the_same_ones() {
        let named = |replicas: &str| {
            let mut result = far(&[(10_000, 455_000)]);
            result.measured.nodes.insert(1, [(Metric::E2eResponse, histogram(&[(10_000, 2_000)]))].into());
            (result.target.brokers, result.target.promise) = (3, [("replicas".to_owned(), replicas.to_owned())].into());
            explain(&result, P99, &Ok(cluster(vec![band(10_000, "replica_wait", 450_000)]))).sentences.join(" ")
        };
        assert!(named("3").contains("the network of node 2 first") && !named("2").contains("The other leaders"), "{}", named("3"));
    }

    #[test]
    fn records_that_queue_behind_slow_requests_are_not_outside_if_the_node_is_near() {
        let cause = |round_trip_ms| {
            let mut sampled = cluster(vec![band(5_000, "flush", 700_000), band(100, "flush", 3_600_000)]);
            sampled.round_trips.insert(2, std::time::Duration::from_millis(round_trip_ms));
            named_first(&far(&[(8_000, 2_600_000), (2_000, 3_900_000)]), Ok(sampled)).0
        };
        assert_eq!([cause(10), cause(1_900)], ["slow_disk", "outside"]);
    }

    #[test]
    fn a_wait_in_the_socket_is_no_standstill_unless_the_node_has_noticed_one() {
        let sampled = cluster(vec![band(10_000, "socket_wait", 450_000)]);
        assert_eq!(named_first(&far(&[(10_000, 455_000)]), Ok(sampled)).0, NOT_EXPLAINED);
    }

    #[test]
    fn one_far_node_is_named_whatever_the_others_or_a_few_of_its_own_requests_wait_for() {
        let mut result = far(&[(3_000, 300_000)]);
        let near = [Metric::ProduceService, Metric::E2eResponse].map(|metric| (metric, histogram(&[(6_900, 900), (100, 140_000)])));
        result.measured.nodes.insert(1, near.into());
        let mut sampled = cluster(vec![band(95, "send", 100), band(5, "shard_wait", 160_000)]);
        sampled.samples.nodes[0].shards[0].bands.push(band(100, "flush", 140_000));
        assert_eq!(named_first(&result, Ok(sampled)), ("outside".into(), Some(2)));
        assert_eq!(named_first(&result, Err(Unsampled::NotKept)), (NOT_EXPLAINED.into(), Some(2)));
    }

    #[test]
    fn stages_with_the_requests_of_others_prove_nothing_but_a_round_trip_and_a_throttle_time_do() {
        let mut result = run(&[(10_000, 300_000)], &[(10_000, 20)]);
        let mixed = || Sampled { is_mixed: true, ..cluster(vec![band(900, "send", 100), band(100, "throttle", 900_000)]) };
        assert_eq!(named_first(&result, Ok(mixed())).0, NOT_EXPLAINED);
        let round_trips = [(2, std::time::Duration::from_millis(150))].into();
        assert_eq!(named_first(&result, Ok(Sampled { round_trips, ..mixed() })).0, "outside");
        result.measured.counts.throttle_ms = 4_000;
        assert_eq!([Ok(mixed()), Err(Unsampled::NotKept)].map(|sampled| named_first(&result, sampled).0), ["quota", "quota"]);
    }

    #[test]
    fn a_missed_median_is_not_blamed_on_the_cause_of_the_tail() {
        let sampled = cluster(vec![band(9_800, "replica_wait", 9_000), band(200, "flush", 40_000)]);
        let text = said(10_000, Figure::Quantile(Latency::E2e, 0.5), sampled);
        assert!(text.contains("replica_wait") && !text.contains("flush"), "{text}");
    }

    #[test]
    fn without_stages_the_client_still_says_what_it_knows() {
        let mut result = run(&[(10_000, 21_000)], &[(10_000, 20)]);
        result.measured.latency.insert(Metric::E2eService, histogram(&[(10_000, 1_000)]));
        let text = explain(&result, P99, &Err(Unsampled::NotKept)).sentences.join(" ");
        assert!(text.contains("only Coreline does") && text.contains("producers.linger_ms"), "{text}");
    }
}
