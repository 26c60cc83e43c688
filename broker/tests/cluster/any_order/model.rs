//! What clients must see of a topic, whatever was done to it: records, each key's last value, group offsets and finished jobs. Pure.
//!
//! The model shares no code with the broker or its commands. It does not know when compaction runs, only what it may remove.

use std::collections::{BTreeMap, BTreeSet};

/// An error says which promise is broken.
pub(super) type CheckResult = Result<(), String>;

/// Committed offsets by group and partition.
pub(super) type Offsets = BTreeMap<String, BTreeMap<usize, i64>>;

/// How the transaction of a record has ended. A record without one is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Open,
    Committed,
    Aborted,
}

/// What the share group has done with a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Job {
    Waiting,
    /// A worker has given it back. It is not given back twice, so that it stays below the delivery limit.
    Released,
    Finished,
    /// The group may or may not get it.
    Optional,
}

/// A record as a reader gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) offset: i64,
    pub(super) key: String,
    /// `None` is a tombstone.
    pub(super) value: Option<String>,
}

/// An acknowledged record.
#[derive(Clone, Debug)]
pub(super) struct Record {
    pub(super) stored: Stored,
    /// Rises in the order of writing. Of two records with one key, the one with the higher serial must win.
    pub(super) serial: u64,
    pub(super) fate: Fate,
    /// It is a tombstone that compaction was allowed to remove, or a record that such a tombstone has deleted.
    pub(super) is_purged: bool,
    pub(super) job: Job,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Partition {
    /// The log start offset.
    pub(super) start: i64,
    /// In the order of their offsets, from `start` on.
    pub(super) records: Vec<Record>,
}

/// The share group's hold on a topic.
#[derive(Clone, Debug, Default)]
pub(super) struct Queue {
    /// How many finished jobs may come again, because a command has said so.
    pub(super) repeats_announced: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Topic {
    pub(super) partitions: Vec<Partition>,
    pub(super) is_compacted: bool,
    /// Compaction may have run at some time.
    pub(super) was_compacted: bool,
    /// It has a tier, so it is neither compacted nor shrunk.
    pub(super) is_tiered: bool,
    pub(super) offsets: Offsets,
    pub(super) queue: Option<Queue>,
}

impl Partition {
    /// The offset after the last record. Markers may follow.
    pub(super) fn end(&self) -> i64 {
        self.records.last().map_or(self.start, |last| last.stored.offset + 1)
    }

    /// The records before the first one of an open transaction.
    pub(super) fn stable(&self) -> &[Record] {
        let first_open = self.records.iter().position(|record| record.fate == Fate::Open);
        &self.records[..first_open.unwrap_or(self.records.len())]
    }

    /// The records that a reader of committed records gets, unless compaction has removed them.
    fn visible(&self) -> impl Iterator<Item = &Record> {
        self.stable().iter().filter(|record| record.fate == Fate::Committed)
    }

    /// The visible records that compaction must leave.
    pub(super) fn kept(&self, was_compacted: bool) -> impl Iterator<Item = &Record> {
        let is_replaced = |old: &Record| self.visible().any(|new| new.stored.key == old.stored.key && new.serial > old.serial);
        self.visible().filter(move |record| !(record.is_purged || was_compacted && is_replaced(record)))
    }

    /// Compares what a reader of committed records has got, from the log start to the end.
    pub(super) fn check(&self, read: &[Stored], was_compacted: bool) -> CheckResult {
        let mut last_read: BTreeMap<&str, &Record> = BTreeMap::new();
        let mut newest: BTreeMap<&str, &Record> = BTreeMap::new();
        for stored in read {
            let Some(record) = self.records.iter().find(|record| record.stored == *stored) else {
                return Err(format!("a record that was never written there is read: {stored:?}"));
            };
            if !self.visible().any(|visible| visible.serial == record.serial) {
                return Err(format!("an aborted or uncommitted record is read: {stored:?}"));
            }
            last_read.insert(&record.stored.key, record);
        }
        if !read.is_sorted_by(|before, after| before.offset < after.offset) {
            return Err(format!("the offsets do not rise: {read:?}"));
        }
        for record in self.visible().filter(|record| !record.is_purged || read.contains(&record.stored)) {
            let known = newest.entry(&record.stored.key).or_insert(record);
            if record.serial > known.serial {
                *known = record;
            }
        }
        for (key, last) in last_read {
            if last.is_purged && last.stored.value.is_some() {
                return Err(format!("a deleted key has a value again: {:?}", last.stored));
            }
            if newest[key].stored.offset < last.stored.offset {
                return Err(format!("an old value wins: {:?} stands after {:?}", last.stored, newest[key].stored));
            }
        }
        match self.kept(was_compacted).find(|record| !read.contains(&record.stored)) {
            Some(record) => Err(format!("an acknowledged record is lost: {:?}", record.stored)),
            None => Ok(()),
        }
    }

    /// Allows compaction to remove the visible tombstones, with all that they delete.
    pub(super) fn purge(&mut self) {
        let tombstones = self.visible().filter(|record| record.stored.value.is_none() && !record.is_purged);
        let deleted_up_to = BTreeMap::from_iter(tombstones.map(|record| (record.stored.key.clone(), record.stored.offset)));
        for record in &mut self.records {
            record.is_purged |= deleted_up_to.get(&record.stored.key).is_some_and(|last| record.stored.offset <= *last);
        }
    }

    pub(super) fn trim(&mut self, start: i64) {
        self.start = self.start.max(start);
        self.records.retain(|record| record.stored.offset >= start);
    }

    /// The offsets that a worker must get.
    pub(super) fn waiting_jobs(&self, was_compacted: bool) -> BTreeSet<i64> {
        let waiting = self.kept(was_compacted).filter(|record| matches!(record.job, Job::Waiting | Job::Released));
        waiting.map(|record| record.stored.offset).collect()
    }
}

/// What a shrink does to a group in one of the new partitions.
#[derive(Debug, Default)]
pub(super) struct Resumption {
    /// The new offset of the first record that the group has not read.
    pub(super) first_unread: Option<i64>,
    /// The new offsets of the records that it has read.
    pub(super) read: Vec<i64>,
}

impl Topic {
    pub(super) fn new(partitions: usize, is_compacted: bool) -> Topic {
        let partitions = vec![Partition::default(); partitions];
        Topic { partitions, is_compacted, was_compacted: is_compacted, is_tiered: false, offsets: Offsets::new(), queue: None }
    }

    /// Lets a group start the partitions from this one on at their first records, unless it has offsets there.
    pub(super) fn start_from(&mut self, group: &str, first: usize) {
        let offsets = self.offsets.entry(group.to_owned()).or_default();
        (first..self.partitions.len()).for_each(|index| _ = offsets.entry(index).or_insert(0));
    }

    /// Where these offsets lead. That of an added partition moves with the log start until its group commits, or a copy has it.
    pub(super) fn places(&self, mut offsets: Offsets) -> Offsets {
        for (index, offset) in offsets.values_mut().flatten() {
            *offset = (*offset).max(self.partitions[*index].start);
        }
        offsets
    }

    pub(super) fn records_mut(&mut self) -> impl Iterator<Item = &mut Record> {
        self.partitions.iter_mut().flat_map(|partition| &mut partition.records)
    }

    pub(super) fn end_transaction(&mut self, fate: Fate) {
        for record in self.records_mut().filter(|record| record.fate == Fate::Open) {
            record.fate = fate;
        }
    }

    /// Whether some key is in more than one partition.
    pub(super) fn has_scattered_keys(&self) -> bool {
        let mut homes = BTreeMap::new();
        let mut places = self.partitions.iter().enumerate().flat_map(|(index, partition)| {
            let keys = partition.records.iter().map(|record| &record.stored.key);
            keys.map(move |key| (key, index))
        });
        places.any(|(key, index)| *homes.entry(key).or_insert(index) != index)
    }

    /// For each group and each new partition in which it has an offset, what it has read. `shifts` is added to the old offsets.
    pub(super) fn resumptions(&self, to: usize, shifts: &[i64]) -> BTreeMap<String, BTreeMap<usize, Resumption>> {
        let mut all = BTreeMap::new();
        for (group, offsets) in &self.offsets {
            let mut of_group = BTreeMap::from_iter(offsets.keys().map(|index| (index % to, Resumption::default())));
            for (index, partition) in self.partitions.iter().enumerate() {
                let Some(resumption) = of_group.get_mut(&(index % to)) else { continue };
                for record in partition.kept(self.was_compacted) {
                    let new_offset = record.stored.offset + shifts[index];
                    if offsets.get(&index).is_some_and(|committed| record.stored.offset < *committed) {
                        resumption.read.push(new_offset);
                    } else {
                        resumption.first_unread.get_or_insert(new_offset);
                    }
                }
            }
            all.insert(group.clone(), of_group);
        }
        all
    }

    /// Appends partition p to partition p mod `to`.
    pub(super) fn shrink(&mut self, to: usize, shifts: &[i64]) {
        let moved = self.partitions.split_off(to);
        for (index, partition) in (to..).zip(moved) {
            for mut record in partition.records {
                record.stored.offset += shifts[index];
                self.partitions[index % to].records.push(record);
            }
        }
    }

    /// After `--ignore-keys`, the order in the log is the order that counts.
    pub(super) fn accept_order(&mut self) {
        for partition in &mut self.partitions {
            let serials = BTreeSet::from_iter(partition.records.iter().map(|record| record.serial));
            for (record, serial) in partition.records.iter_mut().zip(serials) {
                record.serial = serial;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One record for each letter, all with one key: a value, a tombstone, or the value of an aborted transaction.
    fn partition(letters: &str) -> Partition {
        let records = (0..).zip(letters.chars()).map(|(offset, letter)| Record {
            stored: Stored { offset, key: "key".into(), value: (letter != 't').then(|| offset.to_string()) },
            serial: offset as u64,
            fate: if letter == 'a' { Fate::Aborted } else { Fate::Committed },
            is_purged: false,
            job: Job::Waiting,
        });
        Partition { start: 0, records: records.collect() }
    }

    fn complaint(partition: &Partition, offsets: &[usize], was_compacted: bool) -> String {
        let read = Vec::from_iter(offsets.iter().map(|offset| partition.records[*offset].stored.clone()));
        partition.check(&read, was_compacted).err().unwrap_or_default()
    }

    #[test]
    fn the_model_allows_what_compaction_may_do_and_nothing_else() {
        let mut log = partition("vavt");
        assert_eq!(complaint(&log, &[0, 2, 3], false), "");
        assert_eq!(complaint(&log, &[3], true), "");
        assert!(complaint(&log, &[3], false).contains("is lost"));
        assert!(complaint(&log, &[], true).contains("is lost"));
        assert!(complaint(&log, &[1, 3], true).contains("aborted"));
        log.purge();
        assert_eq!(complaint(&log, &[], true), "");
        assert!(complaint(&log, &[2], true).contains("a deleted key"));

        let mut merged = partition("vv");
        merged.records[0].serial = 9;
        assert!(complaint(&merged, &[0, 1], false).contains("an old value wins"));
    }
}
