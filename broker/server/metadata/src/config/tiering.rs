//! What the settings of tiered storage mean (KIP-405, KIP-950, KIP-1241), and which of them contradict each other.

use std::path::PathBuf;

use coreline_storage::cleaner::retention::Limits;
use coreline_tier::name::Id;
use coreline_tier::objects::{Address, Addressing};

use super::{Config, TopicSettings};
use crate::{MetadataImage, feature};

/// The topic's switch.
pub const ENABLE_KEY: &str = "remote.storage.enable";
/// Lets it be switched off.
pub const DELETE_ON_DISABLE_KEY: &str = "remote.log.delete.on.disable";
/// A local limit with this value is the total one.
const AS_TOTAL: i64 = -2;

/// The settings of a topic that has a tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierRules {
    /// The tier.
    pub id: Id,
    /// Retention over both tiers.
    pub total: Limits,
    /// Retention on each replica's disk, below the tier end.
    pub local: Limits,
    /// Segments are uploaded once these limits would drop them; `None` if they do not wait.
    pub copy_lag: Option<Limits>,
    /// False with `remote.log.copy.disable`.
    pub copies: bool,
}

impl TierRules {
    /// `None` for a topic without a tier.
    pub fn of(image: &MetadataImage, topic: &str, settings: &TopicSettings) -> Option<TierRules> {
        let found = image.topic_by_any_name(topic)?;
        let id = image.tiers.topics.get(&found.id)?.id;
        let local = local_limits(settings);
        let or_local = |lag: i64, local: i64| if lag < 0 { local } else { lag };
        let lag =
            Limits { ms: or_local(settings.remote_copy_lag_ms, local.ms), bytes: or_local(settings.remote_copy_lag_bytes, local.bytes) };
        // An import must keep all that it has copied, and a deleted topic all that it had.
        let is_deleted = settings.is_deleted() && !image.is_closed(topic) && !found.is_deleted();
        Some(TierRules {
            id,
            total: if is_deleted { Limits { ms: settings.retention_ms, bytes: settings.retention_bytes } } else { Limits::NONE },
            local,
            copy_lag: Some(lag).filter(|lag| lag.ms != 0 && lag.bytes != 0),
            copies: !settings.remote_log_copy_disable,
        })
    }
}

fn local_limits(settings: &TopicSettings) -> Limits {
    let or_total = |local: i64, total: i64| if local == AS_TOTAL { total } else { local };
    Limits {
        ms: or_total(settings.local_retention_ms, settings.retention_ms),
        bytes: or_total(settings.local_retention_bytes, settings.retention_bytes),
    }
}

/// Whether a stored value of a switch is on.
pub fn is_on(value: Option<&str>) -> bool {
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Checks the effective settings of a topic. The error is the message for the client.
pub fn check_topic(config: &Config, image: &MetadataImage, settings: &TopicSettings) -> Result<(), String> {
    if !settings.remote_storage_enable {
        return Ok(());
    }
    if address(config).is_none() {
        return Err(format!(
            "{ENABLE_KEY} needs remote storage: set remote.log.storage.system.enable and remote.log.storage.url on all nodes"
        ));
    }
    if !image.has_level(feature::TIER, 1) {
        return Err(format!("{ENABLE_KEY} needs {} 1, which comes on once every node is upgraded and running", feature::TIER));
    }
    if settings.is_compacted() {
        return Err(format!("a topic with {ENABLE_KEY} cannot be compacted: its cleanup.policy must be delete"));
    }
    let local = local_limits(settings);
    let limits = [
        ("bytes", settings.retention_bytes, local.bytes, settings.remote_copy_lag_bytes),
        ("ms", settings.retention_ms, local.ms, settings.remote_copy_lag_ms),
    ];
    for (unit, total, local, lag) in limits {
        if total >= 0 && !(0..=total).contains(&local) {
            return Err(format!("local.retention.{unit} ({local}) keeps more than retention.{unit} ({total})"));
        }
        if settings.remote_log_copy_disable && local != total {
            return Err(format!(
                "with remote.log.copy.disable, local.retention.{unit} ({local}) must be -2 or equal retention.{unit} ({total})"
            ));
        }
        if local >= 0 && lag > local {
            return Err(format!("remote.copy.lag.{unit} ({lag}) is above the local retention ({local})"));
        }
    }
    Ok(())
}

/// The node's store; `None` if tiered storage is off. A file from Kafka has the switch without a store, and has to keep working.
pub fn address(config: &Config) -> Option<Address> {
    let given = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    (config.remote_log_storage_system_enable && !config.remote_log_storage_url.is_empty()).then(|| Address {
        url: config.remote_log_storage_url.clone(),
        endpoint: given(&config.remote_log_storage_endpoint),
        addressing: match config.remote_log_storage_addressing.as_str() {
            "path" => Some(Addressing::Path),
            "virtual" => Some(Addressing::Virtual),
            _ => None,
        },
        keys_file: given(&config.remote_log_storage_keys_file).map(PathBuf::from),
    })
}

#[cfg(test)]
mod tests {
    use coreline_wire::ids::TopicId;

    use super::*;
    use crate::ConfigResourceKind;
    use crate::config::effective::topic_settings;
    use crate::record::MetadataRecord;
    use crate::tiers::TierRecord;

    const STORE: [&str; 2] = ["remote.log.storage.system.enable=true", "remote.log.storage.url=/store"];

    /// The check and the rules of a tiered topic with these settings, on a node with those.
    fn judge(of_topic: &str, of_node: &[&str], level: i16) -> (Result<(), String>, TierRules) {
        let mut records =
            Vec::from([feature::CORELINE, feature::TIER].map(|name| MetadataRecord::FeatureLevel { name: name.into(), level }));
        records.push(MetadataRecord::Topic { id: [1; 16], name: "t".to_owned() });
        records.push(MetadataRecord::Tier(TierRecord::Begin(TopicId([1; 16]), Id([2; 16]))));
        for (key, value) in of_topic.split(' ').filter_map(|pair| pair.split_once('=')).chain([(ENABLE_KEY, "true")]) {
            let kind = ConfigResourceKind::Topic;
            records.push(MetadataRecord::Config { kind, resource: "t".to_owned(), key: key.to_owned(), value: Some(value.to_owned()) });
        }
        let (config, mut image) = (Config::with(of_node).unwrap(), MetadataImage::empty());
        crate::replay::replay_batch(&mut image, &mut Default::default(), &records);
        let settings = topic_settings(&config, &image, "t");
        (check_topic(&config, &image, &settings), TierRules::of(&image, "t", &settings).unwrap())
    }

    #[test]
    fn settings_that_contradict_each_other_are_refused() {
        assert!(judge("", &[], 1).0.unwrap_err().contains("needs remote storage"));
        assert!(judge("", &STORE, 0).0.unwrap_err().contains(feature::TIER));
        for (settings, words) in [
            ("cleanup.policy=compact,delete", "cannot be compacted"),
            ("retention.ms=10 local.retention.ms=11", "local.retention.ms (11) keeps more"),
            ("retention.bytes=10 local.retention.bytes=-1", "local.retention.bytes (-1) keeps more"),
            ("remote.log.copy.disable=true local.retention.ms=5", "must be -2 or equal"),
            ("local.retention.ms=5 remote.copy.lag.ms=6", "remote.copy.lag.ms (6)"),
        ] {
            let (checked, _) = judge(settings, &STORE, 1);
            assert!(checked.as_ref().is_err_and(|why| why.contains(words)), "{settings}: {checked:?}");
        }
        for settings in
            ["", "retention.ms=10 local.retention.ms=10", "retention.ms=-1 local.retention.ms=-1", "remote.log.copy.disable=true"]
        {
            assert_eq!(judge(settings, &STORE, 1).0, Ok(()), "{settings}");
        }
    }

    #[test]
    fn a_local_limit_is_the_total_one_unless_it_is_set() {
        let (_, rules) = judge("retention.ms=10 retention.bytes=20 local.retention.bytes=5", &STORE, 1);
        assert_eq!((rules.total, rules.local, rules.copy_lag), (Limits { ms: 10, bytes: 20 }, Limits { ms: 10, bytes: 5 }, None));
        let (_, rules) = judge("local.retention.ms=7 remote.copy.lag.ms=-1 remote.copy.lag.bytes=3", &STORE, 1);
        assert_eq!(rules.copy_lag, Some(Limits { ms: 7, bytes: 3 }));
    }
}
