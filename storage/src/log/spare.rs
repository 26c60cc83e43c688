//! The task that gives a busy shard's tails and journal slabs, lets tails keep flushed records in spare memory, and returns both.
//!
//! Another thread touches new slabs, so no append waits for a page fault. `spare_plan.rs` decides on the amounts. The task sleeps while the
//! shard is not busy and has no slab.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use super::shard_logs::ShardLogs;
use super::spare_plan::{Credit, Held, is_growth_quiet, share};
use super::tail_memory::{BUSY_BYTES, CACHED_PART};
use crate::io::Disk;
use crate::io::host_memory::HostMemory;
use crate::io::slabs::{SLAB_BYTES, Slab, thread_time};

const ROUND: Duration = Duration::from_millis(250);
/// Free slabs go after so many rounds without much load: 10 s.
const CALM_ROUNDS: u32 = 40;
/// Records leave spare memory after so many: 10 minutes.
const STALE_ROUNDS: u32 = 2400;
/// How often the host's memory is looked at, while the shard is busy or has spare memory.
const LOOK_EVERY: Duration = Duration::from_millis(900);
/// The journal gets a slab after a round with so many bytes; with fewer its frames are small.
const JOURNAL_BUSY_BYTES: u64 = 4 * BUSY_BYTES;
/// A shard whose tails may have less than this is too short of memory for that.
const JOURNAL_BUDGET_MIN: usize = 8 * SLAB_BYTES;
/// Chunks dropped before other tasks run.
const DROPPED_PER_TURN: usize = 256;

static PROCESS_BYTES: AtomicUsize = AtomicUsize::new(0);
static PROCESS_SHARDS: AtomicUsize = AtomicUsize::new(0);

/// One shard's part in the two counts of the process.
struct Stake(usize);

impl Stake {
    fn new() -> Stake {
        PROCESS_SHARDS.fetch_add(1, Relaxed);
        Stake(0)
    }

    fn set(&mut self, bytes: usize) -> Held {
        let change = bytes.wrapping_sub(std::mem::replace(&mut self.0, bytes));
        let by_process = PROCESS_BYTES.fetch_add(change, Relaxed).wrapping_add(change);
        Held { by_shard: bytes, by_process, shards: PROCESS_SHARDS.load(Relaxed) }
    }
}

impl Drop for Stake {
    fn drop(&mut self) {
        self.set(0);
        PROCESS_SHARDS.fetch_sub(1, Relaxed);
    }
}

/// Runs until it is dropped.
pub(crate) async fn run<D: Disk, Never>(store: &ShardLogs<D>) -> Never {
    loop {
        let began = store.disk.now();
        store.memory.take_arrived();
        store.memory.until_busy_bytes().await;
        if store.disk.now() < began + ROUND {
            supply(store).await;
        }
    }
}

/// Ends when the shard has been calm for long.
async fn supply<D: Disk>(store: &ShardLogs<D>) {
    let (memory, slabs, budget) = (&store.memory, store.memory.pool().slabs(), store.config.tail_budget_bytes);
    let (mut stake, mut credit, mut host, mut calm, mut peak) = (Stake::new(), Credit::default(), HostMemory::default(), 0, 0);
    let (mut next_look, mut last_cost, mut journal_has_slab) = (Duration::ZERO, Duration::ZERO, false);
    while calm <= CALM_ROUNDS || (calm <= STALE_ROUNDS && slabs.bytes() > 0) {
        let (arrived, next_round) = (memory.take_arrived(), store.disk.now() + ROUND);
        calm = if arrived >= BUSY_BYTES { 0 } else { calm + 1 };
        credit.earn(arrived);
        if !journal_has_slab && arrived >= JOURNAL_BUSY_BYTES && budget >= JOURNAL_BUDGET_MIN {
            store.journal.set_slab(store.disk.compute(new_slab).await.map(|(slab, _)| slab));
            journal_has_slab = true;
        } else if calm == CALM_ROUNDS && std::mem::take(&mut journal_has_slab) {
            store.journal.set_slab(None);
        }
        // Free slabs have to last from one checkpoint's eviction to the next.
        peak = (arrived as usize).max(memory.unflushed() as usize).max(peak - peak / 32);
        let ready = if calm < CALM_ROUNDS { (peak + peak / 2).max(SLAB_BYTES).min(budget - budget / CACHED_PART) } else { 0 };
        let working = ready + budget / CACHED_PART;
        if store.config.tail_spare_bytes.is_none() && (calm == 0 || stake.0 > 0) && next_round >= next_look {
            (host, next_look) = (store.disk.compute(HostMemory::now).await, next_round + LOOK_EVERY);
        }
        let held = stake.set(slabs.bytes().saturating_sub(working).max(memory.pool().spare_bytes()));
        let spare = if calm < STALE_ROUNDS { store.config.tail_spare_bytes.unwrap_or_else(|| share(host, held, budget)) } else { 0 };
        memory.set_spare(spare, ready);
        while memory.trim_spare(0, DROPPED_PER_TURN) {
            store.disk.sleep(Duration::ZERO).await;
        }
        let excess = if ready == 0 { usize::MAX } else { slabs.bytes().saturating_sub(budget.saturating_add(spare)) };
        let surplus = slabs.remove(excess);
        if !surplus.is_empty() {
            store.disk.compute(|| drop(surplus)).await;
        }
        while calm == 0 && slabs.free_bytes() < 2 * ready && store.disk.now() < next_round {
            let beyond = (slabs.bytes() + SLAB_BYTES).saturating_sub(working);
            let is_affordable = credit.is_left() && is_growth_quiet(last_cost, arrived);
            if beyond > if is_affordable || store.config.tail_spare_bytes.is_some() { spare } else { 0 } {
                break;
            }
            let Some((slab, cost)) = store.disk.compute(new_slab).await else { break };
            slabs.add(slab);
            last_cost = cost;
            credit.spend(if beyond > 0 { cost } else { Duration::ZERO });
        }
        store.disk.sleep(next_round.saturating_sub(store.disk.now())).await;
    }
    memory.set_spare(0, 0);
}

/// A slab with all its pages, and the CPU time that they took.
fn new_slab() -> Option<(Slab, Duration)> {
    let before = thread_time();
    Some((Slab::map()?.touched(), thread_time().saturating_sub(before)))
}
