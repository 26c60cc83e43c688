//! `Groups`: the groups that an identity provider has named for a login, to which ACLs for `Group:NAME` apply.

use coreline_wire::acl::{AclIndex, Permission, names_group};
use serde::{Deserialize, Serialize};

/// Names, sorted and each once, also when they come from another node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<String>")]
pub struct Groups(Vec<String>);

impl From<Vec<String>> for Groups {
    fn from(mut names: Vec<String>) -> Groups {
        names.sort_unstable();
        names.dedup();
        Groups(names)
    }
}

impl Groups {
    /// The names.
    pub fn names(&self) -> &[String] {
        &self.0
    }
}

/// Whether any rule denies something to one of these groups, which are sorted. Without them a member could then do more. Visits all rules.
pub fn has_denial(acls: &AclIndex, groups: &[String]) -> bool {
    !groups.is_empty() && acls.iter().any(|acl| acl.permission == Permission::Deny && names_group(&acl.principal, groups))
}
