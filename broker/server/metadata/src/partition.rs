//! `PartitionImage`: the replicas of one partition, which of them are in sync, and which one leads.

use std::sync::Arc;

use coreline_wire::ids::{BrokerId, LeaderEpoch};
use serde::{Deserialize, Serialize};

use super::slack::Slack;
use super::stored_arc;

/// The value of `min.insync.replicas` in a cluster where it is not set: 2 from three replicas on, otherwise 1.
pub const MIN_ISR_BY_REPLICAS: i32 = 0;

/// One partition's replicas and leadership. Records and snapshots of a cluster store its fields in this order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionImage {
    /// Brokers that hold a copy, including those being added and removed; the first one is the preferred leader.
    #[serde(with = "stored_arc")]
    pub replicas: Arc<[BrokerId]>,
    /// In-sync replicas. In a cluster it is empty exactly if there is no leader.
    #[serde(with = "stored_arc")]
    pub isr: Arc<[BrokerId]>,
    /// The leader, -1 for none.
    pub leader: BrokerId,
    /// Increases with each leader election, also if the same broker becomes leader again after a restart (KIP-320), and when a replica is
    /// removed.
    pub leader_epoch: LeaderEpoch,
    /// Increases with each change of the partition.
    pub partition_epoch: i32,
    /// Eligible leader replicas (KIP-966): they left the ISR when it was too small for the high watermark to move, so they still have all
    /// records below it. With a slack, all that leave stay here.
    #[serde(with = "stored_arc")]
    pub elr: Arc<[BrokerId]>,
    /// Replicas that a reassignment adds.
    #[serde(with = "stored_arc")]
    pub adding: Arc<[BrokerId]>,
    /// Replicas that a reassignment removes when the added ones are in sync; they are the last of `replicas`. One that a replaced
    /// reassignment has added can be among them, and is then also in `adding`.
    #[serde(with = "stored_arc")]
    pub removing: Arc<[BrokerId]>,
    /// The target of a reassignment that waits for its turn; otherwise empty.
    #[serde(with = "stored_arc")]
    pub planned: Arc<[BrokerId]>,
    /// Leader epoch of the last unclean election; -1 if there was none.
    pub unclean_epoch: LeaderEpoch,
    /// While there is no leader: the last one, unless it has lost its copy. Otherwise -1, or the [`directory_mark`] of the last leader's
    /// data directory while another one has its place, or its [`copy_mark`]. While there is a leader: -1, or its
    /// [`PartitionImage::successor`].
    pub last_leader: BrokerId,
    /// Set while members of the ISR and the ELR may lack committed records. It is stored apart, and needs `safety.version` 1.
    #[serde(skip)]
    pub slack: Option<Arc<Slack>>,
}

impl PartitionImage {
    /// A new partition.
    pub fn new(replicas: &[BrokerId], isr: &[BrokerId], leader: BrokerId, leader_epoch: LeaderEpoch) -> PartitionImage {
        PartitionImage::of(Arc::from(replicas), Arc::from(isr), leader, leader_epoch)
    }

    /// A new partition that shares its lists.
    pub fn of(replicas: Arc<[BrokerId]>, isr: Arc<[BrokerId]>, leader: BrokerId, leader_epoch: LeaderEpoch) -> PartitionImage {
        PartitionImage {
            replicas,
            isr,
            leader,
            leader_epoch,
            partition_epoch: 0,
            elr: Arc::default(),
            adding: Arc::default(),
            removing: Arc::default(),
            planned: Arc::default(),
            unclean_epoch: LeaderEpoch::NONE,
            last_leader: BrokerId::NONE,
            slack: None,
        }
    }

    /// The size that the ISR needs for the high watermark to move, given the topic's `min.insync.replicas`. Replicas that are being added
    /// do not raise it, so that a reassignment never stops producers.
    pub fn min_isr(&self, configured: i32) -> usize {
        min_isr(configured, self.replicas.len().saturating_sub(self.adding.len()))
    }

    /// The last leader of a partition without a leader, if it still has its copy.
    pub fn last_holder(&self) -> Option<BrokerId> {
        Some(self.last_leader).filter(|id| id.get() >= 0 && self.leader == BrokerId::NONE)
    }

    /// The follower in sync that is to lead as soon as the leader confirms that it has every acknowledged record. It shares a field with
    /// the last leader, so that snapshots keep their format. Needs `balance.version` 1.
    pub fn successor(&self) -> Option<BrokerId> {
        Some(self.last_leader).filter(|id| self.leader != BrokerId::NONE && *id != self.leader && self.isr.contains(id))
    }

    /// The last leader of a partition without a leader, if it has returned with a copy of its data directory.
    pub fn copy_holder(&self) -> Option<BrokerId> {
        self.replicas.iter().copied().find(|id| copy_mark(*id) == self.last_leader)
    }

    /// True if the slack names this replica.
    pub fn may_lack(&self, id: BrokerId) -> bool {
        self.slack.as_ref().is_some_and(|slack| slack.members.contains(&id))
    }

    /// True if one of these members of the ISR and the ELR has all committed records, provided that there are any.
    pub fn is_complete_among(&self, members: impl IntoIterator<Item = BrokerId>) -> bool {
        self.slack.as_ref().is_none_or(|slack| !slack.allows(members))
    }

    /// The nodes of which one has to return next, so that a partition without a leader gets one. Empty if it needs an unclean election.
    pub fn awaited(&self, is_active: impl Fn(BrokerId) -> bool) -> Vec<BrokerId> {
        let absent = || self.elr.iter().copied().filter(|id| !is_active(*id));
        match self.copy_holder() {
            _ if !self.elr.is_empty() && !self.is_complete_among(self.elr.iter().copied()) => Vec::new(),
            _ if self.slack.is_some() && absent().next().is_some() => absent().collect(),
            _ if !self.elr.is_empty() => self.elr.to_vec(),
            Some(_) => self.replicas.iter().copied().filter(|id| !is_active(*id)).take(1).collect(),
            None => Vec::from_iter(self.last_holder()),
        }
    }

    /// True while a reassignment copies or removes replicas.
    pub fn is_moving(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// The replicas after the reassignment, whether it runs or waits; the present ones if there is none.
    pub fn target(&self) -> &[BrokerId] {
        match self.planned.is_empty() {
            true => &self.replicas[..self.replicas.len().saturating_sub(self.removing.len())],
            false => &self.planned,
        }
    }

    /// The replicas before the reassignment; the present ones if there is none.
    pub fn origin(&self) -> Vec<BrokerId> {
        self.replicas.iter().copied().filter(|id| !self.adding.contains(id)).collect()
    }
}

/// A number below -1 that stands for a data directory as it was in one broker epoch.
pub fn directory_mark(directory: [u8; 16], epoch: i64) -> BrokerId {
    let hash = super::shared_map::fnv1a(&[&directory[..], &epoch.to_le_bytes()].concat());
    BrokerId::new(-2 - ((hash ^ hash >> 32) & 0x3fff_ffff) as i32)
}

/// A number below every [`directory_mark`] that stands for a node whose data directory is a copy of unknown age.
pub fn copy_mark(node: BrokerId) -> BrokerId {
    BrokerId::new(i32::MIN + node.get().rem_euclid(0x3fff_ffff))
}

/// The min ISR of a partition with this number of replicas.
pub fn min_isr(configured: i32, replicas: usize) -> usize {
    let wanted = match configured {
        MIN_ISR_BY_REPLICAS if replicas >= 3 => 2,
        configured => usize::try_from(configured).unwrap_or(1),
    };
    wanted.min(replicas).max(1)
}
