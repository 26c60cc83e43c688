//! The group coordinator as a sans-I/O machine: `(state, event, now) -> actions`. No async, no clock, no random numbers, only ordered maps.
//!
//! For each partition of `__consumer_offsets` it has the durable [`Image`], changed only by `replay`, and the live groups. A decision
//! persists its changes with an [`Action::Append`]; its responses wait for [`Event::Appended`] or [`Event::AppendFailed`]. Requests that
//! wait for other members are parked under their [`Token`]. Used by the driver and the tests.

mod added_partitions;
mod admin;
mod apply;
mod classic;
pub(crate) mod consumer;
mod deleted_topics;
mod embedded;
mod flow;
mod heartbeat;
mod idle;
mod image;
mod interruption;
mod join;
mod kind;
mod leave;
mod marker;
mod member;
mod offset;
mod pacing;
mod pending;
mod reading;
mod rebalance;
mod reborn;
pub mod record;
mod renamed_topics;
mod retention;
mod returns;
pub mod roster;
pub mod share;
mod sizes;
mod standby;
mod state;
pub mod streams;
mod subscription;
mod sync;
mod tally;
mod write;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::rc::Rc;

use coreline_metadata::config::GroupSettings;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset, TopicPartition};

pub use classic::ClassicGroup;
pub(crate) use consumer::Regexes;
pub use consumer::compile_pattern;
pub use consumer::{Assignor, ConsumerGroup, ConsumerState, Search};
pub use image::Image;
pub use kind::Group;
pub use member::Member;
pub use reading::Reading;
pub use state::ClassicState;

use super::Now;
use super::cluster::{Cluster, ClusterChange, DeletedTopic};
use super::config::GroupConfig;
use super::machine::{self, Token, WriteId};
use super::partition::partition_of;
use super::record::Record;
use crate::messages::{GroupRequest, GroupResponse};
use consumer::Waiting;
use deleted_topics::Deletion;
use write::{Parts, PendingWrite, Writes};

/// The purpose of a deadline. Setting a timer again replaces its deadline.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// The session of a member, or the time in which a new member must join with the id that it got.
    Session {
        /// Its group.
        group: Rc<str>,
        /// Its id.
        member: Rc<str>,
    },
    /// The join phase, or the delay of the first rebalance.
    Rebalance(Rc<str>),
    /// The time in which members of a generation must send SyncGroup.
    Sync(Rc<str>),
    /// The time in which a member of a consumer group must give up partitions.
    Reconcile {
        /// Its group.
        group: Rc<str>,
        /// Its id.
        member: Rc<str>,
    },
    /// The time in which a classic member of a consumer group must send JoinGroup.
    Rejoin {
        /// Its group.
        group: Rc<str>,
        /// Its id.
        member: Rc<str>,
    },
    /// The time in which a classic member of a consumer group must send SyncGroup.
    MemberSync {
        /// Its group.
        group: Rc<str>,
        /// Its id.
        member: Rc<str>,
    },
    /// The next retention check of a partition.
    Retention(i32),
    /// The pause of a large classic group between two writes for static members that return.
    Returns(Rc<str>),
}

/// Events that only the group coordinator has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum GroupEvent {
    /// Topics or group settings have changed.
    Published(ClusterChange),
    /// Topics were deleted. Sent for each partition of `__consumer_offsets` separately, so that no event takes long.
    TopicsDeleted {
        /// The partition of `__consumer_offsets`.
        partition: i32,
        /// The deleted topics.
        topics: Rc<[DeletedTopic]>,
    },
    /// The next step of a search of topic names.
    Search(Search),
    /// The value of `group.coordinator.max.groups` from now on.
    GroupsMax(usize),
    /// The log start offsets above 0, as far as their leaders have told them.
    LogStarts(BTreeMap<TopicPartition, Offset>),
}

/// An event for the group coordinator.
pub type Event = machine::Event<GroupCoordinator>;
/// What the driver has to do.
pub type Action = machine::Action<GroupCoordinator>;

/// Schedules the next step of a search, after the shard's other work.
fn search_later(search: Search) -> Action {
    Action::Later(GroupEvent::Search(search))
}

/// The group coordinator of one node.
#[derive(Debug, Default)]
pub struct GroupCoordinator {
    config: GroupConfig,
    slots: Vec<Slot>,
    writes: Writes,
    cluster: Cluster,
    regexes: Regexes,
    /// The group that is nearest to its limit of members, as far as requests have shown.
    fullest: String,
    idle: idle::Idle,
}

/// One partition of `__consumer_offsets` and its groups.
#[derive(Debug, Default)]
struct Slot {
    state: SlotState,
    /// The epoch in which this node leads the partition.
    epoch: Option<LeaderEpoch>,
    image: Image,
    groups: BTreeMap<Rc<str>, Group>,
    /// Topics whose offsets must be removed at the next opportunity.
    deleted_topics: BTreeSet<Deletion>,
    /// Some offsets may be stored under a name that their topic no longer has.
    may_have_misplaced: bool,
    /// What the members of running groups were told.
    readers: BTreeMap<String, interruption::Readers>,
    /// The last check of retention has kept an offset only because its record may exist.
    has_idle_offsets: bool,
    /// The groups of which that check has kept nothing else.
    idle_groups: usize,
    /// Groups that a write in flight converts to the other kind.
    converting: BTreeSet<Rc<str>>,
    /// Events that wait for a write, by group. At most `max_pending_writes` per group.
    waiting: BTreeMap<Rc<str>, VecDeque<Waiting>>,
    /// Static members that wait for the write of others or the pause after it, by group. At most `max_pending_writes` per group.
    returning: BTreeMap<Rc<str>, Vec<returns::Return>>,
    /// Events that wait for a search, by expression. Limited by the number of requests that connections may have in flight.
    searching: BTreeMap<String, Vec<Waiting>>,
}

/// The role of this node for a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum SlotState {
    /// Another node leads the partition.
    #[default]
    Elsewhere,
    /// The partition is being loaded.
    Loading,
    /// The partition's files are damaged; ListGroups leaves it out.
    Unreadable,
    /// The partition is loaded and its groups are served.
    Loaded,
}

/// The inputs and outputs of a decision.
struct Context<'a> {
    now: Now,
    config: &'a GroupConfig,
    writes: &'a mut Writes,
    cluster: &'a Cluster,
    regexes: &'a mut Regexes,
    idle: &'a idle::Idle,
    partition: i32,
    actions: Vec<Action>,
    /// Set if the next write completes a removal of several writes. If an earlier part failed, the whole removal has failed.
    parts: Option<Parts>,
}

impl Context<'_> {
    fn settings(&self, group_id: &str) -> GroupSettings {
        self.cluster.group_settings(&self.config.defaults, group_id)
    }

    fn answer(&mut self, token: Token, response: GroupResponse) {
        self.actions.push(Action::Answer(token, response));
    }

    fn set_timer(&mut self, timer: Timer, after_ms: i32) {
        let at_ms = self.now.ticks_ms.saturating_add(i64::from(after_ms.max(0)));
        self.actions.push(Action::SetTimer { partition: self.partition, timer, at_ms });
    }

    fn clear_timer(&mut self, timer: Timer) {
        self.actions.push(Action::ClearTimer { partition: self.partition, timer });
    }

    fn set_or_clear_timer(&mut self, timer: Timer, after_ms: Option<i32>) {
        match after_ms {
            Some(after_ms) => self.set_timer(timer, after_ms),
            None => self.clear_timer(timer),
        }
    }

    fn append(&mut self, records: Vec<Record>, pending: PendingWrite) -> WriteId {
        let records = Rc::new(records);
        let parts = self.parts.take();
        let write = self.writes.begin(self.partition, records.clone(), pending, parts);
        self.actions.push(Action::Append { write, partition: self.partition, records });
        write
    }
}

impl GroupCoordinator {
    /// Creates a coordinator without partitions.
    pub fn new(config: GroupConfig) -> Self {
        GroupCoordinator { config, ..GroupCoordinator::default() }
    }

    /// Whether all partitions are loaded.
    pub fn is_loaded(&self) -> bool {
        !self.slots.is_empty() && self.slots.iter().all(Slot::is_loaded)
    }

    /// A live classic group.
    pub fn group(&self, group_id: &str) -> Option<&ClassicGroup> {
        self.slot_of(group_id)?.classic(group_id)
    }

    /// The durable state of a consumer group.
    pub fn consumer_group(&self, group_id: &str) -> Option<&ConsumerState> {
        self.slot_of(group_id)?.image.consumer.get(group_id)
    }

    /// Number of live groups.
    pub fn group_count(&self) -> usize {
        self.slots.iter().map(|slot| slot.groups.len()).sum()
    }

    /// The durable images, by partition.
    pub fn images(&self) -> impl Iterator<Item = &Image> {
        self.slots.iter().map(|slot| &slot.image)
    }

    /// Asserts that a restart would restore each settled live group exactly, field by field.
    #[cfg(test)]
    pub(crate) fn check_against_images(&self) {
        for slot in self.slots.iter().filter(|slot| slot.is_loaded()) {
            for (id, group) in slot.groups.iter().filter_map(|(id, group)| Some((id, group.classic()?))) {
                let in_flight = self.writes.any_of_group(id);
                let durable = slot.image.groups.get(&**id);
                if let (Some(live), Some(durable), false) = (group.settled_value(), durable, in_flight) {
                    assert_eq!(&live, durable, "group {id:?}: live state is not what the log says");
                }
                if durable.is_none() && !in_flight && group.settled_value().is_some() {
                    assert!(group.is(ClassicState::Empty), "group {id:?} is {} and the log does not know it", group.state());
                }
            }
            for (id, state) in &slot.image.consumer {
                state.check(id);
                let is_live = matches!(slot.groups.get(id.as_str()), Some(Group::Consumer(_)));
                assert!(is_live || slot.converting.contains(id.as_str()), "consumer group {id:?} is in the log and not alive");
            }
            let known =
                slot.image.groups.keys().chain(slot.image.offsets.keys()).chain(slot.image.share.keys()).chain(slot.image.streams.keys());
            known.for_each(|id| assert!(slot.groups.contains_key(id.as_str()), "group {id:?} is in the log and not alive"));
        }
    }

    fn request(&mut self, token: Token, request: GroupRequest, nonce: [u8; 16], now: Now) -> Vec<Action> {
        let refuse = |error| vec![Action::Answer(token, request.refuse(error))];
        if let GroupRequest::List(request) = &request {
            return vec![Action::Answer(token, GroupResponse::Listed(self.list(request)))];
        }
        if let GroupRequest::EndTransaction { partition, leader_epoch, marker } = request {
            return self.end_transaction(token, (partition, leader_epoch), marker, now);
        }
        let Some(group_id) = request.group_id() else { return refuse(ErrorCode::InvalidRequest) };
        // As in Kafka, the empty group id may have offsets but no members. Members of the consumer protocol get an error message.
        let needs_name = !matches!(
            request,
            GroupRequest::Commit(_)
                | GroupRequest::Fetch(_)
                | GroupRequest::Describe(_)
                | GroupRequest::Delete(_)
                | GroupRequest::ConsumerHeartbeat(_)
                | GroupRequest::ShareHeartbeat(_)
                | GroupRequest::StreamsHeartbeat(_)
        );
        if needs_name && group_id.is_empty() || group_id.len() > TEXT_BYTES_MAX {
            return refuse(ErrorCode::InvalidGroupId);
        }
        if self.slots.is_empty() {
            return refuse(ErrorCode::NotCoordinator);
        }
        self.watch_size(&request, group_id);
        let is_full = self.group_count() >= self.config.max_groups;
        let writes_full = self.writes.len() >= self.config.max_pending_writes;
        let Some((slot, mut ctx)) = self.open(self.partition_of(group_id), now) else { return refuse(ErrorCode::NotCoordinator) };
        if slot.state == SlotState::Elsewhere {
            return refuse(ErrorCode::NotCoordinator);
        }
        if !slot.is_loaded() {
            // Accept heartbeats while the group is loading, so that the member does not rejoin. Its session starts when loading is
            // complete.
            let calm = matches!(request, GroupRequest::Heartbeat(_));
            return refuse(if calm { ErrorCode::None } else { ErrorCode::CoordinatorLoadInProgress });
        }
        let writes = matches!(
            request,
            GroupRequest::Commit(_)
                | GroupRequest::Sync(_)
                | GroupRequest::Join(_)
                | GroupRequest::Delete(_)
                | GroupRequest::DeleteOffsets(_)
                | GroupRequest::ShareAdmin(..)
                | GroupRequest::ConsumerHeartbeat(_)
                | GroupRequest::ShareHeartbeat(_)
                | GroupRequest::StreamsHeartbeat(_)
        );
        if writes_full && writes {
            return refuse(ErrorCode::CoordinatorNotAvailable);
        }
        slot.dispatch(&mut ctx, token, request, nonce, is_full);
        ctx.actions
    }

    fn expired(&mut self, timer: Timer, now: Now) -> Vec<Action> {
        let group_id = match &timer {
            Timer::Retention(partition) => return self.retention(*partition, now),
            Timer::Rebalance(group) | Timer::Sync(group) | Timer::Returns(group) => group.clone(),
            Timer::Session { group, .. }
            | Timer::Reconcile { group, .. }
            | Timer::Rejoin { group, .. }
            | Timer::MemberSync { group, .. } => group.clone(),
        };
        let Some((slot, mut ctx)) = self.open(self.partition_of(&group_id), now) else { return Vec::new() };
        slot.expired(&mut ctx, timer);
        slot.settle(&mut ctx, &group_id);
        ctx.actions
    }

    /// Drops a request whose client has gone away.
    fn cancelled(&mut self, token: Token, group_id: &str, now: Now) -> Vec<Action> {
        self.writes.cancel(token);
        let Some((slot, mut ctx)) = self.open(self.partition_of(group_id), now) else { return Vec::new() };
        slot.forget_waiting(token, group_id);
        slot.forget_return(token, group_id);
        if let Some(group) = slot.classic_mut(group_id) {
            group.cancel(&mut ctx, token);
        }
        slot.settle(&mut ctx, group_id);
        ctx.actions
    }

    fn open(&mut self, partition: i32, now: Now) -> Option<(&mut Slot, Context<'_>)> {
        let slot = self.slots.get_mut(usize::try_from(partition).ok()?)?;
        let ctx = Context {
            now,
            config: &self.config,
            writes: &mut self.writes,
            cluster: &self.cluster,
            regexes: &mut self.regexes,
            idle: &self.idle,
            partition,
            actions: Vec::new(),
            parts: None,
        };
        Some((slot, ctx))
    }

    fn partition_of(&self, group_id: &str) -> i32 {
        // The partition count is an i32, so the cast is exact.
        if self.slots.is_empty() { -1 } else { partition_of(group_id, self.slots.len() as i32) }
    }

    fn slot_of(&self, group_id: &str) -> Option<&Slot> {
        self.slots.get(usize::try_from(self.partition_of(group_id)).ok()?)
    }

    fn slot_mut(&mut self, partition: i32) -> Option<&mut Slot> {
        self.slots.get_mut(usize::try_from(partition).ok()?)
    }
}

impl Slot {
    fn is_loaded(&self) -> bool {
        self.state == SlotState::Loaded
    }

    /// Whether a write or a transaction may still change what the image has of a group.
    fn is_in_use(&self, ctx: &Context<'_>, group_id: &str) -> bool {
        ctx.writes.any_of_group(group_id) || self.converting.contains(group_id) || self.image.pending.has_group(group_id)
    }

    /// Called after every change of a group: checks its invariants, and removes it if nothing is left of it.
    fn settle(&mut self, ctx: &mut Context<'_>, group_id: &str) {
        if let Some(Group::Consumer(_)) = self.groups.get(group_id) {
            // After a failed write only offsets or other records may be left of a new group.
            if !self.image.consumer.contains_key(group_id) && !ctx.writes.any_state_of_group(group_id) {
                let group = self.groups.remove(group_id);
                if let (Some(Group::Consumer(group)), true) = (group, self.image.knows(group_id)) {
                    self.groups.insert(group.id.clone(), Group::Classic(ClassicGroup::new(group.id.clone(), ctx.now.wall_ms)));
                }
            }
            return;
        }
        let is_known = self.image.knows(group_id);
        let converts = self.converting.contains(group_id);
        let Some(group) = self.classic_mut(group_id) else { return };
        if group.sweep.is_due(group.members.len()) {
            group.check();
        }
        group.was_written |= is_known;
        let idle = group.is(ClassicState::Empty) && group.pending_joins.is_empty() && !converts;
        if idle && !group.was_written && !ctx.writes.any_of_group(group_id) {
            self.groups.remove(group_id);
        }
    }
}

/// The error code for clients when the log refuses a write.
pub(crate) fn append_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::UnknownTopicId
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError | ErrorCode::FencedLeaderEpoch => ErrorCode::NotCoordinator,
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge | ErrorCode::InvalidFetchSize => ErrorCode::UnknownServerError,
        other => other,
    }
}

impl fmt::Display for Timer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Timer::Session { group, member } => write!(f, "session of {member} in {group}"),
            Timer::Reconcile { group, member } => write!(f, "reconciliation of {member} in {group}"),
            Timer::Rejoin { group, member } => write!(f, "rejoin of {member} in {group}"),
            Timer::MemberSync { group, member } => write!(f, "sync of {member} in {group}"),
            Timer::Rebalance(group) => write!(f, "rebalance of {group}"),
            Timer::Sync(group) => write!(f, "sync of {group}"),
            Timer::Returns(group) => write!(f, "returns to {group}"),
            Timer::Retention(partition) => write!(f, "retention of {partition}"),
        }
    }
}

/// Longest string in a record of the offsets topic, in bytes.
pub(crate) const TEXT_BYTES_MAX: usize = i16::MAX as usize;

#[cfg(test)]
mod tests;
