//! The command line, the console and the metrics show the same lag, for every kind of group and wherever its offsets are.

use coreline_testkit::cli;
use coreline_testkit::frames::{ask, string};
use coreline_testkit::heartbeat::{Heartbeats, Protocol};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{JoinGroupRequest, SyncGroupRequest};
use serde_json::Value;

use crate::CORELINE;
use crate::visitor::Node;

/// A node whose topic `t` has the offsets 4 to 9 in partition 0, and 0 to 9 in partitions 1 and 2.
fn node() -> Node {
    let node = Node::start(&[
        "offsets.topic.num.partitions=2",
        "share.coordinator.state.topic.num.partitions=1",
        "group.initial.rebalance.delay.ms=0",
        "group.streams.initial.rebalance.delay.ms=0",
    ]);
    node.run("topic create t -p 3", "");
    (0..3).for_each(|partition| _ = node.run(&format!("produce t -p {partition}"), "x\n".repeat(10)));
    node.run("topic trim t -o 4 -p 0", "");
    node
}

#[track_caller]
fn assert_lags(node: &Node, group: &str, lags: &[i64]) {
    let total: i64 = lags.iter().sum();
    let described: Value = serde_json::from_str(&node.run(&format!("group describe {group} --json"), "")).unwrap();
    let rows = Vec::from_iter(described[0]["partitions"].as_array().unwrap().iter().map(|row| row["lag"].as_i64().unwrap()));
    assert_eq!((&rows[..], described[0]["total_lag"].as_i64()), (lags, Some(total)), "{group}");
    let metrics = node.broker.http("GET /metrics HTTP/1.1").1;
    let labels = format!("consumergroup=\"{group}\",topic=\"t\"");
    assert!(metrics.contains(&format!("kafka_consumergroup_lag{{{labels}}} {total}\n")), "{group}: {metrics}");
    for (partition, lag) in lags.iter().enumerate() {
        assert!(metrics.contains(&format!("kafka_consumergroup_partition_lag{{{labels},partition=\"{partition}\"}} {lag}\n")), "{group}");
    }
    let page = node.visitor().get(&format!("/group?group={group}"));
    assert_eq!(page.all("<progress value=\"", "\""), Vec::from_iter(lags.iter().map(i64::to_string)), "{group}");
}

/// A classic member takes partition 1 alone.
fn join_classic(node: &Node, group: &'static str) {
    let mut stream = node.broker.connect();
    let topics = [&0i16.to_be_bytes()[..], &1i32.to_be_bytes(), &string("t")].concat();
    let no_user_data = (-1i32).to_be_bytes();
    let protocol =
        JoinGroupRequestProtocol::default().with_name("range".into()).with_metadata([&topics[..], &no_user_data].concat().into());
    let join = JoinGroupRequest::default().with_group_id(coreline_testkit::client::text(group).into()).with_session_timeout_ms(300_000);
    let joined = ask(&mut stream, 0, &join.clone().with_protocol_type("consumer".into()).with_protocols(vec![protocol]));
    let assignment = [&topics[..], &1i32.to_be_bytes(), &1i32.to_be_bytes(), &no_user_data].concat();
    let own = SyncGroupRequestAssignment::default().with_member_id(joined.member_id.clone()).with_assignment(assignment.into());
    let sync = SyncGroupRequest::default().with_group_id(join.group_id).with_generation_id(joined.generation_id);
    assert_eq!(ask(&mut stream, 0, &sync.with_member_id(joined.member_id).with_assignments(vec![own])).error_code, 0);
}

#[test]
fn offsets_outside_the_log_and_missing_ones_count_alike_everywhere() {
    let node = node();
    node.run("offsets commit outside t:0=1 t:1=99", "");
    assert_lags(&node, "outside", &[6, 0, 10]);
    assert!(node.run("group describe outside", "").contains("total lag 16, no offset yet in 1 partition"));
    node.visitor().get("/group?group=outside").is(200, "no offset yet");

    join_classic(&node, "classic");
    assert_lags(&node, "classic", &[6, 10, 10]);
    node.run("config set group Share share.auto.offset.reset=by_duration:PT1H", "");
    for protocol in [Protocol::Consumer, Protocol::Streams, Protocol::Share] {
        let mut group = Heartbeats { stream: node.broker.connect(), protocol, group: format!("{protocol:?}"), topic: "t".into() };
        group.join("stuck");
        assert_lags(&node, &group.group, &[6, 10, 10]);
    }

    node.run("group reset queue --share -t t --to latest --execute", "");
    node.run("topic add-partitions t --to 4", "");
    node.run("produce t -p 3", "x\n".repeat(5));
    assert_lags(&node, "queue", &[0, 0, 0, 5]);
    assert_lags(&node, "outside", &[6, 0, 10, 5]);
}

#[test]
fn a_reset_warns_of_what_it_leaves_out_or_moves() {
    let node = node();
    let warnings = |line: &str, input: &str| {
        let ran = cli::run(CORELINE, node.broker.addr, &Vec::from_iter(line.split(' ')), input);
        assert_eq!(ran.code, Some(0), "{}", ran.err);
        ran.err.lines().filter(|line| line.contains("warning")).collect::<Vec<_>>().join("\n")
    };
    node.run("offsets commit g t:0=5 t:1=5", "");
    assert!(warnings("group reset g --to end", "").contains("no offset yet in 1 partition (t:2)"));
    let form = "/change/reset-group";
    node.visitor().post(form, form, "group=g&to=end").is(200, "no offset yet in 1 partition (t:2)");
    assert_eq!(warnings("group reset g --to end -t t", ""), "");
    let moved = warnings("group reset g --from-file - --execute", "t,0,2\nt,1,11\nt,2,10\n");
    assert!(
        moved.ends_with("t:0 gets 4 instead of 2, which is before the start; t:1 gets 10 instead of 11, which is beyond the end"),
        "{moved}"
    );
    assert_lags(&node, "g", &[6, 0, 0]);
    assert_eq!(warnings("group reset g --from-file -", &node.run("group describe g", "")), "");
}
