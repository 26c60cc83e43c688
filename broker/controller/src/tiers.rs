//! Decides about tiers: they begin and end with their topic's setting, and only the present leader of a partition changes its entry.

use std::collections::BTreeMap;

use coreline_metadata::config::tiering::{DELETE_ON_DISABLE_KEY, ENABLE_KEY, is_on};
use coreline_metadata::planted::planted;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::tiers::TierRecord;
use coreline_metadata::{ConfigResourceKind, MetadataImage, feature};
use coreline_tier::entry::{Change, Entry};
use coreline_tier::lease::Lease;
use coreline_tier::name::Id;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::api::{ApiError, ConfigAlteration};
use crate::decision::{Decision, Randomness};

/// What a node asks about tiers. Variants are only added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TierRequest {
    /// Change the entries of partitions that this node leads. There is an answer for each.
    Change {
        /// The node.
        leader: BrokerId,
        /// The changes.
        changes: Vec<TierChange>,
    },
    /// Replace the lease, unless another node has been faster.
    Lease {
        /// The newest token that the node knows.
        after: Option<Id>,
        /// The new lease.
        lease: Lease,
    },
    /// The folder of a dropped tier is empty.
    Emptied(Id),
}

/// A change of one partition's entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TierChange {
    /// The partition.
    pub partition: TopicPartition,
    /// Its tier, which may have been replaced meanwhile.
    pub tier: Id,
    /// The epoch in which the leader has decided.
    pub leader_epoch: LeaderEpoch,
    /// The change.
    pub change: Change,
}

/// Answers whether each part of the request is granted.
pub(crate) fn decide(image: &MetadataImage, request: &TierRequest) -> Decision<Vec<bool>> {
    let one =
        |record: Option<TierRecord>| Decision { answer: vec![record.is_some()], records: Vec::from_iter(record.map(MetadataRecord::Tier)) };
    match request {
        TierRequest::Change { leader, changes } => change_entries(image, *leader, changes),
        TierRequest::Lease { after, lease } => {
            let is_next = image.has_level(feature::TIER, 1) && image.tiers.lease.as_ref().and_then(Lease::token) == *after;
            one(is_next.then(|| TierRecord::Lease(lease.clone())))
        }
        TierRequest::Emptied(id) => one(image.tiers.dropped.contains_key(id).then_some(TierRecord::Dropped(*id, None))),
    }
}

fn change_entries(image: &MetadataImage, leader: BrokerId, changes: &[TierChange]) -> Decision<Vec<bool>> {
    let mut changed: BTreeMap<TopicPartition, Entry> = BTreeMap::new();
    let mut grant = |asked: &TierChange| {
        let partition = image.partition(asked.partition)?;
        let leads = (partition.leader, partition.leader_epoch) == (leader, asked.leader_epoch) || planted!(DeposedLeaderCommitsPack);
        let (_, stored) = image.tiers.of(asked.partition).filter(|(tier, _)| *tier == asked.tier && leads)?;
        let next = changed.get(&asked.partition).unwrap_or(&stored).after(&asked.change)?;
        if next != *stored {
            changed.insert(asked.partition, next);
        }
        Some(())
    };
    let answer = changes.iter().map(|asked| grant(asked).is_some()).collect();
    let records = changed.into_iter().map(|(partition, entry)| MetadataRecord::Tier(TierRecord::Entry(partition, Box::new(entry))));
    Decision { records: records.collect(), answer }
}

/// Checks an alteration against the newest metadata, which the node that has received it may lack.
pub(crate) fn check_alteration(image: &MetadataImage, alteration: &ConfigAlteration) -> Result<(), ApiError> {
    let resource = &alteration.resource;
    let Some(topic) = image.topic_id(&resource.name).filter(|_| resource.kind == ConfigResourceKind::Topic) else { return Ok(()) };
    let value = |key: &str| match alteration.entries.iter().find(|(name, _)| name == key) {
        Some((_, value)) => value.as_deref(),
        None => image.config(resource).filter(|_| !alteration.replace_all)?.get(key).map(|value| &**value),
    };
    let is_compacted = value("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
    let why = match (image.tiers.topics.contains_key(&topic), is_on(value(ENABLE_KEY))) {
        (true, false) if !is_on(value(DELETE_ON_DISABLE_KEY)) => format!(
            "switching {ENABLE_KEY} off deletes the records in the tier, so it needs {DELETE_ON_DISABLE_KEY}=true. To keep them and \
             upload no more, set remote.log.copy.disable=true instead"
        ),
        (_, true) if is_compacted => format!("a topic with {ENABLE_KEY} cannot be compacted"),
        (false, true) if image.shrink_of(topic).is_some() => format!("{ENABLE_KEY} cannot be set while the topic is being shrunk"),
        (false, true) if coreline_metadata::image::is_internal_topic(&resource.name) => {
            format!("an internal topic cannot have {ENABLE_KEY}")
        }
        (false, true) if !image.has_level(feature::TIER, 1) => format!("{ENABLE_KEY} needs {} 1", feature::TIER),
        _ => return Ok(()),
    };
    Err(ApiError::new(ErrorCode::InvalidConfig, why))
}

/// Adds the beginnings and ends of tiers that follow from the settings in a decision.
pub(crate) fn with_tiers<T>(image: &MetadataImage, mut decision: Decision<T>, random: &mut dyn Randomness) -> Decision<T> {
    let mut created = BTreeMap::new();
    let mut wanted = BTreeMap::new();
    for record in &decision.records {
        match record {
            MetadataRecord::Topic { id, name } => _ = created.insert(name.as_str(), TopicId(*id)),
            MetadataRecord::Config { kind: ConfigResourceKind::Topic, resource, key, value } if key == ENABLE_KEY => {
                let topic = created.get(resource.as_str()).copied().or_else(|| image.topic_id(resource));
                wanted.extend(topic.map(|topic| (topic, is_on(value.as_deref()))));
            }
            _ => {}
        }
    }
    for (topic, is_wanted) in wanted {
        match (image.tiers.topics.contains_key(&topic), is_wanted) {
            (false, true) => decision.records.push(MetadataRecord::Tier(TierRecord::Begin(topic, Id(random.bytes16())))),
            (true, false) => decision.records.push(MetadataRecord::Tier(TierRecord::End(topic))),
            _ => {}
        }
    }
    decision
}
