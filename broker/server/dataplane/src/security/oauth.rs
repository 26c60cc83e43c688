//! The identity providers of the listeners with OAUTHBEARER (KIP-768), and the threads that keep their keys up to date.
//!
//! Keys are read before the broker listens. A failed read leaves the old keys in place, also those of the last run, and is repeated.
//! Without any keys the broker does not start.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use super::oauth_https::without_signals;
use super::oauth_jwt::{self, Expected};
pub use super::oauth_kept::KEPT_KEYS_DIR;
use super::oauth_kept::Kept;
use super::oauth_keys::KeySet;
use super::oauth_source::{FETCH_WITHIN, Source};
use crate::config::{Config, Settings};
use crate::metadata::access::groups::claim_path;
use crate::request::Principal;
use crate::runtime::clock;
use crate::time;

/// After a failed read the next one comes this soon at the latest.
const RETRY: Duration = Duration::from_secs(60);
/// How long a login with an unknown key waits for a failed read to be repeated. Clients give up after one refusal.
const OUTAGE_AWAITED: Duration = Duration::from_secs(3);
/// How often a login that waits for new keys looks for them.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The providers by the name of their listener; shared by all shards.
#[derive(Debug, Default)]
pub struct Providers(BTreeMap<String, Arc<Provider>>);

/// The keys of one provider, and what its tokens must say.
#[derive(Debug)]
pub struct Provider {
    expected: Expected,
    /// Shortest time between two reads that tokens cause.
    pause: Duration,
    /// Locked for a moment by a login, never for a request.
    state: Mutex<State>,
    /// Wakes the thread, which ends when this is dropped.
    wake: SyncSender<()>,
}

#[derive(Debug)]
struct State {
    keys: Arc<KeySet>,
    /// When a token has last caused a read.
    asked_at: Option<Instant>,
    /// When the last finished read began.
    read_at: Instant,
    /// That read has failed.
    has_failed: bool,
}

impl Providers {
    /// Reads the keys of all listeners and starts their threads. Blocks; the error is a sentence for the operator.
    pub fn start(config: &Config) -> Result<Providers, String> {
        let start = |name: &String| {
            let provider = Provider::start(config.of_listener(name), Kept::of(config, name));
            Ok((name.clone(), provider.map_err(|why| about(name, &why))?))
        };
        config.listeners_with("OAUTHBEARER").map(|listener| start(&listener.name)).collect::<Result<_, String>>().map(Providers)
    }

    /// What a start would refuse in the settings and their files.
    pub fn check_files(config: &Config) -> Result<(), String> {
        config.listeners_with("OAUTHBEARER").try_for_each(|listener| {
            let read = |source| if matches!(source, Source::File(_)) { usable_keys(&source).map(drop) } else { Ok(()) };
            source(config.of_listener(&listener.name)).and_then(read).map_err(|why| about(&listener.name, &why))
        })
    }

    /// Asks each provider once whose keys are not kept, because a start would need its answer.
    pub fn check_addresses(config: &Config) -> Result<(), String> {
        config.listeners_with("OAUTHBEARER").try_for_each(|listener| match source(config.of_listener(&listener.name)) {
            Ok(source @ Source::Https(_)) if Kept::of(config, &listener.name).read().is_none() => {
                usable_keys(&source).map(drop).map_err(|why| about(&listener.name, &why))
            }
            _ => Ok(()),
        })
    }

    /// The provider of a listener, if it has one.
    pub fn of_listener(&self, name: &str) -> Option<&Arc<Provider>> {
        self.0.get(name)
    }
}

impl Provider {
    fn start(settings: &Settings, kept: Kept) -> Result<Arc<Provider>, String> {
        let source = source(settings)?;
        let kept = matches!(source, Source::Https(_)).then_some(kept);
        let old = kept.as_ref().and_then(Kept::read);
        let read = if old.is_some() { usable_keys(&source) } else { first_keys(&source, settings) };
        let has_failed = read.is_err();
        let keys = match (read, old) {
            (Ok((keys, text)), old) => {
                tracing::info!(keys = keys.count(), "OAUTHBEARER keys read from {source}");
                kept.iter().filter(|_| old.as_ref() != Some(&keys)).for_each(|kept| kept.replace(&text));
                keys
            }
            (Err(why), Some(old)) => {
                tracing::warn!("starting with the OAUTHBEARER keys of the last run: {why}");
                old
            }
            (Err(why), None) => return Err(why),
        };
        let expected = Expected {
            issuer: settings.sasl_oauthbearer_expected_issuer.clone().unwrap_or_default(),
            audiences: Some(settings.sasl_oauthbearer_expected_audience.clone().unwrap_or_default())
                .filter(|all| !all.is_empty() || !settings.sasl_oauthbearer_allow_unverified_audience),
            name_claim: settings.sasl_oauthbearer_sub_claim_name.clone(),
            groups_claim: settings.sasl_oauthbearer_groups_claim_name.as_deref().map(claim_path).transpose()?,
            is_groups_claim_optional: settings.sasl_oauthbearer_groups_claim_optional,
            algorithms: settings.sasl_oauthbearer_algorithms.clone(),
            skew_ms: i64::from(settings.sasl_oauthbearer_clock_skew_seconds) * 1000,
        };
        let (wake, woken) = mpsc::sync_channel(1);
        let state = Mutex::new(State { keys: Arc::new(keys), asked_at: None, read_at: time::now(), has_failed });
        let provider = Arc::new(Provider { expected, pause: source.pause(), state, wake });
        let (weak, pace) = (Arc::downgrade(&provider), Pace::of(settings, has_failed));
        let run = move || follow(&weak, &source, kept.as_ref(), &woken, pace);
        let thread = without_signals(|| std::thread::Builder::new().name("oauth-keys".into()).spawn(run));
        thread.map(|_| provider).map_err(|error| format!("cannot start a thread: {error}"))
    }

    /// The user in a valid token, and the time that the token has left. Not for a shard's thread.
    pub(super) fn check(&self, token: &str, now_ms: i64) -> Result<(Principal, Duration), &'static str> {
        let keys = Arc::clone(&self.state().keys);
        oauth_jwt::check(token, &keys, &self.expected, now_ms)
    }

    /// For a token with an unknown key: has the keys read again, unless that was done a moment ago, and waits for the last such read.
    pub(super) async fn refresh(&self) {
        let now = time::now();
        let asked_at = {
            let mut state = self.state();
            let asked_at = state.asked_at.filter(|at| now.saturating_duration_since(*at) < self.pause).unwrap_or_else(|| {
                // If the channel is full, a read is due already.
                let _ = self.wake.try_send(());
                now
            });
            *state.asked_at.insert(asked_at)
        };
        let patience = || match &*self.state() {
            state if state.read_at < asked_at => FETCH_WITHIN,
            state if state.has_failed => OUTAGE_AWAITED,
            _ => Duration::ZERO,
        };
        while time::now() < asked_at + patience() {
            clock::sleep(LOOK_EVERY).await;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn source(settings: &Settings) -> Result<Source, String> {
    let url = settings.sasl_oauthbearer_jwks_endpoint_url.as_deref().unwrap_or_default();
    Source::new(url, settings.sasl_oauthbearer_jwks_truststore_location.as_deref(), settings.ssl_truststore_password.as_deref())
}

fn about(listener: &str, why: &str) -> String {
    format!("listener {listener}: sasl.oauthbearer.jwks.endpoint.url: {why}")
}

/// A read that fails if it finds no key.
fn usable_keys(source: &Source) -> Result<(KeySet, String), String> {
    let none = || format!("{source} has no key for signatures of type RSA (2,048 bits or more), P-256, P-384, P-521 or Ed25519");
    Some(source.read()?).filter(|(keys, _)| keys.count() > 0).ok_or_else(none)
}

/// Tries an address again, with pauses that double, until they add up to `retry.backoff.max.ms`.
fn first_keys(source: &Source, settings: &Settings) -> Result<(KeySet, String), String> {
    let mut pause = millis(settings.sasl_oauthbearer_jwks_endpoint_retry_backoff_ms);
    let until = time::now() + millis(settings.sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms);
    loop {
        match usable_keys(source) {
            Err(why) if matches!(source, Source::Https(_)) && time::now() + pause < until => tracing::warn!("{why}; trying again"),
            outcome => return outcome,
        }
        #[allow(clippy::disallowed_methods, reason = "no shard runs yet")]
        std::thread::sleep(pause);
        pause *= 2;
    }
}

/// When the keys are read next.
struct Pace {
    every: Duration,
    first_pause: Duration,
    longest_pause: Duration,
    /// Failed reads in a row.
    failures: u32,
}

impl Pace {
    fn of(settings: &Settings, has_failed: bool) -> Pace {
        Pace {
            every: millis(settings.sasl_oauthbearer_jwks_endpoint_refresh_ms),
            first_pause: millis(settings.sasl_oauthbearer_jwks_endpoint_retry_backoff_ms),
            longest_pause: millis(settings.sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms).clamp(Duration::from_secs(1), RETRY),
            failures: has_failed.into(),
        }
    }

    fn pause(&self) -> Duration {
        let doubled = |times| self.first_pause.saturating_mul(2u32.saturating_pow(times)).min(self.longest_pause).min(self.every);
        self.failures.checked_sub(1).map_or(self.every, doubled)
    }
}

/// The thread of a provider.
fn follow(provider: &Weak<Provider>, source: &Source, kept: Option<&Kept>, woken: &mpsc::Receiver<()>, mut pace: Pace) {
    let mut quiet_until = time::now();
    while woken.recv_timeout(pace.pause()) != Err(RecvTimeoutError::Disconnected) {
        let began = time::now();
        // An operator empties a file to withdraw all keys. A provider that has none is out of order.
        let read = if matches!(source, Source::File(_)) { source.read() } else { usable_keys(source) };
        match &read {
            Err(why) if began >= quiet_until => {
                tracing::error!("OAUTHBEARER keys not refreshed, the old ones stay: {why}");
                quiet_until = began + RETRY;
            }
            Ok(_) if pace.failures > 0 => tracing::info!("OAUTHBEARER keys can be read from {source} again"),
            _ => {}
        }
        pace.failures = if read.is_ok() { 0 } else { pace.failures.saturating_add(1) };
        let Some(provider) = provider.upgrade() else { return };
        let mut state = provider.state();
        (state.read_at, state.has_failed) = (began, read.is_err());
        if let Some((keys, text)) = read.ok().filter(|(keys, _)| *keys != *state.keys) {
            let count = keys.count();
            state.keys = Arc::new(keys);
            // Shards take this lock, and must not wait for the disk.
            drop(state);
            kept.into_iter().for_each(|kept| kept.replace(&text));
            tracing::info!(keys = count, "OAUTHBEARER keys changed in {source}");
        }
    }
}

fn millis(ms: i64) -> Duration {
    Duration::from_millis(ms.unsigned_abs())
}
