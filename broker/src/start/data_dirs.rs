//! Looks at the directories of `log.dirs` and locks them, before the shards start. `storage/src/disks/survey.rs` decides what they are.

use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use coreline_dataplane::error::{Fatal, judge_storage};
use coreline_dataplane::{sandbox, time};
use coreline_metadata::config::Config;
use coreline_storage::StorageError;
use coreline_storage::data_dir::{DataDir, DataDirLock};
use coreline_storage::disks::NodeDisks;
use coreline_storage::disks::roster::Roster;
use coreline_storage::disks::start::OpenDisks;
use coreline_storage::disks::survey::{Found, Standing, Survey};
use coreline_storage::io::{Device, DirectDisk, Disk, OfflineDisk};
use futures_lite::future::block_on;
use nix::sys::signal::{SigSet, SigmaskHow};

use super::preflight::{data_dir, named_files};
use crate::cluster::node_file::NodeFile;

/// One of several disks that has not answered after this time is left out of a start.
const ANSWERS_WITHIN: Duration = Duration::from_secs(20);
/// Threads of each of several disks for calls of the file system: so many, and one more for every so many shards.
const THREADS: (usize, usize) = (4, 16);

/// The directories of this process.
pub(super) struct DataDirs {
    pub(super) node: Arc<NodeDisks>,
    /// Whether the kernel reports page cache residency for all further ones.
    pub(super) reports_residency: bool,
    /// Empty with one directory.
    devices: Vec<Arc<Device>>,
    locks: Vec<DataDirLock>,
}

impl DataDirs {
    /// Finds out what they are. Nothing is created yet.
    pub(super) fn find(config: &Config) -> Result<DataDirs, Fatal> {
        let node = Arc::new(NodeDisks::new(survey(config, |path| data_dir::prepare_checked(path).map(drop))?));
        Ok(DataDirs { node, reports_residency: true, devices: Vec::new(), locks: Vec::new() })
    }

    /// The one with the metadata log.
    pub(super) fn first(&self) -> &Path {
        self.node.volumes()[0].dir.root()
    }

    /// Holds them until this is dropped. The caller has prepared the first.
    pub(super) fn take(mut self, config: &Config, shards: usize) -> Result<Arc<DataDirs>, Fatal> {
        for (index, volume) in self.node.volumes().iter().enumerate() {
            if self.node.are_several() {
                let device = without_signals(|| Device::start(index, THREADS.0 + shards / THREADS.1));
                self.devices.push(device.map_err(|error| Fatal::new(format!("cannot start the threads of a disk: {error}")))?);
            }
            if volume.poison.is_poisoned() {
                coreline_dataplane::shard::node::disks::log_offline(volume);
                continue;
            }
            if index > 0 {
                data_dir::check_use(volume.dir.root())?;
                data_dir::check_content(volume.dir.root(), &named_files::in_data_dir(config), false)?;
                self.reports_residency &= data_dir::prepare_checked(volume.dir.root())?;
            }
            self.locks.push(volume.dir.lock().map_err(|error| judge_storage(&error))?);
        }
        Ok(Arc::new(self))
    }

    /// Opens them on the calling shard.
    pub(super) async fn open(&self, memory_dir: Option<PathBuf>) -> Result<OpenDisks<DirectDisk>, StorageError> {
        let mut open = OpenDisks { node: Arc::clone(&self.node), disks: vec![None; self.node.volumes().len()] };
        for (index, volume) in self.node.volumes().iter().enumerate().filter(|(_, volume)| !volume.poison.is_poisoned()) {
            let Some(disk) = open.judge(index, DirectDisk::open(volume.dir.root()).await.map_err(StorageError::from))? else { continue };
            if let Some(dir) = &memory_dir {
                disk.set_memory_dir(dir.clone());
            }
            if let Some(device) = self.devices.get(index) {
                disk.set_device(Arc::clone(device));
            }
            open.disks[index] = Some(disk);
        }
        Ok(open)
    }
}

/// The checks of a start without writing anything. A directory that would be offline fails them too.
pub(super) fn inspect(config: &Config) -> Result<(), Fatal> {
    survey(config, data_dir::inspect_checked)?.dirs.iter().try_for_each(|(path, standing)| match standing {
        Standing::Missing(why) => Err(Fatal::new(format!("the data directory {} would be offline: {why}", path.display()))),
        Standing::New | Standing::Known { .. } => data_dir::inspect(path, &named_files::in_data_dir(config)),
    })
}

/// `try_out` is called for those that are formatted.
pub(super) fn survey(config: &Config, try_out: fn(&Path) -> Result<(), Fatal>) -> Result<Survey, Fatal> {
    let (paths, is_clustered) = (config.data_dirs(), config.is_clustered());
    if let [only] = &paths[..] {
        // Without a usable identity, the start itself says what is wrong.
        let found = block_on(look(&OfflineDisk, only, is_clustered)).unwrap_or(Found::Empty);
        return Survey::of(&[(only.clone(), found)]).map_err(Fatal::new);
    }
    let ask = |path: &PathBuf| {
        let (path, (answer, answered)) = (path.clone(), mpsc::channel());
        let looking = move || {
            let found = block_on(look(&OfflineDisk, &path, is_clustered)).map_err(|error| judge_storage(&error));
            let found = found.and_then(|found| if matches!(found, Found::Empty) { Ok(found) } else { try_out(&path).map(|()| found) });
            let found = found.unwrap_or_else(|fatal| Found::Unusable(sandbox::explain(&fatal.sentence)));
            drop(answer.send((found, named_files::resolved(&path))));
        };
        without_signals(|| std::thread::Builder::new().name("disk-check".into()).spawn(looking)).map(|_| answered)
    };
    let asked =
        paths.iter().map(ask).collect::<Result<Vec<_>, _>>().map_err(|error| Fatal::new(format!("cannot start a thread: {error}")))?;
    let (deadline, mut all, mut places) = (time::now() + ANSWERS_WITHIN, Vec::new(), Vec::<(PathBuf, &PathBuf)>::new());
    for (path, answered) in paths.iter().zip(asked) {
        let silent = |_| (Found::Unusable(format!("the disk of {} has not answered for {ANSWERS_WITHIN:?}", path.display())), None);
        let (found, place) = answered.recv_timeout(deadline.saturating_duration_since(time::now())).unwrap_or_else(silent);
        let place = place.unwrap_or_else(|| path.clone());
        if let Some((_, other)) = places.iter().find(|(other, _)| other.starts_with(&place) || place.starts_with(other)) {
            return Err(Fatal::new(format!(
                "log.dirs: {} and {} are the same directory, or one is inside the other",
                other.display(),
                path.display()
            )));
        }
        places.push((place, path));
        all.push((path.clone(), found));
    }
    Survey::of(&all).map_err(Fatal::new)
}

/// Starts threads that leave all signals to the one that will wait for them. Otherwise SIGTERM would end the process at once.
pub(super) fn without_signals<T>(start: impl FnOnce() -> std::io::Result<T>) -> std::io::Result<T> {
    let before = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let started = start();
    before.thread_set_mask()?;
    started
}

/// Reads what is at a path. The error is one of its identity.
pub(super) async fn look<D: Disk>(disk: &D, path: &Path, is_clustered: bool) -> Result<Found, StorageError> {
    let dir = DataDir::new(path);
    let Some(meta) = dir.read_meta(disk).await? else { return Ok(Found::Empty) };
    let is_of_cluster = is_clustered && matches!(NodeFile::read(disk, &dir).await, Ok(Some(_)));
    let roster = Roster::read(disk, &dir, &meta).await.map_err(|error| judge_storage(&error).sentence);
    Ok(roster.map_or_else(Found::Unusable, |roster| Found::Formatted { roster, is_of_cluster }))
}

/// For a tool that was given this directory: where the metadata log was last seen, if it is in another one.
pub(super) fn metadata_elsewhere(path: &Path) -> Option<String> {
    let Ok(Found::Formatted { mut roster, .. }) = block_on(look(&OfflineDisk, path, false)) else { return None };
    (!roster.has_metadata()).then(|| roster.members.swap_remove(0).path)
}
