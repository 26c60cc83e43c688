//! The transaction coordinators: each shard has one for the partitions of `__transaction_state` whose logs it owns.
//!
//! | file | owns |
//! |---|---|
//! | `relay.rs` | what partitions and coordinators ask each other, on this node or another |
//! | `markers.rs` | takes markers to the leaders of their partitions, and writes them there |
//! | `owed.rs` | the markers of topics that were deleted during a transaction |
//! | `hanging.rs` | aborts transactions that no coordinator knows |

pub mod commit_pause;
pub mod hanging;
pub mod markers;
pub mod owed;
pub mod relay;

use std::cell::OnceCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::ProducerId;
use futures_util::future::join_all;

use super::group::ShardRuntime;
use super::topic_log::{TopicLog, compacted_topic, if_set};
use super::{Shard, ShardReply, ShardRequest, producer_ids};
use crate::config::Config;
use crate::controller::NewTopic;
use crate::coordinator::leadership::Leadership;
use crate::coordinator::partition::partition_of;
use crate::coordinator::transaction::messages::{Request, Response, Step};
use crate::coordinator::transaction::{TransactionConfig, TransactionCoordinator};
use crate::coordinator::{Driver, DriverConfig};
use crate::limits;
use crate::metadata::Publication;
use crate::metadata::image::TRANSACTION_STATE_TOPIC;
use crate::metrics::{Counter, Gauge};
use crate::partition::claim::Producer;
use crate::runtime::{ShardId, clock};
use crate::time;

/// How long the request that creates the topic waits for its load, and how often it looks.
const LOADED_WITHIN: Duration = Duration::from_secs(2);
const LOADED_POLL: Duration = Duration::from_millis(5);

/// The transaction coordinator's driver with the shard's log and runtime.
pub type TransactionDriver = Driver<TransactionCoordinator, TopicLog, ShardRuntime>;

/// Creates the driver of one of several shards, which share the limit on transactional ids. `shard` may be set later, because nothing is
/// loaded before the driver runs.
pub fn driver(config: &Config, shards: u16, shard: Rc<OnceCell<Weak<Shard>>>) -> TransactionDriver {
    // The partitions that a node leads are not spread evenly, so a shard may have four times its share of the ids.
    let sharing = usize::try_from(config.transaction_state_log_num_partitions).unwrap_or(1).min(shards.into()) / 4;
    let machine = TransactionCoordinator::new(TransactionConfig {
        max_timeout_ms: config.transaction_max_timeout_ms,
        id_expiration_ms: config.transactional_id_expiration_ms.into(),
        max_ids: (usize::try_from(config.transaction_coordinator_max_ids).unwrap_or(limits::TRANSACTIONAL_IDS_MAX) / sharing.max(1)).max(1),
    });
    Driver::new(machine, DriverConfig::default(), TopicLog::new(shard, TRANSACTION_STATE_TOPIC, new_topic), ShardRuntime)
}

/// Settings for creating `__transaction_state`, as in Kafka.
fn new_topic(config: &Config) -> NewTopic {
    let configs = [
        ("compression.type", "uncompressed".to_owned()),
        ("segment.bytes", config.transaction_state_log_segment_bytes.to_string()),
        ("unclean.leader.election.enable", "false".to_owned()),
    ];
    let min_isr = if_set(config, "transaction.state.log.min.isr", config.transaction_state_log_min_isr);
    let configs = configs.into_iter().chain(min_isr.map(|count| ("min.insync.replicas", count.to_string())));
    let factor = if_set(config, "transaction.state.log.replication.factor", config.transaction_state_log_replication_factor);
    compacted_topic(TRANSACTION_STATE_TOPIC, config.transaction_state_log_num_partitions, factor, configs)
}

/// Loads the partitions of `__transaction_state` that this shard owns and this node now leads, and drops those that it has lost.
pub(super) fn follow(shard: &Shard, publication: &Publication) {
    let Some(topic) = publication.image.topic_by_name(TRANSACTION_STATE_TOPIC).map(|topic| topic.id) else { return };
    for change in Leadership::changes(publication, TRANSACTION_STATE_TOPIC, shard.node_id()) {
        if !matches!(change, Leadership::Elected { partition, .. } if shard.layout.owner(TopicPartition { topic, partition }) != shard.id) {
            shard.transactions.lead(change);
        }
    }
}

/// The shard that coordinates a transactional id, if this node does. Without the topic any shard refuses it.
fn shard_of(shard: &Shard, id: &str) -> ShardId {
    shard.image.borrow().topic_by_name(TRANSACTION_STATE_TOPIC).map_or(shard.id, |topic| {
        shard.layout.owner(TopicPartition { topic: topic.id, partition: partition_of(id, topic.partitions.len() as i32) })
    })
}

/// Sends a request to the coordinators of this node that it concerns, from any shard. Dropping the future cancels a parked request.
pub async fn call(shard: &Shard, request: Request) -> Response {
    match &request {
        Request::Step(id, _) | Request::Describe(id) => call_on(shard, shard_of(shard, id), request).await,
        Request::List => list(shard).await,
        Request::Locate if shard.image().topic_by_name(TRANSACTION_STATE_TOPIC).is_none() => create_topic(shard).await,
        Request::Locate | Request::Markers => call_here(shard, request).await,
    }
}

/// Passes a request to this shard's coordinator.
pub(super) async fn call_here(shard: &Shard, request: Request) -> Response {
    match request {
        Request::Locate => Response::Refused(shard.transactions.locate().await),
        request => shard.transactions.call(request).await,
    }
}

async fn call_on(shard: &Shard, to: ShardId, request: Request) -> Response {
    if to == shard.id {
        return call_here(shard, request).await;
    }
    match shard.mesh.call(to, ShardRequest::Transaction(Box::new(request))).await {
        Ok(ShardReply::Transaction(response)) => response,
        Ok(_) | Err(_) => Response::Refused(ErrorCode::CoordinatorNotAvailable),
    }
}

async fn list(shard: &Shard) -> Response {
    let mut all = Vec::new();
    for response in join_all(shard.mesh.shards().map(|to| call_on(shard, to, Request::List))).await {
        let Response::Listed(some) = response else { return response };
        all.extend(some);
    }
    Response::Listed(all)
}

/// Has one shard create the topic, and waits until all have loaded it, so that the next request is not refused.
async fn create_topic(shard: &Shard) -> Response {
    let response = call_on(shard, ShardId::METADATA, Request::Locate).await;
    let until = time::now() + LOADED_WITHIN;
    while list(shard).await.error() == ErrorCode::CoordinatorLoadInProgress && time::now() < until {
        clock::sleep(LOADED_POLL).await;
    }
    response
}

/// Takes a step that may need a fresh producer id, and returns what the producer is afterwards.
pub async fn producer_after(shard: &Shard, id: &str, step: impl Fn(Option<ProducerId>) -> Step) -> Result<Producer, ErrorCode> {
    let (id, mut fresh): (Arc<str>, _) = (id.into(), None);
    loop {
        match call(shard, Request::Step(id.clone(), step(fresh))).await {
            Response::Producer(producer) => return Ok(producer),
            Response::NeedsProducerId => fresh = Some(producer_ids::next(shard).await?),
            other => return Err(other.error()),
        }
    }
}

/// Updates the metrics of transactions before they are read.
pub(super) async fn observe(shard: &Shard) {
    let (metrics, now_ms) = (&shard.metrics, time::now_ms());
    let open = shard.partitions.open_since(now_ms).await;
    let oldest_ms = open.iter().filter_map(|(.., producer)| Some(producer.transaction?.since_ms)).min().unwrap_or(now_ms);
    metrics.set(Gauge::OldestTransaction, now_ms.saturating_sub(oldest_ms));
    let counts = shard.transactions.inspect(TransactionCoordinator::counts);
    metrics.total(Counter::TransactionsCommitted, counts.committed);
    metrics.total(Counter::TransactionsAborted, counts.aborted);
    metrics.total(Counter::TransactionsTimedOut, counts.timed_out);
    metrics.set(Gauge::TransactionalIds, counts.ids as i64);
    metrics.set(Gauge::MarkersWaiting, counts.markers as i64);
    metrics.set(Gauge::TransactionRequestsParked, counts.parked as i64);
}
