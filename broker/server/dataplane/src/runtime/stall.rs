//! The stall detector measures how long each poll of a task blocks its shard, since no other task of the shard runs meanwhile.
//!
//! Wall-clock time includes waits for the disk inside the kernel, and time in which the CPU runs another thread. A second distribution
//! subtracts the latter, using the scheduler's statistics (`RunDelay`). Both include the time that a hypervisor takes. A poll of a
//! millisecond or more is a pause, which is counted under the name of its task or request, and `pause_cause.rs` decides who caused it.
//! Polls during start-up are not counted.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::rc::Rc;
use std::sync::LazyLock;
use std::time::Duration;

use coreline_storage::io::thread_time;

use super::pause_cause::{Cause, LongPoll};
use super::{busy, gap, standstill_cause};
use crate::limits;
use crate::metrics::shard::PAUSE_US_MIN;
use crate::metrics::{Counter, Gauge, ShardMetrics, Timing};
use crate::time::{self, Tick};

/// A poll at least this long is counted as a stall.
pub(crate) const STALL: Duration = Duration::from_millis(2);
/// The name of the time in which the reactor submits operations on files.
pub(super) const SUBMISSION: &str = "io_submit";
/// That of a request from another shard after its first wait.
pub(super) const FORWARDED: &str = "forwarded_request";
/// The longest poll is taken over the last one or two of these windows, so that it reflects the current state.
const WINDOW: Duration = Duration::from_secs(30);
/// A poll at least this long is a pause: the time of other threads is determined, and it is logged at `debug`.
const LONG: Duration = Duration::from_micros(PAUSE_US_MIN);
/// The scheduler's statistics are read at the start of a poll, after so much time in polls or so much time in all. This limits both the
/// cost (two system calls) and the error for a long poll.
const READ_AFTER_WORK: Duration = Duration::from_millis(1);
const READ_AFTER: Duration = Duration::from_millis(20);
/// For so long after a long wait for the CPU they are read after every gap that could hold another, so that requests learn of it.
const CONTENDED_FOR: Duration = Duration::from_secs(1);

thread_local! {
    static NAME: Cell<&'static str> = const { Cell::new("") };
    static BEGAN: Cell<Option<Tick>> = const { Cell::new(None) };
}

/// Whether a task that has more to do should let others run first. Never on other threads than a shard's, nor in a simulation.
pub(crate) fn is_turn_used_up() -> bool {
    BEGAN.get().is_some_and(|began| Tick::now() >= began + turn_limit())
}

/// The same by a time that was just read, on the clock of `monotonic_us`.
#[inline]
pub(crate) fn was_turn_used_up_at(us: u64) -> bool {
    BEGAN.get().is_some_and(|began| time::tick_at(us) >= began + turn_limit())
}

/// A debug build can use up a turn with a single request, so the tests that count polls set `CORELINE_TURN_US`.
fn turn_limit() -> Duration {
    static OF_TEST: LazyLock<Option<u64>> = LazyLock::new(|| std::env::var("CORELINE_TURN_US").ok()?.parse().ok());
    if cfg!(debug_assertions) { OF_TEST.map_or(limits::TURN, Duration::from_micros) } else { limits::TURN }
}

/// The start of the current poll, on a shard's thread.
#[inline]
pub(super) fn turn_began() -> Option<Tick> {
    BEGAN.get()
}

/// Gives the current poll another name than that of its task.
#[inline]
pub(crate) fn name_turn(name: &'static str) {
    NAME.replace(name);
}

/// Measures the polls of one shard.
#[derive(Default)]
pub struct StallDetector {
    metrics: OnceCell<Rc<ShardMetrics>>,
    longest: Longest,
    others: RunDelay,
    /// The kernel has counted steal time since its start.
    has_hypervisor: Cell<bool>,
    /// The names of the tasks that the shard has had, which are fixed.
    tasks: RefCell<BTreeSet<&'static str>>,
}

impl StallDetector {
    /// Starts counting into these metrics.
    pub fn count_into(&self, metrics: Rc<ShardMetrics>) {
        // A second call has no effect: a shard has one set of metrics.
        let _ = self.metrics.set(metrics);
        self.others.of_this_thread();
        let stolen = standstill_cause::stolen_us(&std::fs::read_to_string("/proc/stat").unwrap_or_default());
        self.has_hypervisor.set(stolen.iter().any(|(_, us)| *us > 0));
    }

    /// Notes that the shard has a task of this name.
    pub(super) fn expect(&self, task: &'static str) {
        self.tasks.borrow_mut().insert(task);
    }

    /// Adds to a counter of the shard.
    pub fn count(&self, counter: Counter, n: u64) {
        if let Some(metrics) = self.metrics.get() {
            metrics.add(counter, n);
        }
    }

    /// Call at the start of a poll; returns the time.
    #[inline]
    pub(super) fn poll_begins(&self, name: &'static str) -> Tick {
        name_turn(name);
        let began = self.others.turn(coreline_reactor::poll_began());
        BEGAN.replace(Some(began));
        began
    }

    /// Call at the end of a poll that began at `began`.
    #[inline(always)]
    pub(super) fn poll_ends(&self, began: Tick) {
        BEGAN.replace(None);
        let Some(metrics) = self.metrics.get() else { return };
        let took_ns = coreline_reactor::poll_ends().ns_since(began);
        if took_ns >= PAUSE_US_MIN * 1000 {
            self.pause_ends(metrics, began, Duration::from_nanos(took_ns));
        } else {
            self.others.worked_ns.set(self.others.worked_ns.get() + took_ns);
            metrics.short_turn(took_ns / 1000);
        }
        self.longest.add(began, took_ns);
    }

    #[cold]
    fn pause_ends(&self, metrics: &ShardMetrics, began: Tick, took: Duration) {
        let (task, us) = (NAME.get(), took.as_micros() as u64);
        let spent = self.others.read_at(began + took, false);
        // Waits for the CPU since the last reading cannot be separated from those within the poll, so this may be too low.
        let mut own = took.saturating_sub(spent.map_or(Duration::ZERO, |spent| spent.waited));
        let off_cpu = spent.map_or(Duration::ZERO, |spent| own.saturating_sub(spent.ran));
        own -= gap::long_poll(began, took, off_cpu, task == SUBMISSION);
        let poll = LongPoll { took, own, ran_at_most: spent.map_or(took, |spent| spent.ran) };
        let cause: &'static str = Cause::of(poll, self.has_hypervisor.get()).into();
        metrics.pause(task, cause, us);
        tracing::debug!(task, us, own_us = own.as_micros() as u64, cause, "task ran long without yielding");
        metrics.time(Timing::Turn, us);
        metrics.time(Timing::TurnOwn, own.as_micros() as u64);
        if took >= STALL {
            metrics.inc(Counter::Stalls);
            metrics.add(Counter::OwnStalls, u64::from(own >= STALL));
        }
        // That work is no part of the next poll.
        coreline_reactor::poll_ends();
    }

    /// Reads the scheduler's statistics now, because the shard has lost time that may have been a wait for its CPU. False during start-up.
    pub(super) fn look_at_cpu(&self, now: Tick) -> bool {
        self.others.read_at(now, true);
        self.metrics.get().is_some()
    }

    /// Updates the gauge, and gives each task its series of pauses; called before a snapshot.
    pub fn observe(&self) {
        if let Some(metrics) = self.metrics.get() {
            metrics.set(Gauge::LongestTurn, self.longest.get(Tick::now()).as_micros() as i64);
            let causes = [Cause::Broker, Cause::Host, Cause::Unknown].map(<&str>::from);
            let causes = &causes[..2 + usize::from(self.has_hypervisor.get())];
            metrics.expect_pauses(self.tasks.borrow().iter().copied().chain([SUBMISSION, FORWARDED]), causes);
        }
    }
}

/// Measures how long this thread was ready but its CPU ran another one, from the scheduler's statistics. Zero if the kernel does not
/// provide them.
#[derive(Default)]
struct RunDelay {
    schedstat: OnceCell<File>,
    /// The totals of the last reading.
    read: Cell<Option<CpuTimes>>,
    /// Time in polls since then.
    worked_ns: Cell<u64>,
    /// From then on the next poll begins with a reading.
    due: Cell<Option<Tick>>,
    /// See [`CONTENDED_FOR`].
    contended_until: Cell<Option<Tick>>,
}

/// How long a thread has run, and how long it has waited for its CPU.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CpuTimes {
    ran: Duration,
    pub(super) waited: Duration,
}

impl RunDelay {
    /// Selects the calling thread.
    fn of_this_thread(&self) {
        if let Ok(file) = File::open("/proc/thread-self/schedstat") {
            let _ = self.schedstat.set(file);
        }
    }

    /// Call at the start of a poll; reads the statistics if the last reading is old. Returns when the poll begins.
    #[inline]
    fn turn(&self, lately: Tick) -> Tick {
        if self.worked_ns.get() < READ_AFTER_WORK.as_nanos() as u64 && self.due.get().is_some_and(|due| lately < due) {
            return lately;
        }
        // A wait for the CPU since that earlier time is in this reading, so it must not be in the poll.
        let now = Tick::now();
        self.read_at(now, false);
        now
    }

    /// Returns the times since the last reading. `has_just_ended`: a wait in them is known to have lasted until now.
    fn read_at(&self, now: Tick, has_just_ended: bool) -> Option<CpuTimes> {
        self.worked_ns.take();
        let spent = self.spent_until(now, has_just_ended);
        self.due.set(Some(now + if self.contended_until.get().is_some() { busy::HOLD_MIN } else { READ_AFTER }));
        spent
    }

    fn spent_until(&self, now: Tick, has_just_ended: bool) -> Option<CpuTimes> {
        let mut text = [0; 80];
        let len = self.schedstat.get()?.read_at(&mut text, 0).ok()?;
        // The file's time on the CPU is that of the last tick, which can be 10 ms ago.
        let total = CpuTimes { ran: thread_time(), ..cpu_times(text.get(..len)?)? };
        let before = self.read.replace(Some(total))?;
        let waited = total.waited.saturating_sub(before.waited);
        let contended = self.contended_until.get();
        // Many short waits over a long time are no hold.
        let is_hold = has_just_ended || contended.is_some() || waited >= READ_AFTER / 2;
        busy::waited_for_cpu(waited, is_hold.then_some(now));
        if is_hold && waited >= STALL {
            gap::waited_for_cpu(waited, now);
        }
        self.contended_until.set(if waited >= LONG { Some(now + CONTENDED_FOR) } else { contended.filter(|until| now < *until) });
        Some(CpuTimes { ran: total.ran.saturating_sub(before.ran), waited })
    }
}

/// Three numbers: nanoseconds on the CPU, nanoseconds waiting for it, number of time slices.
pub(super) fn cpu_times(schedstat: &[u8]) -> Option<CpuTimes> {
    let mut rest = schedstat;
    let mut number = || {
        let (mut ns, mut digits) = (0u64, 0);
        while let Some(digit @ 0..10) = rest.get(digits).map(|byte| byte.wrapping_sub(b'0')) {
            ns = ns.wrapping_mul(10).wrapping_add(digit.into());
            digits += 1;
        }
        rest = rest.get(digits + 1..).unwrap_or_default();
        (digits > 0).then(|| Duration::from_nanos(ns))
    };
    Some(CpuTimes { ran: number()?, waited: number()? })
}

/// The longest recent poll: in the current and the previous window.
#[derive(Default)]
struct Longest {
    window: Cell<Option<Tick>>,
    now_ns: Cell<u64>,
    before_ns: Cell<u64>,
}

impl Longest {
    #[inline]
    fn add(&self, at: Tick, took_ns: u64) {
        // Nearly all polls are short and cost one comparison.
        if took_ns > self.now_ns.get() || self.window.get().is_none() {
            self.turn_to(at);
            self.now_ns.set(self.now_ns.get().max(took_ns));
        }
    }

    fn get(&self, at: Tick) -> Duration {
        self.turn_to(at);
        Duration::from_nanos(self.now_ns.get().max(self.before_ns.get()))
    }

    /// Advances to the window of `at`.
    fn turn_to(&self, at: Tick) {
        let Some(began) = self.window.get() else { return self.window.set(Some(at)) };
        let age = at.since(began);
        if age >= WINDOW {
            self.before_ns.set(if age < 2 * WINDOW { self.now_ns.get() } else { 0 });
            self.now_ns.set(0);
            self.window.set(Some(at));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::metrics::Timing;

    #[test]
    fn the_longest_turn_is_that_of_the_last_two_windows() {
        let longest = Longest::default();
        let start = Tick::now();
        let ms = Duration::from_millis;
        longest.add(start, 3_000_000);
        longest.add(start + ms(1), 9_000_000);
        longest.add(start + ms(2), 1_000_000);
        assert_eq!(longest.get(start + ms(3)), ms(9));
        assert_eq!(longest.get(start + WINDOW), ms(9), "the window before counts");
        longest.add(start + WINDOW + ms(1), 2_000_000);
        assert_eq!(longest.get(start + WINDOW + ms(2)), ms(9));
        assert_eq!(longest.get(start + 2 * WINDOW), ms(2));
        longest.add(start + 2 * WINDOW + ms(1), 4_000_000);
        assert_eq!(longest.get(start + 5 * WINDOW), Duration::ZERO, "after a quiet time nothing is left");
    }

    #[test]
    fn the_wait_for_the_cpu_is_the_second_number() {
        let delay_ns = |text: &[u8]| cpu_times(text).map(|times| times.waited.as_nanos());
        assert_eq!(delay_ns(b"47479429 60340473 88\n"), Some(60_340_473));
        assert_eq!((delay_ns(b""), delay_ns(b"12"), delay_ns(b"1 x 2")), (None, None, None));
    }

    #[test]
    fn a_task_and_an_api_have_their_series_before_their_first_pause_and_that_adds_none() {
        let (detector, metrics) = (StallDetector::default(), Rc::new(ShardMetrics::new(0)));
        detector.expect("compaction");
        detector.count_into(Rc::clone(&metrics));
        metrics.request(coreline_wire::api::ApiKey::Fetch, &crate::stage::StageStamps::start(1));
        let series = || {
            detector.observe();
            Vec::from_iter(metrics.snapshot().pauses.into_iter().map(|(task, cause, times)| (task, cause, times.count)))
        };
        let before = series();
        assert!(before.contains(&("compaction", "host", 0)) && before.contains(&("Fetch", "broker", 0)), "{before:?}");
        name_turn("compaction");
        detector.poll_ends(Tick::from(Instant::now() - STALL));
        let after = series();
        assert_eq!((after.len(), after.iter().map(|(.., count)| count).sum::<u64>()), (before.len(), 1), "{after:?}");
    }

    #[test]
    fn turns_are_counted_once_there_are_metrics() {
        let detector = StallDetector::default();
        detector.poll_ends(Tick::from(Instant::now() - STALL));
        let metrics = Rc::new(ShardMetrics::new(0));
        detector.count_into(Rc::clone(&metrics));
        // It begins in the future, so that no stall of the host makes it long.
        detector.poll_ends(Tick::from(Instant::now() + coreline_testkit::PATIENCE));
        name_turn("compaction");
        detector.poll_ends(Tick::from(Instant::now() - 3 * STALL));
        detector.observe();
        assert_eq!(metrics.counter(Counter::Stalls), 1);
        assert!(metrics.gauge(Gauge::LongestTurn) >= 6_000);
        let turns = metrics.snapshot().timings[Timing::Turn as usize].clone().map(|b| b.count);
        assert_eq!(turns, Some(2));
        let named = metrics.snapshot().pauses.into_iter().find(|(task, ..)| *task == "compaction");
        assert!(named.is_some_and(|(_, _, times)| times.count == 1 && times.sum_us >= 6_000));
    }

    #[test]
    fn a_poll_that_sleeps_is_not_the_brokers_below_a_hypervisor_and_not_unknown_without_one() {
        // If another program takes the CPU for most of the poll, the cause is the host in both cases.
        for (has_hypervisor, expected) in [(true, "unknown"), (false, "broker")] {
            let detector = StallDetector::default();
            let metrics = Rc::new(ShardMetrics::new(0));
            detector.count_into(Rc::clone(&metrics));
            detector.has_hypervisor.set(has_hypervisor);
            let began = detector.poll_begins("compaction");
            #[allow(clippy::disallowed_methods)] // It stands for a call that blocks a shard.
            std::thread::sleep(Duration::from_millis(50));
            detector.poll_ends(began);
            let causes = Vec::from_iter(metrics.snapshot().pauses.into_iter().map(|(_, cause, _)| cause));
            assert!(causes == [expected] || causes == ["host"], "{causes:?} instead of {expected}");
        }
    }
}
