//! Takes this node's requests to the controller, wherever the quorum's leader is.
//!
//! A request is answered when this node's shards have its change. It is sent again only if it is certain that nothing was done; otherwise
//! the client gets REQUEST_TIMED_OUT, and the metadata tell what has happened. It gets NOT_CONTROLLER if no leader takes the request.

use std::rc::Rc;
use std::time::Duration;

use coreline_dataplane::peer::{Link, Purpose};
use coreline_dataplane::runtime::clock;
use coreline_dataplane::shard::lifecycle::Phase;
use coreline_dataplane::time;
use coreline_storage::io::Disk;
use futures_util::future::LocalBoxFuture;

use super::messages::{CONTROL, Call, Reply};
use crate::cluster::{Member, Node, RETRY, TICK};
use crate::controller::{ControllerError, ControllerRequest, ControllerResponse, ControllerTransport};

/// A request waits this long for a leader, which is several elections.
const LEADER_WITHIN: Duration = Duration::from_secs(5);
/// A request waits this long for its answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// Most requests that wait. Each takes a connection; further ones get `Overloaded`.
const WAITING_MAX: usize = 512;
/// Most connections that are kept for later requests.
const IDLE_MAX: usize = 16;

impl<D: Disk> ControllerTransport for Node<D> {
    fn submit(&self, request: ControllerRequest) -> LocalBoxFuture<'_, Result<ControllerResponse, ControllerError>> {
        Box::pin(async move { clock::within(ANSWER_WITHIN, self.forward(request)).await.unwrap_or(Err(ControllerError::TimedOut)) })
    }
}

impl<D: Disk> Node<D> {
    async fn forward(&self, request: ControllerRequest) -> Result<ControllerResponse, ControllerError> {
        let (_counted, call, until) = (Rc::clone(&self.forwarded), Call::Submit(request), time::now() + LEADER_WITHIN);
        if Rc::strong_count(&self.forwarded) > WAITING_MAX {
            return Err(ControllerError::Overloaded);
        }
        loop {
            let member = self.member().ok_or(ControllerError::Stopping)?;
            match self.call_leader(&member, &call).await {
                Some(Reply::NotLeader | Reply::Submitted { answer: Err(ControllerError::NotController), .. }) => {}
                Some(Reply::Submitted { answer: Ok(answer), index }) => {
                    member.controller.reached(index).await;
                    return Ok(answer);
                }
                Some(Reply::Submitted { answer: Err(ControllerError::Overloaded), .. }) => return Err(ControllerError::Overloaded),
                // A leader that fails or stops may have written the entry, and another one goes on.
                Some(_) | None => return Err(ControllerError::TimedOut),
            }
            if time::now() >= until || self.lifecycle.phase() >= Phase::Draining {
                return Err(ControllerError::NotController);
            }
            clock::sleep(RETRY).await;
        }
    }

    /// Calls the leader that this node knows. `NotLeader` also if the call could not be sent; `None` if it was sent and no reply came.
    pub(in crate::cluster) async fn call_leader(&self, member: &Member<D>, call: &Call) -> Option<Reply> {
        let leader = match member.quorum.leader() {
            None => return Some(Reply::NotLeader),
            Some((_, true)) => return Some(self.reply(call.clone(), &self.peers.identity().get()).await),
            Some((leader, false)) => leader,
        };
        let connecting = async { self.link_to(leader).await };
        let Some(link) = futures_lite::future::or(connecting, replaced(member, leader)).await else { return Some(Reply::NotLeader) };
        let calling = async {
            // The leader ignores a frame that is not complete.
            if link.send(CONTROL, 0, call, &[]).await.is_err() {
                return Some(Reply::NotLeader);
            }
            link.receive().await.and_then(|frame| frame.decode()).ok()
        };
        let reply = futures_lite::future::or(calling, async {
            replaced::<D, ()>(member, leader).await;
            // A leader that has handed over still answers what it has committed.
            clock::sleep(3 * TICK).await;
            None
        });
        let reply = reply.await?;
        if !matches!(reply, Reply::NotLeader) && self.idle.borrow().len() < IDLE_MAX {
            self.idle.borrow_mut().push(link);
        }
        Some(reply)
    }

    async fn link_to(&self, leader: u64) -> Option<Link> {
        while let Some(link) = self.idle.borrow_mut().pop() {
            if link.other().member == Some(leader) && !link.transport().is_closed_by_peer() {
                return Some(link);
            }
        }
        self.dial_member(leader, Purpose::Control).await.ok()
    }
}

/// Waits until this node knows that `leader` does not lead any more.
pub(in crate::cluster) async fn replaced<D: Disk, T>(member: &Member<D>, leader: u64) -> Option<T> {
    while member.quorum.leader().is_some_and(|(known, _)| known == leader) {
        clock::sleep(TICK / 2).await;
    }
    None
}
