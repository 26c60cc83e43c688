//! What shards ask each other about share groups, and the answers of the shard that owns the partitions or the session.

use std::future::{pending, poll_fn};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};
use std::time::Duration;

use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::Offset;
use coreline_wire::message::share::{Acquired, Outcome, SharePartition};

use super::queue::ShareQueue;
use super::{batches, calls, open, starts};
use crate::coordinator::share::acknowledge::Verdicts;
use crate::coordinator::share::acquire::Budget;
use crate::coordinator::share::delivery::Holder;
use crate::coordinator::share::session::{Change, Member, Turn};
use crate::planted::planted;
use crate::runtime::mesh::MeshError;
use crate::runtime::yield_budget::Pace;
use crate::runtime::{ShardId, clock};
use crate::shard::{Shard, ShardReply, ShardRequest};
use crate::spare::{BoxedFuture, List};
use crate::time;

/// Longest wait of an acknowledgement for its write, enough for a failover of the coordinator. The write may still succeed afterwards.
const STORED_WITHIN: Duration = Duration::from_secs(10);

/// A request to a shard.
#[derive(Debug)]
pub enum Request {
    /// These partitions are new in a session: load their state, or check that it was not reset.
    Join(Arc<Member>, List<TopicPartition>),
    /// Count the bytes that are ready, up to this many.
    Measure(Arc<Member>, List<TopicPartition>, i32),
    /// Acquire records. With a ticket: wait for some first, and never answer unless this shard is the one that takes the ticket.
    Acquire(Arc<Member>, List<TopicPartition>, Budget, Option<Arc<Ticket>>),
    /// Take back records that were not sent.
    Undo(Arc<Member>, TopicPartition, Vec<Acquired>),
    /// Apply acknowledgements at once, and answer when they are stored.
    Acknowledge(Arc<Member>, List<(TopicPartition, Verdicts)>),
    /// Release the locks of a session.
    Release(Arc<Member>),
    /// End the session of this group and member, which opens a new one.
    Replace(String, String),
    /// Continue the session of this group and member.
    Continue(String, String, Change),
    /// A call for the leader of a partition.
    Call(calls::Call),
    /// Fix where this group starts in these partitions.
    FixStarts(Arc<str>, Vec<starts::Wanted>),
}

/// The reply to a [`Request`].
#[derive(Debug)]
pub enum Reply {
    /// To `Join`, `Undo` and `Release`.
    Done,
    /// To `Measure`.
    Measured(u64),
    /// To `Acquire`: the partitions with records or an error, and the rest of the budget.
    Acquired(Vec<SharePartition>, Budget),
    /// To `Acknowledge`.
    Acknowledged(Vec<(TopicPartition, Outcome)>),
    /// To `Replace`: the name on the locks of the old session, and the number of other sessions.
    Replaced(Option<Holder>, usize),
    /// To `Continue`; `None` if the session is not there.
    Continued(Option<Result<Turn, Outcome>>),
    /// To `Call`.
    Called(calls::Reply),
    /// To `FixStarts`.
    StartsFixed(Result<(), ErrorCode>),
}

/// The right to end a fetch that waits on several shards. It goes to the first of them that has records, or to the fetch's deadline, so
/// nothing is acquired that would not be sent.
#[derive(Debug, Default)]
pub struct Ticket(AtomicBool);

impl Ticket {
    /// True for the first caller.
    pub(super) fn take(&self) -> bool {
        !self.0.swap(true, Ordering::AcqRel)
    }
}

/// Sends a request and waits for its reply.
pub(super) async fn ask(shard: &Shard, to: ShardId, request: Request) -> Result<Reply, MeshError> {
    send(shard, to, request).await?.await
}

/// Starts a request before all later ones to that shard, and returns the wait for its reply.
pub(super) async fn send(
    shard: &Shard,
    to: ShardId,
    request: Request,
) -> Result<impl Future<Output = Result<Reply, MeshError>> + use<>, MeshError> {
    let call = shard.mesh.send(to, ShardRequest::Share(Box::new(request))).await?;
    Ok(async move { if let ShardReply::Share(reply) = call.await? { Ok(*reply) } else { Err(MeshError::Panicked) } })
}

/// Answers a request.
pub fn serve(shard: Rc<Shard>, request: Request) -> BoxedFuture<ShardReply> {
    BoxedFuture::new(async move {
        let share = &shard.share;
        ShardReply::Share(Box::new(match request {
            Request::Join(member, partitions) => {
                open_all(&shard, &member, &partitions).await.0.iter().for_each(|queue| queue.doubt());
                Reply::Done
            }
            Request::Measure(member, partitions, enough) => Reply::Measured(Box::pin(measure(&shard, &member, &partitions, enough)).await),
            Request::Acquire(member, partitions, mut budget, ticket) => {
                Reply::Acquired(acquire(&shard, &member, &partitions, &mut budget, ticket.as_deref()).await, budget)
            }
            Request::Undo(member, id, unsent) => {
                if let Some(queue) = share.find(&member.group, id) {
                    queue.change(|delivery| delivery.undo(member.holder, &unsent));
                }
                Reply::Done
            }
            Request::Acknowledge(member, parts) => Reply::Acknowledged(acknowledge(&shard, &member, &parts).await),
            Request::Release(member) => {
                share.queues.borrow().get(&member.group).into_iter().flatten().for_each(|(_, queue)| queue.close(member.holder));
                Reply::Done
            }
            Request::Replace(group, member) => Reply::Replaced(share.sessions.replace((&group, &member)), share.sessions.count()),
            Request::Continue(group, member, change) => Reply::Continued(share.sessions.change((&group, &member), &change)),
            Request::Call(call) => Reply::Called(calls::carry_out(&shard, call).await),
            Request::FixStarts(group, topics) => Reply::StartsFixed(Box::pin(starts::fix_here(&shard, &group, &topics)).await),
        }))
    })
}

/// The queues of these partitions, and the answers for those that have none.
async fn open_all(shard: &Rc<Shard>, member: &Member, partitions: &[TopicPartition]) -> (Vec<Rc<ShareQueue>>, Vec<SharePartition>) {
    let (mut queues, mut failed, mut pace, now_ms) = (Vec::with_capacity(partitions.len()), Vec::new(), Pace::new(), time::monotonic_ms());
    for &id in partitions {
        match open(shard, &member.group, id).inspect(|queue| queue.used_ms.set(now_ms)) {
            Ok(queue) => queues.push(queue),
            Err(error) => failed.push(SharePartition { fetched: error.into(), ..SharePartition::new(id) }),
        }
        pace.step().await;
    }
    (queues, failed)
}

/// An error counts as enough, so that the consumer hears of it.
async fn measure(shard: &Rc<Shard>, member: &Member, partitions: &[TopicPartition], enough: i32) -> u64 {
    let (queues, failed) = open_all(shard, member, partitions).await;
    let mut bytes = if failed.is_empty() { 0 } else { enough as u64 };
    for queue in queues {
        if let Some(from) = queue.next(Offset::ZERO).filter(|_| bytes < enough as u64) {
            let fetched = batches::fetch(shard, &queue, from, enough, queue.terms().committed_only).await;
            bytes += if fetched.limited || !fetched.error.is_ok() { enough as u64 } else { fetched.bytes };
        }
    }
    bytes
}

async fn acquire(
    shard: &Rc<Shard>,
    member: &Member,
    partitions: &[TopicPartition],
    budget: &mut Budget,
    ticket: Option<&Ticket>,
) -> Vec<SharePartition> {
    let (mut queues, mut answers) = open_all(shard, member, partitions).await;
    if let Some(ticket) = ticket {
        if answers.is_empty() {
            wait(shard, member, &queues).await;
        }
        if !ticket.take() {
            return pending().await;
        }
    }
    queues.retain(|queue| queue.has_records() || queue.is_retired());
    let now_ms = time::monotonic_ms();
    queues.iter().for_each(|queue| queue.check_lease(now_ms));
    for queue in &queues {
        if budget.is_spent() {
            break;
        }
        let mut answer = SharePartition::new(queue.key.partition);
        match queue.acquire(shard, member, budget, &mut answer).await {
            _ if !answer.acquired.is_empty() => answers.push(answer),
            Ok(()) | Err(ErrorCode::FencedStateEpoch) => {}
            Err(error) => answers.push(SharePartition { fetched: error.into(), ..answer }),
        }
    }
    answers
}

/// Waits until one of the queues has records or has ended, or the session has.
async fn wait(shard: &Shard, member: &Member, queues: &[Rc<ShareQueue>]) {
    /// A place in the line of each queue.
    struct Places<'a>(&'a [Rc<ShareQueue>], i64, Waker);
    impl Drop for Places<'_> {
        fn drop(&mut self) {
            self.0.iter().for_each(|queue| queue.leave(self.1));
        }
    }
    let mut places: Option<Places<'_>> = None;
    poll_fn(|cx| {
        if member.has_ended() || queues.iter().any(|queue| queue.has_records() || queue.is_retired()) {
            return Poll::Ready(());
        }
        // A request gets a task of its own after its first poll.
        if places.as_ref().is_none_or(|places| !places.2.will_wake(cx.waker())) {
            let number = shard.share.next_number();
            queues.iter().for_each(|queue| queue.enter(number, member.holder, cx.waker().clone()));
            places = Some(Places(queues, number, cx.waker().clone()));
        }
        Poll::Pending
    })
    .await;
}

async fn acknowledge(shard: &Shard, member: &Member, parts: &[(TopicPartition, Verdicts)]) -> Vec<(TopicPartition, Outcome)> {
    let (now_ms, deadline) = (time::monotonic_ms(), time::now() + STORED_WITHIN);
    let apply = |id: TopicPartition, verdicts: &Verdicts| {
        let undelivered = |error| Outcome::new(error, "this leader has delivered no records of the partition to the group");
        let Some(queue) = shard.share.find(&member.group, id) else {
            shard.partitions.led(id)?.bounds(false)?;
            return Err(undelivered(ErrorCode::UnknownTopicOrPartition));
        };
        let applied = queue.change(|delivery| delivery.acknowledge(member.holder, verdicts, now_ms));
        applied.unwrap_or_else(|| Err(undelivered(ErrorCode::InvalidRecordState)))?;
        // A repeated acknowledgement changes nothing, but has to wait for the write of the first.
        Ok((if planted!(AcceptedBeforeStored) { 0 } else { queue.wanted.get() }, queue))
    };
    let applied: Vec<_> = parts.iter().map(|(id, verdicts)| (*id, apply(*id, verdicts))).collect();
    let mut outcomes = Vec::with_capacity(parts.len());
    for (id, applied) in applied {
        let outcome = match applied {
            Err(refusal) => refusal,
            Ok((version, queue)) => match clock::within(deadline.saturating_duration_since(time::now()), queue.until_stored(version)).await
            {
                Some(true) => Outcome::OK,
                Some(false) => Outcome::new(ErrorCode::NotLeaderOrFollower, "the leader has changed, or the group's offsets were reset"),
                None => Outcome::new(ErrorCode::CoordinatorNotAvailable, "cannot write __share_group_state; the records may come again"),
            },
        };
        outcomes.push((id, outcome));
    }
    outcomes
}
