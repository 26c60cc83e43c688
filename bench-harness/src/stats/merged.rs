//! The ratio of a percentile of all records of two sides, with an interval from the blocks that the records came in. Pure.
//!
//! A mean of the blocks' percentiles hides a block that was very slow, so the histograms are merged. The records of a block are correlated,
//! so the bootstrap draws whole pairs and merges those. Its interval is lopsided if one block decides a percentile, and stays so.
//! A bootstrap of few pairs is too narrow, so the interval also covers Student's interval of the pairs' own ratios.

use coreline_tuning::prove::stats::{mean, t_quantile};

use super::latency::Latency;
use super::{RESAMPLES, Ratio, SplitMix64, central};

/// The width of a histogram's bucket, as a logarithm.
const BUCKET: f64 = 0.001;

/// The records of A and of B that are drawn together: those of a pair. A noise pair has only one side.
pub(crate) type Draw = [Latency; 2];

/// The histograms of one side, so that a quantile of any mix of them takes no merging.
struct Ranks {
    /// The buckets that any of them has, ascending: the highest value, and the records of each histogram up to it.
    buckets: Vec<(u64, Vec<u64>)>,
}

impl Ranks {
    fn of(draws: &[Draw], side: usize) -> Ranks {
        let own = draws.iter().enumerate().flat_map(|(index, draw)| draw[side].buckets().map(move |(_, ns, count)| (ns, index, count)));
        let mut all = Vec::from_iter(own);
        all.sort_unstable();
        let mut sums = vec![0; draws.len()];
        let bucket = |same: &[(u64, usize, u64)]| {
            same.iter().for_each(|(_, index, count)| sums[*index] += count);
            (same[0].0, sums.clone())
        };
        Ranks { buckets: all.chunk_by(|one, other| one.0 == other.0).map(bucket).collect() }
    }

    /// The logarithm of the quantile, if each histogram counts so many times.
    fn log_at(&self, quantile: f64, times: &[u64]) -> Option<f64> {
        let records = |sums: &[u64]| sums.iter().zip(times).map(|(sum, times)| sum * times).sum::<u64>();
        let rank = ((quantile * records(&self.buckets.last()?.1) as f64).ceil() as u64).max(1);
        let (ns, _) = self.buckets.get(self.buckets.partition_point(|(_, sums)| records(sums) < rank))?;
        Some(((*ns).max(1) as f64).ln())
    }
}

/// The quantile of all records of one side; `None` if they are too few.
pub(crate) fn quantile(draws: &[Draw], side: usize, quantile: f64) -> Option<u64> {
    let mut all = Latency::default();
    draws.iter().for_each(|draw| all.merge(&draw[side]));
    all.quantile(quantile)
}

/// B / A of that quantile. `None` without a pair that has records on both sides.
pub(crate) fn ratio(draws: &[Draw], quantile: f64, seed: u64) -> Option<Ratio> {
    let of_pair = |[a, b]: &Draw| Some((b.at_rank(quantile)?.max(1) as f64 / a.at_rank(quantile)?.max(1) as f64).ln());
    let of_pairs = Some(Vec::from_iter(draws.iter().filter_map(of_pair))).filter(|logs| !logs.is_empty())?;
    let [a, b] = [0, 1].map(|side| Ranks::of(draws, side));
    let log = |times: &[u64]| Some(b.log_at(quantile, times)? - a.log_at(quantile, times)?);
    let point = log(&vec![1; draws.len()])?;
    let mut random = SplitMix64::new(seed);
    let resample = |_| {
        let mut times = vec![0; draws.len()];
        draws.iter().for_each(|_| times[random.below(draws.len())] += 1);
        log(&times)
    };
    let (low, high) = central((0..RESAMPLES).filter_map(resample).chain([point]).collect());
    let (pairs, (middle, half)) = (of_pairs.len(), usual_pair(of_pairs));
    let (low, high) = (low.min(middle - half).min(point - BUCKET), high.max(middle + half).max(point + BUCKET));
    Some(Ratio { point: point.exp(), low: low.exp(), high: high.exp(), pairs })
}

/// The middle and half the width of Student's interval. It only ever widens the bootstrap's, which has the extreme pairs. So from eight
/// pairs on it is that of a trimmed mean (Tukey and McLaughlin), or one slow block would widen it on both sides.
fn usual_pair(mut logs: Vec<f64>) -> (f64, f64) {
    logs.sort_by(f64::total_cmp);
    let cut = logs.len().saturating_sub(3) / 5;
    let kept = &logs[cut..logs.len() - cut];
    let winsorized = Vec::from_iter(logs.iter().map(|log| log.clamp(kept[0], kept[kept.len() - 1])));
    let (center, freedom) = (mean(&winsorized), kept.len() as f64 - 1.0);
    let error = (winsorized.iter().map(|log| (log - center).powi(2)).sum::<f64>() / (freedom * kept.len() as f64)).sqrt();
    (mean(kept), if freedom > 0.0 { error * t_quantile(0.975, freedom) } else { f64::INFINITY })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::super::latency::Recorder;
    use super::*;

    /// A thousand records from `us` to twice that, and so many of 1 s.
    pub(crate) fn block(us: f64, stalled: u64) -> Latency {
        thread_local!(static RECORDER: std::cell::RefCell<Recorder> = Default::default());
        RECORDER.with_borrow_mut(|recorder| {
            (1..=10).for_each(|tenth| recorder.record((us * 1e3 * (1.0 + f64::from(tenth) / 10.0)) as u64, 100));
            (stalled > 0).then(|| recorder.record(1_000_000_000, stalled));
            recorder.take().unwrap()
        })
    }

    #[test]
    fn one_slow_block_decides_the_percentile_and_stretches_the_interval_to_its_own_side() {
        let mut draws = Vec::from_iter((0..8).map(|pair| [block(100.0 + f64::from(pair), 0), block(107.0 - f64::from(pair), 0)]));
        let even = ratio(&draws, 0.99, 1).unwrap();
        assert!(even.point == 1.0 && even.low > 0.9 && even.high < 1.1, "{even:?}");
        draws[2][1] = block(100.0, 500);
        let stalled = ratio(&draws, 0.99, 1).unwrap();
        assert_eq!(quantile(&draws, 1, 0.99).map(|ns| ns / 10_000_000), Some(100));
        assert!(stalled.point > 4_000.0 && (0.9..1.0).contains(&stalled.low) && stalled.high >= stalled.point, "{stalled:?}");
        assert!(ratio(&draws, 0.5, 1).unwrap().high < 1.2, "the median hardly moves");
    }

    #[test]
    fn a_side_that_is_slower_in_every_pair_loses_whatever_its_worst_block_was() {
        let mut draws = vec![[block(500.0, 0), block(100.0, 0)]; 10];
        draws[4][0] = block(500.0, 500);
        assert!(ratio(&draws, 0.99, 1).unwrap().high < 0.25);
    }

    #[test]
    fn the_interval_covers_the_truth_about_as_often_as_it_says() {
        let mut random = SplitMix64::new(3);
        let mut noisy = || block(100.0 * (0.2 * ((0..12).map(|_| random.below(1_000)).sum::<usize>() as f64 / 1e3 - 6.0)).exp(), 0);
        let missed = [4, 6, 10].map(|pairs| {
            let mut misses = |seed: &u64| {
                let draws = Vec::from_iter((0..pairs).map(|_| [noisy(), noisy()]));
                ratio(&draws, 0.99, *seed).is_some_and(|ratio| ratio.low > 1.0 || ratio.high < 1.0)
            };
            (0..30).filter(&mut misses).count()
        });
        assert!(missed.iter().sum::<usize>() <= 7, "{missed:?} of 30 each; 4.5 of all are what 95 % lets through");
    }
}
