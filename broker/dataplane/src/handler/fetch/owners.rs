//! Gathers the rows of a fetch from their owner shards, and asks only those that may have news.
//!
//! A fetch begins with rows for the partitions that have to be read. For the others, a watch on each owner (`partition/watch.rs`) vouches
//! or brings further rows. Watches outlast the fetch.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use futures_util::FutureExt;

use super::budget;
use super::parking::Parking;
use super::rows::{Row, Rows};
use super::subscription::{Owner, Subscription};
use crate::limits;
use crate::partition::messages::{Grant, PartitionReply, PartitionRequest};
use crate::partition::watch::{Signal, Verdict, Watching};
use crate::request::RequestContext;
use crate::runtime::mesh::{Call, MeshError};
use crate::runtime::work;
use crate::runtime::yield_budget::Pace;
use crate::shard::{Shard, ShardReply, ShardRequest, ask, route};
use crate::spare::List;
use crate::stage::Stage;

/// Times that the rest of `max_bytes` is divided. Sizes on the disk are upper bounds, so one round may leave some.
const GRANT_ROUNDS: usize = 3;
/// With fewer owners a fetch leaves no new watch: under load it would cost more messages than it saves.
const OWNERS_WORTH_WATCHING: usize = 3;

/// When a fetch is answered, and with how much.
#[derive(Clone, Copy)]
pub(super) struct Terms {
    pub(super) min_bytes: i32,
    pub(super) max_bytes: i32,
    /// On the clock of the request's stages.
    pub(super) deadline_us: u64,
}

/// The call that watches the list of one owner.
#[derive(Default)]
pub(super) struct Watch {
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
enum Calling {
    /// The connection's own shard needs no message.
    Here(Watching),
    There(Call<ShardRequest, ShardReply>),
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

/// One fetch at work.
pub(super) struct Gathering<'a> {
    shard: &'a Rc<Shard>,
    subscription: &'a mut Subscription,
    rows: &'a mut Rows,
    has_crossed: bool,
    pace: Pace,
}

/// Whether a watch gets its credit of the mesh at once, and may keep it between fetches.
pub(super) fn has_credits(shard: &Shard) -> bool {
    Rc::strong_count(&shard.consumers) <= limits::WATCHING_CONNECTIONS_MAX
}

impl<'a> Gathering<'a> {
    pub(super) fn new(shard: &'a Rc<Shard>, subscription: &'a mut Subscription, rows: &'a mut Rows) -> Gathering<'a> {
        Gathering { shard, subscription, rows, has_crossed: false, pace: Pace::new() }
    }

    /// Fills the rows and adds those with news, and waits until there are enough bytes, no reason to wait, or no time left.
    pub(super) async fn long_poll(&mut self, ctx: &RequestContext, terms: Terms, parking: &mut Option<Parking>) -> Result<(), MeshError> {
        let is_same = std::mem::replace(&mut self.subscription.max_bytes, terms.max_bytes) == terms.max_bytes;
        for owner in &mut self.subscription.owners {
            let watch = &mut owner.watch;
            watch.call.take_if(|_| !(is_same && watch.signals[0].set_awaited(true)));
        }
        self.presume();
        let mut must_read = self.rows.all.iter().any(|row| row.is_unread);
        let mut is_over = ctx.marked_us() >= terms.deadline_us;
        // Otherwise the wait begins with the same.
        if !must_read && (is_over || self.is_enough(terms)) {
            self.watch(Urgency::WithNews, |_| true).await?;
            self.take_answers(|_, _| true).await?;
        }
        loop {
            if is_over || must_read || self.is_enough(terms) || self.rows.all.iter().any(|row| row.fetched.is_withheld()) {
                self.complete().await?;
                is_over |= self.is_enough(terms);
            }
            ctx.mark(Stage::Validate);
            if is_over {
                self.count_use(ctx);
                return Ok(());
            }
            self.release().await;
            let parking = parking.get_or_insert_with(|| Parking::new(self.shard));
            let news = parking.wait(self.shard, ctx, terms.deadline_us, pin!(self.news())).await.transpose()?;
            is_over = news.is_none() || ctx.marked_us() >= terms.deadline_us;
            must_read = false;
        }
    }

    /// Ends the fetch: what the client was told is presumed from now on. Keeps the watches on other shards that still stand.
    pub(super) async fn settle(&mut self, was_told: bool) -> Result<(), MeshError> {
        for row in self.rows.all.iter() {
            if !self.subscription.settle(row.slot, row.fetched.ends().filter(|_| was_told)) && row.target.is_ok() {
                self.subscription.owner(row.owner).watch.is_unsettled = true;
            }
            self.pace.step().await;
        }
        let (own, may_keep) = (self.shard.id, has_credits(self.shard));
        for Owner { shard, watch, .. } in &mut self.subscription.owners {
            watch.call.take_if(|_| !watch.signals[0].set_awaited(false) || *shard == own || !may_keep);
        }
        if may_keep && self.subscription.owners.len() >= OWNERS_WORTH_WATCHING {
            self.watch(Urgency::Later, |owner| owner.shard != own && !owner.watch.is_unsettled).await?;
        }
        let is_charged = work::current().is_some();
        for owner in &mut self.subscription.owners {
            owner.watch.is_unsettled = false;
            if let Some(Calling::There(call)) = owner.watch.call.as_ref().filter(|_| is_charged) {
                call.stop_charging();
            }
        }
        Ok(())
    }

    fn is_enough(&self, terms: Terms) -> bool {
        budget::is_enough(&self.rows.all, terms.min_bytes, self.subscription.owners.iter().any(|owner| owner.watched > 0))
    }

    /// From now on only a watch can vouch for an owner, and only one that knows the whole list.
    fn presume(&mut self) {
        for owner in &mut self.subscription.owners {
            owner.watch.state = if owner.watched > 0 { ListState::Presumed } else { ListState::Current };
            if owner.has_changes() {
                owner.watch.call = None;
            }
        }
    }

    /// Has the rows watched for the time of a wait. Lets go of their records, because they hold memory and files. Their sizes stay.
    async fn release(&mut self) {
        for row in self.rows.all.iter_mut().filter(|row| row.target.is_ok()) {
            match row.fetched.ends() {
                Some(ends) => self.subscription.watch(row.slot, ends),
                None => self.subscription.unwatch(row.slot),
            }
            row.is_unread |= row.fetched.bytes > 0 || row.fetched.ends().is_none();
            row.fetched.records = List::default();
            self.pace.step().await;
        }
        self.presume();
    }

    /// Waits until an owner has answered.
    async fn news(&mut self) -> Result<(), MeshError> {
        self.watch(Urgency::WithNews, |_| true).await?;
        self.take_answers(|_, has_answer| has_answer).await
    }

    /// Brings all rows up to date, reads from the disk what fits, and applies the limits.
    async fn complete(&mut self) -> Result<(), MeshError> {
        for Owner { watch, .. } in self.subscription.owners.iter_mut().filter(|owner| owner.watch.state == ListState::Presumed) {
            match watch.call.as_ref().map(|_| watch.signals[0].hurry()) {
                Some(Verdict::Unchanged) => watch.state = ListState::Current,
                Some(Verdict::Answering) => watch.state = ListState::Due,
                Some(Verdict::Outdated) | None => (watch.call, watch.state) = (None, ListState::Due),
            }
        }
        let is_current = |owners: &[Owner]| owners.iter().all(|owner| owner.watch.state == ListState::Current);
        if !has_credits(self.shard) {
            self.read_in_place_of_watches();
        }
        if !is_current(&self.subscription.owners) {
            self.watch(Urgency::Now, |owner| owner.watch.state == ListState::Due).await?;
            self.take_answers(|_, _| true).await?;
        }
        let mut has_unread = false;
        for row in self.rows.all.iter_mut().filter(|row| row.is_unread) {
            (row.grant, row.is_unread, has_unread) = (Some((Grant::Memory, row.want.max_bytes)), false, true);
        }
        let (max_bytes, is_certain) = (self.subscription.max_bytes, is_current(&self.subscription.owners));
        if has_unread {
            self.rows.sort(self.shard, self.subscription);
            // News that is still to come may take the room of what is read from the disk now.
            if is_certain {
                budget::grant_unseen(&mut self.rows.all, max_bytes);
            }
            self.read_granted().await?;
        }
        if !is_certain {
            self.take_answers(|owners, _| is_current(owners)).await?;
        }
        self.rows.sort(self.shard, self.subscription);
        for round in 0..=GRANT_ROUNDS {
            if round == GRANT_ROUNDS {
                budget::grant_all(&mut self.rows.all);
            } else if !budget::grant_rest(&mut self.rows.all, max_bytes) {
                break;
            }
            self.read_granted().await?;
        }
        budget::trim(&mut self.rows.all, max_bytes);
        self.pace.steps(self.rows.all.len() / 2).await;
        Ok(())
    }

    /// Has all partitions read whose owner would need a new watch, because that might wait for its credit beyond the deadline.
    #[cold]
    fn read_in_place_of_watches(&mut self) {
        let mut slots = Vec::new();
        for owner in self.subscription.owners.iter_mut().filter(|owner| owner.watch.state == ListState::Due && owner.watch.call.is_none()) {
            owner.watch.state = ListState::Current;
            slots.extend(owner.places.iter().map(|(_, slot)| *slot));
        }
        for slot in slots {
            self.rows.add_unread(self.subscription, slot);
        }
    }

    /// Reads the rows that have a grant, on all their shards at once.
    async fn read_granted(&mut self) -> Result<(), MeshError> {
        let parts = self.rows.all.iter_mut().enumerate().filter_map(|(place, row)| {
            let ((grant, bytes), (mut part, _)) = (row.grant.take()?, self.subscription.part(row.slot)?);
            part.want.max_bytes = bytes;
            Some((place, part.partition, (part, grant)))
        });
        let (shares, max_bytes) = (route::split_among(parts, &self.shard.owners), self.subscription.max_bytes);
        self.has_crossed |= shares.iter().any(|share| share.shard != self.shard.id);
        self.pace.steps(self.rows.all.len() / 2).await;
        let asked = ask::send(self.shard, shares, |parts| PartitionRequest::FetchGranted { parts, max_bytes }).await?;
        for (places, reply) in asked.answers().await? {
            if let PartitionReply::Fetched(fetched) = reply {
                places.iter().zip(fetched).for_each(|(&place, fetched)| self.rows.all[place].fetched = fetched);
                self.pace.steps(places.len() / 2).await;
            }
        }
        Ok(())
    }

    /// Gives a watch to each of the chosen owners that has partitions to watch, and no watch that knows them.
    async fn watch(&mut self, urgency: Urgency, is_chosen: impl Fn(&Owner) -> bool) -> Result<(), MeshError> {
        for index in 0..self.subscription.owners.len() {
            let owner = &mut self.subscription.owners[index];
            if owner.watched == 0 || !is_chosen(owner) || owner.watch.call.is_some() && !owner.has_changes() {
                continue;
            }
            owner.watch.call = None;
            let (to, list, signal) = (owner.shard, Arc::clone(&owner.list), owner.watch.next_signal(urgency));
            let changes = self.subscription.changes(index);
            self.pace.steps(changes.len() / 2).await;
            let max_bytes = self.subscription.max_bytes;
            self.subscription.owners[index].watch.call = Some(if to == self.shard.id {
                Calling::Here(self.shard.partitions.watch(list, changes, signal, max_bytes))
            } else {
                let request = ShardRequest::Partition(PartitionRequest::FetchNews { list, changes, signal, max_bytes });
                Calling::There(self.shard.mesh.send(to, request).await?)
            });
            // Only now, because the deadline of the fetch may end either wait.
            self.subscription.owners[index].forget_changes();
            self.has_crossed |= to != self.shard.id;
        }
        Ok(())
    }

    /// Puts the answers of watches into the rows until `is_done`, which also learns whether there was any.
    async fn take_answers(&mut self, is_done: impl Fn(&[Owner], bool) -> bool) -> Result<(), MeshError> {
        let mut has_answer = false;
        poll_fn(|cx| {
            for index in 0..self.subscription.owners.len() {
                let watch = &mut self.subscription.owners[index].watch;
                // Taken out, because its answers change the subscription.
                let is_open = watch.state != ListState::Current;
                let Some(mut call) = watch.call.take_if(|_| is_open) else { continue };
                let mut put = |place: usize, fetched| {
                    let slot = self.subscription.owners[index].places[place];
                    self.rows.put(self.subscription, slot, fetched);
                };
                let polled = match &mut call {
                    Calling::Here(watching) => Rc::clone(&self.shard.partitions).poll_watch(watching, cx, &mut put),
                    Calling::There(call) => call.poll_unpin(cx)?.map(|reply| {
                        self.has_crossed = true;
                        if let ShardReply::Partition(PartitionReply::News(places, fetched)) = reply {
                            places.iter().zip(fetched).for_each(|(&place, fetched)| put(place, fetched));
                        }
                    }),
                };
                let watch = &mut self.subscription.owners[index].watch;
                if polled.is_ready() {
                    watch.state = ListState::Current;
                    has_answer = true;
                } else {
                    watch.call = Some(call);
                }
            }
            if is_done(&self.subscription.owners, has_answer) { Poll::Ready(Ok(())) } else { Poll::Pending }
        })
        .await
    }

    /// A fetch uses the shards that give it records, or its only one.
    fn count_use(&mut self, ctx: &RequestContext) {
        if self.shard.count == 1 {
            return;
        }
        self.subscription.owners.iter_mut().for_each(|owner| owner.watch.has_records = false);
        for Row { owner, .. } in self.rows.all.iter().filter(|row| row.fetched.bytes > 0) {
            self.subscription.owner(*owner).watch.has_records = true;
        }
        let asked = || self.subscription.owners.iter().filter(|owner| !owner.places.is_empty());
        let is_alone = asked().count() == 1;
        let used = asked().filter(|owner| is_alone || owner.watch.has_records);
        self.shard.count_use(ctx, used.map(|owner| owner.shard), self.has_crossed);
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
