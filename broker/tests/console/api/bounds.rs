//! What the HTTP port refuses: requests of other sites, too much at once, and work that ends the parser.

use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use coreline_testkit::PATIENCE;
use coreline_testkit::machine::allows_open_files;
use coreline_testkit::sockets::sleep;
use coreline_testkit::waiting::wait_until;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use super::caller::Reply;
use super::{avro, start};
use crate::visitor::Node;

/// An Avro schema that differs from the others by its number.
fn of_size(number: usize, bytes: usize) -> Value {
    json!({ "schema": json!({ "type": "record", "name": format!("R{number}"), "doc": "x".repeat(bytes), "fields": [] }).to_string() })
}

#[track_caller]
fn wait_for_gauge(node: &Node, name: &str, value: usize) {
    let deadline = Instant::now() + PATIENCE;
    while node.broker.metric(name) != value as f64 {
        assert!(Instant::now() < deadline, "{name} is {}, not {value}", node.broker.metric(name));
        sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_foreign_origin_gets_403_and_the_content_type_of_a_form_415() {
    let (_node, caller) = start(&["http.host.names=registry.example"]);
    let posts = [("/subjects/s/versions", avro("R", &[])), ("/topics/t", json!({ "records": [{}] }))];
    for (path, body) in &posts {
        for origin in ["http://other.example", "null"] {
            caller.with("Origin", origin).post(path, body).fails(403, "Origin");
        }
        for form in ["application/x-www-form-urlencoded", "multipart/form-data; boundary=x", "text/plain"] {
            caller.with("Content-Type", form).post(path, body).fails(415, "application/json");
        }
    }
    caller.with("Origin", "http://other.example").get("/subjects").fails(403, "Origin");
    caller.with("Host", "other.example").get("/subjects").fails(403, "http.host.names");
    let named = caller.with("Host", "registry.example:8081").logged_in("somebody", "of another registry");
    assert_eq!((named.get("/subjects").ok(), named.get("/topics").ok()), (json!([]), json!([])));
}

#[test]
fn a_schema_over_1_mib_or_a_body_over_8_mib_gets_413() {
    let (_node, caller) = start(&[]);
    for path in ["/subjects/s/versions", "/subjects/s", "/compatibility/subjects/s/versions"] {
        caller.post(path, of_size(0, 1 << 20)).fails(413, "1048576");
    }
    caller.post("/subjects/s/versions", of_size(0, (1 << 20) - 100)).ok();
    caller.put("/config", json!({ "alias": "x".repeat(5 << 20) })).fails(413, "");
    let padded = |bytes: usize| r#"{"records": [{}]}"#.to_owned() + &" ".repeat(bytes - 17);
    caller.post("/topics/t", padded(8 << 20)).ok();
    caller.post("/topics/t", padded((8 << 20) + 1)).fails(413, "8 MiB");
    let mut chunked = caller.connect();
    let head = caller.request("POST /topics/t", "").replace("Content-Length: 0", "Transfer-Encoding: chunked");
    // The refusal may come before the end of the request.
    let _ = write!(chunked.get_mut(), "{head}{}0\r\n\r\n", format!("100000\r\n{}\r\n", " ".repeat(1 << 20)).repeat(9));
    Reply::read(&mut chunked).fails(413, "8 MiB");
    caller.post("/topics/t", format!("{{\"records\": [{}{{}}]}}", "{},".repeat(100_000))).fails(413, "100000 records");
}

#[test]
fn a_full_registry_names_its_setting_and_still_reads_and_deletes() {
    let (_node, caller) = start(&["schema.registry.max.bytes=100000"]);
    let register = |number: usize| caller.post(&format!("/subjects/s{number}/versions"), of_size(number, 40_000));
    register(1).ok();
    register(2).ok();
    register(3).fails(42205, "schema.registry.max.bytes");
    assert_eq!(register(2).ok()["id"], 2);
    assert_eq!(caller.get("/schemas").ok().as_array().unwrap().len(), 2);
    caller.delete("/subjects/s1").ok();
    caller.delete("/subjects/s1?permanent=true").ok();
    assert_eq!(register(3).ok()["id"], 3);
}

#[test]
fn a_killed_parser_fails_one_request_with_42201() {
    let (node, caller) = start(&[]);
    caller.post("/subjects/before/versions", of_size(1, 0)).ok();
    let read = |task: &Path, file: &str| std::fs::read_to_string(task.join(file)).unwrap_or_default();
    let tasks = |pid: i32| std::fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten().map(|task| task.path());
    let caller_of_parser = tasks(node.broker.pid()).find(|task| !read(task, "children").is_empty()).expect("the broker has a child");
    let parser = Pid::from_raw(read(&caller_of_parser, "children").trim().parse().expect("it has only one"));
    kill(parser, Signal::SIGSTOP).unwrap();
    // A thread that has not stopped yet could still answer.
    wait_until("the parser has stopped", || tasks(parser.as_raw()).all(|task| read(&task, "status").contains("(stopped)")));
    let mut waiting = caller.begin("POST /subjects/during/versions", &of_size(1, 1).to_string());
    caller.get("/schemas/ids/1").ok();
    // A parser that dies before it gets the job is replaced unnoticed.
    wait_until("the broker waits for the answer", || read(&caller_of_parser, "syscall").starts_with(&format!("{} ", libc::SYS_recvfrom)));
    kill(parser, Signal::SIGKILL).unwrap();
    Reply::read(&mut waiting).fails(42201, "parser");
    caller.post("/subjects/after/versions", avro("R", &[])).ok();
}

#[test]
fn over_1024_connections_get_503() {
    if !allows_open_files(4096) {
        return;
    }
    let (node, caller) = start(&[]);
    let mut open: Vec<_> = (0..1024).map(|_| caller.connect()).collect();
    wait_for_gauge(&node, "coreline_http_connections", 1024);
    caller.get("/subjects").fails(503, "1024 connections");
    assert_eq!(node.broker.http("GET /ready HTTP/1.1").0, 200);
    for _ in 0..2 {
        open[1023].get_mut().write_all(caller.request("GET /subjects", "").as_bytes()).unwrap();
        Reply::read(&mut open[1023]).ok();
    }
    open.clear();
    wait_for_gauge(&node, "coreline_http_connections", 0);
    caller.get("/subjects").ok();
}

#[test]
fn over_64_waiting_reads_get_503_while_other_requests_go_on() {
    let (node, caller) = start(&[]);
    node.run("topic create t", "");
    let path = "/topics/t/partitions/0/records?offset=0";
    let mut waiting: Vec<_> = (0..64).map(|_| caller.begin(&format!("GET {path}&timeout=60000"), "")).collect();
    wait_for_gauge(&node, "coreline_http_waiting_reads", 64);
    caller.get(&format!("{path}&timeout=1")).fails(503, "64 reads");
    caller.get(path).ok();
    caller.get("/subjects").ok();
    // A client that leaves frees its place.
    waiting.truncate(60);
    wait_for_gauge(&node, "coreline_http_waiting_reads", 60);
    caller.post("/topics/t", json!({ "records": [{}] })).ok();
    waiting.iter_mut().for_each(|connection| assert_eq!(Reply::read(connection).ok()["next_offset"], 1));
}
