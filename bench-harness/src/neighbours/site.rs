//! `Site`: the topics, quotas, users and groups that one row creates on a broker, and their removal.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use crate::admin::Admin;
use crate::client::access::Access;
use crate::client::topology::{Node, Topology};
use crate::error::BenchError;
use crate::interrupt::{self, Flag};
use crate::run::{self, setup};
use crate::target::{Target, contact};

/// Longest wait until something that was created can be used. A broker may need minutes for thousands of partitions.
const READY_WAIT: Duration = Duration::from_secs(300);
/// Longest wait for each step of the removal, and the same after Ctrl-C.
const REMOVE_WAIT: Duration = Duration::from_secs(30);
const REMOVE_WAIT_INTERRUPTED: Duration = Duration::from_secs(2);
/// Time between two attempts.
const PAUSE: Duration = Duration::from_millis(20);
/// The broker's default number of replicas.
const REPLICATION: i16 = -1;

/// A listener of one node.
#[derive(Clone, Debug)]
pub(super) struct Endpoint {
    pub(super) address: SocketAddr,
    pub(super) access: Option<Access>,
}

impl Endpoint {
    pub(super) fn of(node: &Node, topology: &Topology) -> Endpoint {
        Endpoint { address: node.address, access: topology.access(node) }
    }

    pub(super) fn connect(&self, flag: &Flag) -> io::Result<Admin> {
        Admin::connect(self.address, self.access.as_ref(), flag)
    }

    /// A connection for cleaning up, which Ctrl-C does not end.
    pub(super) fn connect_within(&self, wait: Duration) -> io::Result<Admin> {
        Admin::connect_within(self.address, self.access.as_ref(), wait)
    }
}

/// Something that has to be removed.
#[derive(Debug)]
enum Created {
    Topics(Vec<String>),
    Quota { client_id: String },
    User(String),
    Group { name: String, coordinator: Endpoint },
}

pub(super) struct Site {
    admin: Admin,
    bootstrap: Endpoint,
    run_id: u32,
    pub(super) flag: Flag,
    created: Vec<Created>,
}

impl Site {
    /// Waits for a server that is still starting.
    pub(super) fn connect(target: &mut dyn Target, flag: &Flag) -> Result<Site, BenchError> {
        let (admin, address) = contact::connect(target, flag)?;
        let bootstrap = Endpoint { address, access: target.tls().cloned() };
        Ok(Site { admin, bootstrap, run_id: run::new_run_id(), flag: Arc::clone(flag), created: Vec::new() })
    }

    /// A name that no other row or run uses.
    pub(super) fn name(&self, of: &str) -> String {
        format!("coreline-bench-{:08x}-{of}", self.run_id)
    }

    /// Creates topics, and waits until the leader of each partition has its log.
    pub(super) fn create_topics(&mut self, names: &[String], partitions: u32, config: &BTreeMap<String, String>) -> io::Result<Topology> {
        self.create(Created::Topics(names.to_vec()), |admin| admin.create_topics(names, partitions, REPLICATION, config, &[]))?;
        retry(READY_WAIT, &self.flag, || {
            let topology = self.admin.topology(names, partitions, &Topology::default())?;
            let topology = topology.ok_or_else(|| io::Error::other("not all partitions have leaders"))?;
            setup::offsets(&topology, -1, &self.flag)?;
            Ok(topology)
        })
    }

    /// Limits the bytes per second that a new client id may produce, and returns that id.
    pub(super) fn create_quota(&mut self, bytes_per_s: u32) -> io::Result<String> {
        let client_id = self.name("quota");
        self.create(Created::Quota { client_id: client_id.clone() }, |admin| admin.set_produce_quota(&client_id, Some(bytes_per_s)))?;
        Ok(client_id)
    }

    /// Creates a user of SCRAM-SHA-256, and returns its name.
    pub(super) fn create_user(&mut self, password: &str) -> io::Result<String> {
        let user = self.name("user");
        self.create(Created::User(user.clone()), |admin| admin.create_user(&user, password))?;
        Ok(user)
    }

    fn create(&mut self, created: Created, request: impl FnOnce(&mut Admin) -> io::Result<()>) -> io::Result<()> {
        let outcome = request(&mut self.admin);
        // After any other error it may exist, because only the answer may have been lost.
        if !outcome.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
            self.created.push(created);
        }
        outcome
    }

    /// Finds the coordinator of a group that its members are about to create.
    pub(super) fn expect_group(&mut self, name: &str, topology: &Topology) -> io::Result<Endpoint> {
        let address = retry(READY_WAIT, &self.flag, || self.admin.coordinator(name))?;
        let node = topology.nodes.iter().find(|node| node.address == address);
        let coordinator = Endpoint::of(node.ok_or_else(|| io::Error::other(format!("no broker has the address {address}")))?, topology);
        self.created.push(Created::Group { name: name.to_owned(), coordinator: coordinator.clone() });
        Ok(coordinator)
    }

    /// Removes all that was created, and returns a sentence for each thing that stays.
    pub(super) fn clear(self) -> Vec<String> {
        let wait = if interrupt::is_raised(&self.flag) { REMOVE_WAIT_INTERRUPTED } else { REMOVE_WAIT };
        let failure = |created: &Created| {
            let (what, removed) = self.remove(created, wait);
            removed.err().map(|error| format!("{what}: {error}"))
        };
        self.created.iter().rev().filter_map(failure).collect()
    }

    fn remove(&self, created: &Created, wait: Duration) -> (String, io::Result<()>) {
        let connect = || self.bootstrap.connect_within(wait);
        match created {
            Created::Topics(names) => (format!("topic {}", names.join(", ")), connect().and_then(|mut admin| admin.delete_topics(names))),
            Created::Quota { client_id } => {
                (format!("quota of {client_id}"), connect().and_then(|mut admin| admin.set_produce_quota(client_id, None)))
            }
            Created::User(user) => (format!("user {user}"), connect().and_then(|mut admin| admin.delete_user(user))),
            Created::Group { name, coordinator } => {
                // A group is not empty before its coordinator has finished with the members that left.
                let delete = |mut admin: Admin| retry(wait, &AtomicBool::new(false), || admin.delete_group(name));
                (format!("group {name}"), coordinator.connect_within(wait).and_then(delete))
            }
        }
    }
}

/// Repeats an attempt until it succeeds, waiting cannot mend its error, or the time is over.
pub(super) fn retry<T>(wait: Duration, flag: &AtomicBool, mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let begun = Instant::now();
    loop {
        let asked = Instant::now();
        match attempt() {
            // `Admin` gives this kind to error codes of the broker. Missing rights and a lost connection have other kinds.
            Err(error) if error.kind() == io::ErrorKind::Other && begun.elapsed() < wait => {}
            outcome => return outcome,
        }
        // With thousands of partitions the attempt itself costs the broker time.
        interrupt::pause(PAUSE.max(asked.elapsed()), flag).map_err(|_| interrupt::as_io())?;
    }
}
