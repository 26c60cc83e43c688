//! `Standstills`: the times in which a node's shards could not run. Shards note them (`gap.rs`), and the watchdog looks up their causes.
//!
//! A cause takes the kernel's counters from before and after, which are too slow to read on a shard. The watchdog reads them in rounds that
//! it makes anyway: after a standstill, and after much work. So an idle node reads nothing.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coreline_health::explain::log::Stood;
use coreline_health::latency::samples::{Standstill, StandstillCause};

use super::stall;
use super::standstill_cause::{Counters, Evidence, Suspected, stolen_us};
use crate::metrics::slow_log;
use crate::metrics::standstills::StandstillSums;
use crate::time::{self, monotonic_us};

/// When the process last got SIGCONT.
static CONTINUED_US: AtomicU64 = AtomicU64::new(0);

/// Shared by the shards of a node and its watchdog.
#[derive(Debug)]
pub struct Standstills {
    /// When the watchdog's next round is due; 0 without a watchdog.
    due_us: AtomicU64,
    /// The last round that was overdue: when it was due, and when it came.
    late_due_us: AtomicU64,
    late_came_us: AtomicU64,
    noted: SyncSender<Suspected>,
    judged: Mutex<Judged>,
    totals: Arc<Totals>,
}

/// Microseconds since the start, by shard and cause. Shards read them for the metrics, so this lock is never held while a file is read.
type Totals = Mutex<BTreeMap<(u16, StandstillCause), u64>>;

#[derive(Debug)]
struct Judged {
    noted: Receiver<Suspected>,
    /// Those that have no cause yet.
    suspected: Vec<Suspected>,
    /// The watchdog's file of scheduler statistics.
    schedstat: String,
    /// The oldest first.
    readings: VecDeque<Counters>,
    /// The polls of all shards at the watchdog's last reading.
    polls: u64,
    sums: StandstillSums,
    totals: Arc<Totals>,
}

/// Notes that the process has got SIGCONT.
pub fn continued() {
    CONTINUED_US.store(monotonic_us(), Ordering::Relaxed);
}

impl Default for Standstills {
    fn default() -> Standstills {
        let (sender, receiver) = sync_channel(NOTED_MAX);
        let totals = Arc::default();
        let judged = Judged {
            noted: receiver,
            suspected: Vec::new(),
            schedstat: String::new(),
            readings: VecDeque::new(),
            polls: 0,
            sums: StandstillSums::default(),
            totals: Arc::clone(&totals),
        };
        Standstills { due_us: 0.into(), late_due_us: 0.into(), late_came_us: 0.into(), noted: sender, judged: Mutex::new(judged), totals }
    }
}

impl Standstills {
    /// Call on the watchdog's thread.
    pub(super) fn watchdog_begins(&self) {
        let mut judged = self.judged();
        judged.schedstat = format!("/proc/self/task/{}/schedstat", nix::unistd::gettid());
        judged.read_counters();
    }

    /// Parks the watchdog for at most this long, after it has done what is due here. `polls` are those of all shards so far.
    pub(super) fn watchdog_sleeps(&self, limit: Duration, polls: u64) {
        let now_us = monotonic_us();
        let due_us = self.due_us.load(Ordering::Relaxed);
        if due_us > 0 && now_us >= due_us + OVERDUE_MIN_US {
            self.late_due_us.store(due_us, Ordering::Relaxed);
            self.late_came_us.store(now_us, Ordering::Release);
        }
        self.due_us.store(now_us + limit.as_micros() as u64, Ordering::Release);
        let mut judged = self.judged();
        let is_rested = judged.readings.back().is_none_or(|last| now_us >= last.at_us + READ_EVERY_US);
        if is_rested && (polls >= judged.polls + POLLS_PER_READING || !judged.suspected.is_empty()) {
            judged.polls = polls;
            judged.judge(now_us.saturating_sub(SETTLED_AFTER_US));
        }
        drop(judged);
        std::thread::park_timeout(limit);
    }

    /// When a round of the watchdog was due and until when it stayed away, if it was long overdue within this time.
    pub(super) fn watchdog_overdue(&self, from_us: u64, to_us: u64) -> Option<(u64, u64)> {
        let next = (self.due_us.load(Ordering::Acquire), to_us);
        let came_us = self.late_came_us.load(Ordering::Acquire);
        // Threads that were frozen together do not all run again in the same moment.
        let last = (self.late_due_us.load(Ordering::Relaxed), if came_us + OVERDUE_MIN_US > to_us { to_us } else { came_us });
        let is_overdue = |(due_us, until_us): &(u64, u64)| *due_us > 0 && *until_us >= from_us.max(*due_us) + OVERDUE_MIN_US;
        Some(next).filter(is_overdue).or(Some(last).filter(|last| came_us > from_us && is_overdue(last)))
    }

    /// Notes a standstill, or a further part of one that has the same end. Takes no lock.
    pub(super) fn note(&self, suspected: Suspected) {
        let _ = self.noted.try_send(suspected);
    }

    /// The standstills of the intervals that begin at the chosen times, up to the newest. See [`Standstills::settle`].
    pub fn within(&self, is_chosen: impl Fn(i64) -> bool) -> Vec<Standstill> {
        self.settle();
        self.judged().sums.within(is_chosen)
    }

    /// Gives the newest standstills their causes. It may read files, so a shard should not call it.
    pub fn settle(&self) {
        let mut judged = self.judged();
        if !judged.suspected.is_empty() {
            judged.judge(u64::MAX);
        }
    }

    /// For how long a shard has stood still since the start, in the order of [`StandstillCause::ALL`].
    pub fn total_us(&self, shard: u16) -> [u64; StandstillCause::ALL.len()] {
        let totals = self.totals.lock().unwrap_or_else(PoisonError::into_inner);
        StandstillCause::ALL.map(|cause| totals.get(&(shard, cause)).copied().unwrap_or(0))
    }

    /// With all that the shards have noted so far.
    fn judged(&self) -> MutexGuard<'_, Judged> {
        let mut judged = self.judged.lock().unwrap_or_else(PoisonError::into_inner);
        while let Ok(new) = judged.noted.try_recv() {
            judged.add(new);
        }
        judged
    }
}

impl Judged {
    fn add(&mut self, new: Suspected) {
        let is_same = |old: &&mut Suspected| {
            old.shard == new.shard && old.ended_us == new.ended_us && ![old.evidence, new.evidence].contains(&Evidence::RunQueue)
        };
        if let Some(old) = self.suspected.iter_mut().rev().take(SEARCHED_MAX).find(is_same) {
            *old = Suspected { length_us: old.length_us + new.length_us, ..new };
        } else if self.suspected.len() < SUSPECTED_MAX {
            self.suspected.push(new);
        }
    }

    /// Reads the counters, and gives a cause to the standstills that had ended by this time.
    fn judge(&mut self, ended_by_us: u64) {
        self.read_counters();
        let (Some(oldest), Some(after)) = (self.readings.front(), self.readings.back()) else { return };
        let now_ms = time::now_ms();
        let continued_us = CONTINUED_US.load(Ordering::Relaxed);
        for one in self.suspected.extract_if(.., |one| one.ended_us <= ended_by_us) {
            let before = self.readings.iter().rfind(|reading| reading.at_us <= one.began_us()).unwrap_or(oldest);
            if let Some(cause) = one.cause(before, after, continued_us) {
                let ended_ms = now_ms - (after.at_us.saturating_sub(one.ended_us) / 1000) as i64;
                self.sums.add(ended_ms, one.shard, cause, one.length_us);
                slow_log::stood_still(Stood {
                    from_ms: ended_ms - (one.length_us / 1000) as i64,
                    until_ms: ended_ms,
                    shard: one.shard,
                    cause,
                });
                *self.totals.lock().unwrap_or_else(PoisonError::into_inner).entry((one.shard, cause)).or_default() += one.length_us;
            }
        }
    }

    fn read_counters(&mut self) {
        let read = |path: &str| std::fs::read_to_string(path).ok();
        let watchdog = read(&self.schedstat).and_then(|text| stall::cpu_times(text.as_bytes())).unwrap_or_default();
        if self.readings.len() == READINGS_KEPT {
            self.readings.pop_front();
        }
        self.readings.push_back(Counters {
            throttled_us: coreline_tuning::topology::throttled_us(read),
            stolen_us: stolen_us(&read("/proc/stat").unwrap_or_default()),
            watchdog_waited_us: watchdog.waited.as_micros() as u64,
            // Last, in case the process stands still while it reads.
            at_us: monotonic_us(),
        });
    }
}

/// On a busy host the watchdog is often a little late.
const OVERDUE_MIN_US: u64 = 30_000;
/// By then the kernel has counted a standstill, and the thread for signals has taken SIGCONT.
const SETTLED_AFTER_US: u64 = 100_000;
/// The least time between two readings of the watchdog.
const READ_EVERY_US: u64 = 500_000;
/// A reading costs as much as some dozen polls.
const POLLS_PER_READING: u64 = 10_000;
const READINGS_KEPT: usize = 8;
/// Further ones are not counted: until the watchdog's next round, and until its next reading.
const NOTED_MAX: usize = 1_024;
const SUSPECTED_MAX: usize = 16_384;
/// Other shards note theirs between two parts of one standstill.
const SEARCHED_MAX: usize = 256;
