//! Rights beyond single requests: published holes, rights that end while they are used, the mode, and a cluster.

use std::net::{Ipv4Addr, TcpListener};

use bytes::Bytes;
use coreline_testkit::{self as testkit, Broker};
use coreline_wire::acl::Operation::{All, AlterConfigs, ClusterAction, Describe, Read, Write};
use coreline_wire::acl::Permission::{Allow, Deny};
use coreline_wire::acl::ResourceType::{Cluster, Group, Topic, TransactionalId};
use coreline_wire::acl::{Acl, CLUSTER_NAME};
use coreline_wire::record::BatchBuilder;
use kafka_protocol::messages::*;
use uuid::Uuid;

use super::asking::*;
use super::server;

const APP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

fn fetched(response: &FetchResponse) -> (i16, usize) {
    let partition = &response.responses[0].partitions[0];
    (partition.error_code, partition.records.as_ref().map_or(0, |records| records.len()))
}

#[test]
fn cve_2018_1288_a_consumer_cannot_fetch_as_a_replica() {
    let data = testkit::dir();
    let (broker, mut admin) = protected(data.path(), &[]);
    let (id, mut app) = (admin.topic("t"), Client::new(broker.addr, APP));
    assert_eq!(admin.produce("t"), 0);
    admin.add_acls(&[rule(APP, Allow, Read, Topic, "t")]);
    assert!(fetched(&app.call(12, &fetch("t", id))).1 > 0);
    let as_replica = fetch("t", id).with_replica_state(with!(fetch_request::ReplicaState { replica_id: BrokerId(2) }));
    assert_eq!(fetched(&app.call(12, &fetch("t", id).with_replica_id(BrokerId(2)))), (29, 0));
    assert_eq!(fetched(&app.call(17, &as_replica)), (29, 0));
    // No right makes a client a replica.
    assert_eq!(fetched(&admin.call(17, &as_replica)), (6, 0));
}

#[test]
fn cve_2018_17196_a_transactional_batch_needs_its_right_whatever_the_request_says() {
    let data = testkit::dir();
    let (broker, mut admin) = protected(data.path(), &[]);
    let (id, mut app) = (admin.topic("t"), Client::new(broker.addr, APP));
    admin.add_acls(&[rule(APP, Allow, Write, Topic, "t"), rule(APP, Allow, Write, TransactionalId, "own")]);
    let mut code = |name: Option<&str>| {
        let request = produce("t", id, BatchBuilder::new().producer(7, 0, 0).transactional()).with_transactional_id(name.map(s));
        app.call(9, &request).responses[0].partition_responses[0].error_code
    };
    assert_eq!([code(None), code(Some("other"))], [53, 53]);
    assert_ne!(code(Some("own")), 53);
}

#[test]
fn cve_2024_27309_removing_one_rule_leaves_the_others_also_after_a_restart() {
    let data = testkit::dir();
    let (broker, mut admin) = protected(data.path(), &[]);
    ["pay-eu", "orders"].into_iter().for_each(|topic| _ = admin.topic(topic));
    let denied = rule(APP, Deny, Write, Topic, "pay*");
    admin.add_acls(&[rule(APP, Allow, Write, Topic, "*"), Acl { principal: "User:other".into(), ..denied.clone() }, denied]);
    ok(broker.addr, "acl remove other --all --execute");
    let codes = |broker: &Broker| ["pay-eu", "orders"].map(|topic| Client::new(broker.addr, APP).produce(topic));
    assert_eq!(codes(&broker), [29, 0], "a DENY of a prefix wins");
    broker.kill();
    assert_eq!(codes(&server::start(data.path(), &[], &[])), [29, 0]);
}

#[test]
fn cve_2026_41115_a_group_names_only_topics_that_the_client_may_describe() {
    let data = testkit::dir();
    let (broker, mut admin) = protected(data.path(), &[]);
    let ([open, secret], mut app) = (["t-open", "t-secret"].map(|topic| admin.topic(topic)), Client::new(broker.addr, APP));
    admin.add_acls(&[rule(APP, Allow, Read, Group, "g"), rule(APP, Allow, Describe, Topic, "t-open")]);
    app.call(3, &with!(FindCoordinatorRequest { key: s("g") }));
    let assigned = |client: &mut Client| {
        let request = join("g").with_subscribed_topic_regex(Some(s("t-.*")));
        let topics = until("an assignment", || client.call(1, &request).assignment).topic_partitions;
        topics.iter().map(|topic| topic.topic_id).collect::<std::collections::BTreeSet<Uuid>>()
    };
    assert_eq!(assigned(&mut app), [open].into(), "matches of an expression are filtered");
    admin.add_acls(&[rule(APP, Allow, Describe, Topic, "t-secret")]);
    assert_eq!(assigned(&mut app), [open, secret].into(), "and follow the rules");
    let describe = with!(ConsumerGroupDescribeRequest { group_ids: vec![s("g")] });
    assert!(format!("{:?}", app.call(1, &describe)).contains("t-secret"));
    admin.add_acls(&[rule(APP, Deny, Describe, Topic, "t-secret")]);
    let refused = app.call(1, &describe);
    assert!(refused.groups[0].error_code == 29 && !format!("{refused:?}").contains("t-secret"), "{refused:?}");
    assert_eq!(assigned(&mut app), [open].into());
}

#[test]
fn a_long_poll_and_a_session_end_with_the_right() {
    let data = testkit::dir();
    let (broker, mut admin) = protected(data.path(), &[]);
    let (id, mut app) = (admin.topic("t"), Client::new(broker.addr, APP));
    admin.add_acls(&[rule(APP, Allow, Read, Topic, "t")]);
    let session_id = app.call(16, &fetch("t", id).with_session_epoch(0)).session_id;
    let next = |epoch| with!(FetchRequest { session_id: session_id, session_epoch: epoch, max_wait_ms: 50_000, min_bytes: 1 });
    app.send(16, &next(1));
    until("a waiting fetch", || (broker.metric("coreline_delayed_operations") > 0.0).then_some(()));
    admin.add_acls(&[rule(APP, Deny, Read, Topic, "t")]);
    assert_eq!(admin.produce("t"), 0);
    assert_eq!(fetched(&app.receive::<FetchRequest>(16)), (29, 0));
    assert_eq!(fetched(&app.call(16, &next(2))), (29, 0));
    // Whether a hidden topic still exists does not show either.
    admin.add_acls(&[rule(APP, Deny, All, Topic, "t")]);
    assert_eq!(fetched(&app.call(16, &next(3))), (100, 0));
    ok(broker.addr, "topic delete t");
    assert_eq!(fetched(&app.call(16, &next(4))), (100, 0));
}

#[test]
fn records_that_are_refused_after_a_long_poll_leave_their_room_to_others() {
    let data = testkit::dir();
    let (broker, mut admin) = protected(data.path(), &[]);
    let mut app = Client::new(broker.addr, APP);
    let topics = ["secret", "open"].map(|topic| fetch(topic, admin.topic(topic)).topics.remove(0));
    admin.add_acls(&[rule(APP, Allow, Read, Topic, "*")]);
    assert_eq!(admin.produce("open"), 0);
    let size = |response: &FetchResponse, topic: usize| response.responses[topic].partitions[0].records.as_ref().map_or(0, Bytes::len);
    let at_once = with!(FetchRequest { topics: topics.to_vec(), session_epoch: -1 });
    let one_batch = size(&app.call(16, &at_once), 1);
    // It waits for a second batch, and has no room for that.
    let limit = one_batch as i32 + 1;
    app.send(16, &at_once.with_min_bytes(limit).with_max_bytes(limit).with_max_wait_ms(50_000));
    until("a waiting fetch", || (broker.metric("coreline_delayed_operations") > 0.0).then_some(()));
    admin.add_acls(&[rule(APP, Deny, Read, Topic, "secret")]);
    assert_eq!(admin.produce("secret"), 0);
    let response = app.receive::<FetchRequest>(16);
    assert_eq!(fetched(&response), (29, 0));
    assert!(one_batch > 0 && size(&response, 1) == one_batch, "{response:?}");
}

#[test]
fn the_client_id_of_kafkas_admin_client_alone_opens_no_internal_topic() {
    let data = testkit::dir();
    let (broker, mut admin) = protected(data.path(), &[]);
    admin.call(3, &with!(FindCoordinatorRequest { key: s("g") }));
    ["__consumer_offsets", "__transaction_state"].into_iter().for_each(|topic| _ = admin.topic(topic));
    admin.add_acls(&[rule(APP, Allow, Write, Topic, "*")]);
    let mut app = Client::new(broker.addr, APP);
    app.client_id = "__admin_client";
    assert_eq!(app.produce("__consumer_offsets"), 17);
    admin.add_acls(&[rule(APP, Allow, ClusterAction, Cluster, CLUSTER_NAME)]);
    assert_eq!([app.produce("__consumer_offsets"), app.produce("__transaction_state")], [0, 17]);
}

#[test]
fn authorization_ends_only_when_an_administrator_says_so() {
    let data = testkit::dir();
    let (broker, mut admin) = protected(data.path(), &[]);
    admin.add_acls(&[rule(APP, Allow, AlterConfigs, Cluster, CLUSTER_NAME)]);
    let mut app = Client::new(broker.addr, APP);
    let mut replace_all = |configs| {
        let resource = with!(alter_configs_request::AlterConfigsResource { resource_type: 4, configs: configs });
        app.call(2, &with!(AlterConfigsRequest { resources: vec![resource] })).responses[0].error_code
    };
    assert_eq!(
        replace_all(vec![with!(alter_configs_request::AlterableConfig { name: s("authorization.mode"), value: Some(s("off")) })]),
        31
    );
    assert_eq!(replace_all(Vec::new()), 0);
    for line in ["config unset broker all authorization.mode", "config set broker 1 authorization.mode=off"] {
        let (code, said) = coreline(broker.addr, line);
        assert!(code == 1 && said.contains("coreline acl mode"), "{line}: {said}");
    }
    broker.stop();
    let broker = server::start(data.path(), &[], &["authorization.mode=off"]);
    broker.log.wait_for("authorization.mode is on for the whole cluster").unwrap();
    assert_eq!(Client::new(broker.addr, APP).produce("t"), 29);
    assert_eq!(ok(broker.addr, "acl mode off"), "off\ncoreline: changed from on to off\n");
    assert_eq!(Client::new(broker.addr, APP).produce("t"), 3);
}

#[test]
fn a_new_cluster_with_logins_or_with_kafkas_authorizer_starts_protected() {
    let (logins, settings) = ([("SCRAM", "SASL_PLAINTEXT")], ["sasl.enabled.mechanisms=SCRAM-SHA-256"]);
    let [new, was_open] = [testkit::dir(), testkit::dir()];
    let broker = server::start(new.path(), &logins, &settings);
    broker.log.wait_for("authorization is on and there are no ACLs").unwrap();
    assert_eq!(Client::admin(broker.addr).produce("t"), 29);
    server::start(was_open.path(), &[], &[]).stop();
    let class = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let broker = server::start(was_open.path(), &[], &[class, "allow.everyone.if.no.acl.found=true"]);
    let said = ok(broker.addr, "acl add other --consume t");
    assert!(said.contains("this is the first ACL for topic t, so all others lose their access"), "{said}");
    assert_eq!(["t", "u"].map(|topic| Client::admin(broker.addr).produce(topic)), [29, 3]);
}

#[test]
fn rules_reach_every_node_and_the_controller_asks_again() {
    // An address of this process alone, so that nobody takes the port meanwhile.
    let [_, a, b, c] = (std::process::id() | 0xc0_0000).to_be_bytes();
    let host = Ipv4Addr::new(127, a, b, c);
    let first = TcpListener::bind((host, 0)).unwrap().local_addr().unwrap();
    let [one, two] = [testkit::dir(), testkit::dir()];
    let join = format!("cluster.join={first}");
    protected(one.path(), &[]).0.stop();
    let leader = server::start(one.path(), &[], &[&join, &format!("cluster.listen={first}")]);
    let mut admin = Client::admin(leader.addr);
    // This node lets everything pass.
    let careless = server::start(two.path(), &[], &[&join, &format!("cluster.listen={host}:0"), "super.users=User:ANONYMOUS"]);
    let (mut app, own) = (Client::new(careless.addr, APP), everything(APP));
    assert!(app.call(3, &create_acls(&own)).results.iter().all(|result| result.error_code == 31));
    assert_eq!(app.call(7, &create_topics("t", false)).topics[0].error_code, 29);
    assert_eq!(admin.topic_id("t"), None);
    Client::admin(careless.addr).add_acls(&own);
    assert_eq!(app.call(7, &create_topics("t", false)).topics[0].error_code, 0);
    assert_eq!(app.call(3, &super::matrix_cases::describe_acls(None)), admin.call(3, &super::matrix_cases::describe_acls(None)));
}

#[test]
fn a_transaction_that_may_not_be_described_is_not_taken_for_hanging() {
    let data = testkit::dir();
    let (broker, mut admin) = protected(data.path(), &["transaction.state.log.num.partitions=2"]);
    let id = admin.topic("t");
    admin.call(3, &with!(FindCoordinatorRequest { key: s("hidden"), key_type: 1 }));
    let start = with!(InitProducerIdRequest { transactional_id: Some(s("hidden")), transaction_timeout_ms: 900_000 });
    let producer = until("a producer id", || Some(admin.call(4, &start)).filter(|answer| answer.error_code == 0));
    let batch = BatchBuilder::new().producer(*producer.producer_id, producer.producer_epoch, 0).transactional();
    let written = admin.call(12, &produce("t", id, batch).with_transactional_id(Some(s("hidden"))));
    assert_eq!(written.responses[0].partition_responses[0].error_code, 0);
    assert_eq!(ok(broker.addr, "transaction abort --hanging --execute"), "");
    admin.add_acls(&[rule(Ipv4Addr::LOCALHOST, Deny, Describe, TransactionalId, "*")]);
    let (code, said) = coreline(broker.addr, "transaction abort --hanging --execute");
    assert!(code == 1 && said.contains("this needs Describe on all transactional ids"), "{said}");
}
