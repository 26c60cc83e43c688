//! The floor: a server that speaks the protocol, checks nothing and stores nothing. What it costs, client and network cost anyway.
//!
//! This file owns its one thread. `client` has a connection, `records` Produce and Fetch, `shares` share groups, `control` the other
//! requests, and `distance` compares a result with the floor.

mod client;
mod control;
pub mod distance;
mod records;
mod shares;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::net::TcpListener;

use client::Client;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use records::Topics;

use crate::client::poll::Poll;
use crate::clock::now_ns;

const LISTENER: u64 = 0;
/// Fetches end at multiples of this time, so that the timer is not set anew for each.
const TICK_NS: u64 = 10_000_000;
/// The timer still takes this time.
const NEVER_NS: u64 = 1 << 62;

/// Serves until the process ends. Connections beyond the limit of open files wait.
pub fn serve(listener: &TcpListener) -> io::Result<Infallible> {
    let (mut poll, mut topics, mut ready) = (Poll::new(0)?, Topics::default(), Vec::new());
    let (mut clients, mut waiting, mut last_token) = (BTreeMap::new(), BTreeSet::new(), LISTENER);
    let (_, files) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files, files)?;
    listener.set_nonblocking(true)?;
    poll.watch(listener, LISTENER)?;
    let (mut due, mut busy) = (Vec::new(), Vec::new());
    loop {
        let next_ns = waiting.iter().filter_map(|token| clients.get(token).and_then(Client::waits_until_ns)).min();
        let deadline_ns = if busy.is_empty() { next_ns.unwrap_or(NEVER_NS).next_multiple_of(TICK_NS) } else { 0 };
        poll.wait(deadline_ns, &mut ready)?;
        due.append(&mut busy);
        for event in &ready {
            while event.token == LISTENER
                && let Ok((socket, _)) = listener.accept()
            {
                last_token += 1;
                poll.watch(&socket, last_token)?;
                clients.extend(Client::new(socket).map(|client| (last_token, client)));
            }
            if let Some(client) = clients.get_mut(&event.token) {
                client.is_readable |= event.readable;
                due.push(event.token);
            }
        }
        // Last, so that they see the records of this turn.
        due.extend(&waiting);
        let now_ns = now_ns();
        for token in due.drain(..) {
            let Some(client) = clients.get_mut(&token) else { continue };
            waiting.remove(&token);
            match client.advance(&mut topics, now_ns) {
                Ok(()) if client.waits_until_ns().is_some() => _ = waiting.insert(token),
                Ok(()) => busy.extend((client.has_work() && !busy.contains(&token)).then_some(token)),
                Err(error) => {
                    if error.kind() == ErrorKind::InvalidData {
                        eprintln!("closing a connection: {error}");
                    }
                    clients.remove(&token);
                }
            }
        }
        // A fetch that began to wait in this turn may have missed a later batch.
        busy.extend(waiting.iter().filter(|token| clients.get(token).is_some_and(|client| client.has_missed(&topics))));
    }
}

fn invalid(why: impl ToString) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why.to_string())
}
