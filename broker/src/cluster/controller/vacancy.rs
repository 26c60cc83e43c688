//! Decides which node an empty data directory without a node id replaces, where addresses may have changed hands. Pure.
//!
//! Its address is only a hint. It never replaces a node whose directory is seen to run, and once nodes have moved, it replaces the one
//! that is missing from a complete `--join`. If the choice proves wrong, the old directory can take its place back.

use std::collections::{BTreeMap, BTreeSet};

use coreline_dataplane::peer::Hello;
use coreline_metadata::{BrokerImage, MetadataImage, NodeFacts};
use coreline_wire::ids::BrokerId;

use crate::controller::addresses;
use crate::controller::api::NodeRegistration;

/// Who runs where, as the quorum's leader has found it.
pub(super) struct Census {
    /// The addresses of the leader's `--join`.
    pub(super) join: BTreeSet<String>,
    /// The leader itself.
    pub(super) own: Hello,
    /// The nodes that have answered, by the address that was dialled.
    pub(super) answers: BTreeMap<String, Hello>,
    /// The members of the quorum that answer the leader.
    pub(super) following: BTreeSet<u64>,
}

/// The place of an empty node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Vacancy {
    /// That of the stopped node at its address, or else a new one: `broker/server/controller/src/registration.rs` decides.
    ByAddress,
    /// That of this node.
    Of(BrokerId),
    /// It has to ask again; the sentence says why.
    Unclear(String),
}

/// False if an empty node at this address is a new node, whatever a census would find.
pub(super) fn is_possible(image: &MetadataImage, address: &str) -> bool {
    nodes(image).any(|(broker, facts)| facts.address == address || broker.fenced)
}

/// Decides for the empty node of this registration.
pub(super) fn decide(image: &MetadataImage, empty: &NodeRegistration, census: &Census) -> Vacancy {
    let running = || census.answers.values().chain([&census.own]);
    let addresses_of = |facts: &NodeFacts| -> Vec<&str> {
        running().filter(|hello| hello.directory == facts.directory).map(|hello| hello.address.as_str()).collect()
    };
    let has_predecessor = nodes(image).any(|(_, facts)| facts.address == empty.facts.address);
    let is_listed = census.join.iter().any(|listed| census.answers.get(listed).is_some_and(|it| it.incarnation == empty.incarnation));
    let is_in_complete_list = is_listed && census.join.len() == nodes(image).count();
    if !has_predecessor && !is_in_complete_list {
        return Vacancy::ByAddress;
    }
    for (broker, facts) in nodes(image) {
        let id = broker.id;
        let found = addresses_of(facts);
        if let Some(address) = found.first().filter(|_| !found.contains(&facts.address.as_str())) {
            return Vacancy::Unclear(format!("node {id} has moved from {} to {address}, and registers first", facts.address));
        }
        // The controller can remember what a replaced directory had only for partitions that it knows to be without a leader.
        if found.is_empty() && !broker.fenced && !census.following.contains(&facts.member) {
            return Vacancy::Unclear(format!("node {id} does not answer, and is not fenced yet"));
        }
    }
    if has_predecessor {
        return Vacancy::ByAddress;
    }
    // Another empty node at the address of a missing one takes that place.
    let is_claimed = |facts: &NodeFacts| running().any(|hello| hello.node_id == BrokerId::NONE && hello.address == facts.address);
    let mut missing = nodes(image).filter(|(broker, facts)| broker.fenced && addresses_of(facts).is_empty() && !is_claimed(facts));
    let lost = missing.find(|(broker, _)| !image.is_decommissioning(broker.id) && addresses::have_changed_since(image, broker.epoch));
    let silent = census.join.iter().find(|listed| !census.answers.contains_key(*listed));
    match (lost, silent) {
        (None, _) => Vacancy::ByAddress,
        (Some((broker, _)), None) => Vacancy::Of(broker.id),
        (Some(_), Some(address)) => Vacancy::Unclear(format!(
            "nodes have changed their addresses, and it is not known which one this empty node replaces until {address} answers. To \
             decide now, start it with --node-id"
        )),
    }
}

fn nodes(image: &MetadataImage) -> impl Iterator<Item = (&BrokerImage, &NodeFacts)> {
    image.brokers().filter_map(|broker| Some((&**broker, broker.node.as_ref()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::testing::World;

    /// Stands for an empty node in a list of who runs where.
    const EMPTY: i32 = 0;

    fn address(host: i32) -> String {
        format!("n{host}:9093")
    }

    /// Nodes 2 and 3 of so many are stopped. Node N had host N.
    fn two_stopped(count: i32) -> World {
        let mut world = World::cluster(count);
        world.fence(2);
        world.fence(3);
        world
    }

    fn register_at(world: &mut World, id: i32, host: i32) {
        let mut node = world.registration(id);
        node.facts.address = address(host);
        assert_eq!(world.start(node), Ok(id));
    }

    /// The place of the last of `running`, which has pairs of node and host. Node 1 leads.
    fn place(world: &mut World, join: &[i32], running: &[(i32, i32)]) -> Vacancy {
        let hello = |(id, host): (i32, i32)| {
            let empty = Hello::new(address(host), [host as u8; 16], 1);
            let known = world.image.broker(BrokerId::new(id)).and_then(|broker| broker.node.as_ref());
            known.map_or(empty.clone(), |facts| Hello { node_id: BrokerId::new(id), directory: facts.directory, ..empty })
        };
        let census = Census {
            join: join.iter().copied().map(address).collect(),
            own: hello(running[0]),
            answers: running.iter().map(|pair| (address(pair.1), hello(*pair))).collect(),
            following: BTreeSet::new(),
        };
        let host = running[running.len() - 1].1;
        let mut empty = NodeRegistration { id: None, incarnation: [host as u8; 16], ..world.registration(99) };
        empty.facts.address = address(host);
        decide(&world.image, &empty, &census)
    }

    #[track_caller]
    fn waits(place: &Vacancy, part: &str) {
        assert!(matches!(place, Vacancy::Unclear(why) if why.contains(part)), "{place:?}");
    }

    #[test]
    fn an_empty_node_waits_for_the_node_whose_address_it_has_and_then_replaces_the_missing_one() {
        // Node 3 has the address of node 2, or one that nobody had.
        for host in [2, 7] {
            let mut world = two_stopped(3);
            let running = [(1, 1), (3, host), (EMPTY, 3)];
            waits(&place(&mut world, &[1, host, 3], &running), "node 3 has moved from n3:9093");
            register_at(&mut world, 3, host);
            assert_eq!(place(&mut world, &[1, host, 3], &running), Vacancy::Of(BrokerId::new(2)));
        }
    }

    #[test]
    fn the_leader_is_not_replaced_before_it_has_registered() {
        let mut world = two_stopped(3);
        world.fence(1);
        waits(&place(&mut world, &[1, 2, 3], &[(1, 2), (3, 3), (EMPTY, 1)]), "node 1 has moved");
    }

    #[test]
    fn without_a_move_the_address_decides() {
        let mut world = two_stopped(3);
        assert_eq!(place(&mut world, &[1, 2, 3], &[(1, 1), (EMPTY, 3)]), Vacancy::ByAddress);
        world.join(3);
        assert_eq!(place(&mut world, &[1, 7, 3], &[(1, 1), (3, 3), (EMPTY, 7)]), Vacancy::ByAddress);
    }

    #[test]
    fn an_added_node_replaces_nobody() {
        let mut world = two_stopped(3);
        register_at(&mut world, 3, 2);
        let running = [(1, 1), (3, 2), (EMPTY, 7)];
        assert_eq!(place(&mut world, &[1, 2, 3], &running), Vacancy::ByAddress, "the list does not name it");
        assert_eq!(place(&mut world, &[1, 2, 3, 7], &running), Vacancy::ByAddress, "the list has grown");
    }

    #[test]
    fn a_silent_address_may_be_that_of_the_missing_node() {
        let mut world = two_stopped(5);
        world.fence(5);
        register_at(&mut world, 3, 2);
        let join = [1, 2, 3, 4, 5];
        waits(&place(&mut world, &join, &[(1, 1), (3, 2), (4, 4), (EMPTY, 3)]), "until n5:9093 answers");
        let with_two_lost = [(1, 1), (3, 2), (4, 4), (EMPTY, 5), (EMPTY, 3)];
        assert_eq!(place(&mut world, &join, &with_two_lost), Vacancy::Of(BrokerId::new(2)));
        register_at(&mut world, 2, 5);
        assert_eq!(place(&mut world, &join, &[(1, 1), (3, 2), (4, 4), (2, 5), (EMPTY, 3)]), Vacancy::Of(BrokerId::new(5)));
    }

    #[test]
    fn nobody_is_replaced_while_a_dead_node_still_counts_as_a_leader() {
        let mut world = World::cluster(3);
        world.fence(3);
        waits(&place(&mut world, &[1, 2, 3], &[(1, 1), (EMPTY, 3)]), "node 2 does not answer");
    }
}
