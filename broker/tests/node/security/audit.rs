//! The audit log of a real process.

use std::net::Ipv4Addr;
use std::path::Path;

use coreline_testkit as testkit;
use coreline_wire::acl::{Acl, Operation, Permission, ResourceType};
use serde_json::Value;

use super::asking::{Client, create_topics, ok, protected, rule, until};

const APP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// Of each complete line of an event, these fields.
pub(crate) fn events(path: &Path, event: &str, fields: &[&str]) -> Vec<String> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n')).map(|line| serde_json::from_str::<Value>(line).unwrap());
    let shown = |line: Value| fields.iter().map(|field| line[field].to_string().replace('"', "")).collect::<Vec<_>>().join(" | ");
    lines.filter(|line| line["event"] == event).map(shown).collect()
}

#[test]
fn changes_are_listed_and_refusals_summed_up() {
    let (data, logs) = (testkit::dir(), testkit::dir());
    let (path, rotated) = (logs.path().join("audit.log"), logs.path().join("audit.log.1"));
    let (broker, mut admin) = protected(data.path(), &[&format!("audit.log.path={}", path.display())]);
    until("the first changes", || (events(&path, "change", &[]).len() == 6).then_some(()));
    std::fs::rename(&path, rotated).unwrap();

    admin.topic("t");
    admin.add_acls(&[rule(APP, Permission::Deny, Operation::Write, ResourceType::Topic, "t")]);
    let (mut app, before) = (Client::new(broker.addr, APP), broker.metric("coreline_authorization_refusals_total"));
    (0..100).for_each(|_| assert_eq!(app.produce("t"), 29));
    assert_eq!(broker.metric("coreline_authorization_refusals_total"), 100.0 + before);
    app.call(12, &kafka_protocol::messages::MetadataRequest::default().with_topics(None));
    ok(broker.addr, "acl mode report");
    assert_eq!(app.produce("t"), 0);
    ok(broker.addr, "topic delete t");
    broker.stop();

    let fields = ["principal", "address", "listener", "api", "operation", "resource", "name", "acl", "count"];
    let refusal =
        "User:ANONYMOUS | 127.0.0.2 | PLAINTEXT | Produce | write | topic | t | deny User:ANONYMOUS write on topic t from 127.0.0.2";
    assert_eq!(events(&path, "refused", &fields), [format!("{refusal} | 1"), format!("{refusal} | 99")], "a listing is silent");
    assert_eq!(events(&path, "would-refuse", &fields).first(), Some(&format!("{refusal} | 1")));
    let changes = ["create-topic | t", "add-acl | User:ANONYMOUS", "set-config | Broker", "delete-topic | t"];
    assert_eq!(
        events(&path, "change", &["address", "outcome", "action", "name"]),
        changes.map(|change| format!("127.0.0.1 | done | {change}"))
    );
}

#[test]
fn without_room_in_the_audit_log_nothing_changes_and_no_line_is_lost() {
    let (data, logs) = (testkit::dir(), testkit::dir());
    let (folder, away) = (logs.path().join("logs"), logs.path().join("away"));
    std::fs::create_dir(&folder).unwrap();
    let path = folder.join("audit.log");
    let (broker, mut admin) = protected(data.path(), &[&format!("audit.log.path={}", path.display())]);
    admin.topic("t");
    until("the first changes", || (events(&path, "change", &[]).len() == 7).then_some(()));
    std::fs::rename(&folder, &away).unwrap();
    admin.add_acls(&Vec::from_iter((0..9000).map(|n| Acl::allow("User:a", Operation::Read, ResourceType::Group, &format!("{n:04}")))));
    broker.log.wait_for("cannot write the audit log").unwrap();
    assert_eq!(admin.call(7, &create_topics("u", false)).topics[0].error_code, 7);
    assert_eq!((admin.topic_id("u"), admin.produce("t")), (None, 0));
    std::fs::rename(&away, &folder).unwrap();
    admin.topic("u");
    until("all changes", || (events(&path, "change", &[]).len() == 7 + 9000 + 1).then_some(()));
}
