//! AlterSchemas (Coreline's own, v0): changes the schema registry. This node checks new schemas, and `controller/src/schemas/` decides.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::runtime::ShardId;
use coreline_dataplane::shard::{Shard, ShardReply, ShardRequest, catch_up};
use coreline_dataplane::time;
use coreline_registry::{Change, Changed, Code, FOREIGN_TOPIC, Imported, Proposal, SubjectVersion};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::standby::REFUSAL;

use super::admin::submit;
use super::describe_schemas::{decode, no_quorum};
use super::import_control::respond;
use super::schema_parser;
use crate::controller::schemas::check::{self, Plan};
use crate::controller::schemas::{Outcome, SchemaRequest, SchemaResponse, check_feature, served, subject};
use crate::controller::{ControllerRequest, ControllerResponse};

/// A registration that others keep overtaking is given up after this time.
const REGISTERED_WITHIN: Duration = Duration::from_secs(20);

/// Makes a change.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    match decode(&body)? {
        Ok(change) => respond(&Box::pin(serve(shard, ctx, change)).await),
        Err(error) => respond(&Outcome::<Changed>::Err(error)),
    }
}

async fn serve(shard: &Rc<Shard>, ctx: &RequestContext, mut change: Change) -> Outcome<Changed> {
    subject::tidy_change(&mut change)?;
    subject::authorize_change(&shard.gate(ctx), &change)?;
    check_feature(&shard.image())?;
    let is_current = ctx.parked(catch_up::for_request(shard)).await;
    if subject::follow_alias(&shard.image().schemas, subject::aliased_in_change(&mut change)) {
        subject::authorize_change(&shard.gate(ctx), &change)?;
    }
    match change {
        Change::Register(proposal) => match register(shard, ctx, Arc::new(proposal), is_current).await? {
            Changed::Version(version) => Ok(Changed::Version(Box::new(served::version(*version, &coreline_schema::repaired)))),
            _ => Err(wrong_answer()),
        },
        _ if !is_current => Err(no_quorum()),
        Change::Import { versions, validate_only } => import(shard, ctx, versions, validate_only).await,
        change => decided(ask(shard, ctx, SchemaRequest::Change(change)).await?),
    }
}

/// Serializers register their schema at each start, so a known one is answered also without a quorum.
async fn register(shard: &Shard, ctx: &RequestContext, proposal: Arc<Proposal>, is_current: bool) -> Outcome<Changed> {
    let deadline = time::now() + REGISTERED_WITHIN;
    while time::now() < deadline {
        let image = Arc::clone(&shard.image().schemas);
        if let Some(known) = check::exact_version(&image, &proposal) {
            return Ok(Changed::Version(Box::new(known)));
        }
        let (checked, now_ms) = (Arc::clone(&proposal), time::now_ms());
        let plan = schema_parser::run(move |parser| check::registration(&image, parser, &checked, now_ms)).await;
        let registration = match plan {
            Ok(Plan::Known(known)) => return Ok(Changed::Version(known)),
            // The check would only name the mode that a standby's registry has.
            _ if super::standby_gate::check(shard, ctx).is_err() => return Err(Code::NotPermitted.because(REFUSAL)),
            _ if !is_current => return Err(no_quorum()),
            Ok(Plan::New(registration)) => registration,
            Err(error) => return Err(error),
        };
        check_no_foreign_registry(shard, &proposal.subject).await?;
        // With the answer, this shard has the change that made the check stale.
        match ask(shard, ctx, SchemaRequest::Register(registration)).await? {
            SchemaResponse::Stale => {}
            response => return decided(response),
        }
    }
    Err(Code::Unavailable.because(format!("Subject {} keeps changing while the schema is checked: try again", proposal.subject)))
}

/// Records in the cluster may carry the ids of the registry that wrote that topic. New schemas here would get those ids again.
async fn check_no_foreign_registry(shard: &Shard, subject: &str) -> Outcome<()> {
    let image = shard.image();
    let is_decided = image.schemas.is_adopted() || image.schemas.settings(Some(subject)).mode.is_some();
    let Some(topic) = image.topic_id(FOREIGN_TOPIC).filter(|_| !is_decided) else { return Ok(()) };
    match shard.mesh.call(ShardId::METADATA, ShardRequest::WasWritten(topic)).await {
        Ok(ShardReply::WasWritten(Some(false))) => Ok(()),
        Ok(ShardReply::WasWritten(Some(true))) => Err(Code::NotPermitted.because(format!(
            "The topic {FOREIGN_TOPIC} holds the schemas of another registry, whose ids would get a second meaning. Run `coreline schema \
             import --from-topic {FOREIGN_TOPIC}`, or set the mode READWRITE to start without them"
        ))),
        _ => {
            Err(Code::Unavailable
                .because(format!("Cannot tell whether the topic {FOREIGN_TOPIC} holds schemas: its leader does not answer")))
        }
    }
}

async fn import(shard: &Shard, ctx: &RequestContext, versions: Vec<SubjectVersion>, validate_only: bool) -> Outcome<Changed> {
    let image = Arc::clone(&shard.image().schemas);
    let checked = schema_parser::run(move |parser| check::import(&image, parser, versions, validate_only)).await?;
    let mut versions = Vec::new();
    let mut notes = Vec::new();
    for outcome in checked {
        notes.push(outcome.map(|(version, unparsed)| {
            versions.push(version);
            unparsed
        }));
    }
    let Changed::Imported(stored) = decided(ask(shard, ctx, SchemaRequest::Import { versions, validate_only }).await?)? else {
        return Err(wrong_answer());
    };
    let mut stored = stored.into_iter();
    let outcome = |note: Outcome<Option<String>>| {
        let unparsed = note?;
        Ok(Imported { unparsed, ..stored.next().ok_or_else(wrong_answer)?? })
    };
    Ok(Changed::Imported(notes.into_iter().map(outcome).collect()))
}

async fn ask(shard: &Shard, ctx: &RequestContext, request: SchemaRequest) -> Outcome<SchemaResponse> {
    match submit(shard, ctx, ControllerRequest::Schemas(request)).await {
        Ok(ControllerResponse::Schemas(response)) => Ok(response),
        Ok(_) => Err(wrong_answer()),
        Err(error) => {
            let why = error.message.unwrap_or_else(|| error.code.name().to_owned());
            Err(match error.code {
                ErrorCode::ClusterAuthorizationFailed => Code::Forbidden.because(why),
                ErrorCode::PolicyViolation => Code::NotPermitted.because(why),
                _ => Code::Unavailable.because(format!("The controller has not confirmed the change, which may still take effect: {why}")),
            })
        }
    }
}

fn decided(response: SchemaResponse) -> Outcome<Changed> {
    match response {
        SchemaResponse::Decided(outcome) => outcome,
        SchemaResponse::Stale => Err(wrong_answer()),
    }
}

fn wrong_answer() -> coreline_registry::RegistryError {
    Code::Internal.because("unexpected response from the controller")
}
