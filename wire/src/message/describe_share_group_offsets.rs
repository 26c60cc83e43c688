//! DescribeShareGroupOffsets (key 90, v0-1), request and response (KIP-932).
//!
//! - v1: lag (KIP-1226)

use super::flexible::FlexibleRequest;
use super::streams_group_heartbeat::NamedPartitions;
use crate::{ApiKey, ErrorCode, TopicId, flexible};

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
}

impl FlexibleRequest for DescribeShareGroupOffsetsRequest {
    const API: ApiKey = ApiKey::DescribeShareGroupOffsets;
    type Response = DescribeShareGroupOffsetsResponse;
}
