//! `Step`: one change that the balancer asks for. `Obstacle`: why it finds none.

use coreline_wire::TopicPartition;
use coreline_wire::ids::BrokerId;

/// What moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Kind {
    /// The lead, by a new order of the replicas. An election alone would be undone when preferred leaders return.
    Leader,
    /// A log, to another disk of its node.
    Disk,
    /// A replica, to another node.
    Replica,
    /// A replica, to another shard of its node.
    Shard,
}

/// A disk or a shard of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    /// The node.
    pub node: BrokerId,
    /// The index of the disk on that node.
    pub disk: usize,
    /// Its directory, if the node has several and the step copies records.
    pub path: Option<String>,
    /// The number of the shard, if the step is between two of them.
    pub shard: Option<usize>,
}

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "node {}", self.node)?;
        self.shard.iter().try_for_each(|shard| write!(f, " shard {shard}"))?;
        self.path.iter().try_for_each(|path| write!(f, " {path}"))
    }
}

/// One move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The partition.
    pub partition: TopicPartition,
    /// The partition epoch that it was planned on. It is void in any other.
    pub partition_epoch: i32,
    /// What moves.
    pub kind: Kind,
    /// From where.
    pub from: Location,
    /// To where.
    pub to: Location,
    /// The partition's replicas afterwards.
    pub replicas: Vec<BrokerId>,
    /// What has to be copied.
    pub size_bytes: u64,
    /// Why, for the operator. It names no topic.
    pub reason: String,
}

/// Why a replica or a lead cannot move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    Turn,
    Mode,
    NoReturnOfLeaders,
    NoRoom,
    TooBusy,
    NoTarget,
    Racks,
    LeaderRacks,
    Pinned,
    Resting,
    Unsettled,
    OtherWork,
    OtherFiles,
}

const EXPLANATIONS: [(Obstacle, &str); 13] = [
    (Obstacle::Turn, "the nodes take part in enough moves already"),
    (Obstacle::Mode, "copying records needs balance.mode=all, and so does a move between shards"),
    (Obstacle::NoReturnOfLeaders, "moving leaders needs auto.leader.rebalance.enable"),
    (Obstacle::NoRoom, "the target's disk would become too full"),
    (Obstacle::TooBusy, "the target would become too busy"),
    (Obstacle::NoTarget, "a possible target is drained, slow, full, cordoned or just started"),
    (Obstacle::Racks, "replicas would share a rack"),
    (Obstacle::LeaderRacks, "leader.racks keeps leaders in their racks"),
    (Obstacle::Pinned, "partitions are pinned, locked or placed by an operator"),
    (Obstacle::Resting, "partitions rest after a move"),
    (Obstacle::Unsettled, "partitions are moving, out of sync or not on their preferred leader"),
    (Obstacle::OtherWork, "its time does not go into its partitions"),
    (Obstacle::OtherFiles, "its space does not go into its partitions"),
];

/// The obstacles that a search has met.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Obstacles(u16);

impl Obstacles {
    pub(super) fn add(&mut self, obstacle: Obstacle) {
        self.0 |= 1 << obstacle as u16;
    }

    pub(super) fn has(self, obstacle: Obstacle) -> bool {
        self.0 & 1 << obstacle as u16 != 0
    }

    /// The value of a check that has passed. The obstacle of any other is added.
    pub(super) fn pass<T>(&mut self, checked: Result<T, Obstacle>) -> Option<T> {
        checked.map_err(|obstacle| self.add(obstacle)).ok()
    }

    pub(super) fn explain(self) -> String {
        let met: Vec<&str> = EXPLANATIONS.iter().filter(|(obstacle, _)| self.has(*obstacle)).map(|(_, text)| *text).collect();
        if met.is_empty() { "no single move would help".to_owned() } else { met.join("; ") }
    }
}
