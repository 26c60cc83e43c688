//! Transcripts of the transaction coordinator: commands, one per line, each followed by the machine's indented actions.
//!
//! They are in `testdata/transaction`; `table.txt` has every step in every state. `UPDATE_TRANSCRIPTS=1` rewrites them. A producer is
//! written `id/epoch`, a partition `topic-number`. Commands: see [`Runner::command`].

use std::path::PathBuf;
use std::rc::Rc;

use coreline_metadata::claim::Producer;
use coreline_wire::ids::ProducerEpoch;

use super::decide::{Decision, decide};
use super::record::{State, Value};
use super::*;
use crate::machine::LogRecord;
use crate::timer::TimerSet;

const CONFIG: TransactionConfig = TransactionConfig { max_timeout_ms: 900_000, id_expiration_ms: 100_000, max_ids: 2 };
const TABLE: &str = "table.txt";

fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("testdata/transaction")
}

fn compare(path: &PathBuf, actual: &str) {
    if std::env::var_os("UPDATE_TRANSCRIPTS").is_some() {
        std::fs::write(path, actual).unwrap();
    }
    let expected = std::fs::read_to_string(path).unwrap();
    let differs = expected.lines().zip(actual.lines()).zip(1..).find(|((expected, actual), _)| expected != actual);
    assert!(expected == actual, "{}: expected, actual and line: {differs:?}", path.display());
}

#[test]
fn every_transcript_is_what_the_machine_does() {
    let paths: Vec<_> =
        std::fs::read_dir(folder()).unwrap().map(|entry| entry.unwrap().path()).filter(|path| !path.ends_with(TABLE)).collect();
    assert!(paths.len() >= 8, "transcripts are missing");
    for path in paths {
        let (mut runner, mut actual) = (Runner::new(), String::new());
        for line in std::fs::read_to_string(&path).unwrap().lines().filter(|line| !line.starts_with("    ")) {
            if !line.is_empty() && !line.starts_with('#') {
                runner.command(line);
            }
            actual += &format!("{line}\n");
            actual.extend(runner.out.drain(..).map(|line| format!("    {line}\n")));
        }
        compare(&path, &actual);
    }
}

#[test]
fn every_step_in_every_state() {
    let mut table = String::from("# The producer is 7/5, and had epoch 4 before. A transaction has the partition t-0.\n");
    for state in State::ALL {
        let has_partition = state == State::Ongoing || state.is_ending();
        let partitions = has_partition.then(|| named("t-0")).into_iter().collect();
        let value = Value { state, partitions, last_epoch: 4.into(), ..Value::empty(producer("7/5"), 1_000, 0) };
        table += &format!("\n{}\n", state.name());
        let steps = ["init _", "add _ t-0", "add _ t-1", "verify _ t-0 t-1", "commit _", "abort _", "commit2 _", "abort2 _"];
        let by_each = steps.iter().flat_map(|step| ["7/5", "7/4", "7/6", "8/5"].map(|producer| step.replace('_', producer)));
        for line in ["init new".to_owned()].into_iter().chain(by_each) {
            let outcome = match decide(Some(&value), &step(&line.split(' ').collect::<Vec<_>>(), None), Moment::default(), 0) {
                Decision::Answer(response) => describe(&response),
                Decision::Park => "waits".to_owned(),
                Decision::Write(value, response) => {
                    format!("write {}, then {}", show(&value), response.as_ref().map_or("again".into(), describe))
                }
            };
            table += &format!("    {line:20}{outcome}\n");
        }
    }
    compare(&folder().join(TABLE), &table);
}

#[test]
fn a_fenced_instance_does_not_get_the_result_and_epoch_of_its_successor() {
    for (state, end) in [(State::CompleteCommit, "commit2"), (State::CompleteAbort, "abort2")] {
        let successor = Value { state, ..Value::empty(producer("7/5"), 1_000, 0) };
        let decision = decide(Some(&successor), &step(&[end, "7/4"], None), Moment::default(), 0);
        assert_eq!(decision, Decision::Answer(Response::Refused(ErrorCode::ProducerFenced)));
    }
}

#[test]
fn a_record_that_is_cut_short_is_an_error() {
    let partitions = ["a-0", "a-3", "b-1"].map(named).into();
    let value = Value { state: State::PrepareCommit, partitions, next_id: 9.into(), ..Value::empty(producer("7/5"), 1_000, 44) };
    let (key, value) = Record { id: "id".into(), value: Some(value) }.encode().unwrap();
    let value = value.unwrap();
    assert_eq!(&key[..], b"\0\0\0\x02id");
    (0..value.len()).for_each(|len| assert!(Record::decode(&key, Some(&value[..len])).is_err(), "{len} bytes"));
}

fn producer(text: &str) -> Producer {
    let (id, epoch) = text.split_once('/').unwrap();
    Producer { id: ProducerId::new(id.parse().unwrap()), epoch: ProducerEpoch::new(epoch.parse().unwrap()) }
}

fn named(text: &str) -> Named {
    let (topic, partition) = text.split_once('-').unwrap();
    (topic.into(), partition.parse().unwrap())
}

fn step(words: &[&str], fresh: Option<ProducerId>) -> Step {
    match *words {
        ["init", current, ref timeout @ ..] => {
            let timeout_ms = timeout.first().map_or(10_000, |ms| ms.parse().unwrap());
            Step::Init { timeout_ms, current: (current != "new").then(|| producer(current)), lowest_id: ProducerId::new(0), fresh }
        }
        [verb @ ("add" | "verify"), by, ref partitions @ ..] => Step::Add {
            producer: producer(by),
            partitions: partitions.iter().map(|one| named(one)).collect(),
            verify_only: verb == "verify",
        },
        [verb @ ("commit" | "abort" | "commit2" | "abort2"), by] => {
            Step::End { producer: producer(by), committed: verb.starts_with("commit"), raises_epoch: verb.ends_with('2'), fresh }
        }
        _ => panic!("no such command: {words:?}"),
    }
}

fn list<'a>(partitions: impl IntoIterator<Item = &'a Named>) -> String {
    partitions.into_iter().map(|(topic, partition)| format!("{topic}-{partition}")).collect::<Vec<_>>().join(" ")
}

fn show(value: &Value) -> String {
    let Value { producer: Producer { id, epoch }, state, partitions, .. } = value;
    let more =
        [("last epoch", i64::from(value.last_epoch.get())), ("previous id", value.previous_id.get()), ("next id", value.next_id.get())];
    let more: String = more.iter().filter(|(_, number)| *number >= 0).map(|(name, number)| format!(" {name} {number}")).collect();
    format!("{} {id}/{epoch} [{}]{more}", state.name(), list(partitions))
}

fn describe(response: &Response) -> String {
    match response {
        Response::Refused(error) => error.name().to_owned(),
        Response::Producer(Producer { id, epoch }) => format!("ok {id}/{epoch}"),
        Response::Added(added) => {
            let errors: Vec<_> = added.errors.iter().map(|error| error.name()).collect();
            format!("[{}] at {}.{}", errors.join(" "), added.moment.coordinator_epoch, added.moment.number)
        }
        Response::Described(value) => show(value),
        other => format!("{other:?}"),
    }
}

/// A machine with one partition, its timers and its log.
struct Runner {
    machine: TransactionCoordinator,
    timers: TimerSet<Timer>,
    now: Now,
    epoch: i32,
    id: Arc<str>,
    log: Vec<Record>,
    /// Writes wait for the command `written`.
    holds: bool,
    in_flight: Vec<(WriteId, Rc<Vec<Record>>)>,
    deliveries: Vec<Delivery>,
    /// The command of each token, while it has no answer.
    requests: Vec<Option<String>>,
    next_producer: i64,
    out: Vec<String>,
}

impl Runner {
    fn new() -> Runner {
        let (timers, log, in_flight, deliveries, requests, out) = Default::default();
        let (machine, now, id) = (TransactionCoordinator::new(CONFIG), Now { ticks_ms: 0, wall_ms: 1_000_000, doubt_ms: 0 }, "id".into());
        let mut runner =
            Runner { machine, timers, now, epoch: -1, id, log, holds: false, in_flight, deliveries, requests, next_producer: 7, out };
        runner.apply(Event::TopicFound { partitions: 1 });
        runner.request("markers", Request::Markers);
        runner.command("restart");
        runner
    }

    /// Runs one line. Any other than these is a step; `commit2` and `abort2` raise the epoch.
    fn command(&mut self, line: &str) {
        match *line.split(' ').collect::<Vec<_>>() {
            ["id", id] => self.id = id.into(),
            ["describe"] => self.request(line, Request::Describe(self.id.clone())),
            ["hold"] => self.holds = true,
            ["written"] => self.written(),
            ["overdue"] => self.apply(Event::Overdue(self.in_flight[0].0)),
            ["failed"] => {
                let (write, _) = self.in_flight.remove(0);
                self.apply(Event::AppendFailed(write, ErrorCode::NotEnoughReplicas));
            }
            // The markers that were given out so many before the last are written to these partitions.
            ["confirm", before, ref partitions @ ..] => {
                let delivery = self.deliveries.iter().rev().nth(before.parse().unwrap()).unwrap().clone();
                self.apply(Event::Own(Confirmed(Delivery { partitions: partitions.iter().map(|one| named(one)).collect(), ..delivery })));
            }
            ["cancel"] => {
                let token = self.requests.iter().rposition(|line| line.as_ref().is_some_and(|line| line != "markers")).unwrap();
                self.requests[token] = None;
                self.apply(Event::Cancelled { token: Token(token as u64), key: self.id.to_string() });
            }
            ["wait", ms] => self.wait(ms.parse().unwrap()),
            // The log has this producer, without a transaction.
            ["given", known] => {
                self.log.push(Record { id: self.id.clone(), value: Some(Value::empty(producer(known), 10_000, self.now.wall_ms)) });
                self.next_producer += 1;
                self.command("restart");
            }
            ["restart"] => {
                (self.timers, self.in_flight, self.epoch) = (TimerSet::default(), Vec::new(), self.epoch + 1);
                self.apply(Event::Resigned { partition: 0 });
                self.apply(Event::Elected { partition: 0, epoch: LeaderEpoch::new(self.epoch) });
                self.log.iter().for_each(|record| self.machine.replay(0, record));
                self.apply(Event::Loaded { partition: 0 });
            }
            ref words => self.request(line, Request::Step(self.id.clone(), step(words, None))),
        }
    }

    fn request(&mut self, line: &str, request: Request) {
        self.requests.push(Some(line.to_owned()));
        self.apply(Event::Request { token: Token(self.requests.len() as u64 - 1), request, nonce: [0; 16] });
    }

    fn wait(&mut self, ms: i64) {
        let (until, ahead) = (self.now.ticks_ms + ms, self.now.wall_ms - self.now.ticks_ms);
        loop {
            let ticks_ms = self.timers.next().map_or(until, |at_ms| at_ms.clamp(self.now.ticks_ms, until));
            self.now = Now { ticks_ms, wall_ms: ticks_ms + ahead, doubt_ms: 0 };
            let Some(timer) = self.timers.pop_due(ticks_ms) else { return };
            self.apply(Event::Expired(timer));
        }
    }

    fn written(&mut self) {
        let (write, records) = self.in_flight.remove(0);
        for record in records.iter() {
            let (key, value) = record.encode().unwrap();
            assert_eq!(Record::decode(&key, value.as_deref()).unwrap().as_ref(), Some(record));
            self.log.push(record.clone());
        }
        self.apply(Event::Appended(write));
    }

    fn apply(&mut self, event: Event) {
        let mut actions = self.machine.apply(event, self.now);
        // An answer may lead to the next event at once.
        actions.sort_by_key(|action| !matches!(action, Action::SetTimer { .. } | Action::ClearTimer { .. }));
        for action in actions {
            match action {
                Action::Answer(token, response) => {
                    let line = self.requests[token.0 as usize].take().expect("one answer, and none after a cancel");
                    self.answer(&line, response);
                }
                Action::Append { write, records, .. } => {
                    self.out
                        .extend(records.iter().map(|record| format!("write {}", record.value.as_ref().map_or("tombstone".into(), show))));
                    self.in_flight.push((write, records));
                }
                Action::SetTimer { timer, at_ms, .. } => self.timers.set(timer, at_ms),
                Action::ClearTimer { timer, .. } => self.timers.clear(&timer),
                Action::Later(event) => panic!("nothing here takes long: {event:?}"),
            }
        }
        if !self.holds && !self.in_flight.is_empty() {
            self.written();
        }
    }

    fn answer(&mut self, line: &str, response: Response) {
        match response {
            Response::NeedsProducerId => {
                let fresh = Some(ProducerId::new(self.next_producer));
                self.next_producer += 1;
                self.request(line, Request::Step(self.id.clone(), step(&line.split(' ').collect::<Vec<_>>(), fresh)));
            }
            Response::Markers(deliveries) => {
                for Delivery { marker, partitions, .. } in &deliveries {
                    let (Producer { id, epoch }, moment) = (marker.producer, marker.moment().unwrap());
                    let result = if marker.committed { "commit" } else { "abort" };
                    self.out.push(format!(
                        "markers: {result} {id}/{epoch} at {}.{} to [{}]",
                        moment.coordinator_epoch,
                        moment.number,
                        list(partitions)
                    ));
                }
                self.deliveries.extend(deliveries);
                self.request(line, Request::Markers);
            }
            other => self.out.push(format!("{line}: {}", describe(&other))),
        }
    }
}
