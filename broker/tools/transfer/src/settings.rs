//! The effective settings of topics, and what a topic sets on another cluster. What it only inherits stays inherited where that is safe.

use std::collections::BTreeMap;

use coreline_client::configs::{self as rows, Change, Resource};
use coreline_client::{ClientError, Cluster, To, text, topic_name};
use coreline_wire::ErrorCode;
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use serde::{Deserialize, Serialize};

use crate::defaults::{self, BUILT_IN, keys};
use crate::{UNUSED_NAME, tiering};

/// They name brokers of the source.
const OF_PLACEMENT: [&str; 2] = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
pub(crate) const MIN_ISR: &str = "min.insync.replicas";
/// A topic setting that only Coreline lists.
pub(crate) const DURABILITY: &str = "durability.class";
/// A topic without them would lose records.
const VITAL: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];
/// Before Kafka 3.6 this one setting limited timestamps in both directions. Until 4.0 it counts where its successors set no limit.
pub(crate) const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_LIMITS: [&str; 2] = ["message.timestamp.before.max.ms", "message.timestamp.after.max.ms"];
pub(crate) const UNLIMITED: &str = "9223372036854775807";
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

    pub(crate) fn is_of_coreline(&self) -> bool {
        self.get(DURABILITY).is_some()
    }

    pub(crate) fn inherited(&self) -> Values {
        let all = self.default.iter().chain(&self.broker).filter(|(name, _)| !self.topic.contains_key(*name));
        all.map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    /// The same behaviour in the names of today. A limit that a cluster does not list is one that it does not have.
    pub(crate) fn in_present_names(&self) -> Settings {
        let mut new = self.clone();
        for name in TIMESTAMP_LIMITS.into_iter().filter(|name| self.get(name).is_none_or(|limit| limit == UNLIMITED)) {
            match self.get(TIMESTAMP_DIFFERENCE).filter(|limit| *limit != UNLIMITED) {
                Some(limit) if self.topic.contains_key(TIMESTAMP_DIFFERENCE) || self.topic.contains_key(name) => {
                    new.topic.insert(name.to_owned(), limit.to_owned());
                }
                Some(limit) => _ = new.broker.insert(name.to_owned(), limit.to_owned()),
                None => _ = new.default.insert(name.to_owned(), UNLIMITED.to_owned()),
            }
        }
        for values in [&mut new.topic, &mut new.broker, &mut new.default] {
            values.remove(TIMESTAMP_DIFFERENCE);
        }
        new
    }

    /// What the topic sets on a target with these defaults, and the values that it inherits and by which it keeps more than it would there.
    fn beyond(&self, target: &Defaults) -> (Values, Values) {
        let (mut values, mut lacking) = (self.topic.clone(), Values::new());
        for (name, value) in self.inherited() {
            let (default, is_chosen) = (target.values.get(&name), self.broker.contains_key(&name));
            let Some(key) = keys::find(&name) else {
                // Only another product has a default for it. The racks are those of the source.
                if default.map_or(is_chosen, |default| *default != value) && !["leader.racks", "preallocate"].contains(&name.as_str()) {
                    values.insert(name, value);
                }
                continue;
            };
            // Unset on both sides, it depends on the replicas in the same way.
            let is_alike = name == MIN_ISR && !is_chosen && !target.has_min_isr;
            if is_alike || default.map_or(!is_chosen || key.role == keys::Role::Other, |default| key.covers(default, &value)) {
                continue;
            }
            if key.keeps() && self.is_subject_to(&name) {
                lacking.insert(name, key.normal(&value));
            } else if !key.keeps() && !target.is_standby {
                values.insert(name, value);
            }
        }
        values.retain(|name, _| !OF_PLACEMENT.contains(&name.as_str()));
        (values, lacking)
    }

    /// Whether its cleanup policy looks at this setting.
    fn is_subject_to(&self, name: &str) -> bool {
        match name {
            "retention.ms" | "retention.bytes" => self.get("cleanup.policy").is_none_or(|policy| policy.contains("delete")),
            "delete.retention.ms" | "min.compaction.lag.ms" | "max.compaction.lag.ms" => self.is_compacted(),
            _ => true,
        }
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
    /// The values that the original inherits, and without which the copy keeps less.
    pub(crate) lacking: Values,
    /// The original can have every setting that the copy can.
    pub(crate) is_of_coreline: bool,
}

impl Fitted {
    /// Makes these of the lacking values the topic's own.
    pub(crate) fn pin(&mut self, is_pinned: impl Fn(&str) -> bool) {
        self.values.extend(self.lacking.extract_if(.., |name, _| is_pinned(name)));
    }

    /// Says what is lacking on a target with these defaults.
    pub(crate) fn shortfall(&self, defaults: &Values) -> Option<String> {
        let (name, there) = self.lacking.first_key_value()?;
        let (here, name) = (defaults.get(name)?, keys::find(name)?.of_brokers);
        Some(format!("the target's {name} is {here}, and the source's is {there}"))
    }

    pub(crate) fn is_tiered(&self) -> bool {
        tiering::is_on(self.values.get(tiering::ENABLE).map(String::as_str))
    }
}

/// The settings of a new topic on the target.
#[derive(Debug, Default)]
pub(crate) struct Defaults {
    pub(crate) values: Values,
    /// Somebody has set `min.insync.replicas`.
    has_min_isr: bool,
    /// A standby follows the defaults of its source, so its topics set nothing in their place.
    pub(crate) is_standby: bool,
    verdicts: BTreeMap<Values, Fitted>,
}

impl Defaults {
    /// Asks the target, which takes the rights Create and DescribeConfigs for all topics.
    pub(crate) fn of(target: &mut Cluster) -> Result<Defaults, ClientError> {
        let mut defaults = Defaults::default();
        defaults.renew(target).map(|()| defaults)
    }

    pub(crate) fn renew(&mut self, target: &mut Cluster) -> Result<(), ClientError> {
        (self.values, self.has_min_isr) = try_out(target, &Values::new())?;
        Ok(())
    }

    /// Takes the defaults that a target without topics will have once the `wanted` ones have come along. Returns the changes for that, and
    /// a sentence for each that it refuses. Changes nothing.
    pub(crate) fn expect(&mut self, target: &mut Cluster, wanted: &Values) -> Result<(Vec<defaults::Change>, Vec<String>), ClientError> {
        let nodes = defaults::of_target(target)?;
        let mut changes = nodes.to_take(wanted);
        let refused = defaults::apply(target, &mut changes, true)?;
        self.values.extend(nodes.after(&changes).into_iter().filter(|(name, _)| changes.iter().any(|change| change.key.name == name)));
        Ok((changes, refused))
    }

    /// What a topic with these settings sets on the target. Changes nothing.
    pub(crate) fn for_target(&mut self, target: &mut Cluster, settings: &Settings) -> Result<Fitted, ClientError> {
        let (wanted, lacking) = settings.in_present_names().beyond(self);
        Ok(Fitted { lacking, is_of_coreline: settings.is_of_coreline(), ..self.verdict(target, wanted)? })
    }

    fn verdict(&mut self, target: &mut Cluster, wanted: Values) -> Result<Fitted, ClientError> {
        if let Some(known) = self.verdicts.get(&wanted) {
            return Ok(known.clone());
        }
        let mut fitted = Fitted { values: wanted.clone(), ..Fitted::default() };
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

/// The effective settings that a topic would get, and whether `min.insync.replicas` is set.
fn try_out(target: &mut Cluster, values: &Values) -> Result<(Values, bool), ClientError> {
    match try_out_with(target, values, 1) {
        // One replica is too few for min.insync.racks. The default is enough for that, but Kafka's may be more than it has brokers.
        Err(ClientError::Kafka { code: ErrorCode::InvalidReplicationFactor, .. }) => try_out_with(target, values, -1),
        other => other,
    }
}

fn try_out_with(target: &mut Cluster, values: &Values, factor: i16) -> Result<(Values, bool), ClientError> {
    let configs = values.iter().map(|(name, value)| CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value))));
    let topic = CreatableTopic::default().with_name(topic_name(UNUSED_NAME)).with_num_partitions(1).with_replication_factor(factor);
    let request = CreateTopicsRequest::default().with_topics(vec![topic.with_configs(configs.collect())]).with_validate_only(true);
    let read = |answer: kafka_protocol::messages::CreateTopicsResponse| {
        let (mut values, mut has_min_isr) = (Values::new(), false);
        for topic in answer.topics {
            for code in [topic.error_code, topic.topic_config_error_code] {
                ClientError::check(code, topic.error_message.as_deref(), || "the settings of a new topic".into())?;
            }
            has_min_isr |= topic.configs.iter().flatten().any(|one| one.name.as_str() == MIN_ISR && one.config_source != BUILT_IN);
            values.extend(topic.configs.into_iter().flatten().filter_map(|one| Some((one.name.to_string(), one.value?.to_string()))));
        }
        Ok((values, has_min_isr))
    };
    target.ask(&To::Controller, |_| request.clone(), read)
}

/// Changes each topic from its present settings to the wanted ones, with one request for the topics that change alike.
/// It tries all before it returns an error.
pub(crate) fn apply_each(target: &mut Cluster, all: Vec<(String, Values, Values)>) -> Result<(), ClientError> {
    let mut alike = BTreeMap::<Vec<Change>, Vec<Resource>>::new();
    for (topic, present, wanted) in all {
        let mut changes = changes(&present, &wanted);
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

    fn target(values: Values) -> Defaults {
        Defaults { values, ..Defaults::default() }
    }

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
            ("", "difference=7", "", ""),
            ("", "difference=7200000", "", "after=7200000"),
            ("difference=none", "", "", "after=none"),
            ("after=9", "difference=7", "before=none", "after=9"),
            ("", "", "before=none after=3600000", ""),
        ] {
            let settings = Settings { topic: values(topic), broker: values(broker), default: values(default) };
            assert_eq!(
                settings.in_present_names().beyond(&target(values("before=none after=3600000"))).0,
                values(expected),
                "{settings:?}"
            );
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
            let copy = source.beyond(&target(values(of_target))).0;
            let said = weaker_promise((&source, 3), (&copy, replicas), &values(of_target)).unwrap_or_default();
            assert!(copy == values(set) && said.contains(words) && said.is_empty() == words.is_empty(), "{source:?}: {copy:?} {said}");
        }
    }

    #[test]
    fn an_inherited_setting_stays_inherited_unless_the_target_would_refuse_or_promise_less() {
        let values = |text: &str| {
            let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
            pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect::<Values>()
        };
        let defaults =
            values("retention.ms=7 cleanup.policy=delete delete.retention.ms=5 max.message.bytes=5 flush.ms=5 segment.ms=5 older=1");
        for (own, inherited, pinned, lacking) in [
            ("retention.ms=7 leader.replication.throttled.replicas=0:7", "segment.ms=9 leader.racks=a", "retention.ms=7", ""),
            ("", "retention.ms=3 cleanup.policy=compact,delete max.message.bytes=4 flush.ms=6 replica.commit.wait.ms=2", "", ""),
            ("", "retention.ms=-1 delete.retention.ms=9", "", "retention.ms=-1"),
            ("", "retention.ms=9 delete.retention.ms=9 cleanup.policy=compact", "", "cleanup.policy=compact delete.retention.ms=9"),
            ("", "max.message.bytes=6 flush.ms=4 min.insync.racks=2", "max.message.bytes=6 flush.ms=4 min.insync.racks=2", ""),
            ("", "foreign=1 older=2", "foreign=1 older=2", ""),
        ] {
            let settings = Settings { topic: values(own), broker: values(inherited), ..Settings::default() };
            assert_eq!(settings.beyond(&target(defaults.clone())), (values(pinned), values(lacking)), "{inherited}");
            let (on_standby, held) = settings.beyond(&Defaults { is_standby: true, ..target(defaults.clone()) });
            assert!(
                held == values(lacking) && on_standby.keys().all(|name| own.contains(name) || keys::find(name).is_none()),
                "{inherited}"
            );
        }
    }
}
