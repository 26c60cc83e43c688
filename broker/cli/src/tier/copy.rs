//! `Filler`: copies the packs of a partition into a closed topic, and ends the transactions that are open after the last one.
//!
//! The progress is the end of the closed log, so a command that is run again goes on there.

use bytes::Bytes;
use coreline_tier::library::Library;
use coreline_tier::name::Folder;
use coreline_tier::pack;
use coreline_view::meter::Meter;
use coreline_wire::ids::{Offset, TopicPartition};
use coreline_wire::message::import::{LogState, Part};
use coreline_wire::record::batch::{patch_base_offset, patch_leader_epoch};
use coreline_wire::record::control::EndTransactionMarker;

use super::inventory::StoredLog;
use crate::failure::Failure;
use crate::remote::Session;
use crate::transfer::import::Importer;
use crate::transfer::restore::retired_producers;

/// A request is sent once it has so many bytes.
const PART_BYTES: usize = 4 << 20;

pub(super) struct Filler<'a> {
    pub(super) session: &'a mut Session,
    pub(super) library: &'a Library,
    pub(super) importer: Importer,
    pub(super) meter: Meter,
    pub(super) copied: u64,
    pub(super) total: u64,
}

/// A closed partition.
struct Target {
    partition: TopicPartition,
    state: LogState,
}

impl Filler<'_> {
    pub(super) fn fill(&mut self, name: &str, partition: TopicPartition, folder: Folder, log: &StoredLog) -> Result<(), Failure> {
        let Some(last) = log.packs.last() else { return Ok(()) };
        let states = self.importer.append(&mut self.session.cluster, vec![Part { partition, ..Part::default() }])?;
        let mut target = Target { partition, state: states[0] };
        self.copy(&mut target, folder, log)?;
        self.append(&mut target, Part { fill_to: log.offsets.end, log_start: log.offsets.start, ..Part::default() })?;

        // The markers get the offsets after the last pack, and an earlier command may have written some.
        let written = usize::try_from(target.state.end - log.offsets.end).unwrap_or(0);
        let known = log.open.iter().skip(written).map(|open| (open.producer_id.get(), open.epoch.get(), open.is_committed));
        let batches = retired_producers::move_up(markers(target.state, known, last.written_ms))?;
        self.append(&mut target, Part { batches, ..Part::default() })?;

        // A pack that was written after a damaged one does not know the transactions that were open before it.
        if target.state.last_stable < target.state.end {
            let open = self.session.cluster.retry(|cluster| cluster.open_transactions(&[(name.to_owned(), partition.partition)]))?;
            let batches = markers(target.state, open.iter().map(|open| (open.producer_id, open.producer_epoch, false)), last.written_ms);
            self.append(&mut target, Part { batches, ..Part::default() })?;
            self.meter.end();
            note!("warning: topic '{name}' partition {}: transactions without a known outcome are aborted", partition.partition);
        }
        if target.state.last_stable < target.state.end {
            return Err(Failure::Failed(format!("topic '{name}' partition {} still has an open transaction", partition.partition)));
        }
        Ok(())
    }

    fn copy(&mut self, target: &mut Target, folder: Folder, log: &StoredLog) -> Result<(), Failure> {
        let from = Offset::new(target.state.end.max(log.offsets.start));
        let mut batches = Vec::new();
        for pack in log.packs.iter().filter(|pack| pack.end() > from) {
            for extent in self.library.index(folder, pack)?.extents_from(from) {
                let bytes = self.library.part(folder, pack, extent.part)?;
                let first = pack::batches(&bytes).find(|(header, _)| header.next_offset() > from.get());
                batches.extend_from_slice(&bytes[first.map_or(bytes.len(), |(_, at)| at.start)..]);
                self.copied += bytes.len() as u64;
                self.meter.show(self.copied, self.total);
                if batches.len() >= PART_BYTES {
                    self.append(
                        target,
                        Part { batches: retired_producers::move_up(std::mem::take(&mut batches).into())?, ..Part::default() },
                    )?;
                }
            }
        }
        self.append(target, Part { batches: retired_producers::move_up(batches.into())?, ..Part::default() })
    }

    fn append(&mut self, target: &mut Target, part: Part) -> Result<(), Failure> {
        let part = Part { partition: target.partition, expected_end: Some(target.state.end), ..part };
        target.state = self.importer.append(&mut self.session.cluster, vec![part])?[0];
        if self.session.stop.is_raised() || !target.state.is_applied {
            return Err(Failure::Failed("a partition has lost records that it had taken".into()));
        }
        Ok(())
    }
}

/// The markers that follow a log's end, each from a producer, its epoch, and whether it has committed.
fn markers(state: LogState, ends: impl Iterator<Item = (i64, i16, bool)>, timestamp_ms: i64) -> Bytes {
    let mut all = Vec::new();
    for (offset, (producer_id, epoch, committed)) in (state.end..).zip(ends) {
        let at = all.len();
        all.extend_from_slice(&EndTransactionMarker { committed, coordinator_epoch: 0 }.batch(producer_id, epoch, timestamp_ms));
        patch_base_offset(&mut all[at..], offset);
        patch_leader_epoch(&mut all[at..], state.last_epoch);
    }
    all.into()
}
