//! `SimulatedBroker`: a whole broker on one thread in virtual time, with its disk and its connections in memory.
//!
//! Everything else is the production code. Caller: `tests/simulation/`.

use std::cell::{Cell, OnceCell};
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::task::Poll;
use std::time::Duration;

use coreline_dataplane::error::{Fatal, judge_storage, no_randomness};
use coreline_dataplane::metrics::ShardMetrics;
use coreline_dataplane::net::accept::Net;
use coreline_dataplane::net::connection;
use coreline_dataplane::net::memory::MemorySocket;
use coreline_dataplane::net::quota::{ConnectionLimits, ConnectionQuota};
use coreline_dataplane::net::strangers::Stranger;
use coreline_dataplane::net::transport::Transport;
use coreline_dataplane::partition::PartitionManager;
use coreline_dataplane::peer::memory::MemoryNetwork;
use coreline_dataplane::peer::{Hello, Identity, Peers};
use coreline_dataplane::quota::{QuotaRegistry, WindowSpec};
use coreline_dataplane::request::{ConnectionState, Principal};
use coreline_dataplane::runtime::simulation::{self, Node};
use coreline_dataplane::runtime::task_queue::{self, Queue, Task};
use coreline_dataplane::runtime::watchdog::Pulse;
use coreline_dataplane::runtime::{ShardId, clock, mesh};
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::lifecycle::{Event, Lifecycle, Phase};
use coreline_dataplane::shard::messages::{ShardReply, ShardRequest};
use coreline_dataplane::shard::node::guard::Guard;
use coreline_dataplane::{random, time};
use coreline_metadata::config::{Config, Protocol};
use coreline_metadata::{Endpoint, MetadataImage};
use coreline_storage::data_dir::DataDir;
use coreline_storage::disks::NodeDisks;
use coreline_storage::disks::start::OpenDisks;
use coreline_storage::disks::survey::{Found, Survey};
use coreline_storage::io::sim::SharedTime;
use coreline_storage::io::{Disk, SimDisk};
use coreline_wire::ids::BrokerId;

use crate::cluster::join::register::new_member_id;
use crate::cluster::node_file::NodeFile;
use crate::quorum::offline;
use crate::quorum::store::LogReader;
use crate::start::core::{Core, CoreResources, Process};
use crate::start::shutdown::{Action, Supervisor};

/// Maximum number of open segment files per core. It is small, so that files are closed and opened again.
const SEGMENT_FILES: usize = 8;
/// Name of the only listener.
const LISTENER: &str = "PLAINTEXT";
/// Bytes in transit in each direction of a connection.
const SOCKET_BYTES: usize = 64 * 1024;
/// Time between two looks of the guard.
const GUARDED_EVERY: Duration = Duration::from_millis(250);
/// Time that the supervisor takes for an event.
const SUPERVISED_AFTER: Duration = Duration::from_micros(300);

/// A running broker. Dropping it does not stop the broker: call `stop`, or kill its node.
pub struct SimulatedBroker {
    node: Node,
    lifecycle: Arc<Lifecycle>,
    quota: Arc<ConnectionQuota>,
    cores: Vec<ConnectedCore>,
    /// Connections so far.
    connections: Cell<u64>,
}

struct ConnectedCore {
    net: Rc<Net>,
    pulse: Arc<Pulse>,
    opened: Rc<OnceCell<OpenCore>>,
}

/// A core that has opened its partitions, for a look at its state.
pub struct OpenCore {
    /// Its shard.
    pub shard: Rc<Shard>,
    /// Its partitions.
    pub partitions: Rc<PartitionManager<SimDisk>>,
    /// On the metadata shard of a node of a cluster: its metadata log.
    pub quorum: Option<LogReader>,
}

/// The main thread. It ends when the process would end, and returns the error that the process would report.
pub type Main = Task<Result<(), Fatal>>;

/// Provides the simulation's time to its disks.
struct Time;

impl SharedTime for Time {
    fn now(&self) -> Duration {
        Duration::from_micros(time::monotonic_us())
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()>>> {
        Box::pin(clock::sleep(duration))
    }
}

impl SimulatedBroker {
    /// Starts a broker on the data directory on `disk`. Returns when the broker is ready.
    ///
    /// # Errors
    /// The error that would end the process.
    pub async fn start(config: Config, disk: &SimDisk, shards: u16) -> Result<(SimulatedBroker, Main), Fatal> {
        let (broker, mut main) = SimulatedBroker::launch(config, std::slice::from_ref(disk), shards, None).await?;
        broker.ready(&mut main).await.map(|()| (broker, main))
    }

    /// Starts a node of a cluster, whose configuration has `cluster.join`. Its addresses are those of a real one. `boot_id` changes with a
    /// power cut. Returns before the node is [ready](SimulatedBroker::ready), which needs the other nodes.
    ///
    /// # Errors
    /// The error that would end the process.
    pub async fn start_node(
        config: Config,
        disk: &SimDisk,
        shards: u16,
        network: &MemoryNetwork,
        boot_id: [u8; 16],
    ) -> Result<(SimulatedBroker, Main), Fatal> {
        SimulatedBroker::launch(config, std::slice::from_ref(disk), shards, Some((network, boot_id))).await
    }

    /// As [`SimulatedBroker::start_node`], with a disk for each directory of `log.dirs`.
    ///
    /// # Errors
    /// The error that would end the process.
    pub async fn launch(
        config: Config,
        disks: &[SimDisk],
        shards: u16,
        cluster: Option<(&MemoryNetwork, [u8; 16])>,
    ) -> Result<(SimulatedBroker, Main), Fatal> {
        // A new process knows nothing of the other clocks.
        time::follow(None);
        let mut endpoint = Endpoint { name: LISTENER.into(), host: "broker".into(), port: 9092 };
        let bound = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let listener = &config.client_listeners()[0];
        if let Some(address) = listener.advertised(bound(listener.bind_address().port)) {
            (endpoint.host, endpoint.port) = (address.host, address.port);
        }
        let mut peers = Vec::new();
        if let Some((network, _)) = cluster {
            let (address, mut incarnation) = (config.cluster_address(bound(config.cluster_bind_address().port)).to_string(), [0; 16]);
            random::fill(&mut incarnation).map_err(no_randomness)?;
            let parts = network.of_shards(&address, shards).into_iter().zip(0..);
            let identity = Identity::new(Hello::new(address, incarnation, shards));
            peers.extend(parts.map(|(part, shard)| Peers::new(ShardId(shard), identity.clone(), part)));
        }
        let disks = mount(&config, disks).await?;
        simulation::set_disk(disks.first().0);
        let (events, received) = mpsc::channel();
        let lifecycle = Arc::new(Lifecycle::new(events));
        let window = WindowSpec::new(config.quota_window_num, config.quota_window_size_seconds);
        let quota = ConnectionQuota::new(ConnectionLimits::from_settings(&config), window);
        let process = Process {
            endpoints: vec![endpoint],
            boot_id: cluster.map_or([0; 16], |(_, boot_id)| boot_id),
            buckets: Arc::new(QuotaRegistry::new(window, window)),
            refused_batches: Arc::default(),
            telemetry: Arc::default(),
            providers: Arc::default(),
            kerberos: Arc::default(),
            tier: coreline_dataplane::tier::NodeTier::open(&config).map_err(Fatal::new)?,
            boot: Arc::default(),
            config: Arc::new(config),
            lifecycle: Arc::clone(&lifecycle),
        };
        let supervisor = Supervisor::new(usize::from(shards), cluster.is_some());
        let main = task_queue::spawn(Queue::Background, "main", supervise(received, Arc::clone(&lifecycle), supervisor));
        let pulses = Pulse::for_shards(shards);
        let mut cores = Vec::new();
        for (i, end) in mesh::ends::<ShardRequest, ShardReply>(&pulses).into_iter().enumerate() {
            let (process, disks, pulse) = (process.clone(), disks.clone(), Arc::clone(&pulses[i]));
            let id = ShardId(i as u16);
            let metrics = Rc::new(ShardMetrics::new(id.0));
            let net = Net::new(&process.config, Rc::clone(&metrics), Arc::clone(&quota));
            let opened = Rc::default();
            cores.push(ConnectedCore { net: Rc::clone(&net), pulse: Arc::clone(&pulse), opened: Rc::clone(&opened) });
            let peers = peers.get(i).cloned();
            let life = async move {
                let (mesh, connections, known) = (end.join().await, net.clone(), Rc::default());
                let place =
                    CoreResources { id, segment_files: SEGMENT_FILES, sendfile: false, pulse, mesh, metrics, connections, peers, known };
                let lifecycle = Arc::clone(&process.lifecycle);
                match live(process, place, disks, net, opened).await {
                    Ok(()) => lifecycle.report(Event::Ended(id)),
                    Err(fatal) => lifecycle.fail(fatal),
                }
            };
            simulation::spawn_on_shard(simulation::node(), &pulses[i], life).detach();
        }
        if cluster.is_some() {
            let guard = Guard::new(&process.config, Arc::clone(&lifecycle), &pulses);
            let nets = cores.iter().map(|core| Rc::clone(&core.net)).collect();
            task_queue::spawn(Queue::Background, "guard", keep_guard(guard, Arc::clone(&lifecycle), nets)).detach();
        }
        Ok((SimulatedBroker { node: simulation::node(), lifecycle, quota, cores, connections: Cell::new(0) }, main))
    }

    /// Waits until the broker accepts clients.
    ///
    /// # Errors
    /// The error that ends the process before.
    pub async fn ready(&self, main: &mut Main) -> Result<(), Fatal> {
        let serving = async {
            self.lifecycle.reached(Phase::Serving).await;
            Ok(())
        };
        futures_lite::future::or(serving, async { Err(main.await.err().unwrap_or_else(|| Fatal::new("ended before it was ready"))) }).await
    }

    /// Connects to a core: the client's end of the connection.
    pub fn connect(&self, core: usize) -> Transport {
        let core = &self.cores[core % self.cores.len()];
        let (ours, theirs) = MemorySocket::pair(SOCKET_BYTES);
        let id = self.connections.get() + 1;
        self.connections.set(id);
        let peer = SocketAddr::from(([127, 0, 0, 1], 40_000));
        let state = ConnectionState::new(id, peer, Arc::from(LISTENER), Protocol::Plaintext, Principal::ANONYMOUS);
        // A broker that starts, stops or has a hung disk accepts nobody: the client's end is closed at once.
        if (Phase::Serving..Phase::Draining).contains(&self.lifecycle.phase())
            && !self.lifecycle.are_clients_shut_out()
            && let Some(opened) = core.opened.get()
            && let Some(permit) = self.quota.free_permit()
        {
            let (shard, net) = (Rc::clone(&opened.shard), Rc::clone(&core.net));
            let serving = connection::serve(shard, net, Transport::Memory(ours), state, permit, Stranger::known());
            simulation::spawn_on_shard(self.node, &core.pulse, serving).detach();
        }
        Transport::Memory(theirs)
    }

    /// The cores that have opened their partitions. In a cluster they do so after the node's registration.
    pub fn cores(&self) -> impl Iterator<Item = &OpenCore> {
        self.cores.iter().filter_map(|core| core.opened.get())
    }

    /// Their shards.
    pub fn shards(&self) -> Vec<Rc<Shard>> {
        self.cores().map(|core| Rc::clone(&core.shard)).collect()
    }

    /// Requests a clean stop, as SIGTERM does.
    pub fn stop(&self) {
        self.lifecycle.report(Event::Signal("SIGTERM"));
    }
}

/// Does what `coreline cluster recover` does to the data directory of a node that is down, whose metadata were `image`.
///
/// # Errors
/// When the directory belongs to no cluster, or cannot be written.
pub async fn recover(disk: &SimDisk, dir: &DataDir, image: MetadataImage, node: BrokerId) -> Result<(), Fatal> {
    disk.share_time(Rc::new(Time));
    let file = NodeFile::read(disk, dir).await.map_err(|error| judge_storage(&error))?;
    let file = file.ok_or_else(|| Fatal::new("the data directory belongs to no cluster"))?;
    offline::begin_log(disk, &dir.quorum(), &super::recover::leap(image, node), new_member_id()?).await?;
    NodeFile { generation: file.generation + 1, ..file }.write(disk, dir).await.map_err(|error| judge_storage(&error))
}

/// Creates the directories and finds out what they are.
async fn mount(config: &Config, disks: &[SimDisk]) -> Result<OpenDisks<SimDisk>, Fatal> {
    let (paths, mut found) = (config.data_dirs(), Vec::new());
    assert_eq!(paths.len(), disks.len(), "each directory has a disk");
    for (path, disk) in paths.iter().zip(disks) {
        disk.share_time(Rc::new(Time));
        let looked = async {
            disk.create_dir(path).await?;
            disk.sync_dir(path.parent().unwrap_or(path)).await?;
            super::data_dirs::look(disk, path, config.is_clustered()).await
        };
        found.push((path.clone(), looked.await.unwrap_or_else(|error| Found::Unusable(error.to_string()))));
    }
    let survey = Survey::of(&found).map_err(Fatal::new)?;
    let disks = survey.dirs.iter().map(|(path, _)| Some(disks[paths.iter().position(|known| known == path)?].clone())).collect();
    Ok(OpenDisks { node: Arc::new(NodeDisks::new(survey)), disks })
}

/// Runs a core from its start to its end.
async fn live(
    process: Process,
    place: CoreResources,
    disks: OpenDisks<SimDisk>,
    net: Rc<Net>,
    opened: Rc<OnceCell<OpenCore>>,
) -> Result<(), Fatal> {
    let (id, mesh) = (place.id, place.mesh.clone());
    let drained_within = Duration::from_millis(u64::try_from(process.config.shutdown_drain_ms).unwrap_or(0));
    let core = Core::open(&process, place, disks, coreline_dataplane::record_path::RecordPath::compiled_by_caller()).await?;
    opened.get_or_init(|| OpenCore {
        shard: core.shard(),
        partitions: Rc::clone(core.partitions()),
        quorum: core.quorum().map(|quorum| quorum.log()),
    });
    let serving = core.serve().await?;
    net.lifecycle.get_or_init(|| Arc::clone(&process.lifecycle));
    let sweeping = task_queue::spawn(Queue::Background, "connection_sweep", Rc::clone(&net).sweep(id));
    serving.until_stopped().await;
    serving.drain();
    net.drain(drained_within).await;
    sweeping.cancel().await;
    serving.close().await?;
    mesh.close().await;
    Ok(())
}

/// Does the guard's part of the watchdog's thread.
async fn keep_guard(mut guard: Guard, lifecycle: Arc<Lifecycle>, nets: Vec<Rc<Net>>) {
    loop {
        clock::sleep(GUARDED_EVERY).await;
        guard.look(GUARDED_EVERY, time::now());
        nets.iter().filter(|_| lifecycle.are_clients_shut_out()).for_each(|net| net.shut_out_clients());
    }
}

/// Runs the main thread's supervisor.
async fn supervise(events: Receiver<Event>, lifecycle: Arc<Lifecycle>, mut supervisor: Supervisor) -> Result<(), Fatal> {
    loop {
        let event = std::future::poll_fn(|cx| {
            lifecycle.reported.register(cx.waker());
            events.try_recv().map_or(Poll::Pending, Poll::Ready)
        });
        let event = event.await;
        clock::sleep(SUPERVISED_AFTER).await;
        match supervisor.on(event) {
            Some(Action::Advance(phase)) => lifecycle.advance(phase),
            Some(Action::End(outcome)) => return outcome,
            Some(Action::Reload) | None => {}
        }
    }
}
