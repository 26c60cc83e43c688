//! The executor of a shard: glommio runs its tasks, and it sleeps in one io_uring of its own.
//!
//! ```text
//!  ring (sockets, files) --+                          +-> glommio's task queues, by their CPU shares
//!  timers -----------------+-> waker -> ready count --+
//!  other threads -> bell --+                          +-> at zero, the root task: submit and sleep in one call
//! ```
//!
//! glommio always has a task to run, so it never enters its own reactor. Its timers, files, sockets, channels and pool would therefore wait
//! for ever, and no other crate may depend on it.
//!
//! While all ready tasks are of one queue, there are no shares to keep, so the root task polls them in their order without glommio.
//!
//! Where the kernel refuses a ring, `fallback/` stands in for it and for glommio's queues. [`IoMode`] decides that once.
//!
//! Except for [`IoMode`], [`channel`], [`Pool`], [`Tick`] and [`Alarm`], everything here panics outside [`Executor::run`].

mod bell;
pub mod channel;
mod crew;
pub mod deadlines;
mod driver;
mod executor;
mod fallback;
mod file;
mod file_call;
mod mode;
mod operation;
mod pages;
mod pollable;
mod pool;
mod reactor;
mod readings;
mod ready;
mod ring;
mod scheduler;
mod socket;
mod socket_buffers;
mod task;
#[cfg(test)]
mod tests;
mod tick;
mod timer;

pub use bell::Alarm;
pub use crew::{Crew, run_on_cpus};
pub use executor::{Executor, prepare_process};
pub use file::{DirectFile, Lane, Parts, allow_kernel_workers};
pub use file_call::begin_files_elsewhere;
pub use glommio::io::DmaBuffer;
pub use mode::{IoChoice, IoMode};
pub use pollable::PollableFd;
pub use pool::{Pool, spawn_blocking, tidy_pools_with};
pub use reactor::{after_each_turn, around_submissions, last_sleep_limit, turn};
pub use readings::{poll_began, poll_ends};
pub use scheduler::allocate_dma_buffer;
pub use socket::RingSocket;
pub use task::{Detached, Reserved, Task, TaskQueue, spawn};
pub use tick::{Tick, epoch_ms};
pub use timer::{Timer, sleep};
