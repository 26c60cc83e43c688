//! DescribeDelegationToken (key 41, v1-3, KIP-48): the tokens that a user may see, with their HMACs. Expired ones are left out.
//!
//! - v2: flexible
//! - v3: who asked for each token (KIP-373)

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, Principal, RequestContext};
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::security::token::TokenKey;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::time;
use coreline_metadata::security_users::DelegationToken;
use coreline_wire::acl::ResourceType;
use kafka_protocol::messages::describe_delegation_token_response::{DescribedDelegationToken, DescribedDelegationTokenRenewer};
use kafka_protocol::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};

use super::{codec, tokens};

/// Responds from this shard's image.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: DescribeDelegationTokenRequest = codec::decode(ctx, body)?;
    let mut response = DescribeDelegationTokenResponse::default();
    let user = match tokens::asking(shard, ctx) {
        Ok(user) => user,
        Err(code) => return codec::encode(ctx, &response.with_error_code(code.code())),
    };
    let (image, now_ms, mut pace) = (shard.image(), time::now_ms(), Pace::new());
    let Some(key) = TokenKey::of(&shard.config, &image.security) else { return codec::encode(ctx, &response) };
    let owners: Option<BTreeSet<&str>> = request.owners.as_ref().map(|owners| {
        owners.iter().filter(|owner| owner.principal_type.as_str() == Principal::KIND).map(|owner| owner.principal_name.as_str()).collect()
    });
    let gate = shard.gate(ctx).quiet();
    for (_, token) in image.security.tokens.iter().filter(|(_, token)| !token.is_expired(now_ms)) {
        pace.steps(4).await;
        let is_asked = owners.as_ref().is_none_or(|owners| token.users().any(|user| owners.contains(user)));
        let is_granted = || {
            gate.grants(ResourceType::DelegationToken, &token.id)
                || gate.grants(ResourceType::User, &format!("{}:{}", Principal::KIND, token.owner))
        };
        // Diverges: without authorization Kafka shows everybody's HMACs, which would still work after it is switched on.
        if is_asked && (user.is_none_or(|user| token.belongs_to(user)) || (gate.is_on() && is_granted())) {
            response.tokens.push(described(token, &key, ctx.api_version));
        }
    }
    codec::encode(ctx, &response)
}

fn described(token: &DelegationToken, key: &TokenKey, version: i16) -> DescribedDelegationToken {
    let renewer = |name: &String| {
        DescribedDelegationTokenRenewer::default().with_principal_type(Principal::KIND.into()).with_principal_name(name.clone().into())
    };
    let (kind, requester) = if version >= tokens::REQUESTER_VERSION { (Principal::KIND, &*token.requester) } else { ("", "") };
    DescribedDelegationToken::default()
        .with_principal_type(Principal::KIND.into())
        .with_principal_name(token.owner.clone().into())
        .with_token_requester_principal_type(kind.into())
        .with_token_requester_principal_name(requester.to_owned().into())
        .with_issue_timestamp(token.issued_ms)
        .with_expiry_timestamp(token.expires_ms)
        .with_max_timestamp(token.max_ms)
        .with_token_id(token.id.clone().into())
        .with_hmac(Bytes::copy_from_slice(key.hmac(&token.id).expose()))
        .with_renewers(token.renewers.iter().map(renewer).collect())
}
