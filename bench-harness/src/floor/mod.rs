//! The floor: a server that speaks the protocol, checks nothing and stores nothing. What it costs, client and network cost anyway.
//!
//! The storing floor is the same server with a `store`: it checks each batch and keeps it. What that costs, a promise costs anyway.
//!
//! `server` has the one thread, `client` a connection, `records` Produce and Fetch, `shares` share groups, and `control` the other
//! requests. `promise` chooses the storing floor for a target.

mod client;
mod control;
pub mod promise;
mod records;
mod server;
mod shares;
mod store;

use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::path::Path;

use server::Server;
use store::{Disk, LogsState, Sizes};

use crate::result::floor::Route;

/// Serves until the process ends. Connections beyond the limit of open files wait.
pub fn serve(listener: &TcpListener) -> io::Result<Infallible> {
    Server::new(None).serve(listener)
}

/// The storing floor with its files and its memory prepared.
pub(crate) struct Storing(Server);

impl Storing {
    /// `dir` must be new or empty.
    pub(crate) fn open(dir: &Path, route: Route) -> io::Result<Storing> {
        let disk = Disk::open(dir, route, Sizes::default())?;
        Ok(Storing(Server::new(Some((LogsState::new(route, Sizes::default()), disk)))))
    }

    /// Serves until the process ends, or a write fails.
    pub(crate) fn serve(self, listener: &TcpListener) -> io::Result<Infallible> {
        self.0.serve(listener)
    }
}

fn invalid(why: impl ToString) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why.to_string())
}
