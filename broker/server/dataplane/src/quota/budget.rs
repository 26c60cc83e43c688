//! `Budget`: the bytes per second that a node's background work may use, and the share of each kind of work. Pure.
//!
//! The budget rises as long as fewer than one request in a hundred is slow, and falls otherwise. This covers whatever the work competes
//! for, on this node or another: CPU, disk or network. Replicas that catch up are served first, and each [`Work`] of storage gets what
//! those before it leave. New records come on top of each share; the work itself counts those. Caller: `objective.rs`.

use std::time::Duration;

use coreline_storage::cleaner::pace::Work;

use super::waits::SLOW_PART;

/// Numbers of requests since the node's start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Requests {
    pub(super) all: u64,
    /// Those that the budget shrinks for.
    pub(super) slow: u64,
    /// Those that missed the objective. A slow one may have only come near it, and while it is out of reach a miss need not be slow.
    pub(super) missed: u64,
}

/// Produce requests, and the appends of followers. They are judged apart, so that many quick ones of one kind do not hide the other.
pub(super) type Counts = [Requests; 2];

/// See the head of the file.
#[derive(Debug, Default)]
pub(super) struct Budget {
    /// Bytes per second of one connection. It may fall below the floor, so that a burst of slow requests is remembered for a while.
    level: f64,
    /// The time of the last change, and the requests until then.
    changed: Option<(u64, Counts)>,
    /// When it was last above the floor, and the requests until then.
    above_floor: (u64, Counts),
    /// Set while the objective is out of reach: when that was last checked, and the requests until then.
    out_of_reach: Option<(u64, Counts)>,
    /// Of catching up, then of each [`Work`].
    accounts: [Account; 6],
}

/// What one kind of work has taken.
#[derive(Clone, Copy, Debug, Default)]
struct Account {
    /// Bytes per second, on average over the last moments.
    usage: f64,
    /// Bytes that are ahead of its share. They are not kept as a time, so that a new share applies to them at once.
    debt: f64,
    at_us: u64,
}

impl Budget {
    /// Follows the node's requests. Call it before each use.
    pub(super) fn step(&mut self, counts: Counts, has_objective: bool, now_us: u64) {
        // Shards read the clock before they get their turn here.
        let since = self.changed.map(|(at_us, before)| (now_us.saturating_sub(at_us), before));
        match since {
            Some((..STEP_US, _)) => return,
            Some((elapsed_us @ ..IDLE_US, before)) => {
                let slow_part = worst_part(before, counts, |requests| requests.slow);
                let doublings = elapsed_us as f64 / DOUBLES_IN_US * (1.0 - slow_part / SLOW_PART);
                // A scrubber that uses little for hours must not build up a budget with which a move then begins.
                let most = if has_objective { (2.0 * self.usage(self.accounts.len(), now_us)).clamp(FIRST, MOST) } else { MOST };
                self.level = (self.level * doublings.max(-3.0).exp2()).clamp(FLOOR / 4.0, most);
            }
            _ => self.level = FIRST,
        }
        assert!((FLOOR / 4.0..=MOST).contains(&self.level), "background work runs at {} bytes per second", self.level);
        self.changed = Some((now_us, counts));
        if self.level > FLOOR {
            self.above_floor = (now_us, counts);
        }
        let misses_since = |before| worst_part(before, counts, |requests| requests.missed) > SLOW_PART;
        self.out_of_reach = match self.out_of_reach {
            _ if !has_objective => None,
            None => (self.is_stuck(now_us) && misses_since(self.above_floor.1)).then_some((now_us, counts)),
            Some((at_us, _)) if now_us.saturating_sub(at_us) < REACH_CHECK_US => self.out_of_reach,
            Some((_, before)) => misses_since(before).then_some((now_us, counts)),
        };
    }

    /// Bytes per second for each of so many connections on which replicas catch up.
    pub(super) fn connection_rate(&self, connections: u64) -> u64 {
        self.level.max(FLOOR) as u64 * NODE_CONNECTIONS / connections.max(NODE_CONNECTIONS)
    }

    /// Counts bytes that were sent to or received by replicas that catch up.
    pub(super) fn caught_up(&mut self, bytes: u64, now_us: u64) {
        self.accounts[0].pass(0.0, now_us);
        self.accounts[0].usage += bytes as f64 / USAGE_OVER_S;
    }

    /// Takes `bytes` of the share of `work`, or says for how long that is used up.
    pub(super) fn take(&mut self, work: Work, bytes: u64, now_us: u64) -> Result<(), Duration> {
        let place = 1 + work as usize;
        // The floor of the scrubber follows from its own setting.
        let floor = if work == Work::Scrub { 1.0 } else { FLOOR };
        let left = self.level * NODE_CONNECTIONS as f64 - self.usage(place, now_us);
        let account = &mut self.accounts[place];
        // Requests have borne only what was used, which may be a quarter of the budget. A pass of compaction that took all the rest
        // would break the objective, and be over before the budget has fallen.
        let tried = (account.usage_at(now_us) * SPEED_UP).max(FIRST);
        let share = left.min(tried).max(floor);
        account.pass(share, now_us);
        if account.debt > 0.0 {
            return Err(Duration::from_micros((account.debt / share * 1e6).ceil() as u64));
        }
        account.debt = bytes as f64;
        account.usage += bytes as f64 / USAGE_OVER_S;
        Ok(())
    }

    /// Bytes per second of the whole node; `None` if no work has asked lately.
    pub(super) fn bytes_per_s(&self, now_us: u64) -> Option<u64> {
        let is_in_use = self.changed.is_some_and(|(at_us, _)| now_us.saturating_sub(at_us) < IDLE_US);
        is_in_use.then_some((self.level * NODE_CONNECTIONS as f64).max(FLOOR) as u64)
    }

    /// True if even the floors seem to harm. Then the load has changed, and the waits that were learned no longer fit.
    pub(super) fn is_stuck(&self, now_us: u64) -> bool {
        now_us.saturating_sub(self.above_floor.0) >= STUCK_US
    }

    /// True from the time that the floors did not help until the objective is met again.
    pub(super) fn is_out_of_reach(&self) -> bool {
        self.out_of_reach.is_some()
    }

    /// Bytes per second of the first `count` accounts.
    fn usage(&self, count: usize, now_us: u64) -> f64 {
        self.accounts[..count].iter().map(|account| account.usage_at(now_us)).sum()
    }
}

impl Account {
    fn usage_at(&self, now_us: u64) -> f64 {
        self.usage * (-self.seconds_until(now_us) / USAGE_OVER_S).exp()
    }

    /// Lets the time until now pass with this share.
    fn pass(&mut self, share: f64, now_us: u64) {
        self.usage = self.usage_at(now_us);
        self.debt = (self.debt - share * self.seconds_until(now_us)).max(0.0);
        self.at_us = self.at_us.max(now_us);
    }

    fn seconds_until(&self, now_us: u64) -> f64 {
        now_us.saturating_sub(self.at_us) as f64 / 1e6
    }
}

/// The largest part that `counted` has of the requests of one kind between two moments.
fn worst_part(before: Counts, after: Counts, counted: fn(Requests) -> u64) -> f64 {
    let part = |(before, after): (Requests, Requests)| (counted(after) - counted(before)) as f64 / (after.all - before.all).max(1) as f64;
    before.into_iter().zip(after).map(part).fold(0.0, f64::max)
}

/// Bytes per second of a connection at the beginning, and of other work after a pause.
const FIRST: f64 = 8e6;
/// Such work gets at most this multiple of its recent usage, so its rate doubles in about a second.
const SPEED_UP: f64 = 4.0 / 3.0;
/// Bytes per second that a connection, compaction and moves between disks get at least.
const FLOOR: f64 = 2e6;
/// Most bytes per second of a connection.
const MOST: f64 = 1e9;
/// A node has the rate of so many connections, however many shards it has. If more catch up, they share it.
const NODE_CONNECTIONS: u64 = 2;
/// Without slow requests the budget doubles in this time.
const DOUBLES_IN_US: f64 = 3e6;
/// Shortest time between two changes of the budget.
const STEP_US: u64 = 100_000;
/// After this time without work, the budget begins anew and waits are learned again. After it without requests, there is no limit.
pub(super) const IDLE_US: u64 = 5_000_000;
/// The floors have not helped after this time.
const STUCK_US: u64 = 60_000_000;
/// Time between two checks whether an objective is within reach again.
const REACH_CHECK_US: u64 = 10_000_000;
/// Bytes count toward the usage for about this many seconds.
const USAGE_OVER_S: f64 = 0.5;

#[cfg(test)]
mod tests {
    use super::*;

    /// Megabytes per second of compaction, a move and the scrubber in the last 10 of 20 s, beside this catching up. `missed` says how many
    /// of each 1,000 requests of both kinds are slow at a budget.
    fn shares(catch_up: u64, works: &[Work], missed: impl Fn(u64) -> [u64; 2]) -> [u64; 3] {
        let (mut budget, mut counts, mut taken) = (Budget::default(), Counts::default(), [0; 3]);
        for now_us in (0..20_000_000).step_by(250) {
            for (requests, slow) in counts.iter_mut().zip(missed(budget.bytes_per_s(now_us).unwrap_or(0))) {
                *requests = Requests { all: requests.all + 1_000, slow: requests.slow + slow, missed: requests.missed + slow };
            }
            budget.step(counts, true, now_us);
            budget.caught_up(catch_up / 4_000, now_us);
            for &work in works {
                if budget.take(work, 200_000, now_us).is_ok() && now_us >= 10_000_000 {
                    taken[work as usize - Work::Compaction as usize] += 200_000;
                }
            }
        }
        taken.map(|bytes: u64| (bytes + 5_000_000) / 10_000_000)
    }

    #[test]
    fn work_is_served_in_its_order_and_none_falls_below_its_floor() {
        let all = [Work::Compaction, Work::Move, Work::Scrub];
        // Exactly one request in a hundred is slow, so the budget stays at 16 MB/s.
        let steady = |_| [10, 0];
        assert_eq!(shares(0, &all, steady), [16, 2, 0]);
        assert_eq!(shares(10_000_000, &all[1..], steady), [0, 6, 0]);
        assert_eq!(shares(10_000_000, &all[2..], steady), [0, 0, 6]);
        assert_eq!(shares(50_000_000, &all, steady), [2, 2, 0]);
        assert_eq!(shares(0, &all, |_| [0, 1_000]), [2, 2, 0], "the appends of followers alone are slow");
    }

    #[test]
    fn the_budget_finds_what_the_requests_can_bear() {
        let [_, moved, _] = shares(0, &[Work::Move], |budget| [if budget > 40_000_000 { 30 } else { 0 }, 0]);
        assert!((35..=41).contains(&moved), "{moved} MB/s");
    }

    #[test]
    fn work_begins_slowly_even_if_other_work_has_earned_a_large_budget() {
        let mut budget = Budget::default();
        let mut megabytes = [0.0; 6];
        for now_us in (0..26_000_000u64).step_by(100) {
            budget.step(Counts::default(), true, now_us);
            budget.caught_up(10_000, now_us);
            if let Some(since_us) = now_us.checked_sub(20_000_000)
                && budget.take(Work::Compaction, 200_000, now_us).is_ok()
            {
                megabytes[since_us as usize / 1_000_000] += 0.2;
            }
        }
        assert!(megabytes[0] < 10.0 && megabytes[5] > 100.0, "{megabytes:?} in each second");
    }

    #[test]
    fn a_budget_that_is_not_used_does_not_grow() {
        let mut budget = Budget::default();
        (0..600).for_each(|step| budget.step(Counts::default(), true, step * STEP_US));
        assert_eq!(budget.bytes_per_s(600 * STEP_US), Some(16_000_000));
        assert_eq!(budget.bytes_per_s(600 * STEP_US + IDLE_US), None);
    }
}
