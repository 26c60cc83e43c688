//! Messages with our own codecs, both directions, requests and responses: the two hot APIs without copies, and the versions of others that
//! `kafka-protocol` does not know yet. All other messages come from that crate.

pub mod api_versions;
pub mod chunk;
pub mod current_leader;
pub mod delete_groups;
pub mod deleted_topics;
pub mod describe_share_group_offsets;
pub mod fetch;
pub mod flexible;
pub mod gaps;
pub mod import;
pub mod offset_commit;
pub mod offset_fetch;
pub mod produce;
pub mod share;
pub mod site;
pub mod standby;
pub mod streams_group_describe;
pub mod streams_group_heartbeat;
mod topic;
pub mod txn_offset_commit;
pub mod write_txn_markers;

pub use chunk::{Chunk, SpanLen};
pub use current_leader::{LeaderIdAndEpoch, NodeEndpoint};
pub use fetch::{FetchRequest, FetchResponse};
pub use offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
pub use offset_fetch::{OffsetFetchRequest, OffsetFetchResponse};
pub use produce::{ProduceRequest, ProduceResponse};
pub use topic::ListingInPlace;
pub use write_txn_markers::WriteTxnMarkersRequest;

use crate::api::{ApiKey, ApiSpec};
use crate::decode::{DecodeError, DecodeErrorKind, Decoder};

/// The table row of an API, if it serves the version.
#[inline]
fn served(api: ApiKey, version: i16) -> Result<&'static ApiSpec, DecodeError> {
    let spec = api.spec();
    if spec.serves(version) {
        Ok(spec)
    } else {
        Err(DecodeError { at: 0, kind: DecodeErrorKind::UnsupportedVersion { api_key: api.code(), version } })
    }
}

/// Reads an array of elements of at least `min_size` bytes each.
fn read_array<'a, T>(
    d: &mut Decoder<'a>,
    flexible: bool,
    min_size: usize,
    mut element: impl FnMut(&mut Decoder<'a>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let count = d.array(flexible, min_size)?;
    // The count was checked against the bytes that are left and against the element budget.
    let mut out = Vec::with_capacity(count);
    for _ in 0..count {
        out.push(element(d)?);
    }
    Ok(out)
}
