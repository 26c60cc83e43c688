//! Principals of the form `Group:NAME`, which stand for the logins that an identity provider has put into a group.

use super::WILDCARD;

/// How such a principal begins.
pub const GROUP_PREFIX: &str = "Group:";

/// Whether a principal names one of these groups, which are sorted. `Group:*` names every group.
pub fn names_group(principal: &str, groups: &[String]) -> bool {
    let is_among = |name: &str| name == WILDCARD || groups.binary_search_by(|group| group.as_str().cmp(name)).is_ok();
    !groups.is_empty() && principal.strip_prefix(GROUP_PREFIX).is_some_and(is_among)
}
