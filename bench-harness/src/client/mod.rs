//! The client side of the protocol: one blocking connection for set-up, many non-blocking ones for load.
//!
//! | file | owns |
//! |---|---|
//! | `admin` | set-up and tear-down over one blocking connection |
//! | `coordinators` | the part of it that concerns transactional ids, groups and topics that exist already |
//! | `samples` | the part of it that asks a Coreline node about its latency |
//! | `promise` | the part of it that asks what topics promise, and gives nodes partitions to lead |
//! | `members` | the part of it that asks for the nodes that are down or to be spared, and places replicas |
//! | `names`, `obstacle` | the addresses of a host name; the errors that are the client's own |
//! | `usage` | the part of it that asks for free space, rates and groups |
//! | `tenants` | the part of it that sets quotas and creates users |
//! | `versions`, `topology` | common API versions; leaders of the partitions |
//! | `connection` | a non-blocking connection: bytes out, frames in |
//! | `access`, `login` | what a server with TLS or SASL needs; logging in |
//! | `stream` | the bytes of a connection, with or without TLS |
//! | `poll` | epoll and the clock: when a thread sleeps, spins and wakes up |
//! | `standstill` | the waits that a long pause of a thread can have caused |
//! | `produce`, `fetch` | the two hot APIs in place, in their last versions before the flexible ones |

pub mod access;
pub mod admin;
pub mod connection;
mod coordinators;
pub mod fetch;
mod login;
pub(crate) mod members;
pub(crate) mod names;
pub(crate) mod obstacle;
pub mod poll;
pub mod produce;
pub(crate) mod promise;
pub(crate) mod samples;
mod standstill;
pub mod stream;
mod tenants;
pub mod topology;
pub(crate) mod usage;
pub mod versions;

/// The client id.
pub const CLIENT_ID: &str = "coreline-bench";

static OWN_CLIENT_ID: std::sync::OnceLock<&'static str> = std::sync::OnceLock::new();

/// Gives all requests of this process another client id. Call it before the first.
pub(crate) fn rename(id: &'static str) {
    OWN_CLIENT_ID.get_or_init(|| id);
}

/// The client id of this process.
pub(crate) fn client_id() -> &'static str {
    OWN_CLIENT_ID.get().unwrap_or(&CLIENT_ID)
}
