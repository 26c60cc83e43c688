//! Balancing on the quorum's leader: it measures the nodes, and carries out the balancer's plan. The rules are in the balancer itself.
//!
//! | file | has |
//! |---|---|
//! | `driver.rs` | a round: ask each node for its load, plan on a pool thread, submit the steps; and a node's own load report |
//! | `view.rs` | the metadata as the balancer reads them, and which replicas an operator has placed; pure |
//! | `disk_space.rs` | the room on each node's disks, which also limits new topics, re-replication and a decommission |

pub(super) mod disk_space;
pub(super) mod driver;
mod view;
