//! AlterConfigs (key 33, v0-2): replaces all dynamic settings of a resource.
//!
//! - v1: the response begins with the throttle time
//! - v2: flexible
//!
//! Superseded by IncrementalAlterConfigs (KIP-339), but still used by older clients. Code for both is here: plan the change of each
//! resource, submit all valid ones to the controller in one request, and respond in the order of the request.

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::node::cordon;
use coreline_metadata::config::alter::{self, AlterError};
use coreline_metadata::config::{Config, resource};
use coreline_metadata::{ConfigResourceKind, MetadataImage};
use coreline_wire::acl::{CLUSTER_NAME, ResourceType};
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};

use super::admin::code_and_message;
use super::broker_logger::BROKER_LOGGER;
use super::{admin, codec};
use crate::controller::ApiError;
use crate::controller::api::{ConfigAlteration, ControllerRequest, ControllerResponse};

/// Responds when the change is committed and applied on every shard.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: AlterConfigsRequest = codec::decode(ctx, body)?;
    let mut plans = plan(&shard.config, &shard.image(), &request.resources).await;
    authorize(&shard.gate(ctx), request.resources.iter().map(|r| (r.resource_type, r.resource_name.as_str())), &mut plans);
    super::config_losses::check(shard, ctx, &mut plans, false).await;
    let results = submit(shard, ctx, plans, request.validate_only).await;
    let responses = request.resources.into_iter().zip(results).map(|(asked, result)| {
        let (code, message) = code_and_message(result);
        AlterConfigsResourceResponse::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_resource_type(asked.resource_type)
            .with_resource_name(asked.resource_name)
    });
    codec::encode(ctx, &AlterConfigsResponse::default().with_responses(responses.collect()))
}

/// The change of each resource, or the error. Yields regularly.
pub async fn plan(config: &Config, image: &MetadataImage, resources: &[AlterConfigsResource]) -> Vec<Plan> {
    let one = |asked: &AlterConfigsResource| {
        let target = resource::to_alter(config, image, asked.resource_type, asked.resource_name.as_str())?;
        let entries = asked.configs.iter().map(|c| (c.name.as_str(), c.value.as_deref()));
        let (scope, resource) = (target.scope(), target.resource(config));
        let set = alter::replace(scope, entries)?;
        alter::check_set(config, image, scope, &set)?;
        resource::check_exists(image, &target)?;
        let entries = set.iter().map(|(k, v)| (k.to_string(), Some(v.to_string()))).collect();
        Ok(Some(ConfigAlteration { resource, replace_all: true, entries }))
    };
    plan_each(resources, |asked| (asked.resource_type, asked.resource_name.as_str()), one).await
}

/// Plans each resource, unless the request has its `type_and_name` more than once. Yields regularly.
pub(super) async fn plan_each<R>(resources: &[R], type_and_name: fn(&R) -> (i8, &str), one: impl Fn(&R) -> Plan) -> Vec<Plan> {
    let mut sorted = Vec::from_iter(resources.iter().map(type_and_name));
    sorted.sort_unstable();
    let twice = || AlterError::new(ErrorCode::InvalidRequest, "The request names this resource twice.");
    let (mut pace, mut plans) = (Pace::new(), Vec::with_capacity(resources.len()));
    for asked in resources {
        let own = type_and_name(asked);
        let first = sorted.partition_point(|other| *other < own);
        plans.push(if sorted.get(first + 1) == Some(&own) { Err(twice()) } else { one(asked) });
        pace.steps(STEPS_OF_A_RESOURCE).await;
    }
    plans
}

/// Cost of planning the changes of a resource, in lookup steps.
pub(super) const STEPS_OF_A_RESOURCE: usize = 8;

/// The change of one resource; `Ok(None)` if there is nothing to do.
pub type Plan = Result<Option<ConfigAlteration>, AlterError>;

/// Replaces the plans of resources that the client may not change, whatever they have found out.
pub(super) fn authorize<'a>(gate: &Gate<'_>, resources: impl Iterator<Item = (i8, &'a str)>, plans: &mut [Plan]) {
    for ((kind, name), plan) in resources.zip(plans) {
        if let Some(error) = refusal(gate, kind, name) {
            *plan = Err(error);
        }
    }
}

/// The error for a resource of the config APIs that the client has no right on. Brokers and subscriptions belong to the cluster.
pub(super) fn refusal(gate: &Gate<'_>, kind: i8, name: &str) -> Option<AlterError> {
    let (resource, name, message) = match ConfigResourceKind::from_code(kind) {
        Some(ConfigResourceKind::Topic) => (ResourceType::Topic, name, "Not authorized: the ACLs of the topic do not allow this."),
        Some(ConfigResourceKind::Group) => (ResourceType::Group, name, "Not authorized: the ACLs of the group do not allow this."),
        // It is refused as invalid.
        None if kind != BROKER_LOGGER => return None,
        _ => (ResourceType::Cluster, CLUSTER_NAME, "Not authorized: the ACLs of the cluster do not allow this."),
    };
    gate.refusal(resource, name).map(|code| AlterError::new(code, message))
}

/// Submits the plans to the controller; returns one result per plan, in order.
pub(super) async fn submit(shard: &Shard, ctx: &RequestContext, plans: Vec<Plan>, validate_only: bool) -> Vec<Result<(), ApiError>> {
    let (mut resources, mut results, mut waiting) = (Vec::new(), Vec::with_capacity(plans.len()), Vec::new());
    for (i, plan) in plans.into_iter().enumerate() {
        match plan {
            Ok(Some(alteration)) => {
                if let Err(why) = cordon::check(shard, &alteration) {
                    results.push(Err(ApiError::new(ErrorCode::InvalidRequest, why)));
                    continue;
                }
                resources.push(alteration);
                waiting.push(i);
                results.push(Ok(()));
            }
            Ok(None) => results.push(Ok(())),
            Err(error) => results.push(Err(ApiError::new(error.code, error.message))),
        }
    }
    if resources.is_empty() {
        return results;
    }
    let answers = match admin::submit(shard, ctx, ControllerRequest::AlterConfigs { resources, validate_only }).await {
        Ok(ControllerResponse::AlterConfigs(answers)) if answers.len() == waiting.len() => answers,
        Ok(other) => {
            tracing::error!(?other, "unexpected response from the controller to AlterConfigs");
            vec![Err(admin::wrong_answer()); waiting.len()]
        }
        Err(error) => vec![Err(error); waiting.len()],
    };
    for (i, answer) in waiting.into_iter().zip(answers) {
        results[i] = answer;
    }
    results
}

#[cfg(test)]
mod tests {
    use futures_lite::future::block_on;
    use kafka_protocol::messages::alter_configs_request::AlterableConfig;
    use kafka_protocol::protocol::StrBytes;

    use super::*;
    use crate::controller::testing::World;

    fn asked(kind: i8, name: &str, entries: &[(&'static str, Option<&'static str>)]) -> AlterConfigsResource {
        let config = |(k, v): &(&'static str, Option<&'static str>)| {
            AlterableConfig::default().with_name((*k).into()).with_value(v.map(StrBytes::from))
        };
        let configs = entries.iter().map(config).collect();
        AlterConfigsResource::default().with_resource_type(kind).with_resource_name(name.to_string().into()).with_configs(configs)
    }

    #[test]
    fn each_resource_gets_its_own_answer() {
        let world = World::with_topics(&["t"]);
        let resources = [
            asked(2, "t", &[("retention.ms", Some("5"))]),
            asked(2, "nope", &[("retention.ms", Some("5"))]),
            asked(2, "a b", &[]),
            asked(2, "", &[]),
            asked(4, "7", &[]),
            asked(4, "1", &[("num.partitions", Some("6"))]),
            asked(4, "", &[("log.retention.ms", Some("6"))]),
            asked(8, "1", &[("x", Some("y"))]),
            asked(32, "g", &[("x", Some("y"))]),
        ];
        let plans = block_on(plan(&Config::default(), &world.image, &resources));
        let codes: Vec<i16> = plans.iter().map(|p| p.as_ref().map_or_else(|e| e.code.code(), |_| 0)).collect();
        assert_eq!(codes, vec![0, 3, 17, 42, 42, 42, 0, 42, 40]);
        let alteration = plans[0].clone().ok().flatten().expect("a change");
        assert!(alteration.replace_all);
        assert_eq!(alteration.entries, vec![("retention.ms".to_string(), Some("5".to_string()))]);
    }

    #[test]
    fn a_resource_that_occurs_twice_is_refused_each_time() {
        let world = World::with_topics(&["t", "u"]);
        let resources = [asked(2, "t", &[]), asked(2, "u", &[]), asked(2, "t", &[])];
        let plans = block_on(plan(&Config::default(), &world.image, &resources));
        assert_eq!(plans.iter().map(Result::is_ok).collect::<Vec<_>>(), vec![false, true, false]);
    }
}
