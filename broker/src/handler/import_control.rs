//! ImportControl (Coreline's own, v0): closes topics for an import or a shrink, and opens them. `controller/src/import/` decides.

use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use coreline_controller::import::{check_feature, describe};
use coreline_dataplane::error::HandlerError;
use coreline_dataplane::request::{HandlerResult, RequestContext, Response};
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::topic::id_reuse;
use coreline_health::health::ANY_RUN;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::import::{self, Begin, Control, Imports, Refusal};
use coreline_wire::message::site::Watch;
use coreline_wire::message::standby::{Claim, Request as Standby};

use super::admin::{submit, wrong_answer};
use super::standby;
use crate::controller::{ApiError, ControllerRequest, ControllerResponse};

/// Passes the request to the controller, unless this node answers it.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let (control, batches) = Control::decode(body).map_err(|error| HandlerError::close(error.to_string()))?;
    let (pauses, now_us) = (&shard.lifecycle.commit_pause, coreline_dataplane::time::monotonic_us());
    answer(match control {
        Control::PauseCommits { ms } => match pauses.begin(now_us, ms) {
            Some(run) => Ok(Imports { run, ..Imports::default() }),
            None => Err(ApiError::new(ErrorCode::ConcurrentTransactions, "Another backup has paused the commits.")),
        },
        Control::ResumeCommits { pause } if pauses.end(now_us, pause) => Ok(Imports::default()),
        Control::ResumeCommits { .. } => Err(ApiError::new(ErrorCode::RequestTimedOut, "The pause of commits has run out.")),
        Control::Standby(Standby::DrainCommits { ms }) => standby::drain_commits(shard, ms).await,
        Control::Standby(Standby::ResumeCommits { pause }) => match (pauses.is_undisturbed(), pauses.end(now_us, pause)) {
            (true, true) => Ok(Imports::default()),
            _ => Err(ApiError::new(ErrorCode::RequestTimedOut, "The pause of commits has run out, or a commit has ended in it.")),
        },
        Control::Standby(Standby::Credentials { known }) => return standby::credentials(shard, ctx, known).await,
        Control::Standby(Standby::SetCredentials(all)) => standby::set_credentials(shard, ctx, all).await,
        Control::Standby(Standby::Keep { partition, kind }) => standby::keep(shard, ctx, partition, kind, batches).await,
        Control::Standby(Standby::ForkOf(partition)) => return standby::fork_of(shard, partition),
        Control::Standby(Standby::Look) => return standby::look(shard),
        Control::Standby(Standby::Removed(topics)) => return standby::removed(shard, topics),
        Control::Standby(Standby::Room) => return standby::room(shard).await,
        mut control => {
            if let Control::Standby(
                Standby::Take { claim: Claim::Lock { now_ms } | Claim::Live { now_ms, .. }, .. }
                | Standby::Report { watch: Watch { at_ms: now_ms, .. }, .. },
            ) = &mut control
            {
                *now_ms = coreline_dataplane::time::now_ms();
            }
            control_imports(shard, ctx, control).await
        }
    })
}

async fn control_imports(shard: &Shard, ctx: &RequestContext, control: Control) -> Result<Imports, ApiError> {
    // The controller would refuse even a list, which health and the tools ask for at any level.
    if let Err(error) = check_feature(&shard.image(), &control) {
        return if control == Control::List { Ok(describe(&shard.image(), 0, &[])) } else { Err(error) };
    }
    if let Control::Begin(begin) = &control {
        id_reuse::check_reach(shard, begin).await?;
    }
    let begins = matches!(control, Control::Begin(Begin { validate_only: false, .. }));
    let closes = begins || matches!(control, Control::Shrink { validate_only: false, .. } | Control::Standby(Standby::Take { .. }));
    let is_working = closes || matches!(control, Control::Note { .. } | Control::Exchange { .. });
    // The topics are closed before the answer names their run.
    let _beginning = closes.then(|| shard.lifecycle.attendance.hold(ANY_RUN));
    let ControllerResponse::Import(imports) = submit(shard, ctx, ControllerRequest::Import(control)).await? else {
        return Err(wrong_answer());
    };
    if let (true, Ok(imports)) = (is_working, &imports) {
        shard.lifecycle.attendance.note(&ctx.connection, imports.run);
    }
    if let (true, Ok(imports)) = (begins, &imports) {
        id_reuse::confirm_emptied(shard, imports).await?;
    }
    imports
}

/// The response to ImportControl. An error has the same bytes for ImportAppend.
pub(super) fn answer(outcome: Result<Imports, ApiError>) -> HandlerResult {
    respond(&outcome.map_err(|error| Refusal::new(error.code, error.message.unwrap_or_default())))
}

pub(super) fn respond(response: &impl serde::Serialize) -> HandlerResult {
    Ok(Response::Frame(BytesMut::from(import::encode(response))))
}
