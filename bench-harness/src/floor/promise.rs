//! Decides what a target's acknowledgement means, and the storing floor that means the same. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use crate::adapter::Spec;
use crate::error::BenchError;
use crate::result::floor::{Promise, Route};
use crate::result::{Metric, NEIGHBOUR_MB_PER_S, RunResult};
use crate::scenario::{Acks, Scenario, Stream};

/// Rates that differ by less than this share are the same, as those of a schedule are.
const SAME_RATE: f64 = 0.02;

/// What a target promises under a scenario: both if that is not known, and none for a floor.
pub(crate) fn promises(target: &Spec, scenario: &Scenario) -> Vec<Promise> {
    let all: BTreeSet<Promise> = scenario.streams.iter().flat_map(|stream| of_stream(target, stream)).collect();
    all.into_iter().collect()
}

fn of_stream(target: &Spec, stream: &Stream) -> Vec<Promise> {
    let (settings, default) = match target {
        Spec::Floor | Spec::StoringFloor(_) => return Vec::new(),
        Spec::Coreline { settings, .. } => (&settings[..], Some(true)),
        Spec::Kafka { settings, durable, .. } => (&settings[..], Some(*durable)),
        Spec::Command { .. } | Spec::Address(_) | Spec::Secured { .. } => (&[][..], None),
    };
    let value = |of_topic: &str, of_server: &str| {
        let of_server = settings.iter().rfind(|(key, _)| key == of_server).map(|(_, value)| value);
        stream.topic.config.get(of_topic).or(of_server).map(String::as_str)
    };
    let is_flushed = match value("durability.class", "log.durability.class") {
        _ if stream.producers.acks == Acks::None => Some(false),
        _ if value("flush.messages", "log.flush.interval.messages") == Some("1") => Some(true),
        // Kafka has no such setting.
        Some(class) if !matches!(target, Spec::Kafka { .. }) => Some(class.eq_ignore_ascii_case("durable")),
        _ => default,
    };
    match is_flushed {
        Some(true) => vec![Promise::Flushed],
        Some(false) => vec![Promise::Unflushed],
        None => vec![Promise::Flushed, Promise::Unflushed],
    }
}

/// The best run of the storing floor for each promise, which is measured once.
#[derive(Default)]
pub(crate) struct Best(BTreeMap<Promise, (Route, RunResult)>);

impl Best {
    /// `measure` runs the load on one route.
    pub(crate) fn of(
        &mut self,
        promise: Promise,
        measure: &mut dyn FnMut(Route) -> Result<RunResult, BenchError>,
    ) -> Result<&(Route, RunResult), BenchError> {
        let best = match (self.0.remove(&promise), promise) {
            (Some(known), _) => known,
            (None, Promise::Unflushed) => (Route::Behind, measure(Route::Behind)?),
            // Which of them is faster depends on the load and the file system.
            (None, Promise::Flushed) => {
                let twice = measure(Route::Twice)?;
                let placed = measure(Route::Placed)?;
                if is_faster(&placed, &twice) { (Route::Placed, placed) } else { (Route::Twice, twice) }
            }
        };
        Ok(self.0.entry(promise).or_insert(best))
    }
}

/// By the rate, and at the same rate by the latency.
fn is_faster(one: &RunResult, other: &RunResult) -> bool {
    let of_neighbour = |run: &RunResult| run.figures.get(NEIGHBOUR_MB_PER_S).map_or(0.0, |rate| rate * 1e6);
    let [own_rate, other_rate] = [one, other].map(|run| run.acked_bytes_per_s() + run.received_bytes_per_s() + of_neighbour(run));
    let tail = |run: &RunResult| run.latency(Metric::ProduceResponse).and_then(|all| all.quantile(0.99).or_else(|| all.max()));
    if (own_rate - other_rate).abs() > SAME_RATE * other_rate { own_rate > other_rate } else { tail(one) < tail(other) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::{self, Overrides};
    use crate::stats::latency::Recorder;

    #[test]
    fn a_promise_follows_the_server_its_settings_and_the_topics() {
        use Promise::{Flushed, Unflushed};
        let cases: [(&str, &str, &[Promise]); 10] = [
            ("coreline", "title=t", &[Flushed]),
            ("coreline,log.durability.class=replicated", "title=t", &[Unflushed]),
            ("coreline,log.durability.class=replicated", "topic.config.flush.messages=1", &[Flushed]),
            ("coreline", "topic.config.durability.class=memory", &[Unflushed]),
            ("coreline", "producers.acks=0", &[Unflushed]),
            ("kafka", "title=t", &[Unflushed]),
            ("kafka,durable", "title=t", &[Flushed]),
            ("n1:9092", "title=t", &[Flushed, Unflushed]),
            ("n1:9092", "topic.config.durability.class=durable", &[Flushed]),
            ("floor:behind", "title=t", &[]),
        ];
        for (target, set, wanted) in cases {
            let scenario = scenario::load("throughput", &Overrides { set: vec![set.into()], ..Overrides::default() }).unwrap();
            assert_eq!(promises(&Spec::parse(target).unwrap(), &scenario), wanted, "{target} with {set}");
        }
    }

    #[test]
    fn the_faster_route_counts_and_at_one_rate_that_with_the_lower_latency() {
        let run = |(bytes, ns): (u64, u64)| {
            let mut run = RunResult::default();
            let mut recorder = Recorder::default();
            recorder.record(ns, 1_000);
            run.measured.latency.insert(Metric::ProduceResponse, recorder.take().unwrap());
            run.measured.seconds = 1.0;
            run.measured.counts.acked_bytes = bytes;
            run
        };
        for (placed, wanted) in
            [((900, 1), Route::Twice), ((1_100, 99), Route::Placed), ((995, 9), Route::Placed), ((1_005, 11), Route::Twice)]
        {
            let mut best = Best::default();
            best.of(Promise::Flushed, &mut |route| Ok(run(if route == Route::Placed { placed } else { (1_000, 10) }))).unwrap();
            let again = best.of(Promise::Flushed, &mut |_| Err(BenchError::Interrupted));
            assert_eq!(again.unwrap().0, wanted, "{placed:?}");
        }
    }
}
