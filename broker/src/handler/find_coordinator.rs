//! FindCoordinator (key 10, v0-6): the leader of a group's partition of `__consumer_offsets`, or of a transactional id's partition of
//! `__transaction_state`.
//!
//! - v1: key types and messages
//! - v3: flexible
//! - v4: several keys (KIP-699)
//! - v5: TRANSACTION_ABORTABLE (KIP-890), which is never returned
//! - v6: share group keys (KIP-932)
//!
//! The first request creates the topic. Until it exists, and while a partition has no leader, the response is COORDINATOR_NOT_AVAILABLE,
//! which clients retry. A share key, `group:topic id:partition`, is looked up in `__share_group_state`.

use std::rc::Rc;

use bytes::Bytes;
use coreline_coordinator::partition::partition_of;
use coreline_coordinator::transaction::messages::Request;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::{Shard, share, transaction};
use coreline_metadata::MetadataImage;
use coreline_metadata::image::{GROUP_OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTION_STATE_TOPIC};
use coreline_wire::acl::{CLUSTER_NAME, ResourceType};
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;

use super::codec;

/// First version with several keys.
const BATCHED_VERSION: i16 = 4;
/// First version with share keys.
const SHARE_VERSION: i16 = 6;
const NO_TOPIC: &str = "the coordinator's topic is not available yet";

/// The address of the coordinator, or an error.
struct CoordinatorAddress {
    error: ErrorCode,
    message: Option<&'static str>,
    node_id: i32,
    host: String,
    port: i32,
}

impl CoordinatorAddress {
    fn nowhere(error: ErrorCode, message: &'static str) -> Self {
        CoordinatorAddress { error, message: Some(message), node_id: -1, host: String::new(), port: -1 }
    }
}

/// Returns the coordinator.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: FindCoordinatorRequest = codec::decode(ctx, body)?;
    super::standby_gate::send_away(shard, ctx)?;
    let (gate, key_type) = (shard.gate(ctx), request.key_type);
    let forbidden = |gate: &Gate<'_>, key: &str| match key_type {
        0 => gate.refusal(ResourceType::Group, key),
        1 => gate.refusal(ResourceType::TransactionalId, key),
        2 => gate.refusal(ResourceType::Cluster, CLUSTER_NAME),
        _ => None,
    };
    let keys = if ctx.api_version < BATCHED_VERSION { std::slice::from_ref(&request.key) } else { &request.coordinator_keys };
    let refusal = match key_type {
        // A client without rights does not create the topic.
        0..=2 if gate.is_on() && keys.iter().all(|key| forbidden(&gate.quiet(), key).is_some()) => None,
        0 => Some(shard.groups.locate().await).filter(|error| !error.is_ok()).map(|error| (error, NO_TOPIC)),
        1 => Some(transaction::call(shard, Request::Locate).await.error()).filter(|error| !error.is_ok()).map(|error| (error, NO_TOPIC)),
        2 if ctx.api_version < SHARE_VERSION => Some((ErrorCode::InvalidRequest, "share keys need version 6")),
        2 if !keys.iter().any(|key| is_share_key(key)) => None,
        2 => Some(share::calls::create_topic(shard).await).filter(|error| !error.is_ok()).map(|error| (error, NO_TOPIC)),
        _ => Some((ErrorCode::InvalidRequest, "the coordinator's key type is not known")),
    };
    let image = shard.image();
    let place = |key: &str| match forbidden(&gate, key).map(|error| (error, "Not authorized: the ACLs do not allow this.")).or(refusal) {
        Some((error, message)) => CoordinatorAddress::nowhere(error, message),
        None if key_type == 2 && is_share_key(key) => coordinator(&image, SHARE_STATE_TOPIC, key, &ctx.connection.listener),
        None if key_type == 2 => {
            CoordinatorAddress::nowhere(ErrorCode::InvalidRequest, "a share key has the form GROUP:TOPIC_ID:PARTITION")
        }
        None => {
            coordinator(&image, if key_type == 1 { TRANSACTION_STATE_TOPIC } else { GROUP_OFFSETS_TOPIC }, key, &ctx.connection.listener)
        }
    };
    codec::encode(ctx, &respond(request, ctx.api_version, place))
}

fn is_share_key(key: &str) -> bool {
    let parts: Vec<&str> = key.rsplitn(3, ':').collect();
    matches!(parts[..], [partition, topic, group] if partition.parse::<i32>().is_ok() && topic.len() == 22 && !group.trim().is_empty())
}

fn coordinator(image: &MetadataImage, topic: &str, key: &str, listener: &str) -> CoordinatorAddress {
    let unavailable = |message| CoordinatorAddress::nowhere(ErrorCode::CoordinatorNotAvailable, message);
    let Some(topic) = image.topic_by_name(topic) else { return unavailable(NO_TOPIC) };
    let partition = topic.partition(partition_of(key, topic.partitions.len() as i32));
    let Some(leader) = partition.and_then(|partition| image.broker(partition.leader)).filter(|broker| !broker.fenced) else {
        return unavailable("the key's partition of the coordinator's topic has no leader");
    };
    let Some(endpoint) = leader.endpoint(listener) else { return unavailable("the coordinator advertises no address for this listener") };
    CoordinatorAddress {
        error: ErrorCode::None,
        message: None,
        node_id: leader.id.get(),
        host: endpoint.host.clone(),
        port: i32::from(endpoint.port),
    }
}

fn respond(request: FindCoordinatorRequest, version: i16, place_of: impl Fn(&str) -> CoordinatorAddress) -> FindCoordinatorResponse {
    // Kafka's message for success, which differs between versions.
    let success = if version < BATCHED_VERSION { "NONE" } else { "" };
    let message = |place: &CoordinatorAddress| Some(StrBytes::from_static_str(place.message.unwrap_or(success)));
    let response = FindCoordinatorResponse::default();
    if version < BATCHED_VERSION {
        let place = place_of(&request.key);
        return response
            .with_error_code(place.error.code())
            .with_error_message(message(&place))
            .with_node_id(BrokerId(place.node_id))
            .with_host(StrBytes::from_string(place.host))
            .with_port(place.port);
    }
    let coordinator = |key: StrBytes| {
        let place = place_of(&key);
        Coordinator::default()
            .with_key(key)
            .with_error_code(place.error.code())
            .with_error_message(message(&place))
            .with_node_id(BrokerId(place.node_id))
            .with_host(StrBytes::from_string(place.host))
            .with_port(place.port)
    };
    response.with_coordinators(request.coordinator_keys.into_iter().map(coordinator).collect())
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::protocol::{Decodable, Encodable};

    use super::*;
    use crate::controller::ControllerRequest;
    use crate::controller::testing::World;

    fn here() -> CoordinatorAddress {
        CoordinatorAddress { error: ErrorCode::None, message: None, node_id: 1, host: "localhost".into(), port: 9092 }
    }

    fn request() -> FindCoordinatorRequest {
        FindCoordinatorRequest::default()
            .with_key(StrBytes::from_static_str("g"))
            .with_coordinator_keys(vec![StrBytes::from_static_str("g"), StrBytes::from_static_str("h")])
    }

    #[test]
    fn each_group_is_coordinated_by_the_live_leader_of_its_partition() {
        let found = |world: &World, listener| -> Vec<_> {
            let response = respond(request(), 4, |key| coordinator(&world.image, GROUP_OFFSETS_TOPIC, key, listener));
            response.coordinators.iter().map(|c| (c.error_code, c.node_id.0, c.port)).collect()
        };
        let unavailable = (ErrorCode::CoordinatorNotAvailable.code(), -1, -1);
        let mut world = World::new();
        world.register(2);
        assert_eq!(found(&world, "PLAINTEXT"), [unavailable; 2]);
        world.create_with_assignment(GROUP_OFFSETS_TOPIC, vec![vec![1], vec![2]]);
        assert_eq!(found(&world, "PLAINTEXT"), [(0, 2, 9093), (0, 1, 9092)]);
        assert_eq!(found(&world, "OTHER"), [unavailable; 2]);
        let epoch = world.image.broker(2.into()).expect("registered").epoch;
        let _ = world.submit(&ControllerRequest::FenceBroker { id: 2.into(), epoch });
        assert_eq!(found(&world, "PLAINTEXT"), [unavailable, (0, 1, 9092)]);
    }

    #[test]
    fn every_version_tells_the_place_of_every_key() {
        for version in 0..=6 {
            for place_of in [here, || CoordinatorAddress::nowhere(ErrorCode::InvalidRequest, "no")] {
                let (place, mut bytes) = (place_of(), BytesMut::new());
                respond(request(), version, |_| place_of()).encode(&mut bytes, version).expect("encodes");
                let response = FindCoordinatorResponse::decode(&mut bytes.freeze(), version).expect("decodes");
                if version < 4 {
                    let answered = (response.error_code, response.node_id.0, response.host.to_string(), response.port);
                    assert_eq!(answered, (place.error.code(), place.node_id, place.host, place.port), "version {version}");
                    let words = place.message.unwrap_or("NONE");
                    assert_eq!(response.error_message.is_some_and(|m| m.as_str() == words), version >= 1, "version {version}");
                    continue;
                }
                let answered: Vec<_> =
                    response.coordinators.iter().map(|c| (c.key.to_string(), c.error_code, c.node_id.0, c.port)).collect();
                let expected = |key: &str| (key.to_owned(), place.error.code(), place.node_id, place.port);
                assert_eq!(answered, [expected("g"), expected("h")], "version {version}");
            }
        }
    }
}
