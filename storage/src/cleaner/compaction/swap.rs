//! Replaces segment files by compacted ones. At every moment, including after a crash, a log has either all old files or all new ones.
//!
//! 1. New files are written as `<base>.log.compacted.<generation>`, cut to size and flushed, with their checksums; then the directory is
//!    flushed.
//! 2. The snapshot file `compaction` is written with that generation and the old and new base offsets: **this commits the replacement**.
//! 3. Old files without a successor and the indexes of all old files are removed; the directory is flushed.
//! 4. New files are renamed to `<base>.log` and `<base>.sums`; the directory is flushed.
//!
//! At the next start `settle` repeats steps 3 and 4 if files of the newest generation are left, and removes files of any other generation.
//! Readers keep using the descriptors they hold; a task that opens a file waits for the renames (`LogInner::swaps`).

use std::path::Path;
use std::rc::Rc;

use coreline_wire::ids::{Offset, TopicPartition};

use super::filter::PlacedBatch;
use super::plan::SegmentFacts;
use crate::cleaner::Cleaner;
use crate::error::{StorageError, StorageResult};
use crate::io::{DirEntry, Disk, DiskBuffer, DiskFile, IoOp, OpenMode, padded};
use crate::log::shard_logs::ShardLogs;
use crate::log::{LogInner, index_loader};
use crate::segment::name::{self, FileKind};
use crate::segment::offset_index::OffsetEntry;
use crate::segment::sums::{SUM_BLOCK_BYTES, SUMS_FILE_BYTES_MAX, SegmentSums, decode_signed, sign};
use crate::segment::{Segment, SegmentIndex};
use crate::snapshot_file::{SnapshotFile, SnapshotKind};

/// A compacted segment that is being written.
pub(super) struct NewSegment<D: Disk> {
    base_offset: Offset,
    next_offset: Offset,
    interval_bytes: u32,
    file: Option<D::File>,
    /// Bytes that do not fill a write yet.
    pending: Vec<u8>,
    /// Bytes written, a multiple of the alignment.
    written: u64,
    pub(super) size: u32,
    index: SegmentIndex,
    sums: SegmentSums,
    first_timestamp_ms: Option<i64>,
}

impl<D: Disk> NewSegment<D> {
    /// An empty one; its file comes with its first batch.
    pub(super) fn new(base_offset: Offset, next_offset: Offset, interval_bytes: u32) -> NewSegment<D> {
        NewSegment {
            base_offset,
            next_offset,
            interval_bytes,
            file: None,
            pending: Vec::new(),
            written: 0,
            size: 0,
            index: SegmentIndex::default(),
            sums: SegmentSums::default(),
            first_timestamp_ms: None,
        }
    }

    /// Appends batches.
    pub(super) async fn push(
        &mut self,
        store: &ShardLogs<D>,
        log: &LogInner<D>,
        generation: u64,
        bytes: &[u8],
        batches: &[PlacedBatch],
    ) -> StorageResult<()> {
        if batches.is_empty() {
            return Ok(());
        }
        self.create(store, log, generation).await?;
        let start = self.size;
        for batch in batches {
            let relative_offset = (batch.base_offset - self.base_offset).clamp(0, i64::from(u32::MAX)) as u32;
            self.first_timestamp_ms.get_or_insert(batch.max_timestamp_ms);
            let at = OffsetEntry { relative_offset, position: self.size };
            self.index.add_batch(at, batch.bytes, batch.base_offset, batch.max_timestamp_ms, self.interval_bytes);
            let too_long = || StorageError::corrupt(&log.dir, None, "a compacted segment grows beyond 2^31 bytes");
            self.size = self.size.checked_add(batch.bytes).filter(|size| *size <= i32::MAX as u32).ok_or_else(too_long)?;
        }
        // Of what ought to be on the disk, before it is there.
        self.sums.extend(start, bytes, SUM_BLOCK_BYTES, self.size);
        self.pending.extend_from_slice(bytes);
        while self.pending.len() >= WRITE_BYTES {
            self.write(store, WRITE_BYTES).await?;
        }
        Ok(())
    }

    async fn create(&mut self, store: &ShardLogs<D>, log: &LogInner<D>, generation: u64) -> StorageResult<()> {
        if self.file.is_none() {
            let path = log.path(&name::compacted_file(self.base_offset, generation));
            // One of an earlier try that ended early.
            store.poison.guard_unless_full(store.disk.remove_file(&path).await)?;
            self.file = Some(store.poison.guard_unless_full(store.disk.open(&path, OpenMode::CreateNew).await)?);
        }
        Ok(())
    }

    /// Makes its file although nothing is in it.
    pub(super) async fn finish_empty(&mut self, store: &ShardLogs<D>, log: &LogInner<D>, generation: u64) -> StorageResult<()> {
        self.create(store, log, generation).await?;
        match &self.file {
            Some(file) => store.poison.guard_unless_full(file.sync().await),
            None => Ok(()),
        }
    }

    /// Writes the rest and makes it durable. False when there is nothing: no file then.
    pub(super) async fn finish(&mut self, store: &ShardLogs<D>) -> StorageResult<bool> {
        if self.size == 0 {
            return Ok(false);
        }
        if !self.pending.is_empty() {
            self.write(store, self.pending.len()).await?;
        }
        if let Some(file) = &self.file {
            store.poison.guard_unless_full(file.truncate(u64::from(self.size)).await)?;
            if !planted!(CompactedNotFlushed) {
                store.poison.guard_unless_full(file.sync().await)?;
            }
        }
        Ok(true)
    }

    async fn write(&mut self, store: &ShardLogs<D>, bytes: usize) -> StorageResult<()> {
        let buffer = padded(&store.disk, &self.pending[..bytes]);
        let written = buffer.len() as u64;
        if let Some(file) = &self.file {
            store.poison.guard_unless_full(file.write_at(buffer, self.written).await)?;
        }
        self.written += written;
        self.pending.drain(..bytes);
        Ok(())
    }

    /// Writes its checksums beside it: from the exchange on they say what its file must hold, also when a crash comes before they have
    /// their place.
    async fn write_sums(&self, store: &ShardLogs<D>, log: &LogInner<D>, generation: u64) -> StorageResult<()> {
        let Some(sums) = self.sums.encode(self.base_offset, self.next_offset, self.size).filter(|_| self.size > 0) else { return Ok(()) };
        let path = log.path(&name::compacted_sums_file(self.base_offset, generation));
        store.poison.guard_unless_full(store.disk.write_file(&path, &sign(sums, log.tp)).await)
    }

    /// The segment as the log knows it from now on.
    fn into_segment(self, generation: u32, arrival_ms: Option<i64>) -> Segment {
        let newest = self.index.max_timestamp.map_or(i64::MIN, |(max, _)| max);
        Segment {
            index: self.index,
            index_from: 0,
            sum_marks: self.sums.marks(),
            sums: self.sums,
            generation,
            max_timestamp_ms: Some(newest),
            first_timestamp_ms: self.first_timestamp_ms,
            arrival_ms,
            is_misdated: true,
            ..Segment::on_disk(self.base_offset, self.next_offset, self.size, true)
        }
    }
}

/// What the file `compaction` says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SwapContent {
    /// Every record below this offset was looked at by a compaction.
    pub cleaned_to: Offset,
    /// Base offsets of the new segments, and of all others in which nothing was left before; rising.
    pub new: Vec<Offset>,
    /// Base offsets of the segments that the new ones replace, and of the others in `new`; rising.
    pub old: Vec<Offset>,
}

impl SwapContent {
    /// Its bytes.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(16 + 8 * (self.new.len() + self.old.len()));
        out.extend_from_slice(&self.cleaned_to.get().to_le_bytes());
        out.extend_from_slice(&(self.new.len() as u32).to_le_bytes());
        out.extend_from_slice(&(self.old.len() as u32).to_le_bytes());
        for base in self.new.iter().chain(&self.old) {
            out.extend_from_slice(&base.get().to_le_bytes());
        }
        out
    }

    /// Reads them; an error text for what `encode` cannot have written.
    pub(crate) fn decode(bytes: &[u8]) -> Result<SwapContent, &'static str> {
        let (head, bases) = bytes.split_first_chunk::<16>().ok_or("cut short")?;
        let int = |at: usize| u32::from_le_bytes(std::array::from_fn(|i| head[at + i])) as usize;
        let (new, old) = (int(8), int(12));
        if bases.len() % 8 != 0 || new.checked_add(old) != Some(bases.len() / 8) {
            return Err("another number of segments than it says");
        }
        let bases: Vec<Offset> = bases.as_chunks::<8>().0.iter().map(|b| Offset::new(i64::from_le_bytes(*b))).collect();
        let (new, old) = (bases[..new].to_vec(), bases[new..].to_vec());
        let rising = |list: &[Offset]| list.windows(2).all(|w| w[0] < w[1]);
        let cleaned_to = Offset::new(i64::from_le_bytes(std::array::from_fn(|i| head[i])));
        if !rising(&new) || !rising(&old) || cleaned_to < Offset::ZERO || !new.iter().all(|base| old.binary_search(base).is_ok()) {
            return Err("impossible segments");
        }
        Ok(SwapContent { cleaned_to, new, old })
    }
}

/// The file `compaction` of a partition.
pub(super) struct SwapFile {
    file: SnapshotFile,
    content: SwapContent,
    /// Why its other generation, which may be the newer one, cannot be used.
    damaged: Option<String>,
    /// The same of one that is known to be older.
    older_damaged: Option<String>,
}

impl SwapFile {
    /// Opens it; without content when no compaction ever finished.
    pub(super) async fn open<D: Disk>(disk: &D, dir: &Path) -> StorageResult<SwapFile> {
        let (file, snapshot) = SnapshotFile::open(disk, dir, NAME, KIND, VERSION, CONTENT_BYTES_MAX).await?;
        let Some(snapshot) = snapshot else {
            return Ok(SwapFile { file, content: SwapContent::default(), damaged: None, older_damaged: None });
        };
        let content = SwapContent::decode(&snapshot.bytes).map_err(|why| StorageError::corrupt(&snapshot.path, None, why))?;
        Ok(SwapFile { file, content, damaged: snapshot.damaged, older_damaged: snapshot.older_damaged })
    }

    /// Generation of the next exchange: what its files are named by.
    pub(super) fn next_generation(&self) -> u64 {
        self.file.sequence() + 1
    }
}

/// Exchanges the sources for the new segments, on the disk and in memory. False when the log was changed meanwhile: nothing was done.
pub(super) async fn exchange<D: Disk>(
    cleaner: &Cleaner<D>,
    log: &Rc<LogInner<D>>,
    swap_file: &mut SwapFile,
    sources: &[SegmentFacts],
    new: Vec<NewSegment<D>>,
    cleaned_to: Offset,
) -> StorageResult<bool> {
    let store = &cleaner.logs;
    // Neither a checkpoint nor a removal of segments while this continues.
    let _lock = cleaner.checkpoints.lock().await;
    store.poison.check()?;
    let (generation, content) = {
        let state = log.state.borrow();
        let unchanged = |s: &SegmentFacts| state.segments.get(s.base_offset).is_some_and(|now| now.size == s.size);
        // A table that could not be written: recovery begins where the one before says, perhaps in a segment that is to be replaced.
        let behind = cleaner.checkpoints.table_behind.get();
        let wanted = log.config.borrow().cleanup_policy.compact;
        if state.closed || behind || !wanted || cleaner.stopped.get() || !sources.iter().all(unchanged) {
            return Ok(false);
        }
        // Segments of which earlier exchanges have left nothing stay known as such.
        let is_kept = |s: &&Segment| s.sealed && s.size == 0 && !sources.iter().any(|source| source.base_offset == s.base_offset);
        let kept: Vec<Offset> = state.segments.iter().filter(is_kept).map(|s| s.base_offset).collect();
        let with_kept = |bases: &mut dyn Iterator<Item = Offset>| {
            let mut all: Vec<Offset> = bases.chain(kept.iter().copied()).collect();
            all.sort_unstable();
            all
        };
        let content = SwapContent {
            cleaned_to,
            new: with_kept(&mut new.iter().map(|s| s.base_offset)),
            old: with_kept(&mut sources.iter().map(|s| s.base_offset)),
        };
        (sources.iter().filter_map(|s| state.segments.get(s.base_offset)).map(|s| s.generation).max().unwrap_or(0) + 1, content)
    };
    for segment in &new {
        segment.write_sums(store, log, swap_file.next_generation()).await?;
    }
    store.poison.guard_unless_full(store.disk.sync_dir(&log.dir).await)?;
    commit(store, &mut swap_file.file, &content).await?;
    let gate = log.begin_swap();
    apply(&store.disk, &log.dir, swap_file.file.sequence(), &content).await.inspect_err(|error| store.poison.set(error))?;
    let bases: Vec<Offset> = new.iter().map(|s| s.base_offset).collect();
    let old: Vec<Offset> = sources.iter().map(|s| s.base_offset).collect();
    {
        let mut state = log.state.borrow_mut();
        let state = &mut *state;
        // Where records have no timestamps, what was appended long ago stays old, as far as known.
        let arrival_ms = old.last().and_then(|base| state.segments.get(*base)?.arrival_ms);
        state.segments.replace(&old, new.into_iter().map(|s| s.into_segment(generation, arrival_ms)).collect());
        state.cleaned_to = Some(cleaned_to);
        state.read_marks.clear();
        state.check();
        // Old bytes in memory would continue being answered.
        if let Some(last) = old.last() {
            for id in state.drop_chunks_up_to(*last) {
                store.memory.forget_chunk(id);
            }
        }
    }
    old.iter().for_each(|base| store.open.files().remove((log.tp, *base)));
    drop(gate);
    store.poison.guard(store.disk.sync_dir(&log.dir).await)?;
    for base in bases {
        if let Some(index) = index_loader::capture(log, base) {
            index_loader::save(store, log, base, index).await?;
        }
        store.segment(log, base).save_sums().await?;
        let bytes = log.state.borrow().segments.get(base).map_or(0, |s| s.index.memory_bytes());
        index_loader::keep_within_bound(store, log, base, bytes);
    }
    Ok(true)
}

/// Steps 3 and 4, but for the last flush; repeatable.
async fn apply<D: Disk>(disk: &D, dir: &Path, generation: u64, content: &SwapContent) -> StorageResult<()> {
    let mut staged = Vec::new();
    for file in disk.list_dir(dir).await? {
        let Some(base) = name::base_of(&file.name).filter(|base| content.old.binary_search(base).is_ok()) else { continue };
        let goes = match name::parse(&file.name) {
            FileKind::Log(_) => content.new.binary_search(&base).is_err(),
            FileKind::Compacted(_, of) if of == generation => {
                staged.push((name::compacted_file(base, of), name::log_file(base)));
                false
            }
            FileKind::CompactedSums(_, of) if of == generation => {
                staged.push((name::compacted_sums_file(base, of), name::sums_file(base)));
                false
            }
            // Named by an offset that is no segment's, or kept for inspection.
            FileKind::ProducerSnapshot(_) | FileKind::Aborted(_) => false,
            FileKind::Other if file.name.contains(".log.cut.") => false,
            _ => true,
        };
        if goes {
            disk.remove_file(&dir.join(&file.name)).await?;
        }
    }
    disk.sync_dir(dir).await?;
    for (from, to) in staged {
        disk.rename(&dir.join(from), &dir.join(to)).await?;
    }
    Ok(())
}

/// Removes the files of a pass that ended early.
pub(super) async fn discard<D: Disk>(cleaner: &Cleaner<D>, log: &LogInner<D>) -> StorageResult<()> {
    let store = &cleaner.logs;
    let _lock = cleaner.checkpoints.lock().await;
    // After a failure of the device it is not known which files count: the next start finds out.
    store.poison.check()?;
    if log.state.borrow().deleted {
        return Ok(());
    }
    for file in store.disk.list_dir(&log.dir).await? {
        if let FileKind::Compacted(..) | FileKind::CompactedSums(..) = name::parse(&file.name) {
            store.poison.guard(store.disk.remove_file(&log.path(&file.name)).await)?;
        }
    }
    Ok(())
}

/// Prepares the file `compaction` for a cut after which the log ends at `end`, in the segment `base`. New records are not compacted yet,
/// and a new segment must not count as a replaced one with the same base offset. The result is also right for the log before the cut.
pub(crate) async fn forget_from<D: Disk>(store: &ShardLogs<D>, dir: &Path, base: Offset, end: Offset) -> StorageResult<()> {
    let SwapFile { mut file, content, .. } = SwapFile::open(&store.disk, dir).await?;
    let is_replaced = |old: &Offset| *old >= base && content.new.binary_search(old).is_err();
    if content.cleaned_to <= end && !content.old.iter().any(is_replaced) {
        return Ok(());
    }
    // Files of a cancelled pass have the generation that is written now: they must be gone for good.
    settle(&store.disk, dir, &store.disk.list_dir(dir).await?).await?;
    store.poison.guard(store.disk.sync_dir(dir).await)?;
    let content = SwapContent { cleaned_to: content.cleaned_to.min(end), old: content.new.clone(), new: content.new };
    commit(store, &mut file, &content).await
}

/// Writes the file `compaction`.
async fn commit<D: Disk>(store: &ShardLogs<D>, file: &mut SnapshotFile, content: &SwapContent) -> StorageResult<()> {
    file.write(&store.disk, VERSION, &content.encode()).await.inspect_err(|error| {
        // Before the rename nothing has changed; after a failed rename it is unknown what a restart finds.
        let before_rename = matches!(error, StorageError::Io(e) if e.is_disk_full() && matches!(e.op, IoOp::Open | IoOp::Write));
        if !before_rename {
            store.poison.set(error);
        }
    })
}

/// Offset below which compactions have seen every record; 0 when there was none.
pub(super) async fn cleaned_to<D: Disk>(disk: &D, dir: &Path) -> StorageResult<Offset> {
    Ok(SwapFile::open(disk, dir).await?.content.cleaned_to)
}

/// Those of some empty segments in which the newest compaction has left nothing. Of one with records there were checksums before it took
/// its place.
pub(crate) async fn emptied<D: Disk>(disk: &D, dir: &Path, tp: TopicPartition, empty: Vec<Offset>) -> StorageResult<Vec<Offset>> {
    let mut emptied = Vec::new();
    if empty.is_empty() {
        return Ok(emptied);
    }
    let new = SwapFile::open(disk, dir).await?.content.new;
    for base in empty.into_iter().filter(|base| new.binary_search(base).is_ok()) {
        let sums = disk.read_file(&dir.join(name::sums_file(base)), SUMS_FILE_BYTES_MAX).await?;
        let has_records = sums.is_some_and(|file| decode_signed(base, tp, &file).is_ok_and(|sidecar| sidecar.sums.end() > 0));
        if !has_records {
            emptied.push(base);
        }
    }
    Ok(emptied)
}

/// What the files of a partition say about exchanges.
pub(crate) struct Exchange {
    /// Generation of the newest one that was decided; 0 for none.
    pub(crate) generation: u64,
    /// What it says.
    pub(crate) content: SwapContent,
    /// Why the other generation of `compaction` cannot be used.
    pub(crate) damaged: Option<String>,
    /// Files that wait, with their generations.
    pub(crate) staged: Vec<(String, u64)>,
    /// It was decided and not brought to its end.
    pub(crate) unfinished: bool,
}

/// Reads what there is about exchanges; `None` when nothing is. `Corrupt` when it is not known which files count.
pub(crate) async fn read_exchange<D: Disk>(disk: &D, dir: &Path, files: &[DirEntry]) -> StorageResult<Option<Exchange>> {
    let kept = files.iter().any(|f| f.name == "compaction.a" || f.name == "compaction.b");
    let staged = Vec::from_iter(files.iter().filter_map(|f| match name::parse(&f.name) {
        FileKind::Compacted(_, generation) | FileKind::CompactedSums(_, generation) => Some((f.name.clone(), generation)),
        _ => None,
    }));
    if !kept && staged.is_empty() {
        return Ok(None);
    }
    let SwapFile { file, content, damaged, older_damaged } = SwapFile::open(disk, dir).await?;
    let newest = staged.iter().map(|(_, of)| *of).max().filter(|_| planted!(UndecidedExchangeTaken));
    let generation = newest.unwrap_or(file.sequence());
    if let Some(damaged) = damaged.as_ref().filter(|_| staged.iter().any(|(_, of)| *of > generation)) {
        // It may be the one that says that these files count.
        let why = format!("there are compacted files to put in place, but a copy of this file cannot be read: {damaged}");
        return Err(StorageError::corrupt(&dir.join(NAME), None, why));
    }
    let is_old = |f: &DirEntry| {
        matches!(name::parse(&f.name), FileKind::Log(base)
            if content.old.binary_search(&base).is_ok() && content.new.binary_search(&base).is_err())
    };
    let unfinished = staged.iter().any(|(_, of)| *of == generation) || files.iter().any(is_old);
    Ok(Some(Exchange { generation, content, damaged: damaged.or(older_damaged), staged, unfinished }))
}

/// Finishes or undoes what a crash has interrupted, before a log is opened. True when files have changed.
pub(crate) async fn settle<D: Disk>(disk: &D, dir: &Path, files: &[DirEntry]) -> StorageResult<bool> {
    let Some(Exchange { generation, content, staged, unfinished, .. }) = read_exchange(disk, dir, files).await? else { return Ok(false) };
    if planted!(DecidedExchangeUndone) {
        for (name, _) in &staged {
            disk.remove_file(&dir.join(name)).await?;
        }
    } else if unfinished {
        apply(disk, dir, generation, &content).await?;
        tracing::info!(dir = %dir.display(), generation, "completed an interrupted compaction");
    }
    for (name, _) in staged.iter().filter(|(_, of)| *of != generation) {
        disk.remove_file(&dir.join(name)).await?;
    }
    if unfinished || !staged.is_empty() {
        disk.sync_dir(dir).await?;
    }
    Ok(unfinished || !staged.is_empty())
}

/// Name of the snapshot file.
const NAME: &str = "compaction";
const KIND: SnapshotKind = *b"COMP";
const VERSION: u32 = 1;
/// Largest content: about a million segments.
const CONTENT_BYTES_MAX: usize = 16 << 20;
/// Size of one write to a new segment, a multiple of any alignment.
const WRITE_BYTES: usize = 512 << 10;

const _: () = assert!(WRITE_BYTES.is_multiple_of(crate::limits::ALIGNMENT_MAX));

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_content_round_trips_and_nonsense_is_refused() {
        let content = SwapContent {
            cleaned_to: Offset::new(99),
            new: [0, 50].map(Offset::new).to_vec(),
            old: [0, 20, 50, 70].map(Offset::new).to_vec(),
        };
        let bytes = content.encode();
        assert_eq!(SwapContent::decode(&bytes), Ok(content.clone()));
        for cut in 0..bytes.len() {
            assert!(SwapContent::decode(&bytes[..cut]).is_err(), "cut at {cut}");
        }
        let of = |new: &[i64], old: &[i64]| {
            let offsets = |bases: &[i64]| bases.iter().copied().map(Offset::new).collect();
            SwapContent { new: offsets(new), old: offsets(old), ..content.clone() }.encode()
        };
        assert!(SwapContent::decode(&of(&[5], &[0, 20])).is_err(), "a new segment has the place of an old one");
        assert!(SwapContent::decode(&of(&[], &[20, 0])).is_err());
        assert!(SwapContent::decode(&of(&[], &[0])).is_ok());
    }
}
