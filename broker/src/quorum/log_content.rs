//! The metadata log's content in memory: the vote, the commit and purge positions, and every entry that is not in a snapshot yet.
//!
//! A start builds it frame by frame; each later write updates it. The snapshot policy bounds its size, because a snapshot removes the
//! entries that it covers.

use std::collections::BTreeMap;

use openraft::EntryPayload;
use openraft::entry::RaftEntry;

use super::stored::{FrameBody, StoredEntry};
use super::types::{Entry, LogId, Membership, Vote, count};

/// The log's content.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LogContent {
    /// The last vote.
    pub vote: Option<Vote>,
    /// The last known committed entry.
    pub committed: Option<LogId>,
    /// Entries up to this one are removed.
    pub purged: Option<LogId>,
    /// During recovery, the last entry of removed files. A later frame must confirm that it was purged.
    pub missing: Option<LogId>,
    /// The entries after `purged`, by index, without gaps.
    pub entries: BTreeMap<u64, Entry>,
}

impl LogContent {
    /// Id of the last entry, purged or not.
    pub fn last(&self) -> Option<LogId> {
        self.entries.values().next_back().map(|entry| entry.log_id()).or(self.purged.max(self.missing))
    }

    /// The required index of the next entry; `None` for an empty log, which accepts any.
    fn next_index(&self) -> Option<u64> {
        self.last().map(|last| last.index + 1)
    }

    /// The newest membership in the log, if there is one.
    pub fn membership(&self) -> Option<&Membership> {
        self.entries.values().rev().find_map(|entry| match &entry.payload {
            EntryPayload::Membership(membership) => Some(membership),
            _ => None,
        })
    }

    /// Applies a frame. The error is the reason why it does not fit this log.
    pub fn take(&mut self, body: &FrameBody, node: u64) -> Result<(), FrameError> {
        match body {
            FrameBody::State { node: found, .. } if *found != node => return Err(FrameError::WrongNode(*found)),
            FrameBody::State { vote, committed, purged, last, .. } => {
                self.vote = vote.map(Vote::from);
                self.committed = committed.map(LogId::from);
                if let Some(upto) = purged {
                    self.purge((*upto).into());
                }
                let last = last.map(LogId::from);
                if self.last() != last {
                    if self.last() > last || !self.entries.is_empty() {
                        let why = format!("the file follows entry {last:?}, but the file before it ends with {:?}", self.last());
                        return Err(FrameError::Contradiction(why));
                    }
                    self.missing = last;
                }
            }
            FrameBody::Vote(vote) => self.vote = Some((*vote).into()),
            FrameBody::Entries { committed, entries } => {
                if let Some(committed) = committed {
                    self.committed = Some((*committed).into());
                }
                for entry in entries {
                    self.take_entry(entry)?;
                }
            }
            FrameBody::Truncate { after } => self.truncate(after.map(LogId::from)),
            FrameBody::Purge { upto } => self.purge((*upto).into()),
        }
        Ok(())
    }

    fn take_entry(&mut self, stored: &StoredEntry) -> Result<(), FrameError> {
        let index = stored.id.index;
        if let Some(next) = self.next_index().filter(|next| *next != index) {
            return Err(FrameError::Contradiction(format!("entry {index} follows entry {}", next as i128 - 1)));
        }
        let entry = stored.to_entry().map_err(FrameError::Contradiction)?;
        self.entries.insert(index, entry);
        Ok(())
    }

    /// Adds entries that follow the last one.
    pub fn append(&mut self, entries: Vec<Entry>) {
        for entry in entries {
            let index = entry.index();
            let next = self.next_index();
            assert!(next.is_none_or(|next| next == index), "entry {index} is appended, but the next index is {next:?}");
            self.entries.insert(index, entry);
        }
    }

    /// Removes the entries after `after`; `None` removes all.
    pub fn truncate(&mut self, after: Option<LogId>) {
        self.entries.split_off(&count(after));
        self.missing = self.missing.min(after);
    }

    /// Removes the entries up to `upto`.
    pub fn purge(&mut self, upto: LogId) {
        self.entries = self.entries.split_off(&(upto.index + 1));
        self.purged = self.purged.max(Some(upto));
    }

    /// The first frame of a new file.
    pub(crate) fn state_frame(&self, node: u64) -> FrameBody {
        FrameBody::State {
            node,
            vote: self.vote.as_ref().map(Into::into),
            // A received snapshot is committed before the log is purged up to it.
            committed: self.committed.filter(|committed| Some(*committed) <= self.last()).map(Into::into),
            purged: self.purged.map(Into::into),
            last: self.last().map(Into::into),
        }
    }

    /// A copy without the entries except the last one.
    pub fn marks(&self) -> LogContent {
        let last = self.entries.last_key_value().map(|(index, entry)| (*index, entry.clone()));
        LogContent { entries: last.into_iter().collect(), ..*self }
    }
}

/// The reason why an intact frame cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FrameError {
    /// The log belongs to another node, whose id this is.
    WrongNode(u64),
    /// The frame contradicts the frames before it.
    Contradiction(String),
}
