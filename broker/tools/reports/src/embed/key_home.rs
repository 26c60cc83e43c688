//! `KeyHome`: the partitions in which a search for one key is likely to succeed, judged by a sample of the topic's keys. Pure.
//!
//! It is never certain: a producer may choose any partition, and a sample may lack its records. The caller must say so.

use std::collections::BTreeSet;

use crate::client::key_sample::Sighting;
use crate::client::partitioner::{Partitioner, Spread};
use crate::decode::is_binary;

/// See the head of the file.
#[derive(Debug, PartialEq, Eq)]
pub enum KeyHome {
    /// Every sampled key is where its hash leads, and that of this key leads here.
    Likely(BTreeSet<i32>),
    /// Any partition, for this reason.
    Anywhere(&'static str),
}

/// Judges by a sample of the keys of a topic with `count` partitions.
pub fn decide(key: &str, count: u32, sample: &[Sighting]) -> KeyHome {
    let hashed = |spread, key: &[u8]| Partitioner::new(spread, 0).choose(Some(key), count);
    let explains = |spread, one: &Sighting| hashed(spread, &one.key) == one.partition;
    // Java's clients hash with murmur2, librdkafka with CRC-32.
    let both = [Spread::Hash, Spread::Crc32];
    if sample.is_empty() || key.is_empty() {
        return KeyHome::Anywhere("no keys were found that show how producers choose partitions");
    }
    if !sample.iter().all(|one| both.into_iter().any(|spread| explains(spread, one))) {
        return KeyHome::Anywhere("some keys are not where their hash leads: partitions were added, or producers choose them");
    }
    let mut spellings = BTreeSet::from([key.as_bytes().to_vec()]);
    for one in sample.iter().filter(|one| is_binary(&one.key)) {
        // Eight bytes may also be a schema id and a short record.
        let integer = match one.key[..] {
            [0, 0, 0, 0, 0, _, _, _] | [1..=255, _, _, _, _, _, _, _] => {
                key.parse::<i64>().ok().map(|number| number.to_be_bytes().to_vec())
            }
            [_, _, _, _] => key.parse::<i32>().ok().map(|number| number.to_be_bytes().to_vec()),
            _ => None,
        };
        let Some(integer) = integer else { return KeyHome::Anywhere("the keys are encoded, so the bytes of this one are not known") };
        spellings.insert(integer);
    }
    if sample.iter().all(|one| is_binary(&one.key)) {
        spellings.remove(key.as_bytes());
    } else if key.starts_with(['{', '[', '"']) {
        return KeyHome::Anywhere("JSON can be written in several ways, so the bytes of this key are not known");
    }
    let sufficient: Vec<Spread> = both.into_iter().filter(|spread| sample.iter().all(|one| explains(*spread, one))).collect();
    let spreads = if sufficient.is_empty() { &both[..] } else { &sufficient };
    KeyHome::Likely(spreads.iter().flat_map(|spread| spellings.iter().map(|bytes| hashed(*spread, bytes))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn home(spread: Spread, key: &[u8], count: u32) -> i32 {
        Partitioner::new(spread, 0).choose(Some(key), count)
    }

    fn sample(spread: Spread, count: u32, key: impl Fn(i64) -> Vec<u8>) -> Vec<Sighting> {
        (0..50).map(key).map(|key| Sighting { partition: home(spread, &key, count), key, is_recent: true }).collect()
    }

    #[test]
    fn a_key_is_sought_where_the_topics_producers_would_put_it() {
        let text = |number: i64| number.to_string().into_bytes();
        let [java, librdkafka] = [Spread::Hash, Spread::Crc32].map(|spread| sample(spread, 60, text));
        let [by_java, by_librdkafka] = [Spread::Hash, Spread::Crc32].map(|spread| home(spread, b"77", 60));
        assert_eq!(decide("77", 60, &java), KeyHome::Likely([by_java].into()));
        assert_eq!(decide("77", 60, &[java.clone(), librdkafka].concat()), KeyHome::Likely([by_java, by_librdkafka].into()));
        let longs = sample(Spread::Hash, 60, |number| number.to_be_bytes().to_vec());
        assert_eq!(decide("77", 60, &longs), KeyHome::Likely([home(Spread::Hash, &77i64.to_be_bytes(), 60)].into()));

        let encoded = sample(Spread::Hash, 60, |number| vec![0, 0, 0, 0, 1, 4, b'k', number as u8]);
        for (count, sample) in [(61, &java[..]), (60, &encoded), (60, &[])] {
            assert!(matches!(decide("77", count, sample), KeyHome::Anywhere(_)), "{count}: {sample:?}");
        }
    }
}
