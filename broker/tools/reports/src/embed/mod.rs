//! `Client`: the data that commands print, for the web console, and the [`Command`]s that change something.

pub(crate) mod activity;
mod command;
mod key_home;

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use coreline_auth::scram::Hash;
use coreline_wire::ErrorCode;
use coreline_wire::acl::Acl;
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeLogDirsRequest};

pub use self::command::{Command, Commands, Ran};
pub use self::key_home::KeyHome;
pub use crate::client::Partition;
pub use crate::client::groups::{Described, DescribedMember, Listed};
pub use crate::client::host::{OwnNode, Room};
pub use crate::client::metadata::{Topic, TopicPartition};
pub use crate::client::partial::{LeftOut, Partial};
pub use crate::client::peek::{Peek, Peeked};
pub use crate::client::records::Fetched;
pub use crate::client::schemas::{SchemaError, Schemas};
pub use crate::client::transactions::Transaction;
pub use crate::cluster::nodes::NodeRow;
pub use crate::group::lag::{GroupDetail, LagRow};
pub use crate::moment::{show_bytes, show_time};
pub use crate::quota::QuotaRow;
pub use crate::range::{Bounds, Point, parse_point};
pub use crate::record_json::{write as write_json, write_headers};
pub use crate::tier::status::{TierNode, TierPartition, TierStatus, TierTopic};
pub use crate::user::UserRow;

use crate::activity::{Activity, Subject};
use crate::client::configs::{self as rows, ConfigRow, Resource};
use crate::client::host::Host;
use crate::client::metadata::Topics;
use crate::client::offsets::{LATEST, by_topic};
use crate::client::produce::NewRecord;
use crate::client::sasl::Sasl;
use crate::client::{ClientError, Cluster, Security, Settings, Stop, To, topic_name};
use crate::decode::Catalog;
use crate::failure::Failure;
use crate::health::{ASK_CALLER, Caller, Health, State, TAG};
use crate::rights::{self, Rules};
use crate::{cluster, group, latency, quota, range, user};

/// Longest time for reading something; a page does without what takes longer.
const READ_WITHIN: Duration = Duration::from_secs(4);
/// Longest time for one operation of a command.
const CHANGE_WITHIN: Duration = Duration::from_secs(20);
/// Groups whose offsets are in memory at once.
const GROUPS_AT_ONCE: usize = 500;

/// The way to the nodes.
#[derive(Clone, Debug)]
pub struct Route {
    /// The node that is asked first.
    pub node: OwnNode,
    /// For the other nodes, if the listener has TLS.
    pub tls: Option<Arc<rustls::ClientConfig>>,
}

/// Who a client is; the default is nobody. `Debug` shows no secret.
#[derive(Clone, Debug, Default)]
pub struct Login(Option<Sasl>);

impl Login {
    /// The logins to try with a password, as a user may have it for one mechanism only. PLAIN is used only where there is no SCRAM.
    pub fn by_password(user: &str, password: &str, offers: &dyn Fn(&str) -> bool) -> Vec<Login> {
        let hashes = [Hash::Sha256, Hash::Sha512].into_iter().filter(|hash| offers(hash.mechanism()));
        let mut all: Vec<Sasl> =
            hashes.map(|hash| Sasl::Scram { hash, user: user.into(), password: password.into(), by_token: false }).collect();
        if all.is_empty() && offers("PLAIN") {
            all.push(Sasl::Plain { user: user.into(), password: password.into() });
        }
        all.into_iter().map(Some).map(Login).collect()
    }

    /// The login with an OAuth token.
    pub fn by_token(token: &str) -> Login {
        Login(Some(Sasl::Bearer { token: token.into() }))
    }
}

/// Why there is no client.
#[derive(Debug)]
pub enum NoClient {
    /// The broker refuses the login.
    Refused,
    /// The broker does not answer, for this reason.
    Unreachable(String),
}

/// The key, value and headers of a fetched record.
#[derive(Debug)]
pub struct Copied(NewRecord);

impl From<&Fetched<'_>> for Copied {
    fn from(record: &Fetched<'_>) -> Copied {
        Copied(NewRecord {
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
            headers: record.headers.iter().map(|(name, value)| (name.to_string(), value.map(<[u8]>::to_vec))).collect(),
            timestamp: record.timestamp,
        })
    }
}

/// The connections of one user.
pub type Client = ClientWith<()>;

/// The same, which also runs commands by itself if `C` is the command line.
#[derive(Debug)]
pub struct ClientWith<C>(Cluster, PhantomData<C>);

impl<C: Commands> ClientWith<C> {
    /// Runs [`Self::command`].
    pub fn run(self, words: &[String], input: Vec<u8>) -> Ran {
        C::run(self.command(words, input))
    }

    /// Runs [`Self::produce_command`].
    pub fn produce(self, words: &[String], record: Copied) -> Ran {
        C::run(self.produce_command(words, record))
    }
}

impl<C> ClientWith<C> {
    /// Connects and logs in.
    pub fn connect(route: Route, login: &Login, room: Arc<dyn Room>) -> Result<Self, NoClient> {
        Self::connect_as("coreline-console", route, login, room)
    }

    /// The same with another client id.
    pub fn connect_as(client_id: &str, route: Route, login: &Login, room: Arc<dyn Room>) -> Result<Self, NoClient> {
        let settings = Settings {
            brokers: vec![route.node.advertised.clone()],
            client_id: client_id.into(),
            timeout: READ_WITHIN,
            answer: READ_WITHIN,
            stop: Stop::default(),
            security: Security { tls: route.tls, sasl: login.0.clone(), local: None },
            host: Some(Host { node: route.node, room }),
            notify: crate::notes::notify,
        };
        Cluster::connect(settings).map(|cluster| ClientWith(cluster, PhantomData)).map_err(|error| match error {
            ClientError::Login { .. } => NoClient::Refused,
            error => NoClient::Unreachable(error.to_string()),
        })
    }

    /// `coreline WORDS` with this standard input, as this user.
    pub fn command(mut self, words: &[String], input: Vec<u8>) -> Command<'_> {
        self.0.set_timeout(CHANGE_WITHIN);
        Command { cluster: self.0, words, input, record: None }
    }

    /// `coreline produce ...` with this record as its input. As JSON, it would take up to six times its size, and several copies.
    pub fn produce_command(self, words: &[String], record: Copied) -> Command<'_> {
        Command { record: Some(record.0), ..self.command(words, Vec::new()) }
    }

    /// Its connections, for a caller that needs Kafka's error codes.
    pub fn cluster(&mut self) -> &mut Cluster {
        &mut self.0
    }

    /// Frees what it knows about partitions and groups.
    pub fn rest(&mut self) {
        self.0.forget_routes();
    }

    /// Who the broker takes this client for. Fails at once if the broker has closed the connection.
    pub fn caller(&mut self) -> Result<Caller, Failure> {
        let answer = self.0.call(&To::Any, |_| DescribeClusterRequest::default().with_unknown_tagged_field(TAG, ASK_CALLER.into()))?;
        let caller = answer.unknown_tagged_fields.get(&TAG).and_then(|json| serde_json::from_slice(json).ok());
        caller.ok_or_else(|| Failure::Failed("the node that answers runs a release without a console".into()))
    }

    /// As `cluster health`.
    pub fn health(&mut self) -> Result<Health, Failure> {
        Ok(cluster::health::look(&mut self.0)?)
    }

    /// As `cluster nodes`, with the partitions and their moves.
    pub fn nodes(&mut self) -> Result<(Vec<NodeRow>, State), Failure> {
        let state = cluster::state::read(&mut self.0)?;
        Ok((cluster::nodes::node_rows(&mut self.0, &state), state))
    }

    /// As `cluster balance --status`.
    pub fn balance(&mut self) -> Result<coreline_balancer::Status, Failure> {
        cluster::balance::fetch(&mut self.0)
    }

    /// As `tier status`.
    pub fn tiers(&mut self) -> Result<TierStatus, Failure> {
        Ok(TierStatus::of(&crate::tier::reports::Reports::gather(&mut self.0)?))
    }

    /// The samples of `cluster latency`.
    pub fn latency(&mut self, window: latency::Window) -> Result<latency::Samples, Failure> {
        self.latency_of(window, &latency::Scope::default())
    }

    /// The same with `--topic` or `--client`.
    pub fn latency_of(&mut self, window: latency::Window, scope: &latency::Scope) -> Result<latency::Samples, Failure> {
        latency::fetch(&mut self.0, window, scope)
    }

    /// Rates, and the history of rates or lags, from all nodes.
    pub fn activity(&mut self, subject: &Subject) -> Result<Activity, Failure> {
        Ok(activity::fetch(&mut self.0, subject)?)
    }

    /// As `config get broker`.
    pub fn node_settings(&mut self, node: i32) -> Result<Vec<ConfigRow>, Failure> {
        Ok(rows::describe(&mut self.0, &Resource::Broker(node), None)?)
    }

    /// The cluster's schema registry.
    pub fn registry(&mut self) -> Schemas<'_> {
        self.0.schemas()
    }

    /// Where a decoder gets its schemas: from `other`, or else from the cluster as this user.
    pub fn catalog(&self, other: Option<Arc<coreline_http::Registry>>) -> Catalog {
        Catalog::new(&self.0, other)
    }

    /// Where the records of a key are likely to be. It reads some of the topic's oldest and newest records.
    pub fn key_home(&mut self, topic: &Topic, key: &str) -> KeyHome {
        let count = topic.partitions.len() as u32;
        key_home::decide(key, count, &self.0.sample_keys(&topic.name, count))
    }

    /// The open transactions, oldest first.
    pub fn open_transactions(&mut self) -> Result<Vec<Transaction>, Failure> {
        let all = self.reachable_transactions()?;
        all.left_out.first().map_or(Ok(all.found), |node| Err(Failure::Failed(node.to_string())))
    }

    /// The same of the nodes that answer.
    pub fn reachable_transactions(&mut self) -> Result<Partial<Transaction>, Failure> {
        let mut all = self.0.reachable_transactions(|_| true)?;
        all.found.retain(|one| one.started_ms.is_some());
        all.found.sort_by_key(|one| one.started_ms);
        Ok(all)
    }

    /// All topics, by name.
    pub fn topics(&mut self) -> Result<Vec<Topic>, Failure> {
        Ok(self.0.metadata(Topics::All)?.topics)
    }

    /// As `topic list --deleted`; the oldest first.
    pub fn deleted_topics(&mut self) -> Result<Vec<coreline_wire::message::deleted_topics::KeptTopic>, Failure> {
        let list = coreline_wire::message::deleted_topics::Request::List;
        Ok(if self.0.can_undelete()? { self.0.deleted_topics(&list)? } else { Vec::new() })
    }

    /// One topic, also if partitions have no leader. It is never created.
    pub fn topic(&mut self, name: &str) -> Result<Option<Topic>, Failure> {
        let found = self.0.metadata(Topics::Named(&[name.to_owned()]))?.topics.pop();
        let Some(topic) = found.filter(|topic| topic.error != ErrorCode::UnknownTopicOrPartition) else { return Ok(None) };
        ClientError::check(topic.error.code(), None, || format!("topic '{name}'"))?;
        Ok(Some(topic))
    }

    /// All settings of a topic.
    pub fn settings(&mut self, topic: &str) -> Result<Vec<ConfigRow>, Failure> {
        Ok(rows::describe(&mut self.0, &Resource::Topic(topic.to_owned()), None)?)
    }

    /// The bytes that sorted partitions have on their leaders.
    pub fn sizes(&mut self, partitions: &[Partition]) -> Result<BTreeMap<Partition, i64>, Failure> {
        let mut sizes = BTreeMap::new();
        for (node, led) in self.0.by_leader(partitions)? {
            let topics =
                by_topic(&led, |p| p.1, |name, all| DescribableLogDirTopic::default().with_topic(topic_name(name)).with_partitions(all));
            let answer = match self.0.call(&To::Node(node), |_| DescribeLogDirsRequest::default().with_topics(Some(topics))) {
                Err(error) if error.is_retriable() => continue,
                answer => answer?,
            };
            ClientError::check(answer.error_code, None, || format!("log directories of broker {node}"))?;
            for topic in answer.results.iter().flat_map(|directory| &directory.topics) {
                sizes.extend(topic.partitions.iter().map(|p| ((topic.name.to_string(), p.partition_index), p.partition_size)));
            }
        }
        Ok(sizes)
    }

    /// The end offsets of sorted partitions.
    pub fn ends(&mut self, partitions: &[Partition]) -> Result<BTreeMap<Partition, i64>, Failure> {
        Ok(self.0.offsets_at(partitions, LATEST, false)?.into_iter().map(|(partition, at)| (partition, at.offset)).collect())
    }

    /// First offset and end of sorted partitions.
    pub fn bounds(&mut self, partitions: &[Partition], committed: bool) -> Result<BTreeMap<Partition, Bounds>, Failure> {
        Ok(range::bounds(&mut self.0, partitions, committed)?)
    }

    /// The same without the partitions whose leader does not answer.
    pub fn reachable_bounds(&mut self, partitions: &[Partition]) -> Result<(BTreeMap<Partition, Bounds>, Vec<LeftOut>), Failure> {
        Ok(range::reachable_bounds(&mut self.0, partitions, false)?)
    }

    /// The offset of a position in each partition.
    pub fn resolve(&mut self, point: Point, bounds: &BTreeMap<Partition, Bounds>) -> Result<BTreeMap<Partition, i64>, Failure> {
        Ok(range::resolve(&mut self.0, point, bounds, false)?)
    }

    /// Fetches once, and passes records to `each` while it returns true.
    pub fn peek(&mut self, partition: &Partition, peek: &Peek, each: &mut dyn FnMut(&Fetched<'_>) -> bool) -> Result<Peeked, Failure> {
        Ok(self.0.peek(partition, peek, each)?)
    }

    /// As `group list`.
    pub fn groups(&mut self) -> Result<Vec<Listed>, Failure> {
        Ok(self.0.list_groups()?)
    }

    /// The same of the nodes that answer.
    pub fn reachable_groups(&mut self) -> Result<Partial<Listed>, Failure> {
        Ok(self.0.reachable_groups()?)
    }

    /// As `group members`.
    pub fn group(&mut self, name: &str) -> Result<Option<Described>, Failure> {
        Ok(self.0.describe_group(name)?)
    }

    /// As `group describe`.
    pub fn lag(&mut self, groups: &[Listed]) -> Result<Vec<GroupDetail>, Failure> {
        group::lag::details(&mut self.0, groups)
    }

    /// The groups with an offset or a member in a topic. No request asks this, so all groups are looked at.
    pub fn readers(&mut self, topic: &str) -> Result<Vec<Listed>, Failure> {
        let groups = self.groups()?;
        self.readers_among(&groups, topic)
    }

    /// The same of some groups, which are sorted.
    pub fn readers_among(&mut self, groups: &[Listed], topic: &str) -> Result<Vec<Listed>, Failure> {
        let mut readers = Vec::new();
        for some in groups.chunks(GROUPS_AT_ONCE) {
            for (group, committed) in self.0.survey(some)? {
                let shared = if group.is_share() { self.0.share_standings(&group.group)? } else { Default::default() };
                if committed
                    .keys()
                    .chain(shared.keys())
                    .chain(group.members.iter().flat_map(|member| &member.partitions))
                    .any(|p| p.0 == topic)
                {
                    readers.extend(some.binary_search_by(|listed| listed.group.cmp(&group.group)).map(|at| some[at].clone()));
                }
            }
        }
        Ok(readers)
    }

    /// As `user list`.
    pub fn users(&mut self) -> Result<Vec<UserRow>, Failure> {
        Ok(user::describe(&mut self.0, None)?)
    }

    /// As `acl list`.
    pub fn acls(&mut self) -> Result<Vec<Acl>, Failure> {
        let mut all: Vec<Acl> = rights::describe(&mut self.0)?.iter().cloned().collect();
        all.sort_by(|a, b| a.principal.cmp(&b.principal));
        Ok(all)
    }

    /// As `acl mode`.
    pub fn acl_mode(&mut self) -> Result<String, Failure> {
        Ok(Rules::settings(&mut self.0)?.mode)
    }

    /// As `quota list`.
    pub fn quotas(&mut self) -> Result<Vec<QuotaRow>, Failure> {
        Ok(quota::describe(&mut self.0, &[])?)
    }
}
