//! Reads Java's JKS store: a count, entries with lengths before their fields, and a SHA-1 over password and content. Pure.
//!
//! The `jks` crate is not used: it misreads passwords beyond ASCII, and allocates whatever length a damaged file names.

use der::Decode;
use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use sha1::{Digest, Sha1};

use super::store::{Store, Unopened, utf16};

pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const VERSION: usize = 2;
const KEY_ENTRY: usize = 1;
const TRUSTED_ENTRY: usize = 2;
const HASH_BYTES: usize = 20;
/// The format hashes these words between password and content.
const SEPARATOR: &[u8] = b"Mighty Aphrodite";

/// Without a password the store's checksum is not checked, as in Java.
pub(super) fn read(bytes: &[u8], password: Option<&str>, key_password: &str) -> Result<Store, Unopened> {
    let (content, checksum) = bytes.split_last_chunk::<HASH_BYTES>().ok_or(Unopened::Damaged)?;
    let store = entries(&mut Fields(content), key_password).ok_or(Unopened::Damaged)?;
    if password.is_none_or(|password| hash(password, &[SEPARATOR, content].concat()) == *checksum) {
        Ok(store)
    } else {
        Err(Unopened::Password)
    }
}

fn entries(fields: &mut Fields<'_>, key_password: &str) -> Option<Store> {
    let (mut store, mut trusted) = (Store::default(), Vec::new());
    fields.bytes(MAGIC.len())?;
    fields.number(4).filter(|version| *version == VERSION)?;
    for _ in 0..fields.number(4)? {
        let (kind, _alias, _date) = (fields.number(4)?, fields.sized(2)?, fields.bytes(8)?);
        match kind {
            KEY_ENTRY => {
                store.keys.push(key(fields.sized(4)?, key_password));
                let chain: Vec<_> = (0..fields.number(4)?).map(|_| fields.certificate()).collect::<Option<_>>()?;
                trusted.extend(chain.first().cloned());
                store.certificates.extend(chain);
            }
            TRUSTED_ENTRY => trusted.push(fields.certificate()?),
            _ => return None,
        }
    }
    let others: Vec<_> = trusted.iter().filter(|der| !store.certificates.contains(der)).cloned().collect();
    store.certificates.extend(others);
    Some(Store { trusted: Some(trusted), ..store })
}

/// A key lies between a salt and its checksum, masked with a chain of hashes that begins at the salt.
fn key(der: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, Unopened> {
    let info = EncryptedPrivateKeyInfo::from_der(der)?;
    let (salt, rest) = info.encrypted_data.as_bytes().split_first_chunk::<HASH_BYTES>().ok_or(Unopened::Damaged)?;
    let (masked, checksum) = rest.split_last_chunk::<HASH_BYTES>().ok_or(Unopened::Damaged)?;
    let mask = std::iter::successors(Some(hash(password, salt)), |last| Some(hash(password, last))).flatten();
    let plain: Vec<u8> = masked.iter().zip(mask).map(|(byte, mask)| byte ^ mask).collect();
    if hash(password, &plain) == *checksum { Ok(PrivateKeyDer::Pkcs8(plain.into())) } else { Err(Unopened::Password) }
}

fn hash(password: &str, data: &[u8]) -> [u8; HASH_BYTES] {
    Sha1::new().chain_update(utf16(password)).chain_update(data).finalize().into()
}

/// The bytes that are not read yet.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn bytes(&mut self, len: usize) -> Option<&'a [u8]> {
        self.0.split_off(..len)
    }

    fn number(&mut self, width: usize) -> Option<usize> {
        Some(self.bytes(width)?.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    /// A field after its length of `width` bytes.
    fn sized(&mut self, width: usize) -> Option<&'a [u8]> {
        self.number(width).and_then(|len| self.bytes(len))
    }

    fn certificate(&mut self) -> Option<CertificateDer<'static>> {
        let _format = self.sized(2)?;
        Some(self.sized(4)?.to_vec().into())
    }
}
