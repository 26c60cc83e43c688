//! `RefusedBatches`: keeps a producer's batch from overtaking an earlier one that was refused with an error that clients retry.
//!
//! A log checks the sequences of the producers that it knows, and takes any sequence from others (KIP-360). So if a new producer's first
//! batch is refused and its second is stored, the first can never follow. This table has the lowest refused sequence of each producer and
//! partition. It is the node's, because the two batches may end on different shards. Time is an argument.
//! A known producer's batch after such a refusal is held back too, so that the producer does not take the gap for a loss.
//! Where the earlier batch may have gone elsewhere, the later one is refused at first, so that the producer sends both again in order.
//!
//! Its lock is taken for refusals, and for a producer's first batch in a log after recent refusals or an undelete.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use coreline_wire::TopicId;
use hashbrown::HashMap;

/// A refusal holds back the batches that arrive within this time. Those in flight arrive at once, unless a quota delays them.
const HOLDS_FOR_US: u64 = 60_000_000;
/// A log that has never had records refuses a first sequence above 0 for this long: an earlier batch may have gone to another node.
///
/// Diverges: Kafka 4.5 refuses it for good (KAFKA-15591). That ends a librdkafka producer whose topic is deleted and made again.
const NEW_LOG_HOLDS_FOR_US: u64 = 2_000_000;
/// A producer sends its batches again in their order. If it insists on a later one for this long, the earlier one will not come: another
/// topic with this name has stored it.
const INSISTS_FOR_US: u64 = 2_000_000;
/// Most entries of each of the two generations. When the newer one is full, the older one is forgotten early.
const GENERATION_MAX: usize = 32 * 1024;

/// The fields of a batch's header that say which batch of its producer it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchIdentity([u8; 14]);

/// Where the producer id, the epoch and the first sequence stand in a batch, one after the other.
const IDENTITY_AT: usize = 43;

impl BatchIdentity {
    /// That of a batch without a producer id, or of bytes that are too few for a batch.
    const NONE: BatchIdentity = BatchIdentity([0xff; 14]);

    /// Copies it from a batch that is not validated yet.
    #[inline]
    pub(crate) fn of(records: &[u8]) -> BatchIdentity {
        records.get(IDENTITY_AT..).and_then(<[u8]>::first_chunk).map_or(BatchIdentity::NONE, |bytes| BatchIdentity(*bytes))
    }

    /// The bytes of producer id and epoch, and the first sequence. `None` unless the producer is idempotent.
    fn parts(self) -> Option<([u8; 10], i32)> {
        let [producer @ .., a, b, c, d] = self.0;
        let sequence = i32::from_be_bytes([a, b, c, d]);
        (producer[0].cast_signed() >= 0 && sequence >= 0).then_some((producer, sequence))
    }
}

/// A topic as a request has named it. One that does not exist yet has no id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Topic {
    Id(TopicId),
    /// The checksum of its name.
    Name(u32),
}

impl Topic {
    pub(crate) fn named(name: &[u8]) -> Topic {
        Topic::Name(crc32fast::hash(name))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Key {
    producer: [u8; 10],
    topic: Topic,
    partition: i32,
}

#[derive(Clone, Copy, Debug)]
struct Refusal {
    lowest_sequence: i32,
    /// When that sequence was last refused.
    at_us: u64,
    /// When the log first refused this producer because of [`Earlier`].
    first_held_us: Option<u64>,
    /// The lowest sequence that it has lately held back, and since when.
    held: Option<(i32, u64)>,
    /// The cause lay with the node, and not in damaged bytes. Only that explains a gap of a known producer.
    is_of_node: bool,
}

impl Refusal {
    fn holds_back(&mut self, sequence: i32, arrived_us: u64, now_us: u64) -> bool {
        if self.lowest_sequence >= sequence || arrived_us >= self.at_us + HOLDS_FOR_US {
            return false;
        }
        match self.held {
            Some((held, since_us)) if held == sequence => return arrived_us < since_us + INSISTS_FOR_US,
            Some((held, since_us)) if held < sequence && now_us < since_us + 2 * INSISTS_FOR_US => {}
            _ => self.held = Some((sequence, now_us)),
        }
        true
    }
}

/// The recent refusals of a node.
#[derive(Debug, Default)]
pub struct RefusedBatches {
    /// From then on no entry holds anything back.
    until_us: AtomicU64,
    generations: Mutex<Generations>,
}

#[derive(Debug, Default)]
struct Generations {
    newer: HashMap<Key, Refusal>,
    newer_since_us: u64,
    older: HashMap<Key, Refusal>,
}

/// A batch that continues no sequence which the log knows.
pub(in crate::partition) struct FirstBatch {
    pub(in crate::partition) identity: BatchIdentity,
    /// Its topic by id and by name.
    pub(in crate::partition) topic: [Topic; 2],
    pub(in crate::partition) partition: i32,
    pub(in crate::partition) arrived_us: u64,
    pub(in crate::partition) earlier: Earlier,
    /// The log knows its producer, and has found a gap.
    pub(in crate::partition) is_gap: bool,
}

/// Where an earlier batch of the producer may have been refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::partition) enum Earlier {
    /// Only here, so the table has it.
    Here,
    /// By another topic that had the name. librdkafka reports the refused batch as stored if the next one in flight is.
    OtherTopic,
    /// By any node, because the log has never had records.
    AnyNode,
}

impl RefusedBatches {
    /// Notes that a batch has got an error that clients retry.
    pub(crate) fn note(&self, identity: BatchIdentity, topic: Topic, partition: i32, now_us: u64) {
        if let Some((producer, sequence)) = identity.parts() {
            self.note_in(&mut self.generations(), Key { producer, topic, partition }, sequence, now_us).is_of_node = true;
        }
    }

    /// The same for CORRUPT_MESSAGE, which only some clients retry.
    pub(in crate::partition) fn note_damaged(&self, identity: BatchIdentity, topic: Topic, partition: i32, now_us: u64) {
        if let Some((producer, sequence)) = identity.parts() {
            self.note_in(&mut self.generations(), Key { producer, topic, partition }, sequence, now_us);
        }
    }

    /// False if no refusal concerns a batch that has arrived at this time.
    #[inline]
    pub(in crate::partition) fn has_recent(&self, arrived_us: u64) -> bool {
        arrived_us < self.until_us.load(Ordering::Relaxed)
    }

    /// Whether a batch has to be refused, because an earlier one of its producer may still come.
    pub(in crate::partition) fn holds_back(&self, batch: &FirstBatch, now_us: u64) -> bool {
        let Some((producer, sequence)) = batch.identity.parts() else { return false };
        let keys = batch.topic.map(|topic| Key { producer, topic, partition: batch.partition });
        let mut generations = self.generations();
        let holds = |refusal: &mut Refusal| (refusal.is_of_node || !batch.is_gap) && refusal.holds_back(sequence, batch.arrived_us, now_us);
        let holds = keys.map(|key| generations.get(&key).is_some_and(holds));
        if holds.contains(&true) {
            return true;
        }
        if batch.earlier == Earlier::Here || sequence == 0 {
            return false;
        }
        let known_us = generations.get(&keys[0]).and_then(|refusal| refusal.first_held_us);
        if known_us.is_none() {
            self.note_in(&mut generations, keys[0], sequence, now_us).first_held_us = Some(now_us);
        }
        known_us.is_none_or(|since_us| batch.earlier == Earlier::AnyNode && now_us < since_us + NEW_LOG_HOLDS_FOR_US)
    }

    /// The log has taken this batch, and checks the producer's sequences itself from now on.
    pub(in crate::partition) fn forget(&self, batch: &FirstBatch) {
        let Some((producer, _)) = batch.identity.parts() else { return };
        let mut generations = self.generations();
        for topic in batch.topic {
            generations.remove(&Key { producer, topic, partition: batch.partition });
        }
    }

    fn note_in<'a>(&self, generations: &'a mut Generations, key: Key, sequence: i32, now_us: u64) -> &'a mut Refusal {
        self.until_us.fetch_max(now_us + HOLDS_FOR_US, Ordering::Relaxed);
        let known = generations.remove(&key).filter(|known| now_us < known.at_us + HOLDS_FOR_US);
        let refusal = match known {
            Some(known) if known.lowest_sequence < sequence => known,
            _ => {
                let first_held_us = known.and_then(|known| known.first_held_us);
                Refusal { lowest_sequence: sequence, at_us: now_us, first_held_us, held: None, is_of_node: false }
            }
        };
        if generations.newer.len() >= GENERATION_MAX || now_us >= generations.newer_since_us + HOLDS_FOR_US {
            generations.older = std::mem::take(&mut generations.newer);
            generations.newer_since_us = now_us;
        }
        generations.newer.entry(key).or_insert(refusal)
    }

    fn generations(&self) -> MutexGuard<'_, Generations> {
        self.generations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Generations {
    fn get(&mut self, key: &Key) -> Option<&mut Refusal> {
        self.newer.get_mut(key).or_else(|| self.older.get_mut(key))
    }

    fn remove(&mut self, key: &Key) -> Option<Refusal> {
        self.newer.remove(key).or_else(|| self.older.remove(key))
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::record::BatchBuilder;

    use super::*;

    const BY_ID: Topic = Topic::Id(TopicId::ZERO);

    fn identity(producer: i64, epoch: i16, sequence: i32) -> BatchIdentity {
        let mut builder = BatchBuilder::new().producer(producer, epoch, sequence);
        builder.push(0, None, Some(b"x"), &[]);
        BatchIdentity::of(&builder.build().unwrap())
    }

    fn batch(identity: BatchIdentity, arrived_us: u64) -> FirstBatch {
        FirstBatch { identity, topic: [BY_ID, Topic::named(b"orders")], partition: 3, arrived_us, earlier: Earlier::Here, is_gap: false }
    }

    #[test]
    fn the_identity_is_that_of_the_header() {
        assert_eq!(identity(0x0102, 7, 99).parts(), Some(([0, 0, 0, 0, 0, 0, 1, 2, 0, 7], 99)));
        assert_eq!(identity(-1, -1, -1), BatchIdentity::NONE);
        assert_eq!(BatchIdentity::of(&[0; 56]).parts(), None);
    }

    #[test]
    fn only_later_batches_of_the_same_producer_and_partition_are_held_back() {
        for topic in [BY_ID, Topic::named(b"orders")] {
            let refused = RefusedBatches::default();
            assert!(!refused.has_recent(0));
            [10, 5, 20].into_iter().for_each(|sequence| refused.note(identity(1, 0, sequence), topic, 3, 100));
            assert!(refused.has_recent(200));
            let holds = |identity| refused.holds_back(&batch(identity, 200), 200);
            assert_eq!([0, 5, 6, 10].map(|sequence| holds(identity(1, 0, sequence))), [false, false, true, true]);
            assert!(!holds(identity(2, 0, 10)) && !holds(identity(1, 1, 10)));
            assert!(!refused.holds_back(&FirstBatch { partition: 4, ..batch(identity(1, 0, 10), 200) }, 200));
            refused.forget(&batch(identity(1, 0, 5), 200));
            assert!(!holds(identity(1, 0, 10)));
        }
    }

    #[test]
    fn a_refusal_holds_back_what_arrives_in_its_time_however_long_that_waits() {
        let refused = RefusedBatches::default();
        refused.note(identity(1, 0, 0), BY_ID, 3, 100);
        assert!(refused.holds_back(&batch(identity(1, 0, 1), 200), 2 * HOLDS_FOR_US));
        assert!(!refused.holds_back(&batch(identity(1, 0, 1), 100 + HOLDS_FOR_US), 2 * HOLDS_FOR_US));
    }

    #[test]
    fn a_later_batch_goes_in_once_its_producer_has_stopped_sending_the_earlier_one() {
        let refused = RefusedBatches::default();
        let refuse = |turn| refused.note(identity(1, 0, 5), Topic::named(b"orders"), 3, turn * INSISTS_FOR_US);
        let holds = |sequence, turn| refused.holds_back(&batch(identity(1, 0, sequence), turn * INSISTS_FOR_US), turn * INSISTS_FOR_US);
        for turn in 0..3 {
            refuse(turn);
            assert!(holds(6, turn) && holds(7, turn), "the earlier batch still comes");
        }
        assert!(holds(7, 3) && !holds(6, 3));
        assert!(holds(9, 10), "a quota may have delayed it");
        assert!(!holds(9, 11));
    }

    #[test]
    fn a_new_log_takes_a_sequence_above_0_only_when_the_producer_insists_on_it() {
        let refused = RefusedBatches::default();
        let holds = |sequence, now_us| {
            let is_held = refused.holds_back(&FirstBatch { earlier: Earlier::AnyNode, ..batch(identity(1, 0, sequence), now_us) }, now_us);
            if is_held {
                refused.note(identity(1, 0, sequence), BY_ID, 3, now_us);
            }
            is_held
        };
        assert!(!holds(0, 0));
        assert!(holds(500, 0) && holds(500, NEW_LOG_HOLDS_FOR_US - 1));
        assert!(holds(520, NEW_LOG_HOLDS_FOR_US), "it would overtake the batch that was just refused");
        assert!(!holds(500, NEW_LOG_HOLDS_FOR_US));
    }

    #[test]
    fn the_table_keeps_the_newest_refusals_within_its_bound() {
        let refused = RefusedBatches::default();
        let (last, first) = (3 * GENERATION_MAX as i32, identity(1, 0, 0));
        (0..=last).for_each(|partition| refused.note(first, BY_ID, partition, 100));
        let holds = |partition| refused.holds_back(&FirstBatch { partition, ..batch(identity(1, 0, 1), 200) }, 200);
        assert_eq!([0, last - GENERATION_MAX as i32, last].map(holds), [false, true, true]);
    }
}
