//! Finds the records that changes of settings would delete at once, and refuses those changes for protected topics.

use std::collections::BTreeMap;
use std::rc::Rc;

use coreline_client::configs::Loss;
use coreline_dataplane::request::RequestContext;
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::topic::losses;
use coreline_metadata::config::Config;
use coreline_metadata::config::alter::AlterError;
use coreline_metadata::config::shortening::{Shortening, how_to_unprotect, is_protected};
use coreline_metadata::image::is_coordinator_topic;
use coreline_metadata::{ConfigResource, ConfigResourceKind, MetadataImage};
use coreline_wire::TopicId;
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;

use super::alter_configs::{Plan, STEPS_OF_A_RESOURCE};
use crate::controller::config::image_after;

/// Replaces the plans that would delete records of a protected topic. With `counts_all`, returns the losses of each plan in all topics.
pub(super) async fn check(shard: &Rc<Shard>, ctx: &RequestContext, plans: &mut [Plan], counts_all: bool) -> Vec<Vec<Loss>> {
    let first = shard.image();
    let mut before = MetadataImage::clone(&first);
    // Nothing is deleted while a topic is closed, and a migration must pass on what the source has done.
    let is_guarded = |topic: &str| is_protected(&first, topic) && !first.is_closed(topic);
    let mut all = vec![Vec::new(); plans.len()];
    for (plan, found) in plans.iter_mut().zip(&mut all) {
        let Ok(Some(alteration)) = plan else { continue };
        let resource = &alteration.resource;
        if !counts_all && resource.kind != ConfigResourceKind::Broker && !is_guarded(&resource.name) {
            continue;
        }
        // Each plan builds on the earlier ones: two that are harmless alone may delete together.
        let after = image_after(&before, alteration);
        let topics = shortened(&shard.config, (&before, &after), resource, |topic| counts_all || is_guarded(topic)).await;
        let counts = losses::of_topics(shard, &topics).await;
        let (gate, mut pace, mut refusal) = (shard.gate(ctx), Pace::new(), None);
        for (id, shortening) in topics {
            pace.step().await;
            let count = counts.get(&id).filter(|count| count.records > 0 || count.unknown_partitions > 0);
            let Some((name, count)) = first.topic_name(id).zip(count) else { continue };
            let topic = gate.sees(ResourceType::Topic, name).then(|| name.to_string());
            let loss = Loss { topic, records: count.records, unknown_partitions: count.unknown_partitions, cause: shortening.cause() };
            if is_guarded(name) {
                refusal.get_or_insert_with(|| refusal_of(&loss));
            }
            found.push(loss);
        }
        match refusal {
            Some(error) => *plan = Err(error),
            None => before = after,
        }
    }
    all
}

/// The error for the loss of a protected topic.
pub(crate) fn refusal_of(loss: &Loss) -> AlterError {
    let how = how_to_unprotect(loss.topic.as_deref().unwrap_or("TOPIC"));
    AlterError::new(ErrorCode::PolicyViolation, format!("The change {loss}. That topic is protected: {how}"))
}

/// Those of the wanted topics that keep less after a change of this resource.
pub(crate) async fn shortened(
    config: &Config,
    (before, after): (&MetadataImage, &MetadataImage),
    resource: &ConfigResource,
    is_wanted: impl Fn(&str) -> bool,
) -> Vec<(TopicId, Shortening)> {
    let topics = match resource.kind {
        ConfigResourceKind::Topic => Vec::from_iter(before.topic_by_name(&resource.name)),
        ConfigResourceKind::Broker => before.topics().collect(),
        ConfigResourceKind::Group | ConfigResourceKind::ClientMetrics => Vec::new(),
    };
    // Many topics have the same settings, and working them out takes long.
    let (mut pace, mut known, mut found) = (Pace::new(), BTreeMap::new(), Vec::new());
    pace.steps(STEPS_OF_A_RESOURCE).await;
    for topic in topics {
        pace.step().await;
        let name = &*topic.name;
        if !topic.is_deleted() && !is_coordinator_topic(name) && is_wanted(name) {
            let shortening = *known.entry(before.topic_config(name)).or_insert_with(|| Shortening::of(config, before, after, name));
            found.extend(shortening.map(|shortening| (topic.id, shortening)));
        }
    }
    found
}
