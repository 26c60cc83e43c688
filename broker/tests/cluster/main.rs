//! Trials of a cluster of real `coreline` processes: founding, growing, kills, pauses and restarts, with clients that check every response.
//!
//! | variable | meaning |
//! |---|---|
//! | `CORELINE_ROUNDS` | how often each trial repeats its fault |
//! | `CORELINE_SEED` | chooses nodes and records; a failure prints it |
//! | `CORELINE_TIME_FACTOR` | multiplies the time limits, 5 by default; losses are never tolerated |
//! | `CORELINE_KEEP` | keeps logs and data of a failed trial |
//! | `CORELINE_INTEROP_BINARY` | another build of the broker: an optimized one, or an older one |
//! | `CORELINE_INTEROP_TARGET=kafka`, `KAFKA_LIBS=DIR` | the control: the trials against Apache Kafka; times are only printed |
//!
//! The simulation uses `client`, `requests`, `load`, `member` and `history` too.
#![allow(clippy::unwrap_used)]

#[path = "cluster/actor.rs"]
mod actor;
#[path = "cluster/client.rs"]
mod client;
#[path = "cluster/commands.rs"]
mod commands;
#[path = "cluster/committed.rs"]
mod committed;
#[path = "cluster/disks.rs"]
mod disks;
#[path = "cluster/distance.rs"]
mod distance;
#[path = "cluster/failover.rs"]
mod failover;
#[path = "cluster/growth.rs"]
mod growth;
#[path = "cluster/history.rs"]
mod history;
#[path = "cluster/history_test.rs"]
mod history_test;
#[path = "cluster/identity.rs"]
mod identity;
#[path = "cluster/kafka.rs"]
mod kafka;
#[path = "cluster/links.rs"]
mod links;
#[path = "cluster/load.rs"]
mod load;
#[path = "cluster/member.rs"]
mod member;
#[path = "cluster/namespaces.rs"]
mod namespaces;
#[path = "cluster/nodes.rs"]
mod nodes;
#[path = "cluster/one_cluster.rs"]
mod one_cluster;
#[path = "cluster/operate.rs"]
mod operate;
#[path = "cluster/requests.rs"]
mod requests;
#[path = "cluster/signs.rs"]
mod signs;
#[path = "cluster/sockets.rs"]
mod sockets;
#[path = "cluster/stock.rs"]
mod stock;
#[path = "cluster/times.rs"]
mod times;
#[path = "cluster/traffic.rs"]
mod traffic;
#[path = "cluster/transactions.rs"]
mod transactions;
#[path = "cluster/transactor.rs"]
mod transactor;
#[path = "cluster/upgrade.rs"]
mod upgrade;
