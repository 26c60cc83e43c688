//! Histories of a cluster's membership that take too long on real processes, or need addresses and copies that are easier to make here.

use std::sync::Arc;
use std::time::Duration;

use coreline_broker::controller::{ControllerRequest, NewTopic, TopicSelector};
use coreline_broker::start::simulated::{Main, SimulatedBroker};
use coreline_dataplane::peer::memory::MemoryNetwork;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::simulation::{self, Simulation, spawn_on};
use coreline_metadata::MetadataImage;
use coreline_metadata::config::Config;
use coreline_storage::data_dir::DataDir;
use coreline_storage::io::SimDisk;
use coreline_storage::io::sim::CrashMode;
use futures_util::future::join_all;

const PATIENCE: Duration = Duration::from_secs(60);

/// Three machines; each may run a node.
struct Machines {
    network: MemoryNetwork,
    disks: Vec<SimDisk>,
    nodes: Vec<Option<(SimulatedBroker, Main)>>,
    /// The first letter of the host names.
    prefix: &'static str,
    /// How long each waits before its start.
    delays: [Duration; 3],
}

fn simulate(history: impl AsyncFnOnce(Machines) + 'static) {
    let simulation = Simulation::new(1);
    let main = spawn_on(0, async {
        let (network, disks) = (MemoryNetwork::new(Duration::from_micros(200)), (0..3).map(SimDisk::new).collect());
        history(Machines { network, disks, nodes: vec![None, None, None], prefix: "a", delays: [Duration::ZERO; 3] }).await;
    });
    assert_eq!(simulation.run(main), Some(()));
}

impl Machines {
    /// Starts these nodes side by side and waits until they are ready.
    async fn start(&mut self, which: &[usize], joins: bool) {
        let starts = which.iter().map(|i| {
            let (host, join) = (format!("listeners={}{i}:9092", self.prefix), format!("cluster.join={0}0,{0}1,{0}2", self.prefix));
            let settings =
                ["log.dirs=/data", "journal.file.bytes=65536", "journal.memory.bytes=524288", "journal.max.bytes=1048576", &host, &join];
            let config = Config::with(&settings[..settings.len() - usize::from(!joins)]).unwrap();
            let (disk, network) = (self.disks[*i].clone(), self.network.clone());
            let delay = self.delays[*i];
            spawn_on(*i as u32 + 1, async move {
                clock::sleep(delay).await;
                if !joins {
                    return SimulatedBroker::start(config, &disk, 2).await;
                }
                let (broker, mut main) = SimulatedBroker::start_node(config, &disk, 2, &network, [1; 16]).await?;
                broker.ready(&mut main).await.map(|()| (broker, main))
            })
        });
        let started = clock::within(PATIENCE, join_all(starts.collect::<Vec<_>>())).await.expect("the nodes get ready");
        which.iter().zip(started).for_each(|(i, node)| self.nodes[*i] = Some(node.unwrap().unwrap()));
    }

    fn kill(&mut self, i: usize) {
        self.nodes[i] = None;
        simulation::kill(i as u32 + 1);
        self.disks[i] = self.disks[i].kill(0, CrashMode::Mixed);
    }

    fn image(&self, i: usize) -> Arc<MetadataImage> {
        self.nodes[i].as_ref().unwrap().0.shards()[1].image()
    }

    async fn submit(&self, i: usize, request: ControllerRequest) {
        self.nodes[i].as_ref().unwrap().0.shards()[1].controller.submit(request).await.unwrap();
    }

    /// Creates a topic through a node, which then knows it at once.
    async fn create(&self, i: usize, name: &str) {
        self.submit(i, ControllerRequest::CreateTopics { topics: vec![NewTopic::with_defaults(name)], validate_only: false }).await;
        assert!(self.image(i).topic_id(name).is_some());
    }

    async fn agree(&self) {
        clock::sleep(Duration::from_secs(5)).await;
        for i in 0..3 {
            assert_eq!((self.image(i).live_brokers().count(), self.image(i)), (3, self.image(0)), "node {i}");
        }
    }
}

#[test]
fn a_node_that_has_missed_many_changes_gets_a_snapshot_and_removes_deleted_topics() {
    simulate(async |mut machines| {
        machines.start(&[0, 1, 2], true).await;
        machines.create(2, "gone").await;
        let gone = machines.image(2).topic_id("gone").unwrap();
        machines.kill(2);
        machines.submit(1, ControllerRequest::DeleteTopics { topics: vec![TopicSelector::Name("gone".into())] }).await;
        // The log keeps 1,000 entries behind a snapshot, and has one after each 1,000.
        for _ in 0..2_100 {
            machines.submit(1, ControllerRequest::AllocateProducerIds { broker: 1.into() }).await;
        }
        // Entries are purged when the attempt to send them has failed.
        clock::sleep(Duration::from_secs(5)).await;
        let dir = DataDir::new("/data");
        assert_eq!(dir.list_partitions(&machines.disks[2]).await.unwrap().len(), 1);
        for _ in 0..2 {
            machines.start(&[2], true).await;
            machines.agree().await;
            assert!(machines.image(2).was_removed(gone), "the snapshot that it has got in place of the entries names the topic");
            assert_eq!(dir.list_partitions(&machines.disks[2]).await.unwrap(), []);
            machines.kill(2);
        }
    });
}

#[test]
fn all_nodes_change_their_addresses_at_once() {
    simulate(async |mut machines| {
        machines.start(&[0, 1, 2], true).await;
        let address = |id: i32| machines.image(0).broker(id.into()).unwrap().node.clone().unwrap().address;
        assert_eq!([1, 2, 3].map(address), ["a0:9093", "a1:9093", "a2:9093"], "ids follow the order of --join");
        machines.create(1, "t").await;
        (0..3).for_each(|i| machines.kill(i));
        // The old addresses lead nowhere, and each node takes the place of another in the list.
        machines.prefix = "b";
        machines.disks.rotate_left(1);
        machines.start(&[0, 1, 2], true).await;
        machines.create(2, "u").await;
        machines.agree().await;
        assert_eq!((machines.image(0).topic_count(), machines.image(0).brokers().count()), (2, 3));
    });
}

#[test]
fn a_copy_from_the_time_of_one_voter_does_not_lead_by_itself() {
    for copy_has_joined in [false, true] {
        simulate(async move |mut machines| {
            machines.start(&[0], false).await;
            machines.create(0, "old").await;
            machines.kill(0);
            if copy_has_joined {
                machines.start(&[0], true).await;
                machines.kill(0);
            }
            let copy = machines.disks[0].kill(1, CrashMode::Mixed);
            machines.start(&[0, 1, 2], true).await;
            machines.create(2, "new").await;
            machines.agree().await;
            machines.kill(0);
            machines.disks[0] = copy;
            machines.start(&[0], true).await;
            machines.agree().await;
            assert_eq!(machines.image(0).topic_count(), 2);
        });
    }
}

#[test]
fn an_empty_node_replaces_the_lost_one_whatever_the_addresses_and_the_order_of_starts() {
    const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
    for (round, starts) in ORDERS.into_iter().enumerate() {
        simulate(async move |mut machines| {
            machines.start(&[0, 1, 2], true).await;
            let topic = NewTopic { partitions: 3, replication_factor: 1, ..NewTopic::with_defaults("single") };
            machines.submit(0, ControllerRequest::CreateTopics { topics: vec![topic], validate_only: false }).await;
            machines.agree().await;
            machines.delays = starts.map(|place| Duration::from_secs(2 * place as u64));
            // The node id of the disk in each machine. The same node loses its disk each time.
            let mut ids = [1, 2, 3];
            let lost = ids[round % 3];
            // Two of the six ways to change addresses, so that each meets two orders of starts.
            for (turn, moves) in ORDERS.into_iter().cycle().skip(round).step_by(3).take(2).enumerate() {
                (0..3).for_each(|i| machines.kill(i));
                ids = moves.map(|from| ids[from]);
                machines.disks = moves.map(|from| machines.disks[from].clone()).into();
                machines.disks[ids.iter().position(|id| *id == lost).unwrap()] = SimDisk::new(10 + turn as u64);
                machines.start(&[0, 1, 2], true).await;
                machines.agree().await;
                let image = machines.image(0);
                assert_eq!(image.brokers().count(), 3, "starts {starts:?}, nodes {ids:?}");
                for (i, id) in ids.into_iter().enumerate() {
                    let address = &image.broker(id.into()).unwrap().node.as_ref().unwrap().address;
                    assert_eq!(*address, format!("a{i}:9093"), "starts {starts:?}, nodes {ids:?}");
                }
                for (_, partition) in image.partitions() {
                    let holder = partition.replicas[0].get();
                    assert_eq!(partition.leader.get(), if holder == lost { -1 } else { holder }, "starts {starts:?}, nodes {ids:?}");
                }
            }
        });
    }
}
