//! `Crew`: the helper threads that neighbouring executors share on a host with many, where threads for each would be hundreds.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use nix::sched::{CpuSet, sched_setaffinity};
use nix::unistd::Pid;

use crate::pool::Pool;
use crate::reactor::Reactor;

/// A job that has waited so long for the shared pool starts one more thread.
pub(crate) const PATIENCE: Duration = Duration::from_millis(100);

/// See the module documentation.
#[derive(Debug)]
pub struct Crew {
    executors: usize,
    cpus: Vec<usize>,
    shared: Mutex<BTreeMap<(TypeId, PathBuf), Weak<dyn Any + Send + Sync>>>,
    grown_at: Mutex<Instant>,
}

impl Crew {
    /// For this number of executors. Its threads run on `cpus`.
    pub fn new(executors: usize, cpus: Vec<usize>) -> Arc<Crew> {
        Arc::new(Crew { executors, cpus, shared: Mutex::default(), grown_at: Mutex::new(Instant::now()) })
    }

    /// The crew of this thread's executor, if it has one.
    pub fn current() -> Option<Arc<Crew>> {
        Reactor::current().crew.clone()
    }

    /// How many threads it has for one kind of work.
    pub fn threads(&self) -> usize {
        self.executors.div_ceil(4).max(2)
    }

    /// The crew's one value of this type for a disk. It lives as long as a caller holds it.
    pub fn shared<T: Send + Sync + 'static>(&self, disk: &Path, make: impl FnOnce() -> io::Result<T>) -> io::Result<Arc<T>> {
        let (mut shared, key) = (self.shared.lock().unwrap_or_else(PoisonError::into_inner), (TypeId::of::<T>(), disk.to_path_buf()));
        if let Some(known) = shared.get(&key).and_then(|known| known.upgrade()?.downcast().ok()) {
            return Ok(known);
        }
        let made = Arc::new(make()?);
        shared.insert(key, Arc::downgrade(&made) as _);
        Ok(made)
    }

    /// Moves the calling thread to the crew's CPUs. If they were taken from the process meanwhile, it stays where it is.
    pub fn enter(&self) {
        let _ = run_on_cpus(0, &self.cpus);
    }

    /// Adds a thread to a pool that is held up, until it has `threads_each` for every executor.
    pub(crate) fn relieve(self: &Arc<Crew>, pool: &Pool<()>, threads_each: usize) {
        let Ok(mut grown_at) = self.grown_at.try_lock() else { return };
        if grown_at.elapsed() >= PATIENCE / 2 && pool.threads() < threads_each * self.executors {
            *grown_at = Instant::now();
            let crew = Arc::clone(self);
            pool.add_thread(move || crew.enter());
        }
    }
}

/// Confines a thread, 0 for the calling one, and those that it starts. The kernel leaves out the CPUs that the process cannot have.
pub fn run_on_cpus(thread: i32, cpus: &[usize]) -> io::Result<()> {
    let mut set = CpuSet::new();
    cpus.iter().try_for_each(|cpu| set.set(*cpu))?;
    Ok(sched_setaffinity(Pid::from_raw(thread), &set)?)
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;
    use crate::{Executor, sleep, spawn_blocking};

    #[test]
    fn a_pool_grows_while_all_its_threads_are_held_up_and_shrinks_afterwards() {
        let executor = Executor { crew: Some(Crew::new(4, Vec::new())), ..Executor::default() };
        let test = async {
            let (pool, all) = (Arc::clone(&Reactor::current().pool), Arc::new(Barrier::new(4)));
            assert_eq!(pool.threads(), 2);
            futures_util::future::join_all(vec![all; 4].into_iter().map(|all| spawn_blocking(move || all.wait()))).await;
            let began = Instant::now();
            while pool.threads() > 2 {
                assert!(began.elapsed() < Duration::from_secs(30), "the added threads stay");
                sleep(PATIENCE).await;
            }
        };
        executor.run(test).unwrap();
    }

    #[test]
    fn each_disk_has_its_own_values() {
        let crew = Crew::new(2, Vec::new());
        let values = [("a", 1), ("b", 2), ("a", 3)].map(|(disk, value)| crew.shared(Path::new(disk), || Ok(value)).unwrap());
        assert_eq!(values.map(|value| *value), [1, 2, 1]);
    }
}
