//! One run of the simulation: a broker that starts several times on one disk, the faults in between, and the clients.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use coreline_broker::config::Config;
use coreline_broker::runtime::clock;
use coreline_broker::runtime::simulation::{Simulation, kill, spawn_on};
use coreline_broker::start::simulated::{Main, SimulatedBroker};
use coreline_storage::io::sim::{CrashMode, Fault, Rng};
use coreline_storage::io::{IoOp, SimDisk};

use crate::client::{Address, BROKER, Client};
use crate::load::{self, DURABLE, Load, PARTITIONS, WEAK};

/// Options of a run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Plan {
    /// A single broker's disk ignores flushes, so that acknowledgements promise less than the checks assume.
    pub(crate) lies: bool,
}

/// The result of a run.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Ran {
    pub(crate) trace: u64,
    pub(crate) time: Duration,
    /// How often things have happened.
    pub(crate) counts: BTreeMap<&'static str, u64>,
}

/// Files are small, so that they are rolled, recycled and compacted.
pub(crate) const SETTINGS: &[&str] = &[
    "log.dirs=/data",
    "journal.file.bytes=65536",
    "journal.memory.bytes=524288",
    "journal.max.bytes=1048576",
    "tail.memory.bytes=1048576",
    "offsets.topic.num.partitions=2",
    "log.cleaner.backoff.ms=500",
];

pub(crate) fn run(seed: u64, plan: Plan) -> Ran {
    let simulation = Simulation::new(seed);
    let address = Rc::new(Address::default());
    let lives = Rc::new(Cell::new(0));
    let main = spawn_on(0, live(seed, plan, Rc::clone(&address), Rc::clone(&lives)));
    assert_eq!(simulation.run(main), Some(()), "all tasks wait, but no timer is left");
    let ran = Ran {
        trace: simulation.trace(),
        time: simulation.since_begin(),
        counts: [("answers", address.answers()), ("starts", lives.get())].into(),
    };
    address.set(None);
    ran
}

async fn live(seed: u64, plan: Plan, address: Rc<Address>, lives: Rc<Cell<u64>>) {
    let mut rng = Rng::new(seed);
    let shards = 1 + rng.below(3) as u16;
    let mut disk = SimDisk::new(seed);
    let load = Rc::new(Load { over: Cell::new(false), durable: Default::default(), weak: Default::default(), cuts: Cell::new(0) });
    let clients = spawn_on(0, clients(seed, Rc::clone(&load), Rc::clone(&address)));
    for _ in 0..1 + rng.below(4) {
        lives.set(lives.get() + 1);
        disk = one_life(&mut rng, plan, &load, &address, disk, shards).await;
    }
    // There are no faults after this point.
    lives.set(lives.get() + 1);
    let (broker, main) = start(&disk, shards).await.unwrap_or_else(|fatal| panic!("the broker does not start again: {fatal}"));
    let broker = Rc::new(broker);
    address.set(Some(Rc::clone(&broker)));
    load.over.set(true);
    let done = clock::within(Duration::from_secs(600), clients).await;
    assert!(done.flatten().is_some(), "the clients are not done ten minutes after the last fault");
    check(&load, &Client::new(&address, 0)).await;
    broker.stop();
    assert_eq!(main.await, Ok(()), "the broker does not stop cleanly");
}

async fn start(disk: &SimDisk, shards: u16) -> Result<(SimulatedBroker, Main), String> {
    let disk = disk.clone();
    let config = Config::with(SETTINGS).unwrap();
    let started = spawn_on(BROKER, async move { SimulatedBroker::start(config, &disk, shards).await });
    started.await.expect("nobody kills it while it starts").map_err(|fatal| fatal.to_string())
}

/// Starts the broker, lets it serve for a while, and ends it by a stop, a kill or a fault. Returns the surviving disk.
async fn one_life(rng: &mut Rng, plan: Plan, load: &Load, address: &Address, disk: SimDisk, shards: u16) -> SimDisk {
    if plan.lies {
        disk.lie_about_flushes();
    }
    let faulty = rng.percent(25);
    if faulty {
        // Flushes fail for files only: a file system that cannot flush a directory becomes read-only, and no later start continues on it.
        let (op, path) =
            [(IoOp::Write, ""), (IoOp::Sync, ".frames"), (IoOp::Sync, ".log"), (IoOp::Read, ""), (IoOp::Open, "")][rng.below(5) as usize];
        disk.inject(Fault { op, path_part: path.to_owned(), skip: rng.below(300), times: 1, errno: libc::EIO });
    }
    let serving = Duration::from_micros(rng.below(3_000_000));
    let stops = rng.percent(20);
    let life = async {
        match start(&disk, shards).await {
            Ok((broker, main)) => {
                let broker = Rc::new(broker);
                address.set(Some(Rc::clone(&broker)));
                if stops {
                    clock::sleep(serving / 2).await;
                    broker.stop();
                }
                let ended = main.await;
                assert!(if stops { ended.is_ok() || faulty } else { faulty }, "the broker ends: {ended:?}");
            }
            Err(why) => assert!(faulty, "the broker does not start: {why}"),
        }
    };
    // The broker is killed after this time, whatever it is doing. It may have ended earlier.
    let _ = clock::within(serving, life).await;
    address.set(None);
    kill(BROKER);
    tracing::info!(?serving, faulty, "the broker is killed");
    let survivor = if rng.percent(50) {
        disk.kill(rng.next_u64(), CrashMode::Mixed)
    } else {
        tracing::info!("the power is cut");
        load.cuts.set(load.cuts.get() + 1);
        load.weak.forget();
        disk.crash(rng.next_u64(), CrashMode::Mixed)
    };
    clock::sleep(Duration::from_millis(rng.below(50))).await;
    survivor
}

/// Runs all clients until they end.
async fn clients(seed: u64, load: Rc<Load>, address: Rc<Address>) {
    let client = |core| Client::new(&address, core);
    let small = ("internal.segment.bytes", "65536");
    for (topic, configs) in [(DURABLE, &[small][..]), (WEAK, &[small, ("durability.class", "replicated")][..])] {
        // 36 (topic already exists): an earlier request has created the topic, but its answer was lost.
        while !matches!(client(0).create_topic(topic, PARTITIONS, configs).await, Some(0 | 36)) {
            clock::sleep(Duration::from_millis(10)).await;
        }
    }
    let mut tasks = Vec::new();
    for partition in 0..PARTITIONS {
        let n = partition as u64;
        for (i, topic) in [DURABLE, DURABLE, WEAK].into_iter().enumerate() {
            let number = partition as u32 * 10 + i as u32;
            tasks.push(spawn_on(0, load::produce(Rc::clone(&load), client(i), topic, partition, number, seed ^ u64::from(number))));
        }
        tasks.push(spawn_on(0, load::consume(Rc::clone(&load), client(1), partition, seed ^ (n + 100))));
        tasks.push(spawn_on(0, load::delete(Rc::clone(&load), client(2), partition, seed ^ (n + 200))));
        tasks.push(spawn_on(0, load::commit(Rc::clone(&load), client(0), format!("group-{partition}"), seed ^ (n + 300))));
    }
    for task in tasks {
        task.await;
    }
}

/// Reads every log completely and checks it.
async fn check(load: &Load, client: &Client) {
    for (topic, history) in [(DURABLE, &load.durable), (WEAK, &load.weak)] {
        for partition in 0..PARTITIONS {
            let at = async |timestamp| client.offset_of(topic, partition, timestamp).await.expect("it runs").expect("it leads");
            let (start, end) = (at(-2).await, at(-1).await);
            let (mut next, mut records) = (start, Vec::new());
            while next < end {
                let fetched = client.fetch(topic, partition, next).await.expect("it runs");
                assert_eq!(fetched.error, 0, "{topic}-{partition} at {next}");
                next = fetched.records.last().expect("there is more below the end").0 + 1;
                records.extend(fetched.records);
            }
            history.check(partition, start, &records);
        }
    }
}
