//! Asks a node one of Coreline's own questions, which travel in tagged fields of DescribeCluster.

use kafka_protocol::messages::DescribeClusterRequest;
use serde::de::DeserializeOwned;

use crate::client::{ClientError, Cluster, To};

/// Asks once. `None` from a broker that does not know the field. `what` names the subject in errors.
pub fn ask<T: DeserializeOwned>(cluster: &mut Cluster, to: &To, tag: i32, question: &[u8], what: &str) -> Result<Option<T>, ClientError> {
    if !cluster.supports::<DescribeClusterRequest>(to)? {
        return Ok(None);
    }
    let described = cluster.call(to, |_| DescribeClusterRequest::default().with_unknown_tagged_field(tag, question.to_vec().into()))?;
    ClientError::check(described.error_code, described.error_message.as_deref(), || what.into())?;
    let answer = described.unknown_tagged_fields.get(&tag).map(|json| serde_json::from_slice(json)).transpose();
    answer.map_err(|error| ClientError::Protocol { at: what.into(), why: error.to_string() })
}
