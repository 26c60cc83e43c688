//! Forms and commands on a topic with a past: the partitions of keys that it has, and settings in the units that the console shows.

use std::collections::BTreeSet;

use coreline_testkit::cli;

use crate::CORELINE;
use crate::visitor::{Node, SECURED};

/// Each key with each partition that it is in.
fn places(node: &Node) -> BTreeSet<String> {
    node.run(r"consume t -e -f %k@%p\n", "").lines().map(str::to_owned).collect()
}

fn keyed_lines() -> String {
    (0..20).map(|n| format!("device-{n}:on\n")).collect()
}

#[test]
fn keys_that_librdkafka_has_placed_stay_in_their_partitions() {
    let node = Node::start(&[]);
    let visitor = node.visitor();
    node.run("topic create t -p 5", "");
    node.run("produce t -K : --partitioner crc32", keyed_lines());
    let before = places(&node);
    node.run("produce t -K :", keyed_lines());
    for n in 0..4 {
        visitor.change("produce", &format!("topic=t&key=device-{n}&tombstone=on")).is(200, "placed by CRC-32");
    }
    assert_eq!(places(&node), before);
    node.run("produce t -K : --partitioner hash", keyed_lines());
    assert_ne!(places(&node), before);
}

#[test]
fn after_a_topic_has_grown_copies_and_tombstones_reach_their_keys() {
    let node = Node::start(&[]);
    let visitor = node.visitor();
    node.run("topic create t -p 2", "");
    node.run("produce t -K :", keyed_lines());
    node.run("topic add-partitions t --to 7", "");
    let before = places(&node);
    for n in 0..3 {
        visitor.change("resend", &format!("topic=t&partition=1&offset={n}&target=+t")).is(200, "--partition 1");
        node.run(&format!("produce t -k device-{n} --tombstone"), "");
    }
    node.run("produce t -f json", node.run("consume t -e --json", ""));
    assert_eq!(places(&node), before);

    // Another topic has its own partitions.
    node.run("topic create other -p 1", "");
    visitor.change("resend", "topic=t&partition=1&offset=0&target=other").is(200, "partition <bdi>0");

    let ran = cli::run(CORELINE, node.broker.addr, &["produce", "t", "-K", ":"], keyed_lines());
    assert_eq!(ran.fails_with(0, &["has key 'device-", "the topic has grown"]).lines().count(), 1);
}

#[test]
fn a_user_who_may_only_write_is_refused_nothing() {
    let node = Node::start(SECURED);
    node.run("topic create t -p 3", "");
    node.run("produce t -K : --partitioner crc32", keyed_lines());
    node.add_user("writer", "--produce t");
    assert_eq!(node.run_as("writer", "produce t -k device-1 -v off").fails_with(0, &[]), "");
    let log = node.broker.log.text();
    assert!(!log.lines().any(|line| line.contains("writer") && line.contains("refused")), "{log}");
}

#[test]
fn times_and_sizes_are_taken_as_they_are_shown() {
    let node = Node::start(&[]);
    let visitor = node.visitor();
    visitor.change("create-topic", "topic=t&settings=retention.ms%3D3+days").is(200, "3 days");
    visitor.change("set-setting", "topic=t&setting=retention.bytes&value=1.5+GiB").is(200, "1610612736");
    visitor.change("set-setting", "topic=t&setting=retention.ms&value=2GiB").is(400, "is not a time");
    visitor.change("set-quota", "user=a&value=2.0+MiB%2Fs").is(200, "value=2097152");
    node.run("config set topic t segment.ms=36h", "");
    visitor.change("add-setting", "topic=t&setting=delete.protection.enable&value=true").is(200, "changed");
    visitor.change("delete-topic", "topic=t&confirm=t").is(400, "delete.protection.enable");
    assert_eq!(
        ["retention.ms", "segment.ms"].map(|name| node.run(&format!("config get topic t {name}"), "")),
        ["259200000\n", "129600000\n"]
    );
}

#[test]
fn nodes_behind_different_ports_of_one_host_have_different_cookies() {
    let node = Node::start(SECURED);
    node.add_user("ann", "--admin");
    let visitor = node.visitor();
    // To a browser these are two nodes, although each listens on the same port.
    let cookies = ["localhost:19645", "localhost:29645"].map(|host| {
        let fields = format!("token={}&user=ann&password=password+of+ann", visitor.get("/login").token());
        let page = visitor.send("POST /login", &format!("Host: {host}\r\nOrigin: http://{host}"), &fields);
        page.is(303, "set-cookie").all("set-cookie: ", ";").concat()
    });
    assert_ne!(cookies[0].split('=').next(), cookies[1].split('=').next());
    for host in ["localhost:19645", "localhost:29645"] {
        visitor.send("GET /topics", &format!("Host: {host}\r\nCookie: {}", cookies.join("; ")), "").is(200, "ann");
    }
}
