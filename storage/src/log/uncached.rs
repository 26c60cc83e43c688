//! Reads old records past the page cache, for a consumer that cannot get them by `sendfile`.
//!
//! Such a consumer needs the bytes in memory anyway, and filling the page cache costs more CPU time than encrypting them. Whatever is not
//! plainly worth it, and whatever goes wrong, is left to the way through the page cache, which also reports damage.

use std::os::fd::AsFd;
use std::time::Duration;

use bytes::Bytes;
use coreline_wire::ids::Offset;

use super::flusher::segment_file;
use super::read_plan::SegmentRange;
use super::{LogInner, reader, scan, sums};
use crate::io::{Disk, DiskFile, page_cache};
use crate::log::shard_logs::ShardLogs;
use crate::segment::sums::SUM_BLOCK_BYTES;

/// Whole blocks are read and checked, which wastes too much on a shorter range.
const RANGE_BYTES_MIN: u32 = 4 * SUM_BLOCK_BYTES;
/// Buffers have a multiple of this size, so that the next read can use them again.
const BUFFER_STEP_BYTES: usize = 256 << 10;
/// A consumer counts as reading for so long after its last read.
const READING: Duration = Duration::from_secs(1);

/// Where and when the last read past the page cache ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Front {
    end: (Offset, u32),
    at: Duration,
}

impl Front {
    /// Whether a read of this range follows another consumer. More may follow, so it fills the page cache for them.
    fn is_followed_by(self, range: SegmentRange, now: Duration) -> bool {
        (range.segment_base, range.from) < self.end && now < self.at + READING
    }
}

/// The checked bytes of a range; `None` if they have to come through the page cache. The log may have changed then.
pub(super) async fn read<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, range: SegmentRange) -> Option<Bytes> {
    let SegmentRange { segment_base: base, from, to } = range;
    let (begun, swaps) = (scan::generation(log, base), log.swaps.get());
    let is_same = || scan::generation(log, base) == begun && log.swaps.get() == swaps && !log.state.borrow().deleted;
    let has_room = store.uncached_memory.room_bytes() >= (to - from) as usize;
    if to - from < RANGE_BYTES_MIN || !has_room || log.front.get().is_some_and(|front| front.is_followed_by(range, store.disk.now())) {
        return None;
    }
    let cached = reader::send_file(store, log, base).await.ok()??;
    if page_cache::has_pages(cached.as_fd(), u64::from(from), u64::from(to)) {
        return None;
    }
    sums::load(store, log, base).await.ok().filter(|()| is_same())?;
    let file = segment_file(store, log, base).await.ok().filter(|_| is_same())?;
    let blocks = from / SUM_BLOCK_BYTES..to.div_ceil(SUM_BLOCK_BYTES);
    let start = blocks.start * SUM_BLOCK_BYTES;
    let (expected, end) = sums::expected(store, log, base, blocks).filter(|(_, end)| *end >= to)?;
    let memory = store.uncached_memory.chunk(((end - start) as usize).next_multiple_of(BUFFER_STEP_BYTES))?;
    let (memory, found) = file.read_summed(u64::from(start)..u64::from(end), SUM_BLOCK_BYTES, memory).await.ok()?;
    if !is_same() || !found.into_iter().eq(expected.into_iter().map(|(_, sum)| sum)) {
        return None;
    }
    store.damage.note_checked(u64::from(end - start));
    log.front.set(Some(Front { end: (base, to), at: store.disk.now() }));
    Some(memory.slice((from - start) as usize..(to - start) as usize))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_read_behind_a_consumer_that_is_still_reading_follows_it() {
        let front = Front { end: (Offset::new(50), 1000), at: Duration::from_secs(7) };
        let follows = |base, from, ms| {
            front.is_followed_by(SegmentRange { segment_base: Offset::new(base), from, to: 9000 }, front.at + Duration::from_millis(ms))
        };
        assert_eq!([follows(50, 999, 0), follows(0, 5000, 999)], [true; 2]);
        assert_eq!([follows(50, 1000, 0), follows(90, 0, 0), follows(50, 0, 1000)], [false; 3]);
    }
}
