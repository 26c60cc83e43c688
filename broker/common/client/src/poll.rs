//! One fetch of committed records from one partition that may wait for them, and that never passes over a record.

use std::convert::Infallible;
use std::time::Duration;

use coreline_wire::ErrorCode;

use super::host::NO_ROOM;
use super::peek::{Peek, UNPACKED_MAX, readable_end};
use super::records::{Fetched, WalkError, Want, aborted_of, walk};
use super::{ClientError, Cluster, Partition, named};

/// What to fetch.
#[derive(Clone, Copy, Debug)]
pub struct Poll {
    /// The first offset of interest.
    pub offset: i64,
    /// Most bytes; a larger batch comes alone.
    pub bytes: i32,
    /// Longest wait for a first record; shorter than the client's time limit.
    pub wait: Duration,
}

/// The result of a fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Polled {
    /// The partition has this offset.
    Read {
        /// Where to go on: after the last record that was accepted, and after the markers and aborted records that follow it.
        next: i64,
        /// The last stable offset.
        end: i64,
    },
    /// The offset is before the start of the log, or after its end.
    OutOfRange,
    /// A batch cannot be read. The records before it were passed on.
    Unreadable {
        /// Its first offset of interest.
        offset: i64,
        /// The last stable offset.
        end: i64,
        /// What is wrong with it.
        why: String,
    },
}

impl Cluster {
    /// Passes records to `each` while it wants more.
    pub fn poll(&mut self, partition: &Partition, poll: Poll, each: &mut dyn FnMut(&Fetched<'_>) -> Want) -> Result<Polled, ClientError> {
        let peek = Peek { offsets: poll.offset..i64::MAX, bytes: poll.bytes, committed: true };
        let data = self.retry(|cluster| cluster.fetch_one(partition, &peek, poll.wait))?;
        if data.error_code == ErrorCode::OffsetOutOfRange.code() {
            return Ok(Polled::OutOfRange);
        }
        let end = readable_end(&data, true);
        let aborted = aborted_of(&data, true);
        let batches = data.records.unwrap_or_default();
        if batches.is_empty() {
            return Ok(Polled::Read { next: poll.offset, end });
        }
        let mut from = poll.offset;
        for limit in UNPACKED_MAX {
            if !self.has_room_for(batches.len() + limit) {
                return Err(ClientError::Protocol { at: named(partition), why: NO_ROOM.into() });
            }
            let take = |record: &Fetched<'_>| Ok::<_, Infallible>(each(record));
            match walk(batches.clone(), &partition.0, partition.1, from, aborted.clone(), (&mut Vec::new(), limit), take) {
                Ok((next, _)) => return Ok(Polled::Read { next, end }),
                Err(WalkError::TooLarge { offsets }) => from = from.max(offsets.start),
                Err(WalkError::Batch { offset, why }) => {
                    return Ok(Polled::Unreadable { offset: offset.max(from), end, why: format!("its batch is damaged: {why}") });
                }
            }
        }
        let why = format!("its batch has more than {} MiB when it is decompressed", UNPACKED_MAX[1] >> 20);
        Ok(Polled::Unreadable { offset: from, end, why })
    }
}
