//! DescribeUserScramCredentials (key 50, v0, KIP-554): the mechanisms and iterations of users, never a salt or a key.

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::shard::Shard;
use coreline_metadata::security::SecurityImage;
use coreline_wire::error_code::ErrorCode;
use hashbrown::HashMap;
use kafka_protocol::messages::describe_user_scram_credentials_response::{CredentialInfo, DescribeUserScramCredentialsResult};
use kafka_protocol::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};

use super::admin::text;
use super::codec;

/// Responds from this shard's image. Without names it describes all users.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: DescribeUserScramCredentialsRequest = codec::decode(ctx, body)?;
    let image = shard.image();
    let names: Vec<&str> = match request.users.as_deref().unwrap_or_default() {
        [] => image.security.users.iter().map(|(name, _)| &**name).collect(),
        users => users.iter().map(|user| user.name.as_str()).collect(),
    };
    let mut asked: HashMap<&str, usize> = HashMap::new();
    names.iter().for_each(|name| *asked.entry(name).or_default() += 1);
    let (mut results, mut pace) = (Vec::with_capacity(asked.len()), Pace::new());
    for name in names {
        // Each user has one result.
        results.extend(asked.remove(name).map(|times| describe(&image.security, name, times)));
        pace.steps(1).await;
    }
    codec::encode(ctx, &DescribeUserScramCredentialsResponse::default().with_results(results))
}

fn describe(image: &SecurityImage, name: &str, times: usize) -> DescribeUserScramCredentialsResult {
    let result = DescribeUserScramCredentialsResult::default().with_user(name.to_owned().into());
    let (code, message) = match (times, image.users.get(name)) {
        (1, Some(user)) => {
            let infos = user.credentials().map(|(mechanism, credential)| {
                CredentialInfo::default().with_mechanism(mechanism as i8).with_iterations(credential.iterations.cast_signed())
            });
            return result.with_credential_infos(infos.collect());
        }
        (1, None) => (ErrorCode::ResourceNotFound, "This user does not exist"),
        _ => (ErrorCode::DuplicateResource, "The request names this user twice"),
    };
    result.with_error_code(code.code()).with_error_message(text(Some(format!("{message}: {name}"))))
}
