//! `Site`: a cluster of one or three nodes, and the way to it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coreline_broker::start::simulated::{Main, SimulatedBroker};
use coreline_client::{Settings, Stop};
use coreline_dataplane::net::transport::Transport;
use coreline_dataplane::peer::memory::MemoryNetwork;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::simulation::{self, SimulatedTask, spawn_on};
use coreline_dataplane::time;
use coreline_metadata::MetadataImage;
use coreline_metadata::config::Config;
use coreline_storage::io::SimDisk;
use coreline_storage::io::sim::{CrashMode, Rng};
use coreline_testkit::client::{Client, Failed, Network};
use coreline_wire::record::{Batches, validate};
use futures_util::future::join_all;

use crate::connection::Connection;

/// Those of both sites.
const SETTINGS: &[&str] = &[
    "cluster.founding.id=sites",
    "transaction.state.log.num.partitions=1",
    "authorization.mode=report",
    "super.users=User:ANONYMOUS",
    "auto.create.topics.enable=false",
    "log.retention.check.interval.ms=2000",
];

/// Clones share the site.
#[derive(Clone)]
pub(super) struct Site(Rc<Machines>);

pub(super) struct Machines {
    pub(super) name: &'static str,
    /// From the host of the commands.
    pub(super) round_trip: Cell<Duration>,
    pub(super) is_cut_off: Cell<bool>,
    /// The bytes that have gone either way on that link.
    pub(super) carried: Cell<usize>,
    pub(super) starts: Cell<u64>,
    pub(super) answers: Cell<u64>,
    first: simulation::Node,
    settings: Vec<&'static str>,
    network: MemoryNetwork,
    rng: RefCell<Rng>,
    disks: RefCell<Vec<SimDisk>>,
    nodes: RefCell<Vec<Option<(Rc<SimulatedBroker>, SimulatedTask<()>)>>>,
}

impl std::ops::Deref for Site {
    type Target = Machines;

    fn deref(&self) -> &Machines {
        &self.0
    }
}

impl Site {
    /// `first` is the number of its first node in the simulation.
    pub(super) async fn new((name, first): (&'static str, simulation::Node), nodes: usize, settings: &[&'static str], seed: u64) -> Site {
        let mut rng = Rng::new(seed);
        let site = Site(Rc::new(Machines {
            name,
            round_trip: Cell::new(Duration::from_millis(1)),
            is_cut_off: Cell::new(false),
            carried: Cell::new(0),
            starts: Cell::new(0),
            answers: Cell::new(0),
            first,
            settings: [crate::world::SETTINGS, SETTINGS, settings].concat(),
            network: MemoryNetwork::new(Duration::from_micros(200)),
            disks: RefCell::new((0..nodes).map(|_| SimDisk::new(rng.next_u64())).collect()),
            nodes: RefCell::new((0..nodes).map(|_| None).collect()),
            rng: RefCell::new(rng),
        }));
        site.start().await;
        site
    }

    pub(super) fn size(&self) -> usize {
        self.disks.borrow().len()
    }

    fn random(&self) -> u64 {
        self.rng.borrow_mut().next_u64()
    }

    /// Starts the nodes that are down, and waits until all replicas are in sync.
    pub(super) async fn start(&self) {
        let down = Vec::from_iter((0..self.size()).filter(|node| self.nodes.borrow()[*node].is_none()));
        let started = clock::within(Duration::from_secs(60), join_all(down.iter().map(|node| self.launch(*node)))).await;
        for (node, (broker, main)) in down.into_iter().zip(started.expect("the nodes get ready").into_iter().flatten()) {
            let running = spawn_on(self.first + node as u32, async move {
                panic!("a node has ended: {:?}", main.await.map_err(|fatal| fatal.to_string()))
            });
            self.nodes.borrow_mut()[node] = Some((Rc::new(broker), running));
        }
        let began = time::now();
        while self.image().partitions().any(|(_, p)| p.leader.get() < 0 || p.isr.len() < p.replicas.len()) {
            assert!(time::now() - began < Duration::from_secs(60), "{} does not become whole", self.name);
            clock::sleep(Duration::from_millis(50)).await;
        }
    }

    fn launch(&self, node: usize) -> SimulatedTask<(SimulatedBroker, Main)> {
        let (name, is_alone) = (self.name, self.size() == 1);
        let own =
            [format!("listeners={name}{node}:9092"), format!("node.id={}", node + 1), format!("cluster.join={name}0,{name}1,{name}2")];
        let own = own.iter().take(3 - usize::from(is_alone)).map(String::as_str);
        let config = Config::with(&Vec::from_iter(self.settings.iter().copied().chain(own))).unwrap();
        let (disk, network, boot_id) = (self.disks.borrow()[node].clone(), self.network.clone(), u128::from(self.random()).to_le_bytes());
        self.starts.set(self.starts.get() + 1);
        spawn_on(self.first + node as u32, async move {
            if is_alone {
                return SimulatedBroker::start(config, &disk, 1).await.unwrap();
            }
            let (broker, mut main) = SimulatedBroker::start_node(config, &disk, 1, &network, boot_id).await.unwrap();
            broker.ready(&mut main).await.unwrap();
            (broker, main)
        })
    }

    pub(super) fn cut_power_of(&self, node: usize) {
        let disk = self.disks.borrow()[node].crash(self.random(), CrashMode::Mixed);
        self.disks.borrow_mut()[node] = disk;
        let running = self.nodes.borrow_mut()[node].take();
        drop(running);
        simulation::kill(self.first + node as u32);
    }

    pub(super) fn cut_power(&self) {
        (0..self.size()).for_each(|node| self.cut_power_of(node));
    }

    /// What its disks would have after a power cut now.
    pub(super) fn snapshot(&self) -> Vec<SimDisk> {
        self.disks.borrow().iter().map(|disk| disk.fork(self.random())).collect()
    }

    /// Ends all nodes, and gives them these disks or empty ones.
    pub(super) fn lose_disks(&self, instead: Option<Vec<SimDisk>>) {
        self.cut_power();
        let disks = instead.unwrap_or_else(|| (0..self.size()).map(|_| SimDisk::new(self.random())).collect());
        self.disks.replace(disks);
    }

    pub(super) fn is_up(&self) -> bool {
        self.nodes.borrow().iter().any(Option::is_some)
    }

    /// The newest one of any node.
    pub(super) fn image(&self) -> Arc<MetadataImage> {
        self.nodes
            .borrow()
            .iter()
            .flatten()
            .map(|(broker, _)| broker.shards()[0].image())
            .max_by_key(|image| image.position.index)
            .expect("it is up")
    }

    pub(super) fn is_locked(&self) -> bool {
        self.image().standby().is_some()
    }

    pub(super) fn accept(&self, address: &str) -> Option<Transport> {
        let node = self.addresses().iter().position(|own| own == address)?;
        Some(self.nodes.borrow()[node].as_ref()?.0.connect(0))
    }

    pub(super) fn count(&self, is_far: bool, bytes: usize) {
        self.carried.set(self.carried.get() + usize::from(is_far) * bytes);
    }

    pub(super) fn client(&self) -> Client<Site> {
        Client::new(self)
    }

    /// For a command.
    pub(super) fn settings(&self) -> Settings {
        let (timeout, notify) = (Duration::from_secs(10), coreline_reports::notes::notify);
        let (stop, security, host) = (Stop::default(), Default::default(), None);
        Settings { brokers: self.addresses(), client_id: "operator".to_owned(), timeout, answer: timeout, stop, security, host, notify }
    }

    /// The values in those files of `lost/tails/` that have one of these extensions.
    pub(super) fn tails(&self, extensions: &[&str]) -> BTreeSet<String> {
        let mut all = BTreeSet::new();
        for disk in self.disks.borrow().iter() {
            for path in
                disk.files().iter().filter(|path| path.extension().is_some_and(|own| extensions.iter().any(|wanted| own == *wanted)))
            {
                let file = Bytes::from(disk.peek(path).unwrap());
                all.extend(values(file.slice(file.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1)..)));
            }
        }
        all
    }
}

/// Of the records in these batches.
pub(super) fn values(batches: Bytes) -> Vec<String> {
    let (mut all, mut scratch) = (Vec::new(), Vec::new());
    for (header, raw) in Batches::new(batches).flatten().filter(|(header, _)| !header.attributes.is_control()) {
        let records = validate::records(&header, raw.bytes(), 1 << 20, &mut scratch).unwrap();
        all.extend(records.map(|record| String::from_utf8_lossy(record.unwrap().value.unwrap_or_default()).into_owned()));
    }
    all
}

impl Network for Site {
    type Connection = Connection;
    const BACK_OFF: Duration = Duration::from_millis(100);

    fn timestamp(&self) -> i64 {
        time::now_ms()
    }

    fn addresses(&self) -> Vec<String> {
        (0..self.size()).map(|node| format!("{}{node}:9092", self.name)).collect()
    }

    async fn connect(&self, address: &str) -> Option<Connection> {
        self.accept(address).map(Connection::new)
    }

    async fn exchange(&self, connection: &mut Connection, frame: &[u8], timeout: Duration) -> Result<Bytes, Failed> {
        clock::sleep(Duration::from_micros(200)).await;
        let response = clock::within(timeout, connection.exchange(&frame[4..])).await.ok_or(Failed::TimedOut)?.ok_or(Failed::Closed)?;
        self.answers.set(self.answers.get() + 1);
        Ok(response)
    }

    async fn sleep(&self, duration: Duration) {
        clock::sleep(duration).await;
    }

    fn now(&self) -> Duration {
        Duration::from_micros(time::monotonic_us())
    }
}
