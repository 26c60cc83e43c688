//! Coreline's own APIs for closed topics: who may use them, what they refuse, and what the audit log says.

use std::net::Ipv4Addr;

use coreline_testkit as testkit;
use coreline_wire::acl::{CLUSTER_NAME, Operation, Permission, ResourceType};
use coreline_wire::message::import::{
    self, Append, AppendResponse, Begin, Control, ControlResponse, Imports, NewTopic, Part, Producers, Run,
};
use coreline_wire::record::BatchBuilder;
use coreline_wire::{ApiKey, ErrorCode, TopicId, TopicPartition};
use kafka_protocol::messages::InitProducerIdRequest;
use uuid::Uuid;

use super::asking::{Client, commit, coreline, everything, fetch, ok, protected, rule};
use super::audit::events;

const APP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
const ID: TopicId = TopicId([7; 16]);

fn control(client: &mut Client, control: &Control) -> Result<Imports, ErrorCode> {
    client.send_body(ApiKey::ImportControl.code(), 0, &import::encode(control));
    import::decode::<ControlResponse>(&client.receive_body(ApiKey::ImportControl.code(), 0)).unwrap().map_err(|refusal| refusal.code)
}

fn begin(source: &str, producers: Producers) -> Control {
    let topics = vec![NewTopic { name: "t".into(), id: Some(ID), leader_epochs: vec![5], replicas: -1, settings: Vec::new() }];
    Control::Begin(Begin { run: None, source: source.into(), producers, topics, validate_only: false })
}

/// Appends a record, and returns the log end.
fn append(client: &mut Client, run: Run, expected_end: i64, mut batch: BatchBuilder) -> Result<i64, ErrorCode> {
    batch.push(coreline_cli::now_ms(), None, Some(b"v"), &[]);
    let partition = TopicPartition { topic: ID, partition: 0 };
    let parts = vec![Part { partition, expected_end: Some(expected_end), batches: batch.build().unwrap(), ..Part::default() }];
    client.send_body(ApiKey::ImportAppend.code(), 0, &Append { run, timeout_ms: 30_000, parts }.encode().concat());
    let answer = import::decode::<AppendResponse>(&client.receive_body(ApiKey::ImportAppend.code(), 0)).unwrap();
    answer.and_then(|mut logs| logs.remove(0)).map(|log| log.end).map_err(|refusal| refusal.code)
}

#[test]
fn an_import_obeys_one_run_of_an_operator() {
    let data = testkit::dir();
    let audit = data.path().join("audit.log");
    let (broker, mut admin) = protected(data.path(), &[&format!("audit.log.path={}", audit.display())]);
    admin.add_acls(&[everything(APP), vec![rule(APP, Permission::Deny, Operation::Alter, ResourceType::Cluster, CLUSTER_NAME)]].concat());
    let (admin, app, keep) = (&mut admin, &mut Client::new(broker.addr, APP), Producers::Keep { below: 10 });
    let at = |offset| BatchBuilder::new().base_offset(offset).leader_epoch(5);
    assert_eq!(control(app, &begin("kafka", keep)), Err(ErrorCode::ClusterAuthorizationFailed));
    let [earlier, run] = [(); 2].map(|()| control(admin, &begin("kafka", keep)).unwrap().run);
    assert_eq!(control(admin, &begin("another", keep)), Err(ErrorCode::TopicAlreadyExists));
    assert_eq!(append(app, run, 0, at(7)), Err(ErrorCode::ClusterAuthorizationFailed));
    let fresh = |client: &mut Client| *client.call(4, &InitProducerIdRequest::default().with_transactional_id(None)).producer_id;
    let own = fresh(admin);
    for (why, run, end, batch, expected) in [
        ("an earlier run", earlier, 0, at(7), Err(ErrorCode::ProducerFenced)),
        ("after a gap", run, 0, at(7), Ok(8)),
        ("another end", run, 0, at(20), Ok(8)),
        ("below the end", run, 8, at(7), Err(ErrorCode::InvalidRecord)),
        ("an epoch of the future", run, 8, at(8).leader_epoch(1_005), Err(ErrorCode::UnknownLeaderEpoch)),
        ("a coming id of this cluster", run, 8, at(8).producer(own + 5_000, 0, 0), Err(ErrorCode::InvalidProducerIdMapping)),
    ] {
        assert_eq!(append(admin, run, end, batch), expected, "{why}");
    }
    app.client_id = import::CLIENT_ID;
    assert_eq!(app.call(7, &commit("g", "t")).topics[0].partitions[0].error_code, ErrorCode::CoordinatorLoadInProgress.code());
    assert_eq!(control(admin, &Control::Promote { run: earlier, topics: vec![ID] }), Err(ErrorCode::ProducerFenced));
    control(admin, &Control::Promote { run, topics: vec![ID] }).unwrap();
    assert_eq!(append(admin, run, 8, at(8)), Err(ErrorCode::ProducerFenced));
    assert_eq!(control(admin, &Control::Cancel { run, topics: vec![ID] }), Err(ErrorCode::ProducerFenced));

    ok(broker.addr, "produce t -v own");
    ok(broker.addr, "topic delete t");
    assert_eq!(control(admin, &begin("kafka", Producers::Keep { below: own + 5_000 })), Err(ErrorCode::InvalidProducerIdMapping));
    let run = control(admin, &begin("backup", Producers::Retire)).unwrap().run;
    assert_eq!(append(admin, run, 0, at(0).producer(3, 0, 0)), Ok(1));
    let stored = admin.call(12, &fetch("t", Uuid::nil())).responses[0].partitions[0].records.clone().unwrap();
    assert_eq!(coreline_wire::record::BatchHeader::parse(&stored).unwrap().producer_id, 3 | import::RETIRED_PRODUCER);
    broker.stop();
    let changes = events(&audit, "change", &["action", "name"]);
    for change in [&*format!("move-producer-ids | {own}"), "close-topic | t", "import-records | run 2", "open-topic | t"] {
        assert!(changes.iter().any(|line| line == change), "{change} in {changes:?}");
    }
}

#[test]
fn an_unfinished_shrink_hides_its_copy_and_can_be_cancelled_or_resumed() {
    let data = testkit::dir();
    let (broker, mut admin) = protected(data.path(), &[]);
    ok(broker.addr, "topic create t -p 2");
    let begin = Control::Shrink { topic: "t".into(), partitions: 1, validate_only: false };
    for (end, result) in [("--cancel", "open again with its 2 partitions"), ("--to 1 --execute", "has 1 partition now")] {
        let hidden = control(&mut admin, &begin).unwrap().topics.remove(1).name;
        assert!(!ok(broker.addr, "topic list --internal").contains(&hidden));
        assert_eq!(
            admin.call(12, &fetch(&hidden, Uuid::nil())).responses[0].partitions[0].error_code,
            ErrorCode::NotLeaderOrFollower.code()
        );
        assert!(ok(broker.addr, "cluster health").contains("locked for a shrink: t"));
        for change in ["topic delete t", "topic add-partitions t -n 1"] {
            assert!(coreline(broker.addr, change).1.contains("is being shrunk"), "{change}");
        }
        assert_eq!(admin.produce("t"), ErrorCode::NotEnoughReplicas.code());
        assert!(ok(broker.addr, &format!("topic shrink t {end}")).contains(result));
        assert_eq!(admin.produce("t"), 0);
    }
    ok(broker.addr, "topic add-partitions t -n 1");
    admin.add_acls(&[rule(Ipv4Addr::LOCALHOST, Permission::Deny, Operation::Describe, ResourceType::Group, "secret")]);
    assert!(coreline(broker.addr, "topic shrink t --to 1 --execute").1.contains("Describe on group 'secret'"));
}
