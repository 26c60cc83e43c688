//! The transaction coordinator on the metadata shard: its driver, its topic, and how other shards call it.
//!
//! | file | owns |
//! |---|---|
//! | `relay.rs` | what partitions and coordinators ask each other, on this node or another |
//! | `markers.rs` | takes markers to the leaders of their partitions, and writes them there |
//! | `hanging.rs` | aborts transactions that no coordinator knows |

pub mod hanging;
pub mod markers;
pub mod relay;

use std::cell::OnceCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::ProducerId;

use super::group::ShardRuntime;
use super::topic_log::TopicLog;
use super::{Shard, ShardReply, ShardRequest, producer_ids};
use crate::config::{Config, Source};
use crate::controller::NewTopic;
use crate::coordinator::transaction::messages::{Request, Response, Step};
use crate::coordinator::transaction::{TransactionConfig, TransactionCoordinator};
use crate::coordinator::{Driver, DriverConfig};
use crate::limits;
use crate::metadata::image::TRANSACTION_STATE_TOPIC;
use crate::metrics::{Counter, Gauge};
use crate::partition::claim::Producer;
use crate::runtime::ShardId;
use crate::time;

/// The transaction coordinator's driver with the shard's log and runtime.
pub type TransactionDriver = Driver<TransactionCoordinator, TopicLog, ShardRuntime>;

/// Creates the driver. `shard` may be set later, because nothing is loaded before the driver runs.
pub fn driver(config: &Config, shard: Rc<OnceCell<Weak<Shard>>>) -> TransactionDriver {
    let machine = TransactionCoordinator::new(TransactionConfig {
        max_timeout_ms: config.transaction_max_timeout_ms,
        id_expiration_ms: config.transactional_id_expiration_ms.into(),
        max_ids: limits::TRANSACTIONAL_IDS_MAX,
    });
    Driver::new(machine, DriverConfig::default(), TopicLog::new(shard, TRANSACTION_STATE_TOPIC, new_topic), ShardRuntime)
}

/// Settings for creating `__transaction_state`, as in Kafka.
fn new_topic(config: &Config) -> NewTopic {
    let is_set = |key: &str| config.entry(key).is_some_and(|(_, entry)| entry.source != Source::Default);
    let configs = [
        ("cleanup.policy", "compact".to_owned()),
        ("compression.type", "uncompressed".to_owned()),
        ("segment.bytes", config.transaction_state_log_segment_bytes.to_string()),
        ("unclean.leader.election.enable", "false".to_owned()),
    ];
    let min_isr =
        is_set("transaction.state.log.min.isr").then(|| ("min.insync.replicas", config.transaction_state_log_min_isr.to_string()));
    NewTopic {
        name: TRANSACTION_STATE_TOPIC.to_owned(),
        partitions: config.transaction_state_log_num_partitions,
        // With -1 the controller chooses by the number of nodes.
        replication_factor: if is_set("transaction.state.log.replication.factor") {
            config.transaction_state_log_replication_factor
        } else {
            -1
        },
        configs: configs.into_iter().chain(min_isr).map(|(key, value)| (key.to_owned(), Some(value))).collect(),
        ..NewTopic::default()
    }
}

/// Sends a request to this node's coordinator, from any shard. Dropping the future cancels a parked request.
pub async fn call(shard: &Shard, request: Request) -> Response {
    match (&shard.transactions, request) {
        (Some(driver), Request::Locate) => Response::Refused(driver.locate().await),
        (Some(driver), request) => driver.call(request).await,
        (None, request) => match shard.mesh.call(ShardId::METADATA, ShardRequest::Transaction(Box::new(request))).await {
            Ok(ShardReply::Transaction(response)) => response,
            Ok(_) | Err(_) => Response::Refused(ErrorCode::CoordinatorNotAvailable),
        },
    }
}

/// Takes a step that may need a fresh producer id, and returns what the producer is afterwards.
pub async fn producer_after(shard: &Shard, id: &str, step: impl Fn(Option<ProducerId>) -> Step) -> Result<Producer, ErrorCode> {
    let (id, mut fresh): (Arc<str>, _) = (id.into(), None);
    loop {
        match call(shard, Request::Step(id.clone(), step(fresh))).await {
            Response::Producer(producer) => return Ok(producer),
            // Clients give up on the controller's own codes.
            Response::NeedsProducerId => fresh = Some(producer_ids::next(shard).await.map_err(|_| ErrorCode::CoordinatorLoadInProgress)?),
            other => return Err(other.error()),
        }
    }
}

/// Updates the metrics of transactions before they are read.
pub(super) fn observe(shard: &Shard) {
    let (metrics, now_ms) = (&shard.metrics, time::now_ms());
    let open = shard.partitions.open_since(now_ms);
    let oldest_ms = open.iter().filter_map(|(.., producer)| Some(producer.transaction?.since_ms)).min().unwrap_or(now_ms);
    metrics.set(Gauge::OldestTransaction, now_ms.saturating_sub(oldest_ms));
    let Some(counts) = shard.transactions.as_ref().map(|driver| driver.inspect(TransactionCoordinator::counts)) else { return };
    metrics.total(Counter::TransactionsCommitted, counts.committed);
    metrics.total(Counter::TransactionsAborted, counts.aborted);
    metrics.total(Counter::TransactionsTimedOut, counts.timed_out);
    metrics.set(Gauge::TransactionalIds, counts.ids as i64);
    metrics.set(Gauge::MarkersWaiting, counts.markers as i64);
    metrics.set(Gauge::TransactionRequestsParked, counts.parked as i64);
}
