//! Host names and their addresses. As with Java's client (KIP-302) and librdkafka, every address of a name is tried.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use super::obstacle::Obstacle;
use super::stream::Tls;
use crate::admin::{Admin, connect};
use crate::interrupt::{self, Flag};

/// Stands for the address of a broker whose name has never resolved. No connection to it is begun.
pub(crate) const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
/// After so long without a connection, the next address of a name is tried.
const NEXT_AFTER: Duration = Duration::from_secs(1);
/// Further addresses of a name are not tried.
const ADDRESSES_MAX: usize = 16;

/// `HOST:PORT`, from the two fields of a response.
pub(crate) fn join(host: &str, port: i32) -> String {
    if host.contains(':') && !host.starts_with('[') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// At least one address of `HOST:PORT`. It asks on another thread, because a name lookup has no time limit.
fn addresses(name: &str, flag: &AtomicBool) -> io::Result<Vec<SocketAddr>> {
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

/// Fails for [`NOWHERE`].
pub(crate) fn check(address: SocketAddr) -> io::Result<()> {
    if address == NOWHERE { Err(Obstacle::Name.error(ErrorKind::NotFound, "its name does not resolve".to_owned())) } else { Ok(()) }
}

/// Connects to the first address of a name at which a broker answers. A name may stand for several brokers, of which one hangs.
pub(crate) fn reach(
    name: &str,
    access: Option<&Tls>,
    flag: &Flag,
    open: fn(SocketAddr, Option<&Tls>, &Flag) -> io::Result<Admin>,
) -> io::Result<(Admin, SocketAddr)> {
    let mut errors = Vec::new();
    for address in addresses(name, flag)? {
        match open(address, access, flag) {
            Ok(admin) => return Ok((admin, address)),
            Err(error) => errors.push(error),
        }
    }
    // What a listener has said tells more than an address without one.
    let most_telling = errors.into_iter().max_by_key(|error| (Obstacle::of(error).is_some(), error.raw_os_error().is_none()));
    Err(most_telling.unwrap_or_else(|| ErrorKind::NotFound.into()))
}

/// The access for the host of `HOST:PORT`.
pub(crate) fn access_to(name: &str, access: &Tls) -> Tls {
    access.to(name.rsplit_once(':').map_or(name, |(host, _)| host))
}
