//! `SimDisk`: a disk in memory that can fail, be slow, hang, reorder operations, and lose unflushed data in a crash.
//!
//! Runs on any single-threaded executor. An operation takes a number of polls given by the seed, so concurrent operations complete in an
//! order given by the seed. Every step is an [`Event`] applied to a [`Model`]. [`SimDisk::record`] keeps the events, so that a crash at
//! each of them can be simulated afterwards ([`Recording`]); [`SimDisk::crash`] simulates a crash of the current state. Time is virtual.
//! Two writes in flight to the same bytes cause a panic.
//!
//! These survive a crash: completed writes through `O_DSYNC`; a file's data and size if a flush that began after them has completed;
//! directory entries after a flush of the directory. The fate of everything else is chosen individually (`model.rs`). What a failed flush
//! covered never becomes durable.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use super::{IoError, IoOp, IoResult};

mod content;
mod disk;
mod hang;
mod memory;
mod model;
mod recording;
mod shortage;
#[cfg(test)]
mod tests;

pub use content::Rng;
pub use hang::Hang;
pub use model::{Event, Fate, Model, Op, OpId, Pending};
pub use recording::{CrashMode, Recording, Sweep, fates};

use futures_lite::future::yield_now;
use model::Node;

/// Alignment of the simulated device in bytes.
pub(crate) const SIM_ALIGNMENT: usize = 4096;
/// Polls before a sleeper may advance the clock, so that other tasks run first.
const SLEEP_POLLS: u32 = 16;

/// An error to inject. Operations of kind `op` on paths that contain `path_part` fail with `errno`, `times` times, after `skip` successful
/// ones.
#[derive(Clone, Debug)]
pub struct Fault {
    /// The kind of operation.
    pub op: IoOp,
    /// Part of the path; empty to match all.
    pub path_part: String,
    /// Matching operations that succeed first.
    pub skip: u64,
    /// Number of matching operations that then fail.
    pub times: u64,
    /// The error number, such as `libc::EIO`.
    pub errno: i32,
}

/// Counters of a simulated disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SimStats {
    /// Events so far (submissions and completions).
    pub events: u64,
    /// Writes submitted.
    pub writes: u64,
    /// Bytes of these writes.
    pub bytes_written: u64,
    /// Flushes submitted, of any kind.
    pub syncs: u64,
}

/// A simulated disk. Clones share it.
#[derive(Clone)]
pub struct SimDisk(Rc<RefCell<State>>);

#[derive(Default)]
struct State {
    model: Model,
    /// The model at the start of the recording, and the events since.
    recording: Option<(Model, Vec<Event>)>,
    watcher: Option<Watcher>,
    rng: Rng,
    delay_polls_max: u64,
    slow_percent: u64,
    lies: bool,
    hanging: hang::Hanging,
    next_op: OpId,
    next_inode: u64,
    stats: SimStats,
    halt_after_events: Option<u64>,
    faults: Vec<Fault>,
    /// Until this time no call gets a file descriptor.
    short_until: Duration,
    capacity_bytes: Option<u64>,
    clock: Duration,
    clock_runs: bool,
    shared_time: Option<Rc<dyn SharedTime>>,
    sleepers: BTreeSet<(Duration, u64)>,
    next_sleeper: u64,
    /// Shared memory of this process, by the directory that it is for.
    memories: BTreeMap<PathBuf, Rc<memory::SimMemory>>,
}

/// The time of a larger simulation that the disk is part of.
pub trait SharedTime {
    /// Time since the start of the simulation.
    fn now(&self) -> Duration;
    /// Completes after this time.
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()>>>;
}

/// Duration of one poll of an operation when time is shared.
const POLL: Duration = Duration::from_micros(20);

/// Called for each operation with its kind and path, and for a write also with position and bytes.
type Watcher = Rc<dyn Fn(IoOp, &Path, u64, &[u8])>;

/// A file of a simulated disk.
#[derive(Clone)]
pub struct SimFile {
    disk: SimDisk,
    inode: u64,
    path: Rc<Path>,
    writable: bool,
    dsync: bool,
}

impl SimDisk {
    /// Creates an empty disk with the root directory `/`. The seed determines the order of completions.
    pub fn new(seed: u64) -> SimDisk {
        let mut model = Model::default();
        model.add_durable_dir(Path::new("/"));
        SimDisk::from_model(model, seed)
    }

    pub(crate) fn from_model(model: Model, seed: u64) -> SimDisk {
        SimDisk(Rc::new(RefCell::new(State {
            next_inode: model.inode_max() + 1,
            next_op: model.op_max() + 1,
            model,
            rng: Rng::new(seed),
            delay_polls_max: 3,
            clock_runs: true,
            ..State::default()
        })))
    }

    /// Creates a directory and its parents. They are durable at once.
    pub fn mkdir(&self, path: impl AsRef<Path>) {
        for dir in path.as_ref().ancestors().filter(|p| !p.as_os_str().is_empty()) {
            self.0.borrow_mut().model.add_durable_dir(dir);
        }
    }

    /// Sets the duration of operations to 0 to `polls` polls. The default is 3.
    pub fn set_delay(&self, polls: u64) {
        self.0.borrow_mut().delay_polls_max = polls;
    }

    /// Makes `percent` of the operations take twenty times as long. The default is 0.
    pub fn set_slow(&self, percent: u64) {
        self.0.borrow_mut().slow_percent = percent;
    }

    /// Makes later flushes and `O_DSYNC` writes complete without making anything durable. Crash tests must detect this.
    pub fn lie_about_flushes(&self) {
        self.0.borrow_mut().lies = true;
    }

    /// Injects an error.
    pub fn inject(&self, fault: Fault) {
        self.0.borrow_mut().faults.push(fault);
    }

    /// Removes the injected errors that have not happened yet.
    pub fn clear_faults(&self) {
        self.0.borrow_mut().faults.clear();
    }

    /// Bytes of all files.
    pub fn used_bytes(&self) -> u64 {
        used_bytes(&self.0.borrow().model)
    }

    /// Lets the write after the next `skip` writes fail once with `errno`.
    pub fn fail_write(&self, skip: u64, errno: i32) {
        self.fail(IoOp::Write, skip, errno);
    }

    /// Lets the flush after the next `skip` flushes fail once with `errno`.
    pub fn fail_sync(&self, skip: u64, errno: i32) {
        self.fail(IoOp::Sync, skip, errno);
    }

    fn fail(&self, op: IoOp, skip: u64, errno: i32) {
        self.inject(Fault { op, path_part: String::new(), skip, times: 1, errno });
    }

    /// Limits the total size of all files; `None` for no limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.0.borrow_mut().capacity_bytes = bytes;
    }

    /// Halts the disk at the given event, counted from its creation. Operations then never complete, as in a power failure.
    pub fn halt_after(&self, events: u64) {
        self.0.borrow_mut().halt_after_events = Some(events);
    }

    /// Resolves once the disk has halted: `or(workload, disk.halted())` ends a run at the crash.
    pub async fn halted(&self) {
        while !self.0.borrow().is_halted() {
            yield_now().await;
        }
    }

    /// The counters since the disk was created.
    pub fn stats(&self) -> SimStats {
        self.0.borrow().stats
    }

    /// Calls `watcher` before each operation. It may read the disk, and panic if a rule is violated.
    pub fn watch(&self, watcher: impl Fn(IoOp, &Path, u64, &[u8]) + 'static) {
        self.0.borrow_mut().watcher = Some(Rc::new(watcher));
    }

    fn show(&self, kind: IoOp, path: &Path, position: Option<u64>, op: Option<&Op>) {
        let watcher = self.0.borrow().watcher.clone();
        if let Some(watcher) = watcher {
            let data: &[u8] = if let Some(Op::Write { data, .. }) = op { data } else { &[] };
            watcher(kind, path, position.unwrap_or(0), data);
        }
    }

    /// Starts to record all events, from the current state on.
    pub fn record(&self) {
        let state = &mut *self.0.borrow_mut();
        state.recording = Some((state.model.clone(), Vec::new()));
    }

    /// Number of recorded events. Note it at each acknowledgement, to know what a crash at a later event must preserve.
    pub fn recorded_events(&self) -> usize {
        let state = &mut *self.0.borrow_mut();
        state.look_at_memory();
        state.recording.as_ref().map_or(0, |(_, events)| events.len())
    }

    /// Returns the recording and stops it.
    pub fn take_recording(&self) -> Option<Recording> {
        let state = &mut *self.0.borrow_mut();
        state.look_at_memory();
        let (start, events) = state.recording.take()?;
        Some(Recording { start, events })
    }

    /// A copy of the current state, to simulate crashes.
    pub fn model(&self) -> Model {
        self.0.borrow().model.clone()
    }

    /// A second disk with the same state and nothing in flight.
    pub fn fork(&self, seed: u64) -> SimDisk {
        SimDisk::from_model(self.model(), seed)
    }

    /// Gives the volume another serial number, as if it had been made from a snapshot.
    pub fn become_copy(&self) {
        self.0.borrow_mut().model.volume += 1;
    }

    /// The disk after a crash of the current state.
    pub fn crash(&self, seed: u64, mode: CrashMode) -> SimDisk {
        recording::crash(&self.0.borrow().model, seed, mode)
    }

    /// The disk after a crash of the current state, with fates chosen by the caller.
    pub fn crash_with(&self, seed: u64, choose: &mut dyn FnMut(&Pending<'_>) -> Fate) -> SimDisk {
        SimDisk::from_model(self.0.borrow().model.crash(choose), seed)
    }

    /// Flips all bits of `len` bytes at `position`, durably and without an event.
    pub fn damage(&self, path: impl AsRef<Path>, position: u64, len: usize) {
        let state = &mut *self.0.borrow_mut();
        let Some(Node::File(inode)) = state.model.node(path.as_ref()).cloned() else {
            panic!("no file {}", path.as_ref().display());
        };
        let content = state.model.content(inode).expect("a named file has content");
        let bytes: Vec<u8> = content.read(position, len).iter().map(|b| !b).collect();
        state.model.overwrite(inode, position, &bytes);
    }

    /// A file's content as the process sees it; `None` if it does not exist.
    pub fn peek(&self, path: impl AsRef<Path>) -> Option<Vec<u8>> {
        let state = self.0.borrow();
        match state.model.node(path.as_ref())? {
            Node::File(inode) => state.model.content(*inode).map(|c| c.read(0, usize::MAX)),
            Node::Dir => None,
        }
    }

    /// The paths of all files.
    pub fn files(&self) -> Vec<PathBuf> {
        let state = self.0.borrow();
        let names = state.model.names().iter();
        names.filter(|(_, node)| matches!(node, Node::File(_))).map(|(path, _)| path.clone()).collect()
    }

    /// Sets whether sleeping advances the clock.
    pub fn set_clock_runs(&self, runs: bool) {
        self.0.borrow_mut().clock_runs = runs;
    }

    /// Advances the clock.
    pub fn advance(&self, by: Duration) {
        self.0.borrow_mut().clock += by;
    }

    /// Uses the time of a larger simulation instead of the disk's own.
    pub fn share_time(&self, time: Rc<dyn SharedTime>) {
        self.0.borrow_mut().shared_time = Some(time);
    }

    fn shared_time(&self) -> Option<Rc<dyn SharedTime>> {
        self.0.borrow().shared_time.clone()
    }

    /// The disk after the process is killed but the machine keeps running: completed operations are kept, but do not become durable.
    pub fn kill(&self, seed: u64, mode: CrashMode) -> SimDisk {
        let state = &mut *self.0.borrow_mut();
        state.look_at_memory();
        SimDisk::from_model(state.model.kill(&mut fates(seed, mode)), seed)
    }

    /// Runs one operation: submits it at once and completes it some polls later.
    async fn perform(&self, op: Op, kind: IoOp, path: &Path, position: Option<u64>) -> IoResult<()> {
        self.show(kind, path, position, Some(&op));
        let started = self.0.borrow_mut().start(op, kind, path);
        let Some((id, polls, errno)) = started else {
            return std::future::pending().await;
        };
        self.wait(polls).await;
        self.until_it_answers(kind).await;
        let done = match errno {
            None => Event::Completed(id),
            Some(_) => Event::Failed(id),
        };
        if !self.0.borrow_mut().happen(done) {
            return std::future::pending().await;
        }
        ended(errno, kind, path, position)
    }

    /// Runs an operation that changes nothing (a read or an open). It takes time and may fail, but is not an event.
    async fn read_only(&self, kind: IoOp, path: &Path, position: Option<u64>) -> IoResult<()> {
        self.show(kind, path, position, None);
        let (polls, errno) = {
            let state = &mut *self.0.borrow_mut();
            (state.rng.below(state.delay_polls_max + 1), state.fault(kind, path))
        };
        self.wait(polls).await;
        self.until_it_answers(kind).await;
        if self.0.borrow().is_halted() {
            return std::future::pending().await;
        }
        ended(errno, kind, path, position)
    }

    async fn wait(&self, polls: u64) {
        if let Some(time) = self.shared_time() {
            return time.sleep(POLL * polls as u32).await;
        }
        for _ in 0..polls {
            yield_now().await;
        }
    }

    fn check_space(&self, inode: u64, end: u64, kind: IoOp, path: &Path) -> IoResult<()> {
        let state = self.0.borrow();
        let Some(capacity) = state.capacity_bytes else {
            return Ok(());
        };
        let grows = end.saturating_sub(state.model.size(inode));
        if grows > 0 && used_bytes(&state.model) + grows > capacity {
            return Err(IoError::os(kind, path, libc::ENOSPC));
        }
        Ok(())
    }

    fn node(&self, path: &Path) -> Option<Node> {
        self.0.borrow().model.node(path).cloned()
    }

    /// Creates an empty file, and returns its inode.
    async fn create(&self, path: &Path) -> IoResult<u64> {
        let inode = self.0.borrow().next_inode;
        self.0.borrow_mut().next_inode += 1;
        self.perform(Op::Create { path: path.to_path_buf(), inode }, IoOp::Open, path, None).await?;
        Ok(inode)
    }

    fn check_parent(&self, path: &Path, kind: IoOp) -> IoResult<()> {
        match path.parent().map(|parent| self.node(parent)) {
            Some(Some(Node::Dir)) => Ok(()),
            _ => Err(IoError::os(kind, path, libc::ENOENT)),
        }
    }

    async fn write_small(&self, path: &Path, bytes: &[u8], sync: bool) -> IoResult<()> {
        self.check_parent(path, IoOp::Write)?;
        let inode = match self.node(path) {
            Some(Node::File(inode)) => inode,
            Some(Node::Dir) => return Err(IoError::os(IoOp::Write, path, libc::EISDIR)),
            None => self.create(path).await?,
        };
        self.perform(Op::SetSize { inode, size: 0 }, IoOp::Truncate, path, None).await?;
        self.check_space(inode, bytes.len() as u64, IoOp::Write, path)?;
        if !bytes.is_empty() {
            let write = Op::Write { inode, position: 0, data: Rc::from(bytes), dsync: false };
            self.perform(write, IoOp::Write, path, None).await?;
        }
        if sync {
            self.perform(Op::SyncFile { inode }, IoOp::Sync, path, None).await?;
        }
        Ok(())
    }
}

impl State {
    fn is_halted(&self) -> bool {
        self.halt_after_events.is_some_and(|limit| self.stats.events >= limit)
    }

    /// Submits an operation; `None` when the disk has halted.
    fn start(&mut self, op: Op, kind: IoOp, path: &Path) -> Option<(OpId, u64, Option<i32>)> {
        let errno = self.fault(kind, path);
        match &op {
            Op::Write { data, .. } => {
                self.stats.writes += 1;
                self.stats.bytes_written += data.len() as u64;
            }
            Op::SyncFile { .. } | Op::SyncDir { .. } | Op::SyncAll => self.stats.syncs += 1,
            _ => {}
        }
        let op = if self.lies { without_durability(op) } else { op };
        let id = self.next_op;
        self.next_op += 1;
        let slow = self.slow_percent > 0 && self.rng.percent(self.slow_percent);
        let polls = self.rng.below(self.delay_polls_max + 1) * if slow { 20 } else { 1 };
        self.happen(Event::Submitted(id, op)).then_some((id, polls, errno))
    }

    /// Applies an event; false when the disk has halted.
    fn happen(&mut self, event: Event) -> bool {
        if self.is_halted() {
            return false;
        }
        // Otherwise only `kill` needs the memory, and looks itself.
        if self.shared_time.is_none() || self.recording.is_some() || self.halt_after_events.is_some() {
            self.look_at_memory();
        }
        self.stats.events += 1;
        self.keep(event);
        true
    }

    /// Notes what the process has written to shared memory until now.
    fn look_at_memory(&mut self) {
        if !self.is_halted() {
            for event in memory::changes(&self.memories, &self.model.memory) {
                self.keep(event);
            }
        }
    }

    fn keep(&mut self, event: Event) {
        self.model.apply(&event);
        if let Some((_, events)) = &mut self.recording {
            events.push(event);
        }
    }

    fn fault(&mut self, kind: IoOp, path: &Path) -> Option<i32> {
        for fault in &mut self.faults {
            if fault.op != kind || fault.times == 0 || !path.to_string_lossy().contains(&fault.path_part) {
                continue;
            }
            if fault.skip > 0 {
                fault.skip -= 1;
            } else {
                fault.times -= 1;
                return Some(fault.errno);
            }
        }
        None
    }
}

/// The outcome of an operation, which has failed if an error was injected.
fn ended(errno: Option<i32>, kind: IoOp, path: &Path, position: Option<u64>) -> IoResult<()> {
    errno.map_or(Ok(()), |number| Err(IoError::new(kind, path, position, io::Error::from_raw_os_error(number))))
}

/// Bytes of all files.
fn used_bytes(model: &Model) -> u64 {
    let size = |node: &Node| if let Node::File(inode) = node { model.size(*inode) } else { 0 };
    model.names().values().map(size).sum()
}

/// Changes an operation so that it makes nothing durable.
fn without_durability(op: Op) -> Op {
    match op {
        Op::Write { inode, position, data, .. } => Op::Write { inode, position, data, dsync: false },
        // No file has this inode, so nothing is flushed.
        Op::SyncFile { .. } | Op::SyncDir { .. } | Op::SyncAll => Op::SyncFile { inode: u64::MAX },
        other => other,
    }
}
