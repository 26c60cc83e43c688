//! The effective settings of topics, and what a topic must set on another cluster to behave the same there.

use std::collections::BTreeMap;

use coreline_client::configs::{self as rows, Change, Resource};
use coreline_client::{ClientError, Cluster, To, text, topic_name};
use coreline_wire::ErrorCode;
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use serde::{Deserialize, Serialize};

use crate::{UNUSED_NAME, tiering};

/// They name brokers of the source.
const OF_PLACEMENT: [&str; 2] = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
const MIN_ISR: &str = "min.insync.replicas";
/// A topic without them would lose records.
const VITAL: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];
/// Before Kafka 3.6 this one setting limited timestamps in both directions. Until 4.0 it counts where its successors set no limit.
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_LIMITS: [&str; 2] = ["message.timestamp.before.max.ms", "message.timestamp.after.max.ms"];
const UNLIMITED: &str = "9223372036854775807";
/// Most verdicts of the target that are remembered.
const VERDICTS_MAX: usize = 10_000;

/// Values by name.
pub type Values = BTreeMap<String, String>;

/// The settings of one topic, by where they are set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    pub(crate) topic: Values,
    pub(crate) broker: Values,
    pub(crate) default: Values,
}

impl Settings {
    /// The effective value.
    pub fn get(&self, name: &str) -> Option<&str> {
        [&self.topic, &self.broker, &self.default].into_iter().find_map(|values| values.get(name)).map(String::as_str)
    }

    pub(crate) fn is_compacted(&self) -> bool {
        self.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
    }

    pub(crate) fn is_tiered(&self) -> bool {
        tiering::is_on(self.get(tiering::ENABLE))
    }

    /// The same behaviour in the names of today. A limit that a cluster does not list is one that it does not have.
    fn in_present_names(&self) -> Settings {
        let mut new = self.clone();
        for name in TIMESTAMP_LIMITS.into_iter().filter(|name| self.get(name).is_none_or(|limit| limit == UNLIMITED)) {
            match self.get(TIMESTAMP_DIFFERENCE).filter(|limit| *limit != UNLIMITED) {
                Some(limit) => _ = new.topic.insert(name.to_owned(), limit.to_owned()),
                None => _ = new.default.insert(name.to_owned(), UNLIMITED.to_owned()),
            }
        }
        for values in [&mut new.topic, &mut new.broker, &mut new.default] {
            values.remove(TIMESTAMP_DIFFERENCE);
        }
        new
    }

    /// What the topic has to set where these are the defaults.
    fn beyond(&self, defaults: &Values) -> Values {
        let of_default = self.default.iter().filter(|(name, value)| defaults.get(*name).is_some_and(|default| default != *value));
        // Unset, min.insync.replicas depends on the number of replicas, and shows as 1 here. Kafka stores a broker-wide 1 by itself, so a
        // value that the topic only inherits is carried over only if it promises more.
        let promises_more = |value: &String| min_isr(Some(value)) > min_isr(defaults.get(MIN_ISR));
        let of_broker = self.broker.iter().filter(|(name, value)| defaults.get(*name) != Some(value));
        let inherited = of_default.chain(of_broker).filter(|(name, value)| *name != MIN_ISR || promises_more(value));
        let all = inherited.chain(&self.topic).filter(|(name, _)| !OF_PLACEMENT.contains(&name.as_str()));
        all.map(|(name, value)| (name.clone(), value.clone())).collect()
    }
}

fn min_isr(value: Option<&String>) -> usize {
    value.and_then(|value| value.parse().ok()).unwrap_or(1)
}

/// Why `acks=all` is answered with fewer replicas for a copy than on its source, or than for a new topic of the target. Source and copy
/// come with their numbers of replicas.
pub(crate) fn weaker_promise(source: (&Settings, usize), (copy, replicas): (&Values, usize), defaults: &Values) -> Option<String> {
    let usual = min_isr(defaults.get(MIN_ISR)).max(if replicas >= 3 { 2 } else { 1 }).min(replicas);
    let needs = copy.get(MIN_ISR).map_or(usual, |own| min_isr(Some(own)).min(replicas));
    let needed = source.0.get(MIN_ISR).and_then(|value| value.parse().ok()).unwrap_or(1).min(source.1);
    if needs < needed {
        Some(format!("{MIN_ISR} is in effect {needs} instead of the source's {needed}, for lack of replicas"))
    } else {
        (needs < usual).then(|| format!("the topic setting {MIN_ISR}={needs} is copied, and is below the {usual} that is usual here"))
    }
}

/// The settings by topic. Topics deleted meanwhile are left out.
pub fn read(cluster: &mut Cluster, topics: &[String]) -> Result<BTreeMap<String, Settings>, ClientError> {
    let mut all = BTreeMap::new();
    for (topic, rows) in rows::of_topics(cluster, topics)? {
        let settings: &mut Settings = all.entry(topic).or_default();
        for row in rows {
            let values = match row.source {
                "topic" => &mut settings.topic,
                "default" => &mut settings.default,
                _ => &mut settings.broker,
            };
            values.extend(row.value.map(|value| (row.name, value)));
        }
    }
    Ok(all)
}

/// The settings for a topic of the target.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fitted {
    pub(crate) values: Values,
    /// What the target refuses, each as `NAME=VALUE (REASON)`.
    pub(crate) unsupported: Vec<String>,
}

impl Fitted {
    pub(crate) fn is_tiered(&self) -> bool {
        tiering::is_on(self.values.get(tiering::ENABLE).map(String::as_str))
    }
}

/// The settings of a new topic on the target.
#[derive(Debug)]
pub(crate) struct Defaults {
    pub(crate) values: Values,
    verdicts: BTreeMap<Values, Fitted>,
}

impl Defaults {
    /// Asks the target, which takes the rights Create and DescribeConfigs for all topics.
    pub(crate) fn of(target: &mut Cluster) -> Result<Defaults, ClientError> {
        Ok(Defaults { values: try_out(target, &Values::new())?, verdicts: BTreeMap::new() })
    }

    /// What a topic with these settings sets on the target. Changes nothing.
    pub(crate) fn for_target(&mut self, target: &mut Cluster, settings: &Settings) -> Result<Fitted, ClientError> {
        let wanted = settings.in_present_names().beyond(&self.values);
        if let Some(known) = self.verdicts.get(&wanted) {
            return Ok(known.clone());
        }
        let mut fitted = Fitted { values: wanted.clone(), unsupported: Vec::new() };
        if try_out(target, &wanted).is_err() {
            let others: Values;
            (fitted.values, others) = wanted.clone().into_iter().partition(|(name, _)| VITAL.contains(&name.as_str()));
            try_out(target, &fitted.values)?;
            for (name, value) in others {
                fitted.values.insert(name.clone(), value.clone());
                if let Some(why) = refusal(try_out(target, &fitted.values))? {
                    fitted.values.remove(&name);
                    fitted.unsupported.push(format!("{name}={value} ({why})"));
                }
            }
        }
        if self.verdicts.len() < VERDICTS_MAX {
            self.verdicts.insert(wanted, fitted.clone());
        }
        Ok(fitted)
    }
}

/// The reason if a broker found a name or value invalid. Other errors stay errors.
pub(crate) fn refusal<T>(result: Result<T, ClientError>) -> Result<Option<String>, ClientError> {
    match result {
        Err(ClientError::Kafka { code: code @ (ErrorCode::InvalidConfig | ErrorCode::InvalidRequest), message, .. }) => {
            Ok(Some(message.unwrap_or_else(|| code.to_string())))
        }
        other => other.map(|_| None),
    }
}

/// The effective settings that a topic would get.
fn try_out(target: &mut Cluster, values: &Values) -> Result<Values, ClientError> {
    match try_out_with(target, values, 1) {
        // One replica is too few for min.insync.racks. The default is enough for that, but Kafka's may be more than it has brokers.
        Err(ClientError::Kafka { code: ErrorCode::InvalidReplicationFactor, .. }) => try_out_with(target, values, -1),
        other => other,
    }
}

fn try_out_with(target: &mut Cluster, values: &Values, factor: i16) -> Result<Values, ClientError> {
    let configs = values.iter().map(|(name, value)| CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value))));
    let topic = CreatableTopic::default().with_name(topic_name(UNUSED_NAME)).with_num_partitions(1).with_replication_factor(factor);
    let request = CreateTopicsRequest::default().with_topics(vec![topic.with_configs(configs.collect())]).with_validate_only(true);
    let read = |answer: kafka_protocol::messages::CreateTopicsResponse| {
        let mut values = Values::new();
        for topic in answer.topics {
            for code in [topic.error_code, topic.topic_config_error_code] {
                ClientError::check(code, topic.error_message.as_deref(), || "the settings of a new topic".into())?;
            }
            values.extend(topic.configs.into_iter().flatten().filter_map(|one| Some((one.name.to_string(), one.value?.to_string()))));
        }
        Ok(values)
    };
    target.ask(&To::Controller, |_| request.clone(), read)
}

/// Makes `wanted` the settings of a topic that has `present`.
pub(crate) fn apply(target: &mut Cluster, topic: &str, present: &Values, wanted: &Values) -> Result<(), ClientError> {
    apply_each(target, vec![(topic.to_owned(), present.clone(), wanted)])
}

/// The same for many topics, with one request for those that change alike. It tries all before it returns an error.
pub(crate) fn apply_each(target: &mut Cluster, all: Vec<(String, Values, &Values)>) -> Result<(), ClientError> {
    let mut alike = BTreeMap::<Vec<Change>, Vec<Resource>>::new();
    for (topic, present, wanted) in all {
        let mut changes = changes(&present, wanted);
        changes.retain(|(name, _)| !OF_PLACEMENT.contains(&name.as_str()));
        alike.entry(changes).or_default().push(Resource::Topic(topic));
    }
    alike.remove(&Vec::new());
    Vec::from_iter(alike.iter().flat_map(|(changes, topics)| rows::alter_each(target, topics, changes, false))).into_iter().collect()
}

/// The changes that turn `present` into `wanted`.
fn changes(present: &Values, wanted: &Values) -> Vec<Change> {
    let set = wanted.iter().filter(|(name, value)| present.get(*name) != Some(value));
    let unset = present.keys().filter(|name| !wanted.contains_key(*name)).map(|name| (name.clone(), None));
    set.map(|(name, value)| (name.clone(), Some(value.clone()))).chain(unset).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_of_timestamps_stay_what_they_were_in_every_release_of_kafka() {
        let values = |text: &str| {
            let pairs =
                text.split_whitespace().map(|pair| pair.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).unwrap());
            pairs.map(|(name, value)| (format!("message.timestamp.{name}.max.ms"), value.replace("none", UNLIMITED))).collect::<Values>()
        };
        for (topic, broker, default, expected) in [
            ("", "", "", "after=none"),
            ("", "", "difference=none", "after=none"),
            ("difference=5", "", "", "before=5 after=5"),
            ("", "difference=7", "", "before=7 after=7"),
            ("difference=none", "", "", "after=none"),
            ("after=9", "difference=7", "before=none", "before=7 after=9"),
            ("", "", "before=none after=3600000", ""),
        ] {
            let settings = Settings { topic: values(topic), broker: values(broker), default: values(default) };
            assert_eq!(settings.in_present_names().beyond(&values("before=none after=3600000")), values(expected), "{settings:?}");
        }
    }

    #[test]
    fn a_copy_needs_no_fewer_replicas_in_sync_without_a_word() {
        let values = |value: &str| Values::from_iter((!value.is_empty()).then(|| (MIN_ISR.to_owned(), value.to_owned())));
        for ([topic, broker, default], of_target, replicas, set, words) in [
            (["", "1", ""], "1", 3, "", ""),
            (["", "", "1"], "2", 3, "", ""),
            (["", "2", ""], "3", 3, "", ""),
            (["", "2", ""], "1", 2, "2", ""),
            (["", "2", ""], "1", 1, "2", "in effect 1 instead of the source's 2"),
            (["1", "", ""], "1", 3, "1", "min.insync.replicas=1 is copied"),
            (["1", "", ""], "1", 1, "1", ""),
        ] {
            let source = Settings { topic: values(topic), broker: values(broker), default: values(default) };
            let copy = source.beyond(&values(of_target));
            let said = weaker_promise((&source, 3), (&copy, replicas), &values(of_target)).unwrap_or_default();
            assert!(copy == values(set) && said.contains(words) && said.is_empty() == words.is_empty(), "{source:?}: {copy:?} {said}");
        }
    }

    #[test]
    fn a_topic_sets_what_the_targets_defaults_would_change() {
        let values = |text: &str| {
            text.split(' ')
                .map(|pair| pair.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).unwrap())
                .collect::<Values>()
        };
        let settings = Settings {
            topic: values("own=1 leader.replication.throttled.replicas=0:7"),
            broker: values("retention.ms=-1 same=1 foreign=1"),
            default: values("older=2 equal=1 unknown=1"),
        };
        assert_eq!(
            settings.beyond(&values("own=1 retention.ms=7 same=1 older=1 equal=1")),
            values("own=1 retention.ms=-1 foreign=1 older=2")
        );
    }
}
