//! Settings of topics and brokers change at random. A protected topic keeps every record, and any other loses what its previews have said.
//!
//! The first settings keep all records, and every limit is days away from every record's age, so no verdict depends on a real time.

use std::collections::BTreeMap;

use coreline_client::configs::{self, Resource};
use coreline_client::{Cluster, Settings};
use coreline_testkit::random::Random;
use coreline_testkit::seeds::seeds;
use coreline_testkit::waiting::wait_until;
use coreline_testkit::{Broker, PATIENCE, cli, dir};
use serde_json::json;

use crate::CORELINE;

const DAY_MS: i64 = 86_400_000;
/// A topic has so many records of each of these ages. They are more than a week apart, so each age has a segment.
const RECORDS: (u64, [i64; 3]) = (20, [40, 20, 0]);
const FIRST_SETTINGS: [&str; 3] = ["", " -c retention.ms=60d", " -c cleanup.policy=compact -c min.compaction.lag.ms=60d"];
/// A topic's setting, the broker's, and their values. An empty one unsets it.
const CHANGES: [(&str, &str, &[&str]); 8] = [
    ("retention.ms", "log.retention.ms", &["1", "864000000", "2592000000", "8640000000", "-1", ""]),
    ("retention.ms", "log.retention.ms", &["864000000", "2592000000"]),
    ("retention.bytes", "log.retention.bytes", &["1", "1000000000", ""]),
    ("cleanup.policy", "log.cleanup.policy", &["compact", "delete", "compact,delete", ""]),
    ("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms", &["0", "2592000000", ""]),
    ("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms", &["1", ""]),
    ("segment.ms", "log.roll.ms", &["1", ""]),
    ("max.message.bytes", "message.max.bytes", &["2000000", ""]),
];

/// What the previews have said of one topic.
#[derive(Default)]
struct Said {
    /// At most so many records go.
    most: u64,
    /// Exactly so many have gone, unless compaction has had a part in it.
    at_once: u64,
}

fn run(broker: &Broker, line: &str, input: &str) -> String {
    cli::run(CORELINE, broker.addr, &Vec::from_iter(line.split(' ')), input).ok()
}

/// How many of its first records a topic has lost, by this output of all.
fn lost(consumed: &str, topic: &str) -> u64 {
    RECORDS.0 * RECORDS.1.len() as u64 - consumed.lines().filter(|line| *line == format!("{topic}:first")).count() as u64
}

/// Returns how many changes were refused for a protected topic, and how many records have gone.
fn play(seed: u64) -> (usize, u64) {
    let (data, mut random) = (dir(), Random::new(seed));
    let quick = ["log.retention.check.interval.ms=50", "log.cleaner.backoff.ms=50", "log.retention.hours=2160"];
    let broker =
        Broker::start(CORELINE, data.path(), &Vec::from_iter(quick.iter().flat_map(|pair| ["--set", pair]).chain(["--shards", "1"])));
    let (stop, security) = Default::default();
    let (brokers, client_id) = (vec![broker.addr.to_string()], "test".into());
    let settings = Settings { brokers, client_id, timeout: PATIENCE, answer: PATIENCE, stop, security, host: None, notify: |_| {} };
    let mut cluster = Cluster::connect(settings).unwrap();

    let topics = ["protected", "t0", "t1", "t2"];
    run(&broker, &format!("topic create protected -c delete.protection.enable=true{}", FIRST_SETTINGS[seed as usize % 3]), "");
    (0..3).for_each(|n| drop(run(&broker, &format!("topic create t{n}{}", FIRST_SETTINGS[n]), "")));
    run(&broker, "topic create witness -c cleanup.policy=delete -c retention.bytes=0", "");
    let write = |topics: &[&str], count: u64, value: &str, days: i64| {
        let timestamp = coreline_cli::now_ms() - days * DAY_MS;
        let line =
            |topic, n: u64| format!("{}\n", json!({ "topic": topic, "key": (n % 5).to_string(), "value": value, "timestamp": timestamp }));
        run(&broker, "produce -f json", &topics.iter().flat_map(|topic| (0..count).map(move |n| line(topic, n))).collect::<String>());
    };
    RECORDS.1.into_iter().for_each(|days| write(&topics, RECORDS.0, "first", days));
    let consume = || run(&broker, r"consume protected t0 t1 t2 witness -e -f %t:%v\n", "");

    let (mut said, mut refusals, mut story) = (BTreeMap::<String, Said>::new(), 0, format!("CORELINE_SEED={seed}:"));
    let mut has_compacted = false;
    for _ in 0..12 {
        let (of_topic, of_broker, values) = CHANGES[random.below(CHANGES.len() as u64) as usize];
        let value = Some(values[random.below(values.len() as u64) as usize].to_owned()).filter(|value| !value.is_empty());
        let (resource, name) = match random.below(7) as usize {
            6 => (Resource::Broker(1), of_broker),
            5 => (Resource::Brokers, of_broker),
            place => (Resource::Topic(topics[place % 4].to_owned()), of_topic),
        };
        story += &format!(" {resource} {name}={value:?};");
        let change = [(name.to_owned(), value)];
        let preview = configs::preview(&mut cluster, std::slice::from_ref(&resource), &change).remove(0);
        let applied = configs::alter(&mut cluster, &resource, &change, false);
        assert_eq!(preview.is_ok(), applied.is_ok(), "{story} {preview:?} {applied:?}");
        refusals += usize::from(applied.is_err_and(|error| error.to_string().contains("is protected")));
        for loss in preview.ok().flatten().into_iter().flat_map(|effect| effect.losses) {
            let own = said.entry(loss.topic.unwrap()).or_default();
            own.most += loss.records;
            own.at_once += loss.records - loss.expiring - loss.compacted;
            has_compacted |= loss.compacted > 0;
        }
        // A write rolls the segments that are due. The witness loses its record in the next round of retention.
        write(&["protected", "t0", "t1", "t2", "witness"], 1, "later", 0);
        let mut consumed = String::new();
        wait_until(&story, || {
            consumed = consume();
            let has_gone = |(topic, said): (&String, &Said)| has_compacted || lost(&consumed, topic) >= said.at_once.min(60);
            !consumed.contains("witness") && said.iter().filter(|(topic, _)| *topic != "witness").all(has_gone)
        });
        for topic in topics {
            let most = said.get(topic).filter(|_| topic != "protected").map_or(0, |said| said.most);
            assert!(lost(&consumed, topic) <= most, "{story} {topic} has lost {} records, and not up to {most}", lost(&consumed, topic));
        }
    }
    let consumed = consume();
    broker.stop();
    (refusals, topics.iter().map(|topic| lost(&consumed, topic)).sum())
}

#[test]
fn a_protected_topic_loses_nothing_and_any_other_what_its_preview_said() {
    let outcomes = Vec::from_iter(seeds(3).map(play));
    let has_both = outcomes.iter().any(|(refusals, _)| *refusals > 0) && outcomes.iter().any(|(_, lost)| *lost > 0);
    assert!(has_both || outcomes.len() < 3, "the seeds show nothing: {outcomes:?}");
}
