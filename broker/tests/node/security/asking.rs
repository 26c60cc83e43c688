//! A client that sends single requests from a loopback address of its choice, and what an administrator prepares with it.
//!
//! Rules can name addresses, so each address of 127.0.0.0/8 is a client with rights of its own, and none has to log in.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};

use bytes::Bytes;
use coreline_testkit::{self as testkit, Broker};
use coreline_wire::acl::{Acl, Operation, PatternType, Permission, ResourceType, admin_acls};
use coreline_wire::record::BatchBuilder;
use coreline_wire::{api, header};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Request, StrBytes};
use socket2::{Domain, Socket, Type};
use uuid::Uuid;

use crate::CORELINE;

pub(crate) const ANONYMOUS: &str = "User:ANONYMOUS";

/// A message with some fields set.
macro_rules! with {
    ($type:ty { $($field:ident: $value:expr),* $(,)? }) => {{
        let mut message = <$type>::default();
        $(message.$field = $value;)*
        message
    }};
}
pub(crate) use with;

/// Text as a message wants it.
pub(crate) fn s<T: From<StrBytes>>(text: &str) -> T {
    StrBytes::from_string(text.to_owned()).into()
}

pub(crate) struct Client {
    stream: TcpStream,
    pub(crate) client_id: &'static str,
}

impl Client {
    pub(crate) fn new(to: SocketAddr, from: Ipv4Addr) -> Client {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from((from, 0)).into()).unwrap();
        socket.connect(&to.into()).unwrap();
        socket.set_read_timeout(Some(testkit::PATIENCE)).unwrap();
        socket.set_tcp_nodelay(true).unwrap();
        Client { stream: socket.into(), client_id: "test" }
    }

    /// The client at 127.0.0.1, which may do everything.
    pub(crate) fn admin(to: SocketAddr) -> Client {
        Client::new(to, Ipv4Addr::LOCALHOST)
    }

    pub(crate) fn send_body(&mut self, key: i16, version: i16, body: &[u8]) {
        let mut frame = vec![0; 4];
        header::encode_request(&mut frame, api::ApiKey::from_code(key).unwrap(), version, 1, Some(self.client_id));
        frame.extend(body);
        let size = (frame.len() - 4) as i32;
        frame[..4].copy_from_slice(&size.to_be_bytes());
        self.stream.write_all(&frame).unwrap();
    }

    pub(crate) fn receive_body(&mut self, key: i16, version: i16) -> Bytes {
        let frame = testkit::read_frame(&mut self.stream).unwrap_or_else(|| panic!("API {key} v{version}: the connection was closed"));
        header::decode_response(&frame.into(), api::ApiKey::from_code(key).unwrap(), version).unwrap().1
    }

    pub(crate) fn send<R: Request>(&mut self, version: i16, request: &R) {
        let mut body = Vec::new();
        request.encode(&mut body, api::known_version(R::KEY, version)).unwrap_or_else(|error| panic!("API {} v{version}: {error}", R::KEY));
        self.send_body(R::KEY, version, &body);
    }

    pub(crate) fn receive<R: Request>(&mut self, version: i16) -> R::Response {
        R::Response::decode(&mut self.receive_body(R::KEY, version), api::known_version(R::KEY, version)).unwrap()
    }

    pub(crate) fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.send(version, request);
        self.receive::<R>(version)
    }

    pub(crate) fn add_acls(&mut self, acls: &[Acl]) {
        let answer = self.call(3, &create_acls(acls));
        assert!(answer.results.iter().all(|result| result.error_code == 0), "{answer:?}");
    }

    /// The id of a topic, if it exists and has leaders.
    pub(crate) fn topic_id(&mut self, name: &str) -> Option<Uuid> {
        let topics = vec![with!(metadata_request::MetadataRequestTopic { name: Some(s(name)) })];
        let found = self.call(12, &with!(MetadataRequest { topics: Some(topics), allow_auto_topic_creation: false })).topics.remove(0);
        (found.error_code == 0 && found.partitions.iter().all(|partition| partition.error_code == 0)).then_some(found.topic_id)
    }

    /// Makes sure that a topic exists, with one partition.
    pub(crate) fn topic(&mut self, name: &str) -> Uuid {
        until(name, || {
            self.topic_id(name).or_else(|| {
                self.call(7, &create_topics(name, false));
                self.topic_id(name)
            })
        })
    }

    /// The error code of appending one record.
    pub(crate) fn produce(&mut self, topic: &str) -> i16 {
        self.call(9, &produce(topic, Uuid::nil(), BatchBuilder::new())).responses[0].partition_responses[0].error_code
    }
}

/// Repeats a question until it has an answer.
pub(crate) fn until<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    testkit::waiting::wait_for(what, || ask().ok_or("no answer"))
}

/// A rule for the anonymous client at an address. A name that ends with `*` after other characters is a prefix.
pub(crate) fn rule(host: Ipv4Addr, permission: Permission, operation: Operation, resource: ResourceType, name: &str) -> Acl {
    let prefix = name.strip_suffix('*').filter(|prefix| !prefix.is_empty());
    let pattern = if prefix.is_some() { PatternType::Prefixed } else { PatternType::Literal };
    Acl { host: host.to_string(), permission, pattern, ..Acl::allow(ANONYMOUS, operation, resource, prefix.unwrap_or(name)) }
}

/// Rules that allow everything to the anonymous client at an address.
pub(crate) fn everything(host: Ipv4Addr) -> Vec<Acl> {
    admin_acls("ANONYMOUS", false).into_iter().map(|acl| Acl { host: host.to_string(), ..acl }).collect()
}

/// Runs a command against a broker: exit code, and standard output followed by standard error.
pub(crate) fn coreline(to: SocketAddr, line: &str) -> (i32, String) {
    let mut command = testkit::command(CORELINE);
    let output = command.args(line.split(' ')).args(["-b", &to.to_string()]).stdout(std::process::Stdio::piped()).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// The output of a command that must succeed.
pub(crate) fn ok(to: SocketAddr, line: &str) -> String {
    let (code, text) = coreline(to, line);
    assert_eq!(code, 0, "{line}: {text}");
    text
}

/// Switches authorization on, with the client at 127.0.0.1 as the administrator.
pub(crate) fn protect(to: SocketAddr) -> Client {
    for line in ["acl mode report", "acl add ANONYMOUS --admin --host 127.0.0.1", "acl mode on"] {
        ok(to, line);
    }
    Client::admin(to)
}

/// A broker with one listener and authorization on, and its administrator.
pub(crate) fn protected(data_dir: &std::path::Path, settings: &[&str]) -> (Broker, Client) {
    let broker = super::server::start(data_dir, &[], &[&["offsets.topic.num.partitions=2"], settings].concat());
    let admin = protect(broker.addr);
    (broker, admin)
}

pub(crate) fn create_acls(acls: &[Acl]) -> CreateAclsRequest {
    let creation = |acl: &Acl| {
        with!(create_acls_request::AclCreation {
            resource_type: acl.resource.code(),
            resource_pattern_type: acl.pattern.code(),
            resource_name: s(&acl.name),
            principal: s(&acl.principal),
            host: s(&acl.host),
            operation: acl.operation.code(),
            permission_type: acl.permission.code(),
        })
    };
    with!(CreateAclsRequest { creations: acls.iter().map(creation).collect() })
}

pub(crate) fn create_topics(name: &str, validate_only: bool) -> CreateTopicsRequest {
    let topics = vec![with!(create_topics_request::CreatableTopic { name: s(name), num_partitions: 1, replication_factor: 1 })];
    with!(CreateTopicsRequest { topics: topics, timeout_ms: 30_000, validate_only: validate_only })
}

/// One record for partition 0.
pub(crate) fn produce(topic: &str, id: Uuid, mut batch: BatchBuilder) -> ProduceRequest {
    batch.push(coreline_dataplane::time::now_ms(), Some(b"key"), Some(b"value"), &[]);
    let partitions = vec![with!(produce_request::PartitionProduceData { records: Some(batch.build().unwrap()) })];
    let topics = vec![with!(produce_request::TopicProduceData { name: s(topic), topic_id: id, partition_data: partitions })];
    with!(ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: topics })
}

/// Partition 0 from its start, without waiting.
pub(crate) fn fetch(topic: &str, id: Uuid) -> FetchRequest {
    let partitions = vec![with!(fetch_request::FetchPartition { partition_max_bytes: 1000 })];
    with!(FetchRequest { topics: vec![with!(fetch_request::FetchTopic { topic: s(topic), topic_id: id, partitions: partitions })] })
}

/// A commit of offset 1 for partition 0, from outside the group.
pub(crate) fn commit(group: &str, topic: &str) -> OffsetCommitRequest {
    let partitions = vec![with!(offset_commit_request::OffsetCommitRequestPartition { committed_offset: 1 })];
    let topics = vec![with!(offset_commit_request::OffsetCommitRequestTopic { name: s(topic), partitions: partitions })];
    with!(OffsetCommitRequest { group_id: s(group), topics: topics })
}

/// The first heartbeat of a member, still without its subscription.
pub(crate) fn join(group: &str) -> ConsumerGroupHeartbeatRequest {
    with!(ConsumerGroupHeartbeatRequest {
        group_id: s(group),
        member_id: s("member"),
        rebalance_timeout_ms: 60_000,
        topic_partitions: Some(Vec::new()),
    })
}
