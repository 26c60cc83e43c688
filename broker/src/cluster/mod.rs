//! A node's life in a cluster: it founds or joins, takes part in the quorum, reaches the controller, sends heartbeats, and leaves.
//!
//! | file | owns |
//! |---|---|
//! | `founding`, `admission`, `vacancy`, `sessions`, `absences`, `voters`, `lease`, `readiness` | the decisions, pure |
//! | `joining`, `ran_alone`, `node_file`, `further_dirs` | the start: finding the cluster, registering, and what the disks remember |
//! | `place_file`, `copied_log` | a directory that is a copy: how it is known, and when its metadata log may vote |
//! | `finding`, `lines`, `calls` | who is where; connections of the quorum; calls between nodes |
//! | `answering`, `leading`, `reach`, `repairing`, `measuring` | replies to other nodes; what the quorum's leader does by itself |
//! | `evidence`, `links`, `verdict` | sick nodes, pure: what a node reports, what its probes show, and who goes on probation |
//! | `testifying`, `probing`, `judging` | the same three at work |
//! | `clocks`, `timekeeping` | the time of day that most nodes agree on: the decision, and its use |
//! | `balancing`, `balance_view` | the balancer on the quorum's leader, and the metadata as it reads them |
//! | `succession` | what the leader does before one data directory takes the place of another |
//! | `inquiring` | questions between any two nodes, for health, lag and coordinators in doubt |
//! | `forwarding`, `living`, `describing` | requests to the controller; heartbeats and the controlled stop; state of the quorum |
//!
//! All of it runs on the metadata shard. Caller: `start/`.

mod absences;
mod admission;
mod answering;
mod balance_view;
mod balancing;
mod calls;
mod clocks;
mod copied_log;
mod describing;
mod evidence;
mod finding;
mod forwarding;
mod founding;
pub mod further_dirs;
#[cfg(debug_assertions)]
pub mod fuzz;
mod inquiring;
pub mod joining;
mod judging;
mod leading;
mod lease;
mod lines;
mod link_load;
mod links;
pub mod lives;
mod living;
mod measuring;
pub mod node_file;
pub(crate) mod place_file;
mod probing;
mod ran_alone;
mod reach;
mod readiness;
mod repairing;
mod sessions;
mod succession;
mod testifying;
mod timekeeping;
mod vacancy;
mod verdict;
mod voters;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_storage::Claims;
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::ids::BrokerId;

use crate::config::Config;
use crate::controller::Controller;
use crate::metadata::MetadataImage;
use crate::peer::{Link, Peers};
use crate::purgatory::Watermark;
use crate::quorum::{MetadataLog, QuorumHandle};
use crate::runtime::task_queue::{self, Queue, Task};
use crate::shard::Shard;
use crate::shard::lifecycle::Lifecycle;
pub use finding::leader_among;
use sessions::Sessions;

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
    lease: Cell<lease::Lease>,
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
    links: RefCell<BTreeMap<BrokerId, links::LinkRecord>>,
    clocks: RefCell<clocks::Clocks>,
    /// The last decision about them that was logged.
    standing: Cell<clocks::Standing>,
    witness: RefCell<evidence::Witness>,
    has_hung_disk: Cell<bool>,
    /// While the controller says that this node is set aside: an entry of the metadata log that has this.
    set_aside_by: Cell<Option<u64>>,
    /// On the leader while entries wait: the number of committed ones, and since when.
    uncommitted: Cell<Option<(u64, Instant)>>,
    /// The settings for verdicts, with the entry and the shard's generation that they are of.
    terms: Cell<Option<((u64, u64), verdict::Terms)>>,
    /// A verdict that is being carried out holds a clone.
    ruling: Rc<()>,
    /// Only on the leader.
    sessions: RefCell<Sessions>,
    /// Likewise.
    balancing: balancing::Shown,
    /// Likewise.
    measured: measuring::Measured,
    /// By address: the latest call to register that is being answered.
    registering: RefCell<BTreeMap<String, Rc<()>>>,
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
            standing: Cell::new(clocks::Standing::Alone),
            witness: RefCell::default(),
            has_hung_disk: Cell::new(false),
            set_aside_by: Cell::new(None),
            uncommitted: Cell::new(None),
            terms: Cell::new(None),
            ruling: Rc::default(),
            sessions: RefCell::default(),
            balancing: balancing::Shown::default(),
            measured: measuring::Measured::default(),
            registering: RefCell::default(),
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
