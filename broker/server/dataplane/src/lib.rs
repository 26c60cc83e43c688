//! The data plane: what a record passes through, from the socket to the log and to the followers.
//!
//! It is a crate of its own so that it alone needs full optimization. Start-up, the quorum and the handlers that carry no records are in
//! `coreline_broker`. `record_path.rs` says what keeps the machine code here.
//!
//! Modules are listed one per line in alphabetical order, to avoid merge conflicts.

pub mod dispatch;
pub mod error;
pub mod fetch_session;
pub mod handler;
pub mod limits;
pub mod metrics;
pub mod net;
pub mod partition;
pub mod peer;
pub mod program;
pub mod purgatory;
pub mod quota;
pub mod random;
pub mod record_path;
pub mod replication;
pub mod request;
pub mod runtime;
pub mod sandbox;
pub mod security;
pub mod shard;
pub mod spare;
pub mod stage;
pub mod sys;
pub mod telemetry;
pub mod tier;
pub mod time;
pub mod tls;

use coreline_controller as controller;
use coreline_coordinator as coordinator;
use coreline_metadata::{self as metadata, config, planted, protocol_text};
