//! Closes the logs of deleted topics that are kept. Such a log *rests*: only its entry of the checkpoint table stays in memory.
//!
//! A log is closed once a checkpoint has all of it, so to a recovery it looks like any idle log. Opening it ends the rest.

use coreline_wire::ids::TopicPartition;

use super::Stores;
use crate::checkpoint::table::CheckpointEntry;
use crate::checkpoint::{Checkpoints, Resting};
use crate::io::Disk;
use crate::log::moving::Stage;
use crate::store::Store;

impl<D: Disk> Stores<D> {
    /// Lets a log rest that takes no more appends. If it is open, [`Stores::close_resting`] closes it. At a start it need not be opened.
    pub fn rest_log(&self, tp: TopicPartition) {
        let Some(store) = self.of(tp) else { return };
        match store.log(tp) {
            Some(_) => drop(self.0.closing.borrow_mut().insert(tp)),
            None => store.keep_unopened(tp),
        }
    }

    /// The size of a log that rests, closed yet or not; `None` if its disk is offline.
    pub fn resting_bytes(&self, tp: TopicPartition) -> Option<u64> {
        let store = self.of(tp).filter(|_| self.home(tp).is_some_and(|disk| self.is_online(disk)))?;
        let closed = || store.checkpoints().resting.borrow().get(&tp).map_or(0, |resting| resting.bytes);
        Some(store.log(tp).map_or_else(closed, |log| log.size_bytes()))
    }

    /// True while [`Stores::close_resting`] has work.
    pub fn has_logs_to_close(&self) -> bool {
        !self.0.closing.borrow().is_empty()
    }

    /// Closes the logs that are to rest and are ready for it, and returns their number. It may be dropped at any time.
    pub async fn close_resting(&self) -> usize {
        self.0.closing.borrow_mut().retain(|tp| self.log(*tp).is_some() && self.home(*tp).is_some_and(|disk| self.is_online(disk)));
        let mut closed = 0;
        for (disk, store) in self.each() {
            let own = Vec::from_iter(self.0.closing.borrow().iter().copied().filter(|tp| self.home(*tp) == Some(disk)));
            if !own.is_empty() {
                closed += self.unless_lost(disk, self.close_on(store, &own)).await.unwrap_or(0);
            }
        }
        closed
    }

    async fn close_on(&self, store: &Store<D>, partitions: &[TopicPartition]) -> usize {
        let (logs, mut closed) = (store.logs(), 0);
        for (index, some) in partitions.chunks(CLOSED_PER_LOCK).enumerate() {
            // A checkpoint that has begun may still write into their folders, or remove segments there.
            let Ok(_lock) = store.checkpoints().lock_while_open().await else { break };
            store.checkpoints().wait_for_removals().await;
            logs.bulk.wait_for_files().await;
            for (place, &tp) in some.iter().enumerate() {
                logs.give_way(index * CLOSED_PER_LOCK + place).await;
                if let Some(resting) = self.ready_to_rest(store, tp) {
                    self.0.closing.borrow_mut().remove(&tp);
                    store.checkpoints().keep_resting(tp, resting);
                    logs.remove(tp);
                    logs.open.files().remove_partition(tp);
                    closed += 1;
                }
            }
        }
        closed
    }

    /// What stays of a log, if nothing is at work on it and all of it is saved.
    fn ready_to_rest(&self, store: &Store<D>, tp: TopicPartition) -> Option<Resting> {
        let log = store.log(tp).filter(|_| self.0.closing.borrow().contains(&tp) && !self.0.moves.is_wished(tp))?;
        let (moving, state) = (&log.inner().moving, log.inner().state.borrow());
        if state.is_dirty() {
            // Otherwise a few records may wait long for their checkpoint.
            store.logs().mark_dirty(tp);
            return None;
        }
        let is_moving = moving.stage() != Stage::Resting || moving.leaving().is_some();
        let is_busy = is_moving || moving.has_readers() || state.cuts.is_running() || store.cleaner().is_compacting(tp);
        let entry = || CheckpointEntry { high_watermark: state.high_watermark, lone_end: state.lone_end, ..state.saved.clone() };
        (!is_busy).then(|| Resting { entry: entry(), bytes: log.size_bytes(), is_in_base: false })
    }
}

impl<D: Disk> Checkpoints<D> {
    pub(crate) fn keep_resting(&self, tp: TopicPartition, resting: Resting) {
        std::rc::Rc::make_mut(&mut self.resting.borrow_mut()).insert(tp, resting);
    }

    /// For a log that is open again, or gone.
    pub(crate) fn forget_resting(&self, tp: TopicPartition) {
        let mut resting = self.resting.borrow_mut();
        if resting.contains_key(&tp) {
            std::rc::Rc::make_mut(&mut resting).remove(&tp);
        }
    }
}

/// Checkpoints wait while so many logs are closed.
const CLOSED_PER_LOCK: usize = 1024;
