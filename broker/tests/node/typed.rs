//! What people type into a shell: every example of the help, Kafka's own options, patterns, files of offsets as they come, names that want
//! to be output.

use std::path::Path;
use std::process::{Command, Stdio};

use coreline_cli::examples::EXAMPLES;
use coreline_testkit as testkit;
use coreline_testkit::speed::judge;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::TempDir;

use crate::CORELINE;
use crate::security::asking::until;

/// Somebody at a shell, with a broker whose files are in `coreline-data`.
struct Typist {
    home: TempDir,
    broker: Option<testkit::Broker>,
}

/// What came of a line.
struct Said {
    line: String,
    code: Option<i32>,
    out: String,
    err: String,
}

impl Said {
    fn ok(self) -> String {
        assert_eq!(self.code, Some(0), "`{}`\n{}\n{}", self.line, self.out, self.err);
        self.out
    }

    fn fails(self, code: i32, part: &str) {
        assert_eq!(self.code, Some(code), "`{}`\n{}\n{}", self.line, self.out, self.err);
        assert!(self.err.contains(part), "`{}` should say {part:?}:\n{}", self.line, self.err);
    }

    fn notes(self, part: &str) -> String {
        assert!(self.err.contains(part), "`{}` should say {part:?}:\n{}", self.line, self.err);
        self.ok()
    }
}

impl Typist {
    fn new() -> Typist {
        let home = testkit::dir();
        let settings = ["--shards", "1", "--set", "offsets.topic.num.partitions=4", "--set", "group.initial.rebalance.delay.ms=0"];
        let broker = testkit::Broker::start(CORELINE, &home.path().join("coreline-data"), &settings);
        Typist { home, broker: Some(broker) }
    }

    fn types(&self, line: &str) -> Said {
        let programs = Path::new(CORELINE).parent().expect("a folder");
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
        let mut command = Command::new("bash");
        command.args(["-o", "pipefail", "-c", line]).current_dir(self.home.path()).env("HOME", self.home.path()).env("PATH", path);
        command.env_remove("XDG_CONFIG_HOME").env_remove("CORELINE_PROFILE").stdin(Stdio::null());
        if let Some(broker) = &self.broker {
            command.env("CORELINE_BROKERS", broker.addr.to_string());
        }
        let output = command.output().expect("bash runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Said { line: line.to_string(), code: output.status.code(), out: text(&output.stdout), err: text(&output.stderr) }
    }

    fn json(&self, line: &str) -> Value {
        let out = self.types(&format!("{line} --json")).ok();
        serde_json::from_str(&out).unwrap_or_else(|error| panic!("`{line}` prints JSON: {error}\n{out}"))
    }
}

/// The examples are a session from the first to the last.
#[test]
fn every_example_of_the_help_works_as_typed() {
    let mut typist = Typist::new();
    // Recovery needs a cluster that has lost its voters: see `tests/cluster`. Tokens need a login: see `tests/security`.
    // Transactions need a producer: see `tests/tools`. Tiered storage needs a store: see `tests/cluster`.
    // `dev` runs until it is stopped: see `dev.rs`. `ready` needs the admin listener: see `tests/console`.
    let is_elsewhere = |command: &str| {
        ["cluster recover", "dev", "ready"].contains(&command)
            || ["token ", "transaction ", "tier ", "standby "].iter().any(|of| command.starts_with(of))
    };
    // A migration and a standby need a second cluster, and giving up a disk a second disk: see `tests/cluster`.
    for (command, lines) in EXAMPLES.iter().filter(|(command, _)| !is_elsewhere(command) && !["migrate", "log give-up"].contains(command)) {
        if command.starts_with("log ")
            && let Some(broker) = typist.broker.take()
        {
            broker.stop();
        }
        for line in *lines {
            // Another broker would take the ports of somebody else: its options are read, and it is not started.
            let typed = if *command == "serve" { line.replace("coreline serve", "coreline config") } else { line.to_string() };
            // Only root may create a directory there.
            let said = typist.types(&typed.replace("--data-dir /var/lib/", "--data-dir "));
            assert!(!said.err.contains("error"), "`{line}`: {}", said.err);
            said.ok();
        }
    }
}

#[test]
fn lag_patterns_and_kafkas_options() {
    let typist = Typist::new();
    let types = |line: &str| typist.types(line);
    types("coreline topic --create --topic shop-a --partitions 2 --replication-factor 1").ok();
    types("coreline topic create shop-b other _schemas").ok();
    types("for t in shop-a shop-b other; do seq 10 | coreline produce $t -p 0; done").ok();
    types("coreline offsets commit one shop-a:0=4 shop-b:0=9 && coreline offsets commit two shop-a:0=10 && coreline offsets commit 'a*b' other:0=1").ok();

    // Lag of all groups at once, and of some.
    let rows = typist.json("coreline group lag");
    let shown = |row: &Value| {
        let text = |key: &str| row[key].as_str().unwrap_or("-").to_string();
        (text("group"), text("topic"), row["lag"].as_i64().unwrap_or(-1), row["total_lag"].as_i64().unwrap_or(-1))
    };
    let of = |group: &str, topic: &str, lag, total| (group.to_string(), topic.to_string(), lag, total);
    let all: Vec<_> = rows.as_array().expect("rows").iter().map(shown).collect();
    assert_eq!(all, [of("a*b", "other", 9, 9), of("one", "shop-a", 6, 7), of("one", "shop-b", 1, 7), of("two", "shop-a", 0, 0)]);
    assert_eq!(typist.json("coreline group lag 't*'").as_array().map(Vec::len), Some(1));
    assert_eq!(typist.json("coreline group describe -r 'o.e|two'").as_array().map(Vec::len), Some(2));
    assert_eq!(typist.json("coreline group --describe --all-groups").as_array().map(Vec::len), Some(3));
    assert_eq!(typist.json("coreline group describe 'a*b'").as_array().map(Vec::len), Some(1));
    types("coreline group describe 'x*'").fails(1, "no group matches 'x*'");
    types("coreline group describe").fails(2, "--all");
    types("coreline group list --state idle").fails(2, "'idle' is not a group state");

    // A pattern shows first what it hits, and spares what belongs to the cluster.
    let names = |rows: &Value| {
        rows.as_array().expect("rows").iter().map(|r| r["name"].as_str().unwrap_or_default().to_string()).collect::<Vec<_>>()
    };
    assert_eq!(names(&typist.json("coreline topic describe 'shop-?'")), ["shop-a", "shop-b"]);
    let planned = types("coreline topic delete '*'").notes("add --execute to delete 3 topics with all records");
    assert!(planned.contains("would be deleted") && !planned.contains("_"), "{planned}");
    types("coreline topic delete '*'").notes("skipped topics that belong to the cluster or its tools: __consumer_offsets, _schemas");
    assert_eq!(names(&typist.json("coreline topic list")).len(), 4);
    types("coreline topic delete 'shop-*' --execute").ok();
    assert_eq!(names(&typist.json("coreline topic list")), ["_schemas", "other"]);
    types("coreline topic delete other --dry-run").notes("nothing was deleted");
    types("coreline topic delete \"$UNSET\"").fails(2, "the name is empty; is a shell variable unset?");
    types("coreline topic delete 'none*'").fails(1, "no topic matches 'none*'");
    types("coreline group delete '*o*'").notes("add --execute to delete 2 groups");
    types("coreline group --delete --group one --group two").ok();
    assert_eq!(typist.json("coreline group list").as_array().map(Vec::len), Some(1));

    // Settings of every kind; without a name of all of them.
    types(
        "coreline config --alter --entity-type topics --entity-name other --add-config retention.ms=500000,cleanup.policy=[compact,delete] \
         --execute",
    )
    .ok();
    types("coreline config set client-metrics apps interval.ms=60000").ok();
    types("coreline config set broker-logger 1 root=WARN").ok();
    let set = types("coreline config list").ok();
    for part in ["client-metrics  apps", "retention.ms", "compact,delete", "broker "] {
        assert!(set.contains(part), "{part}:\n{set}");
    }
    assert_eq!(types("coreline config get broker-logger 1 root").ok(), "WARN\n");
    types("coreline config unset client-metrics apps interval.ms").ok();
    types("coreline config unset topic other retention.mss").fails(1, "there is no setting 'retention.mss'");
}

#[test]
fn offsets_come_from_files_as_they_are() {
    let typist = Typist::new();
    let types = |line: &str| typist.types(line);
    let topic = "order-service-payment-events.v1";
    types(&format!(
        "coreline topic create {topic} c1 -p 2 && seq 100 | coreline produce {topic} -p 0 && seq 100 | coreline produce c1 -p 0"
    ))
    .ok();
    let committed = || {
        let rows = typist.json("coreline offsets get -g g");
        rows.as_array().expect("rows").iter().map(|row| row["offset"].as_i64().unwrap_or(-1)).collect::<Vec<_>>()
    };
    let utf16: Vec<u8> = format!("\u{feff}{topic};0;5\r\nc1;0;6\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let files: [(&str, Vec<u8>); 4] = [
        ("Kafka's export", format!("\"{topic}\",0,5\nc1,0,6\n\n").into_bytes()),
        ("a mark and Windows' line ends", format!("\u{feff}{topic},0,5\r\nc1,0,6\r\n").into_bytes()),
        ("a spreadsheet", format!("Offsets;;\r\n;;\r\nTopic;Partition;Offset\r\n{topic};0;5\r\nc1;0;6\r\n").into_bytes()),
        ("UTF-16", utf16),
    ];
    for (name, bytes) in files {
        types(&format!("coreline offsets commit g {topic}:0=80 c1:0=80")).ok();
        std::fs::write(typist.home.path().join("offsets"), bytes).expect("written");
        types("coreline group reset g --from-file offsets --execute").ok();
        assert_eq!(committed(), [6, 5], "{name}");
    }
    // What is printed is read: the plan says where to go, not where it was.
    for plan in ["--shift 10", "--shift 10 --json", "--shift 10 --export"] {
        types(&format!("coreline offsets commit g {topic}:0=50 c1:0=50 && coreline group reset g {plan} > plan")).ok();
        types("coreline group reset g --from-file - --execute < plan").ok();
        assert_eq!(committed(), [60, 60], "{plan}");
    }
    types("printf 'c1,0,1\\nc1;0\\n' | coreline group reset g --from-file -")
        .fails(2, "standard input: line 2: 'c1;0' is not TOPIC PARTITION OFFSET");
    types("coreline group reset g --from-file none").fails(2, "none: ");
    types("coreline group reset gg -t c1 --to-earliest").notes("group 'gg' does not exist yet");
    types("coreline group reset g --to '@2026-01-01'").notes("'2026-01-01' is read as UTC; use '2026-01-01 local'");
}

#[test]
fn work_that_ends_in_the_middle_says_how_far_it_came() {
    let typist = Typist::new();
    let broker = typist.broker.as_ref().expect("a broker");
    let words = ["topic", "delete", "--if-exists"];
    let child = testkit::cli::command(CORELINE, broker.addr, &words).args((1..=60_000).map(|n| format!("x{n}"))).spawn().expect("starts");
    let answered = || {
        let (_, metrics) = broker.http("GET /metrics HTTP/1.1");
        let lines = metrics.lines().filter(|line| line.starts_with("coreline_requests_total") && line.contains("\"DeleteTopics\""));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum::<f64>()
    };
    // The command sends one request after the other, so it has read the earlier answers.
    until("the first deletions", || (answered() >= 2.0).then_some(()));
    kill(Pid::from_raw(child.id() as i32), Signal::SIGINT).unwrap();
    let said = testkit::cli::ended(child, &words);
    let of = |status: &str| said.out.lines().filter(|line| line.ends_with(status)).count();
    let (done, unknown, rest) = (of("does not exist"), of("unknown"), of("not done"));
    assert!(done > 0 && rest > 0 && done + unknown + rest == 60_000, "{done} {unknown} {rest}\n{}", said.err);
    said.fails(130, &format!("{rest} not done: the command ended early"));
}

#[test]
fn names_do_not_write_output_of_their_own() {
    let typist = Typist::new();
    typist.types("coreline topic create t -p 1").ok();
    let group = "x\u{1b}[31mred\nSTATE  ok\u{202e}";
    let quoted = format!("$'{}'", group.replace('\n', "\\n"));
    typist.types(&format!("coreline offsets commit {quoted} t:0=0")).ok();
    for line in ["group list", "group lag", &format!("group describe {quoted}"), &format!("group delete {quoted} --dry-run")] {
        let said = typist.types(&format!("coreline {line}"));
        let all = format!("{}{}", said.out, said.err);
        assert!(all.contains("x\\u{1b}[31mred\\nSTATE"), "{line}: {all:?}");
        assert!(!all.contains(['\u{1b}', '\u{202e}']) && !all.contains("\nSTATE"), "{line}: {all:?}");
    }
    let missing = typist.types("coreline group describe $'no\\nsuch\\e[31m'");
    assert_eq!(missing.err.lines().count(), 1, "{:?}", missing.err);
    assert_eq!(typist.json("coreline group lag")[0]["group"], group, "JSON loses nothing");
}

#[test]
fn the_tab_key_knows_topics_and_groups() {
    let typist = Typist::new();
    typist.types("coreline topic create orders other payments && coreline offsets commit shop orders:0=0").ok();
    let complete = |words: &str| {
        let count = words.split(' ').count() - 1;
        let last = words.rsplit(' ').next().unwrap_or_default();
        let line = format!(
            "source <(coreline completions bash); COMP_WORDS=({}); COMP_CWORD={count}; _clap_complete_coreline coreline '{last}' '' ; printf '%s ' ${{COMPREPLY[@]}}",
            words.split(' ').map(|word| format!("'{word}'")).collect::<Vec<_>>().join(" ")
        );
        let said = typist.types(&line);
        assert_eq!(said.err, "", "{words}");
        said.out.trim().to_string()
    };
    assert_eq!(complete("coreline topic describe o"), "orders other");
    assert_eq!(complete("coreline consume pay"), "payments");
    assert_eq!(complete("coreline group describe s"), "shop");
    assert_eq!(complete("coreline config list topic pay"), "payments");
    assert_eq!(complete("coreline topic add"), "add-partitions");
    // A cluster that does not answer keeps nobody waiting.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let started = std::time::Instant::now();
    assert_eq!(complete(&format!("coreline topic describe -b {} o", silent.local_addr().expect("an address"))), "");
    judge("a completion beside a silent cluster", vec![started.elapsed()], std::time::Duration::from_secs(5));
}
