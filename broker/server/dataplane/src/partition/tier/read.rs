//! Fetches and searches below the local start. A failure is an error that clients retry: never a gap, and never OFFSET_OUT_OF_RANGE.

use std::rc::Rc;
use std::time::{Duration, Instant};

use coreline_storage::TimestampOffset;
use coreline_storage::io::Disk;
use coreline_tier::Flaw;
use coreline_tier::entry::Entry;
use coreline_tier::library::Library;
use coreline_tier::search::Found;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::Offset;

use super::Tier;
use crate::partition::Partition;
use crate::partition::messages::{FetchPart, Fetched};
use crate::planted::planted;
use crate::request::Chunk;
use crate::runtime::clock;
use crate::tier::reads::{Offer, Remote, Wanted};
use crate::tier::{Duty, Lane, Tiering};
use crate::time;

/// Longest wait of a reader that cannot watch the partition. The read goes on, and its next try finds the records.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// What a reader does while the tier is being read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::partition) enum Patience {
    /// It gets an empty answer, and its watch ends when the records have come. Other partitions of the fetch go on.
    Watches,
    /// It waits for a moment, and then gets an error.
    Waits,
}

/// The offsets that ListOffsets tells of a tier.
#[derive(Clone, Copy, Debug)]
pub(in crate::partition) struct TierEnds {
    /// The last offset in the tier, if it has any.
    pub(in crate::partition) last_uploaded: Option<Offset>,
    /// The first one that is still to be uploaded, if anything was.
    pub(in crate::partition) first_pending: Option<Offset>,
}

impl<D: Disk> Partition<D> {
    /// True if only the tier can have this offset.
    #[inline]
    pub(in crate::partition) fn is_remote(&self, offset: Offset) -> bool {
        self.config.borrow().tier.is_some() && (self.log_start()..self.log.log_start_offset()).contains(&offset)
    }

    /// True if a fetch at this offset would get records or an error from the tier at once.
    #[inline]
    pub(in crate::partition) fn has_remote_answer(&self, tiering: Option<&Rc<Tiering>>, offset: Offset) -> bool {
        self.is_remote(offset) && tiering.zip(self.tier()).is_none_or(|(tiering, tier)| tiering.has_answer(tier.folder, offset))
    }

    /// Adds the tier's records to an answer that has its offsets.
    pub(in crate::partition) async fn read_remote(
        &self,
        tiering: Option<&Rc<Tiering>>,
        part: &FetchPart,
        wanted: Wanted,
        patience: Patience,
        mut answer: Fetched,
    ) -> Fetched {
        let offer = match tiering.zip(self.remote_with(wanted.from)) {
            Some((tiering, remote)) if patience == Patience::Waits => tiering.offer_within(remote, wanted, WAIT_MAX).await,
            Some((tiering, remote)) => tiering.offer(remote, wanted),
            None => Offer::Failed,
        };
        match offer {
            Offer::Records(pieces, aborted) => {
                answer.bytes = pieces.iter().map(|piece| piece.len() as u64).sum();
                answer.records = pieces.into_iter().map(Chunk::Bytes).collect();
                answer.aborted = if part.committed_only { aborted } else { Vec::new() };
                self.count_fetch(answer.bytes);
                answer
            }
            Offer::Later => Fetched { limited: false, ..answer },
            Offer::Failed if planted!(TierFailureResetsOffset) => Fetched::failed(ErrorCode::OffsetOutOfRange),
            Offer::Failed => Fetched::failed(ErrorCode::KafkaStorageError),
        }
    }

    /// `None` for an offset between the tier end and the local start, which neither has.
    pub(super) fn remote_with(&self, offset: Offset) -> Option<Remote> {
        let Tier { folder, entry, .. } = self.tier().filter(|tier| offset < tier.entry.end)?;
        Some(Remote { partition: self.id, folder, newest: entry.packs?.newest, end: entry.end.min(self.log.log_start_offset()) })
    }

    /// See [`TierEnds`].
    pub(in crate::partition) fn tier_ends(&self) -> TierEnds {
        let entry = self.tier().map(|tier| tier.entry);
        let end = entry.filter(|entry| entry.packs.is_some()).map(|entry| entry.end);
        TierEnds { last_uploaded: end.map(Offset::previous), first_pending: end }
    }

    /// Searches the tier for the first record at or after a time, or without one for the largest timestamp. The time limit counts
    /// for all partitions of the request that `began`.
    pub(in crate::partition) async fn search_tier(
        &self,
        tiering: Option<&Rc<Tiering>>,
        timestamp_ms: Option<i64>,
        began: Instant,
    ) -> Result<Option<TimestampOffset>, ErrorCode> {
        let local_start = self.log.log_start_offset();
        let Some(Tier { folder, entry, .. }) = self.tier().filter(|_| self.log_start() < local_start) else { return Ok(None) };
        let tiering = tiering.filter(|_| entry.end >= local_start).ok_or(ErrorCode::KafkaStorageError)?;
        // The log has answered for the records that it has too.
        let entry = Entry { end: local_start, ..Entry::clone(&entry) };
        let search = move |library: &Library| match timestamp_ms {
            Some(timestamp_ms) => library.first_at_or_after(folder, &entry, timestamp_ms),
            None => library.largest(folder, &entry),
        };
        let left = tiering.settings().search_within.saturating_sub(time::now() - began);
        let found = clock::within(left, tiering.run(Lane::Read, search)).await;
        let found = found.ok_or(ErrorCode::RequestTimedOut)?;
        if let Err(Flaw::Damage { .. }) = &found {
            tiering.note(self.id, Duty::Audit, &found);
        }
        let as_log = |Found { offset, timestamp_ms, leader_epoch }| TimestampOffset { offset, timestamp_ms, leader_epoch };
        Ok(found.map_err(|_| ErrorCode::KafkaStorageError)?.map(as_log))
    }
}
