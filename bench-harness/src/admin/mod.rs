//! `Admin`: set-up and tear-down over one blocking connection that can be interrupted: versions, metadata, topics, offsets, producer ids.

mod coordinators;
pub(crate) mod members;
pub(crate) mod node_samples;
pub(crate) mod promise;
pub(crate) mod samples;
mod tenants;
pub(crate) mod usage;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use coreline_text::visible::harmless;
use coreline_wire::{ApiKey, ErrorCode, TopicId};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest};
use kafka_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, CreateTopicsRequest, DeleteTopicsRequest, FindCoordinatorRequest, InitProducerIdRequest,
    ListOffsetsRequest, MetadataRequest, RequestHeader, TopicName,
    create_topics_request::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig},
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
    metadata_request::MetadataRequestTopic,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};

use crate::client::login::Login;
use crate::client::names;
use crate::client::obstacle::Obstacle;
use crate::client::request::encode;
use crate::client::stream::{Stream, Tls};
use crate::client::topology::{Node, TopicIndex, TopicRef, Topology};
use crate::client::versions::Versions;
use crate::clock::now_ns;
use crate::identity::client_id;
use crate::interrupt::{self, Flag, LOOK};

/// Time limit for a response.
const ANSWER_WAIT: Duration = Duration::from_secs(60);
/// Time limit for the response to ApiVersions; a server that exceeds it is not a Kafka listener.
const GREETING_WAIT: Duration = Duration::from_secs(10);
/// Longest wait for a connection.
const CONNECT_WAIT: Duration = Duration::from_secs(5);
/// Time after which another node is asked.
const BRIEF_WAIT: Duration = Duration::from_secs(2);
/// Largest accepted response.
const FRAME_BYTES_MAX: usize = 64 << 20;
/// First size of the buffer for an answer.
const ANSWER_BYTES_FIRST: usize = 16 << 10;
/// Partitions created by one request; a topic is never split.
const PARTITIONS_PER_REQUEST: u32 = 2_000;
/// Topics in one Metadata request, so that its answer stays below [`FRAME_BYTES_MAX`].
const TOPICS_PER_METADATA: usize = 10_000;

/// A blocking connection that can be interrupted.
#[derive(Debug)]
pub struct Admin {
    stream: Stream,
    tls: Option<Tls>,
    login: Option<Box<Login>>,
    versions: Versions,
    correlation: i32,
    /// It has sent nothing but ApiVersions.
    is_only_greeted: bool,
    pub(super) flag: Flag,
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
    pub fn connect(address: SocketAddr, tls: Option<&Tls>, flag: &Flag) -> io::Result<Admin> {
        Admin::connect_with(address, tls, flag, Waits { connect: CONNECT_WAIT, greeting: GREETING_WAIT, answer: ANSWER_WAIT })
    }

    /// The same with a time limit for each wait, for use after an interruption.
    pub fn connect_within(address: SocketAddr, tls: Option<&Tls>, wait: Duration) -> io::Result<Admin> {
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
        let (stream, tls) = (Stream::new(names::connect(address, flag, waits.connect)?, address, tls)?, tls.cloned());
        let mut admin = Admin {
            stream,
            tls,
            login: None,
            versions: Versions::default(),
            correlation: 0,
            is_only_greeted: true,
            flag: Arc::clone(flag),
            patience: waits.greeting,
        };
        let answer: ApiVersionsResponse = admin.call_at(0, &ApiVersionsRequest::default()).map_err(|error| match error.kind() {
            ErrorKind::TimedOut => {
                bad(format!("no response to ApiVersions within {} s: is this a Kafka listener?", waits.greeting.as_secs_f64()))
            }
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => {
                bad(format!("the connection was closed without a response to ApiVersions: is this a Kafka listener? {}", admin.advice()))
            }
            _ => error,
        })?;
        admin.patience = waits.answer;
        check("ApiVersions", answer.error_code)?;
        let ranges: Vec<_> = answer.api_keys.iter().map(|k| (k.api_key, k.min_version, k.max_version)).collect();
        admin.versions = Versions::choose(&ranges);
        admin.login = admin.tls.as_ref().and_then(|access| access.login(address));
        admin.log_in_if_due()?;
        Ok(admin)
    }

    fn log_in_if_due(&mut self) -> io::Result<()> {
        let Some(mut login) = self.login.take() else { return Ok(()) };
        let mut next = login.begin_if_due(now_ns())?;
        while let Some(request) = next {
            next = login.take(&self.exchange(&request)?)?;
        }
        self.login = Some(login);
        Ok(())
    }

    /// What to try if the server closes the connection.
    pub fn advice(&self) -> String {
        match &self.tls {
            Some(access) => format!("Check that it has security.protocol={}", access.protocol()),
            None => "If it has TLS or SASL, name a client.properties with -F".to_owned(),
        }
    }

    /// The time of a request that a server answers at once.
    pub(crate) fn round_trip(&mut self) -> io::Result<Duration> {
        let begun = Instant::now();
        self.call_at(0, &ApiVersionsRequest::default()).map(|_| begun.elapsed())
    }

    /// The versions in use.
    pub fn versions(&self) -> &Versions {
        &self.versions
    }

    /// The version of an API, or an error that names it.
    pub fn version(&self, api: ApiKey) -> io::Result<i16> {
        self.versions.of(api).ok_or_else(|| bad(format!("no common version of {}", api.name())))
    }

    pub(crate) fn call<R: Request>(&mut self, api: ApiKey, request: &R) -> io::Result<R::Response> {
        let answer = self.call_at(self.version(api)?, request);
        // A listener with SASL answers ApiVersions, and hangs up at the first other request of a client without a login.
        let may_want_login = std::mem::take(&mut self.is_only_greeted) && self.login.is_none();
        answer.map_err(|error| match error.kind() {
            kind @ (ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) if may_want_login => {
                let text = format!("the server closed the connection at the first request, as it does without a login. {}", self.advice());
                Obstacle::Login.error(kind, text)
            }
            _ => error,
        })
    }

    pub(super) fn call_at<R: Request>(&mut self, version: i16, request: &R) -> io::Result<R::Response> {
        self.correlation += 1;
        let frame = encode(R::KEY, version, self.correlation, request)?;
        let mut body = self.exchange(&frame)?;
        let header = kafka_protocol::messages::ResponseHeader::decode(&mut body, R::Response::header_version(version))
            .map_err(|e| bad(e.to_string()))?;
        if header.correlation_id != self.correlation {
            return Err(bad("a response to another request"));
        }
        R::Response::decode(&mut body, version).map_err(|e| bad(format!("response to API {}: {e}", R::KEY)))
    }

    /// Sends a whole request and returns the answer with its header.
    pub fn exchange(&mut self, request: &[u8]) -> io::Result<Bytes> {
        self.log_in_if_due()?;
        self.write(request)?;
        self.read_frame()
    }

    /// Whether a wait may continue: checks the flag and the time.
    fn go_on(&self, until: Instant) -> io::Result<()> {
        if interrupt::is_raised(&self.flag) {
            return Err(interrupt::as_io());
        }
        if Instant::now() > until { Err(ErrorKind::TimedOut.into()) } else { Ok(()) }
    }

    /// Whether received bytes wait in the socket. If there are none, it waits up to [`LOOK`] for them.
    pub(crate) fn has_unread_bytes(&self) -> bool {
        self.stream.socket().peek(&mut [0]).is_ok_and(|bytes| bytes > 0)
    }

    /// Sends whole requests and reads no answer.
    pub(crate) fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        let until = Instant::now() + self.patience;
        while !bytes.is_empty() || !self.stream.is_flushed() {
            match if bytes.is_empty() { self.stream.flush().map(|()| 0) } else { self.stream.write(bytes) } {
                Ok(0) if !bytes.is_empty() => return Err(ErrorKind::WriteZero.into()),
                Ok(n) => bytes = &bytes[n..],
                Err(e) if is_pause(&e) => self.go_on(until)?,
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }

    fn fill(&mut self, mut buffer: &mut [u8], until: Instant) -> io::Result<()> {
        while !buffer.is_empty() {
            match self.stream.read(buffer) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(n) => buffer = &mut buffer[n..],
                Err(e) if is_pause(&e) => self.go_on(until)?,
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }

    fn read_frame(&mut self) -> io::Result<Bytes> {
        let until = Instant::now() + self.patience;
        let mut prefix = [0; 4];
        self.fill(&mut prefix, until)?;
        let size = usize::try_from(i32::from_be_bytes(prefix)).ok().filter(|s| *s <= FRAME_BYTES_MAX);
        let size = size.ok_or_else(|| bad(format!("a response with an invalid size: is this a Kafka listener? {}", self.advice())))?;
        let mut body = Vec::new();
        // Grows with the received data, not with the announced size.
        while body.len() < size {
            let at = body.len();
            body.resize(size.min(at + at.max(ANSWER_BYTES_FIRST)), 0);
            self.fill(&mut body[at..], until)?;
        }
        Ok(Bytes::from(body))
    }

    /// Creates topics named `names`, all alike, and waits until every partition has a leader.
    pub fn create_topics(
        &mut self,
        names: &[String],
        partitions: u32,
        replication: i16,
        config: &BTreeMap<String, String>,
    ) -> io::Result<()> {
        self.create_placed(names, partitions, replication, config, &[])
    }

    /// The same with the replicas of each partition, or with none for the server's choice.
    pub(crate) fn create_placed(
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
        let text = |s: &str| StrBytes::from_string(s.to_string());
        let per_request = (PARTITIONS_PER_REQUEST / partitions.max(1)).max(1) as usize;
        for some in names.chunks(per_request) {
            let configs: Vec<_> =
                config.iter().map(|(k, v)| CreatableTopicConfig::default().with_name(text(k)).with_value(Some(text(v)))).collect();
            let topics = some.iter().map(|name| {
                CreatableTopic::default()
                    .with_name(TopicName(text(name)))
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
    pub fn delete_topics(&mut self, names: &[String]) -> io::Result<()> {
        for some in names.chunks(500) {
            self.waive_delete_delay(some)?;
            let names = some.iter().map(|n| TopicName(StrBytes::from_string(n.clone()))).collect();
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
    pub fn topology(&mut self, topics: &[String], partitions: u32, before: &Topology) -> io::Result<Option<Topology>> {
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
        let ask = |n: &String| MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_string(n.clone()))));
        let request = MetadataRequest::default().with_topics(Some(topics.iter().map(ask).collect())).with_allow_auto_topic_creation(false);
        let answer = self.call(ApiKey::Metadata, &request)?;
        // Every request has the same brokers.
        for broker in answer.brokers.iter().filter(|_| first == 0) {
            let (id, name) = (*broker.node_id, names::join(&broker.host, broker.port));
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

    /// The address of a group's coordinator.
    pub fn coordinator(&mut self, group: &str) -> io::Result<SocketAddr> {
        let request = FindCoordinatorRequest::default().with_key(StrBytes::from_string(group.to_string()));
        let answer = self.call(ApiKey::FindCoordinator, &request)?;
        check("finding the coordinator", answer.error_code)?;
        names::resolve(&names::join(&answer.host, answer.port), &self.flag)
    }

    /// Lets a new share group start at the first record.
    pub fn prepare_share_group(&mut self, group: &str, record_limit: bool) -> io::Result<()> {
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
    pub fn offsets(&mut self, topology: &Topology, node: u16, which: i64, out: &mut [i64]) -> io::Result<()> {
        let mut topics = Vec::new();
        for (i, name) in topology.topics.iter().enumerate() {
            let first = i as u32 * topology.partitions;
            let partitions: Vec<_> = (0..topology.partitions)
                .filter(|p| topology.leader(first + p) == Some(node))
                .map(|p| ListOffsetsPartition::default().with_partition_index(p as i32).with_current_leader_epoch(-1).with_timestamp(which))
                .collect();
            if !partitions.is_empty() {
                topics.push(
                    ListOffsetsTopic::default().with_name(TopicName(StrBytes::from_string(name.clone()))).with_partitions(partitions),
                );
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
    pub fn producer_id(&mut self) -> io::Result<(i64, i16)> {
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

/// Whether an error is only a short timeout.
fn is_pause(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted)
}
