//! Why a rule would apply to nobody. Kafka stores such rules, and a denial among them looks like protection and is none.

use super::{Acl, Defaults, GROUP_PREFIX, Operation, PatternType, Permission, ResourceType, WILDCARD, hosts_of};

const STRAY: &str = "begins or ends with a space or an invisible character";

/// What a cluster adds to the question whether a denial applies.
#[derive(Clone, Copy, Debug)]
pub struct Reach<'a> {
    /// For `super.users`.
    pub defaults: &'a Defaults,
    /// Logins can have groups.
    pub reads_groups: bool,
    /// The rule's user exists, however odd its name is.
    pub has_user: bool,
}

/// Whether a name begins or ends with a character that no listing shows, as after copying it from a page.
pub fn has_stray_edge(name: &str) -> bool {
    let is_stray = |c: char| c.is_whitespace() || c.is_control() || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}');
    name.starts_with(is_stray) || name.ends_with(is_stray)
}

/// Why this is hardly the name of a user, in words that follow "the user". The name has no `User:` before it.
pub fn user_flaw(name: &str) -> Option<&'static str> {
    let is_attribute = |part: &str| part.split_once('=').is_some_and(|(key, _)| key.bytes().all(|byte| byte.is_ascii_uppercase()));
    let has_spaced_subject =
        is_attribute(name) && name.match_indices(", ").any(|(at, _)| !name[..at].ends_with('\\') && is_attribute(&name[at + 2..]));
    match () {
        () if name.is_empty() => Some("has no name"),
        () if has_stray_edge(name) => Some(STRAY),
        () if name.ends_with('*') => Some("is one name, and * in it is no wildcard"),
        () if name.split([',', ';', ' ']).any(|part| part.starts_with("User:") || part.starts_with(GROUP_PREFIX)) => {
            Some("is one name, without User: or Group: in it")
        }
        () if has_spaced_subject => Some("of a certificate has no space after its commas"),
        () => None,
    }
}

impl Acl {
    /// Why its names match nothing that a client can be or ask for. `has_user` as in [`Reach`].
    pub fn flaw(&self, has_user: bool) -> Option<String> {
        self.name_flaw().or_else(|| self.principal_flaw(has_user)).or_else(|| {
            (self.host != WILDCARD && hosts_of(&self.host).is_none())
                .then(|| format!("the host {:?} is not an IP address, a network such as 10.1.0.0/16, or *", self.host))
        })
    }

    /// Whether some request needs its operation on its type of resource.
    pub fn has_operation(&self) -> bool {
        // On the cluster, Delete stands for Delete on all topics.
        matches!((self.resource, self.operation), (_, Operation::All) | (ResourceType::Cluster, Operation::Delete))
            || self.resource.operations().contains(&self.operation)
    }

    /// Why it is a denial that would deny nothing.
    pub fn futility(&self, reach: Reach<'_>) -> Option<String> {
        let (principal, resource) = (&self.principal, self.resource);
        match () {
            () if self.permission == Permission::Allow => None,
            () if !self.has_operation() => Some(format!("no request needs {} on a {resource}", self.operation)),
            () if principal.starts_with(GROUP_PREFIX) && !reach.reads_groups => {
                Some("no login has groups until a listener with OAUTHBEARER has sasl.oauthbearer.groups.claim.name".to_owned())
            }
            () if reach.defaults.has_super_user(principal) => Some(format!("{principal} is in super.users, so no ACL applies to it")),
            () if self.host.parse().is_ok_and(|host: core::net::IpAddr| host.is_unspecified()) => {
                Some(format!("no client has the address {}: * stands for all hosts", self.host))
            }
            () => self.flaw(reach.has_user),
        }
    }

    fn name_flaw(&self) -> Option<String> {
        let (name, resource) = (&self.name, self.resource);
        let is_in_topic = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
        let why = match resource {
            _ if self.pattern == PatternType::Literal && name == WILDCARD => return None,
            _ if has_stray_edge(name) => STRAY,
            _ if name.ends_with('*') => "ends with *, which is no wildcard here: a prefix has the pattern type PREFIXED and no *",
            ResourceType::Topic if !name.bytes().all(is_in_topic) => {
                "cannot exist: an ACL has one name, of a-z, A-Z, 0-9, '.', '_' and '-'"
            }
            ResourceType::User if !name.starts_with("User:") && !"User:".starts_with(name) => "is written User:NAME",
            _ => return None,
        };
        Some(format!("the {resource} {name:?} {why}"))
    }

    fn principal_flaw(&self, has_user: bool) -> Option<String> {
        match self.principal.split_once(':') {
            Some(("User" | "Group", WILDCARD)) => None,
            Some(("User", name)) => user_flaw(name).filter(|_| !has_user).map(|why| format!("the user {name:?} {why}")),
            Some(("Group", name)) if name.is_empty() || has_stray_edge(name) || name.ends_with('*') => {
                Some(format!("the group {name:?} needs one name, without a space or a * at its ends"))
            }
            Some(("Group", _)) => None,
            _ => Some(format!("a principal is written User:NAME or Group:NAME, not {:?}", self.principal)),
        }
    }
}
