//! Ends connections of this process from any thread, without the shards that own them and without a lock.
//!
//! The kernel's list of descriptors names the sockets, so a connection costs nothing for this while all is well. A socket is only shut
//! down. Its shard sees the end of the stream when it runs again, and closes it.

use std::net::{Shutdown, SocketAddr};
use std::time::Duration;

use socket2::SockRef;

use crate::sys;

/// Most connections that one call takes from the backlog of a listener.
const REFUSED_MAX: usize = 4096;

/// Ends the connections that came in at these addresses, also those that no shard has accepted.
pub fn on_clients(listeners: &[SocketAddr]) {
    sys::each_descriptor(|descriptor| {
        let socket = SockRef::from(&descriptor);
        let Some(own) = socket.local_addr().ok().and_then(|address| address.as_socket()) else { return };
        let is_its = |listener: &SocketAddr| listener.port() == own.port() && (listener.ip().is_unspecified() || listener.ip() == own.ip());
        if !listeners.iter().any(is_its) {
            return;
        }
        if socket.peer_addr().is_ok() {
            // An error means that the client has closed it already.
            let _ = socket.shutdown(Shutdown::Both);
        } else {
            // Listeners do not block.
            std::iter::from_fn(|| socket.accept().ok()).take(REFUSED_MAX).for_each(drop);
        }
    });
}

/// Ends the connections that this process has made to an address, and on which that host has been silent for so long.
pub fn on_silent(address: SocketAddr, silence: Duration) {
    sys::each_descriptor(|descriptor| {
        let socket = SockRef::from(&descriptor);
        let is_silent = || sys::tcp_counts(descriptor).is_some_and(|counts| Duration::from_millis(counts.silent_ms.into()) >= silence);
        if socket.peer_addr().is_ok_and(|peer| peer.as_socket() == Some(address)) && is_silent() {
            let _ = socket.shutdown(Shutdown::Both);
        }
    });
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    fn has_ended(client: &mut TcpStream) -> bool {
        client.set_read_timeout(Some(coreline_testkit::PATIENCE)).unwrap();
        client.read(&mut [0]).is_ok_and(|bytes| bytes == 0)
    }

    #[test]
    fn clients_of_one_listener_are_ended_and_those_of_another_stay() {
        let [shut, spared] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let connect = |listener: &TcpListener| TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut accepted, mut other) = (connect(&shut), connect(&spared));
        let (_held, (mut served, _)) = (shut.accept().unwrap(), spared.accept().unwrap());
        let mut waiting = connect(&shut);
        shut.set_nonblocking(true).unwrap();
        on_clients(&[shut.local_addr().unwrap()]);
        assert!(has_ended(&mut accepted) && has_ended(&mut waiting));
        on_silent(spared.local_addr().unwrap(), Duration::from_secs(3_600));
        served.write_all(b"x").unwrap();
        assert!(!has_ended(&mut other));
        on_silent(spared.local_addr().unwrap(), Duration::ZERO);
        assert!(has_ended(&mut served));
    }
}
