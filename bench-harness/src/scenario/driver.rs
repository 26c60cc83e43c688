//! A driver file of OpenMessaging Benchmark for Kafka's clients, as keys of a scenario and as TLS and SASL.

use std::path::Path;

use coreline_client::access::Protection;

use super::client_settings::{self, Setting, Side};
use super::import::{Document, Import, Item};
use super::parse::read_text;
use super::reader::Scalar;
use super::yaml::Node;

/// Each key with an example of its value.
const KEYS: &[(&str, &str)] = &[
    ("replicationFactor", "3"),
    ("name", "Kafka"),
    ("driverClass", "io.openmessaging.benchmark.driver.kafka.KafkaBenchmarkDriver"),
    ("reset", "true"),
    ("requestsPerTransaction", "100"),
    ("topicConfig", "min.insync.replicas=2"),
    ("commonConfig", "bootstrap.servers=localhost:9092"),
    ("producerConfig", "acks=all"),
    ("consumerConfig", "auto.offset.reset=earliest"),
    ("kafkaConfig", "linger.ms=1"),
    ("producerType", "kafka"),
    ("consumerType", "kafka"),
    ("pulsarConfig", "{}"),
];

/// The blocks of client settings; a later one overrides an earlier one.
const BLOCKS: [(&str, Side); 4] =
    [("kafkaConfig", Side::Both), ("commonConfig", Side::Both), ("producerConfig", Side::Producer), ("consumerConfig", Side::Consumer)];

/// Redpanda's drivers commit this often when the client does not.
const REDPANDA_COMMIT_MS: i64 = 5_000;

fn open(path: &Path) -> Result<Document, String> {
    let file = path.display().to_string();
    let text = read_text(path).map_err(|why| format!("{file}: {why}"))?;
    let document = Document::parse(&file, &text, KEYS)?;
    if document.has("partitionsPerTopic") {
        return Err(format!("{file} is a workload, not a driver; write `run {file} --driver DRIVER`"));
    }
    Ok(document)
}

/// The TLS and SASL of a driver file; `None` for another file.
pub(crate) fn protection(path: &Path) -> Option<Result<Protection, String>> {
    let read = |settings: Vec<Setting>| Protection::of_settings(settings.iter().map(|own| (own.name.as_str(), own.value.as_str())), path);
    Some(client_settings_of(path)?.and_then(read))
}

/// The settings of a driver's clients; `None` for another file.
pub(super) fn client_settings_of(path: &Path) -> Option<Result<Vec<Setting>, String>> {
    open(path).ok().filter(|document| document.has("driverClass")).map(|mut document| clients(&mut document))
}

/// Adds the driver's keys, and returns the settings of its clients.
pub(super) fn read(path: &Path, import: &mut Import) -> Result<Vec<Setting>, String> {
    let mut document = open(path)?;
    let class = document.need("driverClass")?;
    let name = class.text()?.to_ascii_lowercase();
    if name.contains(".kop.") {
        for key in ["producerType", "consumerType"] {
            let kind = document.need(key)?;
            if !kind.text()?.eq_ignore_ascii_case("kafka") {
                return Err(kind.refuse("the load tester has only clients of the Kafka protocol"));
            }
        }
    } else if !name.contains("kafka") && !name.contains("redpanda") {
        return Err(class.refuse("this is the driver of another system, and the load tester speaks only the Kafka protocol"));
    }
    // It only labels the results of that benchmark.
    document.take("name");
    if let Some(item) = document.take("pulsarConfig") {
        import.skip(&item.place, "these are settings of Pulsar's client");
    }
    if let Some(reset) = document.take("reset")
        && reset.flag()?
    {
        import.skip(&reset.place, "a run deletes its own topics at its end, and never those of others");
    }
    topics(&mut document, import)?;
    if name.contains(".tx.") {
        let records = document.need("requestsPerTransaction")?;
        if records.count()? == 0 {
            return Err(records.refuse("a transaction needs a record"));
        }
        import.change("producers.transaction_records", Scalar::Int(records.count()?), &records.place);
    } else if let Some(records) = document.take("requestsPerTransaction") {
        import.skip(&records.place, "this driverClass has no transactions; --set producers.transaction_records=N turns them on");
    }
    if name.contains(".redpanda.") && import.is_workload {
        for set in import.consumers() {
            import.change(&format!("{set}.commit_ms"), Scalar::Int(REDPANDA_COMMIT_MS), &class.place);
        }
    }
    let settings = clients(&mut document)?;
    document.finish(import);
    Ok(settings)
}

fn topics(document: &mut Document, import: &mut Import) -> Result<(), String> {
    if let Some(item) = document.take("replicationFactor") {
        let replicas = if item.text()? == "-1" { -1 } else { item.count()? };
        if replicas == 0 {
            return Err(item.refuse("a partition needs a replica"));
        }
        import.change("topic.replication", Scalar::Int(replicas), &item.place);
    }
    let config = document.take("topicConfig");
    for setting in config.map_or(Ok(Vec::new()), |item| block(&item, &document.file, Side::Both))? {
        import.change(&format!("topic.config.{}", setting.name), Scalar::Text(setting.value), &setting.place);
    }
    Ok(())
}

fn clients(document: &mut Document) -> Result<Vec<Setting>, String> {
    let mut settings = Vec::new();
    for (key, side) in BLOCKS {
        if let Some(item) = document.take(key) {
            settings.extend(block(&item, &document.file, side)?);
        }
    }
    client_settings::resolve(settings)
}

/// The settings of a block, which are Java properties in a text, or a map.
fn block(item: &Item, file: &str, side: Side) -> Result<Vec<Setting>, String> {
    let line = item.entry.line;
    match &item.entry.node {
        Node::Block(text) => client_settings::parse(text, file, side, |own| line + own),
        // YAML has joined the lines, so the second setting would be a part of the first value.
        Node::Text(text) if text.lines().any(|one| one.split_whitespace().filter(|word| word.contains('=')).count() > 1) => {
            Err(format!("{}: write `{}: |`, and below it each setting on an indented line of its own", item.place, item.entry.key))
        }
        Node::Text(text) => client_settings::parse(text, file, side, |_| line),
        _ => {
            let setting = |own: Item| Ok(Setting { value: own.text()?.to_owned(), name: own.entry.key, place: own.place, side });
            item.entries(file)?.into_iter().map(setting).collect()
        }
    }
}
