//! Releases a producer from the sequence that it had when its topic was deleted. It may have gone on elsewhere, or begun anew.

use coreline_wire::ids::Offset;

use super::{BatchMark, ProducerBatch, ProducerTable};

impl ProducerTable {
    /// Forgets the batches of the producer of `batch` if all are below `below`. Not for a retry of one, which has its time too.
    pub fn release(&mut self, batch: &ProducerBatch, timestamp_ms: i64, below: Offset) {
        let is_open = self.open_transaction(batch.producer_id).is_some();
        let Some(producer) = self.producers.get_mut(&batch.producer_id) else { return };
        let is_repeated = |mark: &BatchMark| {
            (mark.first_sequence, mark.last_sequence, mark.timestamp_ms) == (batch.first_sequence, batch.last_sequence(), timestamp_ms)
        };
        let is_next = |last: &BatchMark| super::sequence_after(last.last_sequence, 1) == batch.first_sequence;
        let goes_on = producer.marks.iter().any(is_repeated) || producer.marks.back().is_some_and(is_next);
        let may_change = if batch.epoch == producer.epoch { !goes_on } else { batch.epoch > producer.epoch && !is_open };
        // A later marker proves nothing: it may end a transaction whose records are all in the other topic.
        if may_change && producer.marks.back().is_none_or(|mark| mark.last_offset < below) {
            producer.marks.clear();
            producer.epoch = batch.epoch;
            producer.markers.iter_mut().for_each(|markers| markers.starts_over = false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::ProducerVerdict;
    use super::*;

    #[test]
    fn only_a_sequence_from_before_is_released_and_a_retry_stays_one() {
        let batch =
            |epoch: i16, first_sequence| ProducerBatch { producer_id: 7.into(), epoch: epoch.into(), first_sequence, last_offset_delta: 0 };
        let mut before = ProducerTable::default();
        (0..3).for_each(|number| before.apply(&batch(1, number), i64::from(number).into(), 100, 0, 10));
        for (sent, timestamp_ms, below, expected) in [
            (batch(1, 9), 200, 3, "append"),
            (batch(2, 9), 200, 3, "append"),
            (batch(1, 1), 200, 3, "append"),
            (batch(1, 1), 100, 3, "duplicate"),
            (batch(1, 9), 200, 2, "refused"),
            (batch(0, 9), 200, 3, "refused"),
        ] {
            let mut table = before.clone();
            table.release(&sent, timestamp_ms, below.into());
            let verdict =
                table.check(&sent).map_or("refused", |verdict| if verdict == ProducerVerdict::Append { "append" } else { "duplicate" });
            assert_eq!(verdict, expected, "{sent:?} {timestamp_ms} {below}");
        }
        // A follower sees only the batch.
        before.apply(&batch(1, 0), 3.into(), 200, 0, 10);
        assert_eq!(before.check(&batch(1, 1)), Ok(ProducerVerdict::Append));
    }
}
