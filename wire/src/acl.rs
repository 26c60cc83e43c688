//! Access rules (ACLs) in Kafka's terms, with the protocol's codes, and the filters that select them.
//!
//! [`AclIndex`] decides by them. The broker and the command line share both, so `coreline acl check` says what the broker does.

mod flaws;
mod groups;
mod hosts;
mod index;
mod renaming;
#[cfg(test)]
mod tests;
mod tree;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use flaws::{Reach, has_stray_edge, user_flaw};
pub use groups::{GROUP_PREFIX, POSSIBLE_MARK, are_groups_unknown, certain_groups, names_group};
pub use hosts::hosts_of;
pub use index::{AclIndex, Asker, Defaults, Member, Verdict, needs_administrator};
pub use renaming::Cover;

/// The name of the one resource of the type cluster.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// As a literal name, every resource; as a host, every address.
pub const WILDCARD: &str = "*";
/// As a principal, everybody.
pub const EVERYBODY: &str = "User:*";
/// In a filter, the code that selects every value of a field.
pub const ANY: i8 = 1;
/// In a filter, the pattern type that selects every pattern that covers a name.
pub const MATCH: i8 = 2;

/// Variants are stored by their position, so they are only added at the end.
macro_rules! coded {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $code:literal $word:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum $name {
            $(#[doc = $word] $variant = $code,)*
        }

        impl $name {
            /// Every value.
            pub const ALL: &[$name] = &[$($name::$variant),*];

            /// The value with this code in the protocol.
            pub fn from_code(code: i8) -> Option<$name> {
                $name::ALL.iter().copied().find(|value| value.code() == code)
            }

            /// Its code in the protocol.
            pub fn code(self) -> i8 {
                self as i8
            }

            /// Its name in commands and logs.
            pub fn word(self) -> &'static str {
                match self {
                    $($name::$variant => $word,)*
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.word())
            }
        }
    };
}

coded! {
    /// The kind of thing that a rule is about.
    ResourceType {
        Topic = 2 "topic",
        Group = 3 "group",
        Cluster = 4 "cluster",
        TransactionalId = 5 "transactional-id",
        DelegationToken = 6 "delegation-token",
        User = 7 "user",
    }
}

coded! {
    /// How the name of a rule is compared with that of a resource.
    PatternType {
        Literal = 3 "literal",
        Prefixed = 4 "prefixed",
    }
}

coded! {
    /// What is done with a resource.
    Operation {
        All = 2 "all",
        Read = 3 "read",
        Write = 4 "write",
        Create = 5 "create",
        Delete = 6 "delete",
        Alter = 7 "alter",
        Describe = 8 "describe",
        ClusterAction = 9 "cluster-action",
        DescribeConfigs = 10 "describe-configs",
        AlterConfigs = 11 "alter-configs",
        IdempotentWrite = 12 "idempotent-write",
        CreateTokens = 13 "create-tokens",
        DescribeTokens = 14 "describe-tokens",
        TwoPhaseCommit = 15 "two-phase-commit",
    }
}

coded! {
    /// Whether a rule grants or forbids.
    Permission {
        Deny = 2 "deny",
        Allow = 3 "allow",
    }
}

impl ResourceType {
    /// The operations that Kafka lists as "authorized operations" of this type.
    pub fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            ResourceType::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
            ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            ResourceType::Cluster => &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite],
            ResourceType::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            ResourceType::DelegationToken => &[Describe],
            ResourceType::User => &[CreateTokens, DescribeTokens],
        }
    }
}

/// One rule. Equal rules are one rule, so it needs no id. The index relies on the order of the fields.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Acl {
    /// The type of its resources.
    pub resource: ResourceType,
    /// How `name` is compared.
    pub pattern: PatternType,
    /// A name, a prefix, or [`WILDCARD`].
    pub name: String,
    /// `User:alice`, `Group:sales`, or [`EVERYBODY`].
    pub principal: String,
    /// An IP address, or [`WILDCARD`].
    pub host: String,
    /// What it is about.
    pub operation: Operation,
    /// Whether it grants or forbids that.
    pub permission: Permission,
}

impl Acl {
    /// A rule that allows an operation on one name, from every address.
    pub fn allow(principal: &str, operation: Operation, resource: ResourceType, name: &str) -> Acl {
        let (name, principal, host) = (name.to_owned(), principal.to_owned(), WILDCARD.to_owned());
        Acl { resource, pattern: PatternType::Literal, name, principal, host, operation, permission: Permission::Allow }
    }

    /// Whether its pattern covers this name.
    pub fn covers(&self, name: &str) -> bool {
        match self.pattern {
            PatternType::Literal => self.name == name || self.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {} on {}", self.permission, self.principal, self.operation, self.resource)?;
        match (self.resource, self.pattern) {
            (ResourceType::Cluster, PatternType::Literal) => {}
            (_, PatternType::Literal) => write!(f, " {}", self.name)?,
            (_, PatternType::Prefixed) => write!(f, " prefix {}", self.name)?,
        }
        if self.host == WILDCARD { Ok(()) } else { write!(f, " from {}", self.host) }
    }
}

/// The rules of an administrator: everything on the types of resource that all tools can read. That on the cluster covers tokens too. With
/// `allow.everyone.if.no.acl.found` it is the only one: a rule on `*` names every resource and would shut out everybody else.
pub fn admin_acls(user: &str, allow_everyone: bool) -> Vec<Acl> {
    let all = [ResourceType::Topic, ResourceType::Group, ResourceType::Cluster, ResourceType::TransactionalId];
    let types = all.iter().filter(|resource| !allow_everyone || **resource == ResourceType::Cluster);
    let name = |resource| if resource == ResourceType::Cluster { CLUSTER_NAME } else { WILDCARD };
    types.map(|&resource| Acl::allow(&format!("User:{user}"), Operation::All, resource, name(resource))).collect()
}

/// Selects rules, with the codes of the protocol. [`ANY`] and `None` select every value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclFilter {
    /// Code of a [`ResourceType`].
    pub resource: i8,
    /// Code of a [`PatternType`], or [`MATCH`].
    pub pattern: i8,
    /// The rule's name; with [`MATCH`] the name of a resource.
    pub name: Option<String>,
    /// The rule's principal.
    pub principal: Option<String>,
    /// The rule's host.
    pub host: Option<String>,
    /// Code of an [`Operation`].
    pub operation: i8,
    /// Code of a [`Permission`].
    pub permission: i8,
}

impl AclFilter {
    /// False if it has a code that means nothing.
    pub fn is_known(&self) -> bool {
        (self.resource == ANY || ResourceType::from_code(self.resource).is_some())
            && (self.pattern == ANY || self.pattern == MATCH || PatternType::from_code(self.pattern).is_some())
            && (self.operation == ANY || Operation::from_code(self.operation).is_some())
            && (self.permission == ANY || Permission::from_code(self.permission).is_some())
    }

    /// Whether it selects this rule.
    pub fn selects(&self, acl: &Acl) -> bool {
        let code = |wanted: i8, found: i8| wanted == ANY || wanted == found;
        let text = |wanted: &Option<String>, found: &str| wanted.as_deref().is_none_or(|wanted| wanted == found);
        let pattern = || match self.pattern {
            MATCH => self.name.as_deref().is_none_or(|name| acl.covers(name)),
            wanted => code(wanted, acl.pattern.code()) && text(&self.name, &acl.name),
        };
        code(self.resource, acl.resource.code())
            && code(self.operation, acl.operation.code())
            && code(self.permission, acl.permission.code())
            && text(&self.principal, &acl.principal)
            && text(&self.host, &acl.host)
            && pattern()
    }
}
