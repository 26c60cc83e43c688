//! Decides the creation and deletion of topics. The checks, their order and their messages are Kafka's.
//!
//! The size of the whole request is checked first. Each new topic is then checked in this order: duplicate in the request, forbidden name,
//! invalid name, existence, collision, configuration, replication factor, number of partitions, size of the cluster, placement. The first
//! failed check is the topic's answer and does not affect the other topics.

use std::collections::{BTreeMap, BTreeSet};

use coreline_metadata::config::promise::{MIN_ISR_KEY, Promise};
use coreline_metadata::config::shortening::{how_to_unprotect, is_protected};
use coreline_metadata::config::tiering::{ENABLE_KEY, is_on};
use coreline_metadata::image::is_internal_topic;
use coreline_metadata::image::{GROUP_OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTION_STATE_TOPIC};
use coreline_metadata::partition::MIN_ISR_BY_REPLICAS;
use coreline_metadata::protocol_text;
use coreline_metadata::racks::RackRules;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::topic_name::{self, CLUSTER_METADATA_TOPIC};
use coreline_metadata::{ConfigResourceKind, MetadataImage, TopicImage};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::TopicId;
use coreline_wire::message::standby;

use super::decision::{Decision, Env};
use super::placement::{self, Replicas};
use super::spread::Spread;
use crate::api::{ApiError, CreatedTopic, DeletedTopic, NewTopic, TopicSelector};

/// Names and partitions of the earlier topics of the same request.
#[derive(Default)]
pub(super) struct Taken {
    names: BTreeSet<String>,
    forms: BTreeMap<String, String>,
    pub(super) partitions: usize,
    /// The load of the nodes, once a topic has needed it.
    nodes: Option<Spread>,
}

impl Taken {
    pub(super) fn nodes(&mut self, image: &MetadataImage, room: &std::sync::Arc<crate::room::Room>) -> &mut Spread {
        self.nodes.get_or_insert_with(|| Spread::of(image, room))
    }
}

/// One result per topic, in the request's order.
pub fn create_topics(
    image: &MetadataImage,
    topics: &[NewTopic],
    validate_only: bool,
    env: &mut Env<'_>,
) -> Decision<Vec<Result<CreatedTopic, ApiError>>> {
    if asked_partitions(topics, env) > env.limits.partitions_per_request_max {
        return Decision { records: Vec::new(), answer: topics.iter().map(|_| Err(too_many_partitions())).collect() };
    }
    let duplicates = duplicates(topics.iter().map(|topic| topic.name.as_str()));
    let mut records = Vec::new();
    let mut taken = Taken::default();
    let mut answer = Vec::with_capacity(topics.len());
    for topic in topics {
        let result = if duplicates.contains(topic.name.as_str()) {
            Err(duplicate_name())
        } else if let Err(error) = check_not_of_standby(&topic.name) {
            Err(error)
        } else {
            create_topic(image, topic, None, &mut taken, env).map(|(created, its_records)| {
                records.extend(its_records);
                created
            })
        };
        answer.push(result);
    }
    if validate_only {
        records.clear();
    }
    Decision { records, answer }
}

/// Total number of partitions in a request. If it is too large, all topics are refused, as in Kafka.
fn asked_partitions(topics: &[NewTopic], env: &Env<'_>) -> usize {
    let asked = |topic: &NewTopic| match topic.partitions {
        _ if !topic.assignments.is_empty() => topic.assignments.len(),
        -1 => usize::try_from(env.limits.partitions_default).unwrap_or(0),
        count => usize::try_from(count).unwrap_or(0),
    };
    topics.iter().map(asked).fold(0, usize::saturating_add)
}

pub(super) fn create_topic(
    image: &MetadataImage,
    topic: &NewTopic,
    id: Option<TopicId>,
    taken: &mut Taken,
    env: &mut Env<'_>,
) -> Result<(CreatedTopic, Vec<MetadataRecord>), ApiError> {
    check_name(image, &topic.name, taken)?;
    let mut configs = check_configs(image, topic, env)?;
    let id = id.unwrap_or_else(|| env.random.topic_id());
    let racks = RackRules::with(image, |key| configs.get(key).map(String::as_str));
    let partitions = place(image, (topic, &racks), id, taken, env)?;
    let count = partitions.len() as i32;
    let replication_factor = partitions.first().map_or(0, |replicas| replicas.replicas.len()) as i16;
    // A cordon has cost it the third replica. With two, the default would acknowledge a record that has only one copy.
    let is_default = topic.replication_factor == -1 && topic.assignments.is_empty() && !is_internal_topic(&topic.name);
    let is_short = replication_factor == 2 && env.limits.factor(taken.nodes(image, &env.limits.room).len()) > 2;
    if is_default && is_short && Promise::of(image, &topic.name).min_insync_replicas == MIN_ISR_BY_REPLICAS {
        configs.entry(MIN_ISR_KEY.to_owned()).or_insert("2".to_owned());
    }

    taken.partitions += partitions.len();
    taken.names.insert(topic.name.clone());
    if topic_name::may_collide(&topic.name) {
        taken.forms.insert(topic_name::collision_form(&topic.name), topic.name.clone());
    }

    let mut records = vec![MetadataRecord::Topic { id: id.0, name: topic.name.clone() }];
    records.extend(configs.iter().map(|(key, value)| MetadataRecord::Config {
        kind: ConfigResourceKind::Topic,
        resource: topic.name.clone(),
        key: key.clone(),
        value: Some(value.clone()),
    }));
    records.extend(partitions.into_iter().enumerate().map(|(index, replicas)| replicas.into_record(id, index as i32)));
    let created =
        CreatedTopic { name: topic.name.clone(), id, partitions: count, replication_factor, configs: configs.into_iter().collect() };
    Ok((created, records))
}

/// Refuses the names of a standby's own topic and its fallbacks. Such a topic on the live site could be neither copied nor locked.
pub(super) fn check_not_of_standby(name: &str) -> Result<(), ApiError> {
    let name_as = name.replace('.', "_");
    if name_as == standby::TOPIC || standby::is_fallback(&name_as) {
        return Err(ApiError::new(ErrorCode::InvalidTopicException, format!("The name {name} is reserved for standbys.")));
    }
    Ok(())
}

pub(super) fn check_name(image: &MetadataImage, name: &str, taken: &Taken) -> Result<(), ApiError> {
    if name == CLUSTER_METADATA_TOPIC {
        return Err(ApiError::new(ErrorCode::InvalidRequest, format!("The name {name} is reserved.")));
    }
    topic_name::validate(name).map_err(|message| ApiError::new(ErrorCode::InvalidTopicException, message))?;
    if image.topic_by_name(name).is_some() {
        return Err(ApiError::new(ErrorCode::TopicAlreadyExists, format!("A topic named '{name}' already exists.")));
    }
    // Diverges: two topics of one request must not collide with each other either.
    let form = topic_name::collision_form(name);
    let other = image.colliding_topic(name).map(|other| &**other).or_else(|| taken.forms.get(&form).map(String::as_str));
    if let Some(other) = other {
        let message = format!("The name '{name}' collides with '{other}': '.' and '_' count as the same");
        return Err(ApiError::new(ErrorCode::InvalidTopicException, message));
    }
    Ok(())
}

/// Checks the overrides. If a key occurs twice, its last value counts.
fn check_configs(image: &MetadataImage, topic: &NewTopic, env: &Env<'_>) -> Result<BTreeMap<String, String>, ApiError> {
    let mut configs = BTreeMap::new();
    for (key, value) in &topic.configs {
        let invalid = |message: String| ApiError::new(ErrorCode::InvalidConfig, message);
        let value = value.as_ref().ok_or_else(|| invalid(protocol_text::null_setting_of_new_topic(key)))?;
        env.configs.validate_topic_config(key, value).map_err(invalid)?;
        super::racks::check_value(image, key, value)?;
        configs.insert(key.clone(), value.clone());
    }
    if is_internal_topic(&topic.name) && is_on(configs.get(ENABLE_KEY).map(String::as_str)) {
        return Err(ApiError::new(ErrorCode::InvalidConfig, format!("an internal topic cannot have {ENABLE_KEY}")));
    }
    env.configs.validate_together(image, &configs).map_err(|message| ApiError::new(ErrorCode::InvalidConfig, message))?;
    Ok(configs)
}

/// Chooses the replicas of every partition of a new topic.
fn place(
    image: &MetadataImage,
    (topic, racks): (&NewTopic, &RackRules),
    id: TopicId,
    taken: &mut Taken,
    env: &Env<'_>,
) -> Result<Vec<Replicas>, ApiError> {
    let limits = env.limits;
    let room = |count: usize| {
        // Diverges: Kafka does not limit the number of partitions in the cluster.
        let in_request = taken.partitions + count;
        if has_room(image, in_request, limits.partitions_max) { Ok(()) } else { Err(too_many_partitions()) }
    };
    if !topic.assignments.is_empty() {
        room(topic.assignments.len())?;
        return placement::obey_racks(image, racks, 0, placement::manual(image, topic)?);
    }
    let refuse = |code, message: &str| Err(ApiError::new(code, message));
    if topic.replication_factor < -1 || topic.replication_factor == 0 {
        return refuse(ErrorCode::InvalidReplicationFactor, "A topic needs 1 or more replicas; -1 takes the default.");
    }
    if topic.partitions < -1 || topic.partitions == 0 {
        return refuse(ErrorCode::InvalidPartitions, "A topic needs 1 or more partitions; -1 takes the default.");
    }
    let count = usize::try_from(topic.partitions).unwrap_or(limits.partitions_default as usize);
    room(count)?;
    let nodes = taken.nodes(image, &limits.room);
    // The topics of coordinators get further replicas when a cordon ends (`maintain.rs`).
    let staying = if image.is_cluster() { nodes.len() - nodes.cordoned() } else { 1 };
    let default = limits.coordinator_factor(&topic.name, staying).unwrap_or(limits.factor(staying)).max(racks.min());
    placement::spread(image, nodes, id, count, usize::try_from(topic.replication_factor).unwrap_or(default), racks)
}

/// Whether the cluster may get so many more partitions. Deleted topics make way for them (`deletion_due.rs`).
pub(super) fn has_room(image: &MetadataImage, added: usize, partitions_max: usize) -> bool {
    // The first count is known, and the second one visits all deleted topics.
    image.partition_count() + added <= partitions_max || image.live_partition_count() + added <= partitions_max
}

/// Diverges: Kafka deletes the topic with the offsets of all groups, and creates it again.
const KEPT: &str =
    "__consumer_offsets holds the offsets of all groups and cannot be deleted: delete the groups that are not needed instead.";

/// The same for the topic of transactions.
const STATE_KEPT: &str = "__transaction_state holds the state of all transactions and cannot be deleted: open ones would never end.";

/// The same for the topic of share groups.
const SHARE_KEPT: &str = "__share_group_state holds the progress of all share groups and cannot be deleted: delete groups instead.";

/// Deletes topics for good. Returns one result per selector, in the request's order. A topic that is selected twice is not deleted.
pub fn delete_topics(image: &MetadataImage, topics: &[TopicSelector]) -> Decision<Vec<DeletedTopic>> {
    delete_topics_by(image, topics, |topic| vec![MetadataRecord::RemoveTopic { id: topic.id.0 }])
}

/// Why this topic cannot be deleted, if there is a reason.
pub(super) fn check_deletion(image: &MetadataImage, topic: &TopicImage) -> Result<(), ApiError> {
    let name = &*topic.name;
    let refuse = |why: &str| Err(ApiError::new(ErrorCode::TopicDeletionDisabled, why));
    match name {
        GROUP_OFFSETS_TOPIC => refuse(KEPT),
        TRANSACTION_STATE_TOPIC => refuse(STATE_KEPT),
        SHARE_STATE_TOPIC => refuse(SHARE_KEPT),
        _ if image.shrink_of(topic.id).is_some() => Err(super::import::is_closed(image, topic)),
        // Its protection is that of the source, where it was lifted before the deletion.
        _ if image.standby().is_some() => Ok(()),
        _ if is_protected(image, name) => refuse(&format!("The topic is protected: {}.", how_to_unprotect(name))),
        _ => Ok(()),
    }
}

/// As [`delete_topics`], with the records that `remove` returns for each topic.
pub(super) fn delete_topics_by(
    image: &MetadataImage,
    topics: &[TopicSelector],
    remove: impl Fn(&TopicImage) -> Vec<MetadataRecord>,
) -> Decision<Vec<DeletedTopic>> {
    let resolve = |selector: &TopicSelector| match selector {
        TopicSelector::Name(name) => image.topic_by_name(name),
        TopicSelector::Id(id) => image.live_topic(*id),
    };
    let mut times: BTreeMap<TopicId, usize> = BTreeMap::new();
    for topic in topics.iter().filter_map(resolve) {
        *times.entry(topic.id).or_default() += 1;
    }
    // A duplicate selector gets its own error, even if there is no such topic.
    let mut asked = BTreeMap::new();
    for selector in topics {
        *asked.entry(selector).or_insert(0) += 1;
    }
    let mut records = Vec::new();
    let mut answer = Vec::with_capacity(topics.len());
    for selector in topics {
        let known = resolve(selector);
        let twice = asked.get(selector).is_some_and(|times| *times > 1);
        let result = match (known, selector) {
            (known, selector) if twice || known.is_some_and(|topic| times.get(&topic.id).is_some_and(|times| *times > 1)) => {
                Err(match selector {
                    TopicSelector::Name(_) => duplicate_name(),
                    TopicSelector::Id(_) => ApiError::new(ErrorCode::InvalidRequest, "The request has this topic id twice."),
                })
            }
            (Some(topic), _) => check_deletion(image, topic).map(|()| records.extend(remove(topic))),
            (None, TopicSelector::Name(_)) => Err(ApiError::new(ErrorCode::UnknownTopicOrPartition, "The topic does not exist.")),
            (None, TopicSelector::Id(_)) => Err(ApiError::new(ErrorCode::UnknownTopicId, "No topic has this id.")),
        };
        let (name, id) = match selector {
            TopicSelector::Name(name) => (Some(name.clone()), known.filter(|_| result.is_ok()).map_or(TopicId::ZERO, |topic| topic.id)),
            TopicSelector::Id(id) => (known.map(|topic| topic.name.to_string()), *id),
        };
        answer.push(DeletedTopic { name, id, result });
    }
    Decision { records, answer }
}

/// Names that occur more than once.
pub(super) fn duplicates<'a>(names: impl Iterator<Item = &'a str>) -> BTreeSet<&'a str> {
    let mut seen = BTreeSet::new();
    names.filter(|name| !seen.insert(*name)).collect()
}

pub(super) fn duplicate_name() -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, "The request names this topic twice.")
}

pub(super) fn too_many_partitions() -> ApiError {
    ApiError::new(ErrorCode::PolicyViolation, "These are more partitions than one request may add or the cluster may have.")
}
