//! Trials with nodes that are far apart: relays delay each new connection between them, and all bytes.

use std::time::Duration;

use coreline_testkit::nodes::Cluster;
use coreline_testkit::probe::free_port;
use coreline_testkit::relay::Relay;

use crate::CORELINE;

#[test]
fn a_controller_is_elected_although_connecting_takes_longer_than_an_election() {
    fail_over(Duration::from_millis(450), Duration::ZERO, 300);
}

#[test]
fn a_longer_election_timeout_allows_a_longer_round_trip() {
    fail_over(Duration::ZERO, Duration::from_millis(160), 900);
}

fn fail_over(connecting: Duration, round_trip: Duration, election_timeout_ms: u32) {
    let mut cluster = Cluster::empty(CORELINE);
    let inner = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let outer = inner.clone().map(|to| Relay { connecting, one_way: round_trip / 2, ..Relay::default() }.to(to));
    for (inner, advertised) in inner.iter().zip(&outer) {
        let settings = [
            format!("cluster.listen={inner}"),
            format!("cluster.advertise={advertised}"),
            format!("cluster.join={}", outer.join(",")),
            format!("cluster.election.timeout.ms={election_timeout_ms}"),
        ];
        cluster.arguments = settings.into_iter().flat_map(|setting| ["--set".to_owned(), setting]).collect();
        let node = cluster.add();
        cluster.spawn(node);
    }
    cluster.wait_until_whole();
    cluster.wait_for("a topic", |cluster| cluster.try_coreline(0, &["topic", "create", "far", "--if-not-exists"], ""));
    if !round_trip.is_zero() {
        cluster.wait_for("a delayed link to show as a slow follower", |cluster| {
            cluster.try_coreline(0, &["produce", "far"], "x")?;
            let said = cluster.try_coreline(0, &["cluster", "latency", "--last", "1s"], "")?;
            if said.contains("waiting for the follower on node") { Ok(()) } else { Err(said) }
        });
    }
    let controller = cluster.controller();
    cluster.kill(&[controller]);
    let next = cluster.controller();
    cluster.wait_for("a change", |cluster| cluster.try_coreline(next, &["config", "set", "topic", "far", "retention.ms=-1"], ""));
}
