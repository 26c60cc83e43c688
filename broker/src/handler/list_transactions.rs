//! ListTransactions (key 66, v0-2): the transactional ids that this node coordinates, by state and producer (KIP-664).
//!
//! - v1: only those whose transaction began longer ago than a duration (KIP-994)
//! - v2: only those that match a regular expression as a whole (KIP-1152)

use std::rc::Rc;

use bytes::Bytes;
use coreline_coordinator::group::compile_pattern;
use coreline_coordinator::transaction::messages::{Request, Response};
use coreline_coordinator::transaction::record::State;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::shard::{Shard, transaction};
use coreline_dataplane::time;
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;
use hashbrown::HashSet;
use kafka_protocol::messages::list_transactions_response::TransactionState;
use kafka_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse, TransactionalId};

use super::codec;

/// States that Kafka knows and no id is ever in.
const PASSING_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// Lists the ids that the client may describe.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: ListTransactionsRequest = codec::decode(ctx, body)?;
    let refused = |error: ErrorCode| codec::encode(ctx, &ListTransactionsResponse::default().with_error_code(error.code()));
    let pattern = request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
    let Ok(pattern) = pattern.map(compile_pattern).transpose() else { return refused(ErrorCode::InvalidRegularExpression) };
    let all = match transaction::call(shard, Request::List).await {
        Response::Listed(all) => all,
        other => return refused(other.error()),
    };
    let states: HashSet<&str> = request.state_filters.iter().map(|state| state.as_str()).collect();
    let producers: HashSet<i64> = request.producer_id_filters.iter().map(|id| id.0).collect();
    let is_known = |name: &str| State::ALL.iter().any(|state| state.name() == name) || PASSING_STATES.contains(&name);
    let mut response = ListTransactionsResponse::default();
    response.unknown_state_filters = request.state_filters.iter().filter(|name| !is_known(name)).cloned().collect();
    let (gate, now_ms, mut pace) = (shard.gate(ctx).quiet(), time::now_ms(), Pace::new());
    for one in all {
        pace.step().await;
        let passes = (states.is_empty() || states.contains(one.state.name()))
            && (producers.is_empty() || producers.contains(&one.producer_id.get()))
            && (request.duration_filter < 0 || now_ms.saturating_sub(one.started_ms) > request.duration_filter)
            && pattern.as_ref().is_none_or(|pattern| pattern.is_match(one.id.as_bytes()));
        if passes && gate.allows(ResourceType::TransactionalId, &one.id) {
            let state = TransactionState::default().with_transactional_id(TransactionalId(one.id.to_string().into()));
            response
                .transaction_states
                .push(state.with_producer_id(one.producer_id.get().into()).with_transaction_state(one.state.name().into()));
        }
    }
    codec::encode(ctx, &response)
}
