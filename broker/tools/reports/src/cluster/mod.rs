//! A cluster as a whole: its nodes, partitions, quorum, health and balancing.

pub mod allowed;
pub mod balance;
mod facts;
pub mod health;
pub mod nodes;
pub mod own_field;
pub mod quorum;
pub mod state;
pub mod stopping;
