//! The way of records out of a log: which bytes answer a read, and how they come from memory, the page cache or the disk.

pub(crate) mod locate;
pub(crate) mod pieces;
pub mod read_plan;
pub(super) mod read_size;
pub(super) mod reader;
pub(crate) mod scan;
pub(super) mod timestamp;
pub(super) mod uncached;
