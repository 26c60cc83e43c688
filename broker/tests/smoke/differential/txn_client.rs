//! A transactional client that sends one request at a time and tells each answer in a few words.
//!
//! Producer ids differ between brokers, so they are told as the transactional id that got them, with `'` for each further one.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use coreline_testkit::{PATIENCE, frame};
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::record::{BatchBuilder, Batches, Records};
use kafka_protocol::messages::add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
use kafka_protocol::messages::txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Encodable, Request};

use super::session::{Session, api_name, s};
use super::{fetch, groups, produce};

/// No transaction of a test ends by this timeout.
pub const LONG_MS: i32 = 900_000;

/// The versions that a client of one of the two protocols sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Tv1,
    Tv2,
}

impl Protocol {
    pub const BOTH: [Protocol; 2] = [Protocol::Tv1, Protocol::Tv2];

    pub fn produce(self, partition: i32) -> Step {
        Step::Produce(if self == Protocol::Tv1 { 11 } else { 12 }, partition)
    }

    pub fn offset(self, offset: i64) -> Step {
        Step::Offset(if self == Protocol::Tv1 { 4 } else { 5 }, offset)
    }

    pub fn end(self, commit: bool) -> Step {
        Step::End(if self == Protocol::Tv1 { 4 } else { 5 }, commit)
    }
}

/// One request of a producer. The first number is its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// InitProducerId of a new instance.
    Init(i16),
    /// InitProducerId with the producer's id and epoch.
    Bump(i16),
    /// AddPartitionsToTxn of this partition.
    Add(i16, i32),
    /// AddPartitionsToTxn that only asks whether this partition is in the transaction.
    Verify(i16, i32),
    AddOffsets(i16),
    /// One record to this partition, with the next sequence.
    Produce(i16, i32),
    /// TxnOffsetCommit of this offset for partition 0.
    Offset(i16, i64),
    /// EndTxn; true commits.
    End(i16, bool),
}

/// An instance of a transactional producer.
#[derive(Clone, Debug)]
pub struct Producer {
    /// The transactional id, without the prefix of the run.
    pub name: String,
    pub id: i64,
    pub epoch: i16,
    pub timeout_ms: i32,
}

impl Producer {
    /// Before its first InitProducerId.
    pub fn named(name: &str) -> Producer {
        Producer { name: name.to_owned(), id: -1, epoch: -1, timeout_ms: LONG_MS }
    }

    /// The same with an earlier or later epoch.
    pub fn shifted(&self, epochs: i16) -> Producer {
        Producer { epoch: self.epoch + epochs, ..self.clone() }
    }
}

/// The client of one topic, and of the group of the same name.
pub struct Client<'a> {
    pub session: &'a mut Session,
    pub topic: String,
    /// Repeats a request that is answered CONCURRENT_TRANSACTIONS, as every client does.
    is_patient: bool,
    /// The timestamp of the next record.
    pub clock: i64,
    owners: BTreeMap<i64, String>,
    /// By producer id, epoch and partition.
    sequences: BTreeMap<(i64, i16, i32), i32>,
}

impl<'a> Client<'a> {
    /// Creates the topic and waits until both coordinators serve.
    pub fn new(session: &'a mut Session, topic: &str, partitions: i32) -> Client<'a> {
        groups::ready(session);
        session.create(topic, partitions, &[]);
        let mut client = Client { is_patient: true, ..Client::impatient(session, topic) };
        client.repeated(3, &FindCoordinatorRequest::default().with_key_type(1).with_key(s("any")), |found| found.error_code);
        client.repeated(0, &ListTransactionsRequest::default(), |listed| listed.error_code);
        client.repeated(4, &groups::heartbeat(client.session, topic, 0, "nobody"), |beat| beat.error_code);
        client
    }

    /// A client of a topic that exists. It tells CONCURRENT_TRANSACTIONS like any other answer.
    pub fn impatient(session: &'a mut Session, topic: &str) -> Client<'a> {
        // Older than every marker, but not so old that a marker begins a new segment.
        let clock = coreline_dataplane::time::now_ms() - 3_600_000;
        Client { session, topic: topic.to_owned(), is_patient: false, clock, owners: BTreeMap::new(), sequences: BTreeMap::new() }
    }

    pub fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.session.call(version, request).unwrap_or_else(|| panic!("{} v{version} is not answered", api_name(R::KEY)))
    }

    /// Sends a request until its coordinator is ready for it.
    pub fn repeated<R: Request>(&mut self, version: i16, request: &R, code: impl Fn(&R::Response) -> i16) -> R::Response {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let response = self.call(version, request);
            if !([14, 15, 16].contains(&code(&response)) || (self.is_patient && code(&response) == 51)) {
                return response;
            }
            assert!(Instant::now() < deadline, "{} v{version} is still answered {}", api_name(R::KEY), code(&response));
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    pub fn id(&self, name: &str) -> TransactionalId {
        TransactionalId(s(&self.session.group_name(name)))
    }

    /// A producer id as it is told.
    pub fn owner(&self, id: i64) -> String {
        self.owners.get(&id).cloned().unwrap_or_else(|| id.to_string())
    }

    /// Takes the id and epoch of an answer, and tells them.
    fn take(&mut self, producer: &mut Producer, code: i16, id: i64, epoch: i16) -> String {
        if code == 0 && id >= 0 {
            let earlier = self.owners.values().filter(|owner| owner.trim_end_matches('\'') == producer.name).count();
            self.owners.entry(id).or_insert_with(|| producer.name.clone() + &"'".repeat(earlier));
            (producer.id, producer.epoch) = (id, epoch);
        }
        if (id, epoch) == (-1, -1) { code.to_string() } else { format!("{code} {} epoch {epoch}", self.owner(id)) }
    }

    /// Sends one request. The producer takes the id and epoch that it is given. The answer begins with the error code.
    pub fn step(&mut self, producer: &mut Producer, step: Step) -> String {
        let (name, id, epoch) = (self.id(&producer.name), ProducerId(producer.id), producer.epoch);
        match step {
            Step::Init(version) | Step::Bump(version) => {
                let request = InitProducerIdRequest::default().with_transactional_id(Some(name));
                let request = request.with_transaction_timeout_ms(producer.timeout_ms);
                let request = if step == Step::Bump(version) { request.with_producer_id(id).with_producer_epoch(epoch) } else { request };
                let answer = self.repeated(version, &request, |answer| answer.error_code);
                self.take(producer, answer.error_code, *answer.producer_id, answer.producer_epoch)
            }
            Step::Add(version, partition) | Step::Verify(version, partition) => {
                let topic = self.topic.clone();
                let request = self.add_request(producer, version, matches!(step, Step::Verify(..)), &[(&topic, &[partition])]);
                let code = |answer: &AddPartitionsToTxnResponse| {
                    let of_brokers = answer.results_by_transaction.iter().flat_map(|result| &result.topic_results);
                    let topic = of_brokers.chain(&answer.results_by_topic_v3_and_below).next();
                    topic.map_or(answer.error_code, |topic| topic.results_by_partition[0].partition_error_code)
                };
                code(&self.repeated(version, &request, code)).to_string()
            }
            Step::AddOffsets(version) => {
                let request = AddOffsetsToTxnRequest::default().with_transactional_id(name).with_producer_id(id).with_producer_epoch(epoch);
                let request = request.with_group_id(groups::group(self.session, &self.topic));
                self.repeated(version, &request, |answer| answer.error_code).error_code.to_string()
            }
            Step::Produce(version, partition) => {
                let sequence = self.sequence(producer, partition);
                self.produce(producer, version, partition, sequence).0.to_string()
            }
            Step::Offset(version, offset) => {
                let request = self.offset_request(producer, offset);
                self.commit(version, &request)
            }
            Step::End(version, commit) => {
                let request = EndTxnRequest::default().with_transactional_id(name).with_producer_id(id).with_producer_epoch(epoch);
                let answer = self.repeated(version, &request.with_committed(commit), |answer| answer.error_code);
                self.take(producer, answer.error_code, *answer.producer_id, answer.producer_epoch)
            }
        }
    }

    /// Steps that must succeed.
    #[track_caller]
    pub fn run(&mut self, producer: &mut Producer, steps: &[Step]) {
        for step in steps {
            let answer = self.step(producer, *step);
            assert!(answer.starts_with('0'), "{step:?} of {producer:?}: {answer}");
            if matches!(step, Step::End(..)) {
                self.settled(&producer.name);
            }
        }
    }

    /// A producer after its first InitProducerId.
    pub fn producer(&mut self, name: &str) -> Producer {
        let mut producer = Producer::named(name);
        self.run(&mut producer, &[Step::Init(5)]);
        producer
    }

    /// Writes a record in the producer's transaction, as a client of this protocol does.
    #[track_caller]
    pub fn write(&mut self, producer: &mut Producer, protocol: Protocol, partition: i32) {
        self.run(producer, &[Step::Add(3, partition), protocol.produce(partition)][usize::from(protocol == Protocol::Tv2)..]);
    }

    /// Commits an offset in the producer's transaction, as a client of this protocol does.
    #[track_caller]
    pub fn write_offset(&mut self, producer: &mut Producer, protocol: Protocol, offset: i64) {
        self.run(producer, &[Step::AddOffsets(3), protocol.offset(offset)][usize::from(protocol == Protocol::Tv2)..]);
    }

    /// Writes a record of no producer.
    pub fn write_plain(&mut self, partition: i32) {
        let batch = self.batch(BatchBuilder::new());
        produce::put(self.session, &self.topic, partition, batch);
    }

    pub fn add_request(&self, producer: &Producer, version: i16, verify: bool, topics: &[(&str, &[i32])]) -> AddPartitionsToTxnRequest {
        let topic = |(name, partitions): &(&str, &[i32])| {
            AddPartitionsToTxnTopic::default().with_name(self.session.topic(name)).with_partitions(partitions.to_vec())
        };
        let (name, id, topics) = (self.id(&producer.name), ProducerId(producer.id), topics.iter().map(topic).collect());
        if version < 4 {
            let request = AddPartitionsToTxnRequest::default().with_v3_and_below_transactional_id(name).with_v3_and_below_producer_id(id);
            return request.with_v3_and_below_producer_epoch(producer.epoch).with_v3_and_below_topics(topics);
        }
        let one = AddPartitionsToTxnTransaction::default().with_transactional_id(name).with_producer_id(id).with_topics(topics);
        AddPartitionsToTxnRequest::default().with_transactions(vec![one.with_producer_epoch(producer.epoch).with_verify_only(verify)])
    }

    pub fn offset_request(&self, producer: &Producer, offset: i64) -> TxnOffsetCommitRequest {
        let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = TxnOffsetCommitRequestTopic::default().with_name(self.session.topic(&self.topic)).with_partitions(vec![partition]);
        let request = TxnOffsetCommitRequest::default().with_transactional_id(self.id(&producer.name)).with_topics(vec![topic]);
        let request = request.with_group_id(groups::group(self.session, &self.topic));
        request.with_producer_id(ProducerId(producer.id)).with_producer_epoch(producer.epoch)
    }

    /// The error codes of a TxnOffsetCommit, by topic name and partition.
    pub fn commit(&mut self, version: i16, request: &TxnOffsetCommitRequest) -> String {
        let mut topics = self.call(version, request).topics;
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        topics.iter_mut().for_each(|topic| topic.partitions.sort_by_key(|partition| partition.partition_index));
        topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code.to_string()).collect::<Vec<_>>().join(" ")
    }

    /// The sequence of the producer's next batch.
    pub fn sequence(&self, producer: &Producer, partition: i32) -> i32 {
        self.sequences.get(&(producer.id, producer.epoch, partition)).copied().unwrap_or(0)
    }

    pub fn batch(&mut self, mut builder: BatchBuilder) -> bytes::Bytes {
        builder.push(self.clock, Some(b"k"), Some(b"v"), &[]);
        self.clock += 1;
        builder.build().unwrap()
    }

    pub fn produce_request(&mut self, producer: &Producer, partition: i32, sequence: i32) -> ProduceRequest {
        let batch = self.batch(BatchBuilder::new().producer(producer.id, producer.epoch, sequence).transactional());
        let request = produce::request(self.session, &self.topic, partition, Some(batch));
        request.with_timeout_ms(30_000).with_transactional_id(Some(self.id(&producer.name)))
    }

    /// One transactional record: error code and offset.
    pub fn produce(&mut self, producer: &Producer, version: i16, partition: i32, sequence: i32) -> (i16, i64) {
        let request = self.produce_request(producer, partition, sequence);
        let answer = self.call(version, &request).responses.remove(0).partition_responses.remove(0);
        if answer.error_code == 0 {
            let next = self.sequences.entry((producer.id, producer.epoch, partition)).or_default();
            *next = (*next).max(sequence + 1);
        }
        (answer.error_code, answer.base_offset)
    }

    /// WriteTxnMarkers for one partition: version 1, or version 2 with the protocol of the transaction.
    pub fn marker(&mut self, producer: &Producer, protocol: Option<i8>, commit: bool, coordinator_epoch: i32, partition: i32) -> i16 {
        let topic = WritableTxnMarkerTopic::default().with_name(self.session.topic(&self.topic)).with_partition_indexes(vec![partition]);
        let marker = WritableTxnMarker::default().with_producer_id(ProducerId(producer.id)).with_producer_epoch(producer.epoch);
        let marker = marker.with_transaction_result(commit).with_coordinator_epoch(coordinator_epoch).with_topics(vec![topic]);
        // Both headers end with a count of tags.
        let (mut body, version) = (vec![0], 1 + i16::from(protocol.is_some()));
        WriteTxnMarkersRequest::default().with_markers(vec![marker]).encode(&mut body, 1).unwrap();
        if let Some(protocol) = protocol {
            // The last field of the marker, before its tags and those of the request.
            body.insert(body.len() - 2, protocol as u8);
        }
        let mut answer = self.session.exchange(&frame(WriteTxnMarkersRequest::KEY, version, 0, &body)).expect("an answer").slice(5..);
        WriteTxnMarkersResponse::decode(&mut answer, 1).unwrap().markers[0].topics[0].partitions[0].error_code
    }

    /// What DescribeTransactions says.
    pub fn state(&mut self, name: &str) -> String {
        let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![self.id(name)]);
        let state = self.repeated(0, &request, |answer| answer.transaction_states[0].error_code).transaction_states.remove(0);
        if state.error_code != 0 {
            return format!("error {}", state.error_code);
        }
        let named = |topic: &describe_transactions_response::TopicData, index: &i32| match &*topic.topic.0 {
            "__consumer_offsets" => "offsets".to_owned(),
            name if name == self.session.name(&self.topic) => index.to_string(),
            name => format!("{name}-{index}"),
        };
        let mut partitions: Vec<String> = state.topics.iter().flat_map(|t| t.partitions.iter().map(|index| named(t, index))).collect();
        partitions.sort();
        let (owner, epoch) = (self.owner(*state.producer_id), state.producer_epoch);
        format!("{} {owner} epoch {epoch} [{}]", &*state.transaction_state, partitions.join(" "))
    }

    /// The same as soon as `is_reached` holds for it.
    pub fn wait_for(&mut self, name: &str, is_reached: impl Fn(&str) -> bool) -> String {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let state = self.state(name);
            if is_reached(&state) {
                return state;
            }
            assert!(Instant::now() < deadline, "{name} stays {state}");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// The same once all markers are written.
    pub fn settled(&mut self, name: &str) -> String {
        self.wait_for(name, |state| !state.starts_with("Prepare"))
    }

    /// The batches of a fetched partition: offset, producer id and words.
    pub fn batches(&self, partition: &fetch_response::PartitionData) -> Vec<(i64, i64, String)> {
        let told = Batches::new(partition.records.clone().unwrap_or_default()).map_while(Result::ok).map(|(header, batch)| {
            let record = Records::new(&batch.bytes()[HEADER_BYTES..], header.record_count).unwrap().next().unwrap().unwrap();
            let marker = header.attributes.is_control().then(|| EndTransactionMarker::parse(&record).unwrap().unwrap());
            let what = marker.map_or("data", |marker| if marker.committed { "commit" } else { "abort" });
            (header.base_offset, header.producer_id, format!("{what} {} epoch {}", self.owner(header.producer_id), header.producer_epoch))
        });
        told.collect()
    }

    /// A fetch in words: where the partition ends, aborted transactions, batches.
    pub fn tell_fetched(&self, answer: &FetchResponse) -> String {
        let Some(partition) = answer.responses.first().map(|topic| &topic.partitions[0]) else { return "nothing".to_owned() };
        let batches = self.batches(partition);
        // A broker may name more aborted transactions than the batches need; a consumer looks at those that begin before their end.
        let end = batches.last().map_or(-1, |(offset, ..)| *offset);
        let aborted = partition.aborted_transactions.as_ref().map(|all| {
            let mut all: Vec<_> = all.iter().filter(|one| one.first_offset <= end).collect();
            all.sort_by_key(|one| one.first_offset);
            all.iter().map(|one| format!("{} from {}", self.owner(*one.producer_id), one.first_offset)).collect::<Vec<_>>().join(", ")
        });
        let batches: Vec<String> = batches.iter().map(|(offset, _, words)| format!("{offset} {words}")).collect();
        let (code, stable, end) = (partition.error_code, partition.last_stable_offset, partition.high_watermark);
        format!("{code} stable {stable} end {end} aborted {aborted:?} [{}]", batches.join(", "))
    }

    pub fn fetch_request(&self, partition: i32, offset: i64, isolation: i8) -> FetchRequest {
        fetch::one(self.session, &self.topic, partition, offset).with_isolation_level(isolation)
    }

    pub fn read(&mut self, partition: i32, offset: i64, isolation: i8) -> String {
        let answer = self.call(12, &self.fetch_request(partition, offset, isolation));
        self.tell_fetched(&answer)
    }

    /// ListOffsets: error code and offset.
    pub fn offset_at(&mut self, version: i16, partition: i32, timestamp: i64, isolation: i8) -> (i16, i64) {
        let partition = list_offsets_request::ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(timestamp);
        let topic = list_offsets_request::ListOffsetsTopic::default().with_name(self.session.topic(&self.topic));
        let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_isolation_level(isolation);
        let answer = self.call(version, &request.with_topics(vec![topic.with_partitions(vec![partition])]));
        (answer.topics[0].partitions[0].error_code, answer.topics[0].partitions[0].offset)
    }

    /// What DescribeProducers says of a partition.
    pub fn producers(&mut self, partition: i32) -> String {
        let topic = describe_producers_request::TopicRequest::default().with_name(self.session.topic(&self.topic));
        let answer = self.call(0, &DescribeProducersRequest::default().with_topics(vec![topic.with_partition_indexes(vec![partition])]));
        let told = answer.topics[0].partitions[0].active_producers.iter().map(|p| {
            let (owner, open) = (self.owner(*p.producer_id), p.current_txn_start_offset);
            format!("{owner} epoch {} sequence {} coordinator {} open {open}", p.producer_epoch, p.last_sequence, p.coordinator_epoch)
        });
        let mut told: Vec<String> = told.collect();
        told.sort();
        format!("[{}]", told.join(", "))
    }

    /// The group's offset of partition 0, without and with RequireStable.
    pub fn committed(&mut self) -> String {
        let request = groups::old_fetch(self.session, &self.topic, Some(&[(&self.topic, &[0])]));
        let [any, stable] = [false, true].map(|is_required| {
            let partition = self.call(7, &request.clone().with_require_stable(is_required)).topics.remove(0).partitions.remove(0);
            if partition.error_code == 0 { partition.committed_offset.to_string() } else { format!("error {}", partition.error_code) }
        });
        format!("offset {any}, stable {stable}")
    }

    /// Records an observation under the name of the topic.
    pub fn record(&mut self, case: &str, text: &str) {
        self.session.record(&format!("{}: {case}", self.topic), text);
    }
}
