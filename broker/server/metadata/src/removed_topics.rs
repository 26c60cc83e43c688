//! What an image remembers of deleted topics: the newest ids exactly, and all older ones in a filter of fixed size.

use std::collections::VecDeque;
use std::sync::Arc;

use coreline_wire::ids::TopicId;
use serde::{Deserialize, Serialize};

use super::shared_map::fnv1a;

/// Most removed topics that are kept by their ids. A broker deletes the files of unknown partitions only for these.
const NEWEST_MAX: usize = 4096;
/// Size of the filter. After 20,000 removals it takes one new id in 200 for a removed one.
const FILTER_BYTES: usize = 32 * 1024;

/// The topics that the metadata log has removed. Not part of the image's equality, because snapshots of earlier releases lack it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RemovedTopics {
    newest: Arc<VecDeque<[u8; 16]>>,
    /// A Bloom filter of the others; empty while there are none.
    older: Arc<Vec<u8>>,
    /// Any id may have been removed.
    has_unknown: bool,
}

impl RemovedTopics {
    /// For a history that is not known.
    pub fn unknown() -> RemovedTopics {
        RemovedTopics { has_unknown: true, ..RemovedTopics::default() }
    }

    /// True if it is within the bounds, which one that was read from outside need not be.
    pub fn is_valid(&self) -> bool {
        self.newest.len() <= NEWEST_MAX && [0, FILTER_BYTES].contains(&self.older.len())
    }

    /// Adds a removed topic.
    pub(crate) fn note(&mut self, id: TopicId) {
        let newest = Arc::make_mut(&mut self.newest);
        newest.push_back(id.0);
        if newest.len() > NEWEST_MAX
            && let Some(oldest) = newest.pop_front()
        {
            let older = Arc::make_mut(&mut self.older);
            older.resize(FILTER_BYTES, 0);
            bits(oldest).for_each(|(byte, mask)| older[byte] |= mask);
        }
    }

    /// True if the topic was certainly removed.
    pub(crate) fn contains(&self, id: TopicId) -> bool {
        self.newest.contains(&id.0)
    }

    /// False if the topic was certainly never removed.
    pub(crate) fn may_contain(&self, id: TopicId) -> bool {
        self.has_unknown || bits(id.0).all(|(byte, mask)| self.older.get(byte).is_some_and(|set| set & mask != 0)) || self.contains(id)
    }

    /// True if [`RemovedTopics::contains`] knows every removal.
    pub(crate) fn is_complete(&self) -> bool {
        !self.has_unknown && self.older.is_empty()
    }
}

/// The four places of an id in the filter, each as byte and mask. Snapshots depend on them.
fn bits(id: [u8; 16]) -> impl Iterator<Item = (usize, u8)> {
    let hash = fnv1a(&id);
    let (first, step) = (hash >> 32, hash | 1);
    (0..4).map(move |round| first.wrapping_add(step.wrapping_mul(round))).map(|bit| ((bit >> 3) as usize % FILTER_BYTES, 1 << (bit & 7)))
}

impl PartialEq for RemovedTopics {
    /// Always equal: nodes that started from different snapshots may know different removals, but their images are equal.
    fn eq(&self, _: &RemovedTopics) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_removal_is_forgotten_and_few_are_made_up() {
        let mut removed = RemovedTopics::default();
        let id = |n: usize| TopicId((n as u128).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835).to_be_bytes());
        (0..NEWEST_MAX).for_each(|n| removed.note(id(n)));
        assert!(removed.is_complete() && removed.contains(id(0)) && !removed.may_contain(id(NEWEST_MAX)));
        removed.note(id(NEWEST_MAX));
        assert!(!removed.is_complete() && !removed.contains(id(0)) && removed.contains(id(1)));
        (NEWEST_MAX + 1..20_000).for_each(|n| removed.note(id(n)));
        assert!(removed.is_valid() && (0..20_000).step_by(7).all(|n| removed.may_contain(id(n))));
        assert!((20_000..20_500).filter(|n| removed.may_contain(id(*n))).count() <= 5);
    }
}
