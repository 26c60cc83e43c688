//! Makes the `RulePlan` of a restore: which ACLs, quotas and group settings of a backup it adds, and in which order.
//!
//! A rule that a cluster in use lacks may have been revoked, so it is left out unless it is asked for. No rule is ever changed or removed.

use std::collections::BTreeSet;

use coreline_client::{ClientError, Cluster};
use coreline_wire::acl::{Acl, Permission, ResourceType};

use super::plan::{Kept, Reason, RulePlan, covered, covers_any};
use crate::rules::changes::{self, Rule, RuleChange};
use crate::rules::{self, Rules};

/// What is known of the cluster that is restored into.
#[derive(Debug, Default)]
pub(crate) struct Past {
    pub(crate) has_open_topics: bool,
    /// It has the id of the backup's cluster. A new cluster can be given that.
    pub(crate) has_same_id: bool,
    /// It has handed out producer ids.
    pub(crate) has_producers: bool,
    /// The backup has batches with producer ids.
    pub(crate) had_producers: bool,
    /// An earlier restore, migration or shrink has begun here, and may have been cancelled.
    pub(crate) has_imported: bool,
}

/// Which of the missing rules are added.
#[derive(Debug, Default)]
pub(crate) struct Scope {
    /// Why none is.
    pub(crate) refusal: Option<&'static str>,
    /// With `--topic`, only the rules of these topics and their groups are considered.
    pub(crate) only: Option<Named>,
    /// No ACL that covers one of these topics is added.
    pub(crate) spared: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Named {
    pub(crate) topics: BTreeSet<String>,
    pub(crate) groups: BTreeSet<String>,
}

impl Past {
    /// Whether its operator may have removed rules of the backup. That holds also after all its topics were deleted.
    pub(crate) fn is_in_use(&self) -> bool {
        // No cluster forgets that it has handed out producer ids, or that it has had an import. It does forget whether that was finished.
        let is_newer = self.had_producers && !self.has_producers;
        self.has_open_topics || self.has_producers || self.has_imported || self.has_same_id && !is_newer
    }
}

/// A cluster whose authorization is off counts as one without ACLs.
pub(crate) fn plan(present: &Rules, backup: &Rules, scope: &Scope) -> RulePlan {
    let has = changes::entries(present);
    let mut plan = RulePlan::default();
    for (rule, value) in changes::entries(backup) {
        let change = RuleChange { before: has.get(&rule).cloned(), after: Some(value), rule };
        if change.before == change.after || scope.only.as_ref().is_some_and(|named| !named.has(&change.rule)) {
            continue;
        }
        let spared = change.rule.acl_of(ResourceType::Topic).and_then(|acl| covered(acl, &scope.spared).next());
        let reason = match (change.before.is_some(), scope.refusal, spared) {
            (true, ..) => Reason::OwnValue,
            (false, Some(why), _) => Reason::OutOfScope(why.to_owned()),
            (false, None, Some(topic)) => Reason::OutOfScope(format!("it covers topic '{topic}', which is not restored")),
            (false, None, None) => {
                plan.changes.push(change);
                continue;
            }
        };
        plan.kept.push(Kept { change, reason, blocks_cutover: false });
    }
    plan
}

impl Named {
    fn has(&self, rule: &Rule) -> bool {
        match rule {
            Rule::Acl(acl) if acl.resource == ResourceType::Topic => covers_any(acl, &self.topics),
            Rule::Acl(acl) if acl.resource == ResourceType::Group => covers_any(acl, &self.groups),
            Rule::GroupSetting { group, .. } => self.groups.contains(group),
            Rule::Acl(_) | Rule::Quota { .. } => false,
        }
    }
}

/// Gives up the rules that the operator has set since the plan was made.
pub(crate) fn yield_to(plan: &mut RulePlan, present: &Rules) {
    let has = changes::entries(present);
    for mut change in std::mem::take(&mut plan.changes) {
        change.before = has.get(&change.rule).cloned();
        if change.before.is_none() {
            plan.changes.push(change);
        } else if change.before != change.after {
            plan.kept.push(Kept { change, reason: Reason::OwnValue, blocks_cutover: false });
        }
    }
}

/// Adds the rules. Returns the ACLs that have to wait until the topics are open, because they can take that right from the caller.
pub(crate) fn write_early(plan: &mut RulePlan, cluster: &mut Cluster, present: &Rules) -> Result<Vec<Acl>, ClientError> {
    let is_of_cluster = |acl: &Acl| acl.resource == ResourceType::Cluster;
    // With allow.everyone.if.no.acl.found, the first ACL of the cluster shuts out everybody else.
    let is_first = !present.acls.iter().flatten().any(is_of_cluster);
    let may_shut_out = plan.new_acls().any(|acl| is_of_cluster(acl) && (is_first || acl.permission == Permission::Deny));
    let is_late = |acl: &Acl| may_shut_out && is_of_cluster(acl);
    let mut early = plan.changes.clone();
    early.retain(|change| !change.rule.acl().is_some_and(is_late));
    plan.give_up(rules::apply(cluster, &early, false)?);
    let mut late = Vec::from_iter(plan.new_acls().filter(|acl| is_late(acl)).cloned());
    // In this order nobody has a right in between that the backup does not give.
    late.sort_by_key(|acl| acl.permission == Permission::Allow);
    Ok(late)
}

/// A sentence for each rule of the backup that the cluster does not get.
pub(crate) fn left_out(plan: &RulePlan) -> Vec<String> {
    let kept = plan.kept.iter().map(|Kept { change, reason, .. }| {
        let value = change.after.as_ref().filter(|value| !value.is_empty()).map(|value| format!(" ({value})")).unwrap_or_default();
        match reason {
            Reason::OutOfScope(why) => format!("{}{value}, because {why}", change.rule),
            _ => format!("{}{value}, because it is {} here", change.rule, change.before.as_deref().unwrap_or_default()),
        }
    });
    kept.chain(plan.unsupported.iter().map(|what| format!("{what}, because this cluster cannot have it"))).collect()
}

#[cfg(test)]
mod tests {
    use coreline_wire::acl::{Operation, PatternType};

    use super::*;
    use crate::rules::Quota;

    fn read(topic: &str) -> Acl {
        let pattern = if topic.ends_with('-') { PatternType::Prefixed } else { PatternType::Literal };
        Acl { pattern, ..Acl::allow("User:bob", Operation::Read, ResourceType::Topic, topic) }
    }

    fn rules(topics: &[&str], rate: Option<f64>) -> Rules {
        let quota = |value| Quota { entity: [("user".into(), Some("bob".into()))].into(), name: "producer_byte_rate".into(), value };
        Rules {
            acls: Some(topics.iter().map(|topic| read(topic)).collect()),
            quotas: rate.map(quota).into_iter().collect(),
            ..Rules::default()
        }
    }

    #[track_caller]
    fn assert_adds(plan: &RulePlan, expected: Rules) {
        let added =
            std::collections::BTreeMap::from_iter(plan.changes.iter().map(|change| (change.rule.clone(), change.after.clone().unwrap())));
        assert_eq!(added, changes::entries(&expected));
    }

    fn names(all: &[&str]) -> BTreeSet<String> {
        all.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn only_what_is_missing_is_added_and_nothing_for_a_topic_that_is_not_restored() {
        let backup = rules(&["*", "logs", "pay-", "pay-eu"], Some(1.0));
        let all = plan(&rules(&["logs"], None), &backup, &Scope::default());
        assert_adds(&all, rules(&["*", "pay-", "pay-eu"], Some(1.0)));

        let none = plan(&rules(&["logs"], None), &backup, &Scope { refusal: Some("it is in use"), ..Scope::default() });
        assert_adds(&none, rules(&[], None));
        assert_eq!(left_out(&none).len(), 4);

        let asked = plan(&rules(&[], Some(2.0)), &backup, &Scope { spared: names(&["audit", "pay-us"]), ..Scope::default() });
        assert_adds(&asked, rules(&["logs", "pay-eu"], None));
        assert_eq!(left_out(&asked)[2], "the quota producer_byte_rate of user=bob (1), because it is 2 here");

        let only = Some(Named { topics: names(&["pay-eu"]), groups: names(&[]) });
        let narrow = plan(&Rules::default(), &backup, &Scope { only, ..Scope::default() });
        assert_adds(&narrow, rules(&["*", "pay-", "pay-eu"], None));

        assert_adds(&plan(&backup, &Rules::default(), &Scope::default()), rules(&[], None));
    }

    #[test]
    fn what_the_operator_changes_during_the_copy_stays() {
        let mut planned = plan(&rules(&["revoked"], None), &rules(&["revoked", "logs"], Some(1.0)), &Scope::default());
        yield_to(&mut planned, &rules(&[], Some(5.0)));
        assert_adds(&planned, rules(&["logs"], None));
        assert_eq!(left_out(&planned).len(), 1);
    }

    #[test]
    fn a_cluster_without_topics_can_be_in_use() {
        let new = Past::default;
        for (case, past, is_in_use) in [
            ("new", new(), false),
            ("with a topic", Past { has_open_topics: true, ..new() }, true),
            ("the original", Past { has_same_id: true, had_producers: true, has_producers: true, ..new() }, true),
            ("perhaps the original", Past { has_same_id: true, ..new() }, true),
            ("new, with the old id", Past { has_same_id: true, had_producers: true, ..new() }, false),
            ("after a restore", Past { has_imported: true, ..new() }, true),
            ("restored, with the old id", Past { has_same_id: true, had_producers: true, has_imported: true, ..new() }, true),
            ("written to", Past { has_producers: true, ..new() }, true),
        ] {
            assert_eq!(past.is_in_use(), is_in_use, "{case}");
        }
    }
}
