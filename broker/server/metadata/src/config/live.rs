//! The configuration that a shard reads: the initial one, until a reload replaces it.
//!
//! The main thread passes a new configuration to all shards through [`Reloads`]. Each shard switches between two polls of its tasks.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use crate::config::{Config, ConfigMap, Settings, effective};
use crate::{ConfigResource, MetadataImage};

/// A shard's view of the configuration.
#[derive(Debug)]
pub struct LiveConfig {
    start: Arc<Config>,
    reloaded: Cell<Option<&'static Config>>,
    resolved: RefCell<Option<(Stored, Arc<Settings>)>>,
}

/// All of the metadata that the settings of a broker depend on.
#[derive(Debug, PartialEq, Eq)]
struct Stored {
    of_broker: Option<Arc<ConfigMap>>,
    of_all: Option<Arc<ConfigMap>>,
    /// The default of `min.insync.replicas` follows it.
    nodes: Option<usize>,
}

impl LiveConfig {
    /// Uses the initial configuration.
    pub fn new(start: Arc<Config>) -> LiveConfig {
        LiveConfig { start, reloaded: Cell::new(None), resolved: RefCell::new(None) }
    }

    /// Replaces the configuration.
    pub fn replace(&self, config: &'static Config) {
        self.reloaded.set(Some(config));
        self.resolved.take();
    }

    /// [`effective::broker_settings`], which holds a shard for about half a millisecond, and so is repeated only after a change.
    pub fn effective(&self, image: &MetadataImage) -> Arc<Settings> {
        let stored = Stored {
            of_broker: image.config(&ConfigResource::broker(self.broker_id())).cloned(),
            of_all: image.config(&ConfigResource::broker_default()).cloned(),
            nodes: effective::with_topic_overrides(self, image, "", |overrides| overrides.replicas_in_cluster),
        };
        let mut resolved = self.resolved.borrow_mut();
        resolved.take_if(|(known, _)| *known != stored);
        let (_, settings) = resolved.get_or_insert_with(|| (stored, Arc::new(effective::broker_settings(self, image))));
        Arc::clone(settings)
    }
}

impl Deref for LiveConfig {
    type Target = Config;

    fn deref(&self) -> &Config {
        self.reloaded.get().unwrap_or(&self.start)
    }
}

/// Most reloads with changes during the life of a process. Each leaks about 20 KB, because shards read settings without a lock or reference
/// count and may still use the previous configuration.
const RELOADS_MAX: u64 = 1000;

/// The newest configuration of the process, shared by all shards.
#[derive(Debug, Default)]
pub struct Reloads {
    newest: Mutex<Newest>,
}

#[derive(Debug, Default)]
struct Newest {
    number: u64,
    config: Option<&'static Config>,
    waiting: Vec<Waker>,
}

impl Reloads {
    fn newest(&self) -> MutexGuard<'_, Newest> {
        self.newest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The newest configuration, if there was a reload.
    pub fn current(&self) -> Option<&'static Config> {
        self.newest().config
    }

    /// Passes a configuration to all shards; false if the limit of reloads is reached.
    pub fn publish(&self, config: Config) -> bool {
        let mut newest = self.newest();
        if newest.number == RELOADS_MAX {
            return false;
        }
        newest.number += 1;
        newest.config = Some(Box::leak(Box::new(config)));
        let waiting = std::mem::take(&mut newest.waiting);
        drop(newest);
        waiting.into_iter().for_each(Waker::wake);
        true
    }

    /// Waits for a configuration newer than number `seen`; returns its number and the configuration. Called on a shard.
    pub async fn after(&self, seen: u64) -> (u64, &'static Config) {
        poll_fn(|cx| {
            let mut newest = self.newest();
            let (number, config) = (newest.number, newest.config);
            match config {
                Some(config) if number > seen => Poll::Ready((number, config)),
                _ => {
                    newest.waiting.push(cx.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::ConfigResourceKind;
    use crate::record::MetadataRecord;

    #[test]
    fn settings_are_resolved_again_only_when_one_of_their_sources_changes() {
        const KEY: &str = "log.cleaner.backoff.ms";
        let with = |ms: i64| Config::with(&["node.id=1", &format!("{KEY}={ms}")]).expect("valid");
        let live = LiveConfig::new(Arc::new(with(1)));
        let mut image = MetadataImage::empty();
        let first = live.effective(&image);
        let mut after_storing = |node: &str, ms: Option<i64>| {
            let value = ms.map(|ms| ms.to_string());
            let record = MetadataRecord::Config { kind: ConfigResourceKind::Broker, resource: node.to_owned(), key: KEY.to_owned(), value };
            crate::replay::replay_batch(&mut image, &mut Default::default(), &[record]);
            live.effective(&image)
        };
        assert!(Arc::ptr_eq(&first, &after_storing("2", Some(9))), "the setting of another node");
        for (node, ms, expected) in [("", Some(2), 2), ("1", Some(3), 3), ("1", Some(4), 4), ("1", None, 2), ("", None, 1)] {
            assert_eq!(after_storing(node, ms).log_cleaner_backoff_ms, expected, "{ms:?} for {node:?}");
        }
        live.replace(Box::leak(Box::new(with(5))));
        assert_eq!(live.effective(&image).log_cleaner_backoff_ms, 5);
    }

    #[test]
    fn every_shard_gets_the_newest_configuration_once() {
        let with = |pair: &str| Config::with(&[pair]).expect("valid");
        let reloads = Reloads::default();
        let live = LiveConfig::new(Arc::new(with("max.connections=1")));
        assert!(reloads.after(0).now_or_never().is_none());
        assert!(reloads.publish(with("max.connections=2")) && reloads.publish(with("max.connections=3")));
        let (number, newest) = reloads.after(0).now_or_never().expect("there is one");
        live.replace(newest);
        assert_eq!((number, live.max_connections), (2, 3));
        assert!(reloads.after(number).now_or_never().is_none());
    }
}
