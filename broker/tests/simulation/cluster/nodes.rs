//! `Nodes`: the machines of a simulated cluster with their disks and processes, and the way of clients to them.

use std::cell::{Cell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use coreline_broker::quorum::types::{LogId, Vote};
use coreline_broker::start::simulated::SimulatedBroker;
use coreline_dataplane::peer::memory::MemoryNetwork;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::simulation::{self, spawn_on};
use coreline_dataplane::time;
use coreline_metadata::config::Config;
use coreline_storage::io::SimDisk;
use coreline_storage::io::sim::{CrashMode, Rng};
use coreline_wire::ids::BrokerId;

use super::client::{Failed, Network};
use super::invariants::check_vote_on_disk;
use super::moments::Moments;
use super::racks::Racks;
use super::shape::Shape;
use crate::connection::Connection;
use crate::world::SETTINGS;

/// How long a client's request is on its way.
const LATENCY: Duration = Duration::from_micros(200);

/// The longest operation of a disk that is slow and does not crawl: 40 ms.
pub(super) const SLOW_POLLS: u64 = 2_000;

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
    /// For the other directories of `log.dirs`.
    further: RefCell<Vec<SimDisk>>,
    /// Number of times that it has got another disk.
    disks: Cell<u64>,
    boot_id: Cell<u8>,
    state: Cell<State>,
    broker: RefCell<Option<Rc<SimulatedBroker>>>,
    /// Number of starts.
    lives: Cell<u64>,
    /// Its disk has been full or has had errors in this life, so the process may end.
    ails: Cell<bool>,
    /// It is paused, or its disk is slow, full, failing or hung.
    is_impaired: Cell<bool>,
    /// When it or one of its links was last known to have a fault.
    faulty_at: Cell<Duration>,
    /// Its disk is a snapshot of its last run, so it may be eligible without having all records.
    is_rewound: Cell<bool>,
    /// Its decommission was asked for, so the process may end or be refused.
    may_be_removed: Cell<bool>,
    /// Its member id in the quorum, as of its last registration.
    member: Cell<Option<u64>>,
    /// What it has lost since then, and the first boot after that.
    loss: Cell<Option<(Loss, u8)>>,
    /// The settings in which it differs from the others.
    own_settings: RefCell<Vec<String>>,
}

impl Machine {
    fn new(rng: &mut Rng) -> Machine {
        let (disk, state) = (RefCell::new(SimDisk::new(rng.next_u64())), Cell::new(State::Down));
        let (disks, broker, lives, ails, is_impaired, is_rewound, may_be_removed, member, loss) = Default::default();
        Machine {
            disk,
            further: RefCell::default(),
            disks,
            boot_id: Cell::new(1),
            state,
            broker,
            lives,
            ails,
            is_impaired,
            faulty_at: Cell::default(),
            is_rewound,
            may_be_removed,
            member,
            loss,
            own_settings: RefCell::default(),
        }
    }
}

struct Shared {
    machines: Vec<Machine>,
    network: MemoryNetwork,
    settings: Vec<String>,
    racks: RefCell<Racks>,
    shards_max: u64,
    /// Added to the numbers of its nodes in the simulation.
    numbers_after: Cell<simulation::Node>,
    rng: RefCell<Rng>,
    moments: Moments,
    /// The machines whose disks take tenths of a second for each operation, so that a request may outlast the timeout of a probe.
    crawling: RefCell<BTreeSet<usize>>,
    counts: RefCell<BTreeMap<&'static str, u64>>,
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
    /// Machines with empty disks. None is started.
    pub(super) fn new(shape: &Shape, seed: u64) -> Nodes {
        let nodes = Nodes::with(shape.nodes, shape.settings.clone(), (shape.shards_max, shape.latency), seed);
        for node in nodes.all().filter(|_| shape.drift > 0) {
            simulation::set_drift(number(node), (nodes.random() % (2 * shape.drift + 1)) as i64 - shape.drift as i64);
        }
        for (node, rack) in shape.racks.of_nodes.iter().enumerate() {
            nodes.configure(node, &[&format!("broker.rack={rack}")]);
        }
        nodes.0.racks.replace(shape.racks.clone());
        nodes
    }

    pub(super) fn racks(&self) -> Ref<'_, Racks> {
        self.0.racks.borrow()
    }

    /// Machines whose `node.id` is their index, with further settings. `{n}` in a setting stands for that index.
    pub(super) fn fixed(count: usize, more: &[&str], seed: u64) -> Nodes {
        Nodes::fixed_up_to(3, count, more, seed)
    }

    /// The same with one shard each, so that a node is as busy as its shard.
    pub(super) fn with_one_shard(count: usize, more: &[&str], seed: u64) -> Nodes {
        Nodes::fixed_up_to(1, count, more, seed)
    }

    fn fixed_up_to(shards_max: u64, count: usize, more: &[&str], seed: u64) -> Nodes {
        let settings = [&["cluster.join=n1,n2,n3", "node.id={n}"], more].concat().into_iter().map(str::to_owned).collect();
        Nodes::with(count, settings, (shards_max, Duration::from_millis(1)), seed)
    }

    fn with(count: usize, mut settings: Vec<String>, (shards_max, latency): (u64, Duration), seed: u64) -> Nodes {
        let key = |setting: &str| setting.split('=').next().map(str::to_owned);
        let common: Vec<_> = SETTINGS.iter().filter(|common| settings.iter().all(|own| key(own) != key(common))).collect();
        settings.extend(common.into_iter().map(|setting| (*setting).to_owned()));
        let (mut rng, network, (moments, crawling, counts)) = (Rng::new(seed), MemoryNetwork::new(latency), Default::default());
        let machines = (0..count).map(|_| Machine::new(&mut rng)).collect();
        let (numbers_after, rng) = (Cell::new(0), RefCell::new(rng));
        Nodes(Rc::new(Shared {
            machines,
            network,
            settings,
            racks: RefCell::default(),
            shards_max,
            numbers_after,
            rng,
            moments,
            crawling,
            counts,
        }))
    }

    /// Snapshots of all machines at this moment, in a network of their own. They can only be started and ended.
    pub(super) fn copy(&self) -> Nodes {
        let copy = Nodes::with(self.all().len(), self.0.settings.clone(), (self.0.shards_max, Duration::from_millis(1)), self.random());
        copy.0.numbers_after.set(self.all().len() as simulation::Node);
        self.all().for_each(|node| copy.restore(node, self.disk(node).fork(self.random())));
        copy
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

    pub(super) fn add_disk(&self, node: usize) {
        self.0.machines[node].further.borrow_mut().push(SimDisk::new(self.random()));
    }

    pub(super) fn all_disks(&self, node: usize) -> Vec<SimDisk> {
        [self.disk(node)].into_iter().chain(self.0.machines[node].further.borrow().clone()).collect()
    }

    /// Mounts another disk for a directory of a node that is down, and returns the old one.
    pub(super) fn swap_disk(&self, node: usize, at: usize, disk: SimDisk) -> SimDisk {
        let machine = &self.0.machines[node];
        if at == 0 { machine.disk.replace(disk) } else { std::mem::replace(&mut machine.further.borrow_mut()[at - 1], disk) }
    }

    pub(super) fn state(&self, node: usize) -> State {
        self.0.machines[node].state.get()
    }

    /// The number of a node's starts.
    pub(super) fn life(&self, node: usize) -> u64 {
        self.0.machines[node].lives.get()
    }

    /// The number of times that a node has got another disk.
    pub(super) fn disks(&self, node: usize) -> u64 {
        self.0.machines[node].disks.get()
    }

    /// The broker of a node that runs.
    pub(super) fn broker(&self, node: usize) -> Option<Rc<SimulatedBroker>> {
        self.0.machines[node].broker.borrow().clone()
    }

    /// The id of a node that runs and has registered.
    pub(super) fn id(&self, node: usize) -> Option<BrokerId> {
        Some(self.broker(node)?.cores().next()?.shard.node_id())
    }

    pub(super) fn with_id(&self, id: BrokerId) -> Option<usize> {
        self.all().find(|node| self.id(*node) == Some(id))
    }

    pub(super) fn moments(&self) -> &Moments {
        &self.0.moments
    }

    /// Counts something for the summary.
    pub(super) fn count(&self, what: &'static str) {
        self.add(what, 1);
    }

    pub(super) fn add(&self, what: &'static str, number: u64) {
        *self.0.counts.borrow_mut().entry(what).or_default() += number;
    }

    fn random(&self) -> u64 {
        self.0.rng.borrow_mut().next_u64()
    }

    /// Gives a node further or other settings, from its next start on.
    pub(super) fn configure(&self, node: usize, settings: &[&str]) {
        self.0.machines[node].own_settings.replace(settings.iter().map(|setting| (*setting).to_owned()).collect());
    }

    /// Starts a node that is down. It must not end without a reason.
    pub(super) fn start(&self, node: usize) {
        tracing::info!("FAULT: n{} starts", number(node));
        let machine = &self.0.machines[node];
        assert_eq!(machine.state.replace(State::Starting), State::Down);
        machine.lives.set(machine.lives.get() + 1);
        self.count("starts");
        let listeners = format!("listeners={}:9092", host(node));
        let own = machine.own_settings.borrow().clone();
        let common = self.0.settings.iter().filter(|common| own.iter().all(|own| own.split('=').next() != common.split('=').next()));
        let settings: Vec<String> =
            common.chain(&own).chain([&listeners]).map(|setting| setting.replace("{n}", &node.to_string())).collect();
        let config = Config::with(&settings.iter().map(String::as_str).collect::<Vec<_>>()).unwrap();
        let (disks, shards, nodes) = (self.all_disks(node), 1 + (self.random() % self.0.shards_max) as u16, self.clone());
        let mut boot_id = [machine.boot_id.get(); 16];
        boot_id[0] = node as u8;
        let life = async move {
            let machine = &nodes.0.machines[node];
            let running = async {
                let (broker, mut main) = SimulatedBroker::launch(config, &disks, shards, Some((&nodes.0.network, boot_id))).await?;
                let broker = Rc::new(broker);
                machine.broker.replace(Some(Rc::clone(&broker)));
                broker.ready(&mut main).await?;
                machine.state.set(State::Ready);
                main.await
            };
            let ended = running.await.map_err(|fatal| fatal.to_string());
            spawn_on(0, nodes.clone().reap(node, machine.lives.get(), ended)).detach();
        };
        spawn_on(self.0.numbers_after.get() + number(node), life).detach();
    }

    /// Judges the end of a process. A node that was taken out of the cluster gets an empty disk, with which it joins as a new one.
    async fn reap(self, node: usize, life: u64, ended: Result<(), String>) {
        let (machine, state) = (&self.0.machines[node], self.state(node));
        if self.life(node) != life || state == State::Down {
            return;
        }
        tracing::info!("FAULT: n{} has ended: {ended:?}", number(node));
        let is_out = match &ended {
            Ok(()) => state != State::Stopping,
            Err(why) => why.contains("taken out of the cluster") || why.contains("ended before it was ready"),
        };
        let is_expected = if is_out { machine.may_be_removed.get() } else { ended.is_ok() || machine.ails.get() };
        assert!(is_expected, "{} ends while it is {state:?}: {ended:?}", host(node));
        if is_out {
            self.count("nodes taken out");
        }
        self.kill(node, if is_out { Loss::Disk } else { Loss::Process });
    }

    pub(super) fn start_all(&self) {
        self.all().filter(|node| self.state(*node) == State::Down).for_each(|node| self.start(node));
    }

    /// Starts the nodes that end, until it is dropped.
    pub(super) async fn keep_started(self) {
        loop {
            self.start_all();
            clock::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Ends all faults of links and disks, and all pauses. Starts the nodes that are down.
    pub(super) fn heal(&self) {
        self.network().heal();
        self.all().for_each(|node| self.heal_machine(node));
    }

    /// The same, but the faults of one node and its links last, and so does slow dialling. A disk that crawls becomes merely slow.
    pub(super) fn heal_all_but(&self, faulty: usize) {
        let others = || self.all().filter(|node| *node != faulty);
        self.network().end_node_delays();
        if self.0.crawling.borrow().contains(&faulty) {
            self.slow_down(faulty, SLOW_POLLS);
        }
        for node in others() {
            others().for_each(|other| self.network().mend(&address(node), &address(other)));
            self.heal_machine(node);
        }
    }

    fn heal_machine(&self, node: usize) {
        self.0.machines[node].is_impaired.set(false);
        simulation::resume(number(node));
        let disk = self.disk(node);
        disk.clear_faults();
        disk.lack_descriptors(Duration::ZERO);
        disk.set_capacity(None);
        disk.set_delay(3);
        self.0.crawling.borrow_mut().remove(&node);
        disk.set_hang(None);
        if self.state(node) == State::Down {
            self.start(node);
        }
    }

    /// True while a link, a disk or a process has a fault.
    pub(super) fn has_faults(&self) -> bool {
        !self.network().is_sound() || self.0.machines.iter().any(|machine| machine.is_impaired.get() || machine.state.get() != State::Ready)
    }

    pub(super) fn slow_down(&self, node: usize, polls: u64) {
        self.impaired_disk(node).set_delay(polls);
        self.0.crawling.borrow_mut().extend((polls > SLOW_POLLS).then_some(node));
    }

    pub(super) fn has_crawling_disk(&self) -> bool {
        !self.0.crawling.borrow().is_empty()
    }

    pub(super) fn pause(&self, node: usize) {
        self.0.machines[node].is_impaired.set(true);
        simulation::pause(number(node));
    }

    /// Pauses a node for a moment. Another fault of the node may make that last.
    pub(super) fn hiccup(&self, node: usize, lasts: Duration) {
        let nodes = self.clone();
        let is_sound = move || !nodes.0.machines[node].is_impaired.get();
        if is_sound() {
            self.note_fault(node);
            simulation::pause(number(node));
            let resuming = async move {
                clock::sleep(lasts).await;
                is_sound().then(|| simulation::resume(number(node)));
            };
            spawn_on(0, resuming).detach();
        }
    }

    /// Stops one shard of a node that runs, and lets its other threads go on.
    pub(super) fn stick_shard(&self, node: usize, any: u64) {
        let shards = self.broker(node).expect("it runs").shards().len() as u64;
        self.0.machines[node].is_impaired.set(true);
        simulation::pause_shard(number(node), (any % shards) as u16);
    }

    pub(super) fn note_fault(&self, node: usize) {
        self.0.machines[node].faulty_at.set(self.now());
    }

    /// For how long a node and its links have had no fault. Call it often, because it sees only the faults of this moment.
    pub(super) fn sound_for(&self, node: usize) -> Duration {
        let machine = &self.0.machines[node];
        if machine.is_impaired.get() || machine.state.get() == State::Down || self.network().has_fault_at(&address(node)) {
            self.note_fault(node);
        }
        self.now() - machine.faulty_at.get()
    }

    /// A node's disk, for a fault that its process has to survive.
    pub(super) fn impaired_disk(&self, node: usize) -> SimDisk {
        self.0.machines[node].is_impaired.set(true);
        self.disk(node)
    }

    /// The vote and the last entry in the metadata log of a node that runs.
    pub(super) fn quorum_log(&self, node: usize) -> Option<(Option<Vote>, Option<LogId>)> {
        Some(self.broker(node)?.cores().next()?.quorum.as_ref()?.with(|content| (content.vote, content.last())))
    }

    /// Puts a snapshot of its last run in place of the disk of a node that has just lost its power.
    pub(super) fn rewind(&self, node: usize, snapshot: SimDisk) {
        let machine = &self.0.machines[node];
        machine.disks.set(machine.disks.get() + 1);
        machine.is_rewound.set(true);
        self.restore(node, snapshot);
    }

    pub(super) fn is_rewound(&self, node: usize) -> bool {
        self.0.machines[node].is_rewound.get()
    }

    /// A node's disk, for a fault that may end its process. The fault ends with the process.
    pub(super) fn ailing_disk(&self, node: usize) -> SimDisk {
        self.0.machines[node].ails.set(true);
        self.impaired_disk(node)
    }

    /// Puts a copy in place of the disk that a node has just lost.
    pub(super) fn restore(&self, node: usize, copy: SimDisk) {
        self.0.machines[node].disk.replace(copy);
    }

    pub(super) fn expect_removal(&self, node: usize) {
        self.0.machines[node].may_be_removed.set(true);
    }

    /// If a registration with this boot id is the node's first after a loss: what it has lost, and its member id before.
    pub(super) fn take_loss(&self, node: usize, boot_id: [u8; 16], member: u64) -> Option<(Loss, Option<u64>)> {
        let machine = Some(&self.0.machines[node]).filter(|_| usize::from(boot_id[0]) == node)?;
        let before = machine.member.replace(Some(member));
        let (loss, _) = machine.loss.get().filter(|(_, boot)| *boot <= boot_id[1])?;
        machine.loss.set(None);
        Some((loss, before))
    }

    /// Begins the controlled stop of a node that is ready.
    pub(super) fn stop(&self, node: usize) {
        assert_eq!(self.0.machines[node].state.replace(State::Stopping), State::Ready);
        self.broker(node).expect("it is ready").stop();
    }

    /// Ends a node's process at once, if it has one.
    pub(super) fn kill(&self, node: usize, loss: Loss) {
        let machine = &self.0.machines[node];
        let was_ready = machine.state.replace(State::Down) == State::Ready;
        machine.ails.set(false);
        machine.is_impaired.set(false);
        machine.is_rewound.set(machine.is_rewound.get() && loss != Loss::Disk);
        // The disk is taken first, so that nothing is written while the tasks are dropped.
        let (disk, seed) = (machine.disk.borrow().clone(), self.random());
        let after = |disk: &SimDisk| match loss {
            Loss::Process => disk.kill(seed, CrashMode::Mixed),
            Loss::Power => disk.crash(seed, CrashMode::Mixed),
            Loss::Disk => SimDisk::new(seed),
        };
        machine.disk.replace(after(&disk));
        machine.further.borrow_mut().iter_mut().for_each(|disk| *disk = after(disk));
        machine.boot_id.set(machine.boot_id.get() + u8::from(loss != Loss::Process));
        machine.disks.set(machine.disks.get() + u64::from(loss == Loss::Disk));
        // A node that is not ready may have the mark of a clean stop, and so may one that is taken out.
        if loss == Loss::Disk || loss == Loss::Power && was_ready && machine.loss.get().is_none() && !machine.may_be_removed.get() {
            machine.loss.set(Some((loss, machine.boot_id.get())));
        }
        let vote = machine.broker.take().and_then(|broker| broker.cores().next()?.quorum.as_ref()?.with(|content| content.vote));
        simulation::kill(number(node));
        // Only while an election is open, to save time.
        if let Some(vote) = vote.filter(|vote| !vote.committed && loss != Loss::Disk && machine.further.borrow().is_empty()) {
            spawn_on(0, check_vote_on_disk(self.disk(node).fork(seed), vote)).detach();
        }
    }

    /// Ends all nodes. Returns what was counted.
    pub(super) fn end(&self) -> BTreeMap<&'static str, u64> {
        for node in self.all() {
            drop(self.0.machines[node].broker.take());
            simulation::kill(self.0.numbers_after.get() + number(node));
        }
        self.0.counts.take()
    }
}

impl Network for Nodes {
    type Connection = Connection;
    const BACK_OFF: Duration = Duration::from_millis(100);

    fn timestamp(&self) -> i64 {
        coreline_dataplane::time::now_ms()
    }

    fn addresses(&self) -> Vec<String> {
        self.all().map(|node| format!("{}:9092", host(node))).collect()
    }

    async fn connect(&self, address: &str) -> Option<Connection> {
        clock::sleep(LATENCY).await;
        let node = self.addresses().iter().position(|known| known == address).unwrap_or_else(|| panic!("nobody has {address}"));
        let broker = self.broker(node).filter(|_| self.state(node) != State::Starting)?;
        Some(Connection::new(broker.connect(self.random() as usize)))
    }

    async fn exchange(&self, connection: &mut Connection, frame: &[u8], timeout: Duration) -> Result<Bytes, Failed> {
        clock::sleep(LATENCY).await;
        let response = clock::within(timeout, connection.exchange(&frame[4..])).await.ok_or(Failed::TimedOut)?.ok_or(Failed::Closed)?;
        self.count("answers");
        Ok(response)
    }

    async fn sleep(&self, duration: Duration) {
        clock::sleep(duration).await;
    }

    fn now(&self) -> Duration {
        Duration::from_micros(time::monotonic_us())
    }
}
