//! `Access`: how a server with TLS or SASL is reached.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;

use coreline_client::access::{Dialogue, Protection};
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, Error, RootCertStore};

use super::obstacle::Obstacle;

/// The ciphers of TLS 1.3 that can be chosen; the first is the default.
pub const CIPHERS: [&str; 3] = ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];

/// TLS, a login, or both.
#[derive(Clone, Debug)]
pub struct Access {
    protection: Protection,
    /// The name that the certificate and the Kerberos principal must have; without one, the address. A proxy may route by it.
    host: Option<String>,
}

impl Access {
    /// Trusts one certificate and offers one of [`CIPHERS`], so that every server uses the same.
    pub fn new(certificate: CertificateDer<'static>, cipher: &str) -> Result<Access, Error> {
        let mut provider = rustls::crypto::aws_lc_rs::default_provider();
        provider.cipher_suites.retain(|suite| suite.suite().as_str().is_some_and(|name| name.replace("TLS13_", "TLS_") == cipher));
        let mut roots = RootCertStore::empty();
        roots.add(certificate)?;
        let builder = ClientConfig::builder_with_provider(Arc::new(provider)).with_protocol_versions(&[&rustls::version::TLS13])?;
        Ok(Protection { tls: Some(Arc::new(builder.with_root_certificates(roots).with_no_client_auth())), login: None }.into())
    }

    /// The same for the broker with this host name.
    #[must_use]
    pub fn to(&self, host: &str) -> Access {
        Access { protection: self.protection.clone(), host: Some(host.trim_matches(['[', ']']).to_owned()) }
    }

    /// The same with another login.
    pub(crate) fn with_login(&self, login: Option<Dialogue>) -> Access {
        Access { protection: Protection { tls: self.protection.tls.clone(), login }, host: self.host.clone() }
    }

    /// The same with a full TLS handshake for each connection.
    pub(crate) fn without_resumption(mut self) -> Access {
        if let Some(config) = &mut self.protection.tls {
            Arc::make_mut(config).resumption = Resumption::disabled();
        }
        self
    }

    pub(crate) fn has_tls_and_scram(&self) -> bool {
        let is_scram = |login: &Dialogue| login.handshake().mechanism.starts_with("SCRAM-");
        self.protection.tls.is_some() && self.protection.login.as_ref().is_some_and(is_scram)
    }

    /// Its `security.protocol`.
    pub fn protocol(&self) -> &'static str {
        match (&self.protection.login, &self.protection.tls) {
            (None, None) => "PLAINTEXT",
            (None, Some(_)) => "SSL",
            (Some(_), None) => "SASL_PLAINTEXT",
            (Some(_), Some(_)) => "SASL_SSL",
        }
    }

    pub(crate) fn protection(&self) -> &Protection {
        &self.protection
    }

    /// The name that the broker at this address must have.
    pub(crate) fn host(&self, address: SocketAddr) -> String {
        self.host.clone().unwrap_or_else(|| address.ip().to_string())
    }

    /// The TLS of a new connection, if it has any.
    pub(super) fn session(&self, address: SocketAddr) -> io::Result<Option<ClientConnection>> {
        let Some(config) = &self.protection.tls else { return Ok(None) };
        let name = self.host.as_ref().map_or(Ok(address.ip().into()), |host| {
            let unfit =
                |_| Obstacle::Certificate.error(ErrorKind::InvalidData, format!("TLS: a certificate cannot name the host {host:?}"));
            ServerName::try_from(host.clone()).map_err(unfit)
        })?;
        ClientConnection::new(Arc::clone(config), name).map(Some).map_err(io::Error::other)
    }
}

impl From<Protection> for Access {
    fn from(protection: Protection) -> Access {
        Access { protection, host: None }
    }
}

/// An error of TLS, from the words that `coreline-client` has for it. This program has no option `-X`.
pub(crate) fn tls_failure(why: &str) -> io::Error {
    Obstacle::Certificate.error(ErrorKind::InvalidData, format!("TLS: {}", why.replace("with -X ", "with ")))
}

/// A refused login.
pub(crate) fn login_failure(why: &str) -> io::Error {
    Obstacle::Login.error(ErrorKind::PermissionDenied, format!("login: {why}"))
}
