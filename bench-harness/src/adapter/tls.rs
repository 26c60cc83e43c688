//! The option `tls` of a server that this program starts: a certificate for one run, and the settings of a listener with it.

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;

use super::recipe::ServerHome;
use crate::client::stream::Tls;
use crate::error::BenchError;

/// The option; its value is the cipher.
pub(super) const TLS: &str = "tls";
/// Key and certificate, in the directory of the server.
const KEYSTORE: &str = "server.pem";

/// The cipher of a target with TLS.
pub(super) fn cipher(settings: &[(String, String)]) -> Option<&str> {
    settings.iter().rfind(|(key, _)| key == TLS).map(|(_, cipher)| cipher.as_str())
}

/// Writes the key store and returns what a client needs.
pub(super) fn prepare(home: &ServerHome, cipher: &str) -> Result<Tls, BenchError> {
    let prepare = || -> Result<Tls, Box<dyn std::error::Error + Send + Sync>> {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_string()])?;
        let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(home.dir.join(KEYSTORE))?;
        write!(file, "{}{}", made.signing_key.serialize_pem(), made.cert.pem())?;
        Ok(Tls::new(made.cert.der().clone(), cipher)?)
    };
    prepare().map_err(|error| BenchError::host("making a certificate", std::io::Error::other(error)))
}

/// Settings of Coreline.
pub(super) fn coreline(home: &ServerHome) -> Vec<(&'static str, String)> {
    let mut settings = vec![("listeners", format!("SSL://127.0.0.1:{}", home.port))];
    settings.extend(key_store(home));
    settings
}

/// The settings that name the key store, for both servers.
pub(super) fn key_store(home: &ServerHome) -> [(&'static str, String); 2] {
    [("ssl.keystore.type", "PEM".into()), ("ssl.keystore.location", home.dir.join(KEYSTORE).display().to_string())]
}

/// Settings of Kafka, which also connects to itself.
pub(super) fn kafka(home: &ServerHome) -> Vec<(&'static str, String)> {
    let ServerHome { port, second_port, .. } = home;
    let mut settings = coreline(home);
    settings.extend([
        ("listeners", format!("SSL://127.0.0.1:{port},CONTROLLER://127.0.0.1:{second_port}")),
        ("advertised.listeners", format!("SSL://127.0.0.1:{port}")),
        ("inter.broker.listener.name", "SSL".into()),
        ("listener.security.protocol.map", "SSL:SSL,CONTROLLER:PLAINTEXT".into()),
        ("ssl.truststore.type", "PEM".into()),
        ("ssl.truststore.location", home.dir.join(KEYSTORE).display().to_string()),
    ]);
    settings
}
