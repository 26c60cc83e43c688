//! Threads for calls that block and for long computations.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Builder};
use std::time::{Duration, Instant};

use futures_channel::oneshot;
use futures_util::future::{Either, select};

use crate::crew::PATIENCE;
use crate::reactor::{self, Reactor};

/// Jobs that wait for a thread; further callers wait for room.
const JOBS_MAX: usize = 4096;
const TIDIED_WITHIN: Duration = Duration::from_secs(5);

static TIDY: OnceLock<fn()> = OnceLock::new();

/// Names a function that each thread of a pool calls some seconds after it has worked. Only the first one counts.
pub fn tidy_pools_with(tidy: fn()) {
    TIDY.get_or_init(|| tidy);
}

/// Runs `work` on the pool of this thread's executor, and passes a panic on. Once queued, it runs even if the future is dropped.
pub async fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let reactor = Reactor::current();
    let waits = reactor.crew.as_ref().map(|_| Arc::new(AtomicBool::new(true)));
    let begins = waits.clone();
    let job = move |(): &mut ()| {
        begins.iter().for_each(|waits| waits.store(false, Relaxed));
        work()
    };
    let mut outcome = reactor.pool.queue(true, job).await;
    let outcome = match outcome.try_recv() {
        // The thread has taken this CPU and is done. Yield all the same, or a loop of such calls would keep the shard to itself.
        Ok(Some(outcome)) => {
            reactor::turn().await;
            outcome
        }
        _ => match select(outcome, pin!(relieve_while(&reactor, waits))).await {
            Either::Left((outcome, _)) => outcome,
            Either::Right(((), outcome)) => outcome.await,
        }
        .expect("a pool answers each job"),
    };
    outcome.unwrap_or_else(|panic| resume_unwind(panic))
}

/// Lets the pool of a crew grow as long as a job waits for a thread.
async fn relieve_while(reactor: &Reactor, waits: Option<Arc<AtomicBool>>) {
    let Some((crew, waits)) = reactor.crew.as_ref().zip(waits) else { return };
    loop {
        crate::timer::sleep(PATIENCE).await;
        if !waits.load(Relaxed) {
            return;
        }
        crew.relieve(&reactor.pool, reactor.pool_threads);
    }
}

/// Threads that take jobs in order, each with a state `S` of its own. They end after this is dropped.
pub struct Pool<S>(flume::Sender<Job<S>>, flume::Receiver<Job<S>>);

type Job<S> = Box<dyn FnOnce(&mut S) + Send>;

impl<S: 'static> Pool<S> {
    /// Starts at least one thread. Each calls `begin` first. They inherit the CPUs of the caller, which therefore should not be pinned.
    pub fn start(threads: usize, builder: impl Fn(usize) -> Builder, begin: fn() -> S) -> io::Result<Pool<S>> {
        let (sender, jobs) = flume::bounded(JOBS_MAX);
        let pool = Pool(sender, jobs);
        for number in 0..threads.max(1) {
            let jobs = pool.1.clone();
            builder(number).spawn(move || {
                let mut state = begin();
                while let Ok(first) = jobs.recv() {
                    let until = Instant::now() + TIDIED_WITHIN;
                    first(&mut state);
                    while Instant::now() < until
                        && let Ok(job) = jobs.recv_deadline(until)
                    {
                        job(&mut state);
                    }
                    TIDY.get().inspect(|tidy| tidy());
                }
            })?;
        }
        Ok(pool)
    }

    /// Runs `work` and returns its result or its panic. It is skipped if the future is dropped before a thread is free.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce(&mut S) -> T + Send + 'static) -> thread::Result<T> {
        self.queue(false, work).await.await.expect("a pool answers each job")
    }

    pub(crate) fn threads(&self) -> usize {
        self.0.receiver_count() - 1
    }

    /// Adds a thread that ends when it is idle. If the system has none, the jobs wait for the others.
    pub(crate) fn add_thread(&self, begin: impl FnOnce() -> S + Send + 'static) {
        let jobs = self.1.clone();
        let _ = Builder::new().name("pool-extra".into()).spawn(move || {
            let mut state = begin();
            while let Ok(job) = jobs.recv_timeout(PATIENCE / 10) {
                job(&mut state);
            }
        });
    }

    async fn queue<T: Send + 'static>(
        &self,
        also_unawaited: bool,
        work: impl FnOnce(&mut S) -> T + Send + 'static,
    ) -> oneshot::Receiver<thread::Result<T>> {
        let (answer, outcome) = oneshot::channel();
        let job = move |state: &mut S| {
            if also_unawaited || !answer.is_canceled() {
                // The caller may have stopped waiting.
                let _ = answer.send(catch_unwind(AssertUnwindSafe(|| work(state))));
            }
        };
        assert!(self.0.send_async(Box::new(job)).await.is_ok(), "the threads of a pool outlive it");
        outcome
    }
}
