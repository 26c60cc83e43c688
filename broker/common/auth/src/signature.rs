//! Chooses the algorithm of AWS-LC for a signature in a certificate or a handshake, also for the forms of RSA-PSS that rustls lacks. Pure.

use aws_lc_rs::signature::{
    RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RsaParameters, RsaPssSaltLength, VerificationAlgorithm,
};
use der::asn1::ObjectIdentifier;
use der::oid::db::rfc5912::{ID_RSASSA_PSS, ID_SHA_256, ID_SHA_384, ID_SHA_512, RSA_ENCRYPTION};
use der::{Reader, Sequence, SliceReader};
use rustls::SignatureScheme;
use rustls::pki_types::SignatureVerificationAlgorithm;
use x509_cert::spki::AlgorithmIdentifierOwned;

use super::certificate::Certificate;

/// RSA-PSS by its hash, and by its number in a handshake with a key that is for PSS alone (RFC 8446, 4.2.3).
const PSS: [(ObjectIdentifier, u16, &RsaParameters); 3] = [
    (ID_SHA_256, 0x0809, &RSA_PSS_2048_8192_SHA256),
    (ID_SHA_384, 0x080a, &RSA_PSS_2048_8192_SHA384),
    (ID_SHA_512, 0x080b, &RSA_PSS_2048_8192_SHA512),
];
const DEFAULT_SALT_BYTES: u16 = 20;
const RSA_BITS_MIN: u32 = 2048;

/// RFC 4055, 3.1, without SHA-1, which is the default of the first two. A mask with another hash does not verify.
#[derive(Sequence)]
struct PssParameters {
    #[asn1(context_specific = "0")]
    hash: AlgorithmIdentifierOwned,
    #[asn1(context_specific = "1")]
    mask: AlgorithmIdentifierOwned,
    #[asn1(context_specific = "2", optional = "true")]
    salt_bytes: Option<u16>,
    #[asn1(context_specific = "3", optional = "true")]
    trailer: Option<u8>,
}

/// Whether `issuer` has signed `own`; `None` if algorithm or key are too weak or unknown.
pub(super) fn has_issued(
    issuer: &Certificate<'_>,
    own: &Certificate<'_>,
    known: &[&'static dyn SignatureVerificationAlgorithm],
) -> Option<bool> {
    if has_short_key(issuer) {
        return None;
    }
    let mut algorithm = SliceReader::new(own.signature_algorithm).ok()?;
    if algorithm.decode() == Ok(ID_RSASSA_PSS) {
        let PssParameters { hash, salt_bytes, .. } = algorithm.decode().ok()?;
        let (.., pss) = PSS.into_iter().find(|(id, ..)| *id == hash.oid)?;
        let pss = pss.copy_with_pss_salt_length(RsaPssSaltLength::Custom(salt_bytes.unwrap_or(DEFAULT_SALT_BYTES)));
        return Some(has_rsa_key(issuer) && pss.verify_sig(issuer.key, own.signed, own.signature).is_ok());
    }
    let mut fitting = known.iter().copied().filter(|one| *one.signature_alg_id() == *own.signature_algorithm).peekable();
    fitting.peek()?;
    Some(has_signed(issuer, fitting, own.signed, own.signature))
}

pub(super) fn has_signed(
    signer: &Certificate<'_>,
    algorithms: impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let mut of_key = algorithms.filter(|algorithm| *algorithm.public_key_alg_id() == *signer.key_algorithm);
    of_key.any(|algorithm| algorithm.verify_signature(signer.key, message, signature).is_ok())
}

/// The schemes of [`has_signed_by_pss_key`].
pub(super) fn pss_key_schemes() -> [SignatureScheme; 3] {
    PSS.map(|(_, number, _)| number.into())
}

/// Whether a key that is for PSS alone has signed a handshake.
pub(super) fn has_signed_by_pss_key(signer: &Certificate<'_>, scheme: SignatureScheme, message: &[u8], signature: &[u8]) -> bool {
    let pss = PSS.into_iter().find(|(_, number, _)| *number == u16::from(scheme) && key_type(signer) == Some(ID_RSASSA_PSS));
    pss.is_some_and(|(.., pss)| pss.verify_sig(signer.key, message, signature).is_ok())
}

pub(super) fn has_short_key(own: &Certificate<'_>) -> bool {
    has_rsa_key(own) && RsaParameters::public_modulus_len(own.key).is_ok_and(|bits| bits.next_multiple_of(8) < RSA_BITS_MIN)
}

fn has_rsa_key(own: &Certificate<'_>) -> bool {
    key_type(own).is_some_and(|id| id == RSA_ENCRYPTION || id == ID_RSASSA_PSS)
}

fn key_type(own: &Certificate<'_>) -> Option<ObjectIdentifier> {
    SliceReader::new(own.key_algorithm).ok()?.decode().ok()
}
