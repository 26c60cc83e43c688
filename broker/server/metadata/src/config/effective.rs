//! The effective settings of topics and brokers, from the static configuration and the metadata image, and the storage configuration
//! derived from them.
//!
//! Callers: the partition manager when a log is opened or a setting changed, produce for size limits, the admin handlers.

use coreline_storage::config::{Bypass, CleanupPolicy, LogConfig, StoreConfig, TimestampType};
use coreline_storage::journal::SyncMode;
use coreline_storage::limits::{ALIGNMENT_MAX, SHARED_MEMORY_BYTES_MAX, SHARED_MEMORY_BYTES_MIN};

use super::authorization;
use super::broker_keys::Settings;
use super::promise::Promise;
use super::topic::{ConfigSource, Overrides};
use super::{BROKER_KEYS, Config, Key, TopicSettings, Value, durability, keeping, registry, unapplied};
use crate::image::is_coordinator_topic;
use crate::{ConfigResource, MetadataImage};

/// Calls `f` with the dynamic settings that apply to a topic on this node.
pub fn with_topic_overrides<T>(config: &Config, image: &MetadataImage, topic: &str, f: impl FnOnce(&Overrides<'_>) -> T) -> T {
    let broker = image.config(&ConfigResource::broker(config.broker_id()));
    let cluster = image.config(&ConfigResource::broker_default());
    f(&Overrides {
        topic: image.topic_config(topic).map(AsRef::as_ref),
        broker: broker.map(AsRef::as_ref),
        cluster: cluster.map(AsRef::as_ref),
        replicas_in_cluster: image.is_cluster().then(|| {
            let first = image.topic_by_any_name(topic).and_then(|topic| topic.partition(0));
            first.map_or_else(|| image.brokers().count(), |partition| partition.origin().len())
        }),
        other_nodes: image.is_cluster().then_some(image),
    })
}

/// The effective settings of a topic; the defaults if it does not exist. In a cluster, `min_insync_replicas` is only an argument for
/// `PartitionImage::min_isr`, because its default depends on the partition.
pub fn topic_settings(config: &Config, image: &MetadataImage, topic: &str) -> TopicSettings {
    let mut settings = with_topic_overrides(config, image, topic, |overrides| config.topic_settings(overrides));
    if image.is_cluster() {
        settings.min_insync_replicas = Promise::of(image, topic).min_insync_replicas;
        if awaits_retention_of_others(config, image, topic) {
            settings.retention_ms = -1;
        }
        // The topics of coordinators would otherwise grow without end on all nodes.
        if !is_coordinator_topic(topic) && keeping::has_node_without_cleaner(image) {
            settings.min_compaction_lag_ms = i64::MAX;
        }
    }
    settings
}

/// True if nobody has chosen the topic's retention, and another node may have a longer one in its file. A value that somebody has chosen
/// applies meanwhile, because an upgrade may take weeks and the disks are sized for it.
fn awaits_retention_of_others(config: &Config, image: &MetadataImage, topic: &str) -> bool {
    let source = |key| with_topic_overrides(config, image, topic, |overrides| config.resolve_topic_key(key, overrides).source);
    keeping::unknown_nodes(image).any(|id| id != config.broker_id())
        && registry::topic_key("retention.ms").map(source) == Some(ConfigSource::Default)
}

/// The effective settings of this broker, including dynamic ones.
pub fn broker_settings(config: &Config, image: &MetadataImage) -> Settings {
    let resolve = |overrides: &Overrides<'_>| BROKER_KEYS.iter().map(|key| config.resolve_broker_key(key, overrides).value).collect();
    let values: Vec<Value> = with_topic_overrides(config, image, "", resolve);
    let mut settings = Settings::from_values(&values);
    // An older version may have stored this invalid combination, and then no client could connect to remove it.
    if settings.max_connections_per_ip == 0 && settings.max_connections_per_ip_overrides.is_empty() {
        settings.max_connections_per_ip = config.max_connections_per_ip.max(1);
    }
    settings
}

/// Warnings about stored settings, one sentence each: those of the file that do not apply, and invalid values.
pub fn stored_notes(config: &Config, image: &MetadataImage) -> Vec<String> {
    let of_broker = image.config(&ConfigResource::broker(config.broker_id())).map(AsRef::as_ref);
    let of_all = image.config(&ConfigResource::broker_default()).map(AsRef::as_ref);
    let unapplied = unapplied::of(config, image).into_iter().map(|note| format!("{}: {}", note.what, note.next));
    let stored = [(of_broker, config.node_id.to_string()), (of_all, "all".to_owned())];
    let invalid =
        stored.iter().flat_map(|(set, whose)| set.iter().flat_map(|set| set.iter()).map(move |(name, value)| (name, value, whose)));
    let invalid = invalid.filter_map(|(name, value, whose)| {
        let why = registry::broker_key(name)?.parse(value).err()?;
        Some(format!(
            "ignored {name}={value}, stored by an earlier version ({why}): remove it with `coreline config unset broker {whose} {name}`"
        ))
    });
    unapplied.chain(invalid).chain(authorization::note(config, image)).collect()
}

/// How long the state of an idle producer is kept, in milliseconds (`producer.id.expiration.ms`).
pub fn producer_id_expiration_ms(config: &Config, image: &MetadataImage) -> i64 {
    match registry::broker_key("producer.id.expiration.ms").map(|key| broker_value(config, image, key)) {
        Some(Value::Int(ms)) => ms,
        _ => i64::from(config.producer_id_expiration_ms),
    }
}

/// How long a topic is kept after its deletion, in milliseconds (`file.delete.delay.ms`).
pub fn file_delete_delay_ms(config: &Config, image: &MetadataImage, topic: &str) -> i64 {
    let resolve = |key| with_topic_overrides(config, image, topic, |overrides| config.resolve_topic_key(key, overrides).value);
    match registry::topic_key("file.delete.delay.ms").map(resolve) {
        Some(Value::Int(ms)) => ms,
        _ => config.log_segment_delete_delay_ms,
    }
}

/// The entries of `cordoned.log.dirs` for this node.
pub fn cordoned_log_dirs(config: &Config, image: &MetadataImage) -> Vec<String> {
    match registry::broker_key(super::balance::CORDONED_KEY).map(|key| broker_value(config, image, key)) {
        Some(Value::List(entries)) => entries,
        _ => config.cordoned_log_dirs.clone(),
    }
}

fn broker_value(config: &Config, image: &MetadataImage, key: &'static Key) -> Value {
    with_topic_overrides(config, image, "", |overrides| config.resolve_broker_key(key, overrides).value)
}

/// The log configuration for the partitions of a topic.
pub fn log_config(config: &Config, topic: &str, settings: &TopicSettings) -> LogConfig {
    LogConfig {
        // Kafka also accepts 0 for the internal setting. 61 bytes is the size of a batch header, so that no record fits.
        segment_bytes: non_negative(settings.internal_segment_bytes.unwrap_or(settings.segment_bytes)).max(61),
        segment_ms: settings.segment_ms,
        segment_jitter_ms: settings.segment_jitter_ms,
        index_interval_bytes: non_negative(settings.index_interval_bytes),
        // Kafka accepts 4 bytes and more, but a log needs room for a few entries.
        segment_index_bytes: non_negative(settings.segment_index_bytes).max(1024),
        timestamp_type: if settings.is_log_append_time() { TimestampType::LogAppendTime } else { TimestampType::CreateTime },
        timestamp_before_max_ms: settings.message_timestamp_before_max_ms,
        timestamp_after_max_ms: settings.message_timestamp_after_max_ms,
        // 61 bytes is the size of a batch header: no record fits, as with the smaller value.
        max_message_bytes: non_negative(settings.max_message_bytes).max(61),
        retention_ms: settings.retention_ms,
        ages_from_arrival: false,
        retention_bytes: settings.retention_bytes,
        file_delete_delay_ms: settings.file_delete_delay_ms,
        cleanup_policy: CleanupPolicy { delete: settings.is_deleted(), compact: settings.is_compacted() },
        delete_retention_ms: settings.delete_retention_ms,
        min_compaction_lag_ms: settings.min_compaction_lag_ms,
        max_compaction_lag_ms: settings.max_compaction_lag_ms,
        min_cleanable_dirty_ppm: (settings.min_cleanable_dirty_ratio * 1e6).round() as u32,
        durability: durability::in_force(topic, settings),
        flush_messages: settings.flush_messages,
        flush_ms: settings.flush_ms,
        producer_id_expiration_ms: i64::from(config.producer_id_expiration_ms),
        producers_max: non_negative(config.producer_ids_per_partition),
    }
}

/// Segment files that each of `shards` shards may keep open when the process may open `descriptors` files. After subtracting the
/// descriptors for rings, journals and listeners, half of the rest is divided among the shards; the other half is for connections.
pub fn segment_files_max(config: &Config, descriptors: u64, shards: u64) -> usize {
    if config.segment_files_max > 0 {
        return usize::try_from(config.segment_files_max).unwrap_or(usize::MAX).max(SEGMENT_FILES_MIN);
    }
    let share = spare_descriptors(config, descriptors, shards) / 2 / shards.max(1);
    usize::try_from(share).unwrap_or(usize::MAX).clamp(SEGMENT_FILES_MIN, SEGMENT_FILES_DERIVED_MAX)
}

/// The connections of clients that fit into `descriptors` files: their half, and what the segments do not need of the other.
pub fn connections_max(config: &Config, descriptors: u64, shards: u64) -> usize {
    let spare = spare_descriptors(config, descriptors, shards);
    let of_segments = (segment_files_max(config, descriptors, shards) as u64).saturating_mul(shards).min(spare / 2);
    usize::try_from((spare - of_segments).max(descriptors / 4)).unwrap_or(usize::MAX)
}

fn spare_descriptors(config: &Config, descriptors: u64, shards: u64) -> u64 {
    let of_further_disks = (config.data_dirs().len() as u64 - 1) * super::budget::DISK_DESCRIPTORS;
    descriptors.saturating_sub(DESCRIPTORS_OF_PROCESS + shards * (DESCRIPTORS_OF_SHARD + of_further_disks))
}

/// Fewest segment files kept open: with fewer, every flush would have to reopen its file.
const SEGMENT_FILES_MIN: usize = 32;
/// Most segment files kept open, unless the setting is higher.
const SEGMENT_FILES_DERIVED_MAX: usize = 4096;
/// File descriptors of the process apart from its shards: standard streams, lock, admin connections, read-ahead.
const DESCRIPTORS_OF_PROCESS: u64 = 64;
/// File descriptors of a shard apart from segments and connections: rings, eventfds, journal files, the disk.
const DESCRIPTORS_OF_SHARD: u64 = 64;

/// The configuration of a shard's store, which keeps at most `segment_files` files open.
pub fn store_config(config: &Config, segment_files: usize) -> StoreConfig {
    let bytes = |n: i64| u64::try_from(n).expect("bounded from below by its declaration");
    let file = bytes(config.journal_file_bytes).next_multiple_of(4096);
    let shared_memory_bytes = match usize::try_from(config.journal_memory_bytes) {
        Ok(bytes) if bytes > 0 && !config.journal_memory_dir.is_empty() => {
            bytes.max(SHARED_MEMORY_BYTES_MIN).next_multiple_of(ALIGNMENT_MAX)
        }
        _ => 0,
    };
    let arena_bytes = match u64::try_from(config.journal_bypass_memory_bytes) {
        Ok(given) => given as usize,
        // Records that wait there take that much less of the tail than those that wait for a checkpoint.
        Err(_) => (bytes(config.tail_memory_bytes) as usize).min(StoreConfig::default().tail_budget_bytes) / 8,
    };
    let arena_bytes = arena_bytes.next_multiple_of(ALIGNMENT_MAX);
    // A budget must not refuse a batch that the usual defaults take.
    let usual = StoreConfig::default();
    let [tail, journal] = ["tail.memory.bytes", "journal.max.bytes"].map(|name| config.lowered(name).is_some());
    let tail_bytes = bytes(config.tail_memory_bytes) as usize;
    let by_tail = if tail { usual.tail_budget_bytes } else { tail_bytes };
    let by_journal = if journal { usual.journal_bytes_max } else { bytes(config.journal_max_bytes) } / 2;
    StoreConfig {
        widening_bytes_max: if tail || journal { by_tail.min(by_journal as usize) } else { 0 },
        flush_concurrency: (if tail { tail_bytes / 4 / usual.flush_chunk_bytes } else { usize::MAX }).clamp(2, usual.flush_concurrency),
        journal_file_bytes: file,
        journal_bytes_max: bytes(config.journal_max_bytes).max(3 * file),
        journal_sync_mode: match config.journal_sync_mode.as_str() {
            "fua" => SyncMode::Dsync,
            "flush" => SyncMode::Flush,
            _ => SyncMode::Probe,
        },
        shared_memory_bytes,
        arena_bytes: arena_bytes.min(SHARED_MEMORY_BYTES_MAX - shared_memory_bytes),
        bypass: match usize::try_from(config.journal_bypass_bytes) {
            Ok(0) => Bypass::Never,
            Ok(bytes) => Bypass::From(bytes),
            Err(_) => Bypass::Auto,
        },
        tail_budget_bytes: usize::try_from(config.tail_memory_bytes).unwrap_or(usize::MAX),
        tail_spare_bytes: usize::try_from(config.tail_spare_bytes)
            .ok()
            .or((config.tail_memory_bytes < StoreConfig::default().tail_budget_bytes as i64).then_some(0)),
        index_cache_bytes: usize::try_from(config.index_memory_bytes).unwrap_or(usize::MAX),
        open_files_max: segment_files,
        uncached_budget_bytes: usize::try_from(config.read_direct_bytes).unwrap_or(usize::MAX),
        sendfile: config.segment_sendfile_enable,
        free_bytes_min: u64::try_from(config.log_dir_free_min_bytes).ok(),
        free_bytes_resume: u64::try_from(config.log_dir_free_resume_bytes).ok(),
        ..StoreConfig::default()
    }
}

fn non_negative(n: i32) -> u32 {
    u32::try_from(n).expect("bounded from below by its declaration")
}

#[cfg(test)]
mod tests {
    use coreline_storage::config::DurabilityClass;

    use super::*;
    use crate::config::{ConfigMap, registry};

    #[test]
    fn defaults_make_the_default_log_and_store() {
        let config = Config::default();
        let settings = topic_settings(&config, &MetadataImage::empty(), "t");
        assert_eq!(log_config(&config, "t", &settings), LogConfig::default());
        let store = StoreConfig {
            shared_memory_bytes: 8 << 20,
            arena_bytes: 32 << 20,
            uncached_budget_bytes: 64 << 20,
            tail_spare_bytes: None,
            ..StoreConfig::default()
        };
        assert_eq!(store_config(&config, store.open_files_max), store);
    }

    #[test]
    fn segment_files_leave_room_for_connections() {
        let config = Config::default();
        for (descriptors, shards, expected) in
            [(0, 1, 32), (1024, 1, 448), (4096, 2, 976), (4096, 64, 32), (1_048_576, 2, 4096), (u64::MAX, 1, 4096)]
        {
            assert_eq!(segment_files_max(&config, descriptors, shards), expected, "{descriptors} {shards}");
        }
        let asked = Config::with(&["segment.files.max=20000"]).expect("valid");
        assert_eq!(segment_files_max(&asked, 1024, 2), 20_000, "who asks knows the limit");
    }

    #[test]
    fn connections_leave_room_for_segment_files() {
        let config = Config::default();
        for (descriptors, shards, expected) in [(128, 1, 32), (1024, 1, 448), (4096, 2, 1952), (65_536, 2, 57_152)] {
            assert_eq!(connections_max(&config, descriptors, shards), expected, "{descriptors} {shards}");
        }
        assert_eq!(connections_max(&Config::with(&["segment.files.max=20000"]).expect("valid"), 1024, 1), 448);
    }

    #[test]
    fn broker_settings_follow_the_static_configuration() {
        let config = Config::with(&["log.cleaner.backoff.ms=7"]).expect("valid");
        let settings = broker_settings(&config, &MetadataImage::empty());
        assert_eq!((settings.log_cleaner_backoff_ms, settings.log_retention_check_interval_ms), (7, 300_000));
        assert_eq!(settings, *config);
        assert_eq!(producer_id_expiration_ms(&config, &MetadataImage::empty()), 86_400_000);
    }

    #[test]
    fn the_extremes_that_are_accepted_make_a_valid_log() {
        let config = Config::with(&["journal.file.bytes=65537", "journal.max.bytes=200000", "tail.memory.bytes=1048576"]).expect("valid");
        assert_eq!(store_config(&config, SEGMENT_FILES_MIN).validate(), Ok(()));
        let small: ConfigMap = [
            ("segment.bytes", "1048576"),
            ("internal.segment.bytes", "0"),
            ("segment.index.bytes", "4"),
            ("max.message.bytes", "0"),
            ("segment.ms", "1"),
            ("cleanup.policy", ""),
            ("durability.class", "memory"),
            ("message.timestamp.type", "LogAppendTime"),
        ]
        .into_iter()
        .map(|(k, v)| {
            assert!(registry::topic_key(k).expect("declared").parse(v).is_ok(), "{k}={v}");
            (k.into(), v.into())
        })
        .collect();
        let log = log_config(&config, "t", &config.topic_settings(&Overrides { topic: Some(&small), ..Overrides::default() }));
        assert_eq!(log.validate(), Ok(()));
        assert_eq!(log.cleanup_policy, CleanupPolicy { delete: false, compact: false });
        assert_eq!((log.durability, log.timestamp_type), (DurabilityClass::Memory, TimestampType::LogAppendTime));
    }
}
