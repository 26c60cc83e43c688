//! Users with their SCRAM credentials, and delegation tokens, as the metadata log stores them. Neither holds a password.

use serde::{Deserialize, Serialize};

use coreline_auth::secret::Secret;

/// A variant of SCRAM, with Kafka's code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ScramMechanism {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

impl ScramMechanism {
    /// Both, by code.
    pub const ALL: [ScramMechanism; 2] = [ScramMechanism::Sha256, ScramMechanism::Sha512];

    /// The mechanism with this Kafka code.
    pub fn from_code(code: i8) -> Option<ScramMechanism> {
        ScramMechanism::ALL.into_iter().find(|mechanism| *mechanism as i8 == code)
    }
}

/// What the broker keeps of a password (RFC 5802, section 3).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// The salt.
    pub salt: Secret,
    /// Rounds of PBKDF2.
    pub iterations: u32,
    /// Checks the client's proof.
    pub stored_key: Secret,
    /// Signs the broker's answer.
    pub server_key: Secret,
}

/// Random. It tells a user from a deleted one of the same name, whose sessions must end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserId(pub u128);

/// A user with at least one credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// Its id.
    pub id: UserId,
    credentials: [Option<Credential>; 2],
}

impl User {
    pub(super) fn new(id: UserId) -> User {
        User { id, credentials: [None, None] }
    }

    pub(super) fn set(&mut self, mechanism: ScramMechanism, credential: Option<Credential>) {
        self.credentials[mechanism as usize - 1] = credential;
    }

    /// The credential for one mechanism.
    pub fn credential(&self, mechanism: ScramMechanism) -> Option<&Credential> {
        self.credentials[mechanism as usize - 1].as_ref()
    }

    /// All credentials, by the code of their mechanism.
    pub fn credentials(&self) -> impl Iterator<Item = (ScramMechanism, &Credential)> {
        ScramMechanism::ALL.into_iter().filter_map(|mechanism| Some((mechanism, self.credential(mechanism)?)))
    }
}

/// A delegation token (KIP-48). Its HMAC is not stored, but computed from its id. Times are milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationToken {
    /// Its id, which clients send as the user's name.
    pub id: String,
    /// Name of the user whose rights it gives.
    pub owner: String,
    /// Name of the user who asked for it.
    pub requester: String,
    /// Names of further users who may renew and expire it.
    pub renewers: Vec<String>,
    /// When it was created.
    pub issued_ms: i64,
    /// When it ends unless it is renewed.
    pub expires_ms: i64,
    /// When it ends at the latest.
    pub max_ms: i64,
}

impl DelegationToken {
    /// True once it has ended.
    pub fn is_expired(&self, now_ms: i64) -> bool {
        self.expires_ms < now_ms
    }

    /// Those who may renew, expire and see it without an ACL.
    pub fn users(&self) -> impl Iterator<Item = &str> {
        [&self.owner, &self.requester].into_iter().chain(&self.renewers).map(String::as_str)
    }

    /// True for one of [`DelegationToken::users`].
    pub fn belongs_to(&self, user: &str) -> bool {
        self.users().any(|known| known == user)
    }
}
