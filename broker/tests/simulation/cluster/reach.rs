//! The controller loses its link to one node, and a voter that reaches both takes over.

use std::time::Duration;

use coreline_metadata::planted::bugs::Bug;

use super::client::Network;
use super::nodes::address;
use super::replicas::newest_image;
use super::scene::{finds, play, sleep_ms};

fn cut_off_a_voter(dialling_ms: u64) {
    play(&[], &[], async move |scene| {
        let nodes = &scene.nodes;
        let [.., voter] = scene.replicas;
        nodes.all().for_each(|node| nodes.network().delay_dialling(&address(node), Duration::from_millis(dialling_ms)));
        // The connections of the first election would otherwise serve the next.
        sleep_ms(3_000).await;
        nodes.network().cut(&address(scene.outsider), &address(voter));
        nodes.network().cut(&address(voter), &address(scene.outsider));
        let deadline = nodes.now() + Duration::from_secs(15);
        for live in [4, 5] {
            while newest_image(nodes).unwrap().live_brokers().count() != live {
                assert!(nodes.now() < deadline, "the node stays fenced where dialling takes {dialling_ms} ms");
                sleep_ms(10).await;
            }
        }
        assert_ne!(newest_image(nodes).unwrap().controller_id.get() as usize, scene.outsider);
    });
}

#[test]
fn the_node_returns_also_where_a_connection_takes_longer_than_an_election() {
    [0, 400, 600, 1_000].into_iter().for_each(cut_off_a_voter);
    finds(Bug::QuorumWonBack, "stays fenced", || cut_off_a_voter(1_000));
}
