//! `fetch` asks every node for its latency samples, for [`analyze`].

use coreline_health::latency::samples::{NAME_CHARS_MAX, TAG};
pub use coreline_health::latency::*;
use coreline_text::figures::list;
use kafka_protocol::messages::DescribeClusterRequest;

use crate::client::{Cluster, To};
use crate::cluster::own_field;
use crate::failure::Failure;
use crate::moment::show_time;

const NOT_KEPT: &str = "keeps no latency samples; only Coreline does, and an older release needs an upgrade";

#[derive(serde::Serialize)]
struct Asked {
    #[serde(flatten)]
    window: Window,
    #[serde(flatten)]
    scope: Scope,
}

/// What a reader must know about samples of a scope that begin within their window, or about nodes that know nothing of it.
pub fn scope_note(samples: &Samples) -> Option<String> {
    let of_scope = samples.counted_since_ms().map(|ms| {
        format!(
            "The figures begin at {}, because nodes count a topic or client apart only from the first question on, until 15 minutes after \
             the last. Earlier requests are listed if they were among the slowest of their node.",
            show_time(ms)
        )
    });
    of_scope.or_else(|| not_known_note(&Vec::from_iter(samples.not_known().into_iter().filter(|node| node.is_whole))))
}

/// The sentence on nodes whose samples begin late, if there are any.
pub fn not_known_note(nodes: &[NotKnown]) -> Option<String> {
    let before = show_time(nodes.iter().map(|node| node.before_ms).max()?);
    let nodes = list(&Vec::from_iter(nodes.iter().map(|node| node.node)));
    Some(format!("The figures of node {nodes} before {before} are not known: a node keeps them for 15 minutes, and not over a restart."))
}

/// Asks every node, or through the operator socket only that one. Fails without Describe on the cluster, or if no node has samples.
/// The samples are those of [`Window::rounded`].
pub fn fetch(cluster: &mut Cluster, window: Window, scope: &Scope) -> Result<Samples, Failure> {
    let client = scope.client.as_ref().map(|id| id.chars().take(NAME_CHARS_MAX).collect());
    let (asked_until_ms, window) = (window.until_ms, window.rounded());
    let question = Asked { window, scope: Scope { topic: scope.topic.clone(), client } };
    let (nodes, missing) = ask_each_node(cluster, TAG, &question, ("the latency of requests", NOT_KEPT), |one: &NodeSamples| one.node)?;
    let mut samples = Samples { nodes, missing };
    if let Some((until_ms, asked_until_ms)) = window.until_ms.zip(asked_until_ms) {
        // A node that has started within the rounding knows nothing of the time that was asked for.
        samples.keep_to(until_ms.saturating_sub(window.last_ms), asked_until_ms);
    }
    Ok(samples)
}

/// The answers by node, and the nodes without one. `not_kept` continues a sentence about a broker that does not know the question.
pub(crate) fn ask_each_node<T: serde::de::DeserializeOwned>(
    cluster: &mut Cluster,
    tag: i32,
    question: &impl serde::Serialize,
    (what, not_kept): (&str, &str),
    node_of: impl Fn(&T) -> i32,
) -> Result<(Vec<T>, Vec<Missing>), Failure> {
    let question = serde_json::to_vec(question).expect("it has only texts and numbers");
    let ask = |cluster: &mut Cluster, to| own_field::with_nodes::<T>(cluster, &to, tag, &question, what);
    if !cluster.retry(|cluster| cluster.supports::<DescribeClusterRequest>(&To::Any))? {
        return Err(Failure::Failed(format!("the broker {not_kept}")));
    }
    let (described, first) = cluster.retry(|cluster| ask(cluster, To::Any))?;
    let (asked, is_local) = (first.as_ref().map(&node_of), cluster.is_local());
    let (mut answers, mut missing) = (Vec::from_iter(first), Vec::new());
    for broker in described.brokers.iter().filter(|broker| Some(*broker.broker_id) != asked) {
        let node = *broker.broker_id;
        let answer = if broker.is_fenced {
            Err("it is fenced: down, starting, stuck or cut off. `coreline cluster health` says more".to_owned())
        } else if is_local {
            Err("the operator socket reaches only its own node".to_owned())
        } else {
            match cluster.briefly(|cluster| ask(cluster, To::Node(node))) {
                Ok((_, Some(other))) if node_of(&other) != node => Err(format!("node {} answers at its address", node_of(&other))),
                Ok((_, answer)) => answer.ok_or_else(|| format!("it {not_kept}")),
                Err(error) => Err(error.to_string()),
            }
        };
        match answer {
            Ok(answer) => answers.push(answer),
            Err(why) => missing.push(Missing { node, why }),
        }
    }
    answers.sort_by_key(node_of);
    if answers.is_empty() { Err(Failure::Failed(format!("the broker {not_kept}"))) } else { Ok((answers, missing)) }
}
