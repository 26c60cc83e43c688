//! Holds our settings and `kafka.md` to what Apache Kafka 4.4.0 lists: every name of Kafka is ours, alike, or explained there. Test
//! only.

use std::collections::BTreeMap;

use super::kafka_absent::{self, ABSENT_OF_GROUPS, matches};
use super::{Applies, BROKER_KEYS, CLIENT_METRICS_KEYS, GROUP_KEYS, Key, TOPIC_KEYS, registry};

/// Output of DescribeConfigs: resource type, name, type, whether it is dynamic, and `=` with the default or `-` for none.
const KAFKA: &str = include_str!("../../../../tests/config/kafka-4.4.tsv");
const PAGE: &str = include_str!("../../../../docs/reference/kafka.md");

/// The names or patterns in the first cell of the rows of a section.
fn patterns(section: &str) -> Vec<String> {
    let body = PAGE.split("\n## ").find(|part| part.starts_with(section)).expect("the section is there");
    let cells = body.lines().filter_map(|line| line.strip_prefix("| ")).filter_map(|row| row.split(" | ").next());
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2).map(str::to_owned).collect::<Vec<_>>()).collect()
}

#[test]
fn every_setting_of_kafka_is_ours_or_explained() {
    let tables: BTreeMap<&str, &[Key]> =
        BTreeMap::from([("BROKER", BROKER_KEYS), ("TOPIC", TOPIC_KEYS), ("GROUP", GROUP_KEYS), ("CLIENT_METRICS", CLIENT_METRICS_KEYS)]);
    let different = patterns("Other defaults");
    let of_groups = |name: &str| ABSENT_OF_GROUPS.iter().flat_map(|absent| absent.names).any(|pattern| matches(pattern, name));
    let explained = |kind: &str, name: &str| if kind == "GROUP" { of_groups(name) } else { kafka_absent::find(name).is_some() };
    let mut complaints = Vec::new();
    let mut ours = 0;
    for line in KAFKA.lines() {
        let [kind, name, ty, mode, default] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("not a row: {line:?}") };
        let Some(key) = tables[kind].iter().find(|key| key.name == name) else {
            if !explained(kind, name) && registry::broker_alias(name) == name {
                complaints.push(format!("{kind} {name} is neither ours nor explained"));
            }
            continue;
        };
        ours += 1;
        if different.iter().any(|pattern| matches(pattern, name)) {
            continue;
        }
        let here = key.kind.to_string().to_uppercase();
        if here != ty {
            complaints.push(format!("{kind} {name}: {here}, in Kafka {ty}"));
        }
        if (key.applies() == Applies::Dynamic) != (mode == "dynamic") {
            complaints.push(format!("{kind} {name}: {:?}, in Kafka {mode}", key.applies()));
        }
        if let Some(default) = default.strip_prefix('=')
            && key.default_text() != Some(default)
        {
            complaints.push(format!("{kind} {name}: default {:?}, in Kafka {default:?}", key.default_text()));
        }
    }
    assert!(complaints.is_empty(), "see broker/docs/reference/kafka.md\n{}", complaints.join("\n"));
    assert!(ours > 80, "the tables are compared: {ours}");
}
