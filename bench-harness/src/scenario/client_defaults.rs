//! The defaults of the client whose file `-F` names: what that file leaves out has them, not the scenario's values.
//!
//! Java's are those of Kafka 4.0 (KIP-1030), librdkafka's those of 1.5 and later. A file that only says how to connect changes no load.

use std::path::Path;

use coreline_client::access::Protection;

use super::client_settings::{BROKERS, Setting, Surroundings};
use super::import::Import;
use super::reader::Scalar;
use crate::result::validity::NOTE_ON_DEFAULTS;

/// It is in the note on a linger that the scenario has chosen.
pub(crate) const NO_LINGER: &str = "no file names linger.ms";

/// Beginnings of names that Java's clients do not have.
const OF_LIBRDKAFKA: [&str; 22] = [
    "metadata.broker.list",
    "queue.buffering.",
    "queued.",
    "batch.num.messages",
    "compression.codec",
    "compression.level",
    "request.required.acks",
    "message.",
    "fetch.wait.max.ms",
    "fetch.message.max.bytes",
    "topic.",
    "sticky.partitioning.linger.ms",
    "socket.keepalive.enable",
    "socket.nagle.disable",
    "socket.timeout.ms",
    "statistics.interval.ms",
    "enable.auto.offset.store",
    "enable.partition.eof",
    "sasl.mechanisms",
    "sasl.username",
    "ssl.ca.",
    "ssl.certificate.",
];

fn is_of_librdkafka(setting: &Setting) -> bool {
    let name = setting.name.as_str();
    ["max.in.flight", "partitioner"].contains(&name) || OF_LIBRDKAFKA.iter().any(|start| name.starts_with(start))
}

/// The name of the client, and its defaults by key.
fn defaults(settings: &[Setting], around: &Surroundings<'_>, import: &Import) -> (&'static str, Vec<(String, Scalar)>) {
    let is_java = !settings.iter().any(is_of_librdkafka);
    let value = |key: &str| around.changes.get(key).cloned().or_else(|| import.text(key));
    let needs_idempotence = around.changes.get("producers.idempotent").is_some_and(|flag| flag == "true")
        || ["producers.transaction_records", "producers.transaction_ms"].iter().any(|key| value(key).is_some_and(|number| number != "0"));
    let is_idempotent = is_java || needs_idempotence;
    let text = |text: &str| Scalar::Text(text.to_owned());
    let of_producers = [
        ("acks", text("all")),
        ("linger_ms", Scalar::Int(5)),
        ("batch_bytes", Scalar::Int(if is_java { 16_384 } else { 1_000_000 })),
        ("compression", text("none")),
        ("idempotent", Scalar::Bool(is_idempotent)),
        // librdkafka allows a million.
        ("in_flight", Scalar::Int(if is_idempotent { 5 } else { 1_000 })),
        ("retries", Scalar::Bool(true)),
    ];
    let mut all: Vec<_> = of_producers.into_iter().map(|(key, value)| (format!("producers.{key}"), value)).collect();
    for set in import.consumers() {
        let key = |key: &str| format!("{set}.{key}");
        let sizes = [("min_bytes", 1), ("max_wait_ms", 500), ("max_bytes", 50 << 20), ("partition_max_bytes", 1 << 20)];
        all.extend(sizes.map(|(name, number)| (key(name), Scalar::Int(number))));
        if value(&key("assignment")).as_deref() != Some("share") {
            all.push((key("isolation"), text(if is_java { "read_uncommitted" } else { "read_committed" })));
        }
    }
    (if is_java { "Java's client" } else { "librdkafka" }, all)
}

/// The defaults that were laid under the settings of `-F`.
pub(super) struct Laid {
    client: &'static str,
    place: String,
}

/// Call before the settings are applied. `None` if the file changes no load.
pub(super) fn lay(file: &Path, of_file: &[Setting], around: &Surroundings<'_>, import: &mut Import) -> Option<Laid> {
    let is_for_load = |setting: &Setting| !Protection::takes(&setting.name) && !BROKERS.contains(&setting.name.as_str());
    if !of_file.iter().any(is_for_load) || has_own_clients(around, import) {
        return None;
    }
    let (client, all) = defaults(of_file, around, import);
    let place = format!("{}, by the default of {client}", file.display());
    let own = super::keys();
    for (key, value) in all.into_iter().filter(|(key, _)| !around.changes.contains_key(key)) {
        let last = key.rsplit('.').next().unwrap_or_default();
        let listed = if key.starts_with("consumers.") { format!("consumers.NAME.{last}") } else { key.clone() };
        let present = import.text(&key).or_else(|| Some(own.iter().find(|doc| doc.key == listed)?.default.clone()));
        if present != Some(value.plain()) {
            import.set(&key, value, &place);
        }
    }
    Some(Laid { client, place })
}

/// Call after the settings are applied. Returns what a reader of the result must know.
pub(super) fn note(laid: Option<Laid>, around: &Surroundings<'_>, import: &mut Import) -> Option<String> {
    let Some(Laid { client, place }) = laid else {
        let linger = "producers.linger_ms";
        let is_chosen = import.changed.iter().any(|key| key == linger) || around.changes.contains_key(linger);
        let linger_ms = import.text(linger).unwrap_or("0".to_owned());
        return (!is_chosen && linger_ms != "5" && !has_own_clients(around, import)).then(|| {
            format!("{NOTE_ON_DEFAULTS}{NO_LINGER}, so the run has the scenario's {linger_ms} ms. Java's client and librdkafka wait 5 ms")
        });
    };
    let kept: Vec<_> = import.found.iter().filter(|(_, found)| found.place.as_ref() == Some(&place)).collect();
    let shown: Vec<String> = kept.iter().map(|(key, found)| format!("{key}={}", found.value.plain())).collect();
    import.changed.extend(kept.into_iter().map(|(key, _)| key.clone()));
    (!shown.is_empty()).then(|| format!("{NOTE_ON_DEFAULTS}what -F leaves out has the default of {client}: {}", shown.join(", ")))
}

/// A stock client gets the file, and has its defaults. Streams describe several applications, whose clients differ.
fn has_own_clients(around: &Surroundings<'_>, import: &Import) -> bool {
    let program = around.changes.get("tool.program").cloned().or_else(|| import.text("tool.program"));
    program.is_some_and(|program| program != "none") || !import.streams.is_empty()
}

#[cfg(test)]
mod tests {
    use crate::scenario::{Acks, ClientFiles, Named, Overrides, Scenario, load_with};

    fn under(file: &str, scenario: &str, set: &[&str]) -> Scenario {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("client.properties");
        std::fs::write(&path, file).unwrap();
        let overrides = Overrides { set: set.iter().map(|one| one.to_string()).collect(), ..Overrides::default() };
        load_with(scenario, &overrides, &ClientFiles { driver: None, properties: Some(path), target: Named::Address }).unwrap()
    }

    #[test]
    fn what_a_file_leaves_out_has_the_default_of_its_client() {
        let load = |s: Scenario| {
            (s.stream().producers.linger_ms, s.stream().producers.batch_bytes, s.stream().producers.acks, s.stream().producers.idempotent)
        };
        assert_eq!(load(under("client.id=shop", "latency", &[])), (5.0, 16_384, Acks::All, true));
        assert_eq!(load(under("acks=1\nlinger.ms=0", "end-to-end", &[])), (0.0, 16_384, Acks::Leader, false));
        assert_eq!(load(under("compression.codec=lz4", "end-to-end", &[])), (5.0, 1_000_000, Acks::All, false));
        assert_eq!(load(under("message.timeout.ms=900\nenable.idempotence=true", "latency", &[])), (5.0, 1_000_000, Acks::All, true));
        assert_eq!(
            load(under("client.id=a", "latency", &["producers.linger_ms=2", "producers.acks=1"])),
            (2.0, 16_384, Acks::Leader, false)
        );
        assert!(
            under("acks=all", "end-to-end", &[]).notes[0].ends_with("Java's client: producers.batch_bytes=16384, producers.linger_ms=5")
        );
    }

    #[test]
    fn a_file_that_only_connects_changes_no_load_and_a_note_says_so() {
        let scenario = under("bootstrap.servers=a:1\nsecurity.protocol=SSL", "end-to-end", &[]);
        assert!(scenario.stream().producers.linger_ms == 0.0 && scenario.overrides.is_empty() && scenario.notes[0].contains("linger.ms"));
    }
}
