//! Prints the configuration as TOML with the source of each value (valid as a configuration file) or as JSON, and the documentation of all
//! keys.

use std::fmt::Write;

use super::broker_keys::SUBJECTS;
use super::key::{Applies, Key};
use super::node_keys::NODE_KEYS;
use super::{BROKER_KEYS, CLIENT_METRICS_KEYS, Config, GROUP_KEYS, Source, TOPIC_KEYS, registry};

/// TOML, one key per line with the source of its value. Defaults are comments, because a default that is written down can mean
/// something else: in a cluster, `default.replication.factor` follows the number of nodes only while it is not set.
///
/// If nothing is set, this is the list of the defaults, which scripts read as values.
pub fn toml(config: &Config) -> String {
    let is_bare = config.named_entries().all(|(_, _, entry)| entry.source == Source::Default);
    let lines: Vec<(String, String)> = config
        .named_entries()
        .map(|(name, key, entry)| {
            let value = if key.is_sensitive() { None } else { entry.shown().toml() };
            let mark = if entry.source == Source::Default && !is_bare { "# " } else { "" };
            let text = match value {
                Some(value) if registry::extends_a_key(&name) => format!("{mark}\"{name}\" = {value}"),
                Some(value) => format!("{mark}{name} = {value}"),
                // This is no TOML on purpose: a file that has lost a secret must not start.
                None if key.is_sensitive() && entry.value.text().is_some_and(|text| !text.is_empty()) => {
                    format!("\"{name}\" = (hidden) # copy the value here")
                }
                None if key.is_sensitive() => format!("# {name} (hidden)"),
                None => format!("# {name} (not set)"),
            };
            (text, entry.source.to_string())
        })
        .collect();
    let title = if is_bare { "# The defaults of a single node. For a file to edit, run `coreline config --example`.\n" } else { "" };
    let notes = config.notes().iter().fold(title.to_string(), |out, note| out + "# " + note + "\n");
    let width = lines.iter().map(|(text, _)| text.len()).max().unwrap_or(0).min(72);
    lines.iter().fold(notes + &config.provider_lines(), |mut out, (text, source)| {
        let _ = writeln!(out, "{text:width$}  # {source}");
        out
    })
}

/// JSON: an array of `{"key", "value", "source"}`, values as text or null.
pub fn json(config: &Config) -> String {
    let rows: Vec<String> = config
        .named_entries()
        .map(|(name, key, entry)| {
            let value = if key.is_sensitive() { None } else { entry.shown().text() };
            let value = value.map_or("null".to_string(), |v| json_string(&v));
            format!("  {{\"key\": {}, \"value\": {value}, \"source\": {}}}", json_string(&name), json_string(&entry.source.to_string()))
        })
        .collect();
    format!("[\n{}\n]\n", rows.join(",\n"))
}

/// The documentation of every key as Markdown tables: the broker keys that matter first, all broker keys by subject, the keys of nodes,
/// topics, groups and client metrics subscriptions, and last the keys without effect.
pub fn docs() -> String {
    let intro = "## Broker settings\n\nA dynamic setting can change while the broker runs. The others need a restart.\n";
    let mut sections = vec![first_keys(), intro.to_owned(), subject_links()];
    for subject in SUBJECTS {
        sections.extend(table(&format!("### {}", subject.title), subject.keys.iter().filter(|key| key.has_effect())));
    }
    let others = [
        ("Settings of the nodes of a cluster", NODE_KEYS),
        ("Topic settings", TOPIC_KEYS),
        ("Group settings", GROUP_KEYS),
        ("Client metrics subscriptions", CLIENT_METRICS_KEYS),
    ];
    for (title, keys) in others {
        sections.extend(table(&format!("## {title}"), keys.iter().filter(|key| key.has_effect())));
    }
    // `Verdicts.java` finds the kind of a key by these headings.
    for (title, keys) in [("Broker settings", BROKER_KEYS)].into_iter().chain(others) {
        sections.extend(table(&format!("## {title} without effect"), keys.iter().filter(|key| !key.has_effect())));
    }
    sections.join("\n")
}

/// The broker keys that an operator decides on first, each with the reason to change it.
const FIRST_KEYS: [(&str, &str); 10] = [
    ("log.dirs", "Give each disk one directory, on a file system of its own."),
    ("listeners", "Let clients on other hosts connect, and choose TLS and SASL."),
    ("advertised.listeners", "Tell clients an address that they can reach."),
    ("cluster.join", "Name the nodes of a cluster. Without it the node runs alone."),
    ("authorization.mode", "Set it to `on` to enforce ACLs."),
    ("log.durability.class", "Set it to `replicated` to acknowledge records before their flush, as Kafka does."),
    ("log.retention.ms", "Keep records longer or shorter than the default of seven days."),
    ("auto.create.topics.enable", "Turn it off, so that a misspelled name creates no topic."),
    ("num.partitions", "Give new topics more partitions. One partition uses at most one core."),
    ("process.memory.bytes", "Set it if other programs share the host and no cgroup limits the broker."),
];

fn first_keys() -> String {
    let mut out = String::from("## Ten settings to decide first\n\n| key | default | why to change it |\n|---|---|---|\n");
    for (name, reason) in FIRST_KEYS {
        let default = registry::broker_key(name).map(shown_default).unwrap_or_default();
        let _ = writeln!(out, "| `{name}` | {default} | {reason} |");
    }
    out
}

fn subject_links() -> String {
    let mut out = String::new();
    for subject in SUBJECTS {
        let anchor = subject.title.to_lowercase().replace(',', "").replace(' ', "-");
        let _ = writeln!(out, "- [{}](#{anchor})", subject.title);
    }
    out
}

/// A heading and the table of these keys; `None` without keys.
fn table<'a>(heading: &str, keys: impl Iterator<Item = &'a Key>) -> Option<String> {
    let keys = Vec::from_iter(keys);
    if keys.is_empty() {
        return None;
    }
    let is_dynamic = |key: &Key| key.applies() == Applies::Dynamic;
    let are_all_dynamic = keys.iter().all(|key| is_dynamic(key));
    let note = if are_all_dynamic { "All of these are dynamic.\n\n" } else { "" };
    let mut out = format!("{heading}\n\n{note}| key | default | values | meaning |\n|---|---|---|---|\n");
    for key in keys {
        let mark = if is_dynamic(key) && !are_all_dynamic { " Dynamic." } else { "" };
        let _ = writeln!(out, "| `{}` | {} | {} | {}{mark} |", key.name, shown_default(key), shown_values(key), key.doc_text());
    }
    Some(out)
}

/// The type, the unit unless the key's name ends with it, and the bounds.
fn shown_values(key: &Key) -> String {
    let unit = key.unit().name();
    let unit = if key.name.ends_with(".ms") || key.name.ends_with(unit) { "" } else { unit };
    let parts = [key.kind.to_string(), unit.to_owned(), key.valid_text()];
    Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(", ")
}

fn shown_default(key: &Key) -> String {
    match key.default_text() {
        None => "not set".to_owned(),
        Some("") => "empty".to_owned(),
        Some(text) => format!("`{text}`"),
    }
}

fn json_string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigBuilder;

    #[test]
    fn the_printed_configuration_reads_back_as_the_same_values() {
        let config = Config::with(&["num.partitions=7", "log.cleanup.policy=compact,delete", "log.dirs=/tmp/a \"b\""]).expect("valid");
        let text = toml(&config);
        assert!(text.contains("num.partitions = 7 ") && text.contains("# --set") && text.contains("# default"), "{text}");
        let mut builder = ConfigBuilder::new();
        builder.file("printed.toml", &text);
        let again = builder.finish().expect("what is printed can be read");
        for ((key, a), (_, b)) in config.entries().zip(again.entries()) {
            assert_eq!((&a.value, a.source == Source::Default), (&b.value, b.source == Source::Default), "{}", key.name);
        }
    }

    #[test]
    fn without_any_setting_the_defaults_are_values() {
        assert!(toml(&Config::default()).contains("\ndefault.replication.factor = 1 "));
    }

    #[test]
    fn json_is_json() {
        let parsed: serde_json::Value = serde_json::from_str(&json(&Config::default())).expect("valid JSON");
        assert_eq!(parsed.as_array().map(Vec::len), Some(BROKER_KEYS.len()));
    }

    #[test]
    fn the_documentation_has_every_key_once() {
        let docs = docs();
        for key in BROKER_KEYS.iter().chain(TOPIC_KEYS).chain(GROUP_KEYS).chain(CLIENT_METRICS_KEYS) {
            assert!(docs.contains(&format!("| `{}` |", key.name)), "{}", key.name);
        }
    }

    #[test]
    fn a_printed_file_does_not_start_without_its_secrets() {
        let read = |name: &str, text: &str| {
            let mut builder = ConfigBuilder::new();
            builder.file(name, text);
            builder.finish()
        };
        let text = toml(&read("a.properties", "delegation.token.secret.key=sesame").expect("valid"));
        assert!(!text.contains("sesame") && read("printed.toml", &text).is_err(), "{text}");
    }

    #[test]
    fn what_a_provider_has_resolved_is_printed_as_its_placeholder_and_reads_back() {
        let secrets = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(secrets.path(), "login=me:hunter2\ncount=7\n").expect("written");
        let read = |name: &str, text: &str| {
            let mut builder = ConfigBuilder::new();
            builder.file(name, &text.replace("FILE", &secrets.path().display().to_string()));
            builder.finish().map_err(|error| error.to_string())
        };
        let declared = "config.providers=f\nconfig.providers.f.class=org.apache.kafka.common.config.provider.FileConfigProvider\n";
        let lines = "console.schema.registry.url=http://${f:FILE:login}@localhost\nnum.partitions=${f:FILE:count}\n";
        let config = read("a.properties", &format!("{declared}{lines}")).expect("valid");
        for printed in [toml(&config), json(&config)] {
            assert!(!printed.contains("hunter2") && printed.contains(":login}@localhost"), "{printed}");
        }
        let again = read("printed.toml", &toml(&config)).expect("what is printed can be read");
        assert_eq!((again.num_partitions, again.console_schema_registry_url.as_deref()), (7, Some("http://me:hunter2@localhost")));
        let why = read("a.properties", &format!("{declared}num.partitions=${{f:FILE:login}}")).expect_err("no number");
        assert!(!why.contains("hunter2") && why.contains("num.partitions"), "{why}");
    }
}
