//! Carries the age of producers from a leader's table to that of a replica that copies its history. Pure.

use coreline_wire::ids::{Offset, ProducerId};
use coreline_wire::record::BatchHeader;

use super::{ProducerTable, RETRIES_WITHIN_MS};

/// How old the producers of a leader's log are. The timestamps of batches cannot tell, because producers choose them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerAges {
    /// The leader remembers no batch below this offset.
    pub known_from: Offset,
    /// A producer whose last batch is below this offset will not repeat it.
    pub recent_from: Offset,
}

impl ProducerTable {
    /// What a replica has to know of this table to copy the batches below `end`.
    pub fn ages(&self, now_ms: i64, end: Offset) -> ProducerAges {
        let mut ages = ProducerAges { known_from: end, recent_from: end };
        for producer in self.producers.values() {
            let offsets = || producer.marks.iter().map(|mark| mark.base_offset).chain(producer.last_marker());
            ages.known_from = offsets().fold(ages.known_from, Offset::min);
            if now_ms.saturating_sub(producer.last_seen_ms) < RETRIES_WITHIN_MS {
                ages.recent_from = offsets().max().map_or(ages.recent_from, |last| ages.recent_from.min(last));
            }
        }
        ages
    }

    /// After a batch was copied that lies below `ages.recent_from`: its producer was not seen now, but as long ago as on the leader. At
    /// most `kept` of such producers are left when the copy has come that far.
    pub fn backdate(&mut self, header: &BatchHeader, ages: ProducerAges, now_ms: i64, (expiration_ms, kept): (i64, usize)) {
        let (id, next_offset) = (ProducerId::new(header.producer_id), Offset::new(header.next_offset()));
        let is_forgotten = next_offset <= ages.known_from;
        if is_forgotten && self.producers.get(&id).is_some_and(|producer| producer.markers.is_none()) {
            self.producers.remove(&id);
        } else if let Some(producer) = self.producers.get_mut(&id) {
            // The epochs of a transactional producer count until it expires, because its next marker may be among the later batches.
            producer.last_seen_ms = now_ms.saturating_sub(if is_forgotten { expiration_ms } else { expiration_ms.min(RETRIES_WITHIN_MS) });
        }
        // In steps, since each looks at all producers.
        if next_offset >= ages.recent_from || self.producers.len() > kept && self.producers.len().is_multiple_of(kept.div_ceil(8).max(64)) {
            self.forget_surplus(now_ms, kept);
        }
    }
}
