//! The network between the nodes of a simulation: connections in memory that take time, stall in one direction, change bits, or break.
//!
//! A node is named by its `cluster.advertise` address. A node that is killed refuses connections, because its listener ends with its tasks.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, IoSlice};
use std::net::Shutdown;
use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures_util::future::LocalBoxFuture;

use super::{Hello, Listener, Network};
use crate::net::memory::MemorySocket;
use crate::net::transport::Transport;
use crate::runtime::clock;
use crate::runtime::credits::WakerCell;
use crate::runtime::simulation::{self, Node};

/// Bytes in each buffer of a connection.
const SOCKET_BYTES: usize = 64 * 1024;
/// So many bytes pass where large packets vanish.
const SMALL_PACKET_BYTES: usize = 1_400;
/// Time between two looks at a direction that is cut.
const RETRANSMIT: Duration = Duration::from_millis(50);

/// The whole network; clones share it.
#[derive(Clone)]
pub struct MemoryNetwork(Rc<Shared>);

#[derive(Default)]
struct Shared {
    /// The node of the simulation whose tasks carry the bytes.
    carrier: Node,
    latency: Cell<Duration>,
    ports: RefCell<BTreeMap<String, Weak<Mailbox<Transport>>>>,
    cut: RefCell<BTreeSet<(String, String)>>,
    /// The directions in which only small packets pass.
    narrow: RefCell<BTreeSet<(String, String)>>,
    /// How much longer it takes an address to make a connection.
    dial_delays: RefCell<BTreeMap<String, Duration>>,
    /// How much longer all bytes from and to an address take.
    node_delays: RefCell<BTreeMap<String, Duration>>,
    connections: RefCell<Vec<Weak<Connection>>>,
    /// By the address whose bytes they change.
    damages: RefCell<BTreeMap<String, Damage>>,
}

/// May change bytes on their way, and returns true when it has done enough.
type Damage = Box<dyn FnMut(&mut [u8]) -> bool>;

/// The middle of a connection: for each end, its address and the socket that faces it.
struct Connection([(String, MemorySocket); 2]);

impl MemoryNetwork {
    /// Creates a network in which bytes take `latency` from node to node. Call it from a task whose node is never killed.
    pub fn new(latency: Duration) -> MemoryNetwork {
        MemoryNetwork(Rc::new(Shared { carrier: simulation::node(), latency: Cell::new(latency), ..Shared::default() }))
    }

    /// Changes the time from node to node.
    pub fn set_latency(&self, latency: Duration) {
        self.0.latency.set(latency);
    }

    /// Holds back everything from one address to another until [`MemoryNetwork::heal`]. No connection is closed.
    pub fn cut(&self, from: &str, to: &str) {
        self.0.cut.borrow_mut().insert((from.to_owned(), to.to_owned()));
    }

    /// The same for full-size packets only. A connection stands still from its first one on.
    pub fn drop_large_packets(&self, from: &str, to: &str) {
        self.0.narrow.borrow_mut().insert((from.to_owned(), to.to_owned()));
    }

    fn drops_large_packets(&self, from: &str, to: &str) -> bool {
        self.0.narrow.borrow().iter().any(|narrow| narrow.0 == from && narrow.1 == to)
    }

    /// True if a link from or to this address is cut or delayed, or drops large packets.
    pub fn has_fault_at(&self, address: &str) -> bool {
        let touches = |links: &BTreeSet<(String, String)>| links.iter().any(|(from, to)| from == address || to == address);
        let is_delayed = [&self.0.dial_delays, &self.0.node_delays].iter().any(|delays| delays.borrow().contains_key(address));
        // Damage breaks the connections of whoever receives it.
        touches(&self.0.cut.borrow()) || touches(&self.0.narrow.borrow()) || is_delayed || !self.0.damages.borrow().is_empty()
    }

    /// Ends the faults of one direction.
    pub fn mend(&self, from: &str, to: &str) {
        self.0.narrow.borrow_mut().retain(|narrow| narrow.0 != from || narrow.1 != to);
        self.0.cut.borrow_mut().retain(|cut| cut.0 != from || cut.1 != to);
    }

    /// True while one direction is cut.
    pub fn is_cut(&self, from: &str, to: &str) -> bool {
        self.0.cut.borrow().iter().any(|cut| cut.0 == from && cut.1 == to)
    }

    /// Delays each connection that an address makes until [`MemoryNetwork::heal`], as a slow name server or a lost first packet does.
    pub fn delay_dialling(&self, from: &str, delay: Duration) {
        self.0.dial_delays.borrow_mut().insert(from.to_owned(), delay);
    }

    /// Delays all bytes from and to an address until [`MemoryNetwork::heal`] or [`MemoryNetwork::end_node_delays`].
    pub fn delay_node(&self, address: &str, delay: Duration) {
        self.0.node_delays.borrow_mut().insert(address.to_owned(), delay);
    }

    /// Ends the delays of [`MemoryNetwork::delay_node`].
    pub fn end_node_delays(&self) {
        self.0.node_delays.borrow_mut().clear();
    }

    /// Lets `damage` change what an address sends, until it returns true or until [`MemoryNetwork::heal`].
    pub fn damage(&self, from: &str, damage: impl FnMut(&mut [u8]) -> bool + 'static) {
        self.0.damages.borrow_mut().insert(from.to_owned(), Box::new(damage));
    }

    /// True if nothing is cut, delayed or about to be damaged.
    pub fn is_sound(&self) -> bool {
        self.0.damages.borrow().is_empty()
            && self.0.cut.borrow().is_empty()
            && self.0.narrow.borrow().is_empty()
            && self.0.dial_delays.borrow().is_empty()
            && self.0.node_delays.borrow().is_empty()
    }

    /// Ends all cuts, delays and damage.
    pub fn heal(&self) {
        self.0.damages.borrow_mut().clear();
        self.end_node_delays();
        self.0.dial_delays.borrow_mut().clear();
        self.0.cut.borrow_mut().clear();
        self.0.narrow.borrow_mut().clear();
    }

    /// Closes the connections between two addresses. Bytes on their way are lost.
    pub fn break_connections(&self, one: &str, other: &str) {
        for connection in self.0.connections.borrow().iter().filter_map(Weak::upgrade) {
            let [(a, _), (b, _)] = &connection.0;
            if (a == one && b == other) || (a == other && b == one) {
                connection.0.iter().for_each(|(_, socket)| socket.shutdown(Shutdown::Both));
            }
        }
    }

    /// The parts of all shards of a process at an address.
    pub fn of_shards(&self, address: &str, shards: u16) -> Vec<Rc<dyn Network>> {
        let inboxes: Rc<[Mailbox<(Transport, Hello)>]> = (0..shards).map(|_| Mailbox::new()).collect();
        let part = |shard| Rc::new(Part { network: self.clone(), address: address.to_owned(), shard, inboxes: Rc::clone(&inboxes) }) as _;
        (0..inboxes.len()).map(part).collect()
    }

    async fn travel(&self, from: &str, to: &str) {
        let delay: Duration = [from, to].into_iter().filter_map(|end| self.0.node_delays.borrow().get(end).copied()).sum();
        clock::sleep(self.0.latency.get() + delay).await;
        while self.is_cut(from, to) {
            clock::sleep(RETRANSMIT).await;
        }
    }

    /// Carries the bytes that one end sends, and then the end of the stream.
    async fn carry(self, connection: Rc<Connection>, sender: usize) {
        let ((from, source), (to, sink)) = (&connection.0[sender], &connection.0[1 - sender]);
        let mut bytes = BytesMut::new();
        loop {
            source.readable().await;
            bytes.reserve(4096);
            while source.receive(&mut bytes, SOCKET_BYTES).is_ok_and(|len| len > 0) {
                bytes.reserve(4096);
            }
            self.travel(from, to).await;
            while bytes.len() > SMALL_PACKET_BYTES && self.drops_large_packets(from, to) {
                clock::sleep(RETRANSMIT).await;
            }
            if bytes.is_empty() {
                return sink.shutdown(Shutdown::Write);
            }
            self.0.damages.borrow_mut().retain(|address, damage| address != from || !damage(&mut bytes));
            while !bytes.is_empty() {
                sink.writable().await;
                match sink.send(&[IoSlice::new(&bytes)]) {
                    Ok(sent) => bytes.advance(sent),
                    Err(_) => return,
                }
            }
        }
    }
}

struct Mailbox<T> {
    waiting: RefCell<VecDeque<T>>,
    waker: WakerCell,
}

impl<T> Mailbox<T> {
    fn new() -> Mailbox<T> {
        Mailbox { waiting: RefCell::default(), waker: WakerCell::default() }
    }

    fn put(&self, item: T) {
        self.waiting.borrow_mut().push_back(item);
        self.waker.wake();
    }

    async fn take(&self) -> T {
        loop {
            if let Some(item) = self.waiting.borrow_mut().pop_front() {
                return item;
            }
            self.waker.wait_until(|| !self.waiting.borrow().is_empty()).await;
        }
    }
}

/// One shard's part of the network.
struct Part {
    network: MemoryNetwork,
    address: String,
    shard: usize,
    inboxes: Rc<[Mailbox<(Transport, Hello)>]>,
}

impl Network for Part {
    fn connect<'a>(&'a self, address: &'a str) -> LocalBoxFuture<'a, io::Result<Transport>> {
        Box::pin(async move {
            let shared = &self.network.0;
            let delay = shared.dial_delays.borrow().get(&self.address).copied();
            if let Some(delay) = delay {
                clock::sleep(delay).await;
            }
            self.network.travel(&self.address, address).await;
            self.network.travel(address, &self.address).await;
            let port = shared.ports.borrow().get(address).and_then(Weak::upgrade).ok_or(io::ErrorKind::ConnectionRefused)?;
            let ((ours, to_us), (theirs, to_them)) = (MemorySocket::pair(SOCKET_BYTES), MemorySocket::pair(SOCKET_BYTES));
            let connection = Rc::new(Connection([(self.address.clone(), to_us), (address.to_owned(), to_them)]));
            shared.connections.borrow_mut().retain(|connection| connection.strong_count() > 0);
            shared.connections.borrow_mut().push(Rc::downgrade(&connection));
            for sender in 0..2 {
                simulation::spawn_on(shared.carrier, self.network.clone().carry(Rc::clone(&connection), sender)).detach();
            }
            port.put(Transport::Memory(theirs));
            Ok(Transport::Memory(ours))
        })
    }

    fn listen(&self) -> io::Result<Box<dyn Listener>> {
        let port = Rc::new(Mailbox::new());
        self.network.0.ports.borrow_mut().insert(self.address.clone(), Rc::downgrade(&port));
        Ok(Box::new(port))
    }

    fn hand_over(&self, shard: u16, transport: Transport, hello: Hello) {
        self.inboxes[usize::from(shard)].put((transport, hello));
    }

    fn handed_over(&self) -> LocalBoxFuture<'_, (Transport, Hello)> {
        Box::pin(self.inboxes[self.shard].take())
    }
}

impl Listener for Rc<Mailbox<Transport>> {
    fn accept(&self) -> LocalBoxFuture<'_, io::Result<Transport>> {
        Box::pin(async { Ok(self.take().await) })
    }
}
