//! `coreline ready`: asks one node's `/ready`, for a container's health check. The image has no other program that speaks HTTP.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use clap::Args;

use crate::failure::Failure;
use crate::out::harmless;

/// For the connection, and again for the response.
const PATIENCE: Duration = Duration::from_secs(5);
/// The rest of a response is not read.
const RESPONSE_BYTES_MAX: u64 = 4_096;

/// Ask whether one node is ready.
#[derive(Args, Debug)]
pub struct ReadyArgs {
    /// The node's admin listener.
    #[arg(value_name = "HOST:PORT", default_value = "127.0.0.1:9644")]
    admin: String,
}

pub(crate) fn run(args: &ReadyArgs) -> Result<(), Failure> {
    let admin = &args.admin;
    let response = ask(admin).map_err(|error| Failure::Failed(format!("no answer from the admin listener {admin}: {error}")))?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    match head.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3)) {
        Some("200") if body == "ready\n" => crate::completions::print(body),
        Some("503") => Err(Failure::Failed(format!("not ready: {}", harmless(body.trim())))),
        _ => Err(Failure::Failed(format!("{admin} is not an admin listener; name the address in the node's admin.listen"))),
    }
}

fn ask(admin: &str) -> io::Result<String> {
    let mut connected = Err(io::Error::other("the name has no address"));
    for address in admin.to_socket_addrs()? {
        connected = connected.or_else(|_| TcpStream::connect_timeout(&address, PATIENCE));
    }
    let mut stream = connected?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(format!("GET /ready HTTP/1.1\r\nHost: {admin}\r\nConnection: close\r\n\r\n").as_bytes())?;
    let mut response = Vec::new();
    match stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(io::ErrorKind::TimedOut.into()),
        // A listener of another protocol may reset the connection.
        _ => Ok(String::from_utf8_lossy(&response).into_owned()),
    }
}
