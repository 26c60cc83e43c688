//! `Stores`: the stores of one shard, one on each disk, and which of them has which partition. Appends and reads do not pass here.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use coreline_wire::ids::{LeaderEpoch, Offset, TopicPartition};
use futures_util::future::join_all;
use futures_util::lock::Mutex;

use super::mover::Moves;
use super::remains::{Remains, Trace};
use super::start::{Inventory, OpenDisks};
use super::survey::Survey;
use super::{NodeDisks, Trouble, stats};
use crate::cleaner::setbacks::Setback;
use crate::config::{LogConfig, StoreConfig};
use crate::data_dir::JournalId;
use crate::data_dir::tails::Tail;
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::log::{KeepError, Log, ReadError};
use crate::store::{Store, StoreStats};

/// Methods with the names of those of [`Store`] do the same, on the partition's disk. Clones share it.
#[derive(Clone)]
pub struct Stores<D: Disk>(pub(super) Rc<Parts<D>>);

pub(super) struct Parts<D: Disk> {
    pub(super) node: Arc<NodeDisks>,
    stores: Vec<Option<Store<D>>>,
    /// Empty on a node with one disk.
    homes: RefCell<BTreeMap<TopicPartition, usize>>,
    pub(super) moves: Moves,
    pub(super) remains: Remains,
    /// The logs that are to rest and are still open.
    pub(super) closing: RefCell<BTreeSet<TopicPartition>>,
    /// The position with which this shard has stamped all directories.
    pub(super) stamped: Mutex<u64>,
}

impl<D: Disk> From<Store<D>> for Stores<D> {
    fn from(store: Store<D>) -> Stores<D> {
        let volume = store.logs().volume.clone();
        let node = NodeDisks::new(Survey::single(volume.dir.root().to_owned()));
        Stores::new(Arc::new(NodeDisks { volumes: vec![volume], ..node }), vec![Some(store)])
    }
}

impl<D: Disk> Stores<D> {
    fn new(node: Arc<NodeDisks>, stores: Vec<Option<Store<D>>>) -> Stores<D> {
        let (homes, moves, remains, closing, stamped) = Default::default();
        Stores(Rc::new(Parts { node, stores, homes, moves, remains, closing, stamped }))
    }

    /// Opens the stores of a shard, which share the memory of `config`. `spare` names its journal on a disk that has none for it yet.
    /// [`Stores::end_start`] follows when the shard has opened its logs.
    pub async fn open(
        disks: &OpenDisks<D>,
        all: &Inventory,
        (shard, spare): (usize, JournalId),
        config: &StoreConfig,
        owns: impl Fn(TopicPartition) -> bool,
    ) -> StorageResult<Stores<D>> {
        let (node, mut stores) = (&disks.node, vec![None; disks.disks.len()]);
        let open = async |(index, disk, _): (usize, &D, _)| {
            let journal = all.stores.get(&index).and_then(|(journals, _)| journals.get(shard).copied()).unwrap_or(spare);
            (index, Store::open_on(disk.clone(), node.volumes[index].clone(), journal, config.for_one_of(node.volumes.len())).await)
        };
        for (index, opened) in join_all(disks.online().map(open)).await {
            let Some(store) = disks.judge(index, opened)? else { continue };
            store.know_segments(all.stores.get(&index).map(|(_, segments)| segments.clone()));
            let surplus = Vec::from_iter(all.surplus.iter().filter(|(tp, at)| *at == index && owns(*tp)).map(|(tp, _)| *tp));
            for &tp in &surplus {
                store.give_up_log(tp).await?;
            }
            if !surplus.is_empty() {
                // At once, or the old entry would count again for a folder that is moved back after a crash.
                match store.checkpoints().save_departures(&surplus).await {
                    // The next checkpoint has them too.
                    Err(error) if error.is_disk_full() => {}
                    saved => drop(disks.judge(index, saved)?),
                }
            }
            stores[index] = Some(store);
        }
        let stores = Stores::new(node.clone(), stores);
        let unknown = BTreeSet::from_iter(&all.report.unknown);
        for (&tp, home) in all.homes.iter().filter(|(tp, _)| owns(**tp)) {
            let is_in_table = all.stores.get(home).is_some_and(|(_, segments)| segments.contains_key(&tp));
            let trace = match all.fenced.get(&tp) {
                Some(why) => Trace::Fenced(why.clone()),
                None if is_in_table || unknown.contains(&tp) => Trace::Unopened,
                None => Trace::Foreign,
            };
            stores.0.remains.note(tp, trace);
            stores.0.remains.note_old(tp);
        }
        if node.are_several() {
            all.homes.iter().filter(|(tp, _)| owns(**tp)).for_each(|(tp, disk)| stores.set_home(*tp, Some(*disk)));
            all.unfinished.iter().filter(|(tp, _)| owns(*tp)).for_each(|(tp, disk)| stores.0.moves.wish(*tp, Some(*disk)));
        }
        Ok(stores)
    }

    /// Forgets what recovery has seen; see [`Store::know_segments`].
    pub fn end_start(&self) {
        self.each().for_each(|(_, store)| store.know_segments(None));
    }

    /// The disks of the node.
    pub fn node(&self) -> &Arc<NodeDisks> {
        &self.0.node
    }

    /// The store on the disk that had the metadata log at the start.
    pub fn first(&self) -> &Store<D> {
        self.0.stores[0].as_ref().expect("no shard starts without its first store")
    }

    /// Brings [`Volume::space`](super::Volume::space) of the first disk up to date. After an error it stays as it was.
    pub async fn look_at_space(&self) {
        let logs = self.first().logs();
        if let Ok(space) = logs.disk.space().await {
            logs.volume.note_space(space);
        }
    }

    /// Brings [`Volume::tails`](super::Volume::tails) of the working disks up to date. After an error they stay as they were.
    pub async fn look_at_tails(&self) {
        for (disk, store) in self.each().filter(|(_, store)| !store.logs().poison.is_poisoned()) {
            let logs = store.logs();
            drop(self.unless_lost(disk, logs.volume.tails.review(&logs.disk, &logs.dir)).await);
        }
    }

    /// The stores that were opened, with their disks.
    pub fn each(&self) -> impl Iterator<Item = (usize, &Store<D>)> {
        self.0.stores.iter().enumerate().filter_map(|(disk, store)| Some((disk, store.as_ref()?)))
    }

    /// The disk of a partition; `None` before it has one.
    pub fn home(&self, tp: TopicPartition) -> Option<usize> {
        if self.0.node.are_several() { self.0.homes.borrow().get(&tp).copied() } else { Some(0) }
    }

    /// On a node with several disks: what is wrong with that of a partition.
    pub fn trouble_of(&self, tp: TopicPartition) -> Option<Trouble> {
        self.0.node.volumes[*self.0.homes.borrow().get(&tp)?].trouble()
    }

    /// The same for all partitions.
    pub fn troubled(&self) -> BTreeMap<TopicPartition, Trouble> {
        if self.0.node.volumes.iter().all(|volume| volume.trouble().is_none()) {
            return BTreeMap::new();
        }
        let (homes, arriving) = (self.0.homes.borrow(), self.0.moves.arriving.get());
        let all = homes.iter().map(|(tp, disk)| (*tp, *disk)).chain(arriving);
        all.filter_map(|(tp, disk)| Some((tp, self.0.node.volumes[disk].trouble()?))).collect()
    }

    pub(super) fn set_home(&self, tp: TopicPartition, home: Option<usize>) {
        let (mut homes, mut counts) = (self.0.homes.borrow_mut(), self.0.node.counts());
        if let Some(before) = homes.remove(&tp) {
            counts[before] -= 1;
        }
        if let Some(disk) = home {
            counts[disk] += 1;
            homes.insert(tp, disk);
        }
    }

    fn home_or_new(&self, tp: TopicPartition) -> usize {
        self.home(tp).unwrap_or_else(|| *self.0.homes.borrow_mut().entry(tp).or_insert(self.0.node.place(self.0.moves.take_hint(tp))))
    }

    /// The store of a disk that works.
    pub(super) fn working(&self, disk: usize) -> StorageResult<&Store<D>> {
        self.0.node.volumes[disk].check()?;
        self.0.stores[disk].as_ref().ok_or(StorageError::Closed)
    }

    /// The store that has a partition.
    pub fn of(&self, tp: TopicPartition) -> Option<&Store<D>> {
        self.0.stores[self.home(tp)?].as_ref()
    }

    /// Runs `work`, and drops it if this disk is one of several and goes offline or hangs first.
    pub async fn unless_lost<T>(&self, disk: usize, work: impl Future<Output = T>) -> StorageResult<T> {
        if !self.0.node.are_several() {
            return Ok(work.await);
        }
        self.0.node.volumes[disk].unless_lost(&self.first().logs().disk, work).await
    }

    /// A new log goes to the disk with the most room for it.
    pub async fn open_log_unloaded(&self, tp: TopicPartition, config: LogConfig) -> StorageResult<Log<D>> {
        self.0.closing.borrow_mut().remove(&tp);
        self.of(tp).inspect(|store| store.recall(tp));
        let trace = self.0.remains.of(tp);
        match &trace {
            // Otherwise a start would apply the journal entries of the earlier log to this one.
            Some(Trace::Removed | Trace::Voided) => return Box::pin(self.renew_log(tp, config)).await,
            Some(Trace::Fenced(why)) => {
                let dir = &self.0.node.volumes[self.home_or_new(tp)].dir;
                return Err(StorageError::corrupt(&dir.partition(tp), None, why));
            }
            Some(Trace::Unopened | Trace::Foreign | Trace::Unreadable(_)) | None => {}
        }
        let (last_epoch, is_lone) = (self.saved_epoch(tp).unwrap_or(LeaderEpoch::NONE), self.has_lone_records(tp));
        let opened = self.open_on_its_disk(tp, config).await;
        match (&opened, trace) {
            (Ok(_), _) => self.0.remains.forget(tp),
            // A damaged replica is removed once its leader has all records. Nobody can tell that of those with `acks=1`.
            (Err(_), Some(Trace::Unopened)) if !is_lone && !self.is_linked(tp).await => {
                self.0.remains.note(tp, Trace::Unreadable(last_epoch))
            }
            (Err(_), Some(Trace::Unopened)) => self.0.remains.note(tp, Trace::Foreign),
            (Err(_), _) => {}
        }
        opened
    }

    async fn is_linked(&self, tp: TopicPartition) -> bool {
        let Some(logs) = self.of(tp).filter(|_| self.trouble_of(tp) <= Some(Trouble::Full)).map(Store::logs) else { return false };
        logs.disk.resolve(&logs.dir.partition(tp)).await.is_ok_and(|found| found.is_link)
    }

    async fn open_on_its_disk(&self, tp: TopicPartition, config: LogConfig) -> StorageResult<Log<D>> {
        let is_new = self.home(tp).is_none();
        loop {
            let disk = self.home_or_new(tp);
            match self.unless_lost(disk, self.working(disk)?.open_log_unloaded(tp, config.clone())).await? {
                Err(error) if is_new && self.0.node.volumes[disk].note_error(&error) => self.set_home(tp, None),
                opened => return opened,
            }
        }
    }

    /// The open log of a partition.
    pub fn log(&self, tp: TopicPartition) -> Option<Log<D>> {
        self.of(tp)?.log(tp)
    }

    /// Whether a checkpoint knows a log that was not opened since the start.
    pub fn has_saved(&self, tp: TopicPartition) -> bool {
        self.of(tp).is_some_and(|store| store.has_saved(tp))
    }

    /// The leader epoch of the last batch of such a log.
    pub fn saved_epoch(&self, tp: TopicPartition) -> Option<LeaderEpoch> {
        self.of(tp)?.saved_epoch(tp)
    }

    /// Whether a log that is not open may have acknowledged records above its high watermark.
    pub fn has_lone_records(&self, tp: TopicPartition) -> bool {
        self.of(tp).is_some_and(|store| store.has_lone_records(tp))
    }

    /// Files on a disk that is offline stay until a start finds them.
    pub async fn delete_log(&self, tp: TopicPartition) -> StorageResult<()> {
        if matches!(self.0.remains.of(tp), Some(Trace::Fenced(_))) {
            // Several disks may have a part of it.
            for (_, store) in self.each().filter(|(disk, _)| self.home(tp) != Some(*disk)) {
                store.delete_log(tp).await?;
            }
        }
        let Some(store) = self.forget(tp) else { return Ok(()) };
        store.delete_log(tp).await
    }

    /// The same for a partition that lives on elsewhere.
    pub async fn give_up_log(&self, tp: TopicPartition) -> StorageResult<()> {
        self.end_move(tp).await;
        if self.0.remains.of(tp) != Some(Trace::Unopened) {
            self.keep_unproven(tp, "is not known as a replica of this node").await?;
        }
        let Some(store) = self.forget(tp) else { return Ok(()) };
        store.give_up_log(tp).await
    }

    fn forget(&self, tp: TopicPartition) -> Option<&Store<D>> {
        let store = self.of(tp);
        if self.each().any(|(_, store)| store.has_saved(tp)) {
            self.0.remains.note_old(tp);
        }
        self.0.moves.wish(tp, None);
        self.set_home(tp, None);
        self.0.remains.note(tp, Trace::Removed);
        store
    }

    /// Opens an empty log in place of an earlier one, durably. If the disk of that is offline, on another one.
    pub async fn renew_log(&self, tp: TopicPartition, config: LogConfig) -> StorageResult<Log<D>> {
        self.end_move(tp).await;
        self.keep_unproven(tp, "is not served, and the replica begins anew").await?;
        if self.trouble_of(tp) == Some(Trouble::Offline) {
            self.set_home(tp, None);
        }
        self.0.remains.forget(tp);
        self.0.closing.borrow_mut().remove(&tp);
        let renewed = async { self.working(self.home_or_new(tp))?.renew_log(tp, config).await };
        renewed.await.inspect_err(|_| self.0.remains.note(tp, Trace::Removed))
    }

    /// With one write on each disk. The failure of one of several disks is the answer for its logs alone.
    pub async fn delete_records_of_many(&self, moves: &[(&Log<D>, Offset)]) -> StorageResult<Vec<Result<Offset, ReadError>>> {
        if !self.0.node.are_several() {
            return self.first().delete_records_of_many(moves).await;
        }
        let on_disk = async |(disk, store): (usize, &Store<D>)| {
            let is_here = |log: &Log<D>| log.current().store().is_ok_and(|own| Rc::ptr_eq(&own, store.logs()));
            let (places, own): (Vec<_>, Vec<_>) = moves.iter().copied().enumerate().filter(|(_, (log, _))| is_here(log)).unzip();
            let done = async { if own.is_empty() { Ok(Vec::new()) } else { self.working(disk)?.delete_records_of_many(&own).await } };
            let for_each = |error: StorageError| own.iter().map(|_| Err(error.repeated(store.logs().dir.root()).into())).collect();
            places.into_iter().zip(done.await.unwrap_or_else(for_each))
        };
        let mut answers: BTreeMap<_, _> = join_all(self.each().map(on_disk)).await.into_iter().flatten().collect();
        Ok((0..moves.len()).map(|place| answers.remove(&place).unwrap_or(Err(StorageError::Closed.into()))).collect())
    }

    /// Also ends moves; the next start begins them again.
    pub fn stop_cleaning(&self) {
        self.0.moves.stop();
        self.each().for_each(|(_, store)| store.stop_cleaning());
    }

    /// True if that holds for any disk.
    pub fn copies_reads(&self) -> bool {
        self.each().any(|(_, store)| store.copies_reads())
    }

    /// Of the disks that work.
    pub fn damaged_logs(&self) -> BTreeSet<TopicPartition> {
        self.each().filter(|(_, store)| !store.logs().poison.is_poisoned()).flat_map(|(_, store)| store.damaged_logs()).collect()
    }

    /// Of the disks that work.
    pub fn setbacks(&self) -> Vec<Setback> {
        self.each().filter(|(_, store)| !store.logs().poison.is_poisoned()).flat_map(|(_, store)| store.setbacks()).collect()
    }

    /// True if that holds for any disk that works.
    pub fn is_pressed(&self) -> bool {
        self.each().any(|(_, store)| store.is_pressed() && store.logs().volume.trouble() <= Some(Trouble::Full))
    }

    /// Of all disks together.
    pub fn stats(&self) -> StoreStats {
        self.each().skip(1).map(|(_, store)| store.stats()).fold(self.first().stats(), stats::add)
    }

    /// Writes batches to `lost/tails/` of the first disk that works, unless that has them or would exceed `folder_bytes_max`.
    pub async fn keep_batches(&self, topic: &str, tail: Tail, batches: &[u8], folder_bytes_max: u64) -> Result<(), KeepError> {
        self.keeper()?.logs().keep_batches(topic, tail, batches, folder_bytes_max).await
    }

    /// What [`Self::keep_batches`] can still write.
    pub async fn room_to_keep(&self, folder_bytes_max: u64) -> Result<coreline_wire::message::standby::Room, StorageError> {
        self.keeper()?.logs().room_to_keep(folder_bytes_max).await
    }

    fn keeper(&self) -> Result<&Store<D>, StorageError> {
        let works = |(disk, store): &(usize, &Store<D>)| self.node().volumes()[*disk].check().is_ok() && !store.logs().poison.is_poisoned();
        Ok(self.each().find(works).ok_or(StorageError::Closed)?.1)
    }
}
