//! The page of a topic's tier, and records that only the tier has.

use serde_json::Value;

use crate::lists::wait_for;
use crate::visitor::Node;

#[test]
fn the_first_look_at_tiered_records_finds_them() {
    let store = coreline_testkit::dir();
    let url = format!("remote.log.storage.url={}", store.path().display());
    let node = Node::start(&["remote.log.storage.system.enable=true", &url, "log.retention.check.interval.ms=100"]);
    node.run("topic create plain", "");
    node.run("topic create t -p 1 -c remote.storage.enable=true -c internal.segment.bytes=16000 -c local.retention.bytes=1", "");
    for word in ["oldest", "newest"] {
        node.run("produce t", format!("{word}{}", "x".repeat(10_000)));
    }
    wait_for("local retention", || {
        let status: Value = serde_json::from_str(&node.run("tier status --json", "")).unwrap();
        (status["topics"][0]["partitions"][0]["local_start"].as_i64() >= Some(1)).then_some(())
    });
    let visitor = node.visitor();
    visitor.get("/record?topic=t&partition=0&offset=0").is(200, "oldestxxx");
    visitor.get("/topic/partitions?topic=t").is(200, "Local size").is(200, "/topic/tier?topic=t");
    wait_for("a tier in order", || visitor.get("/topic/tier?topic=t").is(200, "Tier end").0.contains("in order").then_some(()));
    visitor.get("/topic/tier?topic=plain").is(200, "not tiered");
    assert!(!visitor.get("/topic/partitions?topic=plain").is(200, "Size").0.contains("/topic/tier"));
}
