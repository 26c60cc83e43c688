//! The progress of groups in the partitions of their topics.

pub mod lag;
pub mod partitions;
