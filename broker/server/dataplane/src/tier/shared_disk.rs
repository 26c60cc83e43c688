//! Lets producers go first where a directory store lies on the file system of a data directory.
//!
//! Its reads and writes then take small steps, and wait while a journal writes, as reads of old records from the log do. Uploads do so only
//! while they are few: at a high rate they would fall behind, and the disk would fill.

use std::cell::RefCell;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use coreline_storage::io::{Journals, ReadThrottle};
use coreline_tier::steps::{Access, Pacer};

use crate::time;

/// Uploads give way up to this rate, which one thread reaches beside a journal that never pauses.
const GENTLE_BYTES_PER_US: u64 = 48;
/// They may be so far ahead of it, which is four packs, and stay hurried for as long after they were far ahead.
const LEAD_US: u64 = 2_800_000;

thread_local! {
    static THROTTLE: RefCell<ReadThrottle> = RefCell::new(ReadThrottle::new(time::now()));
}

/// The pacer for a store. Only the threads that call the store look at it.
pub(super) fn pacer(store: PathBuf, data_dirs: Vec<PathBuf>) -> Pacer {
    let (shared, uploaded_until_us) = (OnceLock::new(), AtomicU64::new(0));
    Arc::new(move |access, bytes| {
        let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
        let find = || device(&store).filter(|own| data_dirs.iter().any(|dir| device(dir) == Some(*own))).map(Journals::on_device);
        let Some(journals) = *shared.get_or_init(find) else { return bytes };
        let now_us = time::monotonic_us();
        let gives_way = access == Access::Read || uploaded_until_us.load(Relaxed) <= now_us + LEAD_US;
        let step = if gives_way { give_way(journals, bytes) } else { bytes };
        if access == Access::Write {
            let _ = uploaded_until_us.fetch_update(Relaxed, Relaxed, |until_us| Some(after_upload(until_us, step, now_us)));
        }
        step
    })
}

fn give_way(journals: &Journals, bytes: usize) -> usize {
    let step = bytes.min(ReadThrottle::piece_bytes(journals));
    THROTTLE.with_borrow_mut(|throttle| throttle.give_way(journals, step as u64));
    step
}

/// When the uploads so far would have ended at the gentle rate.
fn after_upload(until_us: u64, bytes: usize, now_us: u64) -> u64 {
    (until_us.max(now_us) + bytes as u64 / GENTLE_BYTES_PER_US).min(now_us + 2 * LEAD_US)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uploads_give_way_at_a_low_rate_and_never_while_a_high_one_lasts() {
        let hurried_packs = |every_us: u64| {
            let mut until_us = 0;
            let is_hurried = |pack: &u64| {
                let is_ahead = until_us > pack * every_us + LEAD_US;
                until_us = after_upload(until_us, 32 << 20, pack * every_us);
                is_ahead
            };
            (0..100).filter(is_hurried).count()
        };
        assert_eq!([1_600_000, 700_000, 100_000].map(hurried_packs), [0, 0, 95]);
    }
}
