//! Kafka's way to have certificates read again: a client sets the location of a store to the value that it has. Nothing is stored. Pure.
//!
//! Another location is refused, so that no client makes the broker read a file of its choice.

use coreline_wire::error_code::ErrorCode;

use super::alter::AlterError;
use super::{BROKER_KEYS, Config, per_listener};

/// Whether setting this name of the broker to this value asks for a reload.
pub fn is_asked(config: &Config, name: &str, value: &str) -> Result<bool, AlterError> {
    let (listener, key) = per_listener::split(name).map_or((String::new(), name), |(listener, index)| (listener, BROKER_KEYS[index].name));
    let settings = config.of_listener(&listener);
    let has_tls = config.client_listeners().iter().any(|own| own.protocol.is_tls() && (listener.is_empty() || own.name == listener));
    let is_same = match key {
        "ssl.keystore.location" => settings.ssl_keystore_location.as_deref() == Some(value),
        "ssl.truststore.location" => settings.ssl_truststore_location.as_deref() == Some(value),
        "ssl.keystore.type" | "ssl.truststore.type" => ["PEM", "PKCS12", "JKS"].iter().any(|format| value.eq_ignore_ascii_case(format)),
        _ => return Ok(false),
    };
    if has_tls && !is_same {
        let message =
            format!("{name} changes at a restart; replace the content of the file, and set the value that it has to load it at once");
        return Err(AlterError::new(ErrorCode::InvalidRequest, message));
    }
    Ok(has_tls)
}
