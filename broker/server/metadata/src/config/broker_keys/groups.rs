//! Broker settings for classic groups, consumer groups and their committed offsets.

use super::SEGMENT_BYTES_MIN;
use super::subject::subject;
use crate::config::key::{Spec, Unit};

/// Server-side assignors, see `coordinator/group/consumer/assignor`.
const CONSUMER_ASSIGNORS: &[&str] = &["uniform", "range"];
/// See `group.consumer.migration.policy`.
const MIGRATION_POLICIES: &[&str] = &["bidirectional", "downgrade", "upgrade", "disabled"];

subject! {
    /// Shortest session timeout that a member of a classic group may ask for.
    group_min_session_timeout_ms: i32 = "group.min.session.timeout.ms" => Spec::new("6000").at_least(0).unit(Unit::Ms);
    /// Longest session timeout that a member of a classic group may ask for.
    group_max_session_timeout_ms: i32 = "group.max.session.timeout.ms" => Spec::new("1800000").at_least(0).unit(Unit::Ms);
    /// How long an empty group waits for more members before its first rebalance.
    group_initial_rebalance_delay_ms: i32 = "group.initial.rebalance.delay.ms" => Spec::new("3000").at_least(0).unit(Unit::Ms);
    /// Most groups of all kinds that a node coordinates, idle ones and those of failed nodes included. New ones are refused beyond it.
    /// With less than 7.5 GiB of memory the default is lower, but at least 100,000. Coreline's own.
    group_coordinator_max_groups: i32 = "group.coordinator.max.groups" => Spec::new("640000").at_least(1).dynamic().only_when_set();
    /// Most members of a classic group. Further ones are refused. Diverges: Kafka has no limit by default.
    group_max_size: i32 = "group.max.size" => Spec::new("1000").at_least(1);
    /// A member of a consumer group (KIP-848) that sends no heartbeat for this long is removed. A group's `consumer.session.timeout.ms`
    /// overrides it.
    group_consumer_session_timeout_ms: i32 =
        "group.consumer.session.timeout.ms" => Spec::new("45000").at_least(1).unit(Unit::Ms);
    /// Shortest session timeout of consumer groups, for the broker's setting and those of groups.
    group_consumer_min_session_timeout_ms: i32 =
        "group.consumer.min.session.timeout.ms" => Spec::new("45000").at_least(1).unit(Unit::Ms);
    /// Longest session timeout of consumer groups, for the broker's setting and those of groups.
    group_consumer_max_session_timeout_ms: i32 =
        "group.consumer.max.session.timeout.ms" => Spec::new("60000").at_least(1).unit(Unit::Ms);
    /// How often members of consumer groups send heartbeats. A group's `consumer.heartbeat.interval.ms` overrides it.
    group_consumer_heartbeat_interval_ms: i32 =
        "group.consumer.heartbeat.interval.ms" => Spec::new("5000").at_least(1).unit(Unit::Ms);
    /// Shortest heartbeat interval of consumer groups, for the broker's setting and those of groups.
    group_consumer_min_heartbeat_interval_ms: i32 =
        "group.consumer.min.heartbeat.interval.ms" => Spec::new("5000").at_least(1).unit(Unit::Ms);
    /// Longest heartbeat interval of consumer groups, for the broker's setting and those of groups.
    group_consumer_max_heartbeat_interval_ms: i32 =
        "group.consumer.max.heartbeat.interval.ms" => Spec::new("15000").at_least(1).unit(Unit::Ms);
    /// Default of `consumer.assignment.interval.ms`.
    group_consumer_assignment_interval_ms: i32 =
        "group.consumer.assignment.interval.ms" => Spec::new("1000").range(0, 15_000).unit(Unit::Ms).dynamic();
    /// Default of `share.assignment.interval.ms`.
    group_share_assignment_interval_ms: i32 =
        "group.share.assignment.interval.ms" => Spec::new("1000").range(0, 15_000).unit(Unit::Ms).dynamic();
    /// Default of `streams.assignment.interval.ms`.
    group_streams_assignment_interval_ms: i32 =
        "group.streams.assignment.interval.ms" => Spec::new("1000").range(0, 15_000).unit(Unit::Ms).dynamic();
    /// Most members of a consumer group. Further ones are refused. Diverges: Kafka has no limit by default.
    group_consumer_max_size: i32 = "group.consumer.max.size" => Spec::new("1000").at_least(1);
    /// Assignors of consumer groups. The first one is used if no member asks for another.
    group_consumer_assignors: Vec<String> = "group.consumer.assignors" => Spec::new("uniform,range").list_of(CONSUMER_ASSIGNORS, false);
    /// Which groups can change their protocol while they have members: classic groups (upgrade), consumer groups (downgrade), both
    /// (bidirectional) or none (disabled).
    group_consumer_migration_policy: String =
        "group.consumer.migration.policy" => Spec::new("bidirectional").one_of_any_case(MIGRATION_POLICIES);
    /// Partitions of `__consumer_offsets`. Used when that topic is created.
    offsets_topic_num_partitions: i32 = "offsets.topic.num.partitions" => Spec::new("50").range(1, 10_000);
    /// Replicas of `__consumer_offsets`. Diverges: if it is not set, the topic grows with the cluster up to 3 replicas; Kafka's
    /// default is 3, which one node cannot provide.
    offsets_topic_replication_factor: i16 = "offsets.topic.replication.factor" => Spec::new("1").at_least(1);
    /// `segment.bytes` of `__consumer_offsets`. Used when that topic is created.
    offsets_topic_segment_bytes: i32 =
        "offsets.topic.segment.bytes" => Spec::new("104857600").at_least(SEGMENT_BYTES_MIN).unit(Unit::Bytes);
    /// Codec of batches written to `__consumer_offsets`: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd.
    offsets_topic_compression_codec: i32 = "offsets.topic.compression.codec" => Spec::new("0").range(0, 4);
    /// How long committed offsets are kept after the group has no members, or no member subscribes to the topic. Unless it is set,
    /// they stay after that time for as long as their records do.
    offsets_retention_minutes: i32 = "offsets.retention.minutes" => Spec::new("10080").at_least(1).unit(Unit::Minutes);
    /// How often the group coordinator removes expired offsets and empty groups.
    offsets_retention_check_interval_ms: i64 =
        "offsets.retention.check.interval.ms" => Spec::new("600000").at_least(1).unit(Unit::Ms);
    /// How long offset commits and other requests to the group coordinator wait for their write to become durable. After that the
    /// response is COORDINATOR_NOT_AVAILABLE and clients retry. The write continues and may still take effect.
    offsets_commit_timeout_ms: i32 = "offsets.commit.timeout.ms" => Spec::new("5000").at_least(1).unit(Unit::Ms);
    /// Longest metadata of a committed offset, in characters.
    offset_metadata_max_bytes: i32 = "offset.metadata.max.bytes" => Spec::new("4096").at_least(0).unit(Unit::Bytes);
}
