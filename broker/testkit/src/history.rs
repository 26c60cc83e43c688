//! `History`: what the clients of a cluster were told about one topic, and the checks that the cluster keeps its word.
//!
//! A record's value has its producer and its number, so that lost, doubled, changed and reordered records are found. No I/O and no clock:
//! the trials on real processes and the simulation share it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

/// A record: its producer, and its number among the records of this producer in this partition.
pub type Sent = (u32, u64);
/// The error says which promise was broken.
pub type CheckResult = Result<(), String>;

/// The value of a record: `PRODUCER-NUMBER-` and padding. It is text, so that any client can write it.
pub fn value((producer, number): Sent, padding: usize) -> Vec<u8> {
    let mut value = format!("{producer}-{number}-").into_bytes();
    value.resize(value.len() + padding, b'a' + (number % 26) as u8);
    value
}

fn sent(value: &[u8]) -> Option<Sent> {
    let mut parts = std::str::from_utf8(value).ok()?.splitn(3, '-');
    let (producer, number): Sent = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    parts.next()?.bytes().all(|byte| byte == b'a' + (number % 26) as u8).then_some((producer, number))
}

/// One partition as its clients know it.
#[derive(Default)]
struct Partition {
    /// Records that were acknowledged or read, by offset.
    known: BTreeMap<i64, Sent>,
    /// The offset of each of these records.
    offsets: BTreeMap<Sent, i64>,
    /// The base offset of each producer's last acknowledged batch.
    last_batches: BTreeMap<u32, i64>,
    /// A client has asked to delete the records before this offset.
    deletable: i64,
    /// The broker has confirmed that the records before this offset are deleted.
    deleted: i64,
}

/// The committed offset of a group in one partition.
#[derive(Default)]
struct Commits {
    /// The highest offset that was acknowledged or returned.
    floor: Option<i64>,
    tried: BTreeSet<i64>,
    /// Commits whose request timed out. As with Kafka, such a request may still arrive after a later one.
    late: BTreeSet<i64>,
}

/// All partitions of one topic, and the groups that read it.
#[derive(Default)]
pub struct History {
    partitions: BTreeMap<i32, Partition>,
    commits: BTreeMap<(String, i32), Commits>,
    /// Set after faults that the topic's durability class does not survive. Records are not checked from then on.
    is_excused: bool,
    /// Calls of [`History::forget`].
    losses: u64,
    /// If set, committed offsets that go back are counted here and are no error.
    pub old_offsets: Option<u64>,
}

impl History {
    /// Stops checking records.
    pub fn excuse(&mut self) {
        self.is_excused = true;
    }

    /// Whether records may be lost.
    pub fn is_excused(&self) -> bool {
        self.is_excused
    }

    /// Forgets all records after a power cut, which may remove the end of a log that is not durable. Later records are checked again,
    /// but the numbers of a producer may then have gaps.
    pub fn forget(&mut self) {
        self.partitions.clear();
        self.losses += 1;
    }

    /// How often the records were forgotten. A response counts only if this is the same as before its request.
    pub fn losses(&self) -> u64 {
        self.losses
    }

    /// Number of records that were acknowledged or read.
    pub fn records(&self) -> usize {
        self.partitions.values().map(|partition| partition.known.len()).sum()
    }

    /// The offset after the last record that was acknowledged or read.
    pub fn end(&self, partition: i32) -> i64 {
        self.partitions.get(&partition).and_then(|partition| partition.known.last_key_value()).map_or(0, |(offset, _)| offset + 1)
    }

    /// Notes a producer before its first batch.
    pub fn producer(&mut self, partition: i32, producer: u32) {
        self.partitions.entry(partition).or_default().last_batches.entry(producer).or_insert(0);
    }

    /// Notes that records were acknowledged, the first of them at `base_offset`.
    pub fn acknowledged(&mut self, partition: i32, base_offset: i64, records: &[Sent]) -> CheckResult {
        for (offset, record) in (base_offset..).zip(records) {
            self.note(partition, offset, *record)?;
            self.partitions.entry(partition).or_default().last_batches.insert(record.0, base_offset);
        }
        Ok(())
    }

    /// Notes the records of a fetch from `position`.
    pub fn read(&mut self, partition: i32, position: i64, high_watermark: i64, records: &[(i64, Bytes)]) -> CheckResult {
        for (expected, (offset, value)) in (position..).zip(records) {
            if *offset != expected {
                return Err(format!("partition {partition}: a reader expected offset {expected} and got {offset}"));
            }
            if *offset >= high_watermark {
                return Err(format!("partition {partition}: offset {offset} was read, but the high watermark is {high_watermark}"));
            }
            let record = sent(value).ok_or_else(|| format!("partition {partition}: the value at offset {offset} is changed"))?;
            self.note(partition, *offset, record)?;
        }
        Ok(())
    }

    /// Checks a latest offset that the leader returned. `end` is [`History::end`] from before the request.
    pub fn latest(&self, partition: i32, end: i64, latest: i64) -> CheckResult {
        if latest < end && !self.is_excused {
            return Err(format!("partition {partition}: the latest offset is {latest}, so the records up to {end} are lost"));
        }
        Ok(())
    }

    /// Chooses how far a client deletes records: at most `wanted`. Each producer's last batch stays, because a broker may forget a
    /// producer together with its records.
    pub fn delete_before(&mut self, partition: i32, wanted: i64) -> i64 {
        let known = self.partitions.entry(partition).or_default();
        let before = known.last_batches.values().fold(wanted, |before, offset| before.min(*offset));
        self.deleting(partition, before);
        before
    }

    /// Notes a request to delete the records before an offset, before it is sent.
    pub fn deleting(&mut self, partition: i32, before: i64) {
        let known = self.partitions.entry(partition).or_default();
        known.deletable = known.deletable.max(before);
    }

    /// Notes the log start offset that the broker has answered to such a request.
    pub fn deleted(&mut self, partition: i32, start: i64) {
        let known = self.partitions.entry(partition).or_default();
        known.deleted = known.deleted.max(start);
    }

    /// Checks a log start offset.
    pub fn start(&self, partition: i32, start: i64) -> CheckResult {
        let deletable = self.partitions.get(&partition).map_or(0, |known| known.deletable);
        if start > deletable && !self.is_excused {
            return Err(format!("partition {partition}: the log starts at {start}, so the records from {deletable} on are lost"));
        }
        Ok(())
    }

    /// Compares a whole log with everything that clients know.
    pub fn check(&mut self, partition: i32, start: i64, records: &[(i64, Bytes)]) -> CheckResult {
        if self.is_excused {
            return Ok(());
        }
        self.start(partition, start)?;
        let deleted = self.partitions.get(&partition).map_or(0, |known| known.deleted);
        if start < deleted {
            return Err(format!("partition {partition}: the records before {deleted} were deleted, but the log starts at {start}"));
        }
        self.latest(partition, self.end(partition), start + records.len() as i64)?;
        self.read(partition, start, i64::MAX, records)?;
        let mut next: BTreeMap<u32, u64> = BTreeMap::new();
        for (offset, (producer, number)) in &self.partitions.entry(partition).or_default().known {
            let expected = next.insert(*producer, number + 1).unwrap_or(0);
            let follows = if self.losses > 0 { *number >= expected } else { *number == expected };
            if !follows {
                return Err(format!(
                    "partition {partition}: lost or reordered: offset {offset} has record {number} of producer {producer}, not {expected}"
                ));
            }
        }
        Ok(())
    }

    fn note(&mut self, partition: i32, offset: i64, record: Sent) -> CheckResult {
        let known = self.partitions.entry(partition).or_default();
        let (other_record, other_offset) = (known.known.insert(offset, record), known.offsets.insert(record, offset));
        match (other_record.filter(|other| *other != record), other_offset.filter(|other| *other != offset)) {
            _ if self.is_excused => Ok(()),
            (Some(other), _) => Err(format!("partition {partition}: record {other:?} at offset {offset} is lost, {record:?} is there now")),
            (_, Some(other)) => Err(format!("partition {partition}: record {record:?} is doubled, at offsets {other} and {offset}")),
            (None, None) => Ok(()),
        }
    }

    /// The highest committed offset that a client knows of. A request that is sent from now on must not return a lower one.
    pub fn floor(&self, group: &str, partition: i32) -> Option<i64> {
        self.commits.get(&(group.to_owned(), partition)).and_then(|commits| commits.floor)
    }

    /// Notes a commit before it is sent.
    pub fn committing(&mut self, group: &str, partition: i32, offset: i64) {
        self.commits.entry((group.to_owned(), partition)).or_default().tried.insert(offset);
    }

    /// Notes a commit whose request timed out.
    pub(crate) fn commit_timed_out(&mut self, group: &str, partition: i32, offset: i64) {
        self.commits.entry((group.to_owned(), partition)).or_default().late.insert(offset);
    }

    /// Notes a committed offset that was acknowledged or returned. `floor` is [`History::floor`] from before the request.
    pub fn committed(&mut self, group: &str, partition: i32, floor: Option<i64>, offset: Option<i64>) -> CheckResult {
        let commits = self.commits.entry((group.to_owned(), partition)).or_default();
        if let Some(offset) = offset.filter(|offset| !commits.tried.contains(offset)) {
            return Err(format!("group {group}, partition {partition}: nobody has committed offset {offset}"));
        }
        if offset >= floor {
            commits.floor = commits.floor.max(offset);
        } else if offset.is_some_and(|offset| commits.late.contains(&offset)) {
            commits.floor = offset;
        } else if let Some(count) = &mut self.old_offsets {
            *count += 1;
        } else {
            return Err(format!("group {group}, partition {partition}: the committed offset goes back from {floor:?} to {offset:?}"));
        }
        Ok(())
    }
}
