//! What clients and brokers share to prove who they are: keys, certificates and trust for TLS, the keys of SCRAM, Kerberos, and secrets.

pub mod certificate;
mod chain;
mod encrypted;
pub mod expiry;
mod identity;
pub mod jaas;
mod jks;
pub mod kerberos;
mod p12;
mod p521;
pub mod pem;
pub mod scram;
pub mod secret;
mod signature;
mod store;
pub mod trust;

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::crypto::CryptoProvider;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use pem::Pem;
use trust::Trust;

/// Where distributions keep the authorities that the system trusts.
const SYSTEM_BUNDLES: [&str; 4] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem", "/etc/ssl/cert.pem"];

/// The algorithms.
pub fn provider() -> CryptoProvider {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    provider.kx_groups.push(&p521::P521);
    provider
}

/// The settings of a client that accepts the servers of `trust`, and shows `identity` to those that ask.
pub fn client_config(trust: Trust, identity: Option<Arc<CertifiedKey>>) -> Result<Arc<ClientConfig>, String> {
    let builder = ClientConfig::builder_with_provider(Arc::new(provider())).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?.dangerous().with_custom_certificate_verifier(Arc::new(trust));
    Ok(Arc::new(match identity {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
        None => builder.with_no_client_auth(),
    }))
}

/// The authorities of this system, or those in the file that `SSL_CERT_FILE` names.
pub fn system_trust() -> Result<Trust, String> {
    let bundle = || SYSTEM_BUNDLES.into_iter().find(|path| std::path::Path::new(path).exists()).map(str::to_owned);
    let path = std::env::var("SSL_CERT_FILE").ok().filter(|path| !path.is_empty()).or_else(bundle);
    Trust::new(&Pem::read(
        &path.ok_or("this system has no bundle of certificate authorities (install ca-certificates, or set SSL_CERT_FILE)")?,
    )?)
}

/// A failed handshake in an operator's words; `other` is the other end, such as "the client".
pub fn explain(error: &rustls::Error, other: &str) -> String {
    use rustls::{AlertDescription as Alert, CertificateError as Wrong, Error};
    match error {
        Error::InvalidCertificate(Wrong::UnknownIssuer | Wrong::BadSignature) => {
            format!("the certificate of {other} is not from an authority in the truststore")
        }
        Error::InvalidCertificate(Wrong::Expired | Wrong::ExpiredContext { .. }) => format!("the certificate of {other} has expired"),
        Error::InvalidCertificate(Wrong::Other(why)) => format!("the certificate of {other} is not accepted: {why}"),
        Error::InvalidCertificate(why) => format!("the certificate of {other} is not accepted: {why}"),
        Error::NoCertificatesPresented => format!("{other} has shown no certificate, and one is required"),
        Error::AlertReceived(Alert::CertificateRequired) => format!("{other} requires a certificate"),
        Error::AlertReceived(Alert::CertificateExpired) => format!("{other} refuses this side's certificate, which has expired"),
        Error::AlertReceived(alert @ (Alert::UnknownCA | Alert::BadCertificate | Alert::CertificateUnknown | Alert::DecryptError)) => {
            format!("{other} does not accept this side's certificate ({alert:?})")
        }
        Error::PeerIncompatible(why) => format!("{other} has no version of TLS or no cipher in common with this side ({why:?})"),
        error => error.to_string(),
    }
}
