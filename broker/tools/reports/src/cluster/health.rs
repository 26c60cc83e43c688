//! Asks a broker for its verdict on the cluster's health, and checks that clients here reach every node.

use super::facts;
use super::state::ask_coreline;
use crate::client::{ClientError, Cluster, To};
use crate::health::{ASK_HEALTH, ASK_NODE, Health, Symptom};

/// The verdict, with a problem for each node that does not answer at its address.
pub fn look(cluster: &mut Cluster) -> Result<Health, ClientError> {
    let asked = cluster.retry(|cluster| ask_coreline(cluster, &To::Any, ASK_HEALTH))?;
    let Some((described, Some(mut health))) = asked.map(|(described, answer)| (described, answer.and_then(|answer| answer.health))) else {
        return facts::judge_from_outside(cluster);
    };
    let is_local = cluster.is_local();
    // A single node has just answered, and its address may be meant for another network.
    for node in described.brokers.iter().filter(|_| health.brokers > 1 && !is_local) {
        let (id, next) = (*node.broker_id, "check that it runs, and that its advertised.listeners lead to it from here");
        let what = match cluster.briefly(|cluster| ask_coreline(cluster, &To::Node(id), ASK_NODE)) {
            Err(_) if health.problems.iter().any(|known| known.what.starts_with(&format!("node {id} cannot work"))) => continue,
            Err(error) => {
                let what = format!("node {id} does not answer: ");
                // The broker has said the same.
                health.unknown.retain(|known| !known.what.starts_with(&what));
                format!("{what}{error}")
            }
            Ok(Some((other, _))) if other.cluster_id != described.cluster_id => {
                format!("another cluster answers at the address of node {id}")
            }
            Ok(Some((_, Some(other)))) if other.node != id => format!("node {} answers at the address of node {id}", other.node),
            Ok(_) => continue,
        };
        health.healthy = false;
        health.problems.push(Symptom::WrongAddress.finding(what, next));
    }
    Ok(health)
}
