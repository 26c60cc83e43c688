//! The load host's side: `coreline-bench load-host` runs one task of its leader, and ends when the leader is gone.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::sync_channel;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::carried::{Payload, Secrets};
use super::clocks::Moment;
use super::line::{Heard, Line, Mouth};
use super::messages::{Cue, Done, Failure, Order, Program, Report, Second, Task};
use crate::adapter::Server;
use crate::cpus;
use crate::error::{BenchError, EXIT_USAGE};
use crate::interrupt::{self, Flag, LOOK};
use crate::probe;
use crate::run::session::{self, Around};
use crate::run::{self, Cues, Progress};
use crate::scenario;
use crate::stages::sampled::Unsampled;

/// Without a leader, a run gets so long to delete its topics.
const LAST_WAIT: Duration = Duration::from_secs(30);
/// Orders that wait for the loop. With more, the leader waits.
const ORDERS_MAX: usize = 16;

/// Serves the leader on standard input and output.
pub(crate) fn follow(timeout: Duration, flag: &Flag) -> io::Result<()> {
    let (sender, orders) = sync_channel(ORDERS_MAX);
    let mut line = Line::open(io::stdin(), io::stdout(), move |heard| drop(sender.send(heard)))?;
    line.mouth.say(&Report::Hello(Program::own()));
    let job = Job { mouth: line.mouth.clone(), flag: Arc::clone(flag), cues: Arc::default() };
    let mut follower = Follower { job, payload: None, run: None, has_said_ready: false, has_said_warm: false };
    while line.silence() <= timeout && (follower.run.is_some() || !interrupt::is_raised(flag)) {
        match orders.recv_timeout(LOOK) {
            Ok(Heard::Message(order)) => follower.obey(order)?,
            Ok(Heard::Closed | Heard::Garbled(_)) => break,
            Err(_) => {}
        }
        follower.report();
    }
    flag.store(true, Ordering::Relaxed);
    let left_alone = Instant::now();
    while follower.run.as_ref().is_some_and(|run| !run.is_finished()) && left_alone.elapsed() < LAST_WAIT {
        let _ = interrupt::pause(LOOK, &Flag::default());
    }
    Ok(())
}

struct Follower {
    job: Job,
    payload: Option<Payload>,
    run: Option<JoinHandle<()>>,
    has_said_ready: bool,
    has_said_warm: bool,
}

impl Follower {
    fn obey(&mut self, order: Order) -> io::Result<()> {
        match order {
            Order::Payload(payload) => self.payload = Some(payload),
            Order::Task(task) if self.run.is_none() => self.run = Some(self.begin(task)?),
            Order::Task(_) => {}
            Order::Cue(Cue::ReadClocks) => self.job.mouth.say(&Report::Clocks(Moment::now())),
            Order::Cue(Cue::StartAt { ns }) => _ = self.job.cues.start_ns.set(ns),
            Order::Cue(Cue::MeasureFrom { second }) => _ = self.job.cues.measure_from_s.set(second),
            Order::Cue(Cue::EndEarly) => self.job.cues.ends_early.store(true, Ordering::Relaxed),
            Order::Cue(Cue::Stop) => self.job.flag.store(true, Ordering::Relaxed),
        }
        Ok(())
    }

    fn begin(&mut self, task: Box<Task>) -> io::Result<JoinHandle<()>> {
        let _ = self.job.cues.run_id.set(task.run_id);
        let (job, payload) = (self.job.clone(), self.payload.take());
        std::thread::Builder::new().name("run".into()).spawn(move || {
            // The leader waits for a last word, and the line would go on giving signs of life.
            let ran = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| job.run(*task, payload)));
            job.mouth.say(&match ran {
                Ok(Ok(done)) => Report::Done(Box::new(done)),
                Ok(Err(error)) => Report::Failed(Failure { why: error.to_string(), is_usage: error.exit_code() == EXIT_USAGE }),
                Err(_) => Report::Failed(Failure { why: "its load tester has panicked".to_owned(), is_usage: false }),
            });
        })
    }

    fn report(&mut self) {
        if !self.has_said_ready && self.job.cues.is_ready.load(Ordering::Relaxed) {
            self.has_said_ready = true;
            self.job.mouth.say(&Report::Ready);
        }
        if !self.has_said_warm && self.job.cues.is_warm.load(Ordering::Relaxed) {
            self.has_said_warm = true;
            self.job.mouth.say(&Report::Warm);
        }
    }
}

/// What the thread of the run has.
#[derive(Clone)]
struct Job {
    mouth: Mouth,
    flag: Flag,
    cues: Arc<Cues>,
}

impl Job {
    fn run(&self, task: Task, payload: Option<Payload>) -> Result<Done, BenchError> {
        let mut scenario = scenario::of_text(&task.name, &task.text, task.changes)?;
        if let Some(payload) = payload {
            scenario.stream_mut().producers.pool = Some(payload.into_pool()?);
        }
        cpus::check(&scenario.generator.cpus).map_err(|error| BenchError::host("generator.cpus", error))?;
        let (protection, _files) = task.secrets.as_ref().map(Secrets::unpack).transpose()?.unzip();
        let mut server = Server::running(&task.brokers, protection.zip(task.secrets.map(|secrets| secrets.source)))?;
        let around = Around { asks_nodes: task.asks_nodes, admin: task.admin, ..Around::default() };
        let admitted = server.admit(&mut scenario.guard, task.consent, task.bytes_max, &self.flag);
        let observed = admitted
            .and_then(|()| session::observe(&scenario, &mut server, &around, &self.flag, Some(&self.cues), &mut |event| self.tell(&event)));
        let mut done = match observed {
            Ok((result, sampled)) => Done { result: result.unless_stopped()?, sampled },
            Err(BenchError::Interrupted) => Done { result: run::interrupted(&scenario, &task.brokers), sampled: Err(Unsampled::NotKept) },
            Err(error) => return Err(error),
        };
        done.result.host = Some(probe::host());
        // JSON has no other numbers.
        done.result.figures.retain(|_, value| value.is_finite());
        Ok(done)
    }

    fn tell(&self, event: &Progress<'_>) {
        match event {
            Progress::PhaseStarted(phase) => self.mouth.say(&Report::Phase((*phase).to_owned())),
            Progress::Second(seen) => {
                self.mouth.say(&Report::Second(Second { second: seen.second, counts: seen.counts, latency: seen.latency.clone() }));
            }
            Progress::SettingUp(_) | Progress::TopicsReady(_) | Progress::PhaseEnded(_) | Progress::LoadEnded => {}
        }
    }
}
