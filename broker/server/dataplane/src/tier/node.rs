//! `NodeTier`: what the shards of a node share of tiered storage, and the check of its settings at the start.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use coreline_storage::cleaner::pace::Work;
use coreline_tier::library::Library;
use coreline_tier::name::Folder;
use coreline_tier::objects::{Address, Objects};
use coreline_tier::report::SUSPECTS_MAX;
use coreline_wire::TopicPartition;
use coreline_wire::ids::Offset;

use super::shared_disk;
use super::threads::{Threads, UPLOADERS, UPLOADERS_MAX};
use crate::config::{Config, tiering};
use crate::runtime::simulation;
use crate::time;

/// Unused allowance of a rate counts for this long.
const BURST_US: u64 = 100_000;

thread_local! {
    /// By address; the empty one stands for all others.
    static SIMULATED: RefCell<BTreeMap<String, Arc<dyn Objects>>> = const { RefCell::new(BTreeMap::new()) };
}

/// See the head of the file.
pub struct NodeTier {
    /// Where the store is.
    pub address: Address,
    /// `remote.log.storage.lease.ms`.
    pub lease_period: Duration,
    /// The memory of uploads.
    pub buffers: super::buffers::Buffers,
    pub(super) library: Arc<Library>,
    pub(super) threads: Threads,
    /// Bytes of the extents that the shards have in memory or are reading.
    pub(super) cached_bytes: Arc<AtomicU64>,
    uploads: AtomicUsize,
    /// Most uploads at a time, by `remote.log.storage.uploads.max`.
    pub uploads_max: usize,
    /// Of uploads and of reads.
    rates: Mutex<[Rate; 2]>,
    outage: Mutex<Option<String>>,
    /// The bytes that were not uploaded at the first look during an outage, with its time.
    backlog: Mutex<Option<(u64, Instant)>>,
    has_seen_store: AtomicBool,
    is_original: AtomicBool,
    sight: Mutex<Sight>,
    /// See [`NodeTier::suspect`].
    suspects: Mutex<BTreeSet<(TopicPartition, Offset)>>,
}

/// What the looks at the marker say about the content of the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sight {
    /// Its last answer showed that it is this cluster's.
    pub is_own: bool,
    /// It has not answered since, for some looks.
    pub is_silent: bool,
    /// Counts the times that it has stopped being so. What a replica has seen in the store holds only while this stays the same.
    pub doubts: u64,
}

/// One of the node's uploads, which bound their memory.
pub(crate) struct UploadSlot<'a>(&'a NodeTier);

/// Gives the brokers that this thread's simulation starts a store, whatever their settings name.
pub fn simulate_store(objects: Option<Arc<dyn Objects>>) {
    SIMULATED.set(objects.map(|objects| (String::new(), objects)).into_iter().collect());
}

/// After [`simulate_store`]: gives another store to those with this address.
pub fn simulate_other_store(url: &str, objects: Arc<dyn Objects>) {
    SIMULATED.with_borrow_mut(|all| all.insert(url.to_owned(), objects));
}

impl NodeTier {
    /// Checks the settings without asking the store. `None` if tiered storage is off.
    ///
    /// # Errors
    /// A sentence that begins with the setting.
    pub fn open(config: &Config) -> Result<Option<Arc<NodeTier>>, String> {
        let Some(address) = tiering::address(config) else {
            if config.remote_log_storage_system_enable || !config.remote_log_storage_url.is_empty() {
                tracing::warn!("tiered storage is off: it needs both remote.log.storage.system.enable=true and remote.log.storage.url");
            }
            return Ok(None);
        };
        let pacer = shared_disk::pacer(address.directory().map(Path::to_owned).unwrap_or_default(), config.data_dirs());
        let simulated = SIMULATED.with_borrow(|all| all.get(&address.url).or(all.get("")).cloned());
        let objects = match simulated.filter(|_| simulation::is_running()) {
            Some(simulated) => simulated,
            None => check_place(config, &address)
                .and_then(|()| address.open_paced(pacer))
                .map_err(|why| format!("remote.log.storage.url: {why}"))?,
        };
        Ok(Some(Arc::new(NodeTier {
            address,
            lease_period: Duration::from_millis(config.remote_log_storage_lease_ms.unsigned_abs()),
            library: Arc::new(Library::new(objects)),
            buffers: Default::default(),
            threads: Threads::default(),
            cached_bytes: Arc::default(),
            uploads: AtomicUsize::new(0),
            uploads_max: uploads_max(config),
            rates: Mutex::default(),
            outage: Mutex::default(),
            backlog: Mutex::default(),
            has_seen_store: AtomicBool::new(false),
            is_original: AtomicBool::new(false),
            sight: Mutex::default(),
            suspects: Mutex::default(),
        })))
    }

    /// Why the store cannot be used, or must only be read.
    pub fn outage(&self) -> Option<String> {
        self.outage.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Notes the last look at the marker.
    pub(super) fn set_outage(&self, outage: Option<String>) {
        self.has_seen_store.fetch_or(outage.is_none(), Relaxed);
        let before = std::mem::replace(&mut *self.outage.lock().unwrap_or_else(PoisonError::into_inner), outage.clone());
        match outage {
            Some(why) if before.is_none() => tracing::error!("tiered storage: {why}. Records stay on the disks meanwhile"),
            None if before.is_some() => {
                self.backlog.lock().unwrap_or_else(PoisonError::into_inner).take();
                tracing::info!("tiered storage works again");
            }
            _ => {}
        }
    }

    /// How fast the bytes that are not uploaded have grown since the first call in this outage; `None` if that cannot be told yet.
    pub fn growth(&self, pending_bytes: u64) -> Option<u64> {
        let mut backlog = self.backlog.lock().unwrap_or_else(PoisonError::into_inner);
        self.outage()?;
        let (before, since) = *backlog.get_or_insert((pending_bytes, time::now()));
        pending_bytes.saturating_sub(before).checked_div((time::now() - since).as_secs())
    }

    /// No topic needs the store any more.
    pub(super) fn forget_outage(&self) {
        self.outage.lock().unwrap_or_else(PoisonError::into_inner).take();
    }

    /// See [`Sight`].
    pub fn sight(&self) -> Sight {
        *self.sight.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The store has answered.
    pub(super) fn note_answer(&self, is_own: bool) {
        let mut sight = self.sight.lock().unwrap_or_else(PoisonError::into_inner);
        *sight = Sight { is_own, is_silent: false, doubts: sight.doubts + u64::from(sight.is_own && !is_own) };
    }

    pub(super) fn note_silence(&self) {
        self.sight.lock().unwrap_or_else(PoisonError::into_inner).is_silent = true;
    }

    /// The store without the indexes in memory.
    pub fn afresh(&self) -> Arc<Library> {
        Arc::new(self.library.afresh())
    }

    /// Drops the indexes of a folder from memory.
    pub fn forget(&self, folder: Folder) {
        self.library.forget(folder);
    }

    /// Asks the shard of a partition to read the pack with this offset. Beyond a bound, earlier requests are dropped.
    pub fn suspect(&self, partition: TopicPartition, offset: Offset) {
        let mut suspects = self.suspects.lock().unwrap_or_else(PoisonError::into_inner);
        if suspects.len() >= SUSPECTS_MAX {
            suspects.pop_first();
        }
        suspects.insert((partition, offset));
    }

    /// Takes those that concern a shard.
    pub(crate) fn take_suspects(&self, is_own: impl Fn(TopicPartition) -> bool) -> Vec<(TopicPartition, Offset)> {
        self.suspects.lock().unwrap_or_else(PoisonError::into_inner).extract_if(.., |(partition, _)| is_own(*partition)).collect()
    }

    /// True once this process has seen that the store is the one with the uploaded records.
    pub(crate) fn has_seen_store(&self) -> bool {
        self.has_seen_store.load(Relaxed)
    }

    /// True if uploads may be tried.
    pub(crate) fn may_upload(&self) -> bool {
        self.has_seen_store() && self.outage().is_none()
    }

    /// True if this node cannot be of a copy whose original runs, and the store works.
    pub fn may_remove(&self) -> bool {
        self.is_original() && self.may_upload()
    }

    pub(super) fn is_original(&self) -> bool {
        self.is_original.load(Relaxed)
    }

    pub(super) fn prove_original(&self) {
        self.is_original.store(true, Relaxed);
    }

    /// One of the usual slots, unless all are taken.
    pub(crate) fn take_upload_slot(&self) -> Option<UploadSlot<'_>> {
        self.take_slot_of(UPLOADERS)
    }

    /// The same for an upload that has waited long, because the store is slower than the producers.
    pub(super) fn take_further_slot(&self) -> Option<UploadSlot<'_>> {
        self.take_slot_of(self.uploads_max)
    }

    fn take_slot_of(&self, slots: usize) -> Option<UploadSlot<'_>> {
        self.uploads.fetch_update(Relaxed, Relaxed, |taken| (taken < slots).then_some(taken + 1)).ok().map(|_| UploadSlot(self))
    }

    /// Counts bytes against a rate, and says how long they have to wait.
    pub(super) fn take_rate(&self, work: Work, bytes: u64, bytes_per_s: u64, now_us: u64) -> Duration {
        self.rates.lock().unwrap_or_else(PoisonError::into_inner)[usize::from(work != Work::Upload)].take(bytes, bytes_per_s, now_us)
    }
}

/// What a limit has let through.
#[derive(Clone, Copy, Debug, Default)]
struct Rate {
    bytes_per_s: u64,
    /// When the bytes so far have fitted it, in microseconds.
    until_us: u64,
}

impl Rate {
    fn take(&mut self, bytes: u64, bytes_per_s: u64, now_us: u64) -> Duration {
        // A debt ends with the limit that it was computed from.
        let before_us = if self.bytes_per_s == bytes_per_s { self.until_us } else { 0 };
        let cost_us = bytes * 1_000_000 / bytes_per_s.max(1);
        *self = Rate { bytes_per_s, until_us: before_us.max(now_us.saturating_sub(BURST_US)) + cost_us };
        Duration::from_micros(before_us.saturating_sub(now_us))
    }
}

impl Drop for UploadSlot<'_> {
    fn drop(&mut self) {
        self.0.uploads.fetch_sub(1, Relaxed);
    }
}

/// The default follows `tail.memory.bytes`, which is lowered on a node with little memory.
fn uploads_max(config: &Config) -> usize {
    const TAIL_BYTES_PER_UPLOAD: i64 = 20 << 20;
    const DEFAULT_MAX: i64 = 12;
    let by_memory = (config.tail_memory_bytes / TAIL_BYTES_PER_UPLOAD).min(DEFAULT_MAX);
    let wanted = config.remote_log_storage_uploads_max.map_or(by_memory, i64::from);
    usize::try_from(wanted).unwrap_or(0).clamp(UPLOADERS, UPLOADERS_MAX)
}

/// A store inside a data directory would be lost with the disk that it is to relieve.
fn check_place(config: &Config, address: &Address) -> Result<(), String> {
    let Some(store) = address.directory() else { return Ok(()) };
    let real = |path: &Path| {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let existing = path.ancestors().find_map(|above| Some(above.canonicalize().ok()?.join(path.strip_prefix(above).ok()?)));
        existing.unwrap_or(path)
    };
    match config.data_dirs().iter().find(|dir| real(store).starts_with(real(dir))) {
        Some(dir) => Err(format!("{} lies inside the data directory {}", store.display(), dir.display())),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_debt_ends_with_its_limit() {
        let mut rate = Rate::default();
        let waits = [1_000, 1_000, 1_000, 2_000, 2_000].map(|limit| rate.take(10_000, limit, 0).as_secs());
        assert_eq!(waits, [0, 10, 20, 0, 5]);
    }

    #[test]
    fn a_node_with_little_memory_has_few_uploads() {
        let of = |settings: &[&str]| uploads_max(&Config::with(settings).unwrap());
        assert_eq!([of(&[]), of(&["tail.memory.bytes=16777216"]), of(&["remote.log.storage.uploads.max=40"])], [12, 2, 40]);
    }
}
