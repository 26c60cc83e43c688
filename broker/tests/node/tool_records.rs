//! `coreline produce` and `consume` as people use them: input of every make, records copied without loss, signals, a broker that restarts,
//! and the options of other tools.

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Child;
use std::sync::Arc;

use coreline_testkit as testkit;
use coreline_testkit::cli::{self, Ran, ended};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::CORELINE;

fn run(addr: SocketAddr, args: &[&str], input: &[u8]) -> Ran {
    cli::run(CORELINE, addr, args, input)
}

fn signal(child: &Child, signal: Signal) {
    kill(Pid::from_raw(child.id() as i32), signal).expect("it runs");
}

fn lines(child: &mut Child) -> impl FnMut() -> String + use<> {
    let mut out = BufReader::new(child.stdout.take().expect("piped"));
    move || {
        let mut line = String::new();
        out.read_line(&mut line).expect("a line");
        line
    }
}

#[test]
fn input_of_every_make() {
    let data = testkit::dir();
    let broker = testkit::Broker::start(CORELINE, data.path(), &["--shards", "1"]);
    let at = broker.addr;
    let fresh = |topic: &str, partitions: &str| run(at, &["topic", "create", topic, "-p", partitions], b"").ok();
    let read = |topic: &str| run(at, &["consume", topic, "-e", "-f", "%k{json}=%v{json}\\n"], b"").ok();

    // A line without the delimiter: nothing of it is sent, what stands before it is, and both are said.
    fresh("keyed", "1");
    let bad = b"alice:1\nno delimiter here\n\nbob:2\ncarol:3\n";
    let ran = run(at, &["produce", "keyed", "-K", ":", "--json"], bad);
    let sent: Value = serde_json::from_str(&ran.out).expect("JSON");
    assert_eq!((&sent["records"], &sent["read_to"]), (&1.into(), &1.into()));
    ran.fails_with(1, &["line 2 of the input: it does not contain \":\"; --keyless", "1 record was sent, up to line 1 of the input"]);
    assert_eq!(read("keyed"), "\"alice\"=\"1\"\n");
    run(at, &["produce", "keyed", "-f", "%k:%v\\n"], b"alone").fails_with(1, &["line 1 of the input", "nothing was sent"]);

    // The same file however it was saved.
    let text = "k:ä\r\n\r\nl:\r\n";
    let utf16: Vec<u8> = std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    for (topic, bytes, more) in [
        ("clean", "k:ä\nl:\n".as_bytes().to_vec(), &[][..]),
        ("windows", text.as_bytes().to_vec(), &[]),
        ("marked", ["\u{feff}", text].concat().into_bytes(), &[]),
        ("wide", utf16, &[]),
        ("sheet", "\"k\":ä\r\n:\r\n\"l\":\"\"\r\n".as_bytes().to_vec(), &["--csv"]),
    ] {
        fresh(topic, "1");
        run(at, &[&["produce", topic, "-K", ":"], more].concat(), &bytes).ok();
        assert_eq!(read(topic), "\"k\"=\"ä\"\n\"l\"=\"\"\n", "{topic}");
    }
    // With a format the bytes stay as they are, and a note says so.
    fresh("exact", "1");
    let ran = run(at, &["produce", "exact", "-f", "%v\\n"], b"a\r\n");
    assert!(ran.err.contains("add --text"), "{}", ran.err);
    run(at, &["produce", "exact", "-f", "%v\\n", "--text"], b"a\r\n").ok();
    assert_eq!(read("exact"), "null=\"a\\r\"\nnull=\"a\"\n");

    // Commands with a single record each fill more than one partition.
    fresh("spread", "4");
    for _ in 0..12 {
        run(at, &["produce", "spread", "-v", "x"], b"").ok();
    }
    let offsets: Value = serde_json::from_str(&run(at, &["offsets", "get", "spread", "--json"], b"").ok()).expect("JSON");
    let filled = offsets.as_array().expect("rows").iter().filter(|row| row["offset"] != 0).count();
    assert!(filled > 1, "{offsets}");
}

#[test]
fn records_are_copied_without_loss() {
    let data = testkit::dir();
    let broker = testkit::Broker::start(CORELINE, data.path(), &["--shards", "1"]);
    let at = broker.addr;
    for topic in ["from", "to", "fields"] {
        run(at, &["topic", "create", topic, "-p", "3"], b"").ok();
    }
    // Null, empty, bytes that are no text, and every sign that a format may have.
    let given = [
        r#"{"key":null,"value":"no key","partition":2,"timestamp":1}"#,
        r#"{"key":"","value":"","partition":1,"timestamp":2,"headers":[{"name":"x","value":"a,b=c|d"},{"name":"x","value":""},{"name":"=,\n","value":null}]}"#,
        r#"{"key":"gone|","value":null,"partition":0,"timestamp":3}"#,
        r#"{"key_base64":"/w==","value_base64":"//4KgA==","partition":2,"timestamp":4,"headers":[{"name":"b","value_base64":"gA=="}]}"#,
        r#"{"key":"two\nlines","value":"say \"hi|there\"","partition":1,"timestamp":5}"#,
    ];
    run(at, &["produce", "from", "-f", "json", "--keep-partitions"], given.join("\n").as_bytes()).ok();
    let dump = |topic: &str| {
        let out = run(at, &["consume", topic, "-e", "--json"], b"").ok();
        assert_eq!(out, run(at, &["consume", topic, "-e", "-f", "json"], b"").ok());
        let mut rows: Vec<Value> = out.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        rows.iter_mut().for_each(|row| row["topic"] = Value::Null);
        rows.sort_by_key(|row| row["timestamp"].as_i64());
        (out, rows)
    };
    let (text, rows) = dump("from");
    assert_eq!(rows.len(), given.len());
    assert_eq!((&rows[1]["headers"][2]["name"], &rows[3]["value_base64"]), (&"=,\n".into(), &"//4KgA==".into()));
    run(at, &["produce", "to", "-f", "json", "--keep-partitions"], text.as_bytes()).ok();
    assert_eq!(dump("to").1, rows);
    let format = "%p %T %h{json}|%k{json}|%v{json}\\n";
    let fields = run(at, &["consume", "from", "-e", "-f", format], b"").ok();
    run(at, &["produce", "fields", "-f", format], fields.as_bytes()).ok();
    assert_eq!(dump("fields").1, rows);
    run(at, &["produce", "to", "-f", "json"], br#"{"key":"k"}"#)
        .fails_with(1, &["line 1 of the input: \"value\" is missing", "nothing was sent"]);
}

#[test]
fn a_signal_says_how_far_it_got() {
    let data = testkit::dir();
    let broker = testkit::Broker::start(CORELINE, data.path(), &["--shards", "1"]);
    let at = broker.addr;
    run(at, &["topic", "create", "many", "-p", "1"], b"").ok();
    for (stop, code) in [(Signal::SIGINT, 130), (Signal::SIGTERM, 143)] {
        let before = run(at, &["consume", "many", "-e"], b"").ok().lines().count();
        // An input that never ends: the signal comes in its middle.
        let mut child = cli::command(CORELINE, at, &["produce", "many", "--verbose"]).spawn().expect("starts");
        let mut stdin = child.stdin.take().expect("piped");
        let writer = std::thread::spawn(move || while stdin.write_all(b"a line\n").is_ok() {});
        lines(&mut child)();
        signal(&child, stop);
        let said = ended(child, &["produce"]).fails_with(code, &["interrupted", "up to line"]);
        writer.join().expect("ends with its reader");
        let number =
            |behind: &str| said.split_once(behind).and_then(|(_, rest)| rest.trim_start().split(' ').next()?.parse::<usize>().ok());
        let sent = number("interrupted;").unwrap_or_else(|| panic!("{said}"));
        assert_eq!(number("up to line"), Some(sent), "{said}");
        assert_eq!(run(at, &["consume", "many", "-e"], b"").ok().lines().count() - before, sent);
    }
    run(at, &["topic", "create", "few", "-p", "1"], b"").ok();
    run(at, &["produce", "few", "-v", "x"], b"").ok();
    for (args, stop, code) in [
        (&["consume", "few"][..], Signal::SIGINT, 0),
        (&["consume", "few"], Signal::SIGTERM, 143),
        (&["consume", "few", "-n", "9"], Signal::SIGINT, 130),
        (&["consume", "few", "-g", "g", "-n", "9"], Signal::SIGTERM, 143),
    ] {
        let mut child = cli::command(CORELINE, at, args).spawn().expect("starts");
        lines(&mut child)();
        signal(&child, stop);
        assert_eq!(ended(child, args).code, Some(code), "{args:?} {stop}");
    }
    assert_eq!(run(at, &["consume", "few", "--timeout-ms", "300"], b"").ok(), "x\n");
}

/// A broker at a given address.
fn serve(at: &str, data: &Path) -> (SocketAddr, Child, Arc<testkit::Log>) {
    let mut command = testkit::command(CORELINE);
    command.args([
        "serve",
        "--shards",
        "1",
        "--listen",
        at,
        "--admin-listen",
        "127.0.0.1:0",
        "--set",
        "group.initial.rebalance.delay.ms=0",
    ]);
    let (child, log) = testkit::spawn(command.arg("--data-dir").arg(data));
    assert!(log.wait_for(" ready").is_some(), "{}", log.text());
    (log.wait_for("listening on ").and_then(|at| at.trim().parse().ok()).expect("an address"), child, log)
}

#[test]
fn a_broker_that_comes_back_is_waited_for() {
    let data = testkit::dir();
    // Another process could take an ephemeral port while the broker is away.
    let (at, mut broker, log) = serve(&format!("127.0.0.1:{}", testkit::probe::free_port()), data.path());
    run(at, &["topic", "create", "live", "-p", "1"], b"").ok();
    let mut readers: Vec<Child> = [&["consume", "live"][..], &["consume", "live", "-g", "readers"]]
        .into_iter()
        .map(|args| cli::command(CORELINE, at, args).spawn().expect("starts"))
        .collect();
    let mut producer = cli::command(CORELINE, at, &["produce", "live"]).spawn().expect("starts");
    let mut stdin = producer.stdin.take().expect("piped");
    let mut outs: Vec<_> = readers.iter_mut().map(lines).collect();
    // Stopped once, killed once; records are written before, while it is away and behind that.
    let mut next = 0;
    for stop in [Signal::SIGTERM, Signal::SIGKILL] {
        let mut write = |count: usize| {
            let from = next;
            next += count;
            (from..next).try_for_each(|i| writeln!(stdin, "{i}")).and_then(|()| stdin.flush()).expect("produce reads on");
            from..next
        };
        for i in write(2) {
            outs.iter_mut().for_each(|line| assert_eq!(line(), format!("{i}\n")));
        }
        signal(&broker, stop);
        testkit::wait(&mut broker, &log);
        let away = write(2);
        #[allow(clippy::disallowed_methods)] // Both ends are to notice that it is away.
        std::thread::sleep(std::time::Duration::from_millis(700));
        broker = serve(&at.to_string(), data.path()).1;
        for i in away.chain(write(2)) {
            outs.iter_mut().for_each(|line| assert_eq!(line(), format!("{i}\n"), "neither lost nor doubled"));
        }
    }
    drop(stdin);
    ended(producer, &["produce", "live"]).ok();
    for reader in readers {
        signal(&reader, Signal::SIGINT);
        ended(reader, &["consume", "live"]).ok();
    }
    let all: String = (0..next).map(|i| format!("{i}\n")).collect();
    assert_eq!(run(at, &["consume", "live", "-e"], b"").ok(), all);
    assert_eq!(run(at, &["consume", "live", "-e", "-g", "readers"], b"").ok(), "", "all is committed");
    broker.kill().expect("it runs");
    broker.wait().expect("ends");
    run(at, &["produce", "live", "-v", "x"], b"").fails_with(1, &["cannot reach any broker"]);
}

#[test]
fn options_of_other_tools() {
    let data = testkit::dir();
    let broker = testkit::Broker::start(CORELINE, data.path(), &["--shards", "1", "--set", "group.initial.rebalance.delay.ms=0"]);
    let at = broker.addr;
    let addr = at.to_string();
    run(at, &["topic", "create", "t-1", "-p", "1"], b"").ok();
    // As typed for Kafka's console tools, with nothing else to say where the cluster is.
    let nowhere: SocketAddr = "127.0.0.1:1".parse().expect("an address");
    let producer =
        ["produce", "--bootstrap-server", &addr, "--topic", "t-1", "--property", "parse.key=true", "--property", "key.separator=:"];
    run(nowhere, &producer, b"a:1\nb:2\n").ok();
    let consumer = ["consume", "--bootstrap-server", &addr, "--topic", "t-1", "--from-beginning", "--max-messages", "1"];
    assert_eq!(run(nowhere, &[&consumer[..], &["--property", "print.key=true"]].concat(), b"").ok(), "a\t1\n");
    run(at, &["consume", "t-1", "--property", "print.timestamp=true"], b"").fails_with(2, &["-f '%T "]);
    // kcat's and rpk's.
    assert_eq!(run(nowhere, &["consume", "-b", &addr, "-t", "t-1", "-o", "beginning", "-c", "1", "-K", ":"], b"").ok(), "a:1\n");
    assert_eq!(run(at, &["consume", "t-*", "-e"], b"").ok(), "1\n2\n");

    // A client's configuration as it is: an option goes before -X, -X before the file.
    let file = data.path().join("client.properties");
    let text =
        format!("\u{feff}# Java's\r\nbootstrap.servers={addr}\r\nkey.serializer=a.b.C\r\ngroup.id=shop\r\nauto.offset.reset=earliest\r\n");
    std::fs::write(&file, text).expect("written");
    let path = file.display().to_string();
    assert_eq!(run(nowhere, &["consume", "t-1", "-e", "--command-config", &path], b"").ok(), "1\n2\n");
    assert_eq!(
        run(nowhere, &["consume", "t-1", "-e", "-F", &path, "-X", "group.id=shop"], b"").ok(),
        "1\n2\n",
        "the file has moved its group"
    );
    assert_eq!(run(nowhere, &["consume", "t-1", "-e", "-F", &path, "-g", "shop"], b"").ok(), "", "the group was there");
    assert_eq!(run(nowhere, &["consume", "t-1", "-e", "-F", &path], b"").ok(), "1\n2\n", "the file has joined its group");
    run(nowhere, &["consume", "t-1", "--share", "-F", &path], b"").fails_with(2, &["group.id is ignored", "--share needs --group"]);
    run(nowhere, &["topic", "list", "-F", &path], b"").ok();
    run(at, &["topic", "list", "-F", &path, "-X", "bootstrap.servers=127.0.0.1:2"], b"").fails_with(1, &["127.0.0.1:2"]);
    run(at, &["topic", "list", "-X", "bootstrap.servers=127.0.0.1:2", "-b", &addr], b"").ok();
    let sent = run(at, &["produce", "t-1", "-v", "x", "--json", "-X", "acks=0"], b"").ok();
    assert!(sent.contains("\"offset\": -1"), "{sent}");
    run(at, &["topic", "list", "-X", "security.protocol=TLS"], b"").fails_with(2, &["is not one of PLAINTEXT, SSL"]);
    run(at, &["topic", "list", "-X", "bootstrap.server=x"], b"").fails_with(2, &["did you mean bootstrap.servers?"]);
}

#[test]
fn a_group_commits_no_record_that_could_not_be_written() {
    let data = testkit::dir();
    let settings = ["--shards", "1", "--set", "offsets.topic.num.partitions=1", "--set", "group.initial.rebalance.delay.ms=0"];
    let broker = testkit::Broker::start(CORELINE, data.path(), &settings);
    run(broker.addr, &["produce", "orders", "--create"], b"a\nb\n").ok();
    let words = ["consume", "orders", "-g", "shop", "-o", "earliest", "-e"];
    let full = std::fs::File::options().write(true).open("/dev/full").expect("Linux has it");
    cli::feed(cli::command(CORELINE, broker.addr, &words).stdout(full), b"").fails(1, "No space left");
    assert_eq!(run(broker.addr, &words, b"").ok(), "a\nb\n");
    assert_eq!(run(broker.addr, &words, b"").ok(), "");
}

#[test]
fn lost_records_replace_the_values_of_a_compacted_topic_only_if_it_is_named() {
    let data = testkit::dir();
    let broker = testkit::Broker::start(CORELINE, data.path(), &["--shards", "1"]);
    run(broker.addr, &["topic", "create", "prices", "-p", "1", "-c", "cleanup.policy=compact"], b"").ok();
    let described: Value = serde_json::from_str(&run(broker.addr, &["topic", "describe", "prices", "--json"], b"").ok()).expect("JSON");
    let lost = serde_json::json!({"topic": "prices", "key": "k", "value": "old", "topic_id": described[0]["id"]}).to_string();
    run(broker.addr, &["topic", "create", "orders"], b"").ok();
    let with_others = format!("{lost}\n{}", serde_json::json!({"topic": "orders", "value": "other"}));
    run(broker.addr, &["produce", "-f", "json"], with_others.as_bytes()).fails(1, "replace newer values");
    assert_eq!(run(broker.addr, &["consume", "orders", "-e"], b"").ok(), "other\n");
    run(broker.addr, &["produce", "prices", "-f", "json"], lost.as_bytes()).ok();
    assert_eq!(run(broker.addr, &["consume", "prices", "-e"], b"").ok(), "old\n");
}
