//! Limits on connections: in total, per client address, and on the rate of new ones.
//!
//! As in Kafka, a connection above `max.connections` waits until another one ends, and one above the limit of its address is closed. The
//! limits can change while the broker runs; if `max.connections` is lowered, the connections that were idle for longest are closed. All
//! shards share the counters, behind a lock that is taken per accepted or closed connection, never per request.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use coreline_health::health::limits::{CONNECTION_FILES, CONNECTIONS, CONNECTIONS_OF_ADDRESS, Uses};
use hashbrown::HashMap;

use super::strangers::{StrangerLimits, Strangers};
use crate::config::Settings;
use crate::config::listener::parse_overrides;
use crate::limits::STRANGERS_MIN;
use crate::quota::WindowSpec;
use crate::quota::window::SharedRate;
use crate::runtime::ShardId;

/// Limits on connections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Limit for the whole broker (`max.connections`).
    pub total: usize,
    /// Limit per client address (`max.connections.per.ip`).
    pub per_address: usize,
    /// Limits for individual addresses (`max.connections.per.ip.overrides`).
    pub overrides: HashMap<IpAddr, usize>,
    /// New connections per second for the whole broker (`max.connection.creation.rate`); `None` if unlimited.
    pub creation_rate: Option<u32>,
}

impl ConnectionLimits {
    fn of_address(&self, address: IpAddr) -> usize {
        self.overrides.get(&address).copied().unwrap_or(self.per_address)
    }

    /// Reads the limits from the settings.
    pub fn from_settings(settings: &Settings) -> ConnectionLimits {
        let count = |n: i32| usize::try_from(n).unwrap_or(0);
        ConnectionLimits {
            total: count(settings.max_connections),
            per_address: count(settings.max_connections_per_ip),
            overrides: parse_overrides(&settings.max_connections_per_ip_overrides).unwrap_or_default().into_iter().collect(),
            creation_rate: u32::try_from(settings.max_connection_creation_rate).ok().filter(|rate| *rate < i32::MAX as u32),
        }
    }
}

/// `max.connections.per.ip` reached; the connection is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this address has {0} connections, the most that max.connections.per.ip allows")]
pub struct TooManyOfAddress(usize);

/// Counts the broker's connections. Shared by all shards.
#[derive(Debug)]
pub struct ConnectionQuota {
    counts: Mutex<Counts>,
    window: WindowSpec,
    created: SharedRate,
    /// The connections among them that are not authenticated yet.
    pub strangers: Arc<Strangers>,
}

#[derive(Debug, Default)]
struct Counts {
    limits: ConnectionLimits,
    /// The connections that the limit of open files has room for, if that is known.
    files_max: Option<usize>,
    total: usize,
    /// Wakers of accept tasks with a connection that waits for a place.
    waiting: Vec<Waker>,
    /// While there are too many connections: when the most idle connection of each shard was last active.
    quietest: HashMap<ShardId, Instant>,
    by_address: HashMap<IpAddr, usize>,
}

impl ConnectionQuota {
    /// Creates the counters without connections.
    pub fn new(limits: ConnectionLimits, window: WindowSpec) -> Arc<Self> {
        let counts = Mutex::new(Counts { limits, ..Counts::default() });
        Arc::new(ConnectionQuota { counts, window, created: SharedRate::new(window), strangers: Arc::default() })
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the limits.
    pub(crate) fn set_limits(&self, limits: ConnectionLimits) {
        self.change(|counts| counts.limits = limits);
    }

    /// Leaves so many file descriptors to connections.
    pub fn set_files_max(&self, most: usize) {
        self.counts().files_max = Some(most);
    }

    /// True if the newest connection has taken a descriptor that the logs may need.
    pub(crate) fn exceeds_files(&self) -> bool {
        let counts = self.counts();
        counts.files_max.is_some_and(|most| counts.total > most)
    }

    /// Notes how much of each limit is used.
    pub(crate) fn note_uses(&self, uses: &mut Uses) {
        let counts = self.counts();
        uses.note(&CONNECTIONS, (counts.total, counts.limits.total));
        counts.files_max.into_iter().for_each(|most| uses.note(&CONNECTION_FILES, (counts.total, most)));
        let of_addresses = counts.by_address.iter().map(|(address, count)| (*count, counts.limits.of_address(*address)));
        let fullest = of_addresses.max_by_key(|(count, most)| count * 1000 / most.max(&1));
        uses.note(&CONNECTIONS_OF_ADDRESS, fullest.unwrap_or((0, counts.limits.per_address)));
    }

    /// Whether the shard must close its most idle connection, which was last active at `quietest` (`None` if the shard has no connection).
    /// True if there are too many connections and no other shard has one that was idle for longer. A shard's first call only registers its
    /// value, so that the shards can compare.
    pub(crate) fn is_too_many(&self, shard: ShardId, quietest: Option<Instant>) -> bool {
        let mut counts = self.counts();
        if counts.total <= counts.limits.total {
            counts.quietest.clear();
            return false;
        }
        let Some(since) = quietest else {
            counts.quietest.remove(&shard);
            return false;
        };
        let was_registered = counts.quietest.insert(shard, since).is_some();
        was_registered && counts.quietest.values().all(|other| since <= *other)
    }

    /// Counts a new connection. Returns how long it must wait because of the creation rate, at most one sample of the window.
    pub(crate) fn creation_wait(&self, now_ms: u64) -> Duration {
        let Some(per_second) = self.counts().limits.creation_rate else { return Duration::ZERO };
        self.created.record(now_ms, 1);
        Duration::from_millis(self.created.over_ms(now_ms, f64::from(per_second)).min(self.window.part_ms))
    }

    /// Takes a permit within `max.connections`, if one is free.
    pub fn free_permit(self: &Arc<Self>) -> Option<ConnectionPermit> {
        self.take_permit(&mut self.counts())
    }

    /// Waits for a permit within `max.connections`. Each listener of a shard waits with one connection at a time; further ones stay in the
    /// backlog.
    pub async fn permit(self: &Arc<Self>) -> ConnectionPermit {
        std::future::poll_fn(|cx| {
            let mut counts = self.counts();
            match self.take_permit(&mut counts) {
                Some(permit) => Poll::Ready(permit),
                None => {
                    counts.waiting.push(cx.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }

    fn take_permit(self: &Arc<Self>, counts: &mut Counts) -> Option<ConnectionPermit> {
        let free = counts.total < counts.limits.total;
        free.then(|| {
            counts.total += 1;
            ConnectionPermit { quota: Arc::clone(self), address: None }
        })
    }

    /// Changes the counters and wakes all tasks that wait for a permit.
    fn change(&self, change: impl FnOnce(&mut Counts)) {
        let mut counts = self.counts();
        change(&mut counts);
        let waiting = std::mem::take(&mut counts.waiting);
        drop(counts);
        waiting.into_iter().for_each(Waker::wake);
    }

    /// The limits for a stranger from this address. One with a limit of its own, such as a proxy, may use that for strangers too.
    pub(crate) fn stranger_limits(&self, address: IpAddr) -> StrangerLimits {
        let limits = &self.counts().limits;
        let total = (limits.total / 4).max(STRANGERS_MIN);
        let own = limits.overrides.get(&address.to_canonical()).copied().unwrap_or(0);
        StrangerLimits { total, of_address: (total / 10).max(STRANGERS_MIN).max(own) }
    }

    /// Current number of connections.
    pub fn connections(&self) -> usize {
        self.counts().total
    }
}

/// A connection's share of `max.connections`; freed when dropped.
#[derive(Debug)]
pub struct ConnectionPermit {
    quota: Arc<ConnectionQuota>,
    address: Option<IpAddr>,
}

impl ConnectionPermit {
    /// Assigns the permit to a connection from this address, unless the address has reached its limit.
    pub fn of(mut self, address: IpAddr) -> Result<ConnectionPermit, TooManyOfAddress> {
        let address = address.to_canonical();
        let mut counts = self.quota.counts();
        let of_address = counts.by_address.get(&address).copied().unwrap_or(0);
        if of_address >= counts.limits.of_address(address) {
            drop(counts);
            return Err(TooManyOfAddress(of_address));
        }
        counts.by_address.insert(address, of_address + 1);
        drop(counts);
        self.address = Some(address);
        Ok(self)
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let address = self.address;
        self.quota.change(|counts| {
            counts.total -= 1;
            if let Some(address) = address
                && let Some(count) = counts.by_address.get_mut(&address)
            {
                *count -= 1;
                if *count == 0 {
                    counts.by_address.remove(&address);
                }
            }
        });
    }
}

/// Limits the rate at which one shard accepts connections: a token bucket that holds one second's worth.
#[derive(Debug)]
pub(crate) struct AcceptRate {
    per_second: u32,
    /// Tokens, in thousandths of a connection.
    level: u64,
    filled_at: Instant,
}

impl AcceptRate {
    /// Creates a full bucket.
    pub(crate) fn new(per_second: u32, now: Instant) -> Self {
        AcceptRate { per_second, level: u64::from(per_second) * 1000, filled_at: now }
    }

    /// Takes a token for one connection. Otherwise returns how long to wait; the connection stays in the listener's backlog.
    pub(crate) fn take(&mut self, now: Instant) -> Result<(), Duration> {
        let elapsed_ms = u64::try_from(now.saturating_duration_since(self.filled_at).as_millis()).unwrap_or(u64::MAX);
        if elapsed_ms > 0 {
            let full = u64::from(self.per_second) * 1000;
            self.level = full.min(self.level.saturating_add(elapsed_ms.saturating_mul(u64::from(self.per_second))));
            self.filled_at = now;
        }
        if self.level >= 1000 {
            self.level -= 1000;
            return Ok(());
        }
        let missing_ms = (1000 - self.level).div_ceil(u64::from(self.per_second.max(1)));
        Err(Duration::from_millis(missing_ms.max(1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    const WINDOW: WindowSpec = WindowSpec { samples: 11, part_ms: 1000 };

    fn limits(settings: &[&str]) -> ConnectionLimits {
        ConnectionLimits::from_settings(&Config::with(settings).expect("valid"))
    }

    /// Takes a place for a connection from this address; `None` if it would have to wait.
    fn take(quota: &Arc<ConnectionQuota>, address: IpAddr) -> Option<Result<ConnectionPermit, TooManyOfAddress>> {
        quota.free_permit().map(|place| place.of(address))
    }

    #[test]
    fn an_address_may_have_a_limit_of_its_own_and_limits_change() {
        let overrides = "max.connections.per.ip.overrides=10.0.0.1:0, [::1]:2,::2:1";
        let quota = ConnectionQuota::new(limits(&["max.connections.per.ip=1", overrides]), WINDOW);
        let address = |text: &str| text.parse::<IpAddr>().expect("valid");
        let taken = |text: &str| take(&quota, address(text)).expect("no wait").expect("a place");
        let refused = |text: &str| take(&quota, address(text)).expect("no wait").expect_err("no place");
        assert_eq!(refused("10.0.0.1"), TooManyOfAddress(0));
        assert_eq!(refused("::ffff:10.0.0.1"), TooManyOfAddress(0), "the same on a listener for both families");
        let _open = [taken("::1"), taken("::1"), taken("10.0.0.2")];
        assert_eq!(refused("::1"), TooManyOfAddress(2));
        assert_eq!(refused("10.0.0.2"), TooManyOfAddress(1));
        quota.set_limits(limits(&["max.connections=5"]));
        let _more = [taken("10.0.0.1"), taken("::1")];
        assert!(take(&quota, address("10.0.0.3")).is_none());
        for bad in ["x:1", "10.0.0.1", "10.0.0.1:", "10.0.0.1:-1", "host:1"] {
            assert!(Config::with(&[&format!("max.connections.per.ip.overrides={bad}")]).is_err(), "{bad}");
        }
    }

    #[test]
    fn new_connections_wait_above_the_creation_rate() {
        let quota = ConnectionQuota::new(limits(&["max.connection.creation.rate=10"]), WINDOW);
        let waits: Vec<_> = (0..102).map(|_| quota.creation_wait(5_000).as_millis()).collect();
        assert!(waits[..100].iter().all(|wait| *wait == 0), "ten seconds' worth at once");
        assert_eq!(waits[100..], [100, 200]);
        quota.set_limits(limits(&[]));
        assert_eq!(quota.creation_wait(5_000), Duration::ZERO);
    }

    #[test]
    fn who_waits_for_a_place_gets_the_next_that_is_free() {
        let quota = ConnectionQuota::new(limits(&["max.connections=2"]), WINDOW);
        let address = IpAddr::from([10, 0, 0, 1]);
        let mut open = vec![take(&quota, address), take(&quota, address)];
        assert!(take(&quota, address).is_none());
        let wait = |_| {
            let quota = Arc::clone(&quota);
            std::thread::spawn(move || futures_lite::future::block_on(quota.permit()))
        };
        let waiting: Vec<_> = (0..3).map(wait).collect();
        while quota.counts().waiting.len() < 3 {
            std::thread::yield_now();
        }
        // One of the three gets the place of the closed connection, the others those of the higher limit.
        open.pop();
        quota.set_limits(limits(&["max.connections=4"]));
        let places: Vec<_> = waiting.into_iter().map(|waiter| waiter.join().expect("a place")).collect();
        assert_eq!(quota.connections(), 4);
        drop((open, places));
        assert_eq!(quota.connections(), 0);
        assert!(quota.counts().by_address.is_empty(), "an address without connections takes no memory");
    }

    #[test]
    fn above_a_lowered_limit_the_quietest_of_all_shards_goes_first() {
        let quota = ConnectionQuota::new(limits(&["max.connections=4"]), WINDOW);
        let mut open: Vec<_> = (0..4).map(|_| quota.free_permit().expect("room")).collect();
        let start = Instant::now();
        let at = |second| Some(start + Duration::from_secs(second));
        let (a, b) = (ShardId(0), ShardId(1));
        assert!(!quota.is_too_many(a, at(1)));
        quota.set_limits(limits(&["max.connections=2"]));
        assert!(!quota.is_too_many(a, at(2)) && !quota.is_too_many(b, at(1)), "each tells the other first");
        assert!(!quota.is_too_many(a, at(2)));
        assert!(quota.is_too_many(b, at(1)));
        open.pop();
        assert!(!quota.is_too_many(b, None), "it has no other one");
        assert!(quota.is_too_many(a, at(2)));
        open.pop();
        assert!(!quota.is_too_many(a, at(3)), "the rest stays");
    }

    #[test]
    fn accepts_a_second_worth_at_once_then_at_the_rate() {
        let start = Instant::now();
        let mut rate = AcceptRate::new(500, start);
        for _ in 0..500 {
            assert_eq!(rate.take(start), Ok(()));
        }
        let wait = rate.take(start).unwrap_err();
        assert_eq!(wait, Duration::from_millis(2));
        assert_eq!(rate.take(start + wait), Ok(()));
        assert!(rate.take(start + wait).is_err());
        let mut accepted = 0;
        for ms in 0..1000 {
            while rate.take(start + wait + Duration::from_millis(ms)).is_ok() {
                accepted += 1;
            }
        }
        assert!((498..=500).contains(&accepted), "{accepted} in a second");
    }
}
