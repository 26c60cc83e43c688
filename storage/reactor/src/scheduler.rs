//! Who keeps the CPU shares of the task queues: glommio beside a ring, and queues of our own on the fallback.

use std::cell::RefCell;
use std::io;
use std::time::Duration;

use futures_util::FutureExt;
use glommio::io::DmaBuffer;
use glommio::{Latency, LocalExecutor, LocalExecutorBuilder, Placement, PoolPlacement, Shares, TaskQueueHandle};

use crate::fallback::queues::Queues;
use crate::mode::IoMode;
use crate::reactor::Reactor;

pub(crate) const SHARES_MAX: usize = 1000;
/// Room for the timers and the read that glommio submits once.
const IDLE_RING_ENTRIES: usize = 8;
/// When glommio's preempt timer fires, it may park although tasks are ready.
const NEVER: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Queues are numbered in both. Number 0 is that of the root task.
pub(crate) enum Scheduler {
    Glommio {
        /// Until it runs. It must end with `run`, while tasks may still refer to their reactor.
        executor: RefCell<Option<Box<LocalExecutor>>>,
        queues: RefCell<Vec<TaskQueueHandle>>,
    },
    Own(Queues),
}

impl Scheduler {
    pub(crate) fn new(mode: IoMode, io_memory: usize) -> io::Result<Scheduler> {
        if mode == IoMode::Epoll {
            return Ok(Scheduler::Own(Queues::new()));
        }
        let executor = LocalExecutorBuilder::new(Placement::Unbound)
            .io_memory(io_memory)
            .ring_depth(IDLE_RING_ENTRIES)
            .preempt_timer(NEVER)
            // No threads: its pool is never used.
            .blocking_thread_pool_placement(PoolPlacement::Custom(Vec::new()))
            .make()?;
        Ok(Scheduler::Glommio { executor: RefCell::new(Some(Box::new(executor))), queues: RefCell::new(vec![TaskQueueHandle::default()]) })
    }

    /// Returns when `root` has ended and all queues are empty, so after the last turn of each task. `finish` is called then.
    pub(crate) fn run<T>(&self, root: impl Future<Output = ()>, finish: impl FnOnce() -> T) -> T {
        match self {
            Scheduler::Glommio { executor, .. } => {
                let executor = executor.take().expect("an executor runs once");
                executor.run(root);
                finish()
            }
            Scheduler::Own(queues) => {
                queues.run(root);
                finish()
            }
        }
    }

    pub(crate) fn add_queue(&self, shares: usize, name: &str) -> usize {
        match self {
            Scheduler::Glommio { queues, .. } => {
                let mut queues = queues.borrow_mut();
                queues.push(glommio::executor().create_task_queue(Shares::Static(shares), Latency::NotImportant, name));
                queues.len() - 1
            }
            Scheduler::Own(queues) => queues.add_queue(shares),
        }
    }

    /// The task is first polled after the caller has yielded, and cannot be cancelled.
    pub(crate) fn spawn(&self, queue: usize, future: impl Future<Output = ()> + 'static) {
        match self {
            Scheduler::Glommio { queues, .. } => {
                let queue = queues.borrow()[queue];
                glommio::spawn_local_into(future, queue).expect("the queue belongs to this executor").detach();
            }
            Scheduler::Own(queues) => queues.spawn(queue, Box::pin(future)),
        }
    }

    /// Has a queue chosen anew after the current poll.
    pub(crate) fn leave_queue(&self) {
        match self {
            // The first poll marks the queue; nobody needs to be woken for a second.
            Scheduler::Glommio { .. } => drop(glommio::executor().yield_task_queue_now().now_or_never()),
            Scheduler::Own(queues) => queues.leave(),
        }
    }
}

/// Memory for direct I/O, aligned to 4,096 bytes and not initialised. `size` must not be 0.
pub fn allocate_dma_buffer(size: usize) -> DmaBuffer {
    match Reactor::with_current(|reactor| Some(matches!(reactor.scheduler, Scheduler::Own(_)))) {
        Some(true) => glommio::allocate_dma_buffer_global(size),
        _ => glommio::allocate_dma_buffer(size),
    }
}
