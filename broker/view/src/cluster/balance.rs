//! Asks for the status of balancing: the load that the controller measures, and its moves.

use coreline_status::balance::{Status, TAG};
use kafka_protocol::messages::DescribeClusterRequest;

use crate::client::{ClientError, Cluster, To};
use crate::failure::Failure;

/// Any node answers for the controller.
pub fn fetch(cluster: &mut Cluster) -> Result<Status, Failure> {
    let json = cluster.retry(|cluster| {
        if !cluster.supports::<DescribeClusterRequest>(&To::Any)? {
            return Ok(None);
        }
        let mut described =
            cluster.call(&To::Any, |_| DescribeClusterRequest::default().with_unknown_tagged_field(TAG, Default::default()))?;
        ClientError::check(described.error_code, described.error_message.as_deref(), || "the status of balancing".into())?;
        Ok(described.unknown_tagged_fields.remove(&TAG))
    })?;
    let json = json
        .ok_or_else(|| Failure::Failed("the broker has no balancer; only Coreline does, and an older release needs an upgrade".into()))?;
    Ok(serde_json::from_slice(&json)
        .map_err(|error| ClientError::Protocol { at: "the status of balancing".into(), why: error.to_string() })?)
}
