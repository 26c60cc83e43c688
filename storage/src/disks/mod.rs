//! The data directories of a node. Each is a complete store with a journal for each shard; a partition lives in exactly one.
//!
//! | file | owns |
//! |---|---|
//! | `roster.rs` | the file in which each directory lists all of them |
//! | `survey.rs` | decides which directories are there, new, missing or out of date; pure |
//! | `start.rs` | recovers all of them, finds the partitions, and formats new ones |
//! | `misplaced.rs`, `whereabouts.rs`, `folder.rs` | folders that an operator has moved: the steps, the decision, and the look at one |
//! | `twice.rs` | chooses between the logs that several disks have of a partition |
//! | `remains.rs` | what is left of partitions that are not open |
//! | `resting.rs` | the logs of deleted topics, which are closed while they are kept |
//! | `lives.rs` | the stamp that shows a copy from before the return of a topic id |
//! | `stores.rs`, `stats.rs` | the stores of one shard as one |
//! | `mover.rs`, `copy.rs`, `staging.rs` | the move of a partition: its steps, its files, and what a crash leaves |
//! | `passing.rs` | the way of a log from one shard to another |

mod copy;
mod folder;
mod lives;
mod misplaced;
mod mover;
mod passing;
mod remains;
mod resting;
pub mod roster;
pub(crate) mod staging;
pub mod start;
mod stats;
mod stores;
pub mod survey;
mod twice;
mod whereabouts;

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::data_dir::DataDir;
use crate::io::Poison;
use crate::space::budget::Claims;
pub use crate::space::volume::{Trouble, Volume};
pub use lives::Lives;
pub use misplaced::first_unsettled;
pub use mover::Arrival;
pub use passing::Parcel;
pub use staging::rename;
pub use stores::Stores;
use survey::{Standing, Survey};

/// All directories, shared by the shards. A disk is named by its index here; at the start, the first has the metadata log.
#[derive(Debug)]
pub struct NodeDisks {
    volumes: Vec<Arc<Volume>>,
    survey: Survey,
    metadata_disk: AtomicUsize,
    /// Partitions on each disk.
    counts: Mutex<Vec<u64>>,
    /// Bytes that moves are ahead of their rate, and when that was so.
    debt: Mutex<(f64, Duration)>,
}

impl NodeDisks {
    /// The directories as a survey has found them.
    pub fn new(survey: Survey) -> NodeDisks {
        let volumes = survey.dirs.iter().map(|(path, standing)| {
            let poison = if let Standing::Missing(why) = standing { Poison::with_cause(why) } else { Poison::new() };
            Arc::new(Volume::new(DataDir::new(path), poison, Claims::default()))
        });
        let (metadata_disk, debt) = Default::default();
        NodeDisks { volumes: volumes.collect(), counts: Mutex::new(vec![0; survey.dirs.len()]), metadata_disk, debt, survey }
    }

    /// All of them, also those that are offline.
    pub fn volumes(&self) -> &[Arc<Volume>] {
        &self.volumes
    }

    /// Whether there is more than one.
    pub fn are_several(&self) -> bool {
        self.volumes.len() > 1
    }

    /// Whether there are several, and one of them answers.
    pub fn can_do_without_one(&self) -> bool {
        self.are_several() && self.volumes.iter().any(|volume| volume.trouble() <= Some(Trouble::Full))
    }

    /// The one that has the metadata log now.
    pub fn metadata_disk(&self) -> usize {
        self.metadata_disk.load(Relaxed)
    }

    /// Notes a move of the metadata log, once the roster on that disk says so.
    pub fn set_metadata_disk(&self, disk: usize) {
        self.metadata_disk.store(disk, Relaxed);
    }

    /// The one that the node began with. Without it, the first.
    pub fn original(&self) -> &Volume {
        &self.volumes[self.survey.dirs.iter().position(|(_, standing)| matches!(standing, Standing::Known { id: 0, .. })).unwrap_or(0)]
    }

    /// The newest list that the start has found.
    pub fn roster_at_start(&self) -> Option<&roster::Roster> {
        self.survey.roster.as_ref()
    }

    /// The first one that is offline.
    pub fn offline(&self) -> Option<usize> {
        self.volumes.iter().position(|volume| volume.poison.is_poisoned())
    }

    /// Chooses the disk of a new partition and counts it there. Disks get partitions in proportion to their free space.
    fn place(&self, wish: Option<usize>) -> usize {
        let mut counts = self.counts();
        let rank = |disk: &usize| {
            let volume = &self.volumes[*disk];
            let room = std::cmp::Reverse(volume.space().free / (counts[*disk] + 1));
            (volume.trouble(), volume.is_cordoned(), wish != Some(*disk), room, counts[*disk])
        };
        let disk = (0..self.volumes.len()).min_by_key(rank).expect("a node has a data directory");
        counts[disk] += 1;
        disk
    }

    fn counts(&self) -> MutexGuard<'_, Vec<u64>> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes `bytes` of the rate that all moves share, or says for how many seconds that is used up.
    fn take_rate(&self, bytes: u64, bytes_per_second: u64, now: Duration) -> Result<(), f64> {
        let (mut debt, rate) = (self.debt.lock().unwrap_or_else(PoisonError::into_inner), bytes_per_second.max(1) as f64);
        let left = debt.0 - now.saturating_sub(debt.1).as_secs_f64() * rate;
        *debt = (if left > 0.0 { left } else { bytes as f64 }, now);
        if left > 0.0 { Err(left / rate) } else { Ok(()) }
    }
}
