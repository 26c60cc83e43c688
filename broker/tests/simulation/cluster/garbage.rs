//! A scene in which the nodes get seeded garbage on the port between them. None may panic, end, or stop serving.
//!
//! Lengths go up to 2^64, so an allocation by an announced length would end the test. Well-formed votes and entries of the quorum are left
//! out: Raft believes them, which is why the port must be protected.

use std::time::Duration;

use bytes::Bytes;
use coreline_broker::quorum::network::Message;
use coreline_dataplane::peer::{Hello, Identity, Link, Peers, Purpose};
use coreline_dataplane::runtime::{ShardId, clock};
use coreline_storage::io::sim::Rng;
use coreline_wire::cluster::frame::{HEADER_BYTES, seal};

use super::client::{Client, Network};
use super::nodes::{State, address};
use super::replicas::newest_image;
use super::scene::{TOPIC, play};

const FRAMES: usize = 3_000;

/// Mostly small numbers, which choose variants and short lists, between names that the cluster knows and extreme numbers.
fn body(rng: &mut Rng, begin: &[u8], topic: &[u8]) -> Vec<u8> {
    let mut body = begin.to_vec();
    for _ in 0..rng.below(60) {
        match rng.below(20) {
            0..=11 => body.push(rng.below(3) as u8),
            12..=13 => body.push(rng.below(24) as u8),
            14 => body.push(rng.next_u64() as u8),
            15 => body.extend(topic),
            16 => body.extend([&[TOPIC.len() as u8], TOPIC.as_bytes()].concat()),
            17 => body.extend([0xfe + rng.below(2) as u8, 0xff, 0xff, 0xff, 0x0f]),
            _ => body.extend([&[0xfe + rng.below(2) as u8][..], &[0xff; 8], &[1]].concat()),
        }
    }
    body
}

/// Sends a frame whose header is wrong now and then. False if the connection has ended.
async fn send(link: &Link, rng: &mut Rng, kind: u16, body: &[u8]) -> bool {
    let mut frame = [&[0; HEADER_BYTES], body].concat();
    seal(&mut frame, kind, 0, if rng.percent(2) { rng.below(1 << 29) as usize } else { 0 });
    if rng.percent(3) {
        frame[rng.below(HEADER_BYTES as u64) as usize] ^= 1 << rng.below(8);
    }
    let is_sent = link.transport().send(&[std::io::IoSlice::new(&Bytes::from(frame))], false).is_ok();
    is_sent && matches!(clock::within(Duration::from_millis(5), link.receive()).await, Some(Ok(_)))
}

#[test]
fn garbage_from_another_node_ends_no_node() {
    play(&[], &[], async |scene| {
        let (leader, image) = (scene.replicas[0], newest_image(&scene.nodes).unwrap());
        scene.produce(leader, -1, 10).await.unwrap();
        let (topic, mut rng) = (image.topic_id(TOPIC).unwrap().0, Rng::new(coreline_dataplane::random::number().unwrap()));
        let shards = image.broker((leader as i32).into()).unwrap().node.as_ref().unwrap().shards;
        // It poses as a follower, so that its subscriptions reach the partition.
        let (cluster_id, node_id) = (image.cluster_id.to_string(), (scene.replicas[1] as i32).into());
        let hello = Hello {
            cluster_id,
            node_id,
            broker_epoch: image.broker(node_id).unwrap().epoch,
            ..Hello::new("stranger:9093".into(), [7; 16], 1)
        };
        let peers = Peers::new(ShardId(0), Identity::new(hello), scene.nodes.network().of_shards("stranger:9093", 1).remove(0));
        scene.nodes.network().set_latency(Duration::from_micros(100));
        let (mut sent, mut answered) = (0, 0);
        while sent < FRAMES {
            // A request to the controller, a subscription of the partition, and a piece of a snapshot begin like this.
            let subscription = [&[0, 0, 1, 0, 1][..], &topic, &[0, 0]].concat();
            let (purpose, kind, node, shard, begin) = match rng.below(5) {
                0 | 1 => (Purpose::Control, 2, scene.outsider, 0, vec![3, rng.below(20) as u8]),
                2 | 3 => (Purpose::Replica, 100, leader, rng.below(shards.into()) as u16, subscription),
                _ => (Purpose::Quorum, 3, leader, 0, vec![3, 0]),
            };
            let link = peers.dial(&address(node), purpose, shard).await.unwrap();
            loop {
                let begin = if rng.percent(75) { &begin[..] } else { &[] };
                let body = body(&mut rng, begin, &topic);
                let is_raft =
                    matches!(postcard::from_bytes(&body), Ok(Message::Append { .. } | Message::Vote { .. } | Message::HandOver { .. }));
                sent += 1;
                if purpose == Purpose::Quorum && is_raft || !send(&link, &mut rng, kind, &body).await {
                    break;
                }
                answered += 1;
            }
        }
        assert!(answered > FRAMES / 10, "only {answered} frames were well-formed");
        for node in scene.nodes.all() {
            assert_eq!(scene.nodes.state(node), State::Ready);
            Client::new(&scene.nodes).metadata(&scene.nodes.addresses()[node]).await.unwrap();
        }
        Client::new(&scene.nodes).create_topic("afterwards", 1, 1, &[]).await.unwrap();
    });
}
