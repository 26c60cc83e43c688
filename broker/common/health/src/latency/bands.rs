//! Percentiles and stacks of stages from bands of latency. Pure.
//!
//! A stack adds up the stages of the same requests. Percentiles of single stages belong to different requests and are never added.

use std::collections::BTreeMap;

use serde::Serialize;

use super::samples::{BANDS, BOUNDS_US, Band};
use super::verdict::Cause;

/// Upper bounds of the bands that hold the percentiles; a minute stands for all that is longer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Percentiles {
    /// `None` without requests.
    pub p50_us: Option<u64>,
    /// `None` below 100 requests.
    pub p99_us: Option<u64>,
    /// `None` below 1,000 requests.
    pub p999_us: Option<u64>,
    /// `None` without requests.
    pub max_us: Option<u64>,
}

/// Where a set of requests spent its time.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Stack {
    /// `all`, `slowest 1 %` or `slowest 0.1 %`.
    pub name: &'static str,
    /// Their number, rounded up.
    pub requests: u64,
    /// Their mean latency.
    pub mean_us: u64,
    /// The largest first.
    pub stages: Vec<StageShare>,
}

/// One stage's part of a stack or of a request.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct StageShare {
    /// Its name, as in the metrics.
    pub stage: String,
    /// What it points to.
    pub cause: Cause,
    /// 0 to 1.
    pub share: f64,
    /// Time per request.
    pub mean_us: u64,
}

/// Requests by band.
pub(super) struct Counts([u64; BANDS]);

/// The slowest requests, as the share that they have of each band.
pub(super) struct Tail {
    requests: u64,
    shares: [f64; BANDS],
}

impl Counts {
    pub(super) fn of(bands: &[&Band]) -> Counts {
        let mut counts = [0; BANDS];
        bands.iter().for_each(|band| counts[place(band)] += u64::from(band.requests));
        Counts(counts)
    }

    pub(super) fn requests(&self) -> u64 {
        self.0.iter().sum()
    }

    pub(super) fn percentiles(&self) -> Percentiles {
        let all = self.requests();
        let without_slowest = |left_out: u64, requests_min: u64| {
            let mut seen = 0;
            let band = self.0.iter().rposition(|requests| {
                seen += requests;
                seen > left_out
            });
            band.filter(|_| all >= requests_min).map(|band| BOUNDS_US[band.min(BOUNDS_US.len() - 1)])
        };
        Percentiles {
            p50_us: without_slowest(all / 2, 1),
            p99_us: without_slowest(all / 100, 100),
            p999_us: without_slowest(all / 1_000, 1_000),
            max_us: without_slowest(0, 1),
        }
    }

    /// The slowest one in `one_in` requests, and at least one.
    pub(super) fn tail(&self, one_in: u64) -> Tail {
        let requests = self.requests().div_ceil(one_in);
        let (mut shares, mut left) = ([0.0; BANDS], requests);
        for (share, &count) in shares.iter_mut().zip(&self.0).rev() {
            let taken = left.min(count);
            *share = taken as f64 / count.max(1) as f64;
            left -= taken;
        }
        Tail { requests, shares }
    }
}

impl Tail {
    /// The same without the requests of a shorter tail.
    pub(super) fn without(&self, slower: &Tail) -> Tail {
        Tail { requests: self.requests - slower.requests, shares: std::array::from_fn(|band| self.shares[band] - slower.shares[band]) }
    }

    /// The microseconds by stage that its requests have in this band.
    pub(super) fn times<'a>(&self, band: &'a Band) -> impl Iterator<Item = (&'a str, f64)> + use<'a> {
        let share = self.shares[place(band)];
        band.stage_us.iter().map(move |(stage, us)| (stage.as_str(), *us as f64 * share))
    }

    pub(super) fn stack(&self, name: &'static str, bands: &[&Band]) -> Stack {
        let stages = shares(bands.iter().flat_map(|band| self.times(band)), self.requests);
        Stack { name, requests: self.requests, mean_us: stages.iter().map(|stage| stage.mean_us).fold(0, u64::saturating_add), stages }
    }
}

/// The stages of so many requests, the largest first.
pub(super) fn shares<'a>(times: impl Iterator<Item = (&'a str, f64)>, requests: u64) -> Vec<StageShare> {
    let share = |Ranked { key, sum, share }: Ranked<&str>| StageShare {
        stage: key.to_owned(),
        cause: Cause::of(key),
        share,
        mean_us: (sum / requests.max(1) as f64).round() as u64,
    };
    ranked(times).into_iter().map(share).collect()
}

/// A key with the sum of its weights, and the share of that in all.
pub(super) struct Ranked<K> {
    pub(super) key: K,
    sum: f64,
    pub(super) share: f64,
}

/// The keys that have any weight, the heaviest first.
pub(super) fn ranked<K: Ord>(weights: impl Iterator<Item = (K, f64)>) -> Vec<Ranked<K>> {
    let mut sums = BTreeMap::new();
    weights.filter(|(_, weight)| *weight > 0.0).for_each(|(key, weight)| *sums.entry(key).or_insert(0.0) += weight);
    let all: f64 = sums.values().sum();
    let mut ranked: Vec<_> = sums.into_iter().map(|(key, sum)| Ranked { key, sum, share: sum / all }).collect();
    ranked.sort_by(|a, b| b.sum.total_cmp(&a.sum));
    ranked
}

fn place(band: &Band) -> usize {
    usize::from(band.band).min(BANDS - 1)
}
