//! Nodes that differ in their defaults, disks, racks and view of the store, with tier, balancer and repair on together.
//!
//! The invariant: no step of the cluster's own removes the last sound copy of a record that its topic keeps, or fills a disk.

use std::collections::BTreeMap;
use std::path::PathBuf;

use coreline_dataplane::runtime::simulation::spawn_on;
use coreline_metadata::planted::bugs::Bug;
use coreline_storage::io::Disk;
use coreline_storage::io::sim::{Rng, SimDisk};
use coreline_tier::library::Library;
use coreline_tier::name::Folder;
use coreline_tier::proof::Depth;
use coreline_wire::TopicPartition;

use super::clients::Writer;
use super::healing::Harm;
use super::scenes::play;
use super::{CONFIGS, Site, UNMOUNTED, insist, require};
use crate::cluster::client::{Client, Network};
use crate::cluster::nodes::{Loss, Nodes};
use crate::cluster::replicas::replicas;
use crate::cluster::requests::{EARLIEST, LATEST, Producer};
use crate::cluster::scene::{finds, sleep_ms};
use crate::cluster::shape::pick;
use crate::cluster::wait_for;
use crate::seeds::explore;
use crate::world::{Plan, Ran};

const FOR_EVER: &str = "log.retention.hours=-1";
const GONE: &str = "are gone";
const FILLED: &str = "the cluster has filled";
const TOPICS: [&str; 2] = ["plain", "tiered"];
const PARTITIONS: i32 = 3;
/// A plain partition has so many batches of this size, which are a sixth of the smallest disk.
const BULK: (usize, usize) = (12, 110_000);
/// With less free space a node refuses producers.
const RESERVE_BYTES: u64 = 65_536;

/// Nodes that apply retention often, balance quickly, and soon replace an absent one.
fn machines(count: usize, settings: &[&str], seed: u64) -> Nodes {
    let more = [FOR_EVER, "log.retention.check.interval.ms=150", "balance.window.ms=1000", "balance.repair.after.ms=1500"];
    let reserve = format!("log.dir.free.min.bytes={RESERVE_BYTES}");
    let small = ["journal.max.bytes=262144", &reserve, "log.dir.free.resume.bytes=131072"];
    Nodes::with_one_shard(count, &[settings, &more, &small].concat(), seed)
}

#[test]
fn a_shorter_retention_in_the_files_applies_only_when_every_node_has_it() {
    play(&[(Bug::OwnDefaultDeletes, GONE)], async |site| {
        Writer::new(&site).await.fill(8).await;
        let end = site.await_tiered().await;
        // The last one has no replica.
        let mut order = Vec::from_iter(site.nodes().all());
        order.sort_by_key(|node| !site.scene.replicas.contains(node));
        for (done, node) in order.into_iter().enumerate() {
            assert!(site.entry().log_start.get() == 0, "records {GONE} before node {node} has the setting");
            site.restart(node, &["log.retention.ms=400"]).await;
            if done == 0 {
                site.await_health(true, &format!("'400' on node {node}")).await;
            }
            sleep_ms(500).await;
        }
        wait_for("retention", async || require(site.entry().log_start.get() == end, site.entry())).await;
    });
}

#[test]
fn unequal_nodes_keep_every_record() {
    explore("unequal_nodes_keep", run, 2, &[("harmed packs", 2), ("blind nodes", 4), ("replaced nodes", 4), ("small disks", 1)]);
}

#[test]
#[ignore = "long: plays a seed for each bug"]
fn the_seeds_of_unequal_nodes_find_the_planted_bugs() {
    for (bug, words) in [(Bug::OwnDefaultDeletes, GONE), (Bug::CommitTakenForProof, GONE), (Bug::RoomIgnored, FILLED)] {
        finds(bug, words, || (0..16).for_each(|seed| drop(run(seed, Plan::default()))));
    }
}

fn run(seed: u64, _: Plan) -> Ran {
    super::run(seed, machines, async move |site| {
        let mut world = World { client: Client::new(site.nodes()), site, rng: Rng::new(seed), written: BTreeMap::new(), files: Vec::new() };
        world.live().await;
    })
}

/// No disk gets full. Producers add little after the disks are drawn, so only copies can take one to the mark at which they are cancelled.
///
/// A journal may pass that mark: its smallest file is more than the tenth that the marks leave of these disks.
async fn watch_disks(nodes: Nodes, sizes: BTreeMap<usize, u64>) {
    let journals = BTreeMap::from_iter(sizes.keys().map(|&node| (node, journal_bytes(&nodes.disk(node)))));
    loop {
        for (&node, &size) in &sizes {
            let disk = nodes.disk(node);
            // A kill replaces the disk by an image without a limit.
            disk.set_capacity(Some(size));
            let (used, mark) = (disk.used_bytes(), size / 10 * 9);
            let is_within = used < mark || used + journals[&node] < mark + journal_bytes(&disk) && used + RESERVE_BYTES < size;
            assert!(is_within, "{FILLED} the disk of node {node}: {used} of {size} bytes, with {:?}", large_files(&disk));
        }
        sleep_ms(20).await;
    }
}

fn large_files(disk: &SimDisk) -> Vec<(PathBuf, u64)> {
    let sizes = disk.files().into_iter().filter_map(|path| disk.peek(&path).map(|bytes| (path, bytes.len() as u64)));
    sizes.filter(|(_, size)| *size > 20_000).collect()
}

fn journal_bytes(disk: &SimDisk) -> u64 {
    large_files(disk).into_iter().filter(|(path, _)| path.starts_with("/data/journal")).map(|(_, size)| size).sum()
}

struct World {
    site: Site,
    rng: Rng,
    client: Client<Nodes>,
    /// The producer of each partition. Its sequence is the number of records.
    written: BTreeMap<(&'static str, i32), Producer>,
    /// The own settings of each node.
    files: Vec<Vec<&'static str>>,
}

impl World {
    async fn live(&mut self) {
        let site = self.site.clone();
        for (topic, configs) in TOPICS.into_iter().zip([&[("internal.segment.bytes", "500000")], CONFIGS]) {
            self.client.refresh().await;
            self.client.create_topic(topic, PARTITIONS, 3, configs).await.unwrap();
        }
        // The scene's own partition is placed by hand.
        super::delete_topic(site.nodes()).await;
        self.write(7).await;
        for partition in 0..PARTITIONS {
            self.write_to(("plain", partition), BULK).await;
        }
        self.await_released().await;
        self.draw_files().await;
        let sizes = self.draw_disks().await;
        let watching = spawn_on(0, watch_disks(site.nodes().clone(), sizes));
        for _ in 0..2 {
            self.set_local_retention("600000").await;
            for _ in 0..1 + self.rng.below(4) {
                self.write(6).await;
                sleep_ms(300).await;
            }
            self.harm_packs();
            self.set_local_retention("300").await;
            self.lose_a_node().await;
            self.check_offsets().await;
        }
        for (node, file) in self.files.iter_mut().enumerate().filter(|(_, file)| file.contains(&UNMOUNTED)) {
            file.retain(|setting| *setting != UNMOUNTED);
            site.nodes().kill(node, Loss::Process);
            site.nodes().configure(node, file);
        }
        self.await_whole().await;
        self.await_released().await;
        self.check_offsets().await;
        self.check_store();
        site.await_health(true, "the nodes differ in log.retention").await;
        drop(watching);
    }

    /// Gives most nodes a small disk of which other files take a part. Returns their sizes.
    async fn draw_disks(&mut self) -> BTreeMap<usize, u64> {
        let mut sizes = BTreeMap::new();
        for node in self.site.nodes().all() {
            let Some(percent) = pick(&mut self.rng, &[None, Some(50), Some(76), Some(76)]) else { continue };
            let disk = self.site.nodes().disk(node);
            let capacity = pick(&mut self.rng, &[8_000_000, 9_000_000]).max(disk.used_bytes() * 100 / percent);
            let others = (capacity * percent / 100).saturating_sub(disk.used_bytes());
            disk.write_file("/data/other".as_ref(), &vec![0; others as usize]).await.unwrap();
            sizes.insert(node, capacity);
            self.site.nodes().count("small disks");
        }
        sizes
    }

    /// One node keeps everything, and one may lack the store.
    async fn draw_files(&mut self) {
        let (keeper, blind) = (self.rng.below(5) as usize, self.rng.below(8) as usize);
        for node in self.site.nodes().all() {
            let retention = pick(&mut self.rng, &["log.retention.ms=400", "log.retention.bytes=1"]);
            let mut file = vec![pick(&mut self.rng, &["broker.rack=a", "broker.rack=b", "broker.rack=c"])];
            file.extend((node != keeper).then_some(retention).into_iter().chain((node == blind).then_some(UNMOUNTED)));
            self.site.nodes().add("blind nodes", (node == blind).into());
            self.site.nodes().kill(node, Loss::Process);
            self.site.nodes().configure(node, &file);
            self.files.push(file);
        }
        self.await_whole().await;
    }

    async fn await_whole(&mut self) {
        let nodes = self.site.nodes();
        wait_for("a whole cluster", async || {
            nodes.start_all();
            self.client.whole(&nodes.addresses()).await
        })
        .await;
    }

    async fn write(&mut self, batches: usize) {
        for partition in 0..PARTITIONS {
            // Only packs need several batches.
            self.write_to(("plain", partition), (1, 0)).await;
            self.write_to(("tiered", partition), (batches, 0)).await;
        }
    }

    async fn write_to(&mut self, (topic, partition): (&'static str, i32), (batches, padding): (usize, usize)) {
        let mut producer = match self.written.get(&(topic, partition)) {
            Some(known) => *known,
            None => insist("a producer id", &mut self.client, async |client| client.producer().await).await,
        };
        for _ in 0..batches {
            let values = [[self.site.book.new_value().into_bytes(), vec![b' '; padding]].concat()];
            let send = async |client: &mut Client<Nodes>| client.produce(topic, partition, -1, producer, &values).await;
            if send(&mut self.client).await.is_err() {
                insist("an acknowledgement", &mut self.client, send).await;
            }
            producer.sequence += 1;
        }
        self.written.insert((topic, partition), producer);
    }

    async fn set_local_retention(&mut self, ms: &str) {
        self.site.scene.set_topic_config("tiered", "local.retention.ms", ms).await;
        // A proof may be under way.
        sleep_ms(700).await;
    }

    /// The offsets in each open replica of the tiered topic.
    fn local_logs(&self) -> Vec<(i32, std::ops::Range<i64>)> {
        let all = self.site.nodes().all().flat_map(|node| replicas(self.site.nodes(), node)).map(|replica| replica.partition);
        let tiered = all.filter(|one| *one.topic == *"tiered");
        tiered.map(|one| (one.id.partition, one.log.log_start_offset().get()..one.log.log_end_offset().get())).collect()
    }

    async fn await_released(&self) {
        let is_released = || !self.local_logs().is_empty() && self.local_logs().iter().all(|(_, log)| log.is_empty() && log.end > 0);
        wait_for("empty local logs", async || require(is_released(), self.local_logs())).await;
    }

    /// Harms packs whose records all replicas still have.
    fn harm_packs(&mut self) {
        let (image, logs) = (self.site.image().unwrap(), self.local_logs());
        let library = Library::new(self.site.store.clone());
        for partition in 0..PARTITIONS {
            let (tier, entry) = image.tiers.of(TopicPartition { topic: image.topic_id("tiered").unwrap(), partition }).unwrap();
            let local_start = logs.iter().filter(|(of, _)| *of == partition).map(|(_, log)| log.start).max().unwrap();
            let (folder, percent) = (Folder { tier, partition }, pick(&mut self.rng, &[40, 100]));
            let offsets = entry.end.min(local_start.into())..entry.end;
            // What was harmed in the last round may not be mended yet.
            if !library.survey(folder, &entry, offsets.clone(), Depth::Bytes).unwrap().is_empty() {
                continue;
            }
            for pack in library.packs_with(folder, &entry, offsets).unwrap() {
                if pack.from.get() >= local_start && self.rng.percent(percent) {
                    let harm = pick(&mut self.rng, &Harm::ALL);
                    tracing::info!(?harm, "FAULT: {}", folder.object(pack.name));
                    self.site.store.with_objects(|objects| harm.strike(objects, &folder.object(pack.name)));
                    self.site.nodes().count("harmed packs");
                }
            }
        }
    }

    /// A node is away for a moment, or until repair has replaced it. The balancer then gives it partitions again.
    async fn lose_a_node(&mut self) {
        let (node, is_long) = (self.rng.below(5) as usize, self.rng.percent(60));
        self.site.nodes().kill(node, pick(&mut self.rng, &[Loss::Process, Loss::Power]));
        self.site.nodes().add("replaced nodes", is_long.into());
        sleep_ms(if is_long { 5_000 } else { 300 }).await;
        self.await_whole().await;
    }

    async fn check_offsets(&mut self) {
        for (&(topic, partition), producer) in &self.written {
            let start = insist("the log start", &mut self.client, async |client| client.offset_of(topic, partition, EARLIEST).await).await;
            assert!(start == 0, "{start} records of {topic}-{partition} {GONE}");
            let end = insist("the log end", &mut self.client, async |client| client.offset_of(topic, partition, LATEST).await).await;
            assert!(end == i64::from(producer.sequence), "the records of {topic}-{partition} from {end} on {GONE}");
        }
    }

    fn check_store(&self) {
        let (image, library) = (self.site.image().unwrap(), Library::new(self.site.store.clone()));
        for partition in 0..PARTITIONS {
            let (tier, entry) = image.tiers.of(TopicPartition { topic: image.topic_id("tiered").unwrap(), partition }).unwrap();
            assert_eq!(entry.end.get(), i64::from(self.written[&("tiered", partition)].sequence));
            let lacks = library.survey(Folder { tier, partition }, &entry, 0.into()..entry.end, Depth::Bytes).unwrap();
            assert!(lacks.is_empty(), "records of partition {partition} {GONE}: {lacks:?}");
        }
    }
}
