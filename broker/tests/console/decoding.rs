//! Records with a schema, integers and internal topics: in the console, its search, `consume --decode` and `produce --schema`.
//!
//! The records are written out by hand from the formats' specifications, so the encoder is no witness for the decoder.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use coreline_registry::SchemaType;
use coreline_testkit::cli::{self, Ran};
use coreline_testkit::heartbeat::{Heartbeats, Protocol};
use coreline_testkit::sockets::Sockets;
use coreline_testkit::transactor::Transactor;
use serde_json::{Value, json};

use crate::CORELINE;
use crate::visitor::{Node, SECURED};

pub(crate) const CITY: &str = r#"{"type":"record","name":"City","fields":[{"name":"name","type":"string"}]}"#;
pub(crate) const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"city","type":"City"}]}"#;
/// The id 500 and the city `<b>ü`.
pub(crate) const ORDER_HEX: &str = "e8070a3c623ec3bc";
const ORDER_JSON: &str = r#"{"id":500,"city":{"name":"<b>ü"}}"#;
const PROTO: &str = "syntax = \"proto3\"; package shop; message First { bool on = 1; } message Item { string sku = 1; int64 count = 2; }";
const ITEM_HEX: &str = "0a0142109601";
const ITEM_JSON: &str = r#"{"sku":"B","count":150}"#;
const NO_MATCH: &str = "No record matches";

fn run(node: &Node, line: &str, input: &str) -> Ran {
    cli::run(CORELINE, node.broker.addr, &Vec::from_iter(line.split(' ')), input)
}

/// Sends lines of `KEY:VALUE`, both in hex.
pub(crate) fn send(node: &Node, topic: &str, lines: &[String]) {
    node.run(&format!(r"produce {topic} --create -p 0 -f %k{{hex}}:%v{{hex}}\n"), lines.join("\n") + "\n");
}

/// Registers `ORDER` with its reference, and returns its id.
pub(crate) fn register_order(node: &Node, subject: &str) -> i32 {
    node.register("city", SchemaType::Avro, CITY, &[]);
    node.register(subject, SchemaType::Avro, ORDER, &[("City", "city")]).id
}

fn escaped(json: &str) -> String {
    json.replace('<', "&lt;").replace('>', "&gt;")
}

#[test]
fn three_formats_are_read_searched_and_written_and_keep_their_bytes() {
    let node = Node::start(&[]);
    let visitor = node.visitor();
    let avro = register_order(&node, "t-value");
    let proto = node.register("items", SchemaType::Protobuf, PROTO, &[]);
    let plain = node.register("notes", SchemaType::Json, r#"{"type":"object","required":["n"]}"#, &[]).id;
    let values = [format!("00{avro:08x}{ORDER_HEX}"), format!("00{:08x}0202{ITEM_HEX}", proto.id), format!("00{plain:08x}7b226e223a317d")];
    send(&node, "t", &[42i64, -1, 7].iter().zip(&values).map(|(key, value)| format!("{key:016x}:{value}")).collect::<Vec<_>>());
    let guid = coreline_cli::coding::base64(&[&[1][..], &proto.guid.unwrap().0, &[2, 2]].concat());
    let by_header = json!({"key": "text", "value_base64": "CgFCEJYB", "headers": [{"name": "__value_schema_id", "value_base64": guid}]});
    node.run("produce t -p 0 -f json", by_header.to_string());

    let expected = format!("42 {ORDER_JSON}\n-1 {ITEM_JSON}\n7 {{\"n\":1}}\ntext {ITEM_JSON}\n");
    assert_eq!(node.run(r"consume t -e --decode -K \x20", ""), expected);
    let shown = visitor.get("/records?topic=t&from=oldest");
    assert_eq!(shown.values(), [&escaped(ORDER_JSON), ITEM_JSON, "{\"n\":1}", ITEM_JSON]);
    assert_eq!(shown.all("<td class=\"mono key\">", "</td>"), ["42", "-1", "7", "text"]);
    visitor.get("/record?topic=t&partition=0&offset=0").is(200, &format!("Avro, <a href=\"/schema?id={avro}\">schema id {avro}</a>"));
    visitor.get("/record?topic=t&partition=0&offset=0&view=hex").is(200, "e8 07 0a");

    let search = |query: &str| visitor.get(&format!("/records?topic=t&{query}"));
    for (query, found) in
        [("match=json&q=id%3E499", 1), ("q=%3CB%3E%C3%9C", 1), ("match=json&q=count%3D150", 2), ("match=key&q=-1", 1), ("q=e8070a", 1)]
    {
        assert_eq!(search(query).is(200, "").values().len(), found, "{query}");
    }
    search("q=absent").is(200, NO_MATCH);
    visitor.get("/records/export?topic=t&match=json&q=id%3D500").is(200, &node.run("consume t -n 1 --json", ""));

    for rows in ["", "&list=0.0"] {
        let csv = |more: &str| visitor.get(&format!("/records/export?topic=t&format=csv{rows}{more}"));
        csv("").is(200, &format!("\"42\",\"{}\",,decoded,decoded", ORDER_JSON.replace('"', "\"\"")));
        csv("&values=bytes").is(200, ",,decoded,base64");
    }
    visitor.get("/change/produce?topic=t").is(303, "location: /change/produce?topic=t&schema=t-value\r");
    visitor.get("/change/produce?topic=t&schema=t-value").is(200, "--schema t-value");
    node.run("topic create resent copy written -p 1", "");
    visitor.change("resend", "topic=t&partition=0&offset=0&target=resent").is(200, "Sent to");
    let stored = |topic: &str| node.run(&format!(r"consume {topic} -e -f %v{{hex}}\n"), "");
    assert_eq!(stored("resent").trim(), values[0]);
    let lines = node.run("consume t -e --decode -f json", "");
    let first: Value = serde_json::from_str(lines.lines().next().unwrap()).unwrap();
    assert_eq!([&first["key_decoded"], &first["value_decoded"]["id"], &first["value_schema"]], [42, 500, avro]);
    node.run("produce copy -f json", lines);
    assert_eq!(stored("copy"), stored("t"));

    node.run("produce written --schema t-value", ORDER_JSON);
    node.run("produce written --schema items --message Item", ITEM_JSON);
    run(&node, "produce written --schema notes", "{\"n\":1}\n{\"m\":1}\n")
        .fails(1, "line 2 of the input: the value does not fit schema id");
    assert_eq!(stored("written"), values.join("\n") + "\n");
    visitor.change("produce", "topic=written&schema=notes&value=%7B%22n%22:2%7D").is(200, "<td class=\"mono value\">{&quot;n&quot;:2}");
    visitor.change("produce", "topic=written&schema=notes&key=k&tombstone=on").is(200, "Sent to");
    run(&node, "produce written --schema absent -v 1", "").fails(1, "subject 'absent'");
    node.register("words", SchemaType::Avro, "\"string\"", &[]);
    node.run("produce written --key-schema words -k 12 --tombstone", "");
    assert_eq!(node.run("consume written -o -1 -e -d -f %k=%v", ""), "\"12\"=");
    assert_eq!(visitor.get("/records?topic=written&match=key&q=12").values().len(), 1);
}

/// How often the threads of a process have waited, which a call to the parser makes them do.
fn waits(process: &std::process::Child) -> usize {
    let of_thread = |thread: std::fs::DirEntry| {
        let status = std::fs::read_to_string(thread.path().join("status")).ok()?;
        status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")?.trim().parse::<usize>().ok())
    };
    std::fs::read_dir(format!("/proc/{}/task", process.id())).unwrap().flatten().filter_map(of_thread).sum()
}

#[test]
fn the_parser_gets_many_records_at_once_and_each_keeps_its_place() {
    const RECORDS: usize = 3000;
    let node = Node::start(&["group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1"]);
    node.run("topic create t -p 1", "");
    node.register("t-value", SchemaType::Avro, CITY, &[]);
    let lines = Vec::from_iter((0..RECORDS).map(|n| format!(r#"{{"name":"{n}"}}"#)));
    let start = |args: &[&str]| cli::command(CORELINE, node.broker.addr, args).spawn().unwrap();
    let (mut producer, mut consumer) = (start(&["produce", "t", "--schema", "t-value"]), start(&["consume", "t", "-d"]));
    writeln!(producer.stdin.as_mut().unwrap(), "{}", lines.join("\n")).unwrap();
    assert!(BufReader::new(consumer.stdout.as_mut().unwrap()).lines().take(RECORDS).map(Result::unwrap).eq(lines.iter().cloned()));
    let counts = [&producer, &consumer].map(waits);
    consumer.kill().and_then(|()| consumer.wait()).unwrap();
    cli::ended(producer, &["produce"]).ok();
    assert!(counts.iter().all(|count| *count < RECORDS / 3), "{counts:?} waits");

    let input = format!("{}\n\n{}\n7\n{}\n", lines[0], lines[1], lines[2]);
    run(&node, "produce t --schema t-value", &input).fails_with(1, &["line 4 of the input: the value does not fit", "2 records were sent"]);
    // A group commits what was printed, and no more.
    assert_eq!(
        run(&node, r"consume t -d -g g -n 300 -f %i\n", "").ok().lines().collect::<Vec<_>>(),
        Vec::from_iter((1..=300).map(|n| n.to_string()))
    );
    assert_eq!(run(&node, "consume t -d -g g -n 1", "").ok().trim(), lines[300]);
}

#[test]
fn what_does_not_decode_stays_bytes_with_its_reason_and_leaves_a_search_in_doubt() {
    let node = Node::start(&[]);
    let visitor = node.visitor();
    let id = register_order(&node, "t-value");
    send(&node, "t", &[format!("6b:00{id:08x}{ORDER_HEX}"), format!("6b:00{id:08x}e8070a3c"), "6b:00000003e7e807".into()]);
    visitor.get("/records?topic=t").is(200, &format!("Values shown as bytes: schema id {id}: ")).is(200, "schema id 999?</span> <i>\\x00");
    visitor.get("/record?topic=t&partition=0&offset=2").is(200, "Not decoded: schema id 999: this cluster's registry does not have it");
    for query in ["q=absent", "match=json&q=id%3D1", "match=regex&q=absent"] {
        let page = visitor.get(&format!("/records?topic=t&{query}")).is(200, "Cannot tell").is(200, "2 records could not be searched");
        assert!(!page.0.contains(NO_MATCH));
    }
    visitor.get("/records?topic=t&q=absent&in=key").is(200, NO_MATCH);
    visitor.get("/records?topic=t&match=json&q=id%3D500").is(200, "1 record found").is(200, "2 records could not be searched");

    // Four bytes stand for 100,000 nulls.
    let nulls = node.register("nulls", SchemaType::Avro, r#"{"type":"array","items":"null"}"#, &[]).id;
    send(&node, "nulls", &[format!("6b:00{nulls:08x}c09a0c00")]);
    visitor.get("/records?topic=nulls").is(200, "too much to show here");
    assert_eq!(node.run("consume nulls -e -d", "").matches("null").count(), 100_000);

    let ran = run(&node, "consume t -o 1 -e --decode --json", "");
    assert!(
        ran.err.contains("t:0 at offset 2: the value is not decoded: schema id 999") && ran.err.contains("2 records could not"),
        "{}",
        ran.err
    );
    let last: Value = serde_json::from_str(ran.ok().lines().last().unwrap()).unwrap();
    assert!(last["value_schema"] == 999 && last["value_error"].is_string() && last.get("value_decoded").is_none(), "{last}");

    send(&node, "numbers", &[format!("{:016x}:{:016x}", 1_700_000_000_000i64, 1.5f64.to_bits())]);
    assert_eq!(node.run("consume numbers -e -K = --value-as float", ""), "1700000000000=1.5\n");
    visitor.get("/records?topic=numbers&q=absent&values=float").is(200, "Cannot tell");
    visitor.get("/records?topic=numbers&q=absent&values=float&keys=int").is(200, NO_MATCH);
    visitor.get("/records?topic=numbers&values=hex").is(400, "no choice");
}

#[test]
fn a_user_decodes_only_by_schemas_that_the_user_may_describe() {
    let node = Node::start(SECURED);
    let id = register_order(&node, "secret-value");
    send(&node, "t", &[format!("6b:00{id:08x}{ORDER_HEX}")]);
    node.add_user("admin", "--admin");
    node.add_user("reader", "--consume t --group g");
    // First, so that the console has the schema in its cache.
    assert_eq!(node.logged_in("admin").get("/records?topic=t").values(), [escaped(ORDER_JSON)]);
    let reader = node.logged_in("reader");
    assert!(!reader.get("/records?topic=t").is(200, "Values shown as bytes").0.contains("city"));
    assert!(!reader.get("/schemas").is(200, "No schemas yet").0.contains("secret"));
    for page in [format!("/schema?id={id}"), format!("/schema/download?id={id}"), "/schema?subject=secret-value".into()] {
        assert_eq!(reader.get(&page).status(), 403, "{page}");
    }
}

/// A registry with `ORDER` as id 1 that wants the login `ann:secret`. Returns its address and the paths that it was asked for.
fn other_registry() -> (String, Arc<Mutex<Vec<String>>>) {
    let port = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, asked) = (port.local_addr().unwrap().to_string(), Arc::new(Mutex::new(Vec::new())));
    let paths = Arc::clone(&asked);
    std::thread::spawn(move || {
        for mut stream in port.incoming().flatten() {
            let head: Vec<String> = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            let path = head[0].split(' ').nth(1).unwrap();
            paths.lock().unwrap().push(path.to_owned());
            let order = json!({"id": 1, "schema": ORDER, "references": [{"name": "City", "subject": "a/city", "version": 3}]});
            let (status, body) = match path {
                _ if !head.iter().any(|line| line.ends_with("Basic YW5uOnNlY3JldA==")) => (401, json!({})),
                "/schemas/ids/1" | "/subjects/t-value/versions/latest" => (200, order),
                "/subjects/a%2Fcity/versions/3?deleted=true" => (200, json!({"id": 2, "schema": CITY})),
                "/schemas/ids/5" => (503, json!({})),
                _ => (404, json!({"error_code": 40403, "message": "<script>"})),
            };
            let body = body.to_string();
            let _ = write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len());
        }
    });
    (address, asked)
}

#[test]
fn another_registry_is_asked_only_at_the_operators_address() {
    let ((address, asked), (decoy, decoy_asked)) = (other_registry(), other_registry());
    let files = coreline_testkit::dir();
    std::fs::write(files.path().join("login"), "basic.auth.user.info=ann:secret\n").unwrap();
    let login = format!("console.schema.registry.config={}/login", files.path().display());
    let node = Node::start(&[&format!("console.schema.registry.url=http://{address}"), &login]);
    let visitor = node.visitor();
    assert_eq!(node.register("own", SchemaType::Avro, "\"long\"", &[]).id, 1);
    node.run(&format!("produce t --create --schema t-value --registry http://ann:secret@{address}"), format!("{ORDER_JSON}\n").repeat(30));
    asked.lock().unwrap().clear();
    let page = visitor.get(&format!("/records?topic=t&registry=http://{decoy}&schema.registry.url=http://{decoy}"));
    assert_eq!(page.values(), vec![escaped(ORDER_JSON); 30]);
    assert_eq!((asked.lock().unwrap().len(), decoy_asked.lock().unwrap().len()), (2, 0));
    let settings = format!("-X schema.registry.url=http://{address} -X basic.auth.user.info=ann:secret");
    assert_eq!(node.run(&format!("consume t -n 1 -d {settings}"), ""), format!("{ORDER_JSON}\n"));
    assert!(run(&node, &format!("consume t -n 1 --registry http://{address}"), "").err.contains("HTTP 401 (it needs a login)"));

    visitor.change("produce", "topic=t&schema=own&value=1").is(400, "decodes by another registry");

    send(&node, "noise", &Vec::from_iter((100..400).map(|id| format!("6b:00{id:08x}00"))));
    asked.lock().unwrap().clear();
    let page = visitor.get("/records?topic=noise&q=absent").is(200, "300 records could not be searched").is(200, "&lt;script&gt;");
    assert!(asked.lock().unwrap().len() < 150 && !page.0.contains("secret"));
    send(&node, "t", &["6b:000000000500".into()]);
    visitor.get("/records/export?topic=t&q=absent").is(409, "would be incomplete");
}

#[test]
fn schema_files_decode_records_with_and_without_an_id() {
    let files = coreline_testkit::dir();
    let path = |name: &str| files.path().join(name).display().to_string();
    std::fs::write(path("item.proto"), PROTO).unwrap();
    let outer = "syntax = \"proto3\"; import \"item.proto\"; message Other {} message Cart { shop.Item item = 1; }";
    std::fs::write(path("carts-value.Cart.proto"), outer).unwrap();
    std::fs::write(path("cities-value.avsc"), CITY).unwrap();
    std::fs::write(path("broken-value.avsc"), "{").unwrap();
    let node = Node::start(&[&format!("console.schema.dir={}", files.path().display())]);
    send(&node, "carts", &[format!("6b:0a06{ITEM_HEX}"), format!("6b:000000004d02020a06{ITEM_HEX}")]);
    send(&node, "cities", &["6b:0261".into(), "6b:000000004d0261".into(), "6b:00".into()]);
    send(&node, "broken", &["6b:0261".into()]);
    let cart = format!("{{\"item\":{ITEM_JSON}}}");
    assert_eq!(node.visitor().get("/records?topic=carts").values(), [cart.as_str(); 2]);
    assert_eq!(node.visitor().get("/records?topic=cities").values(), [r#"{"name":""}"#, r#"{"name":"a"}"#, r#"{"name":"a"}"#]);
    node.visitor().get("/records?topic=broken").is(200, "Values shown as bytes: broken-value.avsc: ");
    let consume = |options: &str| run(&node, &format!("consume carts -e --schema-file {options}"), "");
    let ran = consume(&format!("{} --message Cart", path("carts-value.Cart.proto")));
    assert!(ran.err.contains("offset 1: the value names schema id 77"), "{}", ran.err);
    assert_eq!(ran.ok(), format!("{cart}\n{cart}\n"));
    consume(&format!("{} --message Kart", path("carts-value.Cart.proto"))).fails(2, "no message Kart, only Other, Cart");
    consume(&path("broken-value.avsc")).fails(2, "broken-value.avsc: ");
}

#[test]
fn the_schema_that_a_record_names_overrides_a_file_of_another_version() {
    let files = coreline_testkit::dir();
    let bill = |one: &str, other: &str| {
        format!(r#"{{"type":"record","name":"Bill","fields":[{{"name":"{one}","type":"int"}},{{"name":"{other}","type":"int"}}]}}"#)
    };
    let newer = files.path().join("bills-value.avsc");
    std::fs::write(&newer, bill("tax", "net")).unwrap();
    let node = Node::start(&[&format!("console.schema.dir={}", files.path().display())]);
    node.run("schema register bills-value -", bill("net", "tax"));
    // As an editor on Windows saves it.
    node.run("produce bills --create --schema bills-value", "\u{feff}{\"net\": 100.0, \"tax\": 19}\r\n\r\n");
    let record = r#"{"net":100,"tax":19}"#;
    assert_eq!(node.run(&format!("consume bills -e --schema-file {}", newer.display()), ""), format!("{record}\n"));
    assert_eq!(node.visitor().get("/records?topic=bills").values(), [record]);
}

#[test]
fn every_record_that_the_coordinators_write_is_readable() {
    let node = Node::start(&[
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
        "share.coordinator.state.topic.num.partitions=1",
        "group.initial.rebalance.delay.ms=0",
        "group.streams.initial.rebalance.delay.ms=0",
    ]);
    node.run("produce t --create -v one -v two", "");
    node.run("consume t -g classic -e", "");
    node.run("group reset queue --share -t t --to earliest --execute", "");
    node.run("consume t -g queue --share -n 1", "");
    for protocol in [Protocol::Consumer, Protocol::Streams] {
        Heartbeats { stream: node.broker.connect(), protocol, group: format!("{protocol:?}"), topic: "t".into() }.join("member");
    }
    let sockets = Sockets::new();
    sockets.addresses.lock().unwrap().push(node.broker.addr.to_string());
    Transactor::start(&sockets, "payments", true, 600_000).unwrap().write("t", 0, "open").unwrap();

    let ran = run(&node, "consume __consumer_offsets __transaction_state __share_group_state -e -d --json", "");
    assert_eq!(ran.err, "");
    let records: Vec<Value> = ran.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let has = |kind: &str, pointer: &str, value: Value| {
        let found = records.iter().any(|one| one["key_decoded"]["type"] == kind && one["value_decoded"].pointer(pointer) == Some(&value));
        assert!(found, "no {kind} with {pointer} = {value}");
    };
    has("offset", "/offset", json!(2));
    has("classic_group", "/members/0/client_host", json!("/127.0.0.1"));
    has("consumer_member", "/topics", json!(["t"]));
    has("consumer_assignment", "/assigned/0/partitions", json!([0]));
    has("share_member", "/topics", json!(["t"]));
    has("share_topics", "/initialized/0/topic", json!("t"));
    has("streams_topology", "/subtopologies/0/sources", json!(["t"]));
    has("streams_assignment", "/revoking_active", json!([]));
    has("share_snapshot", "/start_offset", json!(1));
    has("transaction", "/partitions", json!([{"topic": "t", "partitions": [0]}]));
    let found = node.visitor().get("/records?topic=__consumer_offsets&match=json&q=group%3Dclassic+and+type%3Doffset").values();
    assert!(found[0].starts_with("{\"offset\":2,"), "{found:?}");
}
