//! `KeyCheck`: finds the keys that have records in two partitions which a shrink merges. Pure: it says what to read, and takes the records.
//!
//! Such a key comes from a growth, from `--ignore-keys`, or from producers with different partitioners. Its records lose their order in the
//! merge, and compaction would then keep the wrong one. Only the records can tell, since no cluster remembers how they were placed.
//!
//! The new partitions are checked one after the other. If one well-known hash explains the place of every key, no key has two places, and
//! one pass proves that for any number of keys. Otherwise a table decides, which holds one slice of the keys' fingerprints in each pass.
//! When the logs have grown since, only the new records enter the table, and the earlier ones are looked up in it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use coreline_client::partitioner::murmur2;
use coreline_text::figures::count;
use coreline_wire::TopicId;

use super::plan::Log;
use crate::compaction::fingerprint;
use crate::planted::Fault;

/// Most keys in the table, which then takes about 150 MB. More keys take further passes over the records.
pub(super) const TABLE_KEYS_MAX: usize = 4_000_000;
/// Most keys that a sentence names.
const NAMED_MAX: usize = 3;
/// Most bytes of a key that it shows.
const SHOWN_BYTES_MAX: usize = 60;
/// The default partitioners of Java and franz-go, of librdkafka, and of Sarama and kafka-go. Each takes its hash modulo the partitions.
const HASHES: [fn(&[u8]) -> u32; 3] = [|key| murmur2(key) & 0x7fff_ffff, crc32fast::hash, |key| fnv1a(key).cast_signed().unsigned_abs()];

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct KeyCheck {
    topic: TopicId,
    to: usize,
    table_keys_max: usize,
    /// False if the shrink goes on whatever is found. Each new partition then gets one pass.
    must_decide: bool,
    sources: Vec<Source>,
    /// For each new partition, the hashes that have explained all keys of its sources.
    explains: Vec<[bool; HASHES.len()]>,
    /// For each hash, the records that it would send to another new partition than the one that gets them.
    strays: [u64; HASHES.len()],
    /// `None` when all records that were asked for are checked.
    pass: Option<Pass>,
    found: Findings,
}

/// What a check has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Findings {
    /// Keys in two merged partitions.
    mixed: u64,
    /// Some of them, as they are shown.
    named: Vec<String>,
    /// Some keys were not compared.
    is_partial: bool,
    /// The first batch whose records cannot be read, and why.
    unreadable: Option<String>,
    /// Records whose new partition is not that of their key, under the hash that explains most.
    strays: u64,
}

/// Offsets of an old partition that are to be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Read {
    pub(super) partition: usize,
    pub(super) offsets: Range<i64>,
}

/// An old partition.
#[derive(Debug)]
struct Source {
    /// As it was seen last.
    log: Log,
    /// The offsets that are being checked, or were checked last. Those below were checked before.
    fresh: Range<i64>,
}

/// One reading of the sources of a new partition.
#[derive(Debug)]
struct Pass {
    target: usize,
    reads: VecDeque<Read>,
    /// It has come to the records that were checked before.
    only_looks_up: bool,
    /// The slice of the fingerprints begins here.
    floor: u128,
    /// It ends here, once the table has been full.
    ceiling: Option<u128>,
    table: BTreeMap<u128, Seen>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Seen {
    In(u32),
    InSeveral,
}

impl KeyCheck {
    pub(super) fn new(topic: TopicId, logs: &[Log], to: usize, must_decide: bool, table_keys_max: usize) -> KeyCheck {
        let source = |log: &Log| Source { log: log.clone(), fresh: log.offsets.start..log.offsets.start };
        let sources = logs.iter().map(source).collect();
        KeyCheck { topic, to, table_keys_max, must_decide, sources, explains: vec![[true; HASHES.len()]; to], ..KeyCheck::default() }
    }

    /// Whether this is the same topic, with as many partitions.
    pub(super) fn is_of(&self, topic: TopicId, logs: &[Log]) -> bool {
        self.topic == topic && self.sources.len() == logs.len()
    }

    /// Extends the check to the logs as they are now. False if it has to begin anew: another leader may have other records.
    pub(super) fn follow(&mut self, logs: &[Log]) -> bool {
        let is_same = |(source, log): (&Source, &Log)| source.log.leader == log.leader && source.log.offsets.end <= log.offsets.end;
        if !self.sources.iter().zip(logs).all(is_same) {
            return false;
        }
        self.sources.iter_mut().zip(logs).for_each(|(source, log)| source.log = log.clone());
        true
    }

    /// What to read next; `None` when the check is complete.
    pub(super) fn next(&mut self) -> Option<Read> {
        loop {
            let Some(pass) = &mut self.pass else {
                self.pass = Some(self.begin_round()?);
                continue;
            };
            let Some(read) = pass.reads.front_mut() else {
                self.pass = self.pass.take().and_then(|pass| self.after(pass));
                continue;
            };
            // Retention may have deleted records meanwhile.
            read.offsets.start = read.offsets.start.max(self.sources[read.partition].log.offsets.start);
            if !read.offsets.is_empty() {
                return Some(read.clone());
            }
            pass.reads.pop_front();
        }
    }

    /// Takes the key of a committed record of the present read.
    pub(super) fn take(&mut self, key: &[u8]) {
        let pass = self.pass.as_mut().expect("a read was asked for");
        let partition = pass.reads.front().expect("a read was asked for").partition;
        if pass.floor == 0 && !pass.only_looks_up {
            for (place, hash) in HASHES.iter().enumerate() {
                let hashed = hash(key) as usize;
                self.explains[pass.target][place] &= hashed % self.sources.len() == partition;
                self.strays[place] += u64::from(hashed % self.to != pass.target);
            }
        }
        let Some(other) = pass.meet(fingerprint(key), partition as u32, self.table_keys_max) else { return };
        if self.found.named.len() < NAMED_MAX {
            let other = other as usize;
            let named = format!("{} in partitions {} and {}", shown(key), other.min(partition), other.max(partition));
            // A key that has left a full table is met again in the next pass.
            if !self.found.named.contains(&named) {
                self.found.named.push(named);
            }
        }
    }

    /// Notes a batch whose keys are not known.
    pub(super) fn miss(&mut self, why: String) {
        self.found.unreadable.get_or_insert(why);
    }

    /// The present read has come to this offset.
    pub(super) fn reach(&mut self, offset: i64) {
        let read = self.pass.as_mut().and_then(|pass| pass.reads.front_mut()).expect("a read was asked for");
        assert!(offset > read.offsets.start, "{read:?} goes back to offset {offset}");
        read.offsets.start = offset;
    }

    pub(super) fn findings(&self) -> Findings {
        // Otherwise nearly all keys change their partition, and the operator has accepted that.
        let keeps_places = self.sources.len().is_multiple_of(self.to);
        let strays = self.strays.iter().copied().min().filter(|_| keeps_places).unwrap_or(0);
        Findings { strays, ..self.found.clone() }
    }

    /// The first pass over the records that have not been checked, if there are any and they can change the outcome.
    fn begin_round(&mut self) -> Option<Pass> {
        let is_first = self.sources.iter().all(|source| source.fresh.is_empty());
        let has_grown = self.sources.iter().any(|source| source.fresh.end < source.log.offsets.end);
        if !has_grown || !is_first && (self.found.mixed > 0 || !self.must_decide) {
            return None;
        }
        self.sources.iter_mut().for_each(|source| source.fresh = source.fresh.end..source.log.offsets.end);
        Some(self.begin_pass(0, 0))
    }

    fn begin_pass(&self, target: usize, floor: u128) -> Pass {
        let reads = self.reads(target, |source| source.fresh.clone());
        Pass { target, reads, only_looks_up: false, floor, ceiling: None, table: BTreeMap::new() }
    }

    fn reads(&self, target: usize, offsets: impl Fn(&Source) -> Range<i64>) -> VecDeque<Read> {
        let is_merged = target + self.to < self.sources.len();
        let sources = self.sources.iter().enumerate().skip(target).step_by(self.to).filter(|_| is_merged);
        sources.map(|(partition, source)| Read { partition, offsets: offsets(source) }).collect()
    }

    /// What follows when a pass has no read left.
    fn after(&mut self, pass: Pass) -> Option<Pass> {
        let is_explained = self.explains[pass.target].contains(&true);
        if !is_explained && !pass.only_looks_up && !pass.table.is_empty() {
            let reads = self.reads(pass.target, |source| source.log.offsets.start..source.fresh.start);
            return Some(Pass { reads, only_looks_up: true, ..pass });
        }
        self.found.mixed += pass.table.values().filter(|seen| **seen == Seen::InSeveral).count() as u64;
        match pass.ceiling.filter(|_| !is_explained) {
            Some(ceiling) if self.must_decide && self.found.mixed == 0 => return Some(self.begin_pass(pass.target, ceiling)),
            // Further passes would only make the number exact.
            Some(_) => self.found.is_partial = true,
            None => {}
        }
        (pass.target + 1 < self.to).then(|| self.begin_pass(pass.target + 1, 0))
    }
}

impl Pass {
    /// Enters a key. Returns the other partition if this is the moment at which it turns out to have two.
    fn meet(&mut self, fingerprint: u128, partition: u32, keys_max: usize) -> Option<u32> {
        if fingerprint < self.floor || self.ceiling.is_some_and(|ceiling| fingerprint >= ceiling) {
            return None;
        }
        match self.table.get(&fingerprint) {
            Some(&Seen::In(other)) if other != partition => {
                self.table.insert(fingerprint, Seen::InSeveral);
                return Some(other);
            }
            None if !self.only_looks_up => _ = self.table.insert(fingerprint, Seen::In(partition)),
            _ => {}
        }
        if self.table.len() > keys_max {
            self.ceiling = self.table.pop_last().map(|(highest, _)| highest);
        }
        None
    }
}

impl Findings {
    /// Why the shrink must not go on, if that is so.
    pub(super) fn refusal(&self, is_compacted: bool, ignores_keys: bool) -> Option<String> {
        if Fault::ShrinkMixesKeys.is_planted() {
            return None;
        }
        let harm = self.harm()?;
        if is_compacted {
            let remedy = "choose a number that keeps these partitions apart, or copy the newest value of each key into a new topic";
            return Some(format!("{harm}; compaction could then keep an old value or lose a tombstone; {remedy}"));
        }
        (!ignores_keys).then(|| format!("{harm}; add --ignore-keys if their order does not matter"))
    }

    /// What the operator has to know of a shrink that goes on.
    pub(super) fn warnings(&self) -> Vec<String> {
        let strays = (self.strays > 0).then(|| {
            format!(
                "new records of a key may go to another partition than its old ones: the default partitioners of Kafka's clients would \
                 not choose the new partition of {}, because the topic has grown or has a partitioner of its own",
                count(self.strays as usize, "record")
            )
        });
        self.harm().into_iter().chain(strays).collect()
    }

    fn harm(&self) -> Option<String> {
        const DOUBT: &str = "cannot determine whether a key has records in two partitions that are merged";
        // A key can be named and then leave the table before it is counted.
        let mixed = (self.mixed as usize).max(self.named.len().min(1));
        if mixed == 0 {
            let why = self.unreadable.as_deref().or(self.is_partial.then_some("there are too many keys for one pass"))?;
            return Some(format!("{DOUBT}: {why}"));
        }
        let at_least = if self.is_partial || self.unreadable.is_some() { "at least " } else { "" };
        let have = if mixed == 1 { "has" } else { "have" };
        Some(format!(
            "{at_least}{} {have} records in two partitions that are merged ({}), so an older record can land after a newer one",
            count(mixed, "key"),
            self.named.join(", ")
        ))
    }
}

fn fnv1a(key: &[u8]) -> u32 {
    key.iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

fn shown(key: &[u8]) -> String {
    let cut = &key[..key.len().min(SHOWN_BYTES_MAX)];
    let more = if cut.len() < key.len() { "..." } else { "" };
    match str::from_utf8(cut) {
        Ok(text) => format!("'{}{more}'", text.escape_debug()),
        Err(_) => format!("'{}{more}'", cut.escape_ascii()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    /// The keys of each partition, by offset.
    type Keys = Vec<Vec<u16>>;

    fn logs(keys: &Keys) -> Vec<Log> {
        keys.iter().map(|keys| Log { offsets: 0..keys.len() as i64, leader: (1, 0) }).collect()
    }

    fn begin(keys: &Keys, to: usize, table_keys_max: usize) -> KeyCheck {
        KeyCheck::new(TopicId::ZERO, &logs(keys), to, true, table_keys_max)
    }

    /// Completes a check, and returns the number of records that it has read.
    fn complete(check: &mut KeyCheck, keys: &Keys) -> usize {
        assert!(check.follow(&logs(keys)));
        let mut records = 0;
        while let Some(Read { partition, offsets }) = check.next() {
            check.take(keys[partition][offsets.start as usize].to_string().as_bytes());
            check.reach(offsets.start + 1);
            records += 1;
            assert!(check.pass.as_ref().is_some_and(|pass| pass.table.len() <= check.table_keys_max));
        }
        records
    }

    fn mixed(keys: &Keys, to: usize) -> usize {
        let mut places: BTreeMap<(usize, u16), BTreeSet<usize>> = BTreeMap::new();
        for (partition, keys) in keys.iter().enumerate() {
            keys.iter().for_each(|key| _ = places.entry((partition % to, *key)).or_default().insert(partition));
        }
        places.values().filter(|partitions| partitions.len() > 1).count()
    }

    fn produce(keys: &mut Keys, new: Range<u16>, hash: fn(&[u8]) -> u32) {
        let partitions = keys.len();
        new.for_each(|key| keys[hash(key.to_string().as_bytes()) as usize % partitions].push(key));
    }

    #[test]
    fn keys_of_a_default_partitioner_are_read_once_however_many_they_are() {
        for hash in HASHES {
            let mut keys = vec![Vec::new(); 6];
            produce(&mut keys, 0..500, hash);
            let mut check = begin(&keys, 2, 4);
            assert_eq!(complete(&mut check, &keys), 500);
            produce(&mut keys, 490..520, hash);
            assert_eq!(complete(&mut check, &keys), 30, "only what has arrived since");
            assert_eq!(check.findings(), Findings::default());
        }
    }

    #[test]
    fn keys_that_a_growth_has_left_behind_are_no_obstacle_but_get_a_warning() {
        let mut keys = vec![Vec::new(); 3];
        produce(&mut keys, 0..100, HASHES[0]);
        keys.push(Vec::new());
        let mut check = begin(&keys, 2, 1_000);
        complete(&mut check, &keys);
        assert_eq!(check.findings().refusal(true, false), None);
        assert!(check.findings().warnings()[0].contains("the topic has grown"));
    }

    #[test]
    fn a_compacted_topic_is_refused_with_any_option() {
        let keys = vec![vec![1, 2], vec![2, 3], vec![4, 1]];
        let mut check = begin(&keys, 1, 1_000);
        complete(&mut check, &keys);
        let found = check.findings();
        let harm = "2 keys have records in two partitions that are merged ('2' in partitions 0 and 1, '1' in partitions 0 and 2)";
        assert!(found.refusal(true, true).unwrap().starts_with(harm));
        assert!(found.refusal(false, false).unwrap().contains("--ignore-keys"));
        assert_eq!(found.refusal(false, true), None);
        assert!(found.warnings()[0].starts_with(harm));
    }

    #[test]
    fn a_batch_that_cannot_be_read_is_no_proof_of_order() {
        let mut check = begin(&vec![Vec::new(); 2], 1, 1_000);
        check.miss("partition 1 offset 7: too large".into());
        assert!(check.findings().refusal(true, false).unwrap().starts_with("cannot determine"));
    }

    #[test]
    fn another_leader_or_a_shorter_log_voids_a_check() {
        let keys = vec![vec![1], vec![2]];
        let mut check = begin(&keys, 1, 1_000);
        assert!(!check.follow(&logs(&vec![vec![1], vec![]])));
        assert!(!check.follow(&[logs(&keys)[0].clone(), Log { offsets: 0..1, leader: (1, 1) }]));
    }

    proptest! {
        #[test]
        fn every_key_in_two_merged_partitions_is_found_whenever_it_arrives_and_however_small_the_table_is(
            rounds in prop::collection::vec(prop::collection::vec((0..5usize, 0..120u16), 0..20), 1..4),
            to in 1..5usize,
            table_keys_max in prop::sample::select(vec![1, 3, 1_000]),
        ) {
            let mut keys = vec![Vec::new(); 5];
            let mut check = begin(&keys, to, table_keys_max);
            for round in rounds {
                round.into_iter().for_each(|(partition, key)| keys[partition].push(key));
                complete(&mut check, &keys);
                let found = check.findings();
                let expected = mixed(&keys, to) as u64;
                prop_assert_eq!(found.refusal(true, false).is_some(), expected > 0);
                prop_assert!(found.mixed == expected || found.is_partial && found.mixed < expected, "{found:?} of {expected}");
                if expected > 0 {
                    break;
                }
            }
        }
    }
}
