//! Everything that a broker keeps, as sorted lines: topics with their settings and ends, every record, committed offsets, settings, quotas,
//! users and ACLs. And the files of a release: its data directories and what was in them.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::Path;

use coreline_testkit::Broker;
use serde_json::Value;

use super::nodes::program;

/// The topic that an archive has left with an open transaction, and with a committed record after it.
const OPEN: &str = "open-transaction";

/// Unpacks a data directory. Zeros, which are most of a journal, become holes.
pub(crate) fn unpack(archive: &Path, into: &Path) {
    let mut archive = tar::Archive::new(zstd::stream::read::Decoder::new(File::open(archive).unwrap()).unwrap());
    for entry in archive.entries().unwrap() {
        let mut entry = entry.unwrap();
        let path = into.join(entry.path().unwrap());
        assert!(path.starts_with(into) && !path.to_string_lossy().contains(".."), "{}", path.display());
        if entry.header().entry_type().is_dir() {
            std::fs::create_dir_all(&path).unwrap();
            continue;
        }
        let (mut file, mut block, zeros) = (File::create(&path).unwrap(), vec![0u8; 1 << 16], vec![0u8; 1 << 16]);
        loop {
            match entry.read(&mut block).unwrap() {
                0 => break,
                n if block[..n] == zeros[..n] => drop(file.seek(SeekFrom::Current(n as i64)).unwrap()),
                n => file.write_all(&block[..n]).unwrap(),
            }
        }
        file.set_len(entry.size()).unwrap();
    }
}

/// A compressed text.
pub(crate) fn file(path: &Path) -> String {
    let bytes = std::fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    String::from_utf8(zstd::stream::decode_all(&bytes[..]).unwrap()).unwrap()
}

/// Writes it.
pub(crate) fn write(path: &Path, text: &str) {
    std::fs::write(path, zstd::stream::encode_all(text.as_bytes(), 19).unwrap()).unwrap();
}

/// What is missing and what is new; `None` when both are the same.
pub(crate) fn differences(expected: &str, found: &str) -> Option<String> {
    let only = |a: &str, b: &str| {
        let b: std::collections::BTreeSet<&str> = b.lines().collect();
        let all: Vec<&str> = a.lines().filter(|line| !b.contains(line)).collect();
        (all.len(), all.into_iter().take(20).collect::<Vec<_>>().join("\n"))
    };
    let ((gone, missing), (new, strange)) = (only(expected, found), only(found, expected));
    let (before, now) = (expected.lines().count(), found.lines().count());
    let text = format!("{before} lines became {now}; {gone} are gone, such as\n{missing}\nand {new} are new, such as\n{strange}");
    (expected != found).then_some(text)
}

/// The answer of a command in JSON: one value, or one per line.
pub(crate) fn ask(broker: &Broker, args: &[&str]) -> Vec<Value> {
    let output = program().args(args).arg("--json").env("CORELINE_BROKERS", broker.addr.to_string()).output().unwrap();
    assert!(output.status.success(), "{args:?}: {}\n{}", String::from_utf8_lossy(&output.stderr), broker.log.text());
    let values = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>().map(Result::unwrap);
    values.flat_map(|value| if let Value::Array(all) = value { all } else { vec![value] }).collect()
}

/// A line from some fields, by name: others may come.
fn line(what: &str, value: &Value, fields: &[&str]) -> String {
    let shown: Vec<String> = fields.iter().filter(|f| !value[**f].is_null()).map(|f| format!("{f}={}", value[*f])).collect();
    format!("{what} {}", shown.join(" "))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

/// Settings that were set on something.
fn settings(what: &str, configs: &[Value], source: &str) -> Vec<String> {
    configs.iter().filter(|config| config["source"] == source).map(|config| line(what, config, &["name", "value"])).collect()
}

/// Users, whether each logs in with its password and with another one, and ACLs.
fn access(broker: &Broker, login: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for user in ask(broker, &["user", "list"]) {
        let name = text(&user["name"]);
        for (mechanism, password) in [(256, "password-of"), (512, "password-of"), (256, "wrong")] {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, format!("{password}-{name}")).unwrap();
            let settings = [
                "security.protocol=SASL_PLAINTEXT".to_owned(),
                format!("sasl.mechanism=SCRAM-SHA-{mechanism}"),
                format!("sasl.username={name}"),
                format!("sasl.password.location={}", file.path().display()),
            ];
            let listed = program()
                .args(["topic", "list", "--json", "-b", login])
                .args(settings.iter().flat_map(|setting| ["-X", setting]))
                .output()
                .unwrap();
            assert_eq!(listed.status.success(), password != "wrong", "{name}: {}", String::from_utf8_lossy(&listed.stderr));
            let topics = listed.status.success().then(|| serde_json::from_slice::<Vec<Value>>(&listed.stdout).unwrap());
            let topics = topics.as_ref().map(|topics| topics.iter().map(|topic| text(&topic["name"])).collect::<Vec<_>>());
            lines.push(format!("user {name} with SHA-{mechanism} and {password}-{name} sees {topics:?}"));
        }
    }
    if !lines.is_empty() {
        lines.extend(
            ask(broker, &["acl", "list"])
                .iter()
                .map(|acl| line("acl", acl, &["principal", "permission", "operation", "resource", "name", "pattern", "host"])),
        );
    }
    lines
}

/// Does the jobs that share groups have not finished, and lists them. This changes the state, so it comes last.
pub(crate) fn finish_jobs(broker: &Broker) -> String {
    let mut lines = Vec::new();
    for group in ask(broker, &["group", "list"]).iter().filter(|group| group["type"] == "share") {
        let name = text(&group["group"]);
        let described = &ask(broker, &["group", "describe", name])[0];
        let unfinished = described["total_lag"].to_string();
        // The archives have one topic for each share group.
        let topic = text(&described["partitions"][0]["topic"]);
        let jobs = ask(broker, &["consume", topic, "--share", "-g", name, "-n", &unfinished, "--timeout-ms", "60000"]);
        lines.extend(jobs.iter().map(|job| line(&format!("unfinished {name} {topic}"), job, &["partition", "offset", "value"]) + "\n"));
    }
    lines.sort_unstable();
    lines.concat()
}

/// Everything else.
pub(crate) fn of(broker: &Broker, login: &str) -> String {
    ask(broker, &["cluster", "health", "--wait"]);
    let mut lines = vec![line("cluster", &ask(broker, &["cluster", "info"])[0], &["cluster_id"])];
    for topic in ask(broker, &["topic", "list", "--internal"]) {
        let name = text(&topic["name"]);
        let described = &ask(broker, &["topic", "describe", name])[0];
        lines.push(line("topic", described, &["name", "id", "internal"]));
        lines.extend(settings(&format!("setting topic {name}"), described["configs"].as_array().unwrap(), "topic"));
        if described["internal"] == true {
            // Its records are what the groups say; how many there are changes with time.
            continue;
        }
        if name == OPEN {
            // Waits until the transaction has timed out.
            ask(broker, &["consume", name, "-n", "1"]);
        }
        // A marker may be written more than once, so that topic has no certain end.
        for partition in described["partitions"].as_array().unwrap().iter().filter(|_| name != OPEN) {
            lines.push(line(&format!("partition {name}"), partition, &["partition", "start", "end"]));
        }
        let fields = ["partition", "offset", "timestamp", "timestamp_type", "key", "key_base64", "value", "value_base64", "headers"];
        let read = |isolation| ask(broker, &["consume", name, "-e", "--isolation", isolation]);
        lines.extend(read("committed").iter().map(|record| line(&format!("record {name}"), record, &fields)));
        if name.contains("transaction") {
            lines.extend(read("uncommitted").iter().map(|record| line(&format!("uncommitted {name}"), record, &fields)));
        }
    }
    for group in ask(broker, &["group", "list"]) {
        let name = text(&group["group"]);
        lines.push(line("group", &group, &["group", "type"]));
        let offsets = ask(broker, &["offsets", "get", "-g", name]);
        lines.extend(offsets.iter().map(|offset| line(&format!("offset {name}"), offset, &["topic", "partition", "offset", "metadata"])));
        if group["type"] == "streams" {
            let members = ask(broker, &["group", "members", name]);
            lines.extend(members.iter().map(|member| line(&format!("member {name}"), member, &["member", "process", "active", "standby"])));
        }
        lines.extend(settings(&format!("setting group {name}"), &ask(broker, &["config", "list", "group", name]), "group"));
    }
    lines.extend(settings("setting broker", &ask(broker, &["config", "list", "broker", "1"]), "broker"));
    let quotas = ask(broker, &["quota", "list"]);
    lines.extend(quotas.iter().map(|quota| format!("quota {quota}")));
    lines.extend(access(broker, login));
    lines.sort_unstable();
    lines.iter().map(|line| format!("{line}\n")).collect()
}
