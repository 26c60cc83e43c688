//! `coreline acl`, above all what it refuses to do.

use coreline_testkit as testkit;
use coreline_wire::record::BatchBuilder;
use kafka_protocol::messages::{FindCoordinatorRequest, InitProducerIdRequest};

use super::asking::{coreline, ok, produce, protect, protected, s, until};
use super::server;

#[test]
fn rules_are_added_explained_and_removed_without_surprises() {
    let data = testkit::dir();
    let broker = server::start(data.path(), &[], &[]);
    let says = |line: &str, code: i32, part: &str| {
        let said = coreline(broker.addr, line);
        assert!(said.0 == code && said.1.contains(part), "{line}: {said:?}");
    };
    says("acl add alice --consume orders", 1, "coreline acl mode report");
    says("acl check alice read topic orders", 0, "allowed: authorization is off");
    says("acl mode on", 1, "no user is known who could change ACLs");
    protect(broker.addr);

    ok(broker.addr, "acl add alice --consume orders --group app");
    ok(broker.addr, "acl add alice --consume ord*");
    says("acl add alice --deny read --topic orders-eu*", 0, "added");
    says("acl add alice --consume orders-eu-1 --dry-run", 0, "User:alice still may not read topic orders-eu-1");
    says("acl check alice read group app", 0, "allowed: the ACL \"allow User:alice read on group app\"");
    says("acl check alice read topic orders-eu-1", 1, "denied: the ACL \"deny User:alice read on topic prefix orders-eu\"");
    says("acl check bob read topic orders", 1, "denied: no ACL allows it");

    let all = ok(broker.addr, "acl list");
    says("acl remove alice", 2, "no ACL is given");
    says("acl remove alice --topic orders --execute", 2, "no ACL is given");
    says("acl add alice --produce a*b", 2, "only at its end");
    says("acl remove * --all --execute", 1, "User:* has no such ACL");
    says("acl remove alice --consume * --execute", 1, "has no such ACL");
    says("acl remove alice --all", 0, "nothing was removed; add --execute");
    says("acl remove alice --deny read --topic orders-eu*", 0, "User:alice may read topic orders-eu* afterwards");
    says("acl remove ANONYMOUS --all --execute", 1, "nobody could change ACLs afterwards");
    says("acl add * --deny all --cluster", 1, "nobody could change ACLs afterwards");
    assert_eq!(ok(broker.addr, "acl list"), all);

    says(
        "acl remove alice --consume orders --execute",
        0,
        "may still read topic orders, by the ACL \"allow User:alice read on topic prefix ord\"",
    );
    let listed: serde_json::Value = serde_json::from_str(&ok(broker.addr, "acl list alice --topic orders --json")).unwrap();
    let rules: Vec<_> = listed.as_array().unwrap().iter().map(|rule| format!("{} {}", rule["operation"], rule["name"])).collect();
    assert_eq!(rules, [r#""read" "ord""#, r#""describe" "ord""#]);
}

#[test]
fn a_transaction_that_a_rule_hides_is_not_taken_for_hanging() {
    let data = testkit::dir();
    let (broker, mut admin) = protected(data.path(), &["transaction.state.log.num.partitions=1"]);
    let topic = admin.topic("orders");
    let producer = until("a producer", || {
        admin.call(3, &FindCoordinatorRequest::default().with_key(s("billing-1")).with_key_type(1));
        let request = InitProducerIdRequest::default().with_transactional_id(Some(s("billing-1"))).with_transaction_timeout_ms(900_000);
        Some(admin.call(4, &request)).filter(|answer| answer.error_code == 0)
    });
    let batch = BatchBuilder::new().producer(*producer.producer_id, producer.producer_epoch, 0).transactional();
    let answer = admin.call(12, &produce("orders", topic, batch).with_transactional_id(Some(s("billing-1"))));
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);

    ok(broker.addr, "acl add alice --deny describe --transactional-id billing*");
    assert!(!ok(broker.addr, "transaction abort --hanging --execute").contains("orders"), "the rule of another user hides nothing");
    ok(broker.addr, "acl add ANONYMOUS --deny describe --transactional-id billing*");
    let refused = coreline(broker.addr, "transaction abort --hanging --execute");
    assert!(refused.0 == 1 && refused.1.contains("needs Describe on all transactional ids"), "{refused:?}");
}
