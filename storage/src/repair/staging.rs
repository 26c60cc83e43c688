//! Writes the files of a repair, and exchanges them for the old ones. `FORMAT.md` has the steps; each can be repeated after a crash.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use coreline_wire::ids::TopicPartition;

use super::Plan;
use super::journaled::{Journaled, Piece, Pieces};
use super::partition::{PartitionPlan, SegmentPlan, Step};
use super::source::{self, Source, WINDOW_BYTES};
use crate::checkpoint::table::{self, BASE_NAME, CheckpointEntry, TableHead};
use crate::data_dir::{DataDir, JournalId};
use crate::error::StorageResult;
use crate::io::{IoError, IoOp};
use crate::segment::name;
use crate::segment::sums::{SUM_BLOCK_BYTES, SegmentSums, sign};
use crate::snapshot_file::seal_envelope;

const STAGED: &str = "repair.new";
const COMMITTED: &str = "repair.ready";
/// An empty file with this ending puts the file of that name aside.
const OBSOLETE: &str = ".obsolete";

impl Plan {
    /// Writes the new files. `journal` is a random id for the new journal.
    pub fn stage(&self, journal: JournalId, progress: &mut dyn FnMut(u64)) -> StorageResult<()> {
        let staged = DataDir::new(self.dir.root().join(STAGED));
        assert!(!is_interrupted(&self.dir), "a repair begins before the last one is finished");
        for left in [STAGED, COMMITTED].map(|name| self.dir.root().join(name)).iter().filter(|left| left.exists()) {
            wrap(IoOp::Remove, left, fs::remove_dir_all(left))?;
        }
        let (mut entries, mut journaled) = (self.moving.clone(), Journaled::read(self, TopicPartition::default())?);
        for (tp, plan) in &self.partitions {
            if journaled.until.is_some_and(|until| *tp >= until) {
                journaled = Journaled::read(self, *tp)?;
            }
            create_dir(&self.dir.partition(*tp))?;
            entries.insert(*tp, stage_partition(&staged.partition(*tp), (*tp, plan), &journaled.take(*tp), progress)?);
        }
        create_dir(&staged.journal(journal))?;
        create_dir(&staged.checkpoints())?;
        let head = TableHead { sequence: 1, name: BASE_NAME.to_owned(), covers: Vec::new() };
        let content = table::encode(&head, entries.iter().map(|(tp, entry)| (*tp, entry)));
        write(&staged.checkpoints().join(format!("{BASE_NAME}.b")), &seal_envelope(table::KIND, content.version, 1, &content.bytes))?;
        sync(&self.dir)
    }
}

fn stage_partition(
    staged: &Path,
    (tp, plan): (TopicPartition, &PartitionPlan),
    pieces: &Pieces,
    progress: &mut dyn FnMut(u64),
) -> StorageResult<CheckpointEntry> {
    create_dir(staged)?;
    let mut entry = plan.entry.clone();
    for segment in &plan.segments {
        let path = if segment.is_copied { staged.join(name::log_file(segment.base)) } else { segment.file.path.clone() };
        let sums = write_segment(&path, segment, if segment.uses_journal { pieces.of(segment.base) } else { &[] }, progress)?;
        match segment.following.and_then(|following| sums.encode(segment.base, following, sums.end())) {
            Some(sidecar) => write(&staged.join(name::sums_file(segment.base)), &sign(sidecar, tp))?,
            None => entry.sums = sums.to_saved(sums.end(), Some(sums.marks().end.sum)),
        }
    }
    for file in plan.obsolete.iter().filter(|file| !staged.join(file).exists()) {
        write(&staged.join(format!("{file}{OBSOLETE}")), &[])?;
    }
    Ok(entry)
}

fn write_segment(path: &Path, plan: &SegmentPlan, pieces: &[Piece], progress: &mut dyn FnMut(u64)) -> StorageResult<SegmentSums> {
    let mut source = Source::open(&plan.file, pieces)?;
    let file = wrap(IoOp::Open, path, File::options().write(true).create(true).truncate(false).open(path))?;
    let changes_from = if plan.is_copied { 0 } else { pieces.iter().map(|piece| piece.position).fold(plan.file.size, u64::min) };
    let mut sums = SegmentSums::default();
    let mut put = |bytes: &[u8]| {
        let position = sums.end();
        sums.extend(position, bytes, SUM_BLOCK_BYTES, position + bytes.len() as u32);
        progress(bytes.len() as u64);
        let same = changes_from.saturating_sub(u64::from(position)).min(bytes.len() as u64);
        wrap(IoOp::Write, path, file.write_all_at(&bytes[same as usize..], u64::from(position) + same))
    };
    for step in &plan.steps {
        match step {
            Step::Add(bytes) => put(bytes)?,
            Step::Take(range) => {
                for position in range.clone().step_by(WINDOW_BYTES) {
                    put(&source.read(position, WINDOW_BYTES.min((range.end - position) as usize))?)?;
                }
            }
        }
    }
    assert_eq!(u64::from(sums.end()), plan.size, "{} differs from its plan", path.display());
    wrap(IoOp::Truncate, path, file.set_len(plan.size))?;
    Ok(sums)
}

/// Makes the staged files count, and puts them in place. Returns the directory with the old ones.
pub fn commit(dir: &DataDir) -> StorageResult<PathBuf> {
    rename(&dir.root().join(STAGED), &dir.root().join(COMMITTED))?;
    sync(dir)?;
    finish(dir)
}

/// True between [`commit`] and the end of [`finish`], when the directory has old and new files.
pub fn is_interrupted(dir: &DataDir) -> bool {
    dir.root().join(COMMITTED).join("checkpoint").exists()
}

/// Puts the committed files in place. Returns the directory with the old ones.
pub fn finish(dir: &DataDir) -> StorageResult<PathBuf> {
    let new = DataDir::new(dir.root().join(COMMITTED));
    let old = (1..u64::MAX).map(|number| dir.root().join(format!("lost/repair-{number}"))).find(|path| !path.exists()).unwrap_or_default();
    let exchange = |relative: &Path, is_replaced: bool| {
        let (live, aside) = (dir.root().join(relative), old.join(relative));
        if live.exists() {
            create_dir(aside.parent().unwrap_or(&old))?;
            rename(&live, &aside)?;
        }
        if is_replaced { rename(&new.root().join(relative), &live) } else { Ok(()) }
    };
    for partition in source::list(&new.topics())? {
        let relative = Path::new("topics").join(&partition.name);
        for file in source::list(&new.root().join(&relative))? {
            exchange(&relative.join(file.name.trim_end_matches(OBSOLETE)), !file.name.ends_with(OBSOLETE))?;
        }
    }
    for folder in ["journal", "checkpoint"].into_iter().filter(|folder| new.root().join(folder).exists()) {
        sync(dir)?;
        exchange(Path::new(folder), true)?;
    }
    sync(dir)?;
    wrap(IoOp::Remove, new.root(), fs::remove_dir_all(new.root()))?;
    Ok(old)
}

fn sync(dir: &DataDir) -> StorageResult<()> {
    let synced =
        File::create(dir.root().join(".flush")).and_then(|file| nix::unistd::syncfs(&file).map_err(io::Error::from).and(file.sync_data()));
    wrap(IoOp::Sync, dir.root(), synced)
}

fn create_dir(path: &Path) -> StorageResult<()> {
    wrap(IoOp::CreateDir, path, fs::create_dir_all(path))
}

fn write(path: &Path, bytes: &[u8]) -> StorageResult<()> {
    wrap(IoOp::Write, path, fs::write(path, bytes))
}

fn rename(from: &Path, to: &Path) -> StorageResult<()> {
    wrap(IoOp::Rename, from, fs::rename(from, to))
}

fn wrap<T>(op: IoOp, path: &Path, result: io::Result<T>) -> StorageResult<T> {
    Ok(result.map_err(|error| IoError::new(op, path, None, error))?)
}
