//! The load tester against a fake server and a real broker. Tests that load the CPUs take turns with those that measure time.

mod adapter;
mod beside;
mod browser;
mod command;
mod disk;
mod engine;
mod fake;
mod fake_coordinator;
mod features;
mod floor;
mod floor_files;
mod interrupt;
mod load_hosts;
mod objective;
mod planted;
mod queue;
mod schema;
mod schema_check;
mod secured;
mod sshd;
mod stock;
mod storing_floor;
mod surface;
mod tls;
mod workload_files;
mod workload_runs;
