//! Decides how much memory a shard takes for recent records. Pure. Caller: `spare.rs`.

use std::time::Duration;

use crate::io::host_memory::HostMemory;

/// Spare memory is at most this part of all, and as much stays available for others.
const HOST_PART: usize = 4;
/// New memory may cost a nanosecond for so many appended bytes: 0.125 s per GB, about what reading them from the disk would cost. Zeroing
/// huge pages takes less. A virtual machine that has to get each page from its host takes ten times as much, and so grows slowly.
const BYTES_PER_NANOSECOND: u64 = 8;
/// Unused time counts up to this much.
const CREDIT_NS_MAX: i64 = 100_000_000;
/// A slab that takes longer is dear: each of its huge pages holds a CPU, perhaps a shard's, for over a millisecond.
const CHEAP_SLAB: Duration = Duration::from_millis(4);
/// Bytes in a round from which a load is bulk: 32 MiB/s.
const BULK_BYTES: u64 = 8 << 20;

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
    last_slab_cost <= CHEAP_SLAB || appended_bytes >= BULK_BYTES
}

/// CPU time that may be spent on new memory.
#[derive(Debug, Default)]
pub(super) struct Credit(i64);

impl Credit {
    pub(super) fn earn(&mut self, appended_bytes: u64) {
        self.0 = self.0.saturating_add_unsigned(appended_bytes / BYTES_PER_NANOSECOND).min(CREDIT_NS_MAX);
    }

    pub(super) fn spend(&mut self, time: Duration) {
        self.0 = self.0.saturating_sub(i64::try_from(time.as_nanos()).unwrap_or(i64::MAX));
    }

    pub(super) fn is_left(&self) -> bool {
        self.0 > 0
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
    fn a_light_load_gets_only_cheap_spare_memory() {
        let grows = |ms, mib: u64| is_growth_quiet(Duration::from_millis(ms), mib << 20);
        assert_eq!([grows(1, 2), grows(10, 2), grows(10, 50)], [true, false, true]);
    }

    #[test]
    fn cheap_memory_keeps_up_with_the_records_and_dear_memory_does_not() {
        let megabytes_of_1000 = |cost_us| {
            let mut credit = Credit::default();
            let grows = |_: &u32| {
                credit.earn(1_000_000);
                credit.is_left().then(|| credit.spend(Duration::from_micros(cost_us))).is_some()
            };
            (0..1000).filter(grows).count()
        };
        assert_eq!([megabytes_of_1000(80), megabytes_of_1000(1250)], [1000, 100]);
    }
}
