//! Asks for the status of balancing: the load that the controller measures, and its moves.

use coreline_balancer::{Status, TAG};

use super::own_field;
use crate::client::{Cluster, To};
use crate::failure::Failure;

/// Any node answers for the controller.
pub fn fetch(cluster: &mut Cluster) -> Result<Status, Failure> {
    let status = cluster.retry(|cluster| own_field::ask(cluster, &To::Any, TAG, &[], "the status of balancing"))?;
    status.ok_or_else(|| Failure::Failed("the broker has no balancer; only Coreline does, and an older release needs an upgrade".into()))
}
