//! Collects the keys and certificates of a PKCS12 store (RFC 7292), which the `pkcs12` crate decodes. Pure.

use cms::content_info::ContentInfo;
use cms::encrypted_data::EncryptedData;
use der::asn1::{AnyRef, ObjectIdentifier, OctetString};
use der::oid::db::rfc5911::{ID_DATA, ID_ENCRYPTED_DATA};
use der::oid::db::rfc5912::{ID_SHA_1, ID_SHA_224, ID_SHA_256, ID_SHA_384, ID_SHA_512};
use der::{Decode, EncodingRules};
use pbkdf2::hmac::digest::block_api::BlockSizeUser;
use pbkdf2::hmac::digest::{Digest, FixedOutputReset};
use pbkdf2::hmac::{KeyInit, Mac, SimpleHmac};
use pkcs12::kdf::{Pkcs12KeyType, derive_key};
use pkcs12::pfx::Pfx;
use pkcs12::safe_bag::SafeBag;
use pkcs12::{CertBag, MacData};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::encrypted;
use super::store::{Store, Unopened};

/// The attribute of a certificate that belongs to a key.
const OF_KEY: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.21");
/// The attribute of one that `keytool` has imported as trusted.
const TRUSTED: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113894.746875.1.1");
/// SHA-512 cut to 224 and to 256 bits.
const ID_SHA_512_224: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.5");
const ID_SHA_512_256: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.6");

/// Without a password the store's checksum is not checked, as in Java.
pub(super) fn read(bytes: &[u8], password: Option<&str>, key_password: &str) -> Result<Store, Unopened> {
    let pfx = Pfx::from_ber(bytes)?;
    let parts = content(&pfx.auth_safe, "")?;
    if let Some((mac, password)) = pfx.mac_data.zip(password) {
        verify(&mac, &parts, password)?;
    }
    let (password, mut keys, mut found) = (password.unwrap_or(key_password), Vec::new(), Vec::new());
    for part in Vec::<ContentInfo>::from_ber(&parts)? {
        for bag in Vec::<SafeBag>::from_ber(&content(&part, password)?)? {
            let value = AnyRef::from_ber(&bag.bag_value)?.value();
            let has = |id| bag.bag_attributes.iter().flat_map(|all| all.iter()).any(|attribute| attribute.oid == id);
            match bag.bag_id {
                pkcs12::PKCS_12_KEY_BAG_OID => keys.push(Ok(PrivateKeyDer::Pkcs8(value.to_vec().into()))),
                // `keytool` ignores -keypass for this format.
                pkcs12::PKCS_12_PKCS8_KEY_BAG_OID => {
                    keys.push(encrypted::key(value, key_password).or_else(|_| encrypted::key(value, password)))
                }
                pkcs12::PKCS_12_CERT_BAG_OID => {
                    let der = CertificateDer::from(CertBag::from_ber(value)?.cert_value.as_bytes().to_vec());
                    found.push((der, has(OF_KEY), has(TRUSTED)));
                }
                _ => {}
            }
        }
    }
    found.sort_by_key(|(_, is_of_key, is_trusted)| (!is_of_key, *is_trusted));
    // OpenSSL marks nothing in a store without keys.
    let trusted = found.iter().filter(|(_, is_of_key, is_trusted)| *is_of_key || *is_trusted || keys.is_empty());
    let trusted = Some(trusted.map(|(der, ..)| der.clone()).collect());
    Ok(Store { keys, trusted, certificates: found.into_iter().map(|(der, ..)| der).collect() })
}

fn content(part: &ContentInfo, password: &str) -> Result<Vec<u8>, Unopened> {
    match part.content_type {
        ID_DATA => Ok(part.content.decode_as_encoding::<OctetString>(EncodingRules::Ber)?.as_bytes().to_vec()),
        ID_ENCRYPTED_DATA => {
            let info = part.content.decode_as_encoding::<EncryptedData>(EncodingRules::Ber)?.enc_content_info;
            encrypted::decrypt(&info.content_enc_alg, info.encrypted_content.ok_or(Unopened::Damaged)?.as_bytes(), password)
        }
        other => Err(Unopened::Unsupported(other.to_string())),
    }
}

fn verify(mac: &MacData, parts: &[u8], password: &str) -> Result<(), Unopened> {
    match mac.mac.algorithm.oid {
        ID_SHA_1 => verify_with::<sha1::Sha1>(mac, parts, password),
        ID_SHA_224 => verify_with::<sha2::Sha224>(mac, parts, password),
        ID_SHA_256 => verify_with::<sha2::Sha256>(mac, parts, password),
        ID_SHA_384 => verify_with::<sha2::Sha384>(mac, parts, password),
        ID_SHA_512 => verify_with::<sha2::Sha512>(mac, parts, password),
        ID_SHA_512_224 => verify_with::<sha2::Sha512_224>(mac, parts, password),
        ID_SHA_512_256 => verify_with::<sha2::Sha512_256>(mac, parts, password),
        other => Err(Unopened::Unsupported(other.to_string())),
    }
}

fn verify_with<D: Digest + FixedOutputReset + BlockSizeUser>(mac: &MacData, parts: &[u8], password: &str) -> Result<(), Unopened> {
    let rounds = encrypted::rounds(mac.iterations)?;
    let key_bytes = <D as Digest>::output_size();
    let key = derive_key::<D>(&encrypted::terminated(password), mac.mac_salt.as_bytes(), Pkcs12KeyType::Mac, rounds, key_bytes)?;
    let keyed = SimpleHmac::<D>::new_from_slice(&key).map_err(|_| Unopened::Damaged)?;
    keyed.chain_update(parts).verify_slice(mac.mac.digest.as_bytes()).map_err(|_| Unopened::Password)
}
