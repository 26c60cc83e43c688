//! Which nodes a run loads: every one by default, and a slow one no more than stock clients do.

use std::io::Write;
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering;
use std::time::Duration;

use coreline_testkit::nodes::{Cluster, report};
use coreline_testkit::probe::free_port;
use coreline_testkit::process::Ended;
use coreline_testkit::sockets::sleep;
use coreline_testkit::{PATIENCE, needs, turn};
use serde_json::{Value, json};

use crate::beside;
use crate::uneven::{self, Shape, Uneven};

const SHORT: &str = "--warmup 0 --set warmup_max_s=0 --set generator.spin_us=0";

#[test]
fn every_node_leads_unless_the_partitions_are_given_and_the_report_has_the_promise() {
    let Some(coreline) = beside::coreline() else { return };
    let nodes = Uneven::start(&coreline, Shape::default());
    let line = format!("--objective p50(e2e)<60s --rate 100 --duration 2 {SHORT} -b {}", nodes.address());
    let (result, said) = uneven::run(&line);
    assert_eq!(result["target"]["leaders"], json!({"1": 1, "2": 1, "3": 1}), "{said}");
    let (promise, version) = (&result["target"]["promise"], env!("CARGO_PKG_VERSION"));
    assert!(promise["replicas"] == "3" && promise["durability.class"] == "memory" && said.contains(version), "{said}");
    let (result, said) = uneven::run(&format!("{line} --set topic.partitions=1"));
    assert!(result["objective"]["notes"].to_string().contains("does not cover nodes"), "{said}");
}

#[test]
fn a_run_passes_over_a_broker_that_hangs_and_a_node_that_it_cannot_reach() {
    let Some(coreline) = beside::coreline() else { return };
    let mut cluster = Cluster::empty(&coreline);
    cluster.shards = vec![1; 3];
    cluster.found(3);
    let id = cluster.id(2);
    cluster.stop(2);
    cluster.arguments.extend(["--advertise".to_owned(), format!("127.0.0.1:{}", free_port())]);
    cluster.spawn(2);
    cluster.wait_for("its start", |cluster| cluster.try_coreline(0, &["ready", cluster.admin_address(2)], ""));
    let hanging = TcpListener::bind("127.0.0.1:0").expect("a port");
    let brokers = format!("{},{}", hanging.local_addr().expect("bound"), cluster.address(0));
    let (result, said) = uneven::run(&format!("--objective p50(e2e)<60s --rate 100 --duration 2 {SHORT} -b {brokers}"));
    assert!(said.contains(&format!("node {id} is left out")) && result["target"]["leaders"][id.to_string()] == 0, "{said}");
    assert!(result["errors"]["connect"].is_null() && result["measured"]["counts"]["received"].as_u64() > Some(0), "{said}");
}

#[test]
#[ignore = "measured: beside Java's producer and librdkafka"]
fn a_slow_node_gets_no_more_records_than_from_stock_clients() {
    needs!("kcat", "java", "mvn");
    let _turn = turn::alone();
    let Some(coreline) = beside::coreline() else { return };
    let nodes = Uneven::start(&coreline, Shape { delay: Duration::from_millis(200), far_from_clients: Some(2), ..Shape::default() });
    nodes.coreline("topic create own librdkafka -p 12");
    nodes.is_far_from_clients.store(true, Ordering::Relaxed);
    let address = nodes.address();
    let (own, _) = uneven::run(&format!("end-to-end --rate 200 --duration 12 {SHORT} --set topic.existing=own -b {address}"));
    uneven::run(&format!("java-single --rate 200 --set tool.records=2400 --set topic.partitions=12 --set topic.keep=true -b {address}"));
    let mut kcat = Command::new("kcat");
    kcat.args(["-P", "-b", &address, "-t", "librdkafka", "-X", "linger.ms=0", "-X", "enable.idempotence=true"]).stdin(Stdio::piped());
    let mut kcat = Ended(kcat.spawn().expect("it starts"));
    let mut input = kcat.0.stdin.take().expect("piped");
    for _ in 0..2_400 {
        writeln!(input, "{}", "x".repeat(1_023)).expect("kcat runs");
        sleep(Duration::from_millis(5));
    }
    drop(input);
    assert!(kcat.wait(PATIENCE).expect("it ends").is_some_and(|status| status.success()));

    nodes.is_far_from_clients.store(false, Ordering::Relaxed);
    let topics = nodes.coreline("topic list");
    let java = topics.split_whitespace().find(|word| word.starts_with("coreline-bench-")).expect("the kept topic");
    let [own_share, java, librdkafka] = ["own", java, "librdkafka"].map(|topic| {
        let described: Value = serde_json::from_str(&nodes.coreline(&format!("topic describe {topic} --json"))).expect("JSON");
        let rows = || described[0]["partitions"].as_array().expect("partitions").iter();
        let end = |row: &Value| row["end"].as_f64().expect("an offset");
        rows().filter(|row| row["leader"] == 3).map(end).sum::<f64>() / rows().map(end).sum::<f64>()
    });
    report(&format!("the slow node's share: {own_share:.2}; from Java {java:.2}, from librdkafka {librdkafka:.2}"));
    assert!((own_share - librdkafka).abs() < 0.1 && (own_share - java).abs() < 0.2, "{}", own["target"]);
}
