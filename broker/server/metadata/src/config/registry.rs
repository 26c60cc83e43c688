//! Looks up keys by name, and suggests a key for a mistyped name.

use coreline_text::nearest::nearest;

use super::kafka_absent::NO_EFFECT_KEYS;
use super::key::Key;
use super::node_keys::NODE_KEYS;
use super::{BROKER_KEYS, CLIENT_METRICS_KEYS, GROUP_KEYS, TOPIC_KEYS};

/// Index of a broker key in its table.
pub(crate) fn broker_index(name: &str) -> Option<usize> {
    BROKER_KEYS.iter().position(|key| key.name == name)
}

/// A broker key by name.
pub fn broker_key(name: &str) -> Option<&'static Key> {
    BROKER_KEYS.iter().find(|key| key.name == name)
}

/// A broker key by name, including the settings of cluster nodes and dynamic Kafka settings without effect here.
pub fn altered_broker_key(name: &str) -> Option<&'static Key> {
    NO_EFFECT_KEYS.iter().chain(BROKER_KEYS).chain(NODE_KEYS).find(|key| key.name == name)
}

/// Maps an alternative Kafka name to the name of the key.
pub(crate) fn broker_alias(name: &str) -> &str {
    match name {
        "broker.id" => "node.id",
        "log.dir" => "log.dirs",
        name => name,
    }
}

/// A topic key by name.
pub fn topic_key(name: &str) -> Option<&'static Key> {
    TOPIC_KEYS.iter().find(|key| key.name == name)
}

/// A group key by name.
pub fn group_key(name: &str) -> Option<&'static Key> {
    GROUP_KEYS.iter().find(|key| key.name == name)
}

/// A key of client metrics subscriptions by name.
pub fn client_metrics_key(name: &str) -> Option<&'static Key> {
    CLIENT_METRICS_KEYS.iter().find(|key| key.name == name)
}

/// True if a shorter key is a prefix of this one, as `max.connections` is of `max.connections.per.ip`. If both are set, TOML requires this
/// one in quotes.
pub fn extends_a_key(name: &str) -> bool {
    BROKER_KEYS.iter().any(|key| name.strip_prefix(key.name).is_some_and(|rest| rest.starts_with('.')))
}

/// Whether topics inherit this broker key.
pub fn is_default_of_topics(name: &str) -> bool {
    let in_other_units = ["log.retention.hours", "log.retention.minutes", "log.roll.hours", "log.roll.jitter.hours"];
    in_other_units.contains(&name) || TOPIC_KEYS.iter().any(|key| key.synonym() == Some(name))
}

/// The error for an unknown broker key, with a suggestion.
pub(crate) fn unknown_broker_key(name: &str) -> String {
    if let Some(broker) = topic_key(name).and_then(Key::synonym) {
        return format!("is a topic setting; the broker setting for its default is {broker}");
    }
    match nearest_broker_key(name) {
        Some(near) => format!("unknown key; did you mean {near}?"),
        None => "unknown key; `coreline config --docs` lists all".into(),
    }
}

/// The broker key that was probably meant.
pub(crate) fn nearest_broker_key(name: &str) -> Option<&'static str> {
    nearest(&name.to_ascii_lowercase(), BROKER_KEYS.iter().map(|key| key.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slips_find_their_key_and_nonsense_does_not() {
        assert_eq!(nearest("num.partition", BROKER_KEYS.iter().map(|k| k.name)), Some("num.partitions"));
        assert_eq!(nearest("log.retentoin.ms", BROKER_KEYS.iter().map(|k| k.name)), Some("log.retention.ms"));
        assert_eq!(nearest("zookeeper.connect", BROKER_KEYS.iter().map(|k| k.name)), None);
        assert!(unknown_broker_key("retention.ms").contains("log.retention.ms"));
    }

    #[test]
    fn names_are_unique() {
        for keys in [BROKER_KEYS, TOPIC_KEYS, GROUP_KEYS, CLIENT_METRICS_KEYS] {
            for a in keys {
                assert_eq!(keys.iter().filter(|b| b.name == a.name).count(), 1, "{} is declared twice", a.name);
            }
        }
        assert!(extends_a_key("max.connections.per.ip") && !extends_a_key("max.connections"));
    }

    #[test]
    fn every_default_passes_its_own_check_and_every_doc_is_a_sentence() {
        for key in BROKER_KEYS.iter().chain(TOPIC_KEYS).chain(GROUP_KEYS).chain(CLIENT_METRICS_KEYS) {
            match key.default_text() {
                Some(text) => assert_eq!(key.parse(text).map(|v| v.to_string()).as_deref(), Ok(text), "default of {}", key.name),
                None => assert!(key.optional, "{} needs a default", key.name),
            }
            let doc = key.doc_text();
            assert!(doc.len() > 20 && doc.ends_with('.'), "{}: {doc:?}", key.name);
        }
    }

    #[test]
    fn a_topic_key_agrees_with_the_broker_key_that_gives_its_default() {
        // These are settings of topics alone: in Kafka too, but for the last three, which are Coreline's own.
        let alone = [
            "remote.",
            "follower.replication.",
            "leader.replication.",
            "internal.",
            "errors.",
            "confluent.",
            "balance.",
            "replica.slow.",
            "delete.protection.",
        ];
        for key in TOPIC_KEYS.iter().filter(|key| !alone.iter().any(|prefix| key.name.starts_with(prefix))) {
            let name = key.synonym().unwrap_or_else(|| panic!("{} has no broker key", key.name));
            let broker = broker_key(name).unwrap_or_else(|| panic!("{name} is not declared"));
            assert_eq!((broker.kind, broker.unit(), broker.applies()), (key.kind, key.unit(), key.applies()), "{}", key.name);
            // As in Kafka, 0 is valid for a topic but not for the broker's default.
            if key.name != "retention.ms" {
                assert_eq!(broker.valid_text(), key.valid_text(), "{} and {name} must accept the same values", key.name);
            }
            if let Some(text) = broker.default_text() {
                assert_eq!(Some(text), key.default_text(), "{}", key.name);
            }
        }
    }
}
