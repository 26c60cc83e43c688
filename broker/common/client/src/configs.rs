//! Settings of topics, brokers, groups and other resources as rows, read with DescribeConfigs and changed with IncrementalAlterConfigs.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsResult};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    DescribeClusterRequest, DescribeConfigsRequest, DescribeConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, ListConfigResourcesRequest,
};
use kafka_protocol::protocol::Request;
use serde::{Deserialize, Serialize};

use super::many::{Results, only};
use super::{ClientError, Cluster, To, text};

/// The resource that settings belong to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resource {
    /// A topic.
    Topic(String),
    /// A broker's own settings.
    Broker(i32),
    /// The defaults of all brokers.
    Brokers,
    /// A consumer group.
    Group(String),
    /// A client metrics subscription (KIP-714).
    ClientMetrics(String),
    /// The log levels of a broker.
    BrokerLogger(i32),
}

impl Resource {
    /// Kind and name as written on the command line.
    pub fn kind_and_name(&self) -> (&'static str, String) {
        let kind = match self {
            Resource::Topic(_) => "topic",
            Resource::Broker(_) | Resource::Brokers => "broker",
            Resource::Group(_) => "group",
            Resource::ClientMetrics(_) => "client-metrics",
            Resource::BrokerLogger(_) => "broker-logger",
        };
        (kind, if *self == Resource::Brokers { "all".into() } else { self.name() })
    }

    /// Kafka's code of the resource type.
    pub fn kind(&self) -> i8 {
        match self {
            Resource::Topic(_) => 2,
            Resource::Broker(_) | Resource::Brokers => 4,
            Resource::BrokerLogger(_) => 8,
            Resource::ClientMetrics(_) => 16,
            Resource::Group(_) => 32,
        }
    }

    /// The name in requests; empty for all brokers.
    pub fn name(&self) -> String {
        match self {
            Resource::Topic(name) | Resource::Group(name) | Resource::ClientMetrics(name) => name.clone(),
            Resource::Broker(id) | Resource::BrokerLogger(id) => id.to_string(),
            Resource::Brokers => String::new(),
        }
    }

    /// Asks for all its settings.
    fn asked(&self) -> DescribeConfigsResource {
        DescribeConfigsResource::default()
            .with_resource_type(self.kind())
            .with_resource_name(text(&self.name()))
            .with_configuration_keys(None)
    }

    fn to(&self, cluster: &mut Cluster) -> Result<To, ClientError> {
        Ok(match self {
            // Any node of a Coreline cluster answers for one that is down.
            Resource::Broker(id) if cluster.retry(|cluster| is_fenced(cluster, *id))? => To::Any,
            Resource::Broker(id) | Resource::BrokerLogger(id) => To::Node(*id),
            Resource::Group(group) => To::Coordinator(group.clone()),
            _ => To::Any,
        })
    }
}

fn is_fenced(cluster: &mut Cluster, id: i32) -> Result<bool, ClientError> {
    if !cluster.supports::<DescribeClusterRequest>(&To::Any)? {
        return Ok(false);
    }
    let answer = cluster.call(&To::Any, |version| DescribeClusterRequest::default().with_include_fenced_brokers(version >= 2))?;
    Ok(answer.brokers.iter().any(|broker| *broker.broker_id == id && broker.is_fenced))
}

impl std::fmt::Display for Resource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Resource::Topic(name) => write!(f, "topic '{name}'"),
            Resource::Broker(id) => write!(f, "broker {id}"),
            Resource::Brokers => f.write_str("all brokers"),
            Resource::Group(name) => write!(f, "group '{name}'"),
            Resource::ClientMetrics(name) => write!(f, "client metrics '{name}'"),
            Resource::BrokerLogger(id) => write!(f, "the loggers of broker {id}"),
        }
    }
}

/// One setting.
#[derive(Clone, Debug, Serialize)]
pub struct ConfigRow {
    /// Its name.
    pub name: String,
    /// Null if it is unset or hidden.
    pub value: Option<String>,
    /// Where it is set: `default`, `topic`, `broker`, `brokers`, `file`, `group`, ...
    pub source: &'static str,
    /// Type of its value.
    #[serde(rename = "type")]
    pub kind: &'static str,
    /// True if it cannot be changed while the broker runs.
    pub read_only: bool,
    /// True if the value is hidden.
    pub sensitive: bool,
}

/// Names of Kafka's config sources.
fn source(code: i8) -> &'static str {
    match code {
        1 => "topic",
        2 => "broker",
        3 => "brokers",
        4 => "file",
        5 => "default",
        6 => "broker-logger",
        7 => "client-metrics",
        8 => "group",
        _ => "unknown",
    }
}

/// The name of a type of settings.
pub fn kind(code: i8) -> &'static str {
    match code {
        1 => "boolean",
        2 => "string",
        3 => "int",
        4 => "short",
        5 => "long",
        6 => "double",
        7 => "list",
        8 => "class",
        9 => "password",
        _ => "unknown",
    }
}

/// Reads the settings of a resource, sorted by name; `None` for `names` reads all.
pub fn describe(cluster: &mut Cluster, resource: &Resource, names: Option<&[String]>) -> Result<Vec<ConfigRow>, ClientError> {
    only(describe_each(cluster, std::slice::from_ref(resource), names))
}

/// The same for distinct topics, or for one resource of any kind.
pub fn describe_each(cluster: &mut Cluster, resources: &[Resource], names: Option<&[String]>) -> Results<Vec<ConfigRow>> {
    let keys = names.map(|names| Vec::from_iter(names.iter().map(|name| text(name))));
    let make = |some: Vec<&Resource>| {
        DescribeConfigsRequest::default().with_resources(some.iter().map(|one| one.asked().with_configuration_keys(keys.clone())).collect())
    };
    let parts =
        |answer: DescribeConfigsResponse| answer.results.into_iter().map(|result| (result.resource_name.to_string(), result)).collect();
    ask_each(cluster, resources, Resource::to, make, parts, |result, resource| {
        check_topic(result.error_code, resource)?;
        rows(&result, resource)
    })
}

/// One request about resources that have the same receiver and distinct names, with retries. `parts` splits a response by those names.
fn ask_each<R: Request, P, T>(
    cluster: &mut Cluster,
    resources: &[Resource],
    receiver: impl FnOnce(&Resource, &mut Cluster) -> Result<To, ClientError>,
    make: impl Fn(Vec<&Resource>) -> R,
    parts: impl Fn(R::Response) -> Vec<(String, P)>,
    read: impl Fn(P, &Resource) -> Result<T, ClientError>,
) -> Results<T> {
    let to = match resources.first().map_or(Ok(To::Any), |first| receiver(first, cluster)) {
        Ok(to) => to,
        Err(error) => return resources.iter().map(|_| Err(error.clone())).collect(),
    };
    let names = Vec::from_iter(resources.iter().map(Resource::name));
    let names = Vec::from_iter(names.iter().map(String::as_str));
    let by_name = BTreeMap::from_iter(names.iter().copied().zip(resources));
    let result = |(name, part): (String, P)| by_name.get(name.as_str()).copied().map(|resource| (name, read(part, resource)));
    let make = |_, names: &[&str]| make(names.iter().map(|name| by_name[name]).collect());
    cluster.ask_about(&to, &names, make, |answer| parts(answer).into_iter().filter_map(result).collect())
}

/// A missing topic is no reason to try again.
fn check_topic(code: i16, resource: &Resource) -> Result<(), ClientError> {
    match (code, resource) {
        (3, Resource::Topic(topic)) => Err(ClientError::NoTopic { topic: topic.clone() }),
        _ => Ok(()),
    }
}

/// Resources in one request.
const AT_ONCE: usize = 500;

/// The settings of many topics, by topic. Topics deleted meanwhile are left out.
pub fn of_topics(cluster: &mut Cluster, topics: &[String]) -> Result<BTreeMap<String, Vec<ConfigRow>>, ClientError> {
    of_all(cluster, Resource::Topic, topics)
}

/// The same for the resources of any kind that every broker knows.
pub fn of_all(
    cluster: &mut Cluster,
    kind: fn(String) -> Resource,
    names: &[String],
) -> Result<BTreeMap<String, Vec<ConfigRow>>, ClientError> {
    let mut found = BTreeMap::new();
    for some in names.chunks(AT_ONCE) {
        let make = |_| DescribeConfigsRequest::default().with_resources(some.iter().map(|name| kind(name.clone()).asked()).collect());
        found.extend(cluster.ask(&To::Any, make, |answer| {
            let mut all = Vec::new();
            for result in answer.results.iter().filter(|result| result.error_code != 3) {
                let name = result.resource_name.to_string();
                all.push((name.clone(), rows(result, &kind(name))?));
            }
            Ok(all)
        })?);
    }
    Ok(found)
}

fn rows(result: &DescribeConfigsResult, resource: &Resource) -> Result<Vec<ConfigRow>, ClientError> {
    ClientError::check(result.error_code, result.error_message.as_deref(), || format!("settings of {resource}"))?;
    let mut rows = Vec::from_iter(result.configs.iter().map(row));
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(rows)
}

/// The names of the resources of a kind that have settings.
pub fn names(cluster: &mut Cluster, kind: i8) -> Result<Vec<String>, ClientError> {
    let make = |version| {
        let request = ListConfigResourcesRequest::default();
        // Version 0 lists client metrics only.
        if version >= 1 { request.with_resource_types(vec![kind]) } else { request }
    };
    let mut names = cluster.ask(&To::Any, make, |answer| {
        ClientError::check(answer.error_code, None, || "list of resources with settings".into())?;
        let of_kind = answer.config_resources.iter().filter(|r| r.resource_type == kind);
        Ok(of_kind.map(|r| r.resource_name.to_string()).collect::<Vec<_>>())
    })?;
    names.sort();
    Ok(names)
}

fn row(config: &DescribeConfigsResourceResult) -> ConfigRow {
    ConfigRow {
        name: config.name.to_string(),
        value: config.value.as_ref().filter(|_| !config.is_sensitive).map(|v| v.to_string()),
        source: source(config.config_source),
        kind: kind(config.config_type),
        read_only: config.read_only,
        sensitive: config.is_sensitive,
    }
}

/// A change of one setting; `None` resets it to the default.
pub type Change = (String, Option<String>);

/// The changes of a resource in the form of a request.
pub fn changes(resource: &Resource, changes: &[Change]) -> AlterConfigsResource {
    let configs = changes.iter().map(|(name, value)| {
        AlterableConfig::default()
            .with_name(text(name))
            .with_config_operation(i8::from(value.is_none()))
            .with_value(value.as_deref().map(text))
    });
    AlterConfigsResource::default()
        .with_resource_type(resource.kind())
        .with_resource_name(text(&resource.name()))
        .with_configs(configs.collect())
}

/// The tagged field of IncrementalAlterConfigs that asks for the [`Effect`], and has it as JSON in the result of each resource.
pub const EFFECT_TAG: i32 = 17_260;
/// Most topics that an [`Effect`] names.
const LOSSES_MAX: usize = 20;

/// What a change of settings does beside storing them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Effect {
    /// The topics that lose most.
    pub losses: Vec<Loss>,
    /// The number of all topics that lose records soon, or may.
    pub topics: usize,
    /// The records that they are known to lose soon, at most.
    pub records: u64,
    /// Those of them that go with the change.
    pub at_once: Option<u64>,
    /// The further records of all topics that go later, but sooner than they would have.
    pub later: u64,
    /// Their partitions whose records could not be counted.
    pub unknown_partitions: u64,
    /// All losses are [only sooner](Loss::is_only_sooner).
    pub is_only_sooner: bool,
    /// The names in the change that are no settings.
    pub unknown_names: Vec<String>,
}

/// The records of one topic that a change of settings deletes. All counts are upper bounds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Loss {
    /// `None` if the user may not describe it.
    pub topic: Option<String>,
    /// Those that go at once, expire or are compacted, in the partitions whose leader has answered.
    pub records: u64,
    /// Those of them that expire within `within_ms`.
    pub expiring: u64,
    /// How far the count looks ahead.
    pub within_ms: i64,
    /// Those of them that compaction may take.
    pub compacted: u64,
    /// Further ones that go after that time, but sooner than they would have.
    pub later: u64,
    /// The other partitions.
    pub unknown_partitions: u32,
    /// The settings that delete them.
    pub cause: String,
    /// No limit becomes tighter: the topic had given these records up before.
    pub is_only_sooner: bool,
    /// The topic is deleted, and can no longer be brought back.
    pub is_purged: bool,
}

impl Effect {
    /// Adds the losses up, and keeps the largest.
    pub fn new(mut losses: Vec<Loss>, unknown_names: Vec<String>) -> Effect {
        let sum = |part: fn(&Loss) -> u64| losses.iter().map(part).fold(0, u64::saturating_add);
        let (records, at_once, later) = (sum(|loss| loss.records), Some(sum(Loss::at_once)), sum(|loss| loss.later));
        let unknown_partitions = sum(|loss| loss.unknown_partitions.into());
        losses.retain(Loss::is_near);
        let (topics, is_only_sooner) = (losses.len(), losses.iter().all(|loss| loss.is_only_sooner));
        losses.sort_by(|a, b| (b.records, &a.topic).cmp(&(a.records, &b.topic)));
        losses.truncate(LOSSES_MAX);
        Effect { losses, topics, records, at_once, later, unknown_partitions, is_only_sooner, unknown_names }
    }
}

impl Loss {
    /// Whether anything goes soon, or may.
    pub fn is_near(&self) -> bool {
        self.records > 0 || self.unknown_partitions > 0 || self.is_purged
    }

    fn at_once(&self) -> u64 {
        self.records.saturating_sub(self.expiring).saturating_sub(self.compacted)
    }
}

/// Follows "the change".
impl std::fmt::Display for Loss {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Loss { unknown_partitions: unknown, cause, .. } = self;
        let topic = self.topic.as_ref().map_or_else(|| "a topic that you may not describe".to_owned(), |name| format!("topic '{name}'"));
        let times = [
            (self.at_once(), "at once".to_owned()),
            (self.expiring, format!("as they expire in the next {} minutes", self.within_ms.unsigned_abs().div_ceil(60_000))),
            (self.compacted, "when compaction reaches them".to_owned()),
        ];
        let mut parts = times.iter().filter(|(count, _)| *count > 0);
        match parts.next() {
            _ if self.is_purged => write!(f, "purges what is kept of {topic} since its deletion")?,
            None if *unknown > 0 => write!(f, "may delete records of {topic}")?,
            None => write!(f, "lets records of {topic} go that it would have kept")?,
            Some((count, when)) => {
                write!(f, "deletes up to {} of {topic} {when}", coreline_text::figures::count(*count as usize, "record"))?
            }
        }
        parts.try_for_each(|(count, when)| write!(f, ", and up to {count} more {when}"))?;
        write!(f, ", by {cause}")?;
        if *unknown > 0 { write!(f, "; no leader can tell how many go in {unknown} of its partitions") } else { Ok(()) }
    }
}

/// Changes settings of a resource; `dry_run` only validates the change.
pub fn alter(cluster: &mut Cluster, resource: &Resource, changes: &[Change], dry_run: bool) -> Result<(), ClientError> {
    only(alter_each(cluster, std::slice::from_ref(resource), changes, dry_run))
}

/// The same for distinct topics, or for one resource of any kind.
pub fn alter_each(cluster: &mut Cluster, resources: &[Resource], changes: &[Change], dry_run: bool) -> Results<()> {
    send(cluster, resources, changes, &IncrementalAlterConfigsRequest::default().with_validate_only(dry_run), |_, _| Ok(()))
}

/// Validates a change of such resources, and asks what it would do. `None` from a broker that cannot tell, such as Kafka.
pub fn preview(cluster: &mut Cluster, resources: &[Resource], changes: &[Change]) -> Results<Option<Effect>> {
    let request = IncrementalAlterConfigsRequest::default().with_validate_only(true).with_unknown_tagged_field(EFFECT_TAG, Bytes::new());
    send(cluster, resources, changes, &request, |json, resource| {
        let effect = json.map(|json| serde_json::from_slice(json)).transpose();
        effect.map_err(|error| ClientError::Protocol { at: format!("settings of {resource}"), why: error.to_string() })
    })
}

/// `read` gets the field [`EFFECT_TAG`] of each result.
fn send<T>(
    cluster: &mut Cluster,
    resources: &[Resource],
    changes: &[Change],
    request: &IncrementalAlterConfigsRequest,
    read: impl Fn(Option<&Bytes>, &Resource) -> Result<T, ClientError>,
) -> Results<T> {
    let receiver = |resource: &Resource, cluster: &mut Cluster| match resource {
        Resource::Broker(_) | Resource::BrokerLogger(_) => resource.to(cluster),
        _ => Ok(To::Controller),
    };
    let make = |some: Vec<&Resource>| request.clone().with_resources(some.iter().map(|one| self::changes(one, changes)).collect());
    let parts =
        |answer: IncrementalAlterConfigsResponse| answer.responses.into_iter().map(|one| (one.resource_name.to_string(), one)).collect();
    ask_each(cluster, resources, receiver, make, parts, |result, resource| {
        check_topic(result.error_code, resource)?;
        ClientError::check(result.error_code, result.error_message.as_deref(), || format!("cannot change settings of {resource}"))?;
        read(result.unknown_tagged_fields.get(&EFFECT_TAG), resource)
    })
}
