//! Runs a scenario's neighbour: its topic, and a load thread that follows the schedule of the measured load. Says what it reached.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, channel};
use std::thread::JoinHandle;

use super::timeline::Timeline;
use super::{Run, setup};
use crate::admin::Admin;
use crate::client::topology::Topology;
use crate::clock::now_ns;
use crate::error::BenchError;
use crate::load::cells::Part;
use crate::load::shared::{Plan, Shared};
use crate::load::worker::{Job, Report, Worker};
use crate::number::number;
use crate::objective::share_percent;
use crate::result::{Counts, NEIGHBOUR_MB_PER_S, NEIGHBOUR_RECORDS_PER_S};
use crate::scenario::Neighbour;
use crate::target::contact;

/// The producers of a neighbour, which run until this is ended or dropped.
pub(super) struct NeighbourLoad {
    pub(super) shared: Arc<Shared>,
    asked: Neighbour,
    parts: Receiver<Part>,
    timeline: Timeline,
    thread: Option<JoinHandle<io::Result<Report>>>,
}

/// What a neighbour did in the measured phase.
#[derive(Debug)]
pub(super) struct Reached {
    pub(super) counts: Counts,
    asked: Neighbour,
    seconds: f64,
    /// Of the whole run, by kind.
    errors: BTreeMap<&'static str, u64>,
}

impl Run<'_> {
    pub(super) fn neighbour_topic(&self) -> String {
        format!("coreline-bench-{:08x}-neighbour", self.run_id)
    }

    /// Creates the neighbour's topic and connects its producers, which then wait for the start.
    pub(super) fn start_neighbour(&mut self, admin: &mut Admin, asked: Neighbour) -> Result<NeighbourLoad, BenchError> {
        let scenario = asked.scenario(self.scenario);
        let name = self.target.bootstrap();
        let topics = [self.neighbour_topic()];
        self.found.topics.extend_from_slice(&topics);
        let topic = &scenario.stream().topic;
        let created = admin.create_topics(&topics, topic.partitions, topic.replication, &topic.config, &[]);
        created.map_err(|error| contact::failed(&name, self.flag, error))?;
        let topology = setup::await_leaders(admin, &topics, topic, &name, self.flag)?;
        // New leaders may not be ready yet and would respond with errors.
        setup::offsets_patiently(&topology, -1, &name, self.flag)?;
        let plan = Plan::new(&scenario, 0, self.run_id, None, u64::MAX);
        NeighbourLoad::start(asked, plan, topology).map_err(|error| BenchError::host("starting the neighbour's load thread", error))
    }
}

impl NeighbourLoad {
    fn start(asked: Neighbour, plan: Plan, topology: Topology) -> io::Result<NeighbourLoad> {
        let generator = &plan.scenario.generator;
        let job = Job {
            producers: (0..asked.producers).map(|index| (index, (-1, -1))).collect(),
            // The next in turn after those of the measured load.
            cpu: generator.cpus.iter().copied().cycle().nth(generator.threads as usize),
            ..Job::default()
        };
        let shared = Arc::new(Shared::new(now_ns(), topology));
        let (sender, parts) = channel();
        let worker = Worker::new(Arc::new(plan), Arc::clone(&shared), job, sender)?;
        let thread = std::thread::Builder::new().name("load-neighbour".to_owned()).spawn(move || worker.run())?;
        Ok(NeighbourLoad { shared, asked, parts, timeline: Timeline::default(), thread: Some(thread) })
    }

    /// Takes over the start and the end of the measured load's schedule, as far as they are known.
    pub(super) fn follow(&mut self, measured: &Shared) {
        self.shared.end_ns.store(measured.end_ns.load(Ordering::Relaxed), Ordering::Relaxed);
        self.shared.start_at(measured.start_ns());
        self.collect();
    }

    fn collect(&mut self) {
        for part in self.parts.try_iter() {
            self.timeline.add(&Part { latency: Vec::new(), ..part });
        }
    }

    /// Whether it has records without an answer, or to come.
    pub(super) fn is_busy(&self) -> bool {
        self.shared.producers_busy.load(Ordering::Acquire) > 0
    }

    /// Whether its thread has ended by itself, which it does only after an error of this host.
    pub(super) fn has_failed(&self) -> bool {
        self.thread.as_ref().is_some_and(JoinHandle::is_finished)
    }

    /// Stops it. The measured phase is the seconds from `from` to before `to`.
    pub(super) fn end(mut self, (from, to): (u32, u32)) -> io::Result<Reached> {
        let report = self.stop()?;
        self.collect();
        let seconds = f64::from(to.saturating_sub(from));
        Ok(Reached { counts: self.timeline.counts(from, to), asked: self.asked, seconds, errors: report.errors })
    }

    fn stop(&mut self) -> io::Result<Report> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let Some(thread) = self.thread.take() else { return Ok(Report::default()) };
        thread.join().map_err(|_| io::Error::other("panicked"))?
    }
}

impl Drop for NeighbourLoad {
    fn drop(&mut self) {
        // Only a run that fails with another error gets here with the thread running.
        let _ = self.stop();
    }
}

impl Reached {
    pub(super) fn figures(&self) -> [(&'static str, f64); 2] {
        [(NEIGHBOUR_MB_PER_S, self.mb_per_s()), (NEIGHBOUR_RECORDS_PER_S, self.per_s(self.counts.acked))]
    }

    fn mb_per_s(&self) -> f64 {
        self.per_s(self.counts.acked_bytes) / 1e6
    }

    fn per_s(&self, count: u64) -> f64 {
        // A run that was interrupted in its warm-up has no measured second.
        count as f64 / self.seconds.max(1.0)
    }

    /// Why the measured load did not have the neighbour that the scenario asks for.
    pub(super) fn complaint(&self) -> Option<String> {
        self.asked.falls_short(self.counts.acked, self.seconds).then(|| {
            format!(
                "the neighbour fell short: {} MB/s were acknowledged, {} % of {} MB/s are required",
                number(self.mb_per_s()),
                share_percent(self.asked.share_min),
                number(self.asked.mb_per_s())
            )
        })
    }

    pub(super) fn note(&self) -> Option<String> {
        let errors: Vec<String> = self.errors.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
        (!errors.is_empty()).then(|| format!("errors of the neighbour: {}", errors.join(", ")))
    }
}
