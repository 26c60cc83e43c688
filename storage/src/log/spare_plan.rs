//! Decides how much memory a shard takes for recent records. Pure. Caller: `spare.rs`.

use std::time::Duration;

use super::tail_memory::CACHED_PART;
use crate::io::host_memory::HostMemory;
use crate::io::slabs::{Pages, SLAB_BYTES};

/// Spare memory is at most this part of all, and as much stays available for others.
const HOST_PART: usize = 4;
/// A slab that takes longer is dear: each of its huge pages holds a CPU, perhaps a shard's, for over a millisecond.
pub(super) const CHEAP_SLAB: Duration = Duration::from_millis(4);
/// Bytes in a round from which a load is bulk: 32 MiB/s.
const BULK_BYTES: u64 = 8 << 20;
/// Bytes in a round from which records may come faster than another thread touches pages for them: 512 MiB/s.
const FLOOD_BYTES: u64 = 128 << 20;

/// Flushed records that a bulk load keeps for its readers, unless appends need their slab (`TailMemory::reuse_a_slab`).
const CACHED_BYTES_MIN: usize = 2 * SLAB_BYTES;

/// The memory that a shard gets whatever it costs, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Needed {
    /// For records until they are flushed.
    pub(super) unflushed: usize,
    /// For flushed ones.
    pub(super) cached: usize,
}

impl Needed {
    /// After a round with so many appended bytes, of which `peak` were unflushed at once.
    pub(super) fn after(appended_bytes: u64, peak: usize, budget: usize) -> Needed {
        let cached_max = budget / CACHED_PART;
        // A slab is free only when all of its chunks are.
        let unflushed = (peak + peak / 4 + SLAB_BYTES).min(budget - cached_max);
        let cached = if is_bulk(appended_bytes) { CACHED_BYTES_MIN.min(cached_max) } else { cached_max };
        Needed { unflushed, cached }
    }

    /// The flushed bytes that may stay in the budget, so that new records find room in slabs of this size.
    pub(super) fn cached_within(self, slab_bytes: usize, budget: usize) -> usize {
        slab_bytes.saturating_sub(self.unflushed).clamp(self.cached, budget / CACHED_PART)
    }
}

/// Spare memory that is in use, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Held {
    pub(super) by_shard: usize,
    pub(super) by_process: usize,
    /// Shards that have some or are busy.
    pub(super) shards: usize,
}

/// The spare bytes that a shard may have: an equal share, or more while the others leave theirs unused. `budget` is what each of them
/// may need besides.
pub(super) fn share(host: HostMemory, held: Held, budget: usize) -> usize {
    let (part, shards) = (host.total / HOST_PART, held.shards.max(1));
    let all = (host.available + held.by_process).saturating_sub(part.saturating_add(budget.saturating_mul(shards))).min(part);
    (all / shards).max(all.saturating_sub(held.by_process.saturating_sub(held.by_shard)))
}

/// Whether spare memory may grow after a round with so many bytes. Under a light load dear pages would be its longest pauses.
pub(super) fn is_growth_quiet(last_slab_cost: Duration, appended_bytes: u64) -> bool {
    last_slab_cost <= CHEAP_SLAB || is_bulk(appended_bytes)
}

/// The pages of new slabs. Nothing interrupts the first use of a huge page, so dear ones would break a latency objective. Small ones cost
/// as much in all, and make direct I/O dearer, but requests pass between them.
pub(super) fn pages(has_objective: bool, last_huge_slab_cost: Duration) -> Pages {
    if has_objective && last_huge_slab_cost > CHEAP_SLAB { Pages::Small } else { Pages::Huge }
}

/// Whether a round with so many bytes is one of a bulk load.
fn is_bulk(appended_bytes: u64) -> bool {
    appended_bytes >= BULK_BYTES
}

/// Whether appends map their own slabs after a round with so many bytes. Each new huge page can then hold the shard for milliseconds,
/// which only a load that queues anyway can afford.
pub(super) fn is_flood(appended_bytes: u64) -> bool {
    appended_bytes >= FLOOD_BYTES
}

/// The spare memory that has proved its worth, whatever it costs: as much as consumers have had to read from files.
#[derive(Debug, Default)]
pub(super) struct Missed {
    appended_bytes: usize,
    bytes: usize,
}

impl Missed {
    /// Only records that this shard has seen arrive could have stayed in its memory.
    pub(super) fn add_round(&mut self, appended_bytes: u64, read_from_files_bytes: usize) {
        self.appended_bytes = self.appended_bytes.saturating_add(appended_bytes as usize);
        self.bytes = self.bytes.saturating_add(read_from_files_bytes).min(self.appended_bytes);
    }

    /// The bytes of slabs that it justifies, beside `working` bytes and within `spare`.
    pub(super) fn slab_bytes(&self, working: usize, spare: usize) -> usize {
        // Chunks have unused ends, and the next backlog will not be exactly as long.
        let wanted = self.bytes.saturating_add(self.bytes / 4).min(spare);
        if wanted < SLAB_BYTES { 0 } else { working + wanted }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_share_a_quarter_of_the_host_and_give_it_back_when_others_need_it() {
        let of =
            |available, by_shard, by_process| share(HostMemory { total: 400, available }, Held { by_shard, by_process, shards: 2 }, 10);
        assert_eq!([of(390, 0, 0), of(290, 0, 100), of(260, 100, 130)], [100, 50, 70]);
        assert_eq!([of(80, 100, 100), of(20, 100, 100), of(120, 0, 0)], [60, 0, 0]);
    }

    #[test]
    fn a_bulk_load_keeps_flushed_records_only_in_memory_that_it_has() {
        const MIB: usize = 1 << 20;
        let bulk = Needed::after(100 << 20, 16 * MIB, 256 * MIB);
        assert_eq!(bulk, Needed { unflushed: 28 * MIB, cached: 16 * MIB });
        assert_eq!([0, 64, 1024].map(|slabs| bulk.cached_within(slabs * MIB, 256 * MIB) / MIB), [16, 36, 64]);
        assert_eq!(Needed::after(1 << 20, MIB, 256 * MIB).cached_within(0, 256 * MIB), 64 * MIB, "a light load");
        assert_eq!(Needed::after(100 << 20, 4 * MIB, 4 * MIB), Needed { unflushed: 3 * MIB, cached: MIB });
    }

    #[test]
    fn a_light_load_gets_only_cheap_spare_memory() {
        let grows = |ms, mib: u64| is_growth_quiet(Duration::from_millis(ms), mib << 20);
        assert_eq!([grows(1, 2), grows(10, 2), grows(10, 50)], [true, false, true]);
    }

    #[test]
    fn an_objective_gives_up_only_huge_pages_that_are_dear() {
        let of = |has_objective, ms| pages(has_objective, Duration::from_millis(ms));
        assert_eq!([of(true, 1), of(true, 10), of(false, 10)], [Pages::Huge, Pages::Small, Pages::Huge]);
    }

    #[test]
    fn reads_from_files_justify_memory_only_as_far_as_it_could_have_held_them() {
        const MIB: usize = 1 << 20;
        let mut missed = Missed::default();
        let mut after = |appended: u64, read: usize, spare: usize| {
            missed.add_round(appended << 20, read * MIB);
            missed.slab_bytes(10 * MIB, spare * MIB) / MIB
        };
        assert_eq!([after(400, 0, 9000), after(0, 4, 9000)], [0, 0], "consumers keep up");
        assert_eq!([after(0, 96, 9000), after(0, 5000, 9000)], [135, 510]);
        assert_eq!([after(0, 0, 200), after(0, 0, 0)], [210, 0], "the host needs it");
    }
}
