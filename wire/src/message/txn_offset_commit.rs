//! The request of TxnOffsetCommit, API key 28, version 6 alone: topics by id (KIP-1319). Its response is that of OffsetCommit v10.

use bytes::Bytes;

use super::{OffsetCommitRequest, only};
use crate::api::ApiKey;
use crate::decode::{DecodeError, Decoder};
use crate::encode::Sink;
use crate::primitive::{WireString, put_string};

/// The version that is read and written here.
pub const VERSION: i16 = 6;

/// A TxnOffsetCommit request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TxnOffsetCommitRequest {
    /// The transaction.
    pub transactional_id: WireString,
    /// Its producer.
    pub producer_id: i64,
    /// The producer's epoch.
    pub producer_epoch: i16,
    /// Group, member and offsets.
    pub commit: OffsetCommitRequest,
}

impl TxnOffsetCommitRequest {
    /// Decodes a request body, and ignores what follows it.
    pub fn decode(body: &Bytes, version: i16) -> Result<TxnOffsetCommitRequest, DecodeError> {
        only(ApiKey::TxnOffsetCommit, version, VERSION)?;
        let mut d = Decoder::new(body);
        let (transactional_id, group_id, producer_id, producer_epoch) = (d.string(body, true)?, d.string(body, true)?, d.i64()?, d.i16()?);
        Ok(TxnOffsetCommitRequest {
            transactional_id,
            producer_id,
            producer_epoch,
            commit: OffsetCommitRequest::decode_rest(d, body, group_id)?,
        })
    }

    /// Writes the request body.
    pub fn write<W: Sink>(&self, w: &mut W) {
        put_string(w, &self.transactional_id, true);
        put_string(w, &self.commit.group_id, true);
        w.i64(self.producer_id);
        w.i16(self.producer_epoch);
        self.commit.write_rest(w);
    }
}
