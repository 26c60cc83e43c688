//! Counts the I/O in flight in this process: so that less urgent reads can wait for the journal, and to notice a disk that hangs.
//!
//! A disk hangs if a thread has work of one kind open, and none of it has ended for too long. A long queue that moves is no hang.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// Threads with counts of their own. Further ones share them.
const THREADS_MAX: usize = 256;

static LANES: [Lanes; THREADS_MAX] = [const { Lanes::new() }; THREADS_MAX];
static THREADS: AtomicUsize = AtomicUsize::new(0);
static START: LazyLock<Instant> = LazyLock::new(Instant::now);
static IN_FLIGHT: AtomicUsize = AtomicUsize::new(0);
static BEGUN: AtomicU64 = AtomicU64::new(0);

/// A journal write or flush in flight, from before its submission until this is dropped.
#[derive(Debug)]
pub struct JournalIo {
    _watched: Watched,
}

impl JournalIo {
    /// Counts one more write or flush.
    pub fn begin() -> JournalIo {
        IN_FLIGHT.fetch_add(1, Ordering::Relaxed);
        BEGUN.fetch_add(1, Ordering::Relaxed);
        JournalIo { _watched: Watched::begin(Work::Journal) }
    }

    /// Number of writes and flushes begun since the start of the process.
    pub fn begun() -> u64 {
        BEGUN.load(Ordering::Relaxed)
    }

    /// Number of writes and flushes in flight, over all shards of the process. Only a hint: it gives no memory ordering.
    pub fn in_flight() -> usize {
        IN_FLIGHT.load(Ordering::Relaxed)
    }
}

impl Drop for JournalIo {
    fn drop(&mut self) {
        IN_FLIGHT.fetch_sub(1, Ordering::Relaxed);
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
    /// A change of a directory or a small file, or a flush of the whole file system.
    FileSystem,
}

impl Work {
    const ALL: [Work; 4] = [Work::Journal, Work::Write, Work::Read, Work::FileSystem];

    /// Its name in a sentence.
    pub fn name(self) -> &'static str {
        match self {
            Work::Journal => "a write of the journal",
            Work::Write => "a write",
            Work::Read => "a read",
            Work::FileSystem => "a call of the file system",
        }
    }

    /// How many times the limit it may take. Reads give way to writes, and `syncfs` waits for other programs too.
    fn patience(self) -> u32 {
        match self {
            Work::Journal | Work::Write => 1,
            Work::Read | Work::FileSystem => 12,
        }
    }
}

/// Work in flight, until this is dropped.
#[derive(Debug)]
pub struct Watched(&'static Lane);

impl Watched {
    /// Counts work of the calling thread.
    pub fn begin(work: Work) -> Watched {
        thread_local!(static OWN: &'static Lanes = &LANES[THREADS.fetch_add(1, Ordering::Relaxed) % THREADS_MAX]);
        let lane = OWN.with(|own| *own).of(work);
        lane.begin(now_ms());
        Watched(lane)
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        self.0.end(now_ms());
    }
}

/// Work that hangs, and for how long it has. `limit` is the time that a write may take.
pub fn hung(limit: Duration) -> Option<(Work, Duration)> {
    let now_ms = now_ms();
    LANES.iter().take(THREADS.load(Ordering::Relaxed)).find_map(|lanes| lanes.hung(now_ms, limit))
}

fn now_ms() -> u64 {
    START.elapsed().as_millis() as u64
}

/// The counts of one thread, in a cache line of their own.
#[repr(align(64))]
pub(super) struct Lanes([Lane; Work::ALL.len()]);

impl Lanes {
    pub(super) const fn new() -> Lanes {
        Lanes([const { Lane { open: AtomicUsize::new(0), moved_at_ms: AtomicU64::new(0) } }; Work::ALL.len()])
    }

    pub(super) fn of(&self, work: Work) -> &Lane {
        &self.0[work as usize]
    }

    pub(super) fn hung(&self, now_ms: u64, limit: Duration) -> Option<(Work, Duration)> {
        let busy = Work::ALL.into_iter().zip(&self.0).filter(|(_, lane)| lane.open.load(Ordering::Acquire) > 0);
        let silence = |lane: &Lane| Duration::from_millis(now_ms.saturating_sub(lane.moved_at_ms.load(Ordering::Relaxed)));
        busy.map(|(work, lane)| (work, silence(lane))).find(|(work, silence)| *silence >= limit * work.patience())
    }
}

#[derive(Debug)]
pub(super) struct Lane {
    open: AtomicUsize,
    /// When work has last ended, or begun while none was open.
    moved_at_ms: AtomicU64,
}

impl Lane {
    pub(super) fn begin(&self, now_ms: u64) {
        if self.open.load(Ordering::Relaxed) == 0 {
            self.moved_at_ms.store(now_ms, Ordering::Relaxed);
        }
        self.open.fetch_add(1, Ordering::Release);
    }

    pub(super) fn end(&self, now_ms: u64) {
        self.moved_at_ms.store(now_ms, Ordering::Relaxed);
        self.open.fetch_sub(1, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_has_begun_counts_until_it_is_dropped() {
        let (first, second) = (JournalIo::begin(), JournalIo::begin());
        // Other tests of this process write journals too.
        assert!(JournalIo::in_flight() >= 2);
        drop(first);
        assert!(JournalIo::in_flight() >= 1);
        drop(second);
    }

    #[test]
    fn work_hangs_if_none_of_its_kind_ends() {
        let lanes = Lanes::new();
        let ([_, writes, reads, _], hung) = (&lanes.0, |now_ms| lanes.hung(now_ms, Duration::from_millis(5)).map(|(work, _)| work));
        writes.begin(100);
        writes.begin(104);
        reads.begin(104);
        assert_eq!((hung(104), hung(105)), (None, Some(Work::Write)));
        writes.end(106);
        assert_eq!((hung(110), hung(111)), (None, Some(Work::Write)));
        writes.end(112);
        assert_eq!((hung(163), hung(164)), (None, Some(Work::Read)));
        reads.end(165);
        assert_eq!(hung(1_000), None);
    }
}
