//! Reads and changes the defaults that the topics of a cluster inherit.
//!
//! A copy never turns them into settings of its topics where it can be avoided: a later change for all brokers would miss those topics,
//! and a `retention.ms` of a topic's own deletes late records that an inherited one keeps.
//!
//! | file | owns |
//! |---|---|
//! | `keys` | the settings that have a default, and which value does more |
//! | `nodes` | which changes make one cluster's defaults those of another |

pub(crate) mod keys;
mod nodes;

use std::collections::BTreeMap;

use coreline_client::configs::{self, Resource};
use coreline_client::metadata::Topics;
use coreline_client::{ClientError, Cluster, text};
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult as Row;

use self::keys::{KEYS, Key};
use self::nodes::Levels;
pub(crate) use self::nodes::{Change, Nodes};
use crate::rules::is_withheld;
use crate::settings::{self, DURABILITY, MIN_ISR, Settings, TIMESTAMP_DIFFERENCE, UNLIMITED, Values};

/// Kafka's codes for where a value is set.
const OF_NODE: i8 = 2;
const OF_ALL: i8 = 3;
pub(crate) const BUILT_IN: i8 = 5;
/// Where a default is unset, the first of these counts that is set. Each comes with its milliseconds.
const IN_OTHER_UNITS: [(&str, &str, i64); 4] = [
    ("retention.ms", "log.retention.minutes", 60_000),
    ("retention.ms", "log.retention.hours", 3_600_000),
    ("segment.ms", "log.roll.hours", 3_600_000),
    ("segment.jitter.ms", "log.roll.jitter.hours", 3_600_000),
];

/// Asks all running nodes at once. Also returns Kafka's old limit of timestamps.
fn read_nodes(cluster: &mut Cluster) -> Result<(Nodes, Option<String>), ClientError> {
    let difference = format!("log.{TIMESTAMP_DIFFERENCE}");
    let names = KEYS.iter().map(|key| key.of_brokers).chain(IN_OTHER_UNITS.map(|(_, name, _)| name)).chain([difference.as_str()]);
    let asked = DescribeConfigsResource::default()
        .with_resource_type(Resource::Brokers.kind())
        .with_configuration_keys(Some(names.map(text).collect()));
    cluster.retry(|cluster| {
        let ids = Vec::from_iter(cluster.metadata(Topics::None)?.brokers.iter().map(|broker| broker.id));
        let make = |node: i32, version| {
            let resource = asked.clone().with_resource_name(text(&node.to_string()));
            DescribeConfigsRequest::default().with_resources(vec![resource]).with_include_synonyms(version >= 1)
        };
        let (mut nodes, mut limit) = (Nodes::default(), None);
        for (id, answer) in ids.iter().zip(cluster.call_each(&ids, make)) {
            for result in answer?.results {
                ClientError::check(result.error_code, result.error_message.as_deref(), || format!("settings of broker {id}"))?;
                let rows = BTreeMap::from_iter(result.configs.iter().map(|row| (row.name.as_str(), row)));
                limit = limit.or_else(|| Some(rows.get(difference.as_str())?.value.as_ref()?.to_string()));
                nodes.levels.insert(*id, KEYS.iter().filter_map(|key| Some((key.name, levels(key, &rows)?))).collect());
            }
        }
        Ok((nodes, limit))
    })
}

fn levels(key: &Key, rows: &BTreeMap<&str, &Row>) -> Option<Levels> {
    let row = rows.get(key.of_brokers)?;
    let synonyms = row.synonyms.iter().filter(|synonym| synonym.name.as_str() == key.of_brokers).map(|one| (one.source, &one.value));
    let set = [(row.config_source, &row.value)]
        .into_iter()
        .chain(synonyms)
        .filter_map(|(source, value)| Some((source, value.as_ref()?.to_string())));
    let in_other_units = IN_OTHER_UNITS.iter().filter(|(name, ..)| *name == key.name).filter_map(|(_, name, ms)| {
        let row = rows.get(name)?;
        Some((row.config_source, row.value.as_ref()?.trim().parse::<i64>().ok()?.saturating_mul(*ms).to_string()))
    });
    let mut levels = Levels::default();
    for (source, value) in set.chain(in_other_units).chain((key.name == "flush.ms").then(|| (BUILT_IN, UNLIMITED.to_owned()))) {
        let level = match source {
            OF_NODE => &mut levels.own,
            OF_ALL => &mut levels.stored,
            BUILT_IN if key.name == MIN_ISR => continue,
            BUILT_IN => &mut levels.built_in,
            _ => &mut levels.of_file,
        };
        level.get_or_insert(value);
    }
    Some(levels)
}

/// Those of the target of a copy.
pub(crate) fn of_target(target: &mut Cluster) -> Result<Nodes, ClientError> {
    Ok(read_nodes(target)?.0)
}

/// Those of a source, by their names for topics. None if it does not tell the settings of its brokers, as some managed services do.
pub(crate) fn of_source(source: &mut Cluster) -> Result<Values, ClientError> {
    let (mut broker, difference) = match read_nodes(source) {
        Err(error) if is_withheld(&error) => return Ok(Values::new()),
        read => read.map(|(nodes, difference)| (nodes.after(&[]), difference))?,
    };
    if !broker.contains_key("retention.ms") {
        return Ok(Values::new());
    }
    broker.extend(difference.map(|limit| (TIMESTAMP_DIFFERENCE.to_owned(), limit)));
    Ok(of_topics([&Settings { broker, ..Settings::default() }]))
}

/// What these topics of one cluster inherit.
pub(crate) fn of_topics<'a>(topics: impl IntoIterator<Item = &'a Settings>) -> Values {
    let mut all = Values::new();
    for settings in topics {
        let mut inherited = settings.in_present_names().inherited();
        // Kafka stores a broker-wide 1 by itself.
        let is_chosen = |value: &String| settings.broker.contains_key(MIN_ISR) && (value != "1" || settings.get(DURABILITY).is_some());
        inherited.retain(|name, value| name != MIN_ISR || is_chosen(value));
        keys::widen(&mut all, &inherited);
    }
    all
}

/// Makes these changes, or with `dry_run` only asks. Takes out those that the cluster refuses, and returns a sentence for each.
pub(crate) fn apply(target: &mut Cluster, changes: &mut Vec<Change>, dry_run: bool) -> Result<Vec<String>, ClientError> {
    let mut refusal = |some: &[Change]| {
        let entries = Vec::from_iter(some.iter().map(|change| (change.key.of_brokers.to_owned(), change.value.clone())));
        settings::refusal(configs::alter(target, &Resource::Brokers, &entries, dry_run))
    };
    let mut refused = Vec::new();
    // Defaults may depend on one another, so they are tried together first.
    if !changes.is_empty() && refusal(changes)?.is_some() {
        for change in std::mem::take(changes) {
            match refusal(std::slice::from_ref(&change))? {
                Some(why) => refused.push(format!("the default {}={} ({why})", change.key.of_brokers, change.value.unwrap_or_default())),
                None => changes.push(change),
            }
        }
    }
    Ok(refused)
}
