//! Producing and consuming over HTTP, and the positions of groups.

use std::time::Duration;

use coreline_cli::coding::base64;
use coreline_testkit::heartbeat::{Heartbeats, Protocol};
use coreline_testkit::nodes::Cluster;
use coreline_testkit::sockets::{Sockets, sleep};
use coreline_testkit::transactor::Transactor;
use serde_json::{Value, json};

use super::caller::{Caller, LISTEN, Reply};
use super::{avro, column, record, start};
use crate::CORELINE;

const RECORDS: &str = "/topics/t/partitions/0/records";

fn values(values: impl IntoIterator<Item = Value>) -> Value {
    json!({ "records": values.into_iter().map(|value| json!({ "value": value })).collect::<Vec<_>>() })
}

#[test]
fn bytes_and_json_come_back_as_they_were_sent() {
    let (node, caller) = start(&[]);
    let first = json!({ "key": "AP8=", "value": "", "timestamp": 5, "headers": [{ "name": "h", "value": "eA==" }, { "name": "n", "value": null }] });
    let stored = caller.in_format("binary").post("/topics/t", json!({ "records": [first, { "value": null }] })).ok();
    let placed = |offset| json!({ "partition": 0, "offset": offset, "error_code": null, "error": null });
    assert_eq!(stored, json!({ "key_schema_id": null, "value_schema_id": null, "offsets": [placed(0), placed(1)] }));
    let read = caller.get(RECORDS).ok();
    ["key", "value", "timestamp", "headers"].iter().for_each(|name| assert_eq!(read["records"][0][name], first[name]));
    assert_eq!((&read["records"][1]["value"], &read["next_offset"], &read["end_offset"]), (&Value::Null, &json!(2), &json!(2)));

    let json = caller.in_format("json");
    json.post("/topics/t/partitions/0", r#"{"records": [{"key": "k", "value": {"z": 12345678901234567890123.10, "a": [ "é " ]}}]}"#).ok();
    let exact = r#"{"z":12345678901234567890123.10,"a":["é "]}"#;
    assert_eq!(node.run("consume t -o 2 -n 1", ""), format!("{exact}\n"));
    assert!(json.get(&format!("{RECORDS}?offset=2")).text.contains(&format!(r#""key":"k","value":{exact}"#)));
    assert_eq!(caller.get("/topics").ok(), json!(["t"]));
    assert_eq!(caller.get("/topics/t/partitions/0/offsets").ok(), json!({ "beginning_offset": 0, "end_offset": 3 }));
    assert_eq!(node.broker.metric("coreline_http_requests_total{api=\"produce\",status=\"200\"}"), 2.0);
}

#[test]
fn keys_go_to_the_partitions_of_javas_producer() {
    let (node, caller) = start(&[]);
    node.run("topic create t -p 7", "");
    // Kafka's own test of murmur2 has these keys with these hashes.
    let hashes = [("21", -973_932_308), ("foobar", -790_332_482), ("abc", 479_470_107)];
    let records = hashes.map(|(key, _)| json!({ "key": key, "value": "v" }));
    let stored = caller.post("/topics/t?format=string", json!({ "records": records })).ok();
    assert_eq!(column(&stored["offsets"], "partition"), json!(hashes.map(|(_, hash)| (hash & i32::MAX) % 7)));
    assert_eq!(caller.post("/topics/t", json!({ "records": [{ "key": "", "partition": 6 }] })).ok()["offsets"][0]["partition"], 6);
    assert_eq!(column(&caller.get("/topics/t/partitions").ok(), "partition"), json!([0, 1, 2, 3, 4, 5, 6]));
}

#[test]
fn keys_go_where_librdkafka_has_put_them() {
    let (node, caller) = start(&[]);
    node.run("topic create t -p 7", "");
    let keys = Vec::from_iter((0..20).map(|number| format!("account-{number}")));
    node.run("produce t -K : --partitioner crc32", String::from_iter(keys.iter().map(|key| format!("{key}:old\n"))));
    let records = Vec::from_iter(keys.iter().map(|key| json!({ "key": key, "value": "new" })));
    let stored = caller.post("/topics/t?format=string", json!({ "records": records })).ok();
    let homes = Vec::from_iter(keys.iter().map(|key| crc32fast::hash(key.as_bytes()) % 7));
    assert_eq!(column(&stored["offsets"], "partition"), json!(homes));
}

#[test]
fn one_bad_record_stops_the_request_before_anything_is_stored() {
    let (node, caller) = start(&["auto.create.topics.enable=false"]);
    node.run("topic create t", "");
    let second = |record: Value| caller.post("/topics/t", json!({ "records": [{ "value": "" }, record] }));
    second(json!({ "value": "not base64" })).fails(422, "records[1].value must be a string in base64");
    second(json!({ "vaule": "" })).fails(422, "records[1]: Unrecognized field: vaule");
    second(json!({ "partition": 1 })).fails(40402, "records[1]: Partition 1 not found");
    second(json!({ "headers": { "a": "b" } })).fails(422, "headers must be a list");
    second(json!("value")).fails(422, "must be an object");
    caller.post("/topics/t", json!({ "records": [] })).fails(422, "at least one record");
    caller.post("/topics/t", "{\"records\": [").fails(400, "line 1 column 13");
    caller.post("/topics/t", json!({ "value_schema_id": 1, "records": [{}] })).fails(422, "Content-Type");
    caller.post("/topics/t/partitions/-1", values([json!("")])).fails(40402, "Partition -1");
    caller.post("/topics/other", values([json!("")])).fails(40401, "other");
    caller.post("/topics/a%20b", values([json!("")])).fails(422, "INVALID_TOPIC");
    caller.get("/topics/other/partitions/0/records").fails(40401, "other");
    caller.post("/consumers/g", "{}").fails(404, "no consumer instances");
    assert_eq!(caller.get(RECORDS).ok()["end_offset"], 0);
}

#[test]
fn a_request_is_split_into_batches_and_each_record_has_its_result() {
    let (node, caller) = start(&[]);
    node.run("topic create t -p 2 -c max.message.bytes=10000", "");
    let sizes = (0..40).map(|at| if at == 20 { 20_000 } else { 1_000 });
    let records: Vec<Value> = sizes.enumerate().map(|(at, size)| json!({ "partition": at % 2, "value": "x".repeat(size) })).collect();
    let result = caller.post("/topics/t?format=string", json!({ "records": records })).fails(413, "1 of 40 records failed. records[20]");
    let expected: Value =
        (0..40).map(|at| if at == 20 { Value::Null } else { json!(at / 2 - i32::from(at > 20 && at % 2 == 0)) }).collect();
    assert_eq!(column(&result["offsets"], "offset"), expected);
    assert_eq!(result["offsets"][20]["error_code"], 50002);

    let large = caller.post("/topics/large", values((0..50u8).map(|at| json!(base64(&[at; 100_000]))))).ok();
    assert_eq!(column(&large["offsets"], "offset"), json!((0..50).collect::<Vec<_>>()));
    let read = caller.get("/topics/large/partitions/0/records?offset=48&max_bytes=1").ok();
    assert_eq!((column(&read["records"], "value"), &read["next_offset"]), (json!([base64(&[48; 100_000])]), &json!(49)));
}

#[test]
fn three_formats_are_encoded_with_their_schemas_and_decoded_again() {
    let (node, caller) = start(&[]);
    let cases = [
        ("avro", r#"{"type":"record","name":"R","fields":[{"name":"n","type":["null","long"]}]}"#, json!({ "n": { "long": i64::MAX } })),
        ("protobuf", "syntax = \"proto3\"; message R { int64 n = 1; }", json!({ "n": i64::MAX.to_string() })),
        ("jsonschema", r#"{"type":"object","properties":{"n":{"type":"integer"}}}"#, json!({ "n": i64::MAX })),
    ];
    for (format, schema, value) in cases {
        let (typed, topic) = (caller.in_format(format), format!("/topics/{format}"));
        let body = json!({ "key_schema": schema, "value_schema": schema, "records": [{ "key": value, "value": value }] });
        let id = typed.post(&topic, body).ok()["value_schema_id"].clone();
        assert_eq!(caller.get(&format!("/subjects/{format}-value/versions/1")).ok()["id"], id);
        typed.post(&topic, json!({ "value_schema_id": id, "records": [{ "value": value }, { "value": null }] })).ok();
        let unfit = json!({ "value_schema_id": id, "records": [{ "value": value }, { "value": { "n": "x" } }] });
        typed.post(&topic, unfit).fails(42203, "records[1].value does not fit");
        typed.post(&topic, values([value.clone()])).fails(42202, "value_schema");
        typed.post(&topic, json!({ "value_schema_id": id, "records": [{ "key": "k" }] })).fails(42201, "key_format=string");
        let read = typed.get(&format!("{topic}/partitions/0/records")).ok();
        assert_eq!(column(&read["records"], "value"), json!([value, value, null]), "{format}");
        assert_eq!(column(&read["records"], "key"), json!([value, null, null]), "{format}");
    }
    let avro_caller = caller.in_format("avro");
    let one =
        |member: &str, schema: Value| avro_caller.post("/topics/avro", json!({ member: schema, "records": [{ "value": { "a": 1 } }] }));
    one("value_schema_id", json!(99)).fails(40403, "The value schema");
    one("value_schema_id", json!(2)).fails(42203, "PROTOBUF");
    one("value_schema", json!("{")).fails(42201, "The value schema");
    one("value_schema", json!(record("R", &["a"]))).fails(409, "The value schema");

    node.run("topic create t -c confluent.value.schema.validation=true", "");
    caller.post("/topics/t", values([json!("AAAAAAEA")])).fails(422, "INVALID_RECORD");
    let id = caller.post("/subjects/t-value/versions", avro("R", &["a"])).ok()["id"].clone();
    avro_caller
        .post("/topics/t?key_format=string", json!({ "value_schema_id": id, "records": [{ "key": "k", "value": { "a": 1 } }] }))
        .ok();
    assert_eq!(caller.get(RECORDS).ok()["records"][0]["value"], base64(&[0, 0, 0, 0, id.as_u64().unwrap() as u8, 2]));
    avro_caller.get(RECORDS).fails(42203, "The key at offset 0");
    assert_eq!(avro_caller.get(&format!("{RECORDS}?key_format=string")).ok()["records"][0]["key"], "k");
}

#[test]
fn a_read_skips_nothing_and_shows_only_committed_records() {
    let (node, caller) = start(&["transaction.state.log.num.partitions=1"]);
    node.run("produce t --create", "0\n1\nno JSON\n3\n");
    let read = |query: &str| caller.in_format("json").get(&format!("{RECORDS}?{query}"));
    let before = read("offset=0").ok();
    assert_eq!((column(&before["records"], "value"), &before["next_offset"]), (json!([0, 1]), &json!(2)));
    assert_eq!(read("offset=2").fails(42203, "not JSON")["offset"], 2);
    read("offset=2&format=avro").fails(42203, "schema id");
    node.run("topic trim t -o 3", "");
    for outside in [2, 5, -1] {
        read(&format!("offset={outside}")).fails(416, "begins at 3 and ends at 4");
    }
    read("offset=soon").fails(400, "earliest");
    read("timeout=-1").fails(400, "timeout");

    let sockets = Sockets::new();
    sockets.addresses.lock().unwrap().push(node.broker.addr.to_string());
    let mut transactor = Transactor::start(&sockets, "id", false, 60_000).unwrap();
    transactor.write("t", 0, "\"aborted\"").unwrap();
    assert_eq!(read("offset=4").ok(), json!({ "next_offset": 4, "end_offset": 4, "records": [] }));
    let mut waiting = caller.in_format("json").begin(&format!("GET {RECORDS}?offset=4&timeout=60000"), "");
    transactor.end(false).unwrap();
    transactor.write("t", 0, "\"committed\"").unwrap();
    transactor.end(true).unwrap();
    assert_eq!(column(&Reply::read(&mut waiting).ok()["records"], "value"), json!(["committed"]));
    assert_eq!(read("offset=latest&timeout=10").ok(), json!({ "next_offset": 8, "end_offset": 8, "records": [] }));
}

#[test]
fn a_group_without_members_keeps_its_positions() {
    let (node, caller) = start(&[]);
    node.run("produce t --create", "a\nb\nc\n");
    let path = "/groups/a%2Fb/offsets";
    assert_eq!(caller.get(path).ok(), json!({ "offsets": [] }));
    let at = |partition, offset| json!({ "topic": "t", "partition": partition, "offset": offset, "metadata": "m" });
    caller.post(path, json!({ "offsets": [at(0, 2)] })).ok();
    caller.post(path, json!({ "offsets": [at(0, 3), at(1, 0)] })).fails(40402, "Partition 1");
    caller.post(path, json!({ "offsets": [at(0, -1)] })).fails(422, "offsets[0]");
    assert_eq!(caller.get(path).ok(), json!({ "offsets": [at(0, 2)] }));
    assert_eq!(caller.get(&format!("{path}?topic=other")).ok(), json!({ "offsets": [] }));
    assert!(node.run("group describe a/b", "").contains("total lag 1"));
    Heartbeats { stream: node.broker.connect(), protocol: Protocol::Consumer, group: "a/b".into(), topic: "t".into() }.join("member");
    caller.post(path, json!({ "offsets": [at(0, 3)] })).fails(409, "has members");
}

#[test]
fn any_node_serves_all_partitions_and_schemas_through_the_loss_of_another() {
    let mut cluster = Cluster::empty(CORELINE);
    cluster.arguments.extend(["--set", LISTEN].map(str::to_owned));
    cluster.found(3);
    cluster.coreline(&["topic", "create", "t", "-p", "3"]);
    cluster.wait_until_whole();
    let [writer, reader] = [0, 1].map(|node| Caller::of(&cluster.log(node)).in_format("avro"));
    let write = |a: i32| {
        let records = [0, 1, 2].map(|partition| json!({ "partition": partition, "value": { "a": a } }));
        writer.post("/topics/t", json!({ "value_schema": record("R", &["a"]), "records": records }))
    };
    for caller in [&writer, &reader] {
        cluster.wait_for("the feature level of the registry", |_| {
            let reply = caller.with("Accept", "*/*").get("/subjects");
            if reply.status == 200 { Ok(()) } else { Err(reply.text) }
        });
    }
    write(0).ok();
    cluster.kill(&[2]);
    let mut tries = 0;
    let stored = cluster.wait_for("a write to all partitions", |_| {
        tries += 1;
        let reply = write(tries);
        assert!(matches!(reply.status, 200 | 503), "{reply:?}");
        sleep(Duration::from_millis(50));
        if reply.status == 200 { Ok(reply.ok()) } else { Err(reply.text) }
    });
    for partition in 0..3 {
        let read = reader.get(&format!("/topics/t/partitions/{partition}/records")).ok();
        let numbers: Vec<i64> = read["records"].as_array().unwrap().iter().map(|record| record["value"]["a"].as_i64().unwrap()).collect();
        assert!(numbers.is_sorted_by(|one, next| one < next), "a retry inside a request has duplicated: {numbers:?}");
        assert_eq!((numbers[0], numbers[numbers.len() - 1]), (0, i64::from(tries)));
        assert_eq!(stored["offsets"][partition]["offset"], numbers.len() - 1);
    }
}
