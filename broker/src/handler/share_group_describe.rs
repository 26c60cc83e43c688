//! ShareGroupDescribe (key 77, v1): share groups (KIP-932) with members, epochs and assignments.
//!
//! Groups of other types return GROUP_ID_NOT_FOUND.

use std::rc::Rc;

use bytes::Bytes;
use coreline_coordinator::messages::{ConsumerDescribeAnswer, DescribedConsumer, TopicShare};
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use coreline_metadata::feature;
use coreline_wire::acl::ResourceType;
use kafka_protocol::messages::share_group_describe_response::{Assignment, DescribedGroup, Member, TopicPartitions};
use kafka_protocol::messages::{ShareGroupDescribeRequest, TopicName};

use super::admin::{OPERATIONS_NOT_ASKED, check_group, text, uuid};
use super::codec::{self, ArrayAnswer};
use super::consumer_group_describe::if_topics_are_visible;

/// Describes groups.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: ShareGroupDescribeRequest = codec::decode(ctx, body)?;
    let (gate, mut groups) = (shard.gate(ctx), ArrayAnswer::begin(ctx, request.group_ids.len()));
    for id in request.group_ids {
        let answer = match check_group(shard, &gate, feature::SHARE, &id) {
            Ok(()) => if_topics_are_visible(&gate, shard.groups.share_describe(id.to_string()).await),
            Err(error) => ConsumerDescribeAnswer::error(error, None),
        };
        let (has_operations, steps) = (request.include_authorized_operations && answer.error.is_ok(), 1 + answer.members.len());
        let group = DescribedGroup::default()
            .with_authorized_operations(if has_operations { gate.operations(ResourceType::Group, &id) } else { OPERATIONS_NOT_ASKED })
            .with_error_code(answer.error.code())
            .with_error_message(text(answer.message))
            .with_group_id(id)
            .with_group_state(answer.state.into())
            .with_group_epoch(answer.epoch)
            .with_assignment_epoch(answer.assignment_epoch)
            .with_assignor_name(answer.assignor.into())
            .with_members(answer.members.into_iter().map(member).collect());
        groups.push(group, steps).await?;
    }
    Ok(groups.end())
}

fn member(member: DescribedConsumer) -> Member {
    let topic = |TopicShare { id, name, partitions }| {
        TopicPartitions::default().with_topic_id(uuid(id)).with_topic_name(TopicName(name.into())).with_partitions(partitions)
    };
    Member::default()
        .with_member_id(member.member_id.into())
        .with_rack_id(text(member.rack_id))
        .with_member_epoch(member.epoch)
        .with_client_id(member.client_id.into())
        .with_client_host(member.client_host.into())
        .with_subscribed_topic_names(member.topics.into_iter().map(|name| TopicName(name.into())).collect())
        .with_assignment(Assignment::default().with_topic_partitions(member.assignment.into_iter().map(topic).collect()))
}
