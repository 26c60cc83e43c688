//! What partitions and transaction coordinators ask each other, and what a replica that does not follow asks its leader. A call for this
//! node goes straight to the shard that it concerns; one for another node goes by way of both metadata shards. New variants go at the end.

use std::rc::Rc;
use std::time::Duration;

use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset, ProducerId, TopicId};
use futures_util::future::{LocalBoxFuture, join_all};
use serde::{Deserialize, Serialize};

use super::markers;
use crate::coordinator::partition::partition_of;
use crate::coordinator::transaction::PARKED_MS;
use crate::coordinator::transaction::messages::{Request, Step};
use crate::coordinator::transaction::record::Named;
use crate::metadata::image::TRANSACTION_STATE_TOPIC;
use crate::metadata::{MetadataImage, PartitionImage};
use crate::partition::claim::{Marker, Membership, Question};
use crate::partition::messages::{EpochQuery, PartitionReply, PartitionRequest};
use crate::partition::transaction::first_batch::{AskCoordinator, AskReplicas};
use crate::runtime::{ShardId, clock};
use crate::shard::{Shard, ShardReply, ShardRequest};
use crate::spare::List;

/// A call.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Call {
    /// For the coordinator of the question's transactional id.
    Ask(Question),
    /// For the leader of these partitions, each in this leader epoch.
    Write(Marker, Vec<(TopicPartition, LeaderEpoch)>),
    /// For any coordinator: which of its partitions know no transaction of this producer in this partition?
    Strangers(ProducerId, TopicPartition),
    /// Never sent to another node: is this still the newest leader epoch of the partition on all of these nodes?
    Confirm(TopicPartition, LeaderEpoch, Vec<BrokerId>),
    /// For a partition's leader, from a replica that does not follow it.
    EpochEnd {
        /// The partition.
        partition: TopicPartition,
        /// The epoch in which the node is thought to lead.
        current: LeaderEpoch,
        /// The epoch whose end is wanted.
        asked: LeaderEpoch,
    },
    /// For any node: who reads under this name, which this topic has now? Sent only at `safety.version` 1.
    Readers(String, Option<TopicId>),
}

/// The reply to a [`Call`], variant by variant.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Reply {
    /// To `Ask`.
    Membership(Membership),
    /// To `Write`: the outcome in each partition.
    Written(Vec<ErrorCode>),
    /// To `Strangers`: partitions of `__transaction_state` with their leader epochs.
    Strangers(Vec<(i32, LeaderEpoch)>),
    /// To `Confirm`.
    Confirmed(bool),
    /// To `EpochEnd`: the largest epoch that is not above the asked one, and its end.
    EpochEnd(Option<(LeaderEpoch, Offset)>),
    /// To `Readers`: the groups with members, unless some are being loaded, and the number of connections.
    Readers(Option<Vec<String>>, usize),
}

/// The connections to the other nodes of a cluster.
pub trait OtherNodes {
    /// `None` if no reply comes in time. The call may have been carried out nevertheless, or may still be.
    fn call(&self, node: BrokerId, call: Call) -> LocalBoxFuture<'_, Option<Reply>>;
}

impl Call {
    /// The time after which a node gives up on it.
    pub fn limit(&self) -> Duration {
        match self {
            Call::Ask(_) => Duration::from_millis(PARKED_MS as u64 + 1_000),
            _ => markers::WRITTEN_WITHIN + Duration::from_secs(1),
        }
    }
}

/// Sends a call to a node, from any shard.
pub async fn call(shard: &Rc<Shard>, node: BrokerId, call: Call) -> Option<Reply> {
    if node == shard.node_id() { serve(shard, call).await } else { call_on(shard, ShardId::METADATA, node, call).await }
}

async fn call_on(shard: &Rc<Shard>, to: ShardId, node: BrokerId, call: Call) -> Option<Reply> {
    if to == shard.id {
        return call_here(shard, node, call).await;
    }
    let reply = shard.mesh.call(to, ShardRequest::Relay(node, Box::new(call))).await;
    if let Ok(ShardReply::Relayed(reply)) = reply { reply } else { None }
}

/// Carries out a call that has reached its shard, or sends it to its node.
pub(in crate::shard) async fn call_here(shard: &Rc<Shard>, node: BrokerId, call: Call) -> Option<Reply> {
    if node == shard.node_id() { carry_out(shard, call).await } else { shard.other_nodes.get()?.call(node, call).await }
}

/// How the partitions of a shard ask. They belong to the shard, and must not keep it alive.
pub fn asking(shard: &Rc<Shard>) -> AskCoordinator {
    let shard = Rc::downgrade(shard);
    Box::new(move |question| match shard.upgrade() {
        Some(shard) => Box::pin(async move { ask(&shard, question).await }),
        None => Box::pin(std::future::pending()),
    })
}

/// How the partitions of a shard have their lead confirmed.
pub fn confirming(shard: &Rc<Shard>) -> AskReplicas {
    let shard = Rc::downgrade(shard);
    Box::new(move |id, epoch, nodes| {
        let shard = shard.upgrade();
        Box::pin(async move {
            let Some(shard) = shard else { return false };
            matches!(call(&shard, shard.node_id(), Call::Confirm(id, epoch, nodes)).await, Some(Reply::Confirmed(true)))
        })
    })
}

/// Asks the coordinator of a transactional id, from any shard.
pub async fn ask(shard: &Rc<Shard>, question: Question) -> Membership {
    let (image, count) = (shard.image(), question.partitions.len());
    if question.transactional_id.is_empty() {
        return Membership::refused(ErrorCode::InvalidRequest, count);
    }
    let partition = state_partition(&image, &question.transactional_id);
    match call(shard, partition.map_or(BrokerId::NONE, |partition| partition.leader), Call::Ask(question)).await {
        Some(Reply::Membership(membership)) => membership,
        _ => Membership::refused(ErrorCode::CoordinatorNotAvailable, count),
    }
}

/// The partition of `__transaction_state` that has this transactional id.
pub(super) fn state_partition<'a>(image: &'a MetadataImage, id: &str) -> Option<&'a PartitionImage> {
    let topic = image.topic_by_name(TRANSACTION_STATE_TOPIC)?;
    topic.partition(partition_of(id, topic.partitions.len() as i32))
}

/// Takes a call for this node to the shards that it concerns; `None` if that takes too long.
pub async fn serve(shard: &Rc<Shard>, call: Call) -> Option<Reply> {
    let to = match &call {
        Call::Ask(question) => super::shard_of(shard, &question.transactional_id),
        Call::Write(..) | Call::EpochEnd { .. } => shard.id,
        Call::Confirm(..) => ShardId::METADATA,
        Call::Strangers(..) => {
            let replies = join_all(shard.mesh.shards().map(|to| call_on(shard, to, shard.node_id(), call.clone()))).await;
            let lists = replies.into_iter().map(|reply| if let Some(Reply::Strangers(some)) = reply { Some(some) } else { None });
            return Some(Reply::Strangers(lists.collect::<Option<Vec<_>>>()?.concat()));
        }
        Call::Readers(..) => {
            let (mut groups, mut connections) = (Vec::new(), 0);
            for to in shard.mesh.shards() {
                let Reply::Readers(some, count) = call_on(shard, to, shard.node_id(), call.clone()).await? else { return None };
                groups.extend(some?);
                // One connection may read from several shards.
                connections = count.max(connections);
            }
            return Some(Reply::Readers(Some(groups), connections));
        }
    };
    call_on(shard, to, shard.node_id(), call).await
}

async fn carry_out(shard: &Rc<Shard>, call: Call) -> Option<Reply> {
    let (image, driver, limit) = (shard.image(), &shard.transactions, call.limit());
    let serving = async {
        match call {
            Call::Ask(Question { transactional_id, producer, adds, partitions }) => {
                let count = partitions.len();
                // A coordinator takes a partition that it does not know for deleted, and writes no marker. So it lets no records in there.
                let Some(partitions) = partitions.iter().map(|id| named(&image, *id)).collect() else {
                    return Reply::Membership(Membership::refused(ErrorCode::UnknownTopicOrPartition, count));
                };
                let step = Step::Add { producer, partitions, verify_only: !adds };
                Reply::Membership(driver.call(Request::Step(transactional_id.into(), step)).await.membership(count))
            }
            Call::Write(marker, partitions) => {
                Reply::Written(join_all(partitions.into_iter().map(|(id, epoch)| markers::write(shard, marker, id, epoch))).await)
            }
            Call::Confirm(id, epoch, nodes) => Reply::Confirmed(match &shard.quorum {
                Some(quorum) => quorum.is_newest_epoch(id, epoch, nodes).await,
                None => true,
            }),
            Call::EpochEnd { partition, current, asked } => {
                Reply::EpochEnd(epoch_end(shard, EpochQuery { partition, leader_epoch: asked, current_leader_epoch: current }).await)
            }
            Call::Readers(name, topic) => Reply::Readers(
                shard.coordinator.as_ref().map_or(Some(Vec::new()), |groups| groups.inspect(|machine| machine.subscribers(&name))),
                topic.map_or(0, |topic| shard.partitions.readers(topic)),
            ),
            Call::Strangers(producer, id) => {
                let strangers = named(&image, id).map(|partition| driver.inspect(|machine| machine.strangers_to(producer, &partition)));
                Reply::Strangers(strangers.unwrap_or_default())
            }
        }
    };
    clock::within(limit, serving).await
}

async fn epoch_end(shard: &Shard, query: EpochQuery) -> Option<(LeaderEpoch, Offset)> {
    let request = ShardRequest::Partition(PartitionRequest::EpochEnd(List::of(query)));
    let reply = shard.mesh.call(shard.owners.of(query.partition), request).await;
    let Ok(ShardReply::Partition(PartitionReply::Epochs(found))) = reply else { return None };
    found.first().filter(|found| found.error.is_ok()).map(|found| (found.leader_epoch, found.end_offset))
}

fn named(image: &MetadataImage, id: TopicPartition) -> Option<Named> {
    image.live_topic(id.topic).filter(|topic| topic.partition(id.partition).is_some()).map(|topic| (topic.name.clone(), id.partition))
}
