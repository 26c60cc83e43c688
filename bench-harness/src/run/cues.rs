//! `Cues`: what a run and the link to its leader tell each other, so that several load hosts go through their phases together.

use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;

/// Each flag is raised once.
#[derive(Debug, Default)]
pub(crate) struct Cues {
    /// The leader chooses it, so that no two hosts have the same.
    pub(crate) run_id: OnceLock<u32>,
    /// From the run: its connections stand, and it waits for `start_ns`.
    pub(crate) is_ready: AtomicBool,
    /// When the schedule begins, by this host's monotonic clock.
    pub(crate) start_ns: OnceLock<u64>,
    /// From the run: its warm-up could end, and it goes on until `measure_from_s`. Only for a warm-up whose length is open.
    pub(crate) is_warm: AtomicBool,
    /// The first second of the measured phase.
    pub(crate) measure_from_s: OnceLock<u32>,
    /// The measured phase ends with this second. The drain follows, so that delivery is still checked.
    pub(crate) ends_early: AtomicBool,
}
