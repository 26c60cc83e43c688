//! Runs the balancer on the quorum's leader: asks the nodes for their load, plans on a pool thread, and carries out the steps.
//!
//! All rules are in `coreline_balancer`. A balancer lasts for one quorum epoch, and only while `balance.mode` is not `off`.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use coreline_balancer::{Ask, Balancer, Kind, LoadReport, Metadata, Mode, Orders, Round, Settings, Status, Step};
use coreline_dataplane::metrics::{Counter, Gauge, ShardMetrics};
use coreline_dataplane::runtime::{blocking, clock};
use coreline_dataplane::security::audit::{self, Change};
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::node::load;
use coreline_dataplane::time;
use coreline_metadata::MetadataImage;
use coreline_metadata::config::balance::{BalanceMode, BalanceSettings};
use coreline_storage::io::Disk;
use coreline_wire::ids::BrokerId;

use super::view::{Placements, View};
use crate::cluster::rpc::messages::{Inquiry, Reply};
use crate::cluster::status::node_of;
use crate::cluster::{Member, Node, TICK};
use crate::controller::balance::BalanceMove;
use crate::controller::shard_moves::ShardMove;
use crate::controller::{ControllerError, ControllerRequest, ControllerResponse};
use crate::join::join_all;
use crate::quorum::MetadataLog;
use crate::quorum::stored::Blob;

/// Longest time between two looks at whether a round is due.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Time between two looks at the notes of placements.
const PLACEMENTS_EVERY: Duration = Duration::from_secs(600);
/// Time for a node's answer. It is longer than the node waits for its shards.
const ANSWERED_WITHIN: Duration = Duration::from_secs(5);
/// A question for the status waits this long for the first round.
const FIRST_ROUND_WITHIN: Duration = Duration::from_secs(3);

/// What the balancer shows to the rest of its node.
#[derive(Debug, Default)]
pub(in crate::cluster) struct BalancerStatus {
    /// `None` before the first round.
    status: RefCell<Option<Status>>,
    running: Cell<usize>,
    /// Somebody waits for the first round.
    is_awaited: Cell<bool>,
}

/// The balancer of one quorum epoch.
struct Term {
    quorum_epoch: u64,
    began: Duration,
    balancer: Balancer,
    placements: Placements,
    placements_due: Duration,
}

impl BalancerStatus {
    pub(in crate::cluster) fn observe(&self, metrics: &ShardMetrics) {
        metrics.set(Gauge::BalanceRunning, self.running.get() as i64);
        metrics.set(Gauge::BalanceUneven, self.status.borrow().as_ref().map_or(0, |status| status.uneven as i64));
    }
}

impl<D: Disk> Node<D> {
    /// Runs on every node, and acts while it leads the quorum.
    pub(in crate::cluster) async fn run_balancer(&self) {
        let (mut term, mut pause) = (None::<Term>, LOOK_EVERY);
        loop {
            clock::sleep(pause).await;
            let leading = self.leadership().map(|(member, status)| (member.quorum.image(), member, status.term));
            // An image from before this leader's first entry may lack moves.
            let leading = leading.filter(|(image, _, epoch)| image.position.quorum_epoch == *epoch && !self.leaving.get());
            let settings = leading.as_ref().and_then(|(image, ..)| self.balance_settings(image).ok());
            pause = settings.map_or(LOOK_EVERY, |settings| settings.interval().min(LOOK_EVERY));
            let active = leading.zip(settings);
            if term.take_if(|term| active.as_ref().is_none_or(|((.., epoch), _)| *epoch != term.quorum_epoch)).is_some() {
                self.balancer.status.take();
                self.balancer.running.set(0);
            }
            let Some(((image, member, quorum_epoch), settings)) = active else { continue };
            let now = monotonic();
            let (balancer, placements) = Default::default();
            let term = term.get_or_insert(Term { quorum_epoch, began: now, balancer, placements, placements_due: now + PLACEMENTS_EVERY });
            // A new controller has enough to do.
            if now < term.began + settings.interval() && !self.balancer.is_awaited.take() {
                continue;
            }
            let view = View::new(image, &self.sessions.borrow().steady(time::now()));
            if let Some(asked) = term.balancer.due(now, settings, &view) {
                self.run_round(&member, &mut term.balancer, view, settings, asked).await;
            }
            if now >= term.placements_due {
                term.placements_due = now + PLACEMENTS_EVERY;
                release_placements(&member, &mut term.placements).await;
            }
        }
    }

    /// The settings, or why there is no balancer.
    fn balance_settings(&self, image: &MetadataImage) -> Result<Settings, &'static str> {
        let stored = BalanceSettings::of(image);
        let mode = match stored.mode {
            _ if !image.has_balance() => return Err("Nothing is measured until all nodes are upgraded and balance.version is 1."),
            BalanceMode::Off => return Err("Nothing is measured or moved, because balance.mode is off."),
            _ if image.brokers().count() < 2 => return Err("Nothing is measured or moved in a cluster of one node."),
            BalanceMode::Advise => Mode::Advise,
            BalanceMode::Leaders => Mode::Leaders,
            BalanceMode::All => Mode::All,
        };
        Ok(Settings { mode, window: stored.window, leaders_return: self.config.auto_leader_rebalance_enable })
    }

    async fn run_round(&self, member: &Member<D>, balancer: &mut Balancer, view: View, settings: Settings, asked: Ask) {
        let (now, image) = (monotonic(), view.image.clone());
        let of_node = async |id: BrokerId| match self.ask_node(&image, id, Inquiry::Load { with_replicas: asked == Ask::Replicas }).await? {
            Reply::Load(encoded) => Ok(encoded),
            _ => Err("it is starting, or one of its shards does not respond".to_owned()),
        };
        let replies: Vec<Result<Blob, String>> = join_all(view.members().iter().map(|node| of_node(node.id))).await;
        let mut planning = std::mem::take(balancer);
        let round = move || {
            let decode =
                |encoded: Blob| postcard::from_bytes::<LoadReport>(&encoded.0).map_err(|error| format!("its report is malformed: {error}"));
            let reports = replies.into_iter().map(|reply| reply.and_then(decode)).collect();
            let orders = planning.round(Round { now, settings, metadata: &view, asked, reports });
            (planning, orders)
        };
        let (planned, orders) = blocking::compute(round).await;
        *balancer = planned;
        self.balancer.status.replace(Some(balancer.status().clone()));
        for step in self.carry_out(member, &image, orders).await {
            balancer.refused(step.partition, settings);
        }
        self.balancer.running.set(balancer.running());
    }

    /// Asks any live node, also this one. The error is a few words.
    pub(super) async fn ask_node(&self, image: &MetadataImage, id: BrokerId, inquiry: Inquiry) -> Result<Reply, String> {
        if !image.is_active(id) {
            return Err("it is down".to_owned());
        }
        if id == self.peers.identity().get().node_id {
            let answer = clock::within(ANSWERED_WITHIN, Box::pin(self.answer_inquiry(inquiry))).await.ok_or("timed out")?;
            return Ok(answer.unwrap_or(Reply::NotLeader));
        }
        self.inquire(image, id, inquiry, ANSWERED_WITHIN).await
    }

    /// Returns the steps that have certainly not begun. The next round sees what has become of the others.
    async fn carry_out(&self, member: &Member<D>, image: &MetadataImage, Orders { start, cancel }: Orders) -> Vec<Step> {
        let (start, mut refused) = if audit::is_kept() && !audit::has_room() { (Vec::new(), start) } else { (start, Vec::new()) };
        let all = cancel.into_iter().map(|step| (step, true)).chain(start.into_iter().map(|step| (step, false)));
        let (on_nodes, in_metadata): (Vec<_>, Vec<_>) = all.partition(|(step, _)| step.kind == Kind::Disk);
        let (of_shards, in_metadata): (Vec<_>, Vec<_>) = in_metadata.into_iter().partition(|(step, _)| step.kind == Kind::Shard);
        let mut outcomes = join_all(on_nodes.iter().map(|(step, is_cancel)| self.name_disk(image, step, *is_cancel))).await;
        if in_metadata.iter().any(|(step, is_cancel)| step.kind == Kind::Replica && !is_cancel) {
            self.measure_replicas(member).await;
        }
        // Only a wish: without it, the node chooses the disk of a new replica by free space.
        let with_choice = in_metadata.iter().filter(|(step, is_cancel)| step.to.path.is_some() && !is_cancel);
        join_all(with_choice.map(|(step, _)| self.name_disk(image, step, false))).await;
        outcomes.extend(submit(member, in_metadata.len(), ControllerRequest::Balance(in_metadata.iter().map(of_replicas).collect())).await);
        outcomes.extend(submit(member, of_shards.len(), ControllerRequest::MoveShards(of_shards.iter().map(of_shard).collect())).await);
        for ((step, is_cancel), is_made) in on_nodes.into_iter().chain(in_metadata).chain(of_shards).zip(outcomes) {
            match is_made {
                Some(false) => refused.extend((!is_cancel).then_some(step)),
                _ => self.record(image, &step, is_cancel, if is_made.is_some() { "done" } else { "unknown" }),
            }
        }
        refused
    }

    /// Tells a node on which disk a replica belongs. Returns whether it agrees, or `None` if it does not answer.
    async fn name_disk(&self, image: &MetadataImage, step: &Step, is_cancel: bool) -> Option<bool> {
        let place = if is_cancel { &step.from } else { &step.to };
        let reply = self.ask_node(image, place.node, Inquiry::MoveLog(step.partition, place.disk)).await.ok()?;
        Some(matches!(reply, Reply::LogMoves(true)))
    }

    /// Writes a step to the log, the audit log and the metrics.
    fn record(&self, image: &MetadataImage, step: &Step, is_cancel: bool, outcome: &str) {
        let (action, counter) = match step.kind {
            _ if is_cancel => ("cancel-move", Counter::BalanceCancelled),
            Kind::Leader => ("move-leader", Counter::BalanceLeaderMoves),
            Kind::Replica => ("move-replica", Counter::BalanceReplicaMoves),
            Kind::Disk => ("move-log", Counter::BalanceDiskMoves),
            Kind::Shard => ("move-shard", Counter::BalanceShardMoves),
        };
        let name = format!("{}:{}", image.topic_name(step.partition.topic).map_or("", |name| name), step.partition.partition);
        let detail = format!("from {} to {}, because {}", step.from, step.to, step.reason);
        tracing::info!("balancing: {action} {name} {detail}");
        audit::balanced(&Change { action, name, detail }, outcome);
        self.shard().inspect(|shard| shard.metrics.add(counter, 1));
    }

    /// The status of the balancer, wherever it runs; `None` if the controller does not answer.
    pub(in crate::cluster) async fn ask_for_balance(&self) -> Option<Status> {
        let image = self.image();
        let status = match self.balance_settings(&image) {
            Err(why) => Status { summary: why.to_owned(), ..Status::default() },
            Ok(_) => {
                let leader = node_of(&image, self.member()?.quorum.leader()?.0)?.id;
                let Ok(Reply::Balance(json)) = self.ask_node(&image, leader, Inquiry::Balance).await else { return None };
                serde_json::from_str(&json).ok()?
            }
        };
        let stored = BalanceSettings::of(&image);
        Some(Status { mode: stored.mode.name().to_owned(), window_ms: stored.window.as_millis() as u64, ..status })
    }

    /// The answer to `Inquiry::Balance`.
    pub(in crate::cluster) async fn answer_balance(&self) -> Option<Reply> {
        let first_round = async {
            while self.balancer.status.borrow().is_none() && self.leads() {
                self.balancer.is_awaited.set(true);
                clock::sleep(TICK).await;
            }
        };
        clock::within(FIRST_ROUND_WITHIN, first_round).await;
        let waiting =
            || self.leads().then(|| Status { summary: "The controller waits for the first reports.".to_owned(), ..Status::default() });
        let status = self.balancer.status.borrow().clone().or_else(waiting)?;
        serde_json::to_string(&status).ok().map(Reply::Balance)
    }
}

/// The answer to `Inquiry::Load`.
pub(in crate::cluster) async fn answer_load(shard: &Shard, with_replicas: bool) -> Option<Reply> {
    let report = load::of_node(shard, if with_replicas { Ask::Replicas } else { Ask::Totals }).await?;
    let encode = move || postcard::to_stdvec(&report).ok().map(|bytes| Reply::Load(Blob(bytes)));
    if with_replicas { blocking::compute(encode).await } else { encode() }
}

fn of_replicas((step, is_cancel): &(Step, bool)) -> BalanceMove {
    let taken_back = |id: &BrokerId| if *is_cancel && *id == step.to.node { step.from.node } else { *id };
    let replicas = step.replicas.iter().map(taken_back).collect();
    BalanceMove { partition: step.partition, partition_epoch: step.partition_epoch, replicas, is_cancel: *is_cancel }
}

fn of_shard((step, _): &(Step, bool)) -> ShardMove {
    // The controller refuses a shard that the node does not have.
    let shard = step.to.shard.and_then(|shard| u16::try_from(shard).ok()).unwrap_or(u16::MAX);
    ShardMove { partition: step.partition, partition_epoch: step.partition_epoch, node: step.to.node, shard }
}

/// Whether the controller has made each of the `count` steps or cancellations of a request; `None` if that is not known.
async fn submit<D: Disk>(member: &Member<D>, count: usize, request: ControllerRequest) -> Vec<Option<bool>> {
    if count == 0 {
        return Vec::new();
    }
    match member.controller.client().submit(request).await {
        Ok(ControllerResponse::Balanced(made)) => made.into_iter().map(Some).collect(),
        Err(ControllerError::NotController | ControllerError::Overloaded) => vec![Some(false); count],
        _ => vec![None; count],
    }
}

async fn release_placements<D: Disk>(member: &Member<D>, placements: &mut Placements) {
    let (image, now, mut reviewing) = (member.quorum.image(), monotonic(), std::mem::take(placements));
    let (due, reviewed) = blocking::compute(move || (reviewing.review(&image, now), reviewing)).await;
    *placements = reviewed;
    if !due.is_empty() {
        // What is not released now is due at the next look.
        let _ = member.controller.client().submit(ControllerRequest::ReleasePlacements(due)).await;
    }
}

fn monotonic() -> Duration {
    Duration::from_micros(time::monotonic_us())
}
