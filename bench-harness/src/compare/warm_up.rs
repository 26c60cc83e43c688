//! Decides when a kept server is warm. Pure.
//!
//! A JVM compiles its code while it runs, so it gets faster for a minute or longer. Both servers therefore get blocks of the comparison's
//! own load until they no longer improve: the median of the last four blocks is at most 3 % below the median of the four blocks before
//! them, for the CPU time per record and for the median latency. Four blocks of five seconds show an improvement of 1 % per block, and
//! noise at worst adds blocks.

use crate::result::comparison::{End, WarmBlock};
use crate::result::figures::server_cost;
use crate::result::{Metric, RunResult};
use crate::stats;

/// Length of a block, seconds.
const BLOCK_S: u32 = 5;
/// Blocks whose median is compared with that of as many blocks before them.
const SPAN: usize = 4;
/// Both for a JVM that is warm from other loads.
const AGAIN: (u32, usize) = (3, 2);
/// A figure still improves if its median falls by a larger share.
const TOLERANCE: f64 = 0.03;
/// Fewest seconds of load for Apache Kafka: its JVM may pause in between before it compiles the next methods.
const JVM_S: u32 = 60;

/// Fewest seconds of load for the JVMs of a target, whose compilers share the host's CPUs; 0 unless it is Apache Kafka.
pub(super) fn jvm_s(target: &str) -> u32 {
    let nodes = target.rsplit(',').find_map(|option| option.strip_prefix("nodes=")?.parse().ok());
    if target.starts_with("kafka") { JVM_S * nodes.unwrap_or(1) } else { 0 }
}

impl WarmBlock {
    pub(super) fn of(result: &RunResult) -> WarmBlock {
        let cost = server_cost(result);
        let percent = || cost.as_ref()?.server.as_ref().map(|server| server.cpu_percent);
        let p50 = |metric| result.latency(metric)?.quantile(0.5).map(|ns| ns as f64 / 1e3);
        WarmBlock {
            cpu: cost.as_ref().and_then(|cost| cost.server_cpu_s_per_million).or_else(percent),
            p50_us: p50(Metric::ProduceResponse).or_else(|| p50(Metric::E2eResponse)),
        }
    }
}

/// Fewest and most seconds of load of a warm-up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bounds {
    pub(super) least_s: u32,
    pub(super) most_s: u32,
    /// Seconds of a block, and the blocks of a median; `None`: the trend does not matter.
    judged: Option<(u32, usize)>,
}

/// What the comparisons of a series know of each other.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Series {
    /// Longest warm-up of a JVM that is warm from other loads.
    pub(crate) rewarm_max_s: u32,
    /// Seconds of warm-up that A and B have had since their start.
    pub(crate) loaded_s: [u32; 2],
}

impl Bounds {
    /// `--keep`, `--keep-max` and the minimum for a JVM. A longer `--keep` wins over `--keep-max`.
    pub(super) fn new(keep_s: u32, keep_max_s: u32, jvm_s: u32) -> Bounds {
        let most_s = keep_max_s.max(keep_s);
        Bounds { least_s: keep_s.max(jvm_s).min(most_s), most_s, judged: Some((BLOCK_S, SPAN)) }
    }

    /// The same in a series, for a server that had `loaded_s` already. Only Apache Kafka is judged.
    pub(super) fn in_series(keep_s: u32, keep_max_s: u32, jvm_s: u32, loaded_s: u32, rewarm_max_s: u32) -> Bounds {
        match jvm_s {
            0 => Bounds { least_s: keep_s, most_s: keep_s, judged: None },
            _ if loaded_s < jvm_s => Bounds::new(keep_s, keep_max_s, jvm_s - loaded_s),
            _ => Bounds { judged: Some(AGAIN), ..Bounds::new(keep_s, keep_max_s.min(rewarm_max_s), 0) },
        }
    }

    /// Seconds of the next block after `seconds` of load, or how the warm-up ended.
    pub(super) fn next(self, blocks: &[WarmBlock], seconds: u32) -> Result<u32, End> {
        let (block_s, trend) = self.judged.map_or((BLOCK_S, End::Fixed), |(block_s, span)| (block_s, trend(blocks, span)));
        let left_s = self.most_s.saturating_sub(seconds);
        match trend {
            End::Warm if seconds >= self.least_s => Err(End::Warm),
            _ if left_s == 0 => Err(trend),
            _ => Ok(left_s.min(block_s)),
        }
    }
}

/// Whether a server that was measured in these blocks still gets faster.
fn trend(blocks: &[WarmBlock], span: usize) -> End {
    let figures: [fn(&WarmBlock) -> Option<f64>; 2] = [|block| block.cpu, |block| block.p50_us];
    let falls: Vec<bool> = figures.iter().filter_map(|of| falls(&blocks.iter().filter_map(of).collect::<Vec<_>>(), span)).collect();
    match falls.as_slice() {
        [] => End::TooShort,
        some if some.contains(&true) => End::StillFaster,
        _ => End::Warm,
    }
}

/// Whether the last values are lower than those before them; `None` for too few values.
fn falls(values: &[f64], span: usize) -> Option<bool> {
    let (rest, last) = values.split_at_checked(values.len().checked_sub(span)?)?;
    let before = &rest[rest.len().checked_sub(span)?..];
    Some(stats::median(last)? < stats::median(before)? * (1.0 - TOLERANCE))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::result::comparison::{Side, WarmUp};
    use crate::stats::SplitMix64;

    /// Warms up a server whose figures follow `curve`, a function of the seconds of load.
    fn warmed(bounds: Bounds, curve: impl Fn(f64) -> WarmBlock) -> (End, u32) {
        let (mut blocks, mut seconds) = (Vec::new(), 0);
        loop {
            match bounds.next(&blocks, seconds) {
                Ok(more) => {
                    blocks.push(curve(f64::from(seconds)));
                    seconds += more;
                }
                Err(end) => return (end, seconds),
            }
        }
    }

    fn both(value: f64) -> WarmBlock {
        WarmBlock { cpu: Some(value), p50_us: Some(value * 100.0) }
    }

    const NATIVE: Bounds = Bounds { least_s: 8, most_s: 180, judged: Some((BLOCK_S, SPAN)) };
    const JVM: Bounds = Bounds { least_s: 60, most_s: 180, ..NATIVE };

    #[test]
    fn a_jvm_gets_a_minute_unless_the_limit_is_lower() {
        assert_eq!(Bounds::new(8, 180, jvm_s("kafka")), JVM);
        assert_eq!(Bounds::new(8, 180, jvm_s("coreline,nodes=3")), NATIVE);
        assert_eq!(Bounds::new(8, 300, jvm_s("kafka,nodes=3,heap=1g")), Bounds { least_s: 180, most_s: 300, ..NATIVE });
        assert_eq!(Bounds::new(2, 10, jvm_s("kafka")), Bounds { least_s: 10, most_s: 10, ..NATIVE });
        assert_eq!(Bounds::new(300, 180, jvm_s("coreline,nodes=3")), Bounds { least_s: 300, most_s: 300, ..NATIVE });
    }

    #[test]
    fn a_series_shortens_the_warm_up_only_of_a_jvm_that_had_its_minute_and_no_longer_improves() {
        let bounds = |jvm_s, loaded_s| Bounds::in_series(8, 180, jvm_s, loaded_s, 30);
        assert_eq!(bounds(60, 0), JVM);
        assert_eq!(warmed(bounds(60, 10), |_| both(1.0)), (End::Warm, 50));
        assert_eq!(warmed(bounds(60, 60), |_| both(1.0)), (End::Warm, 12));
        assert_eq!(warmed(bounds(60, 60), |s| both(100.0 - s)), (End::StillFaster, 30));
        assert_eq!(warmed(bounds(0, 0), |_| both(1.0)), (End::Fixed, 8));
    }

    #[test]
    fn a_constant_server_is_warm_as_soon_as_it_can_be_judged() {
        assert_eq!(warmed(NATIVE, |_| both(1.0)), (End::Warm, 40));
        assert_eq!(warmed(JVM, |_| both(1.0)), (End::Warm, 60));
    }

    #[test]
    fn a_curve_that_falls_and_levels_ends_when_it_is_level() {
        let (end, seconds) = warmed(JVM, |s| both(1.0 + 2.0 * (-s / 25.0).exp()));
        let left = 2.0 * (-f64::from(seconds) / 25.0).exp();
        assert!(end == End::Warm && (80..=130).contains(&seconds) && left < 0.05, "{end:?} {seconds} {left}");
    }

    #[test]
    fn one_figure_that_falls_is_enough_to_go_on() {
        let (end, seconds) = warmed(NATIVE, |s| WarmBlock { cpu: Some(if s < 70.0 { 2.0 } else { 1.0 }), p50_us: Some(5.0) });
        assert_eq!((end, seconds), (End::Warm, 40), "a step after the end cannot be seen");
        let (end, seconds) = warmed(NATIVE, |s| WarmBlock { cpu: Some(1.0), p50_us: Some(1000.0 - 10.0 * s.min(70.0)) });
        assert!(end == End::Warm && seconds > 75, "{end:?} {seconds}");
        assert_eq!(warmed(NATIVE, |_| WarmBlock { cpu: None, p50_us: Some(1.0) }), (End::Warm, 40), "CPU time is not known");
    }

    #[test]
    fn a_curve_that_never_levels_ends_at_the_limit() {
        assert_eq!(warmed(JVM, |s| both(0.98_f64.powf(s / 5.0))), (End::StillFaster, 180));
        assert_eq!(warmed(Bounds { least_s: 4, most_s: 12, ..NATIVE }, |_| both(1.0)), (End::TooShort, 12));
        assert_eq!(warmed(Bounds { least_s: 4, most_s: 45, ..NATIVE }, |_| WarmBlock::default()), (End::TooShort, 45), "no figures");
    }

    #[test]
    fn noise_costs_a_few_blocks_and_never_the_whole_time() {
        let mut all = Vec::new();
        for seed in 0..200 {
            let random = std::cell::RefCell::new(SplitMix64::new(seed));
            // Up to 10 % in both directions, and now and then a block that a neighbour disturbed.
            let noisy = || {
                let mut random = random.borrow_mut();
                let disturbed = if random.below(10) == 0 { 2.0 } else { 1.0 };
                disturbed * (0.9 + 0.2 * random.below(1000) as f64 / 1000.0)
            };
            let (end, seconds) = warmed(JVM, |_| WarmBlock { cpu: Some(noisy()), p50_us: Some(noisy()) });
            assert_eq!(end, End::Warm, "seed {seed}");
            all.push(seconds);
        }
        all.sort_unstable();
        assert!(all[100] <= 75 && all[190] <= 110, "median {} s, 95 % {} s", all[100], all[190]);
    }

    #[test]
    fn a_report_says_how_long_it_took() {
        let warm_up = |side, seconds, end, blocks| {
            WarmUp { side, seconds, earlier_s: 0, end, blocks: vec![WarmBlock::default(); blocks] }.to_string()
        };
        assert_eq!(warm_up(Side::A, 74, End::Warm, 9), "A warm after 9 blocks, 74 s");
        assert_eq!(warm_up(Side::B, 180, End::StillFaster, 36), "B still getting faster after 36 blocks, 180 s");
        assert_eq!(warm_up(Side::A, 4, End::TooShort, 1), "A perhaps not warm after 1 block, 4 s");
    }
}
