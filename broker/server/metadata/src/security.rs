//! The records of the metadata log that concern security, and their part of the image.
//!
//! As for `MetadataRecord`, variants are only added at the end and never changed. A snapshot stores this part of the image as the records
//! that build it.

use std::sync::Arc;

use coreline_auth::secret::Secret;
use coreline_wire::acl::{Acl, AclIndex};
use serde::{Deserialize, Serialize};

use super::image::ConfigMap;
use super::record::MetadataRecord;
use super::security_users::{Credential, DelegationToken, ScramMechanism, User, UserId};
use super::shared_map::SharedMap;
use super::{ConfigResource, ConfigResourceKind, MetadataImage};

/// One fact about users or their rights.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecurityRecord {
    /// The secret that all nodes share. It is written once, before the first credential or token.
    ClusterSecret(Secret),
    /// A user's credential for one mechanism; replaces an earlier one.
    Credential {
        /// Name of the user.
        user: String,
        /// Stays the same as long as the user has any credential.
        id: UserId,
        /// The mechanism.
        mechanism: ScramMechanism,
        /// Salt and keys.
        credential: Credential,
    },
    /// Removal of a credential. A user without credentials does not exist.
    RemoveCredential {
        /// Name of the user.
        user: String,
        /// The mechanism.
        mechanism: ScramMechanism,
    },
    /// `bootstrap.user.file` was used, and is never used again.
    Bootstrapped,
    /// A new delegation token, or its new state.
    Token(DelegationToken),
    /// Removal of a delegation token.
    RemoveToken {
        /// Its id.
        id: String,
    },
    /// A new access rule.
    AddAcl(Acl),
    /// Removal of an access rule.
    RemoveAcl(Acl),
}

/// Users, tokens and rights at one position of the metadata log.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct SecurityImage {
    /// Delegation tokens and the salts of unknown users are derived from it.
    pub secret: Option<Secret>,
    /// Users by name.
    pub users: SharedMap<Arc<str>, Arc<User>>,
    /// Whether `bootstrap.user.file` was used.
    pub bootstrapped: bool,
    /// Delegation tokens by id, including expired ones that are not removed yet.
    pub tokens: SharedMap<Arc<str>, Arc<DelegationToken>>,
    /// Access rules.
    pub acls: Arc<AclIndex>,
}

impl SecurityImage {
    /// Applies one record.
    pub fn replay(&mut self, record: &SecurityRecord) {
        match record {
            SecurityRecord::ClusterSecret(secret) => self.secret = Some(secret.clone()),
            SecurityRecord::Credential { user, id, mechanism, credential } => {
                let mut changed = self.users.get(user.as_str()).map_or_else(|| User::new(*id), |known| User::clone(known));
                changed.set(*mechanism, Some(credential.clone()));
                self.users.insert(Arc::from(user.as_str()), Arc::new(changed));
            }
            SecurityRecord::RemoveCredential { user, mechanism } => {
                let Some(known) = self.users.get_mut(user.as_str()) else { return };
                Arc::make_mut(known).set(*mechanism, None);
                if known.credentials().next().is_none() {
                    self.users.remove(user.as_str());
                }
            }
            SecurityRecord::Bootstrapped => self.bootstrapped = true,
            SecurityRecord::Token(token) => drop(self.tokens.insert(Arc::from(token.id.as_str()), Arc::new(token.clone()))),
            SecurityRecord::RemoveToken { id } => drop(self.tokens.remove(id.as_str())),
            SecurityRecord::AddAcl(acl) => _ = Arc::make_mut(&mut self.acls).insert(acl),
            SecurityRecord::RemoveAcl(acl) => _ = Arc::make_mut(&mut self.acls).remove(acl),
        }
    }

    /// The records that build this image from an empty one, in an order that depends only on the content.
    pub fn records(&self) -> Vec<SecurityRecord> {
        let SecurityImage { secret, users, bootstrapped, tokens, acls } = self;
        let mut records = Vec::from_iter(secret.clone().map(SecurityRecord::ClusterSecret));
        for (name, user) in users.iter() {
            records.extend(user.credentials().map(|(mechanism, credential)| SecurityRecord::Credential {
                user: name.to_string(),
                id: user.id,
                mechanism,
                credential: credential.clone(),
            }));
        }
        records.extend(bootstrapped.then_some(SecurityRecord::Bootstrapped));
        records.extend(tokens.iter().map(|(_, token)| SecurityRecord::Token(DelegationToken::clone(token))));
        records.extend(acls.iter().cloned().map(SecurityRecord::AddAcl));
        records
    }
}

/// Facts that are stored as the settings of a name that no topic can have. Earlier releases keep them, and no client can reach them.
#[derive(Clone, Copy, Debug)]
pub enum Note {
    /// A node that runs alone has started under 0.3.0 or later, and not with logins that lack a mode.
    Start,
    /// By the id of a delegation token: the groups of the login that has made it, as a list in JSON.
    TokenGroups,
}

impl Note {
    fn name(self) -> &'static str {
        match self {
            Note::Start => "start with a chosen mode",
            Note::TokenGroups => "groups of tokens",
        }
    }

    /// True if this resource holds notes of this kind.
    pub fn is(self, kind: ConfigResourceKind, resource: &str) -> bool {
        kind == ConfigResourceKind::Topic && resource == self.name()
    }

    /// The record that writes or drops one.
    pub fn record(self, key: &str, value: Option<String>) -> MetadataRecord {
        MetadataRecord::Config { kind: ConfigResourceKind::Topic, resource: self.name().to_owned(), key: key.to_owned(), value }
    }
}

/// The notes of one kind, if there are any.
pub fn notes(image: &MetadataImage, note: Note) -> Option<&ConfigMap> {
    image.config(&ConfigResource::topic(note.name())).map(AsRef::as_ref)
}

/// True if this resource holds notes of any kind.
pub fn is_note(kind: ConfigResourceKind, resource: &str) -> bool {
    Note::Start.is(kind, resource) || Note::TokenGroups.is(kind, resource)
}

impl MetadataImage {
    /// True while there is nothing that clients could depend on: no topic, user, token, ACL, quota or schema.
    pub fn is_unused(&self) -> bool {
        let has_users = !self.security.users.is_empty() || !self.security.tokens.is_empty() || !self.security.acls.is_empty();
        !has_users && self.topic_count() == 0 && self.client_quotas().is_empty() && self.schemas.is_unused() && self.tiers.is_idle()
    }
}
