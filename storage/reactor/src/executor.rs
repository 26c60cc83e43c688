//! Start and end of an executor, and its root task, which polls the main future and sleeps when no task is ready.

use std::future::poll_fn;
use std::io;
use std::panic::resume_unwind;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::thread::JoinHandle;
use std::time::Duration;

use nix::sched::sched_getaffinity;
use nix::unistd::Pid;

use crate::crew::{Crew, run_on_cpus};
use crate::driver::Kernel;
use crate::pages;
use crate::pool::Pool;
use crate::reactor::Reactor;
use crate::ready::MAIN;
use crate::ring;
use crate::task::TaskQueue;

/// The settings of an executor.
#[derive(Clone, Debug)]
pub struct Executor {
    /// The CPU that the thread is pinned to.
    pub cpu: Option<usize>,
    /// Bytes from which small direct-I/O buffers are taken without allocating. glommio locks them once for each of its rings, if it may.
    pub io_memory: usize,
    /// Most operations that one system call submits, a power of two; further ones take another call.
    pub ring_entries: u32,
    /// Threads for [`crate::spawn_blocking`]. They have the name and the CPUs that the calling thread had before.
    pub pool_threads: usize,
    /// With a crew the pool is shared, and has that many threads for each executor only while it needs them.
    pub crew: Option<Arc<Crew>>,
    /// How long it looks for events before it sleeps.
    pub spin: Duration,
    /// How long tasks that keep each other ready may delay events and other queues.
    pub busy_max: Duration,
}

impl Default for Executor {
    /// Small, for tools and tests.
    fn default() -> Executor {
        let busy_max = Duration::from_millis(10);
        Executor { cpu: None, io_memory: 64 * 1024, ring_entries: 32, pool_threads: 1, crew: None, spin: Duration::ZERO, busy_max }
    }
}

/// Call while the process has one thread. Otherwise the first executor waits some milliseconds for the kernel (`membarrier`).
pub fn prepare_process() {
    glommio::early_init();
}

impl Executor {
    /// Rings that glommio creates and never uses.
    pub const IDLE_RINGS: usize = 3;

    /// Locked memory that all rings of an executor take, in bytes, besides `io_memory`. Not every kernel counts it.
    pub fn ring_bytes(ring_entries: u32) -> usize {
        let page_bytes = pages::page_bytes();
        ring::locked_bytes(ring_entries, page_bytes) + Self::IDLE_RINGS * 2 * page_bytes
    }

    /// Runs `main` on this thread. When it ends, the remaining tasks are dropped. A panic of any task is passed on after that.
    pub fn run<T>(&self, main: impl Future<Output = T>) -> io::Result<T> {
        self.run_on(Kernel::newest(), main)
    }

    /// Runs the future that `main` makes on a new thread, which panics if the executor cannot start.
    pub fn spawn<F: Future<Output: Send + 'static>>(self, main: impl FnOnce() -> F + Send + 'static) -> io::Result<JoinHandle<F::Output>> {
        std::thread::Builder::new().spawn(move || self.run(async { main().await }).expect("cannot start the executor"))
    }

    pub(crate) fn run_on<T>(&self, kernel: Kernel, main: impl Future<Output = T>) -> io::Result<T> {
        let mut output = None;
        // On the heap, because each move of a large future would touch more of the stack.
        let main = Box::pin(main);
        self.run_to_end(kernel, Box::pin(async { output = Some(main.await) }))?;
        Ok(output.expect("only a panic ends the main future early"))
    }

    /// Not generic, so that the loop is compiled once, at this crate's level of optimization.
    fn run_to_end(&self, kernel: Kernel, main: Main<'_>) -> io::Result<()> {
        // Before the thread is pinned. The ring comes after that, so that its memory is on the CPU's NUMA node.
        let start = |threads| Pool::start(threads, |_| std::thread::Builder::new(), || ());
        let pool = match &self.crew {
            Some(crew) => crew.shared(Path::new(""), || start(crew.threads()))?,
            None => Arc::new(start(self.pool_threads)?),
        };
        let helper_cpus = sched_getaffinity(Pid::from_raw(0)).ok();
        // glommio would read the topology of all CPUs for each executor, and fail if the kernel does not know a socket or a node.
        if let Some(cpu) = self.cpu {
            run_on_cpus(0, &[cpu]).map_err(|error| io::Error::new(error.kind(), format!("cannot run on CPU {cpu}: {error}")))?;
        }
        let reactor = Reactor::start(self, kernel, pool, helper_cpus)?;
        if let Some(panic) = reactor.scheduler.run(root(&reactor, main), || reactor.finish()) {
            resume_unwind(panic);
        }
        Ok(())
    }
}

type Main<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

async fn root(reactor: &Reactor, mut main: Main<'_>) {
    reactor.main_queue.set(TaskQueue::new(1000, "main"));
    let waker = reactor.bell.waker(MAIN);
    reactor.ready.wake(MAIN);
    poll_fn(|cx| {
        loop {
            if reactor.ready.take_main() && !reactor.is_closing() {
                crate::readings::poll_begins();
                reactor.close_on_panic(|| {
                    if main.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
                        reactor.close();
                    }
                });
                reactor.turn_if_overdue();
                // The root's queue has only this task. Without a change of queue, a main future that yields would let nobody else run.
                reactor.scheduler.leave_queue();
            }
            if reactor.is_closing() {
                return Poll::Ready(());
            }
            if let Some(task) = reactor.ready.take_alike() {
                task.run_in_root();
                continue;
            }
            if !reactor.ready.is_empty() {
                reactor.ready.root_waits(cx.waker());
                return Poll::Pending;
            }
            reactor.wait();
        }
    })
    .await
}
