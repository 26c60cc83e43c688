//! What the test programs share. The kit does not link the broker: a test passes the path of the `coreline` program.
//!
//! | a test needs | module |
//! |---|---|
//! | one broker process | `broker` |
//! | a cluster, with faults | `nodes`, `namespaces` |
//! | brokers for stock clients, or Apache Kafka in their place | `harness`, `kafka` |
//! | single requests, or the command line | `frames`, `cli` |
//! | load with a check of every record, on real or simulated sockets | `traffic`, `client`, `load`, `member`, `transactor`, `history` |
//! | to run the commands of a page | `tour` |
//! | the committed records of a response, as Java and librdkafka find them | `aborts` |
//! | a Kerberos realm | `kdc` |
//! | a far or narrow network | `relay` |
//! | a stock client | `toolchain`, `recipes` |
//! | a tool or a right that the machine may lack | `machine` |
//! | to wait for something | `waiting` |
//! | its seeds | `seeds`, `random` |
//! | a limit on a time, for the measured trials | `speed` |
//! | the CPUs to itself | `turn` |
#![allow(missing_docs, async_fn_in_trait, reason = "only this workspace's tests use the crate")]
#![allow(clippy::new_without_default, clippy::should_implement_trait, reason = "only this workspace's tests use the crate")]
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test fails by a panic, and has no shard that a sleep could block")]

pub mod machine;
pub mod random;
pub mod relay;
pub mod seeds;
pub mod speed;
pub mod surface;
pub mod turn;
pub mod waiting;

#[cfg(feature = "brokers")]
pub mod aborts;
#[cfg(feature = "brokers")]
pub mod broker;
#[cfg(feature = "brokers")]
pub mod cli;
#[cfg(feature = "brokers")]
pub mod client;
#[cfg(feature = "brokers")]
pub mod frames;
#[cfg(feature = "brokers")]
pub mod harness;
#[cfg(feature = "brokers")]
pub mod heartbeat;
#[cfg(feature = "brokers")]
pub mod history;
#[cfg(feature = "brokers")]
pub mod kafka;
#[cfg(feature = "brokers")]
pub mod kdc;
#[cfg(feature = "brokers")]
pub mod load;
#[cfg(feature = "brokers")]
pub mod log;
#[cfg(feature = "brokers")]
pub mod member;
#[cfg(feature = "brokers")]
pub mod namespaces;
#[cfg(feature = "brokers")]
pub mod nodes;
#[cfg(feature = "brokers")]
pub mod probe;
#[cfg(feature = "brokers")]
pub mod process;
#[cfg(feature = "brokers")]
pub mod recipes;
#[cfg(feature = "brokers")]
pub mod requests;
#[cfg(feature = "brokers")]
pub mod share;
#[cfg(feature = "brokers")]
pub mod sockets;
#[cfg(feature = "brokers")]
pub mod toolchain;
#[cfg(feature = "brokers")]
pub mod tour;
#[cfg(feature = "brokers")]
pub mod traffic;
#[cfg(feature = "brokers")]
pub mod transactor;

#[cfg(all(test, feature = "brokers"))]
mod history_test;

#[cfg(feature = "brokers")]
pub use {
    broker::{Broker, command, dir, refused, spawn, wait},
    frames::{connect, correlation_id, frame, http, read_frame},
    log::Log,
};

pub use waiting::PATIENCE;
