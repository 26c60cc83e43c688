//! The connections between nodes for transactions and share groups: questions to coordinators, markers and dead letters.
//!
//! One line to each node that is called: for transactions between the metadata shards, for share groups from each shard to its counterpart.
//! Calls are numbered and answered in any order, because a question may be parked until a marker on the same line is written. A line that
//! fails a call is closed with all its calls, and the next one dials. Nothing is sent again here: the callers decide that.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::rc::{Rc, Weak};
use std::time::Duration;

use coreline_dataplane::peer::{Link, Peers, Purpose};
use coreline_dataplane::purgatory::Watermark;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::credits::WakerCell;
use coreline_dataplane::runtime::task_queue::{self, Queue};
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::share::calls;
use coreline_dataplane::shard::transaction::relay;
use coreline_dataplane::time;
use coreline_wire::ids::BrokerId;
use futures_channel::oneshot;
use futures_lite::future::or;
use futures_util::future::LocalBoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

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
    let _ = shard.other_nodes.set(Box::new(open::<relay::Call>(shard, peers)));
}

/// The same for share groups, on any shard.
pub(crate) fn start_for_shares(shard: &Rc<Shard>, peers: &Rc<Peers>) {
    let _ = shard.share.other_nodes.set(Box::new(open::<calls::Call>(shard, peers)));
}

/// What travels on one kind of line.
trait Call: Serialize + DeserializeOwned + 'static {
    const PURPOSE: Purpose;
    type Reply: Serialize + DeserializeOwned;

    /// The time after which the other node gives up on it.
    fn patience(&self) -> Duration;
    /// Whether the node at the other end can read it. Otherwise it fails without being sent.
    fn suits(&self, _: &Link) -> bool {
        true
    }
    async fn serve(self, shard: &Rc<Shard>) -> Option<Self::Reply>;
}

impl Call for relay::Call {
    const PURPOSE: Purpose = Purpose::Transaction;
    type Reply = relay::Reply;

    fn patience(&self) -> Duration {
        self.limit()
    }

    async fn serve(self, shard: &Rc<Shard>) -> Option<relay::Reply> {
        relay::serve(shard, self).await
    }
}

impl Call for calls::Call {
    const PURPOSE: Purpose = Purpose::Share;
    type Reply = calls::Reply;

    fn patience(&self) -> Duration {
        calls::ANSWERED_WITHIN
    }

    fn suits(&self, link: &Link) -> bool {
        self.suits_older_nodes() || link.other().has_forecasts()
    }

    async fn serve(self, shard: &Rc<Shard>) -> Option<calls::Reply> {
        clock::within(self.patience(), calls::carry_out(shard, self)).await
    }
}

impl relay::OtherNodes for Lines<relay::Call> {
    fn call(&self, node: BrokerId, call: relay::Call) -> LocalBoxFuture<'_, Option<relay::Reply>> {
        self.send(node, call)
    }
}

impl calls::OtherNodes for Lines<calls::Call> {
    fn call(&self, node: BrokerId, call: calls::Call) -> LocalBoxFuture<'_, Option<calls::Reply>> {
        self.send(node, call)
    }
}

fn open<C: Call>(shard: &Rc<Shard>, peers: &Rc<Peers>) -> Lines<C> {
    let lines = Lines { shard: Rc::downgrade(shard), peers: Rc::downgrade(peers), open: RefCell::default() };
    let shard = Rc::downgrade(shard);
    let accept = move |link| {
        if let Some(shard) = shard.upgrade() {
            spawn(&shard, answer::<C>(Rc::clone(&shard), link));
        }
    };
    peers.on_accept(C::PURPOSE, Rc::new(accept));
    lines
}

struct Lines<C: Call> {
    shard: Weak<Shard>,
    peers: Weak<Peers>,
    open: RefCell<BTreeMap<BrokerId, Weak<Line<C>>>>,
}

/// The calling end. Its task holds it, and so do its calls.
struct Line<C: Call> {
    outbox: Outbox<C>,
    waiting: RefCell<BTreeMap<u32, oneshot::Sender<Option<C::Reply>>>>,
    next: Cell<u32>,
    /// 1 once it takes no more calls.
    closed: Watermark<i64>,
}

/// Messages with their numbers that wait for the socket.
struct Outbox<M> {
    queue: RefCell<VecDeque<(u32, M)>>,
    sender: WakerCell,
}

impl<C: Call> Lines<C> {
    fn send(&self, node: BrokerId, call: C) -> LocalBoxFuture<'_, Option<C::Reply>> {
        Box::pin(async move {
            let shard = self.shard.upgrade()?;
            let line = self.line(&shard, node).filter(|line| line.waiting.borrow().len() < CALLS_MAX)?;
            let (number, (answer, answered)) = (line.next.replace(line.next.get().wrapping_add(1)), oneshot::channel());
            let until = time::now() + call.patience() + TRAVEL;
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

impl<C: Call> Lines<C> {
    fn line(&self, shard: &Rc<Shard>, node: BrokerId) -> Option<Rc<Line<C>>> {
        if let Some(line) = self.open.borrow().get(&node).and_then(Weak::upgrade).filter(|line| line.closed.get() == 0) {
            return Some(line);
        }
        let (peers, address) = (self.peers.upgrade()?, shard.image().broker(node)?.node.as_ref()?.address.clone());
        let counterpart = shard.image().layout(node).map_or(0, |layout| shard.id.0 % layout.shards());
        let line = Rc::new(Line { outbox: Outbox::new(), waiting: RefCell::default(), next: Cell::new(0), closed: Watermark::new(0) });
        self.open.borrow_mut().insert(node, Rc::downgrade(&line));
        let own = Closing(Rc::clone(&line));
        spawn(shard, async move {
            let line = &own.0;
            let carrying = async {
                let link = peers.dial(&address, C::PURPOSE, counterpart).await.map_err(io::Error::other)?;
                if link.other().node_id != node {
                    return Err(io::Error::other("another node answers there"));
                }
                let is_sent = |number, call: &C| {
                    let suits = call.suits(&link);
                    if !suits {
                        line.waiting.borrow_mut().remove(&number);
                    }
                    suits
                };
                or(line.outbox.send_all(&link, is_sent), line.receive_all(&link)).await
            };
            let closed = async {
                line.closed.at_least(1).await;
                Ok(())
            };
            or(closed, carrying)
                .await
                .inspect_err(|error| tracing::debug!(%node, %address, %error, purpose = ?C::PURPOSE, "a line has ended"))
        });
        Some(line)
    }
}

/// Closes its line when the task ends, however it does.
struct Closing<C: Call>(Rc<Line<C>>);

impl<C: Call> Drop for Closing<C> {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl<C: Call> Line<C> {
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

    async fn send_all(&self, link: &Link, is_sent: impl Fn(u32, &M) -> bool) -> io::Result<()> {
        loop {
            self.sender.wait_until(|| !self.queue.borrow().is_empty()).await;
            let next = self.queue.borrow_mut().pop_front();
            if let Some((number, message)) = next.filter(|(number, message)| is_sent(*number, message)) {
                link.send(TRANSACTION, number, &message, &[]).await?;
            }
        }
    }
}

/// The answering end. Each call is a task, so that a full socket never stops one that holds the append queue.
async fn answer<C: Call>(shard: Rc<Shard>, link: Link) -> io::Result<()> {
    let outbox = Rc::new(Outbox::<Option<C::Reply>>::new());
    let receiving = async {
        while Rc::strong_count(&outbox) + outbox.queue.borrow().len() <= CALLS_MAX + 1 {
            let frame = link.receive().await?;
            let (call, own, outbox) = (frame.decode::<C>()?, Rc::clone(&shard), Rc::clone(&outbox));
            spawn(&shard, async move {
                outbox.push(frame.request, call.serve(&own).await);
                Ok(())
            });
        }
        Err(io::Error::other("too many open calls"))
    };
    or(outbox.send_all(&link, |_, _| true), receiving).await
}

/// Runs a task until it ends or the shard drains.
fn spawn(shard: &Rc<Shard>, task: impl Future<Output = io::Result<()>> + 'static) {
    let shard = Rc::clone(shard);
    let until_drained = async move { or(async { _ = shard.stopping.at_least(1).await }, async { _ = task.await }).await };
    task_queue::spawn(Queue::Net, "transaction_line", until_drained).detach();
}
