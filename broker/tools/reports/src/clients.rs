//! `fetch` asks every node for its clients, and adds them up.

pub use coreline_health::clients::*;
use coreline_health::latency::Missing;
use coreline_health::latency::samples::NAME_CHARS_MAX;
use kafka_protocol::messages::DescribeClusterRequest;

use crate::client::{Cluster, To};
use crate::cluster::own_field;
use crate::failure::Failure;
use crate::moment::show_time;

const NOT_KEPT: &str = "keeps no list of clients; only Coreline does, and an older release needs an upgrade";

/// Asks every node or `only` one, or through the operator socket its own. Fails without Describe on the cluster, or if no node answers.
pub fn fetch(cluster: &mut Cluster, question: &Question, only: Option<i32>) -> Result<List, Failure> {
    // As the nodes cut the names of their clients. A longer topic is none either way.
    let cut = |name: &Option<String>, chars| name.as_ref().map(|name| name.chars().take(chars).collect());
    let [client_id, user] = [&question.client_id, &question.user].map(|name| cut(name, NAME_CHARS_MAX));
    let asked = Question { client_id, user, topic: cut(&question.topic, 250), ..question.clone() };
    let asked = serde_json::to_vec(&asked).expect("it has only texts and numbers");
    let ask = |cluster: &mut Cluster, to| own_field::with_nodes::<NodeClients>(cluster, &to, TAG, &asked, "the list of clients");
    if !cluster.retry(|cluster| cluster.supports::<DescribeClusterRequest>(&To::Any))? {
        return Err(Failure::Failed(format!("the broker {NOT_KEPT}")));
    }
    let (described, first) = cluster.retry(|cluster| ask(cluster, To::Any))?;
    let is_wanted = |node: i32| only.is_none_or(|only| only == node);
    let (first_node, is_local) = (first.as_ref().map(|answer| answer.node), cluster.is_local());
    let (mut nodes, mut missing) = (Vec::from_iter(first.filter(|answer| is_wanted(answer.node))), Vec::new());
    for broker in described.brokers.iter().filter(|broker| Some(*broker.broker_id) != first_node && is_wanted(*broker.broker_id)) {
        let node = *broker.broker_id;
        let answer = if broker.is_fenced {
            Err("it is fenced: down, starting, stuck or cut off. `coreline cluster health` says more".to_owned())
        } else if is_local {
            Err("the operator socket reaches only its own node".to_owned())
        } else {
            match cluster.briefly(|cluster| ask(cluster, To::Node(node))) {
                Ok((_, Some(other))) if other.node != node => Err(format!("node {} answers at its address", other.node)),
                Ok((_, answer)) => answer.ok_or_else(|| format!("it {NOT_KEPT}")),
                Err(error) => Err(error.to_string()),
            }
        };
        match answer {
            Ok(answer) => nodes.push(answer),
            Err(why) => missing.push(Missing { node, why }),
        }
    }
    nodes.sort_by_key(|answer| answer.node);
    match (&nodes[..], &missing[..], only) {
        ([], [], Some(node)) => Err(Failure::Failed(format!("node {node} is not in this cluster; see `coreline cluster nodes`"))),
        ([], [], None) => Err(Failure::Failed(format!("the broker {NOT_KEPT}"))),
        ([], [first, ..], _) => Err(Failure::Failed(unknown(first))),
        _ => Ok(List::of(nodes, missing, question, show_time)),
    }
}

/// The sentence for a node that has not answered, without a capital or a full stop.
pub fn unknown(Missing { node, why }: &Missing) -> String {
    format!("the clients of node {node} are not known: {why}")
}

/// How long ago a time was, such as `40 s ago`.
pub fn ago(ms: i64) -> String {
    match crate::now_ms().saturating_sub(ms).max(0) / 1_000 {
        seconds @ ..120 => format!("{seconds} s ago"),
        seconds @ ..7_200 => format!("{} min ago", seconds / 60),
        seconds => format!("{} h ago", seconds / 3_600),
    }
}
