//! Asks every node for its rates, and for the history of rates and lags.

use coreline_health::activity::{Activity, NodeActivity, Subject, TAG};
use coreline_health::latency::Missing;

use crate::client::{ClientError, Cluster, To};
use crate::cluster::own_field;

const NOT_KEPT: &str = "it runs an older release, which keeps no rates";

/// Fails only if the node that is asked first does.
pub fn fetch(cluster: &mut Cluster, subject: &Subject) -> Result<Activity, ClientError> {
    let question = serde_json::to_vec(subject).expect("it has only a text");
    let ask = |cluster: &mut Cluster, to| own_field::with_nodes::<NodeActivity>(cluster, &to, TAG, &question, "rates and lags");
    let (described, first) = ask(cluster, To::Any)?;
    let asked = first.as_ref().map(|activity| activity.node);
    let mut all = Activity { cluster_id: described.cluster_id.to_string(), nodes: Vec::from_iter(first), missing: Vec::new() };
    for node in
        described.brokers.iter().filter(|broker| !broker.is_fenced).map(|broker| *broker.broker_id).filter(|node| Some(*node) != asked)
    {
        let answer = match cluster.briefly(|cluster| ask(cluster, To::Node(node))) {
            Ok((_, Some(other))) if other.node != node => Err(format!("node {} answers at its address", other.node)),
            Ok((_, activity)) => activity.ok_or_else(|| NOT_KEPT.to_owned()),
            Err(error) => Err(error.to_string()),
        };
        match answer {
            Ok(activity) => all.nodes.push(activity),
            Err(why) => all.missing.push(Missing { node, why }),
        }
    }
    all.nodes.sort_by_key(|activity| activity.node);
    Ok(all)
}
