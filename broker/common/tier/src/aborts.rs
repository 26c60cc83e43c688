//! `Aborts`: the aborted transactions of one answer from the tier, each listed once. Pure.
//!
//! Two packs may describe one transaction differently. A log that began inside it takes its own first record for the start, and a leader
//! that began at the tier end has written the marker at another offset. librdkafka uses up one entry for each marker, so a second entry
//! would hide the producer's next transactions. The list therefore follows the batches, each of which is judged by its own pack.

use std::collections::BTreeMap;
use std::ops::Range;

use coreline_wire::ids::{Offset, ProducerId};
use coreline_wire::record::BatchHeader;

use crate::pack::{Aborted, Index};

/// See the head of the file.
#[derive(Debug, Default)]
pub struct Aborts {
    /// What the pack of the next batches has, by producer and marker.
    of_pack: BTreeMap<(ProducerId, Offset), Aborted>,
    /// The transactions whose markers have not come yet.
    open: BTreeMap<ProducerId, Aborted>,
    ended: Vec<Aborted>,
}

impl Aborts {
    /// The next batches have these offsets, and come from the pack with this index.
    pub fn turn_to(&mut self, index: &Index, offsets: Range<Offset>) {
        self.of_pack = index.aborted_in(offsets).map(|one| ((one.producer_id, one.last_offset), one)).collect();
    }

    /// Notes the next batch of the answer.
    pub fn add(&mut self, header: &BatchHeader) {
        if !header.attributes.is_transactional() {
            return;
        }
        let (producer, offset) = (ProducerId::new(header.producer_id), Offset::new(header.base_offset));
        let next = self.of_pack.range((producer, offset)..=(producer, Offset::MAX)).next();
        if let Some((_, known)) = next.filter(|(_, known)| known.first_offset <= offset) {
            self.open.entry(producer).or_insert(*known).last_offset = known.last_offset;
        }
        if header.attributes.is_control() {
            self.ended.extend(self.open.remove(&producer).map(|one| Aborted { last_offset: offset, ..one }));
        }
    }

    /// The list, in the order of the markers.
    pub fn into_list(mut self) -> Vec<Aborted> {
        self.ended.extend(self.open.into_values());
        self.ended.sort_unstable();
        self.ended
    }
}
