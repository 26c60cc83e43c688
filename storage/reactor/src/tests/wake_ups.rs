//! Wake-ups from other threads: the bell, channels and the pool.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::Poll;

use futures_lite::future::{block_on, poll_once};
use futures_util::FutureExt;
use nix::sched::{CpuSet, sched_getaffinity};
use nix::unistd::Pid;

use super::*;
use crate::channel::{NotSent, bounded};
use crate::{Alarm, spawn, spawn_blocking};

#[test]
fn two_executors_that_sleep_in_turns_lose_no_wake_up() {
    on_each_kernel(async |kernel| {
        let ((ask, asked), (answer, answered)) = (bounded(1), bounded(1));
        let other = std::thread::spawn(move || {
            Executor::default().run_on(kernel, async {
                while let Some(n) = asked.recv().await {
                    assert!(answer.send(n).await);
                }
            })
        });
        for n in 0..3000 {
            assert!(ask.send(n).await);
            assert_eq!(answered.recv().await, Some(n));
        }
        drop(ask);
        assert_eq!(answered.recv().await, None);
        other.join().unwrap().unwrap();
    });
}

#[test]
fn many_threads_wake_many_tasks_through_full_channels() {
    on_each_kernel(async |_| {
        let tasks = [1, 2, 3, 4, 8, 64].map(|room| {
            let (sender, receiver) = bounded(room);
            std::thread::spawn(move || (0..2000).for_each(|n| assert!(block_on(sender.send(n)))));
            spawn(async move {
                for n in (0..2000).map(Some).chain([None]) {
                    assert_eq!(receiver.recv().await, n);
                }
            })
        });
        for task in tasks {
            task.await;
        }
    });
}

#[test]
fn a_sender_that_waits_for_room_learns_that_the_receiver_is_gone() {
    on_each_kernel(async |_| {
        let (sender, receiver) = bounded(1);
        assert_eq!((sender.try_send(1), sender.try_send(2)), (Ok(()), Err(NotSent::Full(2))));
        let sending = spawn(async move { sender.send(2).await });
        crate::turn().await;
        std::thread::spawn(move || drop(receiver));
        assert!(!sending.await);
    });
}

#[test]
fn a_waker_that_outlives_its_executor_keeps_nothing_open() {
    let main = poll_fn(|cx| {
        std::thread::scope(|scope| {
            let waker = cx.waker();
            scope.spawn(move || waker.wake_by_ref());
        });
        Poll::Ready((cx.waker().clone(), Arc::downgrade(&Reactor::current().bell)))
    });
    let (waker, bell) = Executor::default().run(main).unwrap();
    waker.wake();
    assert_eq!(bell.strong_count(), 0);
}

#[test]
fn the_alarm_ends_a_sleep_whose_wake_up_was_lost() {
    on_each_kernel(async |_| {
        let (bell, alarm) = (Arc::clone(&Reactor::current().bell), Alarm::of_this_thread().unwrap());
        let stat = format!("/proc/self/task/{}/stat", nix::unistd::gettid());
        let (send, sent) = futures_channel::oneshot::channel();
        let watchdog = std::thread::spawn(move || {
            while !bell.lose_next_wake_up() {
                std::thread::yield_now();
            }
            while !std::fs::read_to_string(&stat).unwrap().contains(") S ") {
                std::thread::yield_now();
            }
            let before = alarm.has_woken_tasks();
            send.send(()).unwrap();
            let after = alarm.has_woken_tasks();
            alarm.ring();
            (before, after)
        });
        sent.await.unwrap();
        assert_eq!(watchdog.join().unwrap(), (false, true));
    });
}

#[test]
fn the_pool_passes_panics_on_and_finishes_what_nobody_awaits() {
    on_each_kernel(async |_| {
        assert!(AssertUnwindSafe(spawn_blocking(|| panic!("on purpose"))).catch_unwind().await.is_err());
        let ((go, wait), (report, reported)) = (channel(), channel());
        assert!(poll_once(spawn_blocking(move || wait.recv())).await.is_none());
        assert!(poll_once(spawn_blocking(move || report.send(7))).await.is_none());
        go.send(()).unwrap();
        assert_eq!(spawn_blocking(move || reported.try_recv()).await, Ok(7));
    });
}

#[test]
fn the_shard_is_pinned_and_its_pool_is_not() {
    let cpus = || {
        let set = sched_getaffinity(Pid::from_raw(0)).unwrap();
        (0..CpuSet::count()).filter(|cpu| set.is_set(*cpu).unwrap()).collect::<Vec<_>>()
    };
    let all = cpus();
    let shard = Executor { cpu: Some(all[0]), ..Executor::default() }.spawn(move || async move { (cpus(), spawn_blocking(cpus).await) });
    assert_eq!(shard.unwrap().join().unwrap(), (vec![all[0]], all));
}

#[test]
fn a_thread_of_a_pool_tidies_up_after_its_last_job() {
    thread_local!(static LEFT_OVER: std::cell::Cell<Option<std::sync::mpsc::Sender<()>>> = const { std::cell::Cell::new(None) });
    crate::tidy_pools_with(|| LEFT_OVER.take().into_iter().for_each(|tell| tell.send(()).unwrap()));
    let (pool, (tell, told)) = (crate::Pool::start(1, |_| std::thread::Builder::new(), || ()).unwrap(), std::sync::mpsc::channel());
    block_on(pool.run(|()| LEFT_OVER.set(Some(tell)))).unwrap();
    told.recv_timeout(Duration::from_secs(60)).unwrap();
}
