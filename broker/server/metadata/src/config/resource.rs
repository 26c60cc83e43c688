//! Resolves the resource in a request of the config APIs: a topic, a broker, all brokers, a group or a client metrics subscription.
//! Errors match Kafka 4.3.1.
//!
//! Callers: the handlers of DescribeConfigs, AlterConfigs and IncrementalAlterConfigs.

use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::BrokerId;

use super::Config;
use super::alter::{AlterError, Scope};
use crate::{ConfigResource, ConfigResourceKind, MetadataImage, topic_name};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;

/// The resolved resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target<'a> {
    /// An existing topic.
    Topic(&'a str),
    /// This broker.
    ThisBroker,
    /// Another node of the cluster. Diverges: Kafka refuses it, but a node that is down cannot be asked itself.
    OtherBroker(BrokerId),
    /// The default of all brokers.
    AllBrokers,
    /// A group, which need not exist.
    Group(&'a str),
    /// A client metrics subscription, which need not exist.
    ClientMetrics(&'a str),
}

impl Target<'_> {
    /// Its key in the metadata image.
    pub fn resource(&self, config: &Config) -> ConfigResource {
        match self {
            Target::Topic(name) => ConfigResource::topic(name),
            Target::ThisBroker => ConfigResource::broker(config.broker_id()),
            Target::OtherBroker(id) => ConfigResource::broker(*id),
            Target::AllBrokers => ConfigResource::broker_default(),
            Target::Group(name) => ConfigResource { kind: ConfigResourceKind::Group, name: (*name).into() },
            Target::ClientMetrics(name) => ConfigResource { kind: ConfigResourceKind::ClientMetrics, name: (*name).into() },
        }
    }

    /// The scope of its keys.
    pub fn scope(&self) -> Scope {
        match self {
            Target::Topic(_) => Scope::Topic,
            Target::ThisBroker | Target::OtherBroker(_) => Scope::Broker,
            Target::AllBrokers => Scope::Brokers,
            Target::Group(_) => Scope::Group,
            Target::ClientMetrics(_) => Scope::ClientMetrics,
        }
    }
}

/// The resource of a DescribeConfigs entry.
pub fn to_describe<'a>(config: &Config, image: &MetadataImage, kind: i8, name: &'a str) -> Result<Target<'a>, AlterError> {
    let id = config.node_id;
    match kind {
        TOPIC => {
            topic_name::validate(name).map_err(|reason| AlterError::new(ErrorCode::InvalidTopicException, reason))?;
            // Kafka returns no message here, and clients show that of the error code.
            existing(image, name).ok_or(AlterError { code: ErrorCode::UnknownTopicOrPartition, message: String::new() })
        }
        BROKER if name.is_empty() => Ok(Target::AllBrokers),
        BROKER if broker_id(name)? == id => Ok(Target::ThisBroker),
        BROKER if image.is_cluster() => other_broker(image, broker_id(name)?),
        BROKER => refuse(format!("This is broker {id}, not {name}")),
        CLIENT_METRICS if name.is_empty() => refuse("Name the subscription".into()),
        CLIENT_METRICS => Ok(Target::ClientMetrics(name)),
        GROUP if name.is_empty() => refuse("Name the group".into()),
        GROUP => Ok(Target::Group(name)),
        _ => refuse(format!("Resources of type {kind} have no settings")),
    }
}

/// The resource of an AlterConfigs or IncrementalAlterConfigs entry. Like Kafka, check the settings first and then, with [`check_exists`],
/// whether the topic exists.
pub fn to_alter<'a>(config: &Config, image: &MetadataImage, kind: i8, name: &'a str) -> Result<Target<'a>, AlterError> {
    let id = config.node_id;
    match kind {
        TOPIC if name.is_empty() => refuse("Name the topic; defaults for all topics are settings of the brokers".into()),
        TOPIC => {
            topic_name::validate(name).map_err(|reason| AlterError::new(ErrorCode::InvalidTopicException, reason))?;
            Ok(Target::Topic(name))
        }
        BROKER if name.is_empty() => Ok(Target::AllBrokers),
        BROKER => match name.parse::<i32>() {
            Ok(asked) if asked == id => Ok(Target::ThisBroker),
            Ok(asked) if image.is_cluster() => other_broker(image, asked),
            Ok(_) => refuse(format!("This is broker {id}, not {name}")),
            Err(_) => refuse(format!("A broker is named by its number, not by '{name}'")),
        },
        CLIENT_METRICS if name.is_empty() => refuse("Name the subscription".into()),
        CLIENT_METRICS => Ok(Target::ClientMetrics(name)),
        GROUP if name.is_empty() => refuse("Name the group; defaults for all groups are settings of the brokers".into()),
        GROUP => Ok(Target::Group(name)),
        _ => refuse(format!("Resources of type {kind} have no settings")),
    }
}

/// Returns an error for a missing topic.
pub fn check_exists(image: &MetadataImage, target: &Target<'_>) -> Result<(), AlterError> {
    match target {
        Target::Topic(name) if image.topic_id(name).is_none() => {
            Err(AlterError::new(ErrorCode::UnknownTopicOrPartition, format!("Settings cannot be changed: topic '{name}' does not exist.")))
        }
        _ => Ok(()),
    }
}

/// Whether this resource type exists.
pub fn is_kind(kind: i8) -> bool {
    matches!(kind, TOPIC | BROKER | CLIENT_METRICS | GROUP)
}

fn existing<'a>(image: &MetadataImage, name: &'a str) -> Option<Target<'a>> {
    image.topic_id(name).map(|_| Target::Topic(name))
}

fn other_broker<'a>(image: &MetadataImage, id: i32) -> Result<Target<'a>, AlterError> {
    match image.broker(BrokerId::new(id)) {
        Some(broker) => Ok(Target::OtherBroker(broker.id)),
        None => refuse(format!("Node {id} is not part of the cluster.")),
    }
}

fn broker_id(name: &str) -> Result<i32, AlterError> {
    name.parse().map_err(|_| AlterError::new(ErrorCode::InvalidRequest, format!("A broker is named by its number, not by '{name}'")))
}

fn refuse<T>(message: String) -> Result<T, AlterError> {
    Err(AlterError::new(ErrorCode::InvalidRequest, message))
}
