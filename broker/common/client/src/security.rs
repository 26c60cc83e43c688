//! `Security`: how connections are protected, from client settings under the names of Kafka's Java clients or of librdkafka.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use coreline_auth::pem::Pem;
use coreline_auth::trust::Trust;
use coreline_auth::{client_config, system_trust};

use super::password::Ask;
use super::sasl::Sasl;

/// The setting that chooses among [`PROTOCOLS`].
pub const PROTOCOL: &str = "security.protocol";
/// Kafka's security protocols.
pub(crate) const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];

/// Settings of TLS and SASL by their names in lower case. They may hold secrets, so `Debug` shows only the names.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SecurityProperties(pub BTreeMap<String, String>);

impl SecurityProperties {
    /// Whether a client setting belongs here.
    pub fn takes(name: &str) -> bool {
        name == PROTOCOL || ["ssl.", "sasl.", "ssl_", "enable.ssl.", "enable.sasl."].iter().any(|prefix| name.starts_with(prefix))
    }

    /// The value of a setting, unless it is empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The content of the first of these settings that is set: a file if its name says so, otherwise the value itself.
    fn pem(&self, names: &[&str]) -> Result<Option<Pem>, String> {
        let pem = |(name, value): (&str, &str)| match name.ends_with(".location") {
            true => Pem::read(value).map_err(|why| format!("{name}: {why}")),
            false => Ok(Pem::inline(name, value)),
        };
        names.iter().find_map(|name| Some((*name, self.get(name)?))).map(pem).transpose()
    }
}

impl fmt::Debug for SecurityProperties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

/// What a connection does before its first request.
#[derive(Clone, Debug, Default)]
pub struct Security {
    /// Set for SSL and SASL_SSL.
    pub tls: Option<Arc<rustls::ClientConfig>>,
    /// Set for SASL_PLAINTEXT and SASL_SSL.
    pub sasl: Option<Sasl>,
    /// The data directory or socket of `--local`, which replaces the addresses.
    pub local: Option<PathBuf>,
}

impl Security {
    /// Checks the settings and reads their files. Without `ask`, a missing password is an error.
    pub fn new(properties: &SecurityProperties, ask: Option<Ask>) -> Result<Security, String> {
        let protocol = properties.get(PROTOCOL).unwrap_or("PLAINTEXT").to_ascii_uppercase();
        if !PROTOCOLS.contains(&protocol.as_str()) {
            return Err(format!("{PROTOCOL}={protocol} is not one of {}", PROTOCOLS.join(", ")));
        }
        let tls = protocol.ends_with("SSL").then(|| tls(properties)).transpose()?;
        Ok(Security { tls, sasl: protocol.starts_with("SASL").then(|| Sasl::new(properties, ask)).transpose()?, local: None })
    }
}

fn tls(properties: &SecurityProperties) -> Result<Arc<rustls::ClientConfig>, String> {
    let mut trust = match properties.pem(&["ssl.truststore.certificates", "ssl.ca.pem", "ssl.truststore.location", "ssl.ca.location"])? {
        Some(truststore) => Trust::new(&truststore.with_passwords(properties.get("ssl.truststore.password"), None))?,
        None => system_trust().map_err(|why| format!("{why}; name the cluster's authority with -X ssl.truststore.location=FILE"))?,
    };
    let algorithm = properties.0.get("ssl.endpoint.identification.algorithm");
    trust.checks_host = !algorithm.is_some_and(|algorithm| algorithm.is_empty() || algorithm.eq_ignore_ascii_case("none"));
    let key = properties.pem(&["ssl.keystore.key", "ssl.key.pem", "ssl.keystore.location", "ssl.key.location"])?;
    let key = key.map(|key| key.with_passwords(properties.get("ssl.keystore.password"), properties.get("ssl.key.password")));
    let chain = properties.pem(&["ssl.keystore.certificate.chain", "ssl.certificate.pem", "ssl.certificate.location"])?;
    let identity = key.as_ref().or(chain.as_ref()).map(|key| key.identity(chain.as_ref().unwrap_or(key)));
    client_config(trust, identity.transpose()?)
}
