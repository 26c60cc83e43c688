//! Bits that change between the nodes: the fault of the seeded runs, and scenes that change each bit which places a batch.

use std::cell::Cell;
use std::rc::Rc;

use coreline_dataplane::metrics::Counter;
use coreline_metadata::planted::bugs::Bug;
use coreline_storage::io::sim::Rng;
use coreline_wire::record::{BatchHeader, Origin, RawBatch};

use super::nodes::{Nodes, address};
use super::scene::{Scene, finds, play, produced, sleep_ms};

/// The bits of a batch before its magic: base offset, length and leader epoch.
const PLACE_BITS: usize = 16 * 8;

/// Changes a few bits of what a node sends next, mostly those that place a batch.
pub(super) fn change_some(nodes: &Nodes, node: usize, mut rng: Rng) {
    let (counting, mut left) = (nodes.clone(), 1 + rng.below(5));
    nodes.network().damage(&address(node), move |bytes| {
        let bit = match first_batch(bytes) {
            Some(at) if rng.percent(50) => {
                counting.count("changed places of batches");
                at * 8 + rng.below(PLACE_BITS as u64) as usize
            }
            _ if rng.percent(3) => rng.below(bytes.len() as u64 * 8) as usize,
            _ => return false,
        };
        flip(bytes, bit);
        left -= 1;
        left == 0
    });
}

fn first_batch(bytes: &[u8]) -> Option<usize> {
    let whole = |rest: &[u8]| rest.get(..BatchHeader::parse(rest).ok()?.size_bytes()).map(<[u8]>::to_vec);
    (0..bytes.len()).find(|at| whole(&bytes[*at..]).is_some_and(|batch| RawBatch::new(batch.into()).validate(Origin::Log).is_ok()))
}

/// Bit 0 is the highest of the first byte.
fn flip(bytes: &mut [u8], bit: usize) {
    bytes[bit / 8] ^= 0x80 >> (bit % 8);
}

/// Sends three records in quick succession, of which the first reaches one follower with this bit changed.
async fn produce_with_changed(scene: &Scene, bit: usize) {
    let (leader, is_changed) = (scene.replicas[0], Rc::new(Cell::new(false)));
    let noted = Rc::clone(&is_changed);
    scene.nodes.network().damage(&address(leader), move |bytes| {
        noted.set(first_batch(bytes).inspect(|at| flip(bytes, at * 8 + bit)).is_some());
        noted.get()
    });
    let mut answers = Vec::new();
    for key in ["first", "second", "third"] {
        answers.push(scene.send_batch(leader, -1, &[(key, Some(&[bit as u8]))]));
        sleep_ms(5).await;
    }
    for answer in answers {
        produced(&answer.await.unwrap()).unwrap();
    }
    assert!(is_changed.get(), "no batch has passed");
    scene.come_to_rest().await;
}

fn of_followers(scene: &Scene, counter: Counter) -> u64 {
    scene.replicas[1..].iter().map(|node| scene.counter(*node, counter)).sum()
}

#[test]
fn a_follower_refuses_a_batch_with_any_changed_bit_of_its_place() {
    let scene = || {
        play(&[], &[], async |scene| {
            for bit in (0..PLACE_BITS).rev() {
                produce_with_changed(&scene, bit).await;
                assert_eq!(of_followers(&scene, Counter::ReplicaTruncations), 0, "a batch with the changed bit {bit} was stored");
            }
            assert_eq!(of_followers(&scene, Counter::ReplicaErrors), PLACE_BITS as u64);
        });
    };
    scene();
    finds(Bug::PlacesUnchecked, "was stored", scene);
}
