//! The cluster's features (KIP-584), their levels, and the decision to change a finalized level.
//!
//! `group.version` is listed only if the API table has ConsumerGroupHeartbeat. `metadata.version` has one level, that of the records this
//! build writes. Error codes and messages are those of Apache Kafka 4.3.1. Callers: `decide`, `broker` (first registration), ApiVersions.

use std::collections::BTreeMap;

use coreline_metadata::config::balance::{self, BalanceMode};
use coreline_metadata::feature::{BALANCE, CORELINE, DELETION, RACK, SAFETY, SCHEMA, SHARD, SHARE, STANDBY, STREAMS, TIER, UNSTORED_ALONE};
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::{ConfigResource, ConfigResourceKind, MetadataImage};
use coreline_wire::api;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::BrokerId;

use super::decision::Decision;
use crate::api::{ApiError, FeatureUpdate, UpgradeType};

/// Feature that reports the metadata format to tools.
pub(crate) const METADATA_VERSION_FEATURE: &str = "metadata.version";
/// Its level: Kafka's 4.1-IV1, the release whose APIs are served.
pub(crate) const METADATA_VERSION: i16 = 27;

/// Feature that lets groups use the new consumer protocol (KIP-848): 1 on, 0 off.
pub(crate) const GROUP_VERSION_FEATURE: &str = "group.version";
/// Feature that tells clients which protocol of transactions to use: from level 2 on that of KIP-890. Both are served at any level.
pub(crate) const TRANSACTION_VERSION_FEATURE: &str = "transaction.version";
/// Stored for level 0 of a feature that comes on by itself. A level of 0 is not stored, and a cluster without one gets the newest.
const SWITCHED_OFF: i16 = -1;

/// API key of ConsumerGroupHeartbeat, which `group.version` enables.
const CONSUMER_GROUP_HEARTBEAT: i16 = 68;

/// A feature that this build supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    /// Its name in Kafka.
    pub name: &'static str,
    /// Lowest level.
    pub min: i16,
    /// Highest level.
    pub max: i16,
    /// Level that a new cluster starts with.
    pub initial: i16,
}

/// The features that come on once all nodes have them.
const OF_ALL_NODES: [Feature; 11] = [
    Feature { name: BALANCE, min: 0, max: 1, initial: 1 },
    Feature { name: CORELINE, min: 0, max: 1, initial: 1 },
    Feature { name: DELETION, min: 0, max: 1, initial: 1 },
    Feature { name: RACK, min: 0, max: 1, initial: 1 },
    Feature { name: SAFETY, min: 0, max: 1, initial: 1 },
    Feature { name: SCHEMA, min: 0, max: 1, initial: 1 },
    Feature { name: SHARD, min: 0, max: 1, initial: 1 },
    Feature { name: SHARE, min: 0, max: 2, initial: 2 },
    Feature { name: STANDBY, min: 0, max: 1, initial: 1 },
    Feature { name: STREAMS, min: 0, max: 1, initial: 1 },
    Feature { name: TIER, min: 0, max: 1, initial: 1 },
];

/// The supported features, sorted by name.
pub fn supported() -> impl Iterator<Item = Feature> {
    let group = Feature { name: GROUP_VERSION_FEATURE, min: 0, max: 1, initial: 1 };
    let metadata = Feature { name: METADATA_VERSION_FEATURE, min: METADATA_VERSION, max: METADATA_VERSION, initial: METADATA_VERSION };
    let group = api::find(CONSUMER_GROUP_HEARTBEAT).map(|_| group);
    let [balance, own, deletion, rack, safety, schema, shard, share, standby, streams, tier] = OF_ALL_NODES;
    let transaction = Feature { name: TRANSACTION_VERSION_FEATURE, min: 0, max: 2, initial: 2 };
    [balance, own, deletion].into_iter().chain(group).chain([
        metadata,
        rack,
        safety,
        schema,
        shard,
        share,
        standby,
        streams,
        tier,
        transaction,
    ])
}

pub(super) fn needs_all_nodes(name: &str) -> bool {
    OF_ALL_NODES.iter().any(|feature| feature.name == name)
}

/// The records that switch on what has waited for the last upgrade. `upgraded` has the ids and broker epochs of the nodes that are known
/// to have these features. A node that is down may be an older one, so it holds them back.
pub fn after_upgrade(image: &MetadataImage, upgraded: &[(BrokerId, i64)]) -> Vec<MetadataRecord> {
    let all = image.is_cluster() && image.brokers().all(|broker| upgraded.contains(&(broker.id, broker.epoch)));
    let due = OF_ALL_NODES.iter().filter(|feature| all && image.feature(feature.name).is_none());
    let levels = due.map(|feature| MetadataRecord::FeatureLevel { name: feature.name.to_owned(), level: feature.initial });
    // An operator has placed the replicas of an upgraded cluster, so nothing moves until they ask for it.
    let has_mode = image.config(&ConfigResource::broker_default()).is_some_and(|settings| settings.contains_key(balance::MODE_KEY));
    let advise = (all && image.feature(BALANCE).is_none() && !has_mode).then(|| MetadataRecord::Config {
        kind: ConfigResourceKind::Broker,
        resource: String::new(),
        key: balance::MODE_KEY.to_owned(),
        value: Some(BalanceMode::Advise.name().to_owned()),
    });
    levels.chain(advise).collect()
}

/// True when groups may use the new consumer protocol.
pub fn consumer_groups_enabled(image: &MetadataImage) -> bool {
    image.feature(GROUP_VERSION_FEATURE).is_some_and(|level| level >= 1)
}

/// Applies all updates, or returns the first error and applies none. Error messages name this node, `node`.
pub fn update_features(
    image: &MetadataImage,
    updates: &[FeatureUpdate],
    validate_only: bool,
    node: BrokerId,
) -> Decision<Result<(), ApiError>> {
    // If a name occurs twice, its last entry counts.
    let by_name: BTreeMap<&str, &FeatureUpdate> = updates.iter().map(|update| (update.name.as_str(), update)).collect();
    let mut records = Vec::new();
    for update in by_name.values() {
        match check(image, update, node) {
            Err(error) => return Decision { records: Vec::new(), answer: Err(error) },
            Ok(current) if current != update.level => {
                let level = match (update.name.as_str(), update.level) {
                    (name, 1..) if UNSTORED_ALONE.contains(&name) => 0,
                    (name, 0) if name == TRANSACTION_VERSION_FEATURE || needs_all_nodes(name) => SWITCHED_OFF,
                    // Older nodes may have joined meanwhile, so `after_upgrade` sets it.
                    (CORELINE, _) if image.is_cluster() => 0,
                    (_, level) => level,
                };
                records.push(MetadataRecord::FeatureLevel { name: update.name.clone(), level });
            }
            Ok(_) => {}
        }
    }
    if by_name.values().any(|update| [CORELINE, SHARD].contains(&update.name.as_str()) && update.level == 0) {
        records.extend(super::shard_moves::move_all_back(image));
    }
    if validate_only {
        records.clear();
    }
    Decision { records, answer: Ok(()) }
}

/// Checks one update and returns the current level.
fn check(image: &MetadataImage, update: &FeatureUpdate, node: BrokerId) -> Result<i16, ApiError> {
    let refuse = |why: String| {
        let message = format!("{} cannot go to level {}: {why}", update.name, update.level);
        Err(ApiError::new(ErrorCode::InvalidUpdateVersion, message))
    };
    let current = image.level(&update.name).unwrap_or(0).max(0);
    if update.direction == UpgradeType::Unknown {
        return refuse("the request asks for neither an upgrade nor a downgrade".to_owned());
    }
    if update.level < 0 {
        return refuse("levels begin at 0".to_owned());
    }
    let Some(feature) = supported().find(|feature| feature.name == update.name) else {
        // An unknown feature is refused even if its level stays 0.
        return refuse(format!("node {node} has no such feature"));
    };
    if !(feature.min..=feature.max).contains(&update.level) {
        let range = if feature.min == feature.max { feature.min.to_string() } else { format!("{}-{}", feature.min, feature.max) };
        return refuse(format!("node {node} has the level(s) {range}"));
    }
    let is_awaited = UNSTORED_ALONE.contains(&feature.name) && image.is_cluster() && image.feature(feature.name).is_none();
    match (update.level.cmp(&current), update.direction) {
        (std::cmp::Ordering::Less, UpgradeType::Upgrade) => refuse("that is a downgrade, and the request asks for an upgrade".to_owned()),
        (std::cmp::Ordering::Greater, UpgradeType::SafeDowngrade | UpgradeType::UnsafeDowngrade) => {
            refuse("that is an upgrade, and the request asks for a downgrade".to_owned())
        }
        (std::cmp::Ordering::Greater, _) if needs_all_nodes(feature.name) && (image.feature(CORELINE).is_none() || is_awaited) => {
            refuse("it comes on by itself once every node is upgraded and running".to_owned())
        }
        (std::cmp::Ordering::Less, _) if feature.name == CORELINE && image.imports.last_run > 0 => {
            refuse("older nodes cannot read the metadata once a topic was imported or shrunk".to_owned())
        }
        (std::cmp::Ordering::Less, _) if feature.name == CORELINE && image.imports.own_producers_from.get() > 0 => {
            refuse("older nodes cannot read the metadata once the cluster has drawn its range of producer ids".to_owned())
        }
        (std::cmp::Ordering::Less, _) if [CORELINE, SCHEMA].contains(&feature.name) && !image.schemas.is_unused() => {
            refuse("older nodes cannot read the metadata once the schema registry was used".to_owned())
        }
        (std::cmp::Ordering::Less, _)
            if [CORELINE, STANDBY].contains(&feature.name)
                && (image.imports.site != Default::default() || !image.imports.gaps.is_empty()) =>
        {
            refuse("older nodes cannot read the metadata once the cluster has had a standby, or was promoted".to_owned())
        }
        (std::cmp::Ordering::Less, _) if [CORELINE, TIER].contains(&feature.name) && *image.tiers != Default::default() => {
            refuse("older nodes cannot read the metadata once tiered storage was used".to_owned())
        }
        (std::cmp::Ordering::Less, _) if [CORELINE, DELETION, SAFETY].contains(&feature.name) && image.has_deletion_records() => {
            refuse("older nodes cannot read the metadata once a topic was deleted and kept at safety.version 1".to_owned())
        }
        (std::cmp::Ordering::Less, _) if [CORELINE, SAFETY].contains(&feature.name) && image.has_had_slack => {
            refuse("older nodes cannot read the metadata once replica.commit.wait.ms or a latency objective was in force".to_owned())
        }
        (std::cmp::Ordering::Less, _)
            if [CORELINE, DELETION, SAFETY].contains(&feature.name) && image.topics().any(|topic| topic.is_deleted()) =>
        {
            refuse("older nodes would open the deleted topics that are still kept; see `coreline topic list --deleted`".to_owned())
        }
        (std::cmp::Ordering::Less, _) if [CORELINE, RACK].contains(&feature.name) && super::racks::is_min_set(image) => {
            refuse("older nodes would ignore min.insync.racks; first remove it from the topics and the brokers".to_owned())
        }
        (std::cmp::Ordering::Less, UpgradeType::SafeDowngrade) if feature.name == CORELINE => {
            refuse("older nodes cannot read what newer features have stored, so the downgrade must be marked as unsafe".to_owned())
        }
        _ => Ok(current),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::World;

    fn update(name: &str, level: i16, direction: UpgradeType) -> FeatureUpdate {
        FeatureUpdate { name: name.to_owned(), level, direction }
    }

    fn ask(world: &World, updates: &[FeatureUpdate]) -> Result<usize, String> {
        let decision = update_features(&world.image, updates, false, BrokerId::new(1));
        decision.answer.map(|()| decision.records.len()).map_err(|error| {
            assert_eq!(error.code, ErrorCode::InvalidUpdateVersion);
            error.message.unwrap_or_default()
        })
    }

    #[test]
    fn refusals_are_in_kafkas_words() {
        use UpgradeType::*;
        let world = World::new();
        let metadata = METADATA_VERSION_FEATURE;
        let cases = [
            (update("no.such", 1, Upgrade), "no.such cannot go to level 1: node 1 has no such feature"),
            (update("no.such", 0, SafeDowngrade), "no.such cannot go to level 0: node 1 has no such feature"),
            (update(metadata, 7, UnsafeDowngrade), "metadata.version cannot go to level 7: node 1 has the level(s) 27"),
            (update(metadata, -1, Upgrade), "metadata.version cannot go to level -1: levels begin at 0"),
            (
                update(metadata, 27, Unknown),
                "metadata.version cannot go to level 27: the request asks for neither an upgrade nor a downgrade",
            ),
        ];
        for (update, words) in cases {
            assert_eq!(ask(&world, &[update]), Err(words.to_owned()));
        }
    }

    #[test]
    fn a_node_that_runs_alone_leaves_no_level_of_the_registry_to_an_older_release() {
        let mut world = World::new();
        assert!(world.image.has_level(SCHEMA, 1) && world.image.feature(SCHEMA).is_none());
        for (level, direction) in [(0, UpgradeType::SafeDowngrade), (1, UpgradeType::Upgrade)] {
            world.apply(&update_features(&world.image, &[update(SCHEMA, level, direction)], false, BrokerId::new(1)).records);
            assert_eq!(world.image.has_level(SCHEMA, 1), level == 1);
        }
        assert_eq!(world.image.feature(SCHEMA), None);
        // An older release founds a cluster on these metadata.
        world.image.highest_node_id = Some(BrokerId::new(1));
        assert!(!world.image.has_level(SCHEMA, 1));
        assert_eq!(World::cluster(1).image.feature(SCHEMA), Some(1));
    }

    #[test]
    fn the_level_of_now_is_no_change() {
        let world = World::new();
        assert_eq!(ask(&world, &[update(METADATA_VERSION_FEATURE, METADATA_VERSION, UpgradeType::Upgrade)]), Ok(0));
        assert_eq!(ask(&world, &[]), Ok(0));
    }

    #[test]
    fn new_features_wait_for_the_present_run_of_every_node() {
        let mut world = World::cluster(3);
        world.apply(&OF_ALL_NODES.map(|feature| MetadataRecord::FeatureLevel { name: feature.name.to_owned(), level: 0 }));
        let runs: Vec<_> = world.image.brokers().map(|broker| (broker.id, broker.epoch)).collect();
        assert!(ask(&world, &[update(SHARE, 1, UpgradeType::Upgrade)]).is_err());
        assert_eq!(after_upgrade(&world.image, &[runs[0], runs[1], (runs[2].0, runs[2].1 - 1)]), []);
        world.apply(&after_upgrade(&world.image, &runs));
        assert!(world.image.has_level(SHARE, 2) && world.image.has_level(STREAMS, 1));
        assert!(ask(&world, &[update(CORELINE, 0, UpgradeType::SafeDowngrade)]).is_err());
        for (level, direction) in [(0, UpgradeType::UnsafeDowngrade), (1, UpgradeType::Upgrade)] {
            world.apply(&update_features(&world.image, &[update(CORELINE, level, direction)], false, BrokerId::new(1)).records);
            assert!(!world.image.has_level(SHARE, 1));
            world.apply(&after_upgrade(&world.image, &runs));
            assert_eq!(world.image.has_level(SHARE, 1), level == 1);
        }
    }

    #[test]
    fn a_new_cluster_balances_and_an_upgraded_one_advises_unless_it_has_a_mode() {
        let mode = |world: &World| balance::BalanceSettings::of(&world.image).mode;
        for (chosen, expected) in [(None, BalanceMode::Advise), (Some("leaders"), BalanceMode::Leaders)] {
            let mut world = World::cluster(3);
            assert_eq!(mode(&world), BalanceMode::All);
            world.apply(&[MetadataRecord::FeatureLevel { name: BALANCE.to_owned(), level: 0 }]);
            world.set(ConfigResource::broker_default(), balance::MODE_KEY, chosen).expect("set");
            assert_eq!(mode(&world), BalanceMode::Off);
            let runs: Vec<_> = world.image.brokers().map(|broker| (broker.id, broker.epoch)).collect();
            world.apply(&after_upgrade(&world.image, &runs));
            assert_eq!(mode(&world), expected);
        }
    }

    #[test]
    fn one_bad_update_stops_all() {
        let world = World::new();
        let updates =
            [update(METADATA_VERSION_FEATURE, METADATA_VERSION, UpgradeType::Upgrade), update("no.such", 1, UpgradeType::Upgrade)];
        assert!(ask(&world, &updates).is_err());
    }

    #[test]
    fn group_version_goes_down_and_up_where_it_is_served() {
        let mut world = World::new();
        let Some(group) = supported().find(|feature| feature.name == GROUP_VERSION_FEATURE) else {
            assert!(!consumer_groups_enabled(&world.image), "an unsupported feature is not finalized");
            return;
        };
        assert_eq!(world.image.feature(group.name), Some(group.initial), "a new cluster enables the feature");
        assert!(ask(&world, &[update(group.name, 0, UpgradeType::Upgrade)]).is_err());
        assert!(ask(&world, &[update(group.name, 2, UpgradeType::Upgrade)]).is_err());
        let down = update_features(&world.image, &[update(group.name, 0, UpgradeType::SafeDowngrade)], false, BrokerId::new(1));
        world.apply(&down.records);
        assert!(!consumer_groups_enabled(&world.image));
        assert!(ask(&world, &[update(group.name, 1, UpgradeType::SafeDowngrade)]).is_err(), "a downgrade cannot raise the level");
        let dry = update_features(&world.image, &[update(group.name, 1, UpgradeType::Upgrade)], true, BrokerId::new(1));
        assert_eq!((dry.records, dry.answer), (vec![], Ok(())), "validate only");
        let up = update_features(&world.image, &[update(group.name, 1, UpgradeType::Upgrade)], false, BrokerId::new(1));
        world.apply(&up.records);
        assert!(consumer_groups_enabled(&world.image));
    }
}
