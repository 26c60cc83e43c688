//! Finds the error in a response, for the figures of its client. Produce, Fetch and ShareFetch count their own.
//!
//! It knows the APIs that applications need in order to work, and those that change topics.

use std::any::Any;

use coreline_wire::TopicId;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::*;

use crate::metrics::clients::TopicRef;
use crate::request::RequestContext;

/// A code, and the topic that it is about.
type Found<'a> = (i16, Option<&'a TopicName>);

/// Counts the first error of a response.
pub(super) fn count(ctx: &RequestContext, response: &dyn Any) {
    if let Some((code, topic)) = first_error(response)
        && let Some(api) = ApiKey::from_code(ctx.api_key)
    {
        ctx.connection.meter.refused(api, ErrorCode::from_code(code), topic.map(|name| TopicRef::of(name, TopicId::ZERO)));
    }
}

fn first_error(response: &dyn Any) -> Option<Found<'_>> {
    macro_rules! find {
        ($($kind:ty),+ => |$it:ident| $all:expr) => {$(
            if let Some($it) = response.downcast_ref::<$kind>() {
                return $all.into_iter().find(|found: &Found<'_>| found.0 != 0);
            }
        )+};
    }
    macro_rules! of_partitions {
        ($topics:expr, $partitions:ident, $code:ident) => {
            $topics.iter().flat_map(|topic| topic.$partitions.iter().map(move |partition| (partition.$code, Some(&topic.name))))
        };
    }
    find!(HeartbeatResponse, JoinGroupResponse, SyncGroupResponse, LeaveGroupResponse => |it| [(it.error_code, None)]);
    find!(ConsumerGroupHeartbeatResponse, ShareGroupHeartbeatResponse => |it| [(it.error_code, None)]);
    find!(SaslHandshakeResponse, SaslAuthenticateResponse => |it| [(it.error_code, None)]);
    find!(InitProducerIdResponse, AddOffsetsToTxnResponse, EndTxnResponse => |it| [(it.error_code, None)]);
    find!(MetadataResponse => |it| it.topics.iter().map(|topic| (topic.error_code, topic.name.as_ref())));
    find!(OffsetCommitResponse, TxnOffsetCommitResponse, ListOffsetsResponse, DeleteRecordsResponse
        => |it| of_partitions!(it.topics, partitions, error_code));
    find!(AddPartitionsToTxnResponse => |it| of_partitions!(it.results_by_topic_v3_and_below, results_by_partition, partition_error_code));
    find!(FindCoordinatorResponse => |it| it.coordinators.iter().map(|one| one.error_code).chain([it.error_code]).map(|code| (code, None)));
    find!(OffsetFetchResponse => |it| it.groups.iter().map(|one| one.error_code).chain([it.error_code]).map(|code| (code, None)));
    find!(CreateTopicsResponse => |it| it.topics.iter().map(|topic| (topic.error_code, Some(&topic.name))));
    find!(CreatePartitionsResponse => |it| it.results.iter().map(|topic| (topic.error_code, Some(&topic.name))));
    find!(DeleteTopicsResponse => |it| it.responses.iter().map(|topic| (topic.error_code, topic.name.as_ref())));
    find!(AlterConfigsResponse, IncrementalAlterConfigsResponse => |it| it.responses.iter().map(|one| (one.error_code, None)));
    None
}
