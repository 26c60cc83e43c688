//! Moves the logs of a shard between disks while they are in use, one at a time.
//!
//! 1. The files are copied to `moving/` of the target, until little is left.
//! 2. Appends wait. The log is checkpointed, the rest is copied and flushed, the target's table lists it, and the copy is named ready.
//! 3. The source renames the log out of `topics/`. **From this moment the copy counts.**
//! 4. The target renames it into `topics/`, and appends go on there.
//! 5. The source's table forgets the log, and its files are removed.
//!
//! No two disks ever have it in `topics/`, so a start that misses one of them never serves an old copy.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coreline_wire::ids::TopicPartition;

use super::copy::LogCopy;
use super::staging::{self, Staged};
use super::{Stores, folder};
use crate::checkpoint::table::CheckpointEntry;
use crate::cleaner::linked;
use crate::cleaner::pace::{Credit, Work};
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::log::Log;
use crate::log::moving::Stage;
use crate::notify::Notify;
use crate::recovery::open_log::open_log;
use crate::store::Store;

/// Appends are held once a pass has copied no more than this.
const LAST_PASS_BYTES: u64 = 4 << 20;
/// Most disks that are remembered for replicas that have not come yet. Further replicas are placed by free space.
const HINTS_MAX: usize = 65_536;
/// Time between two looks at something that ends soon.
const POLL: Duration = Duration::from_millis(2);
/// The same for a throttle, which may be lifted, and a compaction.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// A move that has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// The target.
    pub disk: usize,
    /// Bytes that were copied.
    pub bytes: u64,
}

/// The moves of a shard.
#[derive(Default)]
pub(super) struct Moves {
    wishes: RefCell<BTreeMap<TopicPartition, usize>>,
    /// Former wishes whose directory on the target is still to be removed.
    dropped: RefCell<BTreeSet<(TopicPartition, usize)>>,
    hints: RefCell<BTreeMap<TopicPartition, usize>>,
    running: Cell<Option<(TopicPartition, Arrival)>>,
    /// The one whose copy is being removed.
    clearing: Cell<Option<TopicPartition>>,
    /// In step 4: the log and its target, on which it depends already.
    pub(super) arriving: Cell<Option<(TopicPartition, usize)>>,
    is_stopped: Cell<bool>,
    changed: Notify,
}

impl Moves {
    pub(super) fn wish(&self, tp: TopicPartition, target: Option<usize>) {
        let mut wishes = self.wishes.borrow_mut();
        self.dropped.borrow_mut().extend(wishes.remove(&tp).map(|before| (tp, before)));
        if let Some(disk) = target {
            wishes.insert(tp, disk);
            self.dropped.borrow_mut().remove(&(tp, disk));
        }
        self.changed.notify();
    }

    pub(super) fn take_hint(&self, tp: TopicPartition) -> Option<usize> {
        self.hints.borrow_mut().remove(&tp)
    }

    pub(super) fn stop(&self) {
        self.is_stopped.set(true);
        self.changed.notify();
    }

    pub(super) fn is_wished(&self, tp: TopicPartition) -> bool {
        self.wishes.borrow().contains_key(&tp) || self.running.get().is_some_and(|(moving, _)| moving == tp)
    }

    fn wants(&self, tp: TopicPartition, disk: usize) -> bool {
        !self.is_stopped.get() && self.wishes.borrow().get(&tp) == Some(&disk)
    }
}

impl<D: Disk> Stores<D> {
    /// Has an open log moved to a disk, also across a restart. Its own disk cancels a move.
    pub async fn move_log(&self, tp: TopicPartition, disk: usize) -> StorageResult<()> {
        let (target, log) = (self.working(disk)?.logs(), self.log(tp));
        if self.home(tp) != Some(disk) && !self.0.moves.wants(tp, disk) {
            let noted = async {
                target.check_space_for(target.dir.root(), self.log(tp).map_or(0, |log| log.size_bytes())).await?;
                target.disk.create_dir(&Staged::Partial.path(&target.dir, tp)).await?;
                target.poison.guard(target.disk.sync_dir(&target.dir.moving()).await)
            };
            self.unless_lost(disk, noted).await??;
        }
        if log.is_some_and(|log| log.current().moving.leaving().is_some()) {
            return Err(StorageError::Closed);
        }
        // Also if it is there now: a move may be past the point at which it can be cancelled.
        self.0.moves.wish(tp, Some(disk).filter(|_| self.node().are_several()));
        Ok(())
    }

    /// Names the disk for a replica that has not come to this node yet.
    pub fn prefer(&self, tp: TopicPartition, disk: usize) {
        let mut hints = self.0.moves.hints.borrow_mut();
        if hints.len() < HINTS_MAX && self.node().are_several() {
            hints.insert(tp, disk);
        }
    }

    /// Where a log is moving.
    pub fn arrival(&self, tp: TopicPartition) -> Option<Arrival> {
        let disk = self.0.moves.wishes.borrow().get(&tp).copied().filter(|disk| self.home(tp) != Some(*disk))?;
        let running = self.0.moves.running.get().filter(|(moving, arrival)| (*moving, arrival.disk) == (tp, disk));
        Some(running.map_or(Arrival { disk, bytes: 0 }, |(_, arrival)| arrival))
    }

    /// Cancels the move of a log, and waits until it is on one disk.
    pub(super) async fn end_move(&self, tp: TopicPartition) {
        self.0.moves.wish(tp, None);
        while self.0.moves.running.get().is_some_and(|(moving, _)| moving == tp) {
            self.0.moves.changed.changed(self.0.moves.changed.generation()).await;
        }
    }

    /// The same, and removes the copy. Afterwards this shard has nothing left to do in `moving/` for the log.
    pub(super) async fn end_move_and_clear(&self, tp: TopicPartition) -> StorageResult<()> {
        let moves = &self.0.moves;
        self.end_move(tp).await;
        while moves.clearing.get() == Some(tp) {
            moves.changed.changed(moves.changed.generation()).await;
        }
        let dropped: Vec<_> = moves.dropped.borrow_mut().extract_if(.., |(of, _)| *of == tp).collect();
        for (_, disk) in dropped.into_iter().filter(|(_, disk)| self.is_online(*disk)) {
            self.remove_partial(tp, disk).await?;
        }
        Ok(())
    }

    /// Makes the moves; spawn it once, after the logs are open. `rate` gives the limit of the node in bytes per second. Ends after
    /// [`Stores::stop_cleaning`].
    pub async fn run_moves(&self, rate: &dyn Fn() -> Option<u64>) {
        let moves = &self.0.moves;
        while !moves.is_stopped.get() {
            let (dropped, wish) =
                (moves.dropped.borrow_mut().pop_first(), moves.wishes.borrow().iter().next().map(|(tp, disk)| (*tp, *disk)));
            if let Some((tp, disk)) = dropped {
                moves.clearing.set(Some(tp));
                if let Err(error) = self.remove_partial(tp, disk).await {
                    tracing::warn!(partition = %tp, %error, "cannot remove the copy of a move that has ended; the next start resumes it");
                }
                moves.clearing.set(None);
                moves.changed.notify();
            } else if let Some((tp, disk)) = wish {
                moves.running.set(Some((tp, Arrival { disk, bytes: 0 })));
                let is_over = Box::pin(self.attempt(tp, disk, rate)).await.unwrap_or_else(|error| {
                    tracing::error!(partition = %tp, to = self.node().volumes[disk].dir.absolute(), %error, "cannot move the partition");
                    true
                });
                moves.running.set(None);
                moves.changed.notify();
                if is_over && moves.wants(tp, disk) {
                    moves.wish(tp, None);
                }
            } else {
                moves.changed.changed(moves.changed.generation()).await;
            }
        }
    }

    async fn remove_partial(&self, tp: TopicPartition, disk: usize) -> StorageResult<()> {
        let target = self.working(disk)?.logs();
        target.disk.remove_dir_all(&Staged::Partial.path(&target.dir, tp)).await?;
        Ok(target.disk.sync_dir(&target.dir.moving()).await?)
    }

    /// False if the move was cancelled, or has to begin again because the log was cut.
    async fn attempt(&self, tp: TopicPartition, disk: usize, rate: &dyn Fn() -> Option<u64>) -> StorageResult<bool> {
        let Some((home, log)) = self.home(tp).filter(|home| *home != disk).zip(self.log(tp)) else { return Ok(true) };
        let (source, target) = (self.working(home)?, self.working(disk)?);
        let swaps = log.inner().steady().await;
        let credit = RefCell::new(Credit::new(log.size_bytes(), 1));
        let one = Move { stores: self, tp, disk, source, target, log, swaps, credit, is_listed: Cell::new(false) };
        one.log.inner().set_stage(Stage::Copying);
        // Work on a target that hangs cannot be dropped, but the log need not wait for it.
        let release = async {
            let _ = self.unless_lost(disk, std::future::pending::<()>()).await;
            one.log.inner().set_stage(Stage::Resting);
            std::future::pending().await
        };
        match futures_lite::future::or(one.prepare(rate), release).await {
            Ok(entry) => one.switch(entry).await.map(|()| true),
            Err(error) => {
                let is_overtaken = one.is_overtaken();
                one.take_back().await?;
                if is_overtaken { Ok(false) } else { Err(error) }
            }
        }
    }
}

/// One attempt.
struct Move<'a, D: Disk> {
    stores: &'a Stores<D>,
    tp: TopicPartition,
    disk: usize,
    source: &'a Store<D>,
    target: &'a Store<D>,
    log: Log<D>,
    /// Of the log, when the copy began.
    swaps: u64,
    /// New records come on top of the node's budget, so the move ends however much is produced.
    credit: RefCell<Credit>,
    /// The target's table may have the log.
    is_listed: Cell<bool>,
}

impl<D: Disk> Move<'_, D> {
    fn is_overtaken(&self) -> bool {
        let (log, is_wanted) = (self.log.inner(), self.stores.0.moves.wants(self.tp, self.disk));
        !is_wanted || log.swaps.get() != self.swaps || log.moving.stage() == Stage::Resting || log.state.borrow().deleted
    }

    fn check(&self) -> StorageResult<()> {
        self.source.logs().volume.check()?;
        self.target.logs().volume.check()?;
        if self.is_overtaken() { Err(StorageError::Closed) } else { Ok(()) }
    }

    async fn wait_while(&self, pause: Duration, is_busy: impl Fn() -> bool) -> StorageResult<()> {
        while self.check().map(|()| is_busy())? {
            self.source.logs().disk.sleep(pause).await;
        }
        Ok(())
    }

    async fn before_piece(&self, bytes: u64, rate: &dyn Fn() -> Option<u64>) -> StorageResult<()> {
        let (clock, running) = (&self.source.logs().disk, &self.stores.0.moves.running);
        while let Err(wait) = self.check().map(|()| self.take_share(bytes))? {
            clock.sleep(wait.min(PAUSE_MAX)).await;
        }
        while let Some(Err(seconds)) = self.check().map(|()| rate())?.map(|rate| self.stores.node().take_rate(bytes, rate, clock.now())) {
            clock.sleep(Duration::from_secs_f64(seconds).min(PAUSE_MAX)).await;
        }
        running.set(running.get().map(|(tp, arrival)| (tp, Arrival { bytes: arrival.bytes + bytes, ..arrival })));
        Ok(())
    }

    fn take_share(&self, bytes: u64) -> Result<(), Duration> {
        if self.credit.borrow_mut().pays(self.log.size_bytes(), bytes) {
            return Ok(());
        }
        self.source.cleaner().take_share(Work::Move, bytes)
    }

    /// Steps 1 and 2. Returns the entry in the target's table.
    async fn prepare(&self, rate: &dyn Fn() -> Option<u64>) -> StorageResult<CheckpointEntry> {
        let (tp, log, source, target) = (self.tp, self.log.inner(), self.source.logs(), self.target.logs());
        self.wait_while(PAUSE_MAX, || self.source.cleaner().is_compacting(tp)).await?;
        self.target.cleaner().wait_removed(tp).await?;
        let why = "is in the way of the partition, which moves to this disk";
        folder::keep_in_lost(&target.disk, &target.dir, tp, &target.dir.partition(tp), why).await?;
        self.log.load().await?;
        let (partial, paced) = (Staged::Partial.path(&target.dir, tp), async |bytes| self.before_piece(bytes, rate).await);
        let mut copy = LogCopy::begin(log, [source, target], partial.clone()).await?;
        // A log that is still in memory would escape the rate, and make the last pass long.
        self.source.checkpoints().save_present(log).await?;
        copy.pass(false, &paced).await?;
        target.poison.guard(target.disk.sync_all().await)?;
        while copy.pass(false, &paced).await? > LAST_PASS_BYTES {}
        self.wait_while(POLL, || log.state.borrow().cuts.is_running()).await?;

        log.set_stage(Stage::Held);
        let entry = loop {
            self.source.checkpoints().save_present(log).await?;
            self.check()?;
            if !log.state.borrow().is_dirty() {
                break log.state.borrow().saved.clone();
            }
        };
        copy.pass(true, &async |_| self.check()).await?;
        if !planted!(MovedBeforeSync) {
            target.poison.guard(target.disk.sync_all().await)?;
        }
        self.is_listed.set(true);
        let entry = self.target.checkpoints().expect(tp, entry).await?;
        target.poison.guard(staging::rename(&target.disk, &partial, &Staged::Ready.path(&target.dir, tp)).await)?;
        self.check()?;
        log.set_stage(Stage::Switching);
        self.wait_while(POLL, || log.moving.has_readers()).await?;
        let state = log.state.borrow();
        assert_eq!(
            (state.log_start, state.log_end()),
            (entry.log_start, entry.point.offset),
            "partition {tp} has changed while it was held"
        );
        Ok(entry)
    }

    async fn take_back(&self) -> StorageResult<()> {
        self.log.inner().set_stage(Stage::Resting);
        if !self.is_listed.get() {
            return Ok(());
        }
        let target = self.target.logs();
        target.poison.check()?;
        let [ready, partial] = [Staged::Ready, Staged::Partial].map(|staged| staged.path(&target.dir, self.tp));
        if staging::list(&target.disk, &target.dir).await?.contains(&(self.tp, Staged::Ready)) {
            target.poison.guard(staging::rename(&target.disk, &ready, &partial).await)?;
        }
        self.target.checkpoints().save_departure(self.tp).await
    }

    /// Steps 3 to 5. A disk that fails in step 3 or 4 goes offline with the log, and the next start finds out where that is.
    async fn switch(&self, entry: CheckpointEntry) -> StorageResult<()> {
        let (tp, log, source, target) = (self.tp, self.log.inner(), self.source.logs(), self.target.logs());
        let (gate, left) = (log.begin_swap(), Staged::Left.path(&source.dir, tp));
        if !planted!(MovedLogStays)
            && let Err(error) = staging::rename(&source.disk, &log.dir, &left).await
        {
            if log.state.borrow().deleted {
                return self.take_back().await;
            }
            source.poison.set(&error);
            return Err(error.into());
        }
        self.stores.0.moves.arriving.set(Some((tp, self.disk)));
        let arrived = self.arrive(entry).await.inspect_err(|error| target.poison.set(error));
        self.stores.0.moves.arriving.set(None);
        let is_deleted = log.state.borrow().deleted;
        source.remove(tp);
        self.stores.set_home(tp, Some(self.disk).filter(|_| !is_deleted));
        let copy = target.add(tp, arrived?);
        self.target.checkpoints().note_arrival(tp);
        if is_deleted {
            self.target.give_up_log(tp).await?;
        } else {
            log.pass_on(&copy);
            tracing::info!(partition = %tp, from = source.dir.absolute(), to = target.dir.absolute(), "moved the partition");
        }
        log.set_stage(Stage::Resting);
        drop(gate);
        self.source.checkpoints().save_departure(tp).await?;
        source.open.files().remove_partition(tp);
        Ok(linked::remove_folder(&source.disk, &left, tp).await?)
    }

    async fn arrive(&self, entry: CheckpointEntry) -> StorageResult<Log<D>> {
        let (tp, target, config) = (self.tp, self.target.logs(), self.log.inner().config.borrow().clone());
        staging::rename(&target.disk, &Staged::Ready.path(&target.dir, tp), &target.dir.partition(tp)).await?;
        let copy = open_log(target, tp, Some(entry), None, config).await?;
        // A failure concerns this log alone, and its next user gets it again.
        let _ = copy.load().await;
        Ok(copy)
    }
}

impl<D: Disk> Drop for Move<'_, D> {
    fn drop(&mut self) {
        self.log.inner().set_stage(Stage::Resting);
    }
}
