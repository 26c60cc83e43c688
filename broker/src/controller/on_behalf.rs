//! Authorizes the requests of clients again, at the controller.
//!
//! The node that has received a request may have older rules than the controller, or none. The handler has answered what it refuses, so a
//! refusal here is rare and concerns the whole request.

use std::sync::Arc;

use coreline_wire::acl::{CLUSTER_NAME, ResourceType};
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;

use super::api::{ApiError, ConfigAlteration, ControllerRequest, TopicSelector};
use super::decision::ControllerLimits;
use super::security::SecurityRequest;
use super::security_tokens::TokenChange;
use crate::config::authorization::MODE_KEY;
use crate::metadata::{ConfigResourceKind, MetadataImage};
use crate::security::authorizer::{Authorizer, Caller};
use crate::security::gate::Gate;

/// Why a client's request is not decided, if there is a reason.
pub(super) fn refusal(image: &MetadataImage, caller: &Caller, request: &ControllerRequest, limits: &ControllerLimits) -> Option<ApiError> {
    let gate = Gate::of_caller(Authorizer::new(Arc::clone(&limits.policy), image), caller);
    let topics = |api, names: &mut dyn Iterator<Item = &str>| {
        let gate = gate.as_for(api);
        names.filter_map(|name| gate.refusal(ResourceType::Topic, name)).next()
    };
    let whole = |api| (!gate.as_for(api).admits()).then_some(ErrorCode::ClusterAuthorizationFailed);
    let code = match request {
        ControllerRequest::CreateTopics { topics: all, .. } => topics(ApiKey::CreateTopics, &mut all.iter().map(|topic| &*topic.name)),
        ControllerRequest::CreatePartitions { topics: all, .. } => topics(ApiKey::CreatePartitions, &mut all.iter().map(|t| &*t.name)),
        ControllerRequest::DeleteTopics { topics: all } => topics(ApiKey::DeleteTopics, &mut all.iter().filter_map(|t| name_of(image, t))),
        ControllerRequest::AlterConfigs { resources, .. } => resources.iter().find_map(|alteration| config_refusal(&gate, alteration)),
        ControllerRequest::AlterClientQuotas { .. } => whole(ApiKey::AlterClientQuotas),
        ControllerRequest::ElectLeaders { .. } => whole(ApiKey::ElectLeaders),
        ControllerRequest::Reassign { .. } => whole(ApiKey::AlterPartitionReassignments),
        ControllerRequest::UpdateFeatures { .. } => whole(ApiKey::UpdateFeatures),
        ControllerRequest::UnregisterBroker { .. } => whole(ApiKey::UnregisterBroker),
        ControllerRequest::Security(SecurityRequest::CreateAcls(_)) => whole(ApiKey::CreateAcls),
        ControllerRequest::Security(SecurityRequest::DeleteAcls(_)) => whole(ApiKey::DeleteAcls),
        ControllerRequest::Security(SecurityRequest::AlterCredentials(_)) => whole(ApiKey::AlterUserScramCredentials),
        ControllerRequest::Security(SecurityRequest::Token { change: TokenChange::Create { owner, .. }, user, .. })
            if user.as_ref() != Some(owner) =>
        {
            gate.as_for(ApiKey::CreateDelegationToken).refusal(ResourceType::User, &format!("User:{owner}"))
        }
        ControllerRequest::Security(SecurityRequest::Token { .. }) => None,
        // Only nodes ask for the rest.
        _ => Some(ErrorCode::ClusterAuthorizationFailed),
    };
    code.map(|code| ApiError::new(code, "Authorization failed."))
}

fn name_of<'a>(image: &'a MetadataImage, selector: &'a TopicSelector) -> Option<&'a str> {
    match selector {
        TopicSelector::Name(name) => Some(name),
        TopicSelector::Id(id) => image.topic_name(*id).map(|name| &**name),
    }
}

fn config_refusal(gate: &Gate<'_>, alteration: &ConfigAlteration) -> Option<ErrorCode> {
    let (gate, name) = (gate.as_for(ApiKey::AlterConfigs), &alteration.resource.name);
    // Switching authorization off is worth as much as writing any ACL.
    let switches = alteration.entries.iter().any(|(key, _)| key == MODE_KEY);
    match alteration.resource.kind {
        ConfigResourceKind::Topic => gate.refusal(ResourceType::Topic, name),
        ConfigResourceKind::Group => gate.refusal(ResourceType::Group, name),
        _ if switches && !gate.as_for(ApiKey::CreateAcls).admits() => Some(ErrorCode::ClusterAuthorizationFailed),
        ConfigResourceKind::Broker | ConfigResourceKind::ClientMetrics => gate.refusal(ResourceType::Cluster, CLUSTER_NAME),
    }
}
