//! The connections between nodes for transactions: questions of partitions to coordinators, and markers the other way.
//!
//! One line to each node that is called, between the metadata shards. Calls are numbered and answered in any order, because a question may
//! be parked until a marker on the same line is written. A line that fails a call is closed with all its calls, and the next one dials.
//! Nothing is sent again here: the callers decide that.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::rc::{Rc, Weak};
use std::time::Duration;

use coreline_wire::ids::BrokerId;
use futures_channel::oneshot;
use futures_lite::future::or;
use futures_util::future::LocalBoxFuture;
use serde::Serialize;

use crate::peer::{Link, Peers, Purpose};
use crate::purgatory::Watermark;
use crate::runtime::credits::WakerCell;
use crate::runtime::task_queue::{self, Queue};
use crate::runtime::{ShardId, clock};
use crate::shard::Shard;
use crate::shard::transaction::relay::{self, Call, OtherNodes, Reply};
use crate::time;

/// Frame kind of calls and their replies.
const TRANSACTION: u16 = 200;
/// Most open calls of a line, at both ends. Further ones fail at once.
const CALLS_MAX: usize = 16 * 1024;
/// What the network may add to the time of a call.
const TRAVEL: Duration = Duration::from_secs(1);
/// How often a call that waits looks whether its node was fenced.
const FENCED_POLL: Duration = Duration::from_millis(100);

/// Lets the metadata shard call other nodes and answer them, until it drains.
pub fn start(shard: &Rc<Shard>, peers: &Rc<Peers>) {
    let lines = Lines { shard: Rc::downgrade(shard), peers: Rc::downgrade(peers), open: RefCell::default() };
    let _ = shard.other_nodes.set(Box::new(lines));
    let shard = Rc::downgrade(shard);
    let accept = move |link| {
        if let Some(shard) = shard.upgrade() {
            spawn(&shard, answer(Rc::clone(&shard), link));
        }
    };
    peers.on_accept(Purpose::Transaction, Rc::new(accept));
}

struct Lines {
    shard: Weak<Shard>,
    peers: Weak<Peers>,
    open: RefCell<BTreeMap<BrokerId, Weak<Line>>>,
}

/// The calling end. Its task holds it, and so do its calls.
struct Line {
    outbox: Outbox<Call>,
    waiting: RefCell<BTreeMap<u32, oneshot::Sender<Option<Reply>>>>,
    next: Cell<u32>,
    /// 1 once it takes no more calls.
    closed: Watermark<i64>,
}

/// Messages with their numbers that wait for the socket.
struct Outbox<M> {
    queue: RefCell<VecDeque<(u32, M)>>,
    sender: WakerCell,
}

impl OtherNodes for Lines {
    fn call(&self, node: BrokerId, call: Call) -> LocalBoxFuture<'_, Option<Reply>> {
        Box::pin(async move {
            let shard = self.shard.upgrade()?;
            let line = self.line(&shard, node).filter(|line| line.waiting.borrow().len() < CALLS_MAX)?;
            let (number, (answer, answered)) = (line.next.replace(line.next.get().wrapping_add(1)), oneshot::channel());
            let until = time::now() + call.limit() + TRAVEL;
            line.waiting.borrow_mut().insert(number, answer);
            line.outbox.push(number, call);
            let giving_up = async {
                let was_fenced = is_fenced(&shard, node);
                while time::now() < until && (was_fenced || !is_fenced(&shard, node)) {
                    clock::sleep(FENCED_POLL).await;
                }
                line.close();
                None
            };
            or(async { answered.await.ok().flatten() }, giving_up).await
        })
    }
}

fn is_fenced(shard: &Shard, node: BrokerId) -> bool {
    shard.image().broker(node).is_none_or(|broker| broker.fenced)
}

impl Lines {
    fn line(&self, shard: &Rc<Shard>, node: BrokerId) -> Option<Rc<Line>> {
        if let Some(line) = self.open.borrow().get(&node).and_then(Weak::upgrade).filter(|line| line.closed.get() == 0) {
            return Some(line);
        }
        let (peers, address) = (self.peers.upgrade()?, shard.image().broker(node)?.node.as_ref()?.address.clone());
        let line = Rc::new(Line { outbox: Outbox::new(), waiting: RefCell::default(), next: Cell::new(0), closed: Watermark::new(0) });
        self.open.borrow_mut().insert(node, Rc::downgrade(&line));
        let own = Closing(Rc::clone(&line));
        spawn(shard, async move {
            let line = &own.0;
            let carrying = async {
                let link = peers.dial(&address, Purpose::Transaction, ShardId::METADATA.0).await.map_err(io::Error::other)?;
                if link.other().node_id != node {
                    return Err(io::Error::other("another node answers there"));
                }
                or(line.outbox.send_all(&link), line.receive_all(&link)).await
            };
            let closed = async {
                line.closed.at_least(1).await;
                Ok(())
            };
            or(closed, carrying).await.inspect_err(|error| tracing::debug!(%node, %address, %error, "a line for transactions has ended"))
        });
        Some(line)
    }
}

/// Closes its line when the task ends, however it does.
struct Closing(Rc<Line>);

impl Drop for Closing {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Line {
    fn close(&self) {
        self.closed.advance(1);
        drop(self.waiting.take());
    }

    async fn receive_all(&self, link: &Link) -> io::Result<()> {
        loop {
            let frame = link.receive().await?;
            let reply = frame.decode()?;
            if let Some(answer) = self.waiting.borrow_mut().remove(&frame.request) {
                // The caller may have given up.
                let _ = answer.send(reply);
            }
        }
    }
}

impl<M: Serialize> Outbox<M> {
    fn new() -> Self {
        Outbox { queue: RefCell::default(), sender: WakerCell::default() }
    }

    fn push(&self, number: u32, message: M) {
        self.queue.borrow_mut().push_back((number, message));
        self.sender.wake();
    }

    async fn send_all(&self, link: &Link) -> io::Result<()> {
        loop {
            self.sender.wait_until(|| !self.queue.borrow().is_empty()).await;
            let next = self.queue.borrow_mut().pop_front();
            if let Some((number, message)) = next {
                link.send(TRANSACTION, number, &message, &[]).await?;
            }
        }
    }
}

/// The answering end. Each call is a task, so that a full socket never stops one that holds the append queue.
async fn answer(shard: Rc<Shard>, link: Link) -> io::Result<()> {
    let outbox = Rc::new(Outbox::<Option<Reply>>::new());
    let receiving = async {
        while Rc::strong_count(&outbox) + outbox.queue.borrow().len() <= CALLS_MAX + 1 {
            let frame = link.receive().await?;
            let (call, own, outbox) = (frame.decode()?, Rc::clone(&shard), Rc::clone(&outbox));
            spawn(&shard, async move {
                outbox.push(frame.request, relay::serve(&own, call).await);
                Ok(())
            });
        }
        Err(io::Error::other("too many open calls"))
    };
    or(outbox.send_all(&link), receiving).await
}

/// Runs a task until it ends or the shard drains.
fn spawn(shard: &Rc<Shard>, task: impl Future<Output = io::Result<()>> + 'static) {
    let shard = Rc::clone(shard);
    let until_drained = async move { or(async { _ = shard.stopping.at_least(1).await }, async { _ = task.await }).await };
    task_queue::spawn(Queue::Net, "transaction_line", until_drained).detach();
}
