//! What a node reports of itself: health, load, latency and activity, its cordoned disks and its defaults.

pub mod activity;
pub mod clients;
pub mod cordon;
pub mod defaults;
pub mod disks;
pub mod guard;
pub mod health;
pub mod host_check;
pub mod latency;
pub(crate) mod limit_uses;
pub mod load;
pub mod slow_requests;
pub(super) mod tails;
pub mod topic_metrics;
pub mod vitals;
