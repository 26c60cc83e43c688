//! Every key of a scenario with its type, limits, default and meaning; creates a [`Scenario`] from them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coreline_wire::record::Compression;

use super::reader::{Found, Reader};
use super::{
    Acks, Assignment, Background, Consumers, Generator, GroupProtocol, KeyDistribution, Load, Partitioner, Preload, Producers, Program,
    Restart, Scenario, Shape, StartUp, Stream, Tool, Topic, batches, extent, neighbour, stream_keys, values,
};

/// The documentation of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyDoc {
    /// Full name; keys of consumers are below `consumers.NAME`.
    pub key: String,
    /// Allowed values.
    pub bounds: String,
    /// Default.
    pub default: String,
    /// Meaning.
    pub meaning: &'static str,
}

/// All keys, in the order in which `list --keys` prints them.
pub fn keys() -> Vec<KeyDoc> {
    let mut reader = Reader::new("", BTreeMap::from([("consumers.NAME".to_string(), Found::table())]));
    let _ = build(&mut reader, "", &[]);
    reader.docs
}

/// All keys as a Markdown table.
pub fn key_table() -> String {
    let mut text = String::from("| key | values | default | meaning |\n|---|---|---|---|\n");
    for k in keys() {
        text.push_str(&format!("| `{}` | {} | {} | {} |\n", k.key, k.bounds, k.default, k.meaning));
    }
    text + "| `streams.NAME` | table | none | a stream with its own `topic`, `load`, `producers` and `consumers`; those above are its defaults |\n"
}

/// Builds a scenario with the streams of these names; the error names file, line and reason.
pub(super) fn build(r: &mut Reader, name: &str, named: &[String]) -> Result<Scenario, String> {
    let title =
        r.text("title", "", "heading of reports; without one, or if the command line changes the load, it is made from the keys")?;
    r.text("description", "", "what the scenario is for")?;
    let duration_s = r.u32("duration_s", 30, 1..=604_800, "duration of the measured phase, seconds (`--duration`)")?;
    let warmup_s = r.u32("warmup_s", 5, 0..=3_600, "duration of the warm-up, seconds (`--warmup`)")?;
    let warmup_max_s =
        r.int("warmup_max_s", 0, 0..=3_600, "longest warm-up while throughput or p99 still drifts, seconds; 0: `warmup_s`")?;
    let drain_s = r.u32("drain_s", 10, 0..=600, "time for responses and consumers after the measured phase, seconds")?;
    let window_s = r.u32("window_s", 1, 1..=3_600, "length of a window in the result's time line, seconds")?;
    let scale = r.float("scale", 1.0, 0.0001..=1e6, "factor of the rates of all streams (`--scale`)")?;
    let streams = if named.is_empty() { vec![stream(r)?] } else { stream_keys::read(r, named, stream)? };
    let background = Background {
        connections: r.u32("background.connections", 0, 0..=200_000, "idle connections")?,
        partitions: r.u32("background.partitions", 0, 0..=200_000, "unused partitions")?,
    };
    let neighbour = neighbour::read(r)?;
    let preload_bytes = r.int("preload.bytes", 0, 0..=1 << 44, "bytes of keys and values written before the run; 0: none")? as u64;
    let drop_caches = r.flag(
        "preload.drop_caches",
        true,
        "after the preload, restart a server that was started, and drop its files from the page cache",
    )?;
    let preload = (preload_bytes > 0).then_some(Preload { bytes: preload_bytes, drop_caches });
    let is_bulk = r.flag("preload.measured", false, "measure only the preload, until all of it is on the disk")?;
    let backlog = extent::backlog(r, duration_s)?;
    let tool = tool(r)?;
    check_counted(r, tool.as_ref().map(|tool| tool.program), is_bulk, preload_bytes)?;
    let restart_at =
        r.int("restart.at_s", -1, -1..=604_800, "when the server goes down, seconds after the start of the measured phase; -1: never")?;
    let how = r.choice("restart.how", "kill", &["kill", "stop", "freeze"], "SIGKILL, SIGTERM, or for one node SIGSTOP")?;
    let node = r.int("restart.node", -1, -1..=1_000, "the id of the only node that goes down; -1: all")? as i32;
    if how == "freeze" && node < 0 {
        return Err(r.complain("restart.how", "freeze is for one node of a cluster, and needs restart.node"));
    }
    let down_ms = r.u32("restart.down_ms", 500, 0..=600_000, "milliseconds until the server is started again")?;
    let (kill, freeze, node) = (how == "kill", how == "freeze", (node >= 0).then_some(node));
    let restart = (restart_at >= 0).then_some(Restart { at_s: restart_at as u32, kill, freeze, node, down_ms });
    if node.is_some() && restart.is_none() {
        return Err(r.complain("restart.node", "needs restart.at_s"));
    }
    if restart_at >= duration_s as i64 {
        return Err(r.complain("restart.at_s", format!("must be less than duration_s ({duration_s})")));
    }
    let pause_ms = r.u32("pauses.ms", 0, 0..=60_000, "how long the nodes that lead nothing get SIGSTOP, in turn; 0: never")?;
    let every_ms = r.u32("pauses.every_ms", 500, 1..=600_000, "milliseconds from the start of one such pause to the next")?;
    let repeats = r.u32("start_up.repeats", 0, 0..=1_000, "number of starts to measure instead of load; 0: none")?;
    let how = r.choice("start_up.how", "stop", &["kill", "stop"], "how the server is ended before each start")?;
    let start_up = (repeats > 0).then_some(StartUp { repeats, kill: how == "kill" });
    let generator = generator(r)?;

    let warmup_max_s = if warmup_max_s == 0 { warmup_s } else { warmup_max_s as u32 };
    if warmup_max_s < warmup_s {
        return Err(r.complain("warmup_max_s", format!("must not be below warmup_s ({warmup_s})")));
    }
    for (stream, set) in streams.iter().flat_map(|stream| stream.consumers.iter().map(move |set| (stream, set))) {
        let key = |key: &str| format!("{}consumers.{}.{key}", stream.prefix(), set.name);
        if set.threads > generator.threads {
            return Err(r.complain(&key("threads"), format!("must not exceed generator.threads ({})", generator.threads)));
        }
        if set.start_at_s >= duration_s {
            return Err(r.complain(&key("start_at_s"), format!("must be less than duration_s ({duration_s})")));
        }
    }
    let mut scenario = Scenario {
        name: name.to_string(),
        title,
        duration_s,
        warmup_s,
        warmup_max_s,
        drain_s,
        window_s,
        streams,
        scale: 1.0,
        background,
        neighbour,
        preload,
        backlog,
        is_bulk,
        tool,
        restart,
        pauses: (pause_ms > 0).then_some(super::Pauses { ms: pause_ms, every_ms }),
        start_up,
        generator,
        settings: r.in_force.clone(),
        overrides: BTreeMap::new(),
        unused: Vec::new(),
        notes: Vec::new(),
        brokers: None,
        guard: crate::guard::Guard::default(),
    };
    if scenario.mean_rate().is_none() && scale != 1.0 {
        return Err(r.complain("scale", "needs a rate to multiply; add --rate"));
    }
    scenario.scale_by(scale);
    scenario.aim_at_busiest();
    if scenario.streams.iter().any(|stream| stream.load.highest_rate().is_some_and(|rate| scale > 1.0 && rate > 1e9)) {
        return Err(r.complain("scale", "makes a rate of more than 1e9 records/s"));
    }
    if scenario.has_named_streams() {
        scenario.streams.iter_mut().for_each(|stream| stream.topic.may_spread = false);
        stream_keys::check_sums(r, &scenario)?;
    } else {
        extent::check(r, &scenario)?;
    }
    Ok(scenario)
}

fn stream(r: &mut Reader) -> Result<Stream, String> {
    let topic = topic(r)?;
    // A rate in bytes needs the size of a record, but the table of keys lists the load first.
    let producers_from = r.docs.len();
    let producers = producers(r, &topic)?;
    let producer_keys = r.docs.len() - producers_from;
    let load = load(r, producers.value_bytes + producers.key_bytes)?;
    r.docs[producers_from..].rotate_left(producer_keys);
    let sets: BTreeSet<String> = r.given().filter_map(|key| key.strip_prefix("consumers.")?.split('.').next()).map(str::to_owned).collect();
    let consumers = sets.iter().map(|name| consumer(r, name)).collect::<Result<Vec<_>, _>>()?;
    Ok(Stream { name: String::new(), topic, load, producers, consumers })
}

fn tool(r: &mut Reader) -> Result<Option<Tool>, String> {
    let all = [Program::JavaProducer, Program::JavaApplication, Program::JavaConsumer, Program::Kcat];
    let names = [&["none"][..], &all.map(Program::name)].concat();
    let name = r.choice("tool.program", "none", &names, "a stock client makes the load; the last two read the preload")?;
    let records = r.int("tool.records", 500_000, 1..=1 << 36, "records that the stock producer sends")? as u64;
    let json = r.choice("tool.payload", "random", &["random", "json"], "their content")? == "json";
    if name == Program::JavaApplication.name() && !json {
        return Err(r.complain("tool.payload", "must be json for java-application"));
    }
    let keys = r.u32("tool.keys", 0, 0..=1 << 30, "different keys of kafka-producer-perf-test; 0 for none")?;
    if keys > 0 && name != Program::JavaProducer.name() {
        return Err(r.complain("tool.keys", "goes only with kafka-producer-perf-test"));
    }
    let config = r.map("tool.config", "settings of the stock client")?;
    let timeout_s = r.u32("tool.timeout_s", 600, 1..=604_800, "its longest run, seconds")?;
    Ok(all.into_iter().find(|program| program.name() == name).map(|program| Tool {
        program,
        records,
        json,
        keys,
        config,
        timeout_s,
        libs: None,
    }))
}

/// Refuses keys that a stock client or a bulk load would ignore.
fn check_counted(r: &Reader, program: Option<Program>, is_bulk: bool, preload_bytes: u64) -> Result<(), String> {
    const TIMED: [&str; 11] = [
        "topic.existing",
        "backlog.",
        "producers.transaction_",
        "duration_s",
        "warmup_",
        "load.shape",
        "consumers.",
        "restart.",
        "start_up.",
        "background.connections",
        "neighbour.",
    ];
    if let Some(key) = r.given().find(|key| program.is_none() && key.starts_with("tool.") && *key != "tool.program") {
        return Err(r.complain(key, "needs tool.program"));
    }
    let (unused, load): (&[&str], _) = match program {
        None if !is_bulk => return Ok(()),
        Some(Program::JavaApplication) if !r.given().any(|key| key == "load.rate") => return Err(r.complain("load.rate", "must be set")),
        Some(program) if program.produces() => (&["topic.count", "preload.", "producers."], "tool.records and tool.config"),
        _ if preload_bytes == 0 => return Err(r.complain("preload.bytes", "must be above 0: it is the size of this load")),
        Some(_) => (&["topic.count", "preload.measured", "load.rate", "tool.records", "tool.payload"], "preload.bytes and tool.config"),
        None => (&["load.rate"], "preload.bytes and the producers' keys"),
    };
    match r.given().find(|key| *key != "producers.value_bytes" && TIMED.iter().chain(unused).any(|start| key.starts_with(start))) {
        Some(key) => Err(r.complain(key, format!("has no effect here; {load} set this load"))),
        None => Ok(()),
    }
}

fn topic(r: &mut Reader) -> Result<Topic, String> {
    let count = r.u32("topic.count", 1, 1..=extent::PARTITIONS_MAX as i64, "topics created for the run")?;
    let partitions =
        r.u32("topic.partitions", 1, 1..=100_000, "partitions of each topic; without it, `run` and `slo` let every node lead")?;
    if u64::from(count) * u64::from(partitions) > extent::PARTITIONS_MAX {
        return Err(r.complain("topic.partitions", format!("topics x partitions must not exceed {}", extent::PARTITIONS_MAX)));
    }
    let existing = extent::existing(r)?;
    Ok(Topic {
        count: if existing.is_empty() { count } else { existing.len() as u32 },
        partitions,
        may_spread: count == 1 && existing.is_empty() && r.given().all(|key| key != "topic.partitions"),
        existing,
        counts: Vec::new(),
        replication: r.int("topic.replication", -1, -1..=100, "replicas; -1: the server's default")? as i16,
        keep: r.flag("topic.keep", false, "keep the topics after the run")?,
        config: r.map("topic.config", "topic settings, as text: `\"retention.bytes\" = \"1000000\"`")?,
    })
}

fn load(r: &mut Reader, record_bytes: u32) -> Result<Load, String> {
    let mut rate =
        r.rate("load.rate", record_bytes, "records per second of all producers together (`--rate`); \"max\": as fast as possible")?;
    let has_only_rates = r.given().any(|key| key == "load.rates") && r.given().all(|key| key != "load.rate");
    let usual = if has_only_rates { "replay" } else { "constant" };
    let shape = r.choice("load.shape", usual, &["constant", "step", "sine", "burst", "replay"], "how the rate changes over time")?;
    let each_s = r.float("load.each_s", 1.0, 0.01..=86_400.0, "step, replay: duration of each entry, seconds")?;
    let factors = r.floats("load.factors", &[], 0.0..=1e6, "step: factors of the rate in order; the last one stays")?;
    let rates =
        r.floats("load.rates", &[], 0.0..=1e9, "replay: records per second in order, then again; a shorter run gets the busiest part")?;
    let amplitude = r.float("load.amplitude", 0.5, 0.0..=1.0, "sine: amplitude as a share of the rate")?;
    let period_s = r.float("load.period_s", 10.0, 0.1..=86_400.0, "sine, burst: seconds")?;
    let factor = r.float("load.burst_factor", 10.0, 0.0..=1e6, "burst: factor of the rate during a burst")?;
    let burst_s = r.float("load.burst_s", 1.0, 0.001..=86_400.0, "burst: duration of a burst, seconds")?;
    let shape = match shape.as_str() {
        "step" if !factors.iter().any(|f| *f > 0.0) => return Err(r.complain("load.factors", "a step needs a factor above 0")),
        "step" => Shape::Step { factors, each_s },
        "sine" => Shape::Sine { amplitude, period_s },
        "burst" if burst_s >= period_s => return Err(r.complain("load.burst_s", "a burst must be shorter than load.period_s")),
        "burst" => Shape::Burst { factor, burst_s, period_s },
        "replay" if !rates.iter().any(|f| *f > 0.0) => return Err(r.complain("load.rates", "a replay needs a rate above 0")),
        "replay" => Shape::Replay { rates: rates.into(), each_s, from_s: 0.0 },
        _ => Shape::Constant,
    };
    if has_only_rates && matches!(shape, Shape::Replay { .. }) {
        rate = Load { rate: Some(1.0), shape: shape.clone() }.mean_rate();
    }
    if rate.is_none() && r.in_force.get(batches::RECORDS).is_some_and(|mix| !mix.is_empty()) {
        return Err(r.complain(batches::RECORDS, "needs a rate; at full speed every batch is full"));
    }
    if rate.is_none() && shape != Shape::Constant {
        return Err(r.complain("load.shape", "a shape needs a rate; \"max\" has none"));
    }
    Ok(Load { rate, shape })
}

fn producers(r: &mut Reader, topic: &Topic) -> Result<Producers, String> {
    let acks = r.choice("producers.acks", "all", &["0", "1", "all"], "`acks` of the producers")?;
    let partitioner = r.variant("producers.partitioner", "sticky",
        "sticky: one batch, or the records of 10 ms or twice the linger, per partition in turn; round-robin: one record per partition in turn; keyed: by hash of the key",
    )?;
    let compression = r.choice("producers.compression", "none", &["none", "gzip", "snappy", "lz4", "zstd"], "codec of the batches")?;
    let count = r.u32("producers.count", 1, 0..=100_000, "producers, each with its own connection per broker; 0: none")?;
    let per_topic = r.flag("producers.per_topic", false, "each producer writes to one topic, and each topic has `count` of them")?;
    let transactions = extent::transactions(r)?;
    let batches = batches::read(r, topic.partitions, transactions)?;
    let most_records = batches.as_ref().map(super::Batches::most_records);
    let values = values::read(r, most_records)?;
    let key_distribution = key_distribution(r, partitioner == Partitioner::Keyed || batches.is_some())?;
    let key_bytes = r.u32("producers.key_bytes", 0, 0..=1024, "bytes of each key; 0: none; keyed needs at least 8")?;
    let batch_bytes = match most_records {
        None => 65_536,
        // Brokers limit a batch after its compression.
        Some(records) if compression != "none" => {
            (2 * i64::from(records) * i64::from(values.mean_bytes + key_bytes)).clamp(1_000_000, 32 << 20)
        }
        Some(_) => 1_000_000,
    };
    if batches.is_some() && r.given().any(|key| key == "producers.partitioner") {
        return Err(r.complain("producers.partitioner", format!("has no effect beside {}", batches::RECORDS)));
    }
    let p = Producers {
        count: if per_topic { count.saturating_mul(topic.count) } else { count },
        per_topic: per_topic && count > 0,
        value_bytes: values.mean_bytes,
        pool: values.pool,
        filler: values.filler,
        key_distribution,
        batches: batches.map(Arc::new),
        compressed_share: values.compressed_share.filter(|_| compression != "none"),
        transactions,
        acks: match acks.as_str() {
            "0" => Acks::None,
            "1" => Acks::Leader,
            _ => Acks::All,
        },
        key_bytes,
        keys: r.u32("producers.keys", 10_000, 1..=1_000_000, "different keys")?,
        partitioner,
        batch_bytes: r.u32(
            "producers.batch_bytes",
            batch_bytes,
            128..=32 << 20,
            "largest batch before compression, bytes; with `batch_records` 1 MB, or more if compressed",
        )?,
        linger_ms: r.float("producers.linger_ms", 0.0, 0.0..=60_000.0, "milliseconds a batch waits for more records")?,
        compression: Compression::from_name(&compression).unwrap_or(Compression::None),
        in_flight: r.u32("producers.in_flight", 5, 1..=1_000, "produce requests in flight per connection")?,
        idempotent: r.flag("producers.idempotent", true, "idempotent producers: retries create no duplicates")?,
        retries: r.flag("producers.retries", true, "retry a failed batch until `delivery_timeout_ms`")?,
        request_timeout_ms: r.u32(
            "producers.request_timeout_ms",
            30_000,
            100..=3_600_000,
            "milliseconds until a request without response ends its connection",
        )?,
        delivery_timeout_ms: r.u32("producers.delivery_timeout_ms", 120_000, 100..=3_600_000, "milliseconds until a batch is given up")?,
        buffer_bytes: r.int("producers.buffer_bytes", 32 << 20, 1 << 10..=1 << 32, "most bytes of records that wait in one producer")?
            as u64,
    };
    if p.partitioner == Partitioner::Keyed && p.key_bytes < 8 {
        return Err(r.complain("producers.key_bytes", "the keyed partitioner needs keys of at least 8 bytes"));
    }
    if p.key_bytes > 0 && p.key_bytes < 8 {
        return Err(r.complain("producers.key_bytes", "must be 0 or at least 8"));
    }
    if p.idempotent && p.acks != Acks::All {
        return Err(r.complain("producers.idempotent", "needs producers.acks = \"all\"; otherwise set it to false"));
    }
    if p.idempotent && p.in_flight > 5 {
        return Err(r.complain("producers.in_flight", "an idempotent producer has at most 5 requests in flight"));
    }
    if p.buffer_bytes < u64::from(p.value_bytes) + u64::from(p.key_bytes) {
        return Err(r.complain("producers.buffer_bytes", "must hold at least one record"));
    }
    Ok(p)
}

fn key_distribution(r: &mut Reader, is_keyed: bool) -> Result<KeyDistribution, String> {
    let key = "producers.key_distribution";
    let name =
        r.choice(key, "uniform", &["uniform", "round-robin", "zipf"], "keyed: keys at random, in turn, or a few of them most often")?;
    let exponent = r.float("producers.key_exponent", 1.0, 0.0..=10.0, "zipf: the key of rank r has the weight 1 / r^exponent")?;
    match name.as_str() {
        "uniform" => Ok(KeyDistribution::Uniform),
        _ if !is_keyed => Err(r.complain(key, "needs producers.partitioner = \"keyed\", or producers.batch_records")),
        "zipf" => Ok(KeyDistribution::Zipf { exponent }),
        _ => Ok(KeyDistribution::RoundRobin),
    }
}

fn consumer(r: &mut Reader, name: &str) -> Result<Consumers, String> {
    let key = |k: &str| format!("consumers.{name}.{k}");
    let assignment = r.variant(&key("assignment"), "manual", "how partitions are assigned")?;
    let start = r.choice(&key("from"), "end", &["start", "end"], "start offset")?;
    let protocol = r.variant(&key("protocol"), "classic", "group: `group.protocol`; `consumer` is that of KIP-848")?;
    let isolation = r.choice(&key("isolation"), "read_uncommitted", &["read_uncommitted", "read_committed"], "`isolation.level`")?;
    let c = Consumers {
        name: name.to_string(),
        copies: r.u32(&key("copies"), 1, 1..=10_000, "number of independent sets of consumers, each of which reads everything")?,
        members: r.u32(&key("members"), 1, 1..=10_000, "consumers (group members) of a set, which share the partitions")?,
        threads: r.u32(&key("threads"), 1, 1..=256, "manual: load threads of a set, at most `members` and `generator.threads`")?,
        assignment,
        protocol,
        read_committed: isolation == "read_committed",
        per_topic: r.flag(&key("per_topic"), false, "group: each topic has a group of its own, with `members` consumers")?,
        commit_ms: r.u32(
            &key("commit_ms"),
            1_000,
            0..=3_600_000,
            "group: milliseconds between commits; 0: after each fetch with records",
        )?,
        from_start: start == "start",
        start_at_s: r.u32(
            &key("start_at_s"),
            0,
            0..=604_800,
            "when they begin, seconds after the start of the measured phase; 0: before the load",
        )?,
        min_bytes: r.u32(&key("min_bytes"), 1, 0..=1 << 30, "`fetch.min.bytes`")?,
        max_wait_ms: r.u32(&key("max_wait_ms"), 500, 0..=600_000, "`fetch.max.wait.ms`")?,
        max_bytes: r.u32(&key("max_bytes"), 50 << 20, 1_024..=256 << 20, "`fetch.max.bytes`")?,
        partition_max_bytes: r.u32(&key("partition_max_bytes"), 1 << 20, 1_024..=256 << 20, "`max.partition.fetch.bytes`")?,
        sessions: r.flag(&key("sessions"), true, "fetch sessions (KIP-227)")?,
        latency: r.flag(&key("latency"), true, "measure end-to-end latency")?,
        churn_ms: r.u32(
            &key("churn_ms"),
            0,
            0..=3_600_000,
            "group: milliseconds after which a member leaves and the previous one returns; 0: never",
        )?,
        session_timeout_ms: r.u32(&key("session_timeout_ms"), 10_000, 6_000..=300_000, "group: `session.timeout.ms`")?,
        max_records: r.u32(&key("max_records"), 500, 1..=1_000_000, "share: `max.poll.records`")?,
        record_limit: r.flag(&key("record_limit"), false, "share: `share.acquire.mode=record_limit`")?,
    };
    if c.assignment == Assignment::Share && !c.from_start {
        return Err(r.complain(&key("assignment"), "a share group needs from = \"start\""));
    }
    let of_groups = [("churn_ms", c.churn_ms > 0), ("protocol", c.protocol == GroupProtocol::Consumer), ("per_topic", c.per_topic)];
    if let Some((name, _)) = of_groups.iter().find(|(_, is_set)| *is_set && c.assignment != Assignment::Group) {
        return Err(r.complain(&key(name), "needs assignment = \"group\""));
    }
    if c.read_committed && c.assignment == Assignment::Share {
        return Err(r.complain(&key("isolation"), "a member of a share group cannot choose it"));
    }
    if c.threads > 1 && c.assignment != Assignment::Manual {
        return Err(r.complain(&key("threads"), "must be 1 for a group: its members share one thread"));
    }
    if c.threads > c.members {
        return Err(r.complain(&key("threads"), format!("must not exceed consumers.{name}.members ({})", c.members)));
    }
    Ok(c)
}

fn generator(r: &mut Reader) -> Result<Generator, String> {
    Ok(Generator {
        threads: r.u32("generator.threads", 1, 1..=256, "load threads of each stream")?,
        spin_us: r.int("generator.spin_us", 0, 0..=1_000_000, "microseconds of busy waiting before each record")? as u64,
        cpus: r.cpus("generator.cpus", "CPUs of the load threads, such as `1` or `2-3,6`; empty: any")?,
        realtime: r.u32(
            "generator.realtime",
            0,
            0..=99,
            "real-time priority (SCHED_FIFO) of the load threads that measure time; 0: none",
        )?,
        late_limit_us: r.float(
            "generator.late_limit_us",
            1_000.0,
            1.0..=1e7,
            "highest p99 of the load generator's lateness for a valid run, microseconds",
        )?,
        sent_share_min: r.float("generator.sent_share_min", 0.995, 0.0..=1.0, "smallest sent share of the schedule for a valid run")?,
        dead_after_s: r.u32(
            "generator.dead_after_s",
            30,
            1..=3_600,
            "seconds without any response after which the target counts as dead",
        )?,
    })
}
