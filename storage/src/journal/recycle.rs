//! The journal's files: opens them under a new generation, fills them with zeros in the background, assigns them to slots and reuses
//! released ones.
//!
//! The directory has files `NNNNNNNN.frames` of at most one configured size, and the snapshot file `journal` with id, generation, released
//! mark and reached mark. A released file is reused only after the released mark is durable, so that replay can distinguish an overwritten
//! file from a lost one. A generation is durable before its first frame is written, which invalidates all older frames. Soon after the
//! first frame of a file is durable, the reached mark is updated, off the append path: replay then detects if that file is missing or has
//! other content.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::or;

use super::costs::Costs;
use super::space::Space;
use super::state::{JournalState, STATE_VERSION};
use super::{Identity, Inner, JournalConfig, JournalStats, SyncMode, shared, sync_mode};
use crate::error::{StorageError, StorageResult, fine_if_full};
use crate::io::{Disk, DiskBuffer, DiskFile, OpenMode};
use crate::limits::{JOURNAL_FILES_MAX, JOURNAL_FILES_MIN};
use crate::snapshot_file::SnapshotFile;
use crate::space::budget::Claims;

/// Zeros are written in steps of this size, which is small because frames wait behind them in the device.
const STEP_BYTES: u64 = 256 * 1024;
/// Steps per flush in a file that is in use, and while no frame waits for the file: each flush of fresh space costs a commit of the file
/// system.
const STEPS_IN_USE: usize = 4;
const STEPS_AHEAD: usize = 32;
/// While bandwidth is short, a file's size is set so far ahead of its frames in place of zeros. That costs each frame there a commit of the
/// file system, also if the load falls first.
const SIZE_AHEAD_BYTES: u64 = 8 << 20;
/// Longest wait of the first job for the first durable frame.
const FIRST_JOB_AFTER: Duration = Duration::from_millis(50);
/// Time without new durable frames after which the journal's state records the newest one.
const QUIET: Duration = Duration::from_millis(500);
/// Time between attempts while the disk is full.
const FULL_RETRY: Duration = Duration::from_secs(1);
/// Time between warnings while the disk is full.
const FULL_WARNING_EVERY: Duration = Duration::from_secs(60);

/// A file of the journal.
pub(super) struct JournalFile<D: Disk> {
    /// Handle for frames; opened with `O_DSYNC` in that mode.
    pub(super) frames: D::File,
    /// Handle for zeros and for frames that wait for a flush; never `O_DSYNC`.
    pub(super) plain: D::File,
    /// It durably reads as zeros or older frames up to here; frames may use only this part.
    pub(super) prewritten: Cell<u64>,
    /// Frames were written to the file since its last flush began.
    pub(super) unflushed: Cell<bool>,
}

/// The files in use, by slot, and the free ones.
pub(super) struct Files<D: Disk> {
    file_bytes: u64,
    pub(super) files_max: u64,
    /// Slot of `bound[0]`.
    first_bound: u64,
    bound: VecDeque<Rc<JournalFile<D>>>,
    /// Files ready for use, oldest first.
    free: VecDeque<Rc<JournalFile<D>>>,
    /// Released files that wait until the released mark is durable.
    retired: Vec<Rc<JournalFile<D>>>,
    total: u64,
    /// Files that are not created yet, but whose disk space is claimed.
    claimed: u64,
    claims: Claims,
    next_number: u64,
    /// Reached mark of the last journal state written. A write that failed because the disk was full counts as well.
    reached: u64,
    /// Newest checkpoint table in the last journal state written.
    table: u64,
    /// `front` and `front_bytes` of the journal state, which records them until a frame is durable.
    front: u64,
    front_bytes: u64,
    /// No frame or table followed for [`QUIET`]: the journal state must record the newest ones.
    quiet: bool,
    /// The last job failed because the disk was full.
    pub(super) no_room: bool,
    /// A frame has reached the second half of the zeros in its file.
    pub(super) is_nearly_used: bool,
    /// The disk has no bandwidth to spare for zeros.
    pub(super) spares_zeros: bool,
}

/// The result of `open`.
pub(super) struct Opened<D: Disk> {
    pub(super) identity: Identity,
    pub(super) state_file: SnapshotFile,
    pub(super) files: Files<D>,
    pub(super) mode: SyncMode,
    pub(super) stats: JournalStats,
    /// Samples of the probe; empty if the mode is configured.
    pub(super) costs: Costs,
}

fn file_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:08}.frames"))
}

/// Numbers, paths and sizes of the frame files in `dir`.
pub(super) async fn list<D: Disk>(disk: &D, dir: &Path) -> StorageResult<Vec<(u64, PathBuf, u64)>> {
    let entries = disk.list_dir(dir).await?;
    let mut files = Vec::new();
    for entry in entries {
        let Some(number) = entry.name.strip_suffix(".frames").and_then(|number| number.parse::<u64>().ok()) else { continue };
        let path = dir.join(&entry.name);
        if entry.is_dir {
            let why = "this is a directory, not a file: move it away and restore the file from a backup";
            return Err(StorageError::corrupt(&path, None, why));
        }
        files.push((number, path, entry.size_bytes));
    }
    if files.len() as u64 > 2 * JOURNAL_FILES_MAX {
        return Err(StorageError::corrupt(dir, None, format!("{} journal files", files.len())));
    }
    Ok(files)
}

/// Opens the files under a new generation. At least one file has its first zeros written.
pub(super) async fn open<D: Disk>(disk: &D, dir: &Path, config: &JournalConfig) -> StorageResult<Opened<D>> {
    let poison = &config.poison;
    poison.check()?;
    disk.create_dir(dir).await?;
    if let Some(parent) = dir.parent() {
        poison.guard(disk.sync_dir(parent).await)?;
    }
    let (mut state_file, old) = JournalState::read(disk, dir).await?;
    let found = list(disk, dir).await?;
    if old.is_none() && !found.is_empty() {
        return Err(StorageError::corrupt(dir, None, "the directory has frames but no journal state"));
    }
    let journal = journal_id(dir);
    // If one copy of the state is damaged, it may have had the next generation: skip that number.
    let raise = u64::from(!planted!(GenerationNotRaised));
    let generation = old.map_or(1, |(state, damaged)| state.generation + raise + u64::from(damaged));
    let state = JournalState { journal, generation, released: 0, reached: 0, base: config.base_table, table: 0, front: 0, front_bytes: 0 };
    state_file.write(disk, STATE_VERSION, &state.encode()).await.inspect_err(|e| poison.set(e))?;
    shared::forget_left(disk, dir).await?;

    let mut files = Files {
        file_bytes: config.file_bytes,
        files_max: config.journal_bytes_max / config.file_bytes,
        first_bound: 0,
        bound: VecDeque::new(),
        free: VecDeque::new(),
        retired: Vec::new(),
        total: 0,
        claimed: 0,
        claims: config.claims.clone(),
        next_number: found.iter().map(|f| f.0 + 1).max().unwrap_or(0),
        reached: 0,
        table: 0,
        front: 0,
        front_bytes: 0,
        quiet: false,
        no_room: false,
        is_nearly_used: false,
        spares_zeros: false,
    };
    let mut kept = Vec::new();
    for (number, path, size) in found {
        if size > files.file_bytes || kept.len() as u64 == files.files_max {
            poison.guard(disk.remove_file(&path).await)?;
        } else {
            kept.push((number, path, size));
        }
    }
    let mut stats = JournalStats::default();
    let mut plain = Vec::new();
    // The fullest file first, because appends start there.
    kept.sort_by_key(|(.., size)| std::cmp::Reverse(*size));
    let front = 1 + kept.first().map_or(files.next_number, |(number, ..)| *number);
    for (_, path, size) in kept {
        plain.push((disk.open(&path, OpenMode::ReadWrite).await?, size - size % disk.alignment() as u64));
    }
    if plain.is_empty() {
        plain.push((create(disk, &file_path(dir, files.next_number), config).await?, 0));
        files.next_number += 1;
        stats.files_created += 1;
    }
    if plain[0].1 == 0 {
        plain[0].1 = write_zeros(disk, &RefCell::new(None), &plain[0].0, config).await?;
    }
    let front_bytes = plain[0].1;
    let mut costs = Costs::default();
    let mode = match config.sync_mode {
        SyncMode::Probe => sync_mode::probe(disk, &plain[0].0, poison, &mut costs).await?,
        chosen => chosen,
    };
    for (file, prewritten) in plain {
        let file = JournalFile::new(disk, file, prewritten, mode).await?;
        files.free.push_back(Rc::new(file));
        files.total += 1;
    }
    // Two files at least: one is written while the other waits for the flusher.
    while files.countable() < JOURNAL_FILES_MIN {
        files.claim();
    }
    poison.guard(disk.sync_dir(dir).await)?;
    // With these fields replay detects the loss of the first file from the first frame on.
    (files.front, files.front_bytes) = (front, front_bytes);
    let state = JournalState { front, front_bytes, ..state };
    fine_if_full(state_file.write(disk, STATE_VERSION, &state.encode()).await).inspect_err(|e| poison.set(e))?;
    Ok(Opened { identity: Identity { journal, generation }, state_file, files, mode, stats, costs })
}

/// The id of a journal is the name of its directory. Other names occur in tests and are hashed.
pub(super) fn journal_id(dir: &Path) -> u64 {
    let name = dir.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();
    let hashed = || name.bytes().fold(0xcbf2_9ce4_8422_2325, |h: u64, b| (h ^ u64::from(b)).wrapping_mul(0x0100_0000_01b3));
    u64::from_str_radix(&name, 16).ok().filter(|_| name.len() == 16).unwrap_or_else(hashed)
}

/// Keeps the buffer of zeros between the steps of a file; the last step frees it.
pub(super) type Zeros<D> = RefCell<Option<Rc<<D as Disk>::Buffer>>>;

/// Writes the first step of zeros and flushes it. Returns the position after the zeros.
async fn write_zeros<D: Disk>(disk: &D, zeros: &Zeros<D>, file: &D::File, config: &JournalConfig) -> StorageResult<u64> {
    let to = write_step(disk, zeros, file, 0, config).await?;
    config.poison.guard(file.sync().await)?;
    Ok(to)
}

/// Writes the next step of zeros at `from`. Returns the position after the zeros.
async fn write_step<D: Disk>(disk: &D, zeros: &Zeros<D>, file: &D::File, from: u64, config: &JournalConfig) -> StorageResult<u64> {
    let len = STEP_BYTES.min(config.file_bytes - from) as usize;
    let kept = zeros.borrow_mut().take().filter(|buffer| buffer.len() == len);
    let buffer = kept.unwrap_or_else(|| Rc::new(disk.buffer(len)));
    if from + (len as u64) < config.file_bytes {
        *zeros.borrow_mut() = Some(Rc::clone(&buffer));
    }
    // No frame uses this range yet, so a full disk does not poison the journal.
    config.poison.guard_unless_full(file.write_at(buffer, from).await)?;
    Ok(from + len as u64)
}

impl<D: Disk> JournalFile<D> {
    async fn new(disk: &D, plain: D::File, prewritten: u64, mode: SyncMode) -> StorageResult<JournalFile<D>> {
        let frames = match mode {
            SyncMode::Dsync if planted!(JournalDsyncSkipped) => plain.clone(),
            SyncMode::Dsync | SyncMode::Probe => disk.open(plain.path(), OpenMode::ReadWriteDsync).await?,
            SyncMode::Flush => plain.clone(),
        };
        Ok(JournalFile { frames, plain, prewritten: Cell::new(prewritten), unflushed: Cell::new(false) })
    }
}

impl<D: Disk> Files<D> {
    /// Existing files and those that may be created.
    pub(super) fn countable(&self) -> u64 {
        self.total + self.claimed
    }

    /// Claims disk space for one more file. Returns false if there is not enough, or if the journal is at its bound.
    pub(super) fn claim_another(&mut self) -> bool {
        // The same amount must stay free for segments.
        let may = self.countable() < self.files_max && self.claims.take(self.file_bytes, self.file_bytes);
        if may {
            self.claim();
        }
        may
    }

    fn claim(&mut self) {
        self.claimed += 1;
        self.claims.claim(0, self.file_bytes);
    }

    /// Ends the claim of a file that has its space.
    fn settle(&mut self) {
        if self.claimed > 0 {
            self.claimed -= 1;
            self.claims.claim(self.file_bytes, 0);
        }
    }

    /// The file of `slot`. Slots without a file get free ones in order; `None` if none is free yet.
    pub(super) fn bind(&mut self, slot: u64) -> Option<Rc<JournalFile<D>>> {
        let index = (slot - self.first_bound) as usize;
        while self.bound.len() <= index {
            self.bound.push_back(self.free.pop_front()?);
        }
        Some(self.bound[index].clone())
    }

    /// Bytes written in the file of this slot; 0 if it has no file yet.
    pub(super) fn prewritten(&self, slot: u64) -> u64 {
        let index = slot.checked_sub(self.first_bound).and_then(|index| usize::try_from(index).ok());
        // Slots get the free files in order.
        index.and_then(|index| self.bound.iter().chain(&self.free).nth(index)).map_or(0, |file| file.prewritten.get())
    }

    /// Whether a frame in a slot up to this one may have to wait for a file or for zeros in it.
    pub(super) fn may_lack(&self, slot: u64) -> bool {
        let is_bound = slot < self.first_bound + self.bound.len() as u64;
        (!is_bound && self.free.is_empty()) || self.bound.iter().any(|file| file.prewritten.get() < self.file_bytes)
    }

    /// The files with unflushed frames. The caller must flush them.
    pub(super) fn take_unflushed(&mut self) -> Vec<Rc<JournalFile<D>>> {
        self.bound.iter().filter(|file| file.unflushed.replace(false)).cloned().collect()
    }

    /// Retires the file of `slot`, the oldest one. It may be reused once the released mark is durable.
    pub(super) fn retire(&mut self, slot: u64) {
        assert_eq!(slot, self.first_bound, "slots are retired in order");
        let file = self.bound.pop_front().expect("a released slot had a file");
        self.first_bound += 1;
        self.retired.push(file);
    }

    /// The next job. `completed` is the newest durable frame.
    fn next_job(&mut self, space: &Space, completed: u64) -> Option<Job<D>> {
        let (head_slot, head_first) = (space.head_slot, space.head_first);
        if !self.retired.is_empty() {
            return Some(Job::Recycle(std::mem::take(&mut self.retired)));
        }
        let unfinished = |file: &&Rc<JournalFile<D>>| file.prewritten.get() < self.file_bytes;
        if let Some((slot, file)) = (self.first_bound..).zip(&self.bound).find(|(_, file)| unfinished(file)) {
            if !self.spares_zeros {
                return Some(Job::WriteZeros(file.clone(), STEPS_IN_USE));
            }
            let used = if slot < head_slot { self.file_bytes } else { space.head_position };
            if file.prewritten.get() < used + SIZE_AHEAD_BYTES / 2 {
                return Some(Job::SetSize(file.clone(), (used + SIZE_AHEAD_BYTES).min(self.file_bytes)));
            }
        }
        if self.quiet || (self.reached < head_first && head_first <= completed) {
            return Some(Job::MarkReached);
        }
        if let Some(file) = self.free.iter().find(unfinished).filter(|_| !self.spares_zeros) {
            return Some(Job::WriteZeros(file.clone(), STEPS_AHEAD));
        }
        let slots_bound = self.first_bound + self.bound.len() as u64;
        let wanted = head_slot >= slots_bound || (space.head_is_half_full() && head_slot + 1 == slots_bound);
        if wanted && self.free.is_empty() && (self.claimed > 0 || self.claim_another()) {
            self.next_number += 1;
            return Some(Job::Create(self.next_number - 1));
        }
        None
    }
}

impl<D: Disk> Drop for Files<D> {
    fn drop(&mut self) {
        self.claims.claim(self.claimed * self.file_bytes, 0);
    }
}

/// Creates a file and reserves its space. Removes the file again if the disk is full.
async fn create<D: Disk>(disk: &D, path: &Path, config: &JournalConfig) -> StorageResult<D::File> {
    let file = disk.open(path, OpenMode::CreateNew).await?;
    if let Err(e) = file.allocate(0, config.file_bytes).await {
        drop(file);
        config.poison.guard(disk.remove_file(path).await)?;
        return Err(StorageError::Io(e));
    }
    Ok(file)
}

enum Job<D: Disk> {
    /// Make the released mark durable, then reuse these files.
    Recycle(Vec<Rc<JournalFile<D>>>),
    /// Write up to this many steps of zeros and flush them.
    WriteZeros(Rc<JournalFile<D>>, usize),
    /// Make the file so long without writing to it, and flush that.
    SetSize(Rc<JournalFile<D>>, u64),
    /// Create the file with this number.
    Create(u64),
    /// Make the reached mark durable: once per file, and when no more frames follow.
    MarkReached,
}

impl<D: Disk> Inner<D> {
    /// Prepares and recycles files while the writer runs.
    pub(super) async fn keep_files_ready(&self, state_file: &mut SnapshotFile) -> StorageResult<()> {
        // The flushes of a start and of its first appends are not queued behind zeros that nobody needs yet.
        let needed = self.work.until(|| {
            let state = self.state.borrow();
            (state.closed || state.marks.completed() > 0 || state.files.is_nearly_used).then_some(())
        });
        or(needed, self.disk.sleep(FIRST_JOB_AFTER)).await;
        // Time of the last warning about a full disk.
        let mut warned_at: Option<Duration> = None;
        loop {
            let job = self.work.until(|| {
                let state = &mut *self.state.borrow_mut();
                if state.drained {
                    return Some(None);
                }
                let job = state.files.next_job(&state.frames.space, state.marks.completed());
                state.frames.space.set_files_now(state.files.countable());
                job.map(Some)
            });
            let Some(job) = job.await else {
                return self.mark_released(state_file).await;
            };
            let done = match job {
                Job::Recycle(files) => self.recycle(files, state_file).await,
                Job::WriteZeros(file, steps) => self.extend(&file, steps).await,
                Job::SetSize(file, size) => self.set_size(&file, size).await,
                Job::Create(number) => self.add_file(number).await,
                Job::MarkReached => self.mark_reached(state_file).await,
            };
            self.state.borrow_mut().files.no_room = matches!(&done, Err(error) if error.is_disk_full());
            match done {
                Ok(()) => self.wake_writer(),
                Err(e) if e.is_disk_full() => {
                    let now = self.disk.now();
                    if warned_at.is_none_or(|warned_at| now.saturating_sub(warned_at) >= FULL_WARNING_EVERY) {
                        tracing::warn!(journal = %self.dir.display(), error = %e, "no disk space for the next journal file, retrying");
                        warned_at = Some(now);
                    }
                    self.disk.sleep(FULL_RETRY).await;
                }
                Err(e) => return Err(e),
            }
        }
    }

    /// Requests [`Job::MarkReached`] when no frame or checkpoint table followed the newest one for [`QUIET`]. Otherwise only the next frame
    /// would record that they are durable.
    pub(super) async fn mark_when_quiet(&self) -> StorageResult<()> {
        let watch = async {
            loop {
                let unmarked = || {
                    let state = self.state.borrow();
                    let now = (state.marks.completed(), state.table);
                    (now.0 > state.files.reached || now.1 > state.files.table).then_some(now)
                };
                let newest = self.work.until(unmarked).await;
                self.disk.sleep(QUIET).await;
                if unmarked() == Some(newest) {
                    self.state.borrow_mut().files.quiet = true;
                    self.wake_writer();
                }
            }
        };
        let ended = self.work.until(|| {
            let state = self.state.borrow();
            (state.closed || state.ended).then_some(())
        });
        or(watch, ended).await;
        Ok(())
    }

    async fn recycle(&self, files: Vec<Rc<JournalFile<D>>>, state_file: &mut SnapshotFile) -> StorageResult<()> {
        let now = self.state_now();
        let marked = match planted!(RecycledBeforeMark) {
            true => Ok(()),
            false => state_file.write(&self.disk, STATE_VERSION, &now.encode()).await,
        };
        let state = &mut *self.state.borrow_mut();
        (state.files.reached, state.files.table) = (now.reached, now.table);
        if let Err(e) = marked {
            if e.is_disk_full() {
                state.files.retired.extend(files);
            }
            return Err(e);
        }
        state.stats.files_recycled += files.len() as u64;
        state.files.free.extend(files);
        Ok(())
    }

    fn state_now(&self) -> JournalState {
        let state = self.state.borrow();
        let reached = if planted!(ReachedAhead) { state.frames.newest() } else { state.marks.completed() };
        let Identity { journal, generation } = self.identity;
        let (released, table) = (state.frames.space.released, state.table);
        let (front, front_bytes) = if reached == 0 { (state.files.front, state.files.front_bytes) } else { (0, 0) };
        JournalState { journal, generation, released, reached, base: self.config.base_table, table, front, front_bytes }
    }

    /// Records the newest durable frame and checkpoint table. From then on replay detects damage to these frames and the loss of their
    /// file, even if no later frame refers to them.
    async fn mark_reached(&self, state_file: &mut SnapshotFile) -> StorageResult<()> {
        let now = self.state_now();
        {
            let files = &mut self.state.borrow_mut().files;
            (files.reached, files.table, files.quiet) = (now.reached, now.table, false);
        }
        // Without the mark replay only misses damage to these frames.
        fine_if_full(state_file.write(&self.disk, STATE_VERSION, &now.encode()).await)
    }

    /// Records the released mark when the writer ends: the next start does not read released frames, so damage to them has no effect.
    async fn mark_released(&self, state_file: &mut SnapshotFile) -> StorageResult<()> {
        let state = JournalState { front: 0, front_bytes: 0, ..self.state_now() };
        // Without the mark the next start reads more frames.
        fine_if_full(state_file.write(&self.disk, STATE_VERSION, &state.encode()).await)
    }

    async fn extend(&self, file: &JournalFile<D>, steps: usize) -> StorageResult<()> {
        let mut to = file.prewritten.get();
        for _ in 0..steps {
            if to < self.config.file_bytes {
                let from = to;
                to = write_step(&self.disk, &self.zeros, &file.plain, from, &self.config).await?;
                self.state.borrow_mut().stats.zero_bytes += to - from;
            }
        }
        self.config.poison.guard(file.plain.sync().await)?;
        file.prewritten.set(to);
        Ok(())
    }

    async fn set_size(&self, file: &JournalFile<D>, size: u64) -> StorageResult<()> {
        let from = file.prewritten.get();
        self.config.poison.guard_unless_full(file.plain.extend(from, size - from).await)?;
        if file.plain.size().await? < size {
            // This file system cannot reserve space.
            return self.extend(file, STEPS_IN_USE).await;
        }
        if !planted!(JournalSizeNotFlushed) {
            self.config.poison.guard(file.plain.sync().await)?;
        }
        file.prewritten.set(size);
        Ok(())
    }

    async fn add_file(&self, number: u64) -> StorageResult<()> {
        let poison = &self.config.poison;
        let path = file_path(&self.dir, number);
        let plain = create(&self.disk, &path, &self.config).await?;
        let prewritten = match write_zeros(&self.disk, &self.zeros, &plain, &self.config).await {
            Err(e) if e.is_disk_full() => {
                poison.guard(self.disk.remove_file(&path).await)?;
                return Err(e);
            }
            other => other?,
        };
        if !planted!(JournalDirSyncSkipped) {
            poison.guard(self.disk.sync_dir(&self.dir).await)?;
        }
        let file = JournalFile::new(&self.disk, plain, prewritten, self.mode).await?;
        let state = &mut *self.state.borrow_mut();
        state.files.free.push_back(Rc::new(file));
        state.files.total += 1;
        state.files.settle();
        state.stats.files_created += 1;
        state.stats.zero_bytes += prewritten;
        Ok(())
    }
}
