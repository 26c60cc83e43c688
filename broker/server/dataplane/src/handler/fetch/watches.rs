//! The consumer's side of the watches: one for each owner shard, which vouches for the partitions that a fetch does not read.
//!
//! A watch on another shard is a call through the mesh (`partition/read/watch.rs` has the protocol). On the connection's own shard the
//! fetch uses the list directly (`partition/read/own_watch.rs`). Watches outlast the fetch: the stage `Settle`, which is here too, leaves
//! them.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt;

use super::Fetch;
use super::rows::OwnRows;
use super::subscription::{OWN, Owner};
use crate::limits;
use crate::partition::messages::{PartitionReply, PartitionRequest};
use crate::partition::read::own_watch::Demand;
use crate::partition::read::watch::{Signal, WatchStatus};
use crate::runtime::mesh::{Call, Kind, MeshError};
use crate::runtime::work;
use crate::shard::{Shard, ShardReply, ShardRequest};
use crate::spare::BoxedFuture;

/// With fewer owners a fetch leaves no new watch: under load it would cost more messages than it saves.
const OWNERS_WORTH_WATCHING: usize = 3;

/// How the list of one owner is watched.
#[derive(Default)]
pub(super) struct Watch {
    /// The connection's own shard needs none.
    call: Option<Calling>,
    /// The signal of the last call.
    signal: Arc<Signal>,
    /// The signal of the call before. The owner has usually let go of it by now, so the next call needs no allocation.
    spare_signal: Arc<Signal>,
    state: ListState,
    /// The present fetch has records of this owner. Only `count_use` sets and reads it.
    pub(super) has_records: bool,
    /// The next fetch will probably change the list. Only the stage `Settle` sets and reads it.
    is_unsettled: bool,
}

/// A call that is not answered yet.
#[allow(clippy::large_enum_variant, reason = "the large one is the usual one, and must not allocate")]
enum Calling {
    /// It waits for a credit of the mesh. Its changes count as unsent, because it may be dropped.
    Unsent(BoxedFuture<Result<Call<ShardRequest, ShardReply>, MeshError>>),
    Sent(Call<ShardRequest, ShardReply>),
}

/// What the presumed ends of an owner's partitions are worth.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ListState {
    /// They are right if the watch says so.
    #[default]
    Presumed,
    /// The watch is about to answer.
    Due,
    /// They were confirmed or corrected since the last wait.
    Current,
}

/// How soon a new watch is to answer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Urgency {
    /// Not before the next fetch.
    Later,
    /// As soon as a partition has news.
    WithNews,
    /// At once, with or without news.
    Now,
}

/// Whether a watch gets its credit of the mesh at once, and may keep it between fetches.
#[inline]
pub(super) fn has_credits(shard: &Shard) -> bool {
    shard.consumers.get() < limits::WATCHING_CONNECTIONS_MAX
}

impl Fetch {
    /// Takes up the watches that the last fetch has left.
    #[inline]
    pub(super) fn resume_watches(&mut self) {
        let max_bytes = self.request.limits.max_bytes;
        let has_same_limit = std::mem::replace(&mut self.subscription.max_bytes, max_bytes) == max_bytes;
        for Owner { watch, .. } in self.subscription.other_owners() {
            // A watch from the last fetch serves again only with the same byte limit, and only if no partition has moved since.
            if watch.call.is_some() {
                let is_usable = has_same_limit && watch.signal.mark_awaited();
                if !is_usable {
                    watch.call = None;
                }
            }
        }
        self.presume();
    }

    /// From now on only a watch can vouch for an owner, and only one that knows the whole list.
    #[inline(always)]
    pub(super) fn presume(&mut self) {
        for owner in &mut self.subscription.owners {
            owner.watch.state = if owner.watched > 0 { ListState::Presumed } else { ListState::Current };
            // The call would vouch for offsets that the fetch no longer presumes.
            if owner.watch.call.is_some() && owner.has_changes() {
                owner.watch.call = None;
            }
        }
    }

    /// Whether every owner has confirmed or corrected its partitions since the last wait.
    #[inline]
    pub(super) fn is_current(&self) -> bool {
        self.subscription.owners.iter().all(|owner| owner.watch.state == ListState::Current)
    }

    /// Makes sure that every other owner with watched partitions answers when it has news.
    #[inline]
    pub(super) fn watch_for_news(&mut self, shard: &Shard) -> Result<(), MeshError> {
        self.watch(shard, Urgency::WithNews, |_| true)
    }

    /// Makes every owner that is only presumed either current or due, because the fetch is about to be answered.
    #[inline(never)]
    pub(super) fn hurry(&mut self, shard: &Shard, cx: &mut Context<'_>) -> Result<(), MeshError> {
        for Owner { watch, .. } in self.subscription.owners.iter_mut().filter(|owner| owner.watch.state == ListState::Presumed) {
            let verdict = match watch.call {
                Some(Calling::Sent(_)) => watch.signal.hurry(),
                // A call that the owner has not got vouches for nothing.
                Some(Calling::Unsent(_)) | None => WatchStatus::Outdated,
            };
            match verdict {
                WatchStatus::Unchanged => watch.state = ListState::Current,
                WatchStatus::Answering => watch.state = ListState::Due,
                WatchStatus::Outdated => {
                    watch.call = None;
                    watch.state = ListState::Due;
                }
            }
        }
        if !has_credits(shard) {
            self.read_instead_of_watching();
        }
        self.watch(shard, Urgency::Now, |owner| owner.watch.state == ListState::Due)?;
        self.take_answers(cx).map(drop)
    }

    /// Has all partitions read whose owner would need a new watch, because that might wait for its credit beyond the deadline.
    #[cold]
    fn read_instead_of_watching(&mut self) {
        let mut slots = Vec::new();
        for owner in
            self.subscription.other_owners().iter_mut().filter(|owner| owner.watch.state == ListState::Due && owner.watch.call.is_none())
        {
            owner.watch.state = ListState::Current;
            slots.extend(owner.slots.iter().map(|(_, slot)| *slot));
        }
        for slot in slots {
            self.buffers.rows.add_unread(&mut self.subscription, slot);
        }
    }

    /// Waits for the answers that [`Fetch::hurry`] has demanded.
    #[inline(always)]
    pub(super) fn confirm(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), MeshError>> {
        if self.is_current() {
            return Poll::Ready(Ok(()));
        }
        debug_assert!(self.subscription.owners.iter().all(|owner| owner.watch.state != ListState::Presumed), "no answer was demanded");
        self.take_answers(cx)?;
        if self.is_current() { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    /// Gives a watch to each of the chosen other shards that has partitions to watch, and no watch that knows them.
    #[inline]
    fn watch(&mut self, shard: &Shard, urgency: Urgency, is_chosen: impl Fn(&Owner) -> bool) -> Result<(), MeshError> {
        for owner in OWN + 1..self.subscription.owners.len() {
            let known = &self.subscription.owners[owner];
            if known.watched > 0 && is_chosen(known) && (known.watch.call.is_none() || known.has_changes()) {
                self.call(shard, owner, urgency)?;
            }
        }
        Ok(())
    }

    /// Sends an owner the changes of its list in a new call, which replaces the last one.
    #[inline(never)]
    fn call(&mut self, shard: &Shard, owner: usize, urgency: Urgency) -> Result<(), MeshError> {
        debug_assert_ne!(owner, OWN, "the own shard needs no call");
        let changes = self.subscription.changes(owner);
        let max_bytes = self.subscription.max_bytes;
        self.request.pace.add(changes.len() / 2);
        self.request.has_crossed = true;
        let owner = &mut self.subscription.owners[owner];
        owner.watch.call = None;
        let signal = owner.watch.next_signal(urgency);
        let (to, list) = (owner.shard, Arc::clone(&owner.list));
        let mut unsent = Some(ShardRequest::Partition(PartitionRequest::FetchNews { list, changes, signal, max_bytes }));
        if let Some(call) = shard.mesh.send_at_once(to, Kind::Parked, || unsent.take().expect("it is sent once")) {
            owner.watch.call = Some(Calling::Sent(call?));
            owner.forget_changes();
        } else if let Some(request) = unsent.filter(|_| urgency != Urgency::Later) {
            // Only a watch that a fetch needs waits for a credit.
            let mesh = shard.mesh.clone();
            owner.watch.call = Some(Calling::Unsent(BoxedFuture::made_by(|| async move { mesh.send(to, request).await })));
        }
        Ok(())
    }

    /// Puts the answers of watches into the rows. True if there was any.
    #[inline(always)]
    pub(super) fn take_answers(&mut self, cx: &mut Context<'_>) -> Result<bool, MeshError> {
        // The own shard last, so that the others work meanwhile.
        let of_others = !self.subscription.other_owners().is_empty() && self.take_answers_of_others(cx)?;
        let of_own = self.subscription.owners[OWN].watch.state != ListState::Current && self.poll_own(cx).is_ready();
        if of_own {
            self.subscription.owners[OWN].watch.state = ListState::Current;
        }
        Ok(of_others || of_own)
    }

    #[inline(never)]
    fn take_answers_of_others(&mut self, cx: &mut Context<'_>) -> Result<bool, MeshError> {
        let mut has_answer = false;
        for owner in (OWN + 1..self.subscription.owners.len()).rev() {
            if self.subscription.owners[owner].watch.state != ListState::Current && self.poll_other(owner, cx)?.is_ready() {
                self.subscription.owners[owner].watch.state = ListState::Current;
                has_answer = true;
            }
        }
        Ok(has_answer)
    }

    #[inline(never)]
    fn poll_own(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.request.pace.poll(cx));
            let Some(change) = self.subscription.next_change(OWN) else { break };
            self.own_watch.change(change);
            self.request.pace.add(1);
        }
        let is_hurried = self.subscription.owners[OWN].watch.state == ListState::Due;
        let results = &mut OwnRows(&mut self.buffers.rows, &mut self.subscription);
        self.own_watch.poll(Demand { max_bytes: self.request.limits.max_bytes, is_hurried, pace: &mut self.request.pace, results }, cx)
    }

    #[inline]
    fn poll_other(&mut self, owner: usize, cx: &mut Context<'_>) -> Poll<Result<(), MeshError>> {
        let polled = &mut self.subscription.owners[owner];
        if let Some(Calling::Unsent(sending)) = &mut polled.watch.call {
            polled.watch.call = Some(Calling::Sent(ready!(sending.poll_unpin(cx))?));
            polled.forget_changes();
        }
        let Some(Calling::Sent(call)) = &mut polled.watch.call else { return Poll::Pending };
        let reply = ready!(call.poll_unpin(cx))?;
        polled.watch.call = None;
        self.request.has_crossed = true;
        if let ShardReply::Partition(PartitionReply::News(indexes, fetched)) = reply {
            for (&index, fetched) in indexes.iter().zip(fetched) {
                let slot = self.subscription.owners[owner].slots[index];
                self.buffers.rows.blank(&mut self.subscription, slot).fetched = fetched;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Ends the fetch: what the client was told is presumed from now on. Keeps the watches on other shards that still stand.
    #[inline]
    pub(super) fn settle(&mut self, was_told: bool, next: &mut usize, shard: &Shard, cx: &mut Context<'_>) -> Poll<Result<(), MeshError>> {
        while let Some(row) = self.buffers.rows.all.get(*next) {
            ready!(self.request.pace.poll(cx));
            let is_watched = self.subscription.settle(row.slot, row.fetched.ends().filter(|_| was_told));
            if !is_watched && let Some(home) = self.subscription.entries[row.slot].home {
                self.subscription.owners[home.owner].watch.is_unsettled = true;
            }
            *next += 1;
            self.request.pace.add(1);
        }
        self.own_watch.rest();
        Poll::Ready(if self.subscription.other_owners().is_empty() { Ok(()) } else { self.leave_watches(shard) })
    }

    #[inline(never)]
    fn leave_watches(&mut self, shard: &Shard) -> Result<(), MeshError> {
        let may_keep = has_credits(shard);
        for Owner { watch, .. } in self.subscription.other_owners() {
            let is_usable = match watch.call {
                None => continue,
                // Nobody polls it between fetches, so it would block a credit.
                Some(Calling::Unsent(_)) => false,
                // A stale watch may have sent its answer, whose records must not be held until the next fetch.
                Some(Calling::Sent(_)) => watch.signal.mark_idle(),
            };
            if !is_usable || !may_keep {
                watch.call = None;
            }
        }
        let owners = self.subscription.other_owners().len() + usize::from(!self.subscription.owners[OWN].slots.is_empty());
        if may_keep && owners >= OWNERS_WORTH_WATCHING {
            self.watch(shard, Urgency::Later, |owner| !owner.watch.is_unsettled)?;
        }
        let is_charged = work::current().is_some();
        for Owner { watch, .. } in self.subscription.other_owners() {
            watch.is_unsettled = false;
            // The call outlasts the request, so the request's quota must not be charged for it any more.
            if is_charged && let Some(Calling::Sent(call)) = &watch.call {
                call.stop_charging();
            }
        }
        Ok(())
    }
}

impl Watch {
    /// The signal for a new call. The last call keeps its own, which the owner may still change.
    fn next_signal(&mut self, urgency: Urgency) -> Arc<Signal> {
        std::mem::swap(&mut self.signal, &mut self.spare_signal);
        if Arc::strong_count(&self.signal) > 1 {
            self.signal = Arc::default();
        }
        let signal = Arc::get_mut(&mut self.signal).expect("nobody else has it");
        signal.reset(urgency != Urgency::Later);
        if urgency == Urgency::Now {
            signal.hurry();
        }
        Arc::clone(&self.signal)
    }
}
