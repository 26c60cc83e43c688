//! `Admin`: the requests of set-up and tear-down, over one connection of `coreline-client` that can be interrupted.
//!
//! It does not use that crate's `Cluster`, which retries and picks brokers by itself: the guards and `watch` must know which node failed.
//!
//! | file | owns |
//! |---|---|
//! | `mod` | the connection; creating and deleting topics, their leaders and offsets; producer ids |
//! | `coordinators` | transactional ids, groups, and topics that exist already |
//! | `promise` | what topics promise, and partitions for nodes to lead |
//! | `members` | the nodes that are down or to be spared, and the places of replicas |
//! | `usage` | free space, rates and groups |
//! | `tenants` | quotas and users |
//! | `samples`, `node_samples` | the latency that one Coreline node has sampled; that of all nodes during a run |

mod coordinators;
pub(crate) mod members;
pub(crate) mod node_samples;
pub(crate) mod promise;
pub(crate) mod samples;
mod tenants;
pub(crate) mod usage;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use coreline_client::{ClientError, Connection, Stop, address, text, topic_name};
use coreline_text::visible::harmless;
use coreline_wire::{ApiKey, ErrorCode, TopicId};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest};
use kafka_protocol::messages::{
    ApiVersionsRequest, CreateTopicsRequest, DeleteTopicsRequest, InitProducerIdRequest, ListOffsetsRequest, MetadataRequest,
    MetadataResponse,
    create_topics_request::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig},
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
    metadata_request::MetadataRequestTopic,
};
use kafka_protocol::protocol::Request;

use crate::client::access::{login_failure, tls_failure};
use crate::client::names;
use crate::client::obstacle::Obstacle;
use crate::client::stream::Tls;
use crate::client::topology::{Node, TopicIndex, TopicRef, Topology};
use crate::client::versions::Versions;
use crate::identity::{CLIENT_ID, client_id};
use crate::interrupt::{self, Flag, LOOK};

/// Time limit for a response.
const ANSWER_WAIT: Duration = Duration::from_secs(60);
/// Time limit for the response to ApiVersions; a server that exceeds it is not a Kafka listener.
const GREETING_WAIT: Duration = Duration::from_secs(10);
/// Longest wait for a connection.
const CONNECT_WAIT: Duration = Duration::from_secs(5);
/// Time after which another node is asked.
const BRIEF_WAIT: Duration = Duration::from_secs(2);
/// Partitions created by one request; a topic is never split.
const PARTITIONS_PER_REQUEST: u32 = 2_000;
/// Topics in one Metadata request, so that its answer stays far below the largest that the client accepts.
const TOPICS_PER_METADATA: usize = 10_000;

/// A blocking connection that can be interrupted.
#[derive(Debug)]
pub(crate) struct Admin {
    connection: Connection,
    tls: Option<Tls>,
    versions: Versions,
    /// It has sent nothing but ApiVersions, and so has not logged in.
    is_only_greeted: bool,
    flag: Flag,
    /// Longest wait for an answer.
    patience: Duration,
}

/// Longest waits of an [`Admin`].
#[derive(Clone, Copy, Debug)]
struct Waits {
    connect: Duration,
    greeting: Duration,
    answer: Duration,
}

fn bad(what: impl Into<String>) -> io::Error {
    io::Error::other(what.into())
}

pub(crate) fn check(what: &str, code: i16) -> io::Result<()> {
    let name = ErrorCode::from_code(code).name();
    match code {
        0 => Ok(()),
        _ if name.ends_with("AUTHORIZATION_FAILED") => Err(Obstacle::Rights.error(ErrorKind::PermissionDenied, format!("{what}: {name}"))),
        _ => Err(bad(format!("{what}: {name}"))),
    }
}

impl Admin {
    /// Connects and sends ApiVersions. Raising the flag ends this and every later wait with an error.
    pub(crate) fn connect(address: SocketAddr, tls: Option<&Tls>, flag: &Flag) -> io::Result<Admin> {
        Admin::connect_with(address, tls, flag, Waits { connect: CONNECT_WAIT, greeting: GREETING_WAIT, answer: ANSWER_WAIT })
    }

    /// The same with a time limit for each wait, for use after an interruption.
    pub(crate) fn connect_within(address: SocketAddr, tls: Option<&Tls>, wait: Duration) -> io::Result<Admin> {
        Admin::connect_with(address, tls, &Arc::default(), Waits { connect: wait, greeting: wait, answer: wait })
    }

    /// The same for a node that may stand still while others can be asked instead.
    pub(crate) fn connect_briefly(address: SocketAddr, tls: Option<&Tls>, flag: &Flag) -> io::Result<Admin> {
        Admin::connect_with(address, tls, flag, Waits { connect: BRIEF_WAIT, greeting: BRIEF_WAIT, answer: 2 * BRIEF_WAIT })
    }

    /// Connects to the first address of a name at which a broker answers. A name may stand for several brokers, of which one hangs.
    pub(crate) fn reach(
        name: &str,
        access: Option<&Tls>,
        flag: &Flag,
        open: fn(SocketAddr, Option<&Tls>, &Flag) -> io::Result<Admin>,
    ) -> io::Result<(Admin, SocketAddr)> {
        let mut errors = Vec::new();
        for address in names::addresses(name, flag)? {
            match open(address, access, flag) {
                Ok(admin) => return Ok((admin, address)),
                Err(error) => errors.push(error),
            }
        }
        // What a listener has said tells more than an address without one.
        let most_telling = errors.into_iter().max_by_key(|error| (Obstacle::of(error).is_some(), error.raw_os_error().is_none()));
        Err(most_telling.unwrap_or_else(|| ErrorKind::NotFound.into()))
    }

    fn connect_with(address: SocketAddr, tls: Option<&Tls>, flag: &Flag, waits: Waits) -> io::Result<Admin> {
        let socket = names::connect(address, flag, waits.connect)?;
        socket.set_write_timeout(Some(waits.answer))?;
        let host = tls.map_or_else(|| address.ip().to_string(), |access| access.host(address));
        let at = address::join(&host, address.port().into());
        let protection = tls.map(Tls::protection).cloned().unwrap_or_default();
        let stop = Stop::on(Arc::clone(flag), LOOK);
        let greeted = Connection::greet(socket, &at, protection.tls.as_ref(), CLIENT_ID, client_id(), stop, waits.greeting);
        let mut connection = greeted.map_err(|error| greeting_failure(error, tls))?;
        let ranges: Vec<_> = connection.about().api_keys.iter().map(|k| (k.api_key, k.min_version, k.max_version)).collect();
        let is_only_greeted = protection.login.is_none();
        if let Some(dialogue) = protection.login {
            connection.log_in_with(dialogue, waits.answer).map_err(failure)?;
        }
        let versions = Versions::choose(&ranges);
        Ok(Admin { connection, tls: tls.cloned(), versions, is_only_greeted, flag: Arc::clone(flag), patience: waits.answer })
    }

    /// What to try if the server closes the connection.
    pub(crate) fn advice(&self) -> String {
        advice(self.tls.as_ref())
    }

    /// The time of a request that a server answers at once.
    pub(crate) fn round_trip(&mut self) -> io::Result<Duration> {
        let begun = Instant::now();
        self.connection.call_in(0, &ApiVersionsRequest::default(), self.patience).map(|_| begun.elapsed()).map_err(failure)
    }

    /// The versions in use.
    pub(crate) fn versions(&self) -> &Versions {
        &self.versions
    }

    /// The version of an API, or an error that names it.
    pub(crate) fn version(&self, api: ApiKey) -> io::Result<i16> {
        self.versions.of(api).ok_or_else(|| bad(format!("no common version of {}", api.name())))
    }

    pub(crate) fn call<R: Request>(&mut self, api: ApiKey, request: &R) -> io::Result<R::Response> {
        let version = self.version(api)?;
        let answer = self.connection.call_in(version, request, self.patience).map_err(failure);
        // A listener with SASL answers ApiVersions, and hangs up at the first other request of a client without a login.
        let may_want_login = std::mem::take(&mut self.is_only_greeted);
        answer.map_err(|error| match error.kind() {
            kind @ (ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) if may_want_login => {
                let text = format!("the server closed the connection at the first request, as it does without a login. {}", self.advice());
                Obstacle::Login.error(kind, text)
            }
            _ => error,
        })
    }

    /// Sends a request that the load's client has written, and returns the answer with its header.
    pub(crate) fn exchange(&mut self, request: &[u8]) -> io::Result<Bytes> {
        self.write(request)?;
        self.connection.receive_frame(self.patience).map_err(failure)
    }

    /// Sends such requests and reads no answer.
    pub(crate) fn write(&mut self, requests: &[u8]) -> io::Result<()> {
        self.connection.send_frames(requests).map_err(failure)
    }

    /// Whether received bytes wait in the socket. If there are none, it waits up to [`LOOK`] for them.
    pub(crate) fn has_unread_bytes(&self) -> bool {
        self.connection.has_unread_bytes(LOOK)
    }

    /// The brokers and these topics. It creates no topic.
    fn metadata<T: AsRef<str>>(&mut self, topics: &[T]) -> io::Result<MetadataResponse> {
        let asked = topics.iter().map(|topic| MetadataRequestTopic::default().with_name(Some(topic_name(topic.as_ref())))).collect();
        self.call(ApiKey::Metadata, &MetadataRequest::default().with_topics(Some(asked)).with_allow_auto_topic_creation(false))
    }

    /// Creates topics named `names`, all alike, and waits until every partition has a leader.
    /// `placed` has the replicas of each partition, or none for the server's choice.
    pub(crate) fn create_topics(
        &mut self,
        names: &[String],
        partitions: u32,
        replication: i16,
        config: &BTreeMap<String, String>,
        placed: &[Vec<i32>],
    ) -> io::Result<()> {
        let assign = |(index, replicas): (i32, &Vec<i32>)| {
            CreatableReplicaAssignment::default()
                .with_partition_index(index)
                .with_broker_ids(replicas.iter().map(|id| (*id).into()).collect())
        };
        let per_request = (PARTITIONS_PER_REQUEST / partitions.max(1)).max(1) as usize;
        for some in names.chunks(per_request) {
            let configs: Vec<_> =
                config.iter().map(|(k, v)| CreatableTopicConfig::default().with_name(text(k)).with_value(Some(text(v)))).collect();
            let topics = some.iter().map(|name| {
                CreatableTopic::default()
                    .with_name(topic_name(name))
                    .with_num_partitions(partitions as i32)
                    // Before version 4 there is no default.
                    .with_replication_factor(if replication < 0 && self.versions.of(ApiKey::CreateTopics) < Some(4) {
                        1
                    } else {
                        replication
                    })
                    .with_configs(configs.clone())
            });
            let topics = topics.map(|topic| match placed {
                [] => topic,
                _ => topic.with_num_partitions(-1).with_replication_factor(-1).with_assignments((0..).zip(placed).map(assign).collect()),
            });
            let request = CreateTopicsRequest::default().with_timeout_ms(60_000).with_topics(topics.collect());
            for topic in self.call(ApiKey::CreateTopics, &request)?.topics {
                let why = topic.error_message.as_ref().map_or(String::new(), |m| format!(" ({m})"));
                check(&format!("creating topic {}{why}", topic.name.as_str()), topic.error_code)?;
            }
        }
        Ok(())
    }

    /// Asks that the files of these topics go with their deletion, so that they do not disturb the next run. A server may refuse that.
    fn waive_delete_delay(&mut self, names: &[String]) -> io::Result<()> {
        const TOPIC: i8 = 2;
        if self.versions.of(ApiKey::IncrementalAlterConfigs).is_none() {
            return Ok(());
        }
        let at_once = AlterableConfig::default().with_name("file.delete.delay.ms".into()).with_value(Some("0".into()));
        let resource = |name: &String| {
            AlterConfigsResource::default()
                .with_resource_type(TOPIC)
                .with_resource_name(name.clone().into())
                .with_configs(vec![at_once.clone()])
        };
        let request = IncrementalAlterConfigsRequest::default().with_resources(names.iter().map(resource).collect());
        self.call(ApiKey::IncrementalAlterConfigs, &request).map(drop)
    }

    /// Deletes topics for good; a missing one is not an error.
    pub(crate) fn delete_topics(&mut self, names: &[String]) -> io::Result<()> {
        for some in names.chunks(500) {
            self.waive_delete_delay(some)?;
            let names = some.iter().map(|n| topic_name(n)).collect();
            let request = DeleteTopicsRequest::default().with_timeout_ms(60_000).with_topic_names(names);
            for topic in self.call(ApiKey::DeleteTopics, &request)?.responses {
                if topic.error_code != ErrorCode::UnknownTopicOrPartition.code() {
                    check("deleting a topic", topic.error_code)?;
                }
            }
        }
        Ok(())
    }

    /// Reads the leaders of all partitions; `before` keeps the indices of nodes. `None` while a partition has no leader.
    pub(crate) fn topology(&mut self, topics: &[String], partitions: u32, before: &Topology) -> io::Result<Option<Topology>> {
        let next = self.leaders(topics, partitions, before)?;
        let is_led = (0..next.count()).all(|number| next.leader(number).is_some() || !next.exists(number));
        Ok(is_led.then_some(next))
    }

    /// The same, also if some partitions have none.
    pub(crate) fn leaders(&mut self, topics: &[String], partitions: u32, before: &Topology) -> io::Result<Topology> {
        let mut next = Topology {
            nodes: before.nodes.clone(),
            topics: topics.to_vec(),
            ids: vec![TopicId::ZERO; topics.len()],
            partitions,
            counts: before.counts.clone(),
            leaders: vec![None; topics.len() * partitions as usize],
            versions: self.versions.clone(),
            tls: self.tls.clone(),
            changes: before.changes,
            hosts: before.hosts.clone(),
            unresolved: BTreeMap::new(),
            avoided: before.avoided.clone(),
            index: None,
        };
        // Without topics there is still one request, for the brokers.
        for first in (0..topics.len().max(1)).step_by(TOPICS_PER_METADATA) {
            self.read_leaders(first, &topics[first..topics.len().min(first + TOPICS_PER_METADATA)], &mut next)?;
        }
        if next.ids.iter().any(TopicId::is_zero) {
            next.versions = next.versions.by_name();
        }
        next.index = TopicIndex::of(topics, &next.ids).map(Arc::new);
        Ok(next)
    }

    /// Adds the brokers, and the leaders of some topics, which begin at the index `first`.
    fn read_leaders(&mut self, first: usize, topics: &[String], next: &mut Topology) -> io::Result<()> {
        let places: BTreeMap<&str, usize> = topics.iter().map(String::as_str).zip(first..).collect();
        let partitions = next.partitions;
        let answer = self.metadata(topics)?;
        // Every request has the same brokers.
        for broker in answer.brokers.iter().filter(|_| first == 0) {
            let (id, name) = (*broker.node_id, address::join(&broker.host, broker.port));
            let place = next.nodes.iter().position(|node| node.id == id);
            let is_unchanged = |address: &SocketAddr| {
                i32::from(address.port()) == broker.port && next.hosts.get(&id).is_some_and(|host| host == broker.host.as_str())
            };
            let known = place.map(|place| next.nodes[place].address).filter(is_unchanged);
            // One bad name must not void the others. An address from before may still be right.
            let address = names::choose(&name, known, &self.flag).unwrap_or_else(|error| {
                next.unresolved.insert(id, format!("broker {id} advertises {}: {error}", harmless(&name)));
                known.unwrap_or(names::NOWHERE)
            });
            next.hosts.insert(id, broker.host.to_string());
            match place {
                Some(place) => next.nodes[place].address = address,
                None => next.nodes.push(Node { id, address }),
            }
        }
        for topic in &answer.topics {
            let Some(at) = topic.name.as_ref().and_then(|n| places.get(n.as_str()).copied()) else { continue };
            if topic.error_code == ErrorCode::TopicAuthorizationFailed.code() {
                check(&format!("describing topic {}", next.topics[at]), topic.error_code)?;
            }
            next.ids[at] = TopicId(*topic.topic_id.as_bytes());
            let known = 0..next.partitions_of(at) as i32;
            for p in topic.partitions.iter().filter(|p| known.contains(&p.partition_index)) {
                next.leaders[at * partitions as usize + p.partition_index as usize] =
                    next.nodes.iter().position(|n| n.id == *p.leader_id).map(|i| i as u16);
            }
        }
        Ok(())
    }

    /// Lets a new share group start at the first record.
    pub(crate) fn prepare_share_group(&mut self, group: &str, record_limit: bool) -> io::Result<()> {
        const GROUP: i8 = 32;
        if self.version(ApiKey::ShareFetch)? < 2 && record_limit {
            return Err(bad("record_limit needs version 2 of ShareFetch, which the server does not have"));
        }
        let start = AlterableConfig::default().with_name("share.auto.offset.reset".into()).with_value(Some("earliest".into()));
        let resource = AlterConfigsResource::default().with_resource_type(GROUP).with_resource_name(group.to_owned().into());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_configs(vec![start])]);
        let answer = self.call(ApiKey::IncrementalAlterConfigs, &request)?;
        answer.responses.iter().try_for_each(|response| check("setting share.auto.offset.reset", response.error_code))
    }

    /// Offsets of all partitions led by `node`: -2 the first, -1 the end. Others stay as they are.
    pub(crate) fn offsets(&mut self, topology: &Topology, node: u16, which: i64, out: &mut [i64]) -> io::Result<()> {
        let mut topics = Vec::new();
        for (i, name) in topology.topics.iter().enumerate() {
            let first = i as u32 * topology.partitions;
            let partitions: Vec<_> = (0..topology.partitions)
                .filter(|p| topology.leader(first + p) == Some(node))
                .map(|p| ListOffsetsPartition::default().with_partition_index(p as i32).with_current_leader_epoch(-1).with_timestamp(which))
                .collect();
            if !partitions.is_empty() {
                topics.push(ListOffsetsTopic::default().with_name(topic_name(name)).with_partitions(partitions));
            }
        }
        let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(topics);
        for topic in self.call(ApiKey::ListOffsets, &request)?.topics {
            for p in topic.partitions {
                check("reading offsets", p.error_code)?;
                if let Some(number) = topology.number(TopicRef::Name(topic.name.as_bytes()), p.partition_index, 0) {
                    out[number as usize] = p.offset;
                }
            }
        }
        Ok(())
    }

    /// A new producer id with its epoch. Retries while the server is starting.
    pub(crate) fn producer_id(&mut self) -> io::Result<(i64, i16)> {
        let request = InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(60_000);
        let deadline = Instant::now() + ANSWER_WAIT;
        loop {
            let answer = self.call(ApiKey::InitProducerId, &request)?;
            if Instant::now() > deadline || !ErrorCode::from_code(answer.error_code).is_retriable() {
                check("getting a producer id", answer.error_code)?;
                return Ok((*answer.producer_id, answer.producer_epoch));
            }
            interrupt::pause(Duration::from_millis(20), &self.flag).map_err(|_| interrupt::as_io())?;
        }
    }
}

fn advice(access: Option<&Tls>) -> String {
    match access {
        Some(access) => format!("Check that it has security.protocol={}", access.protocol()),
        None => "If it has TLS or SASL, name a client.properties with -F".to_owned(),
    }
}

/// Callers decide by the kind and the [`Obstacle`] whether to try again, and name the broker themselves.
fn failure(error: ClientError) -> io::Error {
    match error {
        ClientError::Io { error, .. } if error.raw_os_error().is_none() => match error.kind() {
            // The client's advice names options of `coreline`.
            kind @ (ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => kind.into(),
            // A login that failed because the KDC was away.
            ErrorKind::PermissionDenied => login_failure(&error.to_string()),
            _ => error,
        },
        // A write that has timed out.
        ClientError::Io { error, .. } if error.kind() == ErrorKind::WouldBlock => ErrorKind::TimedOut.into(),
        ClientError::Io { error, .. } => error,
        ClientError::Timeout { .. } => ErrorKind::TimedOut.into(),
        ClientError::Tls { why, .. } => tls_failure(&why),
        ClientError::Login { why, .. } => login_failure(&why),
        ClientError::Protocol { why, .. } => bad(why),
        ClientError::Interrupted => interrupt::as_io(),
        error => bad(error.to_string()),
    }
}

/// The same for the first exchange, at which a server that is no Kafka listener fails.
fn greeting_failure(error: ClientError, access: Option<&Tls>) -> io::Error {
    let is_closed =
        |error: &io::Error| matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe);
    match error {
        ClientError::Timeout { after, .. } => {
            bad(format!("no response to ApiVersions within {} s: is this a Kafka listener?", after.as_secs_f64()))
        }
        ClientError::Protocol { .. } => bad(format!("an invalid response to ApiVersions: is this a Kafka listener? {}", advice(access))),
        ClientError::Io { error, .. } if is_closed(&error) => {
            bad(format!("the connection was closed without a response to ApiVersions: is this a Kafka listener? {}", advice(access)))
        }
        error => failure(error),
    }
}
