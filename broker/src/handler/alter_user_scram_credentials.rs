//! AlterUserScramCredentials (key 51, v0, KIP-554): sets and removes the SCRAM credentials of users.
//!
//! The salted passwords, with which one could log in, stay on this shard: `controller/security_users.rs` gets only the keys.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};

use super::admin::{ask_controller, text, wrong_answer};
use super::codec;
use crate::controller::security::{SecurityRequest, SecurityResponse};
use crate::controller::security_users::CredentialChange;
use crate::controller::{ApiError, ControllerRequest, ControllerResponse};
use crate::metadata::security_users::ScramMechanism;
use crate::request::{HandlerResult, RequestContext};
use crate::runtime::yield_budget::Pace;
use crate::security::credentials;
use crate::shard::Shard;

/// The request has no timeout field.
const TIMEOUT_MS: i32 = 30_000;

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
    let users: BTreeSet<String> = changes.iter().map(|change| change.user.clone()).collect();
    let all = |error: ApiError| users.into_iter().map(|user| (user, Err(error.clone()))).collect();
    let results = match ask_controller(shard, ctx, ControllerRequest::Security(SecurityRequest::AlterCredentials(changes)), TIMEOUT_MS).await {
        Ok(ControllerResponse::Security(SecurityResponse::AlterCredentials(results))) => results,
        Ok(_) => all(wrong_answer()),
        Err(error) => all(error),
    };
    codec::encode(ctx, &AlterUserScramCredentialsResponse::default().with_results(results.into_iter().map(row).collect()))
}

fn row((user, result): (String, Result<(), ApiError>)) -> AlterUserScramCredentialsResult {
    let (code, message) = result.map_or_else(|error| (error.code.code(), error.message), |()| (0, None));
    AlterUserScramCredentialsResult::default().with_user(user.into()).with_error_code(code).with_error_message(text(message))
}
