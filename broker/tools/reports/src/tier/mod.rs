//! Tiered storage as the nodes report it.

pub mod reports;
pub mod status;
