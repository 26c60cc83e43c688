//! `Memo`: what a migration remembers in the note of a closed topic, as JSON.

use std::collections::BTreeSet;

use coreline_wire::message::import::{ClosedTopic, TEXT_BYTES_MAX};
use coreline_wire::record::crc32c::crc32c;
use serde::{Deserialize, Serialize};

use crate::transfer::rules::Rules;

/// Most marks in one note; each takes up to 21 bytes. Further ones go into the notes of further topics.
pub(super) const MARKS_MAX: usize = 10_000;
const _: () = assert!(MARKS_MAX * 21 + (32 << 10) < TEXT_BYTES_MAX);

/// Stands for an ACL, or for a quota or group setting with any value.
pub(super) type Mark = u64;

/// See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Memo {
    /// The source's bootstrap addresses, which name it once it is gone.
    pub(super) from: Vec<String>,
    /// Whether the source enforces ACLs.
    pub(super) has_rights: bool,
    /// For a compacted topic, the earliest `Track::complete_ms` of its partitions.
    pub(super) complete_ms: i64,
    /// Rules that the migration has added to the target. It removes no others.
    pub(super) rules: Vec<Mark>,
}

impl Memo {
    pub(super) fn of(topic: &ClosedTopic) -> Memo {
        serde_json::from_str(&topic.state.note).unwrap_or_default()
    }

    pub(super) fn note(&self) -> String {
        serde_json::to_string(self).expect("a memo is plain data")
    }
}

/// Keeps the rules for whose marks `keep` holds.
pub(super) fn retain(rules: &mut Rules, mut keep: impl FnMut(Mark) -> bool) {
    rules.acls.iter_mut().for_each(|acls| acls.retain(|acl| keep(mark(acl))));
    rules.quotas.retain(|quota| keep(mark(&(&quota.entity, &quota.name))));
    rules.group_settings.iter_mut().for_each(|(group, values)| values.retain(|name, _| keep(mark(&(group, name)))));
}

pub(super) fn marks(rules: &Rules) -> BTreeSet<Mark> {
    let mut all = BTreeSet::new();
    retain(&mut rules.clone(), |mark| all.insert(mark));
    all
}

/// Two checksums with different polynomials, which stay the same from release to release.
fn mark(rule: &impl Serialize) -> Mark {
    let bytes = serde_json::to_vec(rule).expect("a rule is plain data");
    (u64::from(crc32c(&bytes)) << 32) | u64::from(crc32fast::hash(&bytes))
}
