//! Copies partitions from one shard of one leader: connects, sends what `fetcher_state.rs` says, and appends the answers to the logs.
//!
//! An error of one partition ends only its subscription. A full journal holds back the whole connection, and with it the leader.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use coreline_storage::AppendError;
use coreline_storage::io::Disk;
use coreline_storage::log::producer_state::ProducerAges;
use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};
use coreline_wire::record::ValidBatch;
use coreline_wire::record::batch::{BatchError, Batches, Origin};
use futures_lite::future::or;

use super::Replicas;
use super::fetcher_state::{FetcherState, FollowedPartitions};
use super::messages::{ANSWER, Change, FETCH, Fetch, Histories, News, Records, encode_histories};
use super::places::{self, Doubt, Proof};
use super::silence::{receive, until_due, violation};
use crate::metrics::Counter;
use crate::partition::Partition;
use crate::partition::replica::changes::{Changes, Number};
use crate::partition::replica::divergence::{LogPosition, Mismatch};
use crate::partition::replica::leader::Refusal;
use crate::partition::role::FollowerState;
use crate::peer::{Link, Purpose};
use crate::planted::planted;
use crate::runtime::clock::Alarm;
use crate::runtime::yield_budget::Pace;
use crate::runtime::{ShardId, clock, task_queue};
use crate::time::{self, monotonic_us};

/// Pause before the next connection. It doubles with each failure, up to the second value.
const RECONNECT: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(500));
/// A leader that cannot be reached for this long is logged. A shorter time is normal when a node stops.
const UNREACHABLE_LOGGED_AFTER: Duration = Duration::from_secs(5);
/// Longest time that the other partitions wait for one log to load before its first append.
const LOADING_MAX: Duration = Duration::from_millis(100);
/// After an answer, catching up pauses this long if the flusher is behind, so that replicas in sync find room in journal and memory.
const PRESSED_PAUSE: Duration = Duration::from_millis(10);
/// An append takes about as long as this number of lookups, and one more for each of so many bytes.
const STEPS_OF_AN_APPEND: usize = 4;
const BYTES_PER_STEP: usize = 2048;

/// The other end of a fetcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LeaderShard {
    pub(super) node: BrokerId,
    pub(super) shard: ShardId,
    /// The connection for replicas outside the ISR.
    pub(super) catches_up: bool,
}

/// The batches of one [`Records`].
struct Sent {
    batches: Bytes,
    /// `None` only without batches.
    proof: Option<Proof>,
    /// From the [`News::Arrived`] before them.
    arrival_ms: Option<i64>,
}

/// Why the records of a partition were not appended.
#[derive(Debug, thiserror::Error)]
enum Failure {
    /// The partition has changed meanwhile, or its log is not ready.
    #[error("the partition is not ready")]
    NotNow,
    #[error("the leader has read from offset {from}, but the log ends at {end}")]
    Position { from: Offset, end: Offset },
    #[error("an offset or a leader epoch of the batches from offset {from} on has changed on its way: check the network and the memory")]
    Changed { from: Offset },
    #[error("the leader has sent an invalid batch: {0}")]
    Batch(#[from] BatchError),
    #[error(transparent)]
    Append(#[from] AppendError),
}

/// Runs until the fetcher has no partitions left or replication ends.
pub(super) async fn run<D: Disk>(replicas: Rc<Replicas<D>>, leader: LeaderShard, state: Rc<RefCell<FetcherState>>) {
    let connections = async {
        let (mut pause, mut worked_at, mut is_logged) = (RECONNECT.0, time::now(), false);
        while !state.borrow().is_empty() {
            let ended = match connect(&replicas, leader).await {
                Ok(link) => {
                    let began = time::now();
                    let ended = or(take_answers(&replicas, &link, &state, leader.catches_up), send_fetches(&replicas, &link, &state)).await;
                    link.close();
                    state.borrow_mut().disconnected();
                    if time::now() - began > RECONNECT.1 {
                        (pause, worked_at, is_logged) = (RECONNECT.0, time::now(), false);
                    }
                    ended
                }
                Err(error) => Err(error),
            };
            let Err(error) = ended else { continue };
            if !is_logged && (error.kind() == io::ErrorKind::InvalidData || time::now() - worked_at >= UNREACHABLE_LOGGED_AFTER) {
                tracing::warn!(node = %leader.node, shard = %leader.shard, %error, "cannot copy from a leader, trying again");
                is_logged = true;
            }
            clock::sleep(pause).await;
            pause = (pause * 2).min(RECONNECT.1);
        }
    };
    replicas.unless_stopped(connections).await;
    let removed = replicas.fetchers.borrow_mut().remove(&leader);
    assert!(removed.is_some_and(|removed| Rc::ptr_eq(&removed, &state)), "{leader:?} has had two fetchers at once");
}

async fn connect<D: Disk>(replicas: &Replicas<D>, leader: LeaderShard) -> io::Result<Link> {
    let address = replicas.partitions.image().broker(leader.node).and_then(|broker| Some(broker.node.as_ref()?.address.clone()));
    let address = address.ok_or_else(|| io::Error::other("its address is not known"))?;
    let link = replicas
        .peers
        .dial(&address, Purpose::Replica, leader.shard.0)
        .await
        .map_err(|error| io::Error::other(format!("{address}: {error}")))?;
    match link.other().node_id {
        node if node == leader.node => Ok(link),
        node => Err(io::Error::other(format!("{address} is now node {node}"))),
    }
}

/// Ends without an error when there is no partition left.
async fn send_fetches<D: Disk>(follower: &Replicas<D>, link: &Link, state: &RefCell<FetcherState>) -> io::Result<()> {
    let (changes, mut pace, mut alarm) = (Rc::clone(state.borrow().changes()), Pace::new(), Alarm::default());
    while !state.borrow().is_empty() {
        let now_us = monotonic_us();
        let fetch = state.borrow_mut().fetch(follower, follower.throttles.receiving_pause_us(now_us), now_us);
        if let Some(fetch) = &fetch {
            link.send(FETCH, 0, fetch, histories(follower, fetch).as_slice()).await?;
        }
        pace.steps(1 + fetch.map_or(0, |fetch| fetch.changes.len())).await;
        until_due(&changes, &mut alarm, || Some(state.borrow().fetch_due_us())).await;
    }
    Ok(())
}

/// The raw part of a fetch, if it needs one.
fn histories<D: Disk>(follower: &Replicas<D>, fetch: &Fetch) -> Option<Bytes> {
    let history = |change: &Change| match *change {
        Change::Subscribe { number, partition, .. } => Some((number, follower.partitions.get(partition).ok()?.history()?)),
        _ => None,
    };
    let all: Histories = fetch.changes.iter().filter_map(history).collect();
    (!all.is_empty()).then(|| encode_histories(&all).into())
}

async fn take_answers<D: Disk>(follower: &Replicas<D>, link: &Link, state: &RefCell<FetcherState>, gives_way: bool) -> io::Result<()> {
    let (mut pace, mut alarm) = (Pace::new(), Alarm::default());
    loop {
        let (answer, mut raw) = receive::<Vec<News>>(link, ANSWER, &mut alarm).await?;
        let (bytes, mut told_ms) = (raw.len(), None);
        for news in answer {
            let arrival_ms = told_ms.take();
            let proof = if let News::Proven(_, proof) = news { Some(proof) } else { None };
            match news {
                News::Records(records) if records.bytes > 0 => return Err(violation("an answer has records without a proof".to_owned())),
                News::Proven(records, _) if records.bytes as usize > raw.len() => {
                    return Err(violation(format!("an answer announces {} bytes of records and has {}", records.bytes, raw.len())));
                }
                News::Records(records) | News::Proven(records, _) => {
                    let sent = Sent { batches: raw.split_to(records.bytes as usize), proof, arrival_ms };
                    take_records(follower, state, records, sent, &mut pace).await;
                }
                News::Ended { number, why } => take_end(follower, state, number, why),
                News::Arrived { by_ms } => told_ms = Some(by_ms),
                News::Lone { number, end } => {
                    if let Some((id, epoch)) = state.borrow().resolve(number)
                        && let Ok(partition) = follower.partitions.get(id)
                        && partition.following(epoch).is_some()
                    {
                        partition.note_lone_end(end);
                    }
                }
                News::Producers { number, known_from, recent_from } => {
                    if let Some((id, epoch)) = state.borrow().resolve(number)
                        && let Ok(partition) = follower.partitions.get(id)
                    {
                        partition.learn_ages(epoch, ProducerAges { known_from, recent_from });
                    }
                }
            }
            pace.step().await;
        }
        follower.shard.metrics.add(Counter::ReplicaBytesReceived, bytes as u64);
        state.borrow_mut().took_answer(bytes);
        if gives_way {
            follower.shard.quotas.objective.caught_up(bytes as u64);
        }
        if gives_way && bytes > 0 && follower.partitions.stores().is_pressed() {
            clock::sleep(PRESSED_PAUSE).await;
        }
        pace.steps(STEPS_OF_AN_APPEND).await;
    }
}

fn take_end<D: Disk>(follower: &Replicas<D>, state: &RefCell<FetcherState>, number: Number, why: Refusal) {
    let Some((id, epoch)) = state.borrow().resolve(number) else { return };
    state.borrow_mut().failed(number, monotonic_us());
    if let (Refusal::Mismatch(mismatch), Ok(partition)) = (why, follower.partitions.get(id)) {
        follower.repairs.repair(partition, epoch, mismatch);
    }
}

async fn take_records<D: Disk>(follower: &Replicas<D>, state: &RefCell<FetcherState>, records: Records, sent: Sent, pace: &mut Pace) {
    let Some((id, epoch)) = state.borrow().resolve(records.number) else { return };
    let Ok(partition) = follower.partitions.get(id) else { return };
    if partition.is_throttled_follower(follower.shard.node_id()) {
        follower.throttles.received(records.bytes, monotonic_us());
    }
    let objective = &follower.shard.quotas.objective;
    // Only a replica in sync keeps producers waiting.
    let is_timed = objective.us().is_some() && records.bytes > 0 && partition.isr().contains(&follower.shard.node_id());
    let began_us = is_timed.then(monotonic_us);
    match append_all(follower, &partition, state, records, sent, pace).await {
        Ok(()) => {
            if let Some(began_us) = began_us {
                follower.probe.borrow_mut().appended(id, partition.log.log_end_offset(), began_us);
                follower.note_stored(&partition);
            }
            let leader = FollowerState { epoch, high_watermark: records.high_watermark, log_start: records.log_start };
            partition.learn(leader);
            partition.flush_copy(leader);
            follower.repairs.follow_log_start(&partition);
            state.borrow_mut().succeeded(records.number);
        }
        Err(failure) => {
            state.borrow_mut().failed(records.number, monotonic_us());
            if matches!(failure, Failure::NotNow) {
                return;
            }
            follower.shard.metrics.inc(Counter::ReplicaErrors);
            if partition.should_log_error() {
                tracing::error!(partition = %id, topic = %partition.topic, error = %failure, "cannot append the leader's records, trying again");
            }
        }
    }
}

async fn append_all<D: Disk>(
    follower: &Replicas<D>,
    partition: &Rc<Partition<D>>,
    state: &RefCell<FetcherState>,
    Records { number, from, bytes, high_watermark, log_start }: Records,
    Sent { batches, proof, arrival_ms }: Sent,
    pace: &mut Pace,
) -> Result<(), Failure> {
    // The partition may pass to the other connection during a wait, in the same leader epoch.
    let epoch = &|| Ok::<_, Failure>(state.borrow().resolve(number).ok_or(Failure::NotNow)?.1);
    let own = partition.follower_position(epoch()?).ok_or(Failure::NotNow)?;
    let mut is_empty = own.start == own.end;
    if !state.borrow().continues(partition.id, own, from) {
        return Err(Failure::Position { from, end: own.end });
    }
    if let Some(proof) = proof.filter(|_| !planted!(PlacesUnchecked)) {
        places::check(&batches, from, proof).map_err(|doubt| match doubt {
            Doubt::Changed => Failure::Changed { from },
            Doubt::Gap => Failure::NotNow,
        })?;
    }
    for batch in Batches::new(batches) {
        let batch = batch?.1.validate(Origin::Log)?;
        let base_offset = Offset::new(batch.header().base_offset);
        let is_first = std::mem::take(&mut is_empty);
        if is_first && base_offset < own.end {
            // The log was begun at an offset inside this batch.
            follower.repairs.repair(Rc::clone(partition), epoch()?, Mismatch::StartAt(base_offset));
            return Err(Failure::NotNow);
        }
        if is_first && base_offset.min(log_start) > own.end {
            // If it were elected with a gap before this batch, consumers would skip what the tier or another replica has there.
            follower.repairs.repair(Rc::clone(partition), epoch()?, Mismatch::StartAt(base_offset.min(log_start)));
            return Err(Failure::NotNow);
        }
        // No election counts on a replica that lacks committed records, so it can be emptied.
        if partition.meets_compacted(batch.header())
            && partition.log.log_end_offset() < high_watermark
            && Box::pin(partition.may_miss_deletions()).await
        {
            follower.repairs.repair(Rc::clone(partition), epoch()?, Mismatch::StartAt(log_start));
            return Err(Failure::NotNow);
        }
        append(partition, epoch, &batch).await?;
        if let Some(arrival_ms) = arrival_ms {
            partition.log.backdate(arrival_ms);
        }
        pace.steps(STEPS_OF_AN_APPEND + batch.size_bytes() / BYTES_PER_STEP).await;
    }
    if bytes > 0 && epoch().is_ok() {
        state.borrow_mut().copied(partition.id, partition.log.log_end_offset());
    }
    Ok(())
}

async fn append<D: Disk>(
    partition: &Partition<D>,
    epoch: &impl Fn() -> Result<LeaderEpoch, Failure>,
    batch: &ValidBatch,
) -> Result<(), Failure> {
    loop {
        match partition.append_from_leader(epoch()?, batch).ok_or(Failure::NotNow)? {
            Err(AppendError::Backpressure) => {
                partition.log.wait_space(batch.size_bytes()).await.map_err(AppendError::Storage)?;
                // Producers that wait for the same space go first.
                task_queue::reactor_turn().await;
            }
            // The load logs its own errors.
            Err(AppendError::NotLoaded) => partition.load_within(LOADING_MAX).await.and_then(Result::ok).ok_or(Failure::NotNow)?,
            appended => return Ok(appended?),
        }
    }
}

impl<D: Disk> Replicas<D> {
    /// Counts the appends of a follower as requests, if the one that is being timed is stored now.
    fn note_stored(&self, partition: &Partition<D>) {
        if let Some(timed) = self.probe.borrow_mut().stored(partition.id, partition.ack_end.get()) {
            self.shard.quotas.objective.copied(timed.appends, timed.began_us, monotonic_us());
        }
    }
}

impl<D: Disk> FollowedPartitions for Replicas<D> {
    fn position(&self, id: TopicPartition, epoch: LeaderEpoch) -> Option<LogPosition> {
        let partition = self.partitions.get(id).ok()?;
        // Its high watermark may just have reached the leader's log start.
        self.repairs.follow_log_start(&partition);
        self.note_stored(&partition);
        partition.follower_position(epoch)
    }

    fn report_to(&self, id: TopicPartition, number: Number, changes: &Rc<Changes>) {
        if let Ok(partition) = self.partitions.get(id) {
            partition.report_to(number, changes);
        }
    }
}
