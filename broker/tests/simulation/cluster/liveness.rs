//! The invariant of liveness: while the faults of one node last, writes resume within 15 s wherever enough other replicas are sound.
//!
//! The other nodes are a majority of any three or five voters. They count as sound also if they are starting, dial slowly or are far apart.

use std::time::Duration;

use coreline_broker::config::promise::Promise;
use coreline_broker::metadata::MetadataImage;
use coreline_broker::runtime::clock;
use coreline_wire::TopicPartition;
use coreline_wire::ids::BrokerId;

use super::client::{Client, Network};
use super::nodes::{Nodes, State, address, number};
use super::probe::Probe;
use super::replicas::newest_image;

const RESUMED_WITHIN: Duration = Duration::from_secs(15);

/// Returns when each partition that can do without the node `faulty` has taken a write.
pub(super) async fn check(probe: &Probe, faulty: usize) {
    let (nodes, mut client, mut open, began) = (&probe.nodes, Client::new(&probe.nodes), None, probe.nodes.now());
    let others = || nodes.all().filter(|node| *node != faulty);
    let resuming = async {
        for via in others().cycle() {
            // A stop, or the error of a disk, may still end a process.
            others().filter(|node| nodes.state(*node) == State::Down).for_each(|node| nodes.start(node));
            let Some(image) = newest_image(nodes) else {
                clock::sleep(Nodes::BACK_OFF).await;
                continue;
            };
            let open = open.get_or_insert_with(|| probe.all_partitions());
            open.retain(|(id, _)| has_enough_replicas(nodes, &image, *id, faulty));
            let before = open.len();
            probe.attempt(&mut client, via, open).await;
            nodes.add("writes beside a lasting fault", (before - open.len()) as u64);
            if open.is_empty() {
                break;
            }
        }
    };
    let has_resumed = clock::within(RESUMED_WITHIN, resuming).await.is_some();
    assert!(has_resumed, "no write for {RESUMED_WITHIN:?}, although only n{} has faults: {open:?}", number(faulty));
    nodes.add("writes resumed after more than 1 s", (nodes.now() - began > Duration::from_secs(1)).into());
}

/// True if the sound replicas are enough for `min.insync.replicas`, and one of them is known to have all records.
fn has_enough_replicas(nodes: &Nodes, image: &MetadataImage, id: TopicPartition, faulty: usize) -> bool {
    let Some((partition, topic)) = image.partition(id).zip(image.topic_name(id.topic)) else { return false };
    // A controller that has only lost some of its links stays, and takes the nodes behind them for dead.
    let has_link = nodes.all().any(|node| node != faulty && nodes.are_linked(node, faulty));
    let controls = has_link && nodes.id(faulty) == Some(image.controller_id);
    let is_sound = |id: &BrokerId| {
        let facts = image.broker(*id).and_then(|broker| broker.node.as_ref());
        let node = nodes.all().find(|node| facts.is_some_and(|facts| facts.address == address(*node)));
        node.is_some_and(|node| node != faulty && (!controls || nodes.are_linked(node, faulty)))
    };
    let sound = partition.replicas.iter().filter(|id| is_sound(id)).count();
    sound >= partition.min_isr(Promise::of(image, topic).min_insync_replicas) && partition.isr.iter().chain(&*partition.elr).any(is_sound)
}
