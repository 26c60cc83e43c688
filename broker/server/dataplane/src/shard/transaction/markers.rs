//! Takes the markers of decided transactions to the leaders of their partitions until all are confirmed, and writes them there.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coreline_text::visible::visible;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, LeaderEpoch};
use futures_util::stream::{FuturesUnordered, StreamExt};

use super::relay::{self, Call, Reply};
use super::{TransactionDriver, owed};
use crate::coordinator::messages::{GroupRequest, GroupResponse};
use crate::coordinator::transaction::Confirmed;
use crate::coordinator::transaction::messages::{Delivery, Request, Response};
use crate::coordinator::transaction::record::Named;
use crate::metadata::MetadataImage;
use crate::metadata::image::GROUP_OFFSETS_TOPIC;
use crate::metrics::Timing;
use crate::partition::claim::{Claim, Marker};
use crate::partition::messages::{Acks, Appender, PartitionReply, PartitionRequest, ProducePart};
use crate::runtime::clock;
use crate::shard::{Shard, ShardReply, ShardRequest};
use crate::spare::List;
use crate::stage::StageStamps;
use crate::time::{self, monotonic_us};

/// A leader answers within this time whether a marker is committed. If it is not, it is sent again, and not written twice.
pub(super) const WRITTEN_WITHIN: Duration = Duration::from_secs(2);
/// The first and the longest wait between two attempts.
const RETRY: Duration = Duration::from_millis(10);
const RETRY_MAX: Duration = Duration::from_millis(500);
/// Time between two log lines about the markers of one transaction.
const LOGGED_EVERY_US: u64 = 60_000_000;

/// Delivers what the coordinator gives out, until it stops.
pub async fn run(shard: &Rc<Shard>, driver: &TransactionDriver) {
    let mut running = FuturesUnordered::new();
    loop {
        let delivering = async {
            while running.next().await.is_some() {}
            std::future::pending().await
        };
        let Response::Markers(deliveries) = futures_lite::future::or(driver.call(Request::Markers), delivering).await else { return };
        running.extend(deliveries.into_iter().map(|delivery| deliver(shard, driver, delivery)));
    }
}

async fn deliver(shard: &Rc<Shard>, driver: &TransactionDriver, Delivery { id, marker, mut partitions }: Delivery) {
    let confirm = |partitions| driver.send_event(Confirmed(Delivery { id: id.clone(), marker, partitions }));
    let (began_us, mut retry) = (monotonic_us(), RETRY);
    let mut logged_us = began_us;
    if marker.committed {
        shard.lifecycle.commit_pause.disturb();
    }
    let began_ms = driver.inspect(|machine| machine.began_ms(&id));
    while driver.inspect(|machine| machine.waits_for(&id, marker)) && !is_deposed(shard, &id, marker) {
        // One image for both steps, or a topic that is deleted between them would get no marker.
        let image = shard.image();
        let held = owed::to_former_owners(shard, &image, (marker, began_ms), &partitions).await;
        let mut last_error = held.values().next().copied().unwrap_or(ErrorCode::None);
        let free = Vec::from_iter(partitions.extract_if(.., |named| !held.contains_key(named)));
        let (by_leader, deleted) = by_leader(&image, free);
        drop(image);
        if !deleted.is_empty() || by_leader.is_empty() && held.is_empty() {
            confirm(deleted);
        }
        let mut attempts: FuturesUnordered<_> = by_leader.into_iter().map(|(node, some)| attempt(shard, node, marker, some)).collect();
        while let Some(outcomes) = attempts.next().await {
            let (done, failed): (Vec<_>, Vec<_>) = outcomes.into_iter().partition(is_done);
            confirm(done.into_iter().map(|(partition, _)| partition).collect());
            last_error = failed.last().map_or(last_error, |(_, error)| *error);
            partitions.extend(failed.into_iter().map(|(partition, _)| partition));
        }
        let Some((topic, partition)) = partitions.last() else {
            return shard.metrics.time(Timing::TransactionMarkers, monotonic_us() - began_us);
        };
        if monotonic_us() - logged_us >= LOGGED_EVERY_US {
            logged_us = monotonic_us();
            tracing::warn!(
                transactional_id = %visible(&id), missing = partitions.len(), %topic, partition, error = %last_error,
                "cannot write the markers of a transaction; its producer and readers of committed records wait"
            );
        }
        clock::sleep(retry).await;
        retry = (retry * 2).min(RETRY_MAX);
    }
}

/// A higher producer epoch in the partition says that this transaction is over there.
pub(super) fn is_done((_, error): &(Named, ErrorCode)) -> bool {
    matches!(error, ErrorCode::None | ErrorCode::InvalidProducerEpoch)
}

/// Whether the metadata have a later coordinator, which the machine is about to hear. An old marker must not get a leader epoch that began
/// after that election: the new leader would not know what the later coordinator has let in.
fn is_deposed(shard: &Shard, id: &str, marker: Marker) -> bool {
    relay::state_partition(&shard.image(), id).is_some_and(|partition| partition.leader_epoch.get() > marker.coordinator_epoch)
}

/// A partition with its id and leader epoch.
pub(super) type Target = (Named, (TopicPartition, LeaderEpoch));

/// The partitions by their leaders, and those that do not exist any more. This node's metadata are at least as new as those of the
/// coordinator that let records in, because they have its own election.
fn by_leader(image: &MetadataImage, partitions: Vec<Named>) -> (BTreeMap<BrokerId, Vec<Target>>, Vec<Named>) {
    let (mut by_leader, mut deleted) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    for named in partitions {
        match image.topic_by_name(&named.0).and_then(|topic| Some((topic.id, topic.partition(named.1)?))) {
            Some((topic, partition)) => {
                let id = TopicPartition { topic, partition: named.1 };
                by_leader.entry(partition.leader).or_default().push((named, (id, partition.leader_epoch)));
            }
            None => deleted.push(named),
        }
    }
    (by_leader, deleted)
}

pub(super) async fn attempt(shard: &Rc<Shard>, node: BrokerId, marker: Marker, targets: Vec<Target>) -> Vec<(Named, ErrorCode)> {
    let (names, partitions): (Vec<_>, Vec<_>) = targets.into_iter().unzip();
    let errors = match relay::call(shard, node, Call::Write(marker, partitions)).await {
        Some(Reply::Written(errors)) => errors,
        _ => Vec::new(),
    };
    names.into_iter().zip(errors.into_iter().chain(std::iter::repeat(ErrorCode::LeaderNotAvailable))).collect()
}

/// Writes a marker to a partition that this node leads in this epoch, from any shard. No error means that it is committed.
pub async fn write(shard: &Rc<Shard>, marker: Marker, id: TopicPartition, leader_epoch: LeaderEpoch) -> ErrorCode {
    let is_of_groups = shard.image().topic_name(id.topic).map(|name| **name == *GROUP_OFFSETS_TOPIC);
    match is_of_groups {
        // The partition's own shard may know it already. A marker must never get past the group coordinator.
        None => ErrorCode::UnknownTopicOrPartition,
        Some(true) => {
            let request = GroupRequest::EndTransaction { partition: id.partition, leader_epoch, marker };
            match clock::within(WRITTEN_WITHIN, shard.groups.call(request)).await {
                Some(GroupResponse::TransactionEnded(error)) => error,
                _ => ErrorCode::RequestTimedOut,
            }
        }
        Some(false) => {
            let request = PartitionRequest::Produce {
                acks: Acks::All,
                timeout_ms: WRITTEN_WITHIN.as_millis() as i32,
                appender: Appender::Coordinator { epoch: leader_epoch },
                claim: Some(Arc::new(Claim::Marker(marker))),
                stamps: StageStamps::start(monotonic_us()),
                parts: List::of(ProducePart { partition: id, records: marker.batch(time::now_ms()) }),
            };
            match shard.mesh.call(shard.owners.of(id), ShardRequest::Partition(request)).await {
                Ok(ShardReply::Partition(PartitionReply::Produced(answers, _))) => {
                    answers.first().map_or(ErrorCode::UnknownServerError, |produced| produced.error)
                }
                Ok(_) | Err(_) => ErrorCode::NotLeaderOrFollower,
            }
        }
    }
}
