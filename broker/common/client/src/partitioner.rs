//! Chooses the partition of a record: by hash of the key, round robin, or at random.

/// Strategies for records without a given partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
pub enum Spread {
    /// By the key's hash, as in Kafka's Java clients; records without a key use one partition per batch, round robin.
    Hash,
    /// The same with librdkafka's default hash (CRC-32), so that keys go to the same partitions as with kcat.
    Crc32,
    /// Round robin for each record, with or without a key.
    RoundRobin,
    /// At random, with or without a key.
    Random,
}

/// Chooses partitions.
#[derive(Clone, Debug)]
pub struct Partitioner {
    spread: Spread,
    turn: u32,
    random: u64,
}

impl Partitioner {
    /// `seed` determines the first partition and the random choices, so that many short runs together fill all partitions.
    pub fn new(spread: Spread, seed: u64) -> Partitioner {
        // splitmix64, so that adjacent seeds do not start at adjacent partitions.
        let mut mixed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        Partitioner { spread, turn: (mixed >> 32) as u32, random: mixed | 1 }
    }

    /// The partition of a record among `count`.
    pub fn choose(&mut self, key: Option<&[u8]>, count: u32) -> i32 {
        let count = count.max(1);
        let number = match (self.spread, key) {
            (Spread::Hash, Some(key)) => (murmur2(key) & 0x7fff_ffff) % count,
            (Spread::Crc32, Some(key)) if !key.is_empty() => crc32fast::hash(key) % count,
            // The same partition until the batch is sent.
            (Spread::Hash | Spread::Crc32, _) => self.turn % count,
            (Spread::RoundRobin, _) => {
                self.turn = self.turn.wrapping_add(1);
                self.turn.wrapping_sub(1) % count
            }
            (Spread::Random, _) => {
                // xorshift64
                self.random ^= self.random << 13;
                self.random ^= self.random >> 7;
                self.random ^= self.random << 17;
                ((self.random >> 33) as u32) % count
            }
        };
        number as i32
    }

    /// Call after a batch was sent.
    pub fn batch_sent(&mut self) {
        if matches!(self.spread, Spread::Hash | Spread::Crc32) {
            self.turn = self.turn.wrapping_add(1);
        }
    }
}

/// The hash of Kafka's default partitioner (murmur2 with Kafka's seed), so that keys go to the same partitions as with other clients.
pub fn murmur2(data: &[u8]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    let mut h = 0x9747_b28c_u32 ^ data.len() as u32;
    let mut chunks = data.chunks_exact(4);
    for chunk in &mut chunks {
        let mut k = u32::from_le_bytes([chunk[0], chunk[1], chunk[2], chunk[3]]).wrapping_mul(M);
        k ^= k >> 24;
        h = h.wrapping_mul(M) ^ k.wrapping_mul(M);
    }
    let rest = chunks.remainder();
    for (i, byte) in rest.iter().enumerate().rev() {
        h ^= u32::from(*byte) << (8 * i);
    }
    if !rest.is_empty() {
        h = h.wrapping_mul(M);
    }
    h ^= h >> 13;
    h = h.wrapping_mul(M);
    h ^ (h >> 15)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_hash_as_kafka_hashes_them() {
        // The vectors of Kafka's own test of murmur2.
        for (key, wanted) in [("21", -973932308), ("foobar", -790332482), ("a-little-bit-long-string", -985981536), ("abc", 479470107)] {
            assert_eq!(murmur2(key.as_bytes()) as i32, wanted, "{key}");
        }
    }

    #[test]
    fn each_spread_does_what_it_says() {
        let mut hash = Partitioner::new(Spread::Hash, 1);
        assert_eq!(hash.choose(Some(b"abc"), 3), hash.choose(Some(b"abc"), 3));
        let first = hash.choose(None, 3);
        assert_eq!(hash.choose(None, 3), first, "until the batch is sent");
        hash.batch_sent();
        assert_eq!(hash.choose(None, 3), (first + 1) % 3);
        let mut turns = Partitioner::new(Spread::RoundRobin, 1);
        let first = turns.choose(Some(b"k"), 3);
        assert_eq!([0; 3].map(|_| turns.choose(Some(b"k"), 3)), [1, 2, 3].map(|n| (first + n) % 3));
        let mut random = Partitioner::new(Spread::Random, 42);
        let mut seen = [0; 4];
        (0..400).for_each(|_| seen[random.choose(None, 4) as usize] += 1);
        assert!(seen.iter().all(|n| *n > 50), "{seen:?}");
    }

    #[test]
    fn single_records_of_many_runs_fill_all_partitions() {
        for spread in [Spread::Hash, Spread::RoundRobin, Spread::Random] {
            let mut seen = [0; 4];
            (0..400).for_each(|seed| seen[Partitioner::new(spread, seed).choose(None, 4) as usize] += 1);
            assert!(seen.iter().all(|n| *n > 50), "{spread:?}: {seen:?}");
        }
    }
}
