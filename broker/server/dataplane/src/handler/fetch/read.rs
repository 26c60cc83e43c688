//! The stage `Read`: fills the rows of a fetch from their owner shards, and waits until there are enough bytes or the time is up.
//!
//! A fetch begins with rows for the partitions that have to be read. For the others, the watches (`watches.rs`) either confirm that
//! nothing has changed or bring further rows. `budget.rs` divides the bytes.

use std::rc::Rc;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt;

use super::rows::Row;
use super::{Fetch, budget};
use crate::metrics::Gauge;
use crate::partition::messages::{Grant, PartitionReply, PartitionRequest};
use crate::request::RequestContext;
use crate::runtime::busy;
use crate::runtime::mesh::MeshError;
use crate::runtime::yield_budget::STEPS_PER_TURN;
use crate::shard::{Shard, ask, route};
use crate::spare::{BoxedFuture, List};
use crate::stage::Stage;

/// Times that the rest of `max_bytes` is divided. Sizes on the disk are upper bounds, so one round may leave some.
const GRANT_ROUNDS: usize = 3;

/// The stages of the read. They form a loop, which the head of `handler/fetch.rs` draws.
#[derive(Clone, Copy, Debug)]
pub(super) enum ReadStage {
    /// Take up the watches of the last fetch, and see whether a response may be possible at once.
    Begin,
    /// Read the rows that lack their records.
    ReadUnread,
    /// Wait for that read, and until the watch of every owner has confirmed its partitions or brought their rows.
    Confirm,
    /// Wait for a round of reads from the disk, and begin another if bytes are left. `rounds` counts those begun.
    Grant { rounds: usize },
    /// Leave the loop if the wait is over.
    Decide,
    /// Otherwise have the rows watched, and let go of their records. `next` is the number of rows done.
    Release { next: usize },
    /// Sleep until an owner has news, the deadline has come, or the broker stops.
    Parked,
}

impl Fetch {
    /// Fills the rows and adds those with news, and waits until there are enough bytes, no reason to wait, or no time left.
    #[inline(never)]
    pub(super) fn read(
        &mut self,
        stage: &mut ReadStage,
        shard: &Rc<Shard>,
        ctx: &RequestContext,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), MeshError>> {
        loop {
            ready!(self.request.pace.poll(cx));
            debug_assert_eq!(self.request.parked.is_some(), matches!(stage, ReadStage::Parked), "at {stage:?}");
            debug_assert!(self.request.reading.is_none() || matches!(stage, ReadStage::Confirm | ReadStage::Grant { .. }), "at {stage:?}");
            *stage = match stage {
                ReadStage::Begin => self.begin_read(shard, ctx, cx)?,
                ReadStage::ReadUnread => {
                    self.read_unread(shard);
                    ReadStage::Confirm
                }
                ReadStage::Confirm => {
                    ready!(self.finish_reading(cx))?;
                    ready!(self.confirm(cx))?;
                    self.buffers.rows.sort(shard, &mut self.subscription);
                    self.grant(shard, 0)
                }
                ReadStage::Grant { rounds } => {
                    ready!(self.finish_reading(cx))?;
                    self.grant(shard, *rounds)
                }
                ReadStage::Decide => {
                    ctx.mark(Stage::Validate);
                    if self.request.is_wait_over {
                        self.end_read(shard, ctx);
                        return Poll::Ready(Ok(()));
                    }
                    ReadStage::Release { next: 0 }
                }
                ReadStage::Release { next } => {
                    ready!(self.release(next, cx));
                    self.request.parked = Some((shard.metrics.held(Gauge::DelayedOperations), ctx.begin_park()));
                    self.watch_for_news(shard)?;
                    ReadStage::Parked
                }
                ReadStage::Parked => {
                    let has_news = self.take_answers(cx)?;
                    let now_us = busy::resumed_us();
                    let is_late = now_us >= self.request.limits.deadline_us;
                    if !has_news && !is_late && shard.stopping.get() == 0 {
                        return Poll::Pending;
                    }
                    ctx.end_park(self.request.parked.take().and_then(|(_, released)| released), now_us);
                    // Without news, the deadline or the broker's stop has ended the sleep.
                    self.request.is_wait_over = !has_news || is_late;
                    self.stage_after_look(shard, false, cx)?
                }
            };
        }
    }

    #[inline]
    fn begin_read(&mut self, shard: &Shard, ctx: &RequestContext, cx: &mut Context<'_>) -> Result<ReadStage, MeshError> {
        self.resume_watches();
        shard.metrics.keep_sampling();
        self.request.is_wait_over = ctx.marked_us() >= self.request.limits.deadline_us;
        let must_read = self.buffers.rows.all.iter().any(|row| row.is_unread);
        if !must_read && (self.request.is_wait_over || self.is_enough()) {
            // This fetch will not be parked, so it looks for news here.
            self.watch_for_news(shard)?;
            self.take_answers(cx)?;
        } else if self.buffers.rows.all.is_empty() {
            // It has to wait. `Decide` would only read the clock, which takes longer than a request of a few partitions has so far.
            return Ok(if self.request.pace.is_at_its_start() { ReadStage::Release { next: 0 } } else { ReadStage::Decide });
        }
        self.stage_after_look(shard, must_read, cx)
    }

    /// Judges the rows as they are. If a response may be possible, it demands the answers of all watches and goes on to read.
    #[inline(always)]
    fn stage_after_look(&mut self, shard: &Shard, must_read: bool, cx: &mut Context<'_>) -> Result<ReadStage, MeshError> {
        // The size of withheld records is unknown until they are read.
        let has_withheld = || self.buffers.rows.all.iter().any(|row| row.fetched.is_withheld());
        let may_respond = self.request.is_wait_over || must_read || self.is_enough() || has_withheld();
        if !may_respond {
            return Ok(ReadStage::Decide);
        }
        if !self.is_current() {
            self.hurry(shard, cx)?;
        } else if self.is_complete() {
            self.request.is_wait_over = true;
            return Ok(ReadStage::Decide);
        }
        Ok(ReadStage::ReadUnread)
    }

    /// Whether the only row has all that it can give, so that nothing is left to read, sort or cut.
    #[inline]
    fn is_complete(&self) -> bool {
        matches!(&self.buffers.rows.all[..], [row] if !row.is_unread && !budget::needs_grant(row))
    }

    /// Whether the rows give the fetch no reason to wait.
    #[inline]
    fn is_enough(&self) -> bool {
        let has_watched = self.subscription.owners.iter().any(|owner| owner.watched > 0);
        budget::is_enough(&self.buffers.rows.all, self.request.limits.min_bytes, has_watched)
    }

    #[inline]
    fn read_unread(&mut self, shard: &Rc<Shard>) {
        if self.buffers.rows.all.iter().any(|row| row.is_unread) {
            self.buffers.rows.sort(shard, &mut self.subscription);
            self.read_own(shard);
            self.read_the_rest(shard);
        }
    }

    /// Reads the first unread rows, for as long as they are in this shard's memory.
    #[inline(never)]
    fn read_own(&mut self, shard: &Shard) {
        let mut unread =
            self.buffers.rows.all.iter_mut().filter(|row| row.is_unread).take_while(|row| row.owner == shard.id).take(STEPS_PER_TURN);
        // Each call brings the result for the row that the call before has returned.
        let mut asked: Option<&mut Row> = None;
        self.own_watch.read(self.request.limits.max_bytes, &mut |fetched| {
            if let Some((row, fetched)) = asked.take().zip(fetched) {
                row.fetched = fetched;
                row.is_unread = false;
                self.request.pace.add(1);
            }
            self.subscription.part(asked.insert(unread.next()?).slot)
        });
    }

    /// Begins to read the rows that are still unread.
    #[inline(never)]
    fn read_the_rest(&mut self, shard: &Rc<Shard>) {
        let mut has_unread = false;
        for row in self.buffers.rows.all.iter_mut().filter(|row| row.is_unread) {
            row.grant = Some((Grant::Memory, row.want.max_bytes));
            row.is_unread = false;
            has_unread = true;
        }
        if has_unread {
            // News that is still to come may take the room of what is read from the disk now.
            if self.is_current() {
                budget::grant_unseen(&mut self.buffers.rows.all, self.request.limits.max_bytes);
            }
            self.read_granted(shard);
        }
    }

    /// Begins the next round of reads from the disk, or applies the limits.
    #[inline]
    fn grant(&mut self, shard: &Rc<Shard>, rounds: usize) -> ReadStage {
        debug_assert!(rounds <= GRANT_ROUNDS + 1, "round {rounds} of reads from the disk");
        if rounds == GRANT_ROUNDS {
            // One last round, for the case that no grant has brought records.
            budget::grant_all(&mut self.buffers.rows.all);
        } else if rounds > GRANT_ROUNDS || !budget::grant_rest(&mut self.buffers.rows.all, self.request.limits.max_bytes) {
            budget::trim(&mut self.buffers.rows.all, self.request.limits.max_bytes);
            self.request.pace.add(self.buffers.rows.all.len() / 2);
            self.request.is_wait_over = self.request.is_wait_over || self.is_enough();
            return ReadStage::Decide;
        }
        self.read_granted(shard);
        ReadStage::Grant { rounds: rounds + 1 }
    }

    /// Begins to read the rows that have a grant.
    #[inline(never)]
    fn read_granted(&mut self, shard: &Rc<Shard>) {
        let parts = self.buffers.rows.all.iter_mut().enumerate().filter_map(|(index, row)| {
            let (grant, bytes) = row.grant.take()?;
            let mut part = self.subscription.part(row.slot)?;
            part.want.max_bytes = bytes;
            Some((index, part.partition, (part, grant)))
        });
        let by_owner = route::split_among(parts, &shard.owners);
        let max_bytes = self.request.limits.max_bytes;
        let shard = Rc::clone(shard);
        self.request.has_crossed |= by_owner.iter().any(|parts| parts.shard != shard.id);
        self.request.pace.add(self.buffers.rows.all.len() / 2);
        self.request.reading = Some(BoxedFuture::made_by(|| async move {
            ask::send(&shard, by_owner, |parts| PartitionRequest::FetchGranted { parts, max_bytes }).await?.answers().await
        }));
    }

    /// Waits for the read that [`Fetch::read_granted`] has begun, if there is one.
    #[inline(always)]
    fn finish_reading(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), MeshError>> {
        if self.request.reading.is_some() { self.poll_reading(cx) } else { Poll::Ready(Ok(())) }
    }

    #[inline(never)]
    fn poll_reading(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), MeshError>> {
        let answers = ready!(self.request.reading.as_mut().expect("the caller has seen it").poll_unpin(cx))?;
        self.request.reading = None;
        for (indexes, reply) in answers {
            if let PartitionReply::Fetched(fetched) = reply {
                indexes.iter().zip(fetched).for_each(|(&index, fetched)| self.buffers.rows.all[index].fetched = fetched);
                self.request.pace.add(indexes.len() / 2);
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Has the rows watched for the time of a wait. Lets go of their records, because they hold memory and files. Their sizes stay.
    #[inline]
    fn release(&mut self, next: &mut usize, cx: &mut Context<'_>) -> Poll<()> {
        while let Some(row) = self.buffers.rows.all.get_mut(*next) {
            ready!(self.request.pace.poll(cx));
            *next += 1;
            if row.target.is_err() {
                continue;
            }
            match row.fetched.ends() {
                Some(ends) => self.subscription.watch(row.slot, ends),
                None => self.subscription.unwatch(row.slot),
            }
            // A row without records and without an error is complete as it is. The others are read again after the wait.
            row.is_unread |= row.fetched.bytes > 0 || row.fetched.ends().is_none();
            row.fetched.records = List::default();
            self.request.pace.add(1);
        }
        self.presume();
        Poll::Ready(())
    }

    #[inline]
    fn end_read(&mut self, shard: &Shard, ctx: &RequestContext) {
        debug_assert!(self.is_current(), "a fetch is answered before an owner has confirmed its partitions");
        debug_assert!(
            self.buffers.rows.all.iter().all(|row| !row.is_unread && row.grant.is_none()),
            "a fetch is answered with an unread row"
        );
        self.count_use(shard, ctx);
    }

    /// Tells the connection which shards the fetch has used, so that it can move there: those that gave records, or its only one.
    #[inline]
    fn count_use(&mut self, shard: &Shard, ctx: &RequestContext) {
        if shard.count == 1 {
            return;
        }
        let subscription = &mut self.subscription;
        subscription.owners.iter_mut().for_each(|owner| owner.watch.has_records = false);
        for home in self.buffers.rows.all.iter().filter(|row| row.fetched.bytes > 0).filter_map(|row| subscription.entries[row.slot].home) {
            subscription.owners[home.owner].watch.has_records = true;
        }
        let asked = || subscription.owners.iter().filter(|owner| !owner.slots.is_empty());
        let is_alone = asked().count() == 1;
        let used = asked().filter(|owner| is_alone || owner.watch.has_records);
        shard.count_use(ctx, used.map(|owner| owner.shard), self.request.has_crossed);
    }
}
