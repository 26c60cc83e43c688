//! Timers of a shard. No other code uses the executor's timers.
//!
//! All waits of a shard share one timer of the executor, which is set to the earliest deadline, so that close deadlines share a wake-up.
//! On other threads, each wait has its own timer.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use coreline_reactor::Timer;

use crate::runtime::busy;
use crate::runtime::credits::WakerCell;
use crate::runtime::deadlines::{DeadlineKey, Deadlines};
use crate::runtime::simulation::{self, World};
use crate::runtime::task_queue::{self, Queue, Task};
use crate::time::{self, Tick};

/// Added to each timer: deadlines within this time share one wake-up.
const TIMER_SLACK: Duration = Duration::from_millis(1);
/// Waits that are completed before the task yields.
const WAKES_PER_TURN: usize = 256;

/// State shared by the waits of one shard.
struct ShardClock {
    origin: Tick,
    deadlines: RefCell<Deadlines>,
    /// Deadline of the executor's timer; an earlier one wakes the driver to set it again.
    armed_us: Cell<Option<u64>>,
    driver: WakerCell,
}

thread_local! {
    static CLOCK: RefCell<Option<Rc<ShardClock>>> = const { RefCell::new(None) };
}

/// Makes this thread's waits share one timer until the task is cancelled. Call once per shard, after `task_queue::create`.
pub fn start() -> Task<()> {
    let clock = Rc::new(ShardClock {
        origin: time::tick(),
        deadlines: RefCell::default(),
        armed_us: Cell::new(None),
        driver: WakerCell::default(),
    });
    CLOCK.with(|place| *place.borrow_mut() = Some(Rc::clone(&clock)));
    task_queue::spawn(Queue::Net, "timers", Driver { clock, timer: None })
}

/// Number of pending waits of this shard; 0 on other threads.
pub fn waiting() -> usize {
    CLOCK.with(|place| place.borrow().as_ref().map_or(0, |clock| clock.deadlines.borrow().len()))
}

impl ShardClock {
    fn now_us(&self) -> u64 {
        time::tick().us_since(self.origin)
    }
}

/// Owns the shard's timer and completes expired waits.
struct Driver {
    clock: Rc<ShardClock>,
    timer: Option<Timer>,
}

impl Future for Driver {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        let clock = &this.clock;
        clock.driver.set(cx.waker());
        for _ in 0..WAKES_PER_TURN {
            let Some(waker) = clock.deadlines.borrow_mut().pop_due(clock.now_us()) else { break };
            waker.wake();
        }
        let next_us = clock.deadlines.borrow().next_us();
        let now_us = clock.now_us();
        if next_us.is_some_and(|next_us| next_us <= now_us) {
            // More waits are due: continue after other tasks have run.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let armed_us = clock.armed_us.get().filter(|armed_us| *armed_us > now_us && this.timer.is_some());
        // Keep a timer that is too early: setting it again for each completed request would cost more than an unneeded wake-up.
        if let Some(next_us) = next_us
            && armed_us.is_none_or(|armed_us| next_us < armed_us)
        {
            let mut timer = coreline_reactor::sleep(Duration::from_micros(next_us - now_us) + TIMER_SLACK);
            if Pin::new(&mut timer).poll(cx).is_ready() {
                cx.waker().wake_by_ref();
            }
            this.timer = Some(timer);
            clock.armed_us.set(Some(next_us));
        } else if next_us.is_none() && armed_us.is_none() {
            this.timer = None;
            clock.armed_us.set(None);
        }
        Poll::Pending
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        CLOCK.with(|place| {
            if let Ok(mut place) = place.try_borrow_mut() {
                place.take();
            }
        });
        // The remaining waits continue with their own timers.
        let mut deadlines = std::mem::take(&mut *self.clock.deadlines.borrow_mut());
        while let Some(waker) = deadlines.pop_due(u64::MAX) {
            waker.wake();
        }
    }
}

/// A wait for a point in time. Dropping it cancels it.
#[must_use = "a wait does nothing unless awaited"]
pub struct Sleep {
    until: Tick,
    set: Registered,
}

enum Registered {
    Not,
    Shared(Rc<ShardClock>, DeadlineKey),
    Own { _timer: Timer },
    Simulated(Rc<World>, (Duration, u64)),
}

/// Waits this long. Durations beyond the range of the clock never end.
pub fn sleep(duration: Duration) -> Sleep {
    Sleep { until: time::tick() + duration.min(FAR), set: Registered::Not }
}

/// Longer than any process runs: a hundred years.
const FAR: Duration = Duration::from_secs(100 * 365 * 86_400);

impl Sleep {
    /// Whether it is set and has not fired. Only the shared timer of a shard fires later than it is due.
    fn is_pending(&self) -> bool {
        matches!(&self.set, Registered::Shared(clock, key) if clock.deadlines.borrow().is_pending(*key))
    }

    fn unset(&mut self) {
        match &self.set {
            Registered::Shared(clock, key) => clock.deadlines.borrow_mut().clear(*key),
            Registered::Simulated(world, key) => world.end_wait(*key),
            Registered::Not | Registered::Own { .. } => {}
        }
        self.set = Registered::Not;
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let now = time::tick();
        if now >= self.until {
            self.unset();
            return Poll::Ready(());
        }
        let shared = CLOCK.with(|place| place.borrow().clone());
        if let (Registered::Shared(clock, key), Some(shared)) = (&self.set, &shared)
            && Rc::ptr_eq(clock, shared)
        {
            clock.deadlines.borrow_mut().set_waker(*key, cx.waker());
            return Poll::Pending;
        }
        self.unset();
        match shared {
            Some(clock) => {
                // Rounded up, so that it is never early.
                let at_us = self.until.ns_since(clock.origin).div_ceil(1000);
                let key = clock.deadlines.borrow_mut().set(at_us, cx.waker().clone());
                if clock.armed_us.get().is_none_or(|armed_us| at_us < armed_us) {
                    clock.driver.wake();
                }
                self.set = Registered::Shared(clock, key);
            }
            None if let Some(world) = simulation::current() => {
                let key = world.wait(self.until.instant(), cx.waker());
                self.set = Registered::Simulated(world, key);
            }
            None => {
                let mut timer = coreline_reactor::sleep(self.until.since(now) + TIMER_SLACK);
                if Pin::new(&mut timer).poll(cx).is_ready() {
                    return Poll::Ready(());
                }
                self.set = Registered::Own { _timer: timer };
            }
        }
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.unset();
    }
}

/// The timer of one request after another. It stays set when a request ends, because a wake-up too many costs less than a timer for each.
#[derive(Default)]
pub(crate) struct Alarm {
    /// With the waker that it has.
    set: Option<(Sleep, Waker)>,
}

impl Alarm {
    /// Has `waker` woken at `at_us` of [`time::monotonic_us`] or before; `u64::MAX` is never. Call again after each wake-up.
    #[inline(always)]
    pub(crate) fn wake_by(&mut self, at_us: u64, waker: &Waker) {
        if at_us == u64::MAX {
            return;
        }
        let at = time::tick_at(at_us);
        // A timer that has fired did so before this poll began.
        if !self.set.as_ref().is_some_and(|(sleep, known)| sleep.until <= at && busy::resumed() < sleep.until && known.will_wake(waker)) {
            self.set_anew(at, waker);
        }
    }

    #[inline(never)]
    fn set_anew(&mut self, until: Tick, waker: &Waker) {
        // An earlier timer that is due may not have fired yet. If another task sets the alarm, its own task has not seen that time.
        if let Some((earlier, known)) = &self.set
            && earlier.until < until
            && earlier.is_pending()
        {
            known.wake_by_ref();
        }
        let (sleep, _) = self.set.insert((Sleep { until, set: Registered::Not }, waker.clone()));
        if Pin::new(sleep).poll(&mut Context::from_waker(waker)).is_ready() {
            self.set = None;
            waker.wake_by_ref();
        }
    }
}

/// `Some` if the future completes first, `None` after `limit`. The future is polled first, so a ready one needs no timer.
pub async fn within<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    let mut future = std::pin::pin!(future);
    if let Poll::Ready(out) = futures_util::poll!(future.as_mut()) {
        return Some(out);
    }
    if limit.is_zero() {
        return None;
    }
    futures_lite::future::or(async { Some(future.await) }, async {
        sleep(limit).await;
        None
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::runtime::watchdog::Pulse;

    fn on_a_shard<T: 'static>(test: impl Future<Output = T> + 'static) -> T {
        coreline_reactor::Executor::default()
            .run(async move {
                task_queue::create(Pulse::for_shards(1).remove(0));
                let driver = start();
                let out = test.await;
                driver.cancel().await;
                task_queue::forget();
                out
            })
            .unwrap()
    }

    fn millis(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    #[test]
    fn an_alarm_that_is_due_wakes_its_task_also_if_a_later_one_replaces_it() {
        struct Count(std::sync::atomic::AtomicUsize);
        impl std::task::Wake for Count {
            fn wake(self: std::sync::Arc<Self>) {
                self.0.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            }
        }
        let wakes = on_a_shard(async {
            let count = std::sync::Arc::new(Count(0.into()));
            let waker = Waker::from(std::sync::Arc::clone(&count));
            let mut alarm = Alarm::default();
            let due_us = time::monotonic_us() + 2_000;
            alarm.wake_by(due_us, &waker);
            // Without a yield, so that the timer is due and cannot fire.
            while time::monotonic_us() <= due_us {}
            alarm.set_anew(time::tick_at(due_us + 3_600_000_000), &waker);
            count.0.load(std::sync::atomic::Ordering::Relaxed)
        });
        assert_eq!(wakes, 1);
    }

    #[test]
    fn waits_end_in_order_and_none_is_early() {
        let ended = on_a_shard(async {
            let ended = Rc::new(RefCell::new(Vec::new()));
            let waits: Vec<_> = [40u64, 5, 20, 5, 0]
                .into_iter()
                .map(|ms| {
                    let ended = Rc::clone(&ended);
                    task_queue::spawn(Queue::Net, "test", async move {
                        let began = Instant::now();
                        sleep(millis(ms)).await;
                        assert!(began.elapsed() >= millis(ms), "{ms} ms was over after {:?}", began.elapsed());
                        ended.borrow_mut().push(ms);
                    })
                })
                .collect();
            for wait in waits {
                wait.await;
            }
            assert_eq!(waiting(), 0);
            ended.borrow().clone()
        });
        assert_eq!(ended, [0, 5, 5, 20, 40]);
    }

    #[test]
    fn a_wait_that_is_polled_often_or_dropped_leaves_nothing_behind() {
        on_a_shard(async {
            for _ in 0..1000 {
                let mut wait = sleep(Duration::from_secs(30));
                for _ in 0..5 {
                    assert!(futures_util::poll!(Pin::new(&mut wait)).is_pending());
                }
                assert_eq!(waiting(), 1);
            }
            assert_eq!(waiting(), 0);
        });
    }

    #[test]
    fn an_earlier_wait_does_not_wait_for_a_later_one() {
        on_a_shard(async {
            let late = task_queue::spawn(Queue::Net, "test", sleep(2 * coreline_testkit::PATIENCE));
            sleep(millis(5)).await;
            let began = Instant::now();
            sleep(millis(5)).await;
            assert!(began.elapsed() < coreline_testkit::PATIENCE);
            assert_eq!(within(millis(5), std::future::pending::<()>()).await, None);
            assert_eq!(within(Duration::from_secs(60), async { 7 }).await, Some(7));
            assert_eq!(within(Duration::MAX, async { 8 }).await, Some(8));
            late.cancel().await;
            assert_eq!(waiting(), 0);
        });
    }

    #[test]
    fn an_alarm_keeps_one_timer_and_misses_no_deadline_earlier_or_later_than_it() {
        let waits = async {
            let mut alarm = Alarm::default();
            for ms in [3_600_000, 2, 0, 5, 3] {
                let at_us = time::monotonic_us() + ms * 1000;
                let mut wait = std::future::poll_fn(|cx| {
                    if time::monotonic_us() >= at_us {
                        return Poll::Ready(());
                    }
                    alarm.wake_by(at_us, cx.waker());
                    Poll::Pending
                });
                // As requests that are answered before their deadline.
                if [3_600_000, 5].contains(&ms) {
                    let _ = futures_util::poll!(&mut wait);
                } else {
                    wait.await;
                }
                assert!(waiting() <= 2, "{} timers, with that of the test", waiting());
            }
        };
        on_a_shard(async {
            let task = task_queue::spawn(Queue::Net, "test", waits);
            assert_eq!(within(coreline_testkit::PATIENCE, task).await, Some(()));
        });
    }

    #[test]
    fn waits_go_on_without_the_driver() {
        on_a_shard(async {
            let wait = task_queue::spawn(Queue::Net, "test", sleep(millis(30)));
            task_queue::reactor_turn().await;
            assert_eq!(waiting(), 1);
            CLOCK.with(|place| place.borrow_mut().take());
            wait.await;
        });
        coreline_reactor::Executor::default()
            .run(async {
                let began = Instant::now();
                sleep(millis(3)).await;
                assert!(began.elapsed() >= millis(3));
                assert_eq!(within(millis(3), std::future::pending::<()>()).await, None);
            })
            .unwrap();
    }
}
