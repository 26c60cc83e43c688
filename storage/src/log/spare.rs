//! The task that gives a busy shard's tails and journal slabs, lets tails keep flushed records in spare memory, and returns both.
//!
//! Another thread touches new slabs, so no append waits for a page fault. Only a flood takes what it needs by itself: it would be
//! faster than that thread, and memory from the allocator would be touched besides. `spare_plan.rs` decides on the amounts. The task sleeps
//! while the shard is not busy and has no slab. It also sets the terms of loans (`lending_plan.rs`), and has lent slabs renewed.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use super::lending_plan::{Round, lent_bytes_max};
use super::shard_logs::ShardLogs;
use super::spare_plan::{Held, Missed, Needed, is_flood, is_growth_quiet, pages, share};
use super::tail_memory::{BUSY_BYTES, CACHED_PART};
use crate::io::Disk;
use crate::io::host_memory::HostMemory;
use crate::io::read_throttle::note_appended;
use crate::io::slabs::{Pages, SLAB_BYTES, Slab, thread_time};

const ROUND: Duration = Duration::from_millis(250);
/// The load of the first round is estimated from this part of it.
const FIRST_LOOK_PART: u32 = 16;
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
/// A single slow renewal does not end the lending.
const RENEWALS_AVERAGED: u32 = 8;
/// While nothing is lent, the cost of a renewal is forgotten by this part in each round. Otherwise it would never be measured again.
const FORGOTTEN_PART: u32 = 256;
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
pub(crate) async fn run<D: Disk, Never>(store: &ShardLogs<D>, has_objective: impl Fn() -> bool) -> Never {
    let renewal = Cell::new(Duration::ZERO);
    futures_lite::future::or(supply_when_busy(store, has_objective, &renewal), renew(store, &renewal)).await
}

/// Gives new pages to the slabs that were lent, and keeps an average of their CPU time in `renewal`.
async fn renew<D: Disk, Never>(store: &ShardLogs<D>, renewal: &Cell<Duration>) -> Never {
    let slabs = store.memory.pool().slabs();
    loop {
        let lent = slabs.next_lent().await;
        let (slab, cost) = store.disk.compute(|| timed(|| lent.renewed())).await;
        slabs.put_renewed(slab);
        renewal.set((renewal.get() * (RENEWALS_AVERAGED - 1) + cost) / RENEWALS_AVERAGED);
    }
}

async fn supply_when_busy<D: Disk, Never>(store: &ShardLogs<D>, has_objective: impl Fn() -> bool, renewal: &Cell<Duration>) -> Never {
    loop {
        let began = store.disk.now();
        store.memory.take_arrived();
        store.memory.until_busy_bytes().await;
        if store.disk.now() < began + ROUND {
            store.memory.take_arrived();
            store.disk.sleep(ROUND / FIRST_LOOK_PART).await;
            supply(store, &has_objective, renewal, (store.memory.take_arrived() * u64::from(FIRST_LOOK_PART)).max(BUSY_BYTES)).await;
        }
    }
}

/// Ends when the shard has been calm for long. `first` stands for the bytes of the round before.
async fn supply<D: Disk>(store: &ShardLogs<D>, has_objective: &impl Fn() -> bool, renewal: &Cell<Duration>, mut first: u64) {
    let (memory, slabs, budget) = (&store.memory, store.memory.pool().slabs(), store.config.tail_budget_bytes);
    let (mut stake, mut host, mut calm, mut peak) = (Stake::new(), HostMemory::default(), 0, 0);
    let (mut next_look, mut last_cost, mut journal_has_slab) = (Duration::ZERO, Duration::ZERO, false);
    let (mut last_huge_cost, mut missed) = (Duration::ZERO, Missed::default());
    memory.take_read_from_files();
    let mut journaled = store.journal.stats().data_bytes;
    while calm <= CALM_ROUNDS || (calm <= STALE_ROUNDS && slabs.bytes() > 0) {
        let (arrived, next_round) = (memory.take_arrived() + std::mem::take(&mut first), store.disk.now() + ROUND);
        calm = if arrived >= BUSY_BYTES { 0 } else { calm + 1 };
        missed.add_round(arrived, memory.take_read_from_files());
        note_appended(arrived, ROUND);
        slabs.grow_on_demand(if is_flood(arrived) { budget } else { 0 }, pages(has_objective(), last_huge_cost));
        let journaled_before = std::mem::replace(&mut journaled, store.journal.stats().data_bytes);
        // The entries of placed runs are small.
        let is_journal_busy = journaled - journaled_before >= JOURNAL_BUSY_BYTES.max(arrived / 2) && !store.journal.has_shared_frames();
        if !journal_has_slab && is_journal_busy && budget >= JOURNAL_BUDGET_MIN {
            store.journal.set_slab(store.disk.compute(|| new_slab(Pages::Huge)).await.map(|(slab, _)| slab));
            journal_has_slab = true;
        } else if calm == CALM_ROUNDS && std::mem::take(&mut journal_has_slab) {
            store.journal.set_slab(None);
        }
        peak = (memory.take_peak() as usize).max(peak - peak / 32);
        let needed = Needed::after(arrived, peak, budget);
        let ready = if calm < CALM_ROUNDS { needed.unflushed } else { 0 };
        let working = ready + budget / CACHED_PART;
        memory.set_cached_max(needed.cached_within(slabs.bytes(), budget));
        let asked_bytes = slabs.lender().take_asked();
        let shares_host = store.config.tail_spare_bytes.is_none() && (calm == 0 || stake.0 > 0 || missed.slab_bytes(0, usize::MAX) > 0);
        if (shares_host || asked_bytes > 0) && next_round >= next_look {
            (host, next_look) = (store.disk.compute(HostMemory::now).await, next_round + LOOK_EVERY);
        }
        let (unrenewed_bytes, has_objective) = (slabs.unrenewed_bytes(), has_objective());
        let pays = Round { appended_bytes: arrived, asked_bytes, renewal: renewal.get(), unrenewed_bytes, has_objective }.pays();
        slabs.lender().set_terms(pays, lent_bytes_max(host, budget, memory.pool().spare_bytes()));
        if !pays {
            renewal.set(renewal.get() - renewal.get() / FORGOTTEN_PART);
        }
        let held = stake.set(slabs.bytes().saturating_sub(working).max(memory.pool().spare_bytes()));
        let spare = if calm < STALE_ROUNDS { store.config.tail_spare_bytes.unwrap_or_else(|| share(host, held, budget)) } else { 0 };
        memory.set_spare(spare, ready);
        while memory.trim_spare(0, DROPPED_PER_TURN) {
            store.disk.sleep(Duration::ZERO).await;
        }
        let justified = missed.slab_bytes(working, spare);
        let surplus = slabs.remove(slabs.bytes().saturating_sub(if ready == 0 { justified } else { budget.saturating_add(spare) }));
        if !surplus.is_empty() {
            store.disk.compute(|| drop(surplus)).await;
        }
        while calm == 0 && slabs.free_bytes() < 2 * ready && store.disk.now() < next_round {
            let is_needed = !is_flood(arrived) && slabs.free_bytes() < ready && slabs.bytes() < ready + needed.cached;
            // Clearing pages costs about as much as reading them from the disk, so none are taken in case somebody will read.
            let is_earned = slabs.bytes() < justified && is_growth_quiet(last_cost, arrived);
            let is_asked_for = store.config.tail_spare_bytes.is_some_and(|bytes| bytes > 0);
            if slabs.bytes() + SLAB_BYTES > working.saturating_add(spare) || !(is_needed || is_earned || is_asked_for) {
                break;
            }
            let pages = pages(has_objective, last_huge_cost);
            let Some((slab, cost)) = store.disk.compute(move || new_slab(pages)).await else { break };
            slabs.add(slab);
            last_cost = cost;
            if pages == Pages::Huge {
                last_huge_cost = cost;
            }
        }
        store.disk.sleep(next_round.saturating_sub(store.disk.now())).await;
    }
    memory.set_spare(0, 0);
    memory.set_cached_max(budget / CACHED_PART);
}

/// A slab with all its pages, and the CPU time that they took.
fn new_slab(pages: Pages) -> Option<(Slab, Duration)> {
    let (slab, cost) = timed(|| Slab::map_with(pages).map(Slab::touched));
    Some((slab?, cost))
}

fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let before = thread_time();
    (work(), thread_time().saturating_sub(before))
}
