//! The settings that topics inherit from their brokers, and which of two values does more. Pure.

use crate::settings::{MIN_ISR, Values};

/// It has no default value.
pub(super) const COMMIT_WAIT: &str = "replica.commit.wait.ms";
/// It depends on the racks of a cluster, so no other one takes it as its default.
pub(super) const MIN_RACKS: &str = "min.insync.racks";

/// A setting of topics with a default.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Key {
    pub(crate) name: &'static str,
    /// The name of the default.
    pub(crate) of_brokers: &'static str,
    pub(crate) role: Role,
}

/// What a setting decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Which records stay.
    Keeps(Most),
    /// Which records are accepted, or what is promised of them.
    Serves(Most),
    Other,
}

/// The value that keeps, accepts or promises most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Most {
    /// A negative number is no limit.
    Largest,
    Smallest,
    /// Each item of the list removes records.
    FewestItems,
    FirstOf(&'static [&'static str]),
}

const fn key(name: &'static str, of_brokers: &'static str, role: Role) -> Key {
    Key { name, of_brokers, role }
}

const fn same(name: &'static str, role: Role) -> Key {
    key(name, name, role)
}

pub(super) static KEYS: [Key; 34] = {
    use Most::{FewestItems, FirstOf, Largest, Smallest};
    use Role::{Keeps, Other, Serves};
    [
        key("retention.ms", "log.retention.ms", Keeps(Largest)),
        key("retention.bytes", "log.retention.bytes", Keeps(Largest)),
        key("cleanup.policy", "log.cleanup.policy", Keeps(FewestItems)),
        key("delete.retention.ms", "log.cleaner.delete.retention.ms", Keeps(Largest)),
        key("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms", Keeps(Largest)),
        key("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms", Keeps(Largest)),
        key("message.timestamp.type", "log.message.timestamp.type", Keeps(FirstOf(&["LogAppendTime"]))),
        // No topic has this one, and only a node's file can change it.
        same("log.cleaner.enable", Keeps(FirstOf(&["false"]))),
        key("max.message.bytes", "message.max.bytes", Serves(Largest)),
        same("max.decompressed.message.bytes", Serves(Largest)),
        key("message.timestamp.before.max.ms", "log.message.timestamp.before.max.ms", Serves(Largest)),
        key("message.timestamp.after.max.ms", "log.message.timestamp.after.max.ms", Serves(Largest)),
        key("file.delete.delay.ms", "log.segment.delete.delay.ms", Serves(Largest)),
        same(MIN_ISR, Serves(Largest)),
        same(MIN_RACKS, Serves(Largest)),
        same("unclean.leader.election.enable", Serves(FirstOf(&["false"]))),
        key("durability.class", "log.durability.class", Serves(FirstOf(&["durable", "replicated"]))),
        key("flush.messages", "log.flush.interval.messages", Serves(Smallest)),
        key("flush.ms", "log.flush.interval.ms", Serves(Smallest)),
        same(COMMIT_WAIT, Other),
        same("compression.type", Other),
        same("compression.gzip.level", Other),
        same("compression.lz4.level", Other),
        same("compression.zstd.level", Other),
        key("min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio", Other),
        key("local.retention.ms", "log.local.retention.ms", Other),
        key("local.retention.bytes", "log.local.retention.bytes", Other),
        key("remote.copy.lag.ms", "log.remote.copy.lag.ms", Other),
        key("remote.copy.lag.bytes", "log.remote.copy.lag.bytes", Other),
        key("segment.bytes", "log.segment.bytes", Other),
        key("segment.ms", "log.roll.ms", Other),
        key("segment.jitter.ms", "log.roll.jitter.ms", Other),
        key("segment.index.bytes", "log.index.size.max.bytes", Other),
        key("index.interval.bytes", "log.index.interval.bytes", Other),
    ]
};

/// By its name for topics.
pub(crate) fn find(name: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.name == name)
}

/// By its name for brokers.
pub(crate) fn of_brokers(name: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.of_brokers == name)
}

impl Key {
    pub(crate) fn keeps(&self) -> bool {
        matches!(self.role, Role::Keeps(_))
    }

    /// One text for equal values.
    pub(crate) fn normal(&self, value: &str) -> String {
        match (self.role, value.trim()) {
            (Role::Keeps(Most::Largest), value) if value.starts_with('-') => "-1".to_owned(),
            (Role::Keeps(Most::FewestItems), value) => items(value).join(","),
            (_, value) => {
                value.parse::<f64>().ok().filter(|_| value.contains('.')).map_or_else(|| value.to_owned(), |ratio| ratio.to_string())
            }
        }
    }

    /// The value that does all that either does. Where neither does more, it is the first.
    pub(crate) fn most(&self, one: &str, other: &str) -> String {
        let reach = |value: &str| value.trim().parse::<i64>().map_or(0, |limit| u64::try_from(limit).unwrap_or(u64::MAX));
        let rank = |words: &[&str], value: &str| words.iter().position(|word| *word == value.trim()).unwrap_or(words.len());
        let (Role::Keeps(most) | Role::Serves(most)) = self.role else { return self.normal(one) };
        let is_other = match most {
            Most::Largest => reach(other) > reach(one),
            Most::Smallest => reach(other) < reach(one),
            Most::FirstOf(words) => rank(words, other) < rank(words, one),
            Most::FewestItems => return Vec::from_iter(items(one).into_iter().filter(|item| items(other).contains(item))).join(","),
        };
        self.normal(if is_other { other } else { one })
    }

    /// Whether `value` keeps, accepts or promises at least as much as `wanted`.
    pub(crate) fn covers(&self, value: &str, wanted: &str) -> bool {
        self.most(value, wanted) == self.normal(value)
    }
}

/// Adds values of the same cluster. Of two that decide what is kept, the one that keeps more counts, and otherwise the first.
pub(crate) fn widen(all: &mut Values, more: &Values) {
    for (key, value) in more.iter().filter_map(|(name, value)| Some((find(name)?, value))) {
        let known = all.entry(key.name.to_owned()).or_insert_with(|| key.normal(value));
        if key.keeps() {
            *known = key.most(known, value);
        }
    }
}

fn items(list: &str) -> Vec<&str> {
    let mut items = Vec::from_iter(list.split(',').map(str::trim).filter(|item| !item.is_empty()));
    items.sort_unstable();
    items.dedup();
    items
}
