//! The floor: a server that speaks the protocol, checks nothing and stores nothing. What it costs, client and network cost anyway.
//!
//! The storing floor is the same server with a `store`: it checks each batch and keeps it. What that costs, a promise costs anyway.
//!
//! `server` has the one thread, `client` a connection, `records` Produce and Fetch, `shares` share groups, and `control` the other
//! requests. `promise` chooses the storing floor for a target.

mod client;
mod control;
pub mod promise;
mod records;
mod server;
mod shares;
mod store;

pub(crate) use server::Server;
