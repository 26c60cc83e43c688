//! Refuses the settings, topics, moves and decommissions after which `min.insync.racks` could not be met, each with its reason. Pure.

use coreline_metadata::racks::{LEADER_RACKS_KEY, MIN_RACKS_KEY, RackRules, asked_racks};
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay_batch;
use coreline_metadata::{ConfigResource, ConfigResourceKind, MetadataDelta, MetadataImage, TopicImage};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::BrokerId;

use crate::api::ApiError;

/// True if a topic or the default asks for several racks.
pub(super) fn is_min_set(image: &MetadataImage) -> bool {
    let stored = image.configs().filter_map(|(_, settings)| settings.get(MIN_RACKS_KEY).map(|value| &**value));
    stored.chain(image.cluster_texts(MIN_RACKS_KEY).next()).any(|value| asked_racks(value).is_some())
}

/// Checks one setting of a topic, or of all brokers, against the nodes.
pub(super) fn check_value(image: &MetadataImage, key: &str, value: &str) -> Result<(), ApiError> {
    let refuse = |why: String| Err(ApiError::new(ErrorCode::InvalidConfig, format!("{key}={value} is not possible: {why}.")));
    let min = asked_racks(value).filter(|_| key == MIN_RACKS_KEY);
    let is_rule = min.is_some() || key == LEADER_RACKS_KEY && !value.trim().is_empty();
    if is_rule && image.is_cluster() && !image.has_rack_rules() {
        return refuse("it needs rack.version 1, which comes on once every node is upgraded and running".to_owned());
    }
    match min {
        Some(_) if !image.is_cluster() => refuse("this node runs alone".to_owned()),
        Some(min) => check_racks(image, min).or_else(refuse),
        None => Ok(()),
    }
}

/// Checks that new replicas can be placed in so many racks. The error is a clause.
pub(super) fn check_racks(image: &MetadataImage, min: usize) -> Result<(), String> {
    let racks = Vec::from_iter(image.open_racks());
    match racks.len() {
        open if min <= open.max(1) => Ok(()),
        0 => Err("no node that takes replicas has a broker.rack".to_owned()),
        open => Err(format!("the nodes that take replicas are in {open} rack(s): {}", racks.join(", "))),
    }
}

/// Checks the records that change the settings of one resource. A lower minimum is always accepted, because it is the way out of trouble.
pub(super) fn check_alteration(image: &MetadataImage, resource: &ConfigResource, records: &[MetadataRecord]) -> Result<(), ApiError> {
    let stored = match *resource == ConfigResource::broker_default() {
        true => image.cluster_texts(MIN_RACKS_KEY).next().and_then(asked_racks),
        false => image.config(resource).and_then(|settings| settings.get(MIN_RACKS_KEY)).and_then(|value| asked_racks(value)),
    };
    let mut changes_min = false;
    for record in records {
        let MetadataRecord::Config { key, value, .. } = record else { continue };
        changes_min |= key == MIN_RACKS_KEY;
        if let Some(value) = value.as_deref().filter(|value| key != MIN_RACKS_KEY || asked_racks(value) > stored) {
            check_value(image, key, value)?;
        }
    }
    if !changes_min {
        return Ok(());
    }
    let mut after = image.clone();
    replay_batch(&mut after, &mut MetadataDelta::default(), records);
    let topics = match resource.kind {
        ConfigResourceKind::Topic => Vec::from_iter(after.topic_by_name(&resource.name)),
        _ => after.topics_sorted(),
    };
    for topic in topics.into_iter().filter(|topic| !topic.is_deleted()) {
        let rules = RackRules::of(&after, &topic.name);
        if rules.min() > RackRules::of(image, &topic.name).min() {
            check_topic(&after, topic, &rules)?;
        }
    }
    Ok(())
}

fn check_topic(image: &MetadataImage, topic: &TopicImage, rules: &RackRules) -> Result<(), ApiError> {
    let Some(index) = topic.partitions.iter().position(|partition| !rules.are_met_by(partition.target())) else { return Ok(()) };
    let (name, min, replicas) = (image.public_name(topic), rules.min(), topic.partitions[index].target());
    let next = match replicas.len() < min {
        true => format!("`coreline topic replicas {name} {min}` adds replicas"),
        false => "`coreline cluster balance` spreads them".to_owned(),
    };
    let racks = rules.count(replicas);
    let message = format!("{MIN_RACKS_KEY}={min} is not possible: the replicas of {name}:{index} are in {racks} rack(s); {next}.");
    Err(ApiError::new(ErrorCode::InvalidConfig, message))
}

/// Checks the replicas that a partition is to have.
pub(super) fn check_replicas(rules: &RackRules, index: i32, replicas: &[BrokerId]) -> Result<(), ApiError> {
    if rules.are_met_by(replicas) {
        return Ok(());
    }
    let (racks, min) = (rules.count(replicas), rules.min());
    let message = format!("The replicas of partition {index} would be in {racks} rack(s), and {MIN_RACKS_KEY} is {min}.");
    Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message))
}

/// Checks that the replicas of a node can go to racks that keep each topic's minimum.
pub(super) fn check_decommission(image: &MetadataImage, id: BrokerId) -> Result<(), String> {
    let others = image.brokers().filter(|node| node.id != id && !image.is_decommissioning(node.id));
    let open = Vec::from_iter(others.map(|node| node.id).filter(|other| !image.is_cordoned(*other)));
    for topic in image.topics().filter(|topic| !topic.is_deleted()) {
        let rules = RackRules::of(image, &topic.name);
        let can_move = |replicas: &[BrokerId]| {
            let staying = replicas.iter().filter(|other| **other != id);
            !replicas.contains(&id) || rules.are_met_by(&Vec::from_iter(staying.chain(&open).copied()))
        };
        if rules.min() > 1 && !topic.partitions.iter().all(|partition| can_move(partition.target())) {
            let (name, min) = (image.public_name(topic), rules.min());
            return Err(format!(
                "Topic {name} has {MIN_RACKS_KEY}={min}, but too few racks would remain. First add a node, or lower that."
            ));
        }
    }
    Ok(())
}
