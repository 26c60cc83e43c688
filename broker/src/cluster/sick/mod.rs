//! Sick nodes: a node that runs but holds others up is put on probation, which takes its leaderships and its place in the ISRs.
//!
//! Each node reports in its heartbeats what has lasted, of itself and of its peers. The controller weighs the reports, and stores a
//! verdict in the metadata. `broker/server/controller/src/set_aside.rs` decides what follows for the partitions.
//!
//! | file | runs on | has |
//! |---|---|---|
//! | `probe.rs`, `link_stats.rs` | every node | probes of each link with full-size packets; and what they show, pure |
//! | `report.rs` | every node | the evidence in a heartbeat, and the thresholds for a late peer, a slow disk and still metadata; pure |
//! | `collect.rs` | every node | gathers that evidence, and shuts clients out of a node that was deposed unawares |
//! | `probation.rs` | the leader | who goes on probation and for how long, and why never a majority; pure |
//! | `apply.rs` | the leader | commits the verdicts, and makes a sick leader give way |
//! | `link_load.rs` | on request | the round trip and rate of one link, for `coreline cluster self-test` |

mod apply;
mod collect;
mod link_load;
pub(super) mod link_stats;
pub(super) mod probation;
pub(super) mod probe;
pub(super) mod report;
