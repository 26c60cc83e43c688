//! `LogsState`: what the storing floor writes when, and when a batch may be acknowledged. No I/O; the time is an argument.
//!
//! A *commit* makes all batches durable that came during the one before it. In the *background*, logs write their full blocks to their own
//! files. A *checkpoint* has each log write and flush all that it has committed. It also changes over to the other journal file, which the
//! checkpoint before it has made needless. `behind` has no commits and no journal.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::blocks::{BLOCK, Pool};
use super::frame::Frame;
use super::log::{Duty, Log};
use super::{Action, FileId, LogId, Purpose, Route, Step};

/// Linux takes no more pieces in one write.
const WRITE_BLOCKS_MAX: usize = 1024;
/// From here on, a write of its own is cheaper than writing a log's bytes twice.
const PLACED_BYTES_MIN: u64 = 32 << 10;
/// `behind` flushes so often. A journal file grows rather than being left sooner, because each checkpoint costs a flush for each log.
const CHECKPOINT_NS: u64 = 1_000_000_000;

/// The amounts that decide, in bytes.
#[derive(Clone, Copy, Debug)]
pub(in crate::floor) struct Sizes {
    /// Touched at the start.
    pub(super) memory: usize,
    /// A log writes in the background once it has so much.
    pub(super) piece: usize,
    /// With so much in memory only, no request is read.
    pub(super) unwritten_max: usize,
    /// Of each journal file, which is written once at the start.
    pub(super) journal: u64,
}

impl Default for Sizes {
    fn default() -> Sizes {
        Sizes { memory: 192 << 20, piece: 1 << 20, unwritten_max: 96 << 20, journal: 128 << 20 }
    }
}

pub(in crate::floor) struct LogsState {
    route: Route,
    sizes: Sizes,
    pool: Pool,
    logs: BTreeMap<LogId, Log>,
    /// Full blocks of all logs.
    unwritten_blocks: usize,
    /// Files to create and to remove.
    pending: Vec<Step>,
    /// The logs of the next commit, and its number.
    uncommitted: Vec<LogId>,
    open_commit: u64,
    /// The steps of the running commit that have not ended.
    awaited: usize,
    journal: u8,
    journal_position: u64,
    /// The logs that have work for the background.
    queue: VecDeque<LogId>,
    in_background: usize,
    /// The logs of the next checkpoint.
    dirty: Vec<LogId>,
    /// The logs that owe the running one something.
    on_duty: usize,
    checkpoint_ns: u64,
}

impl LogsState {
    pub(in crate::floor) fn new(route: Route, sizes: Sizes) -> LogsState {
        LogsState {
            route,
            sizes,
            pool: Pool::new(sizes.memory),
            logs: BTreeMap::new(),
            unwritten_blocks: 0,
            pending: Vec::new(),
            uncommitted: Vec::new(),
            open_commit: 1,
            awaited: 0,
            journal: 0,
            journal_position: 0,
            queue: VecDeque::new(),
            in_background: 0,
            dirty: Vec::new(),
            on_duty: 0,
            checkpoint_ns: 0,
        }
    }

    pub(in crate::floor) fn create(&mut self, id: LogId) {
        self.logs.insert(id, Log::default());
        self.pending.push(step(FileId::Log(id), false, Action::Create));
    }

    pub(in crate::floor) fn remove(&mut self, id: LogId) {
        let Some(log) = self.logs.remove(&id) else { return };
        self.unwritten_blocks -= log.full_blocks();
        self.on_duty -= usize::from(log.duty.is_some());
        self.pending.push(step(FileId::Log(id), false, Action::Remove));
    }

    /// Returns the batch with its base offset, for readers. It may be acknowledged when `durable()` reaches what `ticket()` is now.
    pub(in crate::floor) fn append(&mut self, id: LogId, base_offset: i64, batch: &[u8]) -> Vec<Bytes> {
        let log = self.logs.get_mut(&id).expect("each partition has a log");
        let was_committed = log.committed == log.size;
        let blocks_before = log.full_blocks();
        let pieces = log.append(base_offset, batch, &self.pool);
        self.unwritten_blocks += log.full_blocks() - blocks_before;
        if self.route == Route::Behind {
            log.committed = log.size;
            self.after_commit(id);
        } else if was_committed {
            self.uncommitted.push(id);
        }
        pieces
    }

    /// The commit that covers all batches so far.
    pub(in crate::floor) fn ticket(&self) -> u64 {
        self.open_commit - u64::from(self.uncommitted.is_empty())
    }

    /// The last commit that has ended.
    pub(in crate::floor) fn durable(&self) -> u64 {
        self.open_commit - 1 - u64::from(self.awaited > 0)
    }

    pub(in crate::floor) fn is_full(&self) -> bool {
        self.unwritten_blocks * BLOCK >= self.sizes.unwritten_max
    }

    /// When `steps` has something to do without another event.
    pub(in crate::floor) fn due_ns(&self) -> Option<u64> {
        let is_wanted = self.route == Route::Behind || self.journal_position >= self.sizes.journal;
        (is_wanted && self.on_duty == 0 && !self.dirty.is_empty()).then_some(self.checkpoint_ns + CHECKPOINT_NS)
    }

    /// What the disk is to begin now, the awaited writes first.
    #[must_use]
    pub(super) fn steps(&mut self, now_ns: u64) -> Vec<Step> {
        let mut steps = std::mem::take(&mut self.pending);
        if self.awaited == 0 && !self.uncommitted.is_empty() {
            self.commit(&mut steps);
        }
        // Many logs may fill the memory although none has a piece to write.
        let is_pressed = self.queue.is_empty() && self.unwritten_blocks * BLOCK >= self.sizes.unwritten_max / 4 * 3;
        if is_pressed && self.on_duty == 0 && !self.dirty.is_empty() || self.due_ns().is_some_and(|due_ns| now_ns >= due_ns) {
            self.begin_checkpoint(now_ns);
        }
        // Each step in the background may be ahead of an awaited write on the device.
        let at_once = if self.route == Route::Behind { 4 } else { 2 };
        while self.in_background < at_once
            && let Some(id) = self.queue.pop_front()
        {
            steps.extend(self.background_step(id));
        }
        steps
    }

    /// A write or a flush has ended.
    pub(super) fn complete(&mut self, purpose: Purpose) {
        *if purpose.is_awaited { &mut self.awaited } else { &mut self.in_background } -= 1;
        let FileId::Log(id) = purpose.file else { return };
        let Some(log) = self.logs.get_mut(&id) else { return };
        log.is_busy = false;
        if log.duty.take_if(|duty| *duty == Duty::Wait).is_some() {
            self.on_duty -= 1;
        }
        self.enqueue(id);
    }

    fn commit(&mut self, steps: &mut Vec<Step>) {
        let steps_before = steps.len();
        let mut ids = std::mem::take(&mut self.uncommitted);
        ids.retain(|id| self.logs.contains_key(id));
        let mut frame = Frame::new(self.open_commit, ids.len(), &self.pool);
        for id in &ids {
            let log = self.logs.get_mut(id).expect("retained");
            // A log that is always busy with commits would hold its checkpoint up.
            if self.route == Route::Placed && log.size - log.committed >= PLACED_BYTES_MIN && !log.is_busy && log.duty.is_none() {
                let position = log.written;
                let blocks = log.take(log.full_blocks().min(WRITE_BLOCKS_MAX));
                self.unwritten_blocks -= blocks.len();
                log.is_busy = true;
                steps.push(step(FileId::Log(*id), true, Action::Write { position, blocks }));
            }
            frame.add(*id, log.commit());
        }
        let mut blocks = frame.into_blocks();
        while !blocks.is_empty() {
            let later = blocks.split_off(blocks.len().min(WRITE_BLOCKS_MAX));
            let position = self.journal_position;
            self.journal_position += (blocks.len() * BLOCK) as u64;
            steps.push(step(FileId::Journal(self.journal), true, Action::Write { position, blocks }));
            blocks = later;
        }
        self.awaited = steps.len() - steps_before;
        self.open_commit += 1;
        ids.into_iter().for_each(|id| self.after_commit(id));
    }

    fn after_commit(&mut self, id: LogId) {
        if self.logs.get_mut(&id).is_some_and(|log| !std::mem::replace(&mut log.is_dirty, true)) {
            self.dirty.push(id);
        }
        self.enqueue(id);
    }

    /// Queues a log if it has work for the background and can do it.
    fn enqueue(&mut self, id: LogId) {
        let Some(log) = self.logs.get_mut(&id).filter(|log| !log.is_queued && !log.is_busy) else { return };
        if log.duty.is_some() || log.ripe_blocks() * BLOCK >= self.sizes.piece {
            log.is_queued = true;
            self.queue.push_back(id);
        }
    }

    fn begin_checkpoint(&mut self, now_ns: u64) {
        assert_eq!(self.on_duty, 0, "the other journal file is needed until the last checkpoint has ended");
        self.checkpoint_ns = now_ns;
        self.journal ^= 1;
        self.journal_position = 0;
        for id in std::mem::take(&mut self.dirty) {
            let Some(log) = self.logs.get_mut(&id) else { continue };
            log.is_dirty = false;
            log.duty = Some(Duty::Write { until: log.committed });
            self.on_duty += 1;
            self.enqueue(id);
        }
    }

    /// `None` if the log has nothing to do after all. A busy one is queued again when its step ends.
    fn background_step(&mut self, id: LogId) -> Option<Step> {
        let log = self.logs.get_mut(&id)?;
        log.is_queued = false;
        if log.is_busy {
            return None;
        }
        let file = FileId::Log(id);
        let position = log.written;
        let most = if self.route == Route::Behind { WRITE_BLOCKS_MAX - 1 } else { self.sizes.piece / BLOCK };
        let mut blocks = if log.duty == Some(Duty::Flush) { Vec::new() } else { log.take(log.ripe_blocks().min(most)) };
        self.unwritten_blocks -= blocks.len();
        if let Some(Duty::Write { until }) = log.duty
            && until < log.written + BLOCK as u64
        {
            blocks.extend((until > log.written).then(|| log.next_block(&self.pool)).flatten());
            log.duty = Some(if file.is_synchronous(self.route) { Duty::Wait } else { Duty::Flush });
        }
        let action = match log.duty {
            _ if !blocks.is_empty() => Action::Write { position, blocks },
            Some(Duty::Flush) => {
                log.duty = Some(Duty::Wait);
                Action::Flush
            }
            _ => {
                self.on_duty -= usize::from(log.duty.take().is_some());
                return None;
            }
        };
        log.is_busy = true;
        self.in_background += 1;
        Some(step(file, false, action))
    }
}

fn step(file: FileId, is_awaited: bool, action: Action) -> Step {
    Step { purpose: Purpose { file, is_awaited }, action }
}
