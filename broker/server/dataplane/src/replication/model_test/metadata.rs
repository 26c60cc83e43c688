//! The model's metadata log: every state that the partition and the nodes have had, with the controller's rules for ISR and ELR.

use coreline_wire::ids::{BrokerId, LeaderEpoch};

use crate::controller::IsrChange;
use crate::metadata::PartitionImage;
use crate::partition::isr::Registration;

pub(super) const NODES: [BrokerId; 3] = [BrokerId::new(0), BrokerId::new(1), BrokerId::new(2)];
pub(super) const MIN_ISR: usize = 2;

#[derive(Clone)]
pub(super) struct Image {
    pub(super) partition: PartitionImage,
    pub(super) nodes: [Registration; 3],
}

pub(super) struct Metadata(pub(super) Vec<Image>);

impl Metadata {
    pub(super) fn new() -> Metadata {
        let partition = PartitionImage::new(&NODES, &NODES, NODES[0], LeaderEpoch::ZERO);
        Metadata(vec![Image { partition, nodes: [Registration { epoch: 0, may_join: true }; 3] }])
    }

    pub(super) fn newest(&self) -> &Image {
        self.0.last().unwrap()
    }

    /// The replicas that can be elected.
    pub(super) fn eligible(&self) -> Vec<BrokerId> {
        let partition = &self.newest().partition;
        partition.isr.iter().chain(partition.elr.iter()).copied().collect()
    }

    pub(super) fn fence(&mut self, node: usize) {
        self.change(|image| {
            image.nodes[node].may_join = false;
            image.set_isr(image.partition.isr.iter().copied().filter(|id| *id != NODES[node]).collect());
        });
    }

    pub(super) fn unfence(&mut self, node: usize) {
        self.change(|image| image.nodes[node].may_join = true);
    }

    /// Ends a node's earlier incarnation, and returns its new broker epoch.
    pub(super) fn register(&mut self, node: usize, is_wiped: bool) -> i64 {
        self.fence(node);
        self.change(|image| {
            image.nodes[node].epoch += 1;
            image.partition.elr = image.partition.elr.iter().copied().filter(|id| !is_wiped || *id != NODES[node]).collect();
        });
        self.newest().nodes[node].epoch
    }

    /// Gives a member of the ISR a new leader epoch, also if it leads already.
    pub(super) fn elect(&mut self, node: usize) {
        if self.newest().partition.isr.contains(&NODES[node]) {
            self.change(|image| image.lead(NODES[node]));
        }
    }

    /// True if the request was accepted.
    pub(super) fn alter(&mut self, request: &IsrChange) -> bool {
        let Image { partition, nodes } = self.newest();
        if request.partition_epoch != partition.partition_epoch {
            return false;
        }
        let may_enter = |(id, epoch): &(BrokerId, i64)| nodes[id.get() as usize] == Registration { epoch: *epoch, may_join: true };
        let accepted = request.isr.iter().all(|member| partition.isr.contains(&member.0) || may_enter(member));
        self.change(|image| {
            if accepted {
                image.set_isr(request.isr.iter().map(|(id, _)| *id).collect());
            }
            image.partition.partition_epoch += 1;
        });
        accepted
    }

    fn change(&mut self, change: impl FnOnce(&mut Image)) {
        let mut image = self.newest().clone();
        change(&mut image);
        if !image.partition.isr.contains(&image.partition.leader) {
            let live_eligible = image.partition.elr.iter().copied().find(|id| image.nodes[id.get() as usize].may_join);
            let leader = image.partition.isr.last().copied().or(live_eligible).unwrap_or(BrokerId::NONE);
            if image.partition.isr.is_empty() {
                image.set_isr(live_eligible.into_iter().collect());
            }
            if leader != image.partition.leader {
                image.lead(leader);
            }
        }
        if image.partition != self.newest().partition {
            image.partition.partition_epoch = self.newest().partition.partition_epoch + 1;
        }
        self.0.push(image);
    }
}

impl Image {
    fn lead(&mut self, leader: BrokerId) {
        (self.partition.leader, self.partition.leader_epoch) = (leader, self.partition.leader_epoch.next());
    }

    fn set_isr(&mut self, isr: Vec<BrokerId>) {
        let eligible = self.partition.isr.iter().chain(self.partition.elr.iter()).copied();
        self.partition.elr = eligible.filter(|id| isr.len() < MIN_ISR && !isr.contains(id)).collect();
        self.partition.isr = isr.into();
    }
}
