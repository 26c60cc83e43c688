//! Compares two sets of ACLs, quotas and group settings, and words each change in one line. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use coreline_wire::acl::Acl;

use super::Rules;
use crate::Mode;

/// Names one rule, whatever its value is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rule {
    Acl(Acl),
    Quota { entity: BTreeMap<String, Option<String>>, name: String },
    GroupSetting { group: String, name: String },
}

/// Each rule with its value. An ACL has the empty value.
pub(crate) type Entries = BTreeMap<Rule, String>;

/// One rule that is added, removed or given another value. It prints as a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RuleChange {
    pub(crate) rule: Rule,
    /// `None` if the rule is added.
    pub(crate) before: Option<String>,
    /// `None` if the rule is removed.
    pub(crate) after: Option<String>,
}

/// What `rules::change` changes in a cluster that has `present`. ACLs are left out if either side has `None` for them.
pub(crate) fn between(present: &Rules, wanted: &Rules, mode: Mode) -> Vec<RuleChange> {
    let has = entries(present);
    let wants = entries(wanted);
    let compares_acls = present.acls.is_some() && wanted.acls.is_some();
    let mut changes = Vec::new();
    for rule in has.keys().chain(wants.keys()).collect::<BTreeSet<_>>() {
        let change = RuleChange { rule: rule.clone(), before: has.get(rule).cloned(), after: wants.get(rule).cloned() };
        let is_compared = compares_acls || !matches!(rule, Rule::Acl(_));
        let is_allowed = change.after.is_some() || mode == Mode::Mirror;
        if is_compared && is_allowed && change.before != change.after {
            changes.push(change);
        }
    }
    changes
}

pub(crate) fn entries(rules: &Rules) -> Entries {
    let mut all = Entries::new();
    for acl in rules.acls.iter().flatten() {
        all.insert(Rule::Acl(acl.clone()), String::new());
    }
    for quota in &rules.quotas {
        all.insert(Rule::Quota { entity: quota.entity.clone(), name: quota.name.clone() }, quota.value.to_string());
    }
    for (group, values) in &rules.group_settings {
        for (name, value) in values {
            all.insert(Rule::GroupSetting { group: group.clone(), name: name.clone() }, value.clone());
        }
    }
    all
}

/// The number behind the value of a quota in [`Entries`].
pub(super) fn quota_value(value: &str) -> f64 {
    value.parse().expect("the value of a quota was printed from a number")
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Rule::Acl(acl) => write!(f, "the ACL '{acl}'"),
            Rule::Quota { entity, name } => {
                let parts = entity.iter().map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("(default)")));
                write!(f, "the quota {name} of {}", Vec::from_iter(parts).join(","))
            }
            Rule::GroupSetting { group, name } => write!(f, "the setting {name} of group '{group}'"),
        }
    }
}

/// Begins with a bare verb, so that `would ` can go before it. Names come from outside: print it through `harmless`.
impl fmt::Display for RuleChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rule = &self.rule;
        match (&self.before, &self.after) {
            (_, Some(_)) if matches!(rule, Rule::Acl(_)) => write!(f, "add {rule}"),
            (None, Some(after)) => write!(f, "set {rule} to {after}"),
            (Some(before), Some(after)) => write!(f, "change {rule} from {before} to {after}"),
            (Some(before), None) if !before.is_empty() => write!(f, "remove {rule}, which is {before}"),
            (_, None) => write!(f, "remove {rule}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::acl::{Operation, ResourceType};

    use super::*;
    use crate::rules::Quota;

    fn rules(reader: &str, rate: f64, group: &str) -> Rules {
        Rules {
            acls: Some([Acl::allow(reader, Operation::Read, ResourceType::Topic, "pay")].into()),
            quotas: vec![Quota { entity: [("user".into(), None)].into(), name: "producer_byte_rate".into(), value: rate }],
            group_settings: [(group.into(), [("share.auto.offset.reset".into(), "earliest".into())].into())].into(),
        }
    }

    fn lines(present: &Rules, wanted: &Rules, mode: Mode) -> Vec<String> {
        between(present, wanted, mode).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn each_change_is_one_line_and_only_a_mirror_removes() {
        let present = rules("User:ann", 1000.0, "old");
        let wanted = rules("User:bob", 0.5, "new");
        let all = [
            "remove the ACL 'allow User:ann read on topic pay'",
            "add the ACL 'allow User:bob read on topic pay'",
            "change the quota producer_byte_rate of user=(default) from 1000 to 0.5",
            "set the setting share.auto.offset.reset of group 'new' to earliest",
            "remove the setting share.auto.offset.reset of group 'old', which is earliest",
        ];
        assert_eq!(lines(&present, &wanted, Mode::Mirror), all);
        assert_eq!(lines(&present, &wanted, Mode::Add), all[1..4]);
        assert!(lines(&present, &present, Mode::Mirror).is_empty());
    }

    #[test]
    fn acls_are_not_compared_where_authorization_is_off() {
        let with = rules("User:ann", 1.0, "jobs");
        let without = Rules { acls: None, ..with.clone() };
        assert!(lines(&with, &without, Mode::Mirror).is_empty());
        assert!(lines(&without, &with, Mode::Mirror).is_empty());
    }

    #[test]
    fn entries_lose_nothing() {
        let rules = rules("User:ann", 0.1 + 0.2, "jobs");
        let all = entries(&rules);
        assert_eq!(all.len(), 3);
        let (_, rate) = all.iter().find(|(rule, _)| matches!(rule, Rule::Quota { .. })).unwrap();
        assert_eq!(quota_value(rate), rules.quotas[0].value);
    }
}
