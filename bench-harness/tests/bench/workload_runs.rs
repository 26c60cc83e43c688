//! A workload of OpenMessaging Benchmark against a real broker with SASL, which the driver file names.

use std::fs;
use std::process::Command;

use coreline_bench::result::RunResult;
use coreline_testkit::PATIENCE;
use coreline_testkit::{process, turn};

use crate::schema_check;
use crate::site::Site;
use crate::workload_files::WORKLOAD;

const LOGIN: [&str; 3] = [
    "security.protocol=SASL_PLAINTEXT",
    "sasl.mechanism=PLAIN",
    "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username=\"load\" password=\"long enough\";",
];

fn start() -> Option<Site> {
    Site::start(&[("client", &LOGIN.join("\n"))], "--set listeners=SASL_PLAINTEXT://127.0.0.1:0 --set sasl.enabled.mechanisms=PLAIN")
}

fn ask(site: &Site, line: &str) -> String {
    site.coreline(&format!("{line} -b {} -F client", site.broker.addr))
}

/// The exit code, and what the run printed.
fn run(site: &Site, workload: &str, consumer_setting: &str, options: &str) -> (Option<i32>, String) {
    let driver = format!(
        "driverClass: io.openmessaging.benchmark.driver.kafka.KafkaBenchmarkDriver\nreplicationFactor: 1\ntopicConfig: |\n  \
         retention.ms=3600000\ncommonConfig: |\n  bootstrap.servers={}\n  {}\nproducerConfig: |\n  compression.type=lz4\n  \
         max.block.ms=9\nconsumerConfig: |\n  isolation.level=read_committed\n  {consumer_setting}\n",
        site.broker.addr,
        LOGIN.join("\n  ")
    );
    site.write("d.yaml", &driver);
    site.write("w.yaml", workload);
    let line = format!(
        "run w.yaml --driver d.yaml --rate 120 --duration 2 --warmup 0 --no-probe --quiet --json r.json --html r.html \
         --set generator.late_limit_us=10000000 --set generator.sent_share_min=0 {options}"
    );
    site.bench(&line)
}

fn result(site: &Site) -> RunResult {
    schema_check::hold("run", &serde_json::from_str(&site.text("r.json")).expect("JSON"));
    serde_json::from_str(&site.text("r.json")).expect("a result")
}

#[test]
fn a_workload_runs_where_its_driver_says_and_the_reports_say_what_ran() {
    let _turn = turn::shared();
    let Some(site) = start() else { return };
    let (code, said) = run(&site, WORKLOAD, "group.protocol=classic", "");
    assert_eq!(code, Some(0), "{said}");
    let received: Vec<u64> = result(&site).delivery.consumers.iter().map(|set| set.received).collect();
    assert_eq!(received, [240, 240]);
    let html = site.text("r.html");
    let (page, _) = html.split_once("<script").expect("the raw data");
    for wanted in ["120 records/s of 200 bytes, 2 topics of 3 partitions", "d.yaml:12: max.block.ms: the load tester has no such"] {
        assert!(said.contains(wanted) && page.contains(wanted), "{wanted}: {said}");
    }
    assert!(page.contains("CPU time of that host per GB") && !page.contains("host_cpu_s_per_gb"));
    assert!(!html.contains("long enough") && !said.contains("long enough"));
}

#[test]
fn transactions_and_the_new_protocol_leave_existing_topics_as_they_were() {
    let _turn = turn::shared();
    let Some(site) = start() else { return };
    ask(&site, "topic create orders --partitions 3 --config retention.ms=7200000");
    ask(&site, "topic create payments --partitions 1");
    let topics = || ask(&site, "topic list") + &ask(&site, "config get topic orders retention.ms");
    let before = topics();
    assert!(before.contains("payments") && before.contains("7200000"), "{before}");
    let existing = |names: &str| WORKLOAD.replace("topics: 2", &format!("existingTopicList: [{names}]"));
    let (code, said) = run(&site, &existing("orders, refunds"), "", "");
    assert!(code == Some(3) && said.contains("it has no topic refunds"), "{said}");
    let options = "--set producers.transaction_records=10 --set producers.transaction_abort_every=2";
    let (code, said) = run(&site, &existing("orders, payments"), "group.protocol=consumer", options);
    assert_eq!(code, Some(0), "{said}");
    let result = result(&site);
    assert_eq!((result.figures["transactions.committed"], result.figures["transactions.aborted"]), (12.0, 12.0), "{said}");
    assert!(result.delivery.consumers.iter().all(|set| (set.received, set.expected, set.aborted) == (120, 120, 0)), "{said}");
    assert_eq!(topics(), before);
    assert!(!ask(&site, "group list").contains("coreline-bench"), "{said}");
}

#[test]
fn a_million_topics_are_a_workload_and_one_host_says_what_it_would_take() {
    let _turn = turn::shared();
    let dir = tempfile::tempdir().expect("a directory");
    let workload = WORKLOAD.replace("topics: 2", "topics: 1000000").replace("partitionsPerTopic: 3", "partitionsPerTopic: 1");
    fs::write(dir.path().join("w.yaml"), workload).expect("a file");
    let bench = |line: &str| {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("ulimit -n 1000 && exec \"$0\" {line}"), env!("CARGO_BIN_EXE_coreline-bench")]).current_dir(&dir);
        let out = process::run(&mut command, PATIENCE).expect("it ends");
        (out.status.code(), String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned())
    };
    let (code, said) = bench("show w.yaml");
    assert!(code == Some(0) && said.contains("count = 1000000"), "{said}");
    let (code, said) = bench("run w.yaml --target floor --no-probe");
    assert!(code == Some(3) && said.contains("11000256 open files are needed") && said.contains("with --hosts"), "{said}");
}

#[test]
fn each_of_more_topics_than_one_request_describes_gets_its_records() {
    let _turn = turn::shared();
    let line = "run throughput --target floor --rate 10100 --duration 1 --warmup 0 --no-probe --quiet --set topic.count=10100 \
        --set topic.partitions=1 --set producers.partitioner=round-robin --set producers.value_bytes=32 --set drain_s=100 \
        --set generator.late_limit_us=10000000 --set generator.sent_share_min=0";
    let mut command = Command::new(env!("CARGO_BIN_EXE_coreline-bench"));
    let out = process::run(command.args(line.split_whitespace()), PATIENCE).expect("it ends");
    let said = String::from_utf8_lossy(&out.stdout);
    assert!(out.status.success() && said.contains(" 0 lost, 0 duplicates") && said.contains("10,100 topics"), "{out:?}");
}
