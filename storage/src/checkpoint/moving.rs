//! What the tables of two stores say of a log that moves from one to the other. Caller: `disks/mover.rs`.

use std::collections::BTreeMap;

use coreline_wire::ids::TopicPartition;

use super::Checkpoints;
use super::cycle::{cycle, unless_full, write_table};
use super::sync::Awaited;
use super::table::{CheckpointEntry, SavedCut};
use crate::error::StorageResult;
use crate::io::Disk;
use crate::journal::{FrameId, Ticket};
use crate::log::LogInner;
use crate::log::write::write_size::WriteSize;

impl<D: Disk> Checkpoints<D> {
    /// Brings the records that a log has now into its files.
    pub(crate) async fn save_present(&self, log: &LogInner<D>) -> StorageResult<()> {
        let _awaited = Awaited::begin(self);
        let file = self.lock().await;
        if !log.state.borrow().is_dirty() {
            return Ok(());
        }
        self.logs.mark_dirty(log.tp);
        cycle(self, file, self.durable_frame().await?, WriteSize::urgent(&self.logs.config), false).await
    }

    /// Durably lists a log that is not open here yet. Journal entries from an earlier stay become void.
    pub(crate) async fn expect(&self, tp: TopicPartition, entry: CheckpointEntry) -> StorageResult<CheckpointEntry> {
        let mut file = self.lock().await;
        let frame = FrameId { generation: self.logs.journal.generation(), sequence: self.durable_frame().await? };
        let entry = CheckpointEntry { cut: Some(SavedCut { journal: self.journal_id.0, frame, unfinished: false }), ..entry };
        self.note_arrival(tp);
        self.expected.borrow_mut().insert(tp, entry.clone());
        write_table(self, &mut file, &BTreeMap::new()).await?;
        Ok(entry)
    }

    /// Durably notes that nothing is left here of a log, unless it is open.
    pub(crate) async fn save_departure(&self, tp: TopicPartition) -> StorageResult<()> {
        self.save_departures(&[tp]).await
    }

    /// The same for many logs with one write.
    pub(crate) async fn save_departures(&self, partitions: &[TopicPartition]) -> StorageResult<()> {
        let mut file = self.lock().await;
        self.logs.poison.check()?;
        for &tp in partitions.iter().filter(|tp| self.logs.log(**tp).is_none()) {
            self.note_departure(tp);
        }
        write_table(self, &mut file, &BTreeMap::new()).await
    }

    /// The newest frame, once it is durable. Later appends get later frames.
    pub(super) async fn durable_frame(&self) -> StorageResult<Ticket> {
        self.logs.poison.check()?;
        let newest = unless_full(&self.logs, self.logs.wait_bound()).await??;
        unless_full(&self.logs, self.logs.wait_durable(newest)).await??;
        Ok(newest)
    }
}
