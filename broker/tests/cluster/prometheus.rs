//! A real Prometheus scrapes a cluster with the manual's configuration: the dashboard's queries return data, and a dead node fires alerts.

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use coreline_dataplane::metrics::registry;
use coreline_testkit::nodes::Cluster;
use coreline_testkit::probe::free_port;
use coreline_testkit::process::Ended;
use coreline_testkit::sockets::sleep;
use coreline_testkit::{cli, dir, http, kafka, needs};
use serde_json::Value;

use crate::CORELINE;
use crate::catch_up::catch_up;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/package/monitoring");
const DASHBOARD: &str = include_str!("../../package/monitoring/dashboard.json");
/// The manual's job, and one for `/metrics`.
const JOBS: [&str; 2] = ["coreline", "shards"];
/// These judge the machine, which a test shares: one slow produce among a few, or another test's files, raise them for minutes.
/// `machine_alerts.yml` tries them with given samples.
const MACHINE_ALERTS: [&str; 4] = ["CorelineSlowProduce", "CorelineNodeStoodStill", "CorelineDiskFillsUp", "CorelineFrequentElections"];
/// The metrics of `coreline-bench watch`, whose tests check their names.
const WATCH: &str = "coreline_watch_";

struct Prometheus {
    address: String,
    _process: Ended,
    _dir: tempfile::TempDir,
}

impl Prometheus {
    fn start(cluster: &Cluster) -> Prometheus {
        let (dir, address) = (dir(), format!("127.0.0.1:{}", free_port()));
        let targets = format!("{:?}", [0, 1, 2].map(|node| cluster.admin_address(node)));
        let manual = include_str!("../../docs/operate/monitoring.md").split_once("```yaml\n").unwrap().1;
        let manual = manual.split_once("[node1:").unwrap().0.replace("/usr/share/coreline", FOLDER);
        let config = format!(
            "global: {{ scrape_interval: 2s, evaluation_interval: 1s }}\n{manual}{targets}\n  \
             - {{ job_name: shards, static_configs: [{{ targets: {targets} }}] }}\n"
        );
        fs::write(dir.path().join("prometheus.yml"), config).unwrap();
        let mut command = Command::new("prometheus");
        command.current_dir(dir.path()).args([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            "--web.listen-address",
            &address,
        ]);
        let _process = Ended::logging_to(&mut command, File::create(dir.path().join("log")).unwrap()).unwrap();
        Prometheus { address, _process, _dir: dir }
    }

    fn ask(&self, query: &str) -> Value {
        let url = format!("http://{}/api/v1/query", self.address);
        let answer = Command::new("curl").args(["-s", "--noproxy", "*", &url, "--data-urlencode", &format!("query={query}")]).output();
        serde_json::from_slice(&answer.unwrap().stdout).unwrap_or_default()
    }

    /// Succeeds if the query returns a number.
    fn has(&self, query: &str) -> Result<(), String> {
        let answer = self.ask(query);
        if answer["data"]["result"].as_array().is_some_and(|series| series.iter().any(|one| one["value"][1] != "NaN")) {
            return Ok(());
        }
        sleep(Duration::from_millis(500));
        Err(format!("{query}: {answer}"))
    }
}

fn queries(job: &str) -> Vec<String> {
    let filled = DASHBOARD.replace("$job", job).replace("$instance", ".*").replace("$__rate_interval", "2m");
    let dashboard: Value = serde_json::from_str(&filled).unwrap();
    let targets = dashboard["panels"].as_array().unwrap().iter().filter(|panel| panel["type"] != "row");
    let targets = targets.flat_map(|panel| panel["targets"].as_array().unwrap());
    // A query must have data of its own.
    let queries = targets.map(|target| target["expr"].as_str().unwrap().replace(" or on () vector(0)", ""));
    queries.filter(|query| !query.contains(WATCH)).collect()
}

#[test]
fn the_dashboard_has_data_and_a_dead_node_fires_alerts() {
    needs!("prometheus", "promtool", "curl");
    if kafka::is_target() {
        return;
    }
    let mut cluster = Cluster::empty(CORELINE);
    cluster.arguments.extend(["--set", "metrics.partition.lags.max=2"].map(String::from));
    cluster.found(3);
    let prometheus = Prometheus::start(&cluster);
    let run = |cluster: &Cluster, line: &str, input: &str| cluster.try_coreline(0, &line.split(' ').collect::<Vec<_>>(), input);
    for line in [
        "topic create orders -p 3 -c min.insync.replicas=3",
        "topic create lone -p 1 --replication-factor 1 -c max.message.bytes=1000",
        "produce orders -p 0",
        "produce orders -p 1",
        "produce orders -p 2",
        "offsets commit shop orders:0=1 orders:1=3 orders:2=0",
    ] {
        run(&cluster, line, "a\nb\nc\n").unwrap();
        catch_up(&cluster);
    }
    run(&cluster, "produce lone", &"x".repeat(2_000)).unwrap_err();
    for query in JOBS.into_iter().flat_map(queries) {
        cluster.wait_for("data on the dashboard", |cluster| {
            // A rate needs requests between two scrapes.
            prometheus.has(&query).inspect_err(|_| drop(["produce lone", "consume lone -n 1"].map(|line| run(cluster, line, "x"))))
        });
    }
    for query in [
        r#"kafka_consumergroup_partition_lag{consumergroup="shop",topic="orders",partition="2"} == 3"#,
        r#"count(kafka_consumergroup_partition_lag{job="coreline"}) == 2 and on () coreline_consumergroup_partition_lags_left_out == 1"#,
        r#"sum(coreline_partitions{job="coreline",shard=""}) == sum(coreline_partitions{job="shards",shard!=""})"#,
    ] {
        cluster.wait_for("the metrics of a healthy cluster", |_| prometheus.has(query));
    }
    let alerts = format!(r#"ALERTS{{alertname!~"{}"}}"#, MACHINE_ALERTS.join("|"));
    cluster.wait_for("a healthy cluster without alerts", |_| {
        prometheus.has(&format!("absent({alerts})")).map_err(|_| prometheus.ask(&alerts).to_string())
    });
    let dead = cluster.leader("lone", 0);
    let (_, metrics) = http(cluster.admin_address(dead).parse().unwrap(), "GET /metrics/node HTTP/1.1");
    cli::run("promtool", "", &["check", "metrics"], metrics).ok();
    let (_, brief) = http(cluster.admin_address(dead).parse().unwrap(), "GET /metrics/brief HTTP/1.1");
    assert!(brief.lines().filter(|line| !line.starts_with('#')).count() < 800, "1,200 are left for topics and groups:\n{brief}");
    cli::run("promtool", "", &["check", "metrics"], brief).ok();

    cluster.kill(&[dead]);
    let down = format!(r#"alertname="CorelineNodeDown",alertstate="firing",instance="{}""#, cluster.admin_address(dead));
    for labels in [
        &down,
        r#"alertname="CorelinePartitionsOffline",alertstate="firing""#,
        r#"alertname="CorelineUnderMinIsr",alertstate="firing""#,
        // These fire after minutes.
        r#"alertname="CorelineUnderReplicated""#,
        r#"alertname="CorelineClusterNotHealthy""#,
    ] {
        cluster.wait_for("an alert for each job", |_| prometheus.has(&format!("count(ALERTS{{{labels}}}) == {}", JOBS.len())));
    }
    // A live node that has missed one scrape has a pending alert until the next.
    cluster.wait_for("no alert for a live node", |_| prometheus.has(r#"count(ALERTS{alertname="CorelineNodeDown"}) == 2"#));
}

#[test]
fn the_alerts_about_the_machine_fire_only_beyond_their_thresholds() {
    needs!("promtool");
    let cases = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/machine_alerts.yml");
    cli::run("promtool", "", &["test", "rules", cases], "").ok();
}

#[test]
fn the_alerts_name_only_metrics_that_exist() {
    let (rules, declared) = (fs::read_to_string(format!("{FOLDER}/alerts.yml")).unwrap(), registry::declared());
    let words = rules.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    for name in words.filter(|word| word.starts_with("coreline_") && !word.starts_with(WATCH) || word.starts_with("kafka_")) {
        assert!(declared.iter().any(|metric| metric.name == name.trim_end_matches("_bucket").trim_end_matches("_count")), "{name}");
    }
}
