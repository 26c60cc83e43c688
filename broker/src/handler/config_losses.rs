//! Finds the records that changes of settings would delete, and refuses for a protected topic whatever lets records go sooner.
//!
//! The controller has the last word on a protection (`controller/src/config.rs`). The refusal here counts the records, and also knows those
//! that came late.

use std::collections::BTreeMap;
use std::rc::Rc;

use coreline_client::configs::Loss;
use coreline_dataplane::request::RequestContext;
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::shard::topic::{deletion, losses};
use coreline_dataplane::shard::{Shard, catch_up};
use coreline_metadata::config::Config;
use coreline_metadata::config::alter::AlterError;
use coreline_metadata::config::shortening::{Shortening, advice, is_guarded};
use coreline_metadata::deleted::former_name;
use coreline_metadata::image::is_coordinator_topic;
use coreline_metadata::{ConfigResource, ConfigResourceKind, MetadataImage};
use coreline_wire::TopicId;
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;

use super::alter_configs::{Plan, STEPS_OF_A_RESOURCE};
use crate::controller::config::image_after;

/// A preview looks as far ahead as the next round of retention, but at least so far.
const LOOKS_AHEAD_MS: i64 = 300_000;

/// Replaces the plans that a protected topic refuses. With `counts_all`, returns the losses of each plan in all topics.
pub(super) async fn check(shard: &Rc<Shard>, ctx: &RequestContext, plans: &mut [Plan], counts_all: bool) -> Vec<Vec<Loss>> {
    let (first, gate) = (shard.image(), shard.gate(ctx));
    let (mut before, mut caught_up) = (MetadataImage::clone(&first), None);
    let within_ms = shard.config.effective(&first).log_retention_check_interval_ms.max(LOOKS_AHEAD_MS);
    let shown = |name: &str| gate.sees(ResourceType::Topic, name).then(|| name.to_owned());
    let mut all = vec![Vec::new(); plans.len()];
    for (plan, found) in plans.iter_mut().zip(&mut all) {
        let Ok(Some(alteration)) = plan else { continue };
        let resource = &alteration.resource;
        // Each plan builds on the earlier ones: two that are harmless alone may delete together.
        let after = image_after(&before, alteration);
        let mut topics = shortened(&shard.config, (&before, &after), resource).await;
        if !topics.is_empty() && caught_up.is_none() {
            // Another node may have acknowledged a protection a moment ago.
            catch_up::for_request(shard).await;
            caught_up = Some(shard.image());
        }
        let is_guarded = |topic: &str| is_guarded(&before, topic) || caught_up.as_ref().is_some_and(|now| is_guarded(now, topic));
        // The logs of a deleted topic are closed, so nobody can count.
        for (id, shortening) in topics.extract_if(.., |(id, _)| first.deleted_topic(*id).is_some()) {
            let Some(topic) = first.deleted_topic(id).filter(|_| counts_all && shortening.tightens_limits()) else { continue };
            found.push(Loss {
                topic: shown(former_name(&topic.name)),
                unknown_partitions: topic.partitions.len() as u32,
                cause: format!("{} if that deleted topic is brought back", shortening.cause()),
                ..Loss::default()
            });
        }
        topics.retain(|(id, _)| counts_all || first.topic_name(*id).is_some_and(|name| is_guarded(name)));
        let counts = losses::of_topics(shard, &topics, within_ms).await;
        let (mut pace, mut refusal) = (Pace::new(), None);
        for (id, shortening) in topics {
            pace.step().await;
            let Some((name, count)) = first.topic_name(id).zip(counts.get(&id)) else { continue };
            let losses::Forecast { at_once, expiring, compacted, later } = count.forecast;
            let loss = Loss {
                topic: shown(name),
                records: at_once.saturating_add(expiring).saturating_add(compacted),
                expiring,
                within_ms,
                compacted,
                later,
                unknown_partitions: count.unknown_partitions,
                cause: shortening.cause(),
                is_only_sooner: !shortening.tightens_limits() && at_once == 0 && expiring == 0,
                is_purged: false,
            };
            if is_guarded(name) && (shortening.concerns_all() || loss.is_near() || later > 0) {
                refusal.get_or_insert_with(|| refusal_of(&loss, resource));
            }
            found.push(loss);
        }
        for note in before.deletions().filter(|_| counts_all && resource.kind == ConfigResourceKind::Broker) {
            pace.steps(STEPS_OF_A_RESOURCE).await;
            let is_left = |image| !deletion::time_left(shard, image, note).is_zero();
            if is_left(&before) && !is_left(&after) {
                found.push(Loss {
                    topic: shown(note.0),
                    cause: "the new file.delete.delay.ms".to_owned(),
                    is_purged: true,
                    ..Loss::default()
                });
            }
        }
        match refusal {
            Some(error) => *plan = Err(error),
            None => before = after,
        }
    }
    all
}

/// The error for the loss of a protected topic by a change of this resource.
pub(crate) fn refusal_of(loss: &Loss, resource: &ConfigResource) -> AlterError {
    let advice = advice(loss.topic.as_deref().unwrap_or("TOPIC"), resource.kind == ConfigResourceKind::Broker);
    AlterError::new(ErrorCode::PolicyViolation, format!("The change {loss}. {advice}"))
}

/// The topics that keep less after a change of this resource, also deleted ones that can be brought back.
pub(crate) async fn shortened(
    config: &Config,
    (before, after): (&MetadataImage, &MetadataImage),
    resource: &ConfigResource,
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
        if !is_coordinator_topic(name) {
            let shortening = *known.entry(before.topic_config(name)).or_insert_with(|| Shortening::of(config, before, after, name));
            found.extend(shortening.map(|shortening| (topic.id, shortening)));
        }
    }
    found
}
