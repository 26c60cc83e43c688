//! `Crew`: the threads of a neighbour, and the count of their work. Dropping it ends them.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::clock::now_ns;
use crate::interrupt::{self, Flag};

/// What a neighbour has done.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Work {
    pub(super) count: u64,
    pub(super) bytes: u64,
}

/// What the threads share with the row.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// Raised at the end of the row. It also ends the waits of the threads' blocking connections.
    pub(super) stop: Flag,
    /// Raised by Ctrl-C.
    interrupted: Flag,
    count: AtomicU64,
    bytes: AtomicU64,
    failure: OnceLock<String>,
}

impl Tally {
    pub(super) fn add(&self, work: Work) {
        self.count.fetch_add(work.count, Ordering::Relaxed);
        self.bytes.fetch_add(work.bytes, Ordering::Relaxed);
    }

    pub(super) fn is_stopped(&self) -> bool {
        interrupt::is_raised(&self.stop)
    }

    pub(super) fn is_interrupted(&self) -> bool {
        interrupt::is_raised(&self.interrupted)
    }

    /// Waits for the next multiple of `period`, so that all threads go on at once. False if the row has ended.
    pub(super) fn next_beat(&self, period: Duration) -> bool {
        let period_ns = period.as_nanos() as u64;
        interrupt::pause(Duration::from_nanos(period_ns - now_ns() % period_ns), &self.stop).is_ok()
    }
}

#[derive(Debug)]
pub(super) struct Crew {
    tally: Arc<Tally>,
    threads: Vec<JoinHandle<()>>,
}

impl Crew {
    pub(super) fn new(interrupted: &Flag) -> Crew {
        let tally = Tally { interrupted: Arc::clone(interrupted), ..Tally::default() };
        Crew { tally: Arc::new(tally), threads: Vec::new() }
    }

    /// Starts a thread, which has to return soon after [`Tally::stop`] is raised.
    pub(super) fn spawn(&mut self, job: impl FnOnce(&Tally) -> io::Result<()> + Send + 'static) -> io::Result<()> {
        let tally = Arc::clone(&self.tally);
        let thread = std::thread::Builder::new().name("neighbour".to_owned()).spawn(move || {
            // The end of the row interrupts requests, which is no failure.
            if let Err(error) = job(&tally)
                && !tally.is_stopped()
            {
                tally.failure.get_or_init(|| error.to_string());
            }
        })?;
        self.threads.push(thread);
        Ok(())
    }

    /// Raising it ends the threads.
    pub(super) fn stop(&self) -> &Flag {
        &self.tally.stop
    }

    /// Since the start.
    pub(super) fn work(&self) -> Work {
        Work { count: self.tally.count.load(Ordering::Relaxed), bytes: self.tally.bytes.load(Ordering::Relaxed) }
    }

    /// The first error that has ended a thread.
    pub(super) fn failure(&self) -> Option<&str> {
        self.tally.failure.get().map(String::as_str)
    }
}

impl Drop for Crew {
    fn drop(&mut self) {
        self.tally.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}
