//! A scenario as the text of a file to start from.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::parse::{Overrides, read_all};
use super::{ClientFiles, keys, stream_keys};
use crate::error::BenchError;

/// The keys that a scenario sets, with the changes of the command line, as TOML. Running that file is running the scenario.
pub fn show(name: &str, overrides: &Overrides, files: &ClientFiles) -> Result<String, BenchError> {
    let (scenario, reader) = read_all(name, overrides, files)?;
    let meanings = keys();
    let names: Vec<String> = scenario.streams.iter().map(|stream| stream.name.clone()).filter(|name| !name.is_empty()).collect();
    // By stream and table.
    let mut tables: BTreeMap<(&str, String), Vec<String>> = BTreeMap::new();
    for stream in &scenario.streams {
        // A stream or consumers with all defaults are an empty table.
        let sets = stream.consumers.iter().map(|set| format!("consumers.{}", set.name));
        tables.extend(sets.chain((!names.is_empty()).then(String::new)).map(|table| ((stream.name.as_str(), table), Vec::new())));
    }
    // A title would no longer be true after an edit; without one, reports make it from the keys.
    for (key, value) in reader.written().filter(|(key, _)| *key != "title") {
        let (stream, key) = stream_keys::split(key, &names).unwrap_or(("", key));
        let map = ["topic.config", "tool.config"].into_iter().find_map(|map| Some((map, key.strip_prefix(map)?.strip_prefix('.')?)));
        let (table, name) = map.or_else(|| key.rsplit_once('.')).unwrap_or(("", key));
        let general = if table.starts_with("consumers.") { format!("consumers.NAME.{name}") } else { key.to_owned() };
        let meaning = meanings.iter().find(|doc| doc.key == general && key != "description");
        let comment = meaning.map_or(String::new(), |doc| format!("  # {}", doc.meaning));
        tables.entry((stream, table.to_owned())).or_default().push(format!("{} = {value}{comment}", bare_or_quoted(name)));
    }
    let mut text = format!("# {}\n# `coreline-bench list --keys` shows all keys and their defaults.\n", scenario.heading());
    // Writing to a `String` cannot fail.
    for line in &scenario.unused {
        let _ = writeln!(text, "# Not used: {}", line.replace(char::is_control, " "));
    }
    for ((stream, table), lines) in tables {
        let of_stream = ["streams", stream].into_iter().filter(|_| !stream.is_empty());
        let path: Vec<String> = of_stream.chain(table.split('.').filter(|_| !table.is_empty())).map(bare_or_quoted).collect();
        if !path.is_empty() {
            let _ = write!(text, "\n[{}]", path.join("."));
        }
        let _ = lines.iter().try_for_each(|line| write!(text, "\n{line}"));
        text.push('\n');
    }
    Ok(text)
}

fn bare_or_quoted(name: &str) -> String {
    if !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c)) { name.to_owned() } else { quoted(name) }
}

/// A string of JSON is one of TOML too.
pub(super) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
