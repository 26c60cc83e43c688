//! Says where the time of a missed latency went: in which stage of the broker, or outside what the broker measures. Pure.

use coreline_cli::latency::{Api, BOUNDS_US, Cause, Report, Samples, analyze, show_share, show_us};
use coreline_cli::out::harmless;

use crate::objective::{Figure, Figures, Latency, show_time};
use crate::result::{Metric, RunResult};
use crate::run::UNSENT;
use crate::stages::measured::bands;
use crate::stages::nodes::{Sampled, Unsampled};

/// A time that is more than so many times another is far above it: the other accounts for less than half of it.
const FAR: f64 = 2.0;
/// The groups of the host check that bear on a process that waits or stands still.
const PROCESS: &[&str] = &["cpu", "memory"];
const OUTSIDE: &[&str] = &["cpu", "memory", "network"];

pub(super) struct Explanation {
    pub(super) sentences: Vec<String>,
    /// The groups of the host check that bear on it.
    pub(super) groups: &'static [&'static str],
}

/// One API's part of a latency.
struct Part {
    report: Report,
    /// The same figure as the client's, at most.
    ns: f64,
}

/// `figure` is a latency that the run has measured.
pub(super) fn explain(result: &RunResult, figure: Figure, sampled: &Result<Sampled, Unsampled>) -> Explanation {
    let client_ns = result.figure(figure).unwrap_or_default();
    let mut explanation = match sampled {
        Ok(sampled) => in_cluster(&sampled.samples, figure, client_ns),
        Err(Unsampled::NotKept) => unknown("This server does not tell the stages of its requests; only Coreline does.".to_owned()),
        Err(Unsampled::Failed(why)) => unknown(format!("The cluster did not tell the stages of its requests: {}.", harmless(why))),
    };
    explanation.sentences.extend(before_sending(result, figure, client_ns));
    if result.verdict.reasons.iter().any(|reason| reason.contains(UNSENT)) {
        explanation.sentences.push("The rate was not kept, so records queued up; `coreline-bench slo` finds a rate that holds.".to_owned());
    }
    explanation
}

fn unknown(sentence: String) -> Explanation {
    Explanation { sentences: vec![sentence], groups: &[] }
}

fn in_cluster(samples: &Samples, figure: Figure, client_ns: f64) -> Explanation {
    let apis: &[Api] = if figure.latency() == Some(Latency::E2e) { &Api::ALL } else { &[Api::Produce] };
    let parts: Vec<Part> = apis.iter().filter_map(|api| part(samples, *api, figure)).collect();
    let Some(largest) = parts.iter().max_by(|a, b| a.ns.total_cmp(&b.ns)) else {
        return unknown("The nodes that answered have no stages of these requests.".to_owned());
    };
    let shown: Vec<String> = parts.iter().map(|part| format!("{} for {}", show_time(part.ns), part.report.api.name())).collect();
    let mut sentences =
        vec![format!("The client's {figure} is {}; in the broker it is at most {}.", show_time(client_ns), shown.join(" and "))];
    let is_far_above = client_ns > FAR * parts.iter().map(|part| part.ns).sum::<f64>();
    let missing: Vec<String> = samples.missing.iter().map(|missing| format!("node {}", missing.node)).collect();
    if !missing.is_empty() {
        sentences.push(format!("That lacks the stages of {}, where the time may have gone too.", missing.join(", ")));
    }
    if !is_far_above {
        let groups = blame(&largest.report, figure, &mut sentences);
        return Explanation { sentences, groups };
    }
    if missing.is_empty() {
        sentences.push(
            "So most of the time was spent outside what the broker measures, and its stages do not explain it. A request may have waited \
             in the client, on the network, or in the socket of a broker that was busy or stood still."
                .to_owned(),
        );
    }
    let slowest_us = parts.iter().flat_map(|part| &part.report.slowest).map(|row| row.request.total_us).max();
    if let Some(us) = slowest_us.filter(|us| FAR * *us as f64 * 1e3 >= client_ns) {
        sentences.push(format!(
            "The slowest request in the broker took {}. It counts once there, but the client counts every record that waited behind it; \
             `coreline cluster latency` lists such requests.",
            show_us(us)
        ));
    }
    Explanation { sentences, groups: OUTSIDE }
}

/// `None` without requests.
fn part(samples: &Samples, api: Api, figure: Figure) -> Option<Part> {
    let report = analyze(samples, api);
    let us = match figure {
        Figure::Quantile(_, quantile) => {
            let rank = (report.requests as f64 * quantile).ceil().max(1.0);
            let mut seen = 0.0;
            let band = bands(samples, api).iter().position(|band| {
                seen += band.requests;
                seen >= rank
            })?;
            BOUNDS_US[band.min(BOUNDS_US.len() - 1)]
        }
        Figure::Mean(_) => report.stacks.first()?.mean_us,
        _ => report.percentiles.max_us?,
    };
    Some(Part { report, ns: us as f64 * 1e3 })
}

/// Names the stage of the requests that make the figure, and returns the groups of the host check that bear on it.
fn blame(report: &Report, figure: Figure, sentences: &mut Vec<String>) -> &'static [&'static str] {
    let api = report.api.name();
    // The broker's verdict is about the slowest 1 %, which may have another cause than the median or the very slowest.
    let other = match figure {
        Figure::Quantile(_, quantile) if quantile >= 0.999 => report.stacks.get(2).map(|stack| ("the slowest 0.1 %", &stack.stages)),
        Figure::Quantile(_, quantile) if quantile >= 0.95 => None,
        Figure::Max(_) => report.slowest.first().map(|row| ("the slowest request", &row.stages)),
        _ => report.stacks.first().map(|stack| ("all requests", &stack.stages)),
    };
    let other = other.and_then(|(who, stages)| Some((who, stages.first()?)));
    let Some(verdict) = &report.verdict else { return &[] };
    let mut cause = verdict.cause;
    if let Some((who, stage)) = other {
        let name = harmless(&stage.stage);
        sentences.push(format!("{api}: {who} spent {} waiting for {} ({name}).", show_share(stage.share), stage.cause.words()));
        cause = stage.cause;
    }
    if cause == verdict.cause || cause == Cause::EarlierRequests {
        sentences.push(format!("{api}: {}", harmless(&verdict.sentence)));
        sentences.push(format!("Next: {}.", verdict.next));
        cause = verdict.cause;
    }
    match cause {
        Cause::SlowDisk => &["disk"],
        Cause::SlowFollower | Cause::Coordinator => &["cpu", "disk", "network"],
        Cause::BusyShard => PROCESS,
        Cause::SlowReader | Cause::SlowSender => &["network"],
        Cause::Quota | Cause::EarlierRequests | Cause::Other => &[],
    }
}

/// What the client knows by itself, with any server: whether the records waited before they were sent.
fn before_sending(result: &RunResult, figure: Figure, client_ns: f64) -> Option<String> {
    let from_sending = result.latency(match figure.latency()? {
        Latency::Produce => Metric::ProduceService,
        Latency::E2e => Metric::E2eService,
        Latency::Service => return None,
    })?;
    let sent_ns = match figure {
        Figure::Quantile(_, quantile) => from_sending.quantile(quantile)? as f64,
        Figure::Mean(_) => from_sending.mean()?,
        _ => from_sending.max()? as f64,
    };
    (client_ns > FAR * sent_ns).then(|| {
        format!(
            "Counted from sending, it is only {}: the records waited in the client, for producers.linger_ms, for a CPU, or for the \
             answers to earlier requests (producers.in_flight).",
            show_time(sent_ns)
        )
    })
}

#[cfg(test)]
mod tests {
    use coreline_cli::latency::Missing;
    use coreline_cli::latency::samples::Band;

    use super::*;
    use crate::conclusion::decide::tests::{histogram, run};
    use crate::stages::measured::tests::{band, node};

    const P99: Figure = Figure::Quantile(Latency::E2e, 0.99);

    fn cluster(of_second_node: Vec<Band>) -> Sampled {
        let nodes = vec![node(1, vec![band(100, "send", 50)]), node(2, of_second_node)];
        Sampled { samples: Samples { nodes, missing: Vec::new() }, ..Sampled::default() }
    }

    fn said(client_us: u64, figure: Figure, sampled: Sampled) -> String {
        explain(&run(&[(10_000, client_us)], &[(10_000, 20)]), figure, &Ok(sampled)).sentences.join(" ")
    }

    #[test]
    fn a_stage_is_blamed_only_if_the_broker_saw_the_time() {
        let slow_disk = || cluster(vec![band(9_000, "send", 100), band(1_000, "flush", 4_500)]);
        let seen = said(6_000, P99, slow_disk());
        assert!(seen.contains("the disk (flush), mostly on node 2") && !seen.contains("outside"), "{seen}");
        let frozen = said(455_000, P99, slow_disk());
        assert!(frozen.contains("outside what the broker measures") && !frozen.contains("disk") && !frozen.contains("flush"), "{frozen}");
    }

    #[test]
    fn time_is_not_called_outside_while_a_node_is_missing() {
        let mut sampled = cluster(vec![band(9_000, "send", 100)]);
        sampled.samples.missing.push(Missing { node: 3, why: "timed out".into() });
        let text = said(455_000, P99, sampled);
        assert!(text.contains("lacks the stages of node 3") && !text.contains("outside"), "{text}");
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
