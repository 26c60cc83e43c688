//! Decides how large the flusher's writes are, and how many are in flight. Pure.

use std::time::Duration;

use crate::config::StoreConfig;
use crate::limits::RESTART_BYTES;

/// The writes of one flush.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteSize {
    /// Of the largest.
    pub(crate) bytes: usize,
    /// Acknowledgements wait for the same device.
    pub(crate) gives_way: bool,
    /// The load is so light that each write can wait for the end of a frame, and fit into the gap before the next one.
    pub(crate) waits_for_gap: bool,
}

impl WriteSize {
    /// For a flush that somebody waits for.
    pub(crate) fn urgent(config: &StoreConfig) -> WriteSize {
        WriteSize { bytes: config.flush_chunk_bytes, gives_way: false, waits_for_gap: false }
    }

    /// How many logs are written at the same time, given the unwritten bytes of each.
    ///
    /// The journal's next flush waits for all writes before it. So those that give way are together one chunk, and more only as far as
    /// the flusher has fallen behind.
    pub(in crate::log) fn at_once(self, config: &StoreConfig, unwritten: impl ExactSizeIterator<Item = u64>) -> usize {
        // Larger writes put no more bytes into the device's queue.
        let most = config.flush_concurrency.div_ceil(self.bytes.div_ceil(config.flush_chunk_bytes));
        let logs = unwritten.len();
        if !self.gives_way || logs > COUNTED_LOGS_MAX {
            return most;
        }
        let backlog = unwritten.sum::<u64>() as usize;
        let each = (backlog / logs.max(1)).clamp(1, self.bytes);
        // Spread over many logs, all bytes of a checkpoint are unwritten when it begins, although the flusher keeps up.
        let behind = backlog.saturating_sub(RESTART_BYTES as usize);
        ((behind / BEHIND_PART).max(config.flush_chunk_bytes) / each).clamp(1, most)
    }
}

/// This part of the bytes by which the flusher is behind may be in flight.
const BEHIND_PART: usize = 4;
/// With more logs either the writes are small or the backlog is large.
const COUNTED_LOGS_MAX: usize = 64;

/// Size of the writes for a shard that received `bytes` within `time`. A large write holds the device for a millisecond or more, so they
/// are only as large as the rate makes necessary. They are larger if no acknowledgement has lately waited for the device.
pub(crate) fn write_bytes_for(bytes: u64, time: Duration, is_awaited: bool) -> usize {
    let every_ms = if is_awaited { WRITE_EVERY_MS } else { WRITE_UNAWAITED_EVERY_MS };
    let each = bytes.saturating_mul(every_ms) / (time.as_millis() as u64).max(every_ms);
    each.clamp(WRITE_BYTES_MIN, 1 << 30).next_power_of_two() as usize
}

const WRITE_EVERY_MS: u64 = 5;
const WRITE_UNAWAITED_EVERY_MS: u64 = 40;
const WRITE_BYTES_MIN: u64 = 64 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_grow_with_the_rate() {
        let per_second = |is_awaited| move |bytes| write_bytes_for(bytes, Duration::from_secs(1), is_awaited) >> 10;
        assert_eq!([0, 5_000_000, 20_000_000, 100_000_000].map(per_second(true)), [64, 64, 128, 512]);
        assert_eq!([0, 5_000_000, 20_000_000].map(per_second(false)), [64, 256, 1024]);
        assert_eq!(write_bytes_for(u64::MAX, Duration::ZERO, true), 1 << 30);
    }

    #[test]
    fn large_writes_give_way_one_by_one_until_the_flusher_falls_behind() {
        let at_once = |gives_way, logs, kib: u64| {
            WriteSize { bytes: 1 << 20, gives_way, waits_for_gap: false }
                .at_once(&StoreConfig::default(), std::iter::repeat_n(kib << 10, logs))
        };
        assert_eq!([0, 16, 256, 1024, 4096, 6144, 65_536].map(|kib| at_once(true, 8, kib)), [8, 8, 4, 1, 1, 4, 8]);
        assert_eq!([1024, 1536, 2048].map(|kib| at_once(true, 32, kib)), [1, 4, 8], "an ordinary checkpoint, and two that are late");
        assert_eq!([at_once(false, 8, 1024), at_once(true, 64, 1024), at_once(true, 65, 1024), at_once(true, 0, 0)], [8; 4]);
    }
}
