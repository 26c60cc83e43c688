//! The compute threads: long computations for clients' requests, such as recompressing a batch. Clients get the threads in turn.
//!
//! They are apart from the pool of `blocking.rs`, so that no handshake, login, rename or directory flush waits for a client's backlog.
//! They start with their first job. One client never has all of them, so a second one finds a free thread.

use std::panic::resume_unwind;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use coreline_reactor::{Crew, Pool};
use coreline_storage::io::priority;
use nix::sched::{CpuSet, sched_getaffinity};
use nix::unistd::Pid;

use super::fair_queue::{FairQueue, Job};
use super::{blocking, simulation};
use crate::limits::COMPUTE_THREADS_MAX;

/// The threads of a shard or of its crew; the inner `None` if the system has refused to start them.
#[derive(Default)]
struct Threads(OnceLock<Option<Pool<()>>>);

struct OfShard {
    queue: FairQueue<u64>,
    threads: Arc<Threads>,
    thread_count: usize,
}

thread_local! {
    static OF_SHARD: OfShard = OfShard::new();
}

impl OfShard {
    fn new() -> OfShard {
        // Those of the main thread, because this one is pinned.
        let cpus = sched_getaffinity(Pid::this()).map_or(0, |set| (0..CpuSet::count()).filter(|cpu| set.is_set(*cpu) == Ok(true)).count());
        let jobs = cpus.clamp(2, COMPUTE_THREADS_MAX);
        let of_crew = |crew: Arc<Crew>| Some((crew.shared(Path::new(""), || Ok(Threads::default())).ok()?, crew.threads() * jobs));
        let (threads, thread_count) = Crew::current().and_then(of_crew).unwrap_or_else(|| (Arc::default(), jobs));
        OfShard { queue: FairQueue::new(jobs, jobs - 1), threads, thread_count }
    }
}

/// The right to run one computation now. Dropping it lets the next one start.
pub struct Thread {
    /// `None` in a simulation, whose nodes must not share a queue.
    _job: Option<Job<u64>>,
}

/// Waits until it is the turn of a client, such as the connection with this id.
pub async fn thread_for(client: u64) -> Thread {
    if simulation::is_running() {
        return Thread { _job: None };
    }
    let queue = OF_SHARD.with(|shard| shard.queue.clone());
    Thread { _job: Some(queue.start(client).await) }
}

impl Thread {
    /// Runs `work`; a panic is passed on to the caller.
    pub async fn run<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> T {
        if simulation::is_running() {
            return blocking::compute(work).await;
        }
        let (threads, count) = OF_SHARD.with(|shard| (Arc::clone(&shard.threads), shard.thread_count));
        if threads.0.get().is_none() {
            let unstarted = Arc::clone(&threads);
            let name = |number| std::thread::Builder::new().name(format!("compute-{number}"));
            // From a pool thread, whose CPUs they inherit.
            blocking::compute(move || unstarted.0.get_or_init(|| Pool::start(count, name, priority::behind_shards).ok()).is_some()).await;
        }
        match threads.0.get() {
            Some(Some(pool)) => pool.run(|()| work()).await.unwrap_or_else(|panic| resume_unwind(panic)),
            _ => blocking::compute(work).await,
        }
    }
}
