//! `Trial`: nodes with a store, and a client that writes numbered records to tiered topics and checks what it reads.
//!
//! A record's value is its offset. Old records expire locally at once, so that a trial decides what is in the tier and what is not.

use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use coreline_testkit::PATIENCE;
use coreline_testkit::client::{Client, Failed, Network, checked, text};
use coreline_testkit::frames::{decoded, framed};
use coreline_testkit::nodes::Cluster;
use coreline_testkit::sockets::Sockets;
use coreline_tier::report::{Question, Report, TAG};
use coreline_wire::record::BatchBuilder;
use futures_lite::future::block_on;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{DescribeClusterRequest, InitProducerIdRequest, ListOffsetsRequest, ProduceRequest};

use crate::CORELINE;
use crate::backup::{attempt, run};
use crate::catch_up::catch_up;
use crate::tier_store::Store;

/// Timestamps of ListOffsets.
pub(crate) const LATEST: i64 = -1;
pub(crate) const EARLIEST: i64 = -2;
pub(crate) const MAX_TIMESTAMP: i64 = -3;
pub(crate) const EARLIEST_LOCAL: i64 = -4;
pub(crate) const LATEST_TIERED: i64 = -5;
pub(crate) const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// Records in a batch. An old batch becomes a pack of its own.
pub(crate) const BATCH: i64 = 100;
pub(crate) const HOUR_MS: i64 = 3_600_000;
pub(crate) const LEASE: Duration = Duration::from_millis(300);
/// How long the client waits for a response.
pub(crate) const RESPONSE: Duration = PATIENCE;

const SETTINGS: [&str; 4] = [
    "log.retention.check.interval.ms=50",
    "log.segment.delete.delay.ms=50",
    "transaction.state.log.num.partitions=1",
    "auto.create.topics.enable=false",
];

pub(crate) struct Trial {
    pub(crate) cluster: Cluster,
    pub(crate) store: Store,
    pub(crate) client: Client<Sockets>,
    /// Ten hours before the trial's start.
    pub(crate) old_ms: i64,
    /// The idempotent producer of all batches. Its sequences are the offsets.
    pub(crate) producer_id: i64,
}

impl Trial {
    /// One node runs alone.
    pub(crate) fn start(store: fn(&mut Cluster) -> Store, nodes: usize) -> Trial {
        let mut cluster = Cluster::empty(CORELINE);
        let store = store(&mut cluster);
        cluster.arguments = arguments(&store);
        // A busy machine can hold the store up, as the gate does.
        cluster.expect_errors(&["has not answered"]);
        if nodes == 1 {
            cluster.shards = vec![std::thread::available_parallelism().map_or(1, usize::from).min(2)];
            let node = cluster.add();
            cluster.spawn(node);
            cluster.wait_until_whole();
        } else {
            // On a busy machine a node's metadata can lag behind the marker for some of the short periods, which it reports.
            cluster.expect_errors(&["tiered storage: "]);
            cluster.found(nodes);
        }
        let old_ms = cluster.sockets.timestamp() - 10 * HOUR_MS;
        let mut trial = Trial { client: Client::new(&cluster.sockets), cluster, store, old_ms, producer_id: -1 };
        let init = InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(1000);
        trial.producer_id = trial.retry(async |client| {
            let response = client.call_any(1, &init, RESPONSE).await?;
            checked(response.error_code).map(|()| *response.producer_id)
        });
        trial
    }

    /// Starts a node that is down, and waits until the cluster is whole.
    pub(crate) fn spawn(&mut self, node: usize) {
        self.cluster.spawn(node);
        self.cluster.wait_until_whole();
    }

    /// Creates a tiered topic with one partition, which keeps records locally for an hour.
    pub(crate) fn create(&mut self, topic: &str, options: &str) {
        let settings = format!("-c remote.storage.enable=true -c local.retention.ms={HOUR_MS} {options}");
        let line = format!("topic create {topic} -p 1 --if-not-exists {}", settings.trim());
        // A new cluster switches the feature on a moment after its start.
        self.cluster.wait_for("a tiered topic", |cluster| attempt(cluster, &line));
        if self.cluster.running().len() > 1 {
            catch_up(&self.cluster);
        }
    }

    #[track_caller]
    pub(crate) fn run(&self, line: &str) -> String {
        run(&self.cluster, line)
    }

    /// Repeats a request as Kafka's clients do. OFFSET_OUT_OF_RANGE fails the trial.
    #[track_caller]
    pub(crate) fn retry<T>(&mut self, mut request: impl AsyncFnMut(&mut Client<Sockets>) -> Result<T, Failed>) -> T {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match block_on(request(&mut self.client)) {
                Ok(found) => return found,
                Err(failed) => assert!(failed.is_retriable() && Instant::now() < deadline, "{failed:?}"),
            }
            block_on(self.client.back_off());
        }
    }

    /// Writes the batch that begins at this offset. Its timestamps rise from `first_ms` by one.
    #[track_caller]
    pub(crate) fn write(&mut self, topic: &str, offset: i64, first_ms: i64) {
        let mut batch = BatchBuilder::new().producer(self.producer_id, 0, offset as i32);
        (0..BATCH).for_each(|index| batch.push(first_ms + index, None, Some(value(offset + index).as_bytes()), &[]));
        assert_eq!(self.send(topic, batch.build().unwrap()), offset);
    }

    /// Writes a batch, and returns its offset.
    #[track_caller]
    pub(crate) fn send(&mut self, topic: &str, batch: Bytes) -> i64 {
        self.send_to(topic, 0, batch)
    }

    /// The same for any partition.
    #[track_caller]
    pub(crate) fn send_to(&mut self, topic: &str, partition: i32, batch: Bytes) -> i64 {
        let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch));
        let topics = vec![TopicProduceData::default().with_name(text(topic).into()).with_partition_data(vec![data])];
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(5000).with_topic_data(topics);
        self.retry(async |client| {
            let (leader, _) = client.leader(topic, partition)?;
            let response = client.call(&leader, 9, &request, RESPONSE).await?;
            let response = &response.responses[0].partition_responses[0];
            checked(response.error_code).map(|()| response.base_offset)
        })
    }

    /// Writes these offsets with the time `old_ms` + offset, and waits after each batch until only the tier has it.
    #[track_caller]
    pub(crate) fn write_packs(&mut self, topic: &str, offsets: Range<i64>) {
        for offset in offsets.step_by(BATCH as usize) {
            self.write(topic, offset, self.old_ms + offset);
            self.wait_for_offset(topic, EARLIEST_LOCAL, offset + BATCH);
        }
    }

    /// Writes a batch that stays in the active segment.
    #[track_caller]
    pub(crate) fn write_local(&mut self, topic: &str, offset: i64) {
        self.write(topic, offset, self.cluster.sockets.timestamp());
    }

    /// Reads these offsets, and checks that each has its record.
    #[track_caller]
    pub(crate) fn read(&mut self, topic: &str, offsets: Range<i64>) {
        let mut next = offsets.start;
        while next < offsets.end {
            let records = self.retry(async |client| {
                let fetched = client.fetch_within(topic, 0, next, Duration::from_millis(500)).await?;
                Some(fetched.records).filter(|records| !records.is_empty()).ok_or(Failed::TimedOut)
            });
            // A response may go on beyond these offsets.
            for record in records.into_iter().take((offsets.end - next) as usize) {
                assert_eq!(record, (next, value(next).into()));
                next += 1;
            }
        }
    }

    /// The answer of ListOffsets.
    #[track_caller]
    pub(crate) fn offset(&mut self, topic: &str, timestamp: i64) -> i64 {
        self.retry(async |client| list_offset(client, topic, timestamp).await)
    }

    #[track_caller]
    pub(crate) fn wait_for_offset(&mut self, topic: &str, timestamp: i64, wanted: i64) {
        let client = &mut self.client;
        self.cluster.wait_for(&format!("offset {wanted} of {topic} for timestamp {timestamp}"), |_| {
            match block_on(list_offset(client, topic, timestamp)) {
                Ok(found) if found == wanted => Ok(()),
                other => {
                    block_on(client.refresh());
                    Err(format!("{other:?}"))
                }
            }
        });
    }

    #[track_caller]
    pub(crate) fn wait_for_packs(&mut self, count: usize) {
        let store = &self.store;
        self.cluster.wait_for(&format!("{count} packs"), |_| match store.packs() {
            packs if packs.len() == count => Ok(()),
            packs => Err(format!("{packs:?}")),
        });
    }

    /// Gives the only replica to another node.
    pub(crate) fn move_to(&mut self, topic: &str, node: usize) {
        let line = format!("cluster move {topic} --to {} --wait=50s", self.cluster.id(node));
        self.cluster.wait_for("the move", |cluster| attempt(cluster, &line));
        let address = self.cluster.address(node);
        self.retry(async |client| if client.leader(topic, 0)?.0 == address { Ok(()) } else { Err(Failed::Closed) });
    }

    #[track_caller]
    pub(crate) fn wait_for_health(&mut self) {
        self.cluster.wait_for("health", |cluster| attempt(cluster, "cluster health"));
    }
}

/// The arguments of a node with this store, and with short timers.
pub(crate) fn arguments(store: &Store) -> Vec<String> {
    let mut arguments = store.arguments();
    arguments.extend(SETTINGS.map(|setting| format!("--set={setting}")));
    arguments.push(format!("--set=remote.log.storage.lease.ms={}", LEASE.as_millis()));
    arguments
}

/// Waits until `cluster health` fails with this text about tiered storage. Returns all that it has said.
#[track_caller]
pub(crate) fn wait_for_trouble(cluster: &mut Cluster, part: &str) -> String {
    cluster.wait_for(&format!("health to say '{part}'"), |cluster| match attempt(cluster, "cluster health") {
        Err(said) if said.lines().any(|line| line.contains("tiered storage on node") && line.contains(part)) => Ok(said),
        Ok(said) | Err(said) => Err(said),
    })
}

/// The sum of a node's series with this name.
pub(crate) fn metric(cluster: &Cluster, node: usize, name: &str) -> u64 {
    let metrics = coreline_testkit::http(cluster.admin_address(node).parse().unwrap(), "GET /metrics HTTP/1.1").1;
    let series = metrics.lines().filter(|line| line.starts_with(name));
    series.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

/// What a node says of tiered storage.
pub(crate) fn report_of(cluster: &Cluster, node: usize) -> Result<Report, String> {
    let question = serde_json::to_vec(&Question::Status).unwrap();
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(TAG, question.into());
    let response = block_on(Client::new(&cluster.sockets).call(&cluster.address(node), 0, &request, RESPONSE));
    let response = response.map_err(|failed| format!("{failed:?}"))?;
    let json = response.unknown_tagged_fields.get(&TAG).ok_or_else(|| format!("{:?}", response.error_message))?;
    Ok(serde_json::from_slice(json).unwrap())
}

/// Asks the leader of partition 0 once.
pub(crate) async fn list_offset(client: &Client<Sockets>, topic: &str, timestamp: i64) -> Result<i64, Failed> {
    let (leader, epoch) = client.leader(topic, 0)?;
    let part = ListOffsetsPartition::default().with_current_leader_epoch(epoch).with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default().with_name(text(topic).into()).with_partitions(vec![part]);
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_timeout_ms(10_000).with_topics(vec![topic]);
    // Version 11 only adds a timestamp, and the crate does not have it. The version follows the frame's size and the API key.
    let mut frame = framed("trial", 1, 10, &request);
    frame[6..8].copy_from_slice(&11_i16.to_be_bytes());
    let mut connection = client.network.connect(&leader).await.ok_or(Failed::Closed)?;
    let response = decoded::<ListOffsetsRequest>(client.network.exchange(&mut connection, &frame, RESPONSE).await?, 10);
    let part = &response.topics[0].partitions[0];
    checked(part.error_code).map(|()| part.offset)
}

pub(crate) fn value(offset: i64) -> String {
    format!("{offset:0100}")
}
