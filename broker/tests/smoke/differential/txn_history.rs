//! Seeded histories of three transactional ids on two partitions and a group: mostly what clients send, sometimes what they must not.
//!
//! A step is chosen from the seed alone, but carries the epoch and sequence that earlier answers gave. So only the first difference counts.

use coreline_storage::io::sim::Rng;

use super::session::Session;
use super::txn_client::{Client, Producer, Protocol, Step};

const STEPS: usize = 60;

/// The requests of one turn of a producer.
fn choose(rng: &mut Rng, protocol: Protocol, offset: i64) -> Vec<Step> {
    let partition = rng.below(2) as i32;
    // A client of the first protocol adds before it writes, unless it forgets.
    let skipped = usize::from(protocol == Protocol::Tv2 || rng.percent(15));
    match rng.below(100) {
        ..45 => [Step::Add(3, partition), protocol.produce(partition)][skipped..].to_vec(),
        45..58 => [Step::AddOffsets(3), protocol.offset(offset)][skipped..].to_vec(),
        58..61 => vec![Step::Add(3, partition)],
        61..78 => vec![protocol.end(true)],
        78..90 => vec![protocol.end(false)],
        90..95 => vec![Step::Init(5)],
        _ => vec![Step::Bump(5)],
    }
}

/// A batch is not sent again after an end that keeps its epoch: Kafka differs there, see `allowed.rs`.
fn forget_batches(sent: &mut Vec<(Producer, Step, i32)>, producer: &Producer, step: Step) {
    sent.retain(|(by, old, _)| !(by.name == producer.name && matches!((step, old), (Step::End(4, _), Step::Produce(..)))));
}

/// Plays one history and records every answer.
pub fn play(session: &mut Session, seed: u64) {
    let mut rng = Rng::new(seed);
    let mut client = Client::new(session, &format!("history{seed}"), 2);
    let mut producers = ["a", "b", "c"].map(|name| client.producer(&format!("{name}{seed}")));
    let mut protocols = [Protocol::Tv1, Protocol::Tv2, Protocol::BOTH[rng.below(2) as usize]];
    // What was sent, for requests that arrive again or late.
    let mut sent: Vec<(Producer, Step, i32)> = Vec::new();
    for turn in 0..STEPS {
        let (who, partition, kind) = (rng.below(3) as usize, rng.below(2) as i32, rng.below(100));
        let (what, told) = match kind {
            ..5 => {
                client.write_plain(partition);
                continue;
            }
            5..12 => {
                let (_, end) = client.offset_at(7, partition, -1, 0);
                let offset = end * rng.below(100) as i64 / 100;
                (format!("read {partition} from {offset}"), format!("{}; {}", client.read(partition, offset, 1), client.committed()))
            }
            12..27 if !sent.is_empty() => {
                let (mut producer, step, sequence) = sent[sent.len() - 1 - rng.below(sent.len().min(8) as u64) as usize].clone();
                let answer = match step {
                    Step::Produce(version, partition) => format!("{:?}", client.produce(&producer, version, partition, sequence)),
                    _ => client.step(&mut producer, step),
                };
                let state = client.settled(&producer.name);
                forget_batches(&mut sent, &producer, step);
                // The producer learns what the repeated request is told.
                let current = producers.iter_mut().find(|current| current.name == producer.name).unwrap();
                current.epoch = current.epoch.max(producer.epoch);
                (format!("{} again {step:?}", producer.name), format!("{answer}, then {state}"))
            }
            _ => {
                let (producer, steps) = (&mut producers[who], choose(&mut rng, protocols[who], turn as i64));
                let mut answers = Vec::new();
                for step in &steps {
                    let sequence = if let Step::Produce(_, partition) = step { client.sequence(producer, *partition) } else { 0 };
                    forget_batches(&mut sent, producer, *step);
                    // Kafka lets a late one abort the running transaction.
                    sent.extend((*step != Step::Bump(5)).then(|| (producer.clone(), *step, sequence)));
                    answers.push(client.step(producer, *step));
                }
                // A new instance of the third id may be another client.
                if who == 2 && steps == [Step::Init(5)] {
                    protocols[who] = Protocol::BOTH[rng.below(2) as usize];
                }
                (format!("{} {steps:?}", producer.name), format!("{}, then {}", answers.join(", "), client.settled(&producer.name)))
            }
        };
        client.record(&format!("{turn:02}"), &format!("{what}: {told}"));
    }
    for producer in &mut producers {
        client.run(producer, &[Step::Init(5)]);
    }
    for partition in 0..2 {
        let (log, producers) = (client.read(partition, 0, 1), client.producers(partition));
        client.record(&format!("partition {partition}"), &format!("{log}, {producers}"));
    }
    let committed = client.committed();
    client.record("the group", &committed);
}
