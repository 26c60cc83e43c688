//! `Handovers`: takes the partitions of a shard whose leader has a successor through `partition/election/handover.rs`, and asks the
//! controller.
//!
//! The result is never taken from the answer, only from the published metadata.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;

use super::Replicas;
use super::isr_keeper::CHANGES_MAX;
use crate::controller::ControllerRequest;
use crate::controller::api::Handover;
use crate::partition::Partition;
use crate::partition::election::handover::Step;
use crate::partition::replica::leader::LeaderState;
use crate::runtime::clock;
use crate::runtime::credits::WakerCell;
use crate::runtime::yield_budget::Pace;
use crate::time::monotonic_us;

/// A request without an answer is given up after this time.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// A request that has changed nothing is repeated after this many microseconds.
const ASKED_AGAIN_US: u64 = 200_000;

/// See the head of the file. A partition is at most once in each collection.
#[derive(Default)]
pub(super) struct Handovers {
    open: RefCell<BTreeSet<TopicPartition>>,
    has_news: Cell<bool>,
    reviewing: WakerCell,
    /// The partition epochs for the next request.
    ready: RefCell<BTreeMap<TopicPartition, i32>>,
    asking: WakerCell,
}

impl Handovers {
    /// To be called after each change of a partition's metadata.
    pub(super) fn look_at<D: Disk>(&self, partition: &Partition<D>) {
        if partition.as_leader(LeaderState::has_successor) == Some(true) {
            self.open.borrow_mut().insert(partition.id);
            self.has_news.set(true);
            self.reviewing.wake();
        }
    }
}

/// Runs until it is cancelled. The attempts keep their time limits while a request waits for the controller.
pub(super) async fn run<D: Disk>(replicas: Rc<Replicas<D>>) {
    futures_lite::future::or(review(&replicas), ask(&replicas)).await;
}

async fn review<D: Disk>(replicas: &Replicas<D>) {
    let (handovers, mut pace) = (&replicas.handovers, Pace::new());
    // The partition epoch of each partition's last request, and when to repeat it.
    let mut asked: BTreeMap<TopicPartition, (i32, u64)> = BTreeMap::new();
    loop {
        handovers.has_news.set(false);
        let (is_slow, mut pause_us) = (replicas.partitions.image().is_slow(replicas.shard.node_id()), ASKED_AGAIN_US);
        let (mut ready, mut behind) = (Vec::new(), BTreeSet::new());
        for id in handovers.open.take() {
            pace.step().await;
            let Ok(partition) = replicas.partitions.get(id) else { continue };
            let now_us = monotonic_us();
            let Some(step) = partition.lead(|leader| leader.hand_over(partition.log.log_end_offset(), is_slow, now_us)).flatten() else {
                continue;
            };
            handovers.open.borrow_mut().insert(id);
            match step {
                Step::Wait(us) => pause_us = pause_us.min(us),
                Step::GaveUp(successor) => behind.extend(partition.should_log_error().then_some(successor)),
                Step::Ask(epoch) if asked.get(&id).is_some_and(|(known, again_us)| *known == epoch && now_us < *again_us) => {}
                Step::Ask(epoch) => {
                    asked.insert(id, (epoch, now_us + ASKED_AGAIN_US));
                    ready.push((id, epoch));
                }
            }
        }
        asked.retain(|id, _| handovers.open.borrow().contains(id));
        if !behind.is_empty() {
            tracing::info!(nodes = ?behind, "a planned change of leader is put off: the next leader does not have all records yet");
        }
        if !ready.is_empty() {
            handovers.ready.borrow_mut().extend(ready);
            handovers.asking.wake();
        }
        let news = handovers.reviewing.wait_until(|| handovers.has_news.get());
        if handovers.open.borrow().is_empty() {
            news.await;
        } else {
            clock::within(Duration::from_micros(pause_us), news).await;
        }
    }
}

async fn ask<D: Disk>(replicas: &Replicas<D>) {
    let handovers = &replicas.handovers;
    loop {
        handovers.asking.wait_until(|| !handovers.ready.borrow().is_empty()).await;
        let ready = handovers.ready.take().into_iter().map(|(partition, partition_epoch)| Handover { partition, partition_epoch });
        let ready = Vec::from_iter(ready);
        for some in ready.chunks(CHANGES_MAX) {
            let request = ControllerRequest::HandOver { leader: replicas.shard.node_id(), ready: some.to_vec() };
            let answer = clock::within(ANSWER_WITHIN, replicas.shard.controller.submit(request)).await;
            tracing::debug!(partitions = some.len(), ?answer, "asked the controller to let the successors lead");
        }
    }
}
