//! The network side: `accept -> connection -> (dispatch) -> pipeline -> send`. It handles frames and their order, not their content.

pub mod accept;
mod clients;
pub mod connection;
#[cfg(any(test, debug_assertions))]
pub mod fuzz_input;
pub mod handshake;
pub mod hang_up;
pub(crate) mod lend;
pub mod memory;
pub mod operator;
pub mod pinned_cache;
pub mod pipeline;
pub mod quota;
pub mod read_ahead;
pub mod receive_buffer;
mod request_memory;
pub mod send;
pub mod sendfile;
pub mod socket_buffers;
pub mod strangers;
pub mod throttle;
pub mod tls;
pub mod transport;
