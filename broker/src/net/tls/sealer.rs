//! `Sealer`: encrypts data from where they lie into a TLS record. Sans-I/O.
//!
//! rustls would copy them first. The layouts are those of RFC 8446, section 5.2, and for TLS 1.2 of RFC 5288 and RFC 7905.

use aws_lc_rs::aead::{AES_128_GCM, AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use rustls::crypto::cipher::{self, Iv, make_tls12_aad};
use rustls::{ConnectionTrafficSecrets, ContentType, Error, ProtocolVersion};

use super::records::HEADER_BYTES;

/// The end of the nonce that a record of TLS 1.2 with AES-GCM carries.
const EXPLICIT_NONCE_BYTES: usize = 8;

/// One key for sending.
pub(super) struct Sealer {
    key: LessSafeKey,
    iv: Iv,
    is_tls13: bool,
    explicit_bytes: usize,
}

impl Sealer {
    pub(super) fn new(secrets: ConnectionTrafficSecrets, is_tls13: bool) -> Result<Sealer, Error> {
        let (algorithm, key, iv, explicit_bytes) = match secrets {
            ConnectionTrafficSecrets::Aes128Gcm { key, iv } => (&AES_128_GCM, key, iv, EXPLICIT_NONCE_BYTES),
            ConnectionTrafficSecrets::Aes256Gcm { key, iv } => (&AES_256_GCM, key, iv, EXPLICIT_NONCE_BYTES),
            ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => (&CHACHA20_POLY1305, key, iv, 0),
            _ => return Err(Error::General("an unknown cipher".into())),
        };
        let key = LessSafeKey::new(UnboundKey::new(algorithm, key.as_ref()).map_err(|_| Error::EncryptError)?);
        Ok(Sealer { key, iv, is_tls13, explicit_bytes: if is_tls13 { 0 } else { explicit_bytes } })
    }

    /// The record with its header. The caller gives each `number` only once.
    pub(super) fn seal(&self, number: u64, typ: ContentType, data: &[u8]) -> Result<Vec<u8>, Error> {
        let nonce = cipher::Nonce::new(&self.iv, number).0;
        let explicit = &nonce[NONCE_LEN - self.explicit_bytes..];
        // TLS 1.3 hides the type behind the data.
        let (outer, inner): (_, &[u8]) = if self.is_tls13 { (ContentType::ApplicationData, &[typ.into()]) } else { (typ, &[]) };
        let len = explicit.len() + data.len() + inner.len() + self.key.algorithm().tag_len();
        let [high, low] = u16::try_from(len).map_err(|_| Error::EncryptError)?.to_be_bytes();
        let header: [u8; HEADER_BYTES] = [outer.into(), 3, 3, high, low];
        let covered: &[u8] = if self.is_tls13 { &header } else { &make_tls12_aad(number, typ, ProtocolVersion::TLSv1_2, data.len()) };
        let mut record = Vec::with_capacity(HEADER_BYTES + len);
        record.extend_from_slice(&header);
        record.extend_from_slice(explicit);
        let sealed = self.key.seal_out_of_place_append(Nonce::assume_unique_for_key(nonce), Aad::from(covered), data, inner, &mut record);
        sealed.map(|()| record).map_err(|_| Error::EncryptError)
    }
}
