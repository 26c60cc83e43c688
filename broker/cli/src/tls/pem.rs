//! Keys and certificates in PEM, from a file or from a setting. Other formats are refused with the command that converts them.
//!
//! A value in a properties file has spaces where a PEM file has line ends, so any white space is accepted. Errors never show content.

use std::io::Read;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::certificate::Certificate;

/// Largest file. A system's bundle of authorities has a quarter of a megabyte.
const FILE_BYTES_MAX: u64 = 4 << 20;
const JKS_MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
/// The first byte of PKCS12, and of anything else in DER.
const DER_SEQUENCE: u8 = 0x30;

/// Text that should be PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    /// The file or the setting that it is from.
    place: String,
    bytes: Vec<u8>,
}

impl Pem {
    /// The content of a file.
    pub fn read(path: &str) -> Result<Pem, String> {
        let mut bytes = Vec::new();
        match std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)) {
            Ok(len) if len as u64 > FILE_BYTES_MAX => Err(format!("{path} is too large for keys and certificates")),
            Ok(_) => Ok(Pem { place: path.to_owned(), bytes }),
            Err(error) => Err(format!("cannot read {path}: {error}")),
        }
    }

    /// The value of a setting.
    pub fn inline(setting: &str, text: &str) -> Pem {
        Pem { place: setting.to_owned(), bytes: text.into() }
    }

    /// The file or the setting that it is from.
    pub fn place(&self) -> &str {
        &self.place
    }

    /// Its certificates, at least one.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        let blocks = self.blocks("-nokeys")?.into_iter();
        let found: Vec<_> = blocks.filter(|(label, _)| label == "CERTIFICATE").map(|(_, der)| CertificateDer::from(der)).collect();
        if found.is_empty() { Err(format!("{} has no certificate (BEGIN CERTIFICATE)", self.place)) } else { Ok(found) }
    }

    /// Its private key with the certificates of `chain`, the key's own one first.
    pub fn identity(&self, chain: &Pem) -> Result<Arc<CertifiedKey>, String> {
        let place = &self.place;
        let key = self.blocks("-nodes")?.into_iter().find_map(|(label, der)| match label.as_str() {
            "PRIVATE KEY" => Some(PrivateKeyDer::Pkcs8(der.into())),
            "RSA PRIVATE KEY" => Some(PrivateKeyDer::Pkcs1(der.into())),
            "EC PRIVATE KEY" => Some(PrivateKeyDer::Sec1(der.into())),
            _ => None,
        });
        let key =
            key.ok_or_else(|| format!("{place} has no private key (BEGIN PRIVATE KEY); a keystore has the key and the certificates"))?;
        let key = super::provider().key_provider.load_private_key(key);
        let key =
            key.map_err(|_| format!("the key in {place} cannot be used: take RSA of 2048 to 4096 bits, P-256, P-384, P-521 or Ed25519"))?;
        let (mut certificates, public) = (chain.certificates()?, key.public_key());
        let fits = |der: &CertificateDer<'_>| Certificate::parse(der).is_some_and(|own| Some(own.key_info) == public.as_deref());
        let own =
            certificates.iter().position(fits).ok_or_else(|| format!("no certificate in {} belongs to the key in {place}", chain.place))?;
        certificates[..=own].rotate_right(1);
        Ok(Arc::new(CertifiedKey::new(certificates, Arc::clone(&key))))
    }

    /// Label and content of each block. `option` is that of `openssl pkcs12` which writes what the caller wants.
    fn blocks(&self, option: &str) -> Result<Vec<(String, Vec<u8>)>, String> {
        let (place, text) = (&self.place, String::from_utf8_lossy(&self.bytes));
        if self.bytes.starts_with(&JKS_MAGIC) {
            let first = format!("keytool -importkeystore -srckeystore {place} -destkeystore store.p12 -deststoretype PKCS12");
            return Err(format!(
                "{place} is JKS, and only PEM is read; convert it: {first} && openssl pkcs12 -in store.p12 {option} -out store.pem"
            ));
        }
        if self.bytes.first() == Some(&DER_SEQUENCE) && !text.contains("-----BEGIN ") {
            return Err(format!("{place} is PKCS12, and only PEM is read; convert it: openssl pkcs12 -in {place} {option} -out store.pem"));
        }
        let block = |rest: &str| {
            let (label, rest) = rest.split_once("-----").unwrap_or((rest, ""));
            if label == "ENCRYPTED PRIVATE KEY" || rest.trim_start().starts_with("Proc-Type:") {
                return Err(format!("the key in {place} is encrypted; put the output of this in its place: openssl pkey -in {place}"));
            }
            let body = rest.split_once("-----END ").map(|(body, _)| body.split_whitespace().collect::<String>());
            let der = body.and_then(|body| STANDARD.decode(body).ok());
            Ok((label.to_owned(), der.ok_or_else(|| format!("{place} has a PEM block that is damaged or cut off"))?))
        };
        text.split("-----BEGIN ").skip(1).map(block).collect()
    }
}
