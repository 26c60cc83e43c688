//! Files of OpenMessaging Benchmark and a `client.properties` as scenarios: what they mean, what is listed as not used, what is refused.

use std::path::PathBuf;

use coreline_bench::scenario::{
    Acks, ClientFiles, GroupProtocol, KeyDistribution, Named, Overrides, Scenario, load, load_with, names, show,
};
use tempfile::TempDir;

pub(crate) const WORKLOAD: &str = "\
# Orders
name: two small topics
topics: 2
partitionsPerTopic: 3
keyDistributor: \"KEY_ROUND_ROBIN\"
messageSize: 200
useRandomizedPayloads: true
randomBytesRatio: 0.25
randomizedPayloadPoolSize: 8
subscriptionsPerTopic: 2
consumerPerSubscription: 2
producersPerTopic: 3
producerRate: 4000
consumerBacklogSizeGB: 0
testDurationMinutes: 2
";

const DRIVER: &str = "\
name: Ours
driverClass: io.openmessaging.benchmark.driver.kafka.KafkaBenchmarkDriver
replicationFactor: 3
reset: true
topicConfig: |
  min.insync.replicas=2
commonConfig: |
  bootstrap.servers=a.example:9092, PLAINTEXT://b.example:9092

  # The cloud's load balancer closes idle connections.
  connections.max.idle.ms=50000
producerConfig: |
  acks=1
  linger.ms=3
  batch.size=200000
consumerConfig: |
  auto.offset.reset=earliest
  enable.auto.commit=false
  group.protocol=consumer
  max.partition.fetch.bytes=4000000
";

/// A folder of files; messages are compared without its path.
struct Desk(TempDir);

impl Desk {
    fn new() -> Desk {
        Desk(tempfile::tempdir().expect("a directory"))
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) -> PathBuf {
        let path = self.0.path().join(name);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("made");
        std::fs::write(&path, bytes).expect("written");
        path
    }

    fn load(&self, name: &str, set: &str, files: &ClientFiles) -> Result<Scenario, String> {
        let plain = |text: &str| text.replace(&format!("{}/", self.0.path().display()), "");
        let overrides = Overrides { set: set.split_whitespace().map(str::to_owned).collect(), ..Overrides::default() };
        let mut scenario = load_with(name, &overrides, files).map_err(|error| plain(&error.to_string()))?;
        scenario.unused = scenario.unused.iter().map(|line| plain(line)).collect();
        Ok(scenario)
    }

    fn workload(&self, workload: impl AsRef<[u8]>, driver: &str, set: &str) -> Result<Scenario, String> {
        let files = ClientFiles { driver: Some(self.write("d.yaml", driver)), ..ClientFiles::default() };
        self.load(&self.write("w.yaml", workload).to_string_lossy(), set, &files)
    }

    fn properties(&self, name: &str, text: &str, set: &str) -> Result<Scenario, String> {
        self.load(name, set, &ClientFiles { properties: Some(self.write("p", text)), driver: None, target: Named::Address })
    }
}

#[test]
fn a_workload_and_a_driver_mean_what_they_mean_to_the_benchmark() {
    let s = Desk::new().workload(WORKLOAD, DRIVER, "").expect("sound");
    let heading = "4,000 records/s of 200 bytes, 2 topics of 3 partitions with 3 replicas, 6 producers, acks=1, linger 3 ms, 10,000 keys, \
        4 groups of 2 consumers (new protocol)";
    assert_eq!(s.title, heading);
    assert_eq!((s.duration_s, s.warmup_s, s.stream().topic.config["min.insync.replicas"].as_str()), (120, 60, "2"));
    let p = &s.stream().producers;
    assert_eq!((p.per_topic, p.idempotent, p.batch_bytes, p.key_distribution), (true, false, 200_000, KeyDistribution::RoundRobin));
    let set = &s.stream().consumers[0];
    assert_eq!((set.per_topic, set.protocol, set.commit_ms, set.partition_max_bytes), (true, GroupProtocol::Consumer, 0, 4_000_000));
    assert_eq!(s.brokers.as_deref(), Some("a.example:9092,b.example:9092"));
    let unused = [
        "d.yaml:4: reset: a run deletes its own topics at its end, and never those of others",
        "d.yaml:11: connections.max.idle.ms: the load tester has no such setting",
    ];
    assert_eq!(s.unused, unused);
}

#[test]
fn a_workload_is_read_as_people_save_it() {
    let desk = Desk::new();
    let clean = desk.workload(WORKLOAD, DRIVER, "").expect("sound");
    let windows = WORKLOAD.replace('\n', "\r\n");
    let utf16: Vec<u8> = format!("\u{feff}{windows}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let texts = [
        format!("\u{feff}{windows}"),
        format!("---\n{}...\n", WORKLOAD.replace('\n', "   # so\n")),
        WORKLOAD.replace(": ", ":\u{a0}"),
        WORKLOAD
            .replace("4000", "'4_000'")
            .replace("true", "Yes")
            .replace("topics: 2", "topics: &n 2.0")
            .replace("Subscription: 2", "Subscription: *n"),
    ];
    for bytes in texts.map(String::into_bytes).into_iter().chain([utf16]) {
        assert_eq!(desk.workload(&bytes, &DRIVER.replace('\n', "\r\n"), ""), Ok(clean.clone()), "{}", String::from_utf8_lossy(&bytes));
    }
}

#[test]
fn a_bad_file_is_refused_with_its_line_and_an_example() {
    let desk = Desk::new();
    for (old, new, wanted) in [
        ("topics: 2", "topics: two", "w.yaml:3: topics: `two` is not a number from 0 on; for example `topics: 1`"),
        ("topics: 2", "topics: [1, 2]", "w.yaml:3: topics: it must be a single value"),
        ("topics: 2", "topics:", "w.yaml:3: topics has no value; for example `topics: 1`"),
        ("topics: 2", "topics:2", "w.yaml:3: a space must follow the colon"),
        ("topics: 2", "topics: 5000000", "w.yaml:3: topics (which sets topic.count): 5000000 is out of range (1 to 1000000); for example"),
        ("topics: 2", "topics: 2\nexistingTopicList: [a]", "w.yaml:3: topics: it must be 0 beside existingTopicList"),
        (
            "topics: 2",
            "existingTopicList: [__consumer_offsets]",
            "w.yaml:3: existingTopicList (which sets topic.existing): __consumer_offsets",
        ),
        ("producerRate: 4000", "producerRate: 4,000", "w.yaml:13: producerRate: `4,000` is not a number"),
        ("producerRate: 4000", "producerRate: 4.000", "w.yaml:13: producerRate: `4.000` must be a whole number"),
        ("producerRate", "producer_rate", "w.yaml:13: producer_rate is not a key; did you mean `producerRate: 50000`?"),
        ("testDurationMinutes: 2\n", "", "w.yaml: testDurationMinutes is missing; add a line such as `testDurationMinutes: 5`"),
        ("messageSize: 200", "messageSize: 10", "w.yaml:6: messageSize: a value needs 32 bytes"),
        ("messageSize", "  messageSize", "w.yaml:6: this is not YAML"),
        ("KEY_ROUND_ROBIN", "HOT", "w.yaml:5: keyDistributor: `HOT` is not one of NO_KEY"),
        ("Ratio: 0.25", "Ratio: 25", "w.yaml:8: randomBytesRatio (which sets producers.random_share): 25 is out of range"),
        (
            "useRandomizedPayloads: true",
            "payloadFile: absent.data",
            "w.yaml:7: payloadFile (which sets producers.payload_file): absent.data",
        ),
        ("# Orders", "driverClass: x", "w.yaml is a driver, not a workload"),
        ("acks=1", "acks=most", "d.yaml:13: acks: `most` is not one of all, -1, 1, 0; for example acks=all"),
        ("linger.ms=3", "linger.ms=3 # short", "d.yaml:14: linger.ms: `3 # short` is not a number (a comment needs a line of its own)"),
        ("linger.ms=3", "enable.idempotence=true", "d.yaml:14: enable.idempotence (which sets producers.idempotent): needs producers.acks"),
        ("producerConfig: |", "producerConfig:", "d.yaml:12: producerConfig: write `producerConfig: |`"),
        ("kafka.KafkaBenchmarkDriver", "nats.NatsBenchmarkDriver", "d.yaml:2: driverClass: this is the driver of another system"),
    ] {
        let error = desk.workload(WORKLOAD.replace(old, new), &DRIVER.replace(old, new), "").expect_err(new);
        assert!(error.starts_with(wanted), "{new}: {error}");
    }
}

#[test]
fn payloads_backlogs_and_the_keys_of_forks_are_taken() {
    let desk = Desk::new();
    let with = |old: &str, new: &str, set: &str| desk.workload(WORKLOAD.replace(old, new), DRIVER, set);
    let backlog = with("GB: 0", "GB: 3\nbacklogDrainRatio: 0.9", "").expect("sound").backlog.expect("a backlog");
    assert_eq!((backlog.bytes, backlog.drain_share), (3 << 29, 0.9), "each of two subscriptions counts");
    assert!(with("GB: 0", "GB: 3", "backlog.longest_s=200").is_err_and(|error| error.contains("takes 1,917 s at 4,000 records/s")));
    let mixed = with("messageSize: 200", "messageSizeDistribution:\n  0-200: 3\n  1KB-3KB: 1", "").expect("sound");
    assert!(mixed.title.contains("of 100 bytes to 2 KiB (mean 587 bytes)"), "{}", mixed.title);
    let existing = with("topics: 2", "existingTopicList:\n- a\n- b\n- c", "").expect("sound");
    assert_eq!((existing.stream().producers.count, existing.stream().topic.config.len(), existing.stream().topic.replication), (9, 0, -1));
    assert!(existing.unused.contains(&"d.yaml:6: min.insync.replicas: existing topics are used as they are".to_owned()));
    let unlimited = with("4000", "0", "").expect("sound");
    assert!(unlimited.stream().load.rate.is_none() && unlimited.unused.iter().any(|line| line.starts_with("w.yaml:13: producerRate")));
    assert!(with("4000", "0", "load.rate=5").is_ok_and(|s| s.unused.iter().all(|line| !line.contains("producerRate"))));
    let misspelt = with("keyDistributor", "keyDistributer", "").expect("sound");
    assert!(misspelt.unused[0].ends_with("did you mean keyDistributor?"), "{:?}", misspelt.unused);
    let of_transactions = DRIVER.replace("kafka.Kafka", "redpanda.tx.Redpanda").replace("acks=1", "acks=all") + "requestsPerTransaction: 7";
    let transactional = desk.workload(WORKLOAD, &of_transactions, "").expect("sound");
    assert_eq!(
        (transactional.stream().producers.transactions.map(|own| own.records), transactional.stream().consumers[0].commit_ms),
        (Some(7), 5_000)
    );

    let from_file = WORKLOAD.replace("useRandomizedPayloads: true", "payloadFile: payload/order.data");
    let below = desk.write("workloads/orders/w.yml", from_file).to_string_lossy().into_owned();
    desk.write("payload/order.data", [7; 200]);
    assert!(desk.load(&below, "", &ClientFiles::default()).is_ok_and(|s| s.stream().producers.pool.is_some()));
    let replaced = desk.load(&below, "producers.value_bytes=64", &ClientFiles::default()).expect("sound");
    assert!(replaced.stream().producers.pool.is_none() && replaced.unused.iter().any(|line| line.contains("payloadFile")));
    desk.write("payload/order.data", [7; 201]);
    assert!(desk.load(&below, "", &ClientFiles::default()).is_err_and(|error| error.contains("has a payload of 201 bytes")));
}

#[test]
fn each_setting_of_a_producer_is_used_or_named() {
    let desk = Desk::new();
    let text = "request.required.acks=1\nlinger.ms=20\ncompression.codec=lz4\nmax.in.flight=1000000\nssl.key.password=secret\n\
        schema.registry.basic.auth=secret\nbatch.size=0\nbootstrap.servers=h:1\nsession.timeout.ms=9000\nisolation.level=read_committed";
    let s = desk.properties("end-to-end", text, "producers.linger_ms=2 topic.partitions=4").expect("sound");
    assert_eq!(s.title, "5,000 records/s of 1 KiB, 4 partitions, 1 producer, acks=1, linger 2 ms, lz4, 1 consumer (read_committed)");
    assert_eq!(
        (s.stream().producers.idempotent, s.stream().producers.batch_bytes, s.stream().producers.in_flight, s.brokers),
        (false, 128, 1_000, None)
    );
    let unused = [
        "p:2: linger.ms: the command line sets producers.linger_ms",
        "p:4: max.in.flight: the load tester takes only 1 to 1000",
        "p:6: schema.registry.basic.auth: the load tester has no such setting",
        "p:8: bootstrap.servers: the command line names the target",
        "p:9: session.timeout.ms: the scenario has no consumers that it applies to",
    ];
    assert_eq!(s.unused, unused);
    let s = desk.properties("latency", "enable.idempotence=true", "").expect("sound");
    assert_eq!((s.stream().producers.acks, s.stream().producers.idempotent), (Acks::All, true));
    assert!(desk.properties("java-1k", "acks=1\nmax.block.ms=5", "").is_ok_and(|s| s.unused.is_empty()), "a stock client gets the file");
}

#[test]
fn a_title_stays_only_while_it_is_true() {
    let title = |name: &str, set: &str| Desk::new().load(name, set, &ClientFiles::default()).expect("sound").title;
    assert!(title("end-to-end", "duration_s=5 generator.threads=2 load.rate=5000").starts_with("End to end: 5,000 records/s"));
    assert_eq!(title("end-to-end", "load.rate=7 title=Mine"), "Mine");
    assert_eq!(title("end-to-end", "load.rate=200"), "200 records/s of 1 KiB, 1 partition, 1 producer, acks=all, linger 0 ms, 1 consumer");
    assert!(title("java-defaults", "tool.records=9 tool.config.ssl.key.password=x").ends_with("9 records of 1 KiB, 1 partition"));
}

#[test]
fn what_show_prints_is_the_same_scenario() {
    let desk = Desk::new();
    let workload = desk.write("w.yaml", WORKLOAD).to_string_lossy().into_owned();
    let with_driver = ClientFiles { driver: Some(desk.write("d.yaml", DRIVER)), ..ClientFiles::default() };
    for (name, files) in names().map(|name| (name, ClientFiles::default())).chain([(workload.as_str(), with_driver)]) {
        let text = show(name, &Overrides::default(), &files).expect("sound");
        let mut shown = load(&desk.write("shown.toml", &text).to_string_lossy(), &Overrides::default()).expect(&text);
        let mut own = load_with(name, &Overrides::default(), &files).expect("sound");
        shown.settings.remove("title");
        own.settings.remove("title");
        assert_eq!((shown.settings, shown.title), (own.settings.clone(), own.heading()), "{name}");
    }
}
