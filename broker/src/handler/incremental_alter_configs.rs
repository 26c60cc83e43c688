//! IncrementalAlterConfigs (key 44, v0-1, KIP-339): sets, deletes, appends to and subtracts from single dynamic settings.
//!
//! - v1: flexible. A tagged field of Coreline's own asks for the records that each change deletes.
//!
//! List operations start from the effective value in this shard's metadata image. If two clients append to the same list concurrently, one
//! change may be lost. Changes of different keys are never lost.

use std::rc::Rc;

use bytes::Bytes;
use coreline_client::configs::{EFFECT_TAG, Effect};
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::runtime::blocking;
use coreline_dataplane::shard::Shard;
use coreline_metadata::config::alter::{self, AlterEntry, AlterError, AlterOp};
use coreline_metadata::config::effective::with_topic_overrides;
use coreline_metadata::config::resource::{self, Target};
use coreline_metadata::config::{Config, ConfigMap, certificate_reload, registry};
use coreline_metadata::{ConfigResourceKind, MetadataImage};
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

use super::admin::code_and_message;
use super::alter_configs::{self, Plan};
use super::broker_logger::{self, BROKER_LOGGER};
use super::{codec, config_losses};
use crate::controller::ApiError;
use crate::controller::api::ConfigAlteration;

/// Responds when the change is committed and applied on every shard.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: IncrementalAlterConfigsRequest = codec::decode(ctx, body)?;
    let mut plans = plan(&shard.config, &shard.image(), &request.resources).await;
    alter_configs::authorize(&shard.gate(ctx), request.resources.iter().map(|r| (r.resource_type, r.resource_name.as_str())), &mut plans);
    let wants_effect = request.unknown_tagged_fields.contains_key(&EFFECT_TAG);
    let losses = config_losses::check(shard, ctx, &mut plans, wants_effect).await;
    if !request.validate_only {
        let fine = request.resources.iter().zip(&plans).filter(|(asked, plan)| asked.resource_type == BROKER_LOGGER && plan.is_ok());
        for changes in fine.filter_map(|(asked, _)| broker_logger::changes(&shard.config, asked).ok()) {
            super::admin::announce(ctx, "set-log-levels", &shard.node_id().to_string(), || format!("{changes:?}")).await;
            broker_logger::apply(&changes);
        }
    }
    let mut results = alter_configs::submit(shard, ctx, plans, request.validate_only).await;
    if !request.validate_only {
        reload_certificates(shard, ctx, &request.resources, &mut results).await;
    }
    let responses = request.resources.into_iter().zip(results).zip(losses).map(|((asked, result), losses)| {
        let effect = (wants_effect && result.is_ok()).then(|| Effect::new(losses, unknown_names(&asked)));
        let field = effect.and_then(|effect| serde_json::to_vec(&effect).ok()).map(|json| (EFFECT_TAG, Bytes::from(json)));
        let (code, message) = code_and_message(result);
        AlterConfigsResourceResponse::default()
            .with_unknown_tagged_fields(field.into_iter().collect())
            .with_error_code(code)
            .with_error_message(message)
            .with_resource_type(asked.resource_type)
            .with_resource_name(asked.resource_name)
    });
    codec::encode(ctx, &IncrementalAlterConfigsResponse::default().with_responses(responses.collect()))
}

/// The names that no topic and no broker has as a setting. DescribeConfigs leaves out some settings while they are not set.
fn unknown_names(asked: &AlterConfigsResource) -> Vec<String> {
    let is_known = |name: &str| match ConfigResourceKind::from_code(asked.resource_type) {
        Some(ConfigResourceKind::Topic) => registry::topic_key(name).is_some(),
        _ => registry::altered_broker_key(name).is_some(),
    };
    asked.configs.iter().filter(|entry| !is_known(&entry.name)).map(|entry| entry.name.to_string()).collect()
}

/// Reads the certificates again if an accepted change of this broker asks for it. Files that cannot be used become its error.
async fn reload_certificates(
    shard: &Shard,
    ctx: &RequestContext,
    resources: &[AlterConfigsResource],
    results: &mut [Result<(), ApiError>],
) {
    let image = shard.image();
    let asks = |asked: &AlterConfigsResource| {
        asked.configs.iter().any(|c| is_reload(&shard.config, c) == Ok(true))
            && matches!(
                resource::to_alter(&shard.config, &image, asked.resource_type, asked.resource_name.as_str()),
                Ok(Target::ThisBroker)
            )
    };
    if let Some((_, result)) = resources.iter().zip(results).find(|(asked, result)| result.is_ok() && asks(asked)) {
        super::admin::announce(ctx, "reload-certificates", &shard.node_id().to_string(), String::new).await;
        let certificates = shard.net.certificates();
        *result = blocking::compute(move || certificates.reload()).await.map_err(|why| ApiError::new(ErrorCode::InvalidConfig, why));
    }
}

fn is_reload(config: &Config, entry: &AlterableConfig) -> Result<bool, AlterError> {
    match (AlterOp::from_code(entry.config_operation), &entry.value) {
        (Some(AlterOp::Set), Some(value)) => certificate_reload::is_asked(config, &entry.name, value),
        _ => Ok(false),
    }
}

/// The change of each resource, or the error. Yields regularly.
pub async fn plan(config: &Config, image: &MetadataImage, resources: &[AlterConfigsResource]) -> Vec<Plan> {
    alter_configs::plan_each(resources, |asked| (asked.resource_type, asked.resource_name.as_str()), |asked| plan_one(config, image, asked))
        .await
}

fn plan_one(config: &Config, image: &MetadataImage, asked: &AlterConfigsResource) -> Plan {
    if asked.resource_type == BROKER_LOGGER {
        // Log levels are not stored, so there is no record.
        return broker_logger::changes(config, asked).map(|_| None);
    }
    let target = resource::to_alter(config, image, asked.resource_type, asked.resource_name.as_str())?;
    let mut stored = Vec::with_capacity(asked.configs.len());
    for entry in &asked.configs {
        if !(matches!(target, Target::ThisBroker) && is_reload(config, entry)?) {
            stored.push(entry);
        }
    }
    let entries = stored.into_iter().map(|c| match AlterOp::from_code(c.config_operation) {
        Some(op) => Ok(AlterEntry { name: c.name.to_string(), op, value: c.value.as_ref().map(|v| v.to_string()) }),
        None => Err(AlterError::new(
            ErrorCode::InvalidRequest,
            format!("Operation {} is none of SET, DELETE, APPEND and SUBTRACT", c.config_operation),
        )),
    });
    let entries = entries.collect::<Result<Vec<_>, _>>()?;
    let (scope, resource) = (target.scope(), target.resource(config));
    let none = ConfigMap::new();
    let current = image.config(&resource).map_or(&none, AsRef::as_ref);
    let topic = if let Target::Topic(name) = target { name } else { "" };
    let set = with_topic_overrides(config, image, topic, |o| alter::incremental(config, scope, current, o, &entries))?;
    alter::check_set(config, image, scope, &set)?;
    resource::check_exists(image, &target)?;
    // Send only the named keys to the controller, so that concurrent changes of other keys are kept.
    let entries = entries.into_iter().map(|e| {
        let value = set.get(e.name.as_str()).map(|v| v.to_string());
        (e.name, value)
    });
    let entries: Vec<_> = entries.collect();
    Ok((!entries.is_empty()).then_some(ConfigAlteration { resource, replace_all: false, entries }))
}

#[cfg(test)]
mod tests {
    use futures_lite::future::block_on;
    use kafka_protocol::protocol::StrBytes;

    use super::*;
    use crate::controller::testing::World;

    type Entry = (&'static str, i8, Option<&'static str>);

    fn asked(kind: i8, name: &str, entries: &[Entry]) -> AlterConfigsResource {
        let config = |(k, op, v): &Entry| {
            AlterableConfig::default().with_name((*k).into()).with_config_operation(*op).with_value(v.map(StrBytes::from))
        };
        let configs = entries.iter().map(config).collect();
        AlterConfigsResource::default().with_resource_type(kind).with_resource_name(name.to_string().into()).with_configs(configs)
    }

    fn run(world: &mut World, resource: AlterConfigsResource) -> Result<(), (i16, String)> {
        let plan = block_on(plan(&Config::default(), &world.image, &[resource])).remove(0).map_err(|e| (e.code.code(), e.message))?;
        match plan {
            Some(alteration) => world.alter(alteration).map_err(|e| (e.code.code(), e.message.unwrap_or_default())),
            None => Ok(()),
        }
    }

    #[test]
    fn operations_build_on_each_other() {
        let mut world = World::with_topics(&["t"]);
        assert_eq!(run(&mut world, asked(2, "t", &[("cleanup.policy", 2, Some("compact")), ("retention.ms", 0, Some("5"))])), Ok(()));
        let set = |k: &str, v: &str| (k.to_string(), v.to_string());
        assert_eq!(world.topic_config("t"), vec![set("cleanup.policy", "delete,compact"), set("retention.ms", "5")]);
        assert_eq!(run(&mut world, asked(2, "t", &[("cleanup.policy", 3, Some("delete"))])), Ok(()));
        assert_eq!(world.topic_config("t"), vec![set("cleanup.policy", "compact"), set("retention.ms", "5")]);
        assert_eq!(run(&mut world, asked(2, "t", &[("cleanup.policy", 1, None), ("retention.ms", 1, None)])), Ok(()));
        assert!(world.topic_config("t").is_empty());
        assert_eq!(run(&mut world, asked(2, "t", &[])), Ok(()));
    }

    #[test]
    fn refusals_change_nothing() {
        let mut world = World::with_topics(&["t"]);
        for (resource, code) in [
            (asked(2, "t", &[("retention.ms", 0, Some("5")), ("segment.ms", 0, Some("0"))]), 40),
            (asked(2, "t", &[("retention.ms", 9, Some("5"))]), 42),
            (asked(2, "t", &[("retention.ms", 0, None)]), 42),
            (asked(2, "nope", &[("retention.ms", 0, Some("5"))]), 3),
            (asked(4, "1", &[("num.partitions", 0, Some("5"))]), 42),
            (asked(4, "2", &[("log.retention.ms", 0, Some("5"))]), 42),
            (asked(16, "m", &[("interval.ms", 0, Some("5"))]), 42),
            (asked(16, "m", &[("no.such", 0, Some("5"))]), 42),
            (asked(16, "m", &[("match", 0, Some("5"))]), 40),
            (asked(16, "m", &[("metrics", 2, Some("a"))]), 40),
            (asked(16, "", &[("metrics", 0, Some("a"))]), 42),
            (asked(32, "", &[("consumer.session.timeout.ms", 0, Some("45000"))]), 42),
            (asked(32, "g", &[("consumer.session.timeout.ms", 0, Some("1"))]), 40),
            (asked(32, "g", &[("x", 0, Some("5"))]), 40),
        ] {
            let what = format!("{resource:?}");
            assert_eq!(run(&mut world, resource).map_err(|e| e.0), Err(code), "{what}");
        }
        assert!(world.topic_config("t").is_empty());
    }

    #[test]
    fn groups_and_subscriptions_keep_their_settings() {
        let mut world = World::new();
        for (kind, name, key, value) in [(16, "m", "metrics", "a.,b."), (32, "g", "consumer.session.timeout.ms", "50000")] {
            assert_eq!(run(&mut world, asked(kind, name, &[(key, 0, Some(value))])), Ok(()));
            let set: Vec<_> = world.image.configs().filter(|(resource, _)| resource.kind as i8 == kind).collect();
            assert_eq!((set.len(), &*set[0].0.name, set[0].1.get(key).map(|v| &**v)), (1, name, Some(value)));
            assert_eq!(run(&mut world, asked(kind, name, &[(key, 1, None), ("no.such", 1, None)])), Ok(()));
            assert!(world.image.configs().all(|(resource, _)| resource.is_note()));
        }
    }

    #[test]
    fn any_node_of_a_cluster_takes_the_settings_of_another() {
        let drain = |name| asked(4, name, &[("broker.drained", 0, Some("TRUE"))]);
        let mut world = World::cluster(2);
        world.fence(2);
        assert_eq!(run(&mut world, drain("2")), Ok(()));
        assert!(world.image.is_drained(2.into()) && !world.image.is_drained(1.into()));
        assert_eq!(run(&mut world, drain("3")), Err((42, "Node 3 is not part of the cluster.".to_owned())));
        assert!(run(&mut world, drain("")).is_err_and(|(_, why)| why.contains("can only be set for one broker")));
        assert!(run(&mut World::new(), drain("1")).is_err_and(|(_, why)| why.contains("runs alone")));
    }

    #[test]
    fn a_default_of_all_brokers_reaches_topics() {
        let mut world = World::with_topics(&["t"]);
        assert_eq!(run(&mut world, asked(4, "", &[("log.retention.ms", 0, Some("9"))])), Ok(()));
        let settings = coreline_metadata::config::effective::topic_settings(&Config::default(), &world.image, "t");
        assert_eq!(settings.retention_ms, 9);
        assert_eq!(run(&mut world, asked(4, "1", &[("log.retention.ms", 0, Some("8"))])), Ok(()));
        assert_eq!(coreline_metadata::config::effective::topic_settings(&Config::default(), &world.image, "t").retention_ms, 8);
    }
}
