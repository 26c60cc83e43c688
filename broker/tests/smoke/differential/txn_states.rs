//! The transaction coordinator: every request in every state, with the current epoch and others, in the versions whose answers differ.

use super::session::Session;
use super::txn_client::{Client, Producer, Protocol, Step};

/// How a transactional id comes to a state.
#[derive(Clone, Copy, Debug)]
enum State {
    /// A new instance has started.
    Empty,
    /// The instance has asked for its next epoch.
    Bumped,
    Ongoing(Protocol),
    Committed(Protocol),
    Aborted(Protocol),
    /// A new instance has ended the transaction of an old one.
    Fenced,
    TimedOut,
}

fn states() -> Vec<State> {
    let of = |p| [State::Ongoing(p), State::Committed(p), State::Aborted(p)];
    [State::Empty, State::Bumped, State::Fenced, State::TimedOut].into_iter().chain(Protocol::BOTH.into_iter().flat_map(of)).collect()
}

/// The producer with the epoch that the coordinator has. Partition 0 is, or was, in its transaction.
fn reach(client: &mut Client<'_>, name: &str, state: State) -> Producer {
    let mut producer = client.producer(name);
    // With epoch 2 there are two earlier ones.
    client.run(&mut producer, &[Step::Init(5)]);
    if matches!(state, State::TimedOut) {
        producer.timeout_ms = 1;
    }
    client.run(&mut producer, &[if matches!(state, State::Bumped) { Step::Bump(5) } else { Step::Init(5) }]);
    match state {
        State::Empty | State::Bumped => {}
        State::Ongoing(protocol) => client.write(&mut producer, protocol, 0),
        State::Committed(protocol) | State::Aborted(protocol) => {
            client.write(&mut producer, protocol, 0);
            client.run(&mut producer, &[protocol.end(matches!(state, State::Committed(_)))]);
        }
        State::Fenced => {
            client.write(&mut producer, Protocol::Tv2, 0);
            client.run(&mut producer, &[Step::Init(5)]);
        }
        State::TimedOut => {
            // The timeout may come even before the answer.
            client.step(&mut producer, Step::Add(3, 0));
            client.wait_for(name, |state| state.starts_with("CompleteAbort"));
            producer = Producer { epoch: producer.epoch + 1, timeout_ms: super::txn_client::LONG_MS, ..producer };
        }
    }
    producer
}

/// Requests with the shift of their epoch; without one they have the id of another producer.
fn questions(state: State) -> Vec<(Step, Option<i16>)> {
    use Step::*;
    let mut all = vec![(Init(5), Some(0))];
    let shifts = [Some(-2), Some(1), None, Some(-1), Some(0)];
    let newest = [Verify(5, 0), Verify(5, 1), Add(3, 1), AddOffsets(4), End(4, true), End(4, false), End(5, true), End(5, false), Bump(5)];
    all.extend(shifts.into_iter().flat_map(|shift| newest.map(|step| (step, shift))));
    // A batch of a later epoch or of an unknown producer is the partition's matter.
    let batches = [Produce(11, 0), Produce(11, 1), Produce(12, 0), Produce(12, 1), Offset(4, 1), Offset(5, 1), Add(3, 0)];
    all.extend([Some(-1), Some(0)].into_iter().flat_map(|shift| batches.map(|step| (step, shift))));
    if matches!(state, State::Empty | State::Ongoing(Protocol::Tv1)) {
        let older = (0..3).flat_map(|v| [Add(v, 1), AddOffsets(v), End(v, true), Offset(v, 1)]);
        let older = older.chain([Add(4, 1), Add(5, 1), Verify(4, 1), AddOffsets(3), End(3, true), Offset(3, 1), Bump(3), Bump(4)]);
        all.extend(older.chain([3, 10].map(|v| Produce(v, 1))).flat_map(|step| [(step, Some(-1)), (step, Some(0))]));
        all.extend((0..5).map(|version| (Init(version), Some(0))));
    }
    // The next transaction would time out while it is looked at.
    let begins =
        |(step, shift): &(Step, Option<i16>)| *shift == Some(0) && matches!(step, Add(..) | AddOffsets(_) | Produce(12, _) | Offset(5, _));
    all.retain(|question| !(matches!(state, State::TimedOut) && begins(question)));
    all
}

/// Each answer with the state after it and what it has appended to partition 0.
pub fn table(session: &mut Session) {
    let mut client = Client::new(session, "table", 2);
    let stranger = client.producer("stranger");
    let mut count = 0;
    for state in states() {
        let mut unchanged: Option<(Producer, String)> = None;
        for (place, (step, shift)) in questions(state).into_iter().enumerate() {
            let (producer, before) = unchanged.take().unwrap_or_else(|| {
                count += 1;
                let producer = reach(&mut client, &format!("id{count}"), state);
                let before = client.state(&producer.name);
                (producer, before)
            });
            let anonymous = |text: &str| text.replace(&producer.name, "id");
            if place == 0 {
                client.record(&format!("{state:?}"), &anonymous(&before));
            }
            let (_, end) = client.offset_at(7, 0, -1, 0);
            let mut asking = shift.map_or_else(|| Producer { id: stranger.id, ..producer.clone() }, |shift| producer.shifted(shift));
            let answer = client.step(&mut asking, step);
            let after = client.settled(&producer.name);
            let fetched = client.call(12, &client.fetch_request(0, end, 0));
            let appended: Vec<String> = client.batches(&fetched.responses[0].partitions[0]).into_iter().map(|(.., words)| words).collect();
            let change = if after == before { String::new() } else { format!(", then {after}") };
            let appended = if appended.is_empty() { String::new() } else { format!(", appended {}", appended.join(", ")) };
            let by = shift.map_or("another producer id".to_owned(), |shift| format!("epoch {shift:+}"));
            client.record(&format!("{state:?}, {step:?}, {by}"), &anonymous(&format!("{answer}{change}{appended}")));
            // A request that has left no trace saves the next one the way to the state.
            if change.is_empty() && !(answer == "0" && matches!(step, Step::Produce(..) | Step::Offset(..))) {
                unchanged = Some((producer, before));
            }
        }
    }
}

/// Requests that meet a transaction whose markers are not all written. Partition 0 refuses its marker, because it has seen a higher
/// coordinator epoch. All are asked at once, since a broker may hold each for some seconds before it says CONCURRENT_TRANSACTIONS.
pub fn prepared(session: &mut Session) {
    use Step::*;
    let steps = [Init(5), Bump(5), Add(3, 1), Verify(5, 1), AddOffsets(4), Produce(11, 1), Produce(12, 1), Offset(4, 1), Offset(5, 1)];
    let steps = steps.into_iter().chain([End(4, true), End(4, false), End(5, true), End(5, false)]);
    let mut client = Client::new(session, "prepared", 2);
    let mut cases = Vec::new();
    for (protocol, commit) in Protocol::BOTH.into_iter().flat_map(|protocol| [(protocol, true), (protocol, false)]) {
        let repeated = [(End(5, true), -1), (End(5, false), -1)].into_iter().filter(|_| protocol == Protocol::Tv2);
        for (step, shift) in steps.clone().map(|step| (step, 0)).chain(repeated) {
            let mut producer = client.producer(&format!("held{}", cases.len()));
            assert_eq!(client.marker(&producer, None, false, 1000, 0), 0);
            client.run(&mut producer, &[Add(3, 0)]);
            assert!(client.step(&mut producer, protocol.end(commit)).starts_with('0'));
            let state = if commit { "PrepareCommit" } else { "PrepareAbort" };
            let again = if matches!((step, shift), (End(4, _), _) | (_, -1)) { ", the end of this transaction" } else { "" };
            cases.push((format!("{state}({protocol:?}), {step:?}, epoch {shift:+}{again}"), step, producer.shifted(shift)));
        }
    }
    let answers: Vec<(String, String)> = std::thread::scope(|scope| {
        let ask = |(case, step, mut producer): (String, Step, Producer)| {
            let mut session = client.session.beside();
            scope.spawn(move || (case, Client::impatient(&mut session, "prepared").step(&mut producer, step)))
        };
        let threads: Vec<_> = cases.into_iter().map(ask).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    // Clients repeat a request after each of these codes.
    answers.iter().for_each(|(case, answer)| client.record(case, if ["14", "19", "51"].contains(&&**answer) { "later" } else { answer }));
}

/// The ways in which an id that has used up its epochs gets a new producer id.
pub fn last_epochs(session: &mut Session) {
    use Step::*;
    const LAST: i16 = i16::MAX - 1;
    let ways: [(&str, &[Step]); 4] = [
        ("commit", &[Produce(12, 0), End(5, true)]),
        ("abort-of-nothing", &[End(5, false)]),
        ("bump", &[Add(3, 0), Produce(11, 0), End(4, true), Bump(5)]),
        ("fence", &[Produce(12, 0), Init(5)]),
    ];
    let mut client = Client::new(session, "last-epoch", 1);
    let mut producers = ways.map(|(name, _)| client.producer(name));
    std::thread::scope(|scope| {
        for producer in &mut producers {
            let mut session = client.session.beside();
            scope.spawn(move || {
                let mut client = Client::impatient(&mut session, "last-epoch");
                while producer.epoch < LAST {
                    client.step(producer, Init(5));
                }
            });
        }
    });
    for ((name, steps), mut producer) in ways.into_iter().zip(producers) {
        let old = producer.clone();
        for step in steps {
            let (answer, state) = (client.step(&mut producer, *step), client.settled(name));
            client.record(&format!("{name}, {step:?}"), &format!("{answer}, then {state}"));
        }
        for step in [End(5, true), End(5, false), Produce(12, 0), Add(3, 0), Bump(5)] {
            let (answer, state) = (client.step(&mut old.clone(), step), client.settled(name));
            client.record(&format!("{name}, the old producer id, {step:?}"), &format!("{answer}, then {state}"));
        }
    }
    let log = client.read(0, 0, 1);
    client.record("the log", &log);
}
