//! Waits out a lack of file descriptors or kernel memory. It passes and is no fault of a disk, so no caller of a [`Disk`] sees it.
//!
//! Meanwhile the shards close their idle segment files. Only `open_for_send` and `read_summed` fail instead, since a fetch can be repeated.

use std::cell::RefCell;
use std::rc::Weak;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use super::{Disk, IoError, IoResult};

/// The first and the longest pause between two attempts.
const PAUSE: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(100));
/// Seconds between two log lines of the process.
const LOGGED_EVERY: u64 = 10;

/// Calls of this process that wait now.
static WAITING: AtomicUsize = AtomicUsize::new(0);
static NEXT_LOG_SECOND: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// One for each store of this shard.
    static HOLDERS: RefCell<Vec<Weak<dyn IdleFiles>>> = const { RefCell::new(Vec::new()) };
}

/// Keeps files open that it could do without.
pub trait IdleFiles {
    /// Closes some of them.
    fn close_some(&self);
}

/// True while a call to a real disk waits for a descriptor or for memory.
pub fn is_waiting() -> bool {
    WAITING.load(Relaxed) > 0
}

/// Repeats `call` until it ends in another way than by a shortage. `wait` is told of each one, and what it returns is held for the pause.
pub(super) async fn outlast<D: Disk, T, W>(disk: &D, wait: impl Fn(&IoError) -> W, call: impl AsyncFn() -> IoResult<T>) -> IoResult<T> {
    let (mut pause, mut _waiting) = (PAUSE.0, None);
    loop {
        match call().await {
            Err(error) if error.is_shortage() && !planted!(ShortageIsFailure) => _waiting = Some(wait(&error)),
            outcome => return outcome,
        }
        // Boxed, so that the future of each call does not carry a timer.
        Box::pin(disk.sleep(pause)).await;
        pause = (pause * 2).min(PAUSE.1);
    }
}

/// A call to a real disk that waits.
pub(super) struct Waiting(());

impl Waiting {
    /// Also closes idle files of this shard. The other shards see [`is_waiting`].
    pub(super) fn begin(error: &IoError) -> Waiting {
        WAITING.fetch_add(1, Relaxed);
        let second = super::in_flight::now_ms() / 1000;
        if NEXT_LOG_SECOND.fetch_update(Relaxed, Relaxed, |next| (second >= next).then_some(second + LOGGED_EVERY)).is_ok() {
            tracing::warn!(%error, "disk work waits for a file descriptor or for memory; if this repeats, raise the limit (`ulimit -n`)");
        }
        HOLDERS.with_borrow(|holders| holders.iter().filter_map(Weak::upgrade).for_each(|holder| holder.close_some()));
        Waiting(())
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        WAITING.fetch_sub(1, Relaxed);
    }
}

/// Has `holder` close files whenever a call of this thread waits.
pub(super) fn enlist(holder: Weak<dyn IdleFiles>) {
    HOLDERS.with_borrow_mut(|holders| {
        holders.retain(|known| known.strong_count() > 0);
        holders.push(holder);
    });
}
