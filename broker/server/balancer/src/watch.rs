//! `Watch`: the last samples of each shard, disk and count, and which of them have been uneven for long enough.

use std::collections::BTreeMap;

use super::cluster::{Census, Standing};
use super::levels::{Counts, Levels, Mark};

/// Samples in one `balance.window.ms`.
pub(super) const SAMPLES_PER_WINDOW: u32 = 10;
/// Balancing starts when so many of them were over the mark.
const SAMPLES_OVER_MIN: u32 = 8;

/// What can be uneven. Shards and disks have their index in [`Levels`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Shard(usize),
    Disk(usize),
    Racks,
    Replicas,
    Leaders,
}

impl Subject {
    /// True if its steps need measurements from a time without other steps.
    pub(super) fn is_load(self) -> bool {
        matches!(self, Subject::Shard(_) | Subject::Disk(_))
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Track {
    /// One bit for each sample that was over the mark, the newest lowest.
    over: u32,
    /// Balancing has started for it, and has not stopped.
    is_on: bool,
    /// The newest sample was over the mark.
    is_over: bool,
    /// Since its last step, a plan has failed for a target that was too busy.
    was_too_busy: bool,
}

/// Holds for one set of running nodes.
#[derive(Debug, Default)]
pub(super) struct Watch {
    samples: u32,
    tracks: BTreeMap<Subject, Track>,
}

impl Watch {
    /// Adds a sample.
    pub(super) fn add(&mut self, levels: &Levels, census: &Census, standings: &[Standing]) {
        self.samples = (self.samples + 1).min(SAMPLES_PER_WINDOW);
        (0..levels.shards.len()).for_each(|shard| self.note(Subject::Shard(shard), levels.shard_mark(shard)));
        (0..levels.disks.len()).for_each(|disk| self.note(Subject::Disk(disk), levels.disk_mark(disk)));
        self.note(Subject::Racks, if census.crowded > 0 { Mark::Over } else { Mark::Within });
        self.note(Subject::Replicas, Counts::of(&census.replicas, standings).mark());
        self.note(Subject::Leaders, Counts::of(&census.leaders, standings).mark());
    }

    fn note(&mut self, subject: Subject, mark: Mark) {
        let track = self.tracks.entry(subject).or_default();
        track.is_over = mark == Mark::Over;
        track.over = (track.over << 1 | u32::from(track.is_over)) & ((1 << SAMPLES_PER_WINDOW) - 1);
        track.is_on = match mark {
            Mark::Over => track.is_on || track.over.count_ones() >= SAMPLES_OVER_MIN,
            Mark::Between => track.is_on,
            Mark::Within => false,
        };
        track.was_too_busy &= mark != Mark::Within || track.over != 0;
    }

    /// The samples that are missing to a whole window.
    pub(super) fn missing(&self) -> u32 {
        SAMPLES_PER_WINDOW - self.samples
    }

    /// What balancing works on. Nothing before a whole window was watched.
    pub(super) fn uneven(&self) -> Vec<Subject> {
        self.tracks.iter().filter(|(_, track)| track.is_on && self.missing() == 0).map(|(subject, _)| *subject).collect()
    }

    /// True if something is over its mark, however briefly.
    pub(super) fn is_any_over(&self) -> bool {
        self.tracks.values().any(|track| track.is_over)
    }

    /// Notes a step. The samples from before it must not start balancing a second time.
    pub(super) fn acted_on(&mut self, subject: Subject) {
        self.tracks.entry(subject).and_modify(|track| *track = Track { over: 0, was_too_busy: false, ..*track });
    }

    /// Notes that no step helps. For load below the start mark that ends balancing, or every later swing would find it running.
    pub(super) fn give_up(&mut self, subject: Subject, is_too_busy: bool) {
        let Some(track) = self.tracks.get_mut(&subject) else { return };
        track.is_on &= track.is_over || !subject.is_load();
        track.was_too_busy |= is_too_busy;
    }

    pub(super) fn was_too_busy(&self, subject: Subject) -> bool {
        self.tracks.get(&subject).is_some_and(|track| track.was_too_busy)
    }
}
