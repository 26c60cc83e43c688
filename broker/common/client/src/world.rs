//! What a command needs of its host: connections, time, sleep and threads. A simulation can stand in for the host.
//!
//! The world belongs to a thread, and passes to those that it starts with [`spawn`]. A simulation lets only one of them run at a time,
//! until that one waits. So no thread may wait in another way, and a mutex that is held during a request is taken with [`lock`].

use std::cell::RefCell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};
use std::time::{Duration, Instant, SystemTime};

/// Time between two looks at what another simulated thread does.
const LOOK_EVERY: Duration = Duration::from_millis(5);

thread_local! {
    static SIMULATED: RefCell<Option<Arc<dyn World>>> = const { RefCell::new(None) };
}

/// A simulated host, as one thread sees it.
pub trait World {
    /// The monotonic clock, and the milliseconds since 1970.
    fn time(&self) -> (Instant, i64);
    /// Lets time pass.
    fn sleep(&self, time: Duration);
    /// Connects to `HOST:PORT`.
    fn dial(&self, at: &str, wait: Duration) -> io::Result<Box<dyn Link>>;
    /// Runs the work on a new thread that has [entered](enter) this world.
    fn spawn(&self, work: Box<dyn FnOnce() + Send>);
    /// Takes a line of standard error.
    fn note(&self, text: String);
    /// The name of the fault that a test has planted in the command.
    fn planted(&self) -> Option<&str>;
}

/// A simulated connection.
pub trait Link: Send + Sync + std::fmt::Debug {
    /// Sends all bytes.
    fn write_all(&self, bytes: &[u8]) -> io::Result<()>;
    /// Reads some bytes. Fails with `WouldBlock` if none arrive within `wait`.
    fn read(&self, buffer: &mut [u8], wait: Duration) -> io::Result<usize>;
}

/// Makes a simulation the host of this thread.
pub fn enter(world: Arc<dyn World>) {
    SIMULATED.set(Some(world));
}

/// `None` on a real host.
pub fn simulated() -> Option<Arc<dyn World>> {
    SIMULATED.with_borrow(Option::clone)
}

/// The monotonic clock.
pub fn now() -> Instant {
    simulated().map_or_else(Instant::now, |world| world.time().0)
}

/// The time since a moment on that clock.
pub fn since(moment: Instant) -> Duration {
    now().saturating_duration_since(moment)
}

/// Milliseconds since 1970.
pub fn now_ms() -> i64 {
    let of_host = || SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(i64::MAX));
    simulated().map_or_else(of_host, |world| world.time().1)
}

/// Blocks this thread.
#[allow(clippy::disallowed_methods)] // A command's thread, not a shard.
pub fn sleep(time: Duration) {
    simulated().map_or_else(|| std::thread::sleep(time), |world| world.sleep(time));
}

/// Takes a mutex whose holder may be waiting for a response.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    while let Some(world) = simulated()
        && matches!(mutex.try_lock(), Err(TryLockError::WouldBlock))
    {
        world.sleep(LOOK_EVERY);
    }
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Work on another thread, which goes on if this is dropped.
#[derive(Debug)]
pub struct Job<T>(Receiver<std::thread::Result<T>>);

/// Starts a thread.
pub fn spawn<T: Send + 'static>(name: String, work: impl FnOnce() -> T + Send + 'static) -> io::Result<Job<T>> {
    let (sender, result) = channel();
    let work = move || drop(sender.send(catch_unwind(AssertUnwindSafe(work))));
    match simulated() {
        Some(world) => world.spawn(Box::new(work)),
        None => drop(std::thread::Builder::new().name(name).spawn(work)?),
    }
    Ok(Job(result))
}

impl<T> Job<T> {
    /// The result, once. A panic of the work goes on in the caller.
    pub fn result(&self) -> Option<T> {
        match self.0.try_recv() {
            Ok(result) => Some(result.unwrap_or_else(|panic| resume_unwind(panic))),
            Err(TryRecvError::Empty | TryRecvError::Disconnected) => None,
        }
    }

    /// Waits for the result, which has not been taken.
    pub fn join(self) -> T {
        loop {
            match self.result() {
                Some(result) => return result,
                None => sleep(LOOK_EVERY),
            }
        }
    }
}
