//! The effect of a configuration reload: dynamic settings and the log level change immediately, other settings at the next start.
//!
//! Called by `start/shards.rs` on SIGHUP. Dynamic settings stored in the cluster still override the file.

use std::collections::{BTreeMap, BTreeSet};

use super::{Applies, Config, Entry, Key, Settings, Source, Value};

/// The only setting that a reload can change although clients cannot.
const LOG_LEVEL: &str = "log.level";

/// The outcome of a reload.
#[derive(Debug)]
pub struct Reloaded {
    /// The running configuration with the applied changes.
    pub config: Config,
    /// Applied changes, `KEY: OLD -> NEW`.
    pub taken: Vec<String>,
    /// Changes that need a restart, in the same form.
    pub waiting: Vec<String>,
}

impl Config {
    /// Compares the running configuration with a new one. The result is consistent, because settings that depend on each other
    /// (`relations`) are either all dynamic or all static.
    pub fn reloaded(&self, fresh: &Config) -> Reloaded {
        let (mut config, mut taken, mut waiting) = (self.clone(), Vec::new(), Vec::new());
        for (((key, running), fresh), entry) in self.entries().zip(&fresh.entries).zip(&mut config.entries) {
            if is_same(running, fresh) {
                continue;
            }
            let change = describe(key, running, fresh);
            if key.applies() == Applies::Dynamic || key.name == LOG_LEVEL {
                entry.clone_from(fresh);
                taken.push(change);
            } else {
                waiting.push(change);
            }
        }
        let own = |config: &Config| -> BTreeMap<_, _> {
            config.listener_entries.iter().map(|own| (own.name(), own.entry.value.clone())).collect()
        };
        let (before, after) = (own(self), own(fresh));
        let changed: BTreeSet<_> = before.keys().chain(after.keys()).filter(|name| before.get(*name) != after.get(*name)).collect();
        waiting.extend(changed.into_iter().map(|name| format!("{name}: changed")));
        let values: Vec<Value> = config.entries.iter().map(|entry| entry.value.clone()).collect();
        config.settings = Settings::from_values(&values);
        Reloaded { config, taken, waiting }
    }
}

/// A value that is set differs from the same default value: it overrides settings in other units (`log.retention.ms`).
fn is_same(a: &Entry, b: &Entry) -> bool {
    a.value == b.value && (a.source == Source::Default) == (b.source == Source::Default)
}

fn describe(key: &Key, before: &Entry, after: &Entry) -> String {
    if key.is_sensitive() {
        return format!("{}: changed", key.name);
    }
    let text = |entry: &Entry| match (&entry.source, entry.value.text()) {
        (Source::Default, _) => "default".to_owned(),
        (_, Some(text)) => text,
        (_, None) => "unset".to_owned(),
    };
    format!("{}: {} -> {}", key.name, text(before), text(after))
}

#[cfg(test)]
mod tests {
    use super::super::relations;
    use super::*;

    fn reload(before: &[&str], after: &[&str]) -> Reloaded {
        let read = |pairs| Config::with(pairs).expect("valid");
        read(before).reloaded(&read(after))
    }

    #[test]
    fn dynamic_settings_are_taken_and_the_others_wait_for_a_start() {
        let outcome = reload(
            &["max.connections=5", "num.partitions=2", "log.level=info"],
            &["max.connections=6", "num.partitions=3", "log.level=debug", "log.retention.ms=7"],
        );
        assert_eq!(outcome.taken, ["max.connections: 5 -> 6", "log.retention.ms: default -> 7", "log.level: info -> debug"]);
        assert_eq!(outcome.waiting, ["num.partitions: 2 -> 3"]);
        assert_eq!((outcome.config.max_connections, outcome.config.num_partitions, outcome.config.retention_ms()), (6, 2, 7));
    }

    #[test]
    fn a_setting_that_is_gone_has_its_default_again() {
        let outcome = reload(&["max.connections=5"], &[]);
        assert_eq!((outcome.taken.as_slice(), outcome.config.max_connections), (&["max.connections: 5 -> default".to_owned()][..], 20_000));
        let same = reload(&["max.connections=5"], &["max.connections=5"]);
        assert!(same.taken.is_empty() && same.waiting.is_empty());
    }

    #[test]
    fn settings_that_depend_on_each_other_are_taken_or_wait_together() {
        let alone = ["max.connections.per.ip=0", "max.connections.per.ip.overrides=127.0.0.1:5"];
        let journal = ["journal.file.bytes=8388608", "journal.max.bytes=25165824"];
        let (one, other) = (reload(&[], &alone), reload(&[], &journal));
        assert_eq!((one.taken.len(), one.waiting.len(), relations(&one.config)), (2, 0, Vec::new()));
        assert_eq!((other.taken.len(), other.waiting.len(), relations(&other.config)), (0, 2, Vec::new()));
    }
}
