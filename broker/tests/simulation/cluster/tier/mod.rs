//! Tiered storage in a simulated cluster. `Site` is a scene whose topic has a tier in a store in memory.
//!
//! `book.rs` has the promises, `clients.rs` the producers and consumers, and `scenes.rs` single situations. `seeded.rs` has
//! random faults that lose no record, and `losses.rs` those that do. `healing.rs` has a store that loses packs, and `unequal.rs`
//! nodes that differ.

mod book;
mod clients;
mod healing;
mod losses;
mod scenes;
mod seeded;
mod unequal;

use std::collections::BTreeSet;
use std::sync::Arc;

use coreline_dataplane::runtime::simulation::{Simulation, spawn_on};
use coreline_dataplane::tier::node::{simulate_other_store, simulate_store};
use coreline_metadata::MetadataImage;
use coreline_tier::entry::Entry;
use coreline_tier::library::Library;
use coreline_tier::memory::Memory;
use coreline_tier::name::Folder;
use coreline_tier::proof::Depth;
use coreline_wire::{ErrorCode, TopicPartition};
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteTopicsRequest};

use super::client::{Client, Failed, Network, TIMEOUT, checked, text};
use super::history::CheckResult;
use super::nodes::{Loss, Nodes};
use super::scene::{Scene, TOPIC};
use super::{health, replicas, wait_for};
use crate::world::Ran;
use book::Book;

const SETTINGS: &[&str] = &[
    "remote.log.storage.system.enable=true",
    "remote.log.storage.url=/store",
    "remote.log.storage.lease.ms=300",
    "remote.log.manager.task.interval.ms=150",
    "log.segment.delete.delay.ms=200",
    "broker.session.timeout.ms=1200",
    "broker.heartbeat.interval.ms=200",
    "transaction.state.log.num.partitions=1",
    super::share_load::SETTINGS[0],
];
/// The setting of a node that has an empty directory in place of the store.
const UNMOUNTED: &str = "remote.log.storage.url=/unmounted";
/// A segment has about six batches.
const CONFIGS: &[(&str, &str)] = &[("remote.storage.enable", "true"), ("internal.segment.bytes", "1024"), ("local.retention.ms", "300")];

#[derive(Clone)]
struct Site {
    scene: Scene,
    store: Arc<Memory>,
    book: Book,
}

/// Runs one seed on nodes that these settings make.
fn run(seed: u64, machines: fn(usize, &[&str], u64) -> Nodes, story: impl AsyncFnOnce(Site) + 'static) -> Ran {
    let (simulation, store) = (Simulation::new(seed), Arc::<Memory>::default());
    simulate_store(Some(store.clone()));
    simulate_other_store("/unmounted", Arc::<Memory>::default());
    let playing = async move {
        let nodes = machines(5, SETTINGS, seed);
        let scene = if is_movable(seed) { Scene::set_movable(nodes, CONFIGS).await } else { Scene::set(nodes, CONFIGS).await };
        story(Site { scene: scene.clone(), store, book: Book::default() }).await;
        scene.nodes.end()
    };
    let counts = simulation.run(spawn_on(0, playing)).expect("all tasks wait, but no timer is left");
    Ran { trace: simulation.trace(), time: simulation.since_begin(), counts }
}

/// Whether the partition of a seed may move between shards.
fn is_movable(seed: u64) -> bool {
    seed % 2 == 1
}

fn require(holds: bool, otherwise: impl std::fmt::Debug) -> CheckResult {
    if holds { Ok(()) } else { Err(format!("{otherwise:?}")) }
}

impl Site {
    fn nodes(&self) -> &Nodes {
        &self.scene.nodes
    }

    /// The newest image of any shard.
    fn image(&self) -> Option<Arc<MetadataImage>> {
        let shards = self.nodes().all().filter_map(|node| self.nodes().broker(node)).flat_map(|broker| broker.shards());
        shards.map(|shard| shard.image()).max_by_key(|image| image.position.index)
    }

    fn tier(&self) -> Option<(Folder, Arc<Entry>)> {
        let image = self.image()?;
        let (tier, entry) = image.tiers.of(TopicPartition { topic: image.topic_id(TOPIC)?, partition: 0 })?;
        Some((Folder { tier, partition: 0 }, entry))
    }

    fn entry(&self) -> Arc<Entry> {
        self.tier().unwrap_or_else(|| panic!("the topic has no tier")).1
    }

    fn leader(&self) -> Option<usize> {
        usize::try_from(self.image()?.topic_by_name(TOPIC)?.partitions[0].leader.get()).ok()
    }

    /// The offsets in the log of each replica that is open.
    fn local_logs(&self) -> Vec<std::ops::Range<i64>> {
        let all = self.nodes().all().filter_map(|node| self.scene.replica(node));
        all.map(|replica| replica.log.log_start_offset().get()..replica.log.log_end_offset().get()).collect()
    }

    /// The names of the packs in the store.
    fn packs(&self) -> BTreeSet<String> {
        self.store.with_objects(|objects| objects.keys().filter(|object| Folder::of_object(object).is_some()).cloned().collect())
    }

    /// Starts the nodes that are down, and waits until all replicas are in sync and no move is open.
    async fn await_whole(&self) {
        let mut client = Client::new(self.nodes());
        wait_for("a whole cluster", async || {
            self.nodes().start_all();
            replicas::are_in_sync(self.nodes())?;
            let partition = self.scene.partition();
            require(partition.adding.is_empty() && partition.removing.is_empty(), &partition)?;
            client.whole(&self.nodes().addresses()).await
        })
        .await;
    }

    /// Starts a node again with these settings of its own.
    async fn restart(&self, node: usize, settings: &[&str]) {
        self.nodes().kill(node, Loss::Process);
        self.nodes().configure(node, settings);
        self.await_whole().await;
    }

    /// Waits for a verdict of health with these words among its problems or notes.
    async fn await_health(&self, is_healthy: bool, words: &str) {
        let mut client = Client::new(self.nodes());
        wait_for("the verdict", async || {
            let health = health::verdict(&mut client, self.scene.outsider).await.ok_or("no answer")?;
            let mut findings = health.problems.iter().chain(&health.notes);
            require(health.healthy == is_healthy && (words.is_empty() || findings.any(|found| found.what.contains(words))), &health)
        })
        .await;
    }

    /// Waits until only the tier has records, and returns its end.
    async fn await_tiered(&self) -> i64 {
        wait_for("empty local logs", async || {
            let (entry, logs) = (self.entry(), self.local_logs());
            require(logs.iter().all(|log| *log == (entry.end.get()..entry.end.get())), (&logs, &entry))
        })
        .await;
        self.entry().end.get()
    }

    /// Checks that the store, which must work, has all packs of the entry.
    fn assert_store_is_whole(&self) {
        let (folder, entry) = self.tier().unwrap();
        let lacks = Library::new(self.store.clone()).survey(folder, &entry, entry.log_start..entry.end, Depth::Listing);
        assert_eq!(lacks, Ok(Vec::new()), "a committed pack is lost");
    }
}

/// Repeats a request until it succeeds.
async fn insist<T>(what: &str, client: &mut Client<Nodes>, request: impl AsyncFn(&mut Client<Nodes>) -> Result<T, Failed>) -> T {
    let mut answer = None;
    wait_for(what, async || {
        client.refresh().await;
        answer = Some(request(client).await.map_err(|failed| format!("{failed:?}"))?);
        Ok(())
    })
    .await;
    answer.unwrap()
}

async fn delete_records(client: &mut Client<Nodes>, before: i64) -> Result<i64, Failed> {
    let (leader, _) = client.leader(TOPIC, 0)?;
    let topic = DeleteRecordsTopic::default().with_name(text(TOPIC).into());
    let topics = vec![topic.with_partitions(vec![DeleteRecordsPartition::default().with_offset(before)])];
    let response = client.call(&leader, 2, &DeleteRecordsRequest::default().with_topics(topics).with_timeout_ms(1_000), TIMEOUT).await?;
    let part = &response.topics[0].partitions[0];
    checked(part.error_code).map(|()| part.low_watermark)
}

/// Returns when the node that has answered no longer knows the topic.
async fn delete_topic(nodes: &Nodes) {
    let request = DeleteTopicsRequest::default().with_topic_names(vec![text(TOPIC).into()]).with_timeout_ms(1_000);
    let delete = async |client: &mut Client<Nodes>| match checked(client.call_any(4, &request, TIMEOUT).await?.responses[0].error_code) {
        Err(Failed::Refused(ErrorCode::UnknownTopicOrPartition)) => Ok(()),
        other => other,
    };
    insist("the deletion of the topic", &mut Client::new(nodes), delete).await;
}
