//! CreateDelegationToken (key 38, v1-3, KIP-48): creates a token with which workers log in as its owner.
//!
//! - v2: flexible
//! - v3: for another owner, which needs a rule that allows CreateTokens on that user (KIP-373)

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, Principal, RequestContext};
use coreline_dataplane::security::token::TokenKey;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::time;
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};

use super::{codec, tokens};
use crate::controller::security_tokens::TokenChange;

/// Responds when the token is committed and applied on every shard.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: CreateDelegationTokenRequest = codec::decode(ctx, body)?;
    let user = ctx.principal().name();
    let (kind, owner) = match request.owner_principal_name.as_deref() {
        None | Some("") => (Principal::KIND, user),
        Some(name) => (request.owner_principal_type.as_deref().unwrap_or_default(), name),
    };
    let mut response =
        CreateDelegationTokenResponse::default().with_principal_type(kind.to_owned().into()).with_principal_name(owner.to_owned().into());
    if ctx.api_version >= tokens::REQUESTER_VERSION {
        response.token_requester_principal_type = Principal::KIND.into();
        response.token_requester_principal_name = user.to_owned().into();
    }
    let created = async {
        let token = tokens::change(shard, ctx, creation(shard, ctx, &request, (kind, owner))?).await?;
        let key = TokenKey::of(&shard.config, &shard.image().security).ok_or(ErrorCode::UnknownServerError)?;
        Ok::<_, ErrorCode>((Bytes::copy_from_slice(key.hmac(&token.id).expose()), token))
    };
    let (response, times) = match created.await {
        Ok((hmac, token)) => (response.with_hmac(hmac).with_token_id(token.id.into()), [token.issued_ms, token.expires_ms, token.max_ms]),
        Err(code) => (response.with_error_code(code.code()), [-1; 3]),
    };
    codec::encode(ctx, &response.with_issue_timestamp_ms(times[0]).with_expiry_timestamp_ms(times[1]).with_max_timestamp_ms(times[2]))
}

fn creation(
    shard: &Shard,
    ctx: &RequestContext,
    request: &CreateDelegationTokenRequest,
    (kind, owner): (&str, &str),
) -> Result<TokenChange, ErrorCode> {
    let user = tokens::asking(shard, ctx)?.ok_or(ErrorCode::DelegationTokenRequestNotAllowed)?;
    if (kind, owner) != (Principal::KIND, user) && !shard.gate(ctx).grants(ResourceType::User, &format!("{kind}:{owner}")) {
        return Err(ErrorCode::DelegationTokenAuthorizationFailed);
    }
    if kind != Principal::KIND || request.renewers.iter().any(|renewer| renewer.principal_type.as_str() != Principal::KIND) {
        return Err(ErrorCode::InvalidPrincipalType);
    }
    Ok(TokenChange::Create {
        owner: owner.to_owned(),
        requester_id: shard.image().security.users.get(user).map(|known| known.id),
        renewers: request.renewers.iter().map(|renewer| renewer.principal_name.to_string()).collect(),
        period_ms: shard.config.delegation_token_expiry_time_ms,
        lifetime_ms: tokens::at_most(request.max_lifetime_ms, longest_ms(shard, ctx).ok_or(ErrorCode::DelegationTokenRequestNotAllowed)?),
    })
}

/// A token does not outlive the OAuth token, ticket or certificate of its requester, unless the operator has asked for Kafka's tokens by
/// setting their key. `None` if that has ended, which a connection outlasts.
fn longest_ms(shard: &Shard, ctx: &RequestContext) -> Option<i64> {
    let has_key = shard.config.delegation_token_secret_key.as_ref().is_some_and(|key| !key.is_empty());
    let left_ms = ctx.connection.login_ends_ms.get().filter(|_| !has_key).map_or(i64::MAX, |end_ms| end_ms - time::now_ms());
    (left_ms > 0).then_some(left_ms.min(shard.config.delegation_token_max_lifetime_ms))
}
