//! TLS on a connection: rustls makes the keys ([`Negotiation`], driven by `net/handshake.rs`), `records` cuts the stream into records,
//! `cipher` encrypts and decrypts them, and [`TlsSocket`] moves the bytes. `offload` leaves encrypting to the kernel.

mod cipher;
mod keys;
mod negotiation;
mod offload;
#[cfg(test)]
mod offload_tests;
mod records;
#[cfg(test)]
mod records_tests;
mod socket;

pub use negotiation::Negotiation;
pub use socket::{Session, TlsSocket};
