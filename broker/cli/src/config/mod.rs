//! `coreline config` for a running cluster: the command, and the rows of settings that other commands show too.

pub mod command;
mod overview;
pub mod rows;
pub(crate) mod units;
