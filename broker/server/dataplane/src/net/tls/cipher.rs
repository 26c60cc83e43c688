//! `Cipher`: encrypts data from where they lie into a TLS record, and decrypts a record to where its data belong. Sans-I/O.
//!
//! rustls would copy them once more. The layouts are those of RFC 8446, section 5.2, and for TLS 1.2 of RFC 5288 and RFC 7905.

use aws_lc_rs::aead::{AES_128_GCM, AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use bytes::BytesMut;
use rustls::crypto::cipher::{self, Iv, make_tls12_aad, make_tls13_aad};
use rustls::{ConnectionTrafficSecrets, ContentType, Error, PeerMisbehaved, ProtocolVersion};

use super::records::{HEADER_BYTES, PLAIN_BYTES_MAX};
use crate::sys;

/// The end of the nonce that a record of TLS 1.2 with AES-GCM carries.
const EXPLICIT_NONCE_BYTES: usize = 8;

/// The key of one direction.
pub(super) struct Cipher {
    key: LessSafeKey,
    iv: Iv,
    is_tls13: bool,
    explicit_bytes: usize,
}

impl Cipher {
    pub(super) fn new(secrets: &ConnectionTrafficSecrets, is_tls13: bool) -> Result<Cipher, Error> {
        let (algorithm, key, iv, explicit_bytes) = match secrets {
            ConnectionTrafficSecrets::Aes128Gcm { key, iv } => (&AES_128_GCM, key, iv, EXPLICIT_NONCE_BYTES),
            ConnectionTrafficSecrets::Aes256Gcm { key, iv } => (&AES_256_GCM, key, iv, EXPLICIT_NONCE_BYTES),
            ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => (&CHACHA20_POLY1305, key, iv, 0),
            _ => return Err(Error::General("an unknown cipher".into())),
        };
        let key = LessSafeKey::new(UnboundKey::new(algorithm, key.as_ref()).map_err(|_| Error::EncryptError)?);
        Ok(Cipher { key, iv: Iv::copy(iv.as_ref()), is_tls13, explicit_bytes: if is_tls13 { 0 } else { explicit_bytes } })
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

    /// The room that `open` needs for a record of this size, and the most data that it can hold.
    pub(super) fn room_for(&self, record_bytes: usize) -> (usize, usize) {
        let room = record_bytes.saturating_sub(HEADER_BYTES + self.explicit_bytes + self.key.algorithm().tag_len());
        (room, room.saturating_sub(usize::from(self.is_tls13)))
    }

    /// Appends the data of a whole record to `out` and returns their type. After an error the caller cuts off what was appended.
    pub(super) fn open(&self, number: u64, record: &[u8], out: &mut BytesMut) -> Result<ContentType, Error> {
        let (&[typ, major, minor, ..], body) = record.split_first_chunk::<HEADER_BYTES>().ok_or(Error::DecryptError)?;
        let (explicit, rest) = body.split_at_checked(self.explicit_bytes).ok_or(Error::DecryptError)?;
        let (sealed, tag) = rest.split_at(self.room_for(record.len()).0);
        if tag.len() != self.key.algorithm().tag_len() {
            return Err(Error::DecryptError);
        }
        let mut nonce = cipher::Nonce::new(&self.iv, number).0;
        nonce[NONCE_LEN - explicit.len()..].copy_from_slice(explicit);
        let version = ProtocolVersion::from(u16::from_be_bytes([major, minor]));
        let covered: &[u8] =
            if self.is_tls13 { &make_tls13_aad(body.len()) } else { &make_tls12_aad(number, typ.into(), version, sealed.len()) };
        let start = out.len();
        sys::decrypt(&self.key, Nonce::assume_unique_for_key(nonce), covered, (sealed, tag), out).map_err(|_| Error::DecryptError)?;
        if self.room_for(record.len()).1 > PLAIN_BYTES_MAX {
            return Err(Error::PeerSentOversizedRecord);
        }
        if !self.is_tls13 {
            return Ok(typ.into());
        }
        // The type is followed by any number of zeros.
        let len = out[start..].iter().rposition(|byte| *byte != 0).ok_or(PeerMisbehaved::IllegalTlsInnerPlaintext)?;
        let typ = out[start + len];
        out.truncate(start + len);
        Ok(typ.into())
    }
}
