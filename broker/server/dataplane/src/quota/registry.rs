//! The buckets of all entities with a quota, one each for the whole process. A connection looks its buckets up once per quota change, and
//! updates them without a lock.
//!
//! At most [`BUCKETS_MAX`] are kept. Unreferenced buckets are removed after an hour without use. At the limit, they are removed after one
//! window without use, when they are equal to new ones. If all buckets are in use, new entities share one bucket per quota key.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use hashbrown::HashMap;

use super::byte_debt::CatchUpDebts;
use super::objective::NodeObjective;
use super::table::BucketKey;
use super::tokens::Tokens;
use super::window::{SharedRate, WindowSpec};
use crate::metadata::client_quota::QuotaKey;

/// Most buckets of the process; each takes about 300 bytes plus its names.
pub(crate) const BUCKETS_MAX: usize = 10_000;
/// A bucket is removed after this long without use, in milliseconds, as in Kafka.
pub(crate) const IDLE_MS: u64 = 3_600_000;

/// The usage of an entity.
#[derive(Debug)]
pub struct Bucket {
    /// Bytes, nanoseconds or connections.
    pub rate: SharedRate,
    /// Tokens for controller mutations.
    pub tokens: Tokens,
    used_ms: AtomicU64,
}

impl Bucket {
    fn new(rates: WindowSpec, mutations: WindowSpec) -> Bucket {
        Bucket { rate: SharedRate::new(rates), tokens: Tokens::new(mutations), used_ms: AtomicU64::new(0) }
    }

    /// Marks the bucket as used.
    pub fn touch(&self, now_ms: u64) {
        self.used_ms.store(now_ms, Ordering::Relaxed);
    }
}

/// All buckets.
#[derive(Debug)]
pub struct QuotaRegistry {
    rates: WindowSpec,
    mutations: WindowSpec,
    buckets_max: usize,
    buckets: Mutex<HashMap<BucketKey, Arc<Bucket>>>,
    /// Buckets by key for new entities while all others are in use.
    shared: [Arc<Bucket>; QuotaKey::ALL.len()],
    /// The usage of the node's replication throttles.
    pub catch_up: Arc<CatchUpDebts>,
    /// The node's budget for background work.
    pub objective: Arc<NodeObjective>,
}

impl QuotaRegistry {
    /// A registry without buckets.
    pub fn new(rates: WindowSpec, mutations: WindowSpec) -> QuotaRegistry {
        QuotaRegistry::bounded(rates, mutations, BUCKETS_MAX)
    }

    fn bounded(rates: WindowSpec, mutations: WindowSpec, buckets_max: usize) -> QuotaRegistry {
        let shared = QuotaKey::ALL.map(|_| Arc::new(Bucket::new(rates, mutations)));
        QuotaRegistry {
            rates,
            mutations,
            buckets_max,
            buckets: Mutex::default(),
            shared,
            catch_up: Arc::default(),
            objective: Arc::default(),
        }
    }

    /// The window of rates.
    pub fn window(&self) -> WindowSpec {
        self.rates
    }

    /// The bucket of an entity.
    pub fn bucket(&self, key: BucketKey, now_ms: u64) -> Arc<Bucket> {
        let mut buckets = self.buckets.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(bucket) = buckets.get(&key) {
            bucket.touch(now_ms);
            return Arc::clone(bucket);
        }
        if buckets.len() >= self.buckets_max {
            let spec = |spec: &WindowSpec| u64::from(spec.samples) * spec.part_ms;
            drop_unused(&mut buckets, now_ms, spec(&self.rates).max(spec(&self.mutations)));
        }
        if buckets.len() >= self.buckets_max {
            return Arc::clone(&self.shared[key.key as usize]);
        }
        let bucket = Arc::new(Bucket::new(self.rates, self.mutations));
        bucket.touch(now_ms);
        buckets.insert(key, Arc::clone(&bucket));
        bucket
    }

    /// Removes buckets that were idle for an hour; returns the number of remaining ones.
    pub fn sweep(&self, now_ms: u64) -> usize {
        let mut buckets = self.buckets.lock().unwrap_or_else(PoisonError::into_inner);
        drop_unused(&mut buckets, now_ms, IDLE_MS);
        buckets.len()
    }
}

fn drop_unused(buckets: &mut HashMap<BucketKey, Arc<Bucket>>, now_ms: u64, idle_ms: u64) {
    let used = |bucket: &Arc<Bucket>| now_ms.saturating_sub(bucket.used_ms.load(Ordering::Relaxed)) < idle_ms;
    buckets.retain(|_, bucket| Arc::strong_count(bucket) > 1 || used(bucket));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> BucketKey {
        BucketKey { key: QuotaKey::ProducerByteRate, user: None, client_id: Some(Arc::from(name)) }
    }

    #[test]
    fn an_entity_has_one_bucket_and_idle_ones_go() {
        let spec = WindowSpec { samples: 11, part_ms: 1000 };
        let registry = QuotaRegistry::bounded(spec, spec, 3);
        let a = registry.bucket(key("a"), 0);
        assert!(Arc::ptr_eq(&a, &registry.bucket(key("a"), 5)));
        for name in ["b", "c"] {
            drop(registry.bucket(key(name), 0));
        }
        // The registry is full of buckets that may still be in use.
        let d = registry.bucket(key("d"), 10_000);
        assert!(Arc::ptr_eq(&d, &registry.bucket(key("e"), 10_000)), "newcomers share one bucket");
        let other = BucketKey { key: QuotaKey::ConsumerByteRate, ..key("e") };
        assert!(!Arc::ptr_eq(&d, &registry.bucket(other, 10_000)), "of their key");
        // After a window, `b` and `c` can be removed; `a` is still referenced.
        assert!(!Arc::ptr_eq(&d, &registry.bucket(key("d"), 11_000)));
        assert_eq!(registry.buckets.lock().unwrap().len(), 2);
        assert_eq!(registry.sweep(11_000 + IDLE_MS), 1, "`a` is held by a connection");
        drop(a);
        assert_eq!(registry.sweep(11_000 + IDLE_MS), 0);
        assert!(registry.buckets.lock().unwrap().is_empty());
    }
}
