//! The addresses of other nodes' host names. Each use asks the resolver; if that is slow or fails, its last answer counts.
//!
//! A look-up has a thread of its own: a name server that does not answer must not hold the pool threads, which storage needs. Its answer
//! is kept even if nobody waits for it any more. Caller: `sockets.rs`.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::FutureExt;
use futures_util::future::Shared;

use crate::runtime::clock;

/// Most host names that are looked up at a time. Connections to further ones fail, unless their addresses are known.
const LOOKUPS_MAX: usize = 64;
/// Most remembered names. A further one replaces another.
const KNOWN_MAX: usize = 4096;
/// How long a name with known addresses waits for newer ones.
const FRESH_WITHIN: Duration = Duration::from_millis(50);

/// The names of this process; all shards share them.
pub(super) static NAMES: Names = Names::new(|name| name.to_socket_addrs().map(Vec::from_iter));

type Resolver = fn(&str) -> io::Result<Vec<SocketAddr>>;
type Lookup = Shared<oneshot::Receiver<Result<Vec<SocketAddr>, String>>>;

pub(super) struct Names {
    resolver: Resolver,
    table: Mutex<Table>,
}

struct Table {
    known: BTreeMap<String, Vec<SocketAddr>>,
    running: BTreeMap<String, Lookup>,
}

impl Names {
    const fn new(resolver: Resolver) -> Names {
        Names { resolver, table: Mutex::new(Table { known: BTreeMap::new(), running: BTreeMap::new() }) }
    }

    /// The addresses of `HOST:PORT`.
    pub(super) async fn resolve(&'static self, name: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = name.parse() {
            return Ok(vec![address]);
        }
        let known = self.table().known.get(name).cloned();
        let fresh = async { self.look_up(name)?.await.map_err(io::Error::other)?.map_err(io::Error::other) };
        match known {
            Some(known) => Ok(clock::within(FRESH_WITHIN, fresh).await.and_then(Result::ok).unwrap_or(known)),
            None => fresh.await,
        }
    }

    /// Looks up a new name before it is needed: a follower first dials another one when their leader is gone.
    pub(super) fn learn(&'static self, name: &str) {
        if name.parse::<SocketAddr>().is_err() && !self.table().known.contains_key(name) {
            drop(self.look_up(name));
        }
    }

    /// Joins the running look-up of a name, or starts one.
    fn look_up(&'static self, name: &str) -> io::Result<Lookup> {
        let mut table = self.table();
        if let Some(running) = table.running.get(name) {
            return Ok(running.clone());
        }
        if table.running.len() >= LOOKUPS_MAX {
            return Err(io::Error::other("too many host names are being looked up"));
        }
        let (owned, (sender, receiver)) = (name.to_owned(), oneshot::channel());
        std::thread::Builder::new().name("lookup".into()).spawn(move || {
            let found = (self.resolver)(&owned).map_err(|error| error.to_string());
            self.table().finish(owned, found.as_deref().unwrap_or_default());
            let _ = sender.send(found);
        })?;
        Ok(table.running.entry(name.to_owned()).or_insert(receiver.shared()).clone())
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn finish(&mut self, name: String, found: &[SocketAddr]) {
        self.running.remove(&name);
        if found.is_empty() {
            return;
        }
        if self.known.len() >= KNOWN_MAX && !self.known.contains_key(&name) {
            self.known.pop_first();
        }
        self.known.insert(name, found.to_vec());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Condvar;

    use super::*;

    /// The port that the resolver answers with. It fails for 0, and hangs while there is none.
    static ANSWER: (Mutex<Option<u16>>, Condvar) = (Mutex::new(None), Condvar::new());
    static TESTED: Names =
        Names::new(|_| match *ANSWER.1.wait_while(ANSWER.0.lock().expect("sound"), |port| port.is_none()).expect("sound") {
            Some(port @ 1..) => Ok(vec![([127, 0, 0, 1], port).into()]),
            _ => Err(io::Error::other("no name server")),
        });

    /// Sets the answer, and waits until the running look-ups have it.
    async fn answer(port: Option<u16>) {
        *ANSWER.0.lock().expect("sound") = port;
        ANSWER.1.notify_all();
        while port.is_some() && !TESTED.table().running.is_empty() {
            clock::sleep(Duration::from_millis(1)).await;
        }
    }

    #[test]
    fn the_last_answer_counts_while_the_resolver_hangs_or_fails() {
        let port = async |name: &str| TESTED.resolve(name).await.map(|found| found[0].port()).map_err(|error| error.to_string());
        let test = async {
            assert_eq!(clock::within(FRESH_WITHIN, port("a:1")).await, None);
            TESTED.learn("b:1");
            answer(Some(1)).await;
            answer(None).await;
            assert_eq!((port("a:1").await, port("a:1").await), (Ok(1), Ok(1)), "the answer that came too late");
            answer(Some(2)).await;
            answer(Some(0)).await;
            assert_eq!((port("a:1").await, port("b:1").await), (Ok(2), Ok(1)));
            assert_eq!(port("c:1").await, Err("no name server".to_owned()));
        };
        coreline_reactor::Executor::default().run(test).expect("an executor");
    }
}
