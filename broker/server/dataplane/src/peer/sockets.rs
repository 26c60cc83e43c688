//! The network between nodes over TCP. The metadata shard accepts, and passes descriptors to the other shards.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use coreline_reactor::PollableFd;
use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::task::AtomicWaker;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};

use super::names::NAMES;
use super::{Hello, Listener, Network};
use crate::net::accept::next_connection;
use crate::net::tls::Session;
use crate::net::transport::Transport;
use crate::runtime::clock;
use crate::tls::TlsContext;

/// Most connections that wait for a shard, and for the listener.
const WAITING_MAX: usize = 1024;
/// A connection to a machine that does not answer for this long is closed by the kernel.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// If an address of a host is silent for this long, its next one is tried too.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

/// One shard's part of the network.
pub struct Sockets {
    shard: usize,
    inboxes: Arc<[Inbox]>,
    /// Bound and not listening yet; only on the metadata shard.
    port: RefCell<Option<Socket>>,
    tls: Option<Arc<TlsContext>>,
}

/// A connection on its way to a shard.
type Passing = ((OwnedFd, Option<Box<Session>>), Hello);

#[derive(Default)]
struct Inbox {
    waiting: Mutex<VecDeque<Passing>>,
    waker: AtomicWaker,
}

impl Inbox {
    fn waiting(&self) -> MutexGuard<'_, VecDeque<Passing>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Sockets {
    /// A network that only makes connections.
    pub fn without_port(tls: Option<Arc<TlsContext>>) -> Sockets {
        Sockets { shard: 0, inboxes: Arc::new([Inbox::default()]), port: RefCell::new(None), tls }
    }

    /// The parts of all shards, around a bound socket.
    pub fn of_shards(port: Socket, shards: u16, tls: Option<&Arc<TlsContext>>) -> Vec<Sockets> {
        let inboxes: Arc<[Inbox]> = (0..shards).map(|_| Inbox::default()).collect();
        let mut port = Some(port);
        (0..inboxes.len())
            .map(|shard| Sockets { shard, inboxes: Arc::clone(&inboxes), port: RefCell::new(port.take()), tls: tls.cloned() })
            .collect()
    }
}

impl Network for Sockets {
    fn connect<'a>(&'a self, address: &'a str) -> LocalBoxFuture<'a, io::Result<Transport>> {
        Box::pin(async move { connect_to_any(NAMES.resolve(address).await?).await })
    }

    fn listen(&self) -> io::Result<Box<dyn Listener>> {
        let port = self.port.take().ok_or_else(|| io::Error::other("the port is open already"))?;
        port.listen(WAITING_MAX as i32)?;
        Ok(Box::new(Port(PollableFd::new(port))))
    }

    fn hand_over(&self, shard: u16, transport: Transport, hello: Hello) {
        NAMES.learn(&hello.address);
        // A transport belongs to the executor of its thread, so the shard gets a second descriptor of the socket.
        if let (Some(inbox), Some(socket)) = (self.inboxes.get(usize::from(shard)), transport.into_parts())
            && inbox.waiting().len() < WAITING_MAX
        {
            inbox.waiting().push_back((socket, hello));
            inbox.waker.wake();
        }
    }

    fn handed_over(&self) -> LocalBoxFuture<'_, (Transport, Hello)> {
        let inbox = &self.inboxes[self.shard];
        Box::pin(std::future::poll_fn(|cx| {
            inbox.waker.register(cx.waker());
            match inbox.waiting().pop_front() {
                Some(((socket, Some(session)), hello)) => Poll::Ready((Transport::plain(socket).with_tls(session), hello)),
                Some(((socket, None), hello)) => Poll::Ready((Transport::plain(socket), hello)),
                None => Poll::Pending,
            }
        }))
    }

    fn tls(&self) -> Option<&TlsContext> {
        self.tls.as_deref()
    }
}

struct Port(PollableFd);

impl Listener for Port {
    fn accept(&self) -> LocalBoxFuture<'_, io::Result<Transport>> {
        Box::pin(async {
            let (socket, _) = next_connection(&self.0).await?;
            prepare(&socket).map(|()| Transport::plain(socket.into()))
        })
    }
}

/// The first connection that one of a host's addresses accepts.
async fn connect_to_any(addresses: Vec<SocketAddr>) -> io::Result<Transport> {
    let mut error = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
    let (mut untried, mut trying) = (addresses.into_iter(), futures_util::stream::FuturesUnordered::new());
    loop {
        trying.extend(untried.next().map(connect));
        match clock::within(NEXT_ADDRESS_AFTER, trying.next()).await {
            Some(Some(Ok(transport))) => return Ok(transport),
            Some(Some(Err(failed))) => error = failed,
            Some(None) => return Err(error),
            None => {}
        }
    }
}

async fn connect(address: SocketAddr) -> io::Result<Transport> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM.cloexec(), Some(Protocol::TCP))?;
    prepare(&socket)?;
    match socket.connect(&address.into()) {
        Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => return Err(error),
        _ => {}
    }
    let transport = Transport::plain(socket.into());
    let writable = transport.writable().await;
    match transport.plain_socket().map(|socket| SockRef::from(&socket).take_error()) {
        Some(Ok(Some(error)) | Err(error)) => Err(error),
        _ => writable.map(|()| transport),
    }
}

fn prepare(socket: &Socket) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(SILENCE_MAX / 3).with_interval(SILENCE_MAX / 6))?;
    socket.set_tcp_user_timeout(Some(SILENCE_MAX))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_silent_address_does_not_hide_the_next() {
        let [silent, open] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
        let addresses = [&silent, &open].map(|listener| listener.local_addr().expect("bound"));
        // A listener with a full queue does not answer.
        SockRef::from(&silent).listen(0).expect("listens");
        let _queued = TcpStream::connect(addresses[0]).expect("the one place");
        let test = async {
            assert!(matches!(clock::within(Duration::from_secs(20), connect_to_any(addresses.into())).await, Some(Ok(_))));
            assert!(connect_to_any(Vec::new()).await.is_err());
        };
        coreline_reactor::Executor::default().run(test).expect("an executor");
    }
}
