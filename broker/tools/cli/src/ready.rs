//! `coreline ready`: asks one node's `/ready`, for a container's health check. The image has no other program that speaks HTTP.

use std::io;
use std::net::ToSocketAddrs;
use std::time::Duration;

use clap::Args;

use crate::failure::Failure;
use crate::out::harmless;

/// For the connection, and again for the response.
const PATIENCE: Duration = Duration::from_secs(5);
/// A longer body is not an admin listener's.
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
    match response {
        Some((200, body)) if body == "ready\n" => crate::completions::print(&body),
        Some((503, body)) => Err(Failure::Failed(format!("not ready: {}", harmless(body.trim())))),
        _ => Err(Failure::Failed(format!("{admin} is not an admin listener; name the address in the node's admin.listen"))),
    }
}

/// Status and body from the first address that answers; `None` if that answer is not HTTP.
fn ask(admin: &str) -> io::Result<Option<(u16, String)>> {
    let mut failure = io::Error::other("the name has no address");
    for address in admin.to_socket_addrs()? {
        match coreline_http::get(address, "/ready", PATIENCE, RESPONSE_BYTES_MAX) {
            Err(error) if error.kind() != io::ErrorKind::InvalidData => failure = error,
            answer => return Ok(answer.ok()),
        }
    }
    Err(failure)
}
