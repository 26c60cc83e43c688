//! What repair has to remember across controllers: which reassignments are its own, and which absent replicas it must keep. Pure.
//!
//! Both lists are settings of the absent node that only the controller writes. An entry counts only while the partition still fits it,
//! and the next round of repair drops it after that.

use std::collections::{BTreeMap, BTreeSet};

use coreline_metadata::record::MetadataRecord;
use coreline_metadata::{ConfigResource, MetadataImage};
use coreline_wire::ids::{BrokerId, TopicId, TopicPartition};

use super::disks;

/// The replicas of a node that are being replaced: `TOPIC_ID:PARTITION>NEW_NODE+PARTITION>NEW_NODE,...`.
pub(super) const REPAIRS_KEY: &str = "broker.repaired.replicas";
/// The replicas of a node that were absent during an unclean election and have not been in sync since: `TOPIC_ID:PARTITION+PARTITION,...`.
pub(super) const SPARED_KEY: &str = "broker.spared.replicas";

/// For each absent replica that is being replaced, the node of the new one.
pub(super) type Repairs = BTreeMap<(TopicPartition, BrokerId), BrokerId>;
/// Replicas that may have acknowledged records which no other has.
pub(super) type Spared = BTreeSet<(TopicPartition, BrokerId)>;

/// True if any node has one of the lists.
pub(super) fn exist(image: &MetadataImage) -> bool {
    image.brokers().any(|node| [REPAIRS_KEY, SPARED_KEY].into_iter().any(|key| stored(image, node.id, key).is_some()))
}

/// The repairs that run.
pub(super) fn repairs(image: &MetadataImage) -> Repairs {
    let running = |(absent, topic, item): (BrokerId, TopicId, &str)| {
        let (number, new) = item.split_once('>')?;
        let (partition, new) = (TopicPartition { topic, partition: number.parse().ok()? }, BrokerId::new(new.parse().ok()?));
        let now = image.partition(partition)?;
        (now.removing.contains(&absent) && now.adding.contains(&new) && now.target().contains(&new)).then_some(((partition, absent), new))
    };
    items(image, REPAIRS_KEY).filter_map(running).collect()
}

/// The replicas that repair must keep.
pub(super) fn spared(image: &MetadataImage) -> Spared {
    let still_out = |(absent, topic, number): (BrokerId, TopicId, &str)| {
        let partition = TopicPartition { topic, partition: number.parse().ok()? };
        let now = image.partition(partition)?;
        (now.replicas.contains(&absent) && !now.isr.contains(&absent)).then_some((partition, absent))
    };
    items(image, SPARED_KEY).filter_map(still_out).collect()
}

/// The records that store these repairs in place of the present ones.
pub(super) fn store_repairs(image: &MetadataImage, repairs: &Repairs) -> Vec<MetadataRecord> {
    store(image, REPAIRS_KEY, repairs.iter().map(|((tp, absent), new)| (*absent, tp.topic, format!("{}>{new}", tp.partition))))
}

/// The same for the replicas to keep.
pub(super) fn store_spared(image: &MetadataImage, spared: &Spared) -> Vec<MetadataRecord> {
    store(image, SPARED_KEY, spared.iter().map(|(tp, absent)| (*absent, tp.topic, tp.partition.to_string())))
}

fn stored<'a>(image: &'a MetadataImage, id: BrokerId, key: &str) -> Option<&'a str> {
    image.config(&ConfigResource::broker(id))?.get(key).map(|list| &**list)
}

/// The entries of one list of all nodes, each with its node and topic.
fn items<'a>(image: &'a MetadataImage, key: &'a str) -> impl Iterator<Item = (BrokerId, TopicId, &'a str)> {
    let lists = image.brokers().filter_map(move |node| Some((node.id, stored(image, node.id, key)?)));
    let topics = lists.flat_map(|(id, list)| list.split(',').map(move |topic| (id, topic))).filter_map(|(id, text)| {
        let (topic, items) = text.split_once(':')?;
        Some((id, TopicId(u128::from_str_radix(topic, 16).ok()?.to_be_bytes()), items))
    });
    topics.flat_map(|(id, topic, items)| items.split('+').map(move |item| (id, topic, item)))
}

fn store(image: &MetadataImage, key: &str, items: impl Iterator<Item = (BrokerId, TopicId, String)>) -> Vec<MetadataRecord> {
    let mut lists: BTreeMap<BrokerId, BTreeMap<TopicId, Vec<String>>> = BTreeMap::new();
    for (id, topic, item) in items {
        lists.entry(id).or_default().entry(topic).or_default().push(item);
    }
    let text = |topics: &BTreeMap<TopicId, Vec<String>>| {
        let topics = topics.iter().map(|(topic, items)| format!("{:x}:{}", u128::from_be_bytes(topic.0), items.join("+")));
        topics.collect::<Vec<_>>().join(",")
    };
    image.brokers().filter_map(|node| disks::set(image, node.id, key, lists.get(&node.id).map(text))).collect()
}
