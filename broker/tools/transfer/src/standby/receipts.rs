//! `Receipted`: how far the receipts on a standby cover the batches of hand-backs. They are in another topic, so they can come later.

use std::collections::BTreeMap;
use std::ops::Range;

use coreline_client::{ClientError, Cluster};
use coreline_reports::receipt::{CopyId, Receipt, TOPIC, is_handed_back, tag};
use coreline_wire::TopicId;
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::{BatchHeader, Records};

use super::cutback::Reader;

/// See the module documentation.
pub(super) struct Receipted {
    /// Of the topic of receipts. Most promotions need not read it.
    unread: Range<i64>,
    /// The highest sequence number, by producer id, topic and partition.
    last: BTreeMap<(i64, u32, i32), i32>,
}

impl Receipted {
    pub(super) fn new(offsets: Range<i64>) -> Receipted {
        Receipted { unread: offsets, last: BTreeMap::new() }
    }

    /// Whether this is a batch of a hand-back whose receipts or notices are not all there.
    pub(super) fn lacks(
        &mut self,
        standby: &mut Cluster,
        (topic, index): (TopicId, i32),
        batch: &BatchHeader,
    ) -> Result<bool, ClientError> {
        if !is_handed_back(batch) {
            return Ok(false);
        }
        let (partition, offsets) = ((TOPIC.to_owned(), 0), std::mem::take(&mut self.unread));
        let mut reader = Reader::new(&partition, offsets.start, offsets.end);
        while let Some((header, bytes)) = reader.next(standby)? {
            // A hand-back does not compress its receipts.
            let records = Records::new(&bytes[HEADER_BYTES..], header.record_count).into_iter().flatten().map_while(Result::ok);
            for receipt in records.flat_map(|record| Receipt::all(record.value.unwrap_or_default())) {
                let CopyId { producer_id, topic, index, sequence } = receipt.copy;
                let last = self.last.entry((producer_id, topic, index)).or_default();
                *last = sequence.max(*last);
            }
        }
        let needed = batch.base_sequence.saturating_add(batch.record_count - 1);
        Ok(self.last.get(&(batch.producer_id, tag(topic), index)).is_none_or(|last| *last < needed))
    }
}
