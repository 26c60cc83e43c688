//! Small questions to the machine and to a broker: is a tool here, is a port free, does the broker serve.

use crate::{PATIENCE, process};
use socket2::{Domain, Socket, Type};
use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// Whether the command runs at all.
pub fn available(command: &[&str]) -> Result<(), String> {
    match process::run(Command::new(command[0]).args(&command[1..]), PATIENCE) {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(format!("`{}` ended with {}", command.join(" "), output.status)),
        Err(reason) => Err(format!("`{}`: {reason}", command.join(" "))),
    }
}

/// Whether the admin listener says that the broker serves.
pub fn admin_ready(port: u16) -> bool {
    let mut answer = String::new();
    connect(port)
        .and_then(|mut stream| {
            stream.write_all(b"GET /ready HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").ok()?;
            stream.take(4096).read_to_string(&mut answer).ok()
        })
        .is_some_and(|_| answer.starts_with("HTTP/1.1 200"))
}

/// ApiVersions version 0, the one request that every broker understands before anything else.
pub(crate) fn answers_api_versions(port: u16) -> bool {
    const REQUEST: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff];
    let mut answer = [0; 10];
    connect(port)
        .and_then(|mut stream| {
            stream.write_all(&REQUEST).ok()?;
            stream.read_exact(&mut answer).ok()
        })
        .is_some_and(|()| answer[4..10] == [0, 0, 0, 1, 0, 0])
}

fn connect(port: u16) -> Option<TcpStream> {
    let stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(2))).ok()?;
    stream.set_write_timeout(Some(Duration::from_secs(2))).ok()?;
    Some(stream)
}

/// A port below the ephemeral range, so that no outgoing connection takes it while the broker is down between two starts.
///
/// The latest ports are reserved against other test processes, each by the name of a Unix socket.
pub fn free_port() -> u16 {
    const RESERVED_MAX: usize = 128;
    static NEXT: AtomicU32 = AtomicU32::new(0);
    static RESERVED: Mutex<VecDeque<UnixListener>> = Mutex::new(VecDeque::new());
    loop {
        let port = 10_000 + (std::process::id().wrapping_mul(7919).wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed)) % 19_000) as u16;
        let name = SocketAddr::from_abstract_name(format!("coreline-test-port-{port}")).unwrap();
        // The compose file publishes ports like 19092.
        if port / 1000 != 19
            && let Ok(reservation) = UnixListener::bind_addr(&name)
            && is_free(port)
        {
            let mut reserved = RESERVED.lock().unwrap();
            reserved.push_front(reservation);
            reserved.truncate(RESERVED_MAX);
            return port;
        }
    }
}

/// Binds without listening: a child that another test is starting holds a copy of the socket for a moment, and must not keep the port.
pub fn is_free(port: u16) -> bool {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).unwrap();
    socket.bind(&std::net::SocketAddr::from(([127, 0, 0, 1], port)).into()).is_ok()
}
