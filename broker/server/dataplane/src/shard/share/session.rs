//! Opens, finds and closes share sessions across the shards of a node.
//!
//! A session stays on the shard of the connection that has opened it. As in Kafka, other connections may continue it, and a member that
//! opens a new one keeps its locks; the end of the old connection then releases nothing.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::share::Outcome;
use futures_util::future::join_all;

use super::serve::{Reply, Request, ask};
use crate::coordinator::share::delivery::Holder;
use crate::coordinator::share::session::{Change, Member, Sessions, Turn};
use crate::planted::planted;
use crate::runtime::task_queue::{self, Queue};
use crate::shard::Shard;

/// Group and member.
type Name<'a> = (&'a str, &'a str);

/// The sessions of a shard.
#[derive(Default)]
pub(super) struct SessionTable {
    sessions: RefCell<Sessions>,
    /// Each session that is being opened holds a clone, so that the node's limit counts it.
    opening: Rc<()>,
}

impl SessionTable {
    pub(super) fn count(&self) -> usize {
        self.sessions.borrow().count() + Rc::strong_count(&self.opening) - 1
    }

    pub(super) fn change(&self, name: Name<'_>, change: &Change) -> Option<Result<Turn, Outcome>> {
        self.sessions.borrow_mut().change(name, change)
    }

    pub(super) fn replace(&self, name: Name<'_>) -> Option<Holder> {
        self.sessions.borrow_mut().remove(name).map(|member| member.holder)
    }
}

/// Opens a session for a connection of this shard.
pub async fn open(shard: &Shard, name: Name<'_>, connection: u64, change: &Change) -> Result<Turn, Outcome> {
    let table = &shard.share.sessions;
    let (_counted, mut sessions) = (Rc::clone(&table.opening), 0);
    let mut holder = Holder(((shard.share.next_number() as u64) << 16) | u64::from(shard.id.0));
    for reply in ask_all(shard, || Request::Replace(name.0.to_owned(), name.1.to_owned())).await {
        if let Reply::Replaced(old, others) = reply {
            (holder, sessions) = (old.unwrap_or(holder), sessions + others);
        }
    }
    let most = shard.config.group_share_max_share_sessions;
    if sessions > most as usize {
        let message = format!("this node has {most} share sessions, which is its group.share.max.share.sessions");
        return Err(Outcome::new(ErrorCode::ShareSessionLimitReached, message));
    }
    if planted!(OldSessionReleases) {
        table.sessions.borrow_mut().open((name.0, &connection.to_string()), holder, connection, change)?;
    }
    table.sessions.borrow_mut().open(name, holder, connection, change)
}

/// Continues or closes a session. After closing, the caller has to [`release`] its locks.
pub async fn resume(shard: &Shard, name: Name<'_>, change: &Change) -> Result<Turn, Outcome> {
    if let Some(turn) = shard.share.sessions.change(name, change) {
        return turn;
    }
    let mut replies = ask_all(shard, || Request::Continue(name.0.to_owned(), name.1.to_owned(), change.clone())).await;
    let found = replies.find_map(|reply| if let Reply::Continued(turn) = reply { turn } else { None });
    found.unwrap_or_else(|| Err(Outcome::new(ErrorCode::ShareSessionNotFound, "the member has no share session on this node")))
}

/// Releases the locks of a session that has ended, after the requests that this shard has sent for it.
pub fn release(shard: &Rc<Shard>, member: Arc<Member>) -> impl Future + use<> {
    let shard = Rc::clone(shard);
    let releasing = async move { _ = ask_all(&shard, || Request::Release(Arc::clone(&member))).await };
    task_queue::spawn(Queue::Fetch, "share_session", releasing).detach()
}

/// Closes the sessions that a connection has opened.
pub fn disconnected(shard: &Rc<Shard>, connection: u64) {
    let members = shard.share.sessions.sessions.borrow_mut().disconnect(connection);
    members.into_iter().for_each(|member| drop(release(shard, member)));
}

/// The replies of all shards that still run.
async fn ask_all(shard: &Shard, request: impl Fn() -> Request) -> impl Iterator<Item = Reply> {
    join_all(shard.mesh.shards().map(|to| ask(shard, to, request()))).await.into_iter().flatten()
}
