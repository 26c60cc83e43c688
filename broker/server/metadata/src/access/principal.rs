//! Who a client is, in Kafka's form: `User:alice`.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::groups::Groups;

/// A type and a name, and how the client proved them. Quotas of users are found by the name. A clone allocates nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Principal(Who);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Who {
    Anonymous,
    Operator,
    User(Arc<str>),
    TokenOwner(Arc<str>),
    Member(Arc<Member>),
}

/// A user with at least one group.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Member {
    name: String,
    groups: Groups,
}

impl Principal {
    /// `User`, the one type that Kafka itself knows.
    pub const KIND: &str = "User";
    /// Everybody who connects by a listener without authentication.
    pub const ANONYMOUS: Principal = Principal(Who::Anonymous);
    /// Whoever connects to the operator socket. No user, certificate or token is equal to it, whatever its name.
    pub const OPERATOR: Principal = Principal(Who::Operator);

    /// A user who has shown a password, a certificate or an OAuth token.
    pub fn user(name: impl Into<Arc<str>>) -> Principal {
        Principal(Who::User(name.into()))
    }

    /// A user whose OAuth token names these groups, if any.
    pub fn member(name: String, groups: Groups) -> Principal {
        if groups.names().is_empty() { Principal::user(name) } else { Principal(Who::Member(Arc::new(Member { name, groups }))) }
    }

    /// The owner of the delegation token that a client has shown.
    pub fn token_owner(name: impl Into<Arc<str>>) -> Principal {
        Principal(Who::TokenOwner(name.into()))
    }

    /// The name, as quotas and access rules write it.
    pub fn name(&self) -> &str {
        match &self.0 {
            Who::Anonymous => "ANONYMOUS",
            Who::Operator => "(operator)",
            Who::User(name) | Who::TokenOwner(name) => name,
            Who::Member(member) => &member.name,
        }
    }

    /// The names of its groups, sorted.
    pub fn groups(&self) -> &[String] {
        if let Who::Member(member) = &self.0 { member.groups.names() } else { &[] }
    }

    /// The same user in no group.
    #[must_use]
    pub fn without_groups(&self) -> Principal {
        if let Who::Member(member) = &self.0 { Principal::user(&*member.name) } else { self.clone() }
    }

    /// True for a client that has proved nothing.
    pub fn is_anonymous(&self) -> bool {
        self.0 == Who::Anonymous
    }

    /// True on the operator socket, where everything is allowed.
    pub fn is_operator(&self) -> bool {
        self.0 == Who::Operator
    }

    /// True if the client logged in with a delegation token.
    pub fn is_by_token(&self) -> bool {
        matches!(self.0, Who::TokenOwner(_))
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Who::Operator => f.write_str("operator"),
            _ => write!(f, "{}:{}", Principal::KIND, self.name()),
        }
    }
}
