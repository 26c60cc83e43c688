//! The threads that call the store. They start with their first job, have a low priority, and nothing waits for them at a stop.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use coreline_tier::Flaw;
use futures_channel::oneshot;

use crate::random;
use crate::runtime::{clock, simulation};
use crate::sys;

/// Uploads at a time while the store keeps up, and the most that can be set.
pub(super) const UPLOADERS: usize = 2;
pub(super) const UPLOADERS_MAX: usize = 64;
/// As many as one consumer has extents read ahead.
const READERS: usize = 16;
const KEEPERS: usize = 2;
/// Most jobs that wait in a lane. Further ones fail, as in an outage.
const WAITING_MAX: usize = 1_024;
/// In a simulation, a job takes up to so long before and after it reaches the store.
const SIMULATED_US_MAX: u64 = 40_000;

/// The kinds of jobs that do not wait for each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Uploads.
    Upload,
    /// What a client waits for.
    Read,
    /// Retention and removals.
    Upkeep,
    /// The lease, for which a long wait means an outage.
    Marker,
    /// Reads that show whether the store still has its packs.
    Proof,
}

type Job = Box<dyn FnOnce() + Send>;

/// One pool for each lane.
#[derive(Default)]
pub(super) struct Threads([Arc<Pool>; 5]);

#[derive(Default)]
struct Pool {
    state: Mutex<PoolState>,
    has_job: Condvar,
}

#[derive(Default)]
struct PoolState {
    waiting: VecDeque<Job>,
    threads: usize,
    idle: usize,
}

impl Lane {
    fn name_and_threads(self) -> (&'static str, usize) {
        match self {
            Lane::Upload => ("tier-upload", UPLOADERS_MAX),
            Lane::Read => ("tier-read", READERS),
            Lane::Upkeep => ("tier-upkeep", KEEPERS),
            Lane::Marker => ("tier-marker", KEEPERS),
            Lane::Proof => ("tier-proof", READERS),
        }
    }
}

impl Threads {
    /// Runs a job, unless its caller has given up before it begins.
    pub(super) async fn run<T: Send + 'static>(&self, lane: Lane, job: impl FnOnce() -> T + Send + 'static) -> Result<T, Flaw> {
        if simulation::is_running() {
            let delay = || clock::sleep(Duration::from_micros(random::number().unwrap_or(0) % SIMULATED_US_MAX));
            delay().await;
            let outcome = job();
            delay().await;
            return Ok(outcome);
        }
        let (answer, answered) = oneshot::channel();
        let job = move || {
            if !answer.is_canceled() {
                // The caller may have given up meanwhile.
                drop(answer.send(job()));
            }
        };
        Pool::submit(&self.0[lane as usize], lane, Box::new(job)).map_err(Flaw::Outage)?;
        answered.await.map_err(|_| Flaw::Outage("a thread for remote storage has ended".to_owned()))
    }
}

impl Pool {
    fn submit(self: &Arc<Pool>, lane: Lane, job: Job) -> Result<(), String> {
        let (name, threads_max) = lane.name_and_threads();
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.waiting.len() >= WAITING_MAX {
            return Err(format!("{WAITING_MAX} requests wait for remote storage"));
        }
        if state.idle <= state.waiting.len() && state.threads < threads_max {
            let pool = Arc::clone(self);
            match std::thread::Builder::new().name(name.to_owned()).spawn(move || pool.work()) {
                Ok(_) => state.threads += 1,
                Err(error) if state.threads == 0 => return Err(format!("cannot start a thread for remote storage: {error}")),
                Err(_) => {}
            }
        }
        state.waiting.push_back(job);
        drop(state);
        self.has_job.notify_one();
        Ok(())
    }

    fn work(&self) {
        sys::leave_shard();
        sys::lower_this_thread();
        loop {
            let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
            state.idle += 1;
            state = self.has_job.wait_while(state, |state| state.waiting.is_empty()).unwrap_or_else(PoisonError::into_inner);
            state.idle -= 1;
            let job = state.waiting.pop_front();
            drop(state);
            if let Some(job) = job {
                job();
            }
        }
    }
}
