//! What happens to a partition besides appends and reads: it is closed, moved, trimmed, deleted or brought back.

pub mod closed;
pub(super) mod cuts;
pub mod delete_records;
pub(super) mod deleted_topics;
pub(super) mod deletion_hold;
pub(super) mod disks;
pub(super) mod id_reuse;
pub mod loss_forecast;
pub(super) mod reassignment;
pub mod shard_move;
