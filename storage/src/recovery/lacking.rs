//! Finds the partitions whose folder lacks bytes that their recovery builds on: it is missing, was emptied, is a bare mount point, or is
//! a copy that is old or was broken off.
//!
//! The files may come back, and would then replace or hide whatever a start has written there. So `run.rs` leaves such a folder alone
//! and defers its journal entries.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use coreline_wire::ids::{Offset, TopicPartition};

use super::redo::Redo;
use super::unwritten::Flushed;
use crate::checkpoint::table::{CheckpointEntry, CheckpointTable};
use crate::data_dir::DataDir;
use crate::io::{DirEntry, Disk};
use crate::segment::name::{self, FileKind};

/// Directories listed by one call.
const LIST_DIRS: usize = 128;

/// Of the partitions that have something to redo, those that lack a file, with its path.
pub(super) async fn among_redos<D: Disk>(
    (disk, dir): (&D, &DataDir),
    table: &CheckpointTable,
    redos: &BTreeMap<TopicPartition, Redo>,
) -> BTreeMap<TopicPartition, PathBuf> {
    let needs = |(tp, redo): (&TopicPartition, &Redo)| {
        let placed = redo.segments.iter().filter(|segment| !segment.placed.is_empty());
        let mut needs = table.get(tp).map(Needs::of).unwrap_or_default();
        needs.segments.extend(placed.map(|segment| segment.base_offset));
        needs.flushed = Flushed::before(redo, table.get(tp));
        (*tp, needs)
    };
    find((disk, dir), redos.iter().filter(|(_, redo)| !redo.is_empty()).map(needs)).await
}

/// The same for those with an unfinished cut. It has to stay in the table until the files that it shortens are back.
pub(super) async fn among_cuts<D: Disk>((disk, dir): (&D, &DataDir), table: &CheckpointTable) -> BTreeMap<TopicPartition, PathBuf> {
    let unfinished = table.iter().filter(|(_, entry)| entry.has_unfinished_cut());
    find((disk, dir), unfinished.map(|(tp, entry)| (*tp, Needs::of(entry)))).await
}

async fn find<D: Disk>(
    (disk, dir): (&D, &DataDir),
    partitions: impl Iterator<Item = (TopicPartition, Needs)>,
) -> BTreeMap<TopicPartition, PathBuf> {
    let partitions = Vec::from_iter(partitions.filter(|(_, needs)| *needs != Needs::default()));
    let mut lacking = BTreeMap::new();
    for some in partitions.chunks(LIST_DIRS) {
        let folders = Vec::from_iter(some.iter().map(|(tp, _)| dir.partition(*tp)));
        for ((tp, needs), files) in some.iter().zip(disk.list_dirs(&folders).await) {
            let files = match files {
                Ok(files) => files,
                Err(error) if error.is_not_found() => Vec::new(),
                // It cannot be told. Writing to the folder reports the error.
                Err(_) => continue,
            };
            let folder = dir.partition(*tp);
            let base = match needs.first_missing(&files) {
                None => needs.first_incomplete(disk, &folder, &files).await,
                missing => missing,
            };
            lacking.extend(base.map(|base| (*tp, folder.join(name::log_file(base)))));
        }
    }
    lacking
}

/// The files without which nothing is written to a folder. Other missing segments may return at any time.
#[derive(Default, PartialEq, Eq)]
struct Needs {
    /// The segment with the recovery point, and those with placed bytes.
    segments: BTreeSet<Offset>,
    /// If the recovery point begins a segment: the offsets of the earlier ones, of which one must be there.
    sealed: Option<std::ops::Range<Offset>>,
    /// How far those segments must reach.
    flushed: Vec<Flushed>,
}

impl Needs {
    fn of(entry: &CheckpointEntry) -> Needs {
        let point = entry.point;
        if point.position > 0 {
            return Needs { segments: [point.segment_base].into(), ..Needs::default() };
        }
        Needs { sealed: Some(entry.log_start..point.segment_base).filter(|sealed| !sealed.is_empty()), ..Needs::default() }
    }

    fn first_missing(&self, files: &[DirEntry]) -> Option<Offset> {
        let base_of = |file: &DirEntry| match name::parse(&file.name) {
            FileKind::Log(base) | FileKind::Compacted(base, _) => Some(base),
            _ => None,
        };
        let present = BTreeSet::from_iter(files.iter().filter_map(base_of));
        let sealed = self.sealed.as_ref().filter(|sealed| present.range(..sealed.end).next().is_none());
        sealed.map(|sealed| sealed.start).or(self.segments.difference(&present).next().copied())
    }

    async fn first_incomplete<D: Disk>(&self, disk: &D, folder: &Path, files: &[DirEntry]) -> Option<Offset> {
        for flushed in &self.flushed {
            let name = name::log_file(flushed.segment);
            // Without a file of this name, a compaction of the segment was interrupted.
            let Some(file) = files.iter().find(|file| file.name == name) else { continue };
            // An error cannot tell. Writing to the file reports it.
            if flushed.is_lacked_by(disk, &folder.join(name), file.size_bytes).await.unwrap_or(false) {
                return Some(flushed.segment);
            }
        }
        None
    }
}
