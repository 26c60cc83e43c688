//! Writes records with keys to a site, and reads a partition as a consumer with `read_committed` does.

use coreline_testkit::aborts::Aborts;
use coreline_testkit::client::{Client, Failed, Network, TIMEOUT, checked, text};
use coreline_testkit::requests::EARLIEST;
use coreline_testkit::sockets::Sockets;
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::record::{BatchBuilder, Batches, Records};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchRequest, InitProducerIdRequest, ProduceRequest};

use super::model::Stored;
use super::site::Site;

/// More than any partition of the test holds, so that no response ends inside a batch.
const FETCH_BYTES: i32 = 4 << 20;
const READ_COMMITTED: i8 = 1;
const TIER_WAIT_MS: i32 = 1_000;

/// A whole partition.
#[derive(Debug, Default)]
pub(super) struct Read {
    pub(super) start: i64,
    pub(super) records: Vec<Stored>,
    /// The offset of the last abort marker that compaction has not emptied.
    pub(super) last_abort_marker: Option<i64>,
}

impl Site {
    /// Appends one batch from a new idempotent producer, and fills in the offsets of its records.
    pub(super) fn write(&mut self, topic: &str, partition: usize, records: &mut [Stored]) {
        let init = InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(1000);
        let producer = self.retry("InitProducerId", async |client| {
            let response = client.call_any(1, &init, TIMEOUT).await?;
            checked(response.error_code).map(|()| response)
        });
        let mut batch = BatchBuilder::new().producer(*producer.producer_id, producer.producer_epoch, 0);
        for record in records.iter() {
            batch.push(self.cluster.sockets.timestamp(), Some(record.key.as_bytes()), record.value.as_deref().map(str::as_bytes), &[]);
        }
        let data = PartitionProduceData::default().with_index(partition as i32).with_records(Some(batch.build().unwrap()));
        let topics = vec![TopicProduceData::default().with_name(text(topic).into()).with_partition_data(vec![data])];
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(5000).with_topic_data(topics);
        let base_offset = self.retry(&format!("{topic}-{partition} takes no records"), async |client| {
            let (leader, _) = client.leader(topic, partition as i32)?;
            let response = client.call(&leader, 9, &request, 3 * TIMEOUT).await?;
            let response = &response.responses[0].partition_responses[0];
            checked(response.error_code).map(|()| response.base_offset)
        });
        for (offset, record) in (base_offset..).zip(records) {
            record.offset = offset;
        }
    }

    /// Reads from the log start to the last stable offset.
    pub(super) fn read(&mut self, topic: &str, partition: usize) -> Read {
        let is_tiered = self.topics.get(topic).is_some_and(|topic| topic.is_tiered);
        self.retry(&format!("{topic}-{partition} cannot be read"), async |client| {
            let start = client.offset_of(topic, partition as i32, EARLIEST).await?;
            let mut read = Read { start, ..Read::default() };
            let mut position = start;
            loop {
                let mut data = fetch(client, topic, partition as i32, position, 0).await?;
                // A fetch that does not wait gets nothing while the tier is being read.
                if is_tiered && position < data.last_stable_offset && data.records.as_ref().is_none_or(|records| records.is_empty()) {
                    data = fetch(client, topic, partition as i32, position, TIER_WAIT_MS).await?;
                }
                let next = read.take(data, position);
                if next == position {
                    return Ok(read);
                }
                position = next;
            }
        })
    }
}

async fn fetch(client: &mut Client<Sockets>, topic: &str, partition: i32, offset: i64, wait_ms: i32) -> Result<PartitionData, Failed> {
    let (leader, epoch) = client.leader(topic, partition)?;
    let asked = FetchPartition::default()
        .with_partition(partition)
        .with_current_leader_epoch(epoch)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(FETCH_BYTES);
    let topics = vec![FetchTopic::default().with_topic(text(topic).into()).with_partitions(vec![asked])];
    let request = FetchRequest::default().with_isolation_level(READ_COMMITTED).with_max_bytes(FETCH_BYTES).with_topics(topics);
    let request = request.with_max_wait_ms(wait_ms).with_min_bytes(wait_ms.min(1));
    let mut response = client.call(&leader, 12, &request, TIMEOUT).await?;
    checked(response.error_code)?;
    let data = response.responses.remove(0).partitions.remove(0);
    checked(data.error_code).map(|()| data)
}

impl Read {
    /// Adds the committed records of a response from `position` on, and returns the next position.
    fn take(&mut self, data: PartitionData, position: i64) -> i64 {
        let mut aborts = Aborts::of(&data);
        let mut next = position;
        for batch in Batches::new(data.records.unwrap_or_default()) {
            let (header, batch) = batch.unwrap();
            next = next.max(header.next_offset());
            if EndTransactionMarker::of_batch(&header, batch.bytes()).is_some_and(|marker| !marker.committed) {
                self.last_abort_marker = Some(header.base_offset);
            }
            if aborts.drops(&header, batch.bytes()) || header.attributes.is_control() {
                continue;
            }
            for record in Records::new(&batch.bytes()[HEADER_BYTES..], header.record_count).unwrap() {
                let record = record.unwrap();
                let offset = header.base_offset + i64::from(record.offset_delta);
                let as_text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
                if offset >= position {
                    self.records.push(Stored { offset, key: as_text(record.key.unwrap()), value: record.value.map(as_text) });
                }
            }
        }
        next
    }
}
