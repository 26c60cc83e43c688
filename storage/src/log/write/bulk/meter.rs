//! Tells the disk's `Bandwidth` what a store writes, and takes its decision about short runs. It needs no timer: writes drive it.

use std::cell::Cell;
use std::time::Duration;

use crate::io::Disk;
use crate::log::shard_logs::ShardLogs;
use crate::space::bandwidth::{ShortRuns, Writes};

const REPORT_EVERY: Duration = Duration::from_millis(50);

/// The state of one store.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    /// [`Writes::spared`] and [`Writes::spared_anyway`] so far.
    spared: Cell<(u64, u64)>,
    reported: Cell<Writes>,
    reported_at: Cell<Duration>,
    /// A test has decided.
    pub(crate) is_overruled: Cell<bool>,
}

impl Meter {
    /// A run is written whose entry is so much shorter than its batches.
    pub(super) fn note_spared(&self, bytes: usize, is_short: bool) {
        self.spared.update(|(all, anyway)| (all + bytes as u64, anyway + if is_short { 0 } else { bytes as u64 }));
    }
}

/// A write has ended.
#[inline]
pub(crate) fn report_if_due<D: Disk>(store: &ShardLogs<D>) {
    let now = store.disk.now();
    if now >= store.bulk.meter.reported_at.get() + REPORT_EVERY {
        report(store, now);
    }
}

#[cold]
fn report<D: Disk>(store: &ShardLogs<D>, now: Duration) {
    let (bulk, meter, journal) = (&store.bulk, &store.bulk.meter, store.journal.stats());
    let (spared, spared_anyway) = meter.spared.get();
    let all = Writes {
        appended: bulk.journaled_bytes.get() + bulk.placed_bytes.get(),
        written: journal.bytes + journal.zero_bytes + store.segment_bytes_written.get(),
        spared,
        spared_anyway,
    };
    let queued = store.journal.take_queued_share(now - meter.reported_at.replace(now));
    let short_runs = store.volume.bandwidth().note(all - meter.reported.replace(all), queued, now);
    if !meter.is_overruled.get() {
        adopt(store, short_runs);
    }
}

/// Follows a decision from now on.
pub(crate) fn adopt<D: Disk>(store: &ShardLogs<D>, short_runs: ShortRuns) {
    if std::mem::replace(&mut store.bulk.pace.borrow_mut().short_runs, short_runs) != short_runs {
        tracing::debug!(directory = %store.dir.root().display(), ?short_runs, "the route of short runs changes");
        // Zeros would also count for whichever way is being measured.
        store.journal.spare_zeros(short_runs != ShortRuns::ByClass);
    }
}
