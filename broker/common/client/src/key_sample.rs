//! Reads some of the oldest and newest keys of a topic, to learn how its producers choose partitions.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;

use super::offsets::{EARLIEST, LATEST};
use super::partitioner::{Partitioner, Spread};
use super::peek::Peek;
use super::{ClientError, Cluster, Partition, To, topic_name};

/// A key that a partition has.
#[derive(Clone, Debug)]
pub struct Sighting {
    /// The key.
    pub key: Vec<u8>,
    /// The partition in which it was seen.
    pub partition: i32,
    /// It is among the newest records of the partition.
    pub is_recent: bool,
}

/// The hash that the producers of a topic with `count` partitions use: librdkafka's if the newest keys prove that, and otherwise Java's.
pub fn spread_of(sample: &[Sighting], count: u32) -> Spread {
    let recent: BTreeSet<(&[u8], i32)> = sample.iter().filter(|one| one.is_recent).map(|one| (&one.key[..], one.partition)).collect();
    let agreeing = |spread| recent.iter().filter(|(key, at)| Partitioner::new(spread, 0).choose(Some(key), count) == *at).count();
    let by_crc32 = agreeing(Spread::Crc32);
    let is_no_chance = f64::from(count).powf(by_crc32 as f64) >= ODDS_MIN;
    if is_no_chance && by_crc32 * 10 >= recent.len() * 9 && by_crc32 > agreeing(Spread::Hash) { Spread::Crc32 } else { Spread::Hash }
}

impl Cluster {
    /// What can be read in a moment. It is empty for a user who may only write.
    pub fn sample_keys(&mut self, topic: &str, partition_count: u32) -> Vec<Sighting> {
        let mut sightings = Vec::new();
        // The sample is advice. A producer must not fail for it, nor wait behind a quota or an election.
        let _ = self.within(SAMPLE_WITHIN, |cluster| cluster.read_sample(topic, partition_count, &mut sightings));
        sightings
    }

    fn read_sample(&mut self, topic: &str, partition_count: u32, sightings: &mut Vec<Sighting>) -> Result<(), ClientError> {
        let began = Instant::now();
        if !self.may_read(topic)? {
            return Ok(());
        }
        let partitions: Vec<Partition> = (0..partition_count.min(PARTITIONS_MAX) as i32).map(|index| (topic.to_owned(), index)).collect();
        let starts = self.offsets_at(&partitions, EARLIEST, false)?;
        let ends = self.offsets_at(&partitions, LATEST, false)?;
        for is_recent in [true, false] {
            for partition in partitions.iter().take_while(|_| began.elapsed() < SAMPLE_WITHIN) {
                let Some((start, end)) = starts.get(partition).zip(ends.get(partition)) else { continue };
                let recent_from = start.offset.max(end.offset - OFFSETS_MAX);
                let offsets = if is_recent { recent_from..end.offset } else { start.offset..recent_from.min(start.offset + OFFSETS_MAX) };
                self.read_keys(partition, offsets, is_recent, sightings)?;
            }
        }
        Ok(())
    }

    fn read_keys(
        &mut self,
        partition: &Partition,
        offsets: Range<i64>,
        is_recent: bool,
        sightings: &mut Vec<Sighting>,
    ) -> Result<(), ClientError> {
        if offsets.is_empty() {
            return Ok(());
        }
        self.peek(partition, &Peek { offsets, bytes: FETCH_BYTES, committed: false }, &mut |record| {
            // librdkafka sends an empty key to any partition.
            let key = record.key.filter(|key| (1..=KEY_BYTES_MAX).contains(&key.len()));
            sightings.extend(key.map(|key| Sighting { key: key.to_vec(), partition: partition.1, is_recent }));
            true
        })?;
        Ok(())
    }

    /// Asks instead of trying, because a refused fetch would stand in the audit log.
    fn may_read(&mut self, topic: &str) -> Result<bool, ClientError> {
        /// The bit of the operation Read (KIP-430).
        const READ: i32 = 1 << 3;
        let answer = self.call(&To::Any, |version| {
            let asked = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
            let request = MetadataRequest::default().with_topics(Some(vec![asked]));
            if version >= 8 {
                request.with_allow_auto_topic_creation(false).with_include_topic_authorized_operations(true)
            } else {
                request
            }
        })?;
        Ok(answer.topics.first().is_some_and(|topic| topic.topic_authorized_operations & READ != 0))
    }
}

/// Keys agree with a hash by chance at most once in so many topics before that hash is followed.
const ODDS_MIN: f64 = 1_000.0;
const SAMPLE_WITHIN: Duration = Duration::from_secs(2);
/// Further partitions are not looked at.
const PARTITIONS_MAX: u32 = 64;
/// At each end of a partition.
const OFFSETS_MAX: i64 = 100;
const FETCH_BYTES: i32 = 64 << 10;
/// Longer keys are passed over, so a sample has at most a few megabytes.
const KEY_BYTES_MAX: usize = 256;
