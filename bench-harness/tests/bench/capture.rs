//! `capture` against a real broker. Most logs are written with past timestamps, so that no test waits for its history.

use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coreline_bench::clock::unix_ms;
use coreline_client::{text, topic_name};
use coreline_testkit::broker::{self, Broker};
use coreline_testkit::frames::ask;
use coreline_testkit::waiting::wait_until;
use coreline_testkit::{PATIENCE, process, sockets, turn};
use coreline_wire::record::{BatchBuilder, Compression};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    CreateTopicsRequest, FindCoordinatorRequest, GroupId, MetadataRequest, OffsetCommitRequest, ProduceRequest,
};
use tempfile::TempDir;
use toml::{Table, Value};

use crate::beside;
use crate::site::Site;

/// A broker, and a connection that fills it.
struct Cluster {
    link: TcpStream,
    broker: Broker,
    dir: TempDir,
}

impl Cluster {
    fn start() -> Option<Cluster> {
        let dir = broker::dir();
        let options = ["--shards", "1", "--set", "auto.create.topics.enable=true", "--set", "group.initial.rebalance.delay.ms=0"];
        let broker = Broker::start(&beside::coreline()?, &dir.path().join("data"), &options);
        Some(Cluster { link: broker.connect(), broker, dir })
    }

    fn create<S: AsRef<str>>(&mut self, names: &[S], partitions: i32, settings: &[(&str, &str)]) {
        let setting = |(name, value): &(&str, &str)| CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)));
        let topic = |name: &S| {
            let topic = CreatableTopic::default().with_name(topic_name(name.as_ref())).with_num_partitions(partitions);
            topic.with_replication_factor(1).with_configs(settings.iter().map(setting).collect())
        };
        let request = CreateTopicsRequest::default().with_timeout_ms(60_000).with_topics(names.iter().map(topic).collect());
        assert!(ask(&mut self.link, 5, &request).topics.iter().all(|topic| topic.error_code == 0));
    }

    /// Appends the same batch to this partition of each topic.
    fn write<S: AsRef<str>>(&mut self, topics: &[S], partition: i32, batch: BatchBuilder) {
        let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch.build().expect("a batch")));
        let topic = |name: &S| TopicProduceData::default().with_name(topic_name(name.as_ref())).with_partition_data(vec![data.clone()]);
        let mut request =
            ProduceRequest::default().with_acks(1).with_timeout_ms(60_000).with_topic_data(topics.iter().map(topic).collect());
        wait_until("the batch", || {
            let answer = ask(&mut self.link, 9, &request);
            let failed =
                Vec::from_iter(answer.responses.iter().filter(|topic| topic.partition_responses[0].error_code != 0).map(|it| &it.name));
            request.topic_data.retain(|topic| failed.contains(&&topic.name));
            failed.is_empty()
        });
    }

    fn commit(&mut self, group: &str, topic: &str, offset: i64) {
        let partitions = vec![OffsetCommitRequestPartition::default().with_committed_offset(offset)];
        let topics = vec![OffsetCommitRequestTopic::default().with_name(topic_name(topic)).with_partitions(partitions)];
        let request = OffsetCommitRequest::default().with_group_id(GroupId(text(group))).with_topics(topics);
        wait_until("the commit", || {
            ask(&mut self.link, 3, &FindCoordinatorRequest::default().with_key(text(group)));
            ask(&mut self.link, 8, &request).topics[0].partitions[0].error_code == 0
        });
    }

    fn topic_count(&mut self) -> usize {
        ask(&mut self.link, 12, &MetadataRequest::default().with_topics(None)).topics.len()
    }

    /// The exit code, the output and the messages.
    fn bench(&self, line: &str) -> (Option<i32>, String, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_coreline-bench"));
        command.args(line.split_whitespace()).arg(format!("-b{}", self.broker.addr)).current_dir(&self.dir);
        let out = process::run(&mut command, PATIENCE).expect("it ends");
        (out.status.code(), String::from_utf8_lossy(&out.stdout).into_owned(), String::from_utf8_lossy(&out.stderr).into_owned())
    }

    /// The file with each comment on one line, and its streams.
    fn capture(&self, options: &str) -> (String, Table) {
        let (code, file, said) = self.bench(&format!("capture --watch 1s {options}"));
        assert_eq!(code, Some(0), "{said}{file}");
        let mut table: Table = file.parse().expect("TOML");
        let Some(Value::Table(streams)) = table.remove("streams") else { panic!("{file}") };
        (file.replace("\n# ", " "), streams)
    }
}

/// Records without keys.
fn batch(ms: i64, records: usize, bytes: usize) -> BatchBuilder {
    let mut batch = BatchBuilder::new();
    (0..records).for_each(|_| batch.push(ms, None, Some(&vec![b'v'; bytes]), &[]));
    batch
}

fn number(value: &Value) -> f64 {
    value.as_float().or(value.as_integer().map(|number| number as f64)).expect("a number")
}

/// The number in a comment after these words.
fn figure(file: &str, words: &str) -> f64 {
    file.split_once(words).and_then(|(_, rest)| rest.split(' ').next()?.parse().ok()).unwrap_or_else(|| panic!("no `{words}` in {file}"))
}

#[test]
fn the_file_has_the_traffic_and_nothing_of_its_content() {
    let _turn = turn::shared();
    let Some(mut cluster) = Cluster::start() else { return };
    let tenants = ["tenant-1", "tenant-2", "tenant-3"];
    cluster.create(&["prices"], 3, &[("cleanup.policy", "compact")]);
    cluster.create(&["web.clicks", "empty", "yesterday", tenants[0], tenants[1], tenants[2]], 1, &[]);
    let began = unix_ms() - 100_000;
    cluster.write(&["yesterday", "web.clicks"], 0, batch(began - 86_400_000, 500, 999));
    for second in 0..20 {
        let ms = began + 1_000 * second;
        for partition in [0, 1, 1, 1, 2] {
            let mut prices = BatchBuilder::new();
            (0..10).for_each(|key| {
                prices.push(ms, Some(format!("secret-{partition}-{key}").as_bytes()), Some(&[b'v'; 90]), &[("secret", None)])
            });
            cluster.write(&["prices"], partition, prices);
        }
        cluster.write(&["web.clicks"], 0, batch(ms, if second == 7 { 900 } else { 30 }, 300).compression(Compression::Zstd, None));
        cluster.write(&tenants, 0, batch(ms, 4, 10));
    }
    cluster.commit("bill\ning \u{1b}[31m", "web.clicks", 600);
    cluster.commit("retired", "web.clicks", 400);
    std::fs::write(
        cluster.dir.path().join("app.properties"),
        "acks=0\nmax.in.flight.requests.per.connection=3\nisolation.level=read_committed\n",
    )
    .expect("written");
    let topics_before = cluster.topic_count();

    let (file, streams) = cluster.capture("");
    assert_eq!(Vec::from_iter(streams.keys()), ["prices", "tenant", "web.clicks"], "{file}");
    assert!(file.contains("duration_s = 20\n") && file.contains("2 partitions: empty, yesterday.") && !file.contains("secret"), "{file}");
    let (prices, clicks, tenant) = (&streams["prices"], &streams["web.clicks"], &streams["tenant"]);
    assert_eq!(prices["topic"]["config"]["cleanup.policy"].as_str(), Some("compact"));
    let figures = ["value_bytes", "key_bytes", "keys", "batch_records"].map(|key| number(&prices["producers"][key]));
    assert_eq!((figures, number(&prices["load"]["each_s"])), ([98.0, 10.0, 30.0, 10.0], 0.01), "{file}");
    assert_eq!([0, 1, 99, 100, 1_900].map(|step| number(&prices["load"]["rates"][step])), [5_000.0, 0.0, 0.0, 5_000.0, 5_000.0], "{file}");
    assert!((number(&prices["producers"]["partition_shares"][0]) - 0.6).abs() < 0.001, "{file}");
    assert_eq!([600, 700, 701].map(|step| number(&clicks["load"]["rates"][step])), [3_000.0, 90_000.0, 0.0], "{file}");
    assert_eq!(clicks["producers"]["batch_records"].as_str(), Some("30:95, 900:5"));
    assert!(clicks["producers"]["compression"].as_str() == Some("zstd") && number(&clicks["producers"]["compressed_share"]) < 0.05);
    assert_eq!(Vec::from_iter(clicks["consumers"].as_table().expect("a table").keys()), ["bill-ing---31m"]);
    assert_eq!(
        [&tenant["topic"]["count"], &tenant["load"]["rates"][0], &tenant["producers"]["value_bytes"]].map(number),
        [3.0, 1_200.0, 32.0]
    );
    assert!(file.contains("producers.acks = 1  # as 100 % of its records had"), "{file}");

    let (file, streams) = cluster.capture("--duration 3s");
    let clicks = Vec::from_iter(streams["web.clicks"]["load"]["rates"].as_array().expect("a list").iter().map(number));
    assert!(file.contains("duration_s = 3\n") && clicks.len() == 300 && clicks.iter().sum::<f64>() == 96_000.0, "{file}");

    let (file, streams) = cluster.capture("--anonymous -F app.properties --topics prices,web.*,yesterday,misspelt --streams 1");
    let port = cluster.broker.addr.port().to_string();
    assert!(["prices", "clicks", "yesterday", "misspelt", "bill", &port].iter().all(|name| !file.contains(name)), "{file}");
    assert!(
        file.contains("producers.acks = 1  # as")
            && file.contains("producers.in_flight = 3  # from -F")
            && file.contains("from -F: isolation  # assumed: members, commit_ms"),
        "{file}"
    );
    assert!(streams.len() == 1 && file.contains("merged although they differ") && file.contains("no such topic exists"), "{file}");
    assert_eq!(cluster.topic_count(), topics_before);
}

#[test]
fn timestamps_that_say_nothing_of_arrival_are_named() {
    let _turn = turn::shared();
    let Some(mut cluster) = Cluster::start() else { return };
    let (code, file, said) = cluster.bench("capture --watch 1s");
    assert!(code == Some(3) && file.is_empty() && said.contains("try a longer --last") && cluster.topic_count() == 0, "{said}");
    cluster.create(&["backfill", "ahead", "in-seconds"], 1, &[("retention.ms", "-1")]);
    cluster.write(&["ahead"], 0, batch(unix_ms() + 1_800_000, 5, 100));
    cluster.write(&["in-seconds"], 0, batch(unix_ms() / 1_000, 5, 100));
    let is_captured = AtomicBool::new(false);
    let address = cluster.broker.addr;
    let out = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_captured.load(Ordering::Relaxed) {
                cluster.write(&["backfill"], 0, batch(unix_ms() - 86_400_000, 3, 100));
                sockets::sleep(Duration::from_millis(20));
            }
        });
        let mut command = Command::new(env!("CARGO_BIN_EXE_coreline-bench"));
        let out = process::run(command.args(["capture", "--watch=3s", &format!("-b{address}")]), PATIENCE);
        is_captured.store(true, Ordering::Relaxed);
        out.expect("it ends")
    });
    let file = String::from_utf8_lossy(&out.stdout).replace("\n# ", " ");
    for (topic, why) in [("backfill", "dated in the past"), ("ahead", "dated in the future"), ("in-seconds", "have no date")] {
        let remark = file.split_once(&format!(": {topic}.")).and_then(|(before, _)| before.rsplit("say nothing of arrival").next());
        assert!(remark.is_some_and(|remark| remark.contains(why)), "{topic}: {out:?}");
    }
    assert!(file.contains("[streams.backfill]") && file.contains("Records per batch: 3.") && !file.contains("[streams.ahead]"), "{file}");
}

#[test]
fn many_topics_take_few_requests_and_no_more_than_the_bytes_allowed() {
    let _turn = turn::shared();
    let Some(mut cluster) = Cluster::start() else { return };
    let names = Vec::from_iter((0..200).map(|number| format!("shop-{number}")));
    cluster.create(&names, 1, &[]);
    let began = unix_ms() - 60_000;
    (0..2).for_each(|second| cluster.write(&names, 0, batch(began + 1_000 * second, 10, 200)));
    let before = cluster.broker.metric("coreline_requests_total");
    let (file, streams) = cluster.capture("");
    let requests = cluster.broker.metric("coreline_requests_total") - before;
    assert!(
        (5.0..50.0).contains(&requests) && streams.len() == 1 && number(&streams["shop"]["topic"]["count"]) == 200.0,
        "{requests}: {file}"
    );

    // One lookup in each partition loads 0.8 MiB of batches and indexes.
    let (code, _, said) = cluster.bench("capture --watch 1s --max-bytes 100KiB");
    assert!(code == Some(2) && said.contains("in 200 partitions") && said.contains("use --max-bytes 2MiB"), "{said}");
    let (code, file, said) = cluster.bench("capture --watch 1s --max-bytes 1200KiB");
    assert!(
        code == Some(0)
            && said.contains("the brokers read about 1.")
            && figure(&said, "read about ") <= 1.2
            && said.contains("No records were sampled"),
        "{said}"
    );
    assert_eq!(figure(&file, "Measured: "), 2_000.0, "{file}");
}

#[test]
fn the_capture_of_a_run_is_its_scenario() {
    let _turn = turn::shared();
    let Some(cluster) = Cluster::start() else { return };
    let scenario = "[streams.orders]\ntopic = { partitions = 4, keep = true }\nload.rate = 600\n[streams.orders.producers]\ncount = 2\n\
        value_bytes = 400\nkey_bytes = 12\nbatch_records = 10\ncompression = \"lz4\"\ncompressed_share = 0.4\npartition_shares = [0.55]\n\
        transaction_records = 30\nbatches_at_once = 3\ntransaction_abort_every = 5";
    std::fs::write(cluster.dir.path().join("first.toml"), scenario).expect("written");
    let (code, report, said) = cluster.bench("run first.toml --duration 3 --warmup 0 --no-probe --yes --may-fill-disk --quiet");
    // On a busy host the load is late, which makes it invalid.
    assert!(matches!(code, Some(0 | 1)), "{report}{said}");
    let (file, streams) = cluster.capture("");
    let producers = &streams.values().next().expect("a stream")["producers"];
    assert_eq!(["count", "value_bytes", "key_bytes"].map(|key| number(&producers[key])), [2.0, 400.0, 12.0], "{file}");
    let is_near = |value: &Value, wanted: f64| (number(value) / wanted - 1.0).abs() < 0.1;
    assert!(is_near(&producers["compressed_share"], 0.4) && is_near(&producers["partition_shares"][0], 0.55), "{file}");
    assert!(number(&producers["transaction_abort_every"]) >= 2.0 && number(&producers["transaction_records"]) >= 10.0, "{file}");
}

#[test]
fn a_topic_that_the_user_may_not_read_is_named() {
    let _turn = turn::shared();
    let login = |user: &str| format!("sasl.mechanism=SCRAM-SHA-512\nsasl.username={user}\nsasl.password=long enough\n");
    let files = [("load", &*login("load")), ("guest", &login("guest")), ("wrong", &(login("guest") + "sasl.password=guessed"))];
    let Some(site) = Site::start(&files, "--set listeners=SASL_PLAINTEXT://127.0.0.1:0 --set sasl.enabled.mechanisms=SCRAM-SHA-512") else {
        return;
    };
    let lines = [
        "user create guest --password-file password",
        "acl add guest --allow read --topic open",
        "acl add guest --allow describe --topic payroll",
    ];
    lines.iter().for_each(|line| drop(site.coreline(&format!("{line} --local data"))));
    let address = site.broker.addr;
    site.coreline(&format!("topic create open payroll hidden -b {address} -F load"));
    let load = "--rate 300 --duration 1 --warmup 0 --no-probe --yes --may-fill-disk --set producers.partitioner=round-robin";
    let (code, said) = site.bench(&format!("run produce-only -b {address} -F load {load} --set topic.existing=open,payroll,hidden"));
    assert!(matches!(code, Some(0 | 1)), "{said}");
    let (code, said) = site.bench(&format!("capture -b {address} -F guest --watch 1s"));
    assert!(code == Some(0) && said.contains("[streams.open]") && said.contains("may not read them: payroll."), "{said}");
    assert!(said.contains("assumed to be the defaults") && !said.contains("hidden") && !said.contains("long enough"), "{said}");
    let (code, said) = site.bench(&format!("capture -b {address} -F wrong"));
    assert!(code == Some(3) && said.contains("SASL_AUTHENTICATION_FAILED"), "{said}");
}
