//! The gate of `--fail-if-worse`: whether figures are worse than a limit allows. Pure.
//!
//! A figure is *worse* if its whole 95 % interval lies beyond the limit, and *not worse* if all of it is within. Otherwise the gate cannot
//! tell. That alone would fail equal builds on a noisy host: the limit is nothing beside a wide interval, one in forty of which lies too
//! high by chance, and a comparison has many. So the difference must also be one that chance seldom shows in any of the figures.

use coreline_tuning::prove::stats::{mean, t_quantile};
use serde::{Deserialize, Serialize};

use super::{Better, PAIRS_MIN, Ratio};

/// How seldom that is for a wide interval, and for a narrow one, which must also get across the limit by chance.
const CHANCE_IF_WIDE: f64 = 0.001;
const CHANCE_IF_NARROW: f64 = 0.025;
/// Half of a narrow interval is at most so many times the limit.
const NARROW: f64 = 1.5;
/// Fewest earlier results whose spread shows the noise, if they have no intervals.
const EARLIER_MIN: usize = 3;

/// The logarithm of a ratio, with its standard error and the degrees of freedom of that.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Estimate {
    /// The middle of its interval.
    log: f64,
    error: f64,
    freedom: f64,
    /// How far the measured ratio lies above that middle.
    lean: f64,
}

/// What a gate says of a figure, or of all. The worst is last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// The whole interval is within the limit.
    #[strum(to_string = "not worse")]
    NotWorse,
    /// The results prove neither.
    #[strum(to_string = "cannot tell")]
    CannotTell,
    /// The whole interval is beyond the limit.
    #[strum(to_string = "worse")]
    Worse,
}

/// A gate's answer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Gate {
    /// By which share a figure may be worse.
    pub limit: f64,
    /// The worst of its figures and reasons.
    pub outcome: Outcome,
    /// The figures that it has judged.
    pub figures: Vec<Gated>,
    /// What else decided.
    pub reasons: Vec<String>,
}

/// One figure of a gate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Gated {
    /// Name and unit.
    pub figure: String,
    /// The new value as a multiple of the old one, and the two ends of its 95 % interval.
    pub ratio: Option<[f64; 3]>,
    /// What that means.
    pub outcome: Outcome,
    /// Why the gate cannot tell, unless the interval covers the limit.
    pub why: Option<String>,
}

/// A figure to judge, or why there is no estimate of it.
pub(crate) struct Candidate {
    pub(crate) figure: String,
    pub(crate) better: Better,
    pub(crate) estimate: Result<Estimate, String>,
}

fn variance(values: &[f64]) -> f64 {
    let mean = mean(values);
    values.iter().map(|value| (value - mean).powi(2)).sum::<f64>() / (values.len().max(2) - 1) as f64
}

impl Estimate {
    /// A comparison's ratio with the same interval. No pair is left out: a regression may be rare and long.
    pub(crate) fn of_ratio(ratio: Option<Ratio>) -> Result<Estimate, String> {
        let Some(Ratio { point, low, high, pairs }) = ratio.filter(|ratio| ratio.pairs >= PAIRS_MIN) else {
            return Err(format!("it needs {PAIRS_MIN} pairs, and has {}", ratio.map_or(0, |ratio| ratio.pairs)));
        };
        let middle = Estimate::of_result((low * high).sqrt(), Some(((low, high), pairs)));
        Ok(Estimate { lean: point.ln() - middle.log, ..middle })
    }

    /// One result's value, with its 95 % interval and the number of pairs behind that, if it has one. The longer half counts for both.
    pub(crate) fn of_result(value: f64, interval: Option<((f64, f64), usize)>) -> Estimate {
        let Some(((low, high), pairs)) = interval.filter(|(_, pairs)| *pairs > 1) else {
            return Estimate { log: value.ln(), error: 0.0, freedom: 0.0, lean: 0.0 };
        };
        let freedom = pairs as f64 - 1.0;
        Estimate { log: value.ln(), error: (high / value).max(value / low).ln() / t_quantile(0.975, freedom), freedom, lean: 0.0 }
    }

    /// A result as a multiple of earlier ones. Results differ by their own errors, and by what the earlier ones differ beyond that.
    pub(crate) fn against(self, earlier: &[Estimate]) -> Result<Estimate, String> {
        let has_intervals = earlier.iter().chain([&self]).all(|result| result.freedom > 0.0);
        let (needed, count) = (if has_intervals { 1 } else { EARLIER_MIN }, earlier.len() as f64);
        if earlier.len() < needed {
            return Err(format!("it has {count} of the {needed} earlier valid results that it needs"));
        }
        let logs: Vec<f64> = earlier.iter().map(|result| result.log).collect();
        let within = earlier.iter().map(|result| result.error.powi(2)).sum::<f64>() / count;
        let parts = [
            (self.error.powi(2), self.freedom),
            (within / count, earlier.iter().map(|result| result.freedom).sum()),
            ((variance(&logs) - within).max(0.0) * (1.0 + 1.0 / count), count - 1.0),
        ];
        let sum: f64 = parts.iter().map(|(part, _)| part).sum();
        // Welch and Satterthwaite.
        let spread: f64 = parts.iter().map(|(part, freedom)| part.powi(2) / freedom.max(1.0)).sum();
        let freedom = if spread > 0.0 { sum.powi(2) / spread } else { 1.0 };
        Ok(Estimate { log: self.log - mean(&logs), error: sum.sqrt(), freedom, lean: 0.0 })
    }

    /// How far the truth lies on one side of it with this probability.
    fn reach(self, probability: f64) -> f64 {
        self.error * t_quantile(1.0 - probability, (self.freedom + 1e-6).floor().max(1.0))
    }
}

impl Gate {
    pub(crate) fn judge(limit: f64, candidates: Vec<Candidate>) -> Gate {
        // A figure that never varies raises no false alarm.
        let varying = candidates.iter().filter(|one| one.estimate.as_ref().is_ok_and(|estimate| estimate.error > 0.0)).count();
        let figures: Vec<Gated> = candidates.into_iter().map(|one| judge(one, limit, varying.max(1))).collect();
        let outcome = figures.iter().map(|one| one.outcome).max();
        let reasons = Vec::from_iter(outcome.is_none().then(|| "there is no figure to judge; see --figure".to_owned()));
        Gate { limit, outcome: outcome.unwrap_or(Outcome::CannotTell), figures, reasons }
    }

    /// Adds a reason for which its outcome is at least this.
    pub(crate) fn add(&mut self, outcome: Outcome, reason: String) {
        self.outcome = self.outcome.max(outcome);
        self.reasons.push(reason);
    }
}

fn judge(Candidate { figure, better, estimate }: Candidate, limit: f64, among: usize) -> Gated {
    let estimate = match estimate {
        Ok(estimate) => estimate,
        Err(why) => return Gated { figure, ratio: None, outcome: Outcome::CannotTell, why: Some(why) },
    };
    let (worse_by, allowed) = match better {
        Better::Lower => (estimate.log, limit.ln_1p()),
        Better::Higher => (-estimate.log, -(1.0 - limit).max(0.0).ln()),
    };
    let half = estimate.reach(0.025);
    let chance = if half <= NARROW * allowed { CHANCE_IF_NARROW } else { CHANCE_IF_WIDE };
    let (outcome, why) = match () {
        () if worse_by + half <= allowed => (Outcome::NotWorse, None),
        () if worse_by - half <= allowed => (Outcome::CannotTell, None),
        () if worse_by > estimate.reach(chance / among as f64) => (Outcome::Worse, None),
        () => (Outcome::CannotTell, Some("with this much noise, equal builds would differ so too often".to_owned())),
    };
    Gated { figure, ratio: Some([estimate.lean, -half, half].map(|end| (estimate.log + end).exp())), outcome, why }
}

#[cfg(test)]
mod tests {
    use coreline_tuning::prove::stats::interval;

    use super::super::SplitMix64;
    use super::*;

    /// The noise of a block's five figures: two medians, two p99 and the CPU time.
    const NOISE: [f64; 5] = [0.05, 0.05, 0.6, 0.6, 0.1];

    /// A figure on a shared host, where another program makes so many of the blocks up to three times slower.
    fn measure(random: &mut SplitMix64, level: f64, noise: f64, disturbed: f64) -> f64 {
        let mut uniform = || random.below(1 << 30) as f64 / f64::from(1 << 30);
        let normal = (0..12).map(|_| uniform()).sum::<f64>() - 6.0;
        level * (noise * normal).exp() * if uniform() < disturbed { 1.0 + 2.0 * uniform() } else { 1.0 }
    }

    /// How many of 1,000 gates at 10 % have each outcome.
    fn outcomes(noise: &[f64], mut estimate: impl FnMut(&mut SplitMix64, f64) -> Result<Estimate, String>) -> [u32; 3] {
        let (mut random, mut counts) = (SplitMix64::new(11), [0; 3]);
        for _ in 0..1_000 {
            let figure = |noise: &f64| Candidate { figure: String::new(), better: Better::Lower, estimate: estimate(&mut random, *noise) };
            counts[Gate::judge(0.1, noise.iter().map(figure).collect()).outcome as usize] += 1;
        }
        counts
    }

    /// With Student's interval alone, which is mostly the wider one and takes no time.
    fn compared(noise: &[f64], pairs: usize, truth: f64, disturbed: f64) -> [u32; 3] {
        outcomes(noise, |random, noise| {
            let mut log = |level| measure(random, level, noise, disturbed).ln();
            let (mean, half) = interval(&Vec::from_iter((0..pairs).map(|_| log(truth) - log(1.0))), 0.05);
            Estimate::of_ratio(Some(Ratio { point: mean.exp(), low: (mean - half).exp(), high: (mean + half).exp(), pairs }))
        })
    }

    #[test]
    fn equal_builds_hardly_ever_fail_and_a_delay_of_30_percent_mostly_does() {
        let busy = 1.0 / 30.0;
        for noise in [&NOISE[..], &[0.15; 3], &[1.0; 10]] {
            let failed: u32 = [4, 6, 10, 20].map(|pairs| compared(noise, pairs, 1.0, busy)[2]).iter().sum();
            assert!(failed <= 20, "{failed} of 4,000 with {noise:?}");
        }
        for (disturbed, least) in [(0.0, 990), (busy, 700)] {
            let [passed, _, failed] = compared(&NOISE, 10, 1.3, disturbed);
            assert!(passed == 0 && failed >= least, "{passed} passed, {failed} failed");
        }
        assert!(compared(&[0.02], 10, 1.0, 0.0)[0] >= 990, "a quiet figure passes");
        assert_eq!(compared(&NOISE, 3, 9.0, busy), [0, 1_000, 0]);
    }

    #[test]
    fn the_newest_result_is_judged_by_the_spread_of_the_earlier_ones() {
        let history = |earlier: usize, truth: f64| {
            outcomes(&[0.02], |random, noise| {
                let mut result = |level| Estimate::of_result(level * (noise * (random.below(2_001) as f64 / 1e3 - 1.0)).exp(), None);
                result(truth).against(&Vec::from_iter((0..earlier).map(|_| result(1.0))))
            })
        };
        assert_eq!([history(6, 1.0), history(6, 1.3), history(2, 9.0)], [[1_000, 0, 0], [0, 0, 1_000], [0, 1_000, 0]]);
    }

    #[test]
    fn a_rate_is_worse_when_it_falls() {
        let outcome = |value: f64| {
            let result = |value: f64| Estimate::of_result(value, Some(((value * 0.98, value * 1.02), 10)));
            let estimate = result(value).against(&[result(100.0)]);
            Gate::judge(0.1, vec![Candidate { figure: String::new(), better: Better::Higher, estimate }]).outcome
        };
        assert_eq!([150.0, 95.0, 90.0, 85.0].map(outcome), [Outcome::NotWorse, Outcome::NotWorse, Outcome::CannotTell, Outcome::Worse]);
    }
}
