//! Decides on a data directory that returns at a new address after another one has become its node. Pure.
//!
//! The other one may be its successor on purpose, or a new machine that happened to get its address. The directory gets its place back
//! if a partition waits for its records, and is never advised to be emptied while one might.

use coreline_metadata::{BrokerImage, MetadataImage};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::BrokerId;

use super::api::ApiError;

/// `marks` are the values of `last_leader` that stand for the returning directory. The node repeats its request after a
/// `DuplicateBrokerRegistration`, and ends after any other error.
pub(super) fn decide(image: &MetadataImage, successor: &BrokerImage, marks: [BrokerId; 2]) -> Result<BrokerId, ApiError> {
    let (id, address) = (successor.id, successor.node.as_ref().map_or("another address", |now| &now.address));
    let refuse = |code, rest: String| Err(ApiError::new(code, format!("another data directory has replaced this one as node {id}{rest}")));
    let held = || image.partitions().filter(|(_, partition)| partition.replicas.contains(&id));
    if !held().any(|(_, partition)| marks.contains(&partition.last_leader)) {
        let way_back = format!("To go back to this directory, stop node {id} and start it at {address} with this one");
        let may_be_needed = held().any(|(_, partition)| partition.leader == BrokerId::NONE || partition.unclean_epoch.get() >= 0);
        let other_way = match may_be_needed {
            true => "Keep it: it may have records that no other node has",
            false => "Other nodes have all its records; with an empty data directory this machine joins as a new node",
        };
        return refuse(ErrorCode::InvalidRequest, format!(". {way_back}. {other_way}"));
    }
    // A successor that runs is ended by this registration, which must cost neither records nor the majority.
    let down = image.brokers().find(|other| other.id != id && !other.is_active());
    let only_there = held().find(|(_, partition)| *partition.isr == [id] && partition.elr.is_empty());
    let condition = match (down, only_there) {
        _ if successor.fenced => return Ok(id),
        (None, None) => return Ok(id),
        (Some(down), _) => format!("node {} runs again", down.id),
        (None, Some((tp, _))) => {
            let topic = image.topic_name(tp.topic).map_or("", |name| name);
            format!("{topic}:{}, which only {address} has, is on another node (`coreline cluster move`)", tp.partition)
        }
    };
    refuse(ErrorCode::DuplicateBrokerRegistration, format!(", but only this one has all records. It takes its place back when {condition}"))
}

#[cfg(test)]
mod tests {
    use crate::api::NodeRegistration;
    use crate::testing::World;

    /// An empty directory has become node 3. Returns the registration of the old one at another address.
    fn replaced(replicas: Vec<i32>) -> (World, NodeRegistration) {
        let mut world = World::cluster(3);
        world.create_with_assignment("t", vec![replicas]);
        let (mut old, mut new) = (world.registration(3), NodeRegistration { id: None, last_epoch: -1, ..world.registration(3) });
        (old.facts.address, new.facts.directory) = ("elsewhere:9093".to_owned(), [99; 16]);
        world.fence(3);
        assert_eq!(world.start(new), Ok(3));
        (world, old)
    }

    #[test]
    fn the_only_copy_returns_at_any_address_and_an_outdated_one_does_not() {
        let (mut world, old) = replaced(vec![3]);
        assert_eq!((world.start(old), world.partition("t").leader.get()), (Ok(3), 3));
        let (mut world, old) = replaced(vec![3, 1, 2]);
        assert!(world.start(old).unwrap_err().message.unwrap().contains("Other nodes have all its records"));
    }

    #[test]
    fn a_successor_with_an_only_copy_of_its_own_is_not_pushed_out() {
        let (mut world, old) = replaced(vec![3]);
        world.create_with_assignment("newer", vec![vec![3]]);
        let why = world.start(old.clone()).unwrap_err().message.unwrap();
        assert!(why.contains("when newer:0, which only") && !why.contains("empty"), "{why}");
        world.fence(3);
        assert_eq!(world.start(old), Ok(3));
    }
}
