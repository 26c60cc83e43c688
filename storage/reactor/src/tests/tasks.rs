//! Tasks: cancellation, slots, queues, timers, panics and the end of the executor.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Instant;

use futures_lite::future::{poll_once, yield_now};

use super::*;
use crate::driver::Wait;
use crate::task::IDLE_SLOTS_MAX;
use crate::{Task, TaskQueue, sleep, spawn, turn};

async fn hold<T>(value: T) {
    pending::<()>().await;
    drop(value);
}

#[test]
fn a_cancelled_task_is_dropped_without_another_poll_and_its_slot_serves_the_next() {
    on_each_kernel(async |_| {
        let polls = Rc::new(Cell::new(0));
        for round in 0..1000 {
            let counted = Rc::clone(&polls);
            let task: Task<()> = spawn(async move {
                loop {
                    counted.set(counted.get() + 1);
                    turn().await;
                }
            });
            for _ in 0..round % 3 {
                turn().await;
            }
            let before = polls.get();
            assert_eq!(task.cancel().await, None);
            assert_eq!((polls.get(), Rc::strong_count(&polls)), (before, 1));
        }
        assert!(polls.get() > 0);
        assert_eq!(Reactor::current().ready.tasks(), 1);
    });
}

#[test]
fn a_reserved_task_is_first_polled_when_its_waker_is_called() {
    on_each_kernel(async |_| {
        let queue = TaskQueue::new(100, "reserved");
        let polls = Rc::new(Cell::new(0));
        let counting = || {
            let polls = Rc::clone(&polls);
            async move { polls.set(polls.get() + 1) }
        };
        // A new slot is polled once in any case, so the same one serves all cases.
        queue.spawn(counting()).await;
        for is_woken_before in [false, true] {
            polls.set(0);
            let reserved = queue.reserve();
            let waker = reserved.waker().clone();
            if is_woken_before {
                waker.wake_by_ref();
            }
            let task = reserved.fill(counting());
            sleep(MS).await;
            assert_eq!(polls.get(), u32::from(is_woken_before));
            waker.wake();
            task.await;
            assert_eq!(polls.get(), 1);
        }
        // The slot's last wake-up has passed after this.
        sleep(MS).await;
        assert_eq!(queue.reserve().fill(counting()).cancel().await, None);
        assert_eq!(Rc::strong_count(&polls), 1);
        assert_eq!(Reactor::current().ready.tasks(), 1);
    });
}

#[test]
fn a_reserved_task_that_stays_empty_frees_its_slot() {
    on_each_kernel(async |_| {
        let queue = TaskQueue::new(100, "reserved");
        for _ in 0..100 {
            queue.reserve::<std::future::Ready<u8>>().waker().wake_by_ref();
            turn().await;
        }
        assert_eq!(queue.spawn(std::future::ready(7u8)).await, 7);
        assert_eq!(Reactor::current().ready.tasks(), 1);
    });
}

#[test]
fn an_old_handle_keeps_its_result_and_cancels_no_other_task() {
    on_each_kernel(async |_| {
        let (first, second) = (spawn(std::future::ready(1)), spawn(std::future::ready(2)));
        turn().await;
        let third = spawn(std::future::ready(3));
        drop(second);
        assert_eq!((first.cancel().await, third.detach().await), (Some(1), Some(3)));
    });
}

#[test]
fn a_task_may_cancel_itself_and_its_future_may_cancel_and_wake_others() {
    on_each_kernel(async |_| {
        let (sender, gone) = futures_channel::oneshot::channel::<()>();
        let handle = Rc::new(RefCell::new(None));
        let own = Rc::clone(&handle);
        handle.replace(Some(spawn(async move {
            let child = spawn(hold(sender));
            drop(own.take());
            hold(child).await;
        })));
        assert!(gone.await.is_err());
    });
}

#[test]
fn idle_slots_are_bounded() {
    on_each_kernel(async |_| {
        drop((0..3 * IDLE_SLOTS_MAX).map(|_| spawn(hold(()))).collect::<Vec<_>>());
        while Reactor::current().ready.tasks() != IDLE_SLOTS_MAX {
            turn().await;
        }
    });
}

#[test]
fn tasks_that_never_rest_leave_room_for_timers_and_share_the_cpu_by_their_queues() {
    let on = |kernel| {
        let busy = |shares| {
            let polls = Rc::new(Cell::new(0_u64));
            let counted = Rc::clone(&polls);
            let task: Task<()> = TaskQueue::new(shares, "busy").spawn(async move {
                loop {
                    counted.set(counted.get() + 1);
                    yield_now().await;
                }
            });
            (task, polls)
        };
        let test = async {
            let ((_first, few), (_second, many)) = (busy(10), busy(1000));
            while few.get() < 2000 {
                sleep(MS).await;
            }
            assert!(many.get() > 2 * few.get(), "{many:?} against {few:?}");
        };
        Executor { busy_max: Duration::ZERO, ..Executor::default() }.run_on(kernel, test).unwrap();
    };
    in_time(move || both_modes().into_iter().for_each(on));
}

#[test]
fn timers_are_never_early_and_a_dropped_one_leaves_nothing() {
    on_each_kernel(async |_| {
        let mut endless = sleep(Duration::MAX);
        assert!(poll_once(&mut endless).await.is_none());
        for wait in [0, 1, 50, 999, 3000].map(Duration::from_micros) {
            let began = Instant::now();
            sleep(wait).await;
            assert!(began.elapsed() >= wait);
        }
        drop(endless);
        assert_eq!(Reactor::current().timers.wait_from(crate::Tick::now()), Wait::ForEver);
    });
}

#[test]
fn an_idle_executor_sleeps_unless_it_is_to_spin() {
    let calls_with = |kernel, spin| {
        let test = async {
            for _ in 0..10 {
                sleep(10 * MS).await;
            }
            calls()
        };
        Executor { spin, ..Executor::default() }.run_on(kernel, test).unwrap()
    };
    for kernel in both_modes() {
        assert!(calls_with(kernel, Duration::ZERO) <= 20);
        assert!(calls_with(kernel, 10 * MS) > 20);
    }
}

#[test]
fn the_end_drops_all_tasks_and_the_reactor_also_after_a_panic() {
    in_time(|| {
        for (kernel, panics) in both_modes().into_iter().flat_map(|kernel| [(kernel, false), (kernel, true)]) {
            let (held, reactor) = (Rc::new(()), RefCell::default());
            let main = async {
                reactor.replace(Rc::downgrade(&Reactor::current()));
                spawn(hold(spawn(hold(Rc::clone(&held))))).detach();
                spawn(sleep(Duration::MAX)).detach();
                spawn(async move { assert!(!panics, "on purpose") }).await;
            };
            let panic = catch_unwind(AssertUnwindSafe(|| Executor::default().run_on(kernel, main).unwrap())).err();
            assert_eq!(panic.map(|panic| *panic.downcast::<&str>().unwrap()), panics.then_some("on purpose"));
            assert_eq!((Rc::strong_count(&held), reactor.take().strong_count()), (1, 0));
        }
    });
}
