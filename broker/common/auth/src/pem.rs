//! Keys and certificates from a file or from a setting: PEM, or else PKCS12, JKS or one certificate in DER. The content decides.
//!
//! A value in a properties file has spaces where a PEM file has line ends, so any white space is accepted. Errors never show content.

use std::io::Read;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coreline_text::encoding;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;

use super::certificate::Certificate;
use super::store::{Store, Unopened};
use super::{encrypted, identity, jks, p12};

/// Largest file. A system's bundle of authorities has a quarter of a megabyte.
const FILE_BYTES_MAX: u64 = 4 << 20;
const JCEKS_MAGIC: [u8; 4] = [0xce; 4];
/// The first byte of PKCS12, and of anything else in DER.
const DER_SEQUENCE: u8 = 0x30;

/// The bytes of a keystore or truststore, with its passwords.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    /// The file or the setting that it is from.
    place: String,
    bytes: Vec<u8>,
    password: Option<String>,
    key_password: Option<String>,
}

impl Pem {
    /// The content of a file.
    pub fn read(path: &str) -> Result<Pem, String> {
        let mut bytes = Vec::new();
        match std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)) {
            Ok(len) if len as u64 > FILE_BYTES_MAX => Err(format!("{path} is too large for keys and certificates")),
            Ok(_) => {
                // No binary format of a store begins with a byte order mark.
                let bytes = encoding::to_utf8(&bytes).map_err(|why| format!("{path} {why}"))?;
                Ok(Pem { place: path.to_owned(), bytes, password: None, key_password: None })
            }
            Err(error) => Err(format!("cannot read {path}: {error}")),
        }
    }

    /// The value of a setting.
    pub fn inline(setting: &str, text: &str) -> Pem {
        Pem { place: setting.to_owned(), bytes: text.into(), password: None, key_password: None }
    }

    /// The same with the passwords of the store and of its key. Each stands in for the other.
    pub fn with_passwords(self, of_store: Option<&str>, of_key: Option<&str>) -> Pem {
        Pem { password: of_store.map(str::to_owned), key_password: of_key.or(of_store).map(str::to_owned), ..self }
    }

    /// The file or the setting that it is from.
    pub fn place(&self) -> &str {
        &self.place
    }

    /// Its certificates, at least one.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        self.some(self.open("ssl.keystore.password")?.certificates)
    }

    /// Those that count if it is a truststore, at least one.
    pub fn trusted(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        let store = self.open("ssl.truststore.password")?;
        self.some(store.trusted.unwrap_or(store.certificates))
    }

    /// [`Pem::identity_at`] the present time.
    pub fn identity(&self, chain: &Pem) -> Result<Arc<CertifiedKey>, String> {
        self.identity_at(chain, i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX))
    }

    /// One of its private keys with the certificates of `chain`, the key's own one first. It is the first key whose certificates are
    /// valid at `now`, in seconds since 1970, or else the first usable one.
    pub fn identity_at(&self, chain: &Pem, now: i64) -> Result<Arc<CertifiedKey>, String> {
        let (place, store) = (&self.place, self.open("ssl.keystore.password")?);
        // In PEM with one key, the operator has put the chain together.
        let is_collection = store.trusted.is_some() || store.keys.len() > 1;
        let pair = |key: Result<_, _>| {
            let key = key.map_err(|why| self.explain(&why, "the key in ", "ssl.key.password", self.key_password.is_some()))?;
            let key = super::provider().key_provider.load_private_key(key);
            let key = key
                .map_err(|_| format!("the key in {place} cannot be used: take RSA of 2048 to 4096 bits, P-256, P-384, P-521 or Ed25519"))?;
            let all = if chain == self { self.some(store.certificates.clone()) } else { chain.certificates() }?;
            let certificates = key.public_key().and_then(|public| identity::own_first(all, &public, now));
            let mut certificates =
                certificates.ok_or_else(|| format!("no certificate in {} belongs to the key in {place}", chain.place))?;
            if is_collection {
                identity::keep_chain(&mut certificates, now);
            }
            Ok(Arc::new(CertifiedKey::new(certificates, Arc::clone(&key))))
        };
        let none = || Err(format!("{place} has no private key (BEGIN PRIVATE KEY); a keystore has the key and the certificates"));
        let rank =
            |found: &Result<Arc<CertifiedKey>, String>| (found.is_err(), found.as_ref().ok().map(|own| identity::validity(&own.cert, now)));
        store.keys.into_iter().map(pair).min_by_key(rank).unwrap_or_else(none)
    }

    fn some(&self, found: Vec<CertificateDer<'static>>) -> Result<Vec<CertificateDer<'static>>, String> {
        if found.is_empty() {
            Err(format!("{} has no certificate (BEGIN CERTIFICATE); convert DER or PKCS #7 to PEM first", self.place))
        } else {
            Ok(found)
        }
    }

    /// `setting` is that of the store's password.
    fn open(&self, setting: &str) -> Result<Store, String> {
        let (Pem { place, bytes, password, .. }, text) = (self, String::from_utf8_lossy(&self.bytes));
        let key_password = self.key_password.as_deref().unwrap_or_default();
        let store = if bytes.starts_with(&jks::MAGIC) {
            jks::read(bytes, password.as_deref(), key_password)
        } else if bytes.starts_with(&JCEKS_MAGIC) {
            let command = format!("keytool -importkeystore -srckeystore {place} -destkeystore store.p12 -deststoretype PKCS12");
            return Err(format!("{place} is JCEKS, which is not read; convert it: {command}"));
        } else if bytes.first() != Some(&DER_SEQUENCE) || text.contains("-----BEGIN ") {
            return blocks(&text, key_password).ok_or_else(|| format!("{place} has a PEM block that is damaged or cut off"));
        } else if Certificate::parse(bytes).is_some() {
            Ok(Store { certificates: vec![bytes.clone().into()], ..Store::default() })
        } else {
            p12::read(bytes, password.as_deref(), key_password)
        };
        store.map_err(|why| self.explain(&why, "", setting, password.is_some()))
    }

    fn explain(&self, why: &Unopened, part: &str, setting: &str, has_password: bool) -> String {
        let place = &self.place;
        match why {
            Unopened::Password if has_password => format!("{part}{place} does not open with the given password: check {setting}"),
            Unopened::Password => format!("{part}{place} is encrypted: set {setting}"),
            Unopened::Damaged => format!("{part}{place} is damaged or cut off, or is none of PEM, PKCS12, JKS and a certificate in DER"),
            Unopened::Unsupported(algorithm) => {
                let tool = if self.bytes.first() == Some(&DER_SEQUENCE) {
                    "pkcs12 -legacy -nodes"
                } else {
                    "pkey -provider legacy -provider default"
                };
                format!("{part}{place} is protected by {algorithm}, which is not supported; use the output of: openssl {tool} -in {place}")
            }
        }
    }
}

/// The content of PEM; `None` if a block is damaged.
fn blocks(text: &str, password: &str) -> Option<Store> {
    let mut store = Store::default();
    for block in text.split("-----BEGIN ").skip(1) {
        let (label, rest) = block.split_once("-----")?;
        let body = rest.split_once("-----END ")?.0;
        let (cipher, body) = match body.split_once("DEK-Info:") {
            Some((_, rest)) => rest.trim_start().split_once(char::is_whitespace).map(|(cipher, body)| (Some(cipher), body))?,
            None => (None, body),
        };
        let der = STANDARD.decode(body.split_whitespace().collect::<String>()).ok()?;
        let plain = || cipher.map_or_else(|| Ok(der.clone()), |cipher| encrypted::traditional(cipher, &der, password));
        match label {
            "CERTIFICATE" => store.certificates.push(der.into()),
            "ENCRYPTED PRIVATE KEY" => store.keys.push(encrypted::key(&der, password)),
            "PRIVATE KEY" => store.keys.push(plain().map(|der| PrivateKeyDer::Pkcs8(der.into()))),
            "RSA PRIVATE KEY" => store.keys.push(plain().map(|der| PrivateKeyDer::Pkcs1(der.into()))),
            "EC PRIVATE KEY" => store.keys.push(plain().map(|der| PrivateKeyDer::Sec1(der.into()))),
            _ => {}
        }
    }
    Some(store)
}
