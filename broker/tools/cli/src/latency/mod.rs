//! The latency samples of all nodes, and `command`, which prints what [`analyze`] makes of them.

pub(crate) mod command;

pub use coreline_reports::latency::*;
