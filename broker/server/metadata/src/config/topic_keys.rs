//! Every topic setting, declared once, with the broker setting that gives its default.
//!
//! Names, defaults and bounds match Apache Kafka 4.4; `durability.class` and those of Confluent are not Kafka settings.

use coreline_wire::record::attributes::Compression;

use super::broker_keys::SEGMENT_BYTES_MIN;
use super::key::{Spec, Unit, settings};

/// Values of `cleanup.policy`.
pub(crate) const CLEANUP_POLICIES: &[&str] = &["compact", "delete"];
/// Values of `compression.type`.
pub const COMPRESSION_TYPES: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];
/// Values of `message.timestamp.type`.
pub(crate) const TIMESTAMP_TYPES: &[&str] = &["CreateTime", "LogAppendTime"];
/// Values of `durability.class`, strongest first.
pub(crate) const DURABILITY_CLASSES: &[&str] = &["durable", "replicated", "memory"];

/// Values of `confluent.key.subject.name.strategy` and `confluent.value.subject.name.strategy`.
const SUBJECT_NAME_STRATEGIES: &[&str] = &[
    "io.confluent.kafka.serializers.subject.TopicNameStrategy",
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
];

/// Checks a compression level of gzip.
pub(crate) fn gzip_level(text: &str) -> Result<(), String> {
    let known = text == "-1" || text.parse().is_ok_and(|level: i32| (1..=9).contains(&level));
    if known { Ok(()) } else { Err("The levels are 1 to 9, and -1 for the default".into()) }
}

fn throttled_replicas(text: &str) -> Result<(), String> {
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit()) && text.parse::<u32>().is_ok();
    let is_pair = |item: &str| item.split_once(':').is_some_and(|(partition, broker)| is_number(partition) && is_number(broker));
    let fine = text.is_empty() || text == "*" || text.split(',').all(is_pair);
    if fine { Ok(()) } else { Err("It must be * or a list of partition:broker, both numbers".into()) }
}

settings! {
    /// The effective settings of one topic, one typed field per key of [`TOPIC_KEYS`].
    pub struct TopicSettings from TOPIC_KEYS {
        /// Whether balancing may move the topic's leaders and replicas. Lost replicas are replaced either way. Coreline's own.
        balance_enable: bool = "balance.enable" => Spec::new("true").dynamic().only_when_set();
        /// Treatment of old records: `delete` by age and size, `compact` to the last record of each key, both, or nothing.
        cleanup_policy: Vec<String> = "cleanup.policy" =>
            Spec::new("delete").list_of(CLEANUP_POLICIES, true).dynamic().synonym("log.cleanup.policy");
        /// Codec in which batches are stored; `producer` keeps the codec of the producer.
        compression_type: String = "compression.type" =>
            Spec::new("producer").one_of(COMPRESSION_TYPES).dynamic().synonym("compression.type");
        /// Level of gzip where the broker compresses: 1 to 9, -1 for the codec's default.
        compression_gzip_level: i32 = "compression.gzip.level" =>
            Spec::new("-1").check(gzip_level).dynamic().synonym("compression.gzip.level");
        /// Level of lz4 where the broker compresses. Accepted, has no effect: there is one level for lz4.
        compression_lz4_level: i32 = "compression.lz4.level" =>
            Spec::new("9").range(1, 17).dynamic().synonym("compression.lz4.level");
        /// Level of zstd where the broker compresses.
        compression_zstd_level: i32 = "compression.zstd.level" =>
            Spec::new("3").range(-131_072, 22).dynamic().synonym("compression.zstd.level");
        /// Refuse a batch with a key that does not name a schema of the topic's subject, by its id or GUID. A null key passes.
        confluent_key_schema_validation: bool = "confluent.key.schema.validation" => Spec::new("false").dynamic().only_when_set();
        /// The subject for `confluent.key.schema.validation`: `TOPIC-key`, the schema's record name, or `TOPIC-` and that name.
        confluent_key_subject_name_strategy: String = "confluent.key.subject.name.strategy" =>
            Spec::new(SUBJECT_NAME_STRATEGIES[0]).one_of(SUBJECT_NAME_STRATEGIES).dynamic().only_when_set();
        /// Refuse a batch with a value that does not name a schema of the topic's subject, by its id or GUID. A null value passes.
        confluent_value_schema_validation: bool = "confluent.value.schema.validation" => Spec::new("false").dynamic().only_when_set();
        /// The subject for `confluent.value.schema.validation`: `TOPIC-value`, the schema's record name, or `TOPIC-` and that name.
        confluent_value_subject_name_strategy: String = "confluent.value.subject.name.strategy" =>
            Spec::new(SUBJECT_NAME_STRATEGIES[0]).one_of(SUBJECT_NAME_STRATEGIES).dynamic().only_when_set();
        /// Refuse to delete or trim this topic, and refuse a change of its own or the brokers' settings that lets records of it go
        /// sooner, however much later that would be. Coreline's own.
        delete_protection_enable: bool = "delete.protection.enable" => Spec::new("false").dynamic().only_when_set();
        /// How long a tombstone stays after the first compaction that processed it.
        delete_retention_ms: i64 = "delete.retention.ms" =>
            Spec::new("86400000").at_least(0).unit(Unit::Ms).dynamic().synonym("log.cleaner.delete.retention.ms");
        /// What an acknowledgement promises. `durable`: flushed, survives a power cut. `replicated`: survives the end of the
        /// process; a power cut can lose at most about the last 2 s. `memory`: nothing, the end of the process can lose it too.
        /// Kafka's behaviour is close to `replicated`. `flush.messages=1` and `flush.ms=0` make a topic `durable` whatever is set here, and
        /// the topics of offsets and transactions always are; DescribeConfigs shows the class in force. Coreline's own.
        durability_class: String = "durability.class" =>
            Spec::new("durable").one_of(DURABILITY_CLASSES).dynamic().synonym("log.durability.class");
        /// Whether share groups may write dead-letter records to this topic.
        errors_deadletterqueue_group_enable: bool = "errors.deadletterqueue.group.enable" => Spec::new("false").dynamic();
        /// How long a deleted topic can be brought back with `coreline topic undelete`, and how long expired remote segments stay.
        /// The files of a single segment are removed at once, and readers that have them open finish.
        file_delete_delay_ms: i64 = "file.delete.delay.ms" =>
            Spec::new("60000").at_least(0).unit(Unit::Ms).dynamic().synonym("log.segment.delete.delay.ms");
        /// Flush after this many records. 1 makes the topic `durable`. Other values limit, per partition, what a power cut can lose if
        /// `durability.class` is weaker.
        flush_messages: i64 = "flush.messages" =>
            Spec::new("9223372036854775807").at_least(1).dynamic().synonym("log.flush.interval.messages");
        /// Flush after this time. 0 makes the topic `durable`. Other values limit the age of what a power cut can lose if
        /// `durability.class` is weaker; checked with each append, in addition to the flush about every 2 s.
        flush_ms: i64 = "flush.ms" =>
            Spec::new("9223372036854775807").at_least(0).unit(Unit::Ms).dynamic().synonym("log.flush.interval.ms");
        /// Followers that catch up at `follower.replication.throttled.rate`: `partition:broker,...` or `*`.
        follower_replication_throttled_replicas: Vec<String> = "follower.replication.throttled.replicas" =>
            Spec::new("").check(throttled_replicas).dynamic();
        /// Bytes of log between two index entries.
        index_interval_bytes: i32 = "index.interval.bytes" =>
            Spec::new("4096").at_least(0).unit(Unit::Bytes).dynamic().synonym("log.index.interval.bytes");
        /// The racks that are to lead, the best first. A replica in another rack leads only while none of these has one in sync.
        /// Coreline's own.
        leader_racks: Vec<String> = "leader.racks" => Spec::new("").dynamic().synonym("leader.racks").only_when_set();
        /// Leaders that serve replicas outside the ISR at `leader.replication.throttled.rate`: `partition:broker,...` or `*`.
        leader_replication_throttled_replicas: Vec<String> = "leader.replication.throttled.replicas" =>
            Spec::new("").check(throttled_replicas).dynamic();
        /// Size of a tiered log on each node; -1 no limit, -2 as `retention.bytes`. Only uploaded segments are removed.
        local_retention_bytes: i64 = "local.retention.bytes" =>
            Spec::new("-2").at_least(-2).unit(Unit::Bytes).dynamic().synonym("log.local.retention.bytes");
        /// Age of a tiered log's records on each node; -1 no limit, -2 as `retention.ms`. Only uploaded segments are removed.
        local_retention_ms: i64 = "local.retention.ms" =>
            Spec::new("-2").at_least(-2).unit(Unit::Ms).dynamic().synonym("log.local.retention.ms");
        /// Compact a log that has uncompacted records older than this, whatever the share of new ones.
        max_compaction_lag_ms: i64 = "max.compaction.lag.ms" =>
            Spec::new("9223372036854775807").at_least(1).unit(Unit::Ms).dynamic().synonym("log.cleaner.max.compaction.lag.ms");
        /// Largest accepted record of a compressed batch, after unpacking.
        max_decompressed_message_bytes: i32 = "max.decompressed.message.bytes" =>
            Spec::new("2147483639").range(1, 2_147_483_639).unit(Unit::Bytes).dynamic().synonym("max.decompressed.message.bytes");
        /// Largest accepted record batch, after compression.
        max_message_bytes: i32 = "max.message.bytes" =>
            Spec::new("1048588").at_least(0).unit(Unit::Bytes).dynamic().synonym("message.max.bytes");
        /// How far a producer's timestamp may lie after the broker's clock. Later batches are refused (KIP-1030).
        message_timestamp_after_max_ms: i64 = "message.timestamp.after.max.ms" =>
            Spec::new("3600000").at_least(0).unit(Unit::Ms).dynamic().synonym("log.message.timestamp.after.max.ms");
        /// How far a producer's timestamp may lie before the broker's clock. Older batches are refused.
        message_timestamp_before_max_ms: i64 = "message.timestamp.before.max.ms" =>
            Spec::new("9223372036854775807").at_least(0).unit(Unit::Ms).dynamic().synonym("log.message.timestamp.before.max.ms");
        /// Use the producer's timestamp or the time of the append.
        message_timestamp_type: String = "message.timestamp.type" =>
            Spec::new("CreateTime").one_of(TIMESTAMP_TYPES).dynamic().synonym("log.message.timestamp.type");
        /// Share of uncompacted bytes from which a log is compacted.
        min_cleanable_dirty_ratio: f64 = "min.cleanable.dirty.ratio" =>
            Spec::new("0.5").ratio(0.0, 1.0).dynamic().synonym("log.cleaner.min.cleanable.ratio");
        /// Records younger than this are not compacted.
        min_compaction_lag_ms: i64 = "min.compaction.lag.ms" =>
            Spec::new("0").at_least(0).unit(Unit::Ms).dynamic().synonym("log.cleaner.min.compaction.lag.ms");
        /// Racks in which a replica must be in sync for acks=all, and for consumers to see new records. Coreline's own.
        min_insync_racks: i32 = "min.insync.racks" => Spec::new("1").at_least(1).dynamic().synonym("min.insync.racks").only_when_set();
        /// In-sync replicas that a produce request with acks=all needs, at most all replicas. Consumers see new records only while so many
        /// are in sync. Diverges: if it is not set, partitions with three or more replicas need 2.
        min_insync_replicas: i32 = "min.insync.replicas" =>
            Spec::new("1").at_least(1).dynamic().synonym("min.insync.replicas");
        /// Preallocate segment files. Accepted, has no effect: the storage layer decides.
        preallocate: bool = "preallocate" => Spec::new("false").dynamic().synonym("log.preallocate");
        /// A segment is uploaded once so many bytes follow it, or at `remote.copy.lag.ms`; -1 as the local retention.
        remote_copy_lag_bytes: i64 = "remote.copy.lag.bytes" =>
            Spec::new("-1").at_least(-1).unit(Unit::Bytes).dynamic().synonym("log.remote.copy.lag.bytes");
        /// A segment is uploaded at this age, or at `remote.copy.lag.bytes`; 0 at once, -1 as the local retention.
        remote_copy_lag_ms: i64 = "remote.copy.lag.ms" =>
            Spec::new("0").at_least(-1).unit(Unit::Ms).dynamic().synonym("log.remote.copy.lag.ms");
        /// Upload nothing more. What is in the tier stays readable until it expires.
        remote_log_copy_disable: bool = "remote.log.copy.disable" => Spec::new("false").dynamic();
        /// Allow `remote.storage.enable` to be switched off, which deletes the records in the tier.
        remote_log_delete_on_disable: bool = "remote.log.delete.on.disable" => Spec::new("false").dynamic();
        /// Upload the topic's records to `remote.log.storage.url`, so that the nodes need to keep only the newest.
        remote_storage_enable: bool = "remote.storage.enable" => Spec::new("false").dynamic();
        /// How long a batch waits for all replicas in sync before a majority suffices; -1 for ever. Coreline's own.
        replica_commit_wait_ms: Option<i64> = "replica.commit.wait.ms" =>
            Spec::unset().range(-1, 60_000).unit(Unit::Ms).dynamic().synonym("replica.commit.wait.ms").only_when_set();
        /// With `false`, every batch waits for all replicas in sync, and a sick node stays in the ISR. Coreline's own.
        replica_slow_eviction_enable: bool = "replica.slow.eviction.enable" => Spec::new("true").dynamic().only_when_set();
        /// Size of a partition's log above which its oldest segments are deleted; -1 no limit.
        retention_bytes: i64 = "retention.bytes" =>
            Spec::new("-1").unit(Unit::Bytes).dynamic().synonym("log.retention.bytes");
        /// Age at which whole segments are deleted, by their latest record; -1 never.
        retention_ms: i64 = "retention.ms" =>
            Spec::new("604800000").at_least(-1).unit(Unit::Ms).dynamic().synonym("log.retention.ms");
        /// Size at which a new segment starts.
        segment_bytes: i32 = "segment.bytes" =>
            Spec::new("1073741824").at_least(SEGMENT_BYTES_MIN).unit(Unit::Bytes).dynamic().synonym("log.segment.bytes");
        /// Replaces `segment.bytes`, without its minimum. For tests that need small segments.
        internal_segment_bytes: Option<i32> = "internal.segment.bytes" =>
            Spec::unset().at_least(0).unit(Unit::Bytes).dynamic().only_when_set();
        /// Largest size of a segment's offset index.
        segment_index_bytes: i32 = "segment.index.bytes" =>
            Spec::new("10485760").at_least(4).unit(Unit::Bytes).dynamic().synonym("log.index.size.max.bytes");
        /// Largest random time subtracted from `segment.ms`, so that segments do not roll together.
        segment_jitter_ms: i64 = "segment.jitter.ms" =>
            Spec::new("0").at_least(0).unit(Unit::Ms).dynamic().synonym("log.roll.jitter.ms");
        /// Age, by the timestamps of records, at which a new segment starts.
        segment_ms: i64 = "segment.ms" =>
            Spec::new("604800000").at_least(1).unit(Unit::Ms).dynamic().synonym("log.roll.ms");
        /// Let a replica that is not in sync lead if no other is left, which loses acknowledged records.
        unclean_leader_election_enable: bool = "unclean.leader.election.enable" =>
            Spec::new("false").dynamic().synonym("unclean.leader.election.enable");
    }
}

impl TopicSettings {
    /// The compression level for a codec; `None` for the codec's own default.
    pub fn compression_level(&self, codec: Compression) -> Option<i32> {
        match codec {
            Compression::Gzip => Some(self.compression_gzip_level).filter(|&level| level > 0),
            Compression::Zstd => Some(self.compression_zstd_level),
            _ => None,
        }
    }

    /// True if `cleanup.policy` has `compact`.
    pub fn is_compacted(&self) -> bool {
        self.cleanup_policy.iter().any(|p| p == "compact")
    }

    /// True if `cleanup.policy` has `delete`.
    pub fn is_deleted(&self) -> bool {
        self.cleanup_policy.iter().any(|p| p == "delete")
    }

    /// True if records get the time of their append as their timestamp.
    pub(crate) fn is_log_append_time(&self) -> bool {
        self.message_timestamp_type == "LogAppendTime"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_checked_beyond_their_type() {
        let ok = |name: &str, text: &str| TOPIC_KEYS.iter().find(|key| key.name == name).expect("declared").parse(text).is_ok();
        for (level, fine) in [("-1", true), ("1", true), ("9", true), ("0", false), ("10", false), ("-2", false)] {
            assert_eq!(ok("compression.gzip.level", level), fine, "{level}");
        }
        for (replicas, fine) in
            [("", true), ("*", true), ("0:1,12:3", true), ("0", false), ("0:1,x:2", false), ("-1:2", false), ("0:1,*", false)]
        {
            assert_eq!(ok("leader.replication.throttled.replicas", replicas), fine, "{replicas}");
        }
        assert!(ok("remote.storage.enable", "true") && !ok("remote.storage.enable", "yes"));
    }
}
