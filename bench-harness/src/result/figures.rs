//! The figures of a run by name, for objectives and comparisons.

use crate::cost::ServerCost;
use crate::objective::{Count, Figure, Figures, Latency};
use crate::result::{Metric, NEIGHBOUR_MB_PER_S, NEIGHBOUR_RECORDS_PER_S, RunResult, Window};
use crate::stats::Better;
use crate::stats::latency::Latency as Histogram;

/// One comparable figure.
#[derive(Clone, Debug, PartialEq)]
pub struct Named {
    /// Name, such as `produce p99`.
    pub name: String,
    /// Unit.
    pub unit: &'static str,
    /// Value in the unit.
    pub value: f64,
    /// Whether lower or higher values are better.
    pub better: Better,
}

impl Named {
    /// Name and unit.
    pub(crate) fn label(&self) -> String {
        format!("{} {}", self.name, self.unit).trim_end().to_owned()
    }
}

/// The rate of a bulk load as a share of `--disk-rate`.
pub(crate) const SHARE_OF_CAP: &str = "share_of_cap";

/// The metric of an objective's latency.
pub fn metric(latency: Latency) -> Metric {
    match latency {
        Latency::Produce => Metric::ProduceResponse,
        Latency::Service => Metric::ProduceService,
        Latency::E2e => Metric::E2eResponse,
    }
}

impl Figures for RunResult {
    fn figure_of(&self, stream: &str, figure: Figure) -> Result<f64, String> {
        self.streams.get(stream).ok_or_else(|| format!("the run has nothing of the stream {stream}"))?.figure(figure)
    }

    fn figure(&self, figure: Figure) -> Result<f64, String> {
        let histogram = |latency| match self.latency(metric(latency)).filter(|h| h.count() > 0) {
            Some(histogram) => Ok(histogram),
            None => Err(format!("no {latency} latency in this run")),
        };
        let verified =
            || if self.delivery.verified { Ok(()) } else { Err("delivery was not checked because there are no consumers".to_string()) };
        let delivered = |of: fn(&crate::result::ConsumerDelivery) -> u64| self.delivery.consumers.iter().map(of).sum::<u64>() as f64;
        let counts = &self.measured.counts;
        match figure {
            Figure::Quantile(latency, q) => {
                let histogram: &Histogram = histogram(latency)?;
                let needed = (crate::stats::latency::SAMPLES_BEYOND / (1.0 - q) - 1e-6).round();
                let value = histogram.quantile(q).map(|ns| ns as f64);
                value.ok_or_else(|| {
                    format!("only {} samples, this quantile needs {needed:.0}: use a longer run or a higher rate", histogram.count())
                })
            }
            Figure::Mean(latency) => histogram(latency)?.mean().ok_or_else(|| "no samples".to_string()),
            Figure::Max(latency) => histogram(latency)?.max().map(|ns| ns as f64).ok_or_else(|| "no samples".to_string()),
            Figure::Errors => Ok(self.error_count() as f64),
            Figure::Loss => verified().map(|()| delivered(|c| c.lost)),
            Figure::Duplicates => verified().map(|()| delivered(|c| c.duplicates)),
            Figure::Reordered => verified().map(|()| delivered(|c| c.reordered)),
            Figure::RecordsPerSecond => Ok(self.acked_per_s()),
            Figure::BytesPerSecond => Ok(self.acked_bytes_per_s()),
            Figure::Share(count) => {
                let all = match count {
                    Count::Errors => (counts.produce_requests + counts.fetch_responses) as f64,
                    _ => delivered(|c| c.expected),
                };
                // An attempt to connect may fail too, and is no request.
                self.figure(count.figure()).map(|some| some / all.max(some).max(1.0))
            }
            Figure::Delivered if counts.scheduled == 0 => Err("nothing was scheduled".into()),
            Figure::Delivered => Ok(counts.acked as f64 / counts.scheduled as f64),
        }
    }
}

/// The cost for the server, if measured.
pub(crate) fn server_cost(run: &RunResult) -> Option<ServerCost> {
    serde_json::from_value(run.server_cost.clone()?).ok()
}

/// Smallest share of a schedule that counts as kept.
const KEPT_UP: f64 = 0.995;

/// The rate of a run's schedule; `None` for a closed loop.
fn asked_for(run: &RunResult) -> Option<f64> {
    run.settings.get("load.rate")?.parse().ok()
}

/// The MB/s asked of a neighbour if it kept them, so that no target wins by a few records.
fn kept_by_neighbour(run: &RunResult) -> Option<f64> {
    let setting = |key: &str| run.settings.get(key)?.parse::<f64>().ok();
    let asked = setting("neighbour.rate")? * setting("neighbour.value_bytes")? / 1e6;
    (*run.figures.get(NEIGHBOUR_MB_PER_S)? >= KEPT_UP * asked).then_some(asked)
}

/// Fewest records that must be due in a window before it counts as stalled: a single one may be acknowledged in the next window.
const DUE_MIN: u64 = 10;

/// Seconds of the measured phase in which records were due and none was acknowledged.
pub fn stalled_s(run: &RunResult) -> u32 {
    if run.settings.get("producers.count").is_none_or(|count| count == "0") {
        return 0;
    }
    let seconds =
        |stalled: fn(&Window) -> bool| run.measured_windows().filter(|window| stalled(window)).map(|window| window.seconds).sum::<u32>();
    match asked_for(run) {
        Some(_) => seconds(|window| window.counts.acked == 0 && window.counts.scheduled >= DUE_MIN),
        // A closed loop always has records to send.
        None => seconds(|window| window.counts.acked == 0),
    }
}

/// The label of a figure without the stream or the level before it.
pub(crate) fn bare(label: &str) -> &str {
    label.rsplit(": ").next().unwrap_or(label)
}

/// The figure with the answer of a search in a comparison.
pub(crate) const HIGHEST_RATE: &str = "objective_met.records_per_s";

/// Whether `--fail-if-worse` judges a figure: one that has `chosen` in its label, or else one of the main ones. Each further figure makes
/// "cannot tell" likelier.
pub(crate) fn is_gated(label: &str, chosen: Option<&str>) -> bool {
    const RATES: [&str; 4] = ["acknowledged records/s", "received bytes MB/s", "rate records/s", HIGHEST_RATE];
    const TIMES: [&str; 6] =
        ["produce p50 us", "produce p99 us", "e2e p50 us", "e2e p99 us", "server CPU s/M records", "start_to_first_ack_s"];
    chosen.map_or_else(|| RATES.contains(&bare(label)) || TIMES.contains(&bare(label)), |chosen| label.contains(chosen))
}

/// The percentiles that are compared. A single stream has the first two.
const PERCENTILES: [(f64, &str); 4] = [(0.5, "p50"), (0.99, "p99"), (0.999, "p99.9"), (0.9999, "p99.99")];

/// The histograms whose percentiles are compared, each with the words that the names of those begin with.
pub(crate) fn histograms(run: &RunResult) -> impl Iterator<Item = (String, &Histogram)> {
    let names = [
        (Metric::ProduceResponse, "produce"),
        (Metric::ProduceService, "service"),
        (Metric::E2eResponse, "e2e"),
        (Metric::E2eService, "e2e service"),
    ];
    let of_streams = run.streams.iter().filter(|_| run.streams.len() > 1).flat_map(|(stream, own)| {
        [Latency::Produce, Latency::E2e].into_iter().filter_map(move |it| Some((format!("{stream}: {it}"), own.latency(metric(it))?)))
    });
    names.into_iter().filter_map(|(metric, name)| Some((name.to_owned(), run.latency(metric)?))).chain(of_streams)
}

/// The name of the histogram and the quantile, if a label is that of one of their percentiles.
pub(crate) fn percentile_of(label: &str) -> Option<(&str, f64)> {
    let (histogram, name) = label.strip_suffix(" us")?.rsplit_once(' ')?;
    PERCENTILES.iter().find(|(_, own)| *own == name).map(|(quantile, _)| (histogram, *quantile))
}

/// Whether a figure is any percentile, also one that a stock client has printed, such as `tool.p99_ms`.
pub(crate) fn is_percentile(label: &str) -> bool {
    bare(label).split([' ', '.', '_']).any(|word| word.strip_prefix('p').is_some_and(|digits| digits.parse::<u32>().is_ok()))
}

/// All comparable figures of a run, in the order of a report.
pub(crate) fn comparable(run: &RunResult) -> Vec<Named> {
    named(run, Histogram::quantile)
}

/// The same with the percentiles for which it has too few records. Several runs together may have enough.
pub(crate) fn comparable_in_sum(run: &RunResult) -> Vec<Named> {
    named(run, Histogram::at_rank)
}

fn named(run: &RunResult, at: fn(&Histogram, f64) -> Option<u64>) -> Vec<Named> {
    let mut all = Vec::new();
    let mut add = |name: String, unit, value: f64, better| {
        if value.is_finite() && value > 0.0 {
            all.push(Named { name, unit, value, better });
        }
    };
    match asked_for(run) {
        // With a kept schedule the throughput is the requested rate: small differences mean nothing.
        Some(rate) if run.figure(Figure::Delivered).is_ok_and(|delivered| delivered >= KEPT_UP) => {
            // A short run has only a part of a stream's rates.
            let rate = if run.streams.is_empty() { rate } else { (run.measured.counts.scheduled as f64 / run.measured.seconds).round() };
            add("acknowledged".into(), "records/s", rate, Better::Higher);
        }
        _ => add("acknowledged".into(), "records/s", run.acked_per_s(), Better::Higher),
    }
    if asked_for(run).is_none() {
        add("acknowledged bytes".into(), "MB/s", run.acked_bytes_per_s() / 1e6, Better::Higher);
        add("received bytes".into(), "MB/s", run.received_bytes_per_s() / 1e6, Better::Higher);
    }
    for (name, histogram) in histograms(run) {
        for (quantile, label) in &PERCENTILES[..if bare(&name) == name { PERCENTILES.len() } else { 2 }] {
            add(format!("{name} {label}"), "us", at(histogram, *quantile).unwrap_or(0) as f64 / 1e3, Better::Lower);
        }
    }
    // A figure that ends in a number is one of several, and there is also their median.
    let single = |name: &str| name.rsplit_once('.').is_none_or(|(_, end)| !end.chars().all(|c| c.is_ascii_digit()));
    // These follow from the load, so neither more nor less is better.
    let is_given =
        |name: &str| ["transactions.committed", "transactions.aborted", "backlog.mb", NEIGHBOUR_RECORDS_PER_S].contains(&bare(name));
    for (name, value) in run.figures.iter().filter(|(name, _)| single(name) && !is_given(name)) {
        let better = if bare(name).contains("per_s") || name == SHARE_OF_CAP { Better::Higher } else { Better::Lower };
        let value = if name == NEIGHBOUR_MB_PER_S { kept_by_neighbour(run).unwrap_or(*value) } else { *value };
        add(name.clone(), "", value, better);
    }
    if let Some(cost) = server_cost(run) {
        let moved = cost.records > 0;
        if let Some(server) = &cost.server {
            add("server CPU".into(), "s/GB", cost.server_cpu_s_per_gb.unwrap_or(0.0), Better::Lower);
            add("server CPU".into(), "s/M records", cost.server_cpu_s_per_million.unwrap_or(0.0), Better::Lower);
            add("server RSS".into(), "MB", server.rss_bytes as f64 / 1e6, Better::Lower);
            if !moved || run.is_paced() {
                add("server CPU".into(), "% of a core", server.cpu_percent, Better::Lower);
            }
            if moved {
                let calls = server.system_calls.unwrap_or(0) as f64;
                add("server system calls".into(), "per k records", calls / cost.records as f64 * 1e3, Better::Lower);
                add(
                    "server disk writes".into(),
                    "bytes/byte in",
                    server.disk_written_bytes as f64 / run.counts_with_neighbour().acked_bytes as f64,
                    Better::Lower,
                );
            } else {
                add("server waits".into(), "/s", server.voluntary_switches as f64 / cost.seconds.max(1e-9), Better::Lower);
            }
        }
        if moved {
            add("host CPU".into(), "s/GB", cost.host_cpu_s_per_gb.unwrap_or(0.0), Better::Lower);
            add("host CPU".into(), "s/M records", cost.host_cpu_s_per_million.unwrap_or(0.0), Better::Lower);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objective::Objective;
    use crate::stats::latency::Recorder;

    fn run(samples: u64) -> RunResult {
        let mut recorder = Recorder::default();
        recorder.record(2_000_000, samples);
        let mut run = RunResult::default();
        run.measured.seconds = 10.0;
        run.measured.counts.scheduled = samples;
        run.measured.counts.acked = samples - 10;
        run.measured.counts.acked_bytes = samples * 100;
        run.measured.latency.extend(recorder.take().map(|h| (Metric::ProduceResponse, h)));
        run
    }

    #[test]
    fn an_objective_is_judged_on_a_run() {
        let judge = |text: &str| Objective::parse(text).expect("parses").judge(&run(5_000));
        let outcome = judge("p99(produce) <= 3ms and p99.99(produce) <= 3ms and delivered >= 99.5% and throughput >= 499/s");
        assert_eq!(outcome.iter().map(|o| o.met).collect::<Vec<_>>(), [true, false, true, true]);
        assert!(outcome[1].shown.contains("5000 samples") && outcome[1].shown.contains("100000"), "{}", outcome[1].shown);
        assert!(judge("loss == 0")[0].shown.contains("not checked"));
        assert!(judge("p50(e2e) <= 1s")[0].shown.contains("no e2e latency"));
    }

    #[test]
    fn the_throughput_of_a_schedule_that_was_kept_is_the_schedule() {
        let mut paced = run(5_000);
        let acknowledged = |run: &RunResult| comparable(run).into_iter().find(|f| f.name == "acknowledged").map(|f| f.value);
        assert_eq!(acknowledged(&paced), Some(499.0), "as fast as the server took it");
        paced.settings.insert("load.rate".into(), "500".into());
        assert_eq!(acknowledged(&paced), Some(500.0));
        paced.measured.counts.acked = 4_000;
        assert_eq!(acknowledged(&paced), Some(400.0), "it fell behind");
    }

    #[test]
    fn so_is_that_of_a_neighbour() {
        let mut run = run(5_000);
        run.settings.insert("neighbour.rate".into(), "100000".into());
        run.settings.insert("neighbour.value_bytes".into(), "1000".into());
        for (reached, compared) in [(99.8, 100.0), (97.0, 97.0)] {
            run.figures.insert(NEIGHBOUR_MB_PER_S.into(), reached);
            assert_eq!(comparable(&run).into_iter().find(|f| f.name == NEIGHBOUR_MB_PER_S).map(|f| f.value), Some(compared));
        }
    }

    #[test]
    fn seconds_without_an_acknowledgement_are_counted() {
        use crate::result::{Counts, Phase};
        let mut run = run(5_000);
        run.settings.extend([("load.rate".to_string(), "500".to_string()), ("producers.count".to_string(), "1".to_string())]);
        run.phases = vec![Phase { name: "measured".into(), from_s: 1, to_s: 6, steady: None }];
        let window = |(from_s, (scheduled, acked)): (usize, (u64, u64))| {
            let counts = Counts { scheduled, acked, ..Counts::default() };
            Window { from_s: from_s as u32, seconds: 1, counts, ..Window::default() }
        };
        // Second 0 is the warm-up, second 6 the drain. In second 4 nothing was due.
        let counts = [(500, 0), (500, 500), (500, 0), (500, 0), (0, 0), (500, 1500), (500, 0)];
        run.timeline = counts.into_iter().enumerate().map(window).collect();
        assert_eq!(stalled_s(&run), 2);
        run.settings.insert("load.rate".into(), "max".into());
        assert_eq!(stalled_s(&run), 3, "a closed loop always has something to send");
        run.settings.insert("producers.count".into(), "0".into());
        assert_eq!(stalled_s(&run), 0, "nothing to acknowledge");
    }

    #[test]
    fn only_figures_that_are_there_are_compared() {
        let names: Vec<String> = comparable(&run(5_000)).into_iter().map(|f| format!("{} {}", f.name, f.unit)).collect();
        assert_eq!(names, ["acknowledged records/s", "acknowledged bytes MB/s", "produce p50 us", "produce p99 us"]);
    }
}
