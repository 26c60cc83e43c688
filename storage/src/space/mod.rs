//! What the stores of a data directory share of their device: `budget` is its free space, `guard` refuses appends while little is left, and
//! `bandwidth` finds out how to get the most from it.

pub mod bandwidth;
pub mod budget;
pub mod guard;
mod syncs;
pub mod volume;
