//! Tests of the real `coreline` process, mostly a single node: its protocol, files, security and command line.
//!
//! The tests run side by side in one process. Each has its own broker, ports and directory.
#![allow(clippy::unwrap_used)]
#![allow(clippy::disallowed_methods, reason = "a test process has no shards: it sleeps while it waits for its brokers")]

mod admin;
mod bundle;
mod damage;
mod dev;
mod figures;
mod finished_jobs;
mod group_cost;
mod host;
mod io_modes;
mod lending;
mod limits;
mod listeners;
mod many_connections;
mod many_shards;
mod mesh;
mod moved_folders;
mod neighbours;
mod offsets_topic;
mod old_records;
mod operator;
mod package;
mod process;
mod producing;
mod random_settings;
mod reads;
mod requests;
mod retention;
mod security;
mod service;
mod settings;
mod several_disks;
mod share_sessions;
mod shrink;
mod shrink_checks;
mod stalled_readers;
mod stored_settings;
mod subscriptions;
mod tool;
mod tool_files;
mod tool_pipeline;
mod tool_records;
mod tool_requests;
mod tour;
mod typed;

/// The program under test.
const CORELINE: &str = env!("CARGO_BIN_EXE_coreline");
