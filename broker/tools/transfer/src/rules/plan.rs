//! `RulePlan`: the ACLs, quotas and group settings that a migration or a restore changes, and the differences that stay. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;

use coreline_wire::acl::{Acl, PatternType, WILDCARD};

use super::changes::{self, Rule, RuleChange};
use super::marks::Marks;

pub(super) type Names = BTreeSet<String>;

/// `wave` and `backup` make it, and `rules::apply` carries its changes out.
#[derive(Clone, Debug, Default)]
#[must_use]
pub(crate) struct RulePlan {
    pub(crate) changes: Vec<RuleChange>,
    pub(crate) kept: Vec<Kept>,
    /// What the target refuses, each with its reason. It is not among the changes.
    pub(crate) unsupported: Vec<String>,
    /// To be stored before the changes are made. A restore has none.
    pub(crate) marks: Marks,
}

/// A change that would make the target equal to the source, and is not made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Kept {
    pub(super) change: RuleChange,
    pub(super) reason: Reason,
    /// It gives a right to a topic of this wave that the source may have taken away.
    pub(crate) blocks_cutover: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    ChangedOnTarget,
    OwnValue,
    NotCopied,
    Unclear,
    Live,
    /// A grant that a denial limits on the source, which is not copied.
    Limited,
    /// The operator has not asked a restore for it, for this reason.
    OutOfScope(String),
}

impl RulePlan {
    /// The ACLs that it adds.
    pub(crate) fn new_acls(&self) -> impl Iterator<Item = &Acl> {
        changes::new_acls(&self.changes)
    }

    /// Drops the changes that `rules::apply` has reported as refused.
    pub(crate) fn give_up(&mut self, refused: BTreeMap<Rule, String>) {
        self.changes.retain(|change| !refused.contains_key(&change.rule));
        self.unsupported.extend(refused.into_values());
    }
}

/// The names that an ACL covers follow one another in a sorted set.
pub(super) fn covered<'a>(acl: &'a Acl, names: &'a Names) -> impl Iterator<Item = &'a String> {
    let is_wildcard = acl.pattern == PatternType::Literal && acl.name == WILDCARD;
    let first = if is_wildcard { Bound::Unbounded } else { Bound::Included(acl.name.as_str()) };
    names.range::<str, _>((first, Bound::Unbounded)).take_while(|name| acl.covers(name))
}

pub(super) fn covers_any(acl: &Acl, names: &Names) -> bool {
    covered(acl, names).next().is_some()
}

impl fmt::Display for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rule = &self.change.rule;
        match (&self.change.before, &self.change.after) {
            (Some(target), Some(source)) => write!(f, "{rule} stays at {target}, and is {source} on the source")?,
            (Some(_), None) => write!(f, "{rule} stays, although the source does not have it")?,
            (None, _) => write!(f, "{rule} is not copied")?,
        }
        f.write_str(match self.reason {
            Reason::ChangedOnTarget if self.change.before.is_none() => ": it was removed on the target",
            Reason::ChangedOnTarget => ": it may have been changed on the target",
            Reason::OwnValue => ": the target has a value of its own",
            Reason::NotCopied => ": it may be the target's own",
            Reason::Unclear => ": an earlier wave left no marks, so it may have been removed on the target",
            Reason::Live => ": it concerns what the target serves already",
            Reason::Limited => ": the source limits it by a denial that is not copied",
            Reason::OutOfScope(ref why) => return write!(f, ": {why}"),
        })
    }
}
