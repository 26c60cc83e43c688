//! The generated parts of `kafka.md`: missing settings, settings without effect, values that differ.

use std::fmt::Write;
use std::path::Path;

use coreline_metadata::config::kafka_absent::{ABSENT, ABSENT_OF_GROUPS, Absent, GONE, NO_EFFECT_KEYS};

use super::allowed::ALLOWED;

fn names(names: &[&str]) -> String {
    names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

fn absent(title: &str, rows: &[Absent]) -> String {
    let mut out = format!("| {title} | reason |\n|---|---|\n");
    for row in rows {
        let refused = if row.protects() { "; refused in a file" } else { "" };
        let _ = writeln!(out, "| {} | {}{refused} |", names(row.names), row.why);
    }
    out
}

fn carried() -> String {
    let all: Vec<&str> = NO_EFFECT_KEYS.iter().map(|key| key.name).collect();
    format!("{}.\n", names(&all))
}

fn values() -> String {
    let mut out = String::from("| setting | value | Kafka | Coreline | reason |\n|---|---|---|---|---|\n");
    for row in ALLOWED {
        let value = |value: &&str| if value.trim().is_empty() { "empty".to_owned() } else { format!("`{value}`") };
        let mut values: Vec<String> = row.values.iter().map(value).collect();
        values.dedup();
        if values.is_empty() {
            values.push("any".to_owned());
        }
        let place = match row.places {
            ["static"] => " in the configuration file",
            [] => "",
            _ => " as a dynamic value",
        };
        let _ = writeln!(out, "| {}{place} | {} | {} | {} | {} |", names(row.names), values.join(", "), row.kafka, row.here, row.why);
    }
    out
}

fn absent_of_groups() -> String {
    match ABSENT_OF_GROUPS {
        [] => "No group setting of Kafka 4.4 is missing.\n".to_owned(),
        missing => absent("group settings", missing),
    }
}

/// Compares the page with the code, or rewrites it when `CORELINE_UPDATE_DOCS` is set.
pub(crate) fn check() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/kafka.md");
    let present = std::fs::read_to_string(&path).unwrap();
    let mut wanted = present.clone();
    for (name, block) in [
        ("absent", absent("broker settings", ABSENT)),
        ("gone", absent("settings in older files", GONE)),
        ("absent-of-groups", absent_of_groups()),
        ("carried", carried()),
        ("values", values()),
    ] {
        let (open, close) = (format!("<!-- {name} -->\n"), format!("<!-- /{name} -->"));
        let (before, rest) = wanted.split_once(&open).unwrap_or_else(|| panic!("the page has no block {name}"));
        let (_, after) = rest.split_once(&close).unwrap_or_else(|| panic!("the block {name} has no end"));
        wanted = format!("{before}{open}{block}{close}{after}");
    }
    if std::env::var_os("CORELINE_UPDATE_DOCS").is_some() {
        std::fs::write(&path, wanted).unwrap();
    } else {
        let line = present.lines().zip(wanted.lines()).find(|(a, b)| a != b);
        assert!(present == wanted, "CORELINE_UPDATE_DOCS=1 writes the page anew; it has, and should have: {line:?}");
    }
}
