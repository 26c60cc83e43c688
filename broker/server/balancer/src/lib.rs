//! Balancing by measured load: when a cluster counts as uneven, which steps even it out, and what the operator is told. Pure.
//!
//! | file | owns |
//! |---|---|
//! | `report` | what a node reports of its shards, disks and replicas |
//! | `cluster` | what the metadata say of nodes and partitions |
//! | `levels` | how busy each shard and how full each disk is, and the marks at which balancing starts and stops |
//! | `watch` | the last samples, and what has been uneven for long enough |
//! | `forecast` | the load of every replica, with running and planned moves counted as done |
//! | `planner`, `by_load`, `by_count` | the steps of one round |
//! | `step` | a step, and why none is possible |
//! | `balancer` | the rounds: when to measure, plan, wait and cancel |
//! | `status` | what `coreline cluster balance --status` and the console show |
//! | `reassignment` | where replicas go on an operator's command, without measurements |
//!
//! The broker's `cluster/balance/driver.rs` runs a [`Balancer`] on the controller's node.

mod balancer;
mod by_count;
mod by_load;
mod cluster;
mod forecast;
mod levels;
#[cfg(test)]
mod model_tests;
mod planner;
pub mod reassignment;
mod report;
mod status;
mod step;
#[cfg(test)]
mod testing;
mod watch;

pub use balancer::{Ask, Balancer, Mode, Orders, Round, Settings};
pub use cluster::{Assignment, Member, Metadata, Standing};
pub use levels::{CANCEL_FULL, TARGET_FULL_MAX};
pub use report::{COPIED_BATCH_WORK, DiskLoad, LoadReport, REQUEST_WORK, ReplicaLoad, ShardLoad};
pub use status::{DiskStatus, MoveStatus, NodeStatus, Note, Status, TAG, percent};
pub use step::{Kind, Location, Step};
