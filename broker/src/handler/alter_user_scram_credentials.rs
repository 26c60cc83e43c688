//! AlterUserScramCredentials (key 51, v0, KIP-554): sets and removes the SCRAM credentials of users.
//!
//! The salted passwords, with which one could log in, stay on this shard: `controller/src/security_users.rs` gets only the keys.
//!
//! Diverges: with a tagged field of Coreline's own the request replaces one user as a whole, which ends its sessions and tokens.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use coreline_auth::scram::WHOLE_USER_TAG;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::security::credentials;
use coreline_dataplane::shard::Shard;
use coreline_metadata::feature::SAFETY;
use coreline_metadata::security_users::ScramMechanism;
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};

use super::admin::{TIMEOUT_MS, ask_controller, code_and_message, wrong_answer};
use super::codec;
use crate::controller::security::{SecurityRequest, SecurityResponse};
use crate::controller::security_users::CredentialChange;
use crate::controller::{ApiError, ControllerRequest, ControllerResponse};

/// Responds when the change is committed and applied on every shard.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: AlterUserScramCredentialsRequest = codec::decode(ctx, body)?;
    let (mut changes, mut pace) = (Vec::new(), Pace::new());
    for deletion in &request.deletions {
        let mechanism = ScramMechanism::from_code(deletion.mechanism);
        changes.push(CredentialChange { user: deletion.name.to_string(), mechanism, credential: None });
    }
    for new in &request.upsertions {
        let (mechanism, iterations) = (ScramMechanism::from_code(new.mechanism), u32::try_from(new.iterations).unwrap_or(0));
        let credential = mechanism.map(|mechanism| credentials::of_salted(mechanism, &new.salted_password, &new.salt, iterations));
        changes.push(CredentialChange { user: new.name.to_string(), mechanism, credential });
        pace.steps(4).await;
    }
    let is_whole = request.unknown_tagged_fields.contains_key(&WHOLE_USER_TAG) && shard.image().has_level(SAFETY, 1);
    let ask = if is_whole { SecurityRequest::ReplaceUser(changes) } else { SecurityRequest::AlterCredentials(changes) };
    ctx.connection.changes_users.set(true);
    let answer = ask_controller(shard, ctx, ControllerRequest::Security(ask), TIMEOUT_MS).await;
    ctx.connection.changes_users.set(false);
    let response = match answer {
        Ok(ControllerResponse::Security(SecurityResponse::AlterCredentials(results))) => {
            AlterUserScramCredentialsResponse::default().with_results(results.into_iter().map(row).collect())
        }
        Ok(_) => failed(&request, &wrong_answer()),
        Err(error) => failed(&request, &error),
    };
    codec::encode(ctx, &response)
}

/// The same error for each user of a request.
pub(super) fn failed(request: &AlterUserScramCredentialsRequest, error: &ApiError) -> AlterUserScramCredentialsResponse {
    let names = request.deletions.iter().map(|deletion| &deletion.name).chain(request.upsertions.iter().map(|new| &new.name));
    let users: BTreeSet<String> = names.map(|name| name.to_string()).collect();
    AlterUserScramCredentialsResponse::default().with_results(users.into_iter().map(|user| row((user, Err(error.clone())))).collect())
}

fn row((user, result): (String, Result<(), ApiError>)) -> AlterUserScramCredentialsResult {
    let (code, message) = code_and_message(result);
    AlterUserScramCredentialsResult::default().with_user(user.into()).with_error_code(code).with_error_message(message)
}
