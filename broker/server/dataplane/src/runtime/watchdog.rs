//! The watchdog thread: wakes a shard that has pending work but does not run, and ends the process if a shard is dead.
//!
//! Each shard counts its polls of tasks and its pending work: running requests, woken waits, and messages from other shards. If a shard has
//! work, has not polled for [`POKE_AFTER`] and its thread is parked, this thread wakes the shard's poke task, whose answer shows that the
//! shard is alive. That is usual while it waits for a slow disk. Shards that are idle, wait for their CPU, or block inside a task are left
//! alone. The watchdog sleeps while no shard has work.
//!
//! A shard that stays parked for a whole round although a task of it has been woken has missed a wake-up. That should never happen: this
//! thread ends its sleep, and counts and logs it as a rescue.
//!
//! Its rounds also serve `standstill.rs`: if one is overdue, the whole process stood still. And they run the guard of the node.

use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::Poll;
use std::thread::{JoinHandle, Thread};
use std::time::{Duration, Instant};

use coreline_reactor::Alarm;
use futures_util::task::AtomicWaker;
use procfs_core::FromRead;
use procfs_core::process::Stat;

use crate::runtime::ShardId;
use crate::runtime::standstill::Standstills;
use crate::runtime::task_queue::Task;

/// A shard with pending work that has not run for this long is woken. Each check takes the CPU from a shard, so they are rare.
pub(crate) const POKE_AFTER: Duration = Duration::from_millis(100);
/// The time between two rounds while shards have work.
pub(super) const ROUND: Duration = Duration::from_millis(POKE_AFTER.as_millis() as u64 / 2);
/// The watchdog goes to sleep after this many rounds in which no shard had work.
const EMPTY_ROUNDS_BEFORE_SLEEP: u32 = 2;
/// Longest sleep; a shard that gets work wakes the watchdog earlier.
const SLEEP: Duration = Duration::from_millis(500);
/// Longest time counted for one round, so that a shard does not look dead after the process was stopped and continued.
const ROUND_MAX: Duration = Duration::from_millis(100);

/// A shard's state for the watchdog. Written by the shard and read by others, without locks.
#[derive(Debug, Default)]
pub struct Pulse {
    turns: AtomicU64,
    work: AtomicU64,
    pokes: AtomicU64,
    rescues: AtomicU64,
    poke: AtomicWaker,
    /// Set by a poke and cleared by the poke task.
    poked: AtomicBool,
    alarm: OnceLock<Alarm>,
    ended: AtomicBool,
    /// True while a task of the shard is polled.
    inside: AtomicBool,
    /// Thread id of the shard, 0 until it runs.
    tid: AtomicI32,
    sleeper: Arc<Sleeper>,
    shard: u16,
    standstills: Arc<Standstills>,
    /// Counters of messages from other shards. Locked when the mesh is created, and by the watchdog.
    inbound: Mutex<Vec<Arc<LaneCount>>>,
}

/// Messages in one lane of the mesh. A message that is sent but not received is pending work of the receiving shard, which may be parked
/// and not know of it. Each counter has one writer and its own cache line, so that counting needs no shared writes.
#[derive(Debug, Default)]
pub struct LaneCount {
    sent: Padded,
    taken: Padded,
}

#[derive(Debug, Default)]
#[repr(align(128))]
struct Padded(AtomicU64);

impl LaneCount {
    /// Call on the sending shard for each message.
    pub fn sent(&self, sender: &Pulse) {
        self.sent.0.store(self.sent.0.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        sender.sleeper.wake();
    }

    /// Call on the receiving shard for each message.
    pub fn taken(&self) {
        self.taken.0.store(self.taken.0.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }

    fn waiting(&self) -> u64 {
        let taken = self.taken.0.load(Ordering::Relaxed);
        self.sent.0.load(Ordering::Relaxed).saturating_sub(taken)
    }
}

/// Lets a shard wake the sleeping watchdog when it gets work.
#[derive(Debug, Default)]
struct Sleeper {
    asleep: AtomicBool,
    thread: OnceLock<Thread>,
}

impl Sleeper {
    fn wake(&self) {
        if self.asleep.load(Ordering::Relaxed)
            && self.asleep.swap(false, Ordering::AcqRel)
            && let Some(thread) = self.thread.get()
        {
            thread.unpark();
        }
    }
}

impl Pulse {
    /// Creates the pulses of `count` shards for one watchdog.
    pub fn for_shards(count: u16) -> Vec<Arc<Pulse>> {
        let sleeper = Arc::new(Sleeper::default());
        let standstills = Arc::new(Standstills::default());
        let pulse = |shard| Pulse { sleeper: Arc::clone(&sleeper), shard, standstills: Arc::clone(&standstills), ..Pulse::default() };
        (0..count).map(pulse).map(Arc::new).collect()
    }

    /// The number of the shard.
    pub(super) fn shard(&self) -> u16 {
        self.shard
    }

    /// The standstills of all shards of the node.
    pub fn standstills(&self) -> &Arc<Standstills> {
        &self.standstills
    }

    /// Marks the calling thread as the shard's.
    pub(crate) fn on_this_thread(&self) {
        self.tid.store(nix::unistd::gettid().as_raw(), Ordering::Relaxed);
        if let Some(alarm) = Alarm::of_this_thread() {
            self.alarm.get_or_init(|| alarm);
        }
    }

    /// The number of polls so far, if the shard is parked although a task has been woken. Each wake-up looks like that for a moment.
    fn asleep_on_tasks(&self) -> Option<u64> {
        let turns = self.turns();
        let has_tasks = || self.alarm.get().is_some_and(Alarm::has_woken_tasks);
        (has_tasks() && self.is_parked() && has_tasks() && self.turns() == turns).then_some(turns)
    }

    fn rescue(&self, id: ShardId) {
        self.rescues.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(shard = id.0, "woke a shard that was idle although tasks were ready");
        self.alarm.get().into_iter().for_each(Alarm::ring);
    }

    /// Whether the shard's thread is parked, which means that it sleeps outside of a task. Waking a thread that runs, waits for its CPU or
    /// waits for the disk (state D) would have no effect.
    fn is_parked(&self) -> bool {
        if self.inside.load(Ordering::Relaxed) {
            return false;
        }
        let stat = Stat::from_file(format!("/proc/self/task/{}/stat", self.tid.load(Ordering::Relaxed)));
        stat.ok().is_none_or(|stat| stat.state == 'S')
    }

    /// Call on the shard before polling a task; `turn_ends` must follow.
    pub fn turn_begins(&self) {
        self.inside.store(true, Ordering::Relaxed);
        self.turn();
    }

    /// Call on the shard after polling a task.
    pub(crate) fn turn_ends(&self) {
        self.inside.store(false, Ordering::Relaxed);
    }

    /// Counts one poll. Call on the shard only.
    pub fn turn(&self) {
        // There is a single writer, so a load and a store are enough and cheaper than an atomic add.
        self.turns.store(self.turns.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }

    /// Marks work as pending until the guard is dropped. Only for work that progresses by itself, not for waits on a client or a timer.
    pub fn work(self: &Arc<Self>) -> WorkGuard {
        self.begin_work();
        WorkGuard { pulse: Arc::clone(self) }
    }

    /// Like [`Pulse::work`] without a guard: `end_work` must follow.
    pub(super) fn begin_work(&self) {
        if self.work.fetch_add(1, Ordering::Relaxed) == 0 {
            self.sleeper.wake();
        }
    }

    /// Ends the work started with `begin_work`.
    pub(super) fn end_work(&self) {
        self.work.fetch_sub(1, Ordering::Relaxed);
    }

    /// Number of polls since the start.
    pub fn turns(&self) -> u64 {
        self.turns.load(Ordering::Relaxed)
    }

    /// Amount of pending work: begun by the shard itself, or sent by others.
    pub(crate) fn work_outstanding(&self) -> u64 {
        let inbound = self.inbound.lock().unwrap_or_else(PoisonError::into_inner);
        self.work.load(Ordering::Relaxed) + inbound.iter().map(|lane| lane.waiting()).sum::<u64>()
    }

    /// Adds the counter of a new lane to this shard.
    pub(crate) fn inbound_lane(&self) -> Arc<LaneCount> {
        let lane = Arc::new(LaneCount::default());
        self.inbound.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::clone(&lane));
        lane
    }

    /// How often the watchdog woke the shard.
    pub fn pokes(&self) -> u64 {
        self.pokes.load(Ordering::Relaxed)
    }

    /// How often the watchdog found ready tasks on a parked shard.
    pub fn rescues(&self) -> u64 {
        self.rescues.load(Ordering::Relaxed)
    }

    /// Marks the shard as ended, so that the watchdog ignores it.
    pub fn end(&self) {
        self.ended.store(true, Ordering::Relaxed);
    }

    fn poke_from_outside(&self) {
        self.pokes.fetch_add(1, Ordering::Relaxed);
        self.poked.store(true, Ordering::Release);
        self.poke.wake();
    }
}

/// Pending work of a shard, see [`Pulse::work`].
#[derive(Debug)]
pub struct WorkGuard {
    pulse: Arc<Pulse>,
}

impl WorkGuard {
    /// The shard that the work belongs to.
    pub fn pulse(&self) -> Arc<Pulse> {
        Arc::clone(&self.pulse)
    }
}

impl Drop for WorkGuard {
    fn drop(&mut self) {
        self.pulse.end_work();
    }
}

/// Starts this shard's poke task. It does not use the counted queues, so that its own polls are not counted.
pub fn answer_pokes(id: ShardId, pulse: Arc<Pulse>) -> Task<()> {
    Task::Executor(coreline_reactor::spawn(async move {
        loop {
            std::future::poll_fn(|cx| {
                pulse.poke.register(cx.waker());
                if pulse.poked.swap(false, Ordering::AcqRel) { Poll::Ready(()) } else { Poll::Pending }
            })
            .await;
            tracing::trace!(shard = id.0, "answered the watchdog");
            // A response to a poke shows that the shard is alive.
            pulse.turn();
        }
    }))
}

/// The watchdog's decision about one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// It runs or has no work.
    Fine,
    /// It has pending work but does not run: wake it.
    Poke,
    /// It did not run within the limit, despite pokes.
    Dead,
}

/// Decides about one shard; time is an argument.
#[derive(Debug)]
pub struct Watch {
    watchdog: Duration,
    turns: u64,
    still: Duration,
    since_poke: Duration,
    asleep_on_tasks: Option<u64>,
}

impl Watch {
    /// `watchdog` limits how long a shard may have pending work without running.
    pub fn new(watchdog: Duration) -> Self {
        Watch { watchdog, turns: 0, still: Duration::ZERO, since_poke: Duration::ZERO, asleep_on_tasks: None }
    }

    /// Whether the shard has slept on woken tasks since the last round. The argument is that of [`Pulse::asleep_on_tasks`].
    fn has_missed_wake_up(&mut self, asleep_on_tasks: Option<u64>) -> bool {
        std::mem::replace(&mut self.asleep_on_tasks, asleep_on_tasks).is_some_and(|turns| asleep_on_tasks == Some(turns))
    }

    /// Checks the shard, `elapsed` after the last check.
    pub fn check(&mut self, elapsed: Duration, turns: u64, work: u64) -> Liveness {
        if turns != self.turns || work == 0 {
            self.turns = turns;
            self.still = Duration::ZERO;
            self.since_poke = Duration::ZERO;
            return Liveness::Fine;
        }
        self.still += elapsed;
        self.since_poke += elapsed;
        if self.still >= self.watchdog {
            Liveness::Dead
        } else if self.since_poke >= POKE_AFTER {
            self.since_poke = Duration::ZERO;
            Liveness::Poke
        } else {
            Liveness::Fine
        }
    }
}

/// What the guard wants of the watchdog after a look.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alertness {
    /// Nothing: it may sleep.
    Calm,
    /// Short rounds.
    Watchful,
    /// The process stops, so every shard has work until it has ended.
    Stopping,
}

/// The running watchdog thread; dropping it ends the thread.
#[derive(Debug)]
pub struct Watchdog {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Watchdog {
    /// Starts the thread. It calls `dead` for a shard that did not run for `watchdog`; this ends the process. It calls `guard` after each
    /// sleep, with the longest time that this was to last.
    pub fn start(
        pulses: Vec<Arc<Pulse>>,
        watchdog: Duration,
        dead: impl Fn(ShardId) + Send + 'static,
        mut guard: impl FnMut(Duration) -> Alertness + Send + 'static,
    ) -> std::io::Result<Watchdog> {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let watch = move || watch_all(&pulses, watchdog, &stopped, &dead, &mut guard);
        let thread = std::thread::Builder::new().name("watchdog".into()).spawn(watch)?;
        Ok(Watchdog { stop, thread: Some(thread) })
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // The thread never panics, and the process is ending anyway.
            let _ = thread.join();
        }
    }
}

fn watch_all(
    pulses: &[Arc<Pulse>],
    watchdog: Duration,
    stop: &AtomicBool,
    dead: &dyn Fn(ShardId),
    guard: &mut dyn FnMut(Duration) -> Alertness,
) {
    let mut watches: Vec<Watch> = pulses.iter().map(|_| Watch::new(watchdog)).collect();
    let sleeper = pulses.first().map(|pulse| Arc::clone(&pulse.sleeper)).unwrap_or_default();
    let _ = sleeper.thread.set(std::thread::current());
    let standstills = pulses.first().map(|pulse| Arc::clone(&pulse.standstills)).unwrap_or_default();
    let sleep = |limit| standstills.watchdog_sleeps(limit, pulses.iter().map(|pulse| pulse.turns()).sum());
    standstills.watchdog_begins();
    let mut empty_rounds = 0;
    let mut last = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        if empty_rounds < EMPTY_ROUNDS_BEFORE_SLEEP {
            sleep(ROUND);
        } else {
            sleeper.asleep.store(true, Ordering::SeqCst);
            // Work that arrived just before the flag was set does not wake this thread, so check again. At worst, it is noticed after one
            // sleep.
            if pulses.iter().all(|pulse| pulse.work_outstanding() == 0) {
                sleep(SLEEP);
            }
            // Where requests are short, none may be left by now. Stay awake for some rounds, so that not each of them wakes this thread.
            let was_woken = !sleeper.asleep.swap(false, Ordering::SeqCst);
            last = Instant::now();
            if guard(SLEEP) != Alertness::Calm || was_woken || pulses.iter().any(|pulse| pulse.work_outstanding() > 0) {
                empty_rounds = 0;
            }
            continue;
        }
        let now = Instant::now();
        let elapsed = (now - last).min(ROUND_MAX);
        last = now;
        let alertness = guard(ROUND);
        let mut busy = alertness != Alertness::Calm;
        for (i, (pulse, watch)) in pulses.iter().zip(&mut watches).enumerate() {
            if pulse.ended.load(Ordering::Relaxed) {
                continue;
            }
            let work = pulse.work_outstanding() + u64::from(alertness == Alertness::Stopping);
            busy |= work > 0;
            if watch.has_missed_wake_up(pulse.asleep_on_tasks()) {
                pulse.rescue(ShardId(i as u16));
            }
            match watch.check(elapsed, pulse.turns(), work) {
                Liveness::Fine => {}
                Liveness::Poke if pulse.is_parked() => pulse.poke_from_outside(),
                Liveness::Poke => {}
                Liveness::Dead => dead(ShardId(i as u16)),
            }
        }
        empty_rounds = if busy { 0 } else { empty_rounds + 1 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn an_idle_shard_is_left_alone() {
        let mut watch = Watch::new(Duration::from_secs(1));
        for _ in 0..10_000 {
            assert_eq!(watch.check(5 * MS, 7, 0), Liveness::Fine);
        }
    }

    #[test]
    fn a_message_that_was_not_taken_is_work_of_its_receiver() {
        let pulses = Pulse::for_shards(2);
        let lane = pulses[1].inbound_lane();
        lane.sent(&pulses[0]);
        lane.sent(&pulses[0]);
        assert_eq!((pulses[0].work_outstanding(), pulses[1].work_outstanding()), (0, 2));
        lane.taken();
        let guard = pulses[1].work();
        assert_eq!(pulses[1].work_outstanding(), 2);
        drop(guard);
        lane.taken();
        assert_eq!(pulses[1].work_outstanding(), 0);
    }

    /// A task that blocks (on a lock, a full pipe or a page fault) has not missed a wake-up.
    #[test]
    fn a_shard_that_sleeps_inside_a_task_is_not_taken_for_parked() {
        let pulse = Pulse::for_shards(1).remove(0);
        let (go_on, wait) = std::sync::mpsc::channel::<()>();
        let shard = {
            let pulse = Arc::clone(&pulse);
            std::thread::spawn(move || {
                pulse.on_this_thread();
                pulse.turn_begins();
                wait.recv().expect("the test goes on");
                pulse.turn_ends();
                wait.recv().expect("the test goes on");
            })
        };
        let asleep = || {
            let stat = std::fs::read_to_string(format!("/proc/self/task/{}/stat", pulse.tid.load(Ordering::Relaxed))).unwrap_or_default();
            stat.rsplit(')').next().is_some_and(|rest| rest.starts_with(" S"))
        };
        let until = |what: &dyn Fn() -> bool| {
            let began = Instant::now();
            while !what() {
                assert!(began.elapsed() < coreline_testkit::PATIENCE, "it never comes to rest");
                std::thread::yield_now();
            }
        };
        until(&|| pulse.inside.load(Ordering::Relaxed) && asleep());
        assert!(!pulse.is_parked());
        go_on.send(()).expect("it waits");
        until(&|| pulse.is_parked());
        go_on.send(()).expect("it waits");
        shard.join().expect("it ends");
    }

    #[test]
    fn only_a_whole_round_asleep_on_woken_tasks_is_a_missed_wake_up() {
        let mut watch = Watch::new(Duration::from_secs(1));
        let missed = [None, None, Some(1), None, Some(1), Some(2), Some(2), None].map(|seen| watch.has_missed_wake_up(seen));
        assert_eq!(missed, [false, false, false, false, false, false, true, false]);
    }

    #[test]
    fn a_turning_shard_is_left_alone() {
        let mut watch = Watch::new(Duration::from_secs(1));
        for turn in 1..10_000 {
            assert_eq!(watch.check(5 * MS, turn, 3), Liveness::Fine);
        }
    }

    #[test]
    fn a_still_shard_with_work_is_poked_every_hundred_milliseconds_and_in_the_end_dead() {
        let mut watch = Watch::new(Duration::from_secs(10));
        let mut pokes = 0;
        for round in 1..=200 {
            match watch.check(50 * MS, 0, 1) {
                Liveness::Fine => assert!(round % 2 == 1, "round {round}"),
                Liveness::Poke => pokes += 1,
                Liveness::Dead => {
                    assert_eq!((round, pokes), (200, 99));
                    return;
                }
            }
        }
        panic!("the watchdog never fired");
    }

    #[test]
    fn an_answered_poke_starts_the_count_again() {
        let mut watch = Watch::new(200 * MS);
        assert_eq!(watch.check(150 * MS, 0, 1), Liveness::Poke);
        assert_eq!(watch.check(150 * MS, 1, 1), Liveness::Fine);
        assert_eq!(watch.check(150 * MS, 1, 1), Liveness::Poke);
        assert_eq!(watch.check(150 * MS, 1, 1), Liveness::Dead);
    }
}
