//! TLS and SASL of a `client.properties`, for a program that has its own connections, such as the load tester.

use std::path::Path;
use std::sync::Arc;

use crate::client_config::ClientConfig;
pub use crate::dialogue::{Dialogue, Step};
use crate::sasl::names_user;
use crate::security::{PROTOCOL, Security, SecurityProperties};

/// What a file of client settings asks of each connection.
#[derive(Clone, Debug, Default)]
pub struct Protection {
    /// Set for SSL and SASL_SSL.
    pub tls: Option<Arc<rustls::ClientConfig>>,
    /// Set for SASL_PLAINTEXT and SASL_SSL.
    pub login: Option<Dialogue>,
}

impl Protection {
    /// Reads the file and those that it names. Also returns a warning about unknown settings.
    pub fn read(path: &Path) -> Result<(Protection, Option<String>), String> {
        let (config, warning) = ClientConfig::read(Some(path), &[]).map_err(|bad| bad.0)?;
        Ok((Protection::of(config.security().clone(), path)?, warning))
    }

    /// Whether a client setting belongs to TLS or SASL.
    pub fn takes(name: &str) -> bool {
        SecurityProperties::takes(&name.to_ascii_lowercase())
    }

    /// The same from names and values that the caller has read from a file of another format.
    pub fn of_settings<'a>(settings: impl Iterator<Item = (&'a str, &'a str)>, path: &Path) -> Result<Protection, String> {
        let own = settings.filter(|(name, _)| Protection::takes(name));
        Protection::of(SecurityProperties(own.map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned())).collect()), path)
    }

    fn of(mut properties: SecurityProperties, path: &Path) -> Result<Protection, String> {
        if properties.get(PROTOCOL).is_none() && names_user(&properties, false) {
            properties.0.insert(PROTOCOL.into(), "SASL_PLAINTEXT".into());
        }
        // The caller has no option -X.
        let security = Security::new(&properties, crate::password::prompt());
        let security = security.map_err(|why| format!("{}: {}", path.display(), why.replace("with -X ", "with ")))?;
        Ok(Protection { tls: security.tls, login: security.sasl.map(Dialogue::new) })
    }
}
