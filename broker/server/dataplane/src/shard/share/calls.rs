//! What share groups ask the leaders of partitions, on this shard, another one or another node. New variants go at the end.

use std::rc::Rc;
use std::time::Duration;

use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, Offset};
use futures_util::future::LocalBoxFuture;
use serde::{Deserialize, Serialize};

use super::serve;
use crate::coordinator::partition::partition_of;
use crate::coordinator::share::record::{Key, Value};
use crate::coordinator::share::state::{Response, Step};
use crate::metadata::feature;
use crate::metadata::image::SHARE_STATE_TOPIC;
use crate::partition::messages::{Acks, Appender, PartitionReply, PartitionRequest, ProducePart};
use crate::runtime::clock;
use crate::shard::{Shard, ShardReply};
use crate::spare::List;
use crate::stage::StageStamps;
use crate::time::{monotonic_ms, monotonic_us};

/// The time in which a leader answers any call.
pub const ANSWERED_WITHIN: Duration = Duration::from_secs(6);
const APPENDED_WITHIN_MS: i32 = 2_500;

/// A call for the leader of a partition.
#[derive(Debug, Serialize, Deserialize)]
pub struct Call {
    partition: TopicPartition,
    errand: Errand,
}

#[derive(Debug, Serialize, Deserialize)]
pub(in crate::shard) enum Errand {
    /// For the share coordinator.
    State(Key, Step),
    Bounds,
    /// A batch of dead letters.
    Append(Vec<u8>),
    /// For consumer groups: the bounds of the records from where a client was told to begin, so many milliseconds ago or later.
    Told {
        client: u64,
        within_ms: i64,
    },
}

impl Call {
    /// Whether a node of release 0.3.0 can read it.
    pub fn suits_older_nodes(&self) -> bool {
        !matches!(self.errand, Errand::Told { .. })
    }
}

/// The reply to a [`Call`] that has succeeded.
#[derive(Debug, Serialize, Deserialize)]
pub enum Done {
    /// The state, if it was asked for and exists.
    State(Option<Value>),
    /// Log start offset and high watermark.
    Bounds(Offset, Offset),
    /// The batch is committed.
    Appended,
}

/// The reply to a [`Call`].
pub type Reply = Result<Done, ErrorCode>;

/// A shard's connections to the other nodes of a cluster.
pub trait OtherNodes {
    /// `None` if no reply comes in time. The call may have been carried out nevertheless, or may still be.
    fn call(&self, node: BrokerId, call: Call) -> LocalBoxFuture<'_, Option<Reply>>;
}

/// One attempt at a step of a state. Creates the state topic if the step needs it.
pub(super) async fn state(shard: &Rc<Shard>, key: &Key, step: Step) -> Response {
    let locate = || {
        let image = shard.image();
        let topic = image.topic_by_name(SHARE_STATE_TOPIC)?;
        Some(TopicPartition { topic: topic.id, partition: partition_of(key.text(), topic.partitions.len() as i32) })
    };
    let partition = match locate() {
        Some(partition) => partition,
        None if matches!(step, Step::Read | Step::Delete) => return Ok(None),
        None => {
            create_topic(shard).await;
            locate().ok_or(ErrorCode::CoordinatorNotAvailable)?
        }
    };
    match call(shard, partition, Errand::State(key.clone(), step)).await {
        Ok(Done::State(value)) => Ok(value),
        Ok(_) | Err(ErrorCode::LeaderNotAvailable) => Err(ErrorCode::CoordinatorNotAvailable),
        Err(error) => Err(error),
    }
}

/// Creates `__share_group_state` unless it exists or share groups are off.
pub async fn create_topic(shard: &Shard) -> ErrorCode {
    let is_on = shard.image().has_level(feature::SHARE, 1);
    if is_on { shard.share.driver.locate().await } else { ErrorCode::CoordinatorNotAvailable }
}

/// One attempt at a call. After `LEADER_NOT_AVAILABLE` its outcome is unknown.
pub(in crate::shard) async fn call(shard: &Rc<Shard>, partition: TopicPartition, errand: Errand) -> Reply {
    let leader = shard.image().partition(partition).ok_or(ErrorCode::UnknownTopicOrPartition)?.leader;
    if leader == shard.node_id() {
        return carry_out(shard, Call { partition, errand }).await;
    }
    let others = shard.share.other_nodes.get().ok_or(ErrorCode::LeaderNotAvailable)?;
    others.call(leader, Call { partition, errand }).await.unwrap_or(Err(ErrorCode::LeaderNotAvailable))
}

/// Carries out a call on this node, from any shard.
pub async fn carry_out(shard: &Rc<Shard>, call: Call) -> Reply {
    let (partition, owner) = (call.partition, shard.owners.of(call.partition));
    if owner != shard.id {
        let reply = serve::ask(shard, owner, serve::Request::Call(call)).await;
        return if let Ok(serve::Reply::Called(reply)) = reply { reply } else { Err(ErrorCode::LeaderNotAvailable) };
    }
    match call.errand {
        Errand::State(key, step) => shard.share.driver.call((key, step)).await.map(Done::State),
        Errand::Bounds => shard.partitions.led(partition)?.bounds(false).map(|bounds| Done::Bounds(bounds.start, bounds.end)),
        Errand::Append(batch) => Box::pin(append(shard, ProducePart { partition, records: batch.into() })).await,
        Errand::Told { client, within_ms } => {
            let log = shard.partitions.led(partition)?.bounds(false)?;
            let told = shard.lifecycle.told.lowest(partition, client, monotonic_ms().saturating_sub(within_ms));
            Ok(Done::Bounds(told.filter(|offset| (log.start..=log.end).contains(offset)).unwrap_or(log.start), log.end))
        }
    }
}

async fn append(shard: &Shard, part: ProducePart) -> Reply {
    let request = PartitionRequest::Produce {
        acks: Acks::All,
        timeout_ms: APPENDED_WITHIN_MS,
        appender: Appender::Client { zstd_allowed: true },
        claim: None,
        stamps: StageStamps::start(monotonic_us()),
        parts: List::of(part),
    };
    match Rc::clone(&shard.partitions).serve(request).await {
        ShardReply::Partition(PartitionReply::Produced(answers, _)) => {
            answers.iter().find(|produced| !produced.error.is_ok()).map_or(Ok(Done::Appended), |produced| Err(produced.error))
        }
        _ => Err(ErrorCode::UnknownServerError),
    }
}

/// The pauses between the attempts at one call: from 4 ms to 128 ms, and a second once the failure lasts.
#[derive(Default)]
pub(in crate::shard) struct Backoff {
    attempts: u32,
}

impl Backoff {
    /// About ten seconds.
    const LASTING: u32 = 80;

    /// Returns true once, when the failure has lasted long enough to be logged.
    pub(in crate::shard) async fn wait(&mut self) -> bool {
        self.attempts = self.attempts.saturating_add(1);
        clock::sleep(Duration::from_millis(if self.attempts > Self::LASTING { 1_000 } else { 2 << self.attempts.min(6) })).await;
        self.attempts == Self::LASTING
    }
}
