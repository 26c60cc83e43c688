//! The few tests of real `coreline` processes that need no other program and no privilege: the README's tour, Kafka's recorded answers, the
//! data of earlier releases, and a failover.
#![allow(clippy::unwrap_used)]
#![allow(clippy::disallowed_methods, reason = "a test process has no shards: it sleeps while it waits for its brokers")]

mod differential;
mod failover;
mod releases;
mod tour;

/// The program under test.
const CORELINE: &str = env!("CARGO_BIN_EXE_coreline");
