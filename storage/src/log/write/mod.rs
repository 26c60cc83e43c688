//! The way of a batch into a log: its offsets, its route to the disk, and its acknowledgement.

pub mod ack_progress;
pub(crate) mod acks;
pub mod append_plan;
pub(super) mod appender;
pub(crate) mod bulk;
pub(super) mod early_sums;
pub(crate) mod flusher;
pub(crate) mod segment_writer;
pub(crate) mod write_size;
