//! `Reader`: reads the committed records of some partitions as Kafka's consumers do, by the list of aborted transactions and the markers.

use coreline_testkit::aborts::Aborts;
use coreline_testkit::client::{Client, Failed, TIMEOUT, checked, text};
use coreline_testkit::sockets::Sockets;
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::{Batches, Records};
use futures_lite::future::block_on;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};

/// A topic and a partition of it.
pub(crate) type Partition = (&'static str, i32);

pub(crate) struct Reader {
    client: Client<Sockets>,
    /// The next offset of each partition.
    positions: Vec<(Partition, i64)>,
    /// Partition and value of each record that was read.
    pub(crate) records: Vec<(Partition, String)>,
}

impl Reader {
    pub(crate) fn new(sockets: &Sockets, partitions: impl Iterator<Item = Partition>) -> Reader {
        Reader { client: Client::new(sockets), positions: partitions.map(|partition| (partition, 0)).collect(), records: Vec::new() }
    }

    /// Fetches once from each partition. True if all are read to their high watermark, so that no transaction is open.
    pub(crate) fn poll(&mut self) -> bool {
        let results: Vec<_> = (0..self.positions.len()).map(|place| block_on(self.fetch(place))).collect();
        if let Some(failed) = results.iter().find_map(|result| result.err()) {
            assert!(failed.is_retriable(), "a fetch at {:?}: {results:?}", self.positions);
            block_on(self.client.back_off());
        }
        results.iter().all(|result| *result == Ok(true))
    }

    async fn fetch(&mut self, place: usize) -> Result<bool, Failed> {
        let (partition, position) = &mut self.positions[place];
        let (leader, epoch) = self.client.leader(partition.0, partition.1)?;
        let part = FetchPartition::default().with_partition(partition.1).with_current_leader_epoch(epoch).with_fetch_offset(*position);
        let topic =
            FetchTopic::default().with_topic(text(partition.0).into()).with_partitions(vec![part.with_partition_max_bytes(1 << 14)]);
        let request = FetchRequest::default().with_isolation_level(1).with_topics(vec![topic]);
        let mut response = self.client.call(&leader, 12, &request, TIMEOUT).await?;
        checked(response.error_code)?;
        let part = response.responses.remove(0).partitions.remove(0);
        checked(part.error_code)?;
        let mut aborts = Aborts::of(&part);
        // The protocol allows a response to end inside a batch.
        for (header, batch) in Batches::new(part.records.unwrap_or_default()).map_while(Result::ok) {
            if !aborts.drops(&header, batch.bytes()) && !header.attributes.is_control() {
                for record in Records::new(&batch.bytes()[HEADER_BYTES..], header.record_count).unwrap().map(Result::unwrap) {
                    self.records.push((*partition, String::from_utf8_lossy(record.value.unwrap_or_default()).into_owned()));
                }
            }
            *position = header.next_offset();
        }
        Ok(*position == part.high_watermark)
    }
}
