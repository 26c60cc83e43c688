//! Free space on the device: `budget` is shared by the stores of a data directory, `guard` refuses appends while little is left.

pub mod budget;
pub mod guard;
mod syncs;
pub mod volume;
