//! `Hello`: who a node is, sent by both ends before anything else, and the rules for who may talk to whom. Pure.

use coreline_wire::ids::BrokerId;
use serde::{Deserialize, Serialize};

/// The oldest and the newest version of the protocol between nodes that this build speaks. The oldest is that of release 0.2.0.
const VERSIONS: (u16, u16) = (11, 13);

/// What a connection is for. Each purpose has its own connections, so that records never delay a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Purpose {
    /// Messages of the metadata quorum.
    Quorum,
    /// Finding the cluster, registration, heartbeats, requests to the controller.
    Control,
    /// Copying partitions.
    Replica,
    /// Questions to transaction coordinators, and their markers.
    Transaction,
    /// State and dead letters of share groups.
    Share,
}

/// The identity of a node. Later versions may only add fields at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The oldest and the newest version of the protocol that it speaks.
    pub versions: (u16, u16),
    /// Its cluster; empty while it has none.
    pub cluster_id: String,
    /// 0, or the number that the last `coreline cluster recover` gave the metadata log.
    pub generation: u64,
    /// Its node id; `NONE` while it has none.
    pub node_id: BrokerId,
    /// The member id of its metadata log; `None` while that is not open.
    pub member: Option<u64>,
    /// Random id of its data directory.
    pub directory: [u8; 16],
    /// Random id of this run of the process.
    pub incarnation: [u8; 16],
    /// Its broker epoch. Until it has registered, the last one that its data directory has saved, or -1.
    pub broker_epoch: i64,
    /// Where other nodes reach it.
    pub address: String,
    /// What the connection is for.
    pub purpose: Purpose,
    /// The shard at the sender's end of the connection.
    pub shard: u16,
    /// The shard that is to accept the connection.
    pub wanted_shard: u16,
    /// Number of its shards.
    pub shards: u16,
}

impl Hello {
    /// A node that belongs to no cluster yet.
    pub fn new(address: String, incarnation: [u8; 16], shards: u16) -> Hello {
        Hello {
            versions: VERSIONS,
            cluster_id: String::new(),
            generation: 0,
            node_id: BrokerId::NONE,
            member: None,
            directory: incarnation,
            incarnation,
            broker_epoch: -1,
            address,
            purpose: Purpose::Control,
            shard: 0,
            wanted_shard: 0,
            shards,
        }
    }

    /// True if the node can read all that level 1 of `safety.version` allows.
    pub fn has_safety(&self) -> bool {
        self.versions.1 >= 12
    }

    /// True if the node tells when a change of settings takes records, and where a group goes on after an undelete. Such a node
    /// also reads all that level 1 of `standby.version` allows.
    pub fn has_forecasts(&self) -> bool {
        self.versions.1 >= 13
    }

    /// Decides whether this node accepts a connection from `other`.
    ///
    /// # Errors
    /// A sentence that can be read at both ends.
    pub fn accepts(&self, other: &Hello) -> Result<(), String> {
        let (here, there) = (&self.address, &other.address);
        let both_belong = !self.cluster_id.is_empty() && !other.cluster_id.is_empty();
        let other_process = self.incarnation != other.incarnation;
        // Two data directories that have both been this node: the controller decides between them, and may be one of them.
        let is_succession = other.purpose == Purpose::Control && both_belong && self.broker_epoch >= 0 && other.broker_epoch >= 0;
        if other.versions.1 < self.versions.0 {
            Err(format!(
                "{there} runs a release before 0.2.0: upgrade all nodes to 0.2.0 first, or stop all nodes and upgrade them together"
            ))
        } else if self.versions.1 < other.versions.0 {
            let ((a, b), (c, d)) = (self.versions, other.versions);
            Err(format!(
                "{here} speaks versions {a} to {b} of the protocol between nodes, {there} speaks {c} to {d}: upgrade the older one"
            ))
        } else if both_belong && self.cluster_id != other.cluster_id {
            let (ours, theirs) = (&self.cluster_id, &other.cluster_id);
            Err(format!("{here} belongs to cluster {ours}, {there} to cluster {theirs}: check --join and --data-dir of both"))
        } else if other_process && self.directory == other.directory {
            Err(format!("{here} and {there} run on copies of one data directory: stop one and start it on an empty directory"))
        } else if other_process && self.node_id != BrokerId::NONE && self.node_id == other.node_id && !is_succession {
            Err(format!("{here} and {there} both have node id {}: start the new one without --node-id", self.node_id))
        } else if other.purpose != Purpose::Control && !both_belong {
            Err(format!("{} has not joined a cluster yet", if self.cluster_id.is_empty() { here } else { there }))
        } else if other.purpose != Purpose::Control && self.generation != other.generation {
            let old = if self.generation < other.generation { here } else { there };
            Err(format!("{old} has the metadata log from before `coreline cluster recover`: restart it"))
        } else if other.wanted_shard >= self.shards {
            Err(format!("{there} asks for shard {}, but {here} has {} shards", other.wanted_shard, self.shards))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u8) -> Hello {
        Hello { cluster_id: "c".into(), node_id: BrokerId::new(id.into()), ..Hello::new(format!("n{id}:9093"), [id; 16], 2) }
    }

    #[test]
    fn a_replaced_directory_may_ask_its_successor_but_not_copy_from_it() {
        let successor = Hello { broker_epoch: 9, ..node(1) };
        let replaced = Hello { node_id: successor.node_id, broker_epoch: 4, ..node(2) };
        assert_eq!(successor.accepts(&replaced), Ok(()));
        assert!(successor.accepts(&Hello { purpose: Purpose::Replica, ..replaced }).is_err());
    }

    #[test]
    fn each_wrong_identity_has_its_own_sentence() {
        let replica = Hello { purpose: Purpose::Replica, ..node(2) };
        for (other, expected) in [
            (Hello { versions: (1, 10), ..node(2) }, "n2:9093 runs a release before 0.2.0: upgrade all nodes to 0.2.0 first"),
            (Hello { versions: (98, 99), ..node(2) }, "n2:9093 speaks 98 to 99"),
            (Hello { cluster_id: "d".into(), ..node(2) }, "n2:9093 to cluster d"),
            (Hello { directory: [1; 16], ..node(2) }, "copies of one data directory"),
            (Hello { node_id: BrokerId::new(1), ..node(2) }, "both have node id 1"),
            (Hello { cluster_id: String::new(), ..replica.clone() }, "n2:9093 has not joined"),
            (Hello { generation: 5, ..replica.clone() }, "n1:9093 has the metadata log from before"),
            (Hello { wanted_shard: 2, ..replica.clone() }, "has 2 shards"),
        ] {
            let sentence = node(1).accepts(&other).expect_err(expected);
            assert!(sentence.contains(expected), "{sentence}");
        }
        let last_release = Hello { versions: (1, 11), ..node(2) };
        for other in [node(1), last_release, replica, Hello::new("new:9093".into(), [9; 16], 1), Hello { generation: 5, ..node(2) }] {
            assert_eq!(node(1).accepts(&other), Ok(()), "{other:?}");
        }
    }
}
