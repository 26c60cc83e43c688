//! `Trickle`: the load thread of `watch`, with one producer and one reader of its topic. Dropping it ends the thread.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, channel};
use std::thread::JoinHandle;

use super::ledger::Ledger;
use super::{Settings, log};
use crate::client::topology::Topology;
use crate::error::BenchError;
use crate::load::cells::Part;
use crate::load::shared::{Plan, Shared};
use crate::load::worker::{Job, Report, Worker};

pub(super) struct Trickle {
    shared: Arc<Shared>,
    /// Gets a few parts a second, and is emptied in every turn.
    parts: Receiver<Part>,
    thread: Option<JoinHandle<io::Result<Report>>>,
    /// Its second 0 in the ledger.
    first_s: u32,
    /// The records that the cluster has acknowledged to it.
    pub(super) acked: u64,
}

impl Trickle {
    /// The reader begins at the offsets `starts`, and the first record is due at `start_ns`.
    pub(super) fn start(
        settings: &Settings,
        topology: Topology,
        starts: Vec<i64>,
        first_s: u32,
        start_ns: u64,
    ) -> Result<Trickle, BenchError> {
        let mut plan = Plan::new(&settings.scenario.spread_over(topology.partitions), 0, crate::run::new_run_id(), None, u64::MAX);
        plan.is_endless = true;
        let shared = Arc::new(Shared::new(start_ns, topology));
        shared.start_at(start_ns);
        let readers = vec![(0, 0, 0, starts.clone(), starts)];
        let job = Job { producers: vec![(0, (-1, -1))], readers, ..Job::default() };
        let (sender, parts) = channel();
        let worker = Worker::new(Arc::new(plan), Arc::clone(&shared), job, sender);
        let thread = worker.and_then(|worker| std::thread::Builder::new().name("load".to_owned()).spawn(move || worker.run()));
        let thread = thread.map_err(|error| BenchError::host("starting the load thread", error))?;
        Ok(Trickle { shared, parts, thread: Some(thread), first_s, acked: 0 })
    }

    pub(super) fn follow(&self, topology: Topology) {
        self.shared.set_topology(topology);
    }

    /// Whether it has doubted a leader since the last call.
    pub(super) fn take_stale(&self) -> bool {
        self.shared.stale.swap(false, Ordering::Relaxed)
    }

    /// The server's words for the first record that it refused for good.
    pub(super) fn refusal(&self) -> Option<&str> {
        self.shared.refusal.get().map(String::as_str)
    }

    /// Books what it has measured, and returns the kinds of its errors. Fails if its thread has ended.
    pub(super) fn collect(&mut self, ledger: &mut Ledger) -> Result<Vec<&'static str>, BenchError> {
        let mut errors = Vec::new();
        for part in self.parts.try_iter() {
            errors.extend(part.trouble.errors.keys());
            self.acked += part.counts.acked;
            part.trouble.losses.iter().for_each(|loss| log(&format!("lost {} acknowledged records in {loss}", loss.records)));
            ledger.add(Part { second: self.first_s + part.second, ..part });
        }
        let Some(ended) = self.thread.take_if(|thread| thread.is_finished()) else { return Ok(errors) };
        let error = ended.join().ok().and_then(Result::err).unwrap_or_else(|| io::Error::other("it has ended"));
        Err(BenchError::host("load thread", error))
    }
}

impl Drop for Trickle {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}
