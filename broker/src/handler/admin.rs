//! Shared by the topic and cluster handlers: requests to the controller with a deadline, refused elements, topic ids in messages.

use std::future::Future;
use std::time::Duration;

use coreline_controller::standby_gate;
use coreline_dataplane::request::RequestContext;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::security::audit::{self, Change};
use coreline_dataplane::security::authorizer::Caller;
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::Shard;
use coreline_wire::acl::ResourceType;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::TopicId;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::controller::{ApiError, ControllerError, ControllerRequest, ControllerResponse, on_behalf};

/// The value if authorized operations were not requested.
pub(crate) const OPERATIONS_NOT_ASKED: i32 = i32::MIN;

/// The timeout of requests that have no such field.
pub(super) const TIMEOUT_MS: i32 = 30_000;

/// Sends a request to the controller and waits for at most the client's timeout. The request may still take effect after a timeout.
///
/// # Errors
/// A retriable error for the client. As in Kafka, a timeout of 0 or less expires before anything is done.
pub(crate) async fn ask_controller(
    shard: &Shard,
    ctx: &RequestContext,
    request: ControllerRequest,
    timeout_ms: i32,
) -> Result<ControllerResponse, ApiError> {
    let limit = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
    let answer = if limit.is_zero() { None } else { clock::within(limit, submit(shard, ctx, request)).await };
    answer.unwrap_or(Err(ApiError { code: ControllerError::TimedOut.code(), message: None }))
}

/// Sends a request to the controller in the name of the client, without a timeout of its own.
pub async fn submit(shard: &Shard, ctx: &RequestContext, request: ControllerRequest) -> Result<ControllerResponse, ApiError> {
    if let Some(error) = on_behalf::login_refusal(&shard.gate(ctx), &shard.image(), &request) {
        return Err(error);
    }
    let is_importer = shard.is_importer(ctx) || ctx.api_key == ApiKey::ImportControl.code();
    if !standby_gate::is_at_controller(&shard.image()) {
        standby_gate::check(&shard.image(), &request, is_importer)?;
    }
    let caller = || Caller { api_key: if is_importer { ApiKey::ImportControl.code() } else { ctx.api_key }, ..Caller::of(ctx) };
    // Without any security the request goes bare, so that a controller of an earlier release understands it.
    let is_bare = shard.gate(ctx).is_off()
        && ctx.principal().is_anonymous()
        && !audit::is_kept()
        && !is_importer
        && !matches!(request, ControllerRequest::Security(_));
    let request = if is_bare { request } else { ControllerRequest::OnBehalf { caller: caller(), request: Box::new(request) } };
    match shard.controller.submit(request).await {
        Ok(ControllerResponse::Refused(error)) => Err(error),
        answer => answer.map_err(|error| ApiError::from(&error)),
    }
}

/// Passes the elements without an error to `ask`, and returns one result per element.
pub(crate) async fn only_valid<T, R>(
    elements: Vec<Result<T, ApiError>>,
    ask: impl AsyncFnOnce(Vec<T>) -> Result<Vec<Result<R, ApiError>>, ApiError>,
) -> Vec<Result<R, ApiError>> {
    let errors: Vec<Option<ApiError>> = elements.iter().map(|element| element.as_ref().err().cloned()).collect();
    let valid: Vec<T> = elements.into_iter().flatten().collect();
    let mut answered = if valid.is_empty() { Ok(Vec::new()) } else { ask(valid).await }.map(Vec::into_iter);
    let result = |error: Option<ApiError>| match (error, &mut answered) {
        (Some(error), _) => Err(error),
        (None, Err(error)) => Err(error.clone()),
        (None, Ok(results)) => results.next().unwrap_or_else(|| Err(wrong_answer())),
    };
    errors.into_iter().map(result).collect()
}

/// The error for a resource that the client may not work on.
pub fn check(gate: &Gate<'_>, resource: ResourceType, name: &str) -> Result<(), ApiError> {
    gate.refusal(resource, name).map_or(Ok(()), |code| Err(ApiError::new(code, "Not authorized: the ACLs do not allow this.")))
}

/// Checks that the feature of a kind of groups is on, and that the client may work on this group.
pub fn check_group(shard: &Shard, gate: &Gate<'_>, feature: &str, group: &str) -> Result<(), ErrorCode> {
    if !shard.image().has_level(feature, 1) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    gate.refusal(ResourceType::Group, group).map_or(Ok(()), Err)
}

/// Tells the audit log of a change that the controller does not make, before it is made. Waits while that log has no room.
pub async fn announce(ctx: &RequestContext, action: &'static str, name: &str, detail: impl FnOnce() -> String) {
    const LOOK_AGAIN: Duration = Duration::from_millis(100);
    if audit::is_kept() {
        while !audit::has_room() && !ctx.principal().is_operator() {
            ctx.parked(clock::sleep(LOOK_AGAIN)).await;
        }
        audit::changed(&Caller::of(ctx), &Change { action, name: name.to_owned(), detail: detail() }, "asked");
    }
}

/// Applies the client's controller mutation quota (KIP-599): takes the partitions of each element from the quota and passes those within it
/// to `ask`, which returns one result per element. Rejected and failed elements use no quota. Older clients (`strict` is false) are only
/// throttled.
///
/// # Errors
/// Errors of `ask`, which apply to all elements.
pub(crate) async fn within_mutation_quota<T, R, F>(
    shard: &Shard,
    ctx: &RequestContext,
    strict: bool,
    elements: Vec<(usize, T)>,
    ask: impl FnOnce(Vec<T>) -> F,
) -> Result<Vec<Result<R, ApiError>>, ApiError>
where
    F: Future<Output = Result<Vec<Result<R, ApiError>>, ApiError>>,
{
    let quota = shard.quotas.mutations(ctx.quota_client(), strict);
    if quota.is_free() {
        return ask(elements.into_iter().map(|(_, element)| element).collect()).await;
    }
    let mut taken = Vec::with_capacity(elements.len());
    let mut fit = Vec::new();
    for (partitions, element) in elements {
        // Without partitions to create or delete, the controller returns the error.
        let fits = partitions == 0 || quota.take(partitions);
        taken.push(fits.then_some(partitions));
        if fits {
            fit.push(element);
        }
    }
    let refused = taken.contains(&None);
    let outcome = if fit.is_empty() && refused { Ok(Vec::new()) } else { ask(fit).await };
    let mut results = outcome.as_ref().map(|results| results.iter()).ok();
    for partitions in taken.iter().flatten() {
        if !results.as_mut().and_then(Iterator::next).is_some_and(|result| result.is_ok()) {
            quota.give_back(*partitions);
        }
    }
    ctx.track.throttle(shard.quotas.mutated(&quota, refused));
    let mut results = outcome?.into_iter();
    let all = taken.into_iter().map(|taken| match taken {
        Some(_) => results.next().unwrap_or_else(|| Err(wrong_answer())),
        None => {
            Err(ApiError::new(ErrorCode::ThrottlingQuotaExceeded, "The client has used up its controller_mutation_rate; try again later."))
        }
    });
    Ok(all.collect())
}

/// The error for a controller response of the wrong type.
pub fn wrong_answer() -> ApiError {
    ApiError::new(ErrorCode::UnknownServerError, "unexpected response from the controller")
}

/// Converts a topic id for messages.
pub fn uuid(id: TopicId) -> Uuid {
    Uuid::from_bytes(id.0)
}

/// Converts a topic id from messages.
pub fn topic_id(id: Uuid) -> TopicId {
    TopicId(id.into_bytes())
}

/// Converts a text for messages.
pub fn text(message: Option<String>) -> Option<StrBytes> {
    message.map(StrBytes::from)
}

/// The error code and the message of a result, for the response.
pub(super) fn code_and_message(result: Result<(), ApiError>) -> (i16, Option<StrBytes>) {
    result.map_or_else(|error| (error.code.code(), text(error.message)), |()| (0, None))
}
