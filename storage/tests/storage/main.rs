//! The tests of the whole store, on simulated and real disks. They are one program, so that the store is compiled once.

mod bulk;
mod crash_explorer;
mod damage;
mod device_rules;
mod disks;
mod durability;
mod explorer;
mod follower;
mod idle_state;
mod log_model;
#[cfg(debug_assertions)]
mod passes;
#[cfg(any(feature = "planted-bugs", debug_assertions))]
mod planted_bugs;
#[cfg(any(feature = "planted-bugs", debug_assertions))]
mod power_cuts;
mod real_disk;
mod routes;
mod short_runs;
mod store;
mod transactions;
mod trickle;
