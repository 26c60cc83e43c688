//! Trials of a cluster of real `coreline` processes: founding, growing, kills, pauses and restarts, with clients that check every response.
//!
//! | variable | meaning |
//! |---|---|
//! | `CORELINE_ROUNDS` | how often each trial repeats its fault |
//! | `CORELINE_SEED` | chooses nodes and records; by default it follows from the trial's name |
//! | `CORELINE_TIME_FACTOR` | enforces the time limits, multiplied by this number; losses are never tolerated |
//! | `CORELINE_KEEP` | keeps logs and data of a failed trial |
//! | `CORELINE_INTEROP_BINARY` | another build of the broker: an optimized one, or an older one |
//! | `CORELINE_INTEROP_TARGET=kafka`, `KAFKA_LIBS=DIR` | the control: the trials against Apache Kafka; times are only printed |
#![allow(clippy::unwrap_used)]

mod abandoned;
mod actor;
mod addresses;
mod any_order;
mod backup;
mod backup_bucket;
mod backup_past;
mod bad_days;
mod balance;
mod catch_up;
mod client_list;
mod commands;
mod committed;
mod copies;
mod disks;
mod distance;
mod explain;
mod failover;
mod growth;
mod identity;
mod io_modes;
mod lag;
mod latency;
mod links;
mod migrate;
mod migrate_back;
mod migrate_defaults;
mod migrate_gaps;
mod migrate_sources;
mod migrate_waves;
mod neighbours;
mod objective;
mod one_cluster;
mod operate;
mod page;
mod prometheus;
mod racks;
mod reassignment;
mod reborn;
mod repair;
mod restore_in_use;
mod schema_commands;
mod schema_moves;
mod schemas;
mod self_test;
mod several_disks;
mod shortening;
mod sick;
mod signs;
mod standby;
mod stock;
mod tier;
mod tier_commands;
mod tier_faults;
mod tier_long;
mod tier_memory;
mod tier_pairs;
mod tier_store;
mod tier_trial;
mod times;
mod transactions;
mod troubleshooting;
mod undelete;
mod unequal;
mod upgrade;

/// The program under test.
const CORELINE: &str = env!("CARGO_BIN_EXE_coreline");
