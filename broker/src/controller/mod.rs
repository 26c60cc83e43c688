//! Runs the decisions of `coreline_controller` on the metadata shard: commits their records, publishes the image, and audits the changes.
//!
//! The tests here take the controller's histories through the quorum's snapshots.

pub mod driver;
#[cfg(test)]
mod history_tests;
mod publishing;
#[cfg(test)]
mod replay_tests;
#[cfg(test)]
mod security_users_tests;
mod trail;

pub use coreline_controller::*;
pub use driver::{Controller, SystemRandom};
