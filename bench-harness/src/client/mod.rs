//! The load's own client: many non-blocking connections on one thread. The set-up uses `coreline-client`; see `admin`.
//!
//! | file | owns |
//! |---|---|
//! | `names`, `obstacle` | the addresses of a host name; the errors that are the client's own |
//! | `versions`, `topology` | common API versions; leaders of the partitions |
//! | `connection` | a non-blocking connection: bytes out, frames in |
//! | `access`, `login` | what a server with TLS or SASL needs; logging in |
//! | `request` | the frames of the requests that are not hot |
//! | `stream` | the bytes of a connection, with or without TLS |
//! | `poll` | epoll and the clock: when a thread sleeps, spins and wakes up |
//! | `standstill` | the waits that a long pause of a thread can have caused |
//! | `produce`, `fetch` | the two hot APIs in place, in their last versions before the flexible ones |

pub mod access;
pub mod connection;
pub mod fetch;
mod login;
pub(crate) mod names;
pub(crate) mod obstacle;
pub mod poll;
pub mod produce;
pub(crate) mod request;
mod standstill;
pub mod stream;
pub mod topology;
pub mod versions;
