//! What the metadata say of nodes and partitions, as far as balancing needs it, and the `Census` that counts them.

use coreline_wire::TopicPartition;
use coreline_wire::ids::BrokerId;

/// One image of the cluster's metadata.
pub trait Metadata {
    /// Differs between two images.
    fn version(&self) -> u64;
    /// All nodes, sorted by id. A node is named by its index here.
    fn members(&self) -> &[Member];
    /// All partitions, topic by topic, and those of a topic in order from 0.
    fn assignments(&self) -> impl Iterator<Item = Assignment<'_>>;
    /// One partition.
    fn assignment(&self, partition: TopicPartition) -> Option<Assignment<'_>>;
    /// The shard of a node that has a partition, or would get it.
    fn shard_of(&self, node: usize, partition: TopicPartition) -> usize;
    /// Whether a partition may get another shard of a node.
    fn may_change_shard(&self, _node: usize, _partition: TopicPartition) -> bool {
        false
    }
    /// The place of a node's rack in a topic's `leader.racks`. No lead moves to a higher one.
    fn leader_rank(&self, _node: usize, _partition: TopicPartition) -> usize {
        0
    }
    /// The name of a partition's topic.
    fn topic_name(&self, partition: TopicPartition) -> Option<&str>;
}

/// A registered node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub id: BrokerId,
    /// Its broker epoch.
    pub epoch: i64,
    /// Its rack.
    pub rack: Option<String>,
    /// Whether it may get more work.
    pub standing: Standing,
}

/// Only a node that is `Ready` is the target of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Standing {
    /// Nothing speaks against it.
    #[strum(to_string = "live")]
    Ready,
    /// It has been live for a moment only.
    #[strum(to_string = "just started")]
    Returned,
    /// It has a slow disk, or a replica that is out of sync. Such a node looks idle.
    Slow,
    /// Leaders are kept off it.
    Drained,
    /// Its disk takes no records.
    Full,
    /// All its data directories are cordoned.
    Cordoned,
    /// It is being decommissioned.
    Leaving,
    /// It is down, starting or stopping.
    #[strum(to_string = "down")]
    Absent,
}

/// A partition.
#[derive(Clone, Copy, Debug)]
pub struct Assignment<'a> {
    /// Topic and number.
    pub id: TopicPartition,
    /// Its partition epoch.
    pub epoch: i32,
    /// Its leader.
    pub leader: BrokerId,
    /// All replicas, with those that are being added or removed.
    pub replicas: &'a [BrokerId],
    /// The replicas when no reassignment is left, the preferred leader first.
    pub target: &'a [BrokerId],
    /// The replicas that a reassignment is adding.
    pub adding: &'a [BrokerId],
    /// The ISR.
    pub isr: &'a [BrokerId],
    /// A reassignment runs or waits.
    pub is_moving: bool,
    /// An operator has placed it, or its topic is closed or has `balance.enable=false`.
    pub is_pinned: bool,
}

/// The index of a node.
pub(super) fn index_of(members: &[Member], id: BrokerId) -> Option<usize> {
    members.binary_search_by_key(&id, |member| member.id).ok()
}

/// A number for the rack of each node. A node without a rack shares it with no other.
pub(super) fn racks_of(members: &[Member]) -> Vec<usize> {
    let first_in = |member: &Member| members.iter().position(|other| member.rack.is_some() && other.rack == member.rack);
    members.iter().enumerate().map(|(node, member)| first_in(member).unwrap_or(node)).collect()
}

/// The numbers of replicas and leaders, with running reassignments counted as done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Census {
    /// By node.
    pub(super) replicas: Vec<usize>,
    /// The partitions that prefer each node as their leader.
    pub(super) leaders: Vec<usize>,
    /// Whether each node has a replica that should be in sync and is not.
    pub(super) lags: Vec<bool>,
    /// The partitions that are in fewer racks than they could be.
    pub(super) crowded: usize,
}

impl Census {
    pub(super) fn of(metadata: &impl Metadata) -> Census {
        let members = metadata.members();
        let racks = racks_of(members);
        // The rack of a third voter that holds no partitions is of no use.
        let open = racks.iter().zip(members).filter(|(_, member)| member.standing != Standing::Cordoned);
        let rack_count = std::collections::BTreeSet::from_iter(open.map(|(rack, _)| rack)).len();
        let nodes = members.len();
        let mut census = Census { replicas: vec![0; nodes], leaders: vec![0; nodes], lags: vec![false; nodes], crowded: 0 };
        let mut used_racks = Vec::new();
        for partition in metadata.assignments() {
            used_racks.clear();
            for (place, id) in partition.target.iter().enumerate() {
                let Some(node) = index_of(members, *id) else { continue };
                census.replicas[node] += 1;
                census.leaders[node] += usize::from(place == 0);
                census.lags[node] |= partition.replicas.contains(id) && !partition.adding.contains(id) && !partition.isr.contains(id);
                if !used_racks.contains(&racks[node]) {
                    used_racks.push(racks[node]);
                }
            }
            census.crowded += usize::from(used_racks.len() < partition.target.len().min(rack_count));
        }
        census
    }

    /// The standing of each node, given what it lags in.
    pub(super) fn standings(&self, members: &[Member]) -> Vec<Standing> {
        let of = |(member, lags): (&Member, &bool)| match member.standing {
            Standing::Ready if *lags => Standing::Slow,
            standing => standing,
        };
        members.iter().zip(&self.lags).map(of).collect()
    }
}
