//! The controller: turns admin requests and broker events into metadata records.
//!
//! `api` has the requests and answers. `decide` and the files it calls are pure functions of image, request, limits and randomness.
//! The broker's `controller/driver.rs` runs them on the metadata shard, and every shard sends its requests through `client`.
//!
//! In a cluster, `registration`, `liveness`, `isr`, `disks`, `elect_leaders`, `handover`, `set_aside`, `reassign`, `repair`, `balance` and
//! `maintain` change partitions. They all do so through `changes`, by the rules of `replica_state`.

#[cfg(test)]
mod address_tests;
pub mod addresses;
pub mod api;
mod api_error;
pub mod balance;
#[cfg(test)]
mod balance_tests;
pub mod broker;
mod changes;
pub mod client;
pub mod client_quota;
pub mod config;
#[cfg(test)]
mod config_tests;
pub mod decide;
#[cfg(test)]
mod decide_tests;
pub mod decision;
mod decommission;
pub mod deletion;
pub mod deletion_due;
#[cfg(test)]
mod deletion_tests;
#[cfg(test)]
mod disk_tests;
mod disks;
pub mod elect_leaders;
pub mod features;
mod former;
mod handover;
#[cfg(test)]
mod handover_tests;
pub mod import;
mod isr;
pub mod limits;
mod liveness;
mod maintain;
mod node_files;
#[cfg(test)]
mod node_tests;
pub mod on_behalf;
pub mod partitions;
pub mod placement;
pub mod producer_id;
#[cfg(test)]
mod rack_tests;
mod racks;
pub mod reassign;
mod registration;
pub mod repair;
mod repair_notes;
#[cfg(test)]
mod repair_tests;
mod replica_state;
mod returning;
pub mod room;
pub mod rules;
pub mod schemas;
pub mod security;
pub mod security_acls;
mod security_groups;
pub mod security_tokens;
pub mod security_users;
mod set_aside;
#[cfg(test)]
mod set_aside_tests;
pub mod shard_moves;
#[cfg(test)]
mod slack_tests;
mod spread;
pub mod standby_gate;
#[cfg(test)]
mod standby_gate_tests;
#[cfg(test)]
mod succession_tests;
#[doc(hidden)]
pub mod testing;
pub mod tiers;
pub mod topic;

pub use api::{
    ApiError, BrokerRegistration, ConfigAlteration, ControllerError, ControllerRequest, ControllerResponse, CreatedTopic, DeletedTopic,
    IsrChange, NewPartitions, NewTopic, NodeRegistration, QuotaAlteration, TopicSelector,
};
pub use client::{ControllerClient, ControllerTransport};
pub use decision::{ConfigValidator, ControllerLimits, Randomness};
pub use registration::ousted_member;
pub use set_aside::Ruling;
