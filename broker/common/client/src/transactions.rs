//! Transactions as their coordinators and their partitions know them, and the two ways to abort one.

use std::collections::BTreeMap;

use coreline_wire::ErrorCode;
use coreline_wire::acl::{self, Permission, ResourceType};
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    DescribeAclsRequest, DescribeProducersRequest, DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest, ProducerId,
    TransactionalId, WriteTxnMarkersRequest,
};

use super::cluster::Lane;
use super::offsets::by_topic;
use super::partial::Partial;
use super::{ClientError, Cluster, Partition, To, named, text, topic_name};

/// Transactional ids, or partitions, in one request.
const AT_ONCE: usize = 1000;
const STATE_TOPIC: &str = "__transaction_state";

/// A transactional id at its coordinator.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct Transaction {
    pub id: String,
    pub state: String,
    pub coordinator: i32,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub timeout_ms: i32,
    /// When the open transaction began; `None` if none is open.
    pub started_ms: Option<i64>,
    /// When the newest transaction began, open or not.
    pub last_started_ms: i64,
    /// The partitions of the open transaction, sorted. While it ends, those whose marker is not confirmed.
    pub partitions: Vec<Partition>,
}

impl Transaction {
    /// Whether its result is decided and its markers are being written.
    pub fn is_ending(&self) -> bool {
        self.state.starts_with("Prepare")
    }
}

/// A transaction that has records in a partition and no marker yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Open {
    /// The partition.
    pub partition: Partition,
    /// The producer.
    pub producer_id: i64,
    /// Its epoch.
    pub producer_epoch: i16,
    /// The offset of the first record of the transaction.
    pub first_offset: i64,
    /// The timestamp of the producer's last record.
    pub last_ms: i64,
    /// The epoch of the coordinator that wrote the last marker of the producer.
    pub coordinator_epoch: i32,
}

impl Cluster {
    /// The transactional ids for which `is_wanted` holds, sorted.
    pub fn transactions(&mut self, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<Transaction>, ClientError> {
        self.retry(|cluster| cluster.transactions_once(|id, _| is_wanted(id)))
    }

    /// The same of the brokers that answer.
    pub fn reachable_transactions(&mut self, is_wanted: impl Fn(&str) -> bool) -> Result<Partial<Transaction>, ClientError> {
        let mut all = self.ask_each(|cluster, node| cluster.transactions_of(node, |id, _| is_wanted(id)))?;
        sort(&mut all.found);
        Ok(all)
    }

    /// `is_wanted` gets the transactional id and the producer id.
    fn transactions_once(&mut self, is_wanted: impl Fn(&str, i64) -> bool) -> Result<Vec<Transaction>, ClientError> {
        let mut all = self.ask_all(|cluster, node| cluster.transactions_of(node, &is_wanted))?;
        sort(&mut all);
        Ok(all)
    }

    fn transactions_of(&mut self, node: i32, is_wanted: impl Fn(&str, i64) -> bool) -> Result<Vec<Transaction>, ClientError> {
        let mut all = Vec::new();
        let listed = self.call(&To::Node(node), |_| ListTransactionsRequest::default())?;
        ClientError::check(listed.error_code, None, || format!("transactions of broker {node}"))?;
        let wanted = listed.transaction_states.into_iter().filter(|one| is_wanted(&one.transactional_id, *one.producer_id));
        let ids: Vec<TransactionalId> = wanted.map(|one| one.transactional_id).collect();
        for some in ids.chunks(AT_ONCE) {
            let request = DescribeTransactionsRequest::default().with_transactional_ids(some.to_vec());
            let described = self.call(&To::Node(node), |_| request)?.transaction_states;
            // An id may have expired since it was listed.
            for one in described.into_iter().filter(|one| one.error_code != ErrorCode::TransactionalIdNotFound.code()) {
                let (id, state) = (one.transactional_id.to_string(), one.transaction_state.to_string());
                ClientError::check(one.error_code, None, || format!("transactional id '{id}'"))?;
                let partitions = one.topics.iter().flat_map(|t| t.partitions.iter().map(|index| (t.topic.to_string(), *index)));
                let mut partitions: Vec<Partition> = partitions.collect();
                partitions.sort();
                all.push(Transaction {
                    started_ms: (state == "Ongoing" || state.starts_with("Prepare")).then_some(one.transaction_start_time_ms),
                    last_started_ms: one.transaction_start_time_ms,
                    id,
                    state,
                    coordinator: node,
                    producer_id: *one.producer_id,
                    producer_epoch: one.producer_epoch,
                    timeout_ms: one.transaction_timeout_ms,
                    partitions,
                });
            }
        }
        Ok(all)
    }

    /// The transactions that are open in these partitions, by partition and first offset.
    pub fn open_transactions(&mut self, partitions: &[Partition]) -> Result<Vec<Open>, ClientError> {
        let mut all = Vec::new();
        for (node, led) in self.by_leader(partitions)? {
            for some in led.chunks(AT_ONCE) {
                let topics =
                    by_topic(some, |p| p.1, |name, all| TopicRequest::default().with_name(topic_name(name)).with_partition_indexes(all));
                for topic in self.call(&To::Node(node), |_| DescribeProducersRequest::default().with_topics(topics))?.topics {
                    for described in topic.partitions {
                        let partition = (topic.name.to_string(), described.partition_index);
                        ClientError::check(described.error_code, described.error_message.as_deref(), || named(&partition))?;
                        all.extend(described.active_producers.iter().filter(|p| p.current_txn_start_offset >= 0).map(|producer| Open {
                            partition: partition.clone(),
                            producer_id: *producer.producer_id,
                            producer_epoch: producer.producer_epoch as i16,
                            first_offset: producer.current_txn_start_offset,
                            last_ms: producer.last_timestamp,
                            coordinator_epoch: producer.coordinator_epoch,
                        }));
                    }
                }
            }
        }
        all.sort_by(|a, b| (&a.partition, a.first_offset).cmp(&(&b.partition, b.first_offset)));
        Ok(all)
    }

    /// The transactions in these partitions that no coordinator will end. A coordinator has a partition from before the first record until
    /// after the marker, so one that is open both before and after the coordinators were asked in vain is hanging, whatever its age.
    pub fn hanging_transactions(&mut self, partitions: &[Partition]) -> Result<Vec<Open>, ClientError> {
        self.retry(|cluster| {
            let mut open = cluster.open_transactions(partitions)?;
            if open.is_empty() {
                return Ok(open);
            }
            cluster.may_describe_all()?;
            let coordinators = cluster.coordinator_epochs()?;
            let known = cluster.transactions_once(|_, producer_id| open.iter().any(|one| one.producer_id == producer_id))?;
            if cluster.coordinator_epochs()? != coordinators {
                return Err(ClientError::kafka(ErrorCode::NotCoordinator.code(), Some("they keep moving"), "the coordinators".into()));
            }
            open.retain(|one| !known.iter().any(|known| known.producer_id == one.producer_id && known.partitions.contains(&one.partition)));
            let mut suspects: Vec<Partition> = open.iter().map(|one| one.partition.clone()).collect();
            suspects.dedup();
            let still = cluster.open_transactions(&suspects)?;
            open.retain(|one| still.contains(one));
            Ok(open)
        })
    }

    /// Whether lists may lack transactions that this user may not describe.
    pub fn hides_transactions(&mut self) -> Result<bool, ClientError> {
        match self.may_describe_all() {
            Err(ClientError::Kafka { code: ErrorCode::TransactionalIdAuthorizationFailed, .. }) => Ok(true),
            other => other.map(|()| false),
        }
    }

    /// A transaction that the user may not describe is not listed, and would be taken for hanging. So a name that no rule has is tried,
    /// and the name of each rule that denies something. Who may abort with the right to alter the cluster may also read those.
    fn may_describe_all(&mut self) -> Result<(), ClientError> {
        let denying = DescribeAclsRequest::default()
            .with_resource_type_filter(ResourceType::TransactionalId.code())
            .with_resource_name_filter(None)
            .with_pattern_type_filter(acl::ANY)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(acl::ANY)
            .with_permission_type(Permission::Deny.code());
        let denied = self.call(&To::Any, |_| denying)?.resources.into_iter().map(|resource| resource.resource_name);
        let ids = denied.chain([text("\u{1}any")]).map(TransactionalId).collect();
        let answer = self.call(&To::Any, |_| DescribeTransactionsRequest::default().with_transactional_ids(ids))?;
        let refused = ErrorCode::TransactionalIdAuthorizationFailed.code();
        match answer.transaction_states.iter().any(|state| state.error_code == refused) {
            true => Err(ClientError::kafka(refused, Some("this needs Describe on all transactional ids"), "hanging transactions".into())),
            false => Ok(()),
        }
    }

    /// Leader and leader epoch of each partition of the coordinators. An error while one has no leader: nobody lists its transactions.
    pub fn coordinator_epochs(&mut self) -> Result<BTreeMap<i32, (i32, i32)>, ClientError> {
        match self.topics(&[STATE_TOPIC.to_string()], false) {
            Ok(topics) => Ok(topics.iter().flat_map(|t| &t.partitions).map(|p| (p.index, (p.leader, p.leader_epoch))).collect()),
            Err(ClientError::NoTopic { .. }) => Ok(BTreeMap::new()),
            Err(error) => Err(error),
        }
    }

    /// Aborts what a transactional id has open, by starting as its new instance. The running instance is fenced.
    pub fn fence(&mut self, listed: &Transaction) -> Result<(), ClientError> {
        let (id, mut known) = (listed.id.as_str(), Some(listed.clone()));
        self.retry(|cluster| {
            let what = || format!("transactional id '{id}'");
            let found = match known.take() {
                None => cluster.transactions_once(|other, _| other == id)?.pop(),
                known => known,
            };
            let found = found.ok_or_else(|| ClientError::kafka(ErrorCode::CoordinatorNotAvailable.code(), None, what()))?;
            let request = InitProducerIdRequest::default().with_transactional_id(Some(TransactionalId(text(id))));
            let answer = cluster.call(&To::Node(found.coordinator), |_| request.with_transaction_timeout_ms(found.timeout_ms))?;
            // The abort is under way. After any other error the coordinator may have changed.
            known = Some(found).filter(|_| answer.error_code == ErrorCode::ConcurrentTransactions.code());
            ClientError::check(answer.error_code, None, what)
        })
    }

    /// Begins to abort these transactions, all in one round trip for each coordinator, and does not wait for their markers.
    pub fn fence_all(&mut self, all: &[&Transaction]) -> Result<(), ClientError> {
        let mut sent = Vec::new();
        for one in all {
            let request = InitProducerIdRequest::default().with_transactional_id(Some(TransactionalId(text(&one.id))));
            let node = self.route(&To::Node(one.coordinator))?;
            sent.push((node, self.send(node, Lane::Produce, |_| request.with_transaction_timeout_ms(one.timeout_ms))?));
        }
        for ((node, sent), one) in sent.into_iter().zip(all) {
            let code = self.receive::<InitProducerIdRequest>(node, Lane::Produce, sent, self.settings.answer)?.error_code;
            if !ErrorCode::from_code(code).is_retriable() && code != ErrorCode::ConcurrentTransactions.code() {
                ClientError::check(code, None, || format!("cannot abort transaction '{}'", one.id))?;
            }
        }
        Ok(())
    }

    /// Writes an abort marker into one partition. Not retried: a second marker could end a later transaction of the producer.
    pub fn write_abort_marker(&mut self, open: &Open) -> Result<(), ClientError> {
        let (name, index) = &open.partition;
        let topic = WritableTxnMarkerTopic::default().with_name(topic_name(name)).with_partition_indexes(vec![*index]);
        let marker = WritableTxnMarker::default().with_producer_id(ProducerId(open.producer_id)).with_producer_epoch(open.producer_epoch);
        let marker = marker.with_coordinator_epoch(open.coordinator_epoch.max(0)).with_topics(vec![topic]);
        let leader = self.by_leader(std::slice::from_ref(&open.partition))?.into_keys().next().map_or(To::Any, To::Node);
        let answer = self.call(&leader, |_| WriteTxnMarkersRequest::default().with_markers(vec![marker]))?;
        let code = answer.markers.iter().flat_map(|marker| &marker.topics).flat_map(|topic| &topic.partitions).map(|p| p.error_code).next();
        ClientError::check(code.unwrap_or(ErrorCode::UnknownServerError.code()), None, || named(&open.partition))
    }
}

fn sort(all: &mut Vec<Transaction>) {
    all.sort_by(|a, b| a.id.cmp(&b.id));
    // An id that moves meanwhile may be listed by two brokers.
    all.dedup_by(|a, b| a.id == b.id);
}
