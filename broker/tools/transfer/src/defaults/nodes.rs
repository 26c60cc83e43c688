//! `Nodes`: the defaults of topics on each node of a cluster, and the changes that make them those of another one. Pure.

use std::collections::BTreeMap;

use super::keys::{COMMIT_WAIT, KEYS, Key, MIN_RACKS};
use crate::settings::{DURABILITY, MIN_ISR, Values};

/// The values that one node has for a default, in their order of precedence.
#[derive(Clone, Debug, Default)]
pub(super) struct Levels {
    /// Stored for this node.
    pub(super) own: Option<String>,
    /// Stored for all brokers.
    pub(super) stored: Option<String>,
    pub(super) of_file: Option<String>,
    /// `None` for `min.insync.replicas`, where it depends on the replicas.
    pub(super) built_in: Option<String>,
}

/// See the module documentation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Nodes {
    /// By node and by the name for topics.
    pub(super) levels: BTreeMap<i32, BTreeMap<&'static str, Levels>>,
}

/// A change of the settings of all brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) key: &'static Key,
    /// `None` unsets it.
    pub(crate) value: Option<String>,
}

impl std::fmt::Display for Change {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.value {
            Some(value) => write!(f, "set {}={value} for all brokers", self.key.of_brokers),
            None => write!(f, "unset {} for all brokers", self.key.of_brokers),
        }
    }
}

impl Nodes {
    fn of(&self, key: &'static Key) -> impl Iterator<Item = (i32, &Levels)> {
        self.levels.iter().filter_map(|(node, all)| Some((*node, all.get(key.name)?)))
    }

    fn stored(&self, key: &'static Key) -> Option<&String> {
        self.of(key).find_map(|(_, levels)| levels.stored.as_ref())
    }

    /// The value of the whole cluster if this one is stored for all brokers.
    fn with(&self, key: &'static Key, stored: Option<&String>) -> Option<String> {
        let values = self.of(key).filter_map(|(_, at)| at.own.as_ref().or(stored).or(at.of_file.as_ref()).or(at.built_in.as_ref()));
        values.map(|value| key.normal(value)).reduce(|one, other| key.most(&one, &other))
    }

    fn in_effect(&self, key: &'static Key) -> Option<String> {
        self.with(key, self.stored(key))
    }

    /// The defaults after these changes, by their names for topics.
    pub(crate) fn after(&self, changes: &[Change]) -> Values {
        let value = |key: &'static Key| match changes.iter().find(|change| change.key == key) {
            Some(change) => self.with(key, change.value.as_ref()),
            None => self.in_effect(key),
        };
        KEYS.iter().filter_map(|key| Some((key.name.to_owned(), value(key)?))).collect()
    }

    /// What makes the defaults of a standby equal in effect to `wanted`. A value that is equal stays as it is set, so that a switch and
    /// back changes neither site. `replicas` are the numbers of replicas that topics have.
    pub(crate) fn to_follow(&self, wanted: &Values, replicas: &[usize]) -> Vec<Change> {
        let is_known = |key: &Key| match key.name {
            MIN_RACKS => false,
            MIN_ISR => !wanted.is_empty(),
            COMMIT_WAIT => wanted.contains_key(DURABILITY),
            name => wanted.contains_key(name),
        };
        let change = |key: &'static Key| {
            let wanted = wanted.get(key.name);
            let is_wanted = |value: Option<String>| match (value.as_ref(), wanted) {
                (Some(set), None) | (None, Some(set)) if key.name == MIN_ISR => is_as_unset(set, replicas),
                (value, wanted) => value == wanted,
            };
            let value = match wanted {
                _ if is_wanted(self.in_effect(key)) => return None,
                _ if is_wanted(self.with(key, None)) => None,
                // The nearest to what a file overrides.
                None if key.name == MIN_ISR => Some("2".to_owned()),
                wanted => wanted.cloned(),
            };
            (value.as_ref() != self.stored(key).map(|stored| key.normal(stored)).as_ref()).then_some(Change { key, value })
        };
        KEYS.iter().filter(|key| is_known(key)).filter_map(change).collect()
    }

    /// What brings `wanted` into a cluster without topics. A value that its operator has chosen stays unless it does less.
    pub(crate) fn to_take(&self, wanted: &Values) -> Vec<Change> {
        let change = |key: &'static Key| {
            let (wanted, present) = (wanted.get(key.name)?, self.in_effect(key));
            let is_chosen = self.of(key).any(|(_, at)| at.own.is_some() || at.stored.is_some() || at.of_file.is_some());
            let stays = match &present {
                Some(present) => present == wanted || is_chosen && key.covers(present, wanted),
                None => key.name == MIN_ISR && wanted == "1",
            };
            (!stays && self.stored(key) != Some(wanted)).then(|| Change { key, value: Some(wanted.clone()) })
        };
        KEYS.iter().filter(|key| key.name != MIN_RACKS).filter_map(change).collect()
    }

    /// Whether a change lets records go that stay now.
    pub(crate) fn keeps_less(&self, Change { key, value }: &Change) -> bool {
        key.keeps() && self.with(key, value.as_ref()).zip(self.in_effect(key)).is_some_and(|(then, now)| !key.covers(&then, &now))
    }

    /// Names a default by which the cluster keeps less than `wanted` even after these changes, and the remedy.
    pub(crate) fn shortfall(&self, wanted: &Values, changes: &[Change]) -> Option<String> {
        let after = self.after(changes);
        KEYS.iter().filter(|key| key.keeps()).find_map(|key| {
            let (here, there) = after.get(key.name).zip(wanted.get(key.name)).filter(|(here, there)| !key.covers(here, there))?;
            let name = key.of_brokers;
            let remedy = match self.of(key).find(|(_, at)| at.own.is_some()) {
                Some((node, _)) => format!("run `coreline config unset broker {node} {name}` there"),
                None => "give its nodes the source's value".to_owned(),
            };
            Some(format!("its {name} is {here}, and the source's is {there}; {remedy}"))
        })
    }
}

/// Whether a value of `min.insync.replicas` asks as much as none does, of the topics that exist and of a usual one.
fn is_as_unset(value: &str, replicas: &[usize]) -> bool {
    let set = value.parse::<usize>().unwrap_or(1);
    replicas.iter().chain(&[3]).all(|replicas| set.min(*replicas) == if *replicas >= 3 { 2 } else { 1 })
}

#[cfg(test)]
mod tests {
    use super::super::keys::find;
    use super::*;

    /// A node is written `OWN/STORED/FILE/BUILT-IN`.
    fn nodes(name: &'static str, all: &str) -> Nodes {
        let node = |text: &str| {
            let mut values = text.split('/').map(|value| (!value.is_empty()).then(|| value.to_owned()));
            let [own, stored, of_file, built_in] = [(); 4].map(|()| values.next().flatten());
            BTreeMap::from([(name, Levels { own, stored, of_file, built_in })])
        };
        Nodes { levels: (1..).zip(all.split(' ').map(node)).collect() }
    }

    fn wanted(name: &str, value: &str) -> Values {
        Values::from_iter(
            [(DURABILITY, "durable"), (name, value)]
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into_iter()
                .filter(|(_, value)| !value.is_empty()),
        )
    }

    fn said(name: &str, changes: &[Change]) -> String {
        changes.iter().filter(|change| change.key.name == name).map(|change| change.value.as_deref().unwrap_or("unset")).collect()
    }

    #[test]
    fn a_standby_changes_only_what_differs_in_effect_and_unsets_where_that_is_enough() {
        for (name, present, source, replicas, expected, is_short) in [
            ("retention.ms", "///7", "30", 3, "30", false),
            ("retention.ms", "//30/7", "30", 3, "", false),
            ("retention.ms", "/30/30/7", "30", 3, "", false),
            ("retention.ms", "/90/30/7", "30", 3, "unset", false),
            ("retention.ms", "//-3600/7 ///7", "-1", 3, "", false),
            ("retention.ms", "5///7 ///7", "30", 3, "30", false),
            ("retention.ms", "5///7", "30", 3, "30", true),
            ("retention.ms", "5/30//7", "30", 3, "", true),
            ("retention.ms", "90/30//7", "30", 3, "", false),
            ("cleanup.policy", "//delete,compact/delete", "compact,delete", 3, "", false),
            ("cleanup.policy", "compact///delete", "delete", 3, "delete", true),
            (MIN_ISR, "///", "", 3, "", false),
            (MIN_ISR, "///", "2", 3, "", false),
            (MIN_ISR, "///", "2", 2, "2", false),
            (MIN_ISR, "///", "1", 1, "1", false),
            (MIN_ISR, "/2//", "", 3, "", false),
            (MIN_ISR, "/3//", "", 3, "unset", false),
            (MIN_ISR, "//1/", "", 3, "2", false),
            (COMMIT_WAIT, "/5//", "", 3, "unset", false),
            (MIN_RACKS, "///1", "2", 3, "", false),
        ] {
            let (nodes, wanted) = (nodes(name, present), wanted(name, source));
            let changes = nodes.to_follow(&wanted, &[replicas]);
            assert_eq!(
                (&*said(name, &changes), nodes.shortfall(&wanted, &changes).is_some()),
                (expected, is_short),
                "{name} {present} {source}"
            );
        }
    }

    #[test]
    fn a_switch_and_back_leaves_the_first_site_as_it_was() {
        let sites = ["///", "/1//", "/2//", "/3//", "//1/", "//2/", "//3/", "/1/3/", "//1/ //3/"];
        for (name, built_in) in [("retention.ms", "2"), ("segment.ms", "2"), (MIN_ISR, "")] {
            let site = |text: &str| nodes(name, &Vec::from_iter(text.split(' ').map(|node| format!("{node}{built_in}"))).join(" "));
            let values = |nodes: &Nodes, changes: &[Change]| wanted(name, nodes.after(changes).get(name).map_or("", String::as_str));
            for (first, second) in sites.iter().flat_map(|first| sites.iter().map(move |second| (site(first), site(second)))) {
                let followed = values(&second, &second.to_follow(&values(&first, &[]), &[1, 3]));
                assert_eq!(said(name, &first.to_follow(&followed, &[1, 3])), "", "{name}: {first:?} {second:?}");
            }
        }
    }

    #[test]
    fn defaults_come_along_unless_the_operator_has_chosen_one_that_does_as_much() {
        for (name, present, source, expected) in [
            ("retention.ms", "///7", "30", "30"),
            ("retention.ms", "///7", "1", "1"),
            ("retention.ms", "//14/7", "30", "30"),
            ("retention.ms", "//90/7", "30", ""),
            ("segment.ms", "//5/7", "7", ""),
            ("flush.ms", "//5/7", "2", "2"),
            (MIN_ISR, "///", "1", ""),
            (MIN_ISR, "///", "2", "2"),
        ] {
            assert_eq!(said(name, &nodes(name, present).to_take(&wanted(name, source))), expected, "{name} {present} {source}");
        }
        let lower = Change { key: find("retention.ms").unwrap(), value: None };
        assert!(nodes("retention.ms", "/30//7").keeps_less(&lower) && !nodes("retention.ms", "/5//7").keeps_less(&lower));
    }
}
