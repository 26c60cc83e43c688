//! The gate of a standby: which requests to the controller change what only `follow` may change. Pure.
//!
//! The controller asks it for every request, with an image that has all earlier decisions. So no change passes a lock.

use coreline_metadata::config::authorization::MODE_KEY;
use coreline_metadata::config::registry::is_default_of_topics;
use coreline_metadata::image::is_internal_topic;
use coreline_metadata::planted::planted;
use coreline_metadata::{ConfigResource, ConfigResourceKind, MetadataImage, feature};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::TopicId;
use coreline_wire::message::standby::{REFUSAL, TOPIC, is_undeleted};

use crate::api::{ApiError, ConfigAlteration, ControllerRequest, TopicSelector};
use crate::deletion::DeletionRequest;
use crate::schemas::SchemaRequest;
use crate::security::SecurityRequest;
use crate::security_tokens::TokenChange;
use crate::security_users::CredentialChange;

/// Kafka's tool sets them while it moves replicas.
const OF_PLACEMENT: [&str; 2] = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// Who may ask a standby for something.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OpenTo {
    /// It belongs to this site.
    Anybody,
    /// It is a copy of the source's.
    Importer,
    Nobody,
}

/// The error for what a standby does not do.
pub fn refusal() -> ApiError {
    ApiError::new(ErrorCode::PolicyViolation, REFUSAL)
}

/// Whether this client may change nothing of what is copied.
pub fn is_shut(image: &MetadataImage, is_importer: bool) -> bool {
    image.standby().is_some() && !is_importer && !planted!(StandbyGateOpen)
}

/// Whether the controller can tell the commands of a standby from other clients. Until then, the node that receives a request checks it.
pub fn is_at_controller(image: &MetadataImage) -> bool {
    image.has_level(feature::STANDBY, 1)
}

/// Refuses a request as a whole, also one that only validates.
pub fn check(image: &MetadataImage, request: &ControllerRequest, is_importer: bool) -> Result<(), ApiError> {
    match image.standby().map(|_| open_to(image, request)) {
        Some(OpenTo::Nobody) => Err(refusal()),
        Some(OpenTo::Importer) if is_shut(image, is_importer) => Err(refusal()),
        _ => Ok(()),
    }
}

/// It names every request, so that a new one needs a decision.
fn open_to(image: &MetadataImage, request: &ControllerRequest) -> OpenTo {
    use ControllerRequest::*;
    let is_of_site = match request {
        OnBehalf { request, .. } => return open_to(image, request),
        CreateTopics { topics, .. } if topics.iter().all(|topic| is_internal_topic(&topic.name)) => true,
        // It would be open to producers. The commands only learn the defaults of topics by validations.
        CreateTopics { validate_only: false, .. } => return OpenTo::Nobody,
        DeleteTopics { topics } | Deletion(DeletionRequest::Delete { topics, .. }) => {
            let id_of = |selector: &TopicSelector| match selector {
                TopicSelector::Name(name) => image.topic_id(name),
                TopicSelector::Id(id) => Some(*id),
            };
            if topics.iter().any(|topic| id_of(topic) == image.topic_id(TOPIC)) {
                return OpenTo::Nobody;
            }
            topics.iter().all(|topic| id_of(topic).is_none_or(|id| !is_copy(image, id)))
        }
        Deletion(DeletionRequest::Undelete { id, name, replaces, .. }) => {
            !replaces || image.topic_id(name).is_none_or(|present| present == *id || !is_copy(image, present))
        }
        AlterConfigs { resources, .. } => resources.iter().all(|alteration| is_setting_of_site(image, alteration)),
        Security(SecurityRequest::AlterCredentials(changes) | SecurityRequest::ReplaceUser(changes)) => are_new_passwords(image, changes),
        // The tokens from its time as the live site are its own.
        Security(SecurityRequest::Token { change, .. }) => !matches!(change, TokenChange::Create { .. }),
        Schemas(request) => matches!(request, SchemaRequest::CatchUp),
        CreateTopics { .. }
        | CreatePartitions { .. }
        | AlterClientQuotas { .. }
        | Deletion(DeletionRequest::Purge(_))
        | Security(SecurityRequest::CreateAcls(_) | SecurityRequest::DeleteAcls(_)) => false,
        // Only the run that has the standby can change its topics.
        Import(_) => true,
        // An operator's work on nodes, replicas and features.
        ElectLeaders { .. } | Reassign { .. } | ReleasePlacements(_) | UpdateFeatures { .. } | UnregisterBroker { .. } => true,
        // Only nodes ask for the rest.
        Deletion(DeletionRequest::End(_) | DeletionRequest::Owe(..) | DeletionRequest::Deliver(..) | DeletionRequest::Outgrow(_))
        | Security(SecurityRequest::Bootstrap { .. })
        | AllocateProducerIds { .. }
        | RegisterBroker(_)
        | RegisterNode(_)
        | FenceBroker { .. }
        | UnfenceBroker { .. }
        | LeaveBroker { .. }
        | AlterPartitions { .. }
        | AlterSlacks { .. }
        | EvictFollowers { .. }
        | Maintain { .. }
        | FinishUpgrade { .. }
        | ReportRoom { .. }
        | ReportDamage { .. }
        | ReportHindered { .. }
        | ReportSlow { .. }
        | ReportCordon { .. }
        | ReportDefaults { .. }
        | LogsEmptied { .. }
        | LogsStamped { .. }
        | HandOver { .. }
        | Repair(_)
        | Balance(_)
        | MoveShards(_)
        | Tier(_)
        | Judge(_) => true,
    };
    if is_of_site { OpenTo::Anybody } else { OpenTo::Importer }
}

/// False for a topic that was undeleted here, an internal one, and an unknown one.
fn is_copy(image: &MetadataImage, id: TopicId) -> bool {
    image.closure(id).is_some_and(|closure| !is_undeleted(&closure.note))
}

fn is_setting_of_site(image: &MetadataImage, ConfigAlteration { resource, replace_all, entries }: &ConfigAlteration) -> bool {
    let stored = image.config(resource);
    let present = |key: &str| stored.and_then(|set| set.get(key)).map(|value| &**value);
    let dropped = stored.filter(|_| *replace_all).into_iter().flat_map(|set| set.keys()).map(|key| &**key);
    // The mode stays unless it is named.
    let dropped = dropped.filter(|key| *key != MODE_KEY && entries.iter().all(|(named, _)| named != key));
    // AlterConfigs has to name the values that stay.
    let named = entries.iter().filter(|(key, value)| !replace_all || present(key) != value.as_deref());
    let mut changed = named.map(|(key, _)| key.as_str()).chain(dropped);
    match resource.kind {
        ConfigResourceKind::Topic => is_internal_topic(&resource.name) || changed.all(|key| OF_PLACEMENT.contains(&key)),
        ConfigResourceKind::Group => false,
        ConfigResourceKind::Broker => {
            let is_of_all = *resource == ConfigResource::broker_default();
            !changed.any(|key| key == MODE_KEY || is_of_all && is_default_of_topics(key))
        }
        ConfigResourceKind::ClientMetrics => true,
    }
}

/// Whether no user is created or deleted. This is how the login of `follow` gets a new password; `follow` overwrites any other.
fn are_new_passwords(image: &MetadataImage, changes: &[CredentialChange]) -> bool {
    let set = std::collections::BTreeSet::from_iter(changes.iter().filter(|change| change.credential.is_some()).map(|change| &change.user));
    changes.iter().all(|change| set.contains(&change.user) && image.security.users.get(change.user.as_str()).is_some())
}
