//! `Device`: keeps one of several disks apart from the others. Its blocking calls have threads of their own and its work in flight is
//! counted by itself, so that a disk that hangs holds up no other one, and can be named.

use std::cell::OnceCell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coreline_reactor::Pool;

use super::in_flight::{self, Lanes, Watched, Work};
use super::{IoError, IoOp, IoResult};

/// A shard's disks share the threads of its ring, and each operation on one that hangs keeps a thread. They start only on demand.
pub(super) const KERNEL_WORKERS_MAX: u32 = 256;

/// Shared by the shards, for as long as the process runs.
pub struct Device {
    pool: Pool<()>,
    lanes: &'static Lanes,
}

impl Device {
    /// Starts the threads of the disk with this number. They inherit the CPUs of the caller, which therefore should not be a shard.
    pub fn start(number: usize, threads: usize) -> io::Result<Arc<Device>> {
        let pool = Pool::start(threads, |_| std::thread::Builder::new().name(format!("disk-{number}")), || ())?;
        Ok(Arc::new(Device { pool, lanes: in_flight::lanes_of_new_device() }))
    }
}

/// Where a shard's calls to one disk run and are counted. Without a device that is the executor's pool and the thread's own count.
#[derive(Default)]
pub(super) struct Calls(pub(super) OnceCell<Arc<Device>>);

impl Calls {
    pub(super) fn begin(&self, work: Work) -> Watched {
        self.begin_if_apart(work).unwrap_or_else(|| Watched::begin(work))
    }

    /// For work that is counted elsewhere, but without its disk.
    pub(super) fn begin_if_apart(&self, work: Work) -> Option<Watched> {
        self.0.get().map(|device| Watched::begin_in(device.lanes, work))
    }

    pub(super) fn note_full_journal(&self) {
        self.0.get().map_or_else(in_flight::note_full_journal, |device| device.lanes.note_full_journal(in_flight::now_ms()));
    }

    pub(super) fn hung(&self, limit: Duration) -> Option<(Work, Duration)> {
        self.0.get().map_or_else(|| in_flight::hung(limit), |device| device.lanes.hung(in_flight::now_ms(), limit))
    }

    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        op: IoOp,
        path: &Path,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> IoResult<T> {
        self.blocking_as(Work::of_call(op), op, path, call).await
    }

    pub(super) async fn blocking_as<T: Send + 'static>(
        &self,
        work: Work,
        op: IoOp,
        path: &Path,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> IoResult<T> {
        let outcome = match self.0.get() {
            None => self.begin(work).during(coreline_reactor::spawn_blocking(|| catch_unwind(AssertUnwindSafe(call)))).await,
            Some(device) => {
                let outcome = self.begin(work).during(device.pool.run(|()| call())).await;
                // The answer may have been there at once, and a loop of such calls must not keep the shard to itself.
                coreline_reactor::turn().await;
                outcome
            }
        };
        outcome.unwrap_or_else(|_| Err(io::Error::other("the blocking call panicked"))).map_err(|e| IoError::new(op, path, None, e))
    }
}
