//! A standby as its clients meet it: the verdict of its gate on every API, its readers, and its producers after a promotion.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use coreline_testkit::{self as testkit, Broker};
use coreline_wire::acl::{CLUSTER_NAME, Operation, Permission, ResourceType};
use coreline_wire::api::{self, ApiKey};
use coreline_wire::message::deleted_topics;
use coreline_wire::message::import::{self, Append, AppendResponse, Begin, Control, NewTopic, Part, Producers, Refusal, Run};
use coreline_wire::message::site::{Lineage, Look, Promotion};
use coreline_wire::message::standby::{Claim, Fork, REFUSAL, Request, Room, SOURCE};
use coreline_wire::record::BatchBuilder;
use coreline_wire::{ErrorCode, TopicId, TopicPartition};
use kafka_protocol::messages::*;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::asking::{Client, commit, coreline, everything, fetch, join, ok, produce, protected, rule, s, until, with};
use super::matrix_cases::{self, GROUP, Names, TOPIC};

const ID: TopicId = TopicId([7; 16]);

/// What a standby does with the requests of an administrator that is not its command.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Verdict {
    /// It refuses them with this code.
    Refused(ErrorCode),
    /// It refuses those for topics and groups, and takes those for nodes.
    Settings,
    /// They change nothing that is copied.
    Served,
    /// Another test has them, since the matrix lacks their requests.
    Elsewhere,
}

const POLICY: Verdict = Verdict::Refused(ErrorCode::PolicyViolation);

/// It has no wildcard, so a new API needs a verdict.
fn verdict(api: ApiKey) -> Verdict {
    use ApiKey::*;
    match api {
        // Just after the lock, these codes make a client look for the live site.
        Produce => Verdict::Refused(ErrorCode::NotLeaderOrFollower),
        OffsetCommit | TxnOffsetCommit => Verdict::Refused(ErrorCode::NotCoordinator),
        CreateTopics | CreatePartitions | DeleteTopics | DeleteRecords | WriteTxnMarkers => POLICY,
        DeleteGroups | OffsetDelete | AlterShareGroupOffsets | DeleteShareGroupOffsets => POLICY,
        CreateAcls | DeleteAcls | AlterClientQuotas | AlterUserScramCredentials => POLICY,
        AlterConfigs | IncrementalAlterConfigs => Verdict::Settings,
        // The site's own nodes, replicas and features.
        AlterReplicaLogDirs | ElectLeaders | AlterPartitionReassignments | UpdateFeatures | UnregisterBroker => Verdict::Served,
        // Members and transactional ids are not copied. The transactions that a lock finds have to end, and later ones write nothing.
        JoinGroup | SyncGroup | Heartbeat | LeaveGroup | ConsumerGroupHeartbeat | ShareGroupHeartbeat | StreamsGroupHeartbeat => {
            Verdict::Served
        }
        InitProducerId | AddPartitionsToTxn | AddOffsetsToTxn | EndTxn | GetTelemetrySubscriptions | PushTelemetry => Verdict::Served,
        // A closed partition has no queue.
        ShareFetch | ShareAcknowledge => Verdict::Served,
        Fetch | ListOffsets | Metadata | OffsetFetch | FindCoordinator | OffsetForLeaderEpoch | ApiVersions => Verdict::Served,
        DescribeGroups | ListGroups | ConsumerGroupDescribe | ShareGroupDescribe | StreamsGroupDescribe | DescribeShareGroupOffsets => {
            Verdict::Served
        }
        DescribeAcls | DescribeConfigs | DescribeLogDirs | DescribeClientQuotas | DescribeUserScramCredentials | DescribeQuorum => {
            Verdict::Served
        }
        DescribeCluster | DescribeProducers | DescribeTransactions | ListTransactions | DescribeTopicPartitions => Verdict::Served,
        ListPartitionReassignments | ListConfigResources => Verdict::Served,
        SaslHandshake | SaslAuthenticate | ImportControl | ImportAppend | DescribeSchemas | AlterSchemas | DeletedTopics => {
            Verdict::Elsewhere
        }
        CreateDelegationToken | RenewDelegationToken | ExpireDelegationToken | DescribeDelegationToken => Verdict::Elsewhere,
    }
}

fn importer(to: SocketAddr) -> Client {
    let mut client = Client::admin(to);
    client.client_id = import::CLIENT_ID;
    client
}

fn ask<T: DeserializeOwned>(client: &mut Client, control: &Control) -> T {
    client.send_body(ApiKey::ImportControl.code(), 0, &import::encode(control));
    import::decode::<Result<T, Refusal>>(&client.receive_body(ApiKey::ImportControl.code(), 0)).unwrap().unwrap()
}

fn control(client: &mut Client, request: Request) -> Run {
    ask::<import::Imports>(client, &Control::Standby(request)).run
}

fn take(client: &mut Client, claim: Claim) -> Run {
    control(client, Request::Take { claim, source: format!("{SOURCE}x"), note: "{}".into() })
}

fn start(data: &std::path::Path) -> (Broker, Client) {
    protected(data, &["transaction.state.log.num.partitions=2", "group.initial.rebalance.delay.ms=0"])
}

/// Makes an empty cluster a standby with the topic `t`, which has the sequences 0 and 1 of producer 3.
fn copy(own: &mut Client) -> Run {
    let run = take(own, Claim::Empty);
    let topics = vec![NewTopic { name: "t".into(), id: Some(ID), leader_epochs: vec![5], replicas: -1, settings: Vec::new() }];
    let begin =
        Begin { run: Some(run), source: format!("{SOURCE}x"), producers: Producers::Keep { below: 10 }, topics, validate_only: false };
    ask::<import::Imports>(own, &Control::Begin(begin));
    for at in 0..2 {
        let mut batch = BatchBuilder::new().base_offset(at).leader_epoch(5).producer(3, 0, at as i32);
        batch.push(coreline_cli::now_ms(), None, Some(&[b'v'; 2_000]), &[]);
        let (partition, batches) = (TopicPartition { topic: ID, partition: 0 }, batch.build().unwrap());
        let append =
            Append { run, timeout_ms: 30_000, parts: vec![Part { partition, expected_end: Some(at), batches, ..Part::default() }] };
        until("an import", || {
            own.send_body(ApiKey::ImportAppend.code(), 0, &append.encode().concat());
            import::decode::<AppendResponse>(&own.receive_body(ApiKey::ImportAppend.code(), 0)).unwrap().ok()?.remove(0).ok()
        });
    }
    run
}

#[test]
fn every_api_has_a_verdict() {
    let data = testkit::dir();
    let (broker, mut admin) = start(data.path());
    let (admin, own, cases) = (&mut admin, &mut importer(broker.addr), matrix_cases::all());
    let tried = BTreeSet::from_iter(cases.iter().map(|case| case.key));
    for spec in api::ALL.iter().chain(api::OWN) {
        assert_eq!(tried.contains(&spec.key.code()), verdict(spec.key) != Verdict::Elsewhere, "{}", spec.name);
    }
    let mut names = Names { topic: TOPIC, id: admin.topic(TOPIC), group: GROUP, for_real: false };
    matrix_cases::committed(admin, &mut names);
    matrix_cases::initialized(admin);
    let mut wrong = Vec::new();
    for case in &cases {
        let mut names = Names { topic: case.topic, group: case.group, ..names };
        (case.prepare)(admin, &mut names);
        let run = take(own, Claim::Lock { now_ms: 0 });
        let before = ask::<Look>(own, &Control::Standby(Request::Look)).digest;
        let refusal = match verdict(ApiKey::from_code(case.key).unwrap()) {
            Verdict::Refused(code) => Some(code),
            Verdict::Settings if case.name.ends_with("of a topic") || case.name.ends_with("of a group") => Some(ErrorCode::PolicyViolation),
            _ => None,
        };
        // A setting of the node would change the digest.
        let ways = if refusal.is_some() { &[false, true][..] } else { &[false] };
        for (version, for_real) in case.versions.clone().flat_map(|version| ways.iter().map(move |way| (version, *way))) {
            let answer = (case.ask)(&mut Client::admin(broker.addr), Names { for_real, ..names }, version);
            let has = |code: ErrorCode| {
                answer.split("error_code: ").skip(1).any(|rest| rest.split([',', ' ']).next() == Some(&code.code().to_string()))
            };
            // Older versions have no room for the message.
            let is_newest = version == *case.versions.end() && refusal == Some(ErrorCode::PolicyViolation);
            let is_mute = is_newest && answer.contains("error_message: None") && !answer.contains(REFUSAL);
            if is_mute || !refusal.map_or(!has(ErrorCode::PolicyViolation), has) {
                wrong.push(format!("{} v{version}: {answer}", case.name));
            }
        }
        let after = ask::<Look>(own, &Control::Standby(Request::Look)).digest;
        assert_eq!((before.rules, before.defaults, before.settings), (after.rules, after.defaults, after.settings), "{}", case.name);
        assert!(case.topic != "m-automatic" || admin.topic_id(case.topic).is_none(), "Metadata has created a topic");
        control(own, Request::Open { run });
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_command_line_names_the_standby_also_in_a_preview() {
    let data = testkit::dir();
    let listeners = [("SASL_PLAINTEXT", "SASL_PLAINTEXT")];
    let broker = super::server::start(data.path(), &listeners, &["super.users=User:ANONYMOUS;User:bob", "offsets.topic.num.partitions=2"]);
    let run = |line: &str| testkit::cli::run(crate::CORELINE, broker.addr, &Vec::from_iter(line.split(' ')), "a long password");
    let (schema, login) = (data.path().join("schema.avsc"), data.path().join("bob"));
    std::fs::write(&schema, "\"int\"").unwrap();
    std::fs::write(&login, "sasl.username=bob\nsasl.password=a long password\n").unwrap();
    let schema = schema.display();
    for line in ["produce t --create -v 1", "topic create old", "topic delete old", "offsets commit g t:0=1", "user create bob"] {
        run(line).ok();
    }
    run(&format!("schema register known {schema}")).ok();
    take(&mut importer(broker.addr), Claim::Lock { now_ms: 0 });
    for line in [
        "topic create new --dry-run",
        "topic delete t",
        "topic delete t --dry-run",
        "topic delete old --deleted --purge",
        "topic alter t --set retention.ms=9d --dry-run",
        "topic add-partitions t --to 2 --dry-run",
        "topic trim t --offset end --dry-run",
        "produce t -v 2",
        "consume t -g g -e",
        "consume t -g g -e --no-commit",
        "group reset g --to earliest",
        "group delete g --dry-run",
        "offsets commit g t:0=0",
        "offsets delete g t",
        "config set broker all log.retention.ms=9d --dry-run",
        "config set group g consumer.session.timeout.ms=50000",
        "quota set --client-id a producer_byte_rate=1000 --dry-run",
        "acl add bob --consume t --dry-run",
        "acl mode report",
        "user create eve",
        "user delete bob",
        &format!("schema register new {schema}"),
        "schema delete known",
    ] {
        let said = run(line).result().expect_err(line);
        assert!(said.contains("This cluster is a standby"), "{line}: {said}");
    }
    run(&format!("user create eve --local {}", data.path().display())).fails(1, "This cluster is a standby");
    let with_login = super::server::address(&broker, "SASL_PLAINTEXT");
    let token = testkit::cli::run(crate::CORELINE, with_login, &["token", "create", "-F", login.to_str().unwrap()], "");
    token.fails(1, "POLICY_VIOLATION");
    for line in [
        "user password bob",
        "config set broker all standby.age.max.ms=1m",
        "topic undelete old",
        "topic delete old --dry-run",
        "topic delete old",
        &format!("schema register known {schema}"),
    ] {
        run(line).ok();
    }
    let mut client = Client::admin(broker.addr);
    client.send_body(ApiKey::DeletedTopics.code(), 0, &import::encode(&deleted_topics::Request::Purge(vec![ID])));
    let purged = import::decode::<deleted_topics::Response>(&client.receive_body(ApiKey::DeletedTopics.code(), 0)).unwrap();
    assert_eq!(purged.unwrap_err().message, REFUSAL);
}

#[test]
fn a_copied_denial_does_not_bind_the_commands_of_a_standby() {
    let (data, app) = (testkit::dir(), Ipv4Addr::new(127, 0, 0, 2));
    let (broker, mut admin) = start(data.path());
    let id = admin.topic("t");
    let deny = |host, operation, resource, name| rule(host, Permission::Deny, operation, resource, name);
    let denials = [Ipv4Addr::LOCALHOST, app].map(|host| deny(host, Operation::All, ResourceType::Topic, "t"));
    admin.add_acls(&[everything(app), denials.to_vec(), vec![deny(app, Operation::Alter, ResourceType::Cluster, CLUSTER_NAME)]].concat());
    let (mut own, mut pretender) = (importer(broker.addr), Client::new(broker.addr, app));
    pretender.client_id = import::CLIENT_ID;
    let reads = |client: &mut Client| client.call(12, &fetch("t", id)).responses[0].partitions[0].error_code == 0;
    assert!(!reads(&mut own), "on a live site");
    let run = take(&mut own, Claim::Lock { now_ms: 0 });
    assert_eq!([&mut own, &mut admin, &mut pretender].map(reads), [true, false, false]);
    control(&mut own, Request::Open { run });
    assert!(!reads(&mut own), "after the promotion");
}

#[test]
fn a_reader_names_any_epoch_and_a_member_of_a_copied_group_gets_no_partition() {
    let data = testkit::dir();
    let (broker, mut reader) = start(data.path());
    let (reader, own) = (&mut reader, &mut importer(broker.addr));
    copy(own);
    let mut request = fetch("t", Uuid::nil());
    request.topics[0].partitions[0].current_leader_epoch = 0;
    assert!(reader.call(12, &request).responses[0].partitions[0].records.as_ref().is_some_and(|records| !records.is_empty()));
    let partitions = vec![with!(list_offsets_request::ListOffsetsPartition { timestamp: -1, current_leader_epoch: 0 })];
    let topics = vec![with!(list_offsets_request::ListOffsetsTopic { name: s("t"), partitions: partitions })];
    let end = reader.call(7, &with!(ListOffsetsRequest { replica_id: BrokerId(-1), topics: topics })).topics.remove(0).partitions.remove(0);
    assert_eq!((end.error_code, end.offset, end.leader_epoch), (0, 2, -1));
    let partitions = vec![with!(offset_for_leader_epoch_request::OffsetForLeaderPartition { leader_epoch: 5, current_leader_epoch: 0 })];
    let topics = vec![with!(offset_for_leader_epoch_request::OffsetForLeaderTopic { topic: s("t"), partitions: partitions })];
    let request = with!(OffsetForLeaderEpochRequest { replica_id: BrokerId(-1), topics: topics });
    let [theirs, ours] = [&mut *reader, &mut *own].map(|client| client.call(4, &request).topics.remove(0).partitions.remove(0));
    assert!(
        theirs.error_code == 0 && theirs.end_offset >= 2 && ours.error_code == ErrorCode::FencedLeaderEpoch.code(),
        "{theirs:?} {ours:?}"
    );

    reader.call(3, &with!(FindCoordinatorRequest { key: s("g") }));
    let joining = join("g").with_subscribed_topic_names(Some(vec![s("t")]));
    let has_partition =
        |answer: &ConsumerGroupHeartbeatResponse| answer.assignment.as_ref().is_some_and(|own| !own.topic_partitions.is_empty());
    let epoch = until("a partition", || Some(reader.call(1, &joining)).filter(has_partition)).member_epoch;
    let beat =
        with!(ConsumerGroupHeartbeatRequest { group_id: s("g"), member_id: s("member"), member_epoch: epoch, rebalance_timeout_ms: -1 });
    assert_eq!(reader.call(1, &beat).error_code, 0);
    assert_eq!(reader.call(8, &commit("g", "t")).topics[0].partitions[0].error_code, ErrorCode::PolicyViolation.code());
    assert_eq!(own.call(8, &commit("g", "t")).topics[0].partitions[0].error_code, 0);
    assert_eq!(
        [&beat, &joining].map(|one| reader.call(1, one).error_code),
        [ErrorCode::UnknownMemberId.code(), ErrorCode::NotCoordinator.code()]
    );
    let topic = with!(offset_delete_request::OffsetDeleteRequestTopic { name: s("t"), partitions: vec![Default::default()] });
    let deleted = own.call(0, &with!(OffsetDeleteRequest { group_id: s("g"), topics: vec![topic] }));
    assert_eq!((deleted.error_code, deleted.topics[0].partitions[0].error_code), (0, 0));
    assert_eq!(reader.call(1, &joining).error_code, 0);
}

#[test]
fn a_producer_skips_its_lost_batches_only_after_a_takeover() {
    for is_switch in [false, true] {
        let data = testkit::dir();
        let (broker, mut producer) = start(data.path());
        let own = &mut importer(broker.addr);
        let run = copy(own);
        control(own, Request::Fork { run, forks: vec![(ID, vec![(0, Fork { offset: 2, last_epoch: 5 })])] });
        let promotion = Promotion { lineage: Lineage { id: 1, promotions: 1 }, from: Vec::new(), is_switch };
        control(own, Request::Promote { run, promotion });
        let mut send = |sequence| {
            let request = produce("t", Uuid::nil(), BatchBuilder::new().producer(3, 0, sequence));
            let answer = until("a verdict", || {
                let answer = producer.call(9, &request).responses.remove(0).partition_responses.remove(0);
                Some(answer).filter(|answer| !ErrorCode::from_code(answer.error_code).is_retriable())
            });
            if answer.error_code == 0 { Ok(answer.base_offset) } else { Err(ErrorCode::from_code(answer.error_code)) }
        };
        let gap = Err(ErrorCode::OutOfOrderSequenceNumber);
        // The retry has another timestamp than the copy, as in a topic with the broker's times.
        let expected = if is_switch { [Ok(1), gap, gap, gap, Ok(2)] } else { [Ok(1), Ok(2), Ok(2), gap, Ok(3)] };
        assert_eq!([1, 7, 7, 9, if is_switch { 2 } else { 8 }].map(&mut send), expected, "a switch: {is_switch}");
    }
}

#[test]
fn only_a_quota_that_names_it_slows_the_copy() {
    let data = testkit::dir();
    let (broker, mut consumer) = start(data.path());
    let id = consumer.topic("t");
    ok(broker.addr, &format!("produce t -v {}", "v".repeat(20_000)));
    let is_throttled = |client: &mut Client| client.call(12, &fetch("t", id).with_max_bytes(1 << 20)).throttle_time_ms > 0;
    ok(broker.addr, "quota set --user-default consumer_byte_rate=1000");
    assert_eq!([&mut importer(broker.addr), &mut consumer].map(is_throttled), [false, true]);
    ok(broker.addr, &format!("quota set --client-id {} consumer_byte_rate=1000", import::CLIENT_ID));
    assert!(is_throttled(&mut importer(broker.addr)));
    // Its question about an internal topic is no error, and its pace gets no advice.
    let mut own = importer(broker.addr);
    (0..200).for_each(|_| assert_eq!(own.topic_id("__share_group_state"), None));
    let (_, listed) = coreline(broker.addr, &format!("client list --client {}", import::CLIENT_ID));
    assert!(
        listed.contains(import::CLIENT_ID) && !["UNKNOWN_TOPIC", "storm", "quota"].iter().any(|word| listed.contains(word)),
        "{listed}"
    );
}

#[test]
fn a_node_tells_its_room_for_lost_records() {
    let data = testkit::dir();
    let broker = super::server::start(data.path(), &[], &["log.dir.lost.max.bytes=5000"]);
    let room: Room = ask(&mut importer(broker.addr), &Control::Standby(Request::Room));
    assert!(room.allowed_bytes == 5_000 && room.free_bytes > Some(5_000), "{room:?}");
}
