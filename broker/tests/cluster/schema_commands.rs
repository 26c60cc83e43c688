//! `coreline schema` against one node, and the limits of that node's parser process.

use std::fs;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::migrate::{Side, until};

pub(crate) fn order(fields: &str) -> String {
    format!(r#"{{"type":"record","name":"Order","fields":[{fields}]}}"#)
}

pub(crate) fn json_of(side: &Side, line: &str) -> Value {
    serde_json::from_str(&side.ok(&format!("{line} --json"))).unwrap()
}

#[test]
fn a_subject_is_registered_tested_configured_and_deleted() {
    let node = Side::start("");
    let (first, second) = (order(""), order(r#"{"name":"n","type":"int"}"#));
    // As an editor on Windows saves it.
    let registered = node.feed("schema register o-value -", &format!("\u{feff}{first}\r\n")).ok();
    assert_eq!(registered, "subject o-value has the schema as version 1, with id 1\n");
    assert_eq!(node.feed("schema test o-value -", &second).fails(1, "/fields/0"), "incompatible\n");
    node.feed("schema register o-value -", &second).fails(1, "no default value");
    node.feed("schema register o-value -", "{").fails(1, "line 1, column 2");
    assert_eq!(node.ok("schema config o-value --compatibility forward"), "FORWARD\n");
    node.feed("schema register o-value -", &second).ok();
    assert_eq!(node.ok("schema config o-value --unset"), "BACKWARD\n");
    node.feed("schema register any - --reference Order=o-value", r#"["null","Order"]"#).ok();
    assert_eq!(json_of(&node, "schema get any")["references"], json!([{"name": "Order", "subject": "o-value", "version": 2}]));
    node.feed("schema delete o-value", "").fails(1, "reference");
    node.ok("schema delete o-value --version 1");
    assert_eq!(node.ok("schema get --id 1"), format!("{first}\n"));
    let listed = json_of(&node, "schema list o-* --versions --deleted");
    assert_eq!(Vec::from_iter(listed.as_array().unwrap().iter().map(|row| &row["deleted"])), [true, false]);
    node.feed("schema list nobody", "").fails(1, "no subject 'nobody'");
    node.feed("schema mode READONLY", "").fails(2, "--set READONLY");
    assert_eq!(node.ok("schema mode --set readonly"), "READONLY\n");
    node.feed("schema delete any", "").fails(1, "read-only");
}

#[test]
fn a_stack_overflow_fails_one_request_and_a_dead_parser_is_replaced() {
    let node = Side::start("");
    assert!(parsers(&node).is_empty(), "no process before the first schema");
    let option = r#"import "google/protobuf/descriptor.proto"; message A { optional A a = 1; }
        extend google.protobuf.FileOptions { optional A o = 5000; } option (o) = {"#;
    let nested = format!("{option}{}{}}};", "a{".repeat(100_000), "}".repeat(100_000));
    node.feed("schema register deep - --type protobuf --timeout 90s", &nested).fails(1, "was stopped: the schema is nested too deeply");
    node.feed("schema register a -", "\"int\"").ok();

    let [idle] = parsers(&node)[..] else { panic!("not one parser: {:?}", parsers(&node)) };
    let blocked = |status: &str| status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigBlk:\t")?, 16).ok()).unwrap();
    // Otherwise the limit on CPU time has no effect. A thread that starts another blocks all signals for a moment.
    let takes_limit = |status: &str| blocked(status) & (1 << (Signal::SIGXCPU as u32 - 1)) == 0;
    until(|| fs::read_to_string(format!("/proc/{idle}/status")).unwrap(), takes_limit);
    kill(Pid::from_raw(idle), Signal::SIGKILL).unwrap();
    let is_dead = |status: &str| status.contains("(zombie)") && status.contains("Threads:\t1\n");
    until(|| fs::read_to_string(format!("/proc/{idle}/status")).unwrap(), is_dead);
    node.feed("schema register c -", "\"float\"").ok();

    // It does not outlive its node.
    let last = parsers(&node)[0];
    node.broker.kill();
    until(|| fs::read_to_string(format!("/proc/{last}/cmdline")).unwrap_or_default(), |line| !line.contains("schema-parser"));
}

#[test]
#[ignore = "takes seconds of CPU time at a low priority, which a busy machine does not give"]
fn a_parser_beyond_its_memory_or_time_fails_one_request() {
    let node = Side::start("");
    // Each of the 4,000 types gets its own copy of the namespace.
    let types = Vec::from_iter((0..4000).map(|n| format!(r#"{{"name":"f{n}","type":{{"type":"fixed","name":"F{n}","size":1}}}}"#)));
    let wide = format!(r#"{{"type":"record","name":"{}.R","fields":[{}]}}"#, "n".repeat(500_000), types.join(","));
    node.feed("schema register wide - --timeout 90s", &wide).fails(1, "was stopped: it needed more than 512 MiB");
    node.feed("schema register a -", "\"int\"").ok();

    // Both branches are tried on each of the default's 60 levels.
    let default = format!("{}0{}", r#"{"f":"#.repeat(60), "}".repeat(60));
    let inner = r#"{"type":"record","name":"B","fields":[{"name":"f","type":["Order","B"]}]}"#;
    let slow = order(&format!(r#"{{"name":"f","type":["Order",{inner}],"default":{default}}}"#));
    node.feed("schema register slow - --timeout 90s", &slow).fails(1, "was stopped: it needed more than 5 s");
    node.feed("schema register b -", "\"long\"").ok();
}

/// The node's child processes.
fn parsers(node: &Side) -> Vec<i32> {
    let is_child = |pid: &i32| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        status.contains(&format!("\nPPid:\t{}\n", node.broker.pid()))
    };
    fs::read_dir("/proc").unwrap().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()).filter(is_child).collect()
}
