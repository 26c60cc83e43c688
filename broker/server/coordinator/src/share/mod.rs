//! The decisions of share groups about records (KIP-932), without I/O. Membership is in `group/`.
//!
//! | file | owns | runs on the shard of |
//! |---|---|---|
//! | `session.rs` | the partitions that a member fetches from | the member's connection |
//! | `delivery.rs`, `acquire.rs`, `acknowledge.rs` | who holds which records of one partition, and which are finished | that partition |
//! | `state.rs`, `record.rs` | the durable copy of that in `__share_group_state` | its partition of that topic |
//! | `origin.rs` | where a group starts in a partition without a start offset | the member's join, or that partition |

pub mod acknowledge;
pub mod acquire;
pub mod delivery;
pub mod origin;
pub mod record;
pub mod session;
pub mod state;

#[cfg(test)]
mod tests;
