//! `Target`: the interface of a server under test. The adapters that start processes implement it.

pub(crate) mod contact;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use nix::sys::signal::Signal;

use crate::client::stream::Tls;
use crate::error::BenchError;

/// A server under test. The engine calls `start`, `stop` and `kill` only for scenarios that need them (`restart`, `start_up`,
/// `drop_caches`). The defaults are those of a server that runs already.
pub trait Target {
    /// Name for reports, such as `coreline` or `127.0.0.1:9092`.
    fn name(&self) -> String;

    /// `HOST:PORT` of the Kafka listener. Stays the same across restarts.
    fn bootstrap(&self) -> String;

    /// How it is reached, if the listener has TLS or SASL.
    fn tls(&self) -> Option<&Tls> {
        None
    }

    /// The file with these settings, for a stock client.
    fn client_config(&self) -> Option<&Path> {
        None
    }

    /// Data directory of a server that this program starts.
    fn data_dir(&self) -> Option<PathBuf> {
        None
    }

    /// Process id of a server that this program has started.
    fn pid(&self) -> Option<u32> {
        None
    }

    /// How it exited, if it did so unexpectedly since the last call; `None` while it runs and for an address.
    fn unasked_end(&mut self) -> Option<String> {
        None
    }

    /// The nodes that this program has started for it; 0 for a running server.
    fn nodes(&self) -> usize {
        self.pid().is_some().into()
    }

    /// Sends a signal to the node of a cluster that has this address. It stays down until [`Target::revive_node`].
    fn fail_node(&mut self, _address: SocketAddr, _signal: Signal) -> Result<(), BenchError> {
        Err(BenchError::target(self.name(), "it is no cluster that this program has started"))
    }

    /// Lets that node continue or start again. False while it is still shutting down.
    fn revive_node(&mut self, _address: SocketAddr, _signal: Signal) -> Result<bool, BenchError> {
        Ok(true)
    }

    /// Starts the server with its present data. Returns when the process exists; the server may not be ready yet.
    fn start(&mut self) -> Result<(), BenchError> {
        refuse(self.bootstrap(), "start")
    }

    /// Stops it with SIGTERM and waits for its exit.
    fn stop(&mut self) -> Result<(), BenchError> {
        refuse(self.bootstrap(), "stop")
    }

    /// Kills it with SIGKILL and waits for its exit.
    fn kill(&mut self) -> Result<(), BenchError> {
        refuse(self.bootstrap(), "kill")
    }

    /// Stops it and deletes its data. Only for callers that own the target.
    fn wipe(&mut self) -> Result<(), BenchError> {
        refuse(self.bootstrap(), "wipe")
    }
}

fn refuse(address: String, what: &str) -> Result<(), BenchError> {
    let advice = "choose a target that this program starts, such as coreline or kafka";
    Err(BenchError::target(address, format!("cannot {what} a running server; {advice}")))
}

/// A running server at an address.
#[derive(Clone, Debug)]
pub struct Address(pub String);

impl Target for Address {
    fn name(&self) -> String {
        self.0.clone()
    }

    fn bootstrap(&self) -> String {
        self.0.clone()
    }
}
