//! `coreline explain` on one node: what it says with a log that is whole, damaged or unwritable, and to whom.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use coreline_reports::now_ms;
use coreline_testkit::cli::{self, Ran};
use coreline_testkit::client::text;
use coreline_testkit::frames::{ask, framed, receive};
use coreline_testkit::sockets::sleep;
use coreline_testkit::{Broker, dir};
use coreline_wire::record::builder::BatchBuilder;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ApiVersionsRequest, ProduceRequest};
use serde_json::Value;

use crate::CORELINE;

const CLIENT: &str = "sh\u{1b}[2Jop";

fn start(data: &Path) -> Broker {
    Broker::start(CORELINE, data, &["--shards", "2", "--set", "log.durability.class=replicated"])
}

fn run(broker: &Broker, line: &str) -> Ran {
    cli::run(CORELINE, broker.addr, &line.split(' ').collect::<Vec<_>>(), "")
}

/// Sends three records to partition 0 of each topic, in one request that takes at least so long to arrive.
fn produce(broker: &Broker, topics: &[&str], arrives_in_ms: u64) {
    let mut stream = broker.connect();
    ask(&mut stream, 0, &ApiVersionsRequest::default());
    let topics = topics.iter().map(|topic| {
        let mut batch = BatchBuilder::new();
        (0..3).for_each(|_| batch.push(now_ms(), None, Some(b"x"), &[]));
        let data = PartitionProduceData::default().with_records(Some(batch.build().unwrap()));
        TopicProduceData::default().with_name(text(topic).into()).with_partition_data(vec![data])
    });
    let frame = framed(CLIENT, 1, 9, &ProduceRequest::default().with_acks(1).with_timeout_ms(30_000).with_topic_data(topics.collect()));
    stream.write_all(&frame[..20]).unwrap();
    sleep(Duration::from_millis(arrives_in_ms));
    stream.write_all(&frame[20..]).unwrap();
    assert!(receive::<ProduceRequest>(&mut stream, 9).responses.iter().all(|topic| topic.partition_responses[0].error_code == 0));
}

#[track_caller]
fn outcome(broker: &Broker, question: &str) -> String {
    let said = run(broker, &format!("explain {question} --json")).ok();
    let outcome = serde_json::from_str::<Value>(&said).unwrap()["outcome"].as_str().unwrap().to_owned();
    assert_eq!(said.contains("outside the broker"), outcome == "outside", "{said}");
    outcome
}

#[test]
fn only_a_whole_log_says_that_the_time_went_outside_the_broker() {
    let (data, folder) = (dir(), "slow-requests");
    let broker = start(data.path());
    run(&broker, "topic create orders -p 1").ok();
    produce(&broker, &["orders"], 0);
    produce(&broker, &["orders"], 1_100);
    // No request of a busy host explains a delay of an hour.
    let outcomes = |broker: &Broker| ["orders:0@5 --late 20ms", "orders:0@2 --late 1h"].map(|question| outcome(broker, question));
    assert_eq!(outcomes(&broker), ["found", "outside"]);
    // The very millisecond in which the request ended, as a user would paste it.
    let found: Value = serde_json::from_str(&run(&broker, "explain orders:0@5 --late 20ms --json").ok()).unwrap();
    let at = found["requests"][0]["at_ms"].as_i64().unwrap();
    run(&broker, "explain orders:0@6").fails(1, "no record at offset 6");
    run(&broker, "explain orders:1@0").fails(1, "no partition 1");
    run(&broker, "explain orders@0").fails(2, "TOPIC:PARTITION@OFFSET");
    broker.stop();

    let broker = start(data.path());
    assert_eq!(outcomes(&broker), ["found", "outside"]);
    let of_client = run(&broker, &format!("explain --at {at} --client {CLIENT}")).ok();
    assert!(
        of_client.contains(r"client 'sh\u{1b}[2Jop'") && of_client.contains("orders:0") && !of_client.contains('\u{1b}'),
        "{of_client}"
    );
    // The interval of the restart has samples again.
    let past: Value = serde_json::from_str(&run(&broker, &format!("cluster latency --api produce --until {at} --json")).ok()).unwrap();
    assert!(past["reports"][0]["slowest"].as_array().unwrap().iter().any(|row| row["offsets"] == serde_json::json!([3, 5])), "{past}");
    assert_eq!(past["not_known"][0]["node"], 1);
    broker.stop();

    let file = data.path().join(folder).join("00000000.slow");
    let whole = fs::read_to_string(&file).unwrap();
    let damaged = whole.replace("[0,3,6,", "[0,3,7,");
    for (what, content) in [("damaged", &damaged[..]), ("cut", &whole[..whole.find("[0,3,6,").unwrap()]), ("empty", "")] {
        fs::write(&file, content).unwrap();
        let broker = start(data.path());
        assert_eq!(["orders:0@5 --late 1h", "orders:0@2 --late 1h"].map(|question| outcome(&broker, question)), ["not_known"; 2], "{what}");
        broker.stop();
    }

    fs::remove_dir_all(data.path().join(folder)).unwrap();
    fs::write(data.path().join(folder), "in the way").unwrap();
    let broker = start(data.path());
    produce(&broker, &["orders"], 1_100);
    assert_eq!(outcome(&broker, "orders:0@6 --late 1h"), "not_known");
    broker.stop();
}

#[test]
fn a_high_threshold_and_a_kill_leave_the_time_unknown() {
    let data = dir();
    let broker = start(data.path());
    run(&broker, "topic create orders -p 1").ok();
    produce(&broker, &["orders"], 0);
    run(&broker, "config set broker all slow.request.ms=60000").ok();
    run(&broker, "topic create later -p 1").ok();
    produce(&broker, &["later"], 300);
    assert!(run(&broker, "explain later:0@0").ok().contains("only requests of 60 s or longer"));
    assert_eq!(
        ["later:0@0", "later:0@0 --late 300ms", "later:0@0 --late 1h"].map(|one| outcome(&broker, one)),
        ["not_known", "not_known", "outside"]
    );
    broker.kill();
    assert_eq!(outcome(&start(data.path()), "later:0@0 --late 1h"), "not_known");
}

#[test]
fn the_log_needs_rights_and_hides_topics() {
    let data = dir();
    let broker = start(data.path());
    run(&broker, "topic create secret calm -p 1").ok();
    produce(&broker, &["secret", "calm"], 1_100);
    produce(&broker, &["secret"], 1_100);
    let local = |line: &str| run(&broker, &format!("{line} --local {}", data.path().display())).ok();
    local("acl add ANONYMOUS --allow describe --topic calm");
    local("acl mode on --force");
    run(&broker, "explain calm:0@0").fails(1, "Describe on the cluster");
    local("acl add ANONYMOUS --allow describe --cluster");
    // Without Read on the topic.
    assert_eq!(outcome(&broker, "calm:0@0"), "found");
    for line in ["explain calm:0@0 --json", "explain --at -1s --json", "cluster latency --json"] {
        let said = run(&broker, line).ok();
        assert!(!said.contains("secret"), "{said}");
    }
    run(&broker, "explain secret:0@0").fails(1, "secret");
    run(&broker, "explain secret").fails(1, "Describe on the topic");
    run(&broker, "explain --client shop").fails(1, "Describe on all topics");
}
