//! `Journaled`: which bytes of which segments the journals and deferred entries have. Of a journal it keeps only their places.

use std::collections::BTreeMap;

use bytes::Bytes;
use coreline_wire::ids::{Offset, TopicPartition};
use futures_lite::future::block_on;

use super::{Plan, source};
use crate::data_dir::JournalId;
use crate::error::StorageResult;
use crate::io::{Disk, DiskFile, OfflineDisk};
use crate::journal::salvage::{self, Part};
use crate::journal::{EntryHeader, EntryKind, FrameId, Ticket, copied};
use crate::log::write::bulk::placed::Placed;
use crate::recovery::deferred::Deferred;

/// Beyond this many pieces, later partitions are left to another reading.
const PIECES_MAX: usize = 1 << 20;

/// The pieces of a range of partitions.
#[derive(Default)]
pub(super) struct Journaled {
    all: BTreeMap<TopicPartition, Pieces>,
    count: usize,
    /// The first partition that is left out.
    pub(super) until: Option<TopicPartition>,
}

/// The pieces of one partition.
#[derive(Default)]
pub(super) struct Pieces {
    /// By base offset, in the order of their writing.
    pub(super) segments: BTreeMap<Offset, Vec<Piece>>,
    /// The offset after the last batch that a journal has announced in full.
    pub(super) end: Option<i64>,
}

/// Bytes of a segment.
pub(super) struct Piece {
    pub(super) position: u64,
    pub(super) len: u32,
    place: Location,
}

enum Location {
    File(<OfflineDisk as Disk>::File, u64),
    Memory(Box<[u8]>),
}

impl Journaled {
    /// Reads all journals for the partitions from `first` on.
    pub(super) fn read(plan: &Plan, first: TopicPartition) -> StorageResult<Journaled> {
        let ids = source::list(&plan.dir.journals())?.into_iter().filter_map(|entry| JournalId::parse(&entry.name));
        let journals: Vec<_> = ids.map(|id| (id, block_on(salvage::opened_after(&plan.dir.journal(id))))).collect();
        let last_run = journals.iter().filter_map(|(_, base)| *base).max();
        let mut journaled = Journaled::default();
        for tp in block_on(plan.dir.list_deferred(&OfflineDisk))?.into_iter().filter(|tp| *tp >= first) {
            journaled.add_deferred(plan, tp);
        }
        // A log may have been cut since an earlier run.
        for (id, _) in journals.into_iter().filter(|(_, base)| base.is_none() || *base == last_run) {
            let drained = plan.covers.iter().filter(|it| it.journal == id.0 && it.up_to == u64::MAX).map(|it| it.generation).max();
            block_on(salvage::read(&plan.dir.journal(id), id.0, &plan.memory_dir, &mut |part| {
                let tp = part.header.partition;
                let is_void = Some(part.frame.generation) <= drained || plan.table.get(&tp).is_some_and(|it| it.voids(id.0, part.frame));
                if !is_void && tp >= first && journaled.until.is_none_or(|until| tp < until) {
                    journaled.add(&part);
                }
            }))?;
        }
        Ok(journaled)
    }

    /// Takes the entries that a start would take, as far as they can be read. The file stays, and the next start moves it to `lost/`.
    fn add_deferred(&mut self, plan: &Plan, tp: TopicPartition) {
        let Ok(Some(deferred)) = block_on(Deferred::read(&OfflineDisk, &plan.dir, tp)) else { return };
        if plan.table.get(&tp).is_some_and(|entry| entry.is_given_up() || entry.point != deferred.from) {
            return;
        }
        let frame = FrameId { generation: 0, sequence: Ticket(0) };
        let _ = copied::each(&deferred.entries, |header: &EntryHeader, data: &Bytes| {
            if self.until.is_none_or(|until| tp < until) {
                self.add(&Part { frame, header: *header, at: 0, data, place: None });
            }
        });
    }

    fn add(&mut self, part: &Part<'_>) {
        let position = part.header.position.get();
        let (position, data, end) = match part.header.kind {
            EntryKind::Batch | EntryKind::Loose | EntryKind::BlockImage => (position + u64::from(part.at), 0..part.data.len(), None),
            EntryKind::Placed if part.at == 0 => {
                let whole = Bytes::copy_from_slice(part.data);
                let Ok(placed) = Placed::decode(position as u32, whole.clone()) else { return };
                let from = if placed.rest.is_empty() { 0 } else { placed.rest.as_ptr().addr() - whole.as_ptr().addr() };
                (u64::from(placed.file_end()), from..from + placed.rest.len(), placed.batches.last().map(|(last, _)| last.next_offset()))
            }
            EntryKind::Placed | EntryKind::Anchor => return,
        };
        let len = data.len() as u32;
        let place = match part.place {
            Some((file, at)) => Location::File(file.clone(), at + data.start as u64),
            None => Location::Memory(part.data[data].into()),
        };
        let pieces = self.all.entry(part.header.partition).or_default();
        pieces.segments.entry(part.header.segment_base).or_default().push(Piece { position, len, place });
        pieces.end = end.or(pieces.end);
        self.count += 1;
        if self.count > PIECES_MAX
            && self.all.len() > 1
            && let Some((tp, pieces)) = self.all.pop_last()
        {
            self.count -= pieces.segments.values().map(Vec::len).sum::<usize>();
            self.until = Some(tp);
        }
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.all.keys().copied()
    }

    pub(super) fn take(&mut self, tp: TopicPartition) -> Pieces {
        self.all.remove(&tp).unwrap_or_default()
    }
}

impl Pieces {
    pub(super) fn of(&self, base: Offset) -> &[Piece] {
        self.segments.get(&base).map_or(&[], Vec::as_slice)
    }
}

impl Piece {
    pub(super) fn end(&self) -> u64 {
        self.position + u64::from(self.len)
    }

    /// Overwrites `bytes`, which are those at `position` of the segment, where they overlap.
    pub(super) fn lay_over(&self, bytes: &mut [u8], position: u64) -> StorageResult<()> {
        let (from, to) = (self.position.max(position), self.end().min(position + bytes.len() as u64));
        if from >= to {
            return Ok(());
        }
        let (out, skipped) = (&mut bytes[(from - position) as usize..(to - position) as usize], from - self.position);
        match &self.place {
            Location::Memory(data) => out.copy_from_slice(&data[skipped as usize..][..out.len()]),
            Location::File(file, at) => {
                let data = block_on(file.read_at(at + skipped, out.len()))?;
                out[..data.len()].copy_from_slice(&data);
            }
        }
        Ok(())
    }
}
