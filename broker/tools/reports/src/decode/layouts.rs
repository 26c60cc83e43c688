//! The fields of the records in `__consumer_offsets`, `__transaction_state` and `__share_group_state`, for display.
//!
//! A key is the number of its type and then classic fields. A value is its version and then its fields. The coordinators have their own
//! readers, which keep only what they need; the console's tests read what they write through these tables.

use std::ops::RangeInclusive;

use self::Kind::{Blob, I16, I32, I64, List, Object, Optional, State, Text, U16, Uuid};

/// One type of record.
pub(super) struct Layout {
    /// The numbers that its key begins with.
    pub(super) numbers: RangeInclusive<i16>,
    pub(super) name: &'static str,
    pub(super) key: &'static [Field],
    pub(super) value: &'static [Field],
    /// Versions of the value.
    pub(super) newest: i16,
    pub(super) flexible_from: i16,
}

pub(super) struct Field {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) versions: RangeInclusive<i16>,
    pub(super) tag: Option<u32>,
}

pub(super) enum Kind {
    I16,
    U16,
    I32,
    I64,
    Uuid,
    Text,
    Blob,
    /// One byte, with the names of its values.
    State(&'static [&'static str]),
    List(&'static Kind),
    Object(&'static [Field]),
    /// An object or null.
    Optional(&'static [Field]),
}

pub(super) fn layouts_of(topic: &str) -> Option<&'static [Layout]> {
    match topic {
        "__consumer_offsets" => Some(GROUPS),
        "__transaction_state" => Some(TRANSACTIONS),
        "__share_group_state" => Some(SHARES),
        _ => None,
    }
}

const fn field(name: &'static str, kind: Kind) -> Field {
    since(0, name, kind)
}

const fn since(version: i16, name: &'static str, kind: Kind) -> Field {
    Field { name, kind, versions: version..=i16::MAX, tag: None }
}

const fn tagged(tag: u32, name: &'static str, kind: Kind) -> Field {
    Field { name, kind, versions: 0..=i16::MAX, tag: Some(tag) }
}

/// A type whose value has only a flexible version 0.
const fn plain(number: i16, name: &'static str, key: &'static [Field], value: &'static [Field]) -> Layout {
    Layout { numbers: number..=number, name, key, value, newest: 0, flexible_from: 0 }
}

const GROUP: &[Field] = &[field("group", Text)];
const MEMBER: &[Field] = &[field("group", Text), field("member", Text)];
const NUMBERS: Kind = List(&I32);
const TEXTS: Kind = List(&Text);
const PAIRS: Kind = List(&Object(&[field("key", Text), field("value", Text)]));
const PARTITIONS: Kind = List(&Object(&[field("topic_id", Uuid), field("partitions", NUMBERS), tagged(0, "epochs", NUMBERS)]));
const TASKS: Kind = List(&Object(&[field("subtopology", Text), field("partitions", NUMBERS), tagged(0, "epochs", NUMBERS)]));
const TARGET_EPOCH: &[Field] = &[field("epoch", I32), tagged(0, "timestamp", I64)];
const MEMBER_STATE: Kind = State(&["Stable", "UnrevokedPartitions", "UnreleasedPartitions"]);

const GROUPS: &[Layout] = &[
    Layout {
        numbers: 0..=1,
        name: "offset",
        key: &[field("group", Text), field("topic", Text), field("partition", I32)],
        value: OFFSET,
        newest: 4,
        flexible_from: 4,
    },
    Layout { numbers: 2..=2, name: "classic_group", key: GROUP, value: CLASSIC_GROUP, newest: 4, flexible_from: 4 },
    plain(3, "consumer_group", GROUP, &[field("epoch", I32), tagged(0, "metadata_hash", I64)]),
    plain(4, "consumer_topics", GROUP, &[field("topics", List(&Object(CONSUMER_TOPIC)))]),
    plain(5, "consumer_member", MEMBER, CONSUMER_MEMBER),
    plain(6, "consumer_target_epoch", GROUP, TARGET_EPOCH),
    plain(7, "consumer_target", MEMBER, &[field("partitions", PARTITIONS)]),
    plain(8, "consumer_assignment", MEMBER, CONSUMER_ASSIGNMENT),
    plain(10, "share_member", MEMBER, &[field("rack", Text), field("client_id", Text), field("client_host", Text), field("topics", TEXTS)]),
    plain(11, "share_group", GROUP, &[field("epoch", I32), field("metadata_hash", I64)]),
    plain(12, "share_target_epoch", GROUP, TARGET_EPOCH),
    plain(13, "share_target", MEMBER, &[field("partitions", PARTITIONS)]),
    plain(14, "share_assignment", MEMBER, SHARE_ASSIGNMENT),
    plain(15, "share_topics", GROUP, SHARE_TOPICS),
    plain(16, "consumer_regex", &[field("group", Text), field("regex", Text)], CONSUMER_REGEX),
    plain(17, "streams_group", GROUP, STREAMS_GROUP),
    plain(19, "streams_member", MEMBER, STREAMS_MEMBER),
    plain(20, "streams_target_epoch", GROUP, TARGET_EPOCH),
    plain(21, "streams_target", MEMBER, &[field("active", TASKS), field("standby", TASKS), field("warmup", TASKS)]),
    plain(22, "streams_assignment", MEMBER, STREAMS_ASSIGNMENT),
    plain(23, "streams_topology", GROUP, &[field("epoch", I32), field("subtopologies", List(&Object(SUBTOPOLOGY)))]),
];

const OFFSET: &[Field] = &[
    field("offset", I64),
    since(3, "leader_epoch", I32),
    field("metadata", Text),
    field("commit_timestamp", I64),
    Field { name: "expire_timestamp", kind: I64, versions: 1..=1, tag: None },
    tagged(0, "topic_id", Uuid),
];

const CLASSIC_GROUP: &[Field] = &[
    field("protocol_type", Text),
    field("generation", I32),
    field("protocol", Text),
    field("leader", Text),
    since(2, "state_timestamp", I64),
    field("members", List(&Object(CLASSIC_MEMBER))),
];

const CLASSIC_MEMBER: &[Field] = &[
    field("member", Text),
    since(3, "instance", Text),
    field("client_id", Text),
    field("client_host", Text),
    since(1, "rebalance_timeout_ms", I32),
    field("session_timeout_ms", I32),
    field("subscription_base64", Blob),
    field("assignment_base64", Blob),
];

/// Written by Kafka 4.0.
const CONSUMER_TOPIC: &[Field] = &[
    field("topic_id", Uuid),
    field("topic", Text),
    field("partition_count", I32),
    field("partitions", List(&Object(&[field("partition", I32), field("racks", TEXTS)]))),
];

const CONSUMER_MEMBER: &[Field] = &[
    field("instance", Text),
    field("rack", Text),
    field("client_id", Text),
    field("client_host", Text),
    field("topics", TEXTS),
    field("regex", Text),
    field("rebalance_timeout_ms", I32),
    field("assignor", Text),
    tagged(0, "classic", Optional(&[field("session_timeout_ms", I32), field("protocols", List(&Object(CLASSIC_PROTOCOL)))])),
];
const CLASSIC_PROTOCOL: &[Field] = &[field("name", Text), field("subscription_base64", Blob)];

const CONSUMER_ASSIGNMENT: &[Field] = &[
    field("epoch", I32),
    field("previous_epoch", I32),
    field("state", MEMBER_STATE),
    field("assigned", PARTITIONS),
    field("revoking", PARTITIONS),
];
const CONSUMER_REGEX: &[Field] = &[field("topics", TEXTS), field("metadata_version", I64), field("timestamp", I64)];

const SHARE_ASSIGNMENT: &[Field] =
    &[field("epoch", I32), field("previous_epoch", I32), field("state", MEMBER_STATE), field("assigned", PARTITIONS)];
const SHARE_TOPIC: Kind = List(&Object(&[field("topic_id", Uuid), field("topic", Text), field("partitions", NUMBERS)]));
const SHARE_TOPICS: &[Field] = &[
    field("initializing", SHARE_TOPIC),
    field("initialized", SHARE_TOPIC),
    field("deleting", List(&Object(&[field("topic_id", Uuid), field("topic", Text)]))),
];

const STREAMS_GROUP: &[Field] = &[
    field("epoch", I32),
    field("metadata_hash", I64),
    tagged(0, "validated_topology_epoch", I32),
    tagged(1, "settings", PAIRS),
    tagged(2, "described_topology_epoch", I32),
    tagged(3, "undescribed_topology_epoch", I32),
];

const STREAMS_MEMBER: &[Field] = &[
    field("instance", Text),
    field("rack", Text),
    field("client_id", Text),
    field("client_host", Text),
    field("rebalance_timeout_ms", I32),
    field("topology_epoch", I32),
    field("process", Text),
    field("endpoint", Optional(&[field("host", Text), field("port", U16)])),
    field("tags", PAIRS),
];

const STREAMS_ASSIGNMENT: &[Field] = &[
    field("epoch", I32),
    field("previous_epoch", I32),
    field("state", State(&["", "Stable", "UnrevokedTasks", "UnreleasedTasks"])),
    field("active", TASKS),
    field("standby", TASKS),
    field("warmup", TASKS),
    field("revoking_active", TASKS),
    field("revoking_standby", TASKS),
    field("revoking_warmup", TASKS),
];

const STREAMS_TOPICS: Kind =
    List(&Object(&[field("name", Text), field("partitions", I32), field("replication_factor", I16), field("settings", PAIRS)]));
const INDEXES: Kind = List(&I16);
const COPARTITION: &[Field] = &[field("sources", INDEXES), field("source_regexes", INDEXES), field("repartition_sources", INDEXES)];
const SUBTOPOLOGY: &[Field] = &[
    field("id", Text),
    field("sources", TEXTS),
    field("source_regexes", TEXTS),
    field("changelogs", STREAMS_TOPICS),
    field("repartition_sinks", TEXTS),
    field("repartition_sources", STREAMS_TOPICS),
    field("copartition_groups", List(&Object(COPARTITION))),
];

const TRANSACTIONS: &[Layout] = &[Layout {
    numbers: 0..=0,
    name: "transaction",
    key: &[field("transactional_id", Text)],
    value: TRANSACTION,
    newest: 1,
    flexible_from: 1,
}];

const TRANSACTION: &[Field] = &[
    field("producer_id", I64),
    field("producer_epoch", I16),
    field("timeout_ms", I32),
    field(
        "state",
        State(&["Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort", "Dead", "PrepareEpochFence"]),
    ),
    field("partitions", List(&Object(&[field("topic", Text), field("partitions", NUMBERS)]))),
    field("update_timestamp", I64),
    field("start_timestamp", I64),
    tagged(0, "previous_producer_id", I64),
    tagged(1, "next_producer_id", I64),
    tagged(2, "transaction_version", I16),
    tagged(3, "next_producer_epoch", I16),
    tagged(4, "last_producer_epoch", I16),
];

const SHARE_KEY: &[Field] = &[field("group", Text), field("topic_id", Uuid), field("partition", I32)];
const SHARES: &[Layout] = &[plain(0, "share_snapshot", SHARE_KEY, SHARE_SNAPSHOT), plain(1, "share_update", SHARE_KEY, SHARE_UPDATE)];

const SHARE_SNAPSHOT: &[Field] = &[
    field("snapshot_epoch", I32),
    field("state_epoch", I32),
    field("leader_epoch", I32),
    field("start_offset", I64),
    field("create_timestamp", I64),
    field("write_timestamp", I64),
    field("ranges", List(&Object(SHARE_RANGE))),
    tagged(0, "finished_records", I32),
    tagged(100, "sequence", I64),
    tagged(101, "log_epoch", I32),
];

/// Most records that Kafka writes to this topic.
const SHARE_UPDATE: &[Field] = &[
    field("snapshot_epoch", I32),
    field("leader_epoch", I32),
    field("start_offset", I64),
    field("ranges", List(&Object(SHARE_RANGE))),
    tagged(0, "finished_records", I32),
];

const SHARE_RANGE: &[Field] = &[
    field("first_offset", I64),
    field("last_offset", I64),
    field("state", State(&["Available", "Acquired", "Acknowledged", "Archiving", "Archived"])),
    field("deliveries", I16),
];
