//! The journal of a shard: one sequence of frames with the appends of all its partitions, in pre-written files that are reused.
//!
//! `push` copies an entry into the frame being built and returns the frame's sequence number, its [`Ticket`]. The writer ([`Journal::run`])
//! writes whole frames, one device write per group commit, and reports tickets in order once they are durable. Frame bytes: `frame.rs`;
//! placement and reuse of files: `recycle.rs`; the writer: `writer.rs`; reading back: `replay.rs`. `FORMAT.md` describes every byte.
//!
//! Invariants: no write is ever in flight over a block that holds bytes reported as durable; frame n + `in_flight_max` is sent only after
//! frame n is written; a frame never spans two files; each open starts a new generation, so old frames cannot be read as new.

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use crate::error::{StorageError, StorageResult};
use crate::io::shared_memory::PrivateMemory;
use crate::io::slabs::Slab;
use crate::io::{Disk, IoError, IoOp};
use crate::snapshot_file::SnapshotFile;

mod arena;
mod builder;
pub(crate) mod copied;
mod costs;
mod entry_data;
mod frame;
mod held_room;
mod marks;
mod provision;
mod queue_time;
mod read_ahead;
mod recycle;
mod replay;
pub(crate) mod salvage;
mod shared;
mod space;
mod state;
mod sync_mode;
#[cfg(test)]
mod tests;
mod types;
mod writer;

pub use crate::config::SyncMode;
pub use costs::{CostRange, JournalCosts};
pub use entry_data::EntryData;
pub use replay::replay;
pub use shared::save_left;
pub(crate) use shared::was_memory_in_use;
pub use types::{
    EntryHeader, EntryKind, FrameCost, FrameId, JournalConfig, JournalStats, JournalUsage, Proof, ReplayEnd, ReplayReport, Ticket,
};

use crate::signal::Signal;
use builder::FrameQueue;
use costs::Costs;
use marks::Marks;
use queue_time::QueueTime;
use recycle::Files;
use space::Space;
pub(crate) use state::STATE_KIND;

/// What the acknowledgement of an entry waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AckAfter {
    /// The entry is durable.
    Flush,
    /// It outlives this process: it is in shared memory, or written to the device.
    ProcessSafe,
    /// It is written to the device. The write may be put off for this long.
    Write(Duration),
    /// Nothing.
    Push,
}

/// The journal of one shard. Clones share it; single-threaded.
pub struct Journal<D: Disk>(Rc<Inner<D>>);

impl<D: Disk> Clone for Journal<D> {
    fn clone(&self) -> Self {
        Journal(self.0.clone())
    }
}

struct Inner<D: Disk> {
    disk: D,
    dir: PathBuf,
    config: JournalConfig,
    /// How frames are made durable; never `Probe`.
    mode: SyncMode,
    identity: Identity,
    state: RefCell<State<D>>,
    /// The snapshot file with the journal's state; `run` takes it.
    state_file: RefCell<Option<SnapshotFile>>,
    /// Wakes the writer's idle workers: there may be a frame to take.
    frames: Signal,
    /// Wakes the rest of the writer: files to prepare, flushes, timers.
    work: Signal,
    /// Wakes callers: tickets completed, space freed, writer ended.
    progress: Signal,
    on_frame: RefCell<Option<FrameHook>>,
    on_written: RefCell<Option<WrittenHook>>,
    /// Zeros for the file being prepared.
    zeros: recycle::Zeros<D>,
}

type FrameHook = Box<dyn FnMut(FrameCost)>;
type WrittenHook = Box<dyn FnMut(Ticket)>;

/// Fields that all frames of this opening share.
#[derive(Clone, Copy, Debug)]
struct Identity {
    journal: u64,
    generation: u64,
}

struct State<D: Disk> {
    frames: FrameQueue<D>,
    files: Files<D>,
    marks: Marks,
    /// Room in the files that `try_reserve` does not give away.
    held_bytes: usize,
    arena: Option<arena::Arena>,
    /// Frames up to here must become durable, whether or not they hold a durable entry.
    durable_wanted: u64,
    flush_running: bool,
    /// Sequence of the newest checkpoint table of this journal.
    table: u64,
    costs: Costs,
    queue_time: QueueTime,
    closed: bool,
    /// The journal is closed and everything pushed is durable.
    drained: bool,
    /// The writer has ended: no more tickets complete.
    ended: bool,
    /// Entries were pushed that could be acknowledged sooner with shared memory.
    shared_memory_wanted: bool,
    /// A log is busy enough to be written behind.
    arena_wanted: bool,
    stats: JournalStats,
}

impl<D: Disk> Journal<D> {
    /// Opens the journal in `dir` under a new generation; creates the directory if it is missing, but not its parent. The caller must have
    /// replayed the old frames and made their bytes durable elsewhere, because they are never read again. The directory's name, 16 hex
    /// digits, is the journal's id.
    pub async fn open(disk: D, dir: PathBuf, config: JournalConfig) -> StorageResult<Journal<D>> {
        config.validate()?;
        let opened = recycle::open(&disk, &dir, &config).await?;
        let files_max = config.journal_bytes_max / config.file_bytes;
        let mut space = Space::new(disk.alignment(), config.file_bytes, files_max, config.frame_bytes_max());
        space.set_files_now(opened.files.countable());
        let state = State {
            frames: FrameQueue::new(space, config.pending_bytes_max),
            files: opened.files,
            marks: Marks::default(),
            held_bytes: 0,
            arena: None,
            durable_wanted: 0,
            flush_running: false,
            table: 0,
            queue_time: QueueTime::new(Some(opened.costs.durable.quantile(0.0)).filter(|ns| *ns > 0).map(Duration::from_nanos)),
            costs: opened.costs,
            closed: false,
            drained: false,
            ended: false,
            shared_memory_wanted: false,
            arena_wanted: false,
            stats: opened.stats,
        };
        tracing::info!(
            journal = %dir.display(),
            generation = opened.identity.generation,
            mode = ?opened.mode,
            file_bytes = config.file_bytes,
            files_max,
            "journal opened"
        );
        Ok(Journal(Rc::new(Inner {
            disk,
            dir,
            config,
            mode: opened.mode,
            identity: opened.identity,
            state: RefCell::new(state),
            state_file: RefCell::new(Some(opened.state_file)),
            frames: Signal::default(),
            work: Signal::default(),
            progress: Signal::default(),
            on_frame: RefCell::new(None),
            on_written: RefCell::new(None),
            zeros: RefCell::new(None),
        })))
    }

    /// Copies an entry into the frame being built; the writer makes it durable without being asked. Replay returns entries in the order of
    /// their pushes. Fails with `Full` when the journal or its queue is at its bound (nothing is copied), `EntryTooLarge`, `Poisoned` or
    /// `Closed`.
    pub fn push(&self, header: EntryHeader, data: &[u8]) -> StorageResult<Ticket> {
        self.push_as(header, data, AckAfter::Flush)
    }

    /// As `push`, for an entry that is acknowledged earlier. It is written at once only if the acknowledgement has to wait for that, and
    /// flushed only with a durable entry or when a task waits for it.
    pub(crate) fn push_as<'a>(&self, header: EntryHeader, data: impl Into<EntryData<'a>>, after: AckAfter) -> StorageResult<Ticket> {
        let (inner, data) = (&*self.0, data.into());
        let state = &mut *inner.state.borrow_mut();
        if let Err(refused) = inner.check_room(state, data.len()) {
            state.stats.pushes_refused += u64::from(matches!(refused, StorageError::Full));
            return Err(refused);
        }
        let written = state.marks.written();
        let newest = state.frames.newest();
        let sequence = state.frames.push(&inner.disk, &header, data, after == AckAfter::Flush, written);
        if after == AckAfter::ProcessSafe && !state.frames.outlives_process(written) {
            state.shared_memory_wanted = true;
            state.frames.await_newest();
        }
        let is_hastened = matches!(after, AckAfter::Write(delay) if state.frames.hasten_newest(inner.disk.now() + delay));
        if state.frames.is_awaited() {
            // The rest of the writer looks when that frame is written, or lacks its file.
            inner.frames.notify();
        } else if sequence > newest || is_hastened {
            // From now on a timer has the frame written.
            inner.wake_writer();
        }
        Ok(Ticket(sequence))
    }

    /// Whether a push of `bytes` bytes of data would succeed at this moment. Reserves nothing.
    #[inline]
    pub(crate) fn try_reserve(&self, bytes: usize) -> bool {
        self.0.check_free_room(&mut self.0.state.borrow_mut(), bytes).is_ok()
    }

    /// Raises the journal's bound, until it is opened again, if an entry of `bytes` bytes could never fit. True if it has done so.
    pub(crate) fn widen_for(&self, bytes: usize) -> bool {
        let state = &mut *self.0.state.borrow_mut();
        let files_max = state.frames.space.widen_for(bytes);
        std::mem::replace(&mut state.files.files_max, files_max) < files_max
    }

    /// Waits until `try_reserve(bytes)` returns true. Fails with `Poisoned`, `Closed` or `EntryTooLarge`.
    pub async fn wait_space(&self, bytes: usize) -> StorageResult<()> {
        let inner = &*self.0;
        let look = || match inner.check_free_room(&mut inner.state.borrow_mut(), bytes) {
            Err(StorageError::Full) => None,
            other => Some(other),
        };
        inner.progress.until(look).await
    }

    /// The newest durable frame; all frames before it are durable too.
    pub fn completed(&self) -> Ticket {
        Ticket(self.0.state.borrow().marks.completed())
    }

    /// The newest written frame; all frames before it are written too. A power cut may lose frames above `completed`.
    pub fn written(&self) -> Ticket {
        Ticket(self.0.state.borrow().marks.written())
    }

    /// Whether what was pushed under `ticket`, and all before it, is there after the end of this process.
    #[inline]
    pub(crate) fn outlives_process(&self, ticket: Ticket) -> bool {
        let state = self.0.state.borrow();
        let written = state.marks.written();
        ticket.0 <= written || state.frames.outlives_process(written)
    }

    /// Asks for what was pushed under `ticket` to become durable, if nothing else makes it so; does not wait.
    pub(crate) fn want_durable(&self, ticket: Ticket) {
        debug_assert_ne!(ticket, Ticket::LOOSE);
        let mut state = self.0.state.borrow_mut();
        if ticket.0 > state.durable_wanted {
            state.durable_wanted = ticket.0;
            drop(state);
            self.0.wake_writer();
        }
    }

    /// Makes all written frames durable, with at most one flush; without a flush if no frame needs one.
    pub(crate) async fn flush_written(&self) -> StorageResult<()> {
        let (written, needed) = {
            let marks = &self.0.state.borrow().marks;
            (marks.written(), marks.needs_flush(marks.written()))
        };
        if needed { self.wait(Ticket(written)).await } else { Ok(()) }
    }

    /// Makes frames up to `ticket` durable and waits for it. Fails with `Poisoned` after a device error and `Closed` if the journal ends
    /// first.
    pub async fn wait(&self, ticket: Ticket) -> StorageResult<()> {
        self.want_durable(ticket);
        let inner = &*self.0;
        let look = || {
            let state = inner.state.borrow();
            if state.marks.completed() >= ticket.0 { Some(Ok(())) } else { inner.check_alive(&state).err().map(Err) }
        };
        inner.progress.until(look).await
    }

    /// Waits until one more frame is durable, without asking for that. It may never end.
    pub(crate) async fn until_next_durable(&self) {
        let before = self.completed();
        self.0.progress.until(|| (self.completed() > before).then_some(())).await;
    }

    /// The writer: runs until `close`, after which it writes everything pushed, or until a device error, which poisons the journal.
    /// `on_complete` is called with each new value of `completed`, in order; it may push. Can run only once. Dropping the future ends the
    /// journal.
    pub async fn run(&self, on_complete: impl FnMut(Ticket)) -> StorageResult<()> {
        writer::run(&self.0, on_complete).await
    }

    /// Releases frames up to and including `up_to`: their bytes are durable elsewhere. Files that hold only released frames are reused.
    ///
    /// # Panics
    /// When `up_to` is not durable.
    pub fn release(&self, up_to: Ticket) {
        let inner = &*self.0;
        let state = &mut *inner.state.borrow_mut();
        let completed = state.marks.completed();
        assert!(up_to.0 <= completed, "release of {up_to:?}, which is not durable (completed: {completed})");
        state.frames.release(up_to.0);
        state.retire_files();
        inner.wake_writer();
        inner.progress.notify();
    }

    /// Reports that this journal's checkpoint table number `sequence` is durable. The journal's state records it with its next write, at
    /// the latest half a second after the newest frame or table, so that a start can detect an older copy of the table.
    pub(crate) fn note_table(&self, sequence: u64) {
        self.0.state.borrow_mut().table = sequence;
        self.0.wake_writer();
    }

    /// How full it is.
    pub fn usage(&self) -> JournalUsage {
        let state = self.0.state.borrow();
        let space = &state.frames.space;
        JournalUsage {
            bytes_used: space.bytes_used(),
            bytes_limit: space.bytes_limit(),
            oldest: Ticket(space.released + 1),
            newest: Ticket(state.frames.newest()),
        }
    }

    /// The disk-full error while there is no space for the next file that frames wait for.
    pub(crate) fn no_room(&self) -> Option<StorageError> {
        let state = self.0.state.borrow();
        let no_room = state.files.no_room && state.files.may_lack(state.frames.space.head_slot);
        let error = || IoError::os(IoOp::Allocate, &self.0.dir, libc::ENOSPC);
        no_room.then(|| error().into())
    }

    /// Counters since the journal was opened.
    pub fn stats(&self) -> JournalStats {
        self.0.state.borrow().stats
    }

    /// Calls `hook` after each frame with the frame's cost.
    pub fn set_on_frame(&self, hook: impl FnMut(FrameCost) + 'static) {
        *self.0.on_frame.borrow_mut() = Some(Box::new(hook));
    }

    /// Calls `hook` with each new value of `written`, in order; it may push. Replaces an earlier hook.
    pub(crate) fn set_on_written(&self, hook: impl FnMut(Ticket) + 'static) {
        *self.0.on_written.borrow_mut() = Some(Box::new(hook));
    }

    /// Recent device time per kind of acknowledgement.
    pub fn costs(&self) -> JournalCosts {
        self.0.state.borrow().costs.summary()
    }

    /// Whether new files do without zeros, because the disk has no bandwidth for them.
    pub(crate) fn spare_zeros(&self, spares: bool) {
        self.0.state.borrow_mut().files.spares_zeros = spares;
        self.0.wake_writer();
    }

    /// Counts another wait of producers for the disk like those for frames. It has just ended.
    pub(crate) fn note_wait(&self, took: Duration) {
        self.0.state.borrow_mut().queue_time.note_wait(took, || self.0.disk.now());
    }

    /// The recent share of the time in which such waits show a queue at the disk. `elapsed` has passed since the last call.
    pub(crate) fn take_queued_share(&self, elapsed: Duration) -> f64 {
        self.0.state.borrow_mut().queue_time.take_share(elapsed)
    }

    /// Whether frames are built in shared memory.
    pub(crate) fn has_shared_frames(&self) -> bool {
        self.0.state.borrow().frames.shared.is_some()
    }

    /// Builds large frames in this slab from now on, or in none.
    pub(crate) fn set_slab(&self, slab: Option<Slab>) {
        self.0.state.borrow_mut().frames.huge = slab.map(PrivateMemory::new);
    }

    /// The mode in use (never `Probe`).
    #[cfg(test)]
    pub(crate) fn sync_mode(&self) -> SyncMode {
        self.0.mode
    }

    /// The generation of this opening.
    pub fn generation(&self) -> u64 {
        self.0.identity.generation
    }

    /// Fails if no more tickets complete.
    pub(crate) fn check_alive(&self) -> StorageResult<()> {
        self.0.check_alive(&self.0.state.borrow())
    }

    /// Waits until `run` has ended.
    pub(crate) async fn wait_ended(&self) {
        self.0.progress.until(|| self.0.state.borrow().ended.then_some(())).await;
    }

    /// Takes no more pushes; `run` ends when everything pushed is durable.
    pub fn close(&self) {
        self.0.state.borrow_mut().closed = true;
        self.0.wake_writer();
        self.0.progress.notify();
    }
}

impl<D: Disk> Inner<D> {
    fn wake_writer(&self) {
        self.frames.notify();
        self.work.notify();
    }

    /// Checks that an entry of `bytes` bytes can be taken; claims another file for it if necessary.
    #[inline(always)]
    fn check_room(&self, state: &mut State<D>, bytes: usize) -> StorageResult<()> {
        self.config.poison.check()?;
        if state.closed || state.ended {
            return Err(StorageError::Closed);
        }
        if !state.frames.has_open_frame_for(bytes) {
            self.check_files(state, bytes)?;
        }
        if state.frames.has_queue_for(bytes) { Ok(()) } else { Err(StorageError::Full) }
    }

    fn check_files(&self, state: &mut State<D>, bytes: usize) -> StorageResult<()> {
        let bytes_max = state.frames.entry_bytes_max();
        if bytes as u64 > bytes_max {
            return Err(StorageError::EntryTooLarge { bytes: bytes as u64, bytes_max });
        }
        if state.find_files_for(bytes) { Ok(()) } else { Err(StorageError::Full) }
    }

    fn check_alive(&self, state: &State<D>) -> StorageResult<()> {
        self.config.poison.check()?;
        if state.ended { Err(StorageError::Closed) } else { Ok(()) }
    }
}

impl<D: Disk> State<D> {
    /// Whether the files have room for `bytes`, after more were claimed if necessary.
    fn find_files_for(&mut self, bytes: usize) -> bool {
        while !self.frames.has_files_for(bytes) {
            if !self.files.claim_another() {
                return false;
            }
            self.frames.space.set_files_now(self.files.countable());
        }
        true
    }

    /// Releases the files of released slots for reuse.
    fn retire_files(&mut self) {
        while let Some(slot) = self.frames.space.retire() {
            self.files.retire(slot);
        }
    }
}
