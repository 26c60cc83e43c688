//! The floor under the load tester and under a stock client.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use coreline_testkit::PATIENCE;
use coreline_testkit::process::{self, Ended};
use coreline_testkit::waiting::uninterrupted;
use coreline_testkit::{needs, turn};
use serde_json::Value;

use crate::schema_check;

const BENCH: &str = env!("CARGO_BIN_EXE_coreline-bench");

#[test]
fn readers_at_the_end_get_every_record_and_the_result_has_its_distance() {
    let _turn = turn::shared();
    let dir = tempfile::tempdir().expect("a directory");
    let line = "run throughput --target floor --floor --rate 100 --duration 1 --warmup 0 --no-probe --quiet --json r.json \
        --set warmup_max_s=0 --set generator.late_limit_us=10000000 --set generator.sent_share_min=0 --set producers.value_bytes=100000 \
        --set consumers.tail.assignment=group";
    let out = process::run(Command::new(BENCH).args(line.split(' ')).current_dir(&dir), PATIENCE).expect("it ends");
    let said = String::from_utf8_lossy(&out.stdout);
    assert!(out.status.success() && said.contains(" 0 lost, 0 duplicates") && said.contains("floor       produce p50"), "{out:?}");
    let result: Value = serde_json::from_slice(&fs::read(dir.path().join("r.json")).expect("a result")).expect("JSON");
    schema_check::hold("run", &result);
    assert!(result["limit"]["cause"].is_string(), "{said}");
}

#[test]
fn each_share_group_gets_each_record_once() {
    let _turn = turn::shared();
    for is_exact in [false, true] {
        let line = format!(
            "run queue-small-polls --target floor --floor --rate 500 --duration 1 --warmup 0 --no-probe --quiet --set warmup_max_s=0 \
            --set generator.late_limit_us=10000000 --set generator.sent_share_min=0 --set topic.partitions=3 --set producers.linger_ms=200 \
            --set consumers.workers.copies=2 --set consumers.workers.record_limit={is_exact}"
        );
        let out = process::run(Command::new(BENCH).args(line.split(' ')), PATIENCE).expect("it ends");
        let said = String::from_utf8_lossy(&out.stdout);
        assert!(out.status.success() && said.contains(" 0 lost, 0 duplicates") && said.contains("floor       e2e p50"), "{line}: {out:?}");
    }
}

#[test]
fn kcat_reads_each_offset_of_a_backlog_once() {
    needs!("kcat");
    let _turn = turn::shared();
    let dir = tempfile::tempdir().expect("a directory");
    let (log, began) = (dir.path().join("log"), Instant::now());
    let output = File::create(&log).expect("a file");
    let mut floor = Ended::logging_to(Command::new(BENCH).args(["floor", "--listen", "127.0.0.1:0"]), output).expect("it runs");
    let address = loop {
        if let Some((first, _)) = fs::read_to_string(&log).expect("its log").split_once(';') {
            break first.trim_start_matches("listening on ").to_owned();
        }
        assert!(began.elapsed() < PATIENCE, "the floor does not start");
        assert_eq!(floor.wait(Duration::from_millis(10)), Ok(None));
    };
    let mut browser = TcpStream::connect(&address).expect("it listens");
    browser.write_all(b"GET / HTTP/1.1\r\n\r\n").expect("sent");
    assert_eq!(uninterrupted(|| browser.read(&mut [0])).unwrap_or(0), 0, "only this connection ends");
    let kcat = |line: &str| {
        let out =
            process::run(Command::new("kcat").args(["-b", &address]).args(line.split(' ')).current_dir(&dir), PATIENCE).expect("it ends");
        assert!(out.status.success(), "{line}: {out:?}");
        String::from_utf8_lossy(&out.stdout).into_owned()
    };
    fs::write(dir.path().join("lines"), "a record\n".repeat(1_000)).expect("a file");
    kcat("-P -t orders -z lz4 -X batch.num.messages=70 -l lines");
    let expected = (0..1_000).map(|offset| format!("{offset}:a record\n")).collect::<Vec<_>>().concat();
    assert_eq!(kcat("-C -t orders -e -f %o:%s\\n -X check.crcs=true"), expected);
    assert_eq!(kcat("-G shop -c 1000 -f %o:%s\\n -X auto.offset.reset=earliest orders"), expected);
}
