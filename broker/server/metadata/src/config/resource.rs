//! Resolves the resource in a request of the config APIs: a topic, a broker, all brokers, a group or a client metrics subscription.
//! Errors match Kafka 4.3.1.
//!
//! Callers: the handlers of DescribeConfigs, AlterConfigs and IncrementalAlterConfigs.

use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::BrokerId;

use super::Config;
use super::alter::{AlterError, Scope};
use crate::{ConfigResource, ConfigResourceKind, MetadataImage, topic_name};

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
    match resolve(config, image, kind, name)? {
        // Kafka returns no message here, and clients show that of the error code.
        Target::Topic(name) if image.topic_id(name).is_none() => Err(AlterError::new(ErrorCode::UnknownTopicOrPartition, "")),
        Target::Group("") => refuse("Name the group".into()),
        target => Ok(target),
    }
}

/// The resource of an AlterConfigs or IncrementalAlterConfigs entry. Like Kafka, check the settings first and then, with [`check_exists`],
/// whether the topic exists.
pub fn to_alter<'a>(config: &Config, image: &MetadataImage, kind: i8, name: &'a str) -> Result<Target<'a>, AlterError> {
    match (ConfigResourceKind::from_code(kind), name) {
        (Some(ConfigResourceKind::Topic), "") => refuse("Name the topic; defaults for all topics are settings of the brokers".into()),
        (Some(ConfigResourceKind::Group), "") => refuse("Name the group; defaults for all groups are settings of the brokers".into()),
        _ => resolve(config, image, kind, name),
    }
}

fn resolve<'a>(config: &Config, image: &MetadataImage, kind: i8, name: &'a str) -> Result<Target<'a>, AlterError> {
    match ConfigResourceKind::from_code(kind) {
        Some(ConfigResourceKind::Topic) => {
            topic_name::validate(name).map_err(|reason| AlterError::new(ErrorCode::InvalidTopicException, reason))?;
            Ok(Target::Topic(name))
        }
        Some(ConfigResourceKind::Broker) if name.is_empty() => Ok(Target::AllBrokers),
        Some(ConfigResourceKind::Broker) => match name.parse().map(BrokerId::new) {
            Ok(id) if id == config.broker_id() => Ok(Target::ThisBroker),
            Ok(_) if !image.is_cluster() => refuse(format!("This is broker {}, not {name}", config.node_id)),
            Ok(id) if image.broker(id).is_some() => Ok(Target::OtherBroker(id)),
            Ok(id) => refuse(format!("Node {id} is not part of the cluster.")),
            Err(_) => refuse(format!("A broker is named by its number, not by '{name}'")),
        },
        Some(ConfigResourceKind::ClientMetrics) if name.is_empty() => refuse("Name the subscription".into()),
        Some(ConfigResourceKind::ClientMetrics) => Ok(Target::ClientMetrics(name)),
        Some(ConfigResourceKind::Group) => Ok(Target::Group(name)),
        None => refuse(format!("Resources of type {kind} have no settings")),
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

fn refuse<T>(message: String) -> Result<T, AlterError> {
    Err(AlterError::new(ErrorCode::InvalidRequest, message))
}
