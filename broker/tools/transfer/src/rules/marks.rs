//! `Marks`: what a migration knows about each rule and about the topics that it has opened, from one wave to the next. No I/O.
//!
//! They are stored as JSON in the ledger's note. `rules` is one text there with a word for each rule: 16 hex digits that stand for the
//! rule, a letter for its [`Origin`], and the digest of its value in hex. That is left out if it is 0, and is `-` for no value.

use std::collections::BTreeMap;
use std::fmt::Write;

use coreline_client::metadata::Topic;
use coreline_wire::record::crc32c::crc32c;
use serde::{Deserialize, Serialize};

use crate::rules::changes::{Rule, RuleChange};

/// Stands for a topic's name, for an ACL, or for a quota or group setting with any value.
pub(crate) type Mark = u64;
/// Stands for a value.
pub(crate) type Digest = u32;

/// How a rule came to the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The migration wrote it. The value is the source's.
    Copied,
    /// The target had it already, or a cancel has left it, so it may be the operator's. The value is the source's.
    Found,
    /// The target lacked it after a wave that left no marks. It may be new on the source, or removed on the target.
    Unclear,
    /// The migration is about to write it. The value is the target's before that, so a later command sees whether it was written.
    Writing,
}

/// The last state of a rule on which both clusters agreed. The side that differs from it is the side that was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Agreed {
    pub(crate) origin: Origin,
    pub(crate) value: Option<Digest>,
}

/// See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Marks {
    #[serde(serialize_with = "write_rules", deserialize_with = "read_rules")]
    pub(crate) rules: BTreeMap<Mark, Agreed>,
    /// The topics of earlier cutovers, each with the digest of its id on the source.
    pub(crate) moved: BTreeMap<Mark, Digest>,
    /// The target may serve topics of a wave that left no marks.
    pub(crate) follows_unmarked_wave: bool,
    /// The ACLs were not compared since that wave.
    pub(crate) lacks_acls: bool,
    /// The same for quotas and group settings.
    pub(crate) lacks_others: bool,
}

impl Marks {
    /// The first marks of a ledger. `added` are those that earlier releases kept in the notes of the copied topics.
    pub(crate) fn first(added: impl Iterator<Item = Mark>, follows_unmarked_wave: bool) -> Marks {
        Marks {
            rules: added.map(|mark| (mark, Agreed { origin: Origin::Writing, value: None })).collect(),
            moved: BTreeMap::new(),
            follows_unmarked_wave,
            lacks_acls: follows_unmarked_wave,
            lacks_others: follows_unmarked_wave,
        }
    }

    pub(crate) fn note(&self) -> String {
        serde_json::to_string(self).expect("marks are plain data")
    }

    /// Takes note that these changes were made.
    pub(crate) fn confirm<'a>(&mut self, changes: impl Iterator<Item = &'a RuleChange>) {
        for change in changes {
            let mark = mark_of(&change.rule);
            match &change.after {
                Some(value) => _ = self.rules.insert(mark, Agreed { origin: Origin::Copied, value: Some(digest(value)) }),
                None => _ = self.rules.remove(&mark),
            }
        }
    }

    /// Whether a cancel of the last copy would neither take back a rule nor delete the ledger.
    pub(crate) fn outlast_cancel(&self) -> bool {
        *self != Marks::default() && self.rules.values().all(|agreed| matches!(agreed.origin, Origin::Found | Origin::Unclear))
    }

    pub(crate) fn add_moved(&mut self, topic: &Topic) {
        self.moved.insert(mark(&topic.name), crc32c(topic.id.as_bytes()));
    }

    pub(crate) fn remove_moved(&mut self, name: &str) {
        self.moved.remove(&mark(&name));
    }

    /// Whether a cutover has opened this topic of the source.
    pub(crate) fn has_moved(&self, topic: &Topic) -> bool {
        self.moved.get(&mark(&topic.name)) == Some(&crc32c(topic.id.as_bytes()))
    }
}

pub(crate) fn mark_of(rule: &Rule) -> Mark {
    match rule {
        Rule::Acl(acl) => mark(acl),
        Rule::Quota { entity, name } => mark(&(entity, name)),
        Rule::GroupSetting { group, name } => mark(&(group, name)),
    }
}

pub(crate) fn digest(value: &str) -> Digest {
    crc32c(value.as_bytes())
}

/// Two checksums with different polynomials, which stay the same from release to release.
fn mark(named: &impl Serialize) -> Mark {
    let bytes = serde_json::to_vec(named).expect("a name is plain data");
    (u64::from(crc32c(&bytes)) << 32) | u64::from(crc32fast::hash(&bytes))
}

fn write_rules<S: serde::Serializer>(rules: &BTreeMap<Mark, Agreed>, serializer: S) -> Result<S::Ok, S::Error> {
    let mut text = String::new();
    for (mark, agreed) in rules {
        let letter = match agreed.origin {
            Origin::Copied => 'C',
            Origin::Found => 'F',
            Origin::Unclear => 'U',
            Origin::Writing => 'W',
        };
        let written = match agreed.value {
            None => write!(text, "{mark:016x}{letter}- "),
            Some(0) => write!(text, "{mark:016x}{letter} "),
            Some(value) => write!(text, "{mark:016x}{letter}{value:x} "),
        };
        written.map_err(serde::ser::Error::custom)?;
    }
    serializer.serialize_str(&text)
}

fn read_rules<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<Mark, Agreed>, D::Error> {
    let text = String::deserialize(deserializer)?;
    let read = |word| {
        read_word(word).ok_or_else(|| serde::de::Error::custom(format!("`{word:.40}` is no mark of an ACL, a quota or a group config")))
    };
    text.split_whitespace().map(read).collect()
}

fn read_word(word: &str) -> Option<(Mark, Agreed)> {
    let mark = Mark::from_str_radix(word.get(..16)?, 16).ok()?;
    let origin = match word.get(16..17)? {
        "C" => Origin::Copied,
        "F" => Origin::Found,
        "U" => Origin::Unclear,
        "W" => Origin::Writing,
        _ => return None,
    };
    let value = match word.get(17..)? {
        "-" => None,
        "" => Some(0),
        digits => Some(Digest::from_str_radix(digits, 16).ok()?),
    };
    Some((mark, Agreed { origin, value }))
}

#[cfg(test)]
mod tests {
    use coreline_wire::message::import::TEXT_BYTES_MAX;

    use super::*;

    #[test]
    fn the_stored_form_stays_readable_and_a_damaged_one_is_refused() {
        let rules = "0000000000000001C 0000000000000002Fab 0000000000000003U- 0000000000000004W- ";
        let note =
            format!(r#"{{"rules":"{rules}","moved":{{"5":6}},"follows_unmarked_wave":true,"lacks_acls":true,"lacks_others":false}}"#);
        let marks: Marks = serde_json::from_str(&note).unwrap();
        assert_eq!(marks.rules[&1], Agreed { origin: Origin::Copied, value: Some(digest("")) });
        assert_eq!(marks.rules[&2], Agreed { origin: Origin::Found, value: Some(0xab) });
        assert_eq!(marks.note(), note);
        for word in ["1C", "0000000000000001", "0000000000000001X", "0000000000000001Cxy", "000000000000000éC"] {
            assert!(serde_json::from_str::<Marks>(&format!(r#"{{"rules":"{word}"}}"#)).is_err(), "{word}");
        }
    }

    #[test]
    fn the_most_acls_that_a_cluster_can_have_fit_one_note() {
        assert!(Marks::first(0..100_000, false).note().len() < TEXT_BYTES_MAX);
    }
}
