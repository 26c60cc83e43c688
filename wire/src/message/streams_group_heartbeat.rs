//! StreamsGroupHeartbeat (key 88, v0-1), request and response (KIP-1071).
//!
//! - v1: the broker may ask for a description of the topology (KIP-1331), and report missing client tags

use super::flexible::FlexibleRequest;
use crate::{ApiKey, ErrorCode, flexible};

flexible! {
    /// A heartbeat. Optional fields are absent if they have not changed since the previous one.
    pub struct StreamsGroupHeartbeatRequest {
        group_id: String,
        member_id: String,
        /// 0 joins, -1 leaves, -2 leaves and keeps the place of a static member.
        member_epoch: i32,
        endpoint_information_epoch: i32,
        instance_id: Option<String>,
        rack_id: Option<String>,
        rebalance_timeout_ms: i32 = -1,
        topology: Option<Topology>,
        active_tasks: Option<Vec<TaskIds>>,
        standby_tasks: Option<Vec<TaskIds>>,
        warmup_tasks: Option<Vec<TaskIds>>,
        process_id: Option<String>,
        user_endpoint: Option<Endpoint>,
        client_tags: Option<Vec<KeyValue>>,
        task_offsets: Option<Vec<TaskOffset>>,
        task_end_offsets: Option<Vec<TaskOffset>>,
        shutdown_application: bool,
    }

    /// The topics of an application.
    pub struct Topology {
        epoch: i32,
        subtopologies: Vec<Subtopology>,
    }

    /// A part of an application that has one task per partition of its sources.
    pub struct Subtopology {
        id: String,
        source_topics: Vec<String>,
        source_topic_regex: Vec<String>,
        changelog_topics: Vec<InternalTopic>,
        repartition_sink_topics: Vec<String>,
        repartition_source_topics: Vec<InternalTopic>,
        copartition_groups: Vec<CopartitionGroup>,
    }

    /// A topic that the broker creates for an application.
    pub struct InternalTopic {
        name: String,
        /// 0 if it follows from the sources.
        partitions: i32,
        /// 0 for the default.
        replication_factor: i16,
        configs: Vec<KeyValue>,
    }

    /// Topics that need equally many partitions, as indexes into the lists of their subtopology.
    pub struct CopartitionGroup {
        source_topics: Vec<i16>,
        source_topic_regex: Vec<i16>,
        repartition_source_topics: Vec<i16>,
    }

    /// A topic setting or a client tag.
    pub struct KeyValue {
        key: String,
        value: String,
    }

    /// Where a process answers interactive queries.
    pub struct Endpoint {
        host: String,
        port: u16,
    }

    /// Tasks of one subtopology.
    pub struct TaskIds {
        subtopology: String,
        partitions: Vec<i32>,
    }

    /// The sum of the changelog offsets of a task.
    pub struct TaskOffset {
        subtopology: String,
        partition: i32,
        offset: i64,
    }

    /// The answer. Tasks and endpoints are absent if the member knows them.
    pub struct StreamsGroupHeartbeatResponse {
        throttle_time_ms: i32,
        error: ErrorCode,
        message: Option<String>,
        member_id: String,
        member_epoch: i32,
        heartbeat_interval_ms: i32,
        acceptable_recovery_lag_legacy: i32 => 0,
        task_offset_interval_ms: i32,
        acceptable_recovery_lag: i64 = -1 => 1..,
        status: Option<Vec<Status>> = Some(Vec::new()),
        active_tasks: Option<Vec<TaskIds>>,
        standby_tasks: Option<Vec<TaskIds>>,
        warmup_tasks: Option<Vec<TaskIds>>,
        topology_description_required: bool => 1..,
        endpoint_information_epoch: i32,
        partitions_by_user_endpoint: Option<Vec<EndpointPartitions>>,
    }

    /// A condition of the group that is no error of the request.
    pub struct Status {
        code: i8,
        detail: String,
    }

    /// The source partitions whose state an endpoint has.
    pub struct EndpointPartitions {
        endpoint: Endpoint,
        active: Vec<NamedPartitions>,
        standby: Vec<NamedPartitions>,
    }

    /// Partitions of one topic.
    pub struct NamedPartitions {
        topic: String,
        partitions: Vec<i32>,
    }
}

impl FlexibleRequest for StreamsGroupHeartbeatRequest {
    const API: ApiKey = ApiKey::StreamsGroupHeartbeat;
    type Response = StreamsGroupHeartbeatResponse;
}

impl Status {
    /// The member's topology is older than the group's.
    pub const STALE_TOPOLOGY: i8 = 0;
    /// Source topics do not exist.
    pub const MISSING_SOURCE_TOPICS: i8 = 1;
    /// Partition counts do not fit together.
    pub const INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
    /// Internal topics do not exist yet.
    pub const MISSING_INTERNAL_TOPICS: i8 = 3;
    /// A member has asked all to stop.
    pub const SHUTDOWN_APPLICATION: i8 = 4;
    /// The group waits for more members.
    pub const ASSIGNMENT_DELAYED: i8 = 5;
    /// The member lacks a tag by which standbys are placed. From version 1.
    pub const MISSING_CLIENT_TAGS: i8 = 6;
}

impl Topology {
    /// The names of all its topics, with repetitions.
    pub fn topics(&self) -> impl Iterator<Item = &String> {
        self.subtopologies.iter().flat_map(|part| {
            part.sources().chain(&part.repartition_sink_topics).chain(part.changelog_topics.iter().map(|topic| &topic.name))
        })
    }
}

impl Subtopology {
    /// The names of the topics that it reads.
    pub fn sources(&self) -> impl Iterator<Item = &String> {
        self.source_topics.iter().chain(self.repartition_source_topics.iter().map(|topic| &topic.name))
    }
}
