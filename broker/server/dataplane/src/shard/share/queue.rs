//! `ShareQueue`: one group in one partition for one leader epoch, with its delivery, its waiting fetches and the versions of its state.
//!
//! Only the oldest waiting fetch is woken. When it leaves, it wakes the next one if there are records left.
//!
//! A replaced leader must not deliver what its successor has confirmed as accepted. So each successful write of the state is a lease:
//! without a recent one a delivery waits for a write, and a successor, whose load fences those writes, first waits out the lease.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::message::share::SharePartition;

use super::Terms;
use super::batches::ReadBatches;
use crate::coordinator::share::acquire::Budget;
use crate::coordinator::share::delivery::{Delivery, Holder};
use crate::coordinator::share::record::Key;
use crate::coordinator::share::session::Member;
use crate::limits;
use crate::metrics::{Counter, Gauge, ShardMetrics};
use crate::partition::led::{Bounds, LedPartition};
use crate::planted::planted;
use crate::purgatory::Watermark;
use crate::runtime::clock;
use crate::runtime::credits::WakerCell;
use crate::runtime::yield_budget::Pace;
use crate::shard::Shard;
use crate::time::monotonic_ms;

/// How long after the start of a successful write the leader may deliver without another one.
pub(super) const LEASE_MS: i64 = 500;
/// Longest wait of a delivery for its lease.
const LEASE_WITHIN: Duration = Duration::from_secs(5);

pub(super) struct ShareQueue {
    pub(super) key: Key,
    pub(super) partition: Rc<dyn LedPartition>,
    pub(super) epoch: LeaderEpoch,
    /// `None` while it loads.
    pub(super) delivery: RefCell<Option<Delivery>>,
    /// The version of the state that has to be stored, and the one that is.
    pub(super) wanted: Cell<u64>,
    pub(super) stored: Watermark<u64>,
    /// The start of the last write; `None` unless that has succeeded.
    pub(super) leased_ms: Cell<Option<i64>>,
    /// When a fetch has last asked for it.
    pub(super) used_ms: Cell<i64>,
    /// Wakes its task in `keeper.rs`.
    pub(super) keeper: WakerCell,
    /// Why its dead letters cannot be written until an operator acts.
    pub(super) obstacle: RefCell<Option<String>>,
    /// The records that were given up without a dead letter and are not logged yet, and the offset of the last one.
    pub(super) given_up: Cell<(u64, Offset)>,
    terms: RefCell<Rc<Terms>>,
    /// Nothing is delivered until this version is stored.
    doubted: Cell<u64>,
    /// Number, session and waker, oldest first.
    waiters: RefCell<VecDeque<(i64, Holder, Waker)>>,
    /// The last read, for the next fetches.
    cached: RefCell<Option<ReadBatches>>,
    /// A fetch is acquiring, and may be waiting for the disk.
    is_busy: Cell<bool>,
    retired: Cell<Option<ErrorCode>>,
    metrics: Rc<ShardMetrics>,
}

impl ShareQueue {
    pub(super) fn new(key: Key, partition: Rc<dyn LedPartition>, epoch: LeaderEpoch, terms: Rc<Terms>, metrics: &Rc<ShardMetrics>) -> Self {
        metrics.shift(Gauge::SharePartitions, 1);
        ShareQueue {
            key,
            partition,
            epoch,
            delivery: RefCell::default(),
            wanted: Cell::new(1),
            stored: Watermark::new(0),
            leased_ms: Cell::new(None),
            used_ms: Cell::new(monotonic_ms()),
            keeper: WakerCell::default(),
            obstacle: RefCell::default(),
            given_up: Cell::default(),
            terms: RefCell::new(terms),
            doubted: Cell::new(0),
            waiters: RefCell::default(),
            cached: RefCell::default(),
            is_busy: Cell::new(false),
            retired: Cell::new(None),
            metrics: Rc::clone(metrics),
        }
    }

    pub(super) fn terms(&self) -> Rc<Terms> {
        self.terms.borrow().clone()
    }

    pub(super) fn set_terms(&self, terms: Rc<Terms>) {
        let rules = terms.rules;
        self.terms.replace(terms);
        self.change(|delivery| delivery.rules = rules);
    }

    /// What the group may read. Retires the queue if its leader epoch is over.
    pub(super) fn bounds(&self) -> Result<Bounds, ErrorCode> {
        self.retired.get().map_or(Ok(()), Err)?;
        let bounds = self.partition.bounds(self.terms.borrow().committed_only);
        let own = bounds.and_then(|bounds| if bounds.epoch == self.epoch { Ok(bounds) } else { Err(ErrorCode::FencedStateEpoch) });
        own.inspect_err(|error| self.retire(*error))
    }

    /// Changes the delivery, and sets off what follows from that. `None` while it loads.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Delivery) -> T) -> Option<T> {
        let (outcome, tally) = {
            let mut delivery = self.delivery.borrow_mut();
            let delivery = delivery.as_mut()?;
            let (before, outcome) = (delivery.changes(), change(delivery));
            self.wanted.set(self.wanted.get() + (delivery.changes() - before));
            (outcome, std::mem::take(&mut delivery.tally))
        };
        self.metrics.add(Counter::ShareAcquired, tally.acquired);
        self.metrics.add(Counter::ShareAccepted, tally.accepted);
        self.metrics.add(Counter::ShareReleased, tally.released);
        self.metrics.add(Counter::ShareRejected, tally.rejected);
        self.metrics.add(Counter::ShareExpired, tally.expired);
        self.metrics.add(Counter::ShareExhausted, tally.exhausted);
        if tally.exhausted > 0 && !self.terms.borrow().rules.has_dead_letters {
            self.given_up.set((self.given_up.get().0 + tally.exhausted, tally.last_exhausted));
        }
        self.keeper.wake();
        self.wake_oldest();
        Some(outcome)
    }

    /// Has the state written before the next delivery. The write fails if the offsets were reset or another node leads.
    pub(super) fn doubt(&self) {
        self.wanted.set(self.wanted.get() + 1);
        self.doubted.set(self.wanted.get());
        self.keeper.wake();
    }

    /// Starts to renew the lease if it is over.
    pub(super) fn check_lease(&self, now_ms: i64) {
        let is_over = self.leased_ms.get().is_none_or(|since_ms| since_ms + LEASE_MS <= now_ms);
        if is_over && self.bounds().is_ok_and(|bounds| bounds.is_replicated) && !planted!(DeposedLeaderDelivers) {
            self.doubt();
        }
    }

    /// Waits until this version is stored; false if the queue is retired first.
    pub(super) async fn until_stored(&self, version: u64) -> bool {
        while self.stored.get() < version && !self.stored.is_closed() {
            self.stored.at_least(version).await;
        }
        self.stored.get() >= version
    }

    /// The first offset from `floor` on that a fetch could get.
    pub(super) fn next(&self, floor: Offset) -> Option<Offset> {
        let bounds = self.bounds().ok()?;
        self.delivery.borrow().as_ref()?.next(floor).filter(|next| *next < bounds.end)
    }

    pub(super) fn has_records(&self) -> bool {
        self.next(Offset::ZERO).is_some() && !self.is_busy.get() && self.leased_ms.get().is_some()
    }

    /// Reads and locks records as far as the budget goes, and adds them to `answer`. Call [`ShareQueue::check_lease`] first.
    pub(super) async fn acquire(
        &self,
        shard: &Shard,
        member: &Member,
        budget: &mut Budget,
        answer: &mut SharePartition,
    ) -> Result<(), ErrorCode> {
        if self.is_busy.replace(true) {
            return Ok(());
        }
        let (_busy, version) = (Busy(self), self.doubted.get());
        clock::within(LEASE_WITHIN, self.stored.at_least(version)).await;
        let (mut floor, mut pace) = (Offset::ZERO, Pace::new());
        for _ in 0..limits::SHARE_READS_MAX {
            let (log_start, committed_only) = (self.bounds()?.start, self.terms.borrow().committed_only);
            self.change(|delivery| delivery.follow(log_start));
            let Some(from) = self.next(floor).filter(|_| !budget.is_spent() && self.stored.get() >= version) else { break };
            let mut batches = match self.cache(None).filter(|cached| cached.has(from, committed_only)) {
                Some(cached) => cached,
                None => Box::pin(ReadBatches::read(shard, self, from, committed_only)).await?,
            };
            self.bounds()?;
            if member.has_ended() {
                break;
            }
            let acquired = self.change(|delivery| delivery.acquire(member.holder, from, batches.extents(), budget, monotonic_ms()));
            let acquired = acquired.unwrap_or_default();
            batches.add_records(&acquired, &mut answer.records).await;
            answer.acquired.extend(acquired);
            // Only if everything before it is taken does the response go on with the next read, so that no batch is in it twice.
            floor = batches.end();
            if self.delivery.borrow().as_ref().and_then(|delivery| delivery.next(from)).is_none_or(|next| next < floor) {
                self.cache(Some(batches));
                break;
            }
            pace.steps(batches.size_bytes() >> 12).await;
        }
        Ok(())
    }

    /// Replaces the cached batches. New ones are dropped if the shard has too many.
    pub(super) fn cache(&self, batches: Option<ReadBatches>) -> Option<ReadBatches> {
        let bytes = |batches: &Option<ReadBatches>| batches.as_ref().map_or(0, |batches| batches.size_bytes() as i64);
        let has_room = self.metrics.gauge(Gauge::ShareCachedBytes) < limits::SHARE_CACHED_BYTES_MAX;
        let old = self.cached.replace(batches.filter(|_| has_room && !self.is_retired()));
        self.metrics.shift(Gauge::ShareCachedBytes, bytes(&self.cached.borrow()) - bytes(&old));
        old
    }

    /// Whether it has locks or cached batches, which time will end.
    pub(super) fn is_active(&self) -> bool {
        self.cached.borrow().is_some() || self.delivery.borrow().as_ref().is_some_and(|delivery| delivery.deadline_ms().is_some())
    }

    /// Lets a fetch wait. Numbers ascend.
    pub(super) fn enter(&self, number: i64, holder: Holder, waker: Waker) {
        if !self.has_waiters() {
            self.keeper.wake();
        }
        self.waiters.borrow_mut().push_back((number, holder, waker));
    }

    pub(super) fn leave(&self, number: i64) {
        let found = self.waiters.borrow().binary_search_by_key(&number, |(number, ..)| *number);
        if let Ok(at) = found {
            self.waiters.borrow_mut().remove(at);
        }
        self.wake_oldest();
    }

    pub(super) fn has_waiters(&self) -> bool {
        !self.waiters.borrow().is_empty()
    }

    pub(super) fn wake_oldest(&self) {
        if self.has_waiters() && self.has_records() {
            self.waiters.borrow().iter().take(1).for_each(|(.., waker)| waker.wake_by_ref());
        }
    }

    /// Ends the locks and the waits of a session.
    pub(super) fn close(&self, holder: Holder) {
        self.waiters.borrow().iter().filter(|(_, of, _)| *of == holder).for_each(|(.., waker)| waker.wake_by_ref());
        self.change(|delivery| delivery.close(holder));
    }

    /// Ends the queue. `FENCED_STATE_EPOCH` means that a new one may take its place at once; other codes are for the consumers.
    pub(super) fn retire(&self, why: ErrorCode) {
        if !self.is_retired() {
            self.retired.set(Some(why));
            self.metrics.shift(Gauge::SharePartitions, -1);
            self.cache(None);
            self.stored.close();
            self.keeper.wake();
            self.waiters.take().into_iter().for_each(|(.., waker)| waker.wake());
        }
    }

    pub(super) fn is_retired(&self) -> bool {
        self.retired.get().is_some()
    }
}

/// Passes the queue on when an acquisition ends or is cancelled.
struct Busy<'a>(&'a ShareQueue);

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.is_busy.set(false);
        self.0.keeper.wake();
        self.0.wake_oldest();
    }
}
