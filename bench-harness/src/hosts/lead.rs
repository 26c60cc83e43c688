//! The leader's loop: it reaches the load hosts, gives them their tasks, and passes their reports and its cues on.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use coreline_text::visible::harmless;

use super::carried::{Payload, Secrets};
use super::clocks::Moment;
use super::lead_state::LeadState;
use super::line::{self, Heard, Line};
use super::messages::{Failure, Order, Program, Report, Second, Task};
use super::share::{self, Share};
use super::ssh::{COPY_IT, Ended, Session, Ssh};
use super::sum::{self, Member};
use crate::clock::{now_ns, unix_ms};
use crate::error::BenchError;
use crate::guard::Consent;
use crate::interrupt::{self, Flag, LOOK};
use crate::objective::Objective;
use crate::probe;
use crate::result::RunResult;
use crate::result::merge::add_histograms;
use crate::run::{Progress, SecondSeen, new_run_id};
use crate::scenario::Scenario;

/// Reports that wait for the loop. With more, the hosts wait.
const EVENTS_MAX: usize = 1_024;
const PHASES: [&str; 3] = ["warmup", "measured", "drain"];

/// A run for load hosts.
pub(crate) struct Job<'a> {
    pub(crate) hosts: &'a [String],
    pub(crate) ssh: Ssh,
    pub(crate) scenario: &'a Scenario,
    /// The same as `show` prints it.
    pub(crate) text: String,
    pub(crate) brokers: &'a str,
    /// The file with their TLS and SASL.
    pub(crate) protection: Option<&'a Path>,
    pub(crate) admin: Option<&'a str>,
    pub(crate) objective: Option<&'a Objective>,
    pub(crate) consent: Consent,
}

/// Runs it. A host that fails before the start is an error; one that fails later is missing in the result.
pub(crate) fn lead(job: &Job<'_>, flag: &Flag, progress: &mut dyn FnMut(Progress<'_>)) -> Result<RunResult, BenchError> {
    let started_unix_ms = unix_ms();
    let secrets = job.protection.map(Secrets::read).transpose()?;
    progress(Progress::SettingUp("reaching the load hosts"));
    let mut links = Links::open(job)?;
    links.greet(flag)?;
    progress(Progress::SettingUp("the load hosts create their topics and connect"));
    let shares = share::shares(job.scenario, job.hosts.len() as u32);
    let first_id = new_run_id();
    let run_id = |host: usize| first_id.wrapping_add(2 * host as u32);
    links.give_tasks(&shares, secrets.as_ref(), run_id);
    let state = links.conduct(flag, progress);
    let has_started = state.has_started();
    let outcomes = state.outcomes();
    if !has_started {
        interrupt::check(flag)?;
        return Err(refusal(job.hosts.iter().zip(outcomes).filter_map(|(name, outcome)| Some((name, outcome.end.err()?)))));
    }
    let member = |(host, outcome): (usize, _)| Member { name: job.hosts[host].clone(), run_id: run_id(host), outcome };
    let members = outcomes.into_iter().enumerate().map(member).collect();
    let mut result = sum::sum(job.scenario, &shares, members, job.objective);
    result.started_unix_ms = started_unix_ms;
    result.tool_sha256 = probe::own_sha256();
    if result.target.name.is_empty() {
        job.brokers.clone_into(&mut result.target.name);
    }
    Ok(result)
}

/// One error for all hosts that have failed.
fn refusal<'a>(failures: impl Iterator<Item = (&'a String, Failure)>) -> BenchError {
    let failures: Vec<_> = failures.collect();
    let lines = sum::by_text(failures.iter().map(|(name, failure)| (name.as_str(), failure.why.as_str())));
    let lines: Vec<String> = lines.iter().map(|(why, names)| format!("{}: {}", names.join(", "), harmless(why))).collect();
    let text = lines.join("\n  and on ");
    if failures.iter().all(|(_, failure)| failure.is_usage) {
        BenchError::Config(format!("on {text}"))
    } else {
        BenchError::host("--hosts", std::io::Error::other(format!("on {text}")))
    }
}

struct Event {
    host: usize,
    heard: Heard<Report>,
    at: Moment,
}

/// The way to one host. The line is dropped first, which tells the host to end.
struct Link {
    line: Line,
    session: Session,
}

impl Link {
    fn close(self) -> Ended {
        drop(self.line);
        self.session.end()
    }
}

struct Links<'a> {
    job: &'a Job<'a>,
    /// By host; `None` once it is closed.
    open: Vec<Option<Link>>,
    events: Receiver<Event>,
}

impl<'a> Links<'a> {
    fn open(job: &'a Job<'a>) -> Result<Links<'a>, BenchError> {
        let (sender, events) = sync_channel(EVENTS_MAX);
        let mut links = Links { job, open: Vec::new(), events };
        for (host, name) in job.hosts.iter().enumerate() {
            let (session, from, to) = job.ssh.start(name).map_err(|error| BenchError::host("--hosts: starting ssh", error))?;
            let sender = sender.clone();
            let line = Line::open(from, to, move |heard| drop(sender.send(Event { host, heard, at: Moment::now() })));
            links.open.push(Some(Link { line: line.map_err(|error| BenchError::host("--hosts: starting a thread", error))?, session }));
        }
        Ok(links)
    }

    /// Waits until each host has said which program it is.
    fn greet(&mut self, flag: &Flag) -> Result<(), BenchError> {
        let own = Program::own();
        let ssh = &self.job.ssh;
        let mut answers: Vec<Option<Result<(), String>>> = vec![None; self.open.len()];
        while answers.iter().any(Option::is_none) {
            interrupt::check(flag)?;
            if let Ok(Event { host, heard, .. }) = self.events.recv_timeout(LOOK)
                && !matches!(answers[host], Some(Err(_)))
            {
                answers[host] = Some(match heard {
                    Heard::Message(Report::Hello(program)) => {
                        own.difference(&program).map_or(Ok(()), |how| Err(format!("its {} is {how}; {COPY_IT}", ssh.program)))
                    }
                    _ => Err(self.open[host].take().map(|link| ssh.refusal(&link.close())).unwrap_or_default()),
                });
            }
            // Twice, so that `ssh` has the first word about a host that does not accept its connection.
            for host in self.silent_for(2 * ssh.timeout_s) {
                answers[host] = Some(Err(format!("it has said nothing for {} s (--host-timeout)", 2 * ssh.timeout_s)));
            }
        }
        let failures = self.job.hosts.iter().zip(answers).filter_map(|(name, answer)| Some((name, answer?.err()?)));
        let failures: Vec<_> = failures.map(|(name, why)| (name, Failure { why, is_usage: false })).collect();
        if failures.is_empty() { Ok(()) } else { Err(refusal(failures.into_iter())) }
    }

    /// The hosts that have been silent for so long. Their `ssh` is killed.
    fn silent_for(&mut self, seconds: u32) -> Vec<usize> {
        let limit = Duration::from_secs(seconds.into());
        let links = self.open.iter_mut().enumerate();
        links.filter_map(|(host, link)| link.take_if(|link| link.line.silence() > limit).map(|_| host)).collect()
    }

    fn give_tasks(&self, shares: &[Share], secrets: Option<&Secrets>, run_id: impl Fn(usize) -> u32) {
        let job = self.job;
        let payload = Payload::of(job.scenario).map(|payload| line::encode(&Order::Payload(payload)));
        for (host, link) in self.open.iter().enumerate() {
            let Some(Link { line, .. }) = link else { continue };
            let mut changes = shares[host].changes.clone();
            if let Some(payload) = &payload {
                line.mouth.say_encoded(Arc::clone(payload));
                // This key takes the place of the file, which the host does not have.
                changes.push(format!("producers.value_bytes={}", job.scenario.stream().producers.value_bytes));
            }
            line.mouth.say(&Order::Task(Box::new(Task {
                name: job.scenario.name.clone(),
                text: job.text.clone(),
                changes,
                run_id: run_id(host),
                brokers: job.brokers.to_owned(),
                secrets: secrets.cloned(),
                asks_nodes: host == 0,
                admin: job.admin.filter(|_| host == 0).map(str::to_owned),
                consent: job.consent,
                bytes_max: job.scenario.bytes_max(),
            })));
        }
    }

    /// Runs until every host has ended.
    fn conduct(&mut self, flag: &Flag, progress: &mut dyn FnMut(Progress<'_>)) -> LeadState {
        let timeout_s = self.job.ssh.timeout_s;
        let mut state = LeadState::new(self.open.len(), self.job.scenario.backlog.is_none());
        let mut shown = Shown { phases: 0, seconds: vec![None; self.open.len()] };
        while !state.is_over() {
            if let Ok(Event { host, heard, at }) = self.events.recv_timeout(LOOK) {
                match heard {
                    Heard::Message(report) => {
                        shown.hear(host, &report, progress);
                        state.hear(host, report, at);
                    }
                    Heard::Garbled(why) => state.lose(host, format!("its reports cannot be read: {why}")),
                    Heard::Closed => {
                        let said = self.open[host].take().map(|link| link.close().quoted()).unwrap_or_default();
                        state.lose(host, format!("its connection has ended{said}"));
                    }
                }
            }
            for host in self.silent_for(timeout_s) {
                state.lose(host, format!("it has said nothing for {timeout_s} s (--host-timeout)"));
            }
            if interrupt::is_raised(flag) {
                state.interrupt();
            }
            for (host, cue) in state.cues(now_ns()) {
                self.open[host].iter().for_each(|link| link.line.mouth.say(&Order::Cue(cue)));
            }
        }
        state
    }
}

impl Drop for Links<'_> {
    /// Closes all lines at once, and then waits for each host's end.
    fn drop(&mut self) {
        let sessions: Vec<Session> = self.open.drain(..).flatten().map(|link| link.session).collect();
        sessions.into_iter().for_each(|session| drop(session.end()));
    }
}

/// The progress of all hosts as that of one run.
struct Shown {
    /// So many of [`PHASES`] have begun.
    phases: usize,
    /// The last one of each host.
    seconds: Vec<Option<Second>>,
}

impl Shown {
    fn hear(&mut self, host: usize, report: &Report, progress: &mut dyn FnMut(Progress<'_>)) {
        match report {
            Report::Phase(name) => {
                if let Some(phase) = PHASES.iter().position(|known| known == name).filter(|phase| *phase >= self.phases) {
                    self.phases = phase + 1;
                    progress(Progress::PhaseStarted(PHASES[phase]));
                }
            }
            Report::Second(own) => {
                self.seconds[host] = Some(own.clone());
                if self.seconds.iter().all(|last| last.as_ref().is_some_and(|last| last.second == own.second)) {
                    let mut all = Second::default();
                    for last in self.seconds.iter().flatten() {
                        all.counts.add(&last.counts);
                        add_histograms(&mut all.latency, &last.latency);
                    }
                    let phase = PHASES[self.phases.saturating_sub(1)];
                    progress(Progress::Second(&SecondSeen { second: own.second, phase, counts: all.counts, latency: &all.latency }));
                }
            }
            _ => {}
        }
    }
}
