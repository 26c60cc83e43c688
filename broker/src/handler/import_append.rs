//! ImportAppend (Coreline's own, v0): appends batches to closed topics with their offsets, or tells where their logs end.
//!
//! The audit log gets one line for each connection and run, since an import has millions of these requests.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::error::HandlerError;
use coreline_dataplane::partition::messages::{PartitionReply, PartitionRequest};
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::shard::{Shard, ask, route};
use coreline_metadata::feature::STANDBY;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::import::{Append, AppendResponse, Control, Part, Refusal};
use coreline_wire::message::standby::Request;
use coreline_wire::record::Batches;

use super::admin::{announce, submit};
use super::import_control::respond;
use crate::controller::ControllerRequest;

/// Passes each part to the shard of its partition.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let Append { run, timeout_ms, parts } = Append::decode(body).map_err(|error| HandlerError::close(error.to_string()))?;
    shard.lifecycle.attendance.note(&ctx.connection, run);
    if parts.iter().any(|part| part.expected_end.is_some()) && ctx.connection.audited_run.replace(run) != run {
        announce(ctx, "import-records", &format!("run {run}"), String::new).await;
    }
    let (image, mut outcomes) = (shard.image(), vec![None; parts.len()]);
    let found = if image.has_level(STANDBY, 1) { gaps_in(&parts).await } else { Vec::new() };
    let known = parts.into_iter().enumerate().filter(|(_, part)| image.contains(part.partition));
    let shares = route::split_among(known.map(|(place, part)| (place, part.partition, part)), &shard.owners);
    for (places, reply) in ask::send(shard, shares, |parts| PartitionRequest::Import { run, parts, timeout_ms }).await?.answers().await? {
        if let PartitionReply::Imported(states) = reply {
            route::gather(&mut outcomes, &places, states);
        }
    }
    let mut gaps = BTreeMap::<_, Vec<_>>::new();
    for (_, id, gap) in found.into_iter().filter(|(place, ..)| matches!(outcomes[*place], Some(Ok(log)) if log.is_applied)) {
        gaps.entry(id.topic).or_default().push((id.partition, gap));
    }
    if !gaps.is_empty() {
        let request = Control::Standby(Request::Gaps { run, gaps: gaps.into_iter().collect() });
        if let Err(error) = submit(shard, ctx, ControllerRequest::Import(request)).await {
            tracing::warn!(code = %error.code, "cannot note the gaps of a takeover, so they count as lag");
        }
    }
    let unknown = || Err(Refusal::from(ErrorCode::UnknownTopicOrPartition));
    respond(&AppendResponse::Ok(outcomes.into_iter().map(|outcome| outcome.unwrap_or_else(unknown)).collect()))
}

/// The offsets that takeovers have left out, each with the place and the partition of its part.
async fn gaps_in(parts: &[Part]) -> Vec<(usize, TopicPartition, Range<i64>)> {
    let (mut found, mut pace) = (Vec::new(), Pace::new());
    for (place, part) in parts.iter().enumerate() {
        for (header, _) in Batches::new(part.batches.clone()).map_while(Result::ok) {
            found.extend(header.is_gap().then(|| (place, part.partition, header.base_offset..header.next_offset())));
            pace.step().await;
        }
    }
    found
}
