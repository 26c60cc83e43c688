//! ImportAppend (Coreline's own, v0): appends batches to closed topics with their offsets, or tells where their logs end.
//!
//! The audit log gets one line for each connection and run, since an import has millions of these requests.

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::error::HandlerError;
use coreline_dataplane::partition::messages::{PartitionReply, PartitionRequest};
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::{Shard, ask, route};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::import::{Append, AppendResponse, Refusal};

use super::admin::announce;
use super::import_control::respond;

/// Passes each part to the shard of its partition.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let Append { run, timeout_ms, parts } = Append::decode(body).map_err(|error| HandlerError::close(error.to_string()))?;
    shard.lifecycle.attendance.note(&ctx.connection, run);
    if parts.iter().any(|part| part.expected_end.is_some()) && ctx.connection.audited_run.replace(run) != run {
        announce(ctx, "import-records", &format!("run {run}"), String::new).await;
    }
    let (image, mut outcomes) = (shard.image(), vec![None; parts.len()]);
    let known = parts.into_iter().enumerate().filter(|(_, part)| image.contains(part.partition));
    let shares = route::split_among(known.map(|(place, part)| (place, part.partition, part)), &shard.owners);
    for (places, reply) in ask::send(shard, shares, |parts| PartitionRequest::Import { run, parts, timeout_ms }).await?.answers().await? {
        if let PartitionReply::Imported(states) = reply {
            route::gather(&mut outcomes, &places, states);
        }
    }
    let unknown = || Err(Refusal::from(ErrorCode::UnknownTopicOrPartition));
    respond(&AppendResponse::Ok(outcomes.into_iter().map(|outcome| outcome.unwrap_or_else(unknown)).collect()))
}
