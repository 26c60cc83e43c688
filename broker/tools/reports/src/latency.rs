//! `fetch` asks every node for its latency samples, for [`analyze`].

use coreline_health::latency::samples::{NAME_CHARS_MAX, TAG};
pub use coreline_health::latency::*;
use kafka_protocol::messages::DescribeClusterRequest;

use crate::client::{Cluster, To};
use crate::cluster::own_field;
use crate::failure::Failure;

const NOT_KEPT: &str = "keeps no latency samples; only Coreline does, and an older release needs an upgrade";

#[derive(serde::Serialize)]
struct Asked {
    #[serde(flatten)]
    window: Window,
    #[serde(flatten)]
    scope: Scope,
}

/// What a reader must know about samples of a scope that begin within their window.
pub fn scope_note(samples: &Samples) -> Option<String> {
    samples.counted_since_ms().map(|ms| {
        format!(
            "The figures begin at {}, because nodes count a topic or client apart only from the first question on, until 15 minutes after \
             the last. Earlier requests are listed if they were among the slowest of their node.",
            crate::moment::show_time(ms)
        )
    })
}

/// Asks every node, or through the operator socket only that one. Fails without Describe on the cluster, or if no node has samples.
pub fn fetch(cluster: &mut Cluster, window: Window, scope: &Scope) -> Result<Samples, Failure> {
    let client = scope.client.as_ref().map(|id| id.chars().take(NAME_CHARS_MAX).collect());
    let question = Asked { window, scope: Scope { topic: scope.topic.clone(), client } };
    let question = serde_json::to_vec(&question).expect("it has only texts and numbers");
    let ask = |cluster: &mut Cluster, to| own_field::with_nodes::<NodeSamples>(cluster, &to, TAG, &question, "the latency of requests");
    if !cluster.retry(|cluster| cluster.supports::<DescribeClusterRequest>(&To::Any))? {
        return Err(Failure::Failed(format!("the broker {NOT_KEPT}")));
    }
    let (described, first) = cluster.retry(|cluster| ask(cluster, To::Any))?;
    let (asked, is_local) = (first.as_ref().map(|samples| samples.node), cluster.is_local());
    let mut all = Samples { nodes: Vec::from_iter(first), missing: Vec::new() };
    for broker in described.brokers.iter().filter(|broker| Some(*broker.broker_id) != asked) {
        let node = *broker.broker_id;
        let answer = if broker.is_fenced {
            Err("it is fenced: down, starting, stuck or cut off. `coreline cluster health` says more".to_owned())
        } else if is_local {
            Err("the operator socket reaches only its own node".to_owned())
        } else {
            match cluster.briefly(|cluster| ask(cluster, To::Node(node))) {
                Ok((_, Some(other))) if other.node != node => Err(format!("node {} answers at its address", other.node)),
                Ok((_, samples)) => samples.ok_or_else(|| format!("it {NOT_KEPT}")),
                Err(error) => Err(error.to_string()),
            }
        };
        match answer {
            Ok(samples) => all.nodes.push(samples),
            Err(why) => all.missing.push(Missing { node, why }),
        }
    }
    all.nodes.sort_by_key(|samples| samples.node);
    if all.nodes.is_empty() { Err(Failure::Failed(format!("the broker {NOT_KEPT}"))) } else { Ok(all) }
}
