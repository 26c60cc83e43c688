//! The time of day in a cluster: a node goes by its own clock unless a majority of all nodes contradicts it.
//!
//! The answers to the probes of `sick/probe.rs` show the other clocks. Without a majority, things expire by the earliest clock, or not
//! at all.
//!
//! | file | has |
//! |---|---|
//! | `majority.rs` | the readings, and which time counts; pure |
//! | `apply.rs` | sets the node's time at the start and with each heartbeat, and logs a change |

mod apply;
pub(super) mod majority;
