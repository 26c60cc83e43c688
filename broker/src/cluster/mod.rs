//! A node's life in a cluster: it founds or joins, takes part in the quorum, reaches the controller, sends heartbeats, and leaves.
//!
//! | folder or file | answers |
//! |---|---|
//! | `join/` | How does a node found or find its cluster, register, stay alive and stop? |
//! | `controller/` | When is a node fenced, replaced or repaired, and which nodes vote? |
//! | `rpc/` | What do nodes send each other, and how does a request reach the controller? |
//! | `sick/` | When does a node that still runs go on probation, and when does that end? |
//! | `balance/` | How are load and disk space measured, and the balancer's steps carried out? |
//! | `clock/` | Which time of day counts when the clocks differ? |
//! | `status.rs`, `readiness.rs` | What do DescribeQuorum, `/ready` and the metrics say, and when has a node caught up? |
//! | `node_file.rs`, `further_dirs.rs` | What do the data directories remember of the cluster? |
//! | `place_file.rs`, `lives.rs` | Is this directory a copy, and which of its topics were deleted and made again while it was away? |
//!
//! The folders add their methods to one [`Node`], and all of it runs on the metadata shard. Raft and its log are in `quorum/`.
//! Caller: `start/`.

mod balance;
mod clock;
mod controller;
pub mod further_dirs;
#[cfg(debug_assertions)]
pub mod fuzz;
pub mod join;
pub mod lives;
pub mod node_file;
pub(crate) mod place_file;
mod readiness;
mod rpc;
mod sick;
mod status;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_dataplane::peer::{Link, Peers};
use coreline_dataplane::purgatory::Watermark;
use coreline_dataplane::runtime::task_queue::{self, Queue, Task};
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::lifecycle::Lifecycle;
use coreline_metadata::MetadataImage;
use coreline_metadata::config::Config;
use coreline_storage::Claims;
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::ids::BrokerId;

use crate::controller::Controller;
use crate::quorum::{MetadataLog, QuorumHandle};
use controller::sessions::Sessions;
pub use join::discovery::leader_among;

/// Time between two looks at the state of the quorum.
const TICK: Duration = Duration::from_millis(100);
/// The same for somebody who waits for it.
const RETRY: Duration = Duration::from_millis(10);

/// This process as a node of a cluster.
pub struct Node<D: Disk> {
    config: Arc<Config>,
    lifecycle: Arc<Lifecycle>,
    peers: Rc<Peers>,
    member: RefCell<Option<Rc<Member<D>>>>,
    /// The address that each member has named in its last Hello.
    addresses: RefCell<BTreeMap<u64, String>>,
    /// The process at the first address of `--join`, as of the last time that this node asked while it was empty.
    first: Cell<Option<[u8; 16]>>,
    /// The newest generation of the metadata log that a node of this cluster has named.
    newest_generation: Cell<u64>,
    /// The entry of the metadata log from which on this run is registered.
    registered_at: Cell<u64>,
    /// When the leader has last answered a heartbeat, and the entry that it had applied then.
    last_answer: Cell<Option<(Instant, u64)>>,
    lease: Cell<join::lease::Lease>,
    /// When the other replicas have last confirmed this node as the leader of a partition of `__consumer_offsets`.
    confirmed: RefCell<BTreeMap<TopicPartition, Instant>>,
    /// Each open question to another node holds a clone.
    inquiries: Rc<()>,
    /// The last decision, with the entries of the image and of the voters that it was made from. `CaughtUp` is final.
    readiness: RefCell<Option<((u64, Option<u64>), readiness::Readiness)>>,
    /// The metadata shard, once all shards answer.
    shard: OnceCell<Weak<Shard>>,
    /// Number of quorum epochs in which this node has seen a leader.
    leaders_seen: Cell<u64>,
    /// Number of those that it has won from a leader that did not hand over.
    failovers: Cell<u64>,
    /// The controlled stop has begun.
    leaving: Cell<bool>,
    /// The room on the disk, once the stores are open.
    room: OnceCell<Claims>,
    /// Each has a task that probes it.
    links: RefCell<BTreeMap<BrokerId, sick::link_stats::LinkRecord>>,
    clocks: RefCell<clock::majority::Clocks>,
    /// The last decision about them that was logged.
    clock_status: Cell<clock::majority::ClockStatus>,
    collector: RefCell<sick::report::Collector>,
    has_hung_disk: Cell<bool>,
    /// While the controller says that this node is set aside: an entry of the metadata log that has this.
    set_aside_by: Cell<Option<u64>>,
    /// On the leader while entries wait: the number of committed ones, and since when.
    uncommitted: Cell<Option<(u64, Instant)>>,
    /// The settings for verdicts, with the entry and the shard's generation that they are of.
    probation_settings: Cell<Option<((u64, u64), sick::probation::ProbationSettings)>>,
    /// A verdict that is being carried out holds a clone.
    ruling: Rc<()>,
    /// Only on the leader.
    sessions: RefCell<Sessions>,
    /// Likewise.
    balancer: balance::driver::BalancerStatus,
    /// Likewise.
    measurements: balance::disk_space::Measurements,
    /// By address: the latest call to register that is being answered.
    registrations: RefCell<BTreeMap<String, Rc<()>>>,
    /// Whoever changes the quorum's members, or gives a directory the place of another, holds a clone. See `Node::take_turn`.
    turn: Rc<()>,
    /// Connections to the leader that no request uses.
    idle: RefCell<Vec<Link>>,
    /// Each request that waits for the leader holds a clone.
    forwarded: Rc<()>,
    /// 1 once the node is closed; it ends the node's tasks.
    closed: Watermark<i64>,
}

/// The open metadata log, and the controller over it.
struct Member<D: Disk> {
    quorum: QuorumHandle<D>,
    controller: Controller,
    running: Task<()>,
}

impl<D: Disk> Node<D> {
    fn new(config: Arc<Config>, lifecycle: Arc<Lifecycle>, peers: Rc<Peers>) -> Rc<Node<D>> {
        Rc::new(Node {
            config,
            lifecycle,
            peers,
            member: RefCell::new(None),
            addresses: RefCell::default(),
            first: Cell::new(None),
            newest_generation: Cell::new(0),
            registered_at: Cell::new(0),
            last_answer: Cell::new(None),
            lease: Cell::default(),
            confirmed: RefCell::default(),
            inquiries: Rc::default(),
            readiness: RefCell::default(),
            shard: OnceCell::new(),
            leaders_seen: Cell::new(0),
            failovers: Cell::new(0),
            leaving: Cell::new(false),
            room: OnceCell::new(),
            links: RefCell::default(),
            clocks: RefCell::default(),
            clock_status: Cell::new(clock::majority::ClockStatus::Alone),
            collector: RefCell::default(),
            has_hung_disk: Cell::new(false),
            set_aside_by: Cell::new(None),
            uncommitted: Cell::new(None),
            probation_settings: Cell::new(None),
            ruling: Rc::default(),
            sessions: RefCell::default(),
            balancer: balance::driver::BalancerStatus::default(),
            measurements: balance::disk_space::Measurements::default(),
            registrations: RefCell::default(),
            turn: Rc::default(),
            idle: RefCell::default(),
            forwarded: Rc::default(),
            closed: Watermark::new(0),
        })
    }

    /// Lets the node answer for its shards.
    pub fn attach(&self, shard: &Rc<Shard>) {
        self.shard.get_or_init(|| Rc::downgrade(shard));
    }

    fn shard(&self) -> Option<Rc<Shard>> {
        self.shard.get()?.upgrade()
    }

    /// The last entry of the metadata log that the coordinators know.
    fn published(&self) -> u64 {
        self.shard().map_or(0, |shard| shard.image().position.index)
    }

    fn session(&self) -> Duration {
        Duration::from_millis(self.config.broker_session_timeout_ms.unsigned_abs().into())
    }

    fn heartbeat_interval(&self) -> Duration {
        Duration::from_millis(self.config.broker_heartbeat_interval_ms.unsigned_abs().into())
    }

    fn member(&self) -> Option<Rc<Member<D>>> {
        self.member.borrow().clone()
    }

    /// The metadata log, if it is open.
    pub fn quorum(&self) -> Option<QuorumHandle<D>> {
        self.member().map(|member| member.quorum.clone())
    }

    /// The applied image, which the shards may not have yet.
    fn image(&self) -> Arc<MetadataImage> {
        self.member().map_or_else(|| Arc::new(MetadataImage::empty()), |member| member.quorum.image())
    }

    /// Runs a task until it ends or the node is closed.
    fn spawn(self: &Rc<Self>, task: impl AsyncFnOnce(&Rc<Self>) + 'static) {
        let node = Rc::clone(self);
        let closing = async move { futures_lite::future::or(async { _ = node.closed.at_least(1).await }, task(&node)).await };
        task_queue::spawn(Queue::Net, "cluster", closing).detach();
    }

    /// Closes the port, and stops the controller and the quorum. Everything that they acknowledged is on disk.
    pub async fn close(&self) {
        self.closed.advance(1);
        self.idle.borrow_mut().clear();
        self.close_log().await;
    }

    async fn close_log(&self) {
        self.peers.identity().change(|hello| hello.member = None);
        let Some(member) = self.member.take() else { return };
        // The quorum goes first, because the controller may wait for a majority that is gone.
        member.quorum.shutdown().await;
        member.controller.shutdown().await;
        if let Some(member) = Rc::into_inner(member) {
            member.running.cancel().await;
        }
    }
}
