//! `IsrKeeper`: asks the controller for the ISR changes that `partition/isr/mod.rs` proposes, with one request of a shard at a time.
//!
//! Replicas that are ready to join are handled at once. Lag is found by a round over the partitions that are not at rest, which also
//! repeats open requests. The result is never taken from the answer, only from the published metadata. Changes of the slack
//! (`partition/replica/majority.rs`) take the same way, in a request of their own.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::ids::BrokerId;

use super::Replicas;
use super::late_followers::LateFollowers;
use crate::controller::{ControllerRequest, ControllerResponse, IsrChange};
use crate::partition::Partition;
use crate::partition::election::doubt::Surroundings;
use crate::partition::isr::{LagLimit, Registration};
use crate::partition::replica::leader::LeaderState;
use crate::runtime::clock;
use crate::runtime::credits::WakerCell;
use crate::runtime::yield_budget::Pace;
use crate::time::{self, monotonic_us};

/// Longest time between two rounds.
const ROUND_EVERY: Duration = Duration::from_millis(500);
/// Most partitions in one request. Further ones go into the next.
pub(super) const CHANGES_MAX: usize = 5_000;
/// A request without an answer is repeated after this time.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// Pause after a failure or a refusal, each of which may be a record in the metadata log.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Longest wait of a leader in doubt for the other replicas, however long a broker's session is.
const PATIENCE_MAX_MS: u32 = 5_000;

/// The partitions to look at.
#[derive(Default)]
pub(super) struct IsrKeeper {
    candidates: RefCell<BTreeSet<TopicPartition>>,
    /// The partitions of the next round, each at most once.
    watched: RefCell<Vec<TopicPartition>>,
    /// Gets some of them.
    pub(super) sample: super::late::Sample,
    wants_round: Cell<bool>,
    task: WakerCell,
}

impl IsrKeeper {
    pub(super) fn look_at(&self, id: TopicPartition) {
        self.candidates.borrow_mut().insert(id);
        self.task.wake();
    }

    /// Puts a partition into the rounds until it is at rest.
    pub(super) fn watch<D: Disk>(&self, partition: &Partition<D>) {
        if partition.replica_count() > 1 && !partition.is_watched.replace(true) {
            self.watched.borrow_mut().push(partition.id);
            self.sample.offer(partition.id);
        }
    }

    pub(super) fn look_at_all(&self) {
        self.wants_round.set(true);
        self.task.wake();
    }
}

/// Runs until it is cancelled.
pub(super) async fn run<D: Disk>(replicas: Rc<Replicas<D>>) {
    let (keeper, mut pace) = (&replicas.keeper, Pace::new());
    let lag_max = Duration::from_millis(replicas.shard.config.replica_lag_time_max_ms.unsigned_abs());
    let (mut round_at, mut logged, mut late) = (time::now(), Vec::new(), LateFollowers::default());
    loop {
        let has_work = || keeper.wants_round.get() || !keeper.candidates.borrow().is_empty();
        clock::within(round_at.saturating_duration_since(time::now()), keeper.task.wait_until(has_work)).await;
        let mut ids = keeper.candidates.take();
        if time::now() >= round_at {
            round_at = time::now() + ROUND_EVERY.min(lag_max / 4);
            for id in keeper.watched.borrow_mut().drain(..) {
                ids.extend(replicas.partitions.get(id).inspect(|partition| partition.is_watched.set(false)).map(|_| id));
            }
        }
        let partitions = match keeper.wants_round.take() {
            true => replicas.partitions.all(),
            false => ids.into_iter().filter_map(|id| replicas.partitions.get(id).ok()).collect(),
        };
        let (mut changes, mut slacks, mut lagging) = (Vec::new(), Vec::new(), BTreeSet::new());
        for partition in partitions {
            pace.step().await;
            if partition.is_in_doubt() {
                keeper.watch(&partition);
                changes.extend(hand_over(&replicas, &partition));
            }
            late.gather(&replicas.shard, &partition);
            let change = propose(&replicas, &partition, lag_max);
            if partition.as_leader(|leader| leader.is_at_rest(partition.log.log_end_offset())) == Some(false) {
                keeper.watch(&partition);
            }
            let Some(change) = change else { continue };
            if let Some(slack) = partition.as_leader(LeaderState::proposed_slack).flatten() {
                slacks.push((change, slack));
                continue;
            }
            lagging.extend(partition.isr().iter().copied().filter(|id| change.isr.iter().all(|(member, _)| member != id)));
            changes.push(change);
        }
        late.judge(&replicas.shard);
        changes.sort_unstable_by_key(|change| change.partition);
        // A request is repeated for as long as there is no controller, and logged once.
        if !lagging.is_empty() && changes != logged {
            tracing::warn!(nodes = ?lagging, partitions = changes.len(), "removing followers from the ISR: not caught up within {lag_max:?}, or cut off");
            logged.clone_from(&changes);
        }
        for some in changes.chunks(CHANGES_MAX) {
            if !submit(&replicas, some.to_vec()).await {
                clock::sleep(RETRY_AFTER).await;
            }
        }
        for some in slacks.chunks(CHANGES_MAX) {
            let (broker, broker_epoch) = (replicas.shard.node_id(), replicas.peers.identity().get().broker_epoch);
            if !is_accepted(&replicas, ControllerRequest::AlterSlacks { broker, broker_epoch, changes: some.to_vec() }).await {
                clock::sleep(RETRY_AFTER).await;
            }
        }
    }
}

/// How long a leader in doubt waits for the other replicas.
pub(super) fn patience_us<D: Disk>(replicas: &Replicas<D>) -> u64 {
    u64::from(replicas.shard.config.broker_session_timeout_ms.unsigned_abs().min(PATIENCE_MAX_MS)) * 1000
}

fn hand_over<D: Disk>(replicas: &Replicas<D>, partition: &Partition<D>) -> Option<IsrChange> {
    let (image, disks) = (replicas.partitions.image(), replicas.disks.borrow());
    // After a clean election the controller would take the lead back from a disk that is full or hangs.
    let is_clean = image.partition(partition.id).is_some_and(|known| known.unclean_epoch != known.leader_epoch);
    let is_unwanted = |id| disks.damaged.contains(&(id, partition.id)) || is_clean && disks.refuses(id, partition.id);
    // With a slack, such a replica may be the only one with all committed records. `able` runs while the comparison is borrowed.
    let is_comparing = partition.is_comparing();
    let is_unfit = |id| disks.is_offline(id, partition.id) || is_unwanted(id) && !is_comparing;
    let able = |id| image.broker(id).filter(|node| node.is_active() && !is_unfit(id)).map(|node| node.epoch);
    let change = partition.handover(&Surroundings { able: &able, now_us: monotonic_us(), patience_us: patience_us(replicas) })?;
    let (node, log_end) = (change.isr[0].0, partition.log.log_end_offset());
    if partition.is_comparing() {
        tracing::debug!(partition = %partition.id, topic = %partition.topic, %log_end, %node, "comparing logs: asking for a leader");
    } else if partition.should_log_error() {
        tracing::warn!(partition = %partition.id, topic = %partition.topic, %log_end, "node {node} has more records: handing leadership to it");
    }
    Some(change)
}

fn propose<D: Disk>(replicas: &Replicas<D>, partition: &Partition<D>, lag_max: Duration) -> Option<IsrChange> {
    let min_isr = partition.as_leader(|leader| leader.min_isr())?;
    let (image, disks, isr) = (replicas.partitions.image(), replicas.disks.borrow(), partition.isr());
    let needed = if partition.uses_reserve() { min_isr } else { 1 };
    let is_barred = |id: BrokerId| disks.stays_out((id, partition.id), &isr, needed) || disks.damaged.contains(&(id, partition.id));
    let set_aside = replicas.set_aside.borrow();
    let is_spared =
        || image.partition(partition.id).is_some_and(|known| image.can_spare(&disks, (partition.id, known), min_isr, &set_aside));
    let registration = |id: BrokerId| {
        let stays_aside = set_aside.contains(&id) && is_spared();
        let may_join = !is_barred(id) && !stays_aside;
        image.broker(id).map(|broker| Registration { epoch: broker.epoch, may_join: may_join && broker.is_active() })
    };
    let limit = LagLimit { now_us: monotonic_us(), max_us: u64::try_from(lag_max.as_micros()).unwrap_or(u64::MAX) };
    let change = partition.lead(|leader| {
        let usual = leader.isr_change(partition.id, partition.log.log_end_offset(), limit, registration);
        usual.or_else(|| leader.slack_change(partition.id, limit.now_us, registration, |isr| partition.slack_with(isr)))
    })??;
    // A replica that counts from now on must not wait among those that catch up.
    partition.tell_watchers();
    Some(change)
}

/// True if the controller has accepted all changes.
pub(super) async fn submit<D: Disk>(replicas: &Replicas<D>, changes: Vec<IsrChange>) -> bool {
    let (broker, broker_epoch) = (replicas.shard.node_id(), replicas.peers.identity().get().broker_epoch);
    is_accepted(replicas, ControllerRequest::AlterPartitions { broker, broker_epoch, changes }).await
}

async fn is_accepted<D: Disk>(replicas: &Replicas<D>, request: ControllerRequest) -> bool {
    match clock::within(ANSWER_WITHIN, replicas.shard.controller.submit(request)).await {
        Some(Ok(ControllerResponse::AlterPartitions(results))) => {
            if let Some(Err(refusal)) = results.iter().find(|result| result.is_err()) {
                tracing::debug!(?refusal, "the controller refused a change of an ISR");
            }
            results.iter().all(Result::is_ok)
        }
        other => {
            tracing::debug!(answer = ?other, "no answer to a change of an ISR");
            false
        }
    }
}
