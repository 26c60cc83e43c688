//! The quorum's connections: a line to each other member, and the answering of their lines.
//!
//! The library makes a new line for each request for a vote, and that ends after the election timeout. Connecting may take longer than
//! that, so such a line leaves its connection, finished or not, to the next line to that member. A candidate makes two, because as the
//! leader it needs one for entries and one for heartbeats before the next election timeout.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

use coreline_dataplane::peer::{Link, Purpose};
use coreline_dataplane::runtime::clock;
use coreline_dataplane::time;
use coreline_metadata::planted::planted;
use coreline_storage::io::Disk;
use futures_channel::oneshot;
use futures_lite::future::or;
use futures_util::future::LocalBoxFuture;

use super::messages::QUORUM;
use crate::cluster::Node;
use crate::quorum::QuorumHandle;
use crate::quorum::network::{Answer, Message, QuorumLine, QuorumNetwork};

/// A connection that brings no answer for this long, and on which nothing more of the message gets through, is replaced.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// Time between two looks at how much has got through.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);
/// Time for the installation of a snapshot.
const INSTALLED_WITHIN: Duration = Duration::from_secs(120);
/// A connection is passed on for this many election timeouts after its last sign of life. Later it may have died unnoticed.
const PASSED_ON_FOR: u32 = 8;

/// Makes lines through a node.
pub(in crate::cluster) struct RaftTransport<D: Disk> {
    node: Weak<Node<D>>,
    left: Rc<SpareConnections>,
}

/// The connections that requests for votes have left, at most two for each member.
struct SpareConnections {
    connections: RefCell<BTreeMap<u64, VecDeque<Connection>>>,
    kept_for: Duration,
}

impl<D: Disk> RaftTransport<D> {
    pub(in crate::cluster) fn new(node: &Rc<Node<D>>, election_timeout: Duration) -> RaftTransport<D> {
        let left = SpareConnections { connections: RefCell::default(), kept_for: election_timeout * PASSED_ON_FOR };
        RaftTransport { node: Rc::downgrade(node), left: Rc::new(left) }
    }
}

impl SpareConnections {
    fn take(&self, member: u64) -> Option<Connection> {
        let mut connections = self.connections.borrow_mut();
        connections.values_mut().for_each(|left| left.retain(|connection| time::now() - connection.alive_at < self.kept_for));
        let taken = connections.get_mut(&member).and_then(VecDeque::pop_front);
        connections.retain(|_, left| !left.is_empty());
        taken
    }

    fn put(&self, member: u64, connection: Connection) {
        let mut connections = self.connections.borrow_mut();
        let left = connections.entry(member).or_default();
        left.push_back(connection);
        if left.len() > 2 || planted!(VoteDialsAnew) {
            left.pop_front();
        }
    }
}

impl<D: Disk> QuorumNetwork for RaftTransport<D> {
    fn line(&self, member: u64) -> Box<dyn QuorumLine> {
        let (node, left) = (Weak::clone(&self.node), Rc::clone(&self.left));
        Box::new(Line { node, left, member, connection: None, asks_for_vote: false, silent_since: Rc::default() })
    }
}

/// A call may be dropped at any time, so what takes longer is kept here for the next call.
struct Line<D: Disk> {
    node: Weak<Node<D>>,
    left: Rc<SpareConnections>,
    member: u64,
    connection: Option<Connection>,
    asks_for_vote: bool,
    /// While a call is unanswered: when it began, or last made progress.
    silent_since: Rc<Cell<Option<Instant>>>,
}

impl<D: Disk> Line<D> {
    async fn exchange(&mut self, message: &Message) -> io::Result<Answer> {
        if let Some(connection) = &mut self.connection {
            return connection.exchange(message, &self.silent_since).await;
        }
        let left = self.left.take(self.member);
        if self.asks_for_vote && !self.left.connections.borrow().contains_key(&self.member) {
            self.left.put(self.member, self.dial()?);
        }
        // The failure of a connection that was left says nothing about the member: it may have started since.
        if let Some(left) = left
            && let Ok(answer) = self.connection.insert(left).exchange(message, &self.silent_since).await
        {
            return Ok(answer);
        }
        let connection = self.dial()?;
        self.connection.insert(connection).exchange(message, &self.silent_since).await
    }

    fn dial(&self) -> io::Result<Connection> {
        Ok(Connection::dial(&self.node.upgrade().ok_or(io::ErrorKind::NotConnected)?, self.member))
    }
}

impl<D: Disk> QuorumLine for Line<D> {
    fn call(&mut self, message: Message) -> LocalBoxFuture<'_, io::Result<Answer>> {
        Box::pin(async move {
            self.asks_for_vote = matches!(message, Message::Vote { .. });
            let limit = if matches!(message, Message::Install { .. }) { INSTALLED_WITHIN } else { ANSWER_WITHIN };
            let silent_since = Rc::clone(&self.silent_since);
            silent_since.set(silent_since.get().or(Some(time::now())));
            let giving_up = async {
                while let Some(left) =
                    silent_since.get().and_then(|since| limit.checked_sub(time::now() - since)).filter(|left| !left.is_zero())
                {
                    clock::sleep(left).await;
                }
                Err(io::ErrorKind::TimedOut.into())
            };
            let answer = or(self.exchange(&message), giving_up).await;
            silent_since.set(None);
            if answer.is_err() {
                self.connection = None;
            }
            answer
        })
    }
}

impl<D: Disk> Drop for Line<D> {
    fn drop(&mut self) {
        if let Some(connection) = self.connection.take().filter(|_| self.asks_for_vote) {
            self.left.put(self.member, connection);
        }
    }
}

/// A connection to a member, or the attempt to make one. It is of no use after an error.
struct Connection {
    dialled: oneshot::Receiver<io::Result<Link>>,
    link: Option<Link>,
    request: u32,
    /// When dialling began, or the member last answered.
    alive_at: Instant,
}

impl Connection {
    /// Dials in a task, which goes on while no call waits for it.
    fn dial<D: Disk>(node: &Rc<Node<D>>, member: u64) -> Connection {
        let (sender, dialled) = oneshot::channel();
        node.spawn(async move |node| drop(sender.send(node.dial_member(member, Purpose::Quorum).await)));
        Connection { dialled, link: None, request: 0, alive_at: time::now() }
    }

    /// Moves `silent_since` on while the other host acknowledges more of the message.
    async fn exchange(&mut self, message: &Message, silent_since: &Cell<Option<Instant>>) -> io::Result<Answer> {
        let link = match &self.link {
            Some(link) => link,
            None => self.link.insert((&mut self.dialled).await.map_err(|_| io::ErrorKind::NotConnected)??),
        };
        self.request = self.request.wrapping_add(1);
        let asking = async {
            link.send(QUORUM, self.request, message, &[]).await?;
            loop {
                let frame = link.receive().await?;
                self.alive_at = time::now();
                if frame.request == self.request {
                    return frame.decode::<Result<Answer, String>>()?.map_err(io::Error::other);
                }
            }
        };
        let following = async {
            let mut before = None;
            loop {
                clock::sleep(PROGRESS_EVERY).await;
                let acknowledged = link.counts().map(|counts| counts.acknowledged);
                if std::mem::replace(&mut before, acknowledged).is_some_and(|before| Some(before) < acknowledged) {
                    silent_since.set(Some(time::now()));
                }
            }
        };
        or(asking, following).await
    }
}

impl<D: Disk> Node<D> {
    /// Answers another member on the log that this node has named in its Hello.
    pub(in crate::cluster) fn accept_raft(self: &Rc<Self>, link: Link) {
        self.met(link.other());
        if let Some(quorum) = self.member().filter(|_| !self.is_old_copy(link.other())).map(|member| member.quorum.clone()) {
            self.spawn(async move |_| drop(answer(&quorum, &link).await));
        }
    }
}

async fn answer<D: Disk>(quorum: &QuorumHandle<D>, link: &Link) -> io::Result<()> {
    let mut pieces = Vec::new();
    loop {
        let frame = link.receive().await?;
        let answer = quorum.answer(frame.decode()?, &mut pieces).await;
        link.send(QUORUM, frame.request, &answer, &[]).await?;
    }
}
