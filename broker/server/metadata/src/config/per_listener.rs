//! Settings of one listener: `listener.name.<name>.<key>` goes before `<key>`. Pure.

use super::kerberos::JAAS_KEY;
use super::{BROKER_KEYS, Config, Entry, Key, Listener, Settings, Value, registry};

/// Kafka writes some SASL settings with their mechanism: `listener.name.<name>.oauthbearer.<key>`.
const MECHANISMS: [&str; 5] = ["plain.", "scram-sha-256.", "scram-sha-512.", "oauthbearer.", "gssapi."];
const REAUTH_KEY: &str = "connections.max.reauth.ms";

/// A value for one listener.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ListenerEntry {
    /// The listener's name in capital letters.
    pub(super) listener: String,
    /// Index of the key in [`BROKER_KEYS`].
    pub(super) index: usize,
    /// One of [`MECHANISMS`] if the value is for that one alone, else empty.
    pub(super) mechanism: &'static str,
    pub(super) entry: Entry,
}

impl ListenerEntry {
    pub(super) fn key(&self) -> &'static Key {
        &BROKER_KEYS[self.index]
    }

    /// The whole name of the setting.
    pub(super) fn name(&self) -> String {
        format!("listener.name.{}.{}{}", self.listener.to_ascii_lowercase(), self.mechanism, self.key().name)
    }
}

/// The listener and the index of the key, if this is the name of a setting for one listener.
pub(super) fn split(name: &str) -> Option<(String, usize)> {
    let (listener, key) = name.strip_prefix("listener.name.")?.split_once('.')?;
    let index = registry::broker_index(without_mechanism(key)).filter(|index| BROKER_KEYS[*index].spec.per_listener)?;
    Some((listener.to_ascii_uppercase(), index))
}

/// The mechanism in the name of a setting that has a value for each; else empty.
pub(super) fn mechanism(name: &str) -> &'static str {
    let key = name.splitn(4, '.').nth(3).unwrap_or_default();
    MECHANISMS.into_iter().find(|mechanism| matches!(key.strip_prefix(mechanism), Some(REAUTH_KEY | JAAS_KEY))).unwrap_or_default()
}

/// A key without the name of a SASL mechanism before it.
pub(super) fn without_mechanism(key: &str) -> &str {
    MECHANISMS.iter().find_map(|mechanism| key.strip_prefix(mechanism)).unwrap_or(key)
}

/// The settings of each listener, in their order.
pub(super) fn settings(listeners: &[Listener], general: &[Value], own: &[ListenerEntry]) -> Vec<Settings> {
    let of = |listener: &Listener| {
        let mut values = general.to_vec();
        // As in Kafka (KIP-684), the general value does not make SASL clients show certificates.
        if let Some(index) = registry::broker_index("ssl.client.auth").filter(|_| listener.protocol.is_sasl()) {
            values[index] = BROKER_KEYS[index].default_value();
        }
        own.iter()
            .filter(|own| own.listener == listener.name && own.mechanism.is_empty())
            .for_each(|own| values[own.index] = own.entry.value.clone());
        Settings::from_values(&values)
    };
    listeners.iter().map(of).collect()
}

impl Config {
    /// The settings as they were at the start, with the values of the listener of this name in place of the general ones.
    pub fn of_listener(&self, name: &str) -> &Settings {
        let index = self.client_listeners.iter().position(|listener| listener.name == name);
        index.map_or(&self.settings, |index| &self.listener_settings[index])
    }

    /// `connections.max.reauth.ms`, if it is set for this mechanism of the listener.
    pub fn reauth_ms_of(&self, listener: &str, mechanism: &str) -> Option<i64> {
        if let Value::Int(ms) = self.of_mechanism(listener, mechanism, REAUTH_KEY)? { Some(*ms) } else { None }
    }

    /// The text of a setting, if it is set for this mechanism of the listener.
    pub(super) fn text_of_mechanism(&self, listener: &str, mechanism: &str, key: &str) -> Option<&str> {
        if let Value::Text(text) = self.of_mechanism(listener, mechanism, key)? { Some(text) } else { None }
    }

    fn of_mechanism(&self, listener: &str, mechanism: &str, key: &str) -> Option<&Value> {
        let is_of_mechanism = |own: &ListenerEntry| own.mechanism.trim_end_matches('.').eq_ignore_ascii_case(mechanism);
        let own = self.listener_entries.iter().find(|own| own.listener == listener && own.key().name == key && is_of_mechanism(own))?;
        Some(&own.entry.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listeners_own_value_goes_first() {
        let config = Config::with(&[
            "listeners=SSL://localhost:1,B://localhost:2",
            "listener.security.protocol.map=B:SSL,C:SSL",
            "listener.name.b.ssl.keystore.location=old.pem",
            "listener.name.B.ssl.keystore.location=b.pem",
            "listener.name.c.ssl.client.auth=required",
            "ssl.keystore.location=all.pem",
        ])
        .expect("valid");
        let location = |name| config.of_listener(name).ssl_keystore_location.as_deref();
        assert_eq!((location("SSL"), location("B")), (Some("all.pem"), Some("b.pem")));
        assert_eq!(
            config.notes(),
            ["--set: these settings have no effect here: listener.name.c.ssl.client.auth (no such listener for clients)"]
        );
        assert!(Config::with(&["listener.name.b.num.partitions=2"]).is_err());
        assert!(Config::with(&["listener.name.b.ssl.keystore.key=x"]).is_err_and(|error| error.to_string().contains("is a secret")));
    }
}
