//! `neighbours` on a real broker: each neighbour works, nothing stays behind, and a row without evidence cannot tell.

use std::path::Path;
use std::process::Command;

use coreline_testkit::{PATIENCE, needs, process, turn};
use serde_json::{Value, json};

use crate::site::Site;
use crate::{beside, schema_check};

/// No backlog that a debug build needs long for. At the default rate that leaves too few samples for a p99.
const SHORT: &str = "--duration 1 --warmup 0 --partitions 20 --in-flight 2 --quiet --json n.json";
const CLIENT: &str = "security.protocol=SASL_SSL\nssl.ca.location=ca.pem\nsasl.username=load\nsasl.password=long enough\n";

fn run(program: &Path, dir: &Path, line: &str) -> (Option<i32>, String) {
    let out = process::run(Command::new(program).args(line.split_whitespace()).current_dir(dir), PATIENCE).expect("it ends");
    (out.status.code(), String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned())
}

/// The rows of the first target.
fn rows(text: &str) -> Vec<Value> {
    let result: Value = serde_json::from_str(text).expect("JSON");
    schema_check::hold("neighbours", &result);
    result["targets"][0]["rows"].as_array().expect("rows").clone()
}

/// A row is only measured once its neighbour has done some work. On a slow host it may do no more within the one second.
#[track_caller]
fn was_measured(row: &Value) {
    let has_work = row["count"].as_u64() > Some(0) || row["neighbour"] == "alone";
    let why = if has_work { "100 samples are too few for a p99" } else { "the neighbour got nothing done in the measured phase" };
    assert!(row["cannot_tell"].as_str().is_some_and(|text| text.starts_with(why)), "{row}");
    assert!(row["samples"] == 100 && row["p50_ns"].is_u64() && row["p99_ns"].is_null(), "{row}");
    assert_eq!(row["left_behind"], json!([]), "{row}");
}

#[test]
fn each_neighbour_works_on_a_running_broker_and_leaves_nothing_behind() {
    let _turn = turn::alone();
    let made = rcgen::generate_simple_self_signed(["localhost".into()]).expect("a key");
    let key = made.signing_key.serialize_pem() + &made.cert.pem();
    let files = [("ca.pem", &made.cert.pem()[..]), ("key.pem", &key), ("client", CLIENT)];
    let Some(site) = Site::start(&files, "--set listeners=SASL_SSL://localhost:0 --set ssl.keystore.location=key.pem") else { return };
    let address = format!("localhost:{}", site.broker.addr.port());

    let (code, said) = site.bench(&format!("neighbours -b {address} -F client {SHORT}"));
    assert_eq!(code, Some(4), "{said}");
    let all = rows(&site.text("n.json"));
    let names: Vec<&str> = all.iter().filter_map(|row| row["neighbour"].as_str()).collect();
    assert_eq!(names, ["alone", "recompression", "zstd", "quota", "stalled-reader", "logins", "rebalances", "metadata"], "{said}");
    all.iter().for_each(was_measured);
    for what in ["topic", "group", "quota"] {
        let listed = site.coreline(&format!("{what} list -b {address} -F client"));
        assert!(!listed.contains("coreline-bench-"), "{listed}");
    }

    let logins = format!("--logins {address},config=client");
    let (_, said) = site.bench(&format!("neighbours logins -b {address} -F client {logins} {SHORT}"));
    assert!(said.contains("logins/s"), "{said}");

    let (code, said) = site.bench(&format!("neighbours alone -b {address} -F client --rate 1k {SHORT}"));
    let alone = &rows(&site.text("n.json"))[0];
    assert!(code == Some(0) && alone["samples"] == 1_000 && alone["p99_ns"].is_u64(), "{said}");
}

#[test]
fn a_broker_that_it_starts_gets_a_listener_for_logins_and_one_without_cannot_tell() {
    let _turn = turn::shared();
    let Some(bench) = beside::bench() else { return };
    let dir = tempfile::tempdir().expect("a directory");
    let targets = "--target coreline,shards=1 --target coreline,shards=1,tls --commit abc";
    let (code, said) = run(bench, dir.path(), &format!("neighbours logins {targets} --data-root . {SHORT}"));
    assert!(code == Some(4) && said.contains("cannot tell: the neighbour did not start: it needs a listener with TLS and SCRAM"), "{said}");
    let text = std::fs::read_to_string(dir.path().join("n.json")).expect("written");
    was_measured(&rows(&text)[0]);
    assert!(text.contains("\"commit\":\"abc\"") && !text.contains("server.pem"), "{text}");
}

#[test]
fn wrong_input_is_refused_before_anything_is_measured() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("plain"), "security.protocol=PLAINTEXT\n").expect("written");
    // No request reaches it.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let at = listener.local_addr().expect("bound");
    for (line, wanted) in [
        ("noisy", "possible values: alone, recompression"),
        ("--rate 0.5", "must be a whole number from 1 to 10000"),
        ("--duration 1h", "--duration"),
        ("--partitions 1500", "or a multiple of that"),
        ("--target coreline -F plain", "-F is for a running server"),
        (&format!("--logins {at},config=plain"), "--logins: it is for one target HOST:PORT"),
        (&format!("-b {at} --logins {at}"), "--logins: write HOST:PORT,config=FILE"),
        (&format!("-b {at} --logins {at},config=plain"), "needs security.protocol=SASL_SSL and a SCRAM mechanism"),
        (&format!("-b {at} --server-cpus 0"), "--server-cpus: not possible for a running server"),
    ] {
        let (code, said) = run(Path::new(env!("CARGO_BIN_EXE_coreline-bench")), dir.path(), &format!("neighbours {line}"));
        assert!(code == Some(2) && said.contains(wanted), "{line}: {code:?}: {said}");
    }
}

#[test]
fn the_baseline_judges_each_row_by_20_ms_or_kafkas_p99() {
    needs!("python3");
    let target = |p99_ms: [u64; 3]| {
        let row = |(name, ms): (&str, u64)| json!({"neighbour": name, "p99_ns": ms * 1_000_000, "work": "some", "cannot_tell": null});
        json!({"target": {}, "rows": Vec::from_iter(["zstd", "quota", "logins"].into_iter().zip(p99_ms).map(row))})
    };
    let result = json!({"rate": 1, "duration_s": 1, "partitions": 1, "host": {}, "targets": [target([5, 5, 300]), target([20, 21, 30])]});
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("neighbours.json"), result.to_string()).expect("written");
    let (code, said) = run(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/baseline/table")), dir.path(), "--print .");
    assert_eq!(code, Some(0), "{said}");
    for (name, verdict) in [("zstd", "met"), ("quota", "missed"), ("logins", "met, and a tenth of Kafka's"), ("metadata", "cannot tell")] {
        assert!(
            said.lines().any(|line| line.contains(&format!("(`{name}`)")) && line.contains(&format!("| {verdict} |"))),
            "{name}: {said}"
        );
    }
}
