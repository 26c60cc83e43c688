//! Setting values that Kafka and this broker treat differently, each with the reason, for `kafka.md`.

use coreline_metadata::config::kafka_absent::matches;

use super::Comparison;

/// A difference.
pub(crate) struct Allowed {
    /// Settings; `*` matches any characters.
    pub(crate) names: &'static [&'static str],
    /// In the configuration file, or dynamic; both if empty.
    pub(crate) places: &'static [&'static str],
    /// Values; all if empty.
    pub(crate) values: &'static [&'static str],
    /// Kafka's behaviour.
    pub(crate) kafka: &'static str,
    /// This broker's behaviour.
    pub(crate) here: &'static str,
    /// The reason.
    pub(crate) why: &'static str,
}

impl Allowed {
    pub(crate) fn is_about(&self, verdict: &Comparison) -> bool {
        self.names.iter().any(|pattern| matches(pattern, verdict.name))
            && (self.places.is_empty() || self.places.contains(&verdict.place))
            && (self.values.is_empty() || self.values.contains(&verdict.value))
    }
}

const DYNAMIC: &[&str] = &["broker", "brokers"];
const TAKEN: &str = "accepted";
const REFUSED: &str = "refused";

const fn row(
    names: &'static [&'static str],
    places: &'static [&'static str],
    values: &'static [&'static str],
    kafka: &'static str,
    here: &'static str,
    why: &'static str,
) -> Allowed {
    Allowed { names, places, values, kafka, here, why }
}

pub(crate) const ALLOWED: &[Allowed] = &[
    row(&["broker.session.timeout.ms", "broker.heartbeat.interval.ms"], &[], &["-2", "-1", "0"], TAKEN, REFUSED, "no node could stay live"),
    row(&["replica.selector.class"], &[], &[], "any class", "only the selector by rack", "there are no Java plug-ins"),
    row(
        &["max.connections", "max.connection.creation.rate"],
        &["static"],
        &["0"],
        TAKEN,
        REFUSED,
        "no client could connect; Kafka refuses it too while the broker runs",
    ),
    row(&["connections.max.idle.ms"], &[], &["1"], REFUSED, TAKEN, "Kafka requires more than `connection.failed.authentication.delay.ms`"),
    row(
        &["max.connections.per.ip.overrides"],
        &[],
        &["localhost:5", "127.0.0.1:-1"],
        TAKEN,
        REFUSED,
        "only addresses are accepted, because a name can change its address; 0 blocks an address",
    ),
    row(&["max.connections.per.ip.overrides"], &[], &["[::1]:5"], REFUSED, TAKEN, "an IPv6 address may be in brackets"),
    row(&["default.replication.factor"], &[], &["-2", "-1", "0"], TAKEN, REFUSED, "no topic could be created"),
    row(
        &["quota.window.num", "controller.quota.window.num"],
        &[],
        &["1", "2147483647"],
        TAKEN,
        REFUSED,
        "2 to 10,000 samples: one has no history, and each needs memory",
    ),
    row(&["log.cleaner.threads"], &["static"], &["2147483647"], REFUSED, TAKEN, "has no effect: every shard compacts its own logs"),
    row(
        &["group.min.session.timeout.ms", "group.max.session.timeout.ms", "group.initial.rebalance.delay.ms", "offset.metadata.max.bytes"],
        &[],
        &["-2", "-1"],
        TAKEN,
        REFUSED,
        "times and lengths are not negative",
    ),
    row(
        &["offsets.topic.num.partitions", "transaction.state.log.num.partitions", "share.coordinator.state.topic.num.partitions"],
        &[],
        &["2147483647"],
        TAKEN,
        REFUSED,
        "a topic is created with at most 10,000 partitions",
    ),
    row(
        &["offsets.topic.segment.bytes", "transaction.state.log.segment.bytes", "share.coordinator.state.topic.segment.bytes"],
        &[],
        &["1", "2"],
        TAKEN,
        REFUSED,
        "the minimum of a topic's `segment.bytes` is 1 MiB, in Kafka too",
    ),
    row(
        &["group.consumer.migration.policy"],
        &[],
        &["DISABLED", "DOWNGRADE", "UPGRADE", "BIDIRECTIONAL", " DISABLED "],
        "stored as written",
        "stored in lower case",
        "the same policy",
    ),
    row(
        &["log.cleaner.*", "sasl.*", "min.cleanable.dirty.ratio"],
        &[],
        &["0.5d", "NaN"],
        TAKEN,
        REFUSED,
        "only Java reads these as numbers",
    ),
    row(&["log.cleaner.*", "sasl.*"], &[], &["Infinity", "1e999"], TAKEN, REFUSED, "the default is the largest number"),
    row(&["internal.segment.bytes"], &[], &["-2", "-1"], TAKEN, REFUSED, "a size is not negative"),
    row(&["internal.segment.bytes"], &[], &[" 5 ", "+5"], "shown as written", "shown as a number", "the same size"),
    row(&["log.flush.interval.ms"], DYNAMIC, &["-2", "-1"], TAKEN, REFUSED, "Kafka refuses it in a file too"),
    row(
        &["log.local.retention.ms", "log.remote.copy.lag.ms"],
        DYNAMIC,
        &["-1", "9223372036854775807"],
        REFUSED,
        TAKEN,
        "it is compared with the retention of each tiered topic; Kafka compares it with `log.retention.ms`",
    ),
    row(&["min.insync.replicas"], &["broker"], &[], REFUSED, TAKEN, "Kafka accepts it only for all brokers at once"),
    row(
        &["background.threads", "log.cleaner.threads", "num.*", "remote.log.*"],
        DYNAMIC,
        &[],
        "refused below half and above twice the current number",
        TAKEN,
        "has no effect",
    ),
    row(
        &["group.min.session.timeout.ms", "group.max.session.timeout.ms"],
        &[],
        &["0", "1", "2147483647"],
        TAKEN,
        REFUSED,
        "the minimum may not exceed the maximum: no member could join",
    ),
    row(&["*.throttled.replicas"], &[], &[","], "stored as written", "empty", "the same list"),
    row(
        &["config.providers"],
        DYNAMIC,
        &["a,,b", ",a", "a,", ","],
        TAKEN,
        REFUSED,
        "lists have no empty items, as in other settings of Kafka",
    ),
    row(
        &["ssl.cipher.suites", "ssl.client.auth", "ssl.enabled.protocols", "sasl.enabled.mechanisms"],
        DYNAMIC,
        &[],
        TAKEN,
        REFUSED,
        "they change at a restart",
    ),
    row(
        &["config.providers", "log.cleanup.policy", "sasl.kerberos.*"],
        DYNAMIC,
        &["a,a", "compact,compact"],
        "keeps duplicates",
        "removes duplicates",
        "the same list",
    ),
    row(&["sasl.jaas.config"], &["broker"], &[], TAKEN, REFUSED, "it changes at a restart"),
    row(
        &[
            "ssl.*.password",
            "ssl.keystore.key",
            "ssl.keystore.certificate.chain",
            "ssl.truststore.certificates",
            "sasl.jaas.config",
            "delegation.token.secret.key",
        ],
        &["static"],
        &[],
        "read as a secret",
        "keys and logins only from a file",
        "`--set` shows in the list of processes",
    ),
    row(
        &["*"],
        &["static"],
        &["", " "],
        "empty or refused",
        "not set",
        "a template leaves it empty; see [Settings](config.md#where-values-come-from)",
    ),
    row(&["ssl.client.auth"], &["static"], &["required", " required "], TAKEN, REFUSED, "only where it applies to no listener"),
    row(&["sasl.oauthbearer.*"], &["static"], &["-2", "-1", "0", "1", "9223372036854775807"], TAKEN, REFUSED, "times have bounds"),
    row(&["authorizer.class.name"], &[], &[], "any class", "only the standard one", "there are no Java plug-ins"),
    row(&["connection.failed.authentication.delay.ms"], &[], &["2147483647"], REFUSED, TAKEN, "Kafka compares it with the idle time"),
    row(&["group.share.max.share.sessions"], &[], &["1", "2"], REFUSED, TAKEN, "Kafka compares it with `group.share.max.size`"),
    row(&["*rack.aware.assignment.tags"], &[], &["a,a"], REFUSED, "removes duplicates", "the same list"),
    row(&["*.assignor.offload.enable"], DYNAMIC, &[], TAKEN, REFUSED, "an internal setting of Kafka's threads"),
];
