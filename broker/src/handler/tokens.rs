//! Shared by the handlers of delegation tokens: who may ask, and the way to the controller.

use std::sync::Arc;

use bytes::Bytes;
use coreline_dataplane::request::RequestContext;
use coreline_dataplane::security::token::TokenKey;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::time;
use coreline_metadata::security_users::DelegationToken;
use coreline_wire::error_code::ErrorCode;

use super::admin::{TIMEOUT_MS, ask_controller};
use crate::controller::security::{SecurityRequest, SecurityResponse};
use crate::controller::security_tokens::TokenChange;
use crate::controller::{ControllerRequest, ControllerResponse};

/// The first version of the responses that name who has asked for a token.
pub(super) const REQUESTER_VERSION: i16 = 3;

/// Name of the user who asks; `None` for the operator. Anonymous clients may not ask, nor those who came by a token: it would never end.
pub(super) fn asking<'a>(shard: &Shard, ctx: &'a RequestContext) -> Result<Option<&'a str>, ErrorCode> {
    if !shard.config.delegation_token_enable {
        return Err(ErrorCode::DelegationTokenAuthDisabled);
    }
    let principal = ctx.principal();
    if principal.is_anonymous() || principal.is_by_token() {
        return Err(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    Ok((!principal.is_operator()).then(|| principal.name()))
}

/// A period from a request: 0 and less mean the longest one.
pub(super) fn at_most(asked_ms: i64, longest_ms: i64) -> i64 {
    if asked_ms > 0 { asked_ms.min(longest_ms) } else { longest_ms }
}

/// Lets the controller make a change, and returns the token after it.
pub(super) async fn change(shard: &Shard, ctx: &RequestContext, change: TokenChange) -> Result<DelegationToken, ErrorCode> {
    let request = SecurityRequest::Token { change, user: asking(shard, ctx)?.map(str::to_owned), now_ms: time::now_ms() };
    match ask_controller(shard, ctx, ControllerRequest::Security(request), TIMEOUT_MS).await {
        Ok(ControllerResponse::Security(SecurityResponse::Token(outcome))) => outcome.map_err(|error| error.code),
        Ok(_) => Err(ErrorCode::UnknownServerError),
        Err(error) => Err(error.code),
    }
}

/// Moves the end of the token with this HMAC, and returns the error code and the new end for the response.
pub(super) async fn end_in(shard: &Shard, ctx: &RequestContext, hmac: Bytes, period_ms: i64) -> (i16, i64) {
    let moved = async {
        asking(shard, ctx)?;
        let image = Arc::clone(&shard.image().security);
        let key = TokenKey::of(&shard.config, &image).ok_or(ErrorCode::DelegationTokenNotFound)?;
        let id = shard.logins.on_pool(move || key.find(&image, &hmac)).await.ok_or(ErrorCode::DelegationTokenNotFound)?;
        change(shard, ctx, TokenChange::EndIn { id, period_ms }).await
    };
    moved.await.map_or_else(|code| (code.code(), -1), |token| (0, token.expires_ms))
}
