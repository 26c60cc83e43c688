//! Host names and their addresses. As with Java's client (KIP-302) and librdkafka, every address of a name is tried.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use socket2::{Domain, Protocol, Socket, Type};

use super::obstacle::Obstacle;
use super::stream::Tls;
use crate::interrupt;

/// Stands for the address of a broker whose name has never resolved. No connection to it is begun.
pub(crate) const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
/// After so long without a connection, the next address of a name is tried.
const NEXT_AFTER: Duration = Duration::from_secs(1);
/// Further addresses of a name are not tried.
const ADDRESSES_MAX: usize = 16;

/// At least one address of `HOST:PORT`. It asks on another thread, because a name lookup has no time limit.
pub(crate) fn addresses(name: &str, flag: &AtomicBool) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = name.parse() {
        return Ok(vec![address]);
    }
    let own = name.to_owned();
    let look_up = move || own.to_socket_addrs().map(|all| Vec::from_iter(all.take(ADDRESSES_MAX)));
    match interrupt::on_thread(flag, Duration::ZERO, look_up).ok_or_else(interrupt::as_io)? {
        Ok(all) if all.is_empty() => Err(Obstacle::Name.error(ErrorKind::NotFound, "the name has no address".to_owned())),
        found => found.map_err(|error| Obstacle::Name.error(ErrorKind::NotFound, error.to_string())),
    }
}

/// The first address of a name that accepts a connection; `known` is tried first. If none does, the caller's attempt will say why.
pub(crate) fn choose(name: &str, known: Option<SocketAddr>, flag: &AtomicBool) -> io::Result<SocketAddr> {
    let mut all = addresses(name, flag)?;
    all.sort_by_key(|address| Some(*address) != known);
    let accepts = |address: &&SocketAddr| all.len() == 1 || connect(**address, flag, NEXT_AFTER).is_ok();
    Ok(*all.iter().find(accepts).unwrap_or(&all[0]))
}

/// The access for the host of `HOST:PORT`.
pub(crate) fn access_to(name: &str, access: &Tls) -> Tls {
    access.to(name.rsplit_once(':').map_or(name, |(host, _)| host))
}

/// Resolves `HOST:PORT`. Of several addresses it takes the first that accepts a connection.
pub(crate) fn resolve(address: &str, flag: &AtomicBool) -> io::Result<SocketAddr> {
    choose(address, None, flag)
}

/// Connects and checks the flag meanwhile.
pub(crate) fn connect(address: SocketAddr, flag: &AtomicBool, wait: Duration) -> io::Result<TcpStream> {
    let stream = begin_to_connect(address)?;
    let begun = Instant::now();
    loop {
        if let Some(error) = stream.take_error()? {
            return Err(error);
        }
        match stream.peer_addr() {
            Ok(_) => break,
            Err(e) if e.kind() != ErrorKind::NotConnected => return Err(e),
            Err(_) if begun.elapsed() > wait => return Err(ErrorKind::TimedOut.into()),
            // A host that is gone may be tried for hours.
            Err(_) => interrupt::pause((begun.elapsed() / 4).max(Duration::from_millis(1)), flag).map_err(|_| interrupt::as_io())?,
        }
    }
    stream.set_nonblocking(false)?;
    Ok(stream)
}

/// A non-blocking socket whose connection is under way. Fails for [`NOWHERE`].
pub(super) fn begin_to_connect(address: SocketAddr) -> io::Result<TcpStream> {
    if address == NOWHERE {
        return Err(Obstacle::Name.error(ErrorKind::NotFound, "its name does not resolve".to_owned()));
    }
    let socket = Socket::new(Domain::for_address(address), Type::STREAM.nonblocking().cloexec(), Some(Protocol::TCP))?;
    socket.set_tcp_nodelay(true)?;
    match socket.connect(&address.into()) {
        Err(e) if e.raw_os_error() != Some(nix::errno::Errno::EINPROGRESS as i32) => Err(e),
        _ => Ok(socket.into()),
    }
}
