//! A scenario as the text of a file to start from.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::parse::{Overrides, read_all};
use super::{ClientFiles, keys};
use crate::error::BenchError;

/// The keys that a scenario sets, with the changes of the command line, as TOML. Running that file is running the scenario.
pub fn show(name: &str, overrides: &Overrides, files: &ClientFiles) -> Result<String, BenchError> {
    let (scenario, reader) = read_all(name, overrides, files)?;
    let meanings = keys();
    let mut tables: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let sets: Vec<String> = scenario.consumers.iter().map(|set| format!("consumers.{}", set.name)).collect();
    // Consumers with all defaults are an empty table.
    tables.extend(sets.iter().map(|set| (set.as_str(), Vec::new())));
    // A title would no longer be true after an edit; without one, reports make it from the keys.
    for (key, value) in reader.written().filter(|(key, _)| *key != "title") {
        let map = ["topic.config", "tool.config"].into_iter().find_map(|map| Some((map, key.strip_prefix(map)?.strip_prefix('.')?)));
        let (table, name) = map.or_else(|| key.rsplit_once('.')).unwrap_or(("", key));
        let general = if table.starts_with("consumers.") { format!("consumers.NAME.{name}") } else { key.to_owned() };
        let meaning = meanings.iter().find(|doc| doc.key == general && key != "description");
        let comment = meaning.map_or(String::new(), |doc| format!("  # {}", doc.meaning));
        tables.entry(table).or_default().push(format!("{} = {value}{comment}", bare_or_quoted(name)));
    }
    let mut text = format!("# {}\n# `coreline-bench list --keys` shows all keys and their defaults.\n", scenario.heading());
    // Writing to a `String` cannot fail.
    for line in &scenario.unused {
        let _ = writeln!(text, "# Not used: {}", line.replace(char::is_control, " "));
    }
    for (table, lines) in tables {
        if !table.is_empty() {
            let _ = write!(text, "\n[{}]", table.split('.').map(bare_or_quoted).collect::<Vec<_>>().join("."));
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
