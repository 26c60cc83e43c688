//! Asks every node for its rates, and for the history of rates and lags.

use coreline_health::activity::{Activity, NodeActivity, Subject, TAG};
use coreline_health::latency::Missing;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};

use crate::client::{ClientError, Cluster, To};

const NOT_KEPT: &str = "it runs an older release, which keeps no rates";

/// Fails only if the node that is asked first does.
pub(crate) fn fetch(cluster: &mut Cluster, subject: &Subject) -> Result<Activity, ClientError> {
    let (described, first) = ask(cluster, &To::Any, subject)?;
    let asked = first.as_ref().map(|activity| activity.node);
    let mut all = Activity { cluster_id: described.cluster_id.to_string(), nodes: Vec::from_iter(first), missing: Vec::new() };
    for node in described.brokers.iter().map(|broker| *broker.broker_id).filter(|node| Some(*node) != asked) {
        let answer = match cluster.briefly(|cluster| ask(cluster, &To::Node(node), subject)) {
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

fn ask(cluster: &mut Cluster, to: &To, subject: &Subject) -> Result<(DescribeClusterResponse, Option<NodeActivity>), ClientError> {
    let question = serde_json::to_vec(subject).expect("it has only a text");
    let described = cluster.call(to, |_| DescribeClusterRequest::default().with_unknown_tagged_field(TAG, question.into()))?;
    ClientError::check(described.error_code, described.error_message.as_deref(), || "rates and lags".into())?;
    let activity = described.unknown_tagged_fields.get(&TAG).map(|json| serde_json::from_slice(json)).transpose();
    let activity = activity.map_err(|error| ClientError::Protocol { at: "rates and lags".into(), why: error.to_string() })?;
    Ok((described, activity))
}
