//! What Kafka's configuration says in other words: roles, two names for one setting, lists where one value is meant. Pure.

use super::file::{FileLines, FileValue};
use super::registry;

/// Rewrites the lines of a file for this broker. Returns line, key and reason of each error.
pub(super) fn translate(file: &mut FileLines) -> Vec<(usize, String, String)> {
    let lines = &mut file.lines;
    let mut problems = Vec::new();
    // If both names are set, Kafka uses the first.
    for (first, other) in [("log.dirs", "log.dir"), ("node.id", "broker.id")] {
        let both = lines.iter().any(|line| line.key == first && !line.value.text().is_empty());
        lines.retain(|line| line.key != other || !(both || line.value.text() == "-1"));
        debug_assert_eq!(registry::broker_alias(other), first);
    }
    lines.retain_mut(|line| {
        let text = line.value.text();
        match line.key.as_str() {
            "advertised.listeners" if text.is_empty() => return false,
            // A list in TOML may have its items apart.
            "listeners" | "advertised.listeners" => line.value = FileValue::Plain(text),
            "process.roles" if text.trim() == "controller" => {
                let why = "is the configuration of a controller alone; coreline is both broker and controller: use the broker's file";
                problems.push((line.line, line.key.clone(), why.to_owned()));
                return false;
            }
            // An extra comma does not mean a second directory.
            "log.dirs" | "log.dir" if text.matches(',').count() == 1 && (text.starts_with(',') || text.ends_with(',')) => {
                line.value = FileValue::Plain(text.replace(',', ""));
            }
            _ => {}
        }
        true
    });
    problems
}
