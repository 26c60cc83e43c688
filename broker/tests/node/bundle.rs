//! `coreline debug bundle` on a running node, a dead one and one with a broken configuration: useful, and without secrets or records.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use coreline_testkit::cli::{self, Ran};
use coreline_testkit::{Broker, dir};

use crate::CORELINE;

/// Part of every secret and record.
const MARK: &str = "zq7zq7";

fn run(home: &Path, brokers: &str, line: &str) -> Ran {
    let mut command = cli::command(CORELINE, brokers, &line.split(' ').collect::<Vec<_>>());
    cli::feed(command.current_dir(home).env("SOME_SECRET", MARK), b"")
}

/// Makes a bundle, and checks that each of these files has its text.
#[track_caller]
fn check(home: &Path, options: &str, expected: &[(&str, &str)]) {
    run(home, "", &format!("debug bundle --config node.toml --data-dir data -o bundle.tgz{options}")).ok();
    let (file, mut files) = (File::open(home.join("bundle.tgz")).unwrap(), BTreeMap::new());
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o077, 0);
    for entry in tar::Archive::new(flate2::read::GzDecoder::new(file)).entries().unwrap().map(Result::unwrap) {
        let name = entry.path().unwrap().file_name().unwrap().display().to_string();
        let text = std::io::read_to_string(entry).unwrap();
        assert_eq!(text.lines().find(|line| line.contains(MARK)), None, "{name}");
        files.insert(name, text);
    }
    for (name, part) in [("host-check.json", "severity"), ("files.txt", "journal")].iter().chain(expected) {
        assert!(files.get(*name).is_some_and(|text| text.contains(part)), "{name}: {:?}\n{}", files.get(*name), files["summary.txt"]);
    }
    fs::remove_file(home.join("bundle.tgz")).unwrap();
}

#[test]
fn a_bundle_has_what_can_be_had_and_no_secret_or_record() {
    let home = dir();
    let (home, key) = (home.path(), MARK.repeat(8));
    let (config, token) = (home.join("node.toml"), home.join("token"));
    fs::write(&token, format!("token-of-the-admin-{MARK}")).unwrap();
    let settings = format!(
        "listeners = '127.0.0.1:0'\nadmin.listen = '127.0.0.1:0'\nadmin.token.file = {token:?}\ndelegation.token.secret.key = '{key}'\n"
    );
    fs::write(&config, settings).unwrap();
    let arguments = ["--config", config.to_str().unwrap(), "--set", "num.partitions=7", "--set", "log.level=trace"];
    let broker = Broker::start(CORELINE, &home.join("data"), &arguments);
    for line in [
        "topic create orders",
        &format!("produce orders -k {MARK} -v {MARK}"),
        "consume orders -e",
        "user create ann --password-file token",
    ] {
        run(home, &broker.addr.to_string(), line).ok();
    }
    let running = [
        ("settings.toml", "num.partitions = 7"),
        ("health.json", "\"healthy\": true"),
        ("metrics.txt", "messagesin_total{topic=\"orders\"} 1"),
        ("latency.txt", "topic 'orders'"),
        ("broker.log", "connection ended"),
    ];
    check(home, "", &running);

    broker.kill();
    fs::write(home.join("err"), format!("key {key}\n+ export PASSWORD={MARK}\nhttps://u:{MARK}@idp/\nlast words\n")).unwrap();
    fs::remove_file(&token).unwrap();
    let dead = [
        ("summary.txt", "no broker runs"),
        ("settings.toml", "(hidden)"),
        ("service.log", "last words"),
        ("start-check.txt", "admin.token.file"),
    ];
    check(home, " --log err", &dead);
    fs::write(&config, format!("ssl.key.password = \"{MARK}\n[")).unwrap();
    check(home, "", &[("summary.txt", "the configuration is invalid")]);

    fs::write(home.join("0.log"), b"\0\0\x02record").unwrap();
    run(home, "", "debug bundle --data-dir data --log 0.log").fails(2, "not text");
    run(home, "", "debug bundle --data-dir data -o err").fails(1, "exists");
}
