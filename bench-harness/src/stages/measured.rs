//! Cuts the nodes' samples of latency down to the measured seconds, and adds them up. Pure.
//!
//! A node counts in intervals of 5 s. What the first interval held when the measured phase began is subtracted, so no clocks must agree.

use std::time::Duration;

use coreline_health::latency::samples::{Band as NodeBand, SlowRequest};
use coreline_health::latency::{Api, BOUNDS_US, INTERVAL_MS, NodeSamples, Samples, Window};

use super::{ApiStages, Band, api_stages};

/// A quicker request of another client is not taken for a cause.
const FOREIGN_US_MIN: u64 = 5_000;

/// The window that begins with the same interval as `before`, which the node gave so long ago.
pub(crate) fn window(before: &NodeSamples, elapsed: Duration) -> Window {
    let since_interval_ms = before.until_ms.saturating_sub(before.from_ms).saturating_add(elapsed.as_millis() as i64);
    // Aims at the middle of the interval, which leaves room for the time that the question takes.
    Window { last_ms: since_interval_ms.saturating_sub(INTERVAL_MS / 2).max(1), until_ms: None }
}

/// Subtracts the requests of `before`. If that is not possible, the error says which seconds the samples cover instead.
pub(crate) fn leave_out(samples: &mut NodeSamples, before: Option<&NodeSamples>) -> Result<(), String> {
    let node = samples.node;
    let Some(before) = before else {
        return Err(format!("the stages of node {node} include up to 5 s before the measured phase, at whose start it did not answer"));
    };
    if samples.started_ms != before.started_ms {
        return Err(format!("the stages of node {node} begin with its restart"));
    }
    if samples.from_ms != before.from_ms {
        let seconds = samples.until_ms.saturating_sub(samples.from_ms) / 1_000;
        return Err(format!("the stages of node {node} are those of the last {seconds} s; a node keeps 15 minutes"));
    }
    samples.from_ms = before.until_ms;
    leave_out_standstills(samples, before);
    samples.slowest.retain(|request| request.at_ms >= before.until_ms);
    for (shard, earlier) in samples.shards.iter_mut().zip(&before.shards) {
        for band in &mut shard.bands {
            let Some(old) = earlier.bands.iter().find(|old| old.api == band.api && old.band == band.band) else { continue };
            band.requests = band.requests.saturating_sub(old.requests);
            for (stage, us) in &mut band.stage_us {
                *us = us.saturating_sub(old.stage_us.get(stage).copied().unwrap_or(0));
            }
        }
        shard.bands.retain(|band| band.requests > 0);
        // Only the longest pause of a task has its length, and that one may be from before.
        shard.pauses.retain(|new| !earlier.pauses.iter().any(|old| old.task == new.task && old.longest_us == new.longest_us));
    }
    Ok(())
}

fn leave_out_standstills(samples: &mut NodeSamples, before: &NodeSamples) {
    let Some(standstills) = &mut samples.standstills else { return };
    for new in standstills.iter_mut() {
        let Some(old) = before.standstills.iter().flatten().find(|old| old.shard == new.shard && old.cause == new.cause) else { continue };
        new.count = new.count.saturating_sub(old.count);
        new.total_us = new.total_us.saturating_sub(old.total_us);
        if new.longest_us == old.longest_us {
            // The longest was before. Of the others only the sum is known.
            new.longest_us = new.total_us / u64::from(new.count.max(1));
        }
    }
    standstills.retain(|standstill| standstill.count > 0);
}

/// Whether samples have slow requests that are not the run's: of an older node, which cannot count those apart, or of a client with the
/// same id. `topics` and `client` are `None` if any may be the run's. The run has sent `produces` requests in the measured seconds.
pub(crate) fn is_mixed(samples: &Samples, topics: Option<&[String]>, client: Option<&str>, produces: Option<u64>) -> bool {
    let is_foreign = |slow: &SlowRequest| {
        let of_other_topic = slow.topic.as_ref().zip(topics).is_some_and(|(topic, own)| !own.contains(topic));
        slow.total_us >= FOREIGN_US_MIN && (of_other_topic || client.is_some() && slow.client.as_deref() != client)
    };
    let counted: f64 = bands(samples, Api::Produce).iter().map(|band| band.requests).sum();
    samples.nodes.iter().flat_map(|node| &node.slowest).any(is_foreign) || produces.is_some_and(|own| counted > 1.5 * own as f64 + 100.0)
}

/// The requests of all nodes in every band, also in the empty ones.
pub(crate) fn bands(samples: &Samples, api: Api) -> Vec<Band> {
    let bounds = BOUNDS_US.iter().map(|us| *us as f64 / 1e6).chain([f64::INFINITY]);
    let mut sums: Vec<Band> = bounds.map(|to_s| Band { to_s, ..Band::default() }).collect();
    let all = samples.nodes.iter().flat_map(|node| &node.shards).flat_map(|shard| &shard.bands);
    for NodeBand { band, requests, stage_us, .. } in all.filter(|band| band.api == api) {
        let sum = &mut sums[usize::from(*band).min(BOUNDS_US.len())];
        sum.requests += f64::from(*requests);
        for (stage, us) in stage_us {
            *sum.stage_s.entry(coreline_text::visible::harmless(stage)).or_default() += *us as f64 / 1e6;
        }
    }
    sums
}

/// The stages of the whole cluster.
pub(crate) fn apis(samples: &Samples) -> Vec<ApiStages> {
    Api::ALL.into_iter().map(|api| api_stages(api.name(), &bands(samples, api))).filter(|api| api.requests > 0).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use coreline_health::latency::samples::{ShardSamples, Standstill, StandstillCause};

    use super::*;

    /// So many Produce requests that each spent `us` in one stage.
    pub(crate) fn band(requests: u32, stage: &str, us: u64) -> NodeBand {
        let band = BOUNDS_US.partition_point(|bound| *bound < us) as u8;
        NodeBand { api: Api::Produce, band, requests, stage_us: [(stage.to_owned(), us * u64::from(requests))].into() }
    }

    pub(crate) fn node(node: i32, bands: Vec<NodeBand>) -> NodeSamples {
        let shards = vec![ShardSamples { bands, ..ShardSamples::default() }];
        NodeSamples { node, from_ms: 10_000, until_ms: 14_000, shards, ..NodeSamples::default() }
    }

    #[test]
    fn slow_requests_of_the_warm_up_do_not_count_and_nodes_add_up() {
        let before = node(1, vec![band(100, "flush", 90_000), band(50, "send", 100)]);
        let mut after = node(1, vec![band(100, "flush", 90_000), band(1_050, "send", 100)]);
        assert_eq!(leave_out(&mut after, Some(&before)), Ok(()));
        assert_eq!(after.shards[0].bands, [band(1_000, "send", 100)]);
        let samples = Samples { nodes: vec![after, node(2, vec![band(30, "replica_wait", 4_000)])], missing: Vec::new() };
        let [produce] = &apis(&samples)[..] else { panic!("nothing was fetched") };
        assert_eq!(produce.requests, 1_030);
        assert_eq!(produce.quantiles[1].stages[0].stage, "replica_wait");
        assert_eq!(produce.quantiles[1].from_s, 0.003);
    }

    #[test]
    fn the_requests_of_others_show_by_their_names_or_by_their_number() {
        let is_mixed_by = |topic: &str, client: &str, total_us, produces| {
            let (topic, client) = (Some(topic.to_owned()), Some(client.to_owned()));
            let (api, stage_us) = (Api::Produce, Default::default());
            let slow = SlowRequest {
                api,
                at_ms: 0,
                shard: 0,
                total_us,
                stage_us,
                topic,
                partition: None,
                follower: None,
                client,
                user: None,
                address: None,
            };
            let nodes = vec![NodeSamples { slowest: vec![slow], ..node(1, vec![band(1_000, "send", 100)]) }];
            is_mixed(&Samples { nodes, missing: Vec::new() }, Some(&["own".to_owned()]), Some("bench"), Some(produces))
        };
        assert!(!is_mixed_by("own", "bench", 900_000, 1_000) && !is_mixed_by("other", "shop", 300, 1_000));
        assert!(is_mixed_by("other", "bench", 900_000, 1_000) && is_mixed_by("own", "shop", 900_000, 1_000));
        assert!(is_mixed_by("own", "bench", 300, 500));
    }

    #[test]
    fn a_standstill_of_the_warm_up_does_not_count() {
        let stops = |count, total_us, longest_us| vec![Standstill { shard: 0, cause: StandstillCause::Stop, count, total_us, longest_us }];
        let with = |standstills| NodeSamples { standstills: Some(standstills), ..node(1, Vec::new()) };
        for (after, wanted) in [(stops(1, 900, 900), Vec::new()), (stops(3, 1_100, 900), stops(2, 200, 100))] {
            let mut after = with(after);
            assert_eq!(leave_out(&mut after, Some(&with(stops(1, 900, 900)))), Ok(()));
            assert_eq!(after.standstills, Some(wanted));
        }
    }

    #[test]
    fn samples_of_other_seconds_are_kept_whole_and_said_to_be_so() {
        let before = node(1, vec![band(5, "send", 100)]);
        let restarted = NodeSamples { started_ms: 12_000, ..before.clone() };
        let long_run = NodeSamples { from_ms: 100_000, until_ms: 1_000_000, ..before.clone() };
        for (mut after, wanted) in [(restarted, "restart"), (long_run, "last 900 s")] {
            assert!(leave_out(&mut after, Some(&before)).is_err_and(|why| why.contains(wanted)));
            assert_eq!(after.shards, before.shards);
        }
    }

    #[test]
    fn the_second_question_begins_with_the_interval_of_the_first() {
        for into_ms in [1, 2_499, 2_500, 5_000] {
            for elapsed_ms in [0, 1_000, 4_999, 60_000] {
                let before = NodeSamples { until_ms: 10_000 + into_ms, ..node(1, Vec::new()) };
                let last_ms = window(&before, Duration::from_millis(elapsed_ms as u64)).last_ms;
                assert!((10_000..15_000).contains(&(before.until_ms + elapsed_ms - last_ms)), "{into_ms} {elapsed_ms}");
            }
        }
    }
}
