//! A partition's two sides in replication: what its leader knows of the followers, and how a follower copies and repairs its log.

pub mod changes;
pub mod divergence;
pub mod follower;
pub(super) mod follower_wait;
pub mod leader;
mod majority;
pub(crate) mod only_copy;
mod skips;
pub mod subscribers;
pub mod throttle;
