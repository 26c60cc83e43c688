//! `Store`: what a file of keys and certificates holds, whatever its format, and why it may not open.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The content of a file.
#[derive(Default)]
pub(super) struct Store {
    /// A key that does not open is no obstacle to using the certificates.
    pub(super) keys: Vec<Result<PrivateKeyDer<'static>, Unopened>>,
    /// All certificates; those that come with a key first.
    pub(super) certificates: Vec<CertificateDer<'static>>,
    /// Set for PKCS12 and JKS: those that count in a truststore. As in Java, the authorities in the chain of a key do not.
    pub(super) trusted: Option<Vec<CertificateDer<'static>>>,
}

/// Why a store or a key does not open.
#[derive(Debug)]
pub(super) enum Unopened {
    Password,
    Damaged,
    /// It uses this algorithm.
    Unsupported(String),
}

impl From<der::Error> for Unopened {
    fn from(_: der::Error) -> Unopened {
        Unopened::Damaged
    }
}

/// A password as PKCS12 and JKS hash it.
pub(super) fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}
