//! What every adapter starts from, and what it returns: the server's directories and ports, and how it is started.

use std::net::TcpListener;
use std::path::PathBuf;

use crate::error::BenchError;

/// Directories and ports of a server.
#[derive(Clone, Debug)]
pub struct ServerHome {
    /// Configuration and log.
    pub dir: PathBuf,
    /// Data; emptied by a wipe.
    pub data: PathBuf,
    /// Port of the Kafka listener on 127.0.0.1.
    pub port: u16,
    /// A second free port.
    pub second_port: u16,
}

/// How an adapter describes its server.
#[derive(Default)]
pub(super) struct Recipe {
    /// How it is started.
    pub(super) argv: Vec<String>,
    /// Version, from the server or its jars.
    pub(super) version: Option<String>,
    /// Checksum of the executable; see `TargetInfo::sha256`.
    pub(super) sha256: Option<String>,
    /// Settings that differ from the server's defaults, for the report.
    pub(super) settings: Vec<(String, String)>,
    /// `HOST:PORT` of Coreline's metrics.
    pub(super) admin: Option<String>,
    /// Run on the empty data directory before the first start.
    pub(super) format: Option<Vec<String>>,
    /// Ports for clients of the other nodes of a cluster.
    pub(super) other_ports: Vec<u16>,
}

/// Free ports that are not among `taken`. If another program takes one before the server starts, the server fails and the run ends.
pub(super) fn free_ports(count: usize, taken: &[u16]) -> Result<Vec<u16>, BenchError> {
    let held: std::io::Result<Vec<TcpListener>> = (0..count + taken.len()).map(|_| TcpListener::bind(("127.0.0.1", 0))).collect();
    let ports = held.and_then(|held| held.iter().map(|listener| Ok(listener.local_addr()?.port())).collect());
    let ports: Vec<u16> = ports.map_err(|error| BenchError::host("looking for a free port", error))?;
    Ok(ports.into_iter().filter(|port| !taken.contains(port)).take(count).collect())
}
