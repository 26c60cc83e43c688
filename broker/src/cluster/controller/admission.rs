//! Decides whether a node that registers is new enough, and may go on with its metadata log. Pure.
//!
//! A log that has lost a vote or an entry must not vote under its old member id.

use coreline_dataplane::peer::Hello;
use coreline_metadata::{MetadataImage, feature};

use crate::controller::api::NodeRegistration;

/// Why the node's release cannot take part, if it cannot.
pub(in crate::cluster) fn is_too_old(image: &MetadataImage, node: &Hello) -> Option<&'static str> {
    if image.has_level(feature::STANDBY, 1) && !node.has_forecasts() {
        return Some("the cluster is at standby.version 1, which this node's release lacks: install the release of the other nodes");
    }
    ((image.has_level(feature::SAFETY, 1) || image.has_deletion_records()) && !node.has_safety())
        .then_some("the cluster is at safety.version 1, which this node's release lacks: install the release of the other nodes")
}

/// Why the node's log must be replaced, if it must. `generations` are that of the node's log and that of the leader's.
pub(in crate::cluster) fn log_is_outdated(image: &MetadataImage, node: &NodeRegistration, generations: (u64, u64)) -> Option<&'static str> {
    let known =
        image.brokers().find_map(|broker| Some((broker, broker.node.as_ref().filter(|was| was.directory == node.facts.directory)?)));
    match known {
        _ if generations.0 != generations.1 => Some("it is from before `coreline cluster recover`"),
        Some((broker, _)) if node.last_epoch < broker.directory_epochs.served => Some("the data directory is an older copy"),
        Some((_, was)) if was.member == node.facts.member => None,
        _ => Some("the cluster knows another one for this node"),
    }
}

#[cfg(test)]
mod tests {
    use coreline_metadata::record::MetadataRecord;
    use coreline_metadata::replay::replay_batch;
    use coreline_metadata::{MetadataDelta, NodeFacts};
    use coreline_wire::ids::BrokerId;

    use super::*;

    #[test]
    fn only_the_log_that_the_cluster_has_last_seen_goes_on() {
        let id = BrokerId::new(2);
        let facts = NodeFacts { member: 7, directory: [1; 16], boot_id: [0; 16], address: "n2:9093".into(), shards: 1 };
        let register = |epoch| MetadataRecord::RegisterNode {
            id,
            incarnation: [epoch as u8; 16],
            epoch,
            endpoints: vec![],
            rack: None,
            facts: facts.clone().into(),
        };
        let mut image = MetadataImage::empty();
        let records = [register(3), register(5), MetadataRecord::UnfenceBroker { id, epoch: 5 }, register(8)];
        replay_batch(&mut image, &mut MetadataDelta::default(), &records);
        for (last_epoch, member, generation, outdated) in
            [(8, 7, 0, false), (5, 7, 0, false), (3, 7, 0, true), (8, 6, 0, true), (8, 7, 1, true)]
        {
            let node = NodeRegistration {
                id: Some(id),
                cluster_id: String::new(),
                incarnation: [9; 16],
                endpoints: vec![],
                rack: None,
                facts: NodeFacts { member, ..facts.clone() },
                last_epoch,
                clean: true,
                damaged: vec![],
            };
            assert_eq!(log_is_outdated(&image, &node, (0, generation)).is_some(), outdated, "{last_epoch} {member} {generation}");
        }
    }
}
