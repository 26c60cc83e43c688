//! `Recording`: all events of a run. A crash can be simulated at each of them afterwards, without another run.
//!
//! ```text
//! disk.record(); run the workload, noting disk.recorded_events() at each acknowledgement;
//! let mut sweep = disk.take_recording().sweep();
//! while sweep.step() { for seed in .. { let survivor = sweep.crash(seed, CrashMode::Mixed); recover(survivor); check } }
//! ```

use super::SimDisk;
use super::content::Rng;
use super::model::{Event, Fate, Model, Pending};

/// How a crash treats pending changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashMode {
    /// All submitted changes are kept.
    KeepAll,
    /// Only durable changes are kept.
    LoseAll,
    /// The seed determines for each pending change whether it is kept, lost, torn or garbage, and how often each of these happens.
    Mixed,
}

/// The events of a run and the initial state.
#[derive(Clone, Debug)]
pub struct Recording {
    pub(super) start: Model,
    pub(super) events: Vec<Event>,
}

impl Recording {
    /// The events, in order.
    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// Iterates over all crash points, starting before the first event.
    pub fn sweep(&self) -> Sweep<'_> {
        Sweep { recording: self, model: self.start.clone(), events: 0 }
    }

    /// The disk after a crash that follows the first `events` events.
    pub fn crash_at(&self, events: usize, seed: u64, mode: CrashMode) -> SimDisk {
        let mut sweep = self.sweep();
        while sweep.events < events && sweep.step() {}
        sweep.crash(seed, mode)
    }
}

/// An iteration over the crash points of a recording.
pub struct Sweep<'a> {
    recording: &'a Recording,
    model: Model,
    events: usize,
}

impl Sweep<'_> {
    /// Applies the next event. Returns false at the end.
    pub fn step(&mut self) -> bool {
        let Some(event) = self.recording.events.get(self.events) else {
            return false;
        };
        self.model.apply(event);
        self.events += 1;
        true
    }

    /// Events applied so far.
    pub fn events(&self) -> usize {
        self.events
    }

    /// The current state.
    pub fn model(&self) -> &Model {
        &self.model
    }

    /// The disk after a crash at this point.
    pub fn crash(&self, seed: u64, mode: CrashMode) -> SimDisk {
        crash(&self.model, seed, mode)
    }

    /// The disk after a crash at this point, with fates chosen by the caller.
    pub fn crash_with(&self, seed: u64, choose: &mut dyn FnMut(&Pending<'_>) -> Fate) -> SimDisk {
        SimDisk::from_model(self.model.crash(choose), seed)
    }

    /// The disk after the process is killed at this point: completed changes are kept, but do not become durable.
    pub fn kill_with(&self, seed: u64, choose: &mut dyn FnMut(&Pending<'_>) -> Fate) -> SimDisk {
        SimDisk::from_model(self.model.kill(choose), seed)
    }

    /// All possible disks after a crash at this point if each pending change is either kept or lost. As there are 2^n of them, returns
    /// `None` if there are more than `pending_max` or 16 pending changes.
    #[cfg(test)]
    pub(crate) fn crash_every_way(&self, pending_max: usize) -> Option<Vec<SimDisk>> {
        let pending = self.model.pending().len();
        if pending > pending_max.min(16) {
            return None;
        }
        let way = |bits: u64| {
            let mut fates = (0..).map(|at| if bits >> at & 1 == 1 { Fate::Keep } else { Fate::Lose });
            self.crash_with(bits, &mut |_| fates.next().expect("the range has no end"))
        };
        Some((0..1 << pending).map(way).collect())
    }
}

pub(super) fn crash(model: &Model, seed: u64, mode: CrashMode) -> SimDisk {
    let mut choose = fates(seed, mode);
    SimDisk::from_model(model.crash(&mut choose), seed)
}

/// Returns a function that chooses fates from a seed.
pub fn fates(seed: u64, mode: CrashMode) -> impl FnMut(&Pending<'_>) -> Fate {
    let mut rng = Rng::new(seed ^ 0xc4a5_4000);
    // Vary the shares per crash, so that "nearly all kept" and "nearly all lost" are as frequent as the cases in between.
    let keep = [5, 30, 50, 70, 95][rng.below(5) as usize];
    let lose = rng.below(101);
    move |_| match mode {
        CrashMode::KeepAll => Fate::Keep,
        CrashMode::LoseAll => Fate::Lose,
        CrashMode::Mixed if rng.percent(keep) => Fate::Keep,
        CrashMode::Mixed if rng.percent(lose) => Fate::Lose,
        CrashMode::Mixed if rng.percent(50) => Fate::Torn(rng.next_u64()),
        CrashMode::Mixed => Fate::Garbage(rng.next_u64()),
    }
}
