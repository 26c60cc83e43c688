//! `AclIndex`: all rules in one sorted tree, and the decision of Kafka's StandardAuthorizer over them.
//!
//! Super users may do everything. Otherwise a matching DENY wins, then a matching ALLOW, and without either the answer is no, unless
//! `allow.everyone.if.no.acl.found` is set and no rule of anybody covers the resource. A decision takes one binary search for the name,
//! one for `*` and one for each length that a prefix has. It allocates nothing. For a member of groups it also visits
//! the rules that these patterns have for any group.

use core::net::IpAddr;
use std::collections::BTreeMap;

use super::tree::Tree;
use super::{Acl, AclFilter, CLUSTER_NAME, GROUP_PREFIX, Operation, PatternType, Permission, ResourceType, WILDCARD, names_group};
use crate::message::standby;

/// See the module documentation. Clones share the rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclIndex {
    len: usize,
    sorted: Tree,
    /// The number of prefixed rules by type and length of the prefix.
    prefixes: BTreeMap<(ResourceType, usize), usize>,
}

/// Who asks.
#[derive(Clone, Copy, Debug)]
pub struct Asker<'a> {
    /// The type of the principal: `User`.
    pub kind: &'a str,
    /// Its name.
    pub name: &'a str,
    /// Where it connects from.
    pub address: IpAddr,
}

/// Who asks, with its groups.
#[derive(Clone, Copy, Debug)]
pub struct Member<'a> {
    /// The user.
    pub asker: Asker<'a>,
    /// The names of its groups, sorted.
    pub groups: &'a [String],
}

impl Member<'_> {
    fn is_named_by(&self, principal: &str) -> bool {
        principal.split_once(':') == Some((self.asker.kind, self.asker.name)) || names_group(principal, self.groups)
    }
}

/// The settings that decide beside the rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Defaults {
    super_users: Vec<String>,
    allow_everyone: bool,
}

/// A decision with its reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict<'a> {
    /// Allowed by `super.users`.
    SuperUser,
    /// Allowed or denied by this rule.
    Rule(&'a Acl),
    /// Allowed by `allow.everyone.if.no.acl.found`.
    Unprotected,
    /// Denied, because no rule allows it.
    NoRule,
}

/// Whether Alter on the cluster is needed too. A standby's own topic names all topics and groups, and a fallback escapes the ACLs of its
/// records. So a right on every topic is not enough.
pub fn needs_administrator(operation: Operation, resource: ResourceType, name: &str) -> bool {
    let is_of_records = matches!(operation, Operation::Read | Operation::Write);
    resource == ResourceType::Topic && (standby::is_fallback(name) || is_of_records && name == standby::TOPIC)
}

impl Verdict<'_> {
    /// Whether the operation may be done.
    pub fn allows(self) -> bool {
        match self {
            Verdict::SuperUser | Verdict::Unprotected => true,
            Verdict::Rule(acl) => acl.permission == Permission::Allow,
            Verdict::NoRule => false,
        }
    }
}

impl Defaults {
    /// From `super.users`, whose principals are separated by semicolons, and `allow.everyone.if.no.acl.found`.
    pub fn new(super_users: &str, allow_everyone: bool) -> Defaults {
        let principals = super_users.split(';').map(str::trim).filter(|principal| !principal.is_empty());
        Defaults { super_users: principals.map(str::to_owned).collect(), allow_everyone }
    }

    /// `allow.everyone.if.no.acl.found`.
    pub fn allows_everyone(&self) -> bool {
        self.allow_everyone
    }

    /// Whether `super.users` has this principal, as it is written.
    pub fn has_super_user(&self, principal: &str) -> bool {
        // A super user is never a wildcard for users.
        principal != super::EVERYBODY && self.super_users.iter().any(|named| named == principal)
    }

    fn is_super_user(&self, member: Member<'_>) -> bool {
        self.super_users.iter().any(|principal| member.is_named_by(principal))
    }
}

impl AclIndex {
    /// Adds a rule; false if it is there already.
    pub fn insert(&mut self, acl: &Acl) -> bool {
        if !self.sorted.insert(acl) {
            return false;
        }
        self.len += 1;
        if acl.pattern == PatternType::Prefixed {
            *self.prefixes.entry((acl.resource, acl.name.len())).or_default() += 1;
        }
        true
    }

    /// Removes a rule; false if it is not there.
    pub fn remove(&mut self, acl: &Acl) -> bool {
        if !self.sorted.remove(acl) {
            return false;
        }
        self.len -= 1;
        let length = (acl.resource, acl.name.len());
        if let (PatternType::Prefixed, Some(count)) = (acl.pattern, self.prefixes.get_mut(&length)) {
            *count -= 1;
            if *count == 0 {
                self.prefixes.remove(&length);
            }
        }
        true
    }

    /// Whether this rule is there.
    pub fn contains(&self, acl: &Acl) -> bool {
        self.sorted.contains(acl)
    }

    /// The number of rules.
    pub fn len(&self) -> usize {
        self.len
    }

    /// True without rules.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// All rules, sorted.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.sorted.iter()
    }

    /// The rules that a filter selects, sorted.
    pub fn select<'a>(&'a self, filter: &'a AclFilter) -> impl Iterator<Item = &'a Acl> {
        let (some, all) = match (ResourceType::from_code(filter.resource), PatternType::from_code(filter.pattern), &filter.name) {
            (Some(resource), Some(pattern), Some(name)) => (Some(self.of_pattern((resource, pattern, name))), None),
            _ => (None, Some(self.iter())),
        };
        some.into_iter().flatten().chain(all.into_iter().flatten()).filter(|acl| filter.selects(acl))
    }

    /// Decides whether somebody may do an operation on a resource.
    pub fn decide(&self, defaults: &Defaults, asker: Asker<'_>, operation: Operation, resource: ResourceType, name: &str) -> Verdict<'_> {
        self.decide_for(defaults, Member { asker, groups: &[] }, operation, resource, name)
    }

    /// The same for a member of groups, whose rules count like its own.
    pub fn decide_for(
        &self,
        defaults: &Defaults,
        member: Member<'_>,
        operation: Operation,
        resource: ResourceType,
        name: &str,
    ) -> Verdict<'_> {
        if defaults.is_super_user(member) {
            return Verdict::SuperUser;
        }
        let mut verdict = if defaults.allow_everyone { Verdict::Unprotected } else { Verdict::NoRule };
        let literals = [name, WILDCARD].map(|name| (resource, PatternType::Literal, name));
        let lengths = self.prefixes.range((resource, 0)..=(resource, name.len()));
        let prefixes = lengths.filter_map(|((_, length), _)| Some((resource, PatternType::Prefixed, name.get(..*length)?)));
        for pattern in literals.into_iter().chain(prefixes).filter(|pattern| self.of_pattern(*pattern).next().is_some()) {
            if verdict == Verdict::Unprotected {
                verdict = Verdict::NoRule;
            }
            for acl in self.of_member(pattern, member).filter(|acl| concerns(acl, operation)) {
                match acl.permission {
                    Permission::Deny => return Verdict::Rule(acl),
                    Permission::Allow if verdict == Verdict::NoRule => verdict = Verdict::Rule(acl),
                    Permission::Allow => {}
                }
            }
        }
        if verdict.allows() && needs_administrator(operation, resource, name) {
            let on_cluster = self.decide_for(defaults, member, Operation::Alter, ResourceType::Cluster, CLUSTER_NAME);
            return if on_cluster.allows() { verdict } else { on_cluster };
        }
        verdict
    }

    /// Whether there is any name of this type on which somebody may do an operation (KIP-679). Visits all rules.
    pub fn allows_any(&self, defaults: &Defaults, asker: Asker<'_>, operation: Operation, resource: ResourceType) -> bool {
        self.allows_any_for(defaults, Member { asker, groups: &[] }, operation, resource)
    }

    /// The same for a member of groups.
    pub fn allows_any_for(&self, defaults: &Defaults, member: Member<'_>, operation: Operation, resource: ResourceType) -> bool {
        // A name that ends with NUL stands for all names that only a pattern covers.
        let allows = |name: &str| self.decide_for(defaults, member, operation, resource, name).allows();
        let granted = |acl: &&Acl| {
            let is_askers = acl.principal == super::EVERYBODY || member.is_named_by(&acl.principal);
            acl.resource == resource && acl.permission == Permission::Allow && is_askers
        };
        allows("\0")
            || self.iter().filter(granted).any(|acl| match acl.pattern {
                PatternType::Literal => allows(&acl.name),
                PatternType::Prefixed => allows(&format!("{}\0", acl.name)),
            })
    }

    /// Of the rules of one pattern, those that name the asker, one of its groups or everybody, and its address or every address.
    fn of_member<'a>(&'a self, pattern: Pattern<'_>, Member { asker, groups }: Member<'_>) -> impl Iterator<Item = &'a Acl> {
        let of = move |(kind, name)| {
            let principal = move || str::bytes(kind).chain([b':']).chain(str::bytes(name));
            self.sorted.range(move |acl| pattern_of(acl).cmp(&pattern).then_with(|| acl.principal.bytes().cmp(principal())))
        };
        // A user may have hundreds of groups, and a pattern has rules for few.
        let of_groups = (!groups.is_empty()).then(move || {
            let by_type = |acl: &Acl| acl.principal.bytes().take(GROUP_PREFIX.len()).cmp(GROUP_PREFIX.bytes());
            let of_any = self.sorted.range(move |acl| pattern_of(acl).cmp(&pattern).then_with(|| by_type(acl)));
            of_any.filter(move |acl| acl.binds_group(groups))
        });
        let address = asker.address.to_canonical();
        let is_from = move |acl: &&Acl| acl.host == WILDCARD || super::hosts_of(&acl.host).is_some_and(|hosts| hosts.contains(&address));
        [(asker.kind, asker.name), ("User", WILDCARD)].into_iter().flat_map(of).chain(of_groups.into_iter().flatten()).filter(is_from)
    }

    /// The rules with exactly this pattern, sorted by principal.
    fn of_pattern<'a>(&'a self, pattern: Pattern<'_>) -> impl Iterator<Item = &'a Acl> {
        self.sorted.range(move |acl| pattern_of(acl).cmp(&pattern))
    }
}

type Pattern<'a> = (ResourceType, PatternType, &'a str);

fn pattern_of(acl: &Acl) -> Pattern<'_> {
    (acl.resource, acl.pattern, &acl.name)
}

/// Whether a rule says something about an operation. An ALLOW implies the right to look at what it allows; a DENY implies nothing.
pub(super) fn concerns(acl: &Acl, operation: Operation) -> bool {
    use Operation::*;
    let implied = matches!((acl.operation, operation), (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs));
    acl.operation == All || acl.operation == operation || implied && acl.permission == Permission::Allow
}

impl FromIterator<Acl> for AclIndex {
    fn from_iter<I: IntoIterator<Item = Acl>>(acls: I) -> AclIndex {
        let mut index = AclIndex::default();
        acls.into_iter().for_each(|acl| _ = index.insert(&acl));
        index
    }
}
