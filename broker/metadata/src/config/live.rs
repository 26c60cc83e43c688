//! The configuration that a shard reads: the initial one, until a reload replaces it.
//!
//! The main thread passes a new configuration to all shards through [`Reloads`]. Each shard switches between two polls of its tasks.

use std::cell::Cell;
use std::future::poll_fn;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use crate::config::Config;

/// A shard's view of the configuration.
#[derive(Debug)]
pub struct LiveConfig {
    start: Arc<Config>,
    reloaded: Cell<Option<&'static Config>>,
}

impl LiveConfig {
    /// Uses the initial configuration.
    pub fn new(start: Arc<Config>) -> LiveConfig {
        LiveConfig { start, reloaded: Cell::new(None) }
    }

    /// Replaces the configuration.
    pub fn replace(&self, config: &'static Config) {
        self.reloaded.set(Some(config));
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
