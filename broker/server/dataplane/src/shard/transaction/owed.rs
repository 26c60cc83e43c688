//! Ends transactions in topics that were deleted under the names of their partitions, because those may be brought back.
//!
//! An inert topic takes no marker, and nothing waits for it. The metadata keep the marker instead, and the controller's node delivers it
//! when the topic is back. Until then the partition takes nothing else from that producer (`partition/lifecycle/deleted_topics.rs`).

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use coreline_controller::deletion::DeletionRequest;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, PartitionIndex, TopicId};
use futures_util::stream::{self, StreamExt};

use super::markers::{self, Target};
use crate::coordinator::transaction::PARKED_MS;
use crate::coordinator::transaction::record::Named;
use crate::metadata::{MetadataImage, TopicImage};
use crate::partition::claim::{Cause, Marker};
use crate::runtime::clock;
use crate::shard::Shard;
use crate::shard::topic::deletion;

/// A transaction may begin so long after a deletion and still get records in: its question may have been parked, on a shard that is late.
const BEGINS_WITHIN_MS: i64 = 2 * PARKED_MS;
/// Most deletions of one name that a transaction of unknown age may have outlasted.
const OUTLASTED_MAX: usize = 64;
/// Time between two attempts to deliver what is owed.
const RETRY: Duration = Duration::from_millis(200);
/// Markers that are on their way at once.
const DELIVERED_AT_ONCE: usize = 64;

/// Returns the partitions whose former owners still lack the marker. `began_ms` is the beginning of the transaction on the monotonic
/// clock, if that is known.
pub(super) async fn to_former_owners(
    shard: &Rc<Shard>,
    image: &MetadataImage,
    (marker, began_ms): (Marker, Option<i64>),
    partitions: &[Named],
) -> BTreeMap<Named, ErrorCode> {
    let Cause::Coordinator(number) = marker.cause else { return BTreeMap::new() };
    let began_before = |position, by_ms: i64| began_ms.is_none_or(|ms| !shard.lifecycle.deletions.was_known_at(position, ms - by_ms));
    let may_be_before = |position| began_before(position, BEGINS_WITHIN_MS);
    let mut by_topic: BTreeMap<(TopicId, u64), Vec<Named>> = BTreeMap::new();
    for named in partitions {
        let recent = image.deletions_of(&named.0).iter().rev().take(began_ms.map_or(OUTLASTED_MAX, |_| usize::MAX));
        for note in recent.take_while(|note| may_be_before(note.position)).filter(|note| may_be_before(note.deleted_in)) {
            by_topic.entry((note.id, note.deleted_in)).or_default().push(named.clone());
        }
    }
    let (marker, mut held) = (Marker { cause: Cause::FormerName(number), ..marker }, BTreeMap::new());
    for ((id, deleted_in), names) in by_topic {
        let Some(topic) = image.topic(id) else { continue };
        if !image.is_inert(topic) {
            // A topic may be made anew because its replicas are lost. The transactions of the new one must not wait for them.
            let outcomes = write(shard, topic, marker, names).await;
            held.extend(outcomes.into_iter().filter(|outcome| !markers::is_done(outcome) && began_before(deleted_in, 0)));
            continue;
        }
        let is_kept = |index: i32| image.past(topic.id).is_some_and(|past| past.owed_to(marker.producer.id, index).is_some());
        let new = Vec::from_iter(names.iter().map(|named| named.1).filter(|index| topic.partition(*index).is_some() && !is_kept(*index)));
        // A leader that has not heard of the deletion would take the producer's next records into this transaction, unless its epoch rises.
        if !new.is_empty() && !marker.raises_epoch && began_before(deleted_in, 0) {
            write(shard, topic, marker, names.clone()).await;
        }
        if !new.is_empty() && !deletion::submit(shard, DeletionRequest::Owe(topic.id, marker, new)).await {
            held.extend(names.into_iter().map(|named| (named, ErrorCode::NotController)));
        }
    }
    held
}

/// Sends a marker to the partitions of a topic that have these numbers.
async fn write(shard: &Rc<Shard>, topic: &TopicImage, marker: Marker, names: Vec<Named>) -> Vec<(Named, ErrorCode)> {
    let mut by_leader: BTreeMap<BrokerId, Vec<Target>> = BTreeMap::new();
    for (partition, named) in names.into_iter().filter_map(|named| Some((topic.partition(named.1)?, named))) {
        let id = TopicPartition { topic: topic.id, partition: named.1 };
        by_leader.entry(partition.leader).or_default().push((named, (id, partition.leader_epoch)));
    }
    futures_util::future::join_all(by_leader.into_iter().map(|(node, some)| markers::attempt(shard, node, marker, some))).await.concat()
}

/// Runs on the metadata shard until the future is dropped. It sleeps while no topic that is back is owed a marker.
pub async fn deliver(shard: &Rc<Shard>) {
    loop {
        let (changes, image) = (shard.settings_changes.get(), shard.image());
        let back =
            image.pasts().iter().filter(|(_, past)| !past.owed.is_empty()).filter_map(|(id, past)| Some((image.live_topic(*id)?, past)));
        let due = Vec::from_iter(back.flat_map(|(topic, past)| past.owed.iter().map(move |owed| (topic, owed))));
        if due.is_empty() {
            drop(image);
            shard.settings_changes.at_least(changes + 1).await;
            continue;
        }
        if deletion::is_controller(shard, &image) {
            let one = |(topic, (marker, partitions)): (_, &(_, Vec<_>))| deliver_one(shard, topic, *marker, partitions.clone());
            stream::iter(due).for_each_concurrent(DELIVERED_AT_ONCE, one).await;
        }
        clock::sleep(RETRY).await;
    }
}

async fn deliver_one(shard: &Rc<Shard>, topic: &std::sync::Arc<TopicImage>, marker: Marker, partitions: Vec<PartitionIndex>) {
    let outcomes = write(shard, topic, marker, partitions.into_iter().map(|index| (topic.name.clone(), index)).collect()).await;
    // The marker of a later coordinator has ended the transaction.
    let is_over = |outcome: &(Named, ErrorCode)| markers::is_done(outcome) || outcome.1 == ErrorCode::TransactionCoordinatorFenced;
    let delivered = Vec::from_iter(outcomes.into_iter().filter(is_over).map(|(named, _)| named.1));
    if !delivered.is_empty() {
        deletion::submit(shard, DeletionRequest::Deliver(topic.id, marker, delivered)).await;
    }
}
