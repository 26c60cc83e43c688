//! Counts the I/O in flight in this process: so that reads can wait for their disk's journals, and to notice a disk that hangs.
//!
//! A disk hangs if a thread has work of one kind open, and none of it has ended for too long. A long queue that moves is no hang.
//! Work that its caller gives up has not ended.

use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use coreline_reactor::Tick;

use super::IoOp;

/// Threads with counts of their own. Further ones share them.
const THREADS_MAX: usize = 256;
/// File systems with counts of their own.
const FILE_SYSTEMS_MAX: usize = 128;
/// Work that begins this soon after other work was given up is its next attempt: the silence goes on.
const RETRIED_WITHIN_MS: u64 = 1_000;

static LANES: [Lanes; THREADS_MAX] = [const { Lanes::new() }; THREADS_MAX];
/// On a node with several disks: the counts of each.
static DEVICES: Mutex<Vec<&Lanes>> = Mutex::new(Vec::new());
static THREADS: AtomicUsize = AtomicUsize::new(0);
/// The journals of each file system, in the order of their first use. Further ones share the last.
static JOURNALS: [Journals; FILE_SYSTEMS_MAX] = [const { Journals::new() }; FILE_SYSTEMS_MAX];

/// The writes and flushes of all journals on one file system. Only hints: they give no memory ordering.
#[derive(Debug)]
#[repr(align(64))]
pub struct Journals {
    device: OnceLock<u64>,
    in_flight: AtomicUsize,
    begun: AtomicU64,
    /// 0 before the first.
    last_begun_ms: AtomicU64,
}

impl Journals {
    const fn new() -> Journals {
        Journals { device: OnceLock::new(), in_flight: AtomicUsize::new(0), begun: AtomicU64::new(0), last_begun_ms: AtomicU64::new(0) }
    }

    /// Those of the file system with this device number.
    pub fn on_device(device: u64) -> &'static Journals {
        JOURNALS.iter().find(|one| *one.device.get_or_init(|| device) == device).unwrap_or(&JOURNALS[FILE_SYSTEMS_MAX - 1])
    }

    /// Those of the file system that has this file.
    pub fn beside(file: BorrowedFd<'_>) -> &'static Journals {
        Journals::on_device(nix::sys::stat::fstat(file).map_or(0, |found| found.st_dev))
    }

    fn all() -> impl Iterator<Item = &'static Journals> {
        JOURNALS.iter().take_while(|one| one.device.get().is_some())
    }

    /// Counts one more write or flush.
    pub fn begin(&'static self) -> JournalIo {
        let (lane, now_ms) = (own_lanes().of(Work::Journal), now_ms());
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        self.begun.fetch_add(1, Ordering::Relaxed);
        self.last_begun_ms.store(now_ms.max(1), Ordering::Relaxed);
        lane.begin(now_ms);
        JournalIo { journals: self, _watched: Watched(lane, Lane::end) }
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Relaxed)
    }

    /// Whether none has begun for so long.
    pub(super) fn has_rested(&self, time: Duration, now_ms: u64) -> bool {
        let last_ms = self.last_begun_ms.load(Ordering::Relaxed);
        last_ms == 0 || now_ms >= last_ms + time.as_millis() as u64
    }
}

/// A journal write or flush in flight, from before its submission until this is dropped.
#[derive(Debug)]
pub struct JournalIo {
    journals: &'static Journals,
    _watched: Watched,
}

impl JournalIo {
    /// Number of writes and flushes begun since the start of the process, on all disks.
    pub fn begun() -> u64 {
        Journals::all().map(|one| one.begun.load(Ordering::Relaxed)).sum()
    }

    /// Number of writes and flushes in flight, over all shards and disks of the process.
    pub fn in_flight() -> usize {
        Journals::all().map(Journals::in_flight).sum()
    }
}

impl Drop for JournalIo {
    fn drop(&mut self) {
        self.journals.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Kinds of work that can hang apart from each other: a frozen file system still reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// A write or flush of a journal.
    Journal,
    /// A write or flush of any file, such as a segment or the metadata log.
    Write,
    /// A read.
    Read,
    /// A change of a directory or a small file.
    FileSystem,
    /// A flush of the whole file system.
    SyncAll,
    /// A look at a directory, a small file or the free space.
    Lookup,
}

impl Work {
    const ALL: [Work; 6] = [Work::Journal, Work::Write, Work::Read, Work::FileSystem, Work::SyncAll, Work::Lookup];

    /// The kind of a call that is no I/O on an open file.
    pub(super) fn of_call(op: IoOp) -> Work {
        if matches!(op, IoOp::Read | IoOp::List | IoOp::Open) { Work::Lookup } else { Work::FileSystem }
    }

    /// Its name in a sentence.
    pub fn name(self) -> &'static str {
        match self {
            Work::Journal => "a write of the journal",
            Work::Write => "a write",
            Work::Read => "a read",
            Work::FileSystem | Work::Lookup => "a call of the file system",
            Work::SyncAll => "a flush of the file system",
        }
    }

    /// How many times the limit it may take. Reads give way to writes, and `syncfs` waits for other programs too.
    fn patience(self, holds_up_appends: bool) -> u32 {
        match self {
            Work::Journal | Work::Write => 1,
            Work::Read => 2,
            Work::FileSystem | Work::SyncAll if holds_up_appends => 2,
            Work::FileSystem | Work::SyncAll | Work::Lookup => 12,
        }
    }
}

/// Work in flight, until this is dropped.
#[derive(Debug)]
pub struct Watched(&'static Lane, Leave);

/// [`Lane::end`] or [`Lane::give_up`].
pub(super) type Leave = fn(&Lane, u64);

impl Watched {
    /// Counts work of the calling thread.
    pub fn begin(work: Work) -> Watched {
        Watched::begin_in(own_lanes(), work)
    }

    pub(super) fn begin_in(lanes: &'static Lanes, work: Work) -> Watched {
        let lane = lanes.of(work);
        lane.begin(now_ms());
        Watched(lane, Lane::end)
    }

    /// For work whose caller may stop waiting.
    pub(super) async fn during<T>(mut self, work: impl Future<Output = T>) -> T {
        self.1 = Lane::give_up;
        let outcome = work.await;
        self.1 = Lane::end;
        drop(self);
        outcome
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        (self.1)(self.0, now_ms());
    }
}

/// Work that hangs, and for how long it has. `limit` is the time that a write may take.
pub fn hung(limit: Duration) -> Option<(Work, Duration)> {
    let now_ms = now_ms();
    let devices = DEVICES.lock().unwrap_or_else(PoisonError::into_inner);
    LANES.iter().take(THREADS.load(Ordering::Relaxed)).chain(devices.iter().copied()).find_map(|lanes| lanes.hung(now_ms, limit))
}

pub(super) fn lanes_of_new_device() -> &'static Lanes {
    let lanes = Box::leak(Box::new(Lanes::new()));
    DEVICES.lock().unwrap_or_else(PoisonError::into_inner).push(lanes);
    lanes
}

/// Notes that an append of the calling thread waits for a checkpoint.
pub(super) fn note_full_journal() {
    own_lanes().note_full_journal(now_ms());
}

fn own_lanes() -> &'static Lanes {
    thread_local!(static OWN: &'static Lanes = &LANES[THREADS.fetch_add(1, Ordering::Relaxed) % THREADS_MAX]);
    OWN.with(|own| *own)
}

pub(super) fn now_ms() -> u64 {
    Tick::now().us_since(Tick::origin()) / 1000
}

/// The counts of one thread and when its journal was last full, in cache lines of their own.
#[derive(Default)]
#[repr(align(64))]
pub(super) struct Lanes([Lane; Work::ALL.len()], AtomicU64);

impl Lanes {
    pub(super) const fn new() -> Lanes {
        Lanes([const { Lane::new() }; Work::ALL.len()], AtomicU64::new(0))
    }

    pub(super) fn note_full_journal(&self, now_ms: u64) {
        self.1.store(now_ms, Ordering::Relaxed);
    }

    pub(super) fn of(&self, work: Work) -> &Lane {
        &self.0[work as usize]
    }

    pub(super) fn hung(&self, now_ms: u64, limit: Duration) -> Option<(Work, Duration)> {
        let busy = Work::ALL.into_iter().zip(&self.0).filter(|(_, lane)| lane.open.load(Ordering::Acquire) > 0);
        let silence = |lane: &Lane| Duration::from_millis(now_ms.saturating_sub(lane.moved_at_ms.load(Ordering::Relaxed)));
        let since_full = Duration::from_millis(now_ms.saturating_sub(self.1.load(Ordering::Relaxed)));
        busy.map(|(work, lane)| (work, silence(lane))).find(|(work, silence)| *silence >= limit * work.patience(since_full < *silence))
    }
}

#[derive(Debug, Default)]
pub(super) struct Lane {
    open: AtomicUsize,
    /// When work has last ended, or begun while none was open.
    moved_at_ms: AtomicU64,
    retried_until_ms: AtomicU64,
}

impl Lane {
    const fn new() -> Lane {
        Lane { open: AtomicUsize::new(0), moved_at_ms: AtomicU64::new(0), retried_until_ms: AtomicU64::new(0) }
    }

    pub(super) fn begin(&self, now_ms: u64) {
        if self.open.load(Ordering::Relaxed) == 0 && now_ms >= self.retried_until_ms.load(Ordering::Relaxed) {
            self.moved_at_ms.store(now_ms, Ordering::Relaxed);
        }
        self.open.fetch_add(1, Ordering::Release);
    }

    pub(super) fn end(&self, now_ms: u64) {
        self.moved_at_ms.store(now_ms, Ordering::Relaxed);
        self.retried_until_ms.store(0, Ordering::Relaxed);
        self.open.fetch_sub(1, Ordering::Release);
    }

    pub(super) fn give_up(&self, now_ms: u64) {
        self.retried_until_ms.store(now_ms + RETRIED_WITHIN_MS, Ordering::Relaxed);
        self.open.fetch_sub(1, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_has_begun_counts_on_its_own_disk_until_it_is_dropped() {
        // No real device has these numbers.
        let [busy, idle] = [u64::MAX, u64::MAX - 1].map(Journals::on_device);
        let (first, second) = (busy.begin(), Journals::on_device(u64::MAX).begin());
        assert_eq!((busy.in_flight(), idle.in_flight()), (2, 0));
        // Other tests of this process write journals too.
        assert!(JournalIo::in_flight() >= 2);
        drop((first, second));
        assert_eq!(busy.in_flight(), 0);

        let began_ms = busy.last_begun_ms.load(Ordering::Relaxed);
        let has_rested = |journals: &Journals| [249, 250].map(|ms| journals.has_rested(Duration::from_millis(250), began_ms + ms));
        assert_eq!([busy, idle].map(has_rested), [[false, true], [true, true]]);
    }

    #[test]
    fn a_read_that_is_given_up_and_tried_again_still_hangs() {
        let lanes = Lanes::new();
        let (reads, hangs) = (lanes.of(Work::Read), |now_ms| lanes.hung(now_ms, Duration::from_secs(3)).is_some());
        reads.begin(1_000);
        reads.give_up(6_000);
        reads.begin(6_020);
        assert_eq!([6_999, 7_000].map(hangs), [false, true]);
        reads.give_up(11_000);
        reads.begin(60_000);
        assert!(!hangs(65_000), "a read after a pause has its own time");
    }

    #[test]
    fn work_hangs_if_none_of_its_kind_ends() {
        let lanes = Lanes::new();
        let ([_, writes, reads, ..], hung) = (&lanes.0, |now_ms| lanes.hung(now_ms, Duration::from_millis(5)).map(|(work, _)| work));
        writes.begin(100);
        writes.begin(104);
        reads.begin(104);
        assert_eq!((hung(104), hung(105)), (None, Some(Work::Write)));
        writes.end(106);
        assert_eq!((hung(110), hung(111)), (None, Some(Work::Write)));
        writes.end(112);
        assert_eq!((hung(113), hung(114)), (None, Some(Work::Read)));
        reads.end(165);
        assert_eq!(hung(1_000), None);
    }

    #[test]
    fn a_flush_of_everything_has_less_time_once_appends_wait_for_it() {
        let lanes = Lanes::new();
        let hangs = |now_ms| lanes.hung(now_ms, Duration::from_millis(5)).is_some();
        lanes.note_full_journal(99);
        lanes.of(Work::SyncAll).begin(100);
        lanes.of(Work::of_call(IoOp::List)).begin(101);
        lanes.of(Work::of_call(IoOp::List)).end(102);
        assert_eq!([159, 160].map(hangs), [false, true]);
        lanes.note_full_journal(103);
        assert_eq!([109, 110].map(hangs), [false, true]);
    }
}
