//! Checks a signed JSON Web Token (RFC 7519): its signature first, then its claims. No I/O, no clock.
//!
//! The settings and the key decide on the algorithm; the token can only choose among these (CVE-2026-33557). A claim of the wrong type is
//! an error, never a claim that is absent (CVE-2026-25537). Errors are for the log and never repeat what the client sent.
//!
//! The crate `jsonwebtoken` cannot take its place: it lacks ES512, which `sasl.oauthbearer.algorithms` allows, and it judges `exp` and
//! `nbf` by the host's clock instead of the broker's.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value};

use super::oauth_keys::KeySet;
use super::sasl_messages::is_name;
use crate::limits::GROUPS_MAX;
use crate::metadata::access::groups::Groups;
use crate::request::Principal;

/// The reason for a token whose key may be newer than the set.
pub(super) const UNKNOWN_KEY: &str = "the token is signed with a key that the provider has not published";

/// What a listener expects of tokens.
#[derive(Clone, Debug)]
pub(super) struct Expected {
    /// The one value of `iss`.
    pub issuer: String,
    /// `aud` must have one of these; `None` if it is not checked.
    pub audiences: Option<Vec<String>>,
    /// The claim with the user's name.
    pub name_claim: String,
    /// The claim with the user's groups, if groups count.
    pub groups_claim: Option<String>,
    /// A token without that claim has no groups.
    pub is_groups_claim_optional: bool,
    /// Allowed values of `alg`.
    pub algorithms: Vec<String>,
    /// Tolerated difference between the provider's clock and ours, milliseconds.
    pub skew_ms: i64,
}

/// Returns the user and the time that the token has left.
pub(super) fn check(token: &str, keys: &KeySet, expected: &Expected, now_ms: i64) -> Result<(Principal, Duration), &'static str> {
    let (signed, signature) = token.rsplit_once('.').ok_or(MALFORMED)?;
    let (header, claims) = signed.split_once('.').ok_or(MALFORMED)?;
    let (header, signature) = (object(header)?, URL_SAFE_NO_PAD.decode(signature).map_err(|_| MALFORMED)?);
    let algorithm = header.get("alg").and_then(Value::as_str).filter(|name| expected.algorithms.iter().any(|allowed| allowed == name));
    let algorithm = algorithm.ok_or("the token's algorithm is not in sasl.oauthbearer.algorithms")?;
    if header.contains_key("crit") {
        return Err("the token has critical extensions");
    }
    let id = header.get("kid").map(|id| id.as_str().ok_or(MALFORMED)).transpose()?;
    match keys.verify(id, algorithm, signed.as_bytes(), &signature) {
        Some(true) => check_claims(&object(claims)?, expected, now_ms),
        Some(false) if id.is_some() => Err("the token's signature is wrong"),
        _ => Err(UNKNOWN_KEY),
    }
}

fn check_claims(claims: &Map<String, Value>, expected: &Expected, now_ms: i64) -> Result<(Principal, Duration), &'static str> {
    if claims.get("iss").and_then(Value::as_str) != Some(&expected.issuer) {
        return Err("the token's iss is not sasl.oauthbearer.expected.issuer");
    }
    let audiences = claims.get("aud").map_or(&[][..], |aud| aud.as_array().map_or(std::slice::from_ref(aud), Vec::as_slice));
    let is_ours = |aud: &Value| expected.audiences.iter().flatten().any(|ours| aud == ours.as_str());
    if expected.audiences.is_some() && !(audiences.iter().all(Value::is_string) && audiences.iter().any(is_ours)) {
        return Err("the token's aud is not in sasl.oauthbearer.expected.audience");
    }
    let moment_ms = |name: &str| {
        let seconds = claims.get(name).map(|value| value.as_f64().ok_or("the token's exp, nbf or iat is not a number")).transpose();
        seconds.map(|seconds| seconds.map(|seconds| (seconds * 1000.0) as i64))
    };
    // RFC 7519, 4.1.6: iat tells the age of a token, not from when it is valid.
    moment_ms("iat")?;
    if moment_ms("nbf")?.is_some_and(|begin_ms| begin_ms > now_ms.saturating_add(expected.skew_ms)) {
        return Err("the token is not valid yet");
    }
    let left_ms = moment_ms("exp")?.ok_or("the token has no exp")?.saturating_sub(now_ms);
    let left_ms = if left_ms > 0 { left_ms } else { left_ms.saturating_add(expected.skew_ms) };
    let left_ms = u64::try_from(left_ms).ok().filter(|ms| *ms > 0).ok_or("the token has expired")?;
    let name = claims.get(&expected.name_claim).and_then(Value::as_str).filter(|name| is_name(name) && !name.trim().is_empty());
    let name = name.ok_or("the token has no name in the claim sasl.oauthbearer.sub.claim.name")?;
    let groups = expected.groups_claim.as_deref().map(|claim| groups(claims, claim)).transpose()?;
    let groups = match groups {
        Some(None) if expected.is_groups_claim_optional => Groups::default(),
        // The path may be wrong, or the client has left out the scope that brings the claim.
        groups => groups.flatten().unwrap_or_else(Groups::unknown),
    };
    Ok((Principal::member(name.to_owned(), groups), Duration::from_millis(left_ms)))
}

/// `None` if the token lacks the claim. One whose groups cannot be read is refused.
fn groups(claims: &Map<String, Value>, claim: &str) -> Result<Option<Groups>, &'static str> {
    const WRONG_TYPE: &str = "the claim sasl.oauthbearer.groups.claim.name is not a string or a list of strings";
    // Microsoft Entra ID leaves out a long list, and says where to ask for it (OpenID Connect Core, 5.6.2).
    let is_elsewhere = claims.get("_claim_names").is_some_and(|names| names.get(claim).is_some());
    if is_elsewhere || claim == "groups" && claims.contains_key("hasgroups") {
        return Err("the provider has left the groups out of the token, because the user has too many");
    }
    let value = nested(claims, claim).ok_or(WRONG_TYPE)?;
    let names: Vec<&str> = match value {
        Value::Null => return Ok(None),
        // RFC 8693, 4.2.
        Value::String(scopes) if matches!(claim, "scope" | "scp") => scopes.split(' ').collect(),
        Value::String(name) => vec![name],
        other => other.as_array().and_then(|names| names.iter().map(Value::as_str).collect()).ok_or(WRONG_TYPE)?,
    };
    if names.len() > GROUPS_MAX {
        return Err("the token has too many groups");
    }
    Ok(Some(Groups::of_claim(&names, value.is_array())))
}

/// The claim of this name, else the one that its dots lead to, else null. `None` if they lead into something other than an object.
fn nested<'a>(claims: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    if let Some(value) = claims.get(name) {
        return Some(value);
    }
    // The name of an outer claim may have dots too.
    match name.match_indices('.').find_map(|(at, _)| Some((claims.get(&name[..at])?, &name[at + 1..]))) {
        None | Some((Value::Null, _)) => Some(&Value::Null),
        Some((outer, rest)) => nested(outer.as_object()?, rest),
    }
}

fn object(part: &str) -> Result<Map<String, Value>, &'static str> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).map_err(|_| MALFORMED)?).map_err(|_| MALFORMED)
}

const MALFORMED: &str = "the token is not a signed JWT";
