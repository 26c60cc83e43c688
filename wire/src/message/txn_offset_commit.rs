//! The request of TxnOffsetCommit, API key 28, version 6 alone: topics by id (KIP-1319). Its response is that of OffsetCommit v10.

use super::OffsetCommitRequest;
use super::flexible::Flexible;
use crate::decode::{DecodeError, Decoder};
use crate::encode::Sink;
use crate::tagged_field;

/// The version that is read and written here.
pub const VERSION: i16 = 6;

/// A TxnOffsetCommit request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TxnOffsetCommitRequest {
    /// The transaction.
    pub transactional_id: String,
    /// Its producer.
    pub producer_id: i64,
    /// The producer's epoch.
    pub producer_epoch: i16,
    /// Group, member and offsets.
    pub commit: OffsetCommitRequest,
}

/// The producer stands between the group and the other fields of `commit`.
impl Flexible for TxnOffsetCommitRequest {
    fn read(d: &mut Decoder<'_>, version: i16) -> Result<Self, DecodeError> {
        let (transactional_id, group_id) = (String::read(d, version)?, String::read(d, version)?);
        let (producer_id, producer_epoch) = (d.i64()?, d.i16()?);
        let commit = OffsetCommitRequest {
            group_id,
            generation_id_or_member_epoch: d.i32()?,
            member_id: Flexible::read(d, version)?,
            group_instance_id: Flexible::read(d, version)?,
            topics: Flexible::read(d, version)?,
        };
        tagged_field::skip(d)?;
        Ok(TxnOffsetCommitRequest { transactional_id, producer_id, producer_epoch, commit })
    }

    fn write(&self, out: &mut Vec<u8>, version: i16) {
        self.transactional_id.write(out, version);
        self.commit.group_id.write(out, version);
        out.i64(self.producer_id);
        out.i16(self.producer_epoch);
        out.i32(self.commit.generation_id_or_member_epoch);
        self.commit.member_id.write(out, version);
        self.commit.group_instance_id.write(out, version);
        self.commit.topics.write(out, version);
        tagged_field::write_none(out);
    }
}
