//! Tells whether a cluster is a standby, for a preview that asks no broker, and for a change whose refusal would not say why.

use coreline_wire::message::standby::REFUSAL;

use crate::client::{Cluster, To};
use crate::failure::Failure;
use crate::rights::caller_at;

/// False also if the cluster does not tell. The brokers refuse a change in any case.
pub fn is_standby(cluster: &mut Cluster) -> bool {
    let says_so = |cluster: &mut Cluster, to| cluster.briefly(|cluster| caller_at(cluster, &to)).map(|caller| caller.is_on_standby).ok();
    // A node may lag behind a promotion.
    cluster.has_feature("safety.version").unwrap_or(false)
        && says_so(cluster, To::Any) == Some(true)
        && says_so(cluster, To::Controller) != Some(false)
}

/// Fails on a standby, with the sentence of its brokers.
pub fn refuse(cluster: &mut Cluster) -> Result<(), Failure> {
    if is_standby(cluster) { Err(Failure::Failed(REFUSAL.to_owned())) } else { Ok(()) }
}
