//! The tables `[streams.NAME]`: which keys each stream gets, and the limits of all streams together.
//!
//! A stream has the keys of a scenario without such tables. Those at the top of the file, and those of `-F`, are its defaults.

use std::collections::BTreeMap;

use super::import::Import;
use super::reader::{Found, Reader, Scalar};
use super::{Scenario, Stream, batches, extent, values};

const SECTIONS: [&str; 4] = ["topic", "load", "producers", "consumers"];
/// Each has load threads of its own.
const STREAMS_MAX: usize = 64;
/// It is a part of the names of its topics.
const NAME_BYTES_MAX: usize = 100;
/// Most bytes of the keys and values that all streams hold in memory.
const HELD_BYTES_MAX: u64 = 2 << 30;
/// Keys that go only with a scenario without named streams.
const OF_ONE_STREAM: [&str; 5] = ["preload.", "backlog.", "tool.", "start_up.", "neighbour."];

/// Whether a key without `streams.NAME.` is one of a stream.
pub(super) fn is_of_stream(key: &str) -> bool {
    key.split('.').next().is_some_and(|section| SECTIONS.contains(&section))
}

/// The stream of a key and the rest of that key. A name may have dots.
pub(super) fn split<'a>(key: &'a str, names: &[String]) -> Option<(&'a str, &'a str)> {
    let key = key.strip_prefix("streams.")?;
    let fitting = names.iter().filter_map(|name| Some((key.get(..name.len())?, key.strip_prefix(name.as_str())?.strip_prefix('.')?)));
    // `a.topic.count` is a key of the stream `a`, also if there is a stream `a.topic`.
    let best = fitting.max_by_key(|(name, rest)| (is_of_stream(rest), name.len()));
    best.filter(|(_, rest)| is_of_stream(rest) || names.iter().all(|name| name != key))
}

/// Whether `key` takes the place of `other`.
fn replaces(key: &str, other: &str) -> bool {
    key == other || values::replaced_by(key).contains(&other) || [key, other].iter().all(|key| ["load.rate", "load.rates"].contains(key))
}

/// Drops the streams' keys of the file that the command line takes the place of, for one stream or for all.
pub(super) fn make_way(import: &mut Import, changes: &BTreeMap<String, String>) -> Result<(), String> {
    let Import { found, streams, .. } = import;
    if streams.is_empty() {
        return Ok(());
    }
    if changes.contains_key("load.rate") {
        return Err("--rate: each stream has its own rate; use --scale FACTOR, or --set streams.NAME.load.rate=RATE".to_owned());
    }
    for change in changes.keys() {
        let (only, change) = split(change, streams).map_or((None, change.as_str()), |(name, rest)| (Some(name), rest));
        found.retain(|key, _| {
            !split(key, streams).is_some_and(|(name, rest)| only.is_none_or(|only| only == name) && replaces(change, rest))
        });
    }
    Ok(())
}

/// Reads each stream with `one`, which gets a reader of its keys without `streams.NAME.`.
pub(super) fn read(r: &mut Reader, names: &[String], one: fn(&mut Reader) -> Result<Stream, String>) -> Result<Vec<Stream>, String> {
    check_names(r, names)?;
    if let Some(key) = r.given().find(|key| OF_ONE_STREAM.iter().any(|start| key.starts_with(start))) {
        return Err(r.complain(key, "does not go with [streams.NAME]"));
    }
    let mut streams = Vec::new();
    let mut held_bytes = 0;
    for name in names {
        let mut own = r.part(&format!("streams.{name}."), keys_of(r, name, names));
        let stream = Stream { name: name.clone(), ..one(&mut own)? };
        own.finish()?;
        check(&own, &stream)?;
        let p = &stream.producers;
        held_bytes += p.pool.as_ref().map_or(0, |pool| pool.bytes() as u64) + u64::from(p.keys) * u64::from(p.key_bytes);
        if held_bytes > HELD_BYTES_MAX {
            let why = format!("the keys and values of the streams up to this one would take more than {} MiB", HELD_BYTES_MAX >> 20);
            return Err(r.complain(&format!("streams.{name}"), why));
        }
        r.absorb(own);
        streams.push(stream);
    }
    // What is left of these is a default that every stream has replaced.
    r.accept(|key| {
        is_of_stream(key) || key == "streams" || key.strip_prefix("streams.").is_some_and(|name| names.iter().any(|own| own == name))
    });
    match r.given().find(|key| key.starts_with("streams.") && !r.knows(key) && split(key, names).is_none()) {
        Some(key) => Err(r.complain(key, format!("there is no such stream, only {}", names.join(", ")))),
        None => Ok(streams),
    }
}

/// A stream's own keys, and the defaults that go with them.
fn keys_of(r: &Reader, name: &str, names: &[String]) -> BTreeMap<String, Found> {
    let own = r.entries().filter_map(|(key, found)| split(key, names).filter(|(of, _)| *of == name).map(|(_, rest)| (rest, key, found)));
    let mut keys: BTreeMap<String, Found> = own.map(|(rest, key, found)| (rest.to_owned(), found.written_as(key))).collect();
    let has = |key: &str| keys.contains_key(key) || r.given().any(|given| given == key);
    let is_idempotent = keys.get("producers.idempotent").is_some_and(|found| found.value == Scalar::Bool(true))
        || ["producers.transaction_records", "producers.transaction_ms"].into_iter().any(has);
    let fits = |key: &str, found: &Found| match key.strip_prefix("producers.") {
        // `-F` is the file of one application, and the stream says that its own is another.
        Some("linger_ms" | "batch_bytes" | "partitioner") if found.place.is_some() => !has(batches::RECORDS),
        Some("acks" | "idempotent" | "in_flight" | "retries") if found.place.is_some() => !is_idempotent,
        _ => true,
    };
    let defaults = r.entries().filter(|(key, found)| is_of_stream(key) && fits(key, found) && !keys.keys().any(|own| replaces(own, key)));
    let defaults: Vec<_> = defaults.map(|(key, found)| (key.to_owned(), found.written_as(key))).collect();
    keys.extend(defaults);
    keys
}

fn check_names(r: &Reader, names: &[String]) -> Result<(), String> {
    if names.len() > STREAMS_MAX {
        return Err(r.complain("streams", format!("{} streams are more than {STREAMS_MAX}; topic.count merges similar ones", names.len())));
    }
    for (i, name) in names.iter().enumerate() {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c)) {
            let shown = coreline_text::visible::harmless(name);
            return Err(
                r.complain("streams", format!("the name `{shown}` must be 1 to {NAME_BYTES_MAX} letters, digits, `.`, `_` and `-`"))
            );
        }
        if let Some(twin) = names[..i].iter().find(|other| other.replace('.', "_") == name.replace('.', "_")) {
            return Err(
                r.complain(&format!("streams.{name}"), format!("to Kafka, its topics would have the same names as those of {twin}"))
            );
        }
    }
    Ok(())
}

fn check(r: &Reader, stream: &Stream) -> Result<(), String> {
    let has = |key: &str| r.given().any(|given| given == key);
    let (key, why) = match () {
        () if !stream.topic.existing.is_empty() => ("topic.existing", "a stream writes only to topics that the run creates"),
        () if stream.load.rate.is_none() => ("load.rate", "a stream needs load.rate or load.rates"),
        () if has("load.rate") && has("load.rates") && !has("load.shape") => ("load.rates", "has no effect beside load.rate"),
        () if stream.producers.count == 0 => ("producers.count", "a stream needs a producer; background.partitions adds idle partitions"),
        () => return extent::check_stream(r, stream),
    };
    Err(r.complain(key, why))
}

/// Refuses streams that are too large together.
pub(super) fn check_sums(r: &Reader, scenario: &Scenario) -> Result<(), String> {
    let partitions: u64 = scenario.streams.iter().map(|stream| u64::from(stream.topic.all_partitions())).sum();
    if partitions > extent::PARTITIONS_MAX {
        return Err(r.complain("streams", format!("they have {partitions} partitions, and the limit is {}", extent::PARTITIONS_MAX)));
    }
    extent::check_strands(&scenario.streams).map_err(|why| r.complain("streams", why))
}

#[cfg(test)]
mod tests {
    use crate::scenario::{Acks, ClientFiles, Named, Overrides, Scenario, load_with, of_text, show};

    const TEXT: &str = "load.rate = 10\nproducers.value_bytes = 100\ntopic.replication = 3\n\
                        [streams.a]\ntopic.config.min.insync.replicas = 2\nconsumers.tail.assignment = 'group'\n\
                        producers = { transaction_records = 5, batch_records = 5 }\n\
                        [streams.'a.topic']\nload.rates = [20, 60]\nproducers.value_mix = '200:1, 400:1'\ntopic.replication = 2\n";

    fn read(text: &str, set: &[&str]) -> Result<Scenario, String> {
        of_text("t", text, set.iter().map(ToString::to_string).collect()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_stream_overrides_the_defaults_and_the_command_line_overrides_both() {
        let seen = |set: &[&str]| {
            let streams = read(TEXT, set).unwrap().streams;
            Vec::from_iter(streams.iter().map(|s| (s.load.mean_rate().unwrap(), s.producers.value_bytes, s.topic.replication)))
        };
        assert_eq!(seen(&[]), [(10.0, 100, 3), (40.0, 300, 2)]);
        assert_eq!(seen(&["scale=3", "topic.replication=1", "producers.value_bytes=50"]), [(30.0, 50, 1), (120.0, 50, 1)]);
        assert_eq!(seen(&["streams.a.topic.load.rate=7", "streams.a.topic.replication=1"]), [(10.0, 100, 1), (7.0, 300, 2)]);
        let note = |set: &[&str]| read(TEXT, set).map(|scenario| scenario.streams[1].note_on_part(2..3, 1)).unwrap();
        assert!(note(&["duration_s=1", "warmup_s=2"]).is_none() && note(&[]).unwrap().contains("reach 20 of its 60"));
        let bytes = |set: &[&str]| read(TEXT, set).unwrap().bytes_max().unwrap();
        assert_eq!([bytes(&[]), bytes(&["scale=2"])], [1, 2].map(|scale| scale * 35 * (10 * 180 + 60 * 380)));
    }

    #[test]
    fn a_file_of_clients_fills_only_what_a_stream_leaves_open_and_show_prints_the_same_streams() {
        let dir = tempfile::tempdir().unwrap();
        let [file, properties] = ["s.toml", "client.properties"].map(|name| dir.path().join(name));
        std::fs::write(&file, TEXT).unwrap();
        std::fs::write(&properties, "acks=1\nlinger.ms=9\nfetch.min.bytes=77").unwrap();
        let (name, files) = (file.to_str().unwrap(), ClientFiles { driver: None, properties: Some(properties), target: Named::Address });
        let streams = load_with(name, &Overrides::default(), &files).unwrap().streams;
        let seen = Vec::from_iter(streams.iter().map(|s| (s.producers.acks, s.producers.linger_ms)));
        assert_eq!((seen, streams[0].consumers[0].min_bytes), (vec![(Acks::All, 0.0), (Acks::Leader, 9.0)], 77));
        let overrides = Overrides { set: vec!["scale=2".into(), "topic.replication=1".into()], ..Overrides::default() };
        let shown = show(name, &overrides, &ClientFiles::default()).unwrap();
        assert_eq!(read(&shown, &[]).unwrap().streams, load_with(name, &overrides, &ClientFiles::default()).unwrap().streams);
    }

    #[test]
    fn a_mistake_is_named_with_its_stream_and_its_line() {
        for (text, set, wanted) in [
            ("[streams.a]\nload.rate = 1\nproducers.cont = 2", "", ":3: streams.a.producers.cont: unknown key (did you mean"),
            ("[streams.a]\ntopic.count = 2", "", "streams.a.load.rate: a stream needs"),
            ("producers.acks = 1\n[streams.a]\nload.rate = 1", "", "streams.a.producers.idempotent: needs"),
            ("topic.existing = ['orders']\n[streams.a]\nload.rate = 1", "", "that the run creates (in the stream a)"),
            ("[streams.'a b']\nload.rate = 1", "", "the name `a b` must be"),
            ("load.rate = 1\n[streams.'a.b']\n[streams.a_b]", "", "the same names as those of a.b"),
            ("[[streams]]\nname = 'a'", "", "as in [streams.orders]"),
            (TEXT, "load.rate=5", "use --scale"),
            (TEXT, "streams.b.load.rate=5", "there is no such stream, only a, a.topic"),
            (TEXT, "preload.bytes=5", "does not go with [streams.NAME]"),
            (TEXT, "topic.partitions=100000 topic.count=6", "they have 1200000 partitions"),
            (TEXT, "streams.a.producers.partition_shares=[0.5,0.5]", "2 shares are more than topic.partitions (1)"),
            (TEXT, "streams.a.producers.batch_records=0", "is not 1 to 1000000 records"),
            ("producers.count = 1", "scale=2", "needs a rate to multiply"),
        ] {
            let error = read(text, &Vec::from_iter(set.split_whitespace())).expect_err(wanted);
            assert!(error.contains(wanted), "{error}");
        }
    }
}
