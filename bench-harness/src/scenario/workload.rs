//! A workload file of OpenMessaging Benchmark, or of its forks, as the keys of a scenario.

use std::path::{Path, PathBuf};

use super::import::{Document, Import, Item};
use super::reader::Scalar;
use super::values;
use super::yaml::Node;
use crate::units::Unit;

/// The set of consumers that stands for the subscriptions.
const CONSUMERS: &str = "consumers.subscription";
/// Public workloads ask for this rate when they mean as much as possible.
const UNLIMITED_RATE: f64 = 10_000_000.0;
const THREADS_MAX: i64 = 4;

/// Each key with an example of its value.
const KEYS: &[(&str, &str)] = &[
    ("topics", "1"),
    ("name", "1 topic with 16 partitions"),
    ("partitionsPerTopic", "16"),
    ("existingTopicList", "[orders, payments]"),
    ("existingProduceTopicList", "[]"),
    ("existingConsumeTopicList", "[]"),
    ("producersPerTopic", "1"),
    ("producerRate", "50000"),
    ("subscriptionsPerTopic", "1"),
    ("consumerPerSubscription", "1"),
    ("messageSize", "1024"),
    ("messageSizeDistribution", "{100-1KB: 9, 1KB-64KB: 1}"),
    ("payloadFile", "payload/payload-1Kb.data"),
    ("useRandomizedPayloads", "true"),
    ("randomBytesRatio", "0.5"),
    ("randomizedPayloadPoolSize", "1000"),
    ("keyDistributor", "NO_KEY"),
    ("keyDistribution", "{keys: 10000, exponent: 0.99}"),
    ("consumerBacklogSizeGB", "0"),
    ("backlogDrainRatio", "1.0"),
    ("warmupDurationMinutes", "1"),
    ("testDurationMinutes", "5"),
    ("sampleRateMillis", "10000"),
];

/// Whether a file is meant as YAML rather than TOML.
pub(super) fn is_yaml(path: &Path, text: &str) -> bool {
    let extension = path.extension().map(|end| end.to_string_lossy().to_ascii_lowercase());
    match extension.as_deref() {
        Some("yaml" | "yml") => true,
        Some("toml") => false,
        _ => ["partitionsPerTopic", "producersPerTopic", "driverClass"].iter().any(|key| text.contains(key)),
    }
}

pub(super) fn read(path: &Path, text: &str) -> Result<Import, String> {
    let mut document = Document::parse(&path.display().to_string(), text, KEYS)?;
    if document.has("driverClass") {
        return Err(format!("{0} is a driver, not a workload; write `run WORKLOAD --driver {0}`", document.file));
    }
    let mut import = Import { is_workload: true, ..Import::default() };
    let file = document.file.clone();
    // The defaults of the Java clients, which a driver may override.
    import.set("producers.batch_bytes", Scalar::Int(16_384), &file);
    // Its consumers may be far behind when a load at full speed ends.
    import.set("drain_s", Scalar::Int(60), &file);
    if let Some(name) = document.take("name") {
        import.set("description", Scalar::Text(name.text()?.to_owned()), &name.place);
    }
    let topics = topics(&mut document, &mut import)?;
    let subscriptions = consumers(&mut document, &mut import)?;
    let producers = document.need("producersPerTopic")?;
    import.set("producers.count", Scalar::Int(producers.count()?), &producers.place);
    import.set("producers.per_topic", Scalar::Bool(true), &producers.place);
    let actors = producers.count()?.saturating_mul(topics).saturating_add(subscriptions);
    import.set("generator.threads", Scalar::Int(actors.clamp(1, THREADS_MAX)), &file);
    let has_backlog = backlog(&mut document, &mut import, subscriptions)?;
    rate(&document.need("producerRate")?, &mut import, has_backlog)?;
    payload(&mut document, &mut import, path)?;
    keys(&mut document, &mut import)?;
    times(&mut document, &mut import)?;
    document.finish(&mut import);
    Ok(import)
}

fn names(item: &Item) -> Result<Vec<String>, String> {
    let Node::List(nodes) = &item.entry.node else { return Err(item.refuse("it must be a list")) };
    nodes.iter().map(|node| node.text().map(str::to_owned).ok_or_else(|| item.refuse("it must be a list of names"))).collect()
}

/// Returns the number of topics.
fn topics(document: &mut Document, import: &mut Import) -> Result<i64, String> {
    for item in ["existingProduceTopicList", "existingConsumeTopicList"].into_iter().filter_map(|key| document.take(key)) {
        if !names(&item)?.is_empty() {
            let why = "the load tester checks delivery, so it reads the topics that it writes; name them in existingTopicList";
            return Err(format!("{}: {why}", item.place));
        }
    }
    if let Some(item) = document.take("existingTopicList")
        && let names = names(&item)?
        && !names.is_empty()
    {
        if let Some(topics) = document.take("topics")
            && topics.count()? > 0
        {
            return Err(format!("{}: it must be 0 beside existingTopicList", topics.place));
        }
        if let Some(partitions) = document.take("partitionsPerTopic") {
            import.skip(&partitions.place, "existing topics are used as they are");
        }
        let count = names.len() as i64;
        import.set("topic.existing", Scalar::Texts(names), &item.place);
        return Ok(count);
    }
    let topics = document.need("topics")?;
    import.set("topic.count", Scalar::Int(topics.count()?), &topics.place);
    let partitions = document.need("partitionsPerTopic")?;
    import.set("topic.partitions", Scalar::Int(partitions.count()?), &partitions.place);
    topics.count()
}

/// Returns the number of subscriptions that have consumers.
fn consumers(document: &mut Document, import: &mut Import) -> Result<i64, String> {
    let subscriptions = document.need("subscriptionsPerTopic")?;
    let copies = subscriptions.count()?;
    let members = if copies > 0 { Some(document.need("consumerPerSubscription")?) } else { document.take("consumerPerSubscription") };
    let Some(members) = members.filter(|_| copies > 0) else { return Ok(0) };
    if members.count()? == 0 {
        return Ok(0);
    }
    import.set(&format!("{CONSUMERS}.members"), Scalar::Int(members.count()?), &members.place);
    let mut set = |name: &str, value| import.set(&format!("{CONSUMERS}.{name}"), value, &subscriptions.place);
    set("copies", Scalar::Int(copies));
    set("assignment", Scalar::Text("group".to_owned()));
    set("per_topic", Scalar::Bool(true));
    set("session_timeout_ms", Scalar::Int(45_000));
    // The Kafka driver commits after every poll.
    set("commit_ms", Scalar::Int(0));
    Ok(copies)
}

fn backlog(document: &mut Document, import: &mut Import, subscriptions: i64) -> Result<bool, String> {
    let ratio = document.take("backlogDrainRatio");
    let Some(size) = document.take("consumerBacklogSizeGB") else { return Ok(false) };
    if size.number()? == 0.0 {
        return Ok(false);
    }
    // The file counts a record once for each subscription that has not read it.
    let bytes = size.number()? * f64::from(1 << 30) / subscriptions.max(1) as f64;
    import.set("backlog.bytes", Scalar::Int(bytes.ceil() as i64), &size.place);
    if let Some(ratio) = ratio {
        import.set("backlog.drain_share", Scalar::Float(ratio.number()?), &ratio.place);
    }
    Ok(true)
}

fn rate(item: &Item, import: &mut Import, has_backlog: bool) -> Result<(), String> {
    let rate = item.count()? as f64;
    if rate == 0.0 && has_backlog {
        return Err(item.refuse("a backlog needs a rate above 0"));
    }
    let is_unlimited = rate == 0.0 || rate >= UNLIMITED_RATE && !has_backlog;
    import.set("load.rate", if is_unlimited { Scalar::Text("max".to_owned()) } else { Scalar::Int(rate as i64) }, &item.place);
    if let Some(found) = import.found.get_mut("load.rate").filter(|_| is_unlimited) {
        found.remark = Some(if rate == 0.0 {
            "the producers write as fast as they can and do not search for a rate; `coreline-bench slo` searches"
        } else {
            "so high a rate stands for no limit, and the producers write as fast as they can; --rate sets a schedule"
        });
    }
    Ok(())
}

fn payload(document: &mut Document, import: &mut Import, path: &Path) -> Result<(), String> {
    let is_random = document.take("useRandomizedPayloads").map_or(Ok(false), |item| item.flag())?;
    let mix = document.take("messageSizeDistribution");
    let file = document.take("payloadFile");
    let ratio = document.take("randomBytesRatio");
    let pool = document.take("randomizedPayloadPoolSize");
    if !is_random {
        [&ratio, &pool].into_iter().flatten().for_each(|item| import.skip(&item.place, "useRandomizedPayloads is not true"));
    }
    if is_random || mix.is_some() {
        file.iter().for_each(|item| import.skip(&item.place, "the payloads are generated"));
        // Without a ratio they are all zeros.
        let ratio = ratio.filter(|_| is_random);
        let share = ratio.as_ref().map_or(Ok(0.0), Item::number)?;
        import.set("producers.random_share", Scalar::Float(share), ratio.as_ref().map_or(&document.file, |item| &item.place));
        if let Some(pool) = pool.filter(|_| is_random) {
            import.set("producers.value_pool", Scalar::Int(pool.count()?), &pool.place);
        }
    }
    if let Some(mix) = mix {
        document.take("messageSize").iter().for_each(|item| import.skip(&item.place, "messageSizeDistribution sets the sizes"));
        let sizes = mix.entries(&document.file)?.iter().map(|range| size_of_range(range, &mix)).collect::<Result<Vec<_>, _>>()?;
        if sizes.is_empty() {
            return Err(mix.refuse("it has no sizes"));
        }
        import.set("producers.value_mix", Scalar::Text(sizes.join(", ")), &mix.place);
        return Ok(());
    }
    let size = document.need("messageSize")?;
    let bytes = size.count()?;
    if bytes < super::VALUE_BYTES_MIN as i64 {
        return Err(size.refuse(format!("a value needs {} bytes for the header that proves its delivery", super::VALUE_BYTES_MIN)));
    }
    let Some(file) = file.filter(|_| !is_random) else {
        import.set("producers.value_bytes", Scalar::Int(bytes), &size.place);
        return Ok(());
    };
    let found = find_payload(file.text()?, path);
    // One that cannot be read is refused later, unless the command line replaces it.
    if let Ok(pool) = values::from_files(&found, false)
        && let Some(other) = [pool.shortest(), pool.longest()].into_iter().find(|other| *other as i64 != bytes)
    {
        return Err(format!("{}: it is {bytes}, but {} has a payload of {other} bytes; they must be equal", size.place, found.display()));
    }
    import.set(values::FILE, Scalar::Text(found.display().to_string()), &file.place);
    Ok(())
}

/// The middle of a range such as `256-1KB` with its weight. A KB is 1,024 bytes in these files.
fn size_of_range(range: &Item, mix: &Item) -> Result<String, String> {
    let bytes = |text: &str| Unit::Bytes.parse(&text.to_ascii_lowercase().replace("kb", "kib").replace("mb", "mib")).ok();
    let (low, high) = range.entry.key.split_once('-').unwrap_or((&range.entry.key, &range.entry.key));
    let ends = bytes(low).zip(bytes(high)).filter(|(low, high)| low <= high);
    let (low, high) = ends.ok_or_else(|| mix.refuse(format!("`{}` is not a range of sizes", range.entry.key)))?;
    Ok(format!("{}:{}", ((low + high) / 2.0).floor(), range.number()?))
}

/// Workloads name their payload from the root of the benchmark's tree, which is the working directory or a folder above the file.
fn find_payload(name: &str, workload: &Path) -> PathBuf {
    let name = PathBuf::from(name.replace('\\', "/"));
    let workload = std::path::absolute(workload).unwrap_or_else(|_| workload.to_owned());
    let mut places = std::iter::once(name.clone()).chain(workload.ancestors().skip(1).map(|folder| folder.join(&name)));
    places.find(|place| place.exists()).unwrap_or(name)
}

fn keys(document: &mut Document, import: &mut Import) -> Result<(), String> {
    let mut details = document.take("keyDistribution");
    if let Some(item) = document.take("keyDistributor") {
        let distribution = match item.text()?.to_ascii_uppercase().as_str() {
            "NO_KEY" => None,
            "KEY_ROUND_ROBIN" => Some("round-robin"),
            "RANDOM_NANO" => Some("uniform"),
            "ZIPFIAN" => Some("zipf"),
            other => return Err(item.refuse(format!("`{other}` is not one of NO_KEY, KEY_ROUND_ROBIN, RANDOM_NANO, ZIPFIAN"))),
        };
        if let Some(distribution) = distribution {
            import.set("producers.partitioner", Scalar::Text("keyed".to_owned()), &item.place);
            import.set("producers.key_distribution", Scalar::Text(distribution.to_owned()), &item.place);
            import.set("producers.key_bytes", Scalar::Int(10), &item.place);
        }
        if distribution == Some("zipf") {
            import.set("producers.key_exponent", Scalar::Float(0.99), &item.place);
            for detail in details.take().map_or(Ok(Vec::new()), |details| details.entries(&document.file))? {
                match detail.entry.key.as_str() {
                    "keys" => import.set("producers.keys", Scalar::Int(detail.count()?), &detail.place),
                    "exponent" => import.set("producers.key_exponent", Scalar::Float(detail.number()?), &detail.place),
                    _ => import.skip(&detail.place, "the load tester does not know this key"),
                }
            }
        }
    }
    details.iter().for_each(|item| import.skip(&item.place, "keyDistributor is not ZIPFIAN"));
    Ok(())
}

fn times(document: &mut Document, import: &mut Import) -> Result<(), String> {
    let seconds = |item: &Item| item.number().map(|minutes| Scalar::Int((minutes * 60.0).round() as i64));
    let duration = document.need("testDurationMinutes")?;
    import.set("duration_s", seconds(&duration)?, &duration.place);
    match document.take("warmupDurationMinutes") {
        Some(warmup) => import.set("warmup_s", seconds(&warmup)?, &warmup.place),
        None => import.set("warmup_s", Scalar::Int(60), &document.file),
    }
    if let Some(sample) = document.take("sampleRateMillis") {
        match sample.count()? {
            millis if millis > 0 && millis % 1_000 == 0 => import.set("window_s", Scalar::Int(millis / 1_000), &sample.place),
            _ => import.skip(&sample.place, "the time line has windows of whole seconds"),
        }
    }
    Ok(())
}
