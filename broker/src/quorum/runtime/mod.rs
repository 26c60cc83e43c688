//! The consensus library's runtime on the shard's executor: tasks, time, randomness and channels, all on one thread.
//!
//! A panic in a task does not unwind the executor. The task's join handle returns it, the library then reports a failure, and the quorum's
//! driver ends the process. The channels are in `mpsc` and `watch`, because the library's own need tokio. Caller: `quorum/types.rs`. A test
//! runs the library's runtime suite.

mod moment;
mod mpsc;
mod numbers;
mod watch;

use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use coreline_dataplane::runtime::clock::{self, Sleep};
use coreline_dataplane::runtime::task_queue;
use futures_util::FutureExt;
use openraft::OptionalSend;
use openraft_rt::{AsyncRuntime, Instant, Mutex, Oneshot, OneshotSender};

use coreline_dataplane::error::panic_text;
use futures_util::future::LocalBoxFuture;
use moment::Moment;
use numbers::Numbers;

/// The runtime. It owns an executor only in tests; in the broker the library runs on the metadata shard's executor.
#[derive(Debug)]
pub struct QuorumRuntime {
    executor: coreline_reactor::Executor,
}

impl AsyncRuntime for QuorumRuntime {
    type JoinError = JoinError;
    type JoinHandle<T: OptionalSend + 'static> = LocalBoxFuture<'static, Result<T, JoinError>>;
    type Sleep = Sleep;
    type Instant = Moment;
    type TimeoutError = Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T>;
    type ThreadLocalRng = Numbers;
    type Mpsc = mpsc::LocalMpsc;
    type Watch = watch::LocalWatch;
    type Oneshot = LocalOneshot;
    type Mutex<T: OptionalSend + 'static> = LocalMutex<T>;

    /// Dropping the handle leaves the task running.
    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let guarded = mpsc::numbered(Box::pin(AssertUnwindSafe(future).catch_unwind()));
        let task = task_queue::spawn_beside("quorum", guarded).detach();
        Box::pin(
            task.map(|joined| joined.ok_or(JoinError::Cancelled)?.map_err(|panic| JoinError::Panicked(panic_text(&*panic).to_owned()))),
        )
    }

    fn sleep(duration: Duration) -> Sleep {
        clock::sleep(duration)
    }

    fn sleep_until(deadline: Moment) -> Sleep {
        Self::sleep(deadline.saturating_duration_since(Moment::now()))
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Timeout<F> {
        Timeout { sleep: Self::sleep(duration), future: Box::pin(future) }
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Moment, future: F) -> Timeout<F> {
        Self::timeout(deadline.saturating_duration_since(Moment::now()), future)
    }

    fn is_panic(error: &JoinError) -> bool {
        matches!(error, JoinError::Panicked(_))
    }

    fn thread_rng() -> Numbers {
        Numbers
    }

    fn new(_threads: usize) -> Self {
        QuorumRuntime { executor: coreline_reactor::Executor::default() }
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.executor.run(future).expect("a test's executor needs io_uring and locked memory")
    }
}

/// The reason why a task has no result.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The task panicked with this message.
    #[error("task panicked: {0}")]
    Panicked(String),
    /// The task was cancelled.
    #[error("task was cancelled")]
    Cancelled,
}

/// The error of a future that missed its deadline.
#[derive(Debug, thiserror::Error)]
#[error("deadline has elapsed")]
pub struct Elapsed;

/// A future with a deadline.
pub struct Timeout<F> {
    sleep: Sleep,
    future: Pin<Box<F>>,
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // Poll the future first, so that a ready result wins over an expired deadline.
        if let Poll::Ready(output) = self.future.as_mut().poll(cx) {
            return Poll::Ready(Ok(output));
        }
        self.sleep.poll_unpin(cx).map(|()| Err(Elapsed))
    }
}

/// The library's type for channels that carry one value.
pub struct LocalOneshot;

/// The sending half of a channel that carries one value.
pub struct LocalOneshotSender<T>(futures_channel::oneshot::Sender<T>);

impl Oneshot for LocalOneshot {
    type Sender<T: OptionalSend> = LocalOneshotSender<T>;
    type Receiver<T: OptionalSend> = futures_channel::oneshot::Receiver<T>;
    type ReceiverError = futures_channel::oneshot::Canceled;

    fn channel<T: OptionalSend>() -> (Self::Sender<T>, Self::Receiver<T>) {
        let (sender, receiver) = futures_channel::oneshot::channel();
        (LocalOneshotSender(sender), receiver)
    }
}

impl<T: OptionalSend> OneshotSender<T> for LocalOneshotSender<T> {
    fn send(self, value: T) -> Result<(), T> {
        self.0.send(value)
    }
}

/// A lock that waits without blocking the thread.
pub struct LocalMutex<T>(futures_util::lock::Mutex<T>);

impl<T: OptionalSend + 'static> Mutex<T> for LocalMutex<T> {
    type Guard<'a> = futures_util::lock::MutexGuard<'a, T>;

    fn new(value: T) -> Self {
        LocalMutex(futures_util::lock::Mutex::new(value))
    }

    fn lock(&self) -> impl Future<Output = Self::Guard<'_>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_library_s_runtime_suite_passes() {
        openraft_rt::testing::Suite::<QuorumRuntime>::test_all();
    }

    #[test]
    fn a_panic_in_a_task_stays_in_its_join_handle() {
        QuorumRuntime::run(async {
            let handle = QuorumRuntime::spawn(async { panic!("on purpose") });
            let error: JoinError = handle.await.expect_err("the task panicked");
            assert!(QuorumRuntime::is_panic(&error));
            assert_eq!(error.to_string(), "task panicked: on purpose");
            assert_eq!(QuorumRuntime::spawn(async { 7 }).await.ok(), Some(7), "the executor still runs");
        });
    }
}
