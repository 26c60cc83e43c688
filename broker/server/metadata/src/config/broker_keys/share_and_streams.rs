//! Broker settings for share groups and streams groups.

use super::subject::subject;
use crate::config::key::{Spec, Unit};

subject! {
    /// Default of `share.heartbeat.interval.ms`.
    group_share_heartbeat_interval_ms: i32 = "group.share.heartbeat.interval.ms" =>
        Spec::new("5000").at_least(1).unit(Unit::Ms);
    /// Lowest `share.heartbeat.interval.ms`.
    group_share_min_heartbeat_interval_ms: i32 = "group.share.min.heartbeat.interval.ms" =>
        Spec::new("5000").at_least(1).unit(Unit::Ms);
    /// Highest `share.heartbeat.interval.ms`.
    group_share_max_heartbeat_interval_ms: i32 = "group.share.max.heartbeat.interval.ms" =>
        Spec::new("15000").at_least(1).unit(Unit::Ms);
    /// Default of `share.session.timeout.ms`.
    group_share_session_timeout_ms: i32 = "group.share.session.timeout.ms" => Spec::new("45000").at_least(1).unit(Unit::Ms);
    /// Lowest `share.session.timeout.ms`.
    group_share_min_session_timeout_ms: i32 = "group.share.min.session.timeout.ms" =>
        Spec::new("45000").at_least(1).unit(Unit::Ms);
    /// Highest `share.session.timeout.ms`.
    group_share_max_session_timeout_ms: i32 = "group.share.max.session.timeout.ms" =>
        Spec::new("60000").at_least(1).unit(Unit::Ms);
    /// Default of `share.record.lock.duration.ms`.
    group_share_record_lock_duration_ms: i32 = "group.share.record.lock.duration.ms" =>
        Spec::new("30000").range(1000, 3_600_000).unit(Unit::Ms);
    /// Lowest `share.record.lock.duration.ms`.
    group_share_min_record_lock_duration_ms: i32 = "group.share.min.record.lock.duration.ms" =>
        Spec::new("15000").range(1000, 30_000).unit(Unit::Ms);
    /// Highest `share.record.lock.duration.ms`.
    group_share_max_record_lock_duration_ms: i32 = "group.share.max.record.lock.duration.ms" =>
        Spec::new("60000").range(30_000, 3_600_000).unit(Unit::Ms);
    /// Default of `share.delivery.count.limit`.
    group_share_delivery_count_limit: i32 = "group.share.delivery.count.limit" => Spec::new("5").range(2, 10);
    /// Lowest `share.delivery.count.limit`.
    group_share_min_delivery_count_limit: i32 = "group.share.min.delivery.count.limit" => Spec::new("2").range(2, 5);
    /// Highest `share.delivery.count.limit`.
    group_share_max_delivery_count_limit: i32 = "group.share.max.delivery.count.limit" => Spec::new("10").range(5, 25);
    /// Default of `share.partition.max.record.locks`.
    group_share_partition_max_record_locks: i32 = "group.share.partition.max.record.locks" =>
        Spec::new("2000").range(100, 10_000);
    /// Lowest `share.partition.max.record.locks`.
    group_share_min_partition_max_record_locks: i32 = "group.share.min.partition.max.record.locks" =>
        Spec::new("100").range(100, 2000);
    /// Highest `share.partition.max.record.locks`.
    group_share_max_partition_max_record_locks: i32 = "group.share.max.partition.max.record.locks" =>
        Spec::new("4000").range(2000, 10_000);
    /// Most members of a share group.
    group_share_max_size: i32 = "group.share.max.size" => Spec::new("200").range(1, 1000);
    /// Most pairs of share group and partition that a node delivers from at a time, divided among its shards. Coreline's own.
    group_share_max_partitions: i32 = "group.share.max.partitions" => Spec::new("100000").at_least(1).only_when_set();
    /// Most share sessions of a node.
    group_share_max_share_sessions: i32 = "group.share.max.share.sessions" => Spec::new("2000").at_least(1);
    /// Create missing dead-letter topics.
    errors_deadletterqueue_auto_create_topics_enable: bool = "errors.deadletterqueue.auto.create.topics.enable" =>
        Spec::new("false").dynamic();
    /// Names of dead-letter topics must start with this.
    errors_deadletterqueue_topic_name_prefix: String = "errors.deadletterqueue.topic.name.prefix" =>
        Spec::new("dlq.").dynamic();
    /// Default of `streams.heartbeat.interval.ms`.
    group_streams_heartbeat_interval_ms: i32 = "group.streams.heartbeat.interval.ms" =>
        Spec::new("5000").at_least(1).unit(Unit::Ms);
    /// Lowest `streams.heartbeat.interval.ms`.
    group_streams_min_heartbeat_interval_ms: i32 = "group.streams.min.heartbeat.interval.ms" =>
        Spec::new("5000").at_least(1).unit(Unit::Ms);
    /// Highest `streams.heartbeat.interval.ms`.
    group_streams_max_heartbeat_interval_ms: i32 = "group.streams.max.heartbeat.interval.ms" =>
        Spec::new("15000").at_least(1).unit(Unit::Ms);
    /// Default of `streams.session.timeout.ms`.
    group_streams_session_timeout_ms: i32 = "group.streams.session.timeout.ms" =>
        Spec::new("45000").at_least(1).unit(Unit::Ms);
    /// Lowest `streams.session.timeout.ms`.
    group_streams_min_session_timeout_ms: i32 = "group.streams.min.session.timeout.ms" =>
        Spec::new("45000").at_least(1).unit(Unit::Ms);
    /// Highest `streams.session.timeout.ms`.
    group_streams_max_session_timeout_ms: i32 = "group.streams.max.session.timeout.ms" =>
        Spec::new("60000").at_least(1).unit(Unit::Ms);
    /// Default of `streams.initial.rebalance.delay.ms`.
    group_streams_initial_rebalance_delay_ms: i32 = "group.streams.initial.rebalance.delay.ms" =>
        Spec::new("3000").at_least(0).unit(Unit::Ms);
    /// Default of `streams.num.standby.replicas`.
    group_streams_num_standby_replicas: i32 = "group.streams.num.standby.replicas" => Spec::new("0").at_least(0);
    /// Highest `streams.num.standby.replicas`.
    group_streams_max_standby_replicas: i32 = "group.streams.max.standby.replicas" => Spec::new("2").at_least(0);
    /// Default of `streams.rack.aware.assignment.tags`.
    group_streams_rack_aware_assignment_tags: Vec<String> = "group.streams.rack.aware.assignment.tags" => Spec::new("");
    /// Most members of a streams group. Diverges: Kafka has no limit by default.
    group_streams_max_size: i32 = "group.streams.max.size" => Spec::new("1000").at_least(1);
}
