//! `Told`: the offsets that this node has given to clients in ListOffsets. A consumer without a committed offset begins there, and
//! `coordinator/src/group/interruption.rs` says who asks for that later.
//!
//! Several consumers may have one client id on one host, so the lowest answer counts. That can only be trusted if none is missing, so the
//! node also knows since when it has given all answers about a partition. Times are those of the monotonic clock.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, Offset};

use crate::metadata::{MetadataImage, Publication};

/// Most pairs of a partition and a client, which take about 10 MB. With one more, the node begins anew.
const PAIRS_MAX: usize = 100_000;
/// Most answers that a pair keeps apart.
const ANSWERS_MAX: usize = 4;
/// The coordinator's question takes time to arrive, so answers count from a little earlier.
const SLACK_MS: i64 = 3_000;

/// Shared by the shards. It outlasts the rest of a deleted topic's partitions.
#[derive(Debug, Default)]
pub struct Told(Mutex<Memory>);

#[derive(Debug, Default)]
struct Memory {
    /// Nothing is known of the time before. `None` until the node has metadata.
    since_ms: Option<i64>,
    /// When another node has last led a partition of this one.
    led_elsewhere_ms: BTreeMap<TopicPartition, i64>,
    /// Times and offsets, both rising. Each is the lowest answer since the time of the one before it.
    answers: BTreeMap<(TopicPartition, u64), Vec<(i64, Offset)>>,
}

impl Told {
    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the changes of leaders in a publication that follows this image.
    pub(in crate::shard) fn follow(&self, node: BrokerId, before: &MetadataImage, publication: &Publication, now_ms: i64) {
        let (Publication { image, delta, .. }, mut memory) = (publication, self.memory());
        memory.since_ms.get_or_insert(now_ms);
        for id in &delta.partitions_changed {
            let Some((was, is)) = before.partition(*id).zip(image.partition(*id)) else { continue };
            if ![node, BrokerId::NONE, is.leader].contains(&was.leader) && is.replicas.contains(&node) {
                memory.led_elsewhere_ms.insert(*id, now_ms);
            }
        }
        if !delta.topics_deleted.is_empty() {
            memory.led_elsewhere_ms.retain(|id, _| !delta.topics_deleted.contains_key(&id.topic));
        }
    }

    /// Notes an answer to the client with this key.
    pub fn note(&self, partition: TopicPartition, client: u64, offset: Offset, now_ms: i64) {
        let mut memory = self.memory();
        if memory.answers.len() >= PAIRS_MAX && !memory.answers.contains_key(&(partition, client)) {
            memory.answers.clear();
            memory.since_ms = Some(now_ms);
        }
        let answers = memory.answers.entry((partition, client)).or_default();
        answers.retain(|(_, earlier)| *earlier < offset);
        if answers.len() == ANSWERS_MAX {
            // The lower of the two nearest stands for both.
            let place = (1..ANSWERS_MAX).min_by_key(|place| answers[*place].1 - answers[place - 1].1).unwrap_or(1);
            answers[place - 1].0 = answers.remove(place).0;
        }
        answers.push((now_ms, offset));
    }

    /// No answer to this client since that time was lower. `None` if there was none, or one may be missing.
    pub(in crate::shard) fn lowest(&self, partition: TopicPartition, client: u64, since_ms: i64) -> Option<Offset> {
        let memory = self.memory();
        let whole_since_ms = memory.since_ms?.max(memory.led_elsewhere_ms.get(&partition).copied().unwrap_or(i64::MIN));
        let answers = memory.answers.get(&(partition, client)).filter(|_| whole_since_ms <= since_ms)?;
        answers.iter().find(|(at_ms, _)| *at_ms >= since_ms.saturating_sub(SLACK_MS)).map(|(_, offset)| *offset)
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::TopicId;
    use proptest::prelude::*;

    use super::*;

    const ID: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };

    fn started() -> Told {
        Told(Mutex::new(Memory { since_ms: Some(0), ..Memory::default() }))
    }

    proptest! {
        #[test]
        fn no_answer_since_a_time_is_below_the_lowest(offsets in prop::collection::vec(0i64..20, 1..30)) {
            let told = started();
            let at_ms = |place: usize| place as i64 * 2 * SLACK_MS;
            offsets.iter().enumerate().for_each(|(place, offset)| told.note(ID, 7, Offset::new(*offset), at_ms(place)));
            for place in 0..offsets.len() {
                let (found, lowest) = (told.lowest(ID, 7, at_ms(place)).map(Offset::get), offsets[place..].iter().min().copied());
                prop_assert!(found.is_some() && found <= lowest && (found == lowest || offsets.len() > ANSWERS_MAX));
            }
            prop_assert_eq!((told.lowest(ID, 8, 0), told.lowest(ID, 7, at_ms(offsets.len()))), (None, None));
        }
    }

    #[test]
    fn an_answer_tells_nothing_where_another_may_be_missing() {
        let told = started();
        told.memory().led_elsewhere_ms.insert(ID, 50);
        told.note(ID, 7, Offset::new(9), 60);
        assert_eq!([-1, 49, 50].map(|since_ms| told.lowest(ID, 7, since_ms)), [None, None, Some(Offset::new(9))]);
        (0..PAIRS_MAX as u64).for_each(|client| told.note(ID, client + 8, Offset::ZERO, 70));
        told.note(ID, 7, Offset::new(12), 80);
        assert_eq!([50, 70].map(|since_ms| told.lowest(ID, 7, since_ms)), [None, Some(Offset::new(12))]);
    }
}
