//! Decides about tiers: they begin and end with their topic's setting, and only the present leader of a partition changes its entry.

use std::collections::{BTreeMap, BTreeSet};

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
    let mut removed = BTreeSet::new();
    for record in &decision.records {
        match record {
            // A renamed topic keeps its tier.
            MetadataRecord::Topic { id, .. } if *id == coreline_metadata::deleted::legacy::STAND_IN.0 => return decision,
            MetadataRecord::Topic { id, name } => _ = created.insert(name.as_str(), TopicId(*id)),
            MetadataRecord::RemoveTopic { id } => _ = removed.insert(TopicId(*id)),
            MetadataRecord::Config { kind: ConfigResourceKind::Topic, resource, key, value } if key == ENABLE_KEY => {
                let topic = created.get(resource.as_str()).copied().or_else(|| image.topic_id(resource));
                wanted.extend(topic.map(|topic| (topic, is_on(value.as_deref()))));
            }
            _ => {}
        }
    }
    for (topic, is_wanted) in wanted {
        // A restore may remove a deleted topic, whose tier ends with it, and create another with the same id.
        let has_tier = image.tiers.topics.contains_key(&topic) && !removed.contains(&topic);
        match (has_tier, is_wanted) {
            (false, true) => decision.records.push(MetadataRecord::Tier(TierRecord::Begin(topic, Id(random.bytes16())))),
            (true, false) => decision.records.push(MetadataRecord::Tier(TierRecord::End(topic))),
            _ => {}
        }
    }
    decision
}

#[cfg(test)]
mod tests {
    use coreline_metadata::ConfigResource;
    use coreline_metadata::planted::bugs::{Bug, PLANTED};
    use coreline_wire::ids::Offset;

    use super::*;
    use crate::api::{ControllerRequest, ControllerResponse, TopicSelector};
    use crate::testing::World;

    /// Two nodes with the topic `t`, which node 1 leads.
    fn world() -> World {
        let mut world = World::cluster(2);
        world.apply(&[feature::CORELINE, feature::TIER].map(|name| MetadataRecord::FeatureLevel { name: name.to_owned(), level: 1 }));
        world.create_with_assignment("t", vec![vec![1, 2]]);
        world
    }

    fn switch(world: &mut World, is_on: bool) {
        let (kind, value) = (ConfigResourceKind::Topic, Some(is_on.to_string()));
        let records = vec![MetadataRecord::Config { kind, resource: "t".to_owned(), key: ENABLE_KEY.to_owned(), value }];
        let decision = with_tiers(&world.image, Decision { records, answer: () }, &mut world.random);
        world.apply(&decision.records);
    }

    fn tier(world: &World) -> Id {
        world.image.tiers.of(world.first_of("t")).unwrap().0
    }

    fn trim(world: &World, log_start: i64) -> TierChange {
        let change = Change::Trim { log_start: Offset::new(log_start), first: None };
        TierChange { partition: world.first_of("t"), tier: tier(world), leader_epoch: world.partition("t").leader_epoch, change }
    }

    fn ask(world: &mut World, request: TierRequest) -> Vec<bool> {
        let ControllerResponse::Tier(granted) = world.submit(&ControllerRequest::Tier(request)) else { panic!("another answer") };
        granted
    }

    fn change(world: &mut World, leader: i32, changes: &[&TierChange]) -> Vec<bool> {
        ask(world, TierRequest::Change { leader: BrokerId::new(leader), changes: changes.iter().copied().cloned().collect() })
    }

    #[test]
    fn only_the_present_leader_changes_an_entry() {
        let mut world = world();
        switch(&mut world, true);
        let (five, three, nine) = (trim(&world, 5), trim(&world, 3), trim(&world, 9));
        assert_eq!(change(&mut world, 2, &[&five]), [false]);
        assert_eq!(change(&mut world, 1, &[&five, &three]), [true, true]);
        world.fence(1);
        assert_eq!(world.partition("t").leader.get(), 2);
        assert_eq!([1, 2].map(|node| change(&mut world, node, &[&nine])), [[false], [false]]);
        assert_eq!(world.image.tiers.of(nine.partition).unwrap().1.log_start.get(), 5);
        PLANTED.set(Some(Bug::DeposedLeaderCommitsPack));
        let with_bug = change(&mut world, 1, &[&nine]);
        PLANTED.set(None);
        assert_eq!(with_bug, [true], "the planted bug is not found");
    }

    #[test]
    fn a_tier_ends_with_its_setting_or_its_topic_and_is_remembered_until_it_is_empty() {
        let mut world = world();
        switch(&mut world, true);
        let (first, late) = (tier(&world), trim(&world, 5));
        switch(&mut world, true);
        assert_eq!(ask(&mut world, TierRequest::Emptied(first)), [false]);
        switch(&mut world, false);
        switch(&mut world, true);
        let second = tier(&world);
        assert_eq!(change(&mut world, 1, &[&late]), [false]);
        world.submit(&ControllerRequest::DeleteTopics { topics: vec![TopicSelector::Name("t".to_owned())] });
        assert_eq!(world.image.tiers.dropped, BTreeMap::from([(first, 1), (second, 1)]));
        assert_eq!([first, second].map(|id| ask(&mut world, TierRequest::Emptied(id))), [[true], [true]]);
        assert!(world.image.tiers.is_idle());
    }

    #[test]
    fn a_topic_that_takes_the_id_of_a_removed_one_gets_a_tier_of_its_own() {
        let mut world = world();
        switch(&mut world, true);
        let (first, id) = (tier(&world), world.first_of("t").topic);
        let (kind, value) = (ConfigResourceKind::Topic, Some("true".to_owned()));
        let records = vec![
            MetadataRecord::RemoveTopic { id: id.0 },
            MetadataRecord::Topic { id: id.0, name: "t".to_owned() },
            MetadataRecord::Config { kind, resource: "t".to_owned(), key: ENABLE_KEY.to_owned(), value },
        ];
        let decision = with_tiers(&world.image, Decision { records, answer: () }, &mut world.random);
        let last = decision.records.last();
        assert!(matches!(last, Some(MetadataRecord::Tier(TierRecord::Begin(topic, tier))) if *topic == id && *tier != first), "{last:?}");
    }

    #[test]
    fn of_two_renewals_of_one_lease_the_first_counts() {
        let mut world = world();
        let lease = Lease { store: Id([9; 16]), founder: BrokerId::new(1), tokens: vec![Id([1; 16])] };
        let (one, other) = (lease.renewed(Id([2; 16])), lease.renewed(Id([3; 16])));
        for (after, next, is_granted) in
            [(None, &lease, true), (None, &one, false), (lease.token(), &one, true), (lease.token(), &other, false)]
        {
            assert_eq!(ask(&mut world, TierRequest::Lease { after, lease: next.clone() }), [is_granted]);
        }
        assert_eq!(world.image.tiers.lease, Some(one));
    }

    #[test]
    fn a_tier_is_neither_compacted_nor_switched_off_by_accident() {
        let mut world = world();
        switch(&mut world, true);
        let refusal = |replace_all, entries: &[(&str, Option<&str>)]| {
            let entries = entries.iter().map(|(key, value)| ((*key).to_owned(), value.map(str::to_owned))).collect();
            let alteration = ConfigAlteration { resource: ConfigResource::topic("t"), replace_all, entries };
            check_alteration(&world.image, &alteration).err().map(|error| format!("{error:?}")).unwrap_or_default()
        };
        assert!(refusal(false, &[(ENABLE_KEY, Some("false"))]).contains(DELETE_ON_DISABLE_KEY));
        assert!(refusal(false, &[(ENABLE_KEY, None)]).contains(DELETE_ON_DISABLE_KEY));
        assert!(refusal(true, &[("retention.ms", Some("5"))]).contains(DELETE_ON_DISABLE_KEY));
        assert!(refusal(false, &[("cleanup.policy", Some("delete,compact"))]).contains("cannot be compacted"));
        assert_eq!(refusal(false, &[("retention.ms", Some("5"))]), "");
        assert_eq!(refusal(false, &[(ENABLE_KEY, Some("false")), (DELETE_ON_DISABLE_KEY, Some("true"))]), "");
    }
}
