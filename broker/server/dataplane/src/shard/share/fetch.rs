//! Takes the acknowledgements and the fetch of one request from its connection's shard to the shards of its partitions.
//!
//! Unlike a Fetch, a ShareFetch cannot read too much and drop the rest. So its budget visits the shards one after the other, and of the
//! shards that wait for records only one gets to acquire them.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_wire::TopicPartition;
use coreline_wire::message::share::{FetchLimits, Outcome, RECORD_LIMIT, SharePartition};
use futures_util::future::{select_all, try_join_all};

use super::serve::{Reply, Request, Ticket, ask, send};
use crate::coordinator::share::acknowledge::Verdicts;
use crate::coordinator::share::acquire::Budget;
use crate::coordinator::share::session::Member;
use crate::metrics::Gauge;
use crate::planted::planted;
use crate::request::RequestContext;
use crate::runtime::mesh::MeshError;
use crate::runtime::{clock, task_queue};
use crate::shard::Shard;
use crate::shard::route::{self, Share};
use crate::spare::List;
use crate::time;

/// How often a fetch with `min_bytes` counts the bytes that are ready.
const MEASURED_EVERY: Duration = Duration::from_millis(25);

/// One request of a session.
pub struct Visit<'a> {
    /// The shard of the connection.
    pub shard: &'a Rc<Shard>,
    /// The request.
    pub ctx: &'a RequestContext,
    /// The session.
    pub member: &'a Arc<Member>,
}

impl Visit<'_> {
    /// Applies acknowledgements before anything else that this request does. Returns the wait for their outcomes.
    pub async fn acknowledge(
        &self,
        parts: Vec<(TopicPartition, Verdicts)>,
    ) -> Result<impl Future<Output = Result<Vec<(TopicPartition, Outcome)>, MeshError>> + use<>, MeshError> {
        let mut calls = Vec::new();
        for owner in route::split_among(parts.into_iter().map(|part| (0, part.0, part)), &self.shard.owners) {
            calls.push(send(self.shard, owner.shard, Request::Acknowledge(Arc::clone(self.member), owner.parts)).await?);
        }
        Ok(async move {
            let replies = try_join_all(calls).await?.into_iter();
            Ok(replies.flat_map(|reply| if let Reply::Acknowledged(outcomes) = reply { outcomes } else { Vec::new() }).collect())
        })
    }

    /// Announces the session to its new partitions.
    pub async fn join(&self, partitions: &[TopicPartition]) -> Result<(), MeshError> {
        let owners = self.owners(partitions).into_iter();
        try_join_all(owners.map(|owner| ask(self.shard, owner.shard, Request::Join(Arc::clone(self.member), owner.parts)))).await.map(drop)
    }

    /// Acquires records, from the first partitions first, or waits for some. Returns the partitions that have records or an error.
    pub async fn acquire(&self, partitions: &[TopicPartition], limits: FetchLimits) -> Result<Vec<SharePartition>, MeshError> {
        let budget = Budget {
            records: limits.max_records.into(),
            bytes: limits.max_bytes.into(),
            range_records: limits.batch_size.into(),
            is_exact: limits.acquire_mode == RECORD_LIMIT,
            is_used: false,
        };
        let (owners, deadline) = (self.owners(partitions), time::now() + Duration::from_millis(limits.max_wait_ms.max(0) as u64));
        if limits.min_bytes > 1 {
            self.wait_for_bytes(&owners, limits.min_bytes.min(limits.max_bytes), deadline).await?;
        }
        // The wait alone would do for one shard.
        let mut answers = if owners.len() > 1 || time::now() >= deadline { self.collect(&owners, budget).await? } else { Vec::new() };
        while answers.is_empty() && !owners.is_empty() && time::now() < deadline && !self.member.has_ended() {
            answers = self.wait_for_records(&owners, budget, deadline).await?;
            if answers.is_empty() {
                // It may have skipped aborted records without a wait.
                task_queue::reactor_turn().await;
            }
        }
        Ok(answers)
    }

    /// Takes the records out of an answer and gives them back.
    pub async fn undo(&self, answer: &mut SharePartition) -> Result<(), MeshError> {
        answer.records.clear();
        let request = Request::Undo(Arc::clone(self.member), answer.id, std::mem::take(&mut answer.acquired));
        ask(self.shard, self.shard.owners.of(answer.id), request).await.map(drop)
    }

    fn owners(&self, partitions: &[TopicPartition]) -> List<Share<TopicPartition>> {
        route::split_among(partitions.iter().map(|id| (0, *id, *id)), &self.shard.owners)
    }

    async fn acquire_on(
        &self,
        owner: &Share<TopicPartition>,
        budget: Budget,
        ticket: Option<Arc<Ticket>>,
    ) -> Result<(Vec<SharePartition>, Budget), MeshError> {
        let request = Request::Acquire(Arc::clone(self.member), owner.parts.iter().copied().collect(), budget, ticket);
        if let Reply::Acquired(answers, left) = ask(self.shard, owner.shard, request).await? {
            Ok((answers, left))
        } else {
            Err(MeshError::Panicked)
        }
    }

    async fn collect(&self, owners: &[Share<TopicPartition>], mut budget: Budget) -> Result<Vec<SharePartition>, MeshError> {
        let mut all = Vec::new();
        for owner in owners {
            let (answers, left) = self.acquire_on(owner, budget, None).await?;
            all.extend(answers);
            budget = if planted!(ShareLimitsPerShard) { budget } else { left };
            if budget.is_spent() {
                break;
            }
        }
        Ok(all)
    }

    async fn wait_for_records(
        &self,
        owners: &[Share<TopicPartition>],
        budget: Budget,
        deadline: Instant,
    ) -> Result<Vec<SharePartition>, MeshError> {
        let (ticket, _parked) = (Arc::new(Ticket::default()), self.shard.metrics.held(Gauge::DelayedOperations));
        let mut first = select_all(owners.iter().map(|owner| Box::pin(self.acquire_on(owner, budget, Some(Arc::clone(&ticket))))));
        let (reply, ..) = match self.ctx.parked(clock::within(deadline.saturating_duration_since(time::now()), &mut first)).await {
            Some(first) => first,
            None if ticket.take() => return Ok(Vec::new()),
            None => self.ctx.parked(first).await,
        };
        Ok(reply?.0)
    }

    async fn wait_for_bytes(&self, owners: &[Share<TopicPartition>], enough: i32, deadline: Instant) -> Result<(), MeshError> {
        while !owners.is_empty() && time::now() < deadline && !self.member.has_ended() {
            let request = |owner: &Share<_>| Request::Measure(Arc::clone(self.member), owner.parts.iter().copied().collect(), enough);
            let replies = try_join_all(owners.iter().map(|owner| ask(self.shard, owner.shard, request(owner)))).await?;
            if replies.iter().map(|reply| if let Reply::Measured(bytes) = reply { *bytes } else { 0 }).sum::<u64>() >= enough as u64 {
                break;
            }
            self.ctx.parked(clock::sleep(MEASURED_EVERY.min(deadline.saturating_duration_since(time::now())))).await;
        }
        Ok(())
    }
}
