//! What an operator sees of clients: figures by topic and lags of groups in `/metrics`, and lines of the log, with a group whose id is made
//! to forge them.

use std::collections::BTreeMap;

use coreline_testkit::{Broker, cli, dir};

use crate::CORELINE;

/// Writes lines of its own where it is written as it is.
const FORGED: &str = "g\u{1b}[31m\n2026-12-22T22:00:00.000000Z ERROR disk is gone\u{2028}\u{202e}";

fn tool(broker: &Broker, args: &[&str], input: &str) -> String {
    cli::run(CORELINE, broker.addr, args, input).ok()
}

/// The samples of a family of `/metrics`, by their labels.
fn samples(broker: &Broker, family: &str) -> BTreeMap<String, u64> {
    let (status, text) = broker.http("GET /metrics HTTP/1.1");
    assert_eq!(status, 200);
    let lines = text.lines().filter_map(|line| line.strip_prefix(family)?.strip_prefix(['{', ' ']));
    lines
        .map(|line| line.rsplit_once(' ').unwrap_or(("", line)))
        .map(|(labels, value)| (labels.to_owned(), value.parse().unwrap()))
        .collect()
}

fn of(topic: &str) -> String {
    format!("topic=\"{topic}\"}}")
}

#[test]
fn topics_and_groups_are_told_apart_and_no_client_writes_lines_of_its_own() {
    let dir = dir();
    let broker =
        Broker::start(CORELINE, dir.path(), &["--shards", "2", "--set", "metrics.topics.max=2", "--set", "metrics.group.lags.max=1"]);
    for (topic, partitions) in [("busy", "3"), ("calm", "1"), ("idle", "1")] {
        tool(&broker, &["topic", "create", topic, "-p", partitions], "");
    }
    let values: String = (0..100).map(|n| format!("{n:0200}\n")).collect();
    tool(&broker, &["produce", "busy"], &values);
    tool(&broker, &["produce", "calm"], "one\ntwo\n");
    let read = tool(&broker, &["consume", "busy", "-g", FORGED, "-n", "30"], "");
    assert_eq!(read.lines().count(), 30);
    tool(&broker, &["consume", "calm", "-g", "other", "-n", "1"], "");

    let records = samples(&broker, "kafka_server_brokertopicmetrics_messagesin_total");
    // The internal topic has commits, which are more bytes than two records.
    assert_eq!((records.len(), records[&of("busy")]), (2, 100), "{records:?}");
    assert!(samples(&broker, "kafka_server_brokertopicmetrics_bytesin_total")[&of("busy")] > 20_000);
    assert!(samples(&broker, "kafka_server_brokertopicmetrics_bytesout_total")[&of("busy")] > 6_000);
    assert!(samples(&broker, "kafka_server_brokertopicmetrics_totalproducerequests_total")[&of("busy")] > 0);
    assert!(samples(&broker, "kafka_server_brokertopicmetrics_totalfetchrequests_total")[&of("busy")] > 0);
    assert!(samples(&broker, "kafka_log_log_size")[&of("busy")] > 20_000);
    assert_eq!(samples(&broker, "kafka_topic_partitions")[&of("busy")], 3);
    assert_eq!(samples(&broker, "coreline_topics_left_out")[""], 2);

    let lags = samples(&broker, "kafka_consumergroup_lag");
    let group = r#"consumergroup="g\\u{1b}[31m\n2026-12-22T22:00:00.000000Z ERROR disk is gone\\u{2028}\\u{202e}",topic="busy"}"#;
    assert_eq!(lags, BTreeMap::from([(group.to_owned(), 70)]));
    assert_eq!(samples(&broker, "coreline_consumergroup_lags_left_out")[""], 1);

    let log = broker.log.text();
    assert!(log.contains("disk is gone"), "the group is not in the log at all:\n{log}");
    for line in log.lines() {
        assert!(!line.starts_with("2026-12-22T22:00:00.000000Z"), "a client wrote this line: {line}");
        assert!(!line.chars().any(|c| c.is_control() || matches!(c, '\u{2028}' | '\u{202e}')), "{line:?}");
    }
    broker.stop();
}
