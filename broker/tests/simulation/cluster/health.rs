//! The invariant of health: while the cluster says "healthy", every partition takes a write and serves all that was acknowledged.
//!
//! A node is asked as `coreline cluster health` asks it. After "healthy" all partitions are probed. A fault may begin right after a
//! verdict, so the node is asked again while a probe does not pass, and has to take its word back.

use std::time::Duration;

use bytes::Bytes;
use coreline_cli::health::{ASK_HEALTH, Answer, Health, TAG};
use coreline_dataplane::runtime::clock;
use coreline_storage::io::sim::Rng;
use futures_lite::future::or;
use kafka_protocol::messages::DescribeClusterRequest;

use super::client::{Client, Network};
use super::nodes::{Nodes, number};
use super::probe::Probe;

/// Longer than a node waits for the others.
const VERDICT_WITHIN: Duration = Duration::from_secs(5);
/// Pause between the questions beside a probe.
const ASKED_EVERY: Duration = Duration::from_millis(250);
/// So many further verdicts "healthy" in a row, beside a partition that does not pass, are a lie. That is two seconds if they come at once.
const VERDICTS_MAX: usize = 8;

/// Checks at random times and nodes, until it is dropped.
pub(super) async fn keep_checking(probe: Probe, longest_pause: Duration, seed: u64) {
    let mut rng = Rng::new(seed);
    loop {
        clock::sleep(Duration::from_micros(rng.below(longest_pause.as_micros() as u64))).await;
        check(&probe, rng.below(probe.nodes.all().len() as u64) as usize).await;
    }
}

/// Asks one node. True if it says "healthy" and all partitions have proved it.
pub(super) async fn check(probe: &Probe, node: usize) -> bool {
    let (nodes, mut asker) = (&probe.nodes, Client::new(&probe.nodes));
    if !says_healthy(&mut asker, node).await {
        return false;
    }
    let (mut client, amid_faults) = (Client::new(nodes), nodes.has_faults());
    for partition in probe.all_partitions() {
        let mut open = vec![partition];
        let probing = async {
            while !open.is_empty() {
                probe.attempt(&mut client, node, &mut open).await;
            }
            false
        };
        let insists = async {
            let mut timed = None;
            for _ in 0..VERDICTS_MAX {
                clock::sleep(ASKED_EVERY).await;
                timed.get_or_insert_with(|| nodes.moments().begin_timing());
                if !says_healthy(&mut asker, node).await || nodes.has_crawling_disk() {
                    return false;
                }
            }
            true
        };
        let lies = or(probing, insists).await;
        assert!(!lies, "n{} says healthy, but a partition takes no write or serves no read: {open:?}", number(node));
        if !open.is_empty() {
            nodes.count("healthy taken back");
            return false;
        }
    }
    nodes.count("healthy proved");
    nodes.add("healthy proved amid faults", amid_faults.into());
    true
}

async fn says_healthy(client: &mut Client<Nodes>, node: usize) -> bool {
    let Some(health) = verdict(client, node).await else { return false };
    client.network.count(health.state());
    health.healthy
}

/// `None` if the node does not answer.
pub(super) async fn verdict(client: &mut Client<Nodes>, node: usize) -> Option<Health> {
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(TAG, Bytes::from_static(ASK_HEALTH));
    let address = client.network.addresses().swap_remove(node);
    let response = client.call(&address, 1, &request, VERDICT_WITHIN).await.ok()?;
    let health = serde_json::from_slice::<Answer>(&response.unknown_tagged_fields[&TAG]).unwrap().health.unwrap();
    tracing::info!("n{} says {health:?}", number(node));
    Some(health)
}
