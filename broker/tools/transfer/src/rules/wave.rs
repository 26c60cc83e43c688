//! Makes the `RulePlan` of a migration: what a wave or a cancel changes on the target, and which differences stay. No I/O.
//!
//! Each rule is compared with the state on which both clusters last agreed. A change on the source is carried over. A change on the target
//! stays, and so does every rule of a topic, group or transactional id that the target serves already.

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::acl::{Acl, EVERYBODY, Operation, PatternType, Permission, ResourceType, WILDCARD};

use super::marks::{Agreed, Digest, Mark, Marks, Origin, digest, mark_of};
use super::plan::{Kept, Names, Reason, RulePlan, covered, covers_any};
use crate::planted::Fault;
use crate::rules::changes::{Entries, Rule, RuleChange};

/// The rules of both clusters.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sides {
    pub(crate) source: Entries,
    pub(crate) target: Entries,
    /// Kinds of rules that one side does not list. Neither of the two maps has any of them.
    pub(crate) unlisted: Vec<Kind>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Acl,
    Quota,
    GroupSetting,
}

impl Kind {
    pub(crate) fn of(rule: &Rule) -> Kind {
        match rule {
            Rule::Acl(_) => Kind::Acl,
            Rule::Quota { .. } => Kind::Quota,
            Rule::GroupSetting { .. } => Kind::GroupSetting,
        }
    }
}

/// What the target serves already, and what is on its way there.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scope {
    pub(crate) open_topics: Names,
    pub(crate) live_groups: Names,
    pub(crate) live_transactional_ids: Names,
    /// The copies of all waves that are still closed, or about to be made.
    pub(crate) coming_topics: Names,
    /// The groups that have offsets in the topics of this wave.
    pub(crate) coming_groups: Names,
    /// The topics of this wave.
    pub(crate) wave: Names,
}

pub(crate) fn for_wave(sides: &Sides, marks: &Marks, scope: &Scope) -> RulePlan {
    let plan = compare(sides, marks, scope);
    // A prefix or wildcard that also covers open topics is left out. The coming topics get that rule by name instead.
    let mut by_name = Entries::new();
    let is_left_out = |kept: &&Kept| matches!(kept.reason, Reason::Live | Reason::Unclear | Reason::Limited) && kept.change.after.is_some();
    for kept in plan.kept.iter().filter(is_left_out) {
        let Some(acl) = kept.change.rule.acl_of(ResourceType::Topic).filter(|acl| is_pattern(acl)) else { continue };
        let named = |topic: &String| Rule::Acl(Acl { pattern: PatternType::Literal, name: topic.clone(), ..acl.clone() });
        let of_earlier_waves = covered(acl, &scope.open_topics).map(named).filter(|rule| sides.target.contains_key(rule));
        by_name.extend(covered(acl, &scope.coming_topics).map(named).chain(of_earlier_waves).map(|rule| (rule, String::new())));
    }
    if by_name.is_empty() {
        return plan;
    }
    let mut sides = sides.clone();
    sides.source.extend(by_name);
    compare(&sides, marks, scope)
}

/// The rules that go with the last copy: those that the migration wrote, and nobody has changed since.
pub(crate) fn for_cancel(target: &Entries, marks: &Marks) -> Vec<RuleChange> {
    let is_copied = |rule: &Rule, value: &str| {
        let value = Some(digest(value));
        settled(marks.rules.get(&mark_of(rule)).copied(), value) == Some(Agreed { origin: Origin::Copied, value })
    };
    let copied = target.iter().filter(|(rule, value)| is_copied(rule, value));
    copied.map(|(rule, value)| RuleChange { rule: rule.clone(), before: Some(value.clone()), after: None }).collect()
}

/// The marks to store before the changes of [`for_cancel`] are made. What a cancel leaves is the operator's from then on. Its marks stay,
/// because only they keep a later run from bringing back a rule that the operator has removed.
pub(crate) fn marks_for_cancel(target: &Entries, marks: &Marks) -> Marks {
    let values: BTreeMap<_, _> = target.iter().map(|(rule, value)| (mark_of(rule), digest(value))).collect();
    let after = |(mark, stored): (&Mark, &Agreed)| {
        let value = values.get(mark).copied();
        let agreed = settled(Some(*stored), value)?;
        let origin = match agreed.origin {
            Origin::Copied if agreed.value == value => Origin::Writing,
            Origin::Copied => Origin::Found,
            other => other,
        };
        Some((*mark, Agreed { origin, ..agreed }))
    };
    Marks { rules: marks.rules.iter().filter_map(after).collect(), ..marks.clone() }
}

fn compare(sides: &Sides, marks: &Marks, scope: &Scope) -> RulePlan {
    let mut plan = RulePlan { marks: marks.clone(), ..RulePlan::default() };
    // A mark does not tell the kind of its rule, so those of vanished rules can go only when all kinds are listed.
    if sides.unlisted.is_empty() {
        plan.marks.rules.clear();
    }
    plan.marks.lacks_acls &= sides.unlisted.contains(&Kind::Acl);
    plan.marks.lacks_others &= sides.unlisted.contains(&Kind::Quota) && sides.unlisted.contains(&Kind::GroupSetting);
    let administrators = administrators(&sides.target);
    let withheld = withheld_denials(sides, scope);
    for rule in sides.source.keys().chain(sides.target.keys()).collect::<BTreeSet<_>>() {
        let change = RuleChange { rule: rule.clone(), before: sides.target.get(rule).cloned(), after: sides.source.get(rule).cloned() };
        let mark = mark_of(rule);
        let is_unmarked = if Kind::of(rule) == Kind::Acl { marks.lacks_acls } else { marks.lacks_others };
        let decision = judge(&change, marks.rules.get(&mark).copied(), is_unmarked, &withheld, scope);
        match decision.agreed {
            Some(agreed) => _ = plan.marks.rules.insert(mark, agreed),
            None => _ = plan.marks.rules.remove(&mark),
        }
        match decision.action {
            Action::Nothing => {}
            Action::Change => plan.changes.push(change),
            Action::Keep(reason) => {
                // An administrator can give itself any right, so its rules expose nothing.
                let exposes = |acl: &&Acl| acl.permission == Permission::Allow && !administrators.contains(&*acl.principal);
                let grant = rule.acl_of(ResourceType::Topic).filter(exposes);
                let blocks_cutover = change.after.is_none() && grant.is_some_and(|acl| covers_any(acl, &scope.wave));
                plan.kept.push(Kept { change, reason, blocks_cutover });
            }
        }
    }
    plan
}

/// The source's denials that the target does not get, because they would shut out clients that it serves already.
fn withheld_denials<'a>(sides: &'a Sides, scope: &Scope) -> Vec<&'a Acl> {
    let lacking = sides.source.iter().filter(|(rule, _)| !sides.target.contains_key(rule));
    let withheld = lacking.filter_map(|(rule, value)| {
        let Rule::Acl(acl @ Acl { permission: Permission::Deny, .. }) = rule else { return None };
        scope.is_live(&RuleChange { rule: rule.clone(), before: None, after: Some(value.clone()) }).then_some(acl)
    });
    // One that shuts everybody out of one name only says that this has moved.
    withheld.filter(|acl| is_pattern(acl) || acl.principal != EVERYBODY).collect()
}

/// Whether a new grant would give more on the target than on the source, for lack of one of these denials.
fn is_limited(change: &RuleChange, withheld: &[&Acl], scope: &Scope) -> bool {
    let Rule::Acl(grant @ Acl { permission: Permission::Allow, .. }) = &change.rule else { return false };
    // Such a topic gets the denial by name.
    let is_for_coming = grant.resource == ResourceType::Topic && !is_pattern(grant) && scope.coming_topics.contains(&grant.name);
    let limits = |denial: &&Acl| {
        let is_anybody = |acl: &Acl| acl.principal == EVERYBODY;
        let is_for_all = |acl: &Acl| acl.operation == Operation::All;
        // Most grants imply Describe.
        let denies_implied = matches!(denial.operation, Operation::Describe | Operation::DescribeConfigs);
        denial.resource == grant.resource
            && (denial.covers(&grant.name) || grant.covers(&denial.name))
            && (denial.principal == grant.principal || is_anybody(denial) || is_anybody(grant))
            && (denial.operation == grant.operation || is_for_all(denial) || is_for_all(grant) || denies_implied)
    };
    change.after.is_some() && !is_for_coming && withheld.iter().any(limits)
}

struct Decision {
    action: Action,
    agreed: Option<Agreed>,
}

enum Action {
    Nothing,
    Change,
    Keep(Reason),
}

/// Decides about one rule. `change` leads from the target's state to the source's, which may be equal.
fn judge(change: &RuleChange, stored: Option<Agreed>, is_unmarked: bool, withheld: &[&Acl], scope: &Scope) -> Decision {
    let source = change.after.as_deref().map(digest);
    let target = change.before.as_deref().map(digest);
    let mut agreed = settled(stored, target);
    if is_unmarked {
        // Nobody knows which side was changed, so the assumption is the one that changes nothing.
        agreed = Some(match (agreed, target) {
            (Some(agreed), _) => Agreed { value: source.or(agreed.value), ..agreed },
            (None, Some(_)) => Agreed { origin: Origin::Found, value: source.or(target) },
            (None, None) => Agreed { origin: Origin::Unclear, value: None },
        });
    }
    let origin = agreed.map(|agreed| agreed.origin);
    if source == target {
        let origin = origin.filter(|origin| *origin == Origin::Copied).unwrap_or(Origin::Found);
        return Decision { action: Action::Nothing, agreed: Some(Agreed { origin, value: source }) };
    }
    let last = agreed.and_then(|agreed| agreed.value);
    if source.is_none() && target != last {
        // The operator has added it, or given it a value of its own.
        return Decision { action: Action::Nothing, agreed: None };
    }
    if Fault::WaveUndoesOperator.is_planted() {
        return Decision { action: Action::Change, agreed };
    }
    let reason = match origin {
        None if target.is_some() => Reason::OwnValue,
        _ if target != last => Reason::ChangedOnTarget,
        Some(Origin::Found) => Reason::NotCopied,
        _ if scope.is_live(change) => Reason::Live,
        _ if is_limited(change, withheld, scope) => Reason::Limited,
        Some(Origin::Unclear) if !scope.is_only_for_coming(&change.rule) => Reason::Unclear,
        _ => return Decision { action: Action::Change, agreed: Some(Agreed { origin: Origin::Writing, value: target }) },
    };
    Decision { action: Action::Keep(reason), agreed }
}

/// Whether it was written or not, a rule that was about to be written has the migration's value now.
fn settled(stored: Option<Agreed>, target: Option<Digest>) -> Option<Agreed> {
    match stored {
        Some(Agreed { origin: Origin::Writing, .. }) => target.map(|_| Agreed { origin: Origin::Copied, value: target }),
        other => other,
    }
}

impl Scope {
    /// Whether the change concerns what the target serves already.
    fn is_live(&self, change: &RuleChange) -> bool {
        let acl = match &change.rule {
            Rule::Acl(acl) => acl,
            Rule::GroupSetting { group, .. } => return self.live_groups.contains(group),
            Rule::Quota { .. } => return false,
        };
        // A group or transactional id may span waves, and its further clients need their rights.
        let is_new_grant = acl.permission == Permission::Allow && change.after.is_some();
        match acl.resource {
            ResourceType::Topic => covers_any(acl, &self.open_topics),
            ResourceType::Group => !is_new_grant && covers_any(acl, &self.live_groups),
            ResourceType::TransactionalId => !is_new_grant && covers_any(acl, &self.live_transactional_ids),
            _ => false,
        }
    }

    /// Whether the rule is needed for what is on its way, and concerns no group that is here. Open topics were looked at before.
    fn is_only_for_coming(&self, rule: &Rule) -> bool {
        match rule {
            Rule::Acl(acl) if acl.resource == ResourceType::Topic => covers_any(acl, &self.coming_topics),
            Rule::Acl(acl) if acl.resource == ResourceType::Group => {
                covers_any(acl, &self.coming_groups) && !covers_any(acl, &self.live_groups)
            }
            Rule::GroupSetting { group, .. } => self.coming_groups.contains(group),
            _ => false,
        }
    }
}

fn is_pattern(acl: &Acl) -> bool {
    acl.pattern == PatternType::Prefixed || acl.name == WILDCARD
}

/// The principals that may change the rules.
fn administrators(rules: &Entries) -> BTreeSet<&str> {
    let grants = rules.keys().filter_map(|rule| rule.acl_of(ResourceType::Cluster)).filter(|acl| acl.permission == Permission::Allow);
    grants.filter(|acl| matches!(acl.operation, Operation::All | Operation::Alter)).map(|acl| acl.principal.as_str()).collect()
}

#[cfg(test)]
#[path = "wave_tests.rs"]
mod tests;
