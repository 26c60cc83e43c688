//! What compaction can have done to a log and to its copy.

pub(crate) mod comparison;
