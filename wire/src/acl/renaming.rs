//! Whether the records of a topic would reach further under another name. Rules belong to names, and do not follow the records.

use std::collections::BTreeSet;

use super::{Acl, Defaults, EVERYBODY, GROUP_PREFIX, Operation, Permission, ResourceType, WILDCARD};

/// The rules that cover one name of a topic.
#[derive(Debug)]
pub struct Cover<'a> {
    name: &'a str,
    acls: Vec<&'a Acl>,
}

/// Principals and hosts.
type Holders<'a> = BTreeSet<(&'a str, &'a str)>;

impl<'a> Cover<'a> {
    /// Picks them from all rules.
    pub fn of(name: &'a str, acls: impl IntoIterator<Item = &'a Acl>) -> Cover<'a> {
        Cover { name, acls: acls.into_iter().filter(|acl| acl.resource == ResourceType::Topic && acl.covers(name)).collect() }
    }

    /// Says who could read the records under the `new` name and cannot under this one, or whose denial would be lost.
    ///
    /// Nobody knows the members of groups, so a rule for a group may concern any user.
    pub fn widening(&self, new: &Cover<'_>, defaults: &Defaults) -> Option<String> {
        let is_ruled = |(principal, _): &&(&str, &str)| !defaults.has_super_user(principal);
        let (old_name, new_name) = (self.name, new.name);
        for &operation in ResourceType::Topic.operations() {
            let (allowed, denied) =
                (new.holders(Permission::Allow, operation, defaults), new.holders(Permission::Deny, operation, defaults));
            let gainers = BTreeSet::from_iter(allowed.iter().filter(is_ruled).filter(|one| !includes(&denied, one)).map(|one| one.0));
            let has_crowd = gainers.iter().any(|principal| is_crowd(principal));
            let escapes = |one: &&(&str, &str)| {
                !includes(&denied, one) && (has_crowd || gainers.contains(one.0) || is_crowd(one.0) && !gainers.is_empty())
            };
            if let Some((principal, _)) = self.holders(Permission::Deny, operation, defaults).iter().filter(is_ruled).find(escapes) {
                return Some(format!("{operation} is denied to {principal} on topic {old_name}, and not on {new_name}"));
            }
            if operation == Operation::Read {
                let readers = self.holders(Permission::Allow, operation, defaults);
                if let Some((principal, _)) =
                    allowed.iter().filter(is_ruled).find(|one| !includes(&readers, one) && !includes(&denied, one))
                {
                    return Some(format!("{principal} may read topic {new_name}, and not {old_name}"));
                }
            }
        }
        None
    }

    fn holders(&self, permission: Permission, operation: Operation, defaults: &Defaults) -> Holders<'a> {
        let is_open = permission == Permission::Allow && self.acls.is_empty() && defaults.allows_everyone();
        let named = self.acls.iter().filter(|acl| acl.permission == permission && super::index::concerns(acl, operation));
        named.map(|acl| (&*acl.principal, &*acl.host)).chain(is_open.then_some((EVERYBODY, WILDCARD))).collect()
    }
}

fn includes(holders: &Holders<'_>, &(principal, host): &(&str, &str)) -> bool {
    [principal, EVERYBODY].into_iter().any(|principal| [host, WILDCARD].into_iter().any(|host| holders.contains(&(principal, host))))
}

fn is_crowd(principal: &str) -> bool {
    principal == EVERYBODY || principal.starts_with(GROUP_PREFIX)
}
