//! Settings of Kafka that this broker does not have, each with the reason. In a configuration file they are ignored and named at the start;
//! those that protect data are refused, because the broker would be less protected than the file says.
//!
//! `kafka.md` is generated from here. Admin tools change some of these settings while a broker runs: those are accepted, stored and
//! listed, see [`CARRIED_KEYS`].

use super::key::{Key, Kind, Spec};

/// Unsupported settings and the reason.
#[derive(Clone, Copy, Debug)]
pub struct Absent {
    /// Names; `*` matches any characters.
    pub names: &'static [&'static str],
    /// The reason.
    pub why: &'static str,
    /// Set for settings that protect data: only these values, which require no protection, are accepted.
    harmless: Option<&'static [&'static str]>,
}

const fn passed_over(names: &'static [&'static str], why: &'static str) -> Absent {
    Absent { names, why, harmless: None }
}

const fn protects(names: &'static [&'static str], harmless: &'static [&'static str], why: &'static str) -> Absent {
    Absent { names, why, harmless: Some(harmless) }
}

impl Absent {
    /// Whether a configuration file may have this value, which is then ignored.
    pub fn may_be(&self, value: &str) -> bool {
        self.harmless.is_none_or(|harmless| value.is_empty() || harmless.contains(&value))
    }

    /// Whether these settings protect data.
    pub fn protects(&self) -> bool {
        self.harmless.is_some()
    }

    fn has(&self, name: &str) -> bool {
        self.names.iter().any(|pattern| matches(pattern, name))
    }
}

/// The row of an unsupported Kafka setting. A prefix `listener.name.NAME.` is ignored.
pub fn find(name: &str) -> Option<&'static Absent> {
    let own = name.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.')).map_or(name, |(_, own)| own);
    let own = super::per_listener::without_mechanism(own);
    WITHDRAWN.iter().chain(ABSENT).chain(GONE).find(|absent| absent.has(own) || absent.has(name))
}

/// Whether a name matches a pattern.
pub fn matches(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == name,
        Some((head, tail)) => name.len() >= head.len() + tail.len() && name.starts_with(head) && name.ends_with(tail),
    }
}

/// The classes that make Kafka check OAuth tokens as this broker always does.
const BUILT_IN_HANDLERS: &[&str] = &[
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
];
const BUILT_IN_VALIDATORS: &[&str] = &[
    "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
    "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
];
const BUILT_IN_PRINCIPALS: &[&str] = &[
    "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
    "org.apache.kafka.common.security.auth.DefaultPrincipalBuilder",
];
const OWN_REPLICATION: &str = "replication has its own protocol and adjusts itself";

/// Unsupported broker settings of Kafka 4.4.
pub static ABSENT: &[Absent] = &[
    passed_over(
        &[
            "process.roles",
            "controller.quorum.*",
            "controller.socket.*",
            "metadata.*",
            "initial.broker.registration.timeout.ms",
            "early.start.listeners",
            "leader.imbalance.*",
        ],
        "the metadata quorum has its own implementation; see cluster.join",
    ),
    passed_over(
        &[
            "inter.broker.*",
            "replica.*",
            "num.replica.*",
            "replication.quota.*",
            "alter.log.dirs.*",
            "follower.fetch.*",
            "controlled.shutdown.enable",
            "request.timeout.ms",
            "socket.connection.*",
        ],
        OWN_REPLICATION,
    ),
    protects(&["ssl.engine.factory.class"], &[], "there are no Java plug-ins: TLS uses the keystore and the truststore"),
    passed_over(&["ssl.*"], "these belong to Java's TLS"),
    passed_over(&["security.inter.broker.protocol"], "nodes use a port of their own; see cluster.ssl.keystore.location"),
    protects(
        &["sasl.server.callback.handler.class"],
        BUILT_IN_HANDLERS,
        "there are no Java plug-ins: passwords are those of `coreline user`, and tokens are checked by `sasl.oauthbearer.*`",
    ),
    protects(
        &["sasl.oauthbearer.jwt.validator.class"],
        BUILT_IN_VALIDATORS,
        "there are no Java plug-ins: only a token's signature, issuer, audience and times are checked",
    ),
    protects(
        &["principal.builder.class"],
        BUILT_IN_PRINCIPALS,
        "there are no Java plug-ins: a user is named by its login or by `ssl.principal.mapping.rules`",
    ),
    protects(
        &["alter.config.policy.class.name", "create.topic.policy.class.name"],
        &[],
        "there are no Java plug-ins: only ACLs restrict new topics and changes of settings",
    ),
    passed_over(&["sasl.server.max.receive.size"], "a request before the login has at most 64 KiB, and a Kerberos token 128 KiB"),
    passed_over(&["sasl.oauthbearer.allow.unverified.issuer"], "the issuer is always checked"),
    passed_over(&["sasl.*"], "nodes do not log in to each other by SASL, so they need no ticket or token of their own"),
    passed_over(&["security.*"], "there are no Java plug-ins"),
    passed_over(&["delegation.token.*"], "expired tokens are removed when a new one is created"),
    passed_over(
        &["transaction.abort.timed.out.transaction.cleanup.interval.ms", "transaction.remove.expired.transaction.cleanup.interval.ms"],
        "each transaction and each transactional id has its own timer",
    ),
    passed_over(&["transaction.partition.verification.enable"], "the first batch of a transaction in a partition is always verified"),
    passed_over(&["transaction.state.log.load.buffer.size"], "coordinators read 1 MiB at a time"),
    passed_over(&["transaction.two.phase.commit.enable"], "there is no two-phase commit"),
    passed_over(&["add.partitions.to.txn.*"], "a request waits in the coordinator instead of backing off"),
    passed_over(&["share.*"], "share state is a compacted topic of snapshots, written on its shard without a delay"),
    passed_over(&["group.share.*", "group.streams.*"], "there is one built-in assignor, and there are no Java plug-ins"),
    passed_over(
        &["group.consumer.min.assignment.interval.ms", "group.consumer.max.assignment.interval.ms"],
        "an assignment interval is always between 0 and 15 s",
    ),
    passed_over(
        &["group.coordinator.rebalance.protocols"],
        "all protocols are always enabled; see `group.version` and `group.consumer.migration.policy`",
    ),
    passed_over(
        &[
            "group.coordinator.threads",
            "group.coordinator.background.threads",
            "group.coordinator.append.linger.ms",
            "group.coordinator.cached.buffer.max.bytes",
        ],
        "the coordinator runs on its shard, and writes share a batch without a delay",
    ),
    passed_over(&["remote.*", "rsm.config.*", "rlmm.config.*"], "tiered storage needs no plug-in: set `remote.log.storage.url`"),
    passed_over(
        &[
            "background.threads",
            "num.io.threads",
            "num.network.threads",
            "num.recovery.threads.per.data.dir",
            "queued.max.*",
            "*.purgatory.purge.interval.requests",
        ],
        "each shard does this work for itself; see `shards`",
    ),
    passed_over(
        &["socket.receive.buffer.bytes", "socket.send.buffer.bytes"],
        "the kernel sizes these buffers, except on a node with less than 2 GiB",
    ),
    passed_over(&["log.dir.failure.timeout.ms"], "a failed directory is reported at once"),
    passed_over(
        &["log.flush.scheduler.interval.ms", "log.flush.offset.checkpoint.interval.ms", "log.flush.start.offset.checkpoint.interval.ms"],
        "the journal makes records durable",
    ),
    passed_over(&["offsets.load.buffer.size"], "offsets are loaded 1 MiB at a time"),
    passed_over(&["config.providers"], "providers resolve only a node's own configuration, and no stored value"),
    passed_over(
        &["listener.name.*.max.connections", "listener.name.*.max.connection.creation.rate"],
        "these limits are only for the whole broker",
    ),
    passed_over(
        &["client.quota.callback.class", "metric.reporters", "kafka.metrics.*", "metrics.*"],
        "these name Java classes; metrics are at `/metrics`",
    ),
];

/// Settings of older Kafka releases and of distributions; configuration files may still have them.
pub static GONE: &[Absent] = &[
    passed_over(
        &["zookeeper.*", "control.plane.listener.name", "broker.id.generation.enable", "reserved.broker.max.id", "password.encoder.*"],
        "ZooKeeper is not used, as in Kafka 4",
    ),
    passed_over(
        &[
            "inter.broker.protocol.version",
            "log.message.format.version",
            "log.message.downconversion.enable",
            "log.message.timestamp.difference.max.ms",
            "offsets.commit.required.acks",
            "auto.include.jmx.reporter",
            "port",
            "host.name",
            "advertised.port",
            "advertised.host.name",
        ],
        "Kafka 4 does not have them either",
    ),
    passed_over(&["confluent.*"], "these belong to Confluent's additions to Kafka"),
];

/// Settings of Coreline's earlier releases; configuration files may still have them.
static WITHDRAWN: &[Absent] = &[passed_over(&["ssl.kernel.enable"], "kernel TLS was removed, and the broker always encrypts")];

/// Unsupported group settings.
pub static ABSENT_OF_GROUPS: &[Absent] = &[];

/// Dynamic broker settings of Kafka without effect here: validated as in Kafka, stored, and listed where they are set. Two of Kerberos
/// are also static settings, which do have an effect.
pub static NO_EFFECT_KEYS: &[Key] = &[
    no_effect("background.threads", Kind::Int, Spec::unset().at_least(1)),
    no_effect("config.providers", Kind::List, Spec::unset()),
    no_effect("follower.fetch.last.tiered.offset.enable", Kind::Boolean, Spec::unset()),
    no_effect("group.coordinator.cached.buffer.max.bytes", Kind::Int, Spec::unset().at_least(512 * 1024)),
    no_effect("metric.reporters", Kind::List, Spec::unset().list_of(&["org.apache.kafka.common.metrics.JmxReporter"], true)),
    no_effect("num.io.threads", Kind::Int, Spec::unset().at_least(1)),
    no_effect("num.network.threads", Kind::Int, Spec::unset().at_least(1)),
    no_effect("num.recovery.threads.per.data.dir", Kind::Int, Spec::unset().at_least(1)),
    no_effect("num.replica.fetchers", Kind::Int, Spec::unset().at_least(1)),
    no_effect("remote.fetch.max.wait.ms", Kind::Int, Spec::unset().at_least(1)),
    no_effect("remote.log.index.file.cache.total.size.bytes", Kind::Long, Spec::unset().at_least(1)),
    no_effect("remote.log.manager.copier.thread.pool.size", Kind::Int, Spec::unset().at_least(1)),
    no_effect("remote.log.manager.expiration.thread.pool.size", Kind::Int, Spec::unset().at_least(1)),
    no_effect("remote.log.manager.follower.thread.pool.size", Kind::Int, Spec::unset().at_least(1)),
    no_effect("remote.log.reader.threads", Kind::Int, Spec::unset().at_least(1)),
    no_effect("sasl.kerberos.kinit.cmd", Kind::String, Spec::unset().of_one_broker()),
    no_effect("sasl.kerberos.min.time.before.relogin", Kind::Long, Spec::unset().of_one_broker()),
    Key { doc: ONLY_STATIC, ..no_effect("sasl.kerberos.principal.to.local.rules", Kind::List, Spec::unset().of_one_broker()) },
    Key { doc: ONLY_STATIC, ..no_effect("sasl.kerberos.service.name", Kind::String, Spec::unset().of_one_broker()) },
    no_effect("sasl.kerberos.ticket.renew.jitter", Kind::Double, Spec::unset().of_one_broker()),
    no_effect("sasl.kerberos.ticket.renew.window.factor", Kind::Double, Spec::unset().of_one_broker()),
    no_effect("sasl.login.refresh.buffer.seconds", Kind::Short, Spec::unset().of_one_broker()),
    no_effect("sasl.login.refresh.min.period.seconds", Kind::Short, Spec::unset().of_one_broker()),
    no_effect("sasl.login.refresh.window.factor", Kind::Double, Spec::unset().of_one_broker()),
    no_effect("sasl.login.refresh.window.jitter", Kind::Double, Spec::unset().of_one_broker()),
    no_effect("sasl.mechanism.inter.broker.protocol", Kind::String, Spec::unset().of_one_broker()),
    no_effect("share.coordinator.cached.buffer.max.bytes", Kind::Int, Spec::unset().at_least(512 * 1024)),
    no_effect("ssl.endpoint.identification.algorithm", Kind::String, Spec::unset().of_one_broker()),
    no_effect("ssl.keymanager.algorithm", Kind::String, Spec::unset().of_one_broker()),
    no_effect("ssl.protocol", Kind::String, Spec::unset().of_one_broker()),
    no_effect("ssl.provider", Kind::String, Spec::unset().of_one_broker()),
    no_effect("ssl.secure.random.implementation", Kind::String, Spec::unset().of_one_broker()),
    no_effect("ssl.trustmanager.algorithm", Kind::String, Spec::unset().of_one_broker()),
    no_effect("transaction.partition.verification.enable", Kind::Boolean, Spec::unset()),
];

const ONLY_STATIC: &str = "Accepted, has no effect: only the value in the configuration file counts.";

/// The documentation of such a key is the reason from the tables above.
const fn no_effect(name: &'static str, kind: Kind, spec: Spec) -> Key {
    Key { name, kind, optional: true, doc: "", spec: spec.dynamic().only_when_set() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_stand_for_names() {
        assert!(matches("ssl.*", "ssl.protocol") && matches("*.purge", "a.purge") && matches("a", "a"));
        assert!(!matches("ssl.*", "sasl.protocol") && !matches("a", "ab") && !matches("ab*ba", "aba"));
    }

    #[test]
    fn what_protects_is_refused_unless_it_asks_for_nothing() {
        let may_be = |name: &str, value: &str| find(name).map(|absent| absent.may_be(value));
        assert_eq!(may_be("ssl.engine.factory.class", "a.B"), Some(false));
        assert_eq!(may_be("listener.name.external.ssl.engine.factory.class", "a.B"), Some(false));
        assert_eq!(may_be("ssl.protocol", "TLSv1.3"), Some(true));
        assert_eq!(may_be("security.inter.broker.protocol", "PLAINTEXT"), Some(true));
        assert_eq!(may_be("num.io.threads", "8"), Some(true));
        assert_eq!(may_be("zookeeper.connect", "a:2181"), Some(true));
        assert_eq!(may_be("listener.name.external.max.connections", "8"), Some(true));
        assert!(find("num.partitions").is_none() && find("nonsense").is_none());
    }

    #[test]
    fn every_setting_without_effect_has_a_reason() {
        for key in NO_EFFECT_KEYS {
            assert!(find(key.name).is_some(), "{}", key.name);
            assert!(key.doc_text().starts_with("Accepted, has no effect: "), "{}", key.doc_text());
        }
    }
}
