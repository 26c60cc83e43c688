//! Empty values, as a template leaves them for a variable that is not set. They count as if the line were not there. Pure.

use super::file::FileValue;
use super::{BROKER_KEYS, ConfigBuilder, Source, file_or_option, kafka_absent, per_listener, registry};

/// An empty value is a choice here: no shared memory, a policy that removes nothing, any name for a dead-letter topic.
const MEANT: [&str; 3] = ["journal.memory.dir", "log.cleanup.policy", "errors.deadletterqueue.topic.name.prefix"];
/// An empty value is refused here, since the node would start on another data directory, or as a cluster of its own.
const REFUSED: [&str; 2] = ["log.dirs", "cluster.join"];

impl ConfigBuilder {
    /// True if this is no value. The warning about settings without effect then names it.
    pub(super) fn passes_over_empty(&mut self, name: &str, value: &FileValue, source: &Source) -> bool {
        if !value.text().is_empty() || MEANT.contains(&name) || REFUSED.contains(&name) {
            return false;
        }
        let index = per_listener::split(name).map(|(_, index)| index).or_else(|| registry::broker_index(name));
        // Templates of Kafka's file leave many security settings empty, which is not worth a warning.
        if index.is_some_and(|index| BROKER_KEYS[index].spec.per_listener) {
            return true;
        }
        // Nobody writes `[]` by accident.
        let is_no_value = !matches!(value, FileValue::List(_)) && (index.is_some() || kafka_absent::find(name).is_some());
        self.passed_over.extend(is_no_value.then(|| (file_or_option(source), name.to_owned(), "the value is empty")));
        is_no_value
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, Environment};

    #[test]
    fn an_empty_value_changes_no_setting() {
        let usual = Config::default();
        for key in BROKER_KEYS.iter().filter(|key| !MEANT.contains(&key.name)) {
            let read = Config::with(&[&format!("{}= ", key.name)]);
            assert_eq!(
                read.ok().map(|config| config.entries),
                (!REFUSED.contains(&key.name)).then(|| usual.entries.clone()),
                "{}",
                key.name
            );
        }
        let meant = Config::with(&["journal.memory.dir=", "log.cleanup.policy="]).expect("valid");
        assert!(meant.journal_memory_dir.is_empty() && meant.log_cleanup_policy.is_empty());
    }

    #[test]
    fn an_empty_value_hides_no_other_source_and_is_named() {
        let mut builder = ConfigBuilder::new();
        builder.file("a.properties", "node.id=\nbroker.id=7\nnum.partitions=4\n");
        builder.file("b.toml", "broker.rack = \"\"\nnum.partitions = \"\"\n");
        let variables = [("KAFKA_LOG_RETENTION_MS", "-1"), ("KAFKA_CFG_LOG_RETENTION_MS", ""), ("KAFKA_NUM_PARTITIONS", "")];
        builder.environment(&Environment::new(variables.map(|(name, value)| (name.into(), value.into())), true));
        builder.flag("--node-id", "node.id", "");
        let config = builder.finish().expect("valid");
        assert_eq!((config.node_id, config.num_partitions, config.retention_ms(), &config.broker_rack), (7, 4, -1, &None));
        assert!(config.notes().concat().contains("broker.rack, num.partitions (the value is empty)"), "{:?}", config.notes());
    }
}
