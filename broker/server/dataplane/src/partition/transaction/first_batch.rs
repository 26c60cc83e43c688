//! The first batch of a transaction in a partition: waits for the coordinator's word, and is appended then.
//!
//! Meanwhile the batch is in the line of its producer, and in no queue of `append/order.rs`: the coordinator's own appends and the markers
//! that it waits for must go on. Caller: `append/driver.rs`.

use std::collections::BTreeMap;
use std::rc::Rc;

use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, LeaderEpoch, ProducerEpoch, ProducerId};
use coreline_wire::record::ValidBatch;
use futures_util::future::{LocalBoxFuture, join_all};

use super::AdmissionOrder;
use super::admission::Admission;
use crate::partition::append::waiting_batch::Arrival;
use crate::partition::append::{ProduceOptions, Unacknowledged};
use crate::partition::claim::{Claim, Membership, Permit, Producer, Question};
use crate::partition::messages::{Acks, Produced};
use crate::partition::{Partition, PartitionManager};
use crate::purgatory::append_queue::Enter;

/// Takes a question to the coordinator of its transactional id, on whichever node that is.
pub type AskCoordinator = Box<dyn Fn(Question) -> LocalBoxFuture<'static, Membership>>;

/// Asks these nodes, and is true if none of them knows a later leader epoch of the partition.
pub type AskReplicas = Box<dyn Fn(TopicPartition, LeaderEpoch, Vec<BrokerId>) -> LocalBoxFuture<'static, bool>>;

/// Every client sends its batch again after this code.
pub(in crate::partition) const TRY_AGAIN: ErrorCode = ErrorCode::NotEnoughReplicas;

/// A batch in the line of its producer.
pub(in crate::partition) struct Unadmitted<D: Disk> {
    /// Its index in its request.
    pub(in crate::partition) index: usize,
    pub(in crate::partition) partition: Rc<Partition<D>>,
    pub(in crate::partition) batch: ValidBatch,
    pub(in crate::partition) entry: Enter,
}

/// Appends the unadmitted batches of a request, or refuses them. `settle` is not told of those whose time runs out.
pub(in crate::partition) async fn append_all<D: Disk>(
    arrival: Arrival<'_, D>,
    mut waiting: Vec<Unadmitted<D>>,
    mut settle: impl FnMut(usize, Result<Unacknowledged, Produced>),
) {
    let Arrival { partitions, options, began_us, .. } = arrival;
    // Also without an answer to wait for, because two clients that use one producer id could wait for each other.
    let deadline = ProduceOptions { acks: Acks::All, ..options.clone() }.deadline(began_us);
    let asking = async {
        // A partition that a request names twice would wait for itself.
        let mut firsts = BTreeMap::new();
        for one in &mut waiting {
            let key = (one.partition.id, one.batch.header().producer_id);
            if let std::collections::btree_map::Entry::Vacant(first) = firsts.entry(key) {
                first.insert((&mut one.entry).await);
            }
        }
        let mut permits = ask(partitions, &waiting, options.claim.as_deref()).await;
        confirm_retries(partitions, &waiting, &mut permits).await;
        (firsts, permits)
    };
    let Some((_firsts, permits)) = deadline.bound(asking).await else { return };
    for (one, permit) in waiting.iter().zip(permits) {
        let appending = async {
            let refuse = |code| Produced::failed(code, None);
            let order = AdmissionOrder::First(permit.map_err(refuse)?);
            // Unadmitted again: it has no permit, and a marker has come meanwhile.
            arrival.append_when_possible(&one.partition, &one.batch, order).await?.ok_or_else(|| refuse(TRY_AGAIN))
        };
        settle(one.index, appending.await);
    }
}

/// The permit of each batch that needs one. The batches of a producer share a question, and so one write of the coordinator.
async fn ask<D: Disk>(
    partitions: &PartitionManager<D>,
    waiting: &[Unadmitted<D>],
    claim: Option<&Claim>,
) -> Vec<Result<Option<Permit>, ErrorCode>> {
    let mut permits = vec![Ok(None); waiting.len()];
    let (Some(Claim::Client { transactional_id, adds }), Some(ask)) = (claim, partitions.ask_coordinator.get()) else { return permits };
    let mut by_producer: BTreeMap<Producer, Vec<_>> = BTreeMap::new();
    for (at, one) in waiting.iter().enumerate() {
        let header = one.batch.header();
        if one.partition.admit(header, claim, AdmissionOrder::First(None)) == Admission::Ask {
            let producer = Producer { id: ProducerId::new(header.producer_id), epoch: ProducerEpoch::new(header.producer_epoch) };
            by_producer.entry(producer).or_default().push((at, one.partition.leader_epoch()));
        }
    }
    let questions = by_producer.iter().map(|(&producer, batches)| {
        let partitions = batches.iter().map(|(at, _)| waiting[*at].partition.id).collect();
        ask(Question { transactional_id: transactional_id.to_string(), producer, adds: *adds, partitions })
    });
    for (batches, answer) in by_producer.values().zip(join_all(questions).await) {
        for (index, &(at, leader_epoch)) in batches.iter().enumerate() {
            permits[at] = answer.of(index, TRY_AGAIN).map(|moment| Some(Permit { moment, leader_epoch }));
        }
    }
    permits
}

/// Takes the permit from each batch that looks like a retry or meets an earlier transaction, unless the followers confirm the lead.
///
/// A deposed leader has not seen the marker of an abort, after which librdkafka uses the same sequences for new records. The permit may
/// be that of the next transaction, and nothing is appended that followers would have to acknowledge.
async fn confirm_retries<D: Disk>(
    partitions: &PartitionManager<D>,
    waiting: &[Unadmitted<D>],
    permits: &mut [Result<Option<Permit>, ErrorCode>],
) {
    let Some(ask) = partitions.ask_replicas.get() else { return };
    let retries = waiting.iter().zip(permits).filter_map(|(Unadmitted { partition, batch, .. }, permit)| {
        let header = batch.header();
        let open = || partition.log.producer(ProducerId::new(header.producer_id))?.transaction;
        let meets_earlier = || open().is_some_and(|open| open.epoch < ProducerEpoch::new(header.producer_epoch));
        let epoch = permit.ok().flatten().filter(|_| partition.log.is_duplicate(header) || meets_earlier())?.leader_epoch;
        let confirmed = ask(partition.id, epoch, partition.possible_successors());
        Some(async move {
            if !confirmed.await {
                *permit = Err(TRY_AGAIN);
            }
        })
    });
    join_all(retries).await;
}
