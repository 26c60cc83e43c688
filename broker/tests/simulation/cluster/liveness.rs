//! The invariant of liveness: while the faults of one node last, writes resume within 15 s wherever enough other replicas are sound.
//!
//! The other nodes are a majority of any three or five voters. They count as sound also if they are starting, dial slowly or are far apart.

use std::time::Duration;

use coreline_dataplane::runtime::clock;
use coreline_metadata::MetadataImage;
use coreline_metadata::config::promise::Promise;
use coreline_metadata::racks::RackRules;
use coreline_wire::TopicPartition;
use coreline_wire::ids::BrokerId;
use futures_util::future::join_all;

use super::client::{Client, Network};
use super::nodes::{Nodes, State, address, number};
use super::probe::{Open, Probe};
use super::replicas::newest_image;

const RESUMED_WITHIN: Duration = Duration::from_secs(15);

/// Returns when each partition that can do without the node `faulty` has taken a write.
pub(super) async fn check(probe: &Probe, faulty: usize) {
    let (nodes, began, probe) = (&probe.nodes, probe.nodes.now(), probe.of_writes());
    let _timed = nodes.moments().begin_timing();
    let others = || nodes.all().filter(|node| *node != faulty);
    let image = async || loop {
        // A stop, or the error of a disk, may still end a process.
        others().filter(|node| nodes.state(*node) == State::Down).for_each(|node| nodes.start(node));
        match newest_image(nodes) {
            Some(image) => return image,
            None => clock::sleep(Nodes::BACK_OFF).await,
        }
    };
    let resume = async |open: &mut Open| {
        let mut client = Client::new(nodes);
        for via in others().cycle() {
            if !has_enough_replicas(nodes, &*image().await, open[0].0, faulty) {
                return open.clear();
            }
            probe.attempt(&mut client, via, open).await;
            if open.is_empty() {
                return nodes.count("writes beside a lasting fault");
            }
        }
    };
    let mut open = Vec::new();
    // All at once, because a leader misses a follower only when it has a record for it.
    let resuming = async {
        image().await;
        open.extend(probe.all_partitions().into_iter().map(|partition| vec![partition]));
        join_all(open.iter_mut().map(&resume)).await;
    };
    let has_resumed = clock::within(RESUMED_WITHIN, resuming).await.is_some();
    let failures: Vec<_> = open.into_iter().flatten().map(|(_, failure)| failure).collect();
    assert!(has_resumed, "no write for {RESUMED_WITHIN:?}, although only n{} has faults: {failures:?}", number(faulty));
    nodes.add("writes resumed after more than 1 s", (nodes.now() - began > Duration::from_secs(1)).into());
}

/// True if the sound replicas are enough for min ISR and `min.insync.racks`, and one of them is known to have all records.
fn has_enough_replicas(nodes: &Nodes, image: &MetadataImage, id: TopicPartition, faulty: usize) -> bool {
    let Some((partition, topic)) = image.partition(id).zip(image.topic_name(id.topic)) else { return false };
    let is_sound = |id: &BrokerId| {
        let facts = image.broker(*id).and_then(|broker| broker.node.as_ref());
        let node = nodes.all().find(|node| facts.is_some_and(|facts| facts.address == address(*node)));
        node.is_some_and(|node| node != faulty)
    };
    let sound = Vec::from_iter(partition.replicas.iter().copied().filter(is_sound));
    let needed = RackRules::of(image, topic).needed(&sound, partition.min_isr(Promise::of(image, topic).min_insync_replicas));
    let members = Vec::from_iter(partition.isr.iter().chain(&*partition.elr).copied().filter(is_sound));
    sound.len() >= needed && !members.is_empty() && partition.is_complete_among(members)
}
