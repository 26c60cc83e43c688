//! Threads that read and check old records for a shard. They wait for the device and let the journal go first. They are separate from the
//! pool for small files and directories, so the shard's other requests never wait for them.

use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use coreline_reactor::{Crew, Pool, spawn_blocking};

use super::{ReadThrottle, priority};

/// The check threads of one shard, or of its crew, for one disk. Each reader of old records waits for one job at a time, so there are never
/// more jobs than readers.
pub(super) struct CheckThreads {
    count: usize,
    pool: Arc<OnceLock<Pool<ReadThrottle>>>,
}

impl CheckThreads {
    /// Starts the threads of the calling shard. Those of a crew start with their first job.
    pub(super) async fn of_disk(root: &Path, count: usize) -> io::Result<CheckThreads> {
        match Crew::current() {
            Some(crew) => Ok(CheckThreads { count: crew.threads(), pool: crew.shared(root, || Ok(OnceLock::new()))? }),
            None => spawn_blocking(move || CheckThreads::start(count)).await,
        }
    }

    /// Starts the threads. They inherit the CPU affinity of the caller, which therefore should not be a shard.
    fn start(count: usize) -> io::Result<CheckThreads> {
        Ok(CheckThreads { count, pool: Arc::new(start_pool(count)?.into()) })
    }

    /// Runs `work` on one of the threads and waits for the result. Skipped if the caller has stopped waiting.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut ReadThrottle) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let job = |throttle: &mut ReadThrottle| {
            throttle.window(Instant::now());
            work(throttle)
        };
        let (count, shared) = (self.count, &self.pool);
        if shared.get().is_none() {
            let shared = Arc::clone(shared);
            // If two shards start them at once, the threads of one end again.
            spawn_blocking(move || if shared.get().is_some() { Ok(()) } else { start_pool(count).map(|pool| drop(shared.set(pool))) })
                .await?;
        }
        shared.get().expect("started above").run(job).await.unwrap_or_else(|_| Err(io::Error::other("the check of old records panicked")))
    }
}

fn start_pool(count: usize) -> io::Result<Pool<ReadThrottle>> {
    let begin = || {
        priority::behind_shards();
        ReadThrottle::new(Instant::now())
    };
    Pool::start(count, |number| std::thread::Builder::new().name(format!("check-{number}")), begin)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{block_on, poll_once};
    use std::sync::mpsc::channel;

    #[test]
    fn a_check_that_panics_is_an_error_and_the_next_one_is_made() {
        let threads = CheckThreads::start(1).unwrap();
        let broken = block_on(threads.run::<()>(|_| panic!("on purpose")));
        assert!(broken.is_err());
        assert_eq!(block_on(threads.run(|_| Ok(7))).unwrap(), 7);
    }

    #[test]
    fn what_nobody_waits_for_any_more_is_left_out() {
        let threads = CheckThreads::start(1).unwrap();
        let (go, wait) = channel::<()>();
        let (sender, receiver) = channel();
        block_on(async {
            let mut first = Box::pin(threads.run(move |_| Ok(wait.recv().is_ok())));
            assert!(poll_once(&mut first).await.is_none());
            let mut second = Box::pin(threads.run(move |_| Ok(sender.send(()).is_ok())));
            assert!(poll_once(&mut second).await.is_none());
            drop(second);
            go.send(()).unwrap();
            assert!(first.await.unwrap());
            threads.run(|_| Ok(())).await.unwrap();
        });
        assert!(receiver.try_recv().is_err());
    }
}
