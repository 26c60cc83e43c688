//! `Budget`: what a capture has made the brokers read, and how much of `--max-bytes` each of its steps gets. Pure.
//!
//! The answer to a lookup by time is small, but Kafka loads the whole batch for it. So a lookup counts as a batch of its topic.

/// A broker reads half of an index interval before it finds the batch.
const INDEX_BYTES: u64 = 2 << 10;
/// The answers are kept in memory.
const LOOKUP_BYTES_MAX: u64 = 2_000_000 * INDEX_BYTES;

#[derive(Debug)]
pub(super) struct Budget {
    pub(super) bytes_max: u64,
    pub(super) fetched_bytes: u64,
    pub(super) lookups: u64,
    /// By topic: the bytes of a batch, as far as they are known.
    pub(super) batch_bytes: Vec<u64>,
    /// By topic: the lookups that have found a record. The others are answered from memory.
    hits: Vec<u64>,
}

impl Budget {
    pub(super) fn new(bytes_max: u64, topics: usize) -> Budget {
        Budget { bytes_max, fetched_bytes: 0, lookups: 0, batch_bytes: vec![0; topics], hits: vec![0; topics] }
    }

    pub(super) fn lookup_bytes(&self, topic: usize) -> u64 {
        INDEX_BYTES + self.batch_bytes[topic]
    }

    /// Returns the bytes that it counts as for the rate, which also limits the number of requests.
    pub(super) fn count_lookup(&mut self, topic: usize, is_hit: bool) -> u64 {
        self.lookups += 1;
        self.hits[topic] += u64::from(is_hit);
        if is_hit { self.lookup_bytes(topic) } else { INDEX_BYTES }
    }

    /// Of fetches and lookups together.
    pub(super) fn spent_bytes(&self) -> u64 {
        self.fetched_bytes + self.hits.iter().enumerate().map(|(topic, hits)| hits * self.lookup_bytes(topic)).sum::<u64>()
    }

    /// One of so many parts of what is left.
    pub(super) fn part(&self, parts: u64) -> u64 {
        self.bytes_max.saturating_sub(self.spent_bytes()) / parts
    }

    /// Divides such a part into lookups. Each claim is a topic, its weight, and the most lookups that it can use.
    pub(super) fn lookups_for(&self, parts: u64, claims: &[(usize, f64, u64)]) -> Vec<u64> {
        let needs = Vec::from_iter(claims.iter().map(|(topic, weight, most)| (*weight, most.saturating_mul(self.lookup_bytes(*topic)))));
        let shares = divide(self.part(parts).min(LOOKUP_BYTES_MAX), &needs);
        claims.iter().zip(shares).map(|((topic, ..), bytes)| bytes / self.lookup_bytes(*topic)).collect()
    }
}

/// Divides `total` by weight. Nobody gets more than they need, and the rest goes to the others. Each pair is a weight and a need.
pub(super) fn divide(total: u64, claims: &[(f64, u64)]) -> Vec<u64> {
    let mut order: Vec<usize> = (0..claims.len()).collect();
    order.sort_by(|a, b| (claims[*a].1 as f64 / claims[*a].0).total_cmp(&(claims[*b].1 as f64 / claims[*b].0)));
    let (mut left, mut weights) = (total, claims.iter().map(|(weight, _)| weight).sum::<f64>());
    let mut shares = vec![0; claims.len()];
    for index in order {
        let (weight, need) = claims[index];
        shares[index] = need.min((left as f64 * weight / weights).round() as u64).min(left);
        (left, weights) = (left - shares[index], (weights - weight).max(f64::MIN_POSITIVE));
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_one_does_not_need_goes_to_the_others() {
        assert_eq!(divide(100, &[(1.0, 500), (1.0, 4), (3.0, 500)]), [24, 4, 72]);
    }

    #[test]
    fn a_topic_with_large_batches_gets_few_lookups_and_all_stay_within_the_limit() {
        let mut budget = Budget { fetched_bytes: 16 << 20, batch_bytes: vec![150_000, 100], ..Budget::new(32 << 20, 2) };
        let lookups = budget.lookups_for(1, &[(0, 1.0, 2_400), (1, 1.0, 2_400)]);
        assert_eq!(lookups, [76, 2_400]);
        (budget.lookups, budget.hits) = (lookups.iter().sum(), lookups);
        assert!((31 << 20..=32 << 20).contains(&budget.spent_bytes()));
    }
}
