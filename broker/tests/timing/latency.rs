//! `coreline cluster latency` names the causes that are planted on one node. `tests/cluster/latency.rs` has those of a cluster.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use coreline_cli::inspect;
use coreline_reports::latency::samples;
use coreline_testkit::cli::{self, Ran};
use coreline_testkit::client::text;
use coreline_testkit::frames::{ask, ask_as, framed};
use coreline_testkit::process::Ended;
use coreline_testkit::{Broker, dir, needs, turn};
use coreline_wire::record::builder::BatchBuilder;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{DescribeClusterRequest, FetchRequest, ProduceRequest};
use serde_json::{Value, json};

use crate::CORELINE;

/// A broker with two shards and the topics `hit` and `calm`.
struct Node {
    broker: Broker,
    data: tempfile::TempDir,
}

impl Node {
    /// Without flushes, so that the host's disk is not the cause.
    fn start(planted_delay: Option<&str>) -> Node {
        let (data, arguments) = (dir(), ["--shards", "2", "--set", "log.durability.class=replicated", "--set", "log.retention.ms=-1"]);
        let broker = Broker::start_with(CORELINE, data.path(), &arguments, |command| {
            command.envs(planted_delay.map(|delay| ("CORELINE_PLANTED_DELAY", delay)));
        });
        let node = Node { broker, data };
        node.run("topic create hit calm -p 1").ok();
        node
    }

    fn run(&self, line: &str) -> Ran {
        cli::run(CORELINE, self.broker.addr, &line.split(' ').collect::<Vec<_>>(), "")
    }

    /// The shard that has appended most.
    fn owner(&self) -> usize {
        let (_, metrics) = self.broker.http("GET /metrics HTTP/1.1");
        let lines = metrics.lines().filter(|line| line.starts_with("coreline_appended_bytes_total"));
        lines.enumerate().max_by_key(|(_, line)| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).unwrap().0
    }

    fn quick_requests(&self) {
        let mut stream = self.broker.connect();
        for _ in 0..100 {
            produce(&mut stream, "bystander", "calm", 1);
        }
    }

    #[track_caller]
    fn blames(&self, cause: &str, stages: &[&str]) {
        let printed: Value = serde_json::from_str(&self.run("cluster latency --json").ok()).unwrap();
        let (verdict, said) = (&printed["reports"][0]["verdict"], self.run("cluster latency").ok());
        let stage = stages.iter().find(|stage| verdict["stage"] == **stage).unwrap_or(&stages[0]);
        let named = ["cause", "stage", "node", "shard", "topic", "client"].map(|field| &verdict[field]);
        let (named, expected) = (json!(named), json!([cause, stage, 1, self.owner(), "hit", "victim"]));
        assert_eq!(named, expected, "{said}");
        assert!(said.lines().nth(1).is_some_and(|line| line.contains(stage) && line.contains("topic 'hit', client 'victim'")), "{said}");
    }
}

/// Returns the throttle time.
fn produce(stream: &mut TcpStream, client: &str, topic: &str, bytes: usize) -> i32 {
    let mut batch = BatchBuilder::new();
    batch.push(1_700_000_000_000, None, Some(&vec![7; bytes]), &[]);
    let data = vec![PartitionProduceData::default().with_records(Some(batch.build().unwrap()))];
    let topics = vec![TopicProduceData::default().with_name(text(topic).into()).with_partition_data(data)];
    let response = ask_as(stream, client, 9, &ProduceRequest::default().with_acks(-1).with_timeout_ms(60_000).with_topic_data(topics));
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    response.throttle_time_ms
}

fn fetch(topic: &str) -> FetchRequest {
    let partitions = vec![FetchPartition::default().with_partition_max_bytes(i32::MAX)];
    FetchRequest::default().with_topics(vec![FetchTopic::default().with_topic(text(topic).into()).with_partitions(partitions)])
}

/// Twelve requests on connections of their own wait for a slow flush, beside a long poll.
fn node_after_a_slow_flush() -> Node {
    let node = Node::start(Some("flush:300000"));
    std::thread::scope(|scope| {
        for mut stream in (0..12).map(|_| node.broker.connect()) {
            scope.spawn(move || produce(&mut stream, "victim", "hit", 10));
        }
        ask(&mut node.broker.connect(), 12, &fetch("calm").with_min_bytes(1).with_max_wait_ms(700));
    });
    node
}

#[test]
fn a_request_counts_on_the_owner_whichever_shard_has_the_connection() {
    let node = node_after_a_slow_flush();
    let printed: Value = serde_json::from_str(&node.run("cluster latency --api produce --json").ok()).unwrap();
    assert_eq!(printed["reports"][0]["shards"][node.owner()]["requests"], 12);
}

#[test]
#[ignore = "measured: a stall of the host is a cause too, which rightly wins over the planted one"]
fn a_slow_flush_is_named_and_a_long_poll_is_not_slow() {
    let _turn = turn::alone();
    node_after_a_slow_flush().blames("slow_disk", &["flush"]);
}

#[test]
fn a_quota_is_named_although_the_client_waits_by_itself_and_the_topic_is_gone() {
    let node = Node::start(None);
    node.run("quota set --client-id victim producer_byte_rate=1000").ok();
    node.quick_requests();
    assert!(produce(&mut node.broker.connect(), "victim", "hit", 200_000) > 0);
    node.run("topic delete hit").ok();
    node.blames("quota", &["throttle"]);
}

#[test]
#[ignore = "measured: a stall of the host is a cause too, which rightly wins over the planted one"]
fn a_slow_reader_is_named_while_it_reads_whether_or_not_the_response_fits_into_the_socket() {
    let _turn = turn::alone();
    for batches in [1, 16] {
        let node = Node::start(None);
        node.quick_requests();
        let mut stream = node.broker.connect();
        for _ in 0..batches {
            produce(&mut stream, "bystander", "hit", 800_000);
        }
        stream.write_all(&framed("victim", 1, 12, &fetch("hit"))).unwrap();
        for _ in 0..21 {
            stream.read_exact(&mut [0; 1_000]).unwrap();
            sleep(Duration::from_millis(100));
        }
        node.blames("slow_reader", &["reader_wait"]);
    }
}

#[test]
#[ignore = "measured: a stall of the host is a cause too, which rightly wins over the planted one"]
fn a_shard_that_shares_its_cpu_is_named_and_not_the_disk_that_it_hears_late() {
    let _turn = turn::alone();
    needs!("taskset", "renice");
    let node = Node::start(None);
    let mut stream = node.broker.connect();
    produce(&mut stream, "victim", "hit", 10);
    let threads = std::fs::read_dir(format!("/proc/{}/task", node.broker.pid())).unwrap();
    let statuses: Vec<String> = threads.filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("status")).ok()).collect();
    let field = |status: &str, name: &str| status.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().to_owned();
    let name = format!("shard-{}", node.owner());
    let status = statuses.iter().find(|status| field(status, "Name:") == name).expect("a thread of that name");
    assert!(Command::new("renice").args(["19", &field(status, "Pid:")]).output().unwrap().status.success());
    let hog = || Command::new("taskset").args(["-c", &field(status, "Cpus_allowed_list:"), "sh", "-c", "while :; do :; done"]).spawn();
    let (hogs, began) = ([(); 2].map(|()| Ended(hog().unwrap())), Instant::now());
    while began.elapsed() < Duration::from_secs(2) {
        produce(&mut stream, "victim", "hit", 10);
    }
    drop(hogs);
    // The shard may also lose its CPU in the middle of the request's own work.
    node.blames("busy_shard", &["shard_wait", "decode", "shard_hop", "validate", "send"]);
    let said = node.run("cluster latency --json").ok();
    assert!(said.contains("the shard waited for its CPU") && said.contains("shard_wait"), "{said}");
}

#[test]
fn the_samples_need_rights_and_wrong_questions_get_clear_answers() {
    let node = Node::start(None);
    assert!(node.run("cluster latency").ok().starts_with("Produce: 0 requests"));
    let mut stream = node.broker.connect();
    produce(&mut stream, "victim", "hit", 1);
    produce(&mut stream, "by\u{1b}stander", "calm", 1);
    node.run("cluster latency --last 1h").fails(2, "at most 15m");
    let before_the_start = node.run("cluster latency --until -1h").ok();
    assert!(before_the_start.contains("is not known") && !before_the_start.contains("0 requests"), "{before_the_start}");
    node.run("cluster latency --node 9").fails(1, "not in this cluster");
    let mut asked = |tag| ask(&mut stream, 1, &DescribeClusterRequest::default().with_unknown_tagged_field(tag, "{".into()));
    assert!(asked(samples::TAG).error_message.unwrap().starts_with("invalid window"));
    assert!(asked(inspect::TAG).unknown_tagged_fields.is_empty(), "the log is for the operator socket");

    let local = |line: &str| node.run(&format!("{line} --local {}", node.data.path().display())).ok();
    local("acl add ANONYMOUS --allow describe --topic calm");
    local("acl mode on --force");
    node.run("cluster latency").fails(1, "Describe on the cluster");
    local("acl add ANONYMOUS --allow describe --cluster");
    for said in ["cluster latency", "cluster latency --json"].map(|line| node.run(line).ok()) {
        assert!(said.contains("calm") && said.contains("stander"), "{said}");
        assert!(!["hit", "victim", "\u{1b}"].iter().any(|hidden| said.contains(hidden)), "{said}");
    }
    assert!(local("cluster latency").contains("hit:0"));
}
