//! Settings that a broker has stored, on the command line: refused at Kafka's bounds, named when they go before a given one, and taken away
//! while the broker is stopped, so that none of them can keep its operator out.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use coreline_testkit::{Broker, dir, frame, read_frame};

use crate::CORELINE;

/// Runs `coreline`; exit code, output and errors.
fn coreline(args: &[&str]) -> (Option<i32>, String, String) {
    let mut command = Command::new(CORELINE);
    command.args(args).env("XDG_CONFIG_HOME", "/nowhere").env_remove("CORELINE_BROKERS").env_remove("CORELINE_PROFILE");
    let out = command.stdin(Stdio::null()).output().unwrap();
    (out.status.code(), String::from_utf8(out.stdout).unwrap(), String::from_utf8(out.stderr).unwrap())
}

/// `coreline config ... --data-dir DIR`.
fn stored(dir: &Path, args: &[&str]) -> (Option<i32>, String, String) {
    let all: Vec<&str> = ["config"].iter().chain(args).copied().chain(["--data-dir", dir.to_str().unwrap()]).collect();
    coreline(&all)
}

/// Whether a connection is answered.
fn answers(broker: &Broker) -> bool {
    let mut stream = broker.connect();
    // A closed connection may refuse the bytes already.
    stream.write_all(&frame(18, 0, 7, &[])).is_ok()
        && std::panic::catch_unwind(move || read_frame(&mut stream)).is_ok_and(|answer| answer.is_some())
}

#[test]
fn a_stored_setting_that_keeps_everybody_out_is_taken_away_while_the_broker_is_stopped() {
    const CLOSED: &str = "max.connections.per.ip.overrides";
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "1"]);
    let address = broker.addr.to_string();
    let set = |change: &str| coreline(&["config", "set", "broker", "1", change, "-b", &address]);
    let (code, _, why) = set("max.connections=0");
    assert_eq!(code, Some(1), "{why}");
    assert!(why.contains("max.connections") && why.contains("at least 1"), "{why}");
    assert!(answers(&broker));
    for (kind, name, change) in [("broker", "all", "message.max.bytes=2000000"), ("client-metrics", "m", "interval.ms=1000")] {
        assert_eq!(coreline(&["config", "set", kind, name, change, "-b", &address]).0, Some(0));
    }
    let listed = vec![
        vec!["client-metrics", "m", "interval.ms", "1000", "client-metrics"],
        vec!["broker", "1", CLOSED, "127.0.0.1:0", "broker"],
        vec!["broker", "all", "message.max.bytes", "2000000", "brokers"],
    ];
    // Kafka takes this, too.
    assert_eq!(set(&format!("{CLOSED}=127.0.0.1:0")).0, Some(0));
    assert!(!answers(&broker), "nobody from this host");
    let (code, _, why) = stored(data.path(), &["list", "broker", "1"]);
    assert!(code == Some(2) && why.contains("omit --data-dir"), "{why}");
    broker.stop();

    let broker = Broker::start(CORELINE, data.path(), &["--shards", "1", "--set", "max.connections.per.ip.overrides=127.0.0.1:9"]);
    assert!(!answers(&broker), "what is stored goes before what is given, as in Kafka");
    let said = broker.log.text();
    assert!(
        said.contains("overrides 127.0.0.1:9 from --set: remove it with `coreline config unset broker 1 max.connections.per.ip.overrides`"),
        "{said}"
    );
    broker.stop();

    assert_eq!(stored(data.path(), &["get", "broker", "1", CLOSED]), (Some(0), "127.0.0.1:0\n".into(), String::new()));
    let (code, table, _) = stored(data.path(), &["list", "broker", "1"]);
    assert!(code == Some(0) && table.lines().count() == 3 && table.contains("broker"), "{table}");
    let (code, whole, why) = stored(data.path(), &["list"]);
    let rows: Vec<Vec<&str>> = whole.lines().skip(1).map(|line| line.split_whitespace().collect()).collect();
    assert_eq!((code, rows), (Some(0), listed), "{why}");
    assert_eq!(stored(data.path(), &["list", "topic"]).1, "", "of that kind nothing is stored");
    assert_eq!(stored(data.path(), &["unset", "broker", "1", CLOSED, "--dry-run"]).0, Some(0));
    assert_eq!(stored(data.path(), &["list", "broker", "1"]).1, table, "only tried");
    let (code, _, why) = stored(data.path(), &["unset", "broker", "1", CLOSED]);
    assert_eq!(code, Some(0), "{why}");
    assert!(!stored(data.path(), &["list", "broker", "1"]).1.contains(CLOSED));
    let (code, found, _) = coreline(&["log", "verify", data.path().to_str().unwrap()]);
    assert_eq!(code, Some(0), "{found}");

    let broker = Broker::start(CORELINE, data.path(), &["--shards", "1"]);
    assert!(answers(&broker));
    broker.stop();
}

#[test]
fn settings_of_a_stopped_broker_are_checked_like_those_of_a_running_one() {
    let data = dir();
    assert!(stored(data.path(), &["list", "broker", "1"]).2.contains("is not a Coreline data directory"));
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "1"]);
    let address = broker.addr.to_string();
    assert_eq!(coreline(&["topic", "create", "t", "-b", &address]).0, Some(0));
    broker.stop();
    for (args, words) in [
        (&["set", "broker", "1", "max.connections=0"][..], "at least 1"),
        (&["set", "broker", "1", "num.partitions=3"], "Cannot update these configs dynamically: [num.partitions]"),
        (&["set", "broker", "2", "max.connections=5"], "This is broker 1"),
        (&["set", "topic", "u", "retention.ms=5"], "topic 'u'"),
        (&["set", "topic", "t", "retention.ms=5000"], "may delete records of topic 't'"),
        (&["set", "broker", "all", "log.retention.ms=30d"], "add --execute"),
        (&["get", "topic", "t", "retention.ms"], "is not stored"),
    ] {
        let (code, _, why) = stored(data.path(), args);
        assert!(code == Some(1) && why.contains(words), "{args:?}: {why}");
    }
    assert_eq!(stored(data.path(), &["set", "topic", "t", "retention.ms=5000", "--execute"]).0, Some(0));
    assert!(stored(data.path(), &["set", "topic", "t", "retention.ms=5s"]).1.contains("unchanged"));
    assert_eq!(stored(data.path(), &["set", "topic", "t", "delete.protection.enable=true"]).0, Some(0));
    assert!(stored(data.path(), &["set", "topic", "t", "retention.ms=1", "--execute"]).2.contains("is protected"));
    assert_eq!(stored(data.path(), &["set", "broker", "all", "num.io.threads=16"]).0, Some(0));
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "1"]);
    let address = broker.addr.to_string();
    assert_eq!(coreline(&["config", "get", "topic", "t", "retention.ms", "-b", &address]).1, "5000\n");
    assert_eq!(coreline(&["config", "get", "broker", "1", "num.io.threads", "-b", &address]).1, "16\n");
    broker.stop();
}

#[test]
fn a_start_without_the_settings_keeps_what_they_kept() {
    let data = dir();
    let shown = |settings: &[&str]| {
        let broker = Broker::start(CORELINE, data.path(), &[&["--shards", "1"], settings].concat());
        let ask = |line: &str| coreline(&Vec::from_iter(line.split(' ').chain(["-b", &broker.addr.to_string()]))).1;
        ask("topic create t --if-not-exists");
        let found = (ask("config get topic t retention.ms") + &ask("config get topic t cleanup.policy"), ask("cluster health"));
        broker.kill();
        found
    };
    let (kept, health) = shown(&["--set=log.retention.hours=-1", "--set=log.cleanup.policy=compact"]);
    assert!(kept == "-1\ncompact\n" && !health.contains("log.retention"), "{kept} {health}");
    let (still, health) = shown(&[]);
    assert!(still == kept && health.contains("log.retention.ms is not in the file, and stays '-1'"), "{still} {health}");
    assert_eq!(shown(&["--set=log.retention.hours=1"]).0, "3600000\ncompact\n");
}

#[test]
fn commands_that_a_deployment_repeats_say_what_there_is() {
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "1", "--set", "message.max.bytes=5000"]);
    let address = broker.addr.to_string();
    for (line, expected, words) in [
        ("topic create t -p 6 -c cleanup.policy=compact", 0, "t created"),
        ("topic create t -p 6 -r 1 -c cleanup.policy=compact --if-not-exists", 0, "t exists ."),
        ("topic create t -p 12 -c cleanup.policy=delete --if-not-exists", 0, "t exists with 6 partitions, cleanup.policy=compact"),
        ("topic add-partitions t --to 6", 0, "t unchanged"),
        ("topic add-partitions t --to 5", 1, "INVALID_PARTITIONS"),
        ("config set broker all num.partitions=3", 1, "write the value into the file of each node"),
        ("config set broker all message.max.bytes=7000", 0, ""),
        ("config list broker", 0, "broker all message.max.bytes 7000 brokers"),
        ("cluster health", 0, "on node 1, message.max.bytes is 7000, a dynamic value that overrides 5000"),
    ] {
        let (code, out, errors) = coreline(&Vec::from_iter(line.split(' ').chain(["-b", &address])));
        let said = Vec::from_iter(out.split_whitespace().chain(["."]).chain(errors.split_whitespace())).join(" ");
        assert!(code == Some(expected) && said.contains(words) && !said.contains("broker 1 message.max.bytes 7000"), "{line}: {said}");
    }
    broker.stop();
}

#[test]
fn a_broker_starts_with_kafkas_server_properties() {
    let data = dir();
    let file = data.path().join("server.properties");
    let text = "process.roles=broker,controller\r\nnode.id=1\r\nlisteners=PLAINTEXT://:9092,CONTROLLER://:9093\r\ncontroller.listener.names=CONTROLLER\r\n\
                log.retention.hours=24\r\nnum.io.threads=8\r\n";
    std::fs::write(&file, text).unwrap();
    let broker = Broker::start(CORELINE, &data.path().join("data"), &["--shards", "1", "--config", file.to_str().unwrap()]);
    let said = broker.log.text();
    let notes: Vec<&str> = said.lines().filter(|line| line.contains("have no effect here")).collect();
    assert!(notes.len() == 1 && notes[0].contains("num.io.threads") && notes[0].contains("process.roles"), "{said}");
    let address = broker.addr.to_string();
    assert_eq!(coreline(&["config", "get", "broker", "1", "log.retention.hours", "-b", &address]).1, "24\n");
    broker.stop();
    let (code, toml, _) = coreline(&["config", "--config", file.to_str().unwrap()]);
    assert!(code == Some(0) && toml.starts_with("# ") && toml.contains("num.io.threads"), "{toml}");
}
