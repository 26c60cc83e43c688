//! Settings of the group coordinator and its driver, with Kafka's names, units and defaults, plus limits that Kafka does not have.

use std::time::Duration;

use coreline_metadata::config::group::GroupDefaults;
use coreline_metadata::config::{Config, keeping};
use coreline_wire::record::Compression;

use super::group::Assignor;

/// Settings for reading and writing a coordinator's topic. Fixed while the driver runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DriverConfig {
    /// Codec of the batches that are appended. Default none.
    pub compression: Compression,
    /// Maximum bytes per batch; pending writes share a batch up to this size. Default 512 KiB.
    pub append_batch_max_bytes: usize,
    /// After this time, requests that wait for a write are answered with `COORDINATOR_NOT_AVAILABLE`. Default 5 s.
    pub write_timeout_ms: i64,
    /// Wait after a failed read of the log before the next attempt. Default 500 ms.
    pub load_retry: Duration,
}

impl Default for DriverConfig {
    fn default() -> Self {
        DriverConfig {
            compression: Compression::None,
            append_batch_max_bytes: 512 * 1024,
            write_timeout_ms: 5_000,
            load_retry: Duration::from_millis(500),
        }
    }
}

impl DriverConfig {
    /// Settings for the group coordinator: `offsets.topic.compression.codec` and `offsets.commit.timeout.ms`.
    pub fn of_groups(config: &Config) -> Self {
        DriverConfig {
            compression: codec(config.offsets_topic_compression_codec),
            write_timeout_ms: i64::from(config.offsets_commit_timeout_ms),
            ..DriverConfig::default()
        }
    }
}

/// Settings of the group coordinator. Only `max_groups` changes while it runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`: a JoinGroup below it is refused with `INVALID_SESSION_TIMEOUT`. Default 6 s.
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`: a JoinGroup above it is refused with `INVALID_SESSION_TIMEOUT`. Default 30 min.
    pub max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`: how long an empty group waits for more members before its first rebalance ends. Default 3 s.
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`: most members per group; further ones are refused with `GROUP_MAX_SIZE_REACHED`. Default 1,000 (Kafka: no limit).
    pub max_size: usize,
    /// `offset.metadata.max.bytes`, in characters: longer metadata of an offset commit is refused with `OFFSET_METADATA_TOO_LARGE`.
    /// Default 4,096.
    pub offset_metadata_max_bytes: usize,
    /// `offsets.retention.minutes`, in ms: how long unused offsets are kept. Default 7 days.
    pub offsets_retention_ms: i64,
    /// That setting is not given, so older offsets last as long as their records.
    pub keeps_idle_offsets: bool,
    /// `offsets.retention.check.interval.ms`: how often expired offsets and empty groups without offsets are removed. Default 10 min.
    pub retention_check_interval_ms: i64,
    /// How long the JoinGroup of a member without an id may stay parked. Default 5 min, as in Kafka.
    pub new_member_join_timeout_ms: i32,
    /// `group.coordinator.max.groups`: new groups beyond it are refused with `COORDINATOR_NOT_AVAILABLE`. Default 640,000.
    pub max_groups: usize,
    /// Maximum protocol metadata per member in bytes, over all protocols; more is refused with `INVALID_REQUEST`. Default 1 MiB.
    pub member_metadata_max_bytes: usize,
    /// Most writes that may wait for the log; beyond it offset commits and syncs get `COORDINATOR_NOT_AVAILABLE`. Default 20,000.
    pub max_pending_writes: usize,
    /// `group.consumer.session.timeout.ms`: a member of a consumer group without heartbeats is removed after this time. Default 45 s.
    pub consumer_session_timeout_ms: i32,
    /// `group.consumer.min.session.timeout.ms`: lower bound of the session timeout, also for settings of individual groups. Default 45 s.
    pub consumer_min_session_timeout_ms: i32,
    /// `group.consumer.max.session.timeout.ms`: upper bound of the session timeout, also for settings of individual groups. Default 60 s.
    pub consumer_max_session_timeout_ms: i32,
    /// `group.consumer.heartbeat.interval.ms`: how often members of consumer groups must send heartbeats. Default 5 s.
    pub consumer_heartbeat_interval_ms: i32,
    /// `group.consumer.min.heartbeat.interval.ms`: lower bound of the heartbeat interval, also for settings of individual groups. Default 5
    /// s.
    pub consumer_min_heartbeat_interval_ms: i32,
    /// `group.consumer.max.heartbeat.interval.ms`: upper bound of the heartbeat interval, also for settings of individual groups. Default
    /// 15 s.
    pub consumer_max_heartbeat_interval_ms: i32,
    /// `group.consumer.max.size`: most members per consumer group; further ones are refused with `GROUP_MAX_SIZE_REACHED`. Default 1,000
    /// (Kafka: no limit).
    pub consumer_max_size: usize,
    /// `group.consumer.assignors`: the first one is used for groups whose members have no preference. Default `uniform`, `range`.
    pub consumer_assignors: Vec<Assignor>,
    /// `group.consumer.migration.policy`. Default `bidirectional`.
    pub migration: MigrationPolicy,
    /// `group.share.max.size`: most members per share group. Default 200.
    pub share_max_size: usize,
    /// `group.streams.max.size`: most members per streams group. Default 1,000 (Kafka: no limit).
    pub streams_max_size: usize,
    /// Defaults and bounds for the settings of share groups and streams groups.
    pub defaults: GroupDefaults,
}

impl Default for GroupConfig {
    fn default() -> Self {
        GroupConfig {
            min_session_timeout_ms: 6_000,
            max_session_timeout_ms: 1_800_000,
            initial_rebalance_delay_ms: 3_000,
            max_size: 1_000,
            offset_metadata_max_bytes: 4_096,
            offsets_retention_ms: 7 * 24 * 3_600_000,
            keeps_idle_offsets: true,
            retention_check_interval_ms: 600_000,
            new_member_join_timeout_ms: 300_000,
            max_groups: 640_000,
            member_metadata_max_bytes: 1024 * 1024,
            max_pending_writes: 20_000,
            consumer_session_timeout_ms: 45_000,
            consumer_min_session_timeout_ms: 45_000,
            consumer_max_session_timeout_ms: 60_000,
            consumer_heartbeat_interval_ms: 5_000,
            consumer_min_heartbeat_interval_ms: 5_000,
            consumer_max_heartbeat_interval_ms: 15_000,
            consumer_max_size: 1_000,
            consumer_assignors: vec![Assignor::Uniform, Assignor::Range],
            migration: MigrationPolicy { upgrades: true, downgrades: true },
            share_max_size: 200,
            streams_max_size: 1_000,
            defaults: GroupDefaults::default(),
        }
    }
}

impl GroupConfig {
    /// The assignor for groups whose members have no preference.
    pub(crate) fn consumer_assignor(&self) -> Assignor {
        self.consumer_assignors.first().copied().unwrap_or(Assignor::Uniform)
    }
}

/// Which groups may change to the other protocol while they have members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MigrationPolicy {
    /// Classic groups may become consumer groups.
    pub(crate) upgrades: bool,
    /// Consumer groups may become classic groups.
    pub(crate) downgrades: bool,
}

impl MigrationPolicy {
    /// The policy of this name. The setting allows only these and `bidirectional`.
    fn from_name(name: &str) -> MigrationPolicy {
        let is = |policy| name.eq_ignore_ascii_case(policy);
        MigrationPolicy { upgrades: !is("downgrade") && !is("disabled"), downgrades: !is("upgrade") && !is("disabled") }
    }

    /// Whether no group may change its protocol.
    pub(crate) fn is_disabled(self) -> bool {
        !self.upgrades && !self.downgrades
    }
}

impl From<&Config> for GroupConfig {
    fn from(config: &Config) -> Self {
        GroupConfig {
            min_session_timeout_ms: config.group_min_session_timeout_ms,
            max_session_timeout_ms: config.group_max_session_timeout_ms,
            initial_rebalance_delay_ms: config.group_initial_rebalance_delay_ms,
            max_size: usize::try_from(config.group_max_size).unwrap_or(1),
            offset_metadata_max_bytes: usize::try_from(config.offset_metadata_max_bytes).unwrap_or(0),
            offsets_retention_ms: i64::from(config.offsets_retention_minutes) * 60_000,
            keeps_idle_offsets: keeping::keeps_idle_offsets(config),
            retention_check_interval_ms: config.offsets_retention_check_interval_ms,
            consumer_session_timeout_ms: config.group_consumer_session_timeout_ms,
            consumer_min_session_timeout_ms: config.group_consumer_min_session_timeout_ms,
            consumer_max_session_timeout_ms: config.group_consumer_max_session_timeout_ms,
            consumer_heartbeat_interval_ms: config.group_consumer_heartbeat_interval_ms,
            consumer_min_heartbeat_interval_ms: config.group_consumer_min_heartbeat_interval_ms,
            consumer_max_heartbeat_interval_ms: config.group_consumer_max_heartbeat_interval_ms,
            consumer_max_size: usize::try_from(config.group_consumer_max_size).unwrap_or(1),
            consumer_assignors: config.group_consumer_assignors.iter().filter_map(|name| Assignor::from_name(name)).collect(),
            migration: MigrationPolicy::from_name(&config.group_consumer_migration_policy),
            share_max_size: usize::try_from(config.group_share_max_size).unwrap_or(1),
            streams_max_size: usize::try_from(config.group_streams_max_size).unwrap_or(1),
            max_groups: usize::try_from(config.group_coordinator_max_groups).unwrap_or(1),
            defaults: GroupDefaults::of(config),
            ..GroupConfig::default()
        }
    }
}

/// The codec with this number. The setting allows only valid numbers.
fn codec(number: i32) -> Compression {
    Compression::ALL.into_iter().find(|codec| i32::from(codec.code()) == number).unwrap_or_default()
}
