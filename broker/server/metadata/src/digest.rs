//! The checksums by which a standby learns what has changed in the metadata, without reading all of them.

use std::hash::{DefaultHasher, Hash, Hasher};

use coreline_wire::message::import::encode;
use coreline_wire::message::site::{Digest, bucket};
use coreline_wire::message::standby::TOPIC;

use crate::{ConfigResourceKind, MetadataImage};

/// Two builds may differ in this, which costs a standby one needless read.
fn sum(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl MetadataImage {
    /// The parts of a checksum are joined by XOR, since the order of the image's maps can differ between nodes.
    pub fn digest(&self) -> Digest {
        let mut digest = Digest { rules: sum(format!("{:?}", self.client_quotas())), ..Digest::default() };
        self.security.records().iter().for_each(|record| digest.rules ^= sum(encode(record)));
        for node in self.brokers() {
            digest.defaults ^= sum((node.id.get(), node.epoch));
            digest.topics ^= sum((node.id.get(), node.epoch, node.fenced));
        }
        for topic in self.topics() {
            let closure = self.closure(topic.id).map(|closure| if &*topic.name == TOPIC { encode(&closure.run) } else { encode(closure) });
            let leaders = Vec::from_iter(topic.partitions.iter().map(|p| [p.leader.get(), p.leader_epoch.get(), p.partition_epoch]));
            digest.topics ^= sum((topic.id.0, &topic.name, closure, leaders));
        }
        for (resource, settings) in self.configs() {
            let own = sum((resource.kind as u8, &resource.name, Vec::from_iter(settings.iter())));
            match resource.kind {
                ConfigResourceKind::Topic if self.topic_by_any_name(&resource.name).is_some() => {
                    digest.settings[bucket(&resource.name)] ^= own as u32
                }
                ConfigResourceKind::Group => digest.rules ^= own,
                _ => digest.defaults ^= own,
            }
        }
        digest
    }
}
