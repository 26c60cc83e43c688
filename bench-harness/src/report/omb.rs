//! A run as OpenMessaging Benchmark writes its results, so that its chart script reads it.
//!
//! Times are milliseconds, delays microseconds, series one value per ten seconds. Publish latency counts from the intended send time, while
//! that tool reports the delay separately. The script needs a number for each quantile, so one with too few samples is replaced by the
//! maximum. That format has no mark for an invalid run, so the name of the driver has it, which is the legend of every chart.

use serde_json::{Map, Value, json};

use crate::objective::percent;
use crate::result::merge::add_histograms;
use crate::result::{Metric, RunResult, Window};
use crate::stats::latency::Latency;

/// The script draws a point every ten seconds.
const STEP_S: u32 = 10;
const PERCENTILES: [(&str, f64); 7] =
    [("50pct", 0.5), ("75pct", 0.75), ("95pct", 0.95), ("99pct", 0.99), ("999pct", 0.999), ("9999pct", 0.9999), ("99999pct", 0.99999)];

/// The result as that tool's JSON.
pub fn export(result: &RunResult) -> Value {
    let setting = |key: &str| result.settings.get(key).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
    let consumers = result.delivery.consumers.len();
    let mut out = Map::new();
    out.insert("workload".into(), json!(result.scenario));
    let mark = if result.verdict.valid { "" } else { " (INVALID)" };
    out.insert("driver".into(), json!(format!("{}{mark}", result.target.name)));
    out.insert("valid".into(), json!(result.verdict.valid));
    out.insert("invalidReasons".into(), json!(result.verdict.reasons));
    out.insert("messageSize".into(), json!(setting("producers.value_bytes")));
    out.insert("topics".into(), json!(setting("topic.count")));
    out.insert("partitions".into(), json!(setting("topic.partitions")));
    let is_per_topic = result.settings.get("producers.per_topic").is_some_and(|flag| flag == "true");
    let shared_by = if is_per_topic { 1 } else { setting("topic.count").max(1) };
    out.insert("producersPerTopic".into(), json!(setting("producers.count") / shared_by));
    out.insert("consumersPerTopic".into(), json!(consumers));
    out.insert("beginTime".into(), json!(result.started_unix_ms));
    let steps = steps(result);
    let rate = |of: &dyn Fn(&Window) -> u64| steps.iter().map(|w| of(w) as f64 / f64::from(w.seconds.max(1))).collect::<Vec<f64>>();
    out.insert("publishRate".into(), json!(rate(&|w| w.counts.acked)));
    out.insert("publishErrorRate".into(), json!(rate(&|w| w.counts.failed)));
    out.insert("consumeRate".into(), json!(rate(&|w| w.counts.received)));
    let mut behind = 0i128;
    let backlog = steps.iter().map(|w| {
        behind += i128::from(w.counts.acked) * consumers as i128 - i128::from(w.counts.received);
        behind.max(0) as u64
    });
    out.insert("backlog".into(), json!(backlog.collect::<Vec<u64>>()));
    for (name, metric, unit_ns) in [
        ("PublishLatency", Metric::ProduceResponse, 1e6),
        ("PublishDelayLatency", Metric::Lateness, 1e3),
        ("EndToEndLatency", Metric::E2eResponse, 1e6),
    ] {
        latency(&mut out, result, &steps, name, metric, unit_ns);
    }
    Value::Object(out)
}

/// Windows of the measured phase, joined to steps.
fn steps(result: &RunResult) -> Vec<Window> {
    let phase = result.measured_phase();
    let (from_s, to_s) = phase.map_or((0, u32::MAX), |phase| (phase.from_s, phase.to_s));
    let mut steps: Vec<Window> = Vec::new();
    for window in result.timeline.iter().filter(|w| w.from_s >= from_s && w.from_s < to_s) {
        match steps.last_mut().filter(|last| last.seconds + window.seconds <= STEP_S) {
            Some(last) => {
                last.seconds += window.seconds;
                last.counts.add(&window.counts);
                add_histograms(&mut last.latency, &window.latency);
            }
            None => steps.push(window.clone()),
        }
    }
    steps
}

fn latency(out: &mut Map<String, Value>, result: &RunResult, steps: &[Window], name: &str, metric: Metric, unit_ns: f64) {
    let lower = name[..1].to_lowercase() + &name[1..];
    // That tool writes 0 for what it has not measured. Records that never came were not fast.
    let shown = |ns: Option<f64>| ns.map(|ns| ns / unit_ns).or(result.verdict.valid.then_some(0.0));
    let quantile = |latency: Option<&Latency>, q| shown(latency.and_then(|l| l.quantile(q).or_else(|| l.max())).map(|ns| ns as f64));
    let mean = |latency: Option<&Latency>| shown(latency.and_then(Latency::mean));
    let all = result.latency(metric);
    let series = |of: &dyn Fn(Option<&Latency>) -> Option<f64>| Vec::from_iter(steps.iter().map(|w| of(w.latency.get(&metric))));
    out.insert(format!("{lower}Avg"), json!(series(&mean)));
    out.insert(format!("aggregated{name}Avg"), json!(mean(all)));
    for (label, q) in PERCENTILES {
        out.insert(format!("{lower}{label}"), json!(series(&|latency| quantile(latency, q))));
        out.insert(format!("aggregated{name}{label}"), json!(quantile(all, q)));
    }
    out.insert(format!("{lower}Max"), json!(series(&|latency| quantile(latency, 1.0))));
    out.insert(format!("aggregated{name}Max"), json!(quantile(all, 1.0)));
    let quantiles: Map<String, Value> = all
        .map(|latency| latency.quantiles().into_iter().map(|(q, ns)| (percent(q), json!(ns as f64 / unit_ns))).collect())
        .unwrap_or_default();
    out.insert(format!("aggregated{name}Quantiles"), Value::Object(quantiles));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::result::Phase;
    use crate::stats::latency::Recorder;

    #[test]
    fn the_chart_scripts_series_are_there() {
        let mut result = RunResult { scenario: "latency".into(), ..RunResult::default() };
        result.target.name = "coreline".into();
        result.phases = vec![Phase { name: "measured".into(), from_s: 2, to_s: 27, steady: None }];
        for second in 0..30 {
            let mut recorder = Recorder::default();
            recorder.record(u64::from(second + 1) * 1_000_000, 1000);
            let mut window = Window { from_s: second, seconds: 1, ..Window::default() };
            window.counts.acked = 1000;
            window.latency.extend(recorder.take().map(|latency| (Metric::ProduceResponse, latency)));
            if let Some(latency) = window.latency.get(&Metric::ProduceResponse) {
                result.measured.latency.entry(Metric::ProduceResponse).or_default().merge(latency);
            }
            result.timeline.push(window);
        }
        let json = export(&result);
        let length = |name: &str| json[name].as_array().map(Vec::len);
        for name in
            ["publishLatency99pct", "publishDelayLatency99pct", "publishRate", "endToEndLatency95pct", "consumeRate", "endToEndLatencyAvg"]
        {
            assert_eq!(length(name), Some(3), "{name}: 25 s are two whole steps and a half");
        }
        assert_eq!(json["publishRate"][0], 1000.0);
        let p50 = json["aggregatedPublishLatency50pct"].as_f64().expect("a number");
        assert!((14.9..15.1).contains(&p50), "{p50} ms");
        let quantiles = json["aggregatedPublishLatencyQuantiles"].as_object().expect("quantiles");
        assert!(quantiles.contains_key("99.9") && quantiles.keys().all(|key| key.parse::<f64>().is_ok_and(|q| q < 100.0)), "{quantiles:?}");
        assert!(json["aggregatedEndToEndLatencyQuantiles"].as_object().is_some_and(|q| q.is_empty()));
    }

    #[test]
    fn an_invalid_run_says_so_and_has_no_latency_of_zero() {
        let mut result = RunResult::default();
        result.verdict.reasons.push("no record was acknowledged".into());
        let json = export(&result);
        assert!(json["valid"] == false && json["driver"] == " (INVALID)" && json["invalidReasons"][0] == "no record was acknowledged");
        assert!(json["aggregatedPublishLatency99pct"].is_null(), "{json}");
        assert!(crate::report::hdr::log(&result).unwrap().contains("\n#[INVALID, do not quote: no record was acknowledged]\n"));
        result.verdict.valid = true;
        assert!(export(&result)["driver"] == "" && export(&result)["aggregatedEndToEndLatency99pct"] == 0.0);
    }
}
