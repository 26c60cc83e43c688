//! Decrypts with a password: the schemes of PKCS #5 and #12, and OpenSSL's older one for PEM. Pure.
//!
//! The weak ciphers are here because keystores have them. They protect no connection.

use aes::{Aes128, Aes192, Aes256};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit};
use der::asn1::{AnyRef, ObjectIdentifier, OctetString};
use der::{Decode, Encode, Sequence};
use des::{Des, TdesEde2, TdesEde3};
use md5::{Digest, Md5};
use pkcs5::pbes2;
use pkcs12::kdf::{Pkcs12KeyType, derive_key};
use pkcs12::pbe_params::{EncryptedPrivateKeyInfo, Pkcs12PbeParams};
use rc2::Rc2;
use rustls::pki_types::PrivateKeyDer;
use sha1::Sha1;
use x509_cert::spki::AlgorithmIdentifierOwned;

use super::store::{Unopened, utf16};

/// Most rounds of hashing a password: a damaged count must not hold up a start for an hour.
const ROUNDS_MAX: i32 = 10_000_000;

/// RFC 8018, B.1.2.
const HMAC_WITH_SHA_512_224: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.2.12");
const HMAC_WITH_SHA_512_256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.2.13");

/// RFC 8018, A.4.
#[derive(Sequence)]
struct Pbes2 {
    derivation: AlgorithmIdentifierOwned,
    encryption: AlgorithmIdentifierOwned,
}

/// RFC 8018, A.2, with a hash other than the default.
#[derive(Sequence)]
struct Pbkdf2 {
    salt: OctetString,
    iterations: i32,
    key_bytes: Option<u16>,
    hash: AlgorithmIdentifierOwned,
}

/// Takes key, initial vector and data.
type Cipher = fn(&[u8], &[u8], &[u8]) -> Result<Vec<u8>, Unopened>;

/// Opens an EncryptedPrivateKeyInfo of PKCS #8.
pub(super) fn key(der: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, Unopened> {
    let info = EncryptedPrivateKeyInfo::from_der(der)?;
    Ok(PrivateKeyDer::Pkcs8(decrypt(&info.encryption_algorithm, info.encrypted_data.as_bytes(), password)?.into()))
}

/// Decrypts a value of ASN.1.
pub(super) fn decrypt(scheme: &AlgorithmIdentifierOwned, data: &[u8], password: &str) -> Result<Vec<u8>, Unopened> {
    let unsupported = || Unopened::Unsupported(scheme.oid.to_string());
    let parameters = || Ok::<Pkcs12PbeParams, Unopened>(scheme.parameters.as_ref().ok_or(Unopened::Damaged)?.decode_as()?);
    let (cipher, key_bytes): (Cipher, _) = match scheme.oid {
        pkcs12::PKCS_12_PBE_WITH_SHAAND3_KEY_TRIPLE_DES_CBC => (cbc::<TdesEde3>, 24),
        pkcs12::PKCS_12_PBE_WITH_SHAAND2_KEY_TRIPLE_DES_CBC => (cbc::<TdesEde2>, 16),
        pkcs12::PKCS_12_PBE_WITH_SHAAND128_BIT_RC2_CBC => (cbc::<Rc2>, 16),
        pkcs12::PKCS_12_PBEWITH_SHAAND40_BIT_RC2_CBC => (cbc::<Rc2>, 5),
        // RFC 8018, 6.1: the default of `openssl pkcs8` up to 1.0.
        pkcs5::pbes1::PBE_WITH_MD5_AND_DES_CBC_OID => {
            let Pkcs12PbeParams { salt, iterations } = parameters()?;
            let first = Md5::digest([password.as_bytes(), salt.as_bytes()].concat());
            let both = (1..rounds(iterations)?).fold(first, |hash, _| Md5::digest(hash));
            return cbc::<Des>(&both[..8], &both[8..], data);
        }
        pbes2::PBES2_OID => {
            let Ok(scheme) = pkcs5::EncryptionScheme::from_der(&scheme.to_der()?) else {
                return with_cut_sha512(scheme, data, password).unwrap_or_else(|| Err(unsupported()));
            };
            scheme.pbes2().and_then(|own| own.kdf.pbkdf2()).map(|kdf| rounds(kdf.iteration_count.cast_signed())).transpose()?;
            return plausible(scheme.decrypt(password, data).ok());
        }
        _ => return Err(unsupported()),
    };
    let Pkcs12PbeParams { salt, iterations } = parameters()?;
    let iterations = rounds(iterations)?;
    let derive = |what, len| derive_key::<Sha1>(&terminated(password), salt.as_bytes(), what, iterations, len);
    cipher(&derive(Pkcs12KeyType::EncryptionKey, key_bytes)?, &derive(Pkcs12KeyType::Iv, 8)?, data)
}

/// PBES2 with AES and a key from SHA-512/224 or SHA-512/256, which `pkcs5` lacks. `None` for any other scheme.
fn with_cut_sha512(scheme: &AlgorithmIdentifierOwned, data: &[u8], password: &str) -> Option<Result<Vec<u8>, Unopened>> {
    let Pbes2 { derivation, encryption } = scheme.parameters.as_ref()?.decode_as().ok()?;
    let Pbkdf2 { salt, iterations, hash, .. } = derivation.parameters.filter(|_| derivation.oid == pbes2::PBKDF2_OID)?.decode_as().ok()?;
    let derive = match hash.oid {
        HMAC_WITH_SHA_512_224 => pbkdf2::pbkdf2_hmac::<sha2::Sha512_224>,
        HMAC_WITH_SHA_512_256 => pbkdf2::pbkdf2_hmac::<sha2::Sha512_256>,
        _ => return None,
    };
    let (cipher, key_bytes): (Cipher, _) = match encryption.oid {
        pbes2::AES_128_CBC_OID => (cbc::<Aes128>, 16),
        pbes2::AES_192_CBC_OID => (cbc::<Aes192>, 24),
        pbes2::AES_256_CBC_OID => (cbc::<Aes256>, 32),
        _ => return None,
    };
    let vector: OctetString = encryption.parameters?.decode_as().ok()?;
    Some(rounds(iterations).and_then(|rounds| {
        let mut key = vec![0; key_bytes];
        derive(password.as_bytes(), salt.as_bytes(), rounds.cast_unsigned(), &mut key);
        cipher(&key, vector.as_bytes(), data)
    }))
}

/// Decrypts a PEM block with the header `DEK-Info: CIPHER,VECTOR`.
pub(super) fn traditional(info: &str, data: &[u8], password: &str) -> Result<Vec<u8>, Unopened> {
    let (name, digits) = info.split_once(',').ok_or(Unopened::Damaged)?;
    let (cipher, key_bytes, block_bytes): (Cipher, _, _) = match name {
        "AES-128-CBC" => (cbc::<Aes128>, 16, 16),
        "AES-192-CBC" => (cbc::<Aes192>, 24, 16),
        "AES-256-CBC" => (cbc::<Aes256>, 32, 16),
        "DES-EDE3-CBC" => (cbc::<TdesEde3>, 24, 8),
        "DES-CBC" => (cbc::<Des>, 8, 8),
        _ => return Err(Unopened::Unsupported(format!("{name:.20}"))),
    };
    let vector = u128::from_str_radix(digits, 16).map_err(|_| Unopened::Damaged)?.to_be_bytes();
    let vector = &vector[vector.len() - block_bytes..];
    let hash = |before: &[u8]| Md5::digest([before, password.as_bytes(), &vector[..8]].concat()).to_vec();
    cipher(&[hash(&[]), hash(&hash(&[]))].concat()[..key_bytes], vector, data)
}

/// A password for the key derivation of PKCS #12.
pub(super) fn terminated(password: &str) -> Vec<u8> {
    utf16(&format!("{password}\0"))
}

pub(super) fn rounds(count: i32) -> Result<i32, Unopened> {
    Some(count).filter(|count| (1..=ROUNDS_MAX).contains(count)).ok_or(Unopened::Damaged)
}

fn cbc<C: BlockCipherDecrypt + KeyInit>(key: &[u8], vector: &[u8], data: &[u8]) -> Result<Vec<u8>, Unopened> {
    plausible(cbc::Decryptor::<C>::new_from_slices(key, vector).map_err(|_| Unopened::Damaged)?.decrypt_padded_vec::<Pkcs7>(data).ok())
}

/// One wrong password in 256 leaves a valid padding.
fn plausible(plain: Option<Vec<u8>>) -> Result<Vec<u8>, Unopened> {
    plain.filter(|plain| AnyRef::from_ber(plain).is_ok()).ok_or(Unopened::Password)
}
