//! Sends clients to other nodes: to a partition's current leader (KIP-951), and to a follower in their rack (KIP-392).

use coreline_wire::TopicPartition;
use coreline_wire::ids::BrokerId;
use coreline_wire::message::current_leader::{LeaderIdAndEpoch, NodeEndpoint};
use coreline_wire::primitive::WireString;

use crate::metadata::MetadataImage;
use crate::partition::messages::{CurrentLeader, Source};
use crate::request::RequestContext;
use crate::shard::Shard;

/// The leaders that the partitions of a response name, in the order of their ids.
#[derive(Debug, Default)]
pub(super) struct NamedLeaders(Vec<BrokerId>);

impl NamedLeaders {
    /// Adds a leader and returns the partition's field for it.
    pub(super) fn name(&mut self, leader: CurrentLeader) -> LeaderIdAndEpoch {
        if let Err(at) = self.0.binary_search(&leader.id) {
            self.0.insert(at, leader.id);
        }
        LeaderIdAndEpoch { leader_id: leader.id.get(), leader_epoch: leader.epoch.get() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Passes on [`NamedLeaders::endpoints`].
    #[inline(always)]
    pub(super) fn with_endpoints(&self, shard: &Shard, ctx: &RequestContext, write: impl FnOnce(&[NodeEndpoint])) {
        if self.0.is_empty() { write(&[]) } else { write(&self.endpoints(shard, ctx)) }
    }

    /// The addresses of those that are other nodes, on the listener that the client uses.
    pub(super) fn endpoints(&self, shard: &Shard, ctx: &RequestContext) -> Vec<NodeEndpoint> {
        let endpoint = |id: &BrokerId| {
            let image = shard.image();
            let broker = image.broker(*id)?;
            let endpoint = broker.endpoint(&ctx.connection.listener)?;
            let rack = broker.rack.as_ref().map(|rack| WireString::from(rack.to_string()));
            Some(NodeEndpoint { node_id: id.get(), host: endpoint.host.clone().into(), port: endpoint.port.into(), rack })
        };
        self.0.iter().filter(|id| **id != shard.node_id()).filter_map(endpoint).collect()
    }
}

/// The replicas that may answer a consumer in `rack`, which is empty if it names none.
pub(super) fn source(shard: &Shard, image: &MetadataImage, id: TopicPartition, rack: &str) -> Source {
    if rack.is_empty() {
        return Source::Leader;
    }
    // A follower answers whatever its own setting is, because the leader's setting has sent the consumer there.
    Source::InSync { nearby: shard.config.replica_selector_class.as_ref().and_then(|_| nearby(image, id, rack)) }
}

/// A follower in sync in `rack`, unless the leader is there.
fn nearby(image: &MetadataImage, id: TopicPartition, rack: &str) -> Option<BrokerId> {
    let partition = image.partition(id)?;
    let is_near = |id: &BrokerId| image.broker(*id).is_some_and(|node| node.rack.as_deref() == Some(rack) && !node.fenced && !node.leaving);
    if is_near(&partition.leader) { None } else { partition.isr.iter().copied().find(is_near) }
}
