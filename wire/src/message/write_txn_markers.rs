//! The request of WriteTxnMarkers, API key 27, versions 1 and 2. `kafka-protocol` ends at version 1; the response is the same in both.
//!
//! Always flexible. Unknown tagged fields are skipped.

use bytes::Bytes;

use super::topic::{skip_tags, write_no_tags};
use super::{read_array, served};
use crate::api::ApiKey;
use crate::decode::{DecodeError, Decoder};
use crate::encode::Sink;
use crate::ids::PartitionIndex;
use crate::primitive::{WireString, put_array, put_string};

/// The first version that has the transaction version.
pub const VERSION: i16 = 2;

/// A WriteTxnMarkers request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WriteTxnMarkersRequest {
    /// One entry for each transaction.
    pub markers: Vec<WritableMarker>,
}

/// The end of one transaction.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WritableMarker {
    /// The producer.
    pub producer_id: i64,
    /// The epoch that the marker carries.
    pub producer_epoch: i16,
    /// Commit, or else abort.
    pub committed: bool,
    /// The partitions that get the marker, by topic name.
    pub topics: Vec<(WireString, Vec<PartitionIndex>)>,
    /// The epoch of the coordinator that decided.
    pub coordinator_epoch: i32,
    /// 2 if the end of the transaction raised the producer's epoch (KIP-890); 0 before version 2.
    pub transaction_version: i8,
}

impl WriteTxnMarkersRequest {
    /// Decodes a request body, and ignores what follows it. Strings share `body`'s memory.
    pub fn decode(body: &Bytes, version: i16) -> Result<WriteTxnMarkersRequest, DecodeError> {
        served(ApiKey::WriteTxnMarkers, version)?;
        let mut d = Decoder::new(body);
        let markers = read_array(&mut d, true, false, 8 + 2 + 1 + 1 + 4 + 1, |d| {
            let (producer_id, producer_epoch, committed) = (d.i64()?, d.i16()?, d.bool()?);
            let topics = read_array(d, true, false, 3, |d| {
                let topic = (d.string(body, true)?, read_array(d, true, false, 4, |d| d.i32())?);
                skip_tags(d, true)?;
                Ok(topic)
            })?;
            let coordinator_epoch = d.i32()?;
            let transaction_version = if version >= VERSION { d.i8()? } else { 0 };
            skip_tags(d, true)?;
            Ok(WritableMarker { producer_id, producer_epoch, committed, topics, coordinator_epoch, transaction_version })
        })?;
        skip_tags(&mut d, true)?;
        Ok(WriteTxnMarkersRequest { markers })
    }

    /// Writes the request body.
    pub fn write<W: Sink>(&self, version: i16, w: &mut W) {
        put_array(w, self.markers.len(), true);
        for marker in &self.markers {
            w.i64(marker.producer_id);
            w.i16(marker.producer_epoch);
            w.u8(u8::from(marker.committed));
            put_array(w, marker.topics.len(), true);
            for (name, partitions) in &marker.topics {
                put_string(w, name, true);
                put_array(w, partitions.len(), true);
                partitions.iter().for_each(|partition| w.i32(*partition));
                write_no_tags(w, true);
            }
            w.i32(marker.coordinator_epoch);
            if version >= VERSION {
                w.i8(marker.transaction_version);
            }
            write_no_tags(w, true);
        }
        write_no_tags(w, true);
    }
}
