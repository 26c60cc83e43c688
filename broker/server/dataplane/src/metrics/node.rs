//! The metrics of a whole node from those of its shards, for `/metrics/node`. Pure.

use super::registry::Gauge;
use super::shard::{ApiSnapshot, Buckets, ShardSnapshot};

/// Adds up the shards. The bands of the result are not valid.
pub(super) fn sum(shards: &[ShardSnapshot]) -> Option<ShardSnapshot> {
    let (first, others) = shards.split_first()?;
    let mut node = first.clone();
    for shard in others {
        node.counters.iter_mut().zip(&shard.counters).for_each(|(sum, n)| *sum = sum.wrapping_add(*n));
        for ((all, one), gauge) in node.gauges.iter_mut().zip(&shard.gauges).zip(Gauge::ALL) {
            *all = combine(*gauge, *all, *one);
        }
        node.timings.iter_mut().zip(&shard.timings).for_each(|(sum, times)| add_if_any(sum, times));
        // A stop hits all shards at once.
        node.standstill_us.iter_mut().zip(shard.standstill_us).for_each(|(most, us)| *most = us.max(*most));
        merge(&mut node.errors, &shard.errors, |error| error.0, |sum, error| sum.1 += error.1);
        merge(&mut node.skipped, &shard.skipped, |one| one.0, |sum, one| sum.1 += one.1);
        merge(&mut node.pauses, &shard.pauses, |pause| (pause.0, pause.1), |sum, pause| add(&mut sum.2, &pause.2));
        merge(&mut node.apis, &shard.apis, |api| api.api, add_api);
    }
    Some(node)
}

fn combine(gauge: Gauge, a: i64, b: i64) -> i64 {
    match gauge {
        // All shards see the same disk, and report 0 until they have looked.
        Gauge::DiskFreeBytes if a > 0 && b > 0 => a.min(b),
        Gauge::OldestTransaction | Gauge::ReplicaLagMax | Gauge::SpaceLow | Gauge::LongestTurn => a.max(b),
        Gauge::SlowFollowers | Gauge::BackgroundBudget | Gauge::WriteAmplification => a.max(b),
        Gauge::ReplicatedCostP50 | Gauge::ReplicatedCostP99 | Gauge::DurableCostP50 | Gauge::DurableCostP99 => a.max(b),
        _ => a.saturating_add(b),
    }
}

fn add_api(sum: &mut ApiSnapshot, api: &ApiSnapshot) {
    sum.requests += api.requests;
    add_if_any(&mut sum.total, &api.total);
    merge(&mut sum.stages, &api.stages, |stage| stage.0, |sum, stage| add(&mut sum.1, &stage.1));
}

fn merge<T: Clone, K: PartialEq>(all: &mut Vec<T>, more: &[T], key: impl Fn(&T) -> K, add: impl Fn(&mut T, &T)) {
    for one in more {
        match all.iter_mut().find(|known| key(known) == key(one)) {
            Some(known) => add(known, one),
            None => all.push(one.clone()),
        }
    }
}

pub(super) fn add_if_any(sum: &mut Option<Buckets>, more: &Option<Buckets>) {
    match sum {
        Some(sum) => more.iter().for_each(|more| add(sum, more)),
        None => sum.clone_from(more),
    }
}

fn add(sum: &mut Buckets, more: &Buckets) {
    sum.cumulative.iter_mut().zip(&more.cumulative).for_each(|(sum, n)| *sum += n);
    (sum.count, sum.sum_us) = (sum.count + more.count, sum.sum_us.wrapping_add(more.sum_us));
}
