//! The controller's rules from the broker configuration: the valid topic configurations and the defaults of new topics.
//!
//! Caller: start-up, which passes both to the driver.

use std::collections::BTreeMap;
use std::sync::Arc;

use coreline_metadata::MetadataImage;
use coreline_metadata::access::authorizer::Policy;
use coreline_metadata::config::{Config, Source, agreement, alter, promise};

use super::decision::{ConfigValidator, ControllerLimits};

/// The topic configurations of the registry. Where a topic has no override, this broker's configuration applies.
#[derive(Clone, Debug)]
pub struct RegisteredConfigs(pub Arc<Config>);

impl ConfigValidator for RegisteredConfigs {
    fn of_node(&self) -> &Config {
        &self.0
    }

    fn validate_topic_config(&self, key: &str, value: &str) -> Result<(), String> {
        alter::validate_topic_config(key, value)
    }

    fn validate_together(&self, image: &MetadataImage, configs: &BTreeMap<String, String>) -> Result<(), String> {
        let set = alter::replace(alter::Scope::Topic, configs.iter().map(|(key, value)| (&**key, Some(&**value))));
        set.and_then(|set| alter::check_set(&self.0, image, alter::Scope::Topic, &set)).map_err(|error| error.message)
    }
}

impl ControllerLimits {
    /// The limits, with the defaults of new topics from the configuration.
    pub fn from_config(config: &Config) -> ControllerLimits {
        let if_set = |key: &str, factor: i32| {
            config.entry(key).filter(|(_, entry)| entry.source != Source::Default).and_then(|_| usize::try_from(factor).ok())
        };
        ControllerLimits {
            partitions_default: config.num_partitions,
            replication_factor_default: if_set("default.replication.factor", config.default_replication_factor),
            offsets_replication_factor: if_set("offsets.topic.replication.factor", config.offsets_topic_replication_factor.into()),
            transactions_replication_factor: if_set(
                "transaction.state.log.replication.factor",
                config.transaction_state_log_replication_factor.into(),
            ),
            share_replication_factor: if_set(
                "share.coordinator.state.topic.replication.factor",
                config.share_coordinator_state_topic_replication_factor.into(),
            ),
            leaders_return: config.auto_leader_rebalance_enable,
            cluster_id: config.cluster_founding_id.clone(),
            schema_bytes_max: usize::try_from(config.schema_registry_max_bytes).unwrap_or(0),
            partitions_max: usize::try_from(config.cluster_max_partitions).unwrap_or(0),
            acls_max: usize::try_from(config.cluster_max_acls).unwrap_or(0),
            users_max: usize::try_from(config.cluster_max_users).unwrap_or(0),
            tokens_max: usize::try_from(config.cluster_max_delegation_tokens).unwrap_or(0),
            cluster_wide: agreement::written(config, promise::CLUSTER_WIDE_KEYS),
            policy: Arc::new(Policy::of(config)),
            ..ControllerLimits::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentences_are_kafkas() {
        let configs = RegisteredConfigs(Arc::new(Config::default()));
        let check = |key, value| configs.validate_topic_config(key, value);
        assert_eq!(check("retention.ms", "77"), Ok(()));
        assert_eq!(check("retention.ms", "-7"), Err("Invalid value -7 for configuration retention.ms: It takes at least -1".into()));
        assert_eq!(check("foo", "1"), Err("foo is not a setting of topics".into()));
        let lags = |min: &str, max: &str| {
            let set = [("min.compaction.lag.ms", min), ("max.compaction.lag.ms", max)];
            configs.validate_together(&MetadataImage::empty(), &set.map(|(key, value)| (key.to_owned(), value.to_owned())).into())
        };
        assert_eq!(lags("50", "100"), Ok(()));
        let conflict = "min.compaction.lag.ms (100) is above max.compaction.lag.ms (50)";
        assert_eq!(lags("100", "50"), Err(conflict.into()));
    }

    #[test]
    fn new_topics_get_the_configured_defaults() {
        let config = Config::with(&["num.partitions=7", "default.replication.factor=3"]).expect("valid");
        let limits = ControllerLimits::from_config(&config);
        assert_eq!((limits.partitions_default, limits.replication_factor_default), (7, Some(3)));
        assert_eq!(ControllerLimits::from_config(&Config::default()), ControllerLimits::default());
    }
}
