//! The clients of a broker that runs alone: their network, and those that read, delete and commit beside the producers of `Load`.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use coreline_broker::start::simulated::SimulatedBroker;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::time;
use coreline_storage::io::sim::Rng;
use coreline_testkit::client::{Client, Failed, Network, TIMEOUT, checked, text};
use coreline_testkit::history::CheckResult;
use coreline_testkit::load::Load;
use coreline_testkit::requests::{EARLIEST, LATEST};
use coreline_wire::ErrorCode;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{DeleteRecordsRequest, OffsetCommitRequest, OffsetFetchRequest};

use crate::connection::Connection;

/// How long a request is on its way. Without it, a reader of old records could go on for ever within one moment.
const LATENCY: Duration = Duration::from_micros(50);

/// The way to the broker, if one is running.
#[derive(Clone, Default)]
pub(crate) struct Lone(Rc<Shared>);

#[derive(Default)]
struct Shared {
    broker: RefCell<Option<Rc<SimulatedBroker>>>,
    connections: Cell<usize>,
    answers: Cell<u64>,
}

impl Lone {
    pub(crate) fn set(&self, broker: Option<Rc<SimulatedBroker>>) {
        let before = self.0.broker.replace(broker);
        drop(before);
    }

    /// Number of answers that clients received.
    pub(crate) fn answers(&self) -> u64 {
        self.0.answers.get()
    }
}

impl Network for Lone {
    type Connection = Connection;

    fn addresses(&self) -> Vec<String> {
        vec!["127.0.0.1:9092".to_owned()]
    }

    /// The shards get connections in turn.
    async fn connect(&self, _address: &str) -> Option<Connection> {
        let broker = self.0.broker.borrow().clone()?;
        self.0.connections.update(|count| count + 1);
        Some(Connection::new(broker.connect(self.0.connections.get())))
    }

    async fn exchange(&self, connection: &mut Connection, frame: &[u8], timeout: Duration) -> Result<Bytes, Failed> {
        clock::sleep(LATENCY).await;
        let response = clock::within(timeout, connection.exchange(&frame[4..])).await.ok_or(Failed::TimedOut)?.ok_or(Failed::Closed)?;
        self.0.answers.update(|count| count + 1);
        Ok(response)
    }

    async fn sleep(&self, duration: Duration) {
        clock::sleep(duration).await;
    }

    fn now(&self) -> Duration {
        Duration::from_micros(time::monotonic_us())
    }

    fn timestamp(&self) -> i64 {
        time::now_ms()
    }
}

async fn pause(rng: &mut Rng, most_ms: u64) {
    clock::sleep(Duration::from_millis(rng.below(most_ms + 1))).await;
}

/// Reads a partition repeatedly, each time from a random offset to the end.
pub(crate) async fn consume(load: Arc<Load>, mut client: Client<Lone>, partition: i32, mut rng: Rng) -> CheckResult {
    let mut next = 0;
    while !load.is_written.load(Ordering::Relaxed) {
        match client.fetch_within(load.topic, partition, next, Duration::from_millis(500)).await {
            Ok(fetched) => {
                load.history().read(partition, next, fetched.high_watermark, &fetched.records)?;
                next += fetched.records.len() as i64;
                if rng.percent(10) {
                    next = rng.below(next as u64 + 1) as i64;
                }
            }
            Err(Failed::Refused(ErrorCode::OffsetOutOfRange)) => {
                next = client.offset_of(load.topic, partition, EARLIEST).await.unwrap_or(next);
            }
            Err(failed) => load.retry(&mut client, "a reader", failed).await?,
        }
    }
    Ok(())
}

/// Deletes records from time to time, also the last ones of a producer, which must be able to go on.
pub(crate) async fn delete(load: Arc<Load>, mut client: Client<Lone>, partition: i32, mut rng: Rng) -> CheckResult {
    while !load.is_written.load(Ordering::Relaxed) {
        pause(&mut rng, 2_000).await;
        client.refresh().await;
        let Ok(end) = client.offset_of(load.topic, partition, LATEST).await else { continue };
        let Ok((leader, _)) = client.leader(load.topic, partition) else { continue };
        let before = rng.below(end as u64 + 1) as i64;
        load.history().deleting(partition, before);
        let part = DeleteRecordsPartition::default().with_partition_index(partition).with_offset(before);
        let topic = DeleteRecordsTopic::default().with_name(text(load.topic).into()).with_partitions(vec![part]);
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT.as_millis() as i32);
        let Ok(response) = client.call(&leader, 2, &request, TIMEOUT).await else { continue };
        let part = &response.topics[0].partitions[0];
        if part.error_code == 0 {
            load.history().deleted(partition, part.low_watermark);
        }
    }
    Ok(())
}

/// Commits increasing offsets and reads each back. The last read is from the broker that runs after the last fault.
pub(crate) async fn commit(load: Arc<Load>, mut client: Client<Lone>, group: String, mut rng: Rng) -> CheckResult {
    let mut offset = 0;
    loop {
        let is_last = load.is_written.load(Ordering::Relaxed);
        if !is_last {
            offset += 1;
            load.history().committing(&group, 0, offset);
            if send_commit(&mut client, &group, load.topic, offset).await.is_ok() {
                load.history().committed(&group, 0, None, Some(offset))?;
            }
        }
        let floor = load.history().floor(&group, 0);
        match committed(&mut client, &group, load.topic).await {
            Ok(found) if is_last => return load.history().committed(&group, 0, floor, found),
            Ok(found) => load.history().committed(&group, 0, floor, found)?,
            Err(_) => client.back_off().await,
        }
        pause(&mut rng, 100).await;
    }
}

async fn send_commit(client: &mut Client<Lone>, group: &str, topic: &str, offset: i64) -> Result<(), Failed> {
    let coordinator = client.coordinator(group).await?;
    let part = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default().with_name(text(topic).into()).with_partitions(vec![part]);
    let request = OffsetCommitRequest::default().with_group_id(text(group).into()).with_topics(vec![topic]);
    checked(client.call(&coordinator, 7, &request, TIMEOUT).await?.topics[0].partitions[0].error_code)
}

async fn committed(client: &mut Client<Lone>, group: &str, topic: &str) -> Result<Option<i64>, Failed> {
    let coordinator = client.coordinator(group).await?;
    let topic = OffsetFetchRequestTopic::default().with_name(text(topic).into()).with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default().with_group_id(text(group).into()).with_topics(Some(vec![topic]));
    let response = client.call(&coordinator, 5, &request, TIMEOUT).await?;
    checked(response.error_code)?;
    let part = &response.topics[0].partitions[0];
    checked(part.error_code)?;
    Ok((part.committed_offset >= 0).then_some(part.committed_offset))
}
