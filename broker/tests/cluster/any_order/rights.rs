//! The model of ACLs, quotas and group settings, and of what a migration may do to those of its target. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::model::CheckResult;

/// Something that an operator can set. No name of a user, client or group is part of another one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    /// The user may read the topic.
    Acl { user: String, topic: String },
    /// `producer_byte_rate` of a client id.
    Quota { client: String },
    /// `share.record.lock.duration.ms` of a group.
    GroupSetting { group: String },
}

/// The rules that are set, with their values. The value of an ACL is empty.
pub(super) type Rules = BTreeMap<Rule, String>;

/// The rules of a migration's target, as far as the migration has made them.
#[derive(Default)]
pub(super) struct Migrated {
    /// A rule that differs from this was changed by the operator.
    left: Rules,
    /// The operator and the source have once come to the same value, so nobody can tell whose it is.
    shared: BTreeSet<Rule>,
    /// A cancel has found the operator's change. If the migration's value returns, the operator has set it.
    given_up: BTreeSet<Rule>,
}

/// One `coreline migrate` command.
pub(super) struct Wave<'a> {
    pub(super) source: &'a Rules,
    /// The target's rules before the command, and after it.
    pub(super) before: &'a Rules,
    pub(super) after: &'a Rules,
    /// The topics that the target served before the command.
    pub(super) open: &'a BTreeSet<String>,
    /// The topic that the command has cut over.
    pub(super) opened: Option<&'a str>,
    pub(super) is_cancel: bool,
    /// All that the dry run has printed.
    pub(super) dry_run: &'a str,
}

impl Rule {
    /// The word by which a listing must name it.
    fn owner(&self) -> &str {
        match self {
            Rule::Acl { user, .. } => user,
            Rule::Quota { client } => client,
            Rule::GroupSetting { group } => group,
        }
    }

    fn topic(&self) -> Option<&str> {
        match self {
            Rule::Acl { topic, .. } => Some(topic),
            Rule::Quota { .. } | Rule::GroupSetting { .. } => None,
        }
    }
}

impl Migrated {
    /// Checks what a command has done to the target's rules, and remembers it.
    pub(super) fn follow(&mut self, wave: &Wave<'_>) -> CheckResult {
        let all = [wave.source, wave.before, wave.after, &self.left];
        let rules = BTreeSet::from_iter(all.into_iter().flat_map(|rules| rules.keys().cloned()));
        for rule in rules {
            let before = wave.before.get(&rule);
            if before != self.left.get(&rule) && before == wave.source.get(&rule) {
                self.shared.insert(rule.clone());
            }
            if before == self.left.get(&rule) && self.given_up.contains(&rule) {
                self.shared.insert(rule.clone());
            }
            let is_operators = before != self.left.get(&rule) && !self.shared.contains(&rule);
            self.check(&rule, is_operators, wave)?;
            if is_operators && wave.is_cancel && self.left.contains_key(&rule) {
                self.given_up.insert(rule.clone());
            }
            if !is_operators {
                match wave.after.get(&rule) {
                    Some(value) => self.left.insert(rule, value.clone()),
                    None => self.left.remove(&rule),
                };
            }
        }
        Ok(())
    }

    fn check(&self, rule: &Rule, is_operators: bool, wave: &Wave<'_>) -> CheckResult {
        let before = wave.before.get(rule);
        let after = wave.after.get(rule);
        let at_source = wave.source.get(rule);
        let change = format!("{rule:?} was {before:?}, is {after:?}, and is {at_source:?} on the source");
        let must_be_copied = wave.opened.is_some() && rule.topic() == wave.opened && !is_operators && !self.shared.contains(rule);
        if must_be_copied && after != at_source {
            return Err(format!("a topic opens with other rights than it had: {change}"));
        }
        if after == before {
            return Ok(());
        }
        if is_operators {
            return Err(format!("a migration has undone a change of the operator: {change}"));
        }
        if rule.topic().is_some_and(|topic| wave.open.contains(topic)) || (wave.is_cancel && !wave.open.is_empty()) {
            return Err(format!("a migration has changed a rule that is in use: {change}"));
        }
        if !wave.is_cancel && after != at_source {
            return Err(format!("a migration has made up a rule: {change}"));
        }
        if !wave.dry_run.contains(rule.owner()) {
            return Err(format!("the dry run has not listed a change: {change}\n{}", wave.dry_run));
        }
        Ok(())
    }
}
