//! A registered node: it sends heartbeats, has itself unfenced whenever it finds itself fenced, and hands its work over before it stops.

use std::rc::Rc;
use std::time::{Duration, Instant};

use coreline_dataplane::error::Fatal;
use coreline_dataplane::peer::{Link, Purpose};
use coreline_dataplane::runtime::clock;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::lifecycle::Event;
use coreline_dataplane::shard::node::health;
use coreline_dataplane::time;
use coreline_metadata::planted::planted;
use coreline_storage::Claims;
use coreline_storage::io::Disk;
use coreline_wire::ids::BrokerId;

use super::discovery::{Leader, REPLY_WITHIN};
use crate::cluster::controller::voters;
use crate::cluster::rpc::forward::replaced;
use crate::cluster::rpc::messages::{Call, Reply, exchange};
use crate::cluster::{Node, RETRY, TICK};
use crate::controller::{ControllerRequest, ControllerResponse, ControllerTransport};
use crate::quorum::MetadataLog;

/// A node that stops waits this long for another one to lead the quorum.
const HANDED_OVER_WITHIN: Duration = Duration::from_secs(1);
/// It waits this long for the controller to move its partitions, which covers an election.
const LEFT_WITHIN: Duration = Duration::from_secs(3);
/// A fenced node asks again after this time, which does no harm. A request that is lost on its way would keep it out for 30 s.
const UNFENCED_WITHIN: Duration = Duration::from_secs(5);
/// A node of a new cluster waits this long for the others that have answered it.
const COMPLETE_WITHIN: Duration = Duration::from_secs(10);
/// A disk hangs if it seems to at so many heartbeats in a row. Once is no proof: the process may just have been paused.
const HUNG_LOOKS: u32 = 2;
/// Most partitions that a log line names.
const NAMED_MAX: usize = 10;

impl<D: Disk> Node<D> {
    /// Sends heartbeats. They do not wait for the shards, so a node that opens many partitions keeps its session.
    pub(super) async fn send_heartbeats(self: &Rc<Self>) {
        let interval = self.heartbeat_interval();
        let (mut link, mut lost, mut hung_looks, mut suspect_until) = (None, false, 0, None);
        loop {
            let own = self.peers.identity().get();
            if self.newest_generation.get() > own.generation {
                let why = "another node was recovered with `coreline cluster recover`: start this node again to join it";
                return self.lifecycle.fail(Fatal::new(why));
            }
            let (id, epoch) = (own.node_id, own.broker_epoch);
            let refuses_records = self.refuses_records(id);
            // A node that cannot follow the metadata would not know that it leads.
            let is_full = self.watch_disk(&mut hung_looks, &mut suspect_until) || refuses_records || self.metadata_lack_room();
            self.probe_new_nodes(id);
            self.review_clocks();
            let call = Call::Heartbeat { id, epoch, is_full, evidence: self.collect_evidence(id) };
            let sent_at = time::now();
            match self.heartbeat(&mut link, call).await {
                Ok((epoch, index)) => {
                    self.last_answer.set(Some((time::now(), index)));
                    self.lease.set(self.lease.get().answered(sent_at, index, self.published()));
                    self.review_clients();
                    if std::mem::take(&mut lost) {
                        tracing::info!("the controller answers again");
                    }
                    // The leader may not have applied the registration yet, and the node may be registering again.
                    let is_current = index >= self.registered_at.get() && own == self.peers.identity().get();
                    match epoch {
                        None if is_current => {
                            self.leaving.set(true);
                            return self.lifecycle.report(Event::Signal("this node was taken out of the cluster"));
                        }
                        Some(epoch) if is_current && epoch != own.broker_epoch => {
                            let why = format!("another process has registered as node {}: this one must not go on", own.node_id);
                            return self.lifecycle.fail(Fatal::new(why));
                        }
                        _ => clock::sleep(interval).await,
                    }
                }
                Err(why) => {
                    if !self.hears_leader() && !self.leaving.get() && !std::mem::replace(&mut lost, true) {
                        tracing::warn!("cannot reach the controller, so leaders and topics cannot change: {why}");
                    }
                    link = None;
                    clock::sleep(TICK.min(interval)).await;
                }
            }
        }
    }

    /// With several disks, the replicas of those that do not work are reported one by one.
    fn refuses_records(&self, id: BrokerId) -> bool {
        let Some(shard) = self.shard().filter(|shard| shard.disks.are_several()) else {
            return self.room.get().map_or_else(|| self.image().is_full(id), Claims::is_short);
        };
        shard.disks.volumes().iter().all(|volume| volume.trouble().is_some())
    }

    fn metadata_lack_room(&self) -> bool {
        let can_move = |shard: Rc<Shard>| {
            let mut disks = shard.disks.volumes().iter().enumerate();
            disks.any(|(disk, volume)| disk != shard.disks.metadata_disk() && volume.trouble().is_none())
        };
        self.member().is_some_and(|member| member.quorum.waits_for_room()) && !self.shard().is_some_and(can_move)
    }

    /// True if a disk that hangs takes only its own replicas, because the metadata log leaves it.
    pub(in crate::cluster) fn has_other_disks(&self) -> bool {
        self.shard().is_some_and(|shard| shard.disks.can_do_without_one())
    }

    /// True while the disk hangs. `looks` counts how often in a row it has seemed to.
    fn watch_disk(self: &Rc<Self>, looks: &mut u32, suspect_until: &mut Option<Instant>) -> bool {
        let is_vital = !self.has_other_disks();
        let is_behind = self.lease.get().is_behind(self.published());
        let hung = health::hung_disk(&self.config).or_else(|| health::hung_files(&self.config).filter(|_| is_behind));
        // A stuck shard does not collect the answers of a disk that works.
        let hung = hung.filter(|_| self.lifecycle.vitals.stuck().is_none());
        let (hung, did_hang) = (hung.filter(|_| is_vital && !planted!(HungDiskUnreported)), *looks >= HUNG_LOOKS);
        let is_suspect = suspect_until.is_some_and(|until| time::now() < until);
        *looks = if hung.is_some() || is_suspect { looks.saturating_add(1) } else { 0 };
        match hung {
            Some(why) if *looks == HUNG_LOOKS => tracing::error!("{why}: other replicas take over until it does"),
            None if did_hang && !is_suspect => tracing::info!("the disk answers again"),
            _ => {}
        }
        let hangs = *looks >= HUNG_LOOKS;
        if hangs && health::has_hung_read(&self.config) {
            // The lead would otherwise come straight back from a successor that still compares logs.
            *suspect_until = Some(time::now() + health::hung_after(&self.config));
        }
        // A controller that waits for the file of its snapshot decides nothing, so its own node never falls behind.
        // Nor does one with a stuck shard answer, and nodes that are starting could not register.
        let is_stuck = self.lifecycle.vitals.stuck().is_some();
        if self.leads() && (hangs || is_stuck || is_vital && health::hung_files(&self.config).is_some()) {
            self.spawn(async |node| node.pass_lead().await);
        }
        self.has_hung_disk.set(hangs);
        hangs
    }

    async fn heartbeat(&self, link: &mut Option<Link>, call: Call) -> Result<(Option<i64>, u64), String> {
        if link.is_none() {
            let known = self.member().and_then(|member| Some((member.quorum.leader().filter(|(_, here)| !here)?.0, member)));
            if let Some((leader, member)) = known.filter(|_| self.hears_leader()) {
                let dialling = async { self.dial_member(leader, Purpose::Control).await.ok() };
                *link = futures_lite::future::or(dialling, replaced(&member, leader)).await;
            }
        }
        if link.is_none()
            && let Leader::There(found) = self.find_leader().await?
        {
            *link = Some(*found);
        }
        let reply = match link {
            Some(link) => exchange(link, &call, REPLY_WITHIN).await.map_err(|error| format!("{}: {error}", link.other().address))?,
            None => self.reply(call, &self.peers.identity().get()).await,
        };
        let (epoch, index, set_aside_by) = match reply {
            Reply::Heartbeat { epoch, index } => (epoch, index, None),
            Reply::SetAside { epoch, index } => (epoch, index, self.set_aside_by.get().or(Some(index))),
            _ => return Err("the metadata quorum has no leader".to_owned()),
        };
        self.set_aside_by.set(set_aside_by);
        Ok((epoch, index))
    }

    /// True if the leader has answered a heartbeat within a session.
    pub(in crate::cluster) fn hears_leader(&self) -> bool {
        self.last_answer.get().is_some_and(|(at, _)| time::now() - at < self.session())
    }

    /// Has this node unfenced, now and whenever it is fenced while it runs. Returns when its shards know it, and when the cluster has as
    /// many live nodes as `expected`, so that the first topics of a new cluster get all their replicas. From now on its heartbeats say
    /// whether `room` is short.
    pub(crate) async fn go_live(self: &Rc<Self>, expected: usize, room: Claims) {
        self.room.get_or_init(|| room);
        while self.unfence().await {
            clock::sleep(RETRY).await;
        }
        self.spawn(async |node| {
            while !node.leaving.get() {
                if node.is_fenced() && node.hears_leader() && !node.lifecycle.vitals.is_withdrawn() {
                    tracing::warn!("this node was fenced while it ran; it returns");
                    while !node.leaving.get() && !node.lifecycle.vitals.is_withdrawn() && node.unfence().await {
                        clock::sleep(TICK).await;
                    }
                }
                clock::sleep(TICK).await;
            }
        });
        let Some(member) = self.member() else { return };
        let complete = async {
            let voters = if expected >= voters::VOTERS { voters::VOTERS } else { 1 };
            let has_voters = || matches!(&member.quorum.status().voters[..], [set] if set.len() >= voters);
            while expected > 0 && !(self.image().live_brokers().count() >= expected && has_voters()) {
                clock::sleep(RETRY).await;
            }
        };
        clock::within(COMPLETE_WITHIN, complete).await;
        member.controller.reached(member.quorum.image().position.index).await;
    }

    pub(in crate::cluster) fn is_fenced(&self) -> bool {
        let own = self.peers.identity().get();
        self.image().broker(own.node_id).is_some_and(|broker| broker.epoch == own.broker_epoch && broker.fenced)
    }

    /// Asks once. Returns whether the node is still fenced.
    async fn unfence(&self) -> bool {
        let own = self.peers.identity().get();
        // The image tells the outcome.
        let _ = clock::within(UNFENCED_WITHIN, self.submit(ControllerRequest::UnfenceBroker { id: own.node_id, epoch: own.broker_epoch }))
            .await;
        self.is_fenced()
    }

    /// The first step of a controlled stop: lets another voter lead the quorum.
    pub async fn hand_over(&self) {
        self.leaving.set(true);
        self.pass_lead().await;
    }

    async fn pass_lead(&self) {
        let Some(member) = self.member() else { return };
        let status = member.quorum.status();
        if let Some(successor) = voters::successor(&status, &voters::candidates(&member.quorum.image())).filter(|_| status.leads) {
            member.quorum.hand_over(successor).await;
            let taken = async {
                while member.quorum.image().position.quorum_epoch <= status.term {
                    clock::sleep(RETRY / 5).await;
                }
            };
            clock::within(HANDED_OVER_WITHIN, taken).await;
        }
    }

    /// The last step of a controlled stop: has other nodes lead this one's partitions. Without a controller the node stops all the same.
    pub async fn leave(&self) {
        let own = self.peers.identity().get();
        let leaving = async {
            while self.hears_leader() && self.image().broker(own.node_id).is_some() {
                match self.submit(ControllerRequest::LeaveBroker { id: own.node_id, epoch: own.broker_epoch }).await {
                    Ok(ControllerResponse::BrokerLeft { dark }) => return Some(dark),
                    _ => clock::sleep(RETRY).await,
                }
            }
            self.image().broker(own.node_id).is_none().then(Vec::new)
        };
        let Some(dark) = clock::within(LEFT_WITHIN, leaving).await.flatten() else {
            return tracing::warn!("stopping without handing over partitions: the controller does not answer");
        };
        if !dark.is_empty() {
            let image = self.image();
            let names = dark.iter().filter_map(|id| Some(format!("{}-{}", image.topic_name(id.topic)?, id.partition)));
            let (partitions, first) = (dark.len(), names.take(NAMED_MAX).collect::<Vec<_>>().join(","));
            tracing::warn!(partitions, first, "partitions without another replica in sync are unavailable until this node returns");
        }
        if self.leads() {
            // The other nodes learn with the next heartbeat of the quorum that the entry is committed.
            clock::sleep(2 * TICK).await;
        }
    }
}
