//! StreamsGroupDescribe (key 89, v0-1), request and response (KIP-1071).
//!
//! - v1: the assignor (KIP-1357), and the graph of processors (KIP-1331), which is neither asked for nor returned here

use super::flexible::FlexibleRequest;
use super::streams_group_heartbeat::{Endpoint, InternalTopic, KeyValue, TaskIds, TaskOffset};
use crate::{ApiKey, ErrorCode, flexible};

flexible! {
    /// The groups to describe.
    pub struct StreamsGroupDescribeRequest {
        group_ids: Vec<String>,
        include_authorized_operations: bool,
        include_topology_description: bool => 1..,
    }

    /// The answer.
    pub struct StreamsGroupDescribeResponse {
        throttle_time_ms: i32,
        groups: Vec<DescribedStreamsGroup>,
    }

    /// One group, or its error.
    pub struct DescribedStreamsGroup {
        error: ErrorCode,
        message: Option<String>,
        group_id: String,
        state: String,
        epoch: i32,
        assignment_epoch: i32,
        topology: Option<DescribedTopology>,
        members: Vec<DescribedStreamsMember>,
        authorized_operations: i32 = i32::MIN,
        /// The byte of a structure that is null.
        topology_description: i8 = -1 => 1..,
        /// 0: not asked for. 1: none is stored.
        topology_description_status: i8 => 1..,
        assignor: Option<String> => 1..,
    }

    /// The topics of a group.
    pub struct DescribedTopology {
        epoch: i32,
        subtopologies: Option<Vec<DescribedSubtopology>>,
    }

    /// A subtopology, with the partition counts that were derived.
    pub struct DescribedSubtopology {
        id: String,
        source_topics: Vec<String>,
        repartition_sink_topics: Vec<String>,
        changelog_topics: Vec<InternalTopic>,
        repartition_source_topics: Vec<InternalTopic>,
    }

    /// A member: one thread of a process.
    pub struct DescribedStreamsMember {
        member_id: String,
        epoch: i32,
        instance_id: Option<String>,
        rack_id: Option<String>,
        client_id: String,
        client_host: String,
        topology_epoch: i32,
        process_id: String,
        user_endpoint: Option<Endpoint>,
        client_tags: Vec<KeyValue>,
        task_offsets: Vec<TaskOffset>,
        task_end_offsets: Vec<TaskOffset>,
        assignment: DescribedTasks,
        target: DescribedTasks,
        is_classic: bool,
    }

    /// Tasks by their role.
    pub struct DescribedTasks {
        active: Vec<TaskIds>,
        standby: Vec<TaskIds>,
        warmup: Vec<TaskIds>,
    }
}

impl FlexibleRequest for StreamsGroupDescribeRequest {
    const API: ApiKey = ApiKey::StreamsGroupDescribe;
    type Response = StreamsGroupDescribeResponse;
}

impl DescribedStreamsGroup {
    /// Its subtopologies; none while they are not known.
    pub fn subtopologies(&self) -> impl Iterator<Item = &DescribedSubtopology> {
        self.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten())
    }
}

impl DescribedSubtopology {
    /// The names of the topics that it reads.
    pub fn sources(&self) -> impl Iterator<Item = &String> {
        self.source_topics.iter().chain(self.repartition_source_topics.iter().map(|topic| &topic.name))
    }
}
