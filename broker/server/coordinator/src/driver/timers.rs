//! Fires the deadlines of all partitions in one loop.

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use super::Inner;
use crate::machine::{Event, Machine};
use crate::{CoordinatorLog, Runtime};

/// The loop sleeps at least this long, so that deadlines close together share one wake-up.
pub(super) const TIMER_STEP: Duration = Duration::from_millis(10);
/// Expired timers handled before the loop yields.
const TIMERS_PER_TURN: usize = 128;

/// The state of the loop.
#[derive(Default)]
pub(super) struct TimerLoop {
    /// When the loop wakes by itself. An earlier deadline must wake it.
    sleeps_until: Cell<Option<i64>>,
    waker: RefCell<Option<Waker>>,
    disturbed: Cell<bool>,
}

impl TimerLoop {
    /// Makes the loop check the deadlines again.
    pub(super) fn disturb(&self) {
        self.disturbed.set(true);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    fn disturbance(&self) -> impl Future<Output = ()> {
        poll_fn(|cx| {
            if self.disturbed.replace(false) {
                return Poll::Ready(());
            }
            self.waker.replace(Some(cx.waker().clone()));
            Poll::Pending
        })
    }
}

impl<M: Machine, L: CoordinatorLog, R: Runtime> Inner<M, L, R> {
    pub(super) fn set_timer(&self, partition: i32, timer: M::Timer, at_ms: i64) {
        let mut all = self.served.borrow_mut();
        let Some(served) = all.get_mut(&partition) else { return };
        served.timers.set(timer, at_ms);
        if self.timers.sleeps_until.get().is_none_or(|until| at_ms < until) {
            self.timers.disturb();
        }
    }

    /// Fires timers until the driver stops.
    pub(super) async fn fire_timers(self: &Rc<Self>) {
        while !self.stopped.get() {
            let mut fired = 0;
            while fired < TIMERS_PER_TURN && !self.stopped.get() {
                let now_ms = self.runtime.now().ticks_ms;
                let due = self.served.borrow_mut().values_mut().find_map(|served| served.timers.pop_due(now_ms));
                let Some(timer) = due else { break };
                self.apply(Event::Expired(timer));
                fired += 1;
            }
            if fired == TIMERS_PER_TURN {
                self.runtime.sleep(Duration::ZERO).await;
                continue;
            }
            let next = self.served.borrow().values().filter_map(|served| served.timers.next()).min();
            self.timers.sleeps_until.set(next);
            match next {
                None => self.timers.disturbance().await,
                Some(at_ms) => {
                    let wait_ms = at_ms.saturating_sub(self.runtime.now().ticks_ms);
                    let wait = Duration::from_millis(u64::try_from(wait_ms).unwrap_or(0));
                    if !wait.is_zero() {
                        let sleep = self.runtime.sleep(wait.max(TIMER_STEP));
                        futures_util::future::select(sleep, std::pin::pin!(self.timers.disturbance())).await;
                    }
                }
            }
        }
    }
}
