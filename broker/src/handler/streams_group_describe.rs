//! StreamsGroupDescribe (key 89, v0-1): streams groups (KIP-1071) with their topics, members and tasks.
//!
//! - v1: the assignor. No graph of processors is stored, as in a Kafka without a plug-in for that (KIP-1331).

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::Shard;
use coreline_metadata::feature;
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::flexible::Flexible;
use coreline_wire::message::streams_group_describe::{DescribedStreamsGroup, StreamsGroupDescribeRequest};

use super::admin::check_group;
use super::codec::{self, ArrayAnswer};

/// Describes groups.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request = codec::decode_own(ctx, &body, StreamsGroupDescribeRequest::decode)?;
    let (gate, mut groups) = (shard.gate(ctx), ArrayAnswer::begin(ctx, request.group_ids.len()));
    for group_id in request.group_ids {
        let mut group = match check_group(shard, &gate, feature::STREAMS, &group_id) {
            Ok(()) => if_topics_are_visible(&gate, shard.groups.streams_describe(group_id.clone()).await),
            Err(error) => DescribedStreamsGroup { error, ..Default::default() },
        };
        if group.error.is_ok() && request.include_authorized_operations {
            group.authorized_operations = gate.operations(ResourceType::Group, &group_id);
        }
        group.topology_description_status = i8::from(group.error.is_ok() && request.include_topology_description);
        groups.push_flexible(ctx, DescribedStreamsGroup { group_id, ..group }).await?;
    }
    Ok(groups.end())
}

fn if_topics_are_visible(gate: &Gate<'_>, group: DescribedStreamsGroup) -> DescribedStreamsGroup {
    let are_visible = group.subtopologies().all(|part| {
        let changelogs = part.changelog_topics.iter().map(|topic| &topic.name);
        part.sources().chain(&part.repartition_sink_topics).chain(changelogs).all(|name| gate.topic(name))
    });
    if are_visible {
        return group;
    }
    let message = Some("The group uses topics that the client may not describe.".to_owned());
    DescribedStreamsGroup { error: ErrorCode::TopicAuthorizationFailed, message, ..Default::default() }
}
