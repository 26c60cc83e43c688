//! TLS on a connection: rustls makes the keys ([`Negotiation`], driven by `net/handshake.rs`), `records` cuts the stream into records,
//! `cipher` encrypts and decrypts them, and [`TlsSocket`] moves the bytes.

mod cipher;
#[cfg(any(test, debug_assertions))]
pub mod fuzz;
mod keys;
mod negotiation;
mod records;
#[cfg(test)]
mod records_tests;
mod socket;
#[cfg(any(test, debug_assertions))]
mod testing;

pub use negotiation::Negotiation;
pub use socket::{Session, TlsSocket};
