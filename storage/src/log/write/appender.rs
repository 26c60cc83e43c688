//! Executes an append plan: pushes the batch to the journal with its offsets set, copies it into the tail, updates the log's state.
//!
//! Two copies of the bytes, both from where they were received. Synchronous; on an error nothing has changed. A loose batch
//! (`bulk/`) goes to the arena in place of the journal, or only to the tail.

use std::rc::Rc;

use coreline_wire::ids::Position;
use coreline_wire::record::batch::{HEADER_BYTES, patch_base_offset, patch_leader_epoch, patch_log_append_time};
use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::record::{BatchHeader, ValidBatch};

use super::append_plan::{self, AppendPlan, AppendView, Placement};
use super::bulk::loose::{Run, Wait};
use super::bulk::pace::{Arrival, Pace};
use crate::config::{DurabilityClass, LogConfig};
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::journal::{AckAfter, EntryData, EntryHeader, EntryKind, Ticket};
use crate::limits::ALIGNMENT_MIN;
use crate::log::moving::Stage;
use crate::log::producer_state::{BatchMark, PRODUCERS_MAX};
use crate::log::shard_logs::{EVICT_SCAN_MAX, ShardLogs};
use crate::log::state::LogState;
use crate::log::tail::{NoRoom, TailBatch};
use crate::log::{AppendContext, AppendError, Appended, LogInner};

/// After so long without an append, a log begins with small chunks again.
const PAUSE_MS: i64 = 1_000;

/// Appends a batch.
pub(in crate::log) fn append<D: Disk>(
    log: &Rc<LogInner<D>>,
    store: &ShardLogs<D>,
    batch: &ValidBatch,
    ctx: &AppendContext,
) -> Result<Appended, AppendError> {
    store.volume.check()?;
    let may_widen = |bytes| bytes <= store.config.widening_bytes_max && bytes <= log.config.borrow().max_message_bytes as usize;
    // Every bound takes a block.
    if batch.size_bytes() > ALIGNMENT_MIN && (ctx.origin.is_replica() || may_widen(batch.size_bytes())) {
        widen_for(log, store, batch.size_bytes());
    }
    store.memory.reuse_a_slab();
    match try_append(log, store, batch, ctx) {
        Err(Refusal::NoMemory(NoRoom { bytes })) => {
            if bytes > store.memory.pool().budget_bytes() {
                return Err(AppendError::LargerThanSegment { bytes, bytes_max: store.memory.pool().budget_bytes() });
            }
            // Flushed batches make room for new ones.
            // Evict more than this batch needs, so that the next one does not search again.
            store.memory.evict(bytes.max(store.memory.pool().budget_bytes() / 64), EVICT_SCAN_MAX);
            match try_append(log, store, batch, ctx) {
                Err(Refusal::NoMemory(_)) => backpressure(store),
                Err(Refusal::Error(error)) => Err(error),
                Ok(appended) => Ok(appended),
            }
        }
        Err(Refusal::Error(AppendError::Backpressure)) => backpressure(store),
        Err(Refusal::Error(error)) => Err(error),
        Ok(appended) => Ok(appended),
    }
}

/// A follower has to take what its leader has taken, so a bound of this node that the batch could never pass is raised. So is one
/// that the operator has not chosen.
fn widen_for<D: Disk>(log: &LogInner<D>, store: &ShardLogs<D>, bytes: usize) {
    let warn = |setting| tracing::warn!(partition = %log.tp, bytes, "a batch needs more than {setting}: this node exceeds the setting until it restarts");
    if bytes > store.memory.pool().budget_bytes() {
        store.memory.pool().raise_budget(bytes + store.config.tail_budget_bytes);
        warn("tail.memory.bytes");
    }
    if store.journal.widen_for(store.journal_bytes(bytes)) {
        warn("journal.max.bytes");
    }
}

fn backpressure<D: Disk>(store: &ShardLogs<D>) -> Result<Appended, AppendError> {
    store.note_backpressure();
    Err(AppendError::Backpressure)
}

enum Refusal {
    NoMemory(NoRoom),
    Error(AppendError),
}

impl<E: Into<AppendError>> From<E> for Refusal {
    fn from(error: E) -> Self {
        Refusal::Error(error.into())
    }
}

fn try_append<D: Disk>(log: &Rc<LogInner<D>>, store: &ShardLogs<D>, batch: &ValidBatch, ctx: &AppendContext) -> Result<Appended, Refusal> {
    let mut state = log.state.borrow_mut();
    let state = &mut *state;
    if state.closed {
        return Err(if log.moving.stage() >= Stage::Held { AppendError::NotLoaded.into() } else { StorageError::Closed.into() });
    }
    if state.head_missing || state.producers_missing || state.cuts.is_running() {
        return Err(AppendError::NotLoaded.into());
    }
    let config = log.config.borrow();
    let header = batch.header();
    let view = AppendView {
        config: &config,
        producers: &state.producers,
        active: state.segments.active(),
        latest_epoch: state.epochs.latest(),
        salt: log.salt(),
    };
    let place = match append_plan::plan(&view, header, ctx)? {
        AppendPlan::Duplicate(mark) => return Ok(duplicate(state, &mark)),
        AppendPlan::Append(place) => place,
    };
    let bytes = batch.size_bytes();
    // Without markers nobody could end a transaction on a full disk.
    let uses_reserve = ctx.origin.uses_reserve() || header.attributes.is_control();
    if !uses_reserve && !store.space.admits(bytes as u64, store.memory.unflushed()) {
        return Err(AppendError::DiskFull { free_bytes: store.space.free_bytes() }.into());
    }
    if uses_reserve && store.space.is_exhausted() {
        return Err(AppendError::DiskFull { free_bytes: store.space.free_bytes() }.into());
    }
    if !store.journal.try_reserve(store.journal_bytes(bytes)) {
        return Err(AppendError::Backpressure.into());
    }
    let active = state.segments.active();
    // A new segment begins at the log end, also when a gap follows.
    let log_end = active.next_offset;
    let (segment_base, position) = if place.roll { (log_end, 0) } else { (active.base_offset, active.size) };
    let id = store.memory.next_chunk_id();
    // A chunk stays until its last record is flushed, so a log that trickles would hold ever larger ones.
    let has_paused = active.last_append_ms.is_some_and(|last_ms| ctx.now_ms.saturating_sub(last_ms) >= PAUSE_MS);
    let chunk_bytes_max = if has_paused { ALIGNMENT_MIN } else { store.config.tail_chunk_bytes_max };
    let chunk_added =
        state.tail.reserve(store.memory.pool(), id, segment_base, position, bytes, chunk_bytes_max).map_err(Refusal::NoMemory)?;
    let stamped = stamped_header(batch, &place);
    let data = EntryData([&stamped, &batch.bytes()[HEADER_BYTES..]]);
    // A power cut must not take a part of a committed transaction, nor a marker that its coordinator will not send again.
    let is_of_transaction = header.attributes.is_transactional() && !(planted!(MarkerInTopicsClass) && header.attributes.is_control());
    let class = if is_of_transaction { DurabilityClass::Durable } else { config.durability };
    let after = match class {
        _ if class == DurabilityClass::Durable || flush_due(state, &config, &place, ctx.now_ms) => AckAfter::Flush,
        DurabilityClass::Memory => AckAfter::Push,
        _ => store.memory.held_back().map_or(AckAfter::ProcessSafe, AckAfter::Write),
    };
    let entry = EntryHeader {
        partition: log.tp,
        segment_base,
        position: Position::from(position),
        base_offset: place.base_offset,
        last_offset: place.next_offset.previous(),
        leader_epoch: place.leader_epoch,
        kind: EntryKind::Batch,
        is_lone: place.base_offset < state.lone_end,
    };
    let pushed = match is_loose(store, state, class, bytes, ctx.now_ms) {
        true => push_loose(log, store, state, entry, data, (class, after)),
        false => push(store, state, entry, data, (class, after)),
    };
    let Pushed { ticket_first, ticket, class, is_safe } = match pushed {
        Ok(pushed) => pushed,
        Err(error) => {
            state.tail.drop_empty_newest();
            return Err(match error {
                StorageError::Full => AppendError::Backpressure.into(),
                other => other.into(),
            });
        }
    };
    if config.cleanup_policy.compact {
        store.compactable_bytes.set(store.compactable_bytes.get() + bytes as u64);
    }
    if place.roll {
        state.segments.roll();
        store.has_other_changes.set(true);
    }
    // Cannot overflow: the plan keeps a segment below 2^31 bytes.
    let end = position + bytes as u32;
    let held = TailBatch {
        position,
        end,
        base_offset: log_end,
        next_offset: place.next_offset,
        max_timestamp_ms: place.max_timestamp_ms,
        ticket_first,
        ticket,
    };
    state.tail.push(held, data);
    // The image, if one was needed, lies before this batch in the journal.
    state.image_needed = false;
    let interval = config.index_interval_bytes;
    state.segments.active_mut().add_batch(bytes as u32, place.next_offset, place.base_offset, place.max_timestamp_ms, interval, ctx.now_ms);
    state.epochs.observe(place.leader_epoch, place.base_offset);
    if header.has_producer_id() {
        let placed = BatchHeader { base_offset: place.base_offset.get(), max_timestamp: place.max_timestamp_ms, ..*header };
        let marker = EndTransactionMarker::of_batch(header, batch.bytes());
        state.producers_changed |= state.producers.observe(&placed, marker, ctx.now_ms, PRODUCERS_MAX);
    }
    state.last_ticket = ticket;
    state.ack_progress.appended(class, place.next_offset);
    if is_safe {
        state.ack_progress.written(place.next_offset);
    }
    store.note_append(log, ticket, place.next_offset, bytes, class == DurabilityClass::Replicated && !is_safe);
    if chunk_added {
        store.memory.note_chunk(id, log);
    }
    state.debug_check();
    Ok(Appended {
        base_offset: place.base_offset,
        last_offset: place.next_offset.previous(),
        log_append_time_ms: place.log_append_time_ms,
        log_start_offset: state.log_start,
        duplicate: false,
        ticket,
    })
}

/// Whether `flush.messages` or `flush.ms` ask for a flush of this batch, which its class does not.
#[inline(always)]
fn flush_due(state: &mut LogState, config: &LogConfig, place: &Placement, now_ms: i64) -> bool {
    let records = place.next_offset - place.base_offset;
    state.ack_progress.flush_due(records, now_ms, config.flush_messages, config.flush_ms)
}

/// A retry: the original offsets, durable when everything up to now is. The time is the one of the batch that is kept, whoever gave it, as
/// in Kafka.
fn duplicate(state: &LogState, mark: &BatchMark) -> Appended {
    Appended {
        base_offset: mark.base_offset,
        last_offset: mark.last_offset,
        log_append_time_ms: (mark.timestamp_ms >= 0).then_some(mark.timestamp_ms),
        log_start_offset: state.log_start,
        duplicate: true,
        ticket: state.last_ticket,
    }
}

/// The header of the batch with its offset, its epoch and, with `LogAppendTime`, its time.
#[inline(always)]
fn stamped_header(batch: &ValidBatch, place: &Placement) -> [u8; HEADER_BYTES] {
    let mut header = *batch.bytes().first_chunk().expect("a valid batch has a header");
    if let Some(now_ms) = place.log_append_time_ms {
        // The checksum covers the timestamps, so this needs the whole batch in one piece.
        let mut copy = batch.bytes().to_vec();
        patch_log_append_time(&mut copy, now_ms);
        header.copy_from_slice(&copy[..HEADER_BYTES]);
    }
    patch_base_offset(&mut header, place.base_offset.get());
    patch_leader_epoch(&mut header, place.leader_epoch.get());
    header
}

/// What the acknowledgement of a batch depends on.
struct Pushed {
    /// The frames of the first and the last entry that it needs.
    ticket_first: Ticket,
    ticket: Ticket,
    /// The class as which it is acknowledged: its own or a stronger one.
    class: DurabilityClass,
    /// It is of class `Replicated`, outlives the process already, and its producer is not slowed down.
    is_safe: bool,
}

/// Whether a batch gets its journal entry later.
#[inline(always)]
fn is_loose<D: Disk>(store: &ShardLogs<D>, state: &mut LogState, class: DurabilityClass, bytes: usize, now_ms: i64) -> bool {
    let mut pace = store.bulk.pace.borrow_mut();
    // A larger batch would often find no room, and then wait for two flushes.
    let fits_arena = bytes <= store.config.arena_bytes / 4;
    let is_busy = state.loose.intake.is_busy_with(bytes, now_ms);
    let is_weak = class != DurabilityClass::Durable;
    let is_long_behind = is_weak && pace.suits_arena(class, bytes, is_busy && fits_arena);
    let is_short_behind = is_weak && state.loose.intake.gathers_with(bytes, now_ms) && fits_arena && pace.places_short(true);
    let is_behind = (is_long_behind || is_short_behind) && store.journal.ask_for_arena();
    let may_be_short = !is_behind && pace.places_short(false);
    let arrival = Arrival { class, bytes, waiting_bytes: if is_busy && !is_behind || may_be_short { waiting_bytes(state) } else { 0 } };
    // Also for a batch that goes behind, because an announced run counts for one batch.
    let is_long = pace.is_for_placing(arrival, &mut state.loose.streak, || store.disk.now()) || is_behind && is_long_behind;
    let is_bulk = is_long || is_behind || may_be_short && Pace::makes_short_run(arrival, state.loose.was_placed);
    if is_bulk {
        state.loose.is_short = !is_long;
    }
    let follows_loose = state.last_ticket == Ticket::LOOSE && !planted!(CopySkipsLoose);
    follows_loose || is_bulk && !state.loose.is_barred && store.journal.can_hold(store.journal_bytes(bytes))
}

/// The bytes of the active segment that are not acknowledged yet.
#[inline(never)]
fn waiting_bytes(state: &LogState) -> usize {
    let (active, ack_end) = (state.segments.active(), state.ack_progress.ack_end());
    let first = (ack_end < active.next_offset).then(|| state.tail.batches_from_offset(ack_end.max(active.base_offset)).next());
    first.flatten().map_or(0, |(_, batch)| active.size.saturating_sub(batch.position) as usize)
}

/// Pushes the batch to the journal.
#[inline(always)]
fn push<D: Disk>(
    store: &ShardLogs<D>,
    state: &mut LogState,
    entry: EntryHeader,
    data: EntryData<'_>,
    (class, after): (DurabilityClass, AckAfter),
) -> StorageResult<Pushed> {
    let image = if state.image_needed { push_image(store, state, entry, after)? } else { None };
    let ticket = store.journal.push_as(entry, data, after)?;
    store.bulk.journaled_bytes.update(|all| all + data.len() as u64);
    let is_safe = class == DurabilityClass::Replicated && !matches!(after, AckAfter::Write(_)) && store.journal.outlives_process(ticket);
    Ok(Pushed { ticket_first: image.unwrap_or(ticket), ticket, class, is_safe })
}

/// Leaves the batch to the binder. Unless the arena takes it, it is acknowledged when it is durable, whatever its class.
#[inline(never)]
fn push_loose<D: Disk>(
    log: &Rc<LogInner<D>>,
    store: &ShardLogs<D>,
    state: &mut LogState,
    entry: EntryHeader,
    data: EntryData<'_>,
    (class, after): (DurabilityClass, AckAfter),
) -> StorageResult<Pushed> {
    let journal = &store.journal;
    let image = push_image(store, state, entry, after)?;
    let anchor = match state.loose.anchor(store.bulk.covered.get(), journal.completed()) {
        Some(anchor) => anchor,
        None => {
            let anchor = EntryHeader { last_offset: entry.base_offset.previous(), kind: EntryKind::Anchor, ..entry };
            journal.push_as(anchor, b"", after).inspect(|ticket| state.loose.anchored(*ticket))?
        }
    };
    let arena_share = match class {
        DurabilityClass::Durable => None,
        _ => journal.put_in_arena(anchor, &EntryHeader { kind: EntryKind::Loose, ..entry }, data),
    };
    let is_in_arena = arena_share.is_some();
    let wait = if is_in_arena && after != AckAfter::Flush { Wait::Behind } else { Wait::Awaited };
    store.bulk.enlist(log, &mut state.loose, wait, data.len(), || store.disk.now());
    let (from, held_bytes) = (entry.position.get() as u32, journal.room_for(data.len()));
    let run = Run { segment_base: entry.segment_base, from, to: from + data.len() as u32, after: anchor, held_bytes, is_in_arena };
    journal.hold(state.loose.add(run, 2 * store.disk.alignment()));
    if class != DurabilityClass::Durable && journal.is_arena_due() {
        store.bulk.hasten();
    }
    let due = arena_share.and_then(|share| store.bulk.brake.borrow_mut().due(share, data.len(), || store.disk.now()));
    if let Some(due) = due {
        store.acks.put_off(due, log, entry.last_offset.next());
    }
    Ok(Pushed {
        ticket_first: image.map_or(anchor, |image| image.min(anchor)),
        ticket: Ticket::LOOSE,
        class: if is_in_arena { DurabilityClass::Replicated } else { DurabilityClass::Durable },
        is_safe: is_in_arena && due.is_none(),
    })
}

/// Pushes the image of the block that a batch shares with bytes that only the segment has, if there are such.
fn push_image<D: Disk>(store: &ShardLogs<D>, state: &mut LogState, batch: EntryHeader, after: AckAfter) -> StorageResult<Option<Ticket>> {
    let Some(head) = state.written_head.as_ref().filter(|_| state.image_needed && batch.position.get() > 0) else { return Ok(None) };
    debug_assert_eq!((head.segment_base, Position::from(head.end())), (batch.segment_base, batch.position));
    let image = EntryHeader {
        position: Position::from(head.start),
        last_offset: batch.base_offset.previous(),
        kind: EntryKind::BlockImage,
        ..batch
    };
    state.loose.image = store.journal.push_as(image, &head.bytes, after)?;
    Ok(Some(state.loose.image))
}
