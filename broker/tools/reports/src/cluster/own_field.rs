//! Asks a node one of Coreline's own questions, which travel in tagged fields of DescribeCluster.

use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use serde::de::DeserializeOwned;

use crate::client::{ClientError, Cluster, To};

/// Asks once. `None` from a broker that does not know the field. `what` names the subject in errors.
pub fn ask<T: DeserializeOwned>(cluster: &mut Cluster, to: &To, tag: i32, question: &[u8], what: &str) -> Result<Option<T>, ClientError> {
    if !cluster.supports::<DescribeClusterRequest>(to)? {
        return Ok(None);
    }
    Ok(with_nodes(cluster, to, tag, question, what)?.1)
}

/// The same for a broker that has the request, with the response that lists all nodes, also the fenced ones.
pub(crate) fn with_nodes<T: DeserializeOwned>(
    cluster: &mut Cluster,
    to: &To,
    tag: i32,
    question: &[u8],
    what: &str,
) -> Result<(DescribeClusterResponse, Option<T>), ClientError> {
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(tag, question.to_vec().into());
    let described = cluster.call(to, |version| request.with_include_fenced_brokers(version >= 2))?;
    ClientError::check(described.error_code, described.error_message.as_deref(), || what.into())?;
    let answer = described.unknown_tagged_fields.get(&tag).map(|json| serde_json::from_slice(json)).transpose();
    Ok((described, answer.map_err(|error| ClientError::Protocol { at: what.into(), why: error.to_string() })?))
}
