//! Broker settings for the logs of partitions: segments, retention, compaction, replication and producers.

use super::SEGMENT_BYTES_MIN;
use super::subject::subject;
use crate::config::key::{Spec, Unit};
use crate::config::topic_keys::{CLEANUP_POLICIES, COMPRESSION_TYPES, DURABILITY_CLASSES, TIMESTAMP_TYPES, gzip_level};

/// See `replica.selector.class`.
const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

subject! {
    /// Size at which a new segment starts.
    log_segment_bytes: i32 =
        "log.segment.bytes" => Spec::new("1073741824").at_least(SEGMENT_BYTES_MIN).unit(Unit::Bytes).dynamic();
    /// Age at which a new segment starts; `log.roll.hours` if not set.
    log_roll_ms: Option<i64> = "log.roll.ms" => Spec::unset().at_least(1).unit(Unit::Ms).dynamic();
    /// Age at which a new segment starts if `log.roll.ms` is not set.
    log_roll_hours: i32 = "log.roll.hours" => Spec::new("168").at_least(1).unit(Unit::Hours);
    /// Largest random time subtracted from a segment's maximum age, so that segments do not roll together; `log.roll.jitter.hours` if
    /// not set.
    log_roll_jitter_ms: Option<i64> = "log.roll.jitter.ms" => Spec::unset().at_least(0).unit(Unit::Ms).dynamic();
    /// Largest random time subtracted from a segment's maximum age if `log.roll.jitter.ms` is not set.
    log_roll_jitter_hours: i32 = "log.roll.jitter.hours" => Spec::new("0").at_least(0).unit(Unit::Hours);
    /// Bytes of log between two index entries.
    log_index_interval_bytes: i32 = "log.index.interval.bytes" => Spec::new("4096").at_least(0).unit(Unit::Bytes).dynamic();
    /// Largest size of a segment's offset index.
    log_index_size_max_bytes: i32 = "log.index.size.max.bytes" => Spec::new("10485760").at_least(4).unit(Unit::Bytes).dynamic();
    /// Age at which records are deleted; -1 never. If not set, `log.retention.minutes` applies, then `log.retention.hours`.
    log_retention_ms: Option<i64> = "log.retention.ms" => Spec::unset().or_never(1).unit(Unit::Ms).dynamic();
    /// Age at which records are deleted if `log.retention.ms` is not set.
    log_retention_minutes: Option<i32> = "log.retention.minutes" => Spec::unset().or_never(1).unit(Unit::Minutes);
    /// Age at which records are deleted if neither `log.retention.ms` nor `log.retention.minutes` is set; -1 never.
    log_retention_hours: i32 = "log.retention.hours" => Spec::new("168").or_never(1).unit(Unit::Hours);
    /// Size of a partition's log above which its oldest segments are deleted; -1 no limit.
    log_retention_bytes: i64 = "log.retention.bytes" => Spec::new("-1").unit(Unit::Bytes).dynamic();
    /// Treatment of old records: `delete` by age and size, `compact` to the last record of each key, both, or nothing.
    log_cleanup_policy: Vec<String> = "log.cleanup.policy" => Spec::new("delete").list_of(CLEANUP_POLICIES, true).dynamic();
    /// How long a tombstone stays after the first compaction that processed it.
    log_cleaner_delete_retention_ms: i64 =
        "log.cleaner.delete.retention.ms" => Spec::new("86400000").at_least(0).unit(Unit::Ms).dynamic();
    /// Records younger than this are not compacted.
    log_cleaner_min_compaction_lag_ms: i64 =
        "log.cleaner.min.compaction.lag.ms" => Spec::new("0").at_least(0).unit(Unit::Ms).dynamic();
    /// Compact a log that has uncompacted records older than this, whatever the share of new ones.
    log_cleaner_max_compaction_lag_ms: i64 =
        "log.cleaner.max.compaction.lag.ms" => Spec::new("9223372036854775807").at_least(1).unit(Unit::Ms).dynamic();
    /// Share of uncompacted bytes from which a log is compacted.
    log_cleaner_min_cleanable_ratio: f64 = "log.cleaner.min.cleanable.ratio" => Spec::new("0.5").ratio(0.0, 1.0).dynamic();
    /// How long a deleted topic can be brought back with `coreline topic undelete`, and how long expired remote segments stay.
    /// The files of a single segment are removed at once, and readers that have them open finish.
    log_segment_delete_delay_ms: i64 = "log.segment.delete.delay.ms" => Spec::new("60000").at_least(0).unit(Unit::Ms).dynamic();
    /// Most partitions of deleted topics that can be brought back. Each takes up to a kilobyte of memory on every node. Beyond it the
    /// oldest deleted topics go for good. With less than 7.5 GiB of memory the default is lower. Coreline's own.
    deleted_topics_max_partitions: i64 = "deleted.topics.max.partitions" => Spec::new("640000").at_least(0);
    /// How often the retention of all logs is checked.
    log_retention_check_interval_ms: i64 =
        "log.retention.check.interval.ms" => Spec::new("300000").at_least(1).unit(Unit::Ms);
    /// Compact the logs that have `compact` in their policy.
    log_cleaner_enable: bool = "log.cleaner.enable" => Spec::new("true");
    /// Pause of the cleaner if no log needs compaction.
    log_cleaner_backoff_ms: i64 = "log.cleaner.backoff.ms" => Spec::new("15000").at_least(0).unit(Unit::Ms).dynamic();
    /// Memory for the keys of one compaction, per shard, used only while one runs. A log with more keys needs several passes.
    log_cleaner_dedupe_buffer_size: i64 =
        "log.cleaner.dedupe.buffer.size" => Spec::new("134217728").at_least(1024 * 1024).unit(Unit::Bytes).dynamic();
    /// Bytes that compaction reads at a time, rounded up to a multiple of 64 KiB, and at most 8 MiB.
    log_cleaner_io_buffer_size: i32 =
        "log.cleaner.io.buffer.size" => Spec::new("524288").at_least(0).unit(Unit::Bytes).dynamic();
    /// How full the key table of a compaction may become. A fuller table holds more keys and is slower.
    log_cleaner_io_buffer_load_factor: f64 = "log.cleaner.io.buffer.load.factor" => Spec::new("0.9").dynamic();
    /// Most bytes that compaction reads and writes per second, per shard.
    log_cleaner_io_max_bytes_per_second: f64 =
        "log.cleaner.io.max.bytes.per.second" => Spec::new("1.7976931348623157E308").dynamic();
    /// How often closed segments are read and compared with their checksums. A pass goes on after a restart where it has stopped.
    /// Coreline's own.
    log_scrub_interval_ms: i64 = "log.scrub.interval.ms" => Spec::new("604800000").at_least(1).unit(Unit::Ms).dynamic();
    /// Most bytes per second that the checks of `log.scrub.interval.ms` read, per shard; 0 disables them. Coreline's own.
    log_scrub_bytes_per_second: i64 =
        "log.scrub.bytes.per.second" => Spec::new("1048576").at_least(0).unit(Unit::Bytes).dynamic();
    /// Threads of the cleaner. Accepted, has no effect: every shard compacts its own logs, one at a time.
    log_cleaner_threads: i32 = "log.cleaner.threads" => Spec::new("1").at_least(1).dynamic();
    /// Codec in which batches are stored; `producer` keeps the codec of the producer.
    compression_type: String = "compression.type" => Spec::new("producer").one_of(COMPRESSION_TYPES).dynamic();
    /// Level of gzip where the broker compresses: 1 to 9, -1 for the codec's default.
    compression_gzip_level: i32 = "compression.gzip.level" => Spec::new("-1").check(gzip_level).dynamic();
    /// Level of lz4 where the broker compresses. Accepted, has no effect: there is one level for lz4.
    compression_lz4_level: i32 = "compression.lz4.level" => Spec::new("9").range(1, 17).dynamic();
    /// Level of zstd where the broker compresses.
    compression_zstd_level: i32 = "compression.zstd.level" => Spec::new("3").range(-131_072, 22).dynamic();
    /// Preallocate segment files. Accepted, has no effect: the storage layer decides.
    log_preallocate: bool = "log.preallocate" => Spec::new("false").dynamic();
    /// Default of `local.retention.ms`.
    log_local_retention_ms: i64 = "log.local.retention.ms" => Spec::new("-2").at_least(-2).unit(Unit::Ms).dynamic();
    /// Default of `local.retention.bytes`.
    log_local_retention_bytes: i64 = "log.local.retention.bytes" => Spec::new("-2").at_least(-2).unit(Unit::Bytes).dynamic();
    /// Default of `remote.copy.lag.bytes`.
    log_remote_copy_lag_bytes: i64 = "log.remote.copy.lag.bytes" => Spec::new("-1").at_least(-1).unit(Unit::Bytes).dynamic();
    /// Default of `remote.copy.lag.ms`.
    log_remote_copy_lag_ms: i64 = "log.remote.copy.lag.ms" => Spec::new("0").at_least(-1).unit(Unit::Ms).dynamic();
    /// Use the producer's timestamp or the time of the append.
    log_message_timestamp_type: String = "log.message.timestamp.type" => Spec::new("CreateTime").one_of(TIMESTAMP_TYPES).dynamic();
    /// How far a producer's timestamp may lie before the broker's clock. Older batches are refused.
    log_message_timestamp_before_max_ms: i64 =
        "log.message.timestamp.before.max.ms" => Spec::new("9223372036854775807").at_least(0).unit(Unit::Ms).dynamic();
    /// How far a producer's timestamp may lie after the broker's clock. Later batches are refused (KIP-1030).
    log_message_timestamp_after_max_ms: i64 =
        "log.message.timestamp.after.max.ms" => Spec::new("3600000").at_least(0).unit(Unit::Ms).dynamic();
    /// Flush after this many records; 1 makes topics `durable`. See the topic's `flush.messages`.
    log_flush_interval_messages: i64 = "log.flush.interval.messages" => Spec::new("9223372036854775807").at_least(1).dynamic();
    /// Flush after this time; no limit if not set, 0 makes topics `durable`. See the topic's `flush.ms`.
    log_flush_interval_ms: Option<i64> = "log.flush.interval.ms" => Spec::unset().at_least(0).unit(Unit::Ms).dynamic();
    /// In-sync replicas that a produce request with acks=all needs. Diverges: if it is not set, partitions with three or more replicas
    /// need 2. One value for all nodes.
    min_insync_replicas: i32 = "min.insync.replicas" => Spec::new("1").at_least(1).dynamic();
    /// Racks in which a replica must be in sync for acks=all, also for offsets and transactions. One value for all nodes. Coreline's own.
    min_insync_racks: i32 = "min.insync.racks" => Spec::new("1").at_least(1).dynamic().only_when_set();
    /// The racks that are to lead, the best first. One value for all nodes. Coreline's own.
    leader_racks: Vec<String> = "leader.racks" => Spec::new("").dynamic().only_when_set();
    /// Let a replica that is not in sync lead if no other is left, which loses acknowledged records. One value for all nodes.
    unclean_leader_election_enable: bool = "unclean.leader.election.enable" => Spec::new("false").dynamic();
    /// A follower that has not caught up with its leader for this long leaves the ISR. Diverges: Kafka's default is 30 s, for which one
    /// hung disk would stop acks=all; and records wait only two fifths of it, at least 4 s, for a follower without a connection.
    replica_lag_time_max_ms: i64 = "replica.lag.time.max.ms" => Spec::new("10000").at_least(100).unit(Unit::Ms);
    /// The p99 of Produce at the broker, without quota delays, that the cluster tries to hold: background work slows down while it is
    /// missed, and a late follower holds a batch up for only a quarter of it. One value for all nodes. Coreline's own.
    latency_objective_ms: Option<i64> = "latency.objective.ms" => Spec::unset().range(1, 60_000).unit(Unit::Ms).dynamic();
    /// Health and `coreline standby status` fail on both sites while a takeover would lose more than this time. Coreline's own.
    standby_age_max_ms: i64 = "standby.age.max.ms" => Spec::new("30000").at_least(1_000).unit(Unit::Ms).dynamic();
    /// Requests that take this long, without quota delays, are logged for `coreline explain`; -1 none. If it is not set:
    /// `latency.objective.ms`, or five times the median of Produce, from 20 ms to 1 s. Coreline's own.
    slow_request_ms: Option<i64> = "slow.request.ms" => Spec::unset().range(-1, 3_600_000).unit(Unit::Ms).dynamic();
    /// How long a batch waits for all replicas in sync. After that it is committed as soon as a majority and `min.insync.replicas` have
    /// it; -1 never. If it is not set: a quarter of `latency.objective.ms`, or never. One value for all nodes. Coreline's own.
    replica_commit_wait_ms: Option<i64> = "replica.commit.wait.ms" => Spec::unset().range(-1, 60_000).unit(Unit::Ms).dynamic();
    /// How long a sick node stays on probation, and a node whose disk has missed `latency.objective.ms` leads nothing. The time doubles
    /// with each relapse, up to 20 times this value. One value for all nodes. Coreline's own.
    replica_slow_return_ms: i64 = "replica.slow.return.ms" => Spec::new("30000").range(100, 3_600_000).unit(Unit::Ms).dynamic();
    /// With `org.apache.kafka.common.replica.RackAwareReplicaSelector`, a consumer whose `client.rack` is the `broker.rack` of a
    /// follower in sync reads from that follower.
    replica_selector_class: Option<String> = "replica.selector.class" => Spec::unset().one_of(&[RACK_AWARE_SELECTOR]);
    /// Give leadership of a partition back to its first replica when that is in sync and its node has been live for 30 s.
    auto_leader_rebalance_enable: bool = "auto.leader.rebalance.enable" => Spec::new("true");
    /// Bytes per second that leaders send to throttled replicas, see the topic's `leader.replication.throttled.replicas`. Reassignment
    /// tools set and remove it; it is listed only while it is set. Only replicas outside the ISR are throttled and counted.
    leader_replication_throttled_rate: Option<i64> =
        "leader.replication.throttled.rate" => Spec::unset().at_least(0).unit(Unit::Bytes).dynamic().only_when_set();
    /// Bytes per second that throttled followers fetch; listed only while it is set. Only replicas outside the ISR are throttled.
    follower_replication_throttled_rate: Option<i64> =
        "follower.replication.throttled.rate" => Spec::unset().at_least(0).unit(Unit::Bytes).dynamic().only_when_set();
    /// Bytes per second that replicas move between log directories; listed only while it is set.
    replica_alter_log_dirs_io_max_bytes_per_second: Option<i64> = "replica.alter.log.dirs.io.max.bytes.per.second" =>
        Spec::unset().at_least(0).unit(Unit::Bytes).dynamic().only_when_set();
    /// What an acknowledgement promises. See the topic's `durability.class`. Coreline's own.
    log_durability_class: String = "log.durability.class" => Spec::new("durable").one_of(DURABILITY_CLASSES).dynamic();
    /// How long the state of an idle idempotent producer is kept.
    producer_id_expiration_ms: i32 = "producer.id.expiration.ms" => Spec::new("86400000").at_least(1).unit(Unit::Ms).dynamic();
    /// Producers that a partition remembers for `producer.id.expiration.ms`. Beyond this number the longest idle ones are forgotten,
    /// but none within 15 minutes of its last batch. Coreline's own.
    producer_ids_per_partition: i32 = "producer.ids.per.partition" => Spec::new("10000").range(1, 500_000);
}
