//! `Placement`: the partition for a key in a topic that has keys already, when the user names no partitioner. Pure.
//!
//! Java's clients hash keys with murmur2, librdkafka with CRC-32, and more partitions change the result of both. A record in another
//! partition than the earlier ones of its key is out of order with them, and a tombstone there deletes nothing.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::key_sample::{Sighting, spread_of};
use crate::client::partitioner::{Partitioner, Spread};
use crate::out::harmless;

pub(super) struct Placement {
    topic: String,
    count: u32,
    /// The partitions in which each sampled key was seen.
    seen: BTreeMap<Vec<u8>, BTreeSet<i32>>,
    spread: Spread,
    /// All of the sample agrees with CRC-32, but it may be too small to prove anything about other keys.
    fits_crc32: bool,
    /// A sampled key that is not where `spread` puts it, and its partition.
    stray: Option<(Vec<u8>, i32)>,
    has_warned: bool,
    notes: Vec<String>,
}

/// What is known about a record beside its key.
#[derive(Clone, Copy, Default)]
pub(super) struct Origin {
    /// The partition that it was read from, in a topic of the same name.
    pub(super) partition: Option<i32>,
    /// It is sent with `--tombstone`, so its only purpose is to reach the key.
    pub(super) is_deletion: bool,
}

impl Placement {
    pub(super) fn new(topic: &str, count: u32, sample: &[Sighting]) -> Placement {
        let agrees = |spread, key: &[u8], partition| hashed(spread, key, count) == partition;
        let spread = spread_of(sample, count);
        let mut seen: BTreeMap<Vec<u8>, BTreeSet<i32>> = BTreeMap::new();
        for one in sample {
            seen.entry(one.key.clone()).or_default().insert(one.partition);
        }
        let note = format!("the keys of topic '{topic}' are placed by CRC-32, as librdkafka does it, so --partitioner crc32 is used");
        Placement {
            topic: topic.to_owned(),
            count,
            seen,
            spread,
            fits_crc32: sample.iter().all(|one| agrees(Spread::Crc32, &one.key, one.partition)),
            stray: sample.iter().find(|one| !agrees(spread, &one.key, one.partition)).map(|one| (one.key.clone(), one.partition)),
            has_warned: false,
            notes: Vec::from_iter((spread == Spread::Crc32).then_some(note)),
        }
    }

    pub(super) fn choose(&mut self, key: &[u8], origin: Origin) -> i32 {
        let by_hash = hashed(self.spread, key, self.count);
        let Some(stray) = &self.stray else { return by_hash };
        if let Some(own) = origin.partition.filter(|own| (0..self.count as i32).contains(own)) {
            return own;
        }
        let seen = self.seen.get(key);
        let only = seen.filter(|seen| seen.len() == 1).and_then(|seen| seen.first().copied());
        if let Some(only) = only.filter(|only| *only == by_hash || self.fits_crc32 || origin.is_deletion) {
            return only;
        }
        if !std::mem::replace(&mut self.has_warned, true) {
            let elsewhere = seen.into_iter().flatten().find(|partition| **partition != by_hash);
            let (key, partition) = elsewhere.map_or((&stray.0[..], stray.1), |partition| (key, *partition));
            self.notes.push(format!(
                "topic '{}' has key '{}' in partition {partition}, but its hash leads to partition {}: the topic has grown, or its producers \
                 choose differently. Records are sent by the hash, so they may not replace or follow the earlier ones of their key; choose \
                 with --partition or --partitioner",
                self.topic,
                harmless(&String::from_utf8_lossy(key)),
                hashed(self.spread, key, self.count)
            ));
        }
        by_hash
    }

    /// What the user must be told, once.
    pub(super) fn take_notes(&mut self) -> Vec<String> {
        std::mem::take(&mut self.notes)
    }
}

fn hashed(spread: Spread, key: &[u8], count: u32) -> i32 {
    Partitioner::new(spread, 0).choose(Some(key), count)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(count: usize) -> Vec<Vec<u8>> {
        (0..count).map(|n| format!("account-{n}").into_bytes()).collect()
    }

    fn written(keys: &[Vec<u8>], spread: Spread, count: u32) -> Vec<Sighting> {
        keys.iter().map(|key| Sighting { key: key.clone(), partition: hashed(spread, key, count), is_recent: true }).collect()
    }

    #[test]
    fn keys_follow_the_hash_that_the_topic_was_written_with() {
        for count in [2, 3, 12, 50] {
            for spread in [Spread::Hash, Spread::Crc32] {
                let mut placement = Placement::new("t", count, &written(&keys(20), spread, count));
                for key in keys(200) {
                    assert_eq!(placement.choose(&key, Origin::default()), hashed(spread, &key, count));
                }
                assert_eq!(placement.take_notes().len(), usize::from(spread == Spread::Crc32));
            }
        }
    }

    #[test]
    fn one_key_is_found_again_but_proves_nothing_about_others() {
        let all = keys(30);
        let differs = |key: &&Vec<u8>| hashed(Spread::Hash, key, 4) != hashed(Spread::Crc32, key, 4);
        let [known, other] = [0, 1].map(|n| all.iter().filter(differs).nth(n).unwrap());
        let mut placement = Placement::new("t", 4, &written(std::slice::from_ref(known), Spread::Crc32, 4));
        assert_eq!(placement.choose(known, Origin::default()), hashed(Spread::Crc32, known, 4));
        assert_eq!(placement.choose(other, Origin::default()), hashed(Spread::Hash, other, 4));
        assert_eq!(placement.take_notes().len(), 1);
    }

    #[test]
    fn in_a_grown_topic_no_key_leaves_its_partition_without_a_warning() {
        for spread in [Spread::Hash, Spread::Crc32] {
            let sample = written(&keys(40), spread, 2);
            for one in &sample {
                let mut placement = Placement::new("t", 5, &sample);
                assert_eq!(placement.choose(&one.key, Origin { is_deletion: true, partition: None }), one.partition);
                assert_eq!(placement.choose(b"unseen", Origin { is_deletion: false, partition: Some(1) }), 1);
                let has_moved = placement.choose(&one.key, Origin::default()) != one.partition;
                let named = format!("'{}' in partition {}", String::from_utf8_lossy(&one.key), one.partition);
                assert_eq!(placement.take_notes().concat().contains(&named), has_moved);
            }
        }
    }

    #[test]
    fn a_copy_into_an_empty_topic_of_the_same_name_is_placed_by_its_keys() {
        let mut placement = Placement::new("t", 7, &[]);
        for key in keys(20) {
            assert_eq!(placement.choose(&key, Origin { partition: Some(0), is_deletion: false }), hashed(Spread::Hash, &key, 7));
        }
        assert!(placement.take_notes().is_empty());
    }
}
