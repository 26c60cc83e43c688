//! Copies partitions between the nodes of a cluster. A node that runs alone has none of this.
//!
//! ```text
//!  follower's shard                                     leader's shard
//!  fetcher (fetcher_state)  -- Fetch: what changed -->  session (session_state) --> partition/leader.rs: high watermark
//!     |                     <-- records, offsets -----                          --> isr_keeper --> controller
//!  repairs: truncation, log start                       window, pace, throttles: how fast records are sent
//!  append_probe: how long its appends take              commit_waits: batches that have waited for a late follower
//!  damage, disks: replicas that cannot be read or written
//!                                                       late_followers: nodes that commits often leave out
//!                                                       slow_disk: a leader whose own disk misses the latency objective
//!  takeover: leaders that cannot be reached             handovers: planned changes of leader
//!  shard_moves: replicas that go to another shard       places: whether offsets and epochs have arrived unchanged
//!  comparisons: logs that are emptied after an unclean election
//!  late: evidence of replicas that are later than their peers
//! ```
//! There is one connection for each pair of shards that share partitions, so records never cross the mesh, and a second one while replicas
//! catch up, so that those in sync never wait behind old records.

mod append_probe;
mod commit_waits;
mod comparisons;
mod damage;
mod disks;
mod fetcher;
mod fetcher_state;
#[cfg(any(test, debug_assertions))]
pub mod fuzz;
mod handovers;
mod isr_keeper;
mod late;
mod late_followers;
mod messages;
mod pace;
mod places;
mod repairs;
mod session;
mod session_state;
mod shard_moves;
mod silence;
mod slow_disk;
mod slow_state;
mod takeover;
mod throttles;
mod window;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::ids::BrokerId;
use futures_lite::future::or;
use futures_util::future::LocalBoxFuture;
use hashbrown::HashMap;

use crate::metadata::disks::Disks;
use crate::metadata::{ConfigResourceKind, MetadataDelta};
use crate::metrics::Gauge;
use crate::partition::manager::Replicator;
use crate::partition::{Partition, PartitionManager};
use crate::peer::{Peers, Purpose};
use crate::purgatory::Watermark;
use crate::runtime::task_queue::{self, Queue, Task};
use crate::runtime::yield_budget::Pace;
use crate::runtime::{ShardId, clock};
use crate::shard::Shard;
use crate::time;
use append_probe::AppendProbe;
use commit_waits::CommitWaits;
use fetcher::LeaderShard;
use fetcher_state::FetcherState;
use handovers::Handovers;
use isr_keeper::IsrKeeper;
use repairs::Repairs;
use slow_disk::DiskProbe;
use throttles::Throttles;

/// How long appends stay held while the controller moves the leaders. If it has not done so by then, they continue.
const HELD_FOR_HANDOVER: Duration = Duration::from_secs(1);
/// Time between two looks at the followers while appends are held.
const HELD_POLL: Duration = Duration::from_millis(1);

/// The replication of one shard.
pub struct Replication {
    replicas: Rc<dyn Running>,
    keeping: [Task<()>; 8],
    /// They change logs, and are never cancelled.
    changing: [Task<()>; 4],
}

impl Replication {
    /// Starts to follow leaders and to serve followers, as the metadata say now and later. The node must have registered.
    pub fn start<D: Disk>(shard: &Rc<Shard>, partitions: &Rc<PartitionManager<D>>, peers: Rc<Peers>) -> Replication {
        let replicas = Rc::new_cyclic(|this| Replicas {
            this: Weak::clone(this),
            shard: Rc::clone(shard),
            partitions: Rc::clone(partitions),
            peers,
            fetchers: RefCell::default(),
            followed: RefCell::default(),
            disks: RefCell::new(Disks::of(&partitions.image())),
            set_aside: RefCell::new(partitions.image().set_aside()),
            keeper: IsrKeeper::default(),
            handovers: Handovers::default(),
            commit_waits: CommitWaits::default(),
            disk_probe: DiskProbe::default(),
            probe: RefCell::default(),
            repairs: Repairs::new(),
            throttles: Throttles::new(shard.quotas.catch_up()),
            // As much as the responses that clients have not read.
            windows: window::ShardWindows::new(shard.config.tail_memory_bytes.unsigned_abs() / 2),
            stopped: Watermark::new(0),
        });
        replicas.set_rates();
        replicas.disk_probe.follow(&partitions.image());
        partitions.give_up_damaged();
        partitions.replicate_with(Rc::downgrade(&replicas) as _);
        let mut all = partitions.all();
        all.sort_unstable_by_key(|partition| partition.id);
        all.iter().for_each(|partition| replicas.assigned(partition));
        let (serving, sessions) = (Rc::downgrade(&replicas), Cell::new(0));
        let serve = move |link| {
            if let Some(replicas) = serving.upgrade() {
                task_queue::spawn(Queue::Fetch, "replica_session", session::serve(replicas, link, sessions.replace(sessions.get() + 1)))
                    .detach();
            }
        };
        replicas.peers.on_accept(Purpose::Replica, Rc::new(serve));
        Replication {
            keeping: [
                task_queue::spawn(Queue::Background, "isr", isr_keeper::run(Rc::clone(&replicas))),
                task_queue::spawn(Queue::Background, "replica_damage", damage::run(Rc::clone(&replicas))),
                task_queue::spawn(Queue::Background, "replica_repair", repairs::review_tails(Rc::clone(&replicas))),
                task_queue::spawn(Queue::Background, "isr", takeover::run(Rc::clone(&replicas))),
                task_queue::spawn(Queue::Background, "isr", slow_disk::run(Rc::clone(&replicas))),
                task_queue::spawn(Queue::Background, "isr", late::run(Rc::clone(&replicas))),
                // Producers wait for these.
                task_queue::spawn(Queue::Produce, "isr", handovers::run(Rc::clone(&replicas))),
                task_queue::spawn(Queue::Produce, "isr", commit_waits::run(Rc::clone(&replicas))),
            ],
            changing: [
                task_queue::spawn(Queue::Background, "replica_repair", repairs::run(Rc::clone(&replicas))),
                task_queue::spawn(Queue::Background, "replica_moves", repairs::settle_moved(Rc::clone(&replicas))),
                task_queue::spawn(Queue::Background, "replica_moves", comparisons::run(Rc::clone(&replicas))),
                // Producers wait for it.
                task_queue::spawn(Queue::Produce, "replica_moves", shard_moves::run(Rc::clone(&replicas))),
            ],
            replicas,
        }
    }

    /// Waits for a moment until the logs that leave this shard have arrived, so that [`Replication::hold_appends`] finds them.
    pub async fn wait_for_shard_moves(&self) {
        let deadline = time::now() + HELD_FOR_HANDOVER;
        while self.replicas.has_shard_moves() && time::now() < deadline {
            clock::sleep(HELD_POLL).await;
        }
    }

    /// Holds new appends to partitions that can get another leader, and waits `at_most` until their ISR has every record. The appends stay
    /// held until their leader has changed, or for one more second.
    pub async fn hold_appends(&self, at_most: Duration) {
        self.replicas.hold_appends(at_most).await;
    }

    /// Closes all connections. Returns when no log is being changed any more.
    pub async fn stop(self) {
        self.replicas.stop();
        for task in self.keeping {
            task.cancel().await;
        }
        for task in self.changing {
            task.await;
        }
    }
}

/// [`Replicas`] on any disk.
trait Running {
    fn hold_appends(&self, at_most: Duration) -> LocalBoxFuture<'_, ()>;
    fn has_shard_moves(&self) -> bool;
    fn stop(&self);
}

/// What the tasks of a shard's replication share.
struct Replicas<D: Disk> {
    this: Weak<Replicas<D>>,
    shard: Rc<Shard>,
    partitions: Rc<PartitionManager<D>>,
    peers: Rc<Peers>,
    /// Each has a task, which removes it when it has no partitions left.
    fetchers: RefCell<BTreeMap<LeaderShard, Rc<RefCell<FetcherState>>>>,
    /// The fetcher of each followed partition.
    followed: RefCell<HashMap<TopicPartition, LeaderShard>>,
    /// As of the last publication.
    disks: RefCell<Disks>,
    /// Likewise: the nodes that stay out of the ISRs that can spare them.
    set_aside: RefCell<Vec<BrokerId>>,
    keeper: IsrKeeper,
    handovers: Handovers,
    commit_waits: CommitWaits,
    disk_probe: DiskProbe,
    probe: RefCell<AppendProbe>,
    repairs: Repairs<D>,
    throttles: Throttles,
    windows: Rc<window::ShardWindows>,
    /// 1 after the stop.
    stopped: Watermark<i64>,
}

impl<D: Disk> Replicas<D> {
    /// Runs `work`; `None` if replication ends first.
    async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let stopped = async {
            self.stopped.at_least(1).await;
            None
        };
        or(stopped, async { Some(work.await) }).await
    }

    async fn set_gauges(&self) {
        let (mut under_replicated, mut below_min, mut lag) = (0, 0, 0);
        let mut walk = self.partitions.walk();
        while let Some(partition) = walk.next().await {
            partition.as_leader(|leader| {
                under_replicated += i64::from(leader.in_sync_count() < partition.replica_count());
                below_min += i64::from(leader.in_sync_count() < leader.min_isr());
                lag = leader.largest_lag(partition.log.log_end_offset()).max(lag);
            });
        }
        let metrics = &self.shard.metrics;
        metrics.set(Gauge::UnderReplicated, under_replicated);
        metrics.set(Gauge::BelowMinIsr, below_min);
        metrics.set(Gauge::ReplicaLagMax, lag);
        metrics.set(Gauge::SlowFollowers, self.shard.quotas.objective.slow_followers().len() as i64);
        if self.shard.id == ShardId::METADATA {
            let image = self.partitions.image();
            let mut pace = Pace::new();
            let mut leaderless = 0;
            for (_, partition) in image.partitions() {
                leaderless += i64::from(partition.leader == BrokerId::NONE);
                pace.step().await;
            }
            metrics.set(Gauge::Leaderless, leaderless);
        }
    }

    /// True for a follower that may be outside the ISR only because it is sick. It keeps copying without a pace, and is timed.
    fn is_kept_out(&self, partition: &Partition<D>, follower: BrokerId) -> bool {
        self.set_aside.borrow().contains(&follower) && partition.has_spare_replica()
    }

    fn set_rates(&self) {
        let settings = self.shard.config.effective(&self.partitions.image());
        self.throttles.set_rates(&settings);
        self.disk_probe.return_us.set(settings.replica_slow_return_ms.unsigned_abs() * 1_000);
    }

    fn leader_shard(&self, partition: &Partition<D>, node: BrokerId) -> Option<LeaderShard> {
        let shard = self.partitions.image().shard_of(node, partition.id)?;
        let catches_up = !partition.isr().contains(&self.shard.node_id());
        Some(LeaderShard { node, shard, catches_up })
    }

    fn fetcher(&self, leader: LeaderShard) -> Rc<RefCell<FetcherState>> {
        let known = self.fetchers.borrow().get(&leader).cloned();
        known.unwrap_or_else(|| {
            let state = Rc::<RefCell<FetcherState>>::default();
            self.fetchers.borrow_mut().insert(leader, Rc::clone(&state));
            // A new task may run at once. It must find its first partition.
            let (replicas, own) = (self.this.clone(), Rc::clone(&state));
            let fetching = async move {
                task_queue::reactor_turn().await;
                if let Some(replicas) = replicas.upgrade() {
                    fetcher::run(replicas, leader, own).await;
                }
            };
            task_queue::spawn(if leader.catches_up { Queue::Background } else { Queue::Produce }, "replica_fetcher", fetching).detach();
            state
        })
    }
}

impl<D: Disk> Replicator<D> for Replicas<D> {
    fn assigned(&self, partition: &Partition<D>) {
        let id = partition.id;
        let wanted = partition.leader_to_follow().and_then(|(node, epoch)| Some((self.leader_shard(partition, node)?, epoch)));
        assert!(wanted.is_none() || partition.as_leader(|_| ()).is_none(), "partition {id}: it leads and follows {wanted:?}");
        let before = match wanted {
            Some((leader, _)) => self.followed.borrow_mut().insert(id, leader).filter(|before| *before != leader),
            None => self.followed.borrow_mut().remove(&id),
        };
        if let Some(fetcher) = before.and_then(|before| self.fetchers.borrow().get(&before).cloned()) {
            fetcher.borrow_mut().unfollow(id);
        }
        match wanted {
            Some((leader, epoch)) => self.fetcher(leader).borrow_mut().follow(id, epoch),
            None => self.look_for_candidate(partition),
        }
        self.handovers.look_at(partition);
        self.commit_waits.watch(partition);
    }

    fn appended(&self, partition: &Partition<D>) {
        self.keeper.watch(partition);
        self.commit_waits.watch(partition);
        self.disk_probe.appended(partition);
    }

    fn reconfigured(&self, partition: &Partition<D>) {
        if partition.as_leader(|leader| leader.due_slack().is_some()) == Some(true) {
            self.keeper.look_at(partition.id);
        }
        self.commit_waits.watch(partition);
    }

    fn published(&self, delta: &MetadataDelta) {
        self.disk_probe.follow(&self.partitions.image());
        if delta.configs_changed.iter().any(|resource| resource.kind == ConfigResourceKind::Broker) {
            self.set_rates();
        }
        if !delta.configs_changed.is_empty() || !delta.topics_created.is_empty() || !delta.topics_deleted.is_empty() {
            let before = self.disks.replace(Disks::of(&self.partitions.image()));
            if before != *self.disks.borrow() {
                // Replicas that have room again get records, and may join.
                self.partitions.all().iter().for_each(|partition| partition.tell_watchers());
                self.keeper.look_at_all();
            }
        }
        let set_aside = self.partitions.image().set_aside();
        // A setting or another node may also change what an ISR can spare.
        if self.set_aside.replace(set_aside.clone()) != set_aside || !set_aside.is_empty() && !delta.configs_changed.is_empty() {
            self.keeper.look_at_all();
        }
        self.partitions.give_up_damaged();
        self.repairs.moves.wake();
        // Replicas of a node that is no longer fenced may join.
        if !delta.brokers_changed.is_empty() {
            self.keeper.look_at_all();
        }
    }

    fn arrived(&self) {
        self.repairs.moves.wake();
    }

    fn observe(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(self.set_gauges())
    }
}

impl<D: Disk> Running for Replicas<D> {
    fn hold_appends(&self, at_most: Duration) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            let deadline = time::now() + at_most;
            self.partitions.held_until.set(Some(deadline + HELD_FOR_HANDOVER));
            let mut waiting = self.partitions.all();
            loop {
                waiting.retain(|partition| {
                    let end = partition.log.log_end_offset();
                    partition.as_leader(|leader| leader.in_sync_count() > 1 && leader.high_watermark() < end) == Some(true)
                });
                if waiting.is_empty() || time::now() >= deadline {
                    return;
                }
                clock::sleep(HELD_POLL).await;
            }
        })
    }

    fn has_shard_moves(&self) -> bool {
        !self.partitions.departures.are_finished()
    }

    fn stop(&self) {
        self.stopped.advance(1);
    }
}

#[cfg(test)]
mod model_test;
