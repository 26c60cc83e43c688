//! Mistakes that would leave a broker less protected than its operator thinks: a misspelled security setting, one for a listener that does
//! not exist, a file that is no broker's configuration. Pure.
//!
//! Other unknown names in Kafka's file only get a warning, because they may belong to plug-ins.

use coreline_text::nearest::nearest;

use super::file::FileLines;
use super::kafka_absent::{self, ABSENT, matches};
use super::kerberos::JAAS_KEY;
use super::per_listener::{self, ListenerEntry};
use super::{BROKER_KEYS, Config, Key, Problem, Protocol, Source, exposure, registry};

/// Our settings that decide who gets in.
const SECURITY: [&str; 4] = ["ssl.*", "sasl.*", "delegation.token.*", "connections.max.reauth.ms"];
/// Names that Kafka, its clients or its images have, and that resemble one of those.
const LOOKALIKES: [&str; 13] = [
    "delegation.token.expiry.check.interval.ms",
    "delegation.token.master.key",
    "sasl.client.callback.handler.class",
    "sasl.login.*",
    "sasl.mechanism.*",
    "sasl.oauthbearer.allow.unverified.issuer",
    "sasl.oauthbearer.assertion.*",
    "sasl.oauthbearer.jwt.retriever.class",
    "sasl.oauthbearer.scope*",
    "sasl.oauthbearer.token.endpoint.url",
    "ssl.*.credentials",
    "ssl.*.filename",
    "connections.max.idle.ms",
];

/// Settings without which the broker starts and lets more in. A name with one word more or less is taken for a misspelling too.
const RESTRICTIONS: [&str; 11] = [
    "admin.ssl.keystore.location",
    "admin.token.file",
    "authorizer.class.name",
    "cluster.ssl.keystore.location",
    "cluster.ssl.truststore.location",
    "sasl.kerberos.principal.to.local.rules",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.groups.claim.name",
    "ssl.client.auth",
    "ssl.principal.mapping.rules",
];

/// Whether `long` is `short` with one more word. Another first word is the prefix of a plug-in.
fn has_one_more_word(long: &str, short: &str) -> bool {
    let without = |index| long.split('.').enumerate().filter(move |(at, _)| *at != index).map(|(_, word)| word);
    (1..=short.split('.').count()).any(|index| long != short && without(index).eq(short.split('.')))
}

/// The security setting that was probably meant by a name which is none of ours.
pub(super) fn misspelled_security_key(name: &str) -> Option<String> {
    let of_kafka = || {
        let protecting = ABSENT.iter().filter(|absent| absent.protects()).flat_map(|absent| absent.names.iter().copied());
        protecting.chain([exposure::INTER_BROKER_PROTOCOL])
    };
    let lower = name.to_ascii_lowercase();
    // The prefix of a listener may be the misspelled part, so every ending of such a name is tried.
    let tails = lower.match_indices('.').map(|(at, _)| &lower[at + 1..]).filter(|_| lower.starts_with("list"));
    let tails: Vec<&str> = [lower.as_str()].into_iter().chain(tails).collect();
    let is_kafkas = |tail: &&str| {
        LOOKALIKES.iter().any(|pattern| matches(pattern, tail))
            || (of_kafka().any(|known| known == *tail) && lower == name && kafka_absent::find(name).is_some())
    };
    if tails.iter().any(is_kafkas) {
        return None;
    }
    let meant = tails.iter().find_map(|tail| {
        let ours = BROKER_KEYS.iter().filter(|key| is_security(key)).map(|key| key.name);
        let near = nearest(tail, ours.chain(of_kafka())).or(tail.starts_with("ssl.client.").then_some("ssl.client.auth"));
        let near = near
            .or(tail.starts_with("ssl.cipher").then_some("ssl.cipher.suites"))
            .or_else(|| RESTRICTIONS.into_iter().find(|key| has_one_more_word(key, tail) || has_one_more_word(tail, key)));
        // A listener that needs a JAAS line does not start without it.
        near.filter(|near| *near != JAAS_KEY && registry::broker_key(near).is_none_or(Key::has_effect))
    })?;
    Some(if tails.len() > 1 { format!("listener.name.<name>.{meant}") } else { meant.to_owned() })
}

/// Restrictions for a listener that the configuration names nowhere else, while another listener could have been meant.
pub(super) fn unknown_listeners(config: &Config) -> Vec<Problem> {
    let listeners = config.client_listeners();
    let secured: Vec<_> = listeners.iter().filter(|own| own.protocol != Protocol::Plaintext).map(|own| own.name.to_lowercase()).collect();
    let is_named = |name: &str| {
        listeners.iter().any(|listener| listener.name == name)
            || config.is_controller_listener(name)
            // The names of the protocols are in nearly every map.
            || (Protocol::find(name).is_none() && config.mapped_listeners().any(|(mapped, _)| mapped.eq_ignore_ascii_case(name)))
    };
    // A missing key or password does not go unnoticed.
    let is_noticed = |key: &Key| key.name.starts_with("ssl.key") || is_store_password(key) || key.name == JAAS_KEY;
    let is_unused = |key: &Key| key.name.starts_with("sasl.kerberos.") && !config.offers_kerberos();
    let restricts = |key: &Key| is_security(key) && key.has_effect() && !is_noticed(key) && !is_unused(key);
    let problem = |own: &ListenerEntry| {
        let reason = format!("there is no listener {}: write {} in its place, or remove this line", own.listener, secured.join(" or "));
        Problem { place: own.entry.source.to_string(), key: own.name(), reason }
    };
    config
        .listener_entries
        .iter()
        .filter(|own| !secured.is_empty() && restricts(own.key()) && !is_named(&own.listener))
        .map(problem)
        .collect()
}

/// What a properties file is instead, if it is no broker's.
pub(super) fn wrong_file(file: &FileLines) -> Option<String> {
    let has = |test: &dyn Fn(&str) -> bool| file.lines.iter().any(|line| test(&line.key));
    let is_also_of_clients =
        |key: &str| ["ssl.", "sasl.", "security.protocol", "request.timeout."].iter().any(|start| key.starts_with(start));
    let is_of_client = has(&|key| key == "bootstrap.servers");
    let is_of_broker = |key: &str| !key.starts_with("KAFKA_") && is_meant_for_broker(key) && !(is_of_client && is_also_of_clients(key));
    if !file.is_properties || file.lines.is_empty() || has(&is_of_broker) {
        return None;
    }
    let what = if has(&|key| key.contains("LoginModule")) {
        "is a JAAS file, which is not read: create its users with `coreline user create`, and copy a Krb5LoginModule to sasl.jaas.config"
    } else if has(&|key| key.starts_with("KAFKA_") || key == "export") {
        "has environment variables: export them and start with --kafka-env"
    } else if is_of_client {
        "is the configuration of a client, which other commands take with -F"
    } else {
        "has no setting of a broker"
    };
    Some(format!("{what}; --config takes a broker's server.properties or TOML file"))
}

/// Whether this is the name of a broker's setting, here or in Kafka, or a misspelling of one.
pub(super) fn is_meant_for_broker(name: &str) -> bool {
    registry::nearest_broker_key(registry::broker_alias(name)).is_some()
        || per_listener::split(name).is_some()
        || kafka_absent::find(name).is_some()
        || misspelled_security_key(name).is_some()
}

/// Whether this is the password of a store or a key. It is no use without the file, so `--set` takes it, with a warning.
pub(super) fn is_store_password(key: &Key) -> bool {
    matches("ssl.*.password", key.name)
}

/// The warnings for such passwords.
pub(super) fn shown_passwords(config: &Config) -> Vec<String> {
    let shown = config.named_entries().filter(|(_, key, entry)| is_store_password(key) && entry.source == Source::Set);
    shown.map(|(name, ..)| format!("--set shows {name} in the list of processes: write it into the file of --config")).collect()
}

fn is_security(key: &Key) -> bool {
    SECURITY.iter().any(|pattern| matches(pattern, key.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigBuilder;

    const HEAD: &str = "listeners=OUT://localhost:1\nlistener.security.protocol.map=OUT:SSL,SSL:SSL,SPARE:SSL\n";

    fn read(text: &str) -> Result<(), String> {
        let mut builder = ConfigBuilder::new();
        builder.file("a.properties", text);
        builder.finish().map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn a_restriction_that_would_not_apply_is_refused() {
        for (line, part) in [
            ("ssl.client.aut=required", "mean ssl.client.auth?"),
            ("ssl.client_auth=required", "mean ssl.client.auth?"),
            ("ssl.client.authentication=required", "mean ssl.client.auth?"),
            ("ssl.require.client.auth=true", "mean ssl.client.auth?"),
            ("authorizer.class=a.B", "mean authorizer.class.name?"),
            ("admin.token=a", "mean admin.token.file?"),
            ("cluster.ssl.keystore=a", "mean cluster.ssl.keystore.location?"),
            ("listener.name.out.sasl.oauthbearer.audience=a", "<name>.sasl.oauthbearer.expected.audience?"),
            ("ssl.ciphers=a", "mean ssl.cipher.suites?"),
            ("ssl.cipher.suite=a", "mean ssl.cipher.suites?"),
            ("sasl.enabled.mechanism=PLAIN", "mean sasl.enabled.mechanisms?"),
            ("delegation.token.enabled=false", "mean delegation.token.enable?"),
            ("security.interbroker.protocol=SSL", "mean security.inter.broker.protocol?"),
            ("principle.builder.class=a.B", "mean principal.builder.class?"),
            ("listener.name.out.sl.client.auth=required", "<name>.ssl.client.auth?"),
            ("listeners.name.out.ssl.client.auth=required", "<name>.ssl.client.auth?"),
            ("listener.name.ssl.client.auth=required", "<name>.ssl.client.auth?"),
            ("listener.name.out.oauth.connections.max.reauth.ms=1", "<name>.connections.max.reauth.ms?"),
            ("listener.name.otu.ssl.client.auth=required", "no listener OTU: write out"),
            ("listener.name.ssl.ssl.truststore.location=a", "no listener SSL: write out"),
            ("listener.name.out.principal.builder.class=a.B", "named by its login"),
            ("listener.name.out.oauthbearer.sasl.oauthbearer.jwt.validator.class=a.B", "only a token's signature"),
            ("create.topic.policy.class.name=a.B", "only ACLs"),
            ("alter.config.policy.class.name=a.B", "only ACLs"),
        ] {
            let outcome = read(&format!("{HEAD}{line}\n"));
            assert!(outcome.as_ref().is_err_and(|why| why.starts_with("a.properties:3: ") && why.contains(part)), "{line}: {outcome:?}");
        }
    }

    #[test]
    fn kafkas_own_names_and_harmless_leftovers_are_no_mistakes() {
        let rows = include_str!("../../../../tests/config/kafka-4.4.tsv").lines().filter_map(|row| row.strip_prefix("BROKER\t"));
        for name in rows.filter_map(|row| row.split('\t').next()).filter(|name| registry::broker_index(name).is_none()) {
            assert_eq!(misspelled_security_key(name).or(misspelled_security_key(&format!("listener.name.a.{name}"))), None, "{name}");
        }
        let leftovers = "security.protocol=SSL\nsasl.mechanism=PLAIN\nssl.key.credentials=a\nlistener.name.out.gssapi.sasl.jaas.config=a\n\
            listener.name.controller.ssl.client.auth=required\nlistener.name.spare.ssl.client.auth=required\n\
            listener.name.old.ssl.keystore.location=a\ncreate.topic.policy.class.name=\n\
            principal.builder.class=org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder\n";
        assert_eq!(read(&format!("{HEAD}{leftovers}")), Ok(()));
        let config = Config::with(&["ssl.keystore.password=hunter2"]).expect("starts");
        assert!(config.notes()[0].starts_with("--set shows ssl.keystore.password in"));
    }

    #[test]
    fn a_file_of_something_else_is_called_what_it_is() {
        for (text, part) in [
            ("bootstrap.servers=a:1\nsecurity.protocol=SSL\nssl.truststore.location=a\nacks=all\n", "of a client"),
            ("KAFKA_NODE_ID=1\nKAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1\n", "--kafka-env"),
            ("KafkaServer {\n a.PlainLoginModule required\n user_a=\"hunter2\";\n};\n", "JAAS"),
            ("log4j.rootLogger=INFO\n", "no setting of a broker"),
        ] {
            assert!(read(text).is_err_and(|why| why.contains(part) && !why.contains("hunter2")), "{text}");
        }
        assert_eq!((read("# nothing yet\n"), read("bootstrap.servers=a:1\nbroker.id=2\n")), (Ok(()), Ok(())));
    }
}
