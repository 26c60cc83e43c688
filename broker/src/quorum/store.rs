//! The consensus library's log storage on top of `log_file`: every vote and entry is flushed before it is acknowledged.
//!
//! Writes run one at a time, as the library requires; reads use the content in memory. An error stops the library, which ends the process.

use std::cell::{Cell, RefCell};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::path::Path;
use std::rc::Rc;

use coreline_metadata::planted::planted;
use coreline_storage::error::StorageResult;
use coreline_storage::io::Disk;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};

use super::disk_full_retry::DiskFullRetry;
use super::home::Home;
use super::log_content::LogContent;
use super::log_file::{LogFileConfig, LogFiles};
use super::stored::{FrameBody, StoredEntry};
use super::types::{Entry, LogId, QuorumTypes, Vote};

/// A message to another member with this many records takes no further entry.
const RECORDS_PER_MESSAGE: usize = 20_000;

/// The log on disk and its content in memory. One writer; readers are [`LogReader`]s.
pub struct LogStore<D: Disk> {
    content: Rc<RefCell<LogContent>>,
    files: LogFiles<D>,
    pub(super) home: Rc<Home<D>>,
    /// Repeats writes on a full disk.
    pub(super) retry: DiskFullRetry,
    /// This node is the only voter. Then every flushed entry is committed, and start-up applies them all.
    pub(super) sole_voter: bool,
    /// Bytes of frames written since the log was opened.
    pub(super) bytes_written: Rc<Cell<u64>>,
}

/// Reads the log's content; clones share it.
#[derive(Clone)]
pub struct LogReader {
    content: Rc<RefCell<LogContent>>,
}

impl<D: Disk> LogStore<D> {
    /// Opens the log in `dir`. `salt` must differ from the salts of earlier files.
    ///
    /// # Errors
    /// As [`LogFiles::open`].
    pub async fn open(disk: D, dir: &Path, node: u64, salt: u64, config: LogFileConfig) -> StorageResult<LogStore<D>> {
        let (files, content) = LogFiles::open(disk, dir, node, salt, config).await?;
        let (home, retry, bytes_written) = Default::default();
        Ok(LogStore { content: Rc::new(RefCell::new(content)), files, home, retry, sole_voter: false, bytes_written })
    }

    /// A reader of the content.
    pub fn reader(&self) -> LogReader {
        LogReader { content: Rc::clone(&self.content) }
    }

    /// Number of files on disk.
    #[cfg(test)]
    pub(crate) fn file_count(&self) -> usize {
        self.files.file_count()
    }

    async fn write(&mut self, body: FrameBody) -> io::Result<()> {
        // Copy the small part, so that nothing is borrowed during the write.
        let before = { self.content.borrow().marks() };
        let append = async |files: &mut LogFiles<D>| {
            files.retry = self.retry.clone();
            let bytes_before = files.bytes_written();
            files.append(std::slice::from_ref(&body), &before).await?;
            self.bytes_written.update(|bytes| bytes + files.bytes_written() - bytes_before);
            Ok(())
        };
        self.home.write(&mut self.files, &self.home.log, append).await.map_err(io::Error::other)
    }
}

impl LogReader {
    /// The last entry's id.
    pub fn last(&self) -> Option<LogId> {
        self.content.borrow().last()
    }

    /// Calls `look` with the content.
    pub fn with<T>(&self, look: impl FnOnce(&LogContent) -> T) -> T {
        look(&self.content.borrow())
    }
}

impl RaftLogReader<QuorumTypes> for LogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        // Only the start is passed to the map, because the map panics on a reversed range.
        let content = self.content.borrow();
        let from = content.entries.range((range.start_bound().cloned(), Bound::Unbounded));
        Ok(from.take_while(|(index, _)| range.contains(index)).map(|(_, entry)| entry.clone()).collect())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        Ok(one_message(&self.content.borrow(), start..end.max(start)))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.content.borrow().vote)
    }
}

impl<D: Disk> RaftLogStorage<QuorumTypes> for LogStore<D> {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<QuorumTypes>, io::Error> {
        let content = self.content.borrow();
        Ok(LogState { last_purged_log_id: content.purged, last_log_id: content.last() })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        if vote.committed || !planted!(VoteNotFlushed) {
            self.write(FrameBody::Vote(vote.into())).await?;
        }
        self.content.borrow_mut().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        // The next entries write it to disk. The library allows a restart to find an older value.
        self.content.borrow_mut().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        let content = self.content.borrow();
        Ok(if self.sole_voter || planted!(AppliedBeforeCommitted) { content.last() } else { content.committed })
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<QuorumTypes>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let committed = self.content.borrow().committed.map(Into::into);
        let body = FrameBody::Entries { committed, entries: entries.iter().map(StoredEntry::from).collect() };
        match self.write(body).await {
            Ok(()) => {
                self.content.borrow_mut().append(entries);
                callback.io_completed(Ok(()));
                Ok(())
            }
            Err(error) => {
                callback.io_completed(Err(io::Error::new(error.kind(), error.to_string())));
                Err(error)
            }
        }
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        self.write(FrameBody::Truncate { after: last.map(Into::into) }).await?;
        self.content.borrow_mut().truncate(last);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        self.write(FrameBody::Purge { upto: upto.into() }).await?;
        self.content.borrow_mut().purge(upto);
        self.home
            .write(&mut self.files, &self.home.log, async |files| files.remove_through(upto.index).await)
            .await
            .map_err(io::Error::other)
    }
}

/// The first entries of a range, as many as go into one message or frame.
pub(super) fn one_message(content: &LogContent, range: Range<u64>) -> Vec<Entry> {
    let mut records = 0;
    let fits = |entry: &&Entry| {
        let before = records;
        records += if let EntryPayload::Normal(batch) = &entry.payload { batch.0.iter().map(|record| record.weight()).sum() } else { 0 };
        before < RECORDS_PER_MESSAGE
    };
    content.entries.range(range).map(|(_, entry)| entry).take_while(fits).cloned().collect()
}
