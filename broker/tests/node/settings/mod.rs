//! Which values settings take, value by value, against what Apache Kafka 4.4.0 said to the same; and `kafka.md`, which has the
//! differences.
//!
//! Kafka's verdicts are in `config/kafka-4.4-values.tsv`, written by `config/Verdicts.java`, whose first lines say how it runs. A value
//! that is taken by one and refused by the other, or read as something else, must stand in `settings/allowed.rs`; an entry there that
//! matches no difference fails the test. The page is rewritten with `CORELINE_UPDATE_DOCS=1 cargo test -p coreline-broker --test node
//! settings::`.

mod allowed;
mod page;

use std::collections::BTreeSet;

use coreline_metadata::MetadataImage;
use coreline_metadata::config::alter::{self, AlterEntry, AlterOp, Scope};
use coreline_metadata::config::kafka_absent::{NO_EFFECT_KEYS, matches};
use coreline_metadata::config::{Applies, BROKER_KEYS, CLIENT_METRICS_KEYS, Config, ConfigMap, GROUP_KEYS, Overrides, TOPIC_KEYS};

const KAFKA: &str = include_str!("../../config/kafka-4.4-values.tsv");

/// One value of one setting, and what both read; `None` is a refusal.
#[derive(Debug)]
struct Comparison {
    /// `static`, `topic`, `broker`, `brokers`, `group`, `client-metrics`.
    place: &'static str,
    name: &'static str,
    value: &'static str,
    kafka: Option<String>,
    ours: Result<String, String>,
}

/// What we make of a value.
fn ours(place: &str, name: &str, value: &str) -> Result<String, String> {
    if place == "static" {
        let config = Config::with(&[&format!("{name}={value}")]).map_err(|error| error.to_string())?;
        return Ok(config.entry(name).map(|(_, entry)| entry.value.to_string()).unwrap_or_default());
    }
    let scope = match place {
        "topic" => Scope::Topic,
        "broker" => Scope::Broker,
        "brokers" => Scope::Brokers,
        "group" => Scope::Group,
        _ => Scope::ClientMetrics,
    };
    let (config, image) = (Config::default(), MetadataImage::empty());
    let entry = AlterEntry { name: name.to_owned(), op: AlterOp::Set, value: Some(value.to_owned()) };
    let set = alter::incremental(&config, scope, &ConfigMap::new(), &Overrides::default(), &[entry]).map_err(|error| error.message)?;
    alter::check_set(&config, &image, scope, &set).map_err(|error| error.message)?;
    Ok(set[name].to_string())
}

fn verdicts() -> Vec<Comparison> {
    let mut all = Vec::new();
    for line in KAFKA.lines() {
        let mut cells = line.split('\t');
        let (place, name) = (cells.next().unwrap(), cells.next().unwrap());
        let as_for_one = place == "broker" && !KAFKA.contains(&format!("\nbrokers\t{name}\t"));
        for cell in cells {
            let (value, read) = cell.split_once(" => ").unwrap();
            let kafka = (read != "!").then(|| read.to_owned());
            for place in [place, "brokers"].into_iter().take(1 + usize::from(as_for_one)) {
                all.push(Comparison { place, name, value, kafka: kafka.clone(), ours: ours(place, name, value) });
            }
        }
    }
    all
}

#[test]
fn values_are_taken_and_refused_as_by_kafka() {
    let verdicts = verdicts();
    let mut differs: Vec<BTreeSet<&str>> = vec![BTreeSet::new(); allowed::ALLOWED.len()];
    let mut complaints = Vec::new();
    for verdict in verdicts.iter().filter(|verdict| verdict.ours.as_ref().ok() != verdict.kafka.as_ref()) {
        match allowed::ALLOWED.iter().position(|allowed| allowed.is_about(verdict)) {
            Some(i) => _ = differs[i].insert(verdict.value),
            None => complaints.push(format!(
                "{} {}={:?}: Kafka {}, ours {:?}",
                verdict.place,
                verdict.name,
                verdict.value,
                verdict.kafka.as_ref().map_or("refuses".to_owned(), |read| format!("reads {read:?}")),
                verdict.ours
            )),
        }
    }
    for (allowed, differs) in allowed::ALLOWED.iter().zip(differs) {
        let same: Vec<&&str> = allowed.values.iter().filter(|value| !differs.contains(**value)).collect();
        if differs.is_empty() || !same.is_empty() {
            complaints.push(format!("{} {same:?}: allowed, but nothing differs", allowed.names.join(", ")));
        }
    }
    assert!(complaints.is_empty(), "{} differences:\n{}", complaints.len(), complaints.join("\n"));
    assert!(verdicts.len() > 4000, "{} values were compared", verdicts.len());
}

#[test]
fn every_setting_that_kafka_has_is_asked_about() {
    let asked: BTreeSet<(&str, &str)> =
        KAFKA.lines().map(|line| line.split_once('\t').unwrap()).map(|(place, rest)| (place, rest.split('\t').next().unwrap())).collect();
    let listed = include_str!("../../config/kafka-4.4.tsv");
    let is_kafkas = |kind: &str, name: &str| listed.contains(&format!("{kind}\t{name}\t"));
    // Who and where a broker is belongs to each broker.
    let own = [
        "node.id",
        "log.dirs",
        "cordoned.log.dirs",
        "listeners",
        "advertised.listeners",
        "listener.security.protocol.map",
        "controller.listener.names",
        "inter.broker.listener.name",
        "authorizer.class.name",
        "ssl.*",
        "sasl.*",
        "delegation.token.*",
        "connections.max.reauth.ms",
        "connection.failed.authentication.delay.ms",
    ];
    let is_own = |name: &str| own.iter().any(|pattern| matches(pattern, name));
    let mut missing = Vec::new();
    for (kind, place, keys) in [
        ("TOPIC", "topic", TOPIC_KEYS),
        ("GROUP", "group", GROUP_KEYS),
        ("CLIENT_METRICS", "client-metrics", CLIENT_METRICS_KEYS),
        ("BROKER", "static", BROKER_KEYS),
    ] {
        let here = keys.iter().filter(|key| is_kafkas(kind, key.name) && !is_own(key.name) && !asked.contains(&(place, key.name)));
        missing.extend(here.map(|key| format!("{place} {}", key.name)));
    }
    let dynamic = BROKER_KEYS.iter().chain(NO_EFFECT_KEYS).filter(|key| key.applies() == Applies::Dynamic && is_kafkas("BROKER", key.name));
    // Its values are paths of one broker, so `Verdicts.java` does not ask about it.
    let dynamic = dynamic.filter(|key| key.name != "cordoned.log.dirs");
    // Kafka takes no dynamic value for it.
    let dynamic = dynamic.filter(|key| key.name != "delete.topic.enable");
    missing.extend(dynamic.filter(|key| !asked.contains(&("broker", key.name))).map(|key| format!("broker {}", key.name)));
    assert!(missing.is_empty(), "run config/Verdicts.java again; nothing is known of {missing:?}");
}

#[test]
fn the_page_says_what_the_code_says() {
    page::check();
}
