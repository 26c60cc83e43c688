//! Serves one replica connection as the leader: takes the follower's fetches, reads what `session_state.rs` asks for, and sends it.
//!
//! Records go from the log's memory or its files to the socket without a copy. Old records that are paced for the sake of producers are
//! read into memory, piece by piece: reading ahead would keep the device busy in bursts. So are those that need a sum (`places.rs`).

use std::cell::RefCell;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_storage::log::producer_state::ProducerAges;
use coreline_storage::log::read_plan::ReadRequest;
use coreline_storage::log::{ReadPlan, Reader};
use coreline_storage::{ReadError, StorageError};
use coreline_wire::TopicPartition;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::record::places::PlaceSum;
use futures_lite::future::or;

use super::Replicas;
use super::messages::{ANSWER, Change, FETCH, Fetch, Histories, News, decode_histories};
use super::places::{Gaps, Proof};
use super::session_state::{LedPartitions, Read, SessionState, Step};
use super::silence::{receive, until_due, violation};
use crate::metrics::Counter;
use crate::net::lend::Borrower;
use crate::net::send::{Waits, send_all};
use crate::partition::Partition;
use crate::partition::read::fetch::into_chunk;
use crate::partition::replica::changes::Changes;
use crate::partition::replica::divergence::LogPosition;
use crate::partition::replica::leader::{LeaderState, Refusal, Subscriber};
use crate::partition::replica::subscribers::Standing;
use crate::peer::{Link, frame_head};
use crate::request::Chunk;
use crate::runtime::clock::Alarm;
use crate::runtime::yield_budget::Pace;
use crate::time::{monotonic_us, now_ms};

/// Handling a message takes about as long as this number of lookups.
const STEPS_OF_A_MESSAGE: usize = 16;
/// A follower is told the arrival of records that are older than this. For newer ones its own time is near enough.
const OLD_AFTER_MS: i64 = 1_000;
/// How long an answer waits for the producers of a log.
const LOAD_WITHIN: Duration = Duration::from_millis(100);

/// Runs until the connection or replication ends.
pub(super) async fn serve<D: Disk>(replicas: Rc<Replicas<D>>, link: Link, number: u64) {
    let (follower, leader) = (link.other().node_id, &*replicas);
    let state =
        RefCell::new(SessionState::new(follower, link.other().broker_epoch, number, monotonic_us()).within(Rc::clone(&leader.windows)));
    match replicas.unless_stopped(or(take_fetches(leader, &link, &state), send_answers(leader, &link, &state))).await {
        Some(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
            tracing::warn!(node = %follower, %error, "closed a follower's connection")
        }
        Some(Err(error)) => tracing::debug!(node = %follower, %error, "a follower's connection has ended"),
        None => {}
    }
    link.close();
    let (mut state, mut pace) = (state.into_inner(), Pace::new());
    while state.end_one(leader) {
        pace.step().await;
    }
}

async fn take_fetches<D: Disk>(leader: &Replicas<D>, link: &Link, state: &RefCell<SessionState>) -> io::Result<Infallible> {
    let (mut pace, mut alarm) = (Pace::new(), Alarm::default());
    loop {
        let (fetch, raw) = receive::<Fetch>(link, FETCH, &mut alarm).await?;
        let histories = if raw.is_empty() { Ok(Histories::new()) } else { decode_histories(&raw) };
        let histories = histories.map_err(|why| violation(format!("the histories after a fetch {why}")))?;
        // The follower has to connect again, because only its current broker epoch can join an ISR.
        if leader.partitions.image().broker(link.other().node_id).is_some_and(|node| node.epoch > link.other().broker_epoch) {
            return Err(io::Error::other("the follower has registered again"));
        }
        let now_us = monotonic_us();
        state.borrow_mut().measure(|| Some(link.counts()?.round_trip_us.into()), now_us);
        state.borrow_mut().confirm(fetch.taken, fetch.pause_us, now_us).map_err(violation)?;
        for change in fetch.changes {
            take_change(leader, &mut state.borrow_mut(), change, &histories).map_err(violation)?;
            pace.step().await;
        }
        pace.steps(STEPS_OF_A_MESSAGE).await;
    }
}

/// A follower that has more than a leader in doubt must keep its records, so it is not told where the logs differ.
fn take_change<D: Disk>(leader: &Replicas<D>, state: &mut SessionState, change: Change, histories: &Histories) -> Result<(), String> {
    if let Change::Subscribe { number, partition, epoch, position } = change
        && let Ok(replica) = leader.partitions.get(partition)
    {
        let who = state.who(number);
        if replica.compare_with(who, epoch, position, &leader.partitions.image()) {
            leader.keeper.look_at(partition);
        }
        if replica.is_outdone_by(who, epoch, position, histories.get(&number)) {
            leader.keeper.look_at(partition);
            return state.put_off(number, position.end, replica.start_owed_by(who.replica));
        }
    }
    state.change(change, leader)
}

async fn send_answers<D: Disk>(leader: &Replicas<D>, link: &Link, state: &RefCell<SessionState>) -> io::Result<Infallible> {
    let (changes, borrower) = (Rc::clone(state.borrow().changes()), Borrower::new(&leader.shard.config));
    let allowed_us = || if state.borrow().has_throttled() { leader.throttles.sending_allowed_us(monotonic_us()) } else { 0 };
    let (mut news, mut chunks, mut pace) = (Vec::new(), VecDeque::new(), Pace::new());
    let (objective, mut paced, mut alarm) = (&leader.shard.quotas.objective, None, Alarm::default());
    loop {
        until_due(&changes, &mut alarm, || state.borrow().answer_due_us(allowed_us())).await;
        let now_us = monotonic_us();
        paced = state.borrow().is_catching_up().then(|| paced.take().unwrap_or_else(|| objective.share_pace()));
        state.borrow_mut().set_pace(|| objective.catch_up_rate(now_us), now_us);
        // Asked also without a waiting replica, because this answer may find one.
        state.borrow_mut().begin_answer(leader.throttles.sending_allowed_us(now_us), now_us);
        while let Some(step) = { state.borrow_mut().step(leader) } {
            if let Step::Read(read) = &step
                && state.borrow().owes_ages(read)
                && let Some(ages) = Box::pin(producer_ages(leader, read.partition)).await
            {
                news.extend(state.borrow_mut().tell_ages(read, ages));
            }
            let next = match step {
                Step::Tell(news) => news,
                Step::Read(read) => {
                    let partition = leader.partitions.get(read.partition).ok();
                    let end = partition.as_ref().filter(|_| link.other().has_safety()).and_then(|partition| partition.lone_end_to_tell());
                    news.extend(end.map(|end| News::Lone { number: read.number, end }));
                    let records = add_records(leader, partition.as_ref(), state, &read, &mut chunks).await;
                    // An import appends records that came long ago.
                    let is_imported = || partition.as_ref().is_some_and(|partition| partition.closed().is_some());
                    if (read.from < read.standing.high_watermark || is_imported()) && link.other().has_safety() {
                        let last = state.borrow().last_sent(read.number);
                        let arrival_ms = partition.zip(last).and_then(|(partition, last)| partition.log.arrival_ms(last));
                        news.extend(arrival_ms.filter(|by_ms| now_ms() - by_ms > OLD_AFTER_MS).map(|by_ms| News::Arrived { by_ms }));
                    }
                    records
                }
            };
            news.push(next);
            pace.steps(2).await;
        }
        if state.borrow_mut().end_answer() {
            let bytes = chunks.iter().map(Chunk::len).sum();
            chunks.push_front(Chunk::Bytes(frame_head(ANSWER, 0, &news, bytes)));
            news.clear();
            send_all(link.transport(), &borrower, &mut chunks, &mut Waits::default(), |_| {}).await?;
            leader.shard.metrics.add(Counter::ReplicaBytesSent, bytes as u64);
        }
        pace.steps(STEPS_OF_A_MESSAGE).await;
    }
}

/// `None` while the log is still being loaded, as after a start.
async fn producer_ages<D: Disk>(leader: &Replicas<D>, id: TopicPartition) -> Option<ProducerAges> {
    let partition = leader.partitions.get(id).ok()?;
    if let known @ Some(_) = partition.log.producer_ages(now_ms()) {
        return known;
    }
    partition.load_within(LOAD_WITHIN).await?.ok()?;
    partition.log.producer_ages(now_ms())
}

async fn add_records<D: Disk>(
    leader: &Replicas<D>,
    partition: Option<&Rc<Partition<D>>>,
    state: &RefCell<SessionState>,
    read: &Read,
    chunks: &mut VecDeque<Chunk>,
) -> News {
    let before = chunks.len();
    let (mut found, mut proof) = (None, None);
    if let Some(partition) = &partition {
        match read_log(partition, read, chunks).await {
            Ok((next, source)) => {
                let (mut places, mut bytes) = (Some(PlaceSum::default()), 0);
                for chunk in chunks.range(before..) {
                    bytes += chunk.len();
                    match (&mut places, chunk.memory()) {
                        (Some(places), Some(piece)) => places.add(piece),
                        _ => places = None,
                    }
                }
                found = u32::try_from(bytes).ok().map(|bytes| (next, bytes));
                if let (Some(places), Source::Segment) = (&places, source) {
                    state.borrow_mut().saw(read, places.offsets() < next - read.from);
                }
                let unbroken = || Proof::Unbroken { epoch: partition.log.leader_epoch_at(read.from), end: next };
                proof = Some(places.map_or_else(unbroken, |places| Proof::Sum(places.sum())));
            }
            // Retention or a deletion came in between.
            Err(ReadError::OffsetOutOfRange { .. } | ReadError::Storage(StorageError::Closed)) => {}
            Err(error) => {
                leader.shard.metrics.inc(Counter::ReplicaErrors);
                if partition.should_log_error() {
                    tracing::error!(partition = %partition.id, topic = %partition.topic, offset = %read.from, %error, "cannot read for a follower");
                }
            }
        }
    }
    if let Some((_, bytes)) = found.filter(|_| read.is_paced) {
        leader.shard.quotas.objective.caught_up(bytes.into());
    }
    let news = state.borrow_mut().have_read(read, found, leader);
    match news {
        News::Ended { .. } => chunks.truncate(before),
        News::Records(records) if read.standing.throttled && partition.is_some_and(|partition| partition.is_throttled_leader()) => {
            leader.throttles.sent(records.bytes, monotonic_us());
        }
        News::Records(_) | News::Producers { .. } | News::Proven(..) | News::Lone { .. } | News::Arrived { .. } => {}
    }
    match (news, proof) {
        (News::Records(records), Some(proof)) => News::Proven(records, proof),
        _ => news,
    }
}

/// Where a read has found its batches.
#[derive(Clone, Copy)]
enum Source {
    Tail,
    Segment,
}

/// Adds whole batches to `chunks` and returns the offset after them.
async fn read_log<D: Disk>(partition: &Partition<D>, read: &Read, chunks: &mut VecDeque<Chunk>) -> Result<(Offset, Source), ReadError> {
    let (log, Standing { high_watermark, log_end, .. }) = (&partition.log, read.standing);
    if let Some(next) = log.read_cached(read.from, read.max_bytes, log_end, true, |slice| chunks.push_back(Chunk::Tail(slice))) {
        return Ok((next, Source::Tail));
    }
    let request = ReadRequest { offset: read.from, max_bytes: read.max_bytes, upper: log_end, at_least_one: true };
    let mut plan = ReadPlan::empty(read.from);
    if !read.is_paced && read.gaps == Gaps::NoneSeen {
        // Only a read that stays below the high watermark can use `sendfile`, and its proof names one epoch.
        let (_, epoch_end) = log.epoch_end_offset(log.leader_epoch_at(read.from), log.latest_epoch());
        let upper = if read.from < high_watermark { high_watermark } else { log_end }.min(epoch_end);
        plan = Box::pin(log.read_for(Reader::Sendfile, ReadRequest { upper, ..request })).await?;
    }
    // Also if compaction has left nothing below that offset.
    if plan.bytes == 0 {
        plan = Box::pin(log.read_for(Reader::Once, request)).await?;
    }
    chunks.extend(plan.spans.into_iter().map(into_chunk));
    Ok((plan.next_offset, Source::Segment))
}

impl<D: Disk> LedPartitions for Replicas<D> {
    fn subscribe(
        &self,
        id: TopicPartition,
        who: Subscriber,
        epoch: LeaderEpoch,
        at: LogPosition,
        changes: &Rc<Changes>,
    ) -> Result<Offset, Refusal> {
        let partition = self.partitions.get(id).map_err(|_| Refusal::NotLeader)?;
        let from = partition.subscribe(who, epoch, at, changes)?;
        self.look_for_candidate(&partition);
        Ok(from)
    }

    fn progress(&self, id: TopicPartition, who: Subscriber, ack_end: Offset, log_start: Offset) {
        if let Ok(partition) = self.partitions.get(id) {
            partition.lead(|leader| leader.progress(who, ack_end, log_start, partition.log.log_end_offset(), monotonic_us()));
            self.look_for_candidate(&partition);
        }
    }

    fn unsubscribe(&self, id: TopicPartition, who: Subscriber) {
        if let Ok(partition) = self.partitions.get(id) {
            partition.unsubscribe(who);
            self.keeper.watch(&partition);
        }
    }

    fn standing(&self, id: TopicPartition, who: Subscriber) -> Option<Standing> {
        let partition = self.partitions.get(id).ok()?;
        let mut standing = partition.standing(who)?;
        standing.in_sync = standing.in_sync || !standing.throttled && self.is_kept_out(&partition, who.replica);
        // A full disk would refuse records. It still has to learn the log start offset, which makes room.
        let is_full = self.disks.borrow().refuses(who.replica, id) && !partition.uses_reserve();
        let is_spared = is_full && partition.as_leader(|leader| leader.counts(who.replica)) == Some(false);
        Some(if is_spared { Standing { log_end: standing.log_start, ..standing } } else { standing })
    }
}

impl<D: Disk> Replicas<D> {
    /// Lets the ISR keeper look at a partition in its next round, or at once if a replica is ready to join or the slack has to change.
    pub(super) fn look_for_candidate(&self, partition: &Partition<D>) {
        self.keeper.watch(partition);
        let has_change = |leader: &LeaderState| leader.has_candidate() || leader.due_slack().is_some();
        if partition.as_leader(has_change).unwrap_or_else(|| partition.is_in_doubt()) {
            self.keeper.look_at(partition.id);
        }
    }
}
