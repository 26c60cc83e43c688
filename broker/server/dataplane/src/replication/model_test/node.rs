//! A node of the model: a log in memory with one record per batch, and the calls that `partition/` makes to its pure states.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use coreline_storage::log::leader_epoch::LeaderEpochs;
use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};

use super::metadata::{Image, MIN_ISR};
use crate::partition::replica::changes::{Changes, Number};
use crate::partition::replica::divergence::{LogPosition, LogShape, Repair};
use crate::partition::replica::leader::{LeaderState, Refusal, Subscriber};
use crate::partition::replica::subscribers::Standing;
use crate::partition::role::Role;
use crate::replication::fetcher_state::FollowedPartitions;
use crate::replication::session_state::LedPartitions;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) epoch: LeaderEpoch,
    pub(super) value: u64,
}

#[derive(Default)]
pub(super) struct Log {
    pub(super) records: BTreeMap<Offset, Record>,
    epochs: LeaderEpochs,
    pub(super) start: Offset,
    /// A crash keeps at least the records below this offset.
    pub(super) ack_end: Offset,
    pub(super) end: Offset,
}

impl Log {
    pub(super) fn append(&mut self, offset: Offset, record: Record) {
        self.records.insert(offset, record);
        self.epochs.observe(record.epoch, offset);
        self.end = offset.next();
    }

    pub(super) fn repair(&mut self, repair: Repair) {
        match repair {
            Repair::Reset(start) => *self = Log { start, ack_end: start, end: start, ..Log::default() },
            Repair::Truncate(end) => {
                self.records.split_off(&end);
                self.epochs.truncate_back(end);
                (self.ack_end, self.end) = (self.ack_end.min(end), self.end.min(end));
            }
        }
    }

    pub(super) fn move_start(&mut self, start: Offset) {
        self.start = self.start.max(start);
        self.records = self.records.split_off(&start);
        self.epochs.truncate_front(start);
    }
}

impl LogShape for Log {
    fn position(&self) -> LogPosition {
        LogPosition { start: self.start, ack_end: self.ack_end, end: self.end, last_epoch: self.epochs.latest() }
    }

    fn epoch_end(&self, epoch: LeaderEpoch, current: LeaderEpoch) -> (LeaderEpoch, Offset) {
        self.epochs.end_offset(epoch, current, self.end)
    }
}

pub(super) struct Node {
    pub(super) id: BrokerId,
    pub(super) log: Log,
    pub(super) role: RefCell<Role>,
    pub(super) high_watermark: Cell<Offset>,
    watchers: RefCell<Vec<(BrokerId, Number, Rc<Changes>)>>,
    now_us: Rc<Cell<u64>>,
}

impl Node {
    pub(super) fn start(id: BrokerId, log: Log, high_watermark: Offset, now_us: Rc<Cell<u64>>) -> Node {
        let role = RefCell::new(Role::follower(LeaderEpoch::NONE));
        Node { id, log, role, high_watermark: Cell::new(high_watermark), watchers: RefCell::default(), now_us }
    }

    pub(super) fn apply(&self, image: &Image) {
        let before = self.role.borrow().epoch();
        self.role.borrow_mut().apply(self.id, &image.partition, MIN_ISR, self.log.position(), self.high_watermark.get(), self.now_us.get());
        self.tell_watchers();
        if before != image.partition.leader_epoch {
            self.watchers.take();
        }
        self.move_high_watermark();
    }

    pub(super) fn lead<T>(&self, change: impl FnOnce(&mut LeaderState) -> T) -> Option<T> {
        let outcome = self.role.borrow_mut().leader_mut().map(change);
        self.move_high_watermark();
        outcome
    }

    pub(super) fn move_high_watermark(&self) {
        let moved = self.role.borrow_mut().high_watermark(self.log.ack_end, self.high_watermark.get());
        if self.high_watermark.replace(moved) != moved {
            self.watchers.borrow().iter().for_each(|(_, number, changes)| changes.defer(*number));
        }
    }

    pub(super) fn tell_watchers(&self) {
        self.watchers.borrow().iter().for_each(|(_, number, changes)| changes.push(*number));
    }
}

impl LedPartitions for Node {
    fn subscribe(
        &self,
        _: TopicPartition,
        who: Subscriber,
        epoch: LeaderEpoch,
        at: LogPosition,
        changes: &Rc<Changes>,
    ) -> Result<Offset, Refusal> {
        let from = self.lead(|leader| leader.subscribe(who, epoch, at, &self.log, self.now_us.get())).ok_or(Refusal::NotLeader)??;
        self.tell_watchers();
        self.watchers.borrow_mut().retain(|(replica, ..)| *replica != who.replica);
        self.watchers.borrow_mut().push((who.replica, who.number, Rc::clone(changes)));
        Ok(from)
    }

    fn progress(&self, _: TopicPartition, who: Subscriber, ack_end: Offset, log_start: Offset) {
        self.lead(|leader| leader.progress(who, ack_end, log_start, self.log.end, self.now_us.get()));
    }

    fn unsubscribe(&self, _: TopicPartition, who: Subscriber) {
        self.lead(|leader| leader.unsubscribe(who, self.log.end, self.now_us.get()));
    }

    fn standing(&self, _: TopicPartition, who: Subscriber) -> Option<Standing> {
        let in_sync = self.role.borrow().leader().filter(|leader| leader.is_subscribed(who))?.counts(who.replica);
        Some(Standing {
            log_start: self.log.start,
            high_watermark: self.high_watermark.get(),
            log_end: self.log.end,
            appended_bytes: 0,
            in_sync,
            throttled: false,
        })
    }
}

impl FollowedPartitions for Node {
    fn position(&self, _: TopicPartition, epoch: LeaderEpoch) -> Option<LogPosition> {
        matches!(*self.role.borrow(), Role::Follower(leader) if leader.epoch == epoch).then(|| self.log.position())
    }

    fn report_to(&self, _: TopicPartition, number: Number, changes: &Rc<Changes>) {
        *self.watchers.borrow_mut() = vec![(BrokerId::NONE, number, Rc::clone(changes))];
    }
}
