//! Reads a scenario's file and lays driver, `-F` and the command line over it. Every error names file, line and reason.

use std::collections::BTreeMap;
use std::path::Path;

use coreline_tuning::text_file;
use coreline_tuning::value::nearest;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::import::{ClientFiles, Import};
use super::reader::{Found, Reader, Scalar};
use super::settings::build;
use super::{COMMITTED, Scenario, client_defaults, client_settings, driver, extent, heading, stream_keys, values, workload};
use crate::error::BenchError;

/// Largest scenario file in bytes.
pub(super) const FILE_BYTES_MAX: usize = 4 << 20;
/// Most entries of a list.
const LIST_MAX: usize = 1_000_000;
/// Most tables around a table, without the two of `streams.NAME`.
const DEPTH_MAX: usize = 4;

/// Changes by the command line.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    /// `--duration`: seconds.
    pub duration_s: Option<u32>,
    /// `--warmup`: seconds, also the most.
    pub warmup_s: Option<u32>,
    /// `--rate`: records or bytes per second, or `max`.
    pub rate: Option<String>,
    /// `--set KEY=VALUE`.
    pub set: Vec<String>,
}

/// Reads a built-in scenario by name, or a file.
pub fn load(name: &str, overrides: &Overrides) -> Result<Scenario, BenchError> {
    load_with(name, overrides, &ClientFiles::default())
}

/// The same with the settings of a driver and of `-F`. The file may be a workload of OpenMessaging Benchmark.
pub fn load_with(name: &str, overrides: &Overrides, files: &ClientFiles) -> Result<Scenario, BenchError> {
    read_all(name, overrides, files).map(|(scenario, _)| scenario)
}

/// Reads a scenario that `show` has printed, with changes as for `--set`.
pub(crate) fn of_text(name: &str, text: &str, set: Vec<String>) -> Result<Scenario, BenchError> {
    let file = format!("this host's share of {name}");
    let overrides = Overrides { set, ..Overrides::default() };
    let read = read_toml(&file, text).and_then(|import| complete(name, &file, import, &overrides, &ClientFiles::default()));
    read.map(|(scenario, _)| scenario).map_err(BenchError::Config)
}

/// Also returns the keys as they were given.
pub(super) fn read_all(name: &str, overrides: &Overrides, files: &ClientFiles) -> Result<(Scenario, Reader), BenchError> {
    if let Some((name, text)) = COMMITTED.iter().find(|(committed, _)| committed.eq_ignore_ascii_case(name)) {
        let file = format!("scenario {name}");
        return read_toml(&file, text).and_then(|import| complete(name, &file, import, overrides, files)).map_err(BenchError::Config);
    }
    let path = Path::new(name);
    let is_toml = path.extension().is_some_and(|e| e.eq_ignore_ascii_case("toml"));
    if !is_toml && !workload::is_yaml(path, "") && !name.contains('/') && !path.exists() {
        let meant =
            nearest(COMMITTED.iter().map(|(name, _)| *name), name).map_or_else(String::new, |name| format!("; did you mean `{name}`?"));
        let why = format!("no scenario `{name}` and no such file; `coreline-bench list` shows all{meant}");
        return Err(BenchError::Config(why));
    }
    let text = read(path).map_err(|why| BenchError::Config(format!("{name}: {why}")))?;
    let stem = path.file_stem().map_or_else(String::new, |s| s.to_string_lossy().into_owned());
    let import = if workload::is_yaml(path, &text) { workload::read(path, &text) } else { read_toml(name, &text) };
    import.and_then(|import| complete(&stem, name, import, overrides, files)).map_err(BenchError::Config)
}

pub(super) fn read_text(path: &Path) -> Result<String, String> {
    // Reading a pipe could block forever.
    if std::fs::metadata(path).is_ok_and(|meta| !meta.is_file() && !meta.is_dir()) {
        return Err("not a regular file".to_string());
    }
    text_file::read(path, FILE_BYTES_MAX).map_err(|error| error.to_string())
}

fn read(path: &Path) -> Result<String, String> {
    let text = read_text(path)?;
    // With all defaults an empty file would be a load at full speed.
    match text.lines().map(str::trim).all(|line| line.is_empty() || line.starts_with('#')) {
        true => Err("is empty; `coreline-bench list --keys` shows the keys of a scenario".to_string()),
        false => Ok(text),
    }
}

/// Parses the text of a scenario; `file` is its name in errors.
fn read_toml(file: &str, text: &str) -> Result<Import, String> {
    let table = DeTable::parse(text).map_err(|e| {
        let line = e.span().map_or(1, |span| line_of(text, span.start));
        format!(
            "{file}:{line}: {}; a line looks like `duration_s = 30`, and `coreline-bench show latency` prints a whole file",
            e.message()
        )
    })?;
    let mut found = BTreeMap::new();
    flatten(text, "", 0, table.get_ref(), &mut found).map_err(|e| format!("{file}:{e}"))?;
    let tables = table.get_ref().iter().filter(|(key, _)| key.get_ref() == "streams").filter_map(|(_, all)| all.get_ref().as_table());
    let mut streams: Vec<String> =
        tables.flatten().filter(|(_, own)| own.get_ref().is_table()).map(|(name, _)| name.get_ref().to_string()).collect();
    streams.sort();
    Ok(Import { found, streams, ..Import::default() })
}

/// Adds driver, `-F` and the command line to the keys of a file, and builds the scenario.
fn complete(name: &str, file: &str, mut import: Import, overrides: &Overrides, files: &ClientFiles) -> Result<(Scenario, Reader), String> {
    let mut changes = changes(overrides)?;
    let before = import.found.clone();
    stream_keys::make_way(&mut import, &changes)?;
    let of_driver = files.driver.as_ref().map_or(Ok(Vec::new()), |path| driver::read(path, &mut import))?;
    let of_properties = files.properties.as_ref().map_or(Ok(Vec::new()), |path| client_settings::read(path, &mut import))?;
    // Consumers that only the command line has get the settings too.
    for set in changes.keys().filter_map(|key| key.strip_prefix("consumers.")?.split_once('.')) {
        import.found.entry(format!("consumers.{}", set.0)).or_insert_with(Found::table);
    }
    let around = client_settings::Surroundings { changes: &changes, target: files.target };
    let laid = files.properties.as_ref().and_then(|path| client_defaults::lay(path, &of_properties, &around, &mut import));
    let settings = client_settings::join(of_driver, of_properties, &mut import);
    client_settings::apply(&settings, &around, &mut import)?;
    let note = client_defaults::note(laid, &around, &mut import).filter(|_| files.properties.is_some() || files.driver.is_some());
    if overrides.duration_s.is_some() && import.found.keys().chain(changes.keys()).any(|key| key == "backlog.bytes") {
        // Who shortens a run does not expect it to go on for its backlog.
        let duration_s = changes.get("duration_s").cloned().unwrap_or_default();
        changes.entry("backlog.longest_s".to_owned()).or_insert(duration_s);
    }
    make_way(&mut import, &changes);
    for (key, value) in &changes {
        let own = stream_keys::split(key, &import.streams).map_or(key.as_str(), |(_, rest)| rest);
        let is_text =
            ["topic.config.", "tool.config."].iter().any(|map| own.starts_with(map)) || own == "topic.existing" || own == values::FILE;
        // `--set topic.config.KEY=VALUE` adds to the map of settings.
        let value = if is_text { Scalar::Text(value.clone()) } else { scalar_of(value) };
        import.found.insert(key.clone(), Found::at(0, value));
    }
    let mut unused = import.unused;
    unused.extend(import.found.values().filter_map(|found| Some(format!("{}: {}", found.place.as_ref()?, found.remark?))));
    changes.extend(import.changed.iter().filter_map(|key| Some((key.clone(), import.found.get(key)?.value.plain()))));
    let mut reader = Reader::new(file, import.found);
    let mut scenario = build(&mut reader, name, &import.streams)?;
    reader.finish()?;
    let is_new = |key: &String| before.get(key).is_none_or(|old| scenario.settings.get(key) != Some(&old.value.plain()));
    let has_other_load = changes.keys().any(|key| !heading::keeps_title(key) && is_new(key));
    if scenario.title.is_empty() || has_other_load && !changes.contains_key("title") {
        scenario.title = scenario.heading();
    }
    scenario.overrides = changes;
    scenario.unused = unused;
    scenario.notes.extend(note);
    scenario.brokers = import.brokers;
    Ok((scenario, reader))
}

/// Drops the keys of the files that those of the command line, or existing topics, take the place of.
fn make_way(import: &mut Import, changes: &BTreeMap<String, String>) {
    let given: Vec<&String> = changes.iter().filter(|(_, value)| !value.is_empty()).map(|(key, _)| key).collect();
    let is_given = |key: &str| given.iter().any(|own| *own == key);
    let has_existing = is_given("topic.existing") || import.found.contains_key("topic.existing") && !changes.contains_key("topic.existing");
    let keys: Vec<String> = import.found.keys().cloned().collect();
    for key in keys {
        let is_imported = import.found[&key].place.is_some();
        let why = if has_existing && extent::is_for_new_topics(&key) && (is_imported || is_given("topic.existing")) {
            "existing topics are used as they are"
        } else if given.iter().any(|own| values::replaced_by(own).contains(&key.as_str())) {
            "the command line sets other values"
        } else {
            continue;
        };
        if let Some(place) = import.found.remove(&key).and_then(|found| found.place) {
            import.skip(&place, why);
        }
    }
}

fn changes(o: &Overrides) -> Result<BTreeMap<String, String>, String> {
    let mut changes = BTreeMap::new();
    if let Some(s) = o.duration_s {
        changes.insert("duration_s".to_string(), s.to_string());
    }
    if let Some(s) = o.warmup_s {
        changes.insert("warmup_s".to_string(), s.to_string());
        changes.insert("warmup_max_s".to_string(), s.to_string());
    }
    if let Some(rate) = &o.rate {
        changes.insert("load.rate".to_string(), rate.clone());
    }
    for set in &o.set {
        let Some((key, value)) = set.split_once('=').filter(|(key, _)| !key.trim().is_empty()) else {
            return Err(format!("--set {set}: must be KEY=VALUE"));
        };
        // A file has quotes around a stream's name with a dot.
        changes.insert(key.trim().replace('"', ""), value.trim().to_string());
    }
    Ok(changes)
}

/// The value of an override: TOML if possible, otherwise text.
fn scalar_of(text: &str) -> Scalar {
    if let Some(list) = text.strip_prefix('[').and_then(|t| t.strip_suffix(']'))
        && let Ok(list) = list.split(',').map(|n| n.trim().parse()).collect()
    {
        return Scalar::Floats(list);
    }
    match (text.replace('_', "").parse(), text.parse(), text) {
        (Ok(int), _, _) => Scalar::Int(int),
        (_, Ok(float), _) => Scalar::Float(float),
        (_, _, "true") => Scalar::Bool(true),
        (_, _, "false") => Scalar::Bool(false),
        _ => Scalar::Text(text.trim_matches('"').to_string()),
    }
}

fn line_of(text: &str, at: usize) -> usize {
    text.as_bytes().iter().take(at).filter(|b| **b == b'\n').count() + 1
}

fn flatten(text: &str, prefix: &str, depth: usize, table: &DeTable<'_>, found: &mut BTreeMap<String, Found>) -> Result<(), String> {
    for (name, value) in table {
        let key = if prefix.is_empty() { name.get_ref().to_string() } else { format!("{prefix}.{}", name.get_ref()) };
        let line = line_of(text, name.span().start);
        let value = match value.get_ref() {
            DeValue::Table(inner) => {
                if depth > if key.starts_with("streams.") { DEPTH_MAX + 2 } else { DEPTH_MAX } {
                    return Err(format!("{line}: {key}: nested too deeply"));
                }
                flatten(text, &key, depth + 1, inner, found)?;
                Scalar::Table
            }
            other => scalar(other).map_err(|why| format!("{line}: {key}: {why}"))?,
        };
        found.insert(key, Found::at(line, value));
    }
    Ok(())
}

fn scalar(value: &DeValue<'_>) -> Result<Scalar, String> {
    Ok(match value {
        DeValue::String(s) => Scalar::Text(s.to_string()),
        DeValue::Boolean(b) => Scalar::Bool(*b),
        DeValue::Integer(i) => Scalar::Int(i64::from_str_radix(i.as_str(), i.radix()).map_err(|_| format!("{i} is out of range"))?),
        DeValue::Float(f) => Scalar::Float(f.as_str().parse().map_err(|_| format!("{f} is not a number"))?),
        DeValue::Array(items) if items.len() > LIST_MAX => return Err(format!("{} entries, at most {LIST_MAX}", items.len())),
        DeValue::Array(items) if !items.is_empty() && items.iter().all(|item| item.get_ref().is_str()) => {
            Scalar::Texts(items.iter().filter_map(|item| item.get_ref().as_str()).map(str::to_owned).collect())
        }
        DeValue::Array(items) => {
            let number = |v: &Spanned<DeValue<'_>>| match scalar(v.get_ref())? {
                Scalar::Int(i) => Ok(i as f64),
                Scalar::Float(f) => Ok(f),
                Scalar::Table => Err("a list of tables is not supported; give each a name, as in [streams.orders]".to_owned()),
                other => Err(format!("a list of numbers contains {}", other.kind())),
            };
            Scalar::Floats(items.iter().map(number).collect::<Result<_, String>>()?)
        }
        DeValue::Datetime(_) => return Err("dates are not supported".to_string()),
        DeValue::Table(_) => Scalar::Table,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(name: &str, file: &str, text: &str, overrides: &Overrides) -> Result<Scenario, String> {
        complete(name, file, read_toml(file, text)?, overrides, &ClientFiles::default()).map(|(scenario, _)| scenario)
    }

    fn error_of(text: &str) -> String {
        parse("t", "t.toml", text, &Overrides::default()).expect_err("refused")
    }

    #[test]
    fn a_bad_file_is_refused_with_line_and_reason() {
        for (text, wanted) in [
            ("duration_s = 10\nspeed = 3\n", "t.toml:2: speed: unknown key"),
            ("[producers]\ncount = 1\nackss = \"1\"\n", "t.toml:3: producers.ackss: unknown key"),
            ("\n[producers]\ncount = \"many\"\n", "t.toml:3: producers.count: a text where an integer is expected"),
            ("duration_s = 0\n", "t.toml:1: duration_s: 0 is out of range (1 to 604800)"),
            ("[load]\nrate = -5\n", "t.toml:2: load.rate: -5 is out of range"),
            ("[load]\nrate = nan\n", "t.toml:2: load.rate: NaN is out of range"),
            ("[load]\nshape = \"zigzag\"\n", "t.toml:2: load.shape: `zigzag` is not one of constant, step"),
            ("[load]\nrate = 5\nshape = \"step\"\n", "load.factors: a step needs a factor above 0"),
            ("[load]\nshape = \"sine\"\n", "t.toml:2: load.shape: a shape needs a rate"),
            ("[producers]\nvalue_bytes = 16\n", "t.toml:2: producers.value_bytes: 16 is out of range (32 to"),
            ("[producers]\nacks = 1\n", "producers.idempotent: needs producers.acks = \"all\""),
            ("[producers\n", "t.toml:1: "),
            ("[tool]\nprogram = \"kcat\"\n", "preload.bytes: must be above 0"),
            ("[tool]\nrecords = 5\n", "t.toml:2: tool.records: needs tool.program"),
            ("duration_s = 5\n[preload]\nbytes = 1\nmeasured = true\n", "t.toml:1: duration_s: has no effect"),
            ("tool.program = \"kafka-producer-perf-test\"\nproducers.linger_ms = 1\n", "t.toml:2: producers.linger_ms: has no effect"),
            ("topic = 3\n", "t.toml:1: topic: an integer where a table is expected"),
            ("[topic]\npartitions = 99999\ncount = 9999\n", "t.toml:2: topic.partitions: topics x partitions"),
            ("[consumers.a]\nchurn_ms = 5\n", "t.toml:2: consumers.a.churn_ms: needs assignment"),
            ("[consumers.a]\nthreads = 2\nmembers = 2\n", "t.toml:2: consumers.a.threads: must not exceed generator.threads (1)"),
            ("[consumers.a]\nthreads = 2\n", "t.toml:2: consumers.a.threads: must not exceed consumers.a.members (1)"),
            ("[consumers.a]\nassignment = \"group\"\nmembers = 3\nthreads = 2\n", "t.toml:4: consumers.a.threads: must be 1 for a group"),
            ("[consumers]\na = 5\n", "consumers.a"),
            ("warmup_s = 20\nwarmup_max_s = 10\n", "t.toml:2: warmup_max_s: must not be below"),
            ("duration_s = 5\n[restart]\nat_s = 5\n", "t.toml:3: restart.at_s: must be less than"),
            ("[producers]\ncount = 100000\n[topic]\npartitions = 1000\n", "the limit is"),
            ("duration_s = 2000-01-01\n", "t.toml:1: duration_s: dates are not supported"),
            ("duration_s = 99999999999999999999\n", "t.toml:1: duration_s:"),
        ] {
            let got = error_of(text);
            assert!(got.contains(wanted), "{text:?}: {got:?} lacks {wanted:?}");
        }
    }

    #[test]
    fn a_rate_in_bytes_counts_keys_and_values() {
        let rate = |text: &str| {
            let set = vec!["producers.key_bytes=24".to_owned()];
            let overrides = Overrides { rate: Some(text.into()), set, ..Default::default() };
            parse("t", "t.toml", "[producers]\nvalue_bytes = 1000\n", &overrides).ok().and_then(|scenario| scenario.stream().load.rate)
        };
        assert_eq!(["10MiB/s", "1.024 MB/s", "512kib", "2M/s"].map(rate), [10_240.0, 1_000.0, 512.0, 2e6].map(Some));
        assert_eq!(["10Mb/s", "1Gbit/s", "0MB/s", "10MB/min"].map(rate), [None; 4]);
    }

    #[test]
    fn overrides_go_before_the_file_and_are_checked_alike() {
        let o = |set: &[&str]| Overrides { set: set.iter().map(ToString::to_string).collect(), ..Default::default() };
        let text = "[producers]\ncount = 2\n[consumers.tail]\n";
        let s =
            parse("t", "t.toml", text, &o(&["producers.count=7", "topic.config.retention.ms=5", "consumers.tail.copies=3"])).expect("fits");
        assert_eq!(
            (s.stream().producers.count, s.stream().consumers[0].copies, s.stream().topic.config["retention.ms"].as_str()),
            (7, 3, "5")
        );
        assert_eq!(s.overrides["producers.count"], "7");
        let all = Overrides { duration_s: Some(9), warmup_s: Some(1), rate: Some("1e3".into()), set: Vec::new() };
        let s = parse("t", "t.toml", text, &all).expect("fits");
        assert_eq!((s.duration_s, s.warmup_s, s.warmup_max_s, s.stream().load.rate), (9, 1, 1, Some(1000.0)));
        for (set, wanted) in [
            ("producers.count", "must be KEY=VALUE"),
            ("=5", "must be KEY=VALUE"),
            ("producers.count=x", "on the command line: a text"),
            ("nope=1", "nope on the command line: unknown"),
        ] {
            let got = parse("t", "t.toml", text, &o(&[set])).expect_err(set);
            assert!(got.contains(wanted), "{got}");
        }
    }

    #[test]
    fn a_scenario_is_read_as_people_write_and_editors_save_it() {
        const TEXT: &str =
            "duration_s = \"1m30s\"\n[load]\nrate = \"10k/s\"\n[producers]\ncount = \"2\"\nacks = \"ALL\"\nvalue_bytes = \"1KiB\"\n";
        let dir = tempfile::tempdir().expect("a directory");
        let utf16 = |text: &str| [vec![0xFF, 0xFE], text.encode_utf16().flat_map(u16::to_le_bytes).collect()].concat();
        let windows = TEXT.replace('\n', "\r\n");
        for (name, bytes) in [
            ("clean.toml", TEXT.as_bytes().to_vec()),
            ("WINDOWS.TOML", [b"\xEF\xBB\xBF", windows.as_bytes()].concat()),
            ("notepad.toml.txt", utf16(&windows)),
        ] {
            let path = dir.path().join(name);
            std::fs::write(&path, bytes).expect("written");
            let s = load(path.to_str().expect("UTF-8"), &Overrides::default()).unwrap_or_else(|error| panic!("{error}"));
            let read = (
                s.duration_s,
                s.stream().load.rate,
                s.stream().producers.count,
                s.stream().producers.acks.code(),
                s.stream().producers.value_bytes,
            );
            assert_eq!(read, (90, Some(10_000.0), 2, -1, 1024), "{name}");
        }
        for (text, wanted) in [
            ("", "f.toml: is empty"),
            ("# nothing\n\n", "f.toml: is empty"),
            ("\nDuration_s = 5\n", "f.toml:2: Duration_s: unknown key (did you mean `duration_s`?)"),
            ("duration_s = \"1,5s\"\n", "f.toml:1: duration_s: `1,5s` is not a time"),
            ("duration_s = \"500ms\"\n", "f.toml:1: duration_s: `500ms` is 0.5; only whole numbers"),
        ] {
            let path = dir.path().join("f.toml");
            std::fs::write(&path, text).expect("written");
            let error = load(path.to_str().expect("UTF-8"), &Overrides::default()).expect_err(text).to_string();
            assert!(error.contains(wanted), "{error}");
        }
        assert!(load("Latency", &Overrides::default()).is_ok_and(|s| s.name == "latency"));
        assert!(load("latncy", &Overrides::default()).is_err_and(|error| error.to_string().contains("did you mean `latency`?")));
    }

    #[test]
    fn every_committed_scenario_parses() {
        for (name, _) in COMMITTED {
            let scenario = load(name, &Overrides::default()).unwrap_or_else(|e| panic!("{name}: {e}"));
            assert!(
                !scenario.settings["description"].is_empty() && scenario.title != scenario.name,
                "{name} needs a title and a description"
            );
        }
        assert!(load("no-such", &Overrides::default()).expect_err("unknown").to_string().contains("no scenario `no-such`"));
    }
}
