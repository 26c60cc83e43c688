//! `Aborts`: drops the aborted batches of one response by the rule of Java's consumer and by that of librdkafka, which must agree.

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::record::BatchHeader;
use coreline_wire::record::control::EndTransactionMarker;
use kafka_protocol::messages::fetch_response::PartitionData;

pub struct Aborts {
    /// Java: the first offsets and producers that no batch has reached. A producer is aborting from there to its next abort marker,
    /// however many of its entries were reached.
    listed: BTreeSet<(i64, i64)>,
    aborting: BTreeSet<i64>,
    /// librdkafka: the first offsets of each producer, the lowest last. That one counts, and each abort marker uses up one.
    by_producer: BTreeMap<i64, Vec<i64>>,
}

impl Aborts {
    pub fn of(part: &PartitionData) -> Aborts {
        let entries = || part.aborted_transactions.iter().flatten().map(|one| (one.first_offset, *one.producer_id));
        let mut by_producer: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
        entries().for_each(|(first, producer)| by_producer.entry(producer).or_default().push(first));
        by_producer.values_mut().for_each(|firsts| firsts.sort_unstable_by(|a, b| b.cmp(a)));
        Aborts { listed: entries().collect(), aborting: BTreeSet::new(), by_producer }
    }

    /// Takes the next batch, and says whether it has aborted records.
    pub fn drops(&mut self, header: &BatchHeader, batch: &[u8]) -> bool {
        let producer = header.producer_id;
        self.aborting.extend(self.listed.extract_if(.., |(first, _)| *first <= header.last_offset()).map(|(_, producer)| producer));
        let firsts = self.by_producer.entry(producer).or_default();
        if EndTransactionMarker::of_batch(header, batch).is_some_and(|marker| !marker.committed) {
            self.aborting.remove(&producer);
            firsts.pop_if(|first| *first <= header.base_offset);
        }
        if header.attributes.is_control() || !header.attributes.is_transactional() {
            return false;
        }
        let (by_java, by_librdkafka) = (self.aborting.contains(&producer), firsts.last().is_some_and(|first| *first <= header.base_offset));
        assert!(by_java == by_librdkafka, "Java drops the batch: {by_java}, and librdkafka: {by_librdkafka}; {header:?}");
        by_java
    }
}
