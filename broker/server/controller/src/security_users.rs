//! Decides changes of SCRAM credentials (KIP-554), with Kafka's bounds and messages. Passwords never reach the controller.

use std::collections::{BTreeMap, BTreeSet};

use coreline_auth::secret::Secret;
use coreline_metadata::MetadataImage;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::security::{SecurityImage, SecurityRecord};
use coreline_metadata::security_users::{Credential, ScramMechanism, UserId};
use coreline_wire::error_code::ErrorCode;
use serde::{Deserialize, Serialize};

use super::api::ApiError;
use super::decision::{Decision, Env, Randomness};
use super::security_acls::{admin_records, removal_of_rights};
use crate::limits::{SCRAM_ITERATIONS, SCRAM_SALT_BYTES_MAX, USER_NAME_BYTES_MAX};

/// The change of one credential, not yet validated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialChange {
    /// Name of the user.
    pub user: String,
    /// `None` for a code that this build does not know.
    pub mechanism: Option<ScramMechanism>,
    /// `None` removes the credential.
    pub credential: Option<Credential>,
}

/// Decides each user by itself. As in Kafka, a request changes at most one credential of a user.
/// The cluster may have `most` users.
pub(super) fn alter_within(
    image: &SecurityImage,
    changes: &[CredentialChange],
    most: usize,
    random: &mut dyn Randomness,
) -> Decision<Vec<(String, Result<(), ApiError>)>> {
    let mut by_user: BTreeMap<&str, Result<SecurityRecord, ApiError>> = BTreeMap::new();
    let mut room = most.saturating_sub(image.users.len());
    for change in changes {
        let outcome = match by_user.get(change.user.as_str()) {
            None => record(image, change, &mut room, random),
            Some(Ok(_)) => Err(ApiError::new(ErrorCode::DuplicateResource, "A request can make only one change to each user")),
            Some(Err(_)) => continue,
        };
        by_user.insert(&change.user, outcome);
    }
    let answer = by_user.iter().map(|(user, outcome)| (user.to_string(), outcome.clone().map(drop))).collect();
    let changed: Vec<_> = by_user.into_values().flatten().collect();
    let mut records = if changed.is_empty() { Vec::new() } else { Vec::from_iter(first_secret(image, random)) };
    let orphans = orphaned_tokens(image, &changed);
    records.extend(changed.into_iter().chain(orphans).map(MetadataRecord::Security));
    Decision { records, answer }
}

/// Deletes the user of the first change, and makes it anew with the credentials that are set. Its new id ends its sessions.
pub(super) fn replace(
    image: &MetadataImage,
    changes: &[CredentialChange],
    env: &mut Env<'_>,
) -> Decision<Vec<(String, Result<(), ApiError>)>> {
    let user = changes.first().map(|first| first.user.clone()).unwrap_or_default();
    match replacement(&image.security, &user, changes, env) {
        Ok(records) => Decision { records: records.into_iter().map(MetadataRecord::Security).collect(), answer: vec![(user, Ok(()))] },
        Err(error) => Decision { records: Vec::new(), answer: vec![(user, Err(error))] },
    }
}

fn replacement(
    image: &SecurityImage,
    user: &str,
    changes: &[CredentialChange],
    env: &mut Env<'_>,
) -> Result<Vec<SecurityRecord>, ApiError> {
    if changes.len() > ScramMechanism::ALL.len() || changes.iter().any(|change| change.user != user) {
        return Err(ApiError::new(ErrorCode::InvalidRequest, "A request can replace one user, with one change for each mechanism"));
    }
    let known = image.users.get(user).ok_or_else(|| ApiError::new(ErrorCode::ResourceNotFound, "This user does not exist"))?;
    let removal = |(mechanism, _)| SecurityRecord::RemoveCredential { user: user.to_owned(), mechanism };
    let mut records: Vec<_> = known.credentials().map(removal).chain(tokens_of(image, &BTreeSet::from([user]))).collect();
    let is_removal = |change: &CredentialChange| change.mechanism.is_some() && change.credential.is_none();
    if changes.iter().all(is_removal) {
        records.extend(removal_of_rights(&image.acls, user, env.limits));
    }
    let new_id = UserId(u128::from_le_bytes(env.random.bytes16()));
    for change in changes.iter().filter(|change| !is_removal(change)) {
        if let SecurityRecord::Credential { user, mechanism, credential, .. } = record(image, change, &mut 0, env.random)? {
            records.push(SecurityRecord::Credential { user, id: new_id, mechanism, credential });
        }
    }
    Ok(records)
}

/// The records of the first administrator; none if the cluster has had one, so that a file that is still there cannot bring it back.
pub fn bootstrap(
    image: &MetadataImage,
    user: &str,
    credentials: &[(ScramMechanism, Credential)],
    env: &mut Env<'_>,
) -> Vec<MetadataRecord> {
    if image.security.bootstrapped {
        return Vec::new();
    }
    let id = id_of(&image.security, user, env.random);
    let credentials = credentials.iter().cloned();
    let own = credentials.map(|(mechanism, credential)| SecurityRecord::Credential { user: user.to_owned(), id, mechanism, credential });
    let mut records = Vec::from_iter(first_secret(&image.security, env.random));
    records.extend(own.chain([SecurityRecord::Bootstrapped]).map(MetadataRecord::Security));
    records.extend(admin_records(image, user, env));
    records
}

fn id_of(image: &SecurityImage, user: &str, random: &mut dyn Randomness) -> UserId {
    image.users.get(user).map_or_else(|| UserId(u128::from_le_bytes(random.bytes16())), |known| known.id)
}

/// The record of the cluster's secret, unless it has one.
pub(super) fn first_secret(image: &SecurityImage, random: &mut dyn Randomness) -> Option<MetadataRecord> {
    let secret = || Secret::new([random.bytes16(), random.bytes16(), random.bytes16(), random.bytes16()].concat());
    image.secret.is_none().then(secret).map(SecurityRecord::ClusterSecret).map(MetadataRecord::Security)
}

fn record(
    image: &SecurityImage,
    change: &CredentialChange,
    room: &mut usize,
    random: &mut dyn Randomness,
) -> Result<SecurityRecord, ApiError> {
    let unacceptable = |why: &str| Err(ApiError::new(ErrorCode::UnacceptableCredential, why));
    let (user, known) = (change.user.clone(), image.users.get(change.user.as_str()));
    if user.is_empty() {
        return unacceptable("A user needs a name");
    }
    let mechanism = change
        .mechanism
        .ok_or_else(|| ApiError::new(ErrorCode::UnsupportedSaslMechanism, "The mechanisms are SCRAM-SHA-256 and SCRAM-SHA-512"))?;
    let Some(credential) = change.credential.clone() else {
        return match known.and_then(|known| known.credential(mechanism)) {
            Some(_) => Ok(SecurityRecord::RemoveCredential { user, mechanism }),
            None => Err(ApiError::new(ErrorCode::ResourceNotFound, "The user's password for this mechanism does not exist")),
        };
    };
    if known.is_none() && coreline_wire::acl::has_stray_edge(&user) {
        return unacceptable("A user's name cannot begin or end with a space or an invisible character");
    }
    if !SCRAM_ITERATIONS.contains(&credential.iterations) {
        return unacceptable(if credential.iterations < *SCRAM_ITERATIONS.start() {
            "The iteration count is below the minimum"
        } else {
            "The iteration count is above the maximum"
        });
    }
    if user.len() > USER_NAME_BYTES_MAX {
        return unacceptable(&format!("A user's name has at most {USER_NAME_BYTES_MAX} bytes"));
    }
    if credential.salt.expose().len() > SCRAM_SALT_BYTES_MAX {
        return unacceptable(&format!("A salt has at most {SCRAM_SALT_BYTES_MAX} bytes"));
    }
    if known.is_none() {
        let full =
            || ApiError::new(ErrorCode::PolicyViolation, "The cluster has as many users as cluster.max.users allows: delete some first");
        *room = room.checked_sub(1).ok_or_else(full)?;
    }
    let id = id_of(image, &user, random);
    Ok(SecurityRecord::Credential { user, id, mechanism, credential })
}

/// Removes the tokens of users who lose their last credential.
fn orphaned_tokens(image: &SecurityImage, changed: &[SecurityRecord]) -> Vec<SecurityRecord> {
    let removed = changed.iter().filter_map(|record| match record {
        SecurityRecord::RemoveCredential { user, .. } => Some(user.as_str()),
        _ => None,
    });
    let gone: BTreeSet<&str> = removed.filter(|user| image.users.get(*user).is_some_and(|user| user.credentials().count() == 1)).collect();
    tokens_of(image, &gone)
}

/// Removes the tokens of these users, and those that they created for others: they know their HMACs.
fn tokens_of(image: &SecurityImage, users: &BTreeSet<&str>) -> Vec<SecurityRecord> {
    let theirs = image.tokens.iter().filter(|(_, token)| users.contains(&*token.owner) || users.contains(&*token.requester));
    theirs.map(|(id, _)| SecurityRecord::RemoveToken { id: id.to_string() }).collect()
}
