//! `Keys`: the keys of a keyed load, and how often each is used.

use crate::scenario::{KeyDistribution, Producers};
use coreline_client::partitioner::murmur2;

/// The keys, numbered from 0.
#[derive(Debug, Default)]
pub(super) struct Keys {
    /// All keys, one after the other.
    pub(super) bytes: Vec<u8>,
    /// The hash of each, by which Kafka's clients choose the partition.
    hashes: Vec<u32>,
    /// The keys are dealt to so many partitions in turn; 1 if their hashes choose the partition.
    dealt_to: u32,
    /// For a skewed distribution: the share of the records that have this key or an earlier one of those dealt with it, in parts of 2^64.
    bounds: Vec<Vec<u64>>,
}

/// The key of this number.
pub(super) fn key(number: u32, bytes: u32) -> Vec<u8> {
    let mut key = format!("{:08x}", number.wrapping_mul(0x9e37_79b1)).into_bytes();
    key.resize(bytes as usize, b'k');
    key
}

impl Keys {
    pub(super) fn new(p: &Producers, partitions: u32) -> Keys {
        let mut keys = Keys { dealt_to: partitions.min(p.keys), ..Keys::default() };
        for number in 0..p.keys {
            let key = key(number, p.key_bytes);
            keys.hashes.push(murmur2(&key) & 0x7fff_ffff);
            keys.bytes.extend_from_slice(&key);
        }
        if let KeyDistribution::Zipf { exponent } = p.key_distribution {
            for first in 1..=keys.dealt_to {
                let weights = || (first..=p.keys).step_by(keys.dealt_to as usize).map(|rank| f64::from(rank).powf(-exponent));
                let (total, mut so_far) = (weights().sum::<f64>(), 0.0);
                let bound = |weight: f64| {
                    so_far += weight;
                    (so_far / total * u64::MAX as f64) as u64
                };
                let bounds = weights().map(bound).collect();
                keys.bounds.push(bounds);
            }
        }
        keys
    }

    /// The key of a producer's record number `turn`, among those that a partition was dealt; `random` is any 64 bits.
    #[inline]
    pub(super) fn draw_for(&self, partition: u32, distribution: KeyDistribution, turn: u64, random: u64) -> u32 {
        let first = partition % self.dealt_to;
        let count = u64::from((self.hashes.len() as u32 - first).div_ceil(self.dealt_to));
        let place = match distribution {
            KeyDistribution::Uniform => random % count,
            KeyDistribution::RoundRobin => turn % count,
            KeyDistribution::Zipf { .. } => (self.bounds[first as usize].partition_point(|bound| *bound < random) as u64).min(count - 1),
        };
        first + place as u32 * self.dealt_to
    }

    /// The partition of a key in a topic of so many.
    #[inline]
    pub(super) fn partition(&self, key: u32, partitions: u32) -> u32 {
        self.hashes[key as usize] % partitions
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::{Overrides, load};

    fn uses(distribution: &str) -> Vec<u64> {
        let set = vec!["producers.keys=4".to_owned(), format!("producers.key_distribution={distribution}")];
        let producers = load("keyed-small", &Overrides { set, ..Overrides::default() }).expect("sound").stream().producers.clone();
        let keys = Keys::new(&producers, 1);
        let mut uses = vec![0; 4];
        for turn in 0..2_500_u64 {
            uses[keys.draw_for(0, producers.key_distribution, turn, turn.wrapping_mul(0x9e37_79b9_7f4a_7c15)) as usize] += 1;
        }
        uses
    }

    #[test]
    fn each_key_is_used_as_often_as_its_distribution_says() {
        for (distribution, wanted) in [("uniform", [625; 4]), ("round-robin", [625; 4]), ("zipf", [1_200, 600, 400, 300])] {
            let uses = uses(distribution);
            assert!(uses.iter().zip(wanted).all(|(used, wanted)| used.abs_diff(wanted) < 10), "{distribution}: {uses:?}");
        }
    }
}
