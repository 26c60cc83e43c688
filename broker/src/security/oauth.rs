//! The identity providers of the listeners with OAUTHBEARER (KIP-768), and the threads that keep their keys up to date.
//!
//! Keys are read before the broker listens; without them it does not start. Later a failed read leaves the old keys in place.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use super::oauth_jwt::{self, Expected};
use super::oauth_keys::KeySet;
use super::oauth_source::{FETCH_WITHIN, Source};
use crate::config::{Config, Settings};
use crate::runtime::clock;
use crate::time;

/// After a failed read the next one comes this soon at the latest.
const RETRY: Duration = Duration::from_secs(60);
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
}

impl Providers {
    /// Reads the keys of all listeners and starts their threads. Blocks; the error is a sentence for the operator.
    pub fn start(config: &Config) -> Result<Providers, String> {
        let start = |name: &String| {
            let provider = Provider::start(config.of_listener(name));
            Ok((name.clone(), provider.map_err(|why| format!("listener {name}: sasl.oauthbearer.jwks.endpoint.url: {why}"))?))
        };
        config.listeners_with("OAUTHBEARER").map(|listener| start(&listener.name)).collect::<Result<_, String>>().map(Providers)
    }

    /// The provider of a listener, if it has one.
    pub fn of_listener(&self, name: &str) -> Option<&Arc<Provider>> {
        self.0.get(name)
    }
}

impl Provider {
    fn start(settings: &Settings) -> Result<Arc<Provider>, String> {
        let url = settings.sasl_oauthbearer_jwks_endpoint_url.as_deref().unwrap_or_default();
        let source = Source::new(url, settings.sasl_oauthbearer_jwks_truststore_location.as_deref())?;
        let keys = first_keys(&source, settings)?;
        if keys.count() == 0 {
            return Err(format!("{source} has no key for signatures of type RSA (2,048 bits or more), P-256, P-384 or Ed25519"));
        }
        tracing::info!(keys = keys.count(), "OAUTHBEARER keys read from {source}");
        let expected = Expected {
            issuer: settings.sasl_oauthbearer_expected_issuer.clone().unwrap_or_default(),
            audiences: settings.sasl_oauthbearer_expected_audience.clone().unwrap_or_default(),
            name_claim: settings.sasl_oauthbearer_sub_claim_name.clone(),
            algorithms: settings.sasl_oauthbearer_algorithms.clone(),
            skew_ms: i64::from(settings.sasl_oauthbearer_clock_skew_seconds) * 1000,
        };
        let (wake, woken) = mpsc::sync_channel(1);
        let state = Mutex::new(State { keys: Arc::new(keys), asked_at: None, read_at: time::now() });
        let provider = Arc::new(Provider { expected, pause: source.pause(), state, wake });
        let (weak, every) = (Arc::downgrade(&provider), millis(settings.sasl_oauthbearer_jwks_endpoint_refresh_ms));
        let thread = std::thread::Builder::new().name("oauth-keys".into()).spawn(move || follow(&weak, &source, &woken, every));
        thread.map(|_| provider).map_err(|error| format!("cannot start a thread: {error}"))
    }

    /// The user's name in a valid token, and the time that the token has left. Not for a shard's thread.
    pub(super) fn check(&self, token: &str, now_ms: i64) -> Result<(String, Duration), &'static str> {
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
        while self.state().read_at < asked_at && time::now() < asked_at + FETCH_WITHIN {
            clock::sleep(LOOK_EVERY).await;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Tries an address again, with pauses that double, until they add up to `retry.backoff.max.ms`.
fn first_keys(source: &Source, settings: &Settings) -> Result<KeySet, String> {
    let mut pause = millis(settings.sasl_oauthbearer_jwks_endpoint_retry_backoff_ms);
    let until = time::now() + millis(settings.sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms);
    loop {
        match source.read() {
            Err(why) if matches!(source, Source::Https(_)) && time::now() + pause < until => tracing::warn!("{why}; trying again"),
            outcome => return outcome,
        }
        #[allow(clippy::disallowed_methods, reason = "no shard runs yet")]
        std::thread::sleep(pause);
        pause *= 2;
    }
}

/// The thread of a provider.
fn follow(provider: &Weak<Provider>, source: &Source, woken: &mpsc::Receiver<()>, every: Duration) {
    let mut wait = every;
    while woken.recv_timeout(wait) != Err(RecvTimeoutError::Disconnected) {
        let began = time::now();
        let read = source.read().inspect_err(|why| tracing::error!("OAUTHBEARER keys not refreshed, the old ones stay: {why}"));
        wait = if read.is_ok() { every } else { every.min(RETRY) };
        let Some(provider) = provider.upgrade() else { return };
        let mut state = provider.state();
        state.read_at = began;
        if let Some(keys) = read.ok().filter(|keys| *keys != *state.keys) {
            tracing::info!(keys = keys.count(), "OAUTHBEARER keys changed in {source}");
            state.keys = Arc::new(keys);
        }
    }
}

fn millis(ms: i64) -> Duration {
    Duration::from_millis(ms.unsigned_abs())
}
