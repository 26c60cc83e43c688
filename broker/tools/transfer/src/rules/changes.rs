//! Makes ACLs, quotas and group settings comparable, and words each change in one line. No I/O.

use std::collections::BTreeMap;
use std::fmt;

use coreline_wire::acl::{Acl, ResourceType};

use super::Rules;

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

impl Rule {
    pub(crate) fn acl(&self) -> Option<&Acl> {
        if let Rule::Acl(acl) = self { Some(acl) } else { None }
    }

    /// The ACL, if it is one for this type of resource.
    pub(crate) fn acl_of(&self, resource: ResourceType) -> Option<&Acl> {
        self.acl().filter(|acl| acl.resource == resource)
    }
}

/// The ACLs that these changes add.
pub(super) fn new_acls(changes: &[RuleChange]) -> impl Iterator<Item = &Acl> {
    changes.iter().filter(|change| change.after.is_some()).filter_map(|change| change.rule.acl())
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
    use coreline_wire::acl::Operation;

    use super::*;
    use crate::rules::Quota;

    fn rules(reader: &str, rate: f64, group: &str) -> Rules {
        Rules {
            acls: Some([Acl::allow(reader, Operation::Read, ResourceType::Topic, "pay")].into()),
            quotas: vec![Quota { entity: [("user".into(), None)].into(), name: "producer_byte_rate".into(), value: rate }],
            group_settings: [(group.into(), [("share.auto.offset.reset".into(), "earliest".into())].into())].into(),
        }
    }

    fn lines(present: &Rules, wanted: &Rules) -> Vec<String> {
        let (has, wants) = (entries(present), entries(wanted));
        let change = |rule: &Rule| RuleChange { rule: rule.clone(), before: has.get(rule).cloned(), after: wants.get(rule).cloned() };
        std::collections::BTreeSet::from_iter(has.keys().chain(wants.keys())).into_iter().map(|rule| change(rule).to_string()).collect()
    }

    #[test]
    fn each_change_is_one_line() {
        let present = rules("User:ann", 1000.0, "old");
        let wanted = rules("User:bob", 0.5, "new");
        let all = [
            "remove the ACL 'allow User:ann read on topic pay'",
            "add the ACL 'allow User:bob read on topic pay'",
            "change the quota producer_byte_rate of user=(default) from 1000 to 0.5",
            "set the setting share.auto.offset.reset of group 'new' to earliest",
            "remove the setting share.auto.offset.reset of group 'old', which is earliest",
        ];
        assert_eq!(lines(&present, &wanted), all);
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
