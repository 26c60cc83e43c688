//! `Server`: the floor's one thread, which gives each connection with work a turn and keeps the disk busy.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::path::Path;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use super::client::Client;
use super::records::Topics;
use super::store::{Disk, LogsState, Sizes};
use crate::client::poll::Poll;
use crate::clock::now_ns;
use crate::result::floor::Route;

const LISTENER: u64 = 0;
const DISK: u64 = 1;
/// Fetches end at multiples of this time, so that the timer is not set anew for each.
const TICK_NS: u64 = 10_000_000;
/// The timer still takes this time.
const NEVER_NS: u64 = 1 << 62;

/// The default one stores nothing.
#[derive(Default)]
pub(crate) struct Server {
    topics: Topics,
    disk: Option<Disk>,
    clients: BTreeMap<u64, Client>,
    /// Those whose fetch waits.
    waiting: BTreeSet<u64>,
    /// Those that wait for the disk.
    held: BTreeSet<u64>,
    /// Those that can go on without an event.
    busy: Vec<u64>,
}

impl Server {
    /// The storing floor with its files and its memory prepared. `dir` must be new or empty.
    pub(crate) fn storing(dir: &Path, route: Route) -> io::Result<Server> {
        let disk = Disk::open(dir, route, Sizes::default())?;
        Ok(Server { topics: Topics::new(Some(LogsState::new(route, Sizes::default()))), disk: Some(disk), ..Server::default() })
    }

    /// Serves until the process ends, or a write fails. Connections beyond the limit of open files wait.
    pub(crate) fn serve(mut self, listener: &TcpListener) -> io::Result<Infallible> {
        let mut poll = Poll::new(0)?;
        let (_, files) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, files, files)?;
        listener.set_nonblocking(true)?;
        poll.watch(listener, LISTENER)?;
        self.disk.iter().flat_map(Disk::signals).try_for_each(|signal| poll.watch(signal, DISK))?;
        let mut last_token = DISK;
        let mut ready = Vec::new();
        let mut due = Vec::new();
        loop {
            poll.wait(self.deadline_ns(), &mut ready)?;
            due.append(&mut self.busy);
            for event in &ready {
                while event.token == LISTENER
                    && let Ok((socket, _)) = listener.accept()
                {
                    last_token += 1;
                    poll.watch(&socket, last_token)?;
                    self.clients.extend(Client::new(socket).map(|client| (last_token, client)));
                }
                if let Some(client) = self.clients.get_mut(&event.token) {
                    client.is_readable |= event.readable;
                    due.push(event.token);
                }
            }
            self.turn(&mut due, ready.iter().any(|event| event.token == DISK))?;
        }
    }

    fn deadline_ns(&self) -> u64 {
        let fetches = self.waiting.iter().filter_map(|token| self.clients.get(token).and_then(Client::waits_until_ns));
        let next_ns = fetches.chain(self.topics.logs.as_ref().and_then(LogsState::due_ns)).min();
        if self.busy.is_empty() { next_ns.unwrap_or(NEVER_NS).next_multiple_of(TICK_NS) } else { 0 }
    }

    /// Requests come first, so that the next commit has them; then the disk, so that it works while the answers are sent.
    fn turn(&mut self, due: &mut Vec<u64>, has_disk_news: bool) -> io::Result<()> {
        let now_ns = now_ns();
        if let Some((disk, logs)) = self.disk.as_mut().zip(self.topics.logs.as_mut()).filter(|_| has_disk_news) {
            disk.reap(logs)?;
            self.topics.show_durable();
        }
        self.advance(due, now_ns);
        self.feed_disk(now_ns)?;
        if has_disk_news {
            due.extend(std::mem::take(&mut self.held));
        }
        // Last, so that they see the records of this turn.
        due.extend(&self.waiting);
        self.advance(due, now_ns);
        self.feed_disk(now_ns)?;
        // A fetch that began to wait in this turn may have missed a later batch.
        let has_missed = |token: &&u64| self.clients.get(token).is_some_and(|client| client.has_missed(&self.topics));
        self.busy.extend(self.waiting.iter().filter(has_missed));
        Ok(())
    }

    fn feed_disk(&mut self, now_ns: u64) -> io::Result<()> {
        self.disk.as_mut().zip(self.topics.logs.as_mut()).map_or(Ok(()), |(disk, logs)| disk.work(logs, now_ns))
    }

    fn advance(&mut self, due: &mut Vec<u64>, now_ns: u64) {
        for token in due.drain(..) {
            let Some(client) = self.clients.get_mut(&token) else { continue };
            self.waiting.remove(&token);
            if let Err(error) = client.advance(&mut self.topics, now_ns) {
                if error.kind() == ErrorKind::InvalidData {
                    eprintln!("closing a connection: {error}");
                }
                self.clients.remove(&token);
                continue;
            }
            if client.waits_for_disk(&self.topics) {
                self.held.insert(token);
            }
            if client.waits_until_ns().is_some() {
                self.waiting.insert(token);
            } else if client.has_work(&self.topics) && !self.busy.contains(&token) {
                self.busy.push(token);
            }
        }
    }
}
