//! The port between the nodes of a cluster: making connections, accepting them, and passing each to the shard that it asks for.
//!
//! `hello` decides who may connect, `link` carries frames. Below them is a [`Network`]: `sockets`, or `memory` in a simulation. Frame kinds
//! 1 to 99 belong to `peer` and `cluster`, 100 to 199 to `replication`, 200 to `transaction_lines`. A node that runs alone has
//! none of this.

#[cfg(any(test, debug_assertions))]
pub mod fuzz;
pub mod hello;
pub mod link;
mod long_frames;
pub mod memory;
mod names;
mod secure;
pub mod sockets;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use coreline_wire::cluster::frame::PREFACE;
use futures_util::future::LocalBoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use hello::{Hello, Purpose};
pub use link::{Frame, Link, frame_head};

use crate::net::handshake::{self, HandshakeError, Other};
use crate::net::strangers::Stranger;
use crate::net::transport::Transport;
use crate::runtime::task_queue::{self, Queue, Task};
use crate::runtime::{ShardId, clock};
use crate::time;
use crate::tls::TlsContext;
use link::Stream;

const HELLO: u16 = 1;
const HELLO_BYTES_MAX: usize = 4096;
/// Time for making a connection and for both Hellos.
const HELLO_WITHIN: Duration = Duration::from_secs(2);
/// Most connections whose Hello has not arrived. Further ones are closed.
const GREETINGS_MAX: usize = 1024;
/// Most accepted connections of a shard. Further ones are refused.
const LINKS_MAX: usize = 8192;
/// Shortest time between two log lines about refused connections.
const REFUSALS_LOGGED_EVERY: Duration = Duration::from_secs(10);

/// A shard's access to the network between nodes.
pub trait Network {
    /// Connects to `HOST:PORT`.
    fn connect<'a>(&'a self, address: &'a str) -> LocalBoxFuture<'a, io::Result<Transport>>;
    /// Opens the port; called once, on the metadata shard. Connections are refused before, and after the listener is dropped.
    fn listen(&self) -> io::Result<Box<dyn Listener>>;
    /// Passes an accepted connection to a shard. It is closed if too many wait there.
    fn hand_over(&self, shard: u16, transport: Transport, hello: Hello);
    /// Waits for a connection that is passed to this shard.
    fn handed_over(&self) -> LocalBoxFuture<'_, (Transport, Hello)>;
    /// The key and certificates of this node, if connections between nodes have TLS.
    fn tls(&self) -> Option<&TlsContext> {
        None
    }
}

/// The open port.
pub trait Listener {
    /// Waits for the next connection.
    fn accept(&self) -> LocalBoxFuture<'_, io::Result<Transport>>;
}

/// What this node says of itself in each Hello. All shards share it; it changes while the node joins.
#[derive(Clone, Debug)]
pub struct Identity(Arc<Mutex<Hello>>);

impl Identity {
    /// Starts with this content.
    pub fn new(hello: Hello) -> Identity {
        Identity(Arc::new(Mutex::new(hello)))
    }

    /// The current content.
    pub fn get(&self) -> Hello {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Changes the content for later connections.
    pub fn change(&self, change: impl FnOnce(&mut Hello)) {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

/// The reason why there is no connection.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// No node answered.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The node answered and does not accept the connection.
    #[error("{0}")]
    Refused(String),
    /// The TLS handshake has failed.
    #[error("{0}")]
    Tls(String),
}

#[derive(Debug, thiserror::Error)]
#[error("timed out after its host had taken the connection")]
struct Unanswered;

impl PeerError {
    /// True if a node is there, but TLS or the lack of it keeps this one out.
    pub fn is_of_tls(&self) -> bool {
        match self {
            PeerError::Io(error) => error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>()),
            PeerError::Refused(why) => why == secure::TLS_REQUIRED,
            PeerError::Tls(_) => true,
        }
    }

    /// True if the machine has taken the connection, and no process has answered on it in time.
    pub fn is_unanswered(&self) -> bool {
        matches!(self, PeerError::Io(error) if error.get_ref().is_some_and(|inner| inner.is::<Unanswered>()))
    }

    /// True if the machine answered that no process listens on the port.
    pub fn nobody_listens(&self) -> bool {
        matches!(self, PeerError::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }
}

/// A shard's connections to other nodes.
pub struct Peers {
    shard: ShardId,
    identity: Identity,
    network: Rc<dyn Network>,
    serving: RefCell<BTreeMap<Purpose, Rc<dyn Fn(Link)>>>,
    /// Each accepted link holds a clone.
    links: Rc<()>,
    refusal_log: time::LogLimit,
}

impl Peers {
    /// Creates the shard's end. It accepts connections while [`Peers::serve`] runs.
    pub fn new(shard: ShardId, identity: Identity, network: Rc<dyn Network>) -> Rc<Peers> {
        Rc::new(Peers { shard, identity, network, serving: RefCell::default(), links: Rc::default(), refusal_log: Default::default() })
    }

    /// This node.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Connects to a shard of the node at `address`. The caller checks in [`Link::other`] that it is the node that it meant.
    ///
    /// # Errors
    /// After two seconds at the latest.
    pub async fn dial(&self, address: &str, purpose: Purpose, shard: u16) -> Result<Link, PeerError> {
        let is_connected = Cell::new(false);
        let dialling = async {
            let transport = self.network.connect(address).await?;
            is_connected.set(true);
            let stream = Stream::new(secure::dial(transport, self.network.tls()).await?);
            send_first(&stream, &Hello { purpose, shard: self.shard.0, wanted_shard: shard, ..self.identity.get() }).await?;
            let answer = receive_first::<Result<Hello, String>>(&stream).await.map_err(secure::explain_first_read)?;
            let other = answer.map_err(PeerError::Refused)?;
            secure::check(&stream.transport, self.by_name(), &other).map_err(PeerError::Refused)?;
            Ok(Link::new(stream, other, None).known_by_name(self.by_name()))
        };
        let timed_out =
            || if is_connected.get() { io::Error::new(io::ErrorKind::TimedOut, Unanswered) } else { io::ErrorKind::TimedOut.into() };
        clock::within(HELLO_WITHIN, dialling).await.unwrap_or_else(|| Err(timed_out().into()))
    }

    /// Sets what happens with connections of this purpose that ask for this shard. Until then they are refused.
    pub fn on_accept(&self, purpose: Purpose, serve: Rc<dyn Fn(Link)>) {
        self.serving.borrow_mut().insert(purpose, serve);
    }

    /// Answers the connections that ask for this shard, until the task is dropped.
    pub fn serve(self: &Rc<Self>) -> Task<()> {
        /// Drops the callbacks with the task, because they may hold what holds `Peers`.
        struct Serving(Rc<Peers>);
        impl Drop for Serving {
            fn drop(&mut self) {
                drop(self.0.serving.take());
            }
        }
        let peers = Serving(Rc::clone(self));
        task_queue::spawn(Queue::Net, "peer", async move {
            let peers = &peers;
            loop {
                let (transport, hello) = peers.0.network.handed_over().await;
                peers.0.welcome(Stream::new(transport), hello).await;
            }
        })
    }

    /// Opens the port and accepts until the task is dropped. Called once, on the metadata shard.
    ///
    /// # Errors
    /// When the port cannot be opened.
    pub fn listen(self: &Rc<Self>) -> io::Result<Task<()>> {
        let (listener, peers) = (self.network.listen()?, Rc::clone(self));
        Ok(task_queue::spawn(Queue::Net, "peer", async move {
            let greetings = Rc::new(());
            loop {
                match listener.accept().await {
                    Ok(_) if Rc::strong_count(&greetings) > GREETINGS_MAX => peers.log_refusal("too many connections have sent no Hello"),
                    Ok(transport) => {
                        let greeting = Rc::clone(&peers).greet(transport, Rc::clone(&greetings));
                        task_queue::spawn(Queue::Net, "peer", greeting).detach();
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept connections of other nodes");
                        clock::sleep(Duration::from_millis(100)).await;
                    }
                }
            }
        }))
    }

    async fn greet(self: Rc<Self>, mut transport: Transport, _counted: Rc<()>) {
        if let Some(context) = self.network.tls() {
            match clock::within(HELLO_WITHIN, handshake::run(&transport, context, Other::Caller, &Stranger::known())).await {
                Some(Ok(session)) => transport = transport.with_tls(session),
                Some(Err(HandshakeError::NotTls)) => return self.refuse(&Stream::new(transport), secure::TLS_REQUIRED.to_owned()).await,
                Some(Err(HandshakeError::Failed(why))) => return self.log_refusal(&why),
                Some(Err(HandshakeError::Closed)) | None => return,
            }
        }
        let stream = Stream::new(transport);
        let hello = match clock::within(HELLO_WITHIN, receive_first::<Hello>(&stream)).await {
            Some(Ok(hello)) => hello,
            Some(Err(error)) if error.kind() == io::ErrorKind::InvalidData => return self.log_refusal(&error.to_string()),
            Some(Err(_)) | None => return,
        };
        match secure::check(&stream.transport, self.by_name(), &hello).and_then(|()| self.identity.get().accepts(&hello)) {
            // The other end sends nothing more before the answer, so no received byte is left behind.
            Ok(()) => self.network.hand_over(hello.wanted_shard, stream.transport, hello),
            Err(why) => self.refuse(&stream, why).await,
        }
    }

    fn by_name(&self) -> bool {
        self.network.tls().is_some_and(TlsContext::knows_nodes_by_name)
    }

    async fn refuse(&self, stream: &Stream, why: String) {
        self.log_refusal(&why);
        let _ = send_first(stream, &Err::<Hello, _>(why)).await;
    }

    /// Answers a Hello. The answer fits into the empty socket, so this does not wait.
    async fn welcome(&self, stream: Stream, other: Hello) {
        let ours = Hello { purpose: other.purpose, shard: self.shard.0, wanted_shard: other.shard, ..self.identity.get() };
        let serve = self.serving.borrow().get(&other.purpose).cloned();
        let answer = match serve {
            None => Err(format!("{} is starting or stopping", ours.address)),
            Some(_) if Rc::strong_count(&self.links) > LINKS_MAX => {
                Err(format!("{} has too many connections of other nodes", ours.address))
            }
            Some(_) => Ok(ours),
        };
        if let (Ok(()), Ok(_), Some(serve)) = (send_first(&stream, &answer).await, &answer, serve) {
            serve(Link::new(stream, other, Some(Rc::clone(&self.links))).known_by_name(self.by_name()));
        }
    }

    /// Logs why a connection was refused, unless that was done a moment ago.
    pub fn log_refusal(&self, why: &str) {
        if self.refusal_log.is_due(REFUSALS_LOGGED_EVERY) {
            tracing::warn!("a connection between nodes was refused: {why}");
        }
    }
}

async fn send_first(stream: &Stream, message: &impl Serialize) -> io::Result<()> {
    stream.send(&PREFACE, &[frame_head(HELLO, 0, message, 0)]).await
}

async fn receive_first<M: DeserializeOwned>(stream: &Stream) -> io::Result<M> {
    stream.receive_preface().await?;
    stream.receive(HELLO_BYTES_MAX).await?.decode()
}
