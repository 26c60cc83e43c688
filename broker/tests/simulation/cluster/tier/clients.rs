//! Producers and consumers of the tiered partition, which note everything in the book.

use coreline_testkit::aborts::Aborts;
use coreline_wire::ErrorCode;
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::record::validate::timestamp_of;
use coreline_wire::record::{Batches, Records};
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;

use super::book::{Content, Seen};
use super::{Site, insist};
use crate::cluster::client::{Client, Failed, TIMEOUT, checked, text};
use crate::cluster::ledger::Fate;
use crate::cluster::nodes::Nodes;
use crate::cluster::requests::{EARLIEST, LATEST, Producer};
use crate::cluster::scene::TOPIC;
use crate::cluster::transaction_requests::Instance;

/// An idempotent producer.
pub(super) struct Writer {
    site: Site,
    client: Client<Nodes>,
    producer: Producer,
    /// Its last batch, as it was sent.
    last: (Producer, Vec<String>),
}

/// A transactional producer.
pub(super) struct Transactor {
    site: Site,
    client: Client<Nodes>,
    instance: Instance,
    /// Its transaction, with the number of records in it.
    open: Option<(usize, usize)>,
}

/// A consumer that names the epoch of its last record, as Kafka's does.
pub(super) struct Reader {
    site: Site,
    pub(super) client: Client<Nodes>,
    pub(super) position: i64,
    last_epoch: i32,
    is_committed_only: bool,
}

impl Writer {
    pub(super) async fn new(site: &Site) -> Writer {
        let mut client = Client::new(site.nodes());
        let producer = insist("a producer id", &mut client, async |client| client.producer().await).await;
        Writer { site: site.clone(), client, producer, last: (producer, Vec::new()) }
    }

    /// Writes one batch, and returns its offset.
    pub(super) async fn write(&mut self, records: i32) -> i64 {
        self.last = (self.producer, (0..records).map(|_| self.site.book.new_value()).collect());
        self.producer.sequence += records;
        self.send_last().await
    }

    pub(super) async fn fill(&mut self, batches: usize) {
        for _ in 0..batches {
            self.write(1).await;
        }
    }

    /// Sends the last batch to the newest leader, once.
    pub(super) async fn try_last(&mut self) -> Result<i64, Failed> {
        let (producer, values) = &self.last;
        let bytes = Vec::from_iter(values.iter().map(|value| value.clone().into_bytes()));
        self.client.refresh().await;
        self.client.produce(TOPIC, 0, -1, *producer, &bytes).await
    }

    pub(super) async fn send_last(&mut self) -> i64 {
        let (producer, values) = self.last.clone();
        let bytes: Vec<Vec<u8>> = values.iter().map(|value| value.clone().into_bytes()).collect();
        let send = async |client: &mut Client<Nodes>| {
            let sent = client.produce(TOPIC, 0, -1, producer, &bytes).await;
            assert!(sent.err().is_none_or(Failed::is_retriable), "{producer:?} gets {sent:?}");
            sent
        };
        let offset = match send(&mut self.client).await {
            Ok(offset) => offset,
            Err(_) => insist("an acknowledgement", &mut self.client, send).await,
        };
        self.site.book.acknowledged(offset, values);
        offset
    }
}

impl Transactor {
    /// Aborts the transaction of an earlier producer with this id.
    pub(super) async fn new(site: &Site, id: &'static str) -> Transactor {
        let (mut client, fresh) = (Client::new(site.nodes()), Instance::new(id, true));
        let init = async |client: &mut Client<Nodes>| {
            let coordinator = fresh.coordinator(client).await?;
            fresh.init(client, &coordinator, 20_000).await
        };
        let instance = insist("a producer epoch", &mut client, init).await;
        Transactor { site: site.clone(), client, instance, open: None }
    }

    /// Writes a batch of two records, in a new transaction if none is open.
    pub(super) async fn write(&mut self) -> Result<(), Failed> {
        let (number, written) = *self.open.get_or_insert_with(|| (self.site.book.begin(), 0));
        let (instance, entries) = (self.instance, [(number, written), (number, written + 1)]);
        let offset = self.retry(async |client| instance.produce(client, (TOPIC, 0), written as i32, &entries).await).await?;
        self.site.book.acknowledged(offset, entries.map(|(number, index)| format!("{number} {index}")));
        self.open = Some((number, written + entries.len()));
        Ok(())
    }

    pub(super) async fn end(&mut self, commits: bool) -> Result<(), Failed> {
        let ((number, _), instance) = (self.open.take().unwrap(), self.instance);
        if commits {
            self.site.book.set_fate(number, Fate::InDoubt);
        }
        let end = async |client: &mut Client<Nodes>| {
            let coordinator = instance.coordinator(client).await?;
            instance.end(client, &coordinator, commits).await
        };
        self.instance = self.retry(end).await?;
        if commits {
            self.site.book.set_fate(number, Fate::Committed);
        }
        Ok(())
    }

    /// Repeats a request until it succeeds, or gets an error that Kafka's clients do not retry.
    async fn retry<T>(&mut self, request: impl AsyncFn(&mut Client<Nodes>) -> Result<T, Failed>) -> Result<T, Failed> {
        let settled = async |client: &mut Client<Nodes>| match request(client).await {
            Err(failed) if failed.is_retriable() => Err(failed),
            outcome => Ok(outcome),
        };
        insist("a step of a transaction", &mut self.client, settled).await
    }
}

impl Reader {
    pub(super) fn new(site: &Site, position: i64, is_committed_only: bool) -> Reader {
        Reader { site: site.clone(), client: Client::new(site.nodes()), position, last_epoch: -1, is_committed_only }
    }

    pub(super) fn seek(&mut self, position: i64) {
        self.position = position;
        self.last_epoch = -1;
    }

    /// Fetches once from the leader, and checks the response. Returns the bytes of its batches.
    pub(super) async fn fetch(&mut self, max_bytes: i32) -> Result<usize, Failed> {
        let (leader, epoch) = self.client.leader(TOPIC, 0)?;
        let part = FetchPartition::default().with_current_leader_epoch(epoch).with_last_fetched_epoch(self.last_epoch);
        let part = part.with_fetch_offset(self.position).with_partition_max_bytes(max_bytes);
        let topics = vec![FetchTopic::default().with_topic(text(TOPIC).into()).with_partitions(vec![part])];
        let request = FetchRequest::default().with_isolation_level(self.is_committed_only.into()).with_min_bytes(1).with_max_wait_ms(500);
        let response = self.client.call(&leader, 12, &request.with_topics(topics), TIMEOUT).await?;
        checked(response.error_code)?;
        let (part, position) = (&response.responses[0].partitions[0], self.position);
        if part.error_code == ErrorCode::OffsetOutOfRange.code() {
            let start = self.site.entry().log_start.get();
            assert!(position < start, "OFFSET_OUT_OF_RANGE at {position}, although the log start is {start}");
            self.seek(start);
        }
        checked(part.error_code)?;
        assert!(part.diverging_epoch.end_offset < 0, "{position} after epoch {} is said to be cut: {part:?}", self.last_epoch);
        self.take(part);
        let is_remote = self.site.local_logs().iter().all(|log| position < log.start);
        self.site.nodes().add("records from the tier", if is_remote { (self.position - position) as u64 } else { 0 });
        Ok(part.records.as_ref().map_or(0, |records| records.len()))
    }

    /// Drops aborted records as stock consumers do.
    fn take(&mut self, part: &PartitionData) {
        let mut aborts = Aborts::of(part);
        for (header, batch) in Batches::new(part.records.clone().unwrap_or_default()).map_while(Result::ok) {
            assert!(
                (header.base_offset..header.next_offset()).contains(&self.position),
                "a gap: {header:?} is given for {}",
                self.position
            );
            let is_dropped = aborts.drops(&header, batch.bytes());
            let marker = EndTransactionMarker::of_batch(&header, batch.bytes());
            for record in Records::new(&batch.bytes()[HEADER_BYTES..], header.record_count).unwrap().map(Result::unwrap) {
                let content = match marker {
                    Some(marker) => Content::Marker { is_commit: marker.committed },
                    None => Content::Value(String::from_utf8(record.value.unwrap().to_vec()).unwrap()),
                };
                let seen = Seen { leader_epoch: header.partition_leader_epoch, timestamp_ms: timestamp_of(&header, &record), content };
                self.site.book.saw(
                    header.base_offset + i64::from(record.offset_delta),
                    &seen,
                    self.is_committed_only.then_some(is_dropped),
                );
            }
            self.position = header.next_offset();
            self.last_epoch = header.partition_leader_epoch;
        }
    }
}

impl Site {
    /// Reads up to an offset, while the store works. Returns the bytes.
    pub(super) async fn read(&self, offsets: std::ops::Range<i64>, is_committed_only: bool) -> usize {
        let (mut reader, mut bytes) = (Reader::new(self, offsets.start, is_committed_only), 0);
        crate::cluster::wait_for("the last record", async || {
            reader.client.refresh().await;
            while reader.position < offsets.end
                && let more @ 1.. = reader.fetch(1 << 18).await.map_err(|failed| format!("{failed:?} at {}", reader.position))?
            {
                bytes += more;
            }
            super::require(reader.position >= offsets.end, reader.position)
        })
        .await;
        bytes
    }

    /// Reads everything with both isolation levels, while the store works and the log start rests. Returns that start and the bytes.
    pub(super) async fn read_all(&self) -> (i64, usize) {
        self.assert_store_is_whole();
        let mut client = Client::new(self.nodes());
        let start = insist("the log start", &mut client, async |client| client.offset_of(TOPIC, 0, EARLIEST).await).await;
        let end = insist("the log end", &mut client, async |client| client.offset_of(TOPIC, 0, LATEST).await).await;
        self.read(start..end, true).await;
        let bytes = self.read(start..end, false).await;
        self.book.assert_complete(start..end);
        (start, bytes)
    }
}
