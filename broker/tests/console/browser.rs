//! Chromium logs in, creates, produces, searches, decodes, resets, deletes and undeletes, by keyboard.
//! The steps are in `clients/browser/main.js`.

use std::process::Command;

use coreline_registry::SchemaType;
use coreline_testkit::toolchain::{Recipe, prepare};
use coreline_testkit::{PATIENCE, cli, needs, process};

use crate::CORELINE;
use crate::decoding::{ORDER, ORDER_HEX, register_order, send};
use crate::visitor::{Node, SECURED, Visitor};

pub(crate) const CHROMIUM: &str = "chromium-headless-shell";
pub(crate) static PLAYWRIGHT: Recipe = Recipe {
    folder: "browser",
    needs: &[&["node", "--version"], &["npm", "--version"]],
    build: &[&["npm", "ci", "--omit=dev", "--no-audit", "--no-fund"]],
    run: &["node", "./main.js"],
};

pub(crate) fn chromium() -> std::path::PathBuf {
    std::env::split_paths(&std::env::var_os("PATH").unwrap()).map(|folder| folder.join(CHROMIUM)).find(|path| path.is_file()).unwrap()
}

#[test]
#[cfg_attr(not(any(debug_assertions, feature = "planted-delay")), ignore = "this build plants no delay")]
fn a_person_finds_a_record_resets_a_group_and_learns_the_slow_stage() {
    needs!(CHROMIUM);
    let Some(program) = prepare(&PLAYWRIGHT) else { return };
    // Without flushes, a busy disk cannot outweigh the planted delay.
    let node =
        Node::start_in(&[("CORELINE_PLANTED_DELAY", "device_write:500000")], &[SECURED, &["log.durability.class=replicated"]].concat());
    node.add_user("admin", "--admin");
    node.run("topic create events -p 1", "");
    node.run("config set broker all log.segment.delete.delay.ms=1h", "");
    let records: String = (0..120).map(|n| format!("{{\"n\":{n}}}\n")).collect();
    node.run(r"produce events -f %v\n", [records.as_bytes(), b"\xff\0<b>\n"].concat());
    let group = "<img src=x onerror=alert(1)>";
    cli::run(CORELINE, node.broker.addr, &["group", "reset", group, "--to=earliest", "--topic=events", "--execute"], "").ok();
    cli::run(CORELINE, node.broker.addr, &["produce", "late", "--create", "-X", &format!("client.id={group}")], "x\n").ok();
    let id = register_order(&node, "sales-value");
    let note = format!(r#",{{"name":"note","type":"string","default":"","doc":"{group}"}}]}}"#);
    node.register("sales-value", SchemaType::Avro, &ORDER.replace("]}", &note), &[("City", "city")]);
    send(&node, "sales", &[format!("{:016x}:00{id:08x}{ORDER_HEX}", 42), format!("{:016x}:00000003e7e807", 43)]);
    // A step of a search reads 8 MiB. Only the keys are searched, which is quick.
    let padded = |n: usize| format!("{}:{}\n", if n.is_multiple_of(100) { "needle" } else { "hay" }, "x".repeat(100_000));
    node.run("produce logs --create -z zstd --batch-bytes 4000000 -X linger.ms=5000 -K :", (0..=100).map(padded).collect::<String>());

    drive(&program, &node);
    assert!(node.run("group describe --all --json", "").contains("\"committed\": 100") && !node.run("topic list", "").contains("orders"));
    assert_eq!(node.run("consume takings -e -f %o", ""), "01");
}

/// Runs a script against the console of a node.
pub(crate) fn drive(program: &[String], node: &Node) {
    drive_with(program, &node.visitor(), &[]);
}

/// The same with further arguments. The script may run `coreline`.
pub(crate) fn drive_with(program: &[String], visitor: &Visitor, arguments: &[&str]) {
    let mut command = Command::new(&program[0]);
    command.args(&program[1..]).arg(chromium()).arg(format!("http://{}", visitor.address));
    command.args(arguments).env("XDG_CONFIG_HOME", "/nonexistent").env_remove("CORELINE_PROFILE");
    let output = process::run(&mut command, PATIENCE).unwrap();
    assert!(output.status.success(), "{}\n{}", process::tail(&output.stdout), process::tail(&output.stderr));
}
