//! Principals of the form `Group:NAME`, which stand for the logins that an identity provider has put into a group.
//!
//! A login's groups are sorted names. Beside those that it has, they hold those that it may have, for which only denials count.

use super::{Acl, Permission, WILDCARD};

/// How such a principal begins.
pub const GROUP_PREFIX: &str = "Group:";
/// Begins the name of a group that a login may have. It sorts first. With [`WILDCARD`] after it, the login may have any group.
pub const POSSIBLE_MARK: char = '\0';

/// Whether a principal names a group that a login has for certain. `Group:*` names every group.
pub fn names_group(principal: &str, groups: &[String]) -> bool {
    let certain = certain_groups(groups);
    let is_among = |name: &str| name == WILDCARD || certain.binary_search_by(|group| group.as_str().cmp(name)).is_ok();
    !certain.is_empty() && principal.strip_prefix(GROUP_PREFIX).is_some_and(is_among)
}

/// The groups that a login has for certain.
pub fn certain_groups(groups: &[String]) -> &[String] {
    &groups[groups.partition_point(|group| group.starts_with(POSSIBLE_MARK))..]
}

/// Whether a login may have any group, because its token does not tell.
pub fn are_groups_unknown(groups: &[String]) -> bool {
    is_possible(WILDCARD, groups)
}

fn is_possible(name: &str, groups: &[String]) -> bool {
    groups.binary_search_by(|group| group.chars().cmp([POSSIBLE_MARK].into_iter().chain(name.chars()))).is_ok()
}

impl Acl {
    /// Whether it is a rule for groups that applies to a login with these.
    pub fn binds_group(&self, groups: &[String]) -> bool {
        let may_be_among = |name: &str| is_possible(name, groups) || are_groups_unknown(groups);
        names_group(&self.principal, groups)
            || self.permission == Permission::Deny && self.principal.strip_prefix(GROUP_PREFIX).is_some_and(may_be_among)
    }
}
