//! `Flow`: the load threads of one stream. Each stream has its own, so that the bursts of one make no records of another late.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, channel};
use std::thread::JoinHandle;

use super::timeline::Timeline;
use crate::client::topology::Topology;
use crate::clock::now_ns;
use crate::error::BenchError;
use crate::load::cells::Part;
use crate::load::shared::{Plan, Shared};
use crate::load::worker::{Job, Report, Worker};
use crate::scenario::Acks;

/// Start offsets of readers and coordinators of groups.
#[derive(Debug, Default)]
pub(super) struct ReaderStart {
    pub(super) first: Vec<i64>,
    pub(super) end: Vec<i64>,
    pub(super) coordinators: BTreeMap<usize, SocketAddr>,
}

/// A stream whose threads can start.
pub(super) struct Prepared {
    pub(super) plan: Plan,
    pub(super) topology: Topology,
    /// Id and epoch of each producer, if they have them.
    pub(super) ids: Vec<(i64, i16)>,
    pub(super) places: ReaderStart,
}

/// What a stream has done.
#[derive(Debug)]
pub(super) struct Flowed {
    pub(super) plan: Arc<Plan>,
    pub(super) shared: Arc<Shared>,
    pub(super) reports: Vec<Report>,
    pub(super) timeline: Timeline,
    /// The end offsets after the load.
    pub(super) ends: Option<Vec<i64>>,
}

/// Dropping it ends its threads.
pub(super) struct Flow {
    pub(super) plan: Arc<Plan>,
    pub(super) shared: Arc<Shared>,
    pub(super) timeline: Timeline,
    parts: Receiver<Part>,
    threads: Vec<JoinHandle<std::io::Result<Report>>>,
    /// The sum of the end offsets before the load.
    ends_before: i64,
}

impl Flow {
    /// Starts the threads, which wait for the start of the schedule. The streams before it have `threads_before`.
    pub(super) fn start(Prepared { plan, topology, ids, places }: Prepared, threads_before: usize) -> Result<Flow, BenchError> {
        let (sender, parts) = channel();
        let (plan, shared) = (Arc::new(plan), Arc::new(Shared::new(now_ns(), topology)));
        let mut flow =
            Flow { plan, shared, timeline: Timeline::default(), parts, threads: Vec::new(), ends_before: places.end.iter().sum() };
        for (job, number) in jobs(&flow.plan, &ids, &places, threads_before).into_iter().zip(threads_before..) {
            let worker = Worker::new(Arc::clone(&flow.plan), Arc::clone(&flow.shared), job, sender.clone())
                .map_err(|e| BenchError::host("setting up a load thread", e))?;
            let builder = std::thread::Builder::new().name(format!("load-{number}"));
            flow.threads.push(builder.spawn(move || worker.run()).map_err(|e| BenchError::host("starting a load thread", e))?);
        }
        Ok(flow)
    }

    /// Adds what its threads have sent to its time line, and to that of all streams.
    pub(super) fn collect(&mut self, of_all: &mut Timeline) {
        self.timeline.measured_from = of_all.measured_from;
        for part in self.parts.try_iter() {
            of_all.add(&part);
            if self.plan.stream.name.is_empty() {
                // It would have the same histograms twice.
                self.timeline.total.add(&part.counts);
            } else {
                self.timeline.add(&part);
            }
        }
    }

    /// Whether a thread has ended by itself, which it does only after an error of this host.
    pub(super) fn has_failed(&self) -> bool {
        self.threads.iter().any(JoinHandle::is_finished)
    }

    /// Whether a server that is alive would have answered it lately. A rate over time may be 0 for long.
    pub(super) fn expects_answers(&self) -> bool {
        let (stream, counts) = (&self.plan.stream, &self.timeline.total);
        let is_waiting = stream.load.rate.is_none() || counts.scheduled > counts.acked;
        stream.producers.count > 0 && stream.producers.acks != Acks::None && is_waiting || !stream.consumers.is_empty()
    }

    /// With acks=0 records may still be on their way when the producers are done, and would count as lost.
    pub(super) fn has_all_arrived(&self, ends: &[i64]) -> bool {
        let stream = &self.plan.stream;
        let sent = self.shared.sent_unasked.load(Ordering::Relaxed);
        if stream.topic.existing.is_empty() {
            return sent == 0 || ends.iter().sum::<i64>() - self.ends_before >= sent as i64;
        }
        // Other producers may move the offsets too.
        let copies: u64 = stream.consumers.iter().map(|set| u64::from(set.copies)).sum();
        self.timeline.total.received >= sent * copies
    }

    /// Waits for its threads, which must have been told to stop.
    pub(super) fn end(mut self, of_all: &mut Timeline) -> Result<Flowed, BenchError> {
        let mut reports = Vec::new();
        for thread in self.threads.drain(..) {
            let report = thread.join().map_err(|_| BenchError::host("load thread", std::io::Error::other("panicked")))?;
            reports.push(report.map_err(|e| BenchError::host("load thread", e))?);
        }
        self.collect(of_all);
        let (plan, shared, timeline) = (Arc::clone(&self.plan), Arc::clone(&self.shared), std::mem::take(&mut self.timeline));
        Ok(Flowed { plan, ends: shared.end_offsets.get().cloned(), shared, reports, timeline })
    }
}

impl Drop for Flow {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

/// Distributes producers, sets of readers and idle connections to the load threads. Only the first stream has idle connections.
fn jobs(plan: &Plan, ids: &[(i64, i16)], places: &ReaderStart, threads_before: usize) -> Vec<Job> {
    let (s, generator) = (&plan.stream, &plan.scenario.generator);
    let threads = generator.threads as usize;
    let cpu = |i: usize| generator.cpus.get((threads_before + i) % generator.cpus.len().max(1)).copied();
    let empty = |i| Job { coordinators: places.coordinators.clone(), cpu: cpu(i), ..Job::default() };
    let mut jobs: Vec<Job> = (0..threads).map(empty).collect();
    for p in 0..s.producers.count {
        let id = ids.get(p as usize).copied().unwrap_or((-1, -1));
        jobs[p as usize % threads].producers.push((p, id));
    }
    // From the last thread on, so that one producer and one reader get different threads.
    let mut at = threads - 1;
    for (i, consumers) in s.consumers.iter().enumerate() {
        for copy in 0..consumers.copies {
            let positions = if consumers.from_start { &places.first } else { &places.end };
            for part in 0..consumers.threads {
                jobs[at].readers.push((i, copy, part, positions.clone(), places.end.clone()));
                at = at.checked_sub(1).unwrap_or(threads - 1);
            }
        }
    }
    for i in (0..plan.scenario.background.connections as usize).filter(|_| threads_before == 0) {
        jobs[i % threads].idle += 1;
    }
    jobs
}
