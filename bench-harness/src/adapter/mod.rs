//! Servers under test: the values of `--target`, `--a` and `--b`, and the adapters that start them.
//!
//! | spec | server |
//! |---|---|
//! | `coreline[:PATH][,KEY=VALUE...]` | Coreline, by default `coreline` in the directory of this program; settings go to `--set` |
//! | `kafka[:DIR][,KEY=VALUE...]` | Apache Kafka 4.4.0 with the jars in DIR, or downloaded ones; settings go to `server.properties` |
//! | `kafka,durable` | the same with a flush before each acknowledgement (`log.flush.interval.messages=1`), like Coreline by default |
//! | `kafka,heap=2g` | the same with another heap (default 1g, as Kafka's own start script) |
//! | `coreline,nodes=3`, `kafka,nodes=3` | a cluster of that many nodes on this host |
//! | `coreline,tls`, `kafka,tls=CIPHER` | one node whose listener has TLS |
//! | `floor` | this program's own server, which stores nothing |
//! | `floor:twice`, `floor:placed`, `floor:behind` | the same, storing by that route |
//! | `cmd:COMMAND` | any command for `/bin/sh`; `{port}` and `{dir}` in it are replaced by a free port and an empty directory |
//! | `cmd@HOST:PORT:COMMAND` | the same for a server with a fixed port |
//! | `HOST:PORT` | a running server; never started, stopped or wiped, and without figures of its cost |
//! | `HOST:PORT,config=FILE` | the same with the TLS and SASL of a `client.properties` |
//!
//! A server that this program starts has its data in a temporary directory and always ends with this program (`supervise.rs`).

mod bootstrap;
mod cluster;
pub(crate) mod fetch;
mod kafka;
mod local;
mod logins;
mod recipe;
mod secured;
mod spec;
pub mod supervise;
mod tls;

use std::path::PathBuf;
use std::sync::Arc;

use coreline_client::access::Protection;
pub use local::{Local, Watch};
pub use recipe::ServerHome;
pub use secured::Secured;
pub use spec::{Spec, SpecError};

use crate::error::BenchError;
use crate::guard::{Consent, Guard};
use crate::interrupt::Flag;
use crate::result::TargetInfo;
use crate::target::{Address, Target, contact};

/// Options for the servers that this program starts.
#[derive(Clone, Debug)]
pub struct Surroundings {
    /// This program's executable, which is run again as the supervisor of a server.
    pub program: PathBuf,
    /// Directory in which data directories are made; default the system's temporary directory.
    pub data_root: PathBuf,
    /// Jars of Apache Kafka (`--kafka-libs`), for `kafka` without DIR.
    pub kafka_libs: Option<PathBuf>,
    /// CPUs of the servers (`--server-cpus`); empty: any.
    pub server_cpus: Vec<usize>,
    /// Bytes of memory, page cache included, that each server may use (`--server-memory`).
    pub server_memory: Option<u64>,
    /// The servers are stopped with SIGSTOP between their blocks (`--keep`).
    pub is_paused: bool,
    /// If raised, ends every wait for a server and stops it.
    pub flag: Flag,
}

impl Surroundings {
    /// The defaults for this process.
    pub(crate) fn of_this_process(flag: &Flag) -> Result<Surroundings, BenchError> {
        let program = std::env::current_exe().map_err(|error| BenchError::host("finding this program's executable", error))?;
        Ok(Surroundings {
            program,
            data_root: std::env::temp_dir(),
            kafka_libs: None,
            server_cpus: Vec::new(),
            server_memory: None,
            is_paused: false,
            flag: Arc::clone(flag),
        })
    }
}

/// A server under test: one that this program starts, or an address.
pub enum Server {
    /// Started by this program.
    Local(Box<Local>),
    /// An address, perhaps with client settings.
    Remote(Box<dyn Target + Send>),
}

impl Server {
    /// Prepares a server: directories, jars, ports, configuration. Starts nothing but the supervisor.
    pub fn prepare(spec: &Spec, around: &Surroundings) -> Result<Server, BenchError> {
        match spec {
            Spec::Address(address) => Server::running(address, None),
            Spec::Secured { address, config } => Ok(Server::Remote(Box::new(Secured::prepare(address, config)?))),
            _ => Ok(Server::Local(Box::new(Local::prepare(spec, around, false)?))),
        }
    }

    /// The same, and a server that this program starts gets a second listener with TLS and SCRAM if it can have one.
    pub(crate) fn prepare_with_logins(spec: &Spec, around: &Surroundings) -> Result<Server, BenchError> {
        match spec.running_at() {
            Some(_) => Server::prepare(spec, around),
            None => Ok(Server::Local(Box::new(Local::prepare(spec, around, true)?))),
        }
    }

    /// A running server, with the TLS and SASL that were read from a file.
    pub(crate) fn running(list: &str, protection: Option<(Protection, PathBuf)>) -> Result<Server, BenchError> {
        let address = bootstrap::first_reachable(list, protection.as_ref().map(|(protection, _)| protection))?;
        Ok(match protection {
            Some((protection, file)) => Server::Remote(Box::new(Secured::with(address, protection, file))),
            None => Server::Remote(Box::new(Address(address.to_owned()))),
        })
    }

    /// The target of a run.
    pub fn target(&mut self) -> &mut dyn Target {
        match self {
            Server::Local(local) => local.as_mut(),
            Server::Remote(address) => address.as_mut(),
        }
    }

    /// The server that this program starts, if it is one.
    pub fn local(&self) -> Option<&Local> {
        match self {
            Server::Local(local) => Some(local),
            Server::Remote(_) => None,
        }
    }

    /// Adds what is known of a server that this program starts.
    pub(crate) fn describe(&self, info: &mut TargetInfo) {
        if let Server::Local(local) = self {
            local.describe(info);
        }
    }

    /// Lets the guard take on a running server, or refuse it. A server that this program starts needs no guard.
    pub(crate) fn admit(&mut self, guard: &mut Guard, consent: Consent, bytes: Option<u64>, flag: &Flag) -> Result<(), BenchError> {
        if self.local().is_some() { Ok(()) } else { guard.admit(self.target(), consent, bytes, flag) }
    }

    /// Starts it on an empty directory and waits until it accepts connections; does nothing for an address.
    pub fn start_fresh(&mut self) -> Result<(), BenchError> {
        match self {
            Server::Remote(_) => Ok(()),
            Server::Local(local) => {
                local.wipe()?;
                local.start()?;
                local.wait_until_it_serves()
            }
        }
    }

    /// Checks that it works: starts and stops it, or connects to an address.
    pub fn try_out(&mut self, flag: &Flag) -> Result<(), BenchError> {
        match self {
            Server::Local(_) => self.start_fresh().and_then(|()| self.stop()),
            Server::Remote(_) => contact::connect(self.target(), flag).map(drop),
        }
    }

    /// Stops it with SIGSTOP, so that it costs nothing while another one is measured; does nothing for an address.
    pub fn freeze(&self) {
        if let Server::Local(local) = self {
            local.freeze();
        }
    }

    /// Continues it and waits until it accepts connections; does nothing for an address.
    pub(crate) fn thaw(&mut self) -> Result<(), BenchError> {
        match self {
            Server::Local(local) if local.pid().is_some() => local.thaw(),
            _ => Ok(()),
        }
    }

    /// Stops it if it runs, with SIGKILL after an interruption; does nothing for an address.
    pub fn stop(&mut self) -> Result<(), BenchError> {
        match self {
            Server::Local(local) if local.pid().is_some() => local.stop(),
            _ => Ok(()),
        }
    }
}
