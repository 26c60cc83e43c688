//! `Host`: what differs for a client inside a broker. It reaches that node directly, and asks before it uses the broker's memory.

use std::fmt::Debug;
use std::sync::Arc;

/// The error when [`Room::admit`] says no.
pub(super) const NO_ROOM: &str = "the response needs more memory than is left for the console";

/// The broker in which a client runs.
#[derive(Clone, Debug)]
pub struct Host {
    /// The node in whose process the client runs.
    pub node: OwnNode,
    /// The bound on its memory.
    pub room: Arc<dyn Room>,
}

/// The node in whose process a client runs.
#[derive(Clone, Debug)]
pub struct OwnNode {
    /// Its address in the metadata, which may be meant for another network.
    pub advertised: String,
    /// The address to dial instead.
    pub address: String,
    /// Accepts the node's own certificate, if the listener has TLS.
    pub tls: Option<Arc<rustls::ClientConfig>>,
}

/// A bound on the memory of a client.
pub trait Room: Debug + Send + Sync {
    /// Whether the client may hold this many bytes at once.
    fn admit(&self, bytes: usize) -> bool;
}

/// The memory that a response takes. Records stay in the buffer that has grown for them; other fields become structures.
pub(super) fn cost_of_response(api: &str, bytes: usize) -> usize {
    bytes.saturating_mul(if api == "Fetch" { 2 } else { 10 })
}
