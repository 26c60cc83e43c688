//! `Faults`: rounds of faults that overlap and then heal. They stay within what the class `durable` survives: between two times at which
//! the cluster is whole, at most one disk is lost, restored or has errors.

mod late_follower;
mod rack_loss;

use std::sync::Arc;
use std::time::Duration;

use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::simulation::spawn_on;
use coreline_metadata::PartitionImage;
use coreline_metadata::image::{SHARE_STATE_TOPIC, TRANSACTION_STATE_TOPIC};
use coreline_storage::io::sim::{CrashMode, Fault, Hang, Rng};
use coreline_storage::io::{IoOp, SimDisk};

use super::client::OFFSETS_TOPIC;
use super::load::Load;
use super::moments::Moment;
use super::nodes::{Loss, Nodes, SLOW_POLLS, State, address, number};
use super::probe::Probe;
use super::shape::{Shape, pick};
use super::{DURABLE, WEAK, health, keys, ledger, liveness, operator, replicas, sick_nodes, wait_until_whole};

macro_rules! kinds {
    ($($(#[doc = $doc:literal])* $kind:ident = $name:literal,)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum Kind {
            $($(#[doc = $doc])* $kind,)+
        }

        pub(super) const KINDS: &[Kind] = &[$(Kind::$kind),+];
        pub(super) const NAMES: &[&str] = &[$($name),+];
    };
}

kinds! {
    Kill = "kills",
    PowerCut = "power cuts",
    /// Kill or power cut of all nodes.
    Blackout = "blackouts",
    /// Kill of one node or of all, after which one misses its shared memory.
    LostMemory = "shared memory lost",
    Stop = "controlled stops",
    Pause = "pauses",
    /// A node is mute, deaf or both.
    CutOff = "nodes cut off",
    CutLink = "links cut",
    BrokenConnections = "connections broken",
    ChangedBits = "links that change bits",
    /// A leader ends after its successor has fallen behind another follower.
    Overtaking = "failovers to a lagging replica",
    /// A follower gets no metadata while a move raises the epoch of its leader.
    StaleFollower = "followers with old metadata",
    /// A leader reaches the controller, but not its followers.
    LeaderApart = "leaders cut off from their followers",
    /// The controller loses its link to one node.
    ControllerApart = "controllers cut off from one node",
    /// One node or all take long to make a connection.
    SlowDialling = "slow dialling",
    /// 80 ms there and back.
    Distance = "slow networks",
    Absence = "followers away beyond delete.retention.ms",
    HungDisk = "hung disks",
    SlowDisk = "slow disks",
    FullDisk = "full disks",
    DiskError = "disks with errors",
    /// Opens fail for a while, because the process has no file descriptor left.
    NoDescriptors = "shortages of descriptors",
    Wipe = "disks wiped",
    Restore = "disks restored",
    /// A disk goes back to an earlier moment of the same run, mostly while all nodes are down.
    Snapshot = "snapshots of the current run",
    Decommission = "decommissions",
    StuckShard = "stuck shards",
    /// From a node, to it, or both.
    LargePacketsVanish = "links that drop large packets",
    /// A disk hangs, or a node is cut off, again and again.
    Relapses = "faults that come and go",
}

/// A copy of a node's disk.
struct Backup {
    node: usize,
    disk: SimDisk,
    /// The number of the node's disks at the time.
    disks: u64,
}

pub(super) struct Faults {
    nodes: Nodes,
    probe: Probe,
    shape: Shape,
    weak: Arc<Load>,
    rng: Rng,
    /// Faults that take records of the weak topic from a node, since the cluster was last whole. The topic survives one.
    losses: usize,
    /// Whether the cluster has been whole since its founding, or the last time that a disk was spoiled.
    may_spoil: bool,
    may_decommission: bool,
    /// A decommission was asked for since the cluster was last whole.
    is_shrinking: bool,
    /// The node whose disk was spoiled since then. It may have lost its vote.
    spoiled: Option<usize>,
    /// The last node of this round that was left alive and useless.
    useless: Option<usize>,
    backup: Option<Backup>,
}

impl Faults {
    pub(super) fn new(probe: &Probe, shape: &Shape, weak: &Arc<Load>, seed: u64) -> Faults {
        let (nodes, probe, shape, weak) = (probe.nodes.clone(), probe.clone(), shape.clone(), Arc::clone(weak));
        let (losses, may_spoil, may_decommission, is_shrinking, spoiled, useless, backup) = Default::default();
        Faults {
            nodes,
            probe,
            shape,
            weak,
            rng: Rng::new(seed),
            losses,
            may_spoil,
            may_decommission,
            is_shrinking,
            spoiled,
            useless,
            backup,
        }
    }

    /// Starts the empty nodes. Some are killed while they found or join the cluster.
    pub(super) async fn found(&mut self) {
        for node in self.nodes.all() {
            self.nodes.start(node);
            self.wait(Duration::from_millis(30)).await;
        }
        while self.rng.percent(15) {
            self.wait(Duration::from_millis(600)).await;
            let (node, loss) = (self.any(), pick(&mut self.rng, &[Loss::Process, Loss::Power]));
            tracing::info!("FAULT: n{} loses its {loss:?} during the founding", number(node));
            self.nodes.count("faults in the founding");
            self.nodes.kill(node, loss);
            self.nodes.start(node);
        }
        if self.rng.percent(85) {
            self.wait_until_whole().await;
        }
    }

    /// Copies a disk for a later fault. The cluster can tell a copy only if the node has run again since.
    pub(super) async fn back_up(&mut self) {
        let node = self.any();
        if self.shape.kinds.contains(&Kind::Restore) && self.nodes.state(node) == State::Ready {
            self.wait(Duration::from_millis(200)).await;
            let disk = self.nodes.disk(node).crash(self.rng.next_u64(), CrashMode::Mixed);
            self.backup = Some(Backup { node, disk, disks: self.nodes.disks(node) });
            self.kill(node, Loss::Process);
            self.wait_until_whole().await;
        }
    }

    /// A few faults, some in quick succession or aimed at a moment; then everything heals and all nodes run again.
    pub(super) async fn round(&mut self) {
        self.wait(self.shape.calm / 5).await;
        if self.shape.has_repair {
            self.begin_repair().await;
        }
        if self.shape.has_commit_wait {
            self.begin_with_late_follower().await;
        }
        let (mut aimed, mut left) = (None, 1 + self.rng.below(6));
        while left > 0 {
            let (kind, node) = (pick(&mut self.rng, &self.shape.kinds), aimed.take().unwrap_or_else(|| self.victim()));
            if !self.fault(kind, node).await {
                continue;
            }
            tracing::info!("FAULT: {kind:?} at n{}", number(node));
            self.nodes.count(NAMES[kind as usize]);
            left -= 1;
            if left == 0 {
                self.outlast(node).await;
            }
            // A node often returns while other faults last.
            for node in self.nodes.all() {
                if self.nodes.state(node) == State::Down && self.rng.percent(50) {
                    self.nodes.start(node);
                }
            }
            if left > 0 && self.rng.percent(50) {
                let kinds = self.rng.next_u64() & self.rng.next_u64() | 1 << self.rng.below(5);
                aimed = clock::within(self.shape.calm / 2, self.nodes.moments().next(kinds)).await;
                aimed.inspect(|_| self.nodes.count("aimed faults"));
                let longest = pick(&mut self.rng, &[Duration::ZERO, Duration::from_micros(200), 3 * self.shape.latency]);
                self.wait(longest).await;
                aimed = aimed.filter(|_| self.rng.percent(75));
            } else {
                let part = pick(&mut self.rng, &[100, 10, 2, 1]);
                self.wait(self.shape.calm / part).await;
            }
        }
        tracing::info!("FAULT: everything heals");
        self.nodes.network().set_latency(self.shape.latency);
        self.nodes.heal();
        if self.rng.percent(60) {
            self.wait_until_whole().await;
        }
    }

    /// Keeps a node down until one of its replicas is being replaced, so that the next faults meet a repair.
    async fn begin_repair(&mut self) {
        let node = self.victim();
        let Some(id) = self.nodes.id(node) else { return };
        self.kill(node, Loss::Process);
        for _ in 0..1_000 {
            let image = replicas::newest_image(&self.nodes);
            if image.is_some_and(|image| image.partitions().any(|(_, partition)| partition.removing.contains(&id))) {
                self.nodes.count("faults during a repair");
                return self.wait(20 * self.shape.latency).await;
            }
            clock::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Now and then, lets the faults of one node last until the others take writes without it.
    async fn outlast(&mut self, last_victim: usize) {
        let (useless, has_voters) = (self.useless.take(), (self.may_spoil || self.spoiled.is_some()) && !self.is_shrinking);
        if !has_voters || !self.rng.percent(if useless.is_some() { 50 } else { 25 }) {
            return;
        }
        let faulty = self.spoiled.or(useless).unwrap_or(last_victim);
        tracing::info!("FAULT: everything heals but n{}", number(faulty));
        self.nodes.heal_all_but(faulty);
        liveness::check(&self.probe, faulty).await;
        if self.rng.percent(40) {
            let asked = self.any();
            health::check(&self.probe, asked).await;
        }
    }

    fn spoil(&mut self, node: usize) {
        (self.may_spoil, self.spoiled) = (false, Some(node));
    }

    async fn wait_until_whole(&mut self) {
        wait_until_whole(&self.nodes, &self.weak).await;
        (self.losses, self.may_spoil, self.may_decommission) = (0, true, self.nodes.all().len() > 3);
        (self.is_shrinking, self.spoiled) = (false, None);
    }

    async fn wait(&mut self, longest: Duration) {
        clock::sleep(self.up_to(longest)).await;
    }

    fn up_to(&mut self, longest: Duration) -> Duration {
        Duration::from_micros(self.rng.below(longest.as_micros() as u64))
    }

    fn any(&mut self) -> usize {
        self.rng.below(self.nodes.all().len() as u64) as usize
    }

    /// A partition that has clients.
    fn partition(&mut self) -> Option<PartitionImage> {
        let image = replicas::newest_image(&self.nodes)?;
        let names = [
            DURABLE,
            DURABLE,
            WEAK,
            keys::TOPIC,
            OFFSETS_TOPIC,
            ledger::TOPIC,
            TRANSACTION_STATE_TOPIC,
            TRANSACTION_STATE_TOPIC,
            SHARE_STATE_TOPIC,
        ];
        let topics = names.map(|name| image.topic_by_name(name)?.partition(0));
        let partitions: Vec<&PartitionImage> = topics.into_iter().flatten().collect();
        (!partitions.is_empty()).then(|| pick(&mut self.rng, &partitions).clone())
    }

    /// Mostly a node that leads something.
    fn victim(&mut self) -> usize {
        let id = match self.rng.below(6) {
            0 => replicas::newest_image(&self.nodes).map(|image| image.controller_id),
            1..=3 => self.partition().map(|partition| partition.leader),
            _ => None,
        };
        id.and_then(|id| self.nodes.with_id(id)).unwrap_or_else(|| self.any())
    }

    fn count_loss(&mut self) {
        self.losses += 1;
        if self.losses > 1 {
            self.weak.history().excuse();
        }
    }

    fn kill(&mut self, node: usize, loss: Loss) {
        tracing::info!("FAULT: n{} loses its {loss:?}", number(node));
        if loss != Loss::Process || self.shape.weak == Some("memory") {
            self.count_loss();
        }
        self.nodes.kill(node, loss);
    }

    /// Cuts one direction of a link until the round ends, or for a shorter time.
    fn cut(&self, from: usize, to: usize, lasts: Option<Duration>) {
        if from == to {
            return;
        }
        tracing::info!(?lasts, "FAULT: the link from n{} to n{} is cut", number(from), number(to));
        let network = self.nodes.network().clone();
        network.cut(&address(from), &address(to));
        if let Some(lasts) = lasts {
            let mending = async move {
                clock::sleep(lasts).await;
                network.mend(&address(from), &address(to));
            };
            spawn_on(0, mending).detach();
        }
    }

    /// Cuts the links from `node` to all others, to it, or both.
    fn cut_off(&self, node: usize, (mute, deaf): (bool, bool), lasts: Option<Duration>) {
        for other in self.nodes.all() {
            let links = [mute.then_some((node, other)), deaf.then_some((other, node))];
            links.into_iter().flatten().for_each(|(from, to)| self.cut(from, to, lasts));
        }
    }

    /// Returns false if this fault is not possible now.
    async fn fault(&mut self, kind: Kind, node: usize) -> bool {
        let (nodes, other, loss) = (self.nodes.clone(), self.victim(), pick(&mut self.rng, &[Loss::Process, Loss::Power]));
        let lasts = Some(self.up_to(self.shape.calm)).filter(|_| self.rng.percent(50));
        match kind {
            Kind::Kill => self.kill(node, Loss::Process),
            Kind::PowerCut => {
                self.kill(node, Loss::Power);
                if self.rng.percent(30) {
                    // Nobody is told that the connections have ended.
                    self.cut_off(node, (true, true), lasts);
                }
            }
            Kind::Blackout => nodes.all().for_each(|node| self.kill(node, loss)),
            Kind::LostMemory => {
                let hits_all = self.rng.percent(50);
                nodes.all().filter(|each| hits_all || *each == node).for_each(|each| self.kill(each, Loss::Process));
                self.count_loss();
                nodes.disk(node).lose_memory();
                nodes.add("shared memory lost in class replicated", (self.shape.weak == Some("replicated")).into());
                nodes.add("shared memory lost in class memory", (self.shape.weak == Some("memory")).into());
            }
            Kind::Stop if nodes.state(node) == State::Ready => nodes.stop(node),
            Kind::Pause => nodes.pause(node),
            Kind::StuckShard if nodes.state(node) == State::Ready => {
                nodes.stick_shard(node, self.rng.next_u64());
                self.useless = Some(node);
            }
            Kind::LargePacketsVanish => {
                sick_nodes::drop_large_packets(&nodes, node, pick(&mut self.rng, &[(true, true), (true, false), (false, true)]));
                self.useless = Some(node);
            }
            Kind::Relapses => {
                let (is_of_disk, lasts) = (self.rng.percent(50), Duration::from_millis(500) + self.up_to(Duration::from_secs(3)));
                sick_nodes::come_and_go(&nodes, node, is_of_disk, [lasts; 2], 2).await;
            }
            Kind::CutOff => {
                let directions = pick(&mut self.rng, &[(true, true), (true, false), (false, true)]);
                self.cut_off(node, directions, lasts);
            }
            Kind::CutLink if node != other => self.cut(node, other, lasts),
            Kind::BrokenConnections if node != other => nodes.network().break_connections(&address(node), &address(other)),
            Kind::ChangedBits => super::changed_bits::change_some(&nodes, node, Rng::new(self.rng.next_u64())),
            Kind::Overtaking => self.overtake(node, loss).await,
            Kind::StaleFollower => {
                let Some((leader, follower, controller)) = self.apart() else { return false };
                self.cut(controller, follower, lasts);
                let target = [leader, follower].into_iter().filter_map(|node| nodes.id(node)).collect();
                spawn_on(0, operator::reassign(nodes, controller, target)).detach();
            }
            Kind::LeaderApart => {
                let Some((leader, _, controller)) = self.apart() else { return false };
                for other in nodes.all().filter(|other| *other != controller) {
                    self.cut(leader, other, None);
                    self.cut(other, leader, None);
                }
                self.useless = Some(leader);
                // The controller reaches all nodes, so only the leader's report can keep it from saying "healthy".
                health::check(&self.probe, controller).await;
            }
            Kind::ControllerApart => {
                let Some((leader, _, controller)) = self.apart() else { return false };
                self.cut(controller, leader, None);
                self.cut(leader, controller, None);
                self.useless = Some(controller);
            }
            Kind::SlowDialling => {
                let (hits_all, delay) = (self.rng.percent(60), Duration::from_millis(pick(&mut self.rng, &[100, 400, 600, 1_000])));
                tracing::info!(hits_all, ?delay, "FAULT: dialling is slow");
                nodes.all().filter(|each| hits_all || *each == node).for_each(|each| nodes.network().delay_dialling(&address(each), delay));
            }
            Kind::Distance => nodes.network().set_latency(Duration::from_millis(40)),
            Kind::Absence if self.shape.keyed == Some(keys::Cleanup::HastyCompaction) => return self.stay_away(loss).await.is_some(),
            Kind::HungDisk => {
                nodes
                    .impaired_disk(node)
                    .set_hang(Some(pick(&mut self.rng, &[Hang::Everything, Hang::Everything, Hang::Changes, Hang::Changes, Hang::Reads])));
                self.useless = Some(node);
            }
            Kind::Snapshot if self.may_spoil && nodes.state(node) == State::Ready => return self.rewind(node).await,
            Kind::SlowDisk => nodes.slow_down(node, pick(&mut self.rng, &[200, SLOW_POLLS, 10_000])),
            Kind::FullDisk => {
                // A node that cannot write may end.
                if self.shape.weak == Some("memory") {
                    self.count_loss();
                }
                let disk = nodes.ailing_disk(node);
                disk.set_capacity(Some(disk.used_bytes() + pick(&mut self.rng, &[0, 8_192, 65_536])));
            }
            Kind::NoDescriptors => nodes.impaired_disk(node).lack_descriptors(self.up_to(Duration::from_millis(1_500))),
            Kind::DiskError if self.may_spoil => {
                self.spoil(node);
                self.count_loss();
                // Flushes fail for files only: a file system that cannot flush a directory becomes read-only.
                let errors = [(IoOp::Write, ""), (IoOp::Sync, ".frames"), (IoOp::Sync, ".log"), (IoOp::Read, ""), (IoOp::Open, "")];
                let ((op, path), skip, times) = (pick(&mut self.rng, &errors), self.rng.below(20), pick(&mut self.rng, &[1, 1, 1_000]));
                if op == IoOp::Read {
                    // A node that runs has its few records in memory.
                    nodes.kill(node, Loss::Process);
                }
                tracing::info!(?op, path, skip, times, "FAULT: n{} gets errors", number(node));
                nodes.ailing_disk(node).inject(Fault { op, path_part: path.to_owned(), skip, times, errno: libc::EIO });
            }
            Kind::Wipe if self.may_spoil => {
                // Below min ISR the high watermark stands, so what the leader knows of the old disk goes on looking complete.
                let stands = self.shape.min_isr == self.shape.replicas.to_string();
                let apart = self.apart().filter(|_| stands || self.rng.percent(10));
                let node = apart.map_or(node, |(_, follower, _)| follower);
                self.spoil(node);
                let disk = nodes.disk(node).crash(self.rng.next_u64(), CrashMode::Mixed);
                let has_served = nodes.state(node) == State::Ready;
                self.kill(node, Loss::Disk);
                if has_served && self.backup.is_none() && self.rng.percent(50) {
                    // The volume was only not mounted.
                    self.backup = Some(Backup { node, disk, disks: nodes.disks(node) });
                }
                if let Some((leader, ..)) = apart {
                    // The leader still has the subscriptions of the old disk when the empty one is back.
                    self.cut(node, leader, None);
                    nodes.start(node);
                    clock::sleep(Duration::from_millis(2_500)).await;
                }
            }
            Kind::Restore if self.may_spoil => {
                let Some(Backup { node, disk, .. }) = self.backup.take().filter(|backup| backup.disks == nodes.disks(backup.node)) else {
                    return false;
                };
                self.spoil(node);
                self.kill(node, Loss::Disk);
                if self.rng.percent(50) {
                    disk.become_copy();
                }
                nodes.restore(node, disk);
            }
            Kind::Decommission if self.may_decommission => {
                let Some(id) = nodes.id(node) else { return false };
                (self.may_decommission, self.is_shrinking) = (false, true);
                nodes.expect_removal(node);
                spawn_on(0, operator::decommission(nodes, other, id)).detach();
            }
            _ => return false,
        }
        true
    }

    /// Keeps a follower of the compacted topic down while the others roll, compact, and could remove its tombstones in a second pass.
    async fn stay_away(&mut self, loss: Loss) -> Option<()> {
        let partition = replicas::newest_image(&self.nodes)?.topic_by_name(keys::TOPIC)?.partition(0)?.clone();
        let follower = partition.isr.iter().find(|id| **id != partition.leader && partition.isr.len() > 2)?;
        self.kill(self.nodes.with_id(*follower)?, loss);
        clock::sleep(Duration::from_millis(1_500)).await;
        Some(())
    }

    /// Takes a snapshot of a disk and returns to it a while later, on a new volume or in place. In place it looks like a power cut, so
    /// that is done only if the other nodes have all that this one forgets, and return with it. `returns.rs` has the other cases.
    async fn rewind(&mut self, node: usize) -> bool {
        let nodes = self.nodes.clone();
        let (snapshot, life, then) =
            (nodes.disk(node).crash(self.rng.next_u64(), CrashMode::Mixed), nodes.life(node), nodes.quorum_log(node));
        self.wait(self.shape.calm / 2).await;
        let now = nodes.quorum_log(node);
        let is_harmless = now == then || nodes.all().all(|other| nodes.quorum_log(other) == now);
        if nodes.life(node) != life || nodes.state(node) != State::Ready {
            return false;
        }
        let is_prompt = !nodes.has_faults() && self.shape.latency <= Duration::from_millis(5);
        let is_in_place = is_harmless && is_prompt && replicas::are_in_sync(&nodes).is_ok() && self.rng.percent(60);
        if !is_in_place {
            snapshot.become_copy();
        }
        self.spoil(node);
        self.kill(node, Loss::Power);
        nodes.rewind(node, snapshot);
        if self.rng.percent(70) {
            nodes.all().filter(|other| *other != node).for_each(|other| self.kill(other, Loss::Process));
        }
        if is_in_place {
            nodes.count("snapshots restored in place");
            nodes.network().set_latency(self.shape.latency);
            self.wait_until_whole().await;
        } else if self.rng.percent(40) {
            // One node, which may have the only complete replica, returns after a leader's wait for it.
            let late = self.any();
            nodes.all().filter(|each| *each != late && nodes.state(*each) == State::Down).for_each(|each| nodes.start(each));
            self.wait(Duration::from_secs(4)).await;
        }
        true
    }

    /// Three different nodes: the leader of a durable partition, a follower in sync, and the leader of the quorum.
    fn apart(&self) -> Option<(usize, usize, usize)> {
        let (nodes, image) = (&self.nodes, replicas::newest_image(&self.nodes)?);
        let (partition, controller) = (image.topic_by_name(DURABLE)?.partition(0)?, image.controller_id);
        let follower = partition.isr.iter().find(|id| ![partition.leader, controller].contains(id))?;
        Some((nodes.with_id(partition.leader)?, nodes.with_id(*follower)?, nodes.with_id(controller)?)).filter(|roles| roles.0 != roles.2)
    }

    /// A failover before any record is committed, so that a follower has to give up its whole log.
    pub(super) async fn overtake_at_once(&mut self) {
        self.nodes.count(NAMES[Kind::Overtaking as usize]);
        let node = self.any();
        self.overtake(node, Loss::Process).await;
        self.wait(self.shape.calm / 2).await;
        self.nodes.heal();
    }

    /// Holds back a leader's records from its successor and ends the leader, so that the other follower has to truncate. That one may
    /// still be writing the records, or reach the successor late. Without three replicas in sync it only ends `otherwise`.
    async fn overtake(&mut self, otherwise: usize, loss: Loss) {
        let in_sync = self.partition().map_or_else(Vec::new, |partition| {
            let followers = partition.isr.iter().filter(|id| **id != partition.leader);
            [&partition.leader].into_iter().chain(followers).filter_map(|id| self.nodes.with_id(*id)).collect()
        });
        let [leader, successor, third, ..] = in_sync[..] else { return self.kill(otherwise, loss) };
        self.cut(leader, successor, Some(self.shape.calm));
        self.moment(Moment::Appended).await;
        self.nodes.note_fault(third);
        self.nodes.disk(third).set_delay(pick(&mut self.rng, &[3, 10_000, 80_000]));
        clock::sleep(2 * self.shape.latency).await;
        let part = pick(&mut self.rng, &[100, 6]);
        self.wait(self.shape.calm / part).await;
        self.nodes.disk(third).set_delay(3);
        self.kill(leader, loss);
        if self.rng.percent(50) {
            self.moment(Moment::Elected).await;
            let lasts = self.up_to(self.shape.calm / 3);
            self.cut(third, successor, Some(lasts));
        }
    }

    async fn moment(&self, moment: Moment) {
        clock::within(self.shape.calm / 2, self.nodes.moments().next(1 << moment as u32)).await;
    }
}
