//! Authorizes the requests of clients again, at the controller.
//!
//! The node that has received a request may have older rules than the controller, or none. The handler has answered what it refuses, so a
//! refusal here is rare and concerns the whole request.

use std::sync::Arc;

use coreline_metadata::access::authorizer::{Authorizer, Caller};
use coreline_metadata::access::gate::Gate;
use coreline_metadata::access::{Witness, groups};
use coreline_metadata::config::authorization::{MODE_KEY, Mode};
use coreline_metadata::deleted::former_name;
use coreline_metadata::image::is_internal_topic;
use coreline_metadata::{ConfigResourceKind, MetadataImage};
use coreline_wire::acl::{CLUSTER_NAME, ResourceType};
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::TopicId;

use super::api::{ApiError, ConfigAlteration, ControllerRequest, TopicSelector};
use super::decision::ControllerLimits;
use super::deletion::DeletionRequest;
use super::schemas::{SchemaRequest, subject};
use super::security::SecurityRequest;
use super::security_tokens::TokenChange;

/// Why a client's request is not decided, if there is a reason.
pub(super) fn refusal<W: Witness>(
    image: &MetadataImage,
    caller: &Caller,
    request: &ControllerRequest,
    limits: &ControllerLimits,
) -> Option<ApiError> {
    let gate = Gate::<W>::of_caller(Authorizer::new(Arc::clone(&limits.policy), image), caller);
    if let Some(error) = login_refusal(&gate, image, request) {
        return Some(error);
    }
    let topics = |api, names: &mut dyn Iterator<Item = &str>| {
        let gate = gate.as_for(api);
        names.filter_map(|name| gate.refusal(ResourceType::Topic, name)).next()
    };
    let whole = |api| (!gate.as_for(api).admits()).then_some(ErrorCode::ClusterAuthorizationFailed);
    let code = match request {
        ControllerRequest::CreateTopics { topics: all, .. } => topics(ApiKey::CreateTopics, &mut all.iter().map(|topic| &*topic.name)),
        ControllerRequest::CreatePartitions { topics: all, .. } => topics(ApiKey::CreatePartitions, &mut all.iter().map(|t| &*t.name)),
        ControllerRequest::DeleteTopics { topics: all } | ControllerRequest::Deletion(DeletionRequest::Delete { topics: all, .. }) => {
            topics(ApiKey::DeleteTopics, &mut all.iter().filter_map(|t| name_of(image, t)))
        }
        ControllerRequest::Deletion(request) => return deletion_refusal(&gate, image, request),
        ControllerRequest::AlterConfigs { resources, .. } => resources.iter().find_map(|alteration| config_refusal(&gate, alteration)),
        ControllerRequest::AlterClientQuotas { .. } => whole(ApiKey::AlterClientQuotas),
        ControllerRequest::Import(_) => whole(ApiKey::ImportControl),
        ControllerRequest::Schemas(request) => {
            return subject::authorize(&gate, request)
                .err()
                .map(|error| ApiError::new(ErrorCode::ClusterAuthorizationFailed, error.message));
        }
        ControllerRequest::ElectLeaders { .. } => whole(ApiKey::ElectLeaders),
        ControllerRequest::Reassign { .. } => whole(ApiKey::AlterPartitionReassignments),
        ControllerRequest::UpdateFeatures { .. } => whole(ApiKey::UpdateFeatures),
        ControllerRequest::UnregisterBroker { .. } => whole(ApiKey::UnregisterBroker),
        ControllerRequest::Security(SecurityRequest::CreateAcls(_)) => whole(ApiKey::CreateAcls),
        ControllerRequest::Security(SecurityRequest::DeleteAcls(_)) => whole(ApiKey::DeleteAcls),
        ControllerRequest::Security(SecurityRequest::AlterCredentials(_) | SecurityRequest::ReplaceUser(_)) => {
            whole(ApiKey::AlterUserScramCredentials)
        }
        ControllerRequest::Security(SecurityRequest::Token { change: TokenChange::Create { owner, .. }, user, .. })
            if user.as_ref() != Some(owner) =>
        {
            let is_granted = gate.as_for(ApiKey::CreateDelegationToken).grants(ResourceType::User, &format!("User:{owner}"));
            (!is_granted).then_some(ErrorCode::DelegationTokenAuthorizationFailed)
        }
        ControllerRequest::Security(SecurityRequest::Token { .. }) => None,
        // Only nodes ask for the rest.
        _ => Some(ErrorCode::ClusterAuthorizationFailed),
    };
    code.map(|code| ApiError::new(code, "Not authorized: the ACLs do not allow this."))
}

/// Why a request would give a client a login that it must not have. The node that receives it asks too, since the controller may be of an
/// earlier release, or have no listener with logins.
pub fn login_refusal(gate: &Gate<'_, impl Witness>, image: &MetadataImage, request: &ControllerRequest) -> Option<ApiError> {
    // A first password would outlive the certificate, ticket or OAuth token of whoever sets it.
    let is_own = |user: &str| gate.is_user(user) && image.security.users.get(user).is_some();
    let concerns_others = match request {
        ControllerRequest::Security(SecurityRequest::Token { change: TokenChange::Create { owner, .. }, .. }) => {
            // A token has no groups, so its user would escape their denials.
            let escapes = owner == gate.user() && gate.is_ruled() && groups::has_denial(&image.security.acls, gate.groups());
            return escapes.then_some(ApiError { code: ErrorCode::DelegationTokenRequestNotAllowed, message: None });
        }
        ControllerRequest::Security(SecurityRequest::AlterCredentials(changes) | SecurityRequest::ReplaceUser(changes)) => {
            !changes.iter().all(|change| is_own(&change.user))
        }
        // Whoever changes rules or the mode can become an administrator.
        ControllerRequest::Security(SecurityRequest::CreateAcls(_) | SecurityRequest::DeleteAcls(_)) => true,
        ControllerRequest::AlterConfigs { resources, .. } => resources.iter().flat_map(|of| &of.entries).any(|(key, _)| key == MODE_KEY),
        _ => false,
    };
    let message = "Not authorized: in every mode, only an administrator changes other users, ACLs or the mode. Make one on a node's host \
                   with `coreline acl add USER --admin --local DATA_DIR`.";
    (concerns_others && gate.has_unchecked_logins() && !gate.is_administrator())
        .then(|| ApiError::new(ErrorCode::ClusterAuthorizationFailed, message))
}

/// Why a client may not bring back or purge these deleted topics. The handler asks the same.
pub fn deletion_refusal(gate: &Gate<'_, impl Witness>, image: &MetadataImage, request: &DeletionRequest) -> Option<ApiError> {
    let lacks = |api, right: &str, name: &str| {
        let code = gate.as_for(api).refusal(ResourceType::Topic, name)?;
        // An id must not reveal a name.
        let topic = if gate.sees(ResourceType::Topic, name) { format!("topic '{name}'") } else { "the topic".to_owned() };
        Some(ApiError::new(code, format!("Not authorized: this needs the permission {right} on {topic}.")))
    };
    let old_name = |id: &TopicId| image.deleted_topic(*id).map(|topic| former_name(&topic.name));
    match request {
        DeletionRequest::Purge(ids) => ids.iter().filter_map(old_name).find_map(|name| lacks(ApiKey::DeleteTopics, "Delete", name)),
        DeletionRequest::Undelete { id, name, replaces, .. } => {
            let old = old_name(id).unwrap_or(name);
            let needs = [
                Some((ApiKey::DeleteTopics, "Delete", old)),
                Some((ApiKey::CreateTopics, "Create", name.as_str())),
                // The records come under the ACLs of the new name.
                (old != name).then_some((ApiKey::Fetch, "Read", old)),
                replaces.then_some((ApiKey::DeleteTopics, "Delete", name.as_str())),
            ];
            needs.into_iter().flatten().find_map(|(api, right, name)| lacks(api, right, name))
        }
        DeletionRequest::Delete { .. }
        | DeletionRequest::End(_)
        | DeletionRequest::Owe(..)
        | DeletionRequest::Deliver(..)
        | DeletionRequest::Outgrow(_) => {
            Some(ApiError::new(ErrorCode::ClusterAuthorizationFailed, "Not authorized: only nodes ask for this."))
        }
    }
}

fn is_for_dead_letters(image: &MetadataImage, topic: &str) -> bool {
    image.configs().any(|(_, set)| set.get("errors.deadletterqueue.topic.name").is_some_and(|name| **name == *topic))
}

/// A node that does not know yet that authorization is on passes on the requests of anonymous clients without saying so.
pub(super) fn refusal_without_caller(image: &MetadataImage, request: &ControllerRequest) -> Option<ApiError> {
    use ControllerRequest::*;
    let is_of_client = match request {
        // Nodes create the internal ones, and those for dead letters.
        CreateTopics { topics, .. } => {
            !topics.iter().all(|topic| is_internal_topic(&topic.name) || is_for_dead_letters(image, &topic.name))
        }
        DeleteTopics { .. } | CreatePartitions { .. } | AlterConfigs { .. } | AlterClientQuotas { .. } => true,
        ElectLeaders { .. } | Reassign { .. } | UpdateFeatures { .. } | UnregisterBroker { .. } | Import(_) => true,
        Deletion(request) => !matches!(
            request,
            DeletionRequest::End(_) | DeletionRequest::Owe(..) | DeletionRequest::Deliver(..) | DeletionRequest::Outgrow(_)
        ),
        Schemas(request) => !matches!(request, SchemaRequest::CatchUp),
        _ => false,
    };
    let message = "Authorization is on, and the node that received this request has not said who sent it.";
    (is_of_client && Mode::stored(image) == Some(Mode::On)).then(|| ApiError::new(ErrorCode::ClusterAuthorizationFailed, message))
}

fn name_of<'a>(image: &'a MetadataImage, selector: &'a TopicSelector) -> Option<&'a str> {
    match selector {
        TopicSelector::Name(name) => Some(name),
        TopicSelector::Id(id) => image.topic_name(*id).map(|name| &**name),
    }
}

fn config_refusal(gate: &Gate<'_, impl Witness>, alteration: &ConfigAlteration) -> Option<ErrorCode> {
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

#[cfg(test)]
mod tests {
    use coreline_metadata::ConfigResource;
    use coreline_metadata::access::Principal;

    use super::*;
    use crate::testing::World;
    use crate::{ControllerResponse, NewTopic};

    #[test]
    fn a_node_that_knows_no_rules_gets_nothing_past_the_controller() {
        let mut world = World::with_topics(&["t"]);
        world.set(ConfigResource::broker_default(), MODE_KEY, Some("on")).expect("set");
        let create = |name| ControllerRequest::CreateTopics { topics: vec![NewTopic::with_defaults(name)], validate_only: false };
        let by = |principal, request| ControllerRequest::OnBehalf {
            caller: Caller { principal, address: [127, 0, 0, 1].into(), listener: "PLAINTEXT".into(), api_key: 19 },
            request: Box::new(request),
        };
        let delete = ControllerRequest::DeleteTopics { topics: vec![TopicSelector::Id(world.first_of("t").topic)] };
        let fence = ControllerRequest::FenceBroker { id: 1.into(), epoch: world.epoch(1) };
        for request in [create("u"), delete.clone(), by(Principal::user("(operator)"), delete.clone()), by(Principal::OPERATOR, fence)] {
            let decision = world.decide(&request);
            assert!(decision.records.is_empty() && matches!(decision.answer, ControllerResponse::Refused(_)), "{request:?}");
        }
        for request in [create("__consumer_offsets"), by(Principal::OPERATOR, delete)] {
            assert!(!world.decide(&request).records.is_empty(), "{request:?}");
        }
    }
}
