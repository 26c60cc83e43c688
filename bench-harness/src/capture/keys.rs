//! `KeySample`: the hashes of some keys, and a distribution of keys that would give such a sample. Pure.

use coreline_client::partitioner::murmur2;

/// Every key that was offered has had the same chance to be in it.
#[derive(Clone, Debug)]
pub(super) struct KeySample {
    hashes: Vec<u32>,
    capacity: usize,
    offered: u64,
    random: u64,
}

/// The key of rank `r` has the weight `1 / r^exponent`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Keys {
    pub(super) count: f64,
    pub(super) exponent: f64,
}

impl KeySample {
    pub(super) fn new(capacity: usize) -> KeySample {
        KeySample { hashes: Vec::new(), capacity, offered: 0, random: 0x9e37_79b9_7f4a_7c15 }
    }

    /// Returns whether it has kept the key.
    pub(super) fn offer(&mut self, key: &[u8]) -> bool {
        self.offered += 1;
        if self.hashes.len() < self.capacity {
            self.hashes.push(murmur2(key));
            return true;
        }
        // xorshift64
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.hashes.get_mut((self.random % self.offered) as usize).map(|hash| *hash = murmur2(key)).is_some()
    }

    /// The distribution that gives as many different keys, and the same share to the hottest. `seen_share` is that of the partitions from
    /// which the sample comes.
    pub(super) fn fit(&self, seen_share: f64) -> Keys {
        let mut hashes = self.hashes.clone();
        hashes.sort_unstable();
        let uses = || hashes.chunk_by(|a, b| a == b).map(<[u32]>::len);
        let (draws, different, most) = (hashes.len() as f64, uses().count() as f64, uses().max().unwrap_or(0) as f64);
        let with = |exponent: f64| {
            // Half a key less, because a sample is never expected to have all of them.
            let is_enough = |power: f64| Keys { count: power.exp(), exponent }.different_among(draws) >= different - 0.5;
            Keys { count: lowest(different.max(1.0).ln(), KEYS_MAX.ln(), is_enough).exp().round(), exponent }
        };
        let mean = draws / with(0.0).count;
        let fit = match different == draws {
            true => Keys { count: KEYS_MAX, exponent: 0.0 },
            false if most <= mean + 5.0 * mean.sqrt() + 3.0 => with(0.0),
            false => with(lowest(0.0, EXPONENT_MAX, |exponent| with(exponent).hottest_share() >= most / draws)),
        };
        Keys { count: (fit.count / seen_share).round().clamp(1.0, KEYS_MAX), ..fit }
    }
}

impl Keys {
    /// Runs of ranks with about the same weight: their length, and that weight.
    fn runs(self) -> impl Iterator<Item = (f64, f64)> {
        let starts = std::iter::successors(Some(1.0f64), |rank| Some((rank * 1.2).ceil())).take_while(move |rank| *rank <= self.count);
        starts.map(move |start| {
            let length = (start * 1.2).ceil().min(self.count + 1.0) - start;
            (length, (start + (length - 1.0) / 2.0).powf(-self.exponent))
        })
    }

    fn hottest_share(self) -> f64 {
        1.0 / self.runs().map(|(length, weight)| length * weight).sum::<f64>()
    }

    fn different_among(self, draws: f64) -> f64 {
        let hottest = self.hottest_share();
        self.runs().map(|(length, weight)| length * (1.0 - (1.0 - (hottest * weight).min(1.0)).powf(draws))).sum()
    }
}

/// The lowest value from which on a condition holds, or `high`.
fn lowest(mut low: f64, mut high: f64, holds: impl Fn(f64) -> bool) -> f64 {
    for _ in 0..16 {
        let middle = (low + high) / 2.0;
        *(if holds(middle) { &mut high } else { &mut low }) = middle;
    }
    high
}

/// The limits of a scenario.
const KEYS_MAX: f64 = 1e6;
const EXPONENT_MAX: f64 = 10.0;

#[cfg(test)]
mod tests {
    use super::*;

    fn fitted(count: u32, exponent: f64) -> Keys {
        let weights = (1..=count).scan(0.0, |sum, rank| {
            *sum += f64::from(rank).powf(-exponent);
            Some(*sum)
        });
        let bounds: Vec<f64> = weights.collect();
        let mut sample = KeySample::new(8_192);
        for draw in 0..50_000u32 {
            let point = f64::from(murmur2(&draw.to_be_bytes())) / f64::from(u32::MAX) * bounds[bounds.len() - 1];
            sample.offer(format!("key-{}", bounds.partition_point(|bound| *bound < point)).as_bytes());
        }
        sample.fit(1.0)
    }

    #[test]
    fn the_distribution_of_a_sample_is_found() {
        for (count, exponent) in [(1, 0.0), (50, 0.0), (100_000, 0.0), (1_000, 1.2), (20_000, 0.8)] {
            let fit = fitted(count, exponent);
            assert!((fit.count / f64::from(count)).ln().abs() < 0.3 && (fit.exponent - exponent).abs() < 0.06, "{count}: {fit:?}");
        }
    }
}
