//! Start-up and shutdown of the process and its shards: command line, preflight checks, phases, signals, background tasks, and the admin
//! port.

mod addresses;
pub mod admin;
mod authorization;
pub mod bundle;
pub mod cleaner;
pub mod cli;
mod clock_watch;
pub mod clone;
pub mod config_stored;
mod console;
mod core;
pub mod cpu_plan;
mod cpus;
mod data_dirs;
pub mod dev;
mod first_user;
mod full_disk;
mod guarding;
mod locked_memory;
pub mod logging;
pub mod maintenance;
mod memory_dir;
pub(crate) mod metadata;
mod node;
pub mod preflight;
pub mod private_files;
pub mod recover;
mod resources;
pub mod shards;
pub mod shutdown;
pub mod simulated;
pub mod stopped_node;
mod stores;

/// The number and the commit, as `--version` prints them.
const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("CORELINE_BUILD_COMMIT"), ")");
