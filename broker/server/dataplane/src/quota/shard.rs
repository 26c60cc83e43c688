//! The quota interface of a shard: records usage and returns how long to mute a connection.
//!
//! Callers: the connection (`net/`), the handlers of produce, fetch and topic changes, the accept loop. Nothing here blocks.

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use super::byte_debt::CatchUpDebts;
use super::objective::Objective;
use super::registry::{Bucket, QuotaRegistry};
use super::table::QuotaTable;
use crate::metadata::client_quota::{ClientQuotas, QuotaKey};
use crate::metrics::{Counter, Gauge, ShardMetrics};
use crate::time::monotonic_us;

/// One percent of a thread, nanoseconds per second.
const PERCENT_NS: f64 = 1e7;

/// A bucket with its limit, if there is a quota.
type Bound = Option<(Arc<Bucket>, f64)>;

/// The buckets that a connection caches until a quota or the client id changes.
#[derive(Debug)]
pub struct Resolved {
    generation: u64,
    client_id: Option<Rc<str>>,
    bounds: [Bound; QuotaKey::ALL.len()],
    is_importer: bool,
}

/// The cache of a connection.
pub type ResolvedCell = RefCell<Option<Box<Resolved>>>;

/// A client as quotas see it.
#[derive(Clone, Copy, Debug)]
pub struct QuotaClient<'a> {
    /// Name of its user, which stays the same while the connection lasts.
    pub user: &'a str,
    /// Its client id, if it gave one.
    pub client_id: Option<&'a Rc<str>>,
    /// What its connection keeps.
    pub kept: &'a ResolvedCell,
    /// It copies the whole cluster, so the default quotas of consumers do not bind it. Counts only for the bytes of a fetch.
    pub is_importer: bool,
}

/// One shard's view of the quotas.
pub struct ShardQuotas {
    /// The latency objective, and the budget for background work.
    pub objective: Rc<Objective>,
    registry: Arc<QuotaRegistry>,
    metrics: Rc<ShardMetrics>,
    table: RefCell<QuotaTable>,
    active: Cell<bool>,
    times_requests: Cell<bool>,
    generation: Cell<u64>,
}

impl ShardQuotas {
    /// No quotas yet.
    pub fn new(registry: Arc<QuotaRegistry>, metrics: Rc<ShardMetrics>) -> ShardQuotas {
        ShardQuotas {
            objective: Rc::new(Objective::new(Arc::clone(&registry.objective), Rc::clone(&metrics))),
            registry,
            metrics,
            table: RefCell::default(),
            active: Cell::new(false),
            times_requests: Cell::new(false),
            generation: Cell::new(0),
        }
    }

    /// The usage of the node's replication throttles, which all shards share.
    pub fn catch_up(&self) -> Arc<CatchUpDebts> {
        Arc::clone(&self.registry.catch_up)
    }

    /// Applies the quotas of a new metadata image.
    pub fn set(&self, quotas: &Arc<ClientQuotas>) {
        let table = QuotaTable::new(quotas);
        self.active.set(table.has_any());
        self.times_requests.set(table.has(QuotaKey::RequestPercentage));
        self.generation.set(self.generation.get() + 1);
        *self.table.borrow_mut() = table;
    }

    /// True while there is any quota.
    pub fn active(&self) -> bool {
        self.active.get()
    }

    /// True while there is a request_percentage quota.
    pub(crate) fn times_requests(&self) -> bool {
        self.times_requests.get()
    }

    /// The bucket that binds a client, from the connection's own copy when that is still right.
    fn bound(&self, client: QuotaClient<'_>, key: QuotaKey, now_ms: u64) -> Bound {
        if !self.active.get() {
            return None;
        }
        let QuotaClient { user, client_id, kept, is_importer } = client;
        let mut kept = kept.borrow_mut();
        let generation = self.generation.get();
        let right = kept.as_ref().is_some_and(|kept| kept.generation == generation && kept.client_id.as_ref() == client_id);
        let right = right && (key != QuotaKey::ConsumerByteRate || kept.as_ref().is_some_and(|kept| kept.is_importer == is_importer));
        if !right {
            let table = self.table.borrow();
            let bounds = QuotaKey::ALL.map(|key| {
                let (bucket, bound) =
                    table.find_among(key, user, client_id.map_or("", |id| id), !is_importer || key != QuotaKey::ConsumerByteRate)?;
                Some((self.registry.bucket(bucket, now_ms), bound))
            });
            *kept = Some(Box::new(Resolved { generation, client_id: client_id.cloned(), bounds, is_importer }));
        }
        let bound = kept.as_ref()?.bounds[key as usize].clone();
        if let Some((bucket, _)) = &bound {
            bucket.touch(now_ms);
        }
        bound
    }

    /// Counts bytes of a produce; how long its connection is to be muted, milliseconds.
    pub fn produced(&self, client: QuotaClient<'_>, bytes: u64) -> u64 {
        let now_ms = now_ms();
        let Some((bucket, bound)) = self.bound(client, QuotaKey::ProducerByteRate, now_ms) else { return 0 };
        bucket.rate.record(now_ms, bytes);
        self.noted(Counter::ProduceThrottled, bucket.rate.over_ms(now_ms, bound))
    }

    /// Most bytes of a fetch answer: what fits a whole window.
    pub(crate) fn fetch_bytes_max(&self, client: QuotaClient<'_>) -> u64 {
        match self.bound(client, QuotaKey::ConsumerByteRate, now_ms()) {
            Some((_, bound)) => (bound * self.registry.window().full_ms() as f64 / 1000.0) as u64,
            None => u64::MAX,
        }
    }

    /// Counts the bytes of a fetch answer. Above the quota they do not count and are not sent: the answer is empty, and the connection
    /// muted for so many milliseconds. Diverges: of an unused quota the first answer is sent whatever its size (and counts), where Kafka
    /// would never send a batch that is larger than a window's worth.
    pub fn fetched(&self, client: QuotaClient<'_>, bytes: u64) -> Fetched {
        let now_ms = now_ms();
        let Some((bucket, bound)) = self.bound(client, QuotaKey::ConsumerByteRate, now_ms) else { return Fetched::default() };
        let unused = bucket.rate.used(now_ms) == 0;
        bucket.rate.record(now_ms, bytes);
        let throttle_ms = bucket.rate.over_ms(now_ms, bound);
        let withheld = throttle_ms > 0 && !unused;
        if withheld {
            bucket.rate.unrecord(now_ms, bytes);
        }
        Fetched { throttle_ms: self.noted(Counter::FetchThrottled, throttle_ms), withheld }
    }

    /// Counts time that a shard's thread spent on a request; milliseconds to be muted, at most a part of the window.
    pub fn worked(&self, client: QuotaClient<'_>, ns: u64) -> u64 {
        let now_ms = now_ms();
        let Some((bucket, bound)) = self.bound(client, QuotaKey::RequestPercentage, now_ms) else { return 0 };
        bucket.rate.record(now_ms, ns);
        let over_ms = bucket.rate.over_ms(now_ms, bound * PERCENT_NS);
        self.noted(Counter::RequestThrottled, over_ms.min(self.registry.window().part_ms))
    }

    /// The account of one request that creates or deletes partitions.
    pub fn mutations(&self, client: QuotaClient<'_>, strict: bool) -> Mutations {
        let bound = self.bound(client, QuotaKey::ControllerMutationRate, now_ms());
        Mutations { bound, strict }
    }

    /// How long a request with mutations is throttled. Newer clients: if part of the request was rejected. Older ones: while the bucket is
    /// below zero.
    pub fn mutated(&self, mutations: &Mutations, refused: bool) -> u64 {
        let throttle_ms = if refused || !mutations.strict { mutations.throttle_ms() } else { 0 };
        self.noted(Counter::MutationThrottled, throttle_ms)
    }

    /// Counts a new connection from an address. If it exceeds the quota, it is not counted, and the error is the delay in milliseconds
    /// before it is closed.
    pub fn connected(&self, address: IpAddr) -> Result<(), u64> {
        if !self.active.get() {
            return Ok(());
        }
        let found = self.table.borrow().find_address(&address.to_canonical().to_string());
        let Some((key, bound)) = found else { return Ok(()) };
        let now_ms = now_ms();
        let bucket = self.registry.bucket(key, now_ms);
        bucket.rate.record(now_ms, 1);
        match bucket.rate.over_ms(now_ms, bound) {
            0 => Ok(()),
            over_ms => {
                bucket.rate.unrecord(now_ms, 1);
                Err(self.noted(Counter::ConnectionThrottled, over_ms.min(self.registry.window().part_ms)))
            }
        }
    }

    /// Updates the gauge and removes idle buckets.
    pub fn observe(&self) {
        self.metrics.set(Gauge::QuotaEntities, self.registry.sweep(now_ms()) as i64);
    }

    fn noted(&self, counter: Counter, throttle_ms: u64) -> u64 {
        if throttle_ms > 0 {
            self.metrics.inc(counter);
            self.metrics.add(Counter::ThrottleTime, throttle_ms);
        }
        throttle_ms
    }
}

/// See [`ShardQuotas::fetched`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Fetched {
    /// How long to mute the connection.
    pub throttle_ms: u64,
    /// True if the records must not be sent.
    pub withheld: bool,
}

/// The partitions that one request may create and delete (KIP-599).
#[derive(Debug, Default)]
pub struct Mutations {
    bound: Bound,
    strict: bool,
}

impl Mutations {
    /// True if no quota applies to the request.
    pub fn is_free(&self) -> bool {
        self.bound.is_none()
    }

    /// Takes quota for this many partitions; false if it is used up, which can happen only for newer clients.
    pub fn take(&self, partitions: usize) -> bool {
        let Some((bucket, bound)) = &self.bound else { return true };
        if self.strict {
            return bucket.tokens.take_strict(now_ms(), *bound, partitions as f64);
        }
        bucket.tokens.take(now_ms(), *bound, partitions as f64);
        true
    }

    /// Returns quota for partitions that were not created or deleted.
    pub fn give_back(&self, partitions: usize) {
        if let Some((bucket, _)) = &self.bound {
            bucket.tokens.give_back(partitions as f64);
        }
    }

    /// The throttle time for the client.
    pub fn throttle_ms(&self) -> u64 {
        self.bound.as_ref().map_or(0, |(bucket, bound)| bucket.tokens.wait_ms(now_ms(), *bound))
    }
}

fn now_ms() -> u64 {
    monotonic_us() / 1000
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::client_quota::{QuotaEntity, QuotaEntityType};
    use crate::quota::WindowSpec;

    fn quotas(values: &[(QuotaEntityType, Option<&str>, QuotaKey, f64)]) -> Arc<ClientQuotas> {
        let mut all = ClientQuotas::new();
        for (kind, name, key, bound) in values {
            all.entry(QuotaEntity::of([(*kind, *name)])).or_default().insert(Arc::from(key.name()), *bound);
        }
        Arc::new(all)
    }

    const USER: &str = "u";

    fn client<'a>(kept: &'a ResolvedCell, client_id: Option<&'a Rc<str>>) -> QuotaClient<'a> {
        QuotaClient { user: USER, client_id, kept, is_importer: false }
    }

    /// Two shards of one process. The window is so long that no part ends within a test.
    fn two() -> [ShardQuotas; 2] {
        let spec = WindowSpec { samples: 2, part_ms: 1 << 40 };
        let registry = Arc::new(QuotaRegistry::new(spec, WindowSpec { samples: 2, part_ms: 1000 }));
        [0, 1].map(|id| ShardQuotas::new(Arc::clone(&registry), Rc::new(ShardMetrics::new(id))))
    }

    #[test]
    fn shards_share_a_quota_and_connections_follow_its_change() {
        let shards = two();
        let (one, other) = (ResolvedCell::default(), ResolvedCell::default());
        let id: Rc<str> = Rc::from("c");
        assert_eq!((shards[0].active(), shards[0].produced(client(&one, Some(&id)), 1 << 40)), (false, 0));
        // 1 byte per second over 2^40 ms: 1.1e9 bytes.
        let set = quotas(&[(QuotaEntityType::ClientId, None, QuotaKey::ProducerByteRate, 1.0)]);
        shards.iter().for_each(|shard| shard.set(&set));
        assert_eq!(shards[0].produced(client(&one, Some(&id)), 1_000_000_000), 0);
        assert!(shards[1].produced(client(&other, Some(&id)), 1_000_000_000) > 0, "used on another shard");
        assert_eq!(shards[1].produced(client(&other, Some(&Rc::from("d"))), 1_000_000_000), 0, "the default is per client id");
        assert!(shards[0].produced(client(&one, Some(&id)), 1) > 0);
        let higher = quotas(&[(QuotaEntityType::ClientId, None, QuotaKey::ProducerByteRate, 1e9)]);
        shards[0].set(&higher);
        assert_eq!(shards[0].produced(client(&one, Some(&id)), 1), 0, "the new bound, the old usage");
        shards[0].set(&quotas(&[]));
        assert_eq!((shards[0].active(), shards[0].produced(client(&one, Some(&id)), 1 << 40)), (false, 0));
        assert_eq!(shards[0].metrics.counter(Counter::ProduceThrottled), 1);
        assert!(shards[0].metrics.counter(Counter::ThrottleTime) > 0);
    }

    #[test]
    fn a_fetch_above_the_quota_is_withheld_and_does_not_count() {
        let [shard, _] = two();
        let cell = ResolvedCell::default();
        shard.set(&quotas(&[(QuotaEntityType::User, Some(USER), QuotaKey::ConsumerByteRate, 1.0)]));
        assert_eq!(shard.fetch_bytes_max(client(&cell, None)), (1 << 40) / 1000);
        let first = shard.fetched(client(&cell, None), 2_000_000_000);
        assert!(first.throttle_ms > 0 && !first.withheld, "{first:?}: nothing was used yet");
        let again = shard.fetched(client(&cell, None), 1_000_000_000);
        assert!(again.throttle_ms > 0 && again.withheld, "{again:?}");
        let other = ResolvedCell::default();
        let other = QuotaClient { user: "v", client_id: None, kept: &other, is_importer: false };
        assert_eq!(shard.fetched(other, 1_000_000_000), Fetched::default(), "another user is not bound");
        let nothing = shard.fetched(client(&cell, None), 0);
        assert_eq!(nothing.throttle_ms.min(THROTTLED), first.throttle_ms.min(THROTTLED), "what was withheld did not count");
    }

    /// With such low quotas, every throttle time is the maximum.
    const THROTTLED: u64 = 3_600_000;

    #[test]
    fn time_is_measured_in_percent_of_a_thread_and_muted_for_at_most_a_part() {
        let spec = WindowSpec { samples: 11, part_ms: 1000 };
        let shard = ShardQuotas::new(Arc::new(QuotaRegistry::new(spec, spec)), Rc::new(ShardMetrics::new(0)));
        let cell = ResolvedCell::default();
        shard.set(&quotas(&[(QuotaEntityType::User, None, QuotaKey::RequestPercentage, 50.0)]));
        assert!(shard.times_requests());
        // Half of 11 seconds is the most that any window allows.
        assert_eq!(shard.worked(client(&cell, None), 1_000_000_000), 0);
        assert_eq!(shard.worked(client(&cell, None), 60_000_000_000), 1000);
    }

    #[test]
    fn mutations_are_refused_to_newer_clients_and_delay_older_ones() {
        let [shard, _] = two();
        let cell = ResolvedCell::default();
        assert!(shard.mutations(client(&cell, None), true).is_free());
        shard.set(&quotas(&[(QuotaEntityType::User, None, QuotaKey::ControllerMutationRate, 0.001)]));
        let strict = shard.mutations(client(&cell, None), true);
        assert!(strict.take(5) && !strict.take(1));
        assert!(shard.mutated(&strict, true) > 1000 && shard.mutated(&strict, false) == 0);
        let old = shard.mutations(client(&cell, None), false);
        assert!(old.take(1) && old.throttle_ms() > strict.throttle_ms() - 60_000);
        strict.give_back(6);
        assert_eq!(strict.throttle_ms(), 0);
    }

    #[test]
    fn new_connections_of_an_address_are_counted_unless_refused() {
        let spec = WindowSpec { samples: 2, part_ms: 1 << 40 };
        let shard = ShardQuotas::new(Arc::new(QuotaRegistry::new(spec, spec)), Rc::new(ShardMetrics::new(0)));
        let address = IpAddr::from([10, 0, 0, 1]);
        assert_eq!(shard.connected(address), Ok(()));
        // Three within the window.
        shard.set(&quotas(&[(QuotaEntityType::Ip, Some("10.0.0.1"), QuotaKey::ConnectionCreationRate, 3.5e-9)]));
        let taken = (0..5).map(|_| shard.connected(address).is_ok()).collect::<Vec<_>>();
        assert_eq!(taken, [true, true, true, false, false]);
        assert_eq!(shard.connected(IpAddr::from([10, 0, 0, 2])), Ok(()));
        let mapped: IpAddr = "::ffff:10.0.0.1".parse().expect("valid");
        assert!(shard.connected(mapped).is_err(), "the same address on a listener for both families");
    }
}
