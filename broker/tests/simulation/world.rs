//! One run of the simulation: a broker that starts several times on one disk, the faults in between, and the clients.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coreline_broker::start::simulated::{Main, SimulatedBroker};
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::simulation::{Simulation, kill, spawn_on};
use coreline_metadata::config::Config;
use coreline_storage::io::sim::{CrashMode, Fault, Rng};
use coreline_storage::io::{IoOp, SimDisk};
use coreline_testkit::client::{Client, Failed};
use coreline_testkit::history::CheckResult;
use coreline_testkit::load::Load;
use coreline_wire::ErrorCode;

use crate::lone_clients::{self, Lone};

/// The broker's node in the simulation.
const BROKER: u32 = 1;
const PARTITIONS: i32 = 2;

/// The topics of a run.
#[derive(Clone)]
struct Loads {
    durable: Arc<Load>,
    /// Its records survive the end of the process but not a power cut.
    weak: Arc<Load>,
}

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
    let address = Lone::default();
    let lives = Rc::new(Cell::new(0));
    let main = spawn_on(0, live(seed, plan, address.clone(), Rc::clone(&lives)));
    assert_eq!(simulation.run(main), Some(()), "all tasks wait, but no timer is left");
    let ran = Ran {
        trace: simulation.trace(),
        time: simulation.since_begin(),
        counts: [("answers", address.answers()), ("starts", lives.get())].into(),
    };
    address.set(None);
    ran
}

async fn live(seed: u64, plan: Plan, address: Lone, lives: Rc<Cell<u64>>) {
    let mut rng = Rng::new(seed);
    let shards = 1 + rng.below(3) as u16;
    let mut disk = SimDisk::new(seed);
    let loads = Loads { durable: Load::new("durable", PARTITIONS), weak: Load::new("weak", PARTITIONS) };
    let clients = spawn_on(0, clients(seed, loads.clone(), address.clone()));
    for _ in 0..1 + rng.below(4) {
        lives.set(lives.get() + 1);
        disk = one_life(&mut rng, plan, &loads, &address, disk, shards).await;
    }
    // There are no faults after this point.
    lives.set(lives.get() + 1);
    let (broker, main) = start(&disk, shards).await.unwrap_or_else(|fatal| panic!("the broker does not start again: {fatal}"));
    let broker = Rc::new(broker);
    address.set(Some(Rc::clone(&broker)));
    for load in [&loads.durable, &loads.weak] {
        load.is_written.store(true, Ordering::Relaxed);
    }
    let done = clock::within(Duration::from_secs(600), clients).await;
    assert!(done.flatten().is_some(), "the clients are not done ten minutes after the last fault");
    for load in [&loads.durable, &loads.weak] {
        keep(load.topic, load.check(&address)).await;
    }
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
async fn one_life(rng: &mut Rng, plan: Plan, loads: &Loads, address: &Lone, disk: SimDisk, shards: u16) -> SimDisk {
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
        loads.weak.history().forget();
        disk.crash(rng.next_u64(), CrashMode::Mixed)
    };
    clock::sleep(Duration::from_millis(rng.below(50))).await;
    survivor
}

/// Runs all clients until they end.
async fn clients(seed: u64, loads: Loads, address: Lone) {
    let Loads { durable, weak } = &loads;
    let client = || Client::new(&address);
    let small = ("internal.segment.bytes", "65536");
    for (load, configs) in [(durable, &[small][..]), (weak, &[small, ("durability.class", "replicated")][..])] {
        // The topic exists if an earlier request has created it, but its answer was lost.
        while !matches!(
            client().create_topic(load.topic, PARTITIONS, 1, configs).await,
            Ok(()) | Err(Failed::Refused(ErrorCode::TopicAlreadyExists))
        ) {
            clock::sleep(Duration::from_millis(10)).await;
        }
    }
    let mut tasks = Vec::new();
    for partition in 0..PARTITIONS {
        for (number, load) in (partition as u32 * 10..).zip([durable, durable, weak]) {
            let producer = Arc::clone(load).produce(address.clone(), partition, number, Duration::from_millis(30), seed);
            tasks.push(spawn_on(0, keep(load.topic, producer)));
        }
        let rng = |purpose: u64| Rng::new(seed ^ (purpose + partition as u64));
        let group = format!("group-{partition}");
        tasks.push(spawn_on(0, keep(durable.topic, lone_clients::consume(Arc::clone(durable), client(), partition, rng(100)))));
        tasks.push(spawn_on(0, keep(durable.topic, lone_clients::delete(Arc::clone(durable), client(), partition, rng(200)))));
        tasks.push(spawn_on(0, keep(durable.topic, lone_clients::commit(Arc::clone(durable), client(), group, rng(300)))));
    }
    for task in tasks {
        task.await;
    }
}

/// Ends the run as soon as a client finds a broken promise.
async fn keep(topic: &'static str, client: impl Future<Output = CheckResult>) {
    client.await.unwrap_or_else(|broken| panic!("topic {topic}: {broken}"));
}
