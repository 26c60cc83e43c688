//! Gathers the rows of a fetch from their owner shards, and asks only those that may have news.
//!
//! A fetch begins with rows for the partitions that have to be read. For the others, a watch on each owner (`partition/watch.rs`,
//! `partition/own_watch.rs`) vouches or brings further rows. Watches outlast the fetch.

use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt;

use super::subscription::{OWN, Owner};
use super::{Fetching, budget};
use crate::limits;
use crate::metrics::Gauge;
use crate::metrics::shard::Held;
use crate::partition::messages::{Grant, PartitionReply, PartitionRequest};
use crate::partition::own_watch::Demand;
use crate::partition::watch::{Signal, Verdict};
use crate::request::RequestContext;
use crate::runtime::mesh::{Call, Kind, MeshError};
use crate::runtime::watchdog::Pulse;
use crate::runtime::yield_budget::STEPS_PER_TURN;
use crate::runtime::{busy, work};
use crate::shard::ask::{self, Answers};
use crate::shard::{Shard, ShardReply, ShardRequest, route};
use crate::spare::{BoxedFuture, List};
use crate::stage::Stage;

/// Times that the rest of `max_bytes` is divided. Sizes on the disk are upper bounds, so one round may leave some.
const GRANT_ROUNDS: usize = 3;
/// With fewer owners a fetch leaves no new watch: under load it would cost more messages than it saves.
const OWNERS_WORTH_WATCHING: usize = 3;

/// When a fetch is answered, and with how much.
#[derive(Clone, Copy, Default)]
pub(super) struct Terms {
    pub(super) min_bytes: i32,
    pub(super) max_bytes: i32,
    /// On the clock of the request's stages.
    pub(super) deadline_us: u64,
}

/// How the list of one owner is watched.
#[derive(Default)]
pub(super) struct Watch {
    /// The connection's own shard needs none.
    call: Option<Calling>,
    /// That of the last call, and of the one before it, which the owner has let go by now.
    signals: [Arc<Signal>; 2],
    state: ListState,
    /// The present fetch has records of this owner.
    has_records: bool,
    /// The next fetch will probably change the list.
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
    WithNews,
    Now,
}

/// How far a fetch has come with its owners.
#[derive(Default)]
pub(super) struct Gathering {
    phase: Phase,
    /// It will not wait any more.
    is_over: bool,
    has_crossed: bool,
    /// So far the request has only named a few partitions.
    is_brief: bool,
    /// The read of the rows with a grant, on all their shards at once.
    reading: Option<BoxedFuture<Result<Answers, MeshError>>>,
    /// While it is parked: its count among the delayed operations, and what `RequestContext::end_park` needs.
    parked: Option<(Held, Option<Arc<Pulse>>)>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Beginning,
    /// The rows get watched for the time of a wait.
    Releasing,
    /// Until an owner has answered, the deadline has come, or the broker stops.
    Parked,
    /// From here on all rows are brought up to date: first those that are known to be unread,
    Reading,
    /// then all that watches bring,
    Confirming,
    /// then, in so many rounds so far, what fits from the disk.
    Granting(usize),
    /// It is answered, or waits again.
    Deciding,
}

impl Gathering {
    #[inline]
    pub(super) fn is_parked(&self) -> bool {
        self.parked.is_some()
    }
}

/// Whether a watch gets its credit of the mesh at once, and may keep it between fetches.
#[inline]
pub(super) fn has_credits(shard: &Shard) -> bool {
    shard.consumers.get() < limits::WATCHING_CONNECTIONS_MAX
}

impl Fetching {
    /// Fills the rows and adds those with news, and waits until there are enough bytes, no reason to wait, or no time left.
    #[inline(never)]
    pub(super) fn gather(&mut self, shard: &Rc<Shard>, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<Result<(), MeshError>> {
        loop {
            ready!(self.pace.poll(cx));
            if self.gathering.reading.is_some() {
                ready!(self.poll_reading(cx))?;
            }
            self.gathering.phase = match self.gathering.phase {
                Phase::Beginning => self.begin_gathering(shard, ctx, cx)?,
                Phase::Releasing => {
                    ready!(self.release(cx));
                    self.gathering.parked = Some((shard.metrics.held(Gauge::DelayedOperations), ctx.begin_park()));
                    self.watch(shard, Urgency::WithNews, |_| true)?;
                    Phase::Parked
                }
                Phase::Parked => {
                    let has_news = self.take_answers(cx)?;
                    let now_us = busy::resumed_us();
                    let is_late = now_us >= self.terms.deadline_us;
                    if !has_news && !is_late && shard.stopping.get() == 0 {
                        return Poll::Pending;
                    }
                    ctx.end_park(self.gathering.parked.take().and_then(|(_, released)| released), now_us);
                    self.gathering.is_over = !has_news || is_late;
                    self.after_a_look(shard, false, cx)?
                }
                Phase::Reading => {
                    self.read_unread(shard);
                    Phase::Confirming
                }
                Phase::Confirming => {
                    if !self.is_current() {
                        self.take_answers(cx)?;
                        if !self.is_current() {
                            return Poll::Pending;
                        }
                    }
                    self.rows.sort(shard, &mut self.subscription);
                    self.grant(shard, 0)
                }
                Phase::Granting(rounds) => self.grant(shard, rounds),
                Phase::Deciding => {
                    // A few steps before a wait take less time than the clock does.
                    if !std::mem::take(&mut self.gathering.is_brief) {
                        ctx.mark(Stage::Validate);
                    }
                    if self.gathering.is_over {
                        self.gathering.phase = Phase::Beginning;
                        self.count_use(shard, ctx);
                        return Poll::Ready(Ok(()));
                    }
                    self.at = 0;
                    Phase::Releasing
                }
            };
        }
    }

    #[inline]
    fn begin_gathering(&mut self, shard: &Shard, ctx: &RequestContext, cx: &mut Context<'_>) -> Result<Phase, MeshError> {
        let is_same = std::mem::replace(&mut self.subscription.max_bytes, self.terms.max_bytes) == self.terms.max_bytes;
        for Owner { watch, .. } in self.others() {
            watch.call.take_if(|_| !(is_same && watch.signals[0].set_awaited(true)));
        }
        self.presume();
        shard.metrics.keep_sampling();
        self.gathering.has_crossed = false;
        self.gathering.is_over = ctx.marked_us() >= self.terms.deadline_us;
        let must_read = self.rows.all.iter().any(|row| row.is_unread);
        // Otherwise the wait begins with the same.
        if !must_read && (self.gathering.is_over || self.is_enough()) {
            self.watch(shard, Urgency::WithNews, |_| true)?;
            self.take_answers(cx)?;
        } else if self.rows.all.is_empty() {
            self.gathering.is_brief = self.pace.is_at_its_start();
            return Ok(Phase::Deciding);
        }
        self.after_a_look(shard, must_read, cx)
    }

    /// Demands the answers of all watches, unless the fetch would have to wait anyway.
    #[inline(always)]
    fn after_a_look(&mut self, shard: &Shard, must_read: bool, cx: &mut Context<'_>) -> Result<Phase, MeshError> {
        if !(self.gathering.is_over || must_read || self.is_enough() || self.rows.all.iter().any(|row| row.fetched.is_withheld())) {
            return Ok(Phase::Deciding);
        }
        if !self.is_current() {
            self.hurry(shard, cx)?;
        } else if self.is_complete() {
            self.gathering.is_over = true;
            return Ok(Phase::Deciding);
        }
        Ok(Phase::Reading)
    }

    /// Whether the only row has all that it can give, so that nothing is left to read, sort or cut.
    #[inline]
    fn is_complete(&self) -> bool {
        matches!(&self.rows.all[..], [row] if !row.is_unread && !budget::needs_grant(row))
    }

    #[inline(never)]
    fn hurry(&mut self, shard: &Shard, cx: &mut Context<'_>) -> Result<(), MeshError> {
        for Owner { watch, .. } in self.subscription.owners.iter_mut().filter(|owner| owner.watch.state == ListState::Presumed) {
            watch.call.take_if(|call| matches!(call, Calling::Unsent(_)));
            match watch.call.as_ref().map(|_| watch.signals[0].hurry()) {
                Some(Verdict::Unchanged) => watch.state = ListState::Current,
                Some(Verdict::Answering) => watch.state = ListState::Due,
                Some(Verdict::Outdated) | None => (watch.call, watch.state) = (None, ListState::Due),
            }
        }
        if !has_credits(shard) {
            self.read_in_place_of_watches();
        }
        self.watch(shard, Urgency::Now, |owner| owner.watch.state == ListState::Due)?;
        self.take_answers(cx).map(drop)
    }

    /// Has all partitions read whose owner would need a new watch, because that might wait for its credit beyond the deadline.
    #[cold]
    fn read_in_place_of_watches(&mut self) {
        let mut slots = Vec::new();
        for owner in self.others().iter_mut().filter(|owner| owner.watch.state == ListState::Due && owner.watch.call.is_none()) {
            owner.watch.state = ListState::Current;
            slots.extend(owner.places.iter().map(|(_, slot)| *slot));
        }
        for slot in slots {
            self.rows.add_unread(&mut self.subscription, slot);
        }
    }

    #[inline]
    fn read_unread(&mut self, shard: &Rc<Shard>) {
        if self.rows.all.iter().any(|row| row.is_unread) {
            self.rows.sort(shard, &mut self.subscription);
            self.read_own(shard);
            self.read_the_rest(shard);
        }
    }

    /// Reads the first unread rows, for as long as they are in this shard's memory.
    #[inline(never)]
    fn read_own(&mut self, shard: &Shard) {
        let mut unread = self.rows.all.iter_mut().filter(|row| row.is_unread).take_while(|row| row.owner == shard.id).take(STEPS_PER_TURN);
        let mut asked: Option<&mut super::Row> = None;
        self.own_watch.read(self.terms.max_bytes, &mut |fetched| {
            if let Some((row, fetched)) = asked.take().zip(fetched) {
                row.fetched = fetched;
                row.is_unread = false;
                self.pace.add(1);
            }
            self.subscription.part(asked.insert(unread.next()?).slot)
        });
    }

    #[inline(never)]
    fn read_the_rest(&mut self, shard: &Rc<Shard>) {
        let mut has_unread = false;
        for row in self.rows.all.iter_mut().filter(|row| row.is_unread) {
            row.grant = Some((Grant::Memory, row.want.max_bytes));
            row.is_unread = false;
            has_unread = true;
        }
        if has_unread {
            // News that is still to come may take the room of what is read from the disk now.
            if self.is_current() {
                budget::grant_unseen(&mut self.rows.all, self.terms.max_bytes);
            }
            self.read_granted(shard);
        }
    }

    /// Begins the next round of reads from the disk, or applies the limits.
    #[inline]
    fn grant(&mut self, shard: &Rc<Shard>, rounds: usize) -> Phase {
        if rounds == GRANT_ROUNDS {
            budget::grant_all(&mut self.rows.all);
        } else if rounds > GRANT_ROUNDS || !budget::grant_rest(&mut self.rows.all, self.terms.max_bytes) {
            budget::trim(&mut self.rows.all, self.terms.max_bytes);
            self.pace.add(self.rows.all.len() / 2);
            self.gathering.is_over = self.gathering.is_over || self.is_enough();
            return Phase::Deciding;
        }
        self.read_granted(shard);
        Phase::Granting(rounds + 1)
    }

    /// Begins to read the rows that have a grant.
    #[inline(never)]
    fn read_granted(&mut self, shard: &Rc<Shard>) {
        let parts = self.rows.all.iter_mut().enumerate().filter_map(|(place, row)| {
            let ((grant, bytes), mut part) = (row.grant.take()?, self.subscription.part(row.slot)?);
            part.want.max_bytes = bytes;
            Some((place, part.partition, (part, grant)))
        });
        let (shares, max_bytes, shard) = (route::split_among(parts, &shard.owners), self.terms.max_bytes, Rc::clone(shard));
        self.gathering.has_crossed |= shares.iter().any(|share| share.shard != shard.id);
        self.pace.add(self.rows.all.len() / 2);
        self.gathering.reading = Some(BoxedFuture::made_by(|| async move {
            ask::send(&shard, shares, |parts| PartitionRequest::FetchGranted { parts, max_bytes }).await?.answers().await
        }));
    }

    #[inline(never)]
    fn poll_reading(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), MeshError>> {
        let answers = ready!(self.gathering.reading.as_mut().expect("the caller has seen it").poll_unpin(cx))?;
        self.gathering.reading = None;
        for (places, reply) in answers {
            if let PartitionReply::Fetched(fetched) = reply {
                places.iter().zip(fetched).for_each(|(&place, fetched)| self.rows.all[place].fetched = fetched);
                self.pace.add(places.len() / 2);
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Has the rows watched for the time of a wait. Lets go of their records, because they hold memory and files. Their sizes stay.
    #[inline]
    fn release(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while let Some(row) = self.rows.all.get_mut(self.at) {
            ready!(self.pace.poll(cx));
            self.at += 1;
            if row.target.is_err() {
                continue;
            }
            match row.fetched.ends() {
                Some(ends) => self.subscription.watch(row.slot, ends),
                None => self.subscription.unwatch(row.slot),
            }
            row.is_unread |= row.fetched.bytes > 0 || row.fetched.ends().is_none();
            row.fetched.records = List::default();
            self.pace.add(1);
        }
        self.presume();
        Poll::Ready(())
    }

    /// Ends the fetch: what the client was told is presumed from now on. Keeps the watches on other shards that still stand.
    #[inline]
    pub(super) fn settle(&mut self, shard: &Shard, was_told: bool, cx: &mut Context<'_>) -> Poll<Result<(), MeshError>> {
        while let Some(row) = self.rows.all.get(self.at) {
            ready!(self.pace.poll(cx));
            if !self.subscription.settle(row.slot, row.fetched.ends().filter(|_| was_told))
                && let Some((owner, _)) = self.subscription.entries[row.slot].home
            {
                self.subscription.owners[owner].watch.is_unsettled = true;
            }
            self.at += 1;
            self.pace.add(1);
        }
        self.own_watch.rest();
        Poll::Ready(if self.others().is_empty() { Ok(()) } else { self.leave_watches(shard) })
    }

    #[inline(never)]
    fn leave_watches(&mut self, shard: &Shard) -> Result<(), MeshError> {
        let may_keep = has_credits(shard);
        for Owner { watch, .. } in self.others() {
            watch.call.take_if(|call| matches!(call, Calling::Unsent(_)) || !watch.signals[0].set_awaited(false) || !may_keep);
        }
        let owners = self.others().len() + usize::from(!self.subscription.owners[OWN].places.is_empty());
        if may_keep && owners >= OWNERS_WORTH_WATCHING {
            self.watch(shard, Urgency::Later, |owner| !owner.watch.is_unsettled)?;
        }
        let is_charged = work::current().is_some();
        for Owner { watch, .. } in self.others() {
            watch.is_unsettled = false;
            if let Some(Calling::Sent(call)) = watch.call.as_ref().filter(|_| is_charged) {
                call.stop_charging();
            }
        }
        Ok(())
    }

    #[inline]
    fn others(&mut self) -> &mut [Owner] {
        &mut self.subscription.owners[OWN + 1..]
    }

    #[inline]
    fn is_enough(&self) -> bool {
        budget::is_enough(&self.rows.all, self.terms.min_bytes, self.subscription.owners.iter().any(|owner| owner.watched > 0))
    }

    #[inline]
    fn is_current(&self) -> bool {
        self.subscription.owners.iter().all(|owner| owner.watch.state == ListState::Current)
    }

    /// From now on only a watch can vouch for an owner, and only one that knows the whole list.
    #[inline(always)]
    fn presume(&mut self) {
        for owner in &mut self.subscription.owners {
            owner.watch.state = if owner.watched > 0 { ListState::Presumed } else { ListState::Current };
            if owner.watch.call.is_some() && owner.has_changes() {
                owner.watch.call = None;
            }
        }
    }

    /// Gives a watch to each of the chosen other shards that has partitions to watch, and no watch that knows them.
    #[inline]
    fn watch(&mut self, shard: &Shard, urgency: Urgency, is_chosen: impl Fn(&Owner) -> bool) -> Result<(), MeshError> {
        for index in OWN + 1..self.subscription.owners.len() {
            let owner = &self.subscription.owners[index];
            if owner.watched > 0 && is_chosen(owner) && (owner.watch.call.is_none() || owner.has_changes()) {
                self.call(shard, index, urgency)?;
            }
        }
        Ok(())
    }

    #[inline(never)]
    fn call(&mut self, shard: &Shard, index: usize, urgency: Urgency) -> Result<(), MeshError> {
        let (changes, max_bytes) = (self.subscription.changes(index), self.subscription.max_bytes);
        self.pace.add(changes.len() / 2);
        self.gathering.has_crossed = true;
        let owner = &mut self.subscription.owners[index];
        owner.watch.call = None;
        let (to, list, signal) = (owner.shard, Arc::clone(&owner.list), owner.watch.next_signal(urgency));
        let mut unsent = Some(ShardRequest::Partition(PartitionRequest::FetchNews { list, changes, signal, max_bytes }));
        if let Some(call) = shard.mesh.send_at_once(to, Kind::Parked, || unsent.take().expect("it is sent once")) {
            owner.watch.call = Some(Calling::Sent(call?));
            owner.forget_changes();
        } else if let Some(request) = unsent.filter(|_| urgency != Urgency::Later) {
            let mesh = shard.mesh.clone();
            owner.watch.call = Some(Calling::Unsent(BoxedFuture::made_by(|| async move { mesh.send(to, request).await })));
        }
        Ok(())
    }

    /// Puts the answers of watches into the rows. True if there was any.
    #[inline(always)]
    fn take_answers(&mut self, cx: &mut Context<'_>) -> Result<bool, MeshError> {
        // The own shard last, so that the others work meanwhile.
        let of_others = !self.others().is_empty() && self.take_answers_of_others(cx)?;
        let of_own = self.subscription.owners[OWN].watch.state != ListState::Current && self.poll_own(cx).is_ready();
        if of_own {
            self.subscription.owners[OWN].watch.state = ListState::Current;
        }
        Ok(of_others || of_own)
    }

    #[inline(never)]
    fn take_answers_of_others(&mut self, cx: &mut Context<'_>) -> Result<bool, MeshError> {
        let mut has_answer = false;
        for index in (OWN + 1..self.subscription.owners.len()).rev() {
            if self.subscription.owners[index].watch.state != ListState::Current && self.poll_other(index, cx)?.is_ready() {
                self.subscription.owners[index].watch.state = ListState::Current;
                has_answer = true;
            }
        }
        Ok(has_answer)
    }

    #[inline(never)]
    fn poll_own(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.pace.poll(cx));
            let Some(change) = self.subscription.next_change(OWN) else { break };
            self.own_watch.change(change);
            self.pace.add(1);
        }
        let is_hurried = self.subscription.owners[OWN].watch.state == ListState::Due;
        let results = &mut super::rows::OwnRows(&mut self.rows, &mut self.subscription);
        self.own_watch.poll(Demand { max_bytes: self.terms.max_bytes, is_hurried, pace: &mut self.pace, results }, cx)
    }

    #[inline]
    fn poll_other(&mut self, index: usize, cx: &mut Context<'_>) -> Poll<Result<(), MeshError>> {
        let owner = &mut self.subscription.owners[index];
        if let Some(Calling::Unsent(sending)) = &mut owner.watch.call {
            owner.watch.call = Some(Calling::Sent(ready!(sending.poll_unpin(cx))?));
            owner.forget_changes();
        }
        let Some(Calling::Sent(call)) = &mut owner.watch.call else { return Poll::Pending };
        let reply = ready!(call.poll_unpin(cx))?;
        owner.watch.call = None;
        self.gathering.has_crossed = true;
        if let ShardReply::Partition(PartitionReply::News(places, fetched)) = reply {
            for (&place, fetched) in places.iter().zip(fetched) {
                let slot = self.subscription.owners[index].places[place];
                self.rows.blank(&mut self.subscription, slot).fetched = fetched;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// A fetch uses the shards that give it records, or its only one.
    #[inline]
    fn count_use(&mut self, shard: &Shard, ctx: &RequestContext) {
        if shard.count == 1 {
            return;
        }
        let subscription = &mut self.subscription;
        subscription.owners.iter_mut().for_each(|owner| owner.watch.has_records = false);
        for (owner, _) in self.rows.all.iter().filter(|row| row.fetched.bytes > 0).filter_map(|row| subscription.entries[row.slot].home) {
            subscription.owners[owner].watch.has_records = true;
        }
        let asked = || subscription.owners.iter().filter(|owner| !owner.places.is_empty());
        let is_alone = asked().count() == 1;
        let used = asked().filter(|owner| is_alone || owner.watch.has_records);
        shard.count_use(ctx, used.map(|owner| owner.shard), self.gathering.has_crossed);
    }
}

impl Watch {
    fn next_signal(&mut self, urgency: Urgency) -> Arc<Signal> {
        self.signals.swap(0, 1);
        if Arc::strong_count(&self.signals[0]) > 1 {
            self.signals[0] = Arc::default();
        }
        let signal = Arc::get_mut(&mut self.signals[0]).expect("nobody else has it");
        signal.reset(urgency != Urgency::Later);
        if urgency == Urgency::Now {
            signal.hurry();
        }
        Arc::clone(&self.signals[0])
    }
}
