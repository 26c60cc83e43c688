//! `NodeRow`: the state of a node, its part in the quorum, and what it holds.

use serde::Serialize;

use super::quorum;
use super::state::{self, State};
use crate::client::{ClientError, Cluster};

#[derive(Serialize)]
#[allow(missing_docs)]
pub struct NodeRow {
    pub id: i32,
    pub address: String,
    pub rack: Option<String>,
    /// `starting`, `live`, `fenced`, or `silent` for a node that the cluster counts as live and that does not answer.
    pub state: &'static str,
    pub drained: bool,
    pub leaving: bool,
    pub disk_full: bool,
    /// `leader`, `voter` or `observer`.
    pub quorum: Option<&'static str>,
    pub leaders: usize,
    pub replicas: usize,
    pub out_of_sync: usize,
    pub bytes: Option<i64>,
    /// Free and total bytes of its volume.
    #[serde(skip)]
    pub volume: Option<(i64, i64)>,
    pub metadata_lag: Option<i64>,
}

/// A row for each node, and the state that they are made of. What the quorum or a node does not report is left empty.
pub fn read(cluster: &mut Cluster) -> Result<(Vec<NodeRow>, State), ClientError> {
    let state = state::read(cluster)?;
    let quorum = cluster.briefly(quorum::read).ok();
    let disks = state::disks(&state, cluster);
    let rows = state.nodes.iter().map(|node| {
        let id = node.id;
        let member = quorum.as_ref().and_then(|quorum| quorum.replicas.iter().find(|member| member.node == id));
        let held = || state.partitions.iter().filter(|p| p.is_on(id));
        NodeRow {
            id,
            address: node.address.clone(),
            rack: node.rack.clone(),
            state: match disks.get(&id) {
                None if quorum.as_ref().is_some_and(|quorum| quorum.is_followed_by(id)) => "starting",
                None => "fenced",
                Some(Err(ClientError::Io { .. } | ClientError::Timeout { .. })) => "silent",
                Some(_) => "live",
            },
            drained: node.drained,
            leaving: node.leaving,
            disk_full: node.full,
            quorum: member.map(|member| member.role),
            leaders: held().filter(|p| p.leader == Some(id)).count(),
            replicas: held().count(),
            out_of_sync: held().filter(|p| !p.in_sync.contains(&id)).count(),
            bytes: disks.get(&id).and_then(|disk| disk.as_ref().ok()).map(|disk| disk.bytes.values().sum()),
            volume: disks.get(&id).and_then(|disk| disk.as_ref().ok()).and_then(|disk| disk.free_bytes.zip(disk.total_bytes)),
            metadata_lag: member.map(|member| member.lag),
        }
    });
    Ok((rows.collect(), state))
}
