//! Decides the creation, renewal and expiry of delegation tokens (KIP-48).

use coreline_metadata::record::MetadataRecord;
use coreline_metadata::security::{SecurityImage, SecurityRecord};
use coreline_metadata::security_users::{DelegationToken, UserId};
use coreline_wire::error_code::ErrorCode;
use serde::{Deserialize, Serialize};

use super::api::ApiError;
use super::decision::{Decision, Randomness};
use super::security_users::first_secret;
use crate::limits::{TOKEN_RENEWERS_MAX, TOKENS_MAX, USER_NAME_BYTES_MAX, tokens_per_user};

/// What to do with a token. The caller has applied the settings to the periods, which are milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenChange {
    /// Create one.
    Create {
        /// Name of the user whose rights it gives.
        owner: String,
        /// Id of the user who asks, if it has credentials. A user who was deleted meanwhile gets no token.
        requester_id: Option<UserId>,
        /// Names of further users who may renew it.
        renewers: Vec<String>,
        /// Time until it must be renewed.
        period_ms: i64,
        /// Time until it ends at the latest.
        lifetime_ms: i64,
    },
    /// Move its end.
    EndIn {
        /// Its id.
        id: String,
        /// Time from now; a negative one removes the token.
        period_ms: i64,
    },
}

/// Decides one change that `user` asks for; `None` is the operator, who may end any token and create none.
pub fn change(
    image: &SecurityImage,
    change: &TokenChange,
    user: Option<&str>,
    now_ms: i64,
    random: &mut dyn Randomness,
) -> Decision<Result<DelegationToken, ApiError>> {
    change_within(image, change, user, now_ms, TOKENS_MAX, random)
}

/// The same for a cluster that may have `most` tokens.
pub(super) fn change_within(
    image: &SecurityImage,
    change: &TokenChange,
    user: Option<&str>,
    now_ms: i64,
    most: usize,
    random: &mut dyn Randomness,
) -> Decision<Result<DelegationToken, ApiError>> {
    let outcome = match (change, user) {
        (TokenChange::Create { .. }, None) => Err(refusal(ErrorCode::DelegationTokenRequestNotAllowed)),
        (TokenChange::Create { requester_id: Some(id), .. }, Some(user)) if image.users.get(user).is_none_or(|known| known.id != *id) => {
            Err(refusal(ErrorCode::DelegationTokenRequestNotAllowed))
        }
        (TokenChange::Create { owner, renewers, period_ms, lifetime_ms, .. }, Some(user)) => {
            let max_ms = now_ms.saturating_add(*lifetime_ms);
            let token = DelegationToken {
                // The form of Kafka's token ids.
                id: random.topic_id().to_string(),
                owner: owner.clone(),
                requester: user.to_owned(),
                renewers: renewers.clone(),
                issued_ms: now_ms,
                expires_ms: max_ms.min(now_ms.saturating_add(*period_ms)),
                max_ms,
            };
            create(image, token, most, random)
        }
        (TokenChange::EndIn { id, period_ms }, _) => end_in(image, id, *period_ms, user, now_ms),
    };
    match outcome {
        Ok(decision) => decision.map(Ok),
        Err(error) => Decision { records: Vec::new(), answer: Err(error) },
    }
}

/// Also removes the tokens that have expired, so that no timer is needed.
fn create(
    image: &SecurityImage,
    token: DelegationToken,
    most: usize,
    random: &mut dyn Randomness,
) -> Result<Decision<DelegationToken>, ApiError> {
    let (expired, valid): (Vec<_>, Vec<_>) =
        image.tokens.iter().map(|(_, known)| known).partition(|known| known.is_expired(token.issued_ms));
    let too_many = valid.len() >= most
        || valid.iter().filter(|known| known.requester == token.requester).count() >= tokens_per_user(most)
        || token.renewers.len() > TOKEN_RENEWERS_MAX;
    if too_many || token.renewers.iter().chain([&token.owner]).any(|name| name.len() > USER_NAME_BYTES_MAX) {
        return Err(refusal(ErrorCode::PolicyViolation));
    }
    let mut records = Vec::from_iter(first_secret(image, random));
    let removals = expired.into_iter().map(|known| SecurityRecord::RemoveToken { id: known.id.clone() });
    records.extend(removals.chain([SecurityRecord::Token(token.clone())]).map(MetadataRecord::Security));
    Ok(Decision { records, answer: token })
}

fn end_in(image: &SecurityImage, id: &str, period_ms: i64, user: Option<&str>, now_ms: i64) -> Result<Decision<DelegationToken>, ApiError> {
    let known = image.tokens.get(id).ok_or_else(|| refusal(ErrorCode::DelegationTokenNotFound))?;
    if user.is_some_and(|user| !known.belongs_to(user)) {
        return Err(refusal(ErrorCode::DelegationTokenOwnerMismatch));
    }
    let token = DelegationToken { expires_ms: known.max_ms.min(now_ms.saturating_add(period_ms.max(0))), ..DelegationToken::clone(known) };
    let record = match period_ms {
        ..0 => SecurityRecord::RemoveToken { id: id.to_owned() },
        _ if known.is_expired(now_ms) => return Err(refusal(ErrorCode::DelegationTokenExpired)),
        _ => SecurityRecord::Token(token.clone()),
    };
    Ok(Decision { records: vec![MetadataRecord::Security(record)], answer: token })
}

/// The responses about tokens have no field for a message.
fn refusal(code: ErrorCode) -> ApiError {
    ApiError { code, message: None }
}
