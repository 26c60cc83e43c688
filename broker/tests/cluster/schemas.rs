//! The schema registry on real nodes, through Coreline's own two APIs: rights, validation on produce, kills, and lost metadata.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use coreline_client::schemas::SchemaError;
use coreline_client::{ClientError, Settings};
use coreline_registry::{
    Code, Compatibility, Config, Deleted, Mode, Proposal, Reference, Schema, SchemaType, SubjectVersion, TextFormat, Version,
};
use coreline_testkit::client::text;
use coreline_testkit::nodes::{Cluster, number, report};
use coreline_testkit::random::Random;
use coreline_testkit::sockets::sleep;
use coreline_testkit::{Broker, PATIENCE, cli, dir, frames, turn};
use coreline_wire::ErrorCode;
use coreline_wire::record::BatchBuilder;
use coreline_wire::record::attributes::Compression;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};

use crate::CORELINE;

/// A client that sends its requests to this node.
pub(crate) fn connect(address: impl Display) -> Result<coreline_client::Cluster, ClientError> {
    connect_as(address, "schemas")
}

pub(crate) fn connect_as(address: impl Display, client_id: &str) -> Result<coreline_client::Cluster, ClientError> {
    coreline_client::Cluster::connect(Settings {
        brokers: vec![address.to_string()],
        client_id: client_id.to_owned(),
        // So long, a client tries again to reach a node that was killed.
        timeout: Duration::from_secs(5),
        answer: PATIENCE,
        stop: Default::default(),
        security: Default::default(),
        host: None,
        notify: |_| {},
    })
}

/// An Avro record with one field of this type. `mark` sets it apart from others.
pub(crate) fn avro(subject: &str, field_type: &str, mark: impl Display) -> Proposal {
    let text =
        format!(r#"{{"type": "record", "name": "shop.Order", "doc": "{mark}", "fields": [{{"name": "n", "type": "{field_type}"}}]}}"#);
    Proposal::new(subject, Schema::new(SchemaType::Avro, text))
}

fn code<T: std::fmt::Debug>(outcome: Result<T, SchemaError>) -> Code {
    let error = outcome.unwrap_err();
    error.code().unwrap_or_else(|| panic!("{error}"))
}

#[track_caller]
fn ok(address: impl Display, line: &str) -> String {
    cli::run(CORELINE, address, &Vec::from_iter(line.split(' ')), "").ok()
}

fn framed(id: i32) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), &[2]].concat()
}

fn values(mut batch: BatchBuilder, values: &[Option<Vec<u8>>]) -> BatchBuilder {
    values.iter().for_each(|value| batch.push(coreline_cli::now_ms(), None, value.as_deref(), &[]));
    batch
}

/// The error of a batch for partition 0, and the records that it names.
fn produce(address: impl Display, topic: &str, batch: BatchBuilder) -> (ErrorCode, Vec<i32>) {
    let data = PartitionProduceData::default().with_records(Some(batch.build().unwrap()));
    let topics = vec![TopicProduceData::default().with_name(text(topic).into()).with_partition_data(vec![data])];
    let request = ProduceRequest::default().with_acks(1).with_timeout_ms(10_000).with_topic_data(topics);
    let response = frames::ask(&mut frames::connect(address.to_string().parse().unwrap()), 9, &request);
    let answer = &response.responses[0].partition_responses[0];
    (ErrorCode::from_code(answer.error_code), answer.record_errors.iter().map(|error| error.batch_index).collect())
}

fn threads(broker: &Broker) -> Vec<String> {
    let tasks = std::fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap();
    tasks.filter_map(|task| std::fs::read_to_string(task.unwrap().path().join("comm")).ok()).collect()
}

const STORED: (ErrorCode, Vec<i32>) = (ErrorCode::None, Vec::new());

#[test]
fn three_formats_with_references_outlast_a_kill() {
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &[]);
    let mut client = connect(broker.addr).unwrap();
    assert_eq!(client.schemas().subjects("", Deleted::Included).unwrap(), []);
    assert!(!threads(&broker).contains(&"schemas\n".to_owned()));
    let formats = [
        (SchemaType::Avro, "Base", r#"{"type":"enum","name":"Base","symbols":["A"]}"#, r#"{"type":"array","items":"Base"}"#, r#""int""#),
        (
            SchemaType::Protobuf,
            "base.proto",
            "syntax = \"proto3\"; message Base { int32 a = 1; }",
            "syntax = \"proto3\"; import \"base.proto\"; message Top { Base b = 1; }",
            "syntax = \"proto3\"; message Top { int32 b = 1; }",
        ),
        (SchemaType::Json, "base.json", r#"{"type":"string"}"#, r#"{"$ref":"base.json"}"#, r#"{"type":"integer"}"#),
    ];
    for (format, name, base, top, other) in formats {
        let mut schemas = client.schemas();
        let subject = format!("top-{format}");
        let mut proposal = Proposal::new(&subject, Schema::new(format, top));
        proposal.schema.references.push(Reference { name: name.to_owned(), subject: name.to_owned(), version: 1 });
        assert_eq!(code(schemas.register(proposal.clone())), Code::InvalidSchema);
        schemas.register(Proposal::new(name, Schema::new(format, base))).unwrap();
        let first = schemas.register(proposal.clone()).unwrap();
        assert_eq!(schemas.register(proposal.clone()).unwrap(), first);
        assert_eq!(schemas.by_guid(first.guid.unwrap(), TextFormat::Stored).unwrap(), first);
        assert_eq!(schemas.resolve(&first.schema.references).unwrap()[0].0, name);
        if format == SchemaType::Protobuf {
            proposal.schema.text = schemas.by_id(first.id, None, TextFormat::Serialized).unwrap().schema.text;
            assert!(!proposal.schema.text.contains(' '));
        }
        assert_eq!(schemas.lookup(proposal, Deleted::Hidden, TextFormat::Stored).unwrap(), first);
        assert_eq!(code(schemas.register(Proposal::new(&subject, Schema::new(format, other)))), Code::Incompatible, "{format}");
        assert_eq!(code(schemas.register(Proposal::new(&subject, Schema::new(format, "{")))), Code::InvalidSchema, "{format}");
        assert_eq!(code(schemas.delete_subject(name, false)), Code::ReferenceExists);
    }
    assert!(threads(&broker).contains(&"schemas\n".to_owned()));
    client.schemas().set_config(Some("short"), Config { alias: Some("top-AVRO".to_owned()), ..Config::default() }).unwrap();
    assert_eq!(client.schemas().version("short", Version::Latest, Deleted::Hidden, TextFormat::Stored).unwrap().subject, "top-AVRO");
    client.schemas().delete_subject("top-JSON", false).unwrap();
    let dump = client.schemas().dump().unwrap();
    assert_eq!((dump.versions.len(), dump.settings.len(), dump.status.next_id), (6, 2, 7));
    broker.kill();

    let broker = Broker::start(CORELINE, data.path(), &[]);
    assert_eq!(connect(broker.addr).unwrap().schemas().dump().unwrap(), dump);
    assert!(!threads(&broker).contains(&"schemas\n".to_owned()), "a start parses nothing");

    let other = dir();
    let copy = Broker::start(CORELINE, other.path(), &[]);
    let mut client = connect(copy.addr).unwrap();
    let outcomes = client.schemas().import(&dump.versions, false).unwrap();
    assert!(outcomes.iter().all(|outcome| outcome.as_ref().is_ok_and(|imported| imported.unparsed.is_none())), "{outcomes:?}");
    client.schemas().import_settings(&dump.settings).unwrap();
    assert_eq!(client.schemas().end_import(dump.status.highest_id, None).unwrap(), 100_006);
    let copied = client.schemas().dump().unwrap();
    assert_eq!((copied.versions, copied.settings), (dump.versions, dump.settings));
}

#[test]
fn another_registrys_topic_stops_registration_until_a_mode_is_set() {
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &[]);
    let mut client = connect(broker.addr).unwrap();
    ok(broker.addr, "topic create _schemas -p 1");
    client.schemas().register(avro("while-empty", "int", 1)).unwrap();
    ok(broker.addr, "produce _schemas -v anything");
    let refusal = client.schemas().register(avro("s", "int", 2)).unwrap_err();
    assert!(refusal.code() == Some(Code::NotPermitted) && refusal.to_string().contains("--from-topic _schemas"), "{refusal}");
    client.schemas().set_mode(None, Mode::ReadWrite, false).unwrap();
    client.schemas().register(avro("s", "int", 2)).unwrap();
}

#[test]
fn a_subject_has_the_rights_of_its_topic_and_changes_are_audited() {
    let (data, logs) = (dir(), dir());
    let audit = logs.path().join("audit.log");
    let broker = Broker::start(CORELINE, data.path(), &["--set", &format!("audit.log.path={}", audit.display())]);
    let mut client = connect(broker.addr).unwrap();
    let mut schemas = client.schemas();
    let secret = schemas.register(avro("secret-value", "int", "secret")).unwrap();
    schemas.register(avro("read-key", "int", "read")).unwrap();
    schemas.set_config(Some("write-key"), Config { alias: Some("secret-value".to_owned()), ..Config::default() }).unwrap();
    for line in ["acl mode report", "acl add ANONYMOUS --allow describe --topic read", "acl add ANONYMOUS --allow write --topic write"] {
        ok(broker.addr, line);
    }
    ok(broker.addr, "acl add ANONYMOUS --allow delete --topic write");
    ok(broker.addr, "acl add root --admin");
    ok(broker.addr, "acl mode on --force");

    let own = schemas.register(avro("write-value", "int", "own")).unwrap();
    assert_eq!(schemas.by_id(own.id, None, TextFormat::Stored).unwrap(), own);
    let listed = schemas.subjects("", Deleted::Included).unwrap();
    assert_eq!(Vec::from_iter(listed.iter().map(|subject| subject.name.as_str())), ["read-key", "write-value"]);
    let mut referencing = avro("write-value", "int", "more");
    referencing.schema.references.push(Reference { name: "n".to_owned(), subject: "secret-value".to_owned(), version: 1 });
    let refusals = [
        code(schemas.versions("secret-value", Deleted::Hidden)),
        code(schemas.versions("absent-value", Deleted::Hidden)),
        code(schemas.versions("write-key", Deleted::Hidden)),
        code(schemas.by_id(secret.id, Some("read-key"), TextFormat::Stored)),
        code(schemas.by_guid(secret.guid.unwrap(), TextFormat::Stored)),
        code(schemas.versions_of_id(secret.id, Deleted::Included)),
        code(schemas.register(avro("read-key", "int", "read"))),
        code(schemas.register(referencing)),
        code(schemas.register(Proposal { id: Some(9), ..avro("write-value", "int", 9) })),
        code(schemas.delete_subject("read-key", false)),
        code(schemas.set_config(Some("write-value"), Config::level(Compatibility::None))),
        code(schemas.set_mode(None, Mode::ReadOnly, false)),
        code(schemas.import(std::slice::from_ref(&own), false)),
        code(schemas.dump()),
    ];
    assert_eq!(refusals, [Code::Forbidden; 14]);
    schemas.delete_subject("write-value", false).and_then(|_| schemas.delete_subject("write-value", true)).unwrap();
    broker.stop();

    let audited = std::fs::read_to_string(audit).unwrap();
    for parts in [
        ["register-schema", "write-value"],
        ["delete-schema", "write-value"],
        ["purge-schema", "write-value"],
        ["set-schema-config", "alias=secret-value"],
        ["DescribeSchemas", "secret"],
    ] {
        assert!(audited.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{parts:?} is not in {audited}");
    }
}

#[test]
fn a_topic_takes_only_records_with_a_schema_of_its_subject() {
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &[]);
    let mut client = connect(broker.addr).unwrap();
    let mut register = |subject: &str| client.schemas().register(avro(subject, "int", subject)).unwrap();
    let [value, key, by_record, by_both] = ["t-value", "t-key", "shop.Order", "t-shop.Order"].map(&mut register);
    let send = |batch| produce(broker.addr, "t", batch);
    let plain = |records: &[Option<Vec<u8>>]| send(values(BatchBuilder::new(), records));
    let refused = |indexes: &[i32]| (ErrorCode::InvalidRecord, indexes.to_vec());
    ok(broker.addr, "topic create t -p 1");
    assert_eq!(plain(&[Some(b"text".to_vec())]), STORED);

    ok(broker.addr, "topic alter t --set confluent.value.schema.validation=true");
    let good = Some(framed(value.id));
    assert_eq!(plain(&[good.clone(), None]), STORED);
    assert_eq!(plain(&[good.clone(), Some(framed(key.id)), None, Some(framed(99))]), refused(&[1, 3]));
    assert_eq!(plain(&[good.clone(), Some(b"text".to_vec()), Some(Vec::new())]), refused(&[1, 2]));
    let before = broker.metric("coreline_foreground_allocations_total");
    assert_eq!(plain(&vec![good.clone(); 20_000]), STORED);
    let allocations = broker.metric("coreline_foreground_allocations_total") - before;
    assert!(before > 0.0 && allocations < 10_000.0, "{allocations} allocations for 20,000 records");
    // The larger ones are validated on another thread.
    for (codec, count) in [(Compression::Lz4, 10), (Compression::Zstd, 20_000), (Compression::Gzip, 20_000)] {
        let mut records = vec![good.clone(); count];
        assert_eq!(send(values(BatchBuilder::new().compression(codec, None), &records)), STORED);
        records[7] = Some(framed(99));
        assert_eq!(send(values(BatchBuilder::new().compression(codec, None), &records)), refused(&[7]));
    }
    for (version, expected) in [(&value, STORED), (&key, refused(&[0]))] {
        let mut batch = BatchBuilder::new();
        let header = [&[1][..], &version.guid.unwrap().0].concat();
        batch.push(coreline_cli::now_ms(), Some(b"text"), Some(b"payload"), &[("__value_schema_id", Some(&header))]);
        assert_eq!(send(batch), expected);
    }
    client.schemas().delete_subject("t-value", false).unwrap();
    assert_eq!(plain(std::slice::from_ref(&good)), STORED);
    client.schemas().delete_subject("t-value", true).unwrap();
    assert_eq!(plain(&[good]), refused(&[0]));

    for (strategy, passes) in [("RecordNameStrategy", 0), ("TopicRecordNameStrategy", 1)] {
        ok(
            broker.addr,
            &format!("topic alter t --set confluent.value.subject.name.strategy=io.confluent.kafka.serializers.subject.{strategy}"),
        );
        assert_eq!(plain(&[Some(framed(by_record.id)), Some(framed(by_both.id))]), refused(&[1 - passes]));
    }
    ok(broker.addr, "topic alter t --unset confluent.value.schema.validation --set confluent.key.schema.validation=true");
    for (id, expected) in [(key.id, STORED), (by_both.id, refused(&[0]))] {
        let mut batch = BatchBuilder::new();
        batch.push(coreline_cli::now_ms(), Some(&framed(id)), Some(b"text"), &[]);
        assert_eq!(send(batch), expected);
    }
}

#[test]
fn without_a_quorum_a_miss_is_no_answer_and_a_recovery_leaves_out_ids() {
    let _turn = turn::shared();
    let mut cluster = Cluster::start(CORELINE, 3);
    cluster.coreline(&["topic", "create", "t", "-p", "1", "-r", "1", "-c", "confluent.value.schema.validation=true"]);
    let leader = cluster.leader("t", 0);
    let others = Vec::from_iter((0..3).filter(|node| *node != leader));
    let address = cluster.address(leader);
    let send = |id| produce(&address, "t", values(BatchBuilder::new(), &[Some(framed(id))])).0;
    let mut ids = Vec::new();
    for mark in 0..10 {
        let register = |cluster: &Cluster| connect(cluster.address(others[mark % 2]))?.schemas().register(avro("t-value", "int", mark));
        ids.push(cluster.wait_for("a registration", |cluster| register(cluster).map_err(|error| error.to_string())).id);
        // A busy machine may make the leader unsure for a moment, but never wrong.
        let sure = |_: &Cluster| Some(send(ids[mark])).filter(|code| !code.is_retriable()).ok_or_else(String::new);
        assert_eq!(cluster.wait_for("a verdict", sure), ErrorCode::None);
    }
    cluster.wait_for("a refusal", |_| Some(send(99)).filter(|code| *code == ErrorCode::InvalidRecord).ok_or_else(String::new));

    let mut client = connect(&address).unwrap();
    cluster.kill(&others);
    let mut schemas = client.schemas();
    cluster.wait_for("the end of the lease", |_| match code(schemas.by_id(99, None, TextFormat::Stored)) {
        Code::Unavailable => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert_eq!(schemas.by_id(ids[0], None, TextFormat::Stored).unwrap().version, 1);
    assert_eq!(schemas.versions("t-value", Deleted::Hidden).unwrap().len(), 10);
    assert_eq!(schemas.register(avro("t-value", "int", 3)).unwrap().id, ids[3]);
    let refusals = [code(schemas.versions("none", Deleted::Hidden)), code(schemas.register(avro("new", "int", 0))), code(schemas.dump())];
    assert_eq!(refusals, [Code::Unavailable; 3]);
    assert!(send(99).is_retriable());

    cluster.kill(&[leader]);
    let data = cluster.data_dir(leader);
    cluster.try_coreline(leader, &["cluster", "recover", "--data-dir", data.to_str().unwrap(), "--execute"], "").unwrap();
    cluster.spawn(leader);
    let register = || connect(&address)?.schemas().register(avro("new", "int", "after"));
    assert_eq!(cluster.wait_for("a registration", |_| register().map_err(|error| error.to_string())).id, ids[9] + 100_001);
    assert_eq!(connect(&address).unwrap().schemas().versions("t-value", Deleted::Hidden).unwrap().len(), 10);
}

/// Under BACKWARD, a field's type can only move to the right.
const WIDENING: [&str; 4] = ["int", "long", "float", "double"];

#[test]
#[ignore = "long: the simulation has its twin, `a_schema_id_keeps_its_meaning`"]
fn sixteen_writers_under_kills_get_one_meaning_for_each_id() {
    let _turn = turn::shared();
    let mut cluster = Cluster::start(CORELINE, 3);
    let addresses = Vec::from_iter((0..3).map(|node| cluster.address(node)));
    let (seed, is_over) = (cluster.seed, AtomicBool::new(false));
    let attempts = &AtomicU64::new(0);
    let (progress, acknowledged) = std::sync::mpsc::channel();
    let mut all = Vec::new();
    std::thread::scope(|scope| {
        // Also after a failure, or the scope would never end.
        let _ending = Ending(&is_over);
        for writer in 0..16 {
            let (addresses, is_over, progress) = (&addresses, &is_over, progress.clone());
            scope.spawn(move || write(addresses, Random::new(seed ^ writer), attempts, is_over, |version| progress.send(version).unwrap()));
        }
        let mut await_some = || (0..20).for_each(|_| all.push(acknowledged.recv_timeout(PATIENCE).expect("no schema is registered")));
        for round in 0..number("CORELINE_ROUNDS").unwrap_or(2) {
            await_some();
            let node = (cluster.controller() + round as usize % 2) % 3;
            cluster.kill(&[node]);
            await_some();
            cluster.spawn(node);
            cluster.wait_until_whole();
        }
    });
    all.extend(acknowledged.try_iter());
    let dumps = Vec::from_iter(addresses.iter().map(|address| {
        let dump = || connect(address)?.schemas().dump();
        cluster.wait_for("a dump", |_| dump().map_err(|error| error.to_string())).versions
    }));
    let stored: BTreeMap<_, _> = dumps[2].iter().map(|version| (version.key(), version)).collect();
    // A registration whose answer was lost may still arrive between two dumps.
    for version in all.iter().chain(dumps.iter().flatten()) {
        assert_eq!(stored.get(&version.key()), Some(&version), "lost or changed");
    }
    let mut meanings = BTreeMap::new();
    let mut widths = BTreeMap::new();
    for version in stored.values() {
        assert_eq!(*meanings.entry(version.id).or_insert(&version.schema), &version.schema, "id {}", version.id);
        let width = WIDENING.iter().position(|name| version.schema.text.contains(&format!("\"{name}\""))).unwrap();
        assert!(widths.insert(&version.subject, width).is_none_or(|before| before <= width), "{version:?} cannot read its predecessor");
    }
    report(&format!(
        "{} registrations acknowledged, {} versions with {} ids in {} subjects",
        all.len(),
        stored.len(),
        meanings.len(),
        widths.len()
    ));
}

struct Ending<'a>(&'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Registers through any node, and asks another one for the id at once. All writers are at one subject at a time.
fn write(addresses: &[String], mut random: Random, attempts: &AtomicU64, is_over: &AtomicBool, acknowledge: impl Fn(SubjectVersion)) {
    while !is_over.load(Ordering::Relaxed) {
        let node = random.below(3) as usize;
        let subject = format!("s-{}", attempts.fetch_add(1, Ordering::Relaxed) / 16);
        let proposal = avro(&subject, WIDENING[random.below(4) as usize], random.below(50));
        let attempt = || {
            let version = connect(&addresses[node])?.schemas().register(proposal)?;
            acknowledge(version.clone());
            let found = connect(&addresses[(node + 1) % 3])?.schemas().by_id(version.id, None, TextFormat::Stored)?;
            assert_eq!(found.schema, version.schema);
            Ok::<(), SchemaError>(())
        };
        if let Err(error) = attempt() {
            assert!(matches!(error.code(), None | Some(Code::Unavailable | Code::Incompatible)), "{error}");
        }
        sleep(Duration::from_millis(random.below(200)));
    }
}

#[test]
#[ignore = "long: stores 40 MB of schemas, and prints times that mean something only in an optimized build"]
fn twenty_thousand_schemas_come_back_after_a_restart() {
    let _turn = turn::alone();
    let data = dir();
    let start = || {
        let began = Instant::now();
        let broker = Broker::start(CORELINE, data.path(), &[]);
        let took = began.elapsed();
        let status = std::fs::read_to_string(format!("/proc/{}/status", broker.pid())).unwrap();
        let kib = |field: &str| status.split(field).nth(1).unwrap().split_whitespace().next().unwrap().parse::<u64>().unwrap();
        report(&format!("ready after {took:?} with {} MiB, at most {} MiB", kib("VmRSS:") >> 10, kib("VmHWM:") >> 10));
        (broker, kib("VmRSS:") >> 10)
    };
    start().0.stop();
    let (broker, empty_mib) = start();
    let version = |id: i32| {
        let schema = avro("", "int", format!("{id:01950}")).schema;
        SubjectVersion { subject: format!("topic-{}-value", id / 2), version: 1 + id % 2, id, schema, ..SubjectVersion::default() }
    };
    let versions = Vec::from_iter((1..=20_000).map(version));
    assert!(connect(broker.addr).unwrap().schemas().import(&versions, false).unwrap().iter().all(Result::is_ok));
    broker.stop();

    let (broker, full_mib) = start();
    let mut client = connect(broker.addr).unwrap();
    let began = Instant::now();
    for version in &versions {
        assert_eq!(client.schemas().by_id(version.id, None, TextFormat::Stored).unwrap().schema, version.schema);
    }
    report(&format!("20,000 lookups by id on one connection took {:?}", began.elapsed()));
    let began = Instant::now();
    assert_eq!(client.schemas().dump().unwrap().versions.len(), versions.len());
    report(&format!("a dump took {:?}", began.elapsed()));
    assert!(full_mib < empty_mib + 100, "{empty_mib} MiB have become {full_mib} MiB");
}
