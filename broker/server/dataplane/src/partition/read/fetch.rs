//! Reads from partitions for fetch requests. A fetch waits for new records in `watch.rs`.
//!
//! Nothing is copied here: an answer is a list of ranges in memory and in files. Caller: `serve.rs`.

use std::iter::Peekable;
use std::rc::Rc;

use coreline_storage::io::{Disk, Slice};
use coreline_storage::log::ReadPlan;
use coreline_storage::log::read_plan::ReadRequest;
use coreline_storage::{ReadError, ReadSpan};
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};
use futures_util::future::{join, join_all};

use super::read_delay::{Timed, Waited};
use crate::error::storage_error_code;
use crate::metadata::disks::Disks;
use crate::partition::messages::{Ends, FetchPart, Fetched, Grant, Source};
use crate::partition::tier::read::Patience;
use crate::partition::{Partition, PartitionManager};
use crate::request::{Chunk, FileSpan};
use crate::runtime::busy;
use crate::runtime::yield_budget::Pace;
use crate::spare::{BoxedFuture, List, rarely};
use crate::tier::reads::Wanted;

/// Maximum size of an answer in bytes if the store copies records from files.
const COPIED_BYTES_MAX: i32 = 4 << 20;
/// Most parts that are read beside one that waits for the disk.
const READS_AT_ONCE: usize = 30;

/// Reads the parts in order until `max_bytes` are found. The first batch is returned even if it is larger (KIP-74).
pub async fn read<D: Disk>(partitions: &PartitionManager<D>, parts: impl Iterator<Item = &FetchPart>, max_bytes: i32) -> List<Fetched> {
    read_all(partitions, parts.map(|part| (part, Grant::FirstBatch)), Room::new(partitions, max_bytes), Patience::Waits).await
}

/// Whether the rest of a response that is half full is too small for a partition. The disk is read in blocks, so it is left unused.
pub(crate) fn is_sliver(left: i32, max_bytes: i32, wanted: i32) -> bool {
    left < wanted && left < max_bytes / 2
}

/// As [`read`], as far as each part's grant goes. It does not wait for the tier.
pub(crate) fn read_granted<'a, D: Disk>(
    partitions: &PartitionManager<D>,
    parts: impl Iterator<Item = (&'a FetchPart, Grant)>,
    max_bytes: i32,
) -> impl Future<Output = List<Fetched>> {
    Room::new(partitions, max_bytes).read_granted(partitions, parts)
}

/// What is left of the bytes of an answer. `0 <= left <= max_bytes`.
pub(in crate::partition) struct Room {
    max_bytes: i32,
    left: i32,
    /// No part has brought records so far, so the next batch may exceed the limits (KIP-74).
    nothing_yet: bool,
}

impl Room {
    #[inline]
    pub(in crate::partition) fn new<D: Disk>(partitions: &PartitionManager<D>, max_bytes: i32) -> Room {
        // Copied records use memory until the client has received them.
        let copied_max = if partitions.stores().copies_reads() { COPIED_BYTES_MAX } else { i32::MAX };
        let max_bytes = max_bytes.clamp(0, copied_max);
        Room { max_bytes, left: max_bytes, nothing_yet: true }
    }

    /// [`read_granted`] for the rest of the answer.
    pub(in crate::partition) fn read_granted<'a, D: Disk>(
        self,
        partitions: &PartitionManager<D>,
        parts: impl Iterator<Item = (&'a FetchPart, Grant)>,
    ) -> impl Future<Output = List<Fetched>> {
        read_all(partitions, parts, self, Patience::Watches)
    }

    /// The same for one part that may read only from memory, and that [`needs_no_wait`]. `fetched` must be blank.
    #[inline(always)]
    pub(in crate::partition) fn read_at_once<D: Disk>(
        &mut self,
        partitions: &PartitionManager<D>,
        partition: &Result<Rc<Partition<D>>, ErrorCode>,
        part: &FetchPart,
        fetched: &mut Fetched,
    ) {
        match partition {
            Err(code) => fetched.error = *code,
            Ok(partition) => read_memory(partition, part, self.left, self.nothing_yet, fetched),
        }
        if self.is_sliver(part) {
            fetched.unread_bytes = 0;
        }
        self.take(partitions, part, fetched);
    }

    fn is_sliver(&self, part: &FetchPart) -> bool {
        is_sliver(self.left, self.max_bytes, part.want.max_bytes)
    }

    /// Completes the answer of a part, and counts its bytes.
    #[inline(always)]
    fn take<D: Disk>(&mut self, partitions: &PartitionManager<D>, part: &FetchPart, fetched: &mut Fetched) {
        if fetched.error == ErrorCode::CorruptMessage && has_intact_replica(partitions, part.partition) {
            // That one is about to lead (`replication/damage.rs`). After this code the client tries again instead of giving up.
            fetched.error = ErrorCode::KafkaStorageError;
        }
        if fetched.error != ErrorCode::None {
            fetched.leader = partitions.leader_for(part.partition, fetched.error);
        }
        self.left -= fetched.bytes.min(self.left as u64) as i32;
        self.nothing_yet &= fetched.bytes == 0;
        debug_assert!((0..=self.max_bytes).contains(&self.left), "{} of {} bytes are left", self.left, self.max_bytes);
    }
}

/// Whether a read from memory waits neither for the log's transactions nor for the tier.
#[inline(always)]
pub(in crate::partition) fn needs_no_wait<D: Disk>(partition: &Result<Rc<Partition<D>>, ErrorCode>, part: &FetchPart) -> bool {
    let Ok(partition) = partition else { return true };
    (!part.committed_only || partition.log.knows_producers()) && !partition.is_remote(part.want.fetch_offset)
}

async fn read_all<D: Disk>(
    partitions: &PartitionManager<D>,
    parts: impl Iterator<Item = (&FetchPart, Grant)>,
    mut room: Room,
    patience: Patience,
) -> List<Fetched> {
    partitions.metrics().keep_sampling();
    let mut answers = List::default();
    let mut pace = Pace::new();
    let (mut parts, mut early) = (parts.peekable(), Vec::new().into_iter());
    while let Some(((part, grant), read)) = early.next().or_else(|| Some((parts.next()?, None::<Fetched>))) {
        pace.step().await;
        let Room { left, nothing_yet, .. } = room;
        // An early read did not know what the parts before it would take.
        let read = read.filter(|read| read.error == ErrorCode::None && (1..=left as u64).contains(&read.bytes));
        let mut fetched = match (partitions.get(part.partition), read) {
            (Err(code), _) => Fetched::failed(code),
            (Ok(_), Some(read)) => read,
            (Ok(partition), None) if room.is_sliver(part) => {
                Fetched { unread_bytes: 0, ..read_one(&partition, part, Grant::Memory, left, nothing_yet).await }
            }
            (Ok(partition), None)
                if left > 0
                    && grant != Grant::Memory
                    && early.len() == 0
                    && parts.peek().is_some()
                    && partition.log.is_only_on_disk(part.want.fetch_offset) =>
            {
                let rest = i64::from(left) - i64::from(part.want.max_bytes.max(0));
                let both =
                    async { join(read_one(&partition, part, grant, left, nothing_yet), read_early(partitions, &mut parts, rest)).await };
                let (first, others) = Box::pin(both).await;
                early = others.into_iter();
                first
            }
            (Ok(partition), None) => read_one(&partition, part, grant, left, nothing_yet).await,
        };
        // The log has no such offset, or has lost it to local retention during the read.
        if fetched.error == ErrorCode::OffsetOutOfRange
            && let Ok(partition) = partitions.get(part.partition)
            && partition.is_remote(part.want.fetch_offset)
        {
            fetched = rarely(|| read_remote(partitions, &partition, part, left, nothing_yet, patience)).await;
        }
        room.take(partitions, part, &mut fetched);
        answers.push(fetched);
    }
    answers
}

/// Reads the next parts at once, as far as all that they ask for fits into `room` bytes, so that their waits for the disk overlap.
async fn read_early<'a, D: Disk>(
    partitions: &PartitionManager<D>,
    parts: &mut Peekable<impl Iterator<Item = (&'a FetchPart, Grant)>>,
    mut room: i64,
) -> Vec<((&'a FetchPart, Grant), Option<Fetched>)> {
    let fitting = std::iter::from_fn(|| {
        room -= i64::from(parts.peek()?.0.want.max_bytes.max(0));
        parts.next_if(|_| room >= 0)
    });
    let read = |(part, grant): (&'a FetchPart, Grant)| async move {
        let Ok(partition) = partitions.get(part.partition) else { return ((part, grant), None) };
        ((part, grant), Some(read_one(&partition, part, grant, i32::MAX, false).await))
    };
    join_all(fitting.take(READS_AT_ONCE).map(read)).await
}

/// True if another replica is in sync and not known to be damaged.
fn has_intact_replica<D: Disk>(partitions: &PartitionManager<D>, id: TopicPartition) -> bool {
    let image = partitions.image();
    let (disks, isr) = (Disks::of(&image), image.partition(id).map_or(&[][..], |partition| &partition.isr));
    isr.iter().any(|node| *node != partitions.broker && !disks.damaged.contains(&(*node, id)))
}

/// Checks that this replica may answer.
#[inline]
fn check_source<D: Disk>(partition: &Partition<D>, part: &FetchPart) -> Result<(), ErrorCode> {
    let mut epoch = part.want.current_leader_epoch;
    if let Some(closed) = partition.closed() {
        let (want, log) = (&part.want, &partition.log);
        let is_ahead = want.fetch_offset > log.log_end_offset() || want.last_fetched_epoch > log.latest_epoch();
        if closed.is_deleted {
            return Err(ErrorCode::UnknownTopicOrPartition);
        }
        if closed.is_hidden || closed.is_filling() && is_ahead {
            return Err(crate::partition::lifecycle::closed::NOT_YET);
        }
        if closed.takes_any_epoch(crate::time::now_ms()) {
            epoch = LeaderEpoch::NONE;
        }
    }
    if part.source == Source::Leader || partition.leader_to_follow().is_none() {
        return partition.check_epoch(epoch);
    }
    partition.compare_epoch(epoch)?;
    check_follower(partition, part)
}

#[inline(never)]
fn check_follower<D: Disk>(partition: &Partition<D>, part: &FetchPart) -> Result<(), ErrorCode> {
    // A follower in sync has every committed record. Only the leader may tell a consumer that its position is wrong.
    let (want, own) = (&part.want, partition.follower_position(partition.leader_epoch()).ok_or(ErrorCode::NotLeaderOrFollower)?);
    let agrees = || {
        let (epoch, end) = partition.epoch_end_offset(want.last_fetched_epoch);
        want.last_fetched_epoch < LeaderEpoch::ZERO || (epoch == want.last_fetched_epoch && end >= want.fetch_offset)
    };
    let serves = partition.isr().contains(&partition.broker) && (own.start..=own.end).contains(&want.fetch_offset) && agrees();
    if serves { Ok(()) } else { Err(ErrorCode::NotLeaderOrFollower) }
}

/// What a partition says to a consumer, apart from records.
pub(in crate::partition) enum Sight {
    /// Its offsets: the consumer may read here.
    Plain(Ends),
    Failed(ErrorCode),
    /// The consumer's log diverges at the end of this epoch.
    Diverging(Ends, (LeaderEpoch, Offset)),
    /// The consumer is to read from this follower.
    Elsewhere(Ends, BrokerId),
}

#[inline]
pub(in crate::partition) fn sight<D: Disk>(partition: &Partition<D>, part: &FetchPart) -> Sight {
    let (want, log) = (&part.want, &partition.log);
    if let Err(code) = check_source(partition, part) {
        return Sight::Failed(code);
    }
    if part.committed_only && !log.knows_producers() {
        // Every client tries again after this code.
        return Sight::Failed(ErrorCode::KafkaStorageError);
    }
    let ends = Ends {
        high_watermark: partition.high_watermark.get(),
        last_stable_offset: partition.last_stable_offset(),
        log_start_offset: partition.log_start(),
    };
    if want.last_fetched_epoch >= LeaderEpoch::ZERO {
        let (epoch, end) = partition.epoch_end_offset(want.last_fetched_epoch);
        if epoch < LeaderEpoch::ZERO {
            // The client knows an epoch that this log does not know, so the point of divergence is unknown.
            return Sight::Failed(ErrorCode::OffsetOutOfRange);
        }
        if epoch < want.last_fetched_epoch || end < want.fetch_offset {
            return Sight::Diverging(ends, (epoch, end));
        }
    }
    if want.fetch_offset < ends.log_start_offset || want.fetch_offset > log.log_end_offset() {
        return Sight::Failed(ErrorCode::OffsetOutOfRange);
    }
    if let Source::InSync { nearby: Some(replica) } = part.source
        && want.fetch_offset >= log.log_start_offset()
        && partition.lead(|leader| leader.send_consumer_to(replica, want.fetch_offset)) == Some(true)
    {
        partition.tell_watchers();
        return Sight::Elsewhere(ends, replica);
    }
    if ends.are_reached_by(part) && partition.is_cut_off() { Sight::Failed(ErrorCode::NotLeaderOrFollower) } else { Sight::Plain(ends) }
}

/// Fills a blank answer, but not with its records; `limited` if there are some.
#[inline(always)]
fn inspect<D: Disk>(partition: &Partition<D>, part: &FetchPart, answer: &mut Fetched) {
    match sight(partition, part) {
        Sight::Plain(ends) => {
            answer.set_ends(ends);
            answer.limited = !ends.are_reached_by(part);
        }
        Sight::Failed(code) => answer.error = code,
        Sight::Diverging(ends, at) => {
            answer.set_ends(ends);
            answer.diverging = Some(at);
        }
        Sight::Elsewhere(ends, replica) => {
            answer.set_ends(ends);
            answer.preferred_replica = Some(replica);
        }
    }
}

/// The answer of a partition without its records.
fn inspected<D: Disk>(partition: &Partition<D>, part: &FetchPart) -> Fetched {
    let mut answer = Fetched::blank();
    inspect(partition, part, &mut answer);
    answer
}

/// Fills a blank answer with the records that are in memory. Of others it gives the size, as `unread_bytes`.
#[inline(always)]
fn read_memory<D: Disk>(partition: &Partition<D>, part: &FetchPart, budget: i32, at_least_one: bool, answer: &mut Fetched) {
    if part.committed_only {
        partition.unreadable.borrow_mut().get_or_insert_default().unstable.get_or_insert_default();
    }
    inspect(partition, part, answer);
    let (want, log) = (&part.want, &partition.log);
    let most = budget.min(want.max_bytes.max(0)) as u32;
    if !answer.limited || (most == 0 && !at_least_one) {
        return;
    }
    let end = if part.committed_only { answer.last_stable_offset } else { answer.high_watermark };
    let from = want.fetch_offset;
    if from < log.log_start_offset() {
        *answer = Fetched::failed(ErrorCode::OffsetOutOfRange);
        return;
    }
    if let Some(unreadable) = &*partition.unreadable.borrow() {
        answer.waited = unreadable.of_fetch(from, part.committed_only, busy::resumed_us());
    }
    let mut bytes = 0;
    let found = |slice: Slice| {
        bytes += slice.as_ref().len() as u64;
        answer.records.push(Chunk::Tail(slice));
    };
    if let Some(next_offset) = log.read_cached(from, most, end, at_least_one, found)
        && let Some(aborted) = if part.committed_only { log.aborted_cached(from, next_offset) } else { Some(Vec::new()) }
    {
        answer.limited = next_offset < end;
        answer.aborted = aborted;
        answer.bytes = bytes;
        answer.next_offset = next_offset;
        partition.count_fetch(answer.bytes);
        return;
    }
    answer.records = List::default();
    answer.unread_bytes = log.file_bytes_from(from).max(1);
}

async fn read_one<D: Disk>(partition: &Partition<D>, part: &FetchPart, grant: Grant, budget: i32, at_least_one: bool) -> Fetched {
    if part.committed_only {
        partition.knows_transactions().await;
    }
    let (mut answer, want, log) = (Fetched::blank(), &part.want, &partition.log);
    read_memory(partition, part, budget, at_least_one, &mut answer);
    if grant == Grant::Memory || std::mem::take(&mut answer.unread_bytes) == 0 {
        return answer;
    }
    let (from, most) = (want.fetch_offset, budget.min(want.max_bytes.max(0)) as u32);
    let end = if part.committed_only { answer.last_stable_offset } else { answer.high_watermark };
    let at_least_one = at_least_one && grant == Grant::FirstBatch;
    let (log, committed_only, reader) = (log.clone(), part.committed_only, part.reader);
    let request = ReadRequest { offset: from, max_bytes: most, upper: end, at_least_one };
    let read = async move {
        if !at_least_one && log.meets_larger_batch(from, most).await {
            return Ok((ReadPlan::empty(from), Vec::new()));
        }
        match committed_only {
            true => log.read_committed(reader, request).await,
            false => Ok((log.read_for(reader, request).await?, Vec::new())),
        }
    };
    // Boxed, because this future is large and most reads do not need it.
    let read = BoxedFuture::new(read);
    match busy::timed(&mut answer.disk_us, || read).await {
        Ok((plan, aborted)) => {
            answer.limited = plan.next_offset < end;
            answer.aborted = aborted;
            answer.bytes = plan.bytes as u64;
            answer.next_offset = plan.next_offset;
            partition.count_fetch(answer.bytes);
            answer.records = plan.spans.into_iter().map(into_chunk).collect();
            answer
        }
        Err(ReadError::OffsetOutOfRange { .. }) => Fetched::failed(ErrorCode::OffsetOutOfRange),
        // This is logged where connections are refused for the same reason, not for each partition.
        Err(ReadError::Storage(error)) if error.is_out_of_descriptors() => Fetched::failed(storage_error_code(&error)),
        Err(ReadError::Storage(error)) => {
            if partition.should_log_error() {
                tracing::error!(partition = %partition.id, topic = %partition.topic, offset = want.fetch_offset.get(), %error, "read failed");
            }
            Fetched::failed(storage_error_code(&error))
        }
    }
}

/// Records in the tier are offered from memory, so they need no grant.
async fn read_remote<D: Disk>(
    partitions: &PartitionManager<D>,
    partition: &Partition<D>,
    part: &FetchPart,
    budget: i32,
    at_least_one: bool,
    patience: Patience,
) -> Fetched {
    let answer = inspected(partition, part);
    if !answer.limited {
        return answer;
    }
    let upper = if part.committed_only { answer.last_stable_offset } else { answer.high_watermark };
    let wanted = Wanted { from: part.want.fetch_offset, upper, max_bytes: budget.min(part.want.max_bytes.max(0)) as u32, at_least_one };
    partition.read_remote(partitions.tiering.get(), part, wanted, patience, answer).await
}

/// The part of a response for a part of a log.
pub(crate) fn into_chunk(span: ReadSpan) -> Chunk {
    match span {
        ReadSpan::Memory(bytes) => Chunk::Bytes(bytes),
        ReadSpan::File { file, position, len, ahead } => Chunk::File(FileSpan { file, position: position.get(), len, ahead }),
    }
}

impl<D: Disk> Partition<D> {
    /// Begins to time the records up to `end`, whose producer does not wait until they can be read.
    pub(in crate::partition) fn time_unreadable(&self, end: Offset, counts_disk: bool) {
        let from = self.high_watermark.get();
        if from < end && (counts_disk || !self.watchers.borrow().is_empty()) {
            self.unreadable.borrow_mut().get_or_insert_default().uncommitted.begin(|| {
                let since_us = busy::resumed_us();
                Timed { from, end, since_us, follower_wait_us: self.follower_wait.get().read(since_us).0, counts_disk }
            });
        }
    }

    /// Call after each move of the high watermark. The time in which this shard did not run is a stage of the fetch already.
    pub(in crate::partition) fn time_readable(&self, high_watermark: Offset) {
        let Some(unreadable) = &mut *self.unreadable.borrow_mut() else { return };
        let now_us = busy::resumed_us();
        let short = |us: u64| u32::try_from(us).unwrap_or(u32::MAX);
        unreadable.uncommitted.release(high_watermark, now_us, |timed| {
            let (all_us, (reading_us, follower)) = (busy::waited_us(timed.since_us), self.follower_wait.get().read(now_us));
            let follower_us = reading_us.saturating_sub(timed.follower_wait_us).min(all_us);
            let disk_us = if timed.counts_disk { all_us - follower_us } else { 0 };
            Waited { disk_us: short(disk_us), follower_us: short(follower_us), follower, transaction_us: 0 }
        });
        let Some(unstable) = unreadable.unstable.as_mut().filter(|_| self.log.knows_producers()) else { return };
        let stable = self.last_stable_offset();
        unstable.release(stable, now_us, |timed| Waited { transaction_us: short(busy::waited_us(timed.since_us)), ..Waited::default() });
        if stable < high_watermark {
            unstable.begin(|| Timed { from: stable, end: high_watermark, since_us: now_us, follower_wait_us: 0, counts_disk: false });
        }
    }
}
