//! Writes `/metrics` in the Prometheus text format 0.0.4: each metric with HELP and TYPE, followed by its samples in the order of the
//! shards.

use std::fmt::Write;
use std::sync::LazyLock;

use coreline_health::latency::samples::StandstillCause;

use super::process::ProcessFacts;
use super::registry::{self, Counter, Gauge, MetricSpec, Timing};
use super::shard::PAUSE_US_MIN;
use super::shard::{ApiSnapshot, BUCKET_BOUNDS_US, Band, Buckets, ShardSnapshot};
use crate::stage::Stage;

/// The text's `Content-Type`.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Which series a response has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// `/metrics`: those of each shard.
    Shards,
    /// `/metrics/node`: their sums, without bands.
    Node,
    /// `/metrics/brief`: the same with only the histograms that the dashboard and the alerts use.
    Brief,
}

/// The APIs whose times [`Scope::Brief`] has.
const BRIEF_APIS: [&str; 2] = ["Produce", "Fetch"];

/// The metrics of the shards and the process.
pub fn render(shards: &[ShardSnapshot], process: &ProcessFacts, scope: Scope) -> String {
    let sum = if scope == Scope::Shards { None } else { super::node::sum(shards) };
    let is_timed = |api: &&ApiSnapshot| scope != Scope::Brief || BRIEF_APIS.contains(&api.api);
    let shards = sum.as_ref().map_or(shards, std::slice::from_ref);
    let mut out = Text(String::with_capacity(room_for(shards)), scope);
    // The quorum runs on shard 0. A zero of another shard would look like a quorum without a leader.
    let having = |name: &'static str| shards.iter().filter(move |s| s.shard == 0 || !name.starts_with("coreline_quorum_"));
    for counter in Counter::ALL {
        out.head(&counter.spec());
        for s in having(counter.spec().name) {
            let value = s.counters.get(*counter as usize).copied().unwrap_or(0);
            out.divided(counter.spec().name, s.shard, value.into(), counter.divisor());
        }
    }
    for gauge in Gauge::ALL {
        out.head(&gauge.spec());
        for s in having(gauge.spec().name) {
            let value = s.gauges.get(*gauge as usize).copied().unwrap_or(0);
            out.divided(gauge.spec().name, s.shard, value.into(), gauge.divisor());
        }
    }
    out.head(&registry::REQUESTS);
    for s in shards {
        for a in &s.apis {
            out.sample(registry::REQUESTS.name, &[("shard", &s.shard.to_string()), ("api", a.api)], a.requests);
        }
    }
    out.head(&registry::ERRORS);
    for s in shards {
        for (code, n) in &s.errors {
            out.sample(registry::ERRORS.name, &[("shard", &s.shard.to_string()), ("code", code)], n);
        }
    }
    out.head(&registry::SKIPPED);
    for s in shards {
        for (follower, n) in &s.skipped {
            out.sample(registry::SKIPPED.name, &[("shard", &s.shard.to_string()), ("follower", &follower.to_string())], n);
        }
    }
    out.head(&registry::REQUEST_SECONDS);
    for s in shards {
        for a in s.apis.iter().filter(is_timed) {
            if let Some(total) = &a.total {
                out.histogram(registry::REQUEST_SECONDS.name, &[("shard", &s.shard.to_string()), ("api", a.api)], total);
            }
        }
    }
    out.head(&registry::STAGE_SECONDS);
    for s in shards {
        for a in s.apis.iter().filter(is_timed) {
            for (stage, buckets) in &a.stages {
                let labels = [("shard", &*s.shard.to_string()), ("api", a.api), ("stage", stage.name())];
                let least_us = if scope == Scope::Brief { u64::MAX } else { 0 };
                out.histogram_from(least_us, registry::STAGE_SECONDS.name, &labels, buckets);
            }
        }
    }
    if scope == Scope::Shards {
        out.bands(shards);
    }
    out.head(&registry::PAUSE_SECONDS);
    for s in shards.iter().filter(|_| scope != Scope::Brief) {
        for (task, cause, times) in &s.pauses {
            let labels = [("shard", &*s.shard.to_string()), ("task", task), ("cause", cause)];
            out.histogram_from(PAUSE_US_MIN, registry::PAUSE_SECONDS.name, &labels, times);
        }
    }
    out.head(&registry::STANDSTILL_SECONDS);
    for s in shards {
        for (cause, us) in StandstillCause::ALL.iter().zip(s.standstill_us) {
            out.sample(registry::STANDSTILL_SECONDS.name, &[("shard", &s.shard.to_string()), ("cause", cause.name())], us as f64 / 1e6);
        }
    }
    registry::OBJECTIVE_SECONDS.append(&mut out.0, shards.first().map_or(0, |s| s.objective_us) as f64 / 1e6);
    for timing in Timing::ALL {
        out.head(&timing.spec());
        for s in shards.iter().filter(|_| scope != Scope::Brief || *timing == Timing::JournalWrite) {
            if let Some(Some(buckets)) = s.timings.get(*timing as usize) {
                out.histogram(timing.spec().name, &[("shard", &s.shard.to_string())], buckets);
            }
        }
    }
    registry::PROCESS_CPU.append(&mut out.0, process.cpu_seconds);
    registry::PROCESS_RESIDENT.append(&mut out.0, process.resident_bytes);
    registry::PROCESS_VIRTUAL.append(&mut out.0, process.virtual_bytes);
    registry::PROCESS_OPEN_FDS.append(&mut out.0, process.open_fds);
    registry::PROCESS_MAX_FDS.append(&mut out.0, process.max_fds);
    registry::PROCESS_THREADS.append(&mut out.0, process.threads);
    registry::PROCESS_START.append(&mut out.0, process.start_seconds);
    let [commit, io] = [crate::program::commit(), crate::program::io_mode()].map(|text| text.unwrap_or("unknown"));
    out.head(&registry::BUILD_INFO);
    out.sample(registry::BUILD_INFO.name, &[("version", crate::program::VERSION), ("commit", commit), ("io", io)], 1);
    out.0
}

/// Enough bytes for the page. It has megabytes, and each copy of a string that grows stays in the allocator for a while.
fn room_for(shards: &[ShardSnapshot]) -> usize {
    const LINE_BYTES: usize = 128;
    /// The comments, and what the admin listener adds for a few hundred topics and groups.
    const OTHER_BYTES: usize = 256 << 10;
    let lines = |shard: &ShardSnapshot| {
        let histograms = shard.apis.iter().map(|api| 1 + api.stages.len()).sum::<usize>() + shard.pauses.len() + shard.timings.len();
        let of_bands = shard.apis.iter().map(|api| api.bands.len() * Stage::ALL.len()).sum::<usize>();
        histograms * (BUCKET_BOUNDS_US.len() + 3) + of_bands + shard.counters.len() + shard.gauges.len()
    };
    OTHER_BYTES + LINE_BYTES * shards.iter().map(lines).sum::<usize>()
}

/// The text being written. Writing to a `String` cannot fail.
struct Text(String, Scope);

impl Text {
    fn head(&mut self, spec: &MetricSpec) {
        spec.append_head(&mut self.0);
    }

    /// A counter or gauge of one shard. Without a divisor it stays an integer, because a float would round a large count of bytes.
    fn divided(&mut self, name: &str, shard: u16, value: i128, divisor: u32) {
        let shard = shard.to_string();
        match divisor {
            1 => self.sample(name, &[("shard", &shard)], value),
            _ => self.sample(name, &[("shard", &shard)], value as f64 / f64::from(divisor)),
        }
    }

    /// Label values are fixed names and numbers, so they need no escaping.
    fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl std::fmt::Display) {
        let labels = match labels {
            [("shard", _), others @ ..] if self.1 != Scope::Shards => others,
            all => all,
        };
        self.0.push_str(name);
        for (i, (label, text)) in labels.iter().enumerate() {
            let _ = write!(self.0, "{}{label}=\"{text}\"", if i == 0 { '{' } else { ',' });
        }
        let _ = writeln!(self.0, "{} {value}", if labels.is_empty() { "" } else { "}" });
    }

    fn bands(&mut self, shards: &[ShardSnapshot]) {
        let all =
            || shards.iter().flat_map(|s| s.apis.iter().flat_map(move |a| a.bands.iter().map(move |b| (s.shard.to_string(), a.api, b))));
        let bound = |band: &Band| band.bound_us.map_or("+Inf".to_string(), seconds);
        self.head(&registry::BAND_REQUESTS);
        for (shard, api, band) in all() {
            self.sample(registry::BAND_REQUESTS.name, &[("shard", &shard), ("api", api), ("le", &bound(band))], band.requests);
        }
        self.head(&registry::BAND_STAGE_SECONDS);
        for (shard, api, band) in all() {
            for stage in Stage::ALL.into_iter().filter(|s| band.stage_us[*s as usize] > 0) {
                let labels = [("shard", shard.as_str()), ("api", api), ("le", &bound(band)), ("stage", stage.name())];
                self.sample(registry::BAND_STAGE_SECONDS.name, &labels, band.stage_us[stage as usize] as f64 / 1e6);
            }
        }
    }

    fn histogram(&mut self, name: &str, labels: &[(&str, &str)], buckets: &Buckets) {
        self.histogram_from(0, name, labels, buckets);
    }

    /// Without the buckets below the least value that there can be.
    fn histogram_from(&mut self, least_us: u64, name: &str, labels: &[(&str, &str)], buckets: &Buckets) {
        static BOUNDS: LazyLock<[String; BUCKET_BOUNDS_US.len()]> = LazyLock::new(|| BUCKET_BOUNDS_US.map(seconds));
        let (bucket, mut of_bucket) = (format!("{name}_bucket"), [labels, &[("le", "+Inf")]].concat());
        let all = BOUNDS.iter().map(String::as_str).zip(&buckets.cumulative).chain([("+Inf", &buckets.count)]);
        for (le, n) in all.skip(BUCKET_BOUNDS_US.partition_point(|bound_us| *bound_us < least_us)) {
            of_bucket[labels.len()].1 = le;
            self.sample(&bucket, &of_bucket, n);
        }
        self.sample(&format!("{name}_sum"), labels, buckets.sum_us as f64 / 1e6);
        self.sample(&format!("{name}_count"), labels, buckets.count);
    }
}

fn seconds(bound_us: u64) -> String {
    (bound_us as f64 / 1e6).to_string()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use coreline_wire::api::ApiKey;

    use super::*;
    use crate::metrics::ShardMetrics;
    use crate::stage::StageStamps;

    type Samples = BTreeMap<String, f64>;

    /// A small reader of the text format: checks HELP, TYPE, grouping and syntax; gives samples by name and labels, and types by name.
    fn read(text: &str) -> Result<(Samples, BTreeMap<String, String>), String> {
        let (mut samples, mut types, mut current) = (Samples::new(), BTreeMap::new(), String::new());
        let mut helped = String::new();
        for line in text.lines() {
            if let Some(rest) = line.strip_prefix("# HELP ") {
                helped = rest.split_once(' ').ok_or(format!("HELP without text: {line}"))?.0.to_string();
            } else if let Some(rest) = line.strip_prefix("# TYPE ") {
                let (name, kind) = rest.split_once(' ').ok_or(format!("TYPE without type: {line}"))?;
                if name != helped {
                    return Err(format!("TYPE {name} does not follow its HELP"));
                }
                if types.insert(name.to_string(), kind.to_string()).is_some() {
                    return Err(format!("{name} appears in two places"));
                }
                current = name.to_string();
            } else {
                let (series, value) = line.rsplit_once(' ').ok_or(format!("no value: {line}"))?;
                let name = series.split('{').next().unwrap_or("");
                let base = ["_bucket", "_sum", "_count"].iter().find_map(|s| name.strip_suffix(s)).filter(|b| *b == current);
                if base.unwrap_or(name) != current {
                    return Err(format!("sample of {name} below {current}"));
                }
                let value: f64 = value.parse().map_err(|_| format!("bad value: {line}"))?;
                if samples.insert(series.to_string(), value).is_some() {
                    return Err(format!("doubled sample {series}"));
                }
            }
        }
        Ok((samples, types))
    }

    fn example() -> String {
        let metrics = [ShardMetrics::new(0), ShardMetrics::new(1)];
        let mut stamps = StageStamps::start(0);
        stamps.mark(Stage::Decode, 12);
        stamps.mark(Stage::Send, 2_000_012);
        metrics[1].request(ApiKey::Fetch, &stamps);
        metrics[1].error(3);
        metrics[0].inc(Counter::Rescues);
        metrics[0].time(Timing::JournalFlush, 800);
        let shards: Vec<_> = metrics.iter().map(ShardMetrics::snapshot).collect();
        render(&shards, &ProcessFacts { cpu_seconds: 1.5, ..ProcessFacts::default() }, Scope::Shards)
    }

    #[test]
    fn the_text_is_well_formed_and_holds_every_declared_metric() {
        let (samples, types) = read(&example()).expect("well-formed");
        for metric in registry::all() {
            assert_eq!(types.get(metric.name).map(String::as_str), Some(metric.kind.name()), "{}", metric.name);
        }
        assert_eq!(samples["coreline_rescues_total{shard=\"0\"}"], 1.0);
        assert_eq!(samples["coreline_requests_total{shard=\"1\",api=\"Fetch\"}"], 1.0);
        assert_eq!(samples["coreline_errors_total{shard=\"1\",code=\"UNKNOWN_TOPIC_OR_PARTITION\"}"], 1.0);
        assert_eq!(samples["process_cpu_seconds_total"], 1.5);
    }

    #[test]
    fn histograms_are_cumulative_in_seconds_and_end_with_all() {
        let (samples, _) = read(&example()).expect("well-formed");
        let at =
            |le: &str| samples[&format!("coreline_request_stage_seconds_bucket{{shard=\"1\",api=\"Fetch\",stage=\"send\",le=\"{le}\"}}")];
        assert_eq!((at("1.5"), at("3"), at("+Inf")), (0.0, 1.0, 1.0));
        assert_eq!(samples["coreline_request_stage_seconds_sum{shard=\"1\",api=\"Fetch\",stage=\"send\"}"], 2.0);
        assert_eq!(samples["coreline_request_seconds_count{shard=\"1\",api=\"Fetch\"}"], 1.0);
        let series = "coreline_journal_flush_seconds_bucket{shard=\"0\"";
        let mut last = -1.0;
        for bound_us in BUCKET_BOUNDS_US {
            let n = samples[&format!("{series},le=\"{}\"}}", bound_us as f64 / 1e6)];
            assert!(n >= last, "buckets never fall");
            last = n;
        }
        assert_eq!(last, 1.0);
    }

    #[test]
    fn a_node_has_the_sums_of_its_shards_and_the_worst_of_what_cannot_be_added() {
        let shards = [0, 1, 2].map(|shard| {
            let (metrics, mut stamps) = (ShardMetrics::new(shard), StageStamps::start(0));
            stamps.mark(Stage::Flush, 250_000 * u64::from(shard));
            metrics.request(ApiKey::Produce, &stamps);
            metrics.add(Counter::ThrottleTime, 500);
            for gauge in [Gauge::Connections, Gauge::DiskFreeBytes, Gauge::OldestTransaction] {
                metrics.set(gauge, 1_000 * i64::from(shard));
            }
            metrics.snapshot()
        });
        let (samples, _) = read(&render(&shards, &ProcessFacts::default(), Scope::Node)).expect("well-formed");
        for (series, expected) in [
            ("coreline_connections", 3_000.0),
            ("coreline_disk_free_bytes", 1_000.0),
            ("coreline_oldest_open_transaction_seconds", 2.0),
            ("coreline_throttle_seconds_total", 1.5),
            (r#"coreline_request_seconds_bucket{api="Produce",le="0.3"}"#, 2.0),
            (r#"coreline_request_stage_seconds_sum{api="Produce",stage="flush"}"#, 0.75),
        ] {
            assert_eq!(samples.get(series), Some(&expected), "{series}");
        }
    }

    #[test]
    fn the_brief_view_of_a_node_that_has_done_everything_leaves_room_for_its_topics_and_groups() {
        let shards = Vec::from_iter((0..16).map(|shard| {
            let metrics = ShardMetrics::new(shard);
            let mut stamps = StageStamps::start(0);
            (1..).zip(Stage::ALL).for_each(|(step, stage)| stamps.mark(stage, step * 1_000));
            (0..100).filter_map(ApiKey::from_code).for_each(|api| metrics.request(api, &stamps));
            (1..40).for_each(|code| metrics.error(code));
            Timing::ALL.iter().for_each(|timing| metrics.time(*timing, 800));
            metrics.snapshot()
        }));
        let [node, brief] = [Scope::Node, Scope::Brief].map(|scope| read(&render(&shards, &ProcessFacts::default(), scope)).unwrap().0);
        assert!(brief.len() <= 600 && node.len() > 2_000, "{} and {} series", brief.len(), node.len());
        assert_eq!(brief.iter().find(|(series, value)| node.get(*series) != Some(value)), None);
    }

    #[test]
    fn the_reader_refuses_what_is_wrong() {
        for bad in [
            "# TYPE a counter\na 1",
            "# HELP a h\n# TYPE a counter\nb 1",
            "# HELP a h\n# TYPE a counter\na 1\na 1",
            "# HELP a h\n# TYPE a counter\na x",
        ] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}
