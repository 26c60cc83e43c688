//! DescribeShareGroupOffsets (key 90, v0-1), request and response (KIP-932).
//!
//! - v1: lag (KIP-1226)
//!
//! Diverges: a client that asks with [`FINISHED_TAG`] also learns which offsets above a start offset are finished, so that a copy of the
//! topic need not deliver them again. Kafka and earlier releases skip the tag.

use super::flexible::FlexibleRequest;
use super::streams_group_heartbeat::NamedPartitions;
use crate::{ApiKey, ErrorCode, TopicId, flexible};

/// Coreline's tagged field, far above Kafka's. In a partition of AlterShareGroupOffsets it has an array of [`FinishedRange`].
pub const FINISHED_TAG: i32 = 17_231;
/// Most ranges of one partition in AlterShareGroupOffsets. More give INVALID_REQUEST.
pub const FINISHED_RANGES_MAX: usize = 6_000;

flexible! {
    /// The groups whose progress is wanted.
    pub struct DescribeShareGroupOffsetsRequest {
        groups: Vec<AskedGroup>,
    }

    /// One of them.
    pub struct AskedGroup {
        group_id: String,
        /// `None` for all topics of the group.
        topics: Option<Vec<NamedPartitions>>,
    }
    tagged {
        /// Asks for [`PartitionOffset::finished`].
        17_231 => wants_finished: bool,
    }

    /// The answer.
    pub struct DescribeShareGroupOffsetsResponse {
        throttle_time_ms: i32,
        groups: Vec<GroupOffsets>,
    }

    /// The progress of one group.
    pub struct GroupOffsets {
        group_id: String,
        topics: Vec<TopicOffsets>,
        error: ErrorCode,
        message: Option<String>,
    }
    tagged {
        /// The request has asked for finished offsets, and this broker tells and takes them.
        17_231 => tells_finished: bool,
    }

    /// Its progress in one topic.
    pub struct TopicOffsets {
        name: String,
        id: TopicId = TopicId::ZERO,
        partitions: Vec<PartitionOffset>,
    }

    /// Its progress in one partition. Offset and lag are -1 before the first fetch.
    pub struct PartitionOffset {
        partition: i32,
        start_offset: i64 = -1,
        leader_epoch: i32,
        lag: i64 = -1 => 1..,
        error: ErrorCode,
        message: Option<String>,
    }
    tagged {
        /// The finished offsets above the start offset, ascending.
        17_231 => finished: Vec<FinishedRange>,
    }

    /// Offsets that are finished.
    pub struct FinishedRange {
        first: i64,
        /// The offset after the last.
        end: i64,
    }
}

impl FlexibleRequest for DescribeShareGroupOffsetsRequest {
    const API: ApiKey = ApiKey::DescribeShareGroupOffsets;
    type Response = DescribeShareGroupOffsetsResponse;
}
