//! `Nodes`: the machines of a simulated cluster with their disks and processes, and the way of clients to them.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use coreline_broker::config::Config;
use coreline_broker::peer::memory::MemoryNetwork;
use coreline_broker::runtime::clock;
use coreline_broker::runtime::simulation::{self, spawn_on};
use coreline_broker::start::simulated::SimulatedBroker;
use coreline_broker::time;
use coreline_storage::io::SimDisk;
use coreline_storage::io::sim::{CrashMode, Rng};

use super::client::{Failed, Network};
use crate::client::Connection;
use crate::world::SETTINGS;

/// How long a client's request is on its way.
const LATENCY: Duration = Duration::from_micros(200);

/// What a process is doing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    Down,
    Starting,
    Ready,
    Stopping,
}

/// What the end of a process takes along.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Loss {
    /// Only its memory.
    Process,
    /// Everything that was not flushed.
    Power,
    /// The whole disk.
    Disk,
}

struct Machine {
    disk: RefCell<SimDisk>,
    boot_id: Cell<u8>,
    state: Cell<State>,
    broker: RefCell<Option<Rc<SimulatedBroker>>>,
    /// Number of starts.
    lives: Cell<u64>,
    ails: Cell<bool>,
}

impl Machine {
    fn new(rng: &mut Rng) -> Machine {
        let (disk, state) = (RefCell::new(SimDisk::new(rng.next_u64())), Cell::new(State::Down));
        Machine { disk, boot_id: Cell::new(1), state, broker: RefCell::default(), lives: Cell::new(0), ails: Cell::new(false) }
    }
}

struct Shared {
    machines: Vec<Machine>,
    network: MemoryNetwork,
    settings: Vec<String>,
    rng: RefCell<Rng>,
    answers: Cell<u64>,
}

/// Clones share the machines. A machine is named by its index here, and by the index + 1 in addresses and in the simulation.
#[derive(Clone)]
pub(super) struct Nodes(Rc<Shared>);

fn host(node: usize) -> String {
    format!("n{}", node + 1)
}

/// A node's address for other nodes.
pub(super) fn address(node: usize) -> String {
    format!("{}:9093", host(node))
}

/// A node's number in the simulation.
pub(super) fn number(node: usize) -> simulation::Node {
    node as u32 + 1
}

impl Nodes {
    /// Three to five machines with empty disks. None is started.
    pub(super) fn new(rng: &mut Rng) -> Nodes {
        let machines = (0..[3, 3, 4, 5][rng.below(4) as usize]).map(|_| Machine::new(rng)).collect();
        let mut settings: Vec<String> = SETTINGS.iter().map(|setting| (*setting).to_owned()).collect();
        settings.extend(["cluster.join=n1,n2,n3".to_owned(), "group.initial.rebalance.delay.ms=0".to_owned()]);
        // With a short lag time the leader shrinks the ISR before the controller fences a node.
        settings.push(format!("replica.lag.time.max.ms={}", [1_500, 10_000][rng.below(2) as usize]));
        if rng.percent(50) {
            // The offsets topic is compacted, so that followers get logs with gaps.
            settings.push("log.roll.ms=2000".to_owned());
        }
        let network = MemoryNetwork::new(Duration::from_micros([100, 1_000, 5_000, 20_000][rng.below(4) as usize]));
        Nodes(Rc::new(Shared { machines, network, settings, rng: RefCell::new(Rng::new(rng.next_u64())), answers: Cell::new(0) }))
    }

    /// Machines whose `node.id` is their index, with further settings. `{n}` in a setting stands for that index.
    pub(super) fn fixed(count: usize, more: &[&str], seed: u64) -> Nodes {
        let mut rng = Rng::new(seed);
        let machines = (0..count).map(|_| Machine::new(&mut rng)).collect();
        let settings = [SETTINGS, &["cluster.join=n1,n2,n3", "node.id={n}"], more].concat().into_iter().map(str::to_owned).collect();
        let network = MemoryNetwork::new(Duration::from_millis(1));
        Nodes(Rc::new(Shared { machines, network, settings, rng: RefCell::new(rng), answers: Cell::new(0) }))
    }

    pub(super) fn all(&self) -> std::ops::Range<usize> {
        0..self.0.machines.len()
    }

    pub(super) fn network(&self) -> &MemoryNetwork {
        &self.0.network
    }

    pub(super) fn disk(&self, node: usize) -> SimDisk {
        self.0.machines[node].disk.borrow().clone()
    }

    pub(super) fn state(&self, node: usize) -> State {
        self.0.machines[node].state.get()
    }

    /// The number of a node's starts.
    pub(super) fn life(&self, node: usize) -> u64 {
        self.0.machines[node].lives.get()
    }

    /// The broker of a node that has become ready.
    pub(super) fn broker(&self, node: usize) -> Option<Rc<SimulatedBroker>> {
        self.0.machines[node].broker.borrow().clone()
    }

    fn random(&self) -> u64 {
        self.0.rng.borrow_mut().next_u64()
    }

    /// Starts a node that is down, with one to three shards. It must not end unless it is stopped.
    pub(super) fn start(&self, node: usize) {
        let machine = &self.0.machines[node];
        assert_eq!(machine.state.replace(State::Starting), State::Down);
        machine.lives.set(machine.lives.get() + 1);
        let listeners = format!("listeners={}:9092", host(node));
        let settings: Vec<String> =
            self.0.settings.iter().chain([&listeners]).map(|setting| setting.replace("{n}", &node.to_string())).collect();
        let config = Config::with(&settings.iter().map(String::as_str).collect::<Vec<_>>()).unwrap();
        let (disk, shards, nodes) = (machine.disk.borrow().clone(), 1 + (self.random() % 3) as u16, self.clone());
        let mut boot_id = [machine.boot_id.get(); 16];
        boot_id[0] = node as u8;
        let life = async move {
            let started = SimulatedBroker::start_node(config, &disk, shards, &nodes.0.network, boot_id).await;
            let (broker, main) = started.unwrap_or_else(|fatal| panic!("{} does not start: {fatal}", host(node)));
            let machine = &nodes.0.machines[node];
            machine.state.set(State::Ready);
            machine.broker.replace(Some(Rc::new(broker)));
            let ended = main.await;
            assert!(machine.ails.take() || ended.is_ok() && machine.state.get() == State::Stopping, "{} ends: {ended:?}", host(node));
            let life = machine.lives.get();
            let reap = async move {
                if nodes.life(node) == life {
                    nodes.kill(node, Loss::Process);
                }
            };
            spawn_on(0, reap).detach();
        };
        spawn_on(number(node), life).detach();
    }

    /// A node's disk, for a fault that may end its process. The fault ends with the process.
    pub(super) fn ailing_disk(&self, node: usize) -> SimDisk {
        self.0.machines[node].ails.set(true);
        self.disk(node)
    }

    /// Puts a copy in place of the disk that a node has just lost.
    pub(super) fn restore(&self, node: usize, copy: SimDisk) {
        self.0.machines[node].disk.replace(copy);
    }

    /// Begins the controlled stop of a node that is ready.
    pub(super) fn stop(&self, node: usize) {
        assert_eq!(self.0.machines[node].state.replace(State::Stopping), State::Ready);
        self.broker(node).expect("it is ready").stop();
    }

    /// Ends a node's process at once, if it has one.
    pub(super) fn kill(&self, node: usize, loss: Loss) {
        let machine = &self.0.machines[node];
        machine.state.set(State::Down);
        // The disk is taken first, so that nothing is written while the tasks are dropped.
        let (disk, seed) = (machine.disk.borrow().clone(), self.random());
        machine.disk.replace(match loss {
            Loss::Process => disk.kill(seed, CrashMode::Mixed),
            Loss::Power => disk.crash(seed, CrashMode::Mixed),
            Loss::Disk => SimDisk::new(seed),
        });
        machine.boot_id.set(machine.boot_id.get() + u8::from(loss != Loss::Process));
        drop(machine.broker.take());
        simulation::kill(number(node));
    }

    /// Kills all nodes. Returns the number of responses to clients and of starts.
    pub(super) fn end(&self) -> (u64, u64) {
        self.all().for_each(|node| self.kill(node, Loss::Process));
        (self.0.answers.get(), self.all().map(|node| self.life(node)).sum())
    }
}

impl Network for Nodes {
    type Connection = Connection;

    fn addresses(&self) -> Vec<String> {
        self.all().map(|node| format!("{}:9092", host(node))).collect()
    }

    async fn connect(&self, address: &str) -> Option<Connection> {
        clock::sleep(LATENCY).await;
        let node = self.addresses().iter().position(|known| known == address).unwrap_or_else(|| panic!("nobody has {address}"));
        Some(Connection::new(self.broker(node)?.connect(self.random() as usize)))
    }

    async fn exchange(&self, connection: &mut Connection, frame: &[u8], timeout: Duration) -> Result<Bytes, Failed> {
        clock::sleep(LATENCY).await;
        let response = clock::within(timeout, connection.exchange(&frame[4..])).await.ok_or(Failed::TimedOut)?.ok_or(Failed::Closed)?;
        self.0.answers.set(self.0.answers.get() + 1);
        Ok(response)
    }

    async fn sleep(&self, duration: Duration) {
        clock::sleep(duration).await;
    }

    fn now(&self) -> Duration {
        Duration::from_micros(time::monotonic_us())
    }
}
