//! A trial in which a node is deaf, mute or cut off from the others, while clients still reach it.

use std::time::Duration;

use coreline_testkit::client::Network;
use coreline_testkit::machine::skipped;
use coreline_testkit::namespaces::{Namespaces, on_own_thread};
use coreline_testkit::needs;
use coreline_testkit::nodes::Cluster;

use crate::CORELINE;
use crate::failover::plain_leader;
use crate::times::{judge, rounds};
use coreline_testkit::traffic::Traffic;

#[test]
#[ignore = "long: the simulation has its twin, `a_cluster_keeps_its_promises`"]
fn a_leader_that_is_deaf_mute_or_cut_off_loses_nothing() {
    needs!("ip", "nft", "nsenter", "unshare");
    on_own_thread(trial);
}

fn trial() {
    let mut cluster = Cluster::with_real_timeouts(CORELINE);
    match Namespaces::enter(3) {
        Ok(namespaces) => cluster.namespaces = Some(namespaces),
        Err(why) => return skipped(&format!("this machine allows no network namespaces with nft: {why}")),
    }
    cluster.found(3);
    let mut traffic = Traffic::start(&mut cluster);
    let (mut writes, mut whole) = (Vec::new(), Vec::new());
    let faults = [("deaf", true, false), ("mute", false, true), ("cut off", true, true)];
    let first = cluster.rng.below(2);
    for round in 0..rounds(3) {
        let (fault, deaf, mute) = faults[round as usize % 3];
        let node = if (first + round).is_multiple_of(2) { plain_leader(&mut cluster) } else { cluster.controller() };
        cluster.note(node, fault);
        for other in (0..3).filter(|other| *other != node) {
            let links = [deaf.then_some((other, node)), mute.then_some((node, other))];
            links.into_iter().flatten().for_each(|(from, to)| cluster.namespaces.as_ref().unwrap().cut(from, to));
        }
        let since = cluster.sockets.now();
        writes.push(traffic.wait_for_writes(&mut cluster, since));
        traffic.wait_for_progress(&mut cluster);
        cluster.note(node, "healed");
        cluster.namespaces.as_ref().unwrap().heal();
        let since = cluster.sockets.now();
        cluster.wait_until_whole();
        whole.push(cluster.sockets.now() - since);
    }
    judge("writes again after links are cut", writes, Duration::from_secs(8));
    judge("whole again after links heal", whole, Duration::from_secs(10));
    traffic.finish(&mut cluster);
}
