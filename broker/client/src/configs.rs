//! Settings of topics, brokers, groups and other resources as rows, read with DescribeConfigs and changed with IncrementalAlterConfigs.

use std::collections::BTreeMap;

use coreline_text::order::Order;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    DescribeClusterRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest, ListConfigResourcesRequest,
};
use serde::Serialize;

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
    let make = |_| {
        let ask = DescribeConfigsResource::default()
            .with_resource_type(resource.kind())
            .with_resource_name(text(&resource.name()))
            .with_configuration_keys(names.map(|names| names.iter().map(|n| text(n)).collect()));
        DescribeConfigsRequest::default().with_resources(vec![ask])
    };
    let to = resource.to(cluster)?;
    let mut rows = cluster.ask(&to, make, |answer| {
        let Some(result) = answer.results.into_iter().next() else { return Ok(Vec::new()) };
        let missing = matches!((result.error_code, resource), (3, Resource::Topic(_)));
        if let (true, Resource::Topic(topic)) = (missing, resource) {
            return Err(ClientError::NoTopic { topic: topic.clone() });
        }
        ClientError::check(result.error_code, result.error_message.as_deref(), || format!("settings of {resource}"))?;
        Ok(result.configs.iter().map(row).collect::<Vec<_>>())
    })?;
    rows.order_by(|a, b| a.name.cmp(&b.name));
    Ok(rows)
}

/// Topics in one request.
const TOPICS_AT_ONCE: usize = 500;

/// The settings of many topics, by topic. Topics deleted meanwhile are left out.
pub fn of_topics(cluster: &mut Cluster, topics: &[String]) -> Result<BTreeMap<String, Vec<ConfigRow>>, ClientError> {
    let mut found = BTreeMap::new();
    for some in topics.chunks(TOPICS_AT_ONCE) {
        let make = |_| {
            let ask = |topic: &String| {
                DescribeConfigsResource::default().with_resource_type(2).with_resource_name(text(topic)).with_configuration_keys(None)
            };
            DescribeConfigsRequest::default().with_resources(some.iter().map(ask).collect())
        };
        found.extend(cluster.ask(&To::Any, make, |answer| {
            let mut all = Vec::new();
            for result in answer.results.into_iter().filter(|r| r.error_code != 3) {
                let name = result.resource_name.to_string();
                ClientError::check(result.error_code, result.error_message.as_deref(), || format!("settings of topic '{name}'"))?;
                let mut rows: Vec<ConfigRow> = result.configs.iter().map(row).collect();
                rows.order_by(|a, b| a.name.cmp(&b.name));
                all.push((name, rows));
            }
            Ok(all)
        })?);
    }
    Ok(found)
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
    names.order();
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

/// Changes settings of a resource; `dry_run` only validates the change.
pub fn alter(cluster: &mut Cluster, resource: &Resource, changes: &[Change], dry_run: bool) -> Result<(), ClientError> {
    // Brokers accept the removal of settings that do not exist, so a mistyped name would appear to work.
    if matches!(resource, Resource::Topic(_) | Resource::Broker(_)) && changes.iter().any(|(_, value)| value.is_none()) {
        let known = describe(cluster, resource, None)?;
        if let Some((name, _)) = changes.iter().find(|(name, value)| value.is_none() && !known.iter().any(|row| row.name == *name)) {
            let why = format!("there is no setting '{name}'");
            return Err(ClientError::kafka(40, Some(&why), format!("cannot change settings of {resource}")));
        }
    }
    let make =
        |_| IncrementalAlterConfigsRequest::default().with_resources(vec![self::changes(resource, changes)]).with_validate_only(dry_run);
    let to = match resource {
        Resource::Broker(_) | Resource::BrokerLogger(_) => resource.to(cluster)?,
        _ => To::Controller,
    };
    cluster.ask(&to, make, |answer| {
        let Some(result) = answer.responses.into_iter().next() else { return Ok(()) };
        if let (3, Resource::Topic(topic)) = (result.error_code, resource) {
            return Err(ClientError::NoTopic { topic: topic.clone() });
        }
        ClientError::check(result.error_code, result.error_message.as_deref(), || format!("cannot change settings of {resource}"))
    })
}
