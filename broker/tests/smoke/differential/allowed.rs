//! What differs from Apache Kafka on purpose, each with the reason.

/// APIs, or versions of them, that the broker does not advertise, with the reason.
pub const NOT_SERVED: &[(&str, &str)] = &[
    ("InitializeShareGroupState", "nodes have their own protocol"),
    ("ReadShareGroupState", "the same"),
    ("WriteShareGroupState", "the same"),
    ("DeleteShareGroupState", "the same"),
    ("ReadShareGroupStateSummary", "the same"),
    ("AddRaftVoter", "there is one node"),
    ("RemoveRaftVoter", "the same"),
    ("GetTelemetrySubscriptions", "told to clients while there is a subscription; Kafka, while there is a receiver"),
    ("PushTelemetry", "the same"),
];

/// Cases that differ on purpose, by a part of their name, with the reason. An entry that matches no difference fails the test.
pub const LOG_AND_METADATA: &[(&str, &str)] = &[
    ("Metadata v1 count -2", "only -1 is null; Kafka takes any negative count for it"),
    ("Produce v9 bytes behind the batch", "the one batch is all there may be; Kafka ignores less than a batch behind it"),
    ("Produce v9 codec 5", "unsupported compression; Kafka fails with an unknown error"),
    ("Produce v9 codec 7", "the same"),
    ("Produce v9 producer with epoch -1", "a producer id comes with an epoch; Kafka stores it"),
    ("Produce v9 transactional without producer", "an invalid batch; Kafka first misses the transactional id"),
    ("Fetch v12 partition twice", "each naming is answered; Kafka answers the last"),
    ("Fetch v12 topic twice", "the same"),
    ("Fetch v12 session, empty", "a session without partitions gets no slot"),
    ("ListOffsets v7 all deleted -3", "no record is left; Kafka finds a deleted one"),
    ("CreateTopics v7 with list config", "a list has one spelling, without spaces"),
    ("topic durability.class", "a setting of ours"),
    ("broker delete.topic.enable", "it can change while the broker runs"),
    ("IncrementalAlterConfigs v1 unknown on broker", "a setting that nobody reads is refused"),
    ("IncrementalAlterConfigs v1 per-broker key on all brokers", "read-only here, for one broker only there: other words, same code"),
    ("DescribeConfigs v4 after dynamic changes", "synonyms are those that are set, and the default's own name"),
];

/// Records that consumers cannot read.
pub const RECORDS: &[(&str, &str)] = &[
    ("below null", "consumers differ in what they make of such a length; Kafka takes it for null"),
    ("none: length of too many bytes", "a malformed record; Kafka fails with an unknown error"),
    ("record longer than the payload", "consumers cannot read it; Kafka does not look where the batch is compressed"),
    (": offset delta", "a malformed record; Kafka means that too, and fails while it writes the reason"),
    (": offset twice", "the same"),
    ("gzip: bytes behind it", "some consumers refuse them; Kafka ignores what follows the stream"),
    ("lz4: bytes behind it", "the same"),
    ("lz4: itself behind it", "the same"),
    ("lz4: in two streams", "the same"),
];

/// Classic groups and what operators ask about them.
pub const GROUPS: &[(&str, &str)] = &[
    ("odd: protocol twice", "the first naming counts, here and for the vote; Kafka counts each in one place and the last in another"),
    ("JoinGroup v9 odd: empty protocol name", "told as it was given; Kafka tells none from v7 on"),
];

/// Groups of the consumer protocol.
pub const CONSUMER_GROUPS: &[(&str, &str)] = &[
    (
        "Heartbeat v1 expression whole name$",
        "an expression is searched before the answer; Kafka answers first and tells what it found later",
    ),
    ("Heartbeat v1 expression with a choice$", "the same"),
    ("Heartbeat v1 expression not anchored$", "the same"),
    ("Heartbeat v1 expression of nothing$", "the same"),
    ("join: regex with a named group$", "the same"),
    ("pair: a's answer was lost$", "who missed an answer is told what it has; Kafka's member has it from its own heartbeat"),
    (": worker$", "the refusal names the member; Kafka's names none"),
];

/// What operators ask beside topics and groups, and bad input of every kind.
pub const SURFACE: &[(&str, &str)] = &[
    ("operation 9", "an operation that is none is an invalid request; Kafka fails with an unknown error"),
    ("DeleteRecords v2 partition twice", "each naming is answered; Kafka answers the last"),
    ("DescribeQuorum v2 metadata$", "the node's listener is the one for clients; Kafka's controllers have one of their own"),
];

/// Telemetry of clients.
pub const TELEMETRY: &[(&str, &str)] =
    &[("no metrics but bytes", "bytes that are no metrics are refused; Kafka hands them to its receiver unread")];

/// Requests that are half right.
pub const MIXED: &[(&str, &str)] =
    &[("of badly named topic", "a name that no topic can have is told before what is wrong with its settings")];

/// The states of a transaction.
pub const TRANSACTION_STATES: &[(&str, &str)] = &[
    ("Ongoing(Tv1), Bump(5), epoch -", "a fenced instance changes nothing; Kafka aborts its successor's transaction before it refuses"),
    ("Ongoing(Tv2), Bump(5), epoch -", "the same"),
    ("Ongoing(Tv1), Bump(4), epoch -1", "the same"),
    ("Ongoing(Tv1), Bump(3), epoch -1", "the same"),
    ("Ongoing(Tv1), Bump(5), epoch +1", "an epoch that nobody was given is refused; Kafka aborts, and then has that epoch"),
    ("Ongoing(Tv2), Bump(5), epoch +1", "the same"),
    ("Committed(Tv1), End(5, true), epoch -1", "a fenced instance stays fenced; Kafka tells it its successor's result and epoch"),
    ("Committed(Tv1), End(5, false), epoch -1", "the same"),
    ("Aborted(Tv1), End(5, true), epoch -1", "the same"),
    ("Aborted(Tv1), End(5, false), epoch -1", "the same"),
    ("the end of this transaction$", "the result is known, and is told at once; Kafka tells the same after the markers"),
];

/// Transactions in partitions and groups, and what operators ask about them.
pub const TRANSACTIONS: &[(&str, &str)] = &[
    ("Tv1: the first batch from 5", "a log without records waits for sequence 0 (KAFKA-15591); Kafka 4.4 stores it"),
    ("open true, protocol None", "a tool cannot end one partition of a running transaction; Kafka then commits the others"),
    ("an abort from outside", "the same"),
    ("verify v5, partition twice", "each naming is answered; Kafka answers one"),
    ("Tv1: the second again in the next transaction", "it may have other records; Kafka acknowledges it and stores nothing"),
    ("two open, largest timestamp, isolation 1", "the largest among the stable records; Kafka has none if the log's largest is not stable"),
];

/// The last epoch of a producer id.
pub const LAST_EPOCHS: &[(&str, &str)] =
    &[("last-epoch: fence,", "the new producer id starts with epoch 0, and the old one is told that it is fenced; Kafka: 1, and unknown")];
