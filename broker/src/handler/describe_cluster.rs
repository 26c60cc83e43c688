//! DescribeCluster (key 60, v0-2): the cluster id, the controller and the brokers.
//!
//! - v1: selects the endpoint type (KIP-919); controllers have no separate endpoints here
//! - v2: fenced brokers on request (KIP-1073)
//!
//! Diverges: tagged fields of Coreline's own ask for health, samples of latency and the status of balancing, which need the right to
//! describe the cluster, for rates and lags, for the steps of a self-test, and on the operator socket for the files of a debug bundle.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use coreline_dataplane::error::HandlerError;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::runtime::{ShardId, blocking};
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::node::health;
use coreline_dataplane::shard::{Shard, ShardReply, ShardRequest};
use coreline_health::health::{ASK_CALLER, ASK_HEALTH, ASK_SPARED, Answer, Caller, Facts, Health, Report, Spared, TAG};
use coreline_health::latency::samples;
use coreline_health::{activity, clients, explain, inspect, rack_loss, self_test};
use coreline_metadata::MetadataImage;
use coreline_wire::acl::{CLUSTER_NAME, EVERYBODY, ResourceType, WILDCARD};
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{BrokerId, DescribeClusterRequest, DescribeClusterResponse};

use super::admin::OPERATIONS_NOT_ASKED;
use super::codec;

const ENDPOINT_BROKER: i8 = 1;
const ENDPOINT_CONTROLLER: i8 = 2;

/// The content of a tagged field, or the error of the response.
pub(super) type Field = Result<Bytes, (ErrorCode, String)>;

/// Responds from this shard's metadata image.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: DescribeClusterRequest = codec::decode(ctx, body)?;
    let gate = shard.gate(ctx);
    let mut response = answer(&shard.image(), &request, &gate);
    if let Some(question) = request.unknown_tagged_fields.get(&TAG) {
        let own = match &question[..] {
            ASK_CALLER => Box::pin(caller(shard, &gate)).await,
            ASK_SPARED => spared(&shard.image(), &gate),
            other => Box::pin(own_answer(shard, &gate, other == ASK_HEALTH)).await?,
        };
        response.unknown_tagged_fields.insert(TAG, own);
    }
    if let Some(question) = request.unknown_tagged_fields.get(&samples::TAG) {
        response = with_field(response, samples::TAG, Box::pin(super::latency::answer(shard, &gate, question)).await);
    }
    if let Some(question) = request.unknown_tagged_fields.get(&activity::TAG) {
        response = with_field(response, activity::TAG, Box::pin(super::activity::answer(shard, &gate, question)).await);
    }
    if let Some(question) = request.unknown_tagged_fields.get(&clients::TAG) {
        response = with_field(response, clients::TAG, Box::pin(super::clients::answer(shard, &gate, ctx.connection.id, question)).await);
    }
    if request.unknown_tagged_fields.contains_key(&coreline_balancer::TAG) {
        response = with_field(response, coreline_balancer::TAG, Box::pin(super::balance::answer(shard, &gate)).await);
    }
    if let Some(question) = request.unknown_tagged_fields.get(&coreline_tier::report::TAG) {
        response = with_field(response, coreline_tier::report::TAG, Box::pin(super::tier::answer(shard, &gate, question)).await);
    }
    if let Some(question) = request.unknown_tagged_fields.get(&explain::log::TAG) {
        response = with_field(response, explain::log::TAG, Box::pin(super::slow_requests::answer(shard, &gate, question)).await);
    }
    if let Some(question) = request.unknown_tagged_fields.get(&rack_loss::TAG) {
        response = with_field(response, rack_loss::TAG, Box::pin(super::rack_loss::answer(shard, &gate, question)).await);
    }
    if let Some(question) = request.unknown_tagged_fields.get(&self_test::TAG) {
        response = with_field(response, self_test::TAG, Box::pin(super::self_test::answer(shard, &gate, question)).await);
    }
    if request.unknown_tagged_fields.contains_key(&inspect::TAG)
        && let Some(collect) = shard.inspector.get().filter(|_| ctx.principal().is_operator())
    {
        response.unknown_tagged_fields.insert(inspect::TAG, encoded(collect(Rc::clone(shard)).await).await);
    }
    codec::encode(ctx, &response)
}

fn with_field(response: DescribeClusterResponse, tag: i32, answer: Field) -> DescribeClusterResponse {
    match answer {
        Ok(json) => response.with_unknown_tagged_field(tag, json),
        Err((code, message)) => response.with_error_code(code.code()).with_error_message(Some(message.into())),
    }
}

/// Refuses a client that may not describe the cluster.
pub(super) fn check_describes(gate: &Gate<'_>) -> Result<(), (ErrorCode, String)> {
    let refusal = || (ErrorCode::ClusterAuthorizationFailed, "it needs Describe on the cluster".to_owned());
    if gate.sees(ResourceType::Cluster, CLUSTER_NAME) { Ok(()) } else { Err(refusal()) }
}

/// Encodes a field that may be long, on another thread.
pub(super) async fn encoded(content: impl serde::Serialize + Send + Sync + 'static) -> Bytes {
    let content = Arc::new(content);
    blocking::compute_soon(move || serde_json::to_vec(&*content).expect("it has only texts and numbers")).await.into()
}

/// The content of the tagged field. Topics that the client may not describe count, but are not named.
async fn own_answer(shard: &Shard, gate: &Gate<'_>, with_health: bool) -> Result<Bytes, HandlerError> {
    let (node, may_know, image) = (shard.node_id().get(), gate.sees(ResourceType::Cluster, CLUSTER_NAME), shard.image());
    let may_operate = gate.operations(ResourceType::Cluster, CLUSTER_NAME) != 0;
    let hides_topics = may_operate && !hidden(gate, image.topics().map(|topic| &**image.public_name(topic))).await.is_empty();
    let json =
        move |health| Bytes::from(serde_json::to_vec(&Answer { node, hides_topics, health }).expect("it has only texts and numbers"));
    if !with_health || !may_know {
        return Ok(json(with_health.then(|| Health::without_right("describe the cluster"))));
    }
    let Ok(ShardReply::Health(mut facts)) = shard.mesh.call(ShardId::METADATA, ShardRequest::Health(gate.listener().to_owned())).await
    else {
        return Err(HandlerError::Stopping);
    };
    hide_topics(gate, &mut facts).await;
    Ok(health::verdict(*facts, move |health| json(Some(health))).await)
}

/// Marks the topics that a verdict would name and that the client may not describe.
pub(crate) async fn hide_topics(gate: &Gate<'_>, facts: &mut Facts) {
    let names = facts.state.partitions.iter().map(|partition| &*partition.name.0).chain(facts.closed.keys().map(String::as_str));
    let reported = facts.reports.values().filter_map(|report| if let Report::Given(own) = report { Some(&own.setbacks) } else { None });
    let names = names.chain(reported.flatten().filter_map(|setback| Some(&*setback.partition.as_ref()?.0)));
    let names = names.chain(facts.topics_with_tails());
    facts.hidden = hidden(
        gate,
        names.chain(facts.compacted_tiers.iter().chain(facts.crowded.iter().map(|(_, (topic, _))| topic)).map(String::as_str)),
    )
    .await;
    facts.hides_holds =
        (!facts.closed.is_empty() || !facts.standbys.is_empty()) && (!facts.hidden.is_empty() || !gate.sees(ResourceType::Topic, "*"));
    facts.hide_queues(|queue| gate.sees(ResourceType::Group, &queue.group) && gate.sees(ResourceType::Topic, &queue.topic));
}

/// The watcher asks, so that it gives these nodes no partition.
fn spared(image: &MetadataImage, gate: &Gate<'_>) -> Bytes {
    let mut spared = Spared::default();
    let may_know = gate.sees(ResourceType::Cluster, CLUSTER_NAME);
    for id in image.brokers().map(|broker| broker.id).filter(|_| may_know) {
        if image.is_drained(id) || image.is_cordoned(id) {
            spared.drained.insert(id.get());
        } else if image.is_set_aside(id) || image.is_slow(id) {
            spared.sick.insert(id.get());
        }
    }
    serde_json::to_vec(&spared).expect("it has only numbers").into()
}

/// What any client may know about itself. The console asks, because its address is not that of its user.
async fn caller(shard: &Shard, gate: &Gate<'_>) -> Bytes {
    let (image, mut pace, user, is_ruled) = (shard.image(), Pace::new(), gate.user(), gate.is_ruled());
    let mut is_bound_to_hosts = false;
    for acl in image.security.acls.iter().take_while(|_| is_ruled) {
        let is_of_user = acl.principal == EVERYBODY || acl.principal.strip_prefix("User:") == Some(user);
        is_bound_to_hosts |= acl.host != WILDCARD && (is_of_user || acl.binds_group(gate.groups()));
        pace.step().await;
    }
    let (has_groups, is_administrator) = (!gate.groups().is_empty(), gate.is_administrator());
    let caller = Caller {
        user: user.to_owned(),
        is_bound_to_hosts,
        has_groups,
        node_reads_groups: shard.config.reads_groups(),
        is_administrator,
        is_on_standby: image.standby().is_some(),
    };
    serde_json::to_vec(&caller).expect("it has only a text and flags").into()
}

pub(super) async fn hidden<'a>(gate: &Gate<'_>, topics: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
    let (mut pace, mut hidden) = (Pace::new(), BTreeSet::new());
    for topic in topics.take_while(|_| gate.is_on()) {
        hidden.extend((!gate.sees(ResourceType::Topic, coreline_metadata::deleted::former_name(topic))).then(|| topic.to_owned()));
        pace.step().await;
    }
    hidden
}

/// The answer to a client, as a function of the image.
pub fn answer(image: &MetadataImage, request: &DescribeClusterRequest, gate: &Gate<'_>) -> DescribeClusterResponse {
    let listener = gate.listener();
    let refuse = |code: ErrorCode, message: String| {
        DescribeClusterResponse::default()
            .with_error_code(code.code())
            .with_error_message(Some(message.into()))
            .with_controller_id(BrokerId(-1))
            .with_cluster_authorized_operations(OPERATIONS_NOT_ASKED)
    };
    match request.endpoint_type {
        ENDPOINT_BROKER => {}
        ENDPOINT_CONTROLLER => {
            let message = "There is no controller listener; use --bootstrap-server or bootstrap.servers";
            return refuse(ErrorCode::MismatchedEndpointType, message.to_owned());
        }
        other => return refuse(ErrorCode::UnsupportedEndpointType, format!("Endpoint type {other} is neither broker nor controller")),
    }
    let brokers = image.brokers().filter(|broker| request.include_fenced_brokers || !broker.fenced).filter_map(|broker| {
        let endpoint = broker.endpoint(listener)?;
        Some(
            DescribeClusterBroker::default()
                .with_broker_id(BrokerId(broker.id.get()))
                .with_host(endpoint.host.clone().into())
                .with_port(endpoint.port.into())
                .with_rack(broker.rack.as_ref().map(|rack| rack.to_string().into()))
                .with_is_fenced(broker.fenced),
        )
    });
    let asked = request.include_cluster_authorized_operations;
    DescribeClusterResponse::default()
        .with_endpoint_type(ENDPOINT_BROKER)
        .with_cluster_id(image.cluster_id.to_string().into())
        .with_controller_id(super::metadata::controller(image, listener))
        .with_brokers(brokers.collect())
        .with_cluster_authorized_operations(if asked { gate.cluster_operations() } else { OPERATIONS_NOT_ASKED })
}

#[cfg(test)]
mod tests {
    use kafka_protocol::protocol::Encodable;

    use super::*;
    use crate::controller::ControllerRequest;
    use crate::controller::testing::World;
    use crate::handler::testing::open_gate;

    #[test]
    fn brokers_are_told_with_the_fenced_ones_on_request() {
        let mut world = World::new();
        world.register(2);
        world.image.controller_id = 1.into();
        let epoch = world.image.broker(2.into()).expect("registered").epoch;
        let _ = world.submit(&ControllerRequest::FenceBroker { id: 2.into(), epoch });
        let request = DescribeClusterRequest::default().with_endpoint_type(1);
        let response = answer(&world.image, &request, &open_gate("PLAINTEXT"));
        let answered = |response: &DescribeClusterResponse| -> Vec<_> {
            response.brokers.iter().map(|b| (b.broker_id.0, b.host.to_string(), b.port, b.is_fenced)).collect()
        };
        assert_eq!(answered(&response), [(1, "127.0.0.1".to_owned(), 9092, false)]);
        assert_eq!((response.controller_id.0, response.cluster_id.len()), (1, 22));
        assert_eq!(response.cluster_authorized_operations, i32::MIN);
        let all = request.clone().with_include_fenced_brokers(true).with_include_cluster_authorized_operations(true);
        let response = answer(&world.image, &all, &open_gate("PLAINTEXT"));
        assert_eq!(answered(&response)[1], (2, "127.0.0.1".to_owned(), 9093, true));
        assert_eq!(response.cluster_authorized_operations, 8096);
        assert!(response.compute_size(2).is_ok());
        assert!(answer(&world.image, &all, &open_gate("OTHER")).brokers.is_empty(), "no address of a listener that is not advertised");
    }

    #[test]
    fn other_endpoint_types_are_refused() {
        let image = World::new().image;
        let code = |endpoint_type| {
            answer(&image, &DescribeClusterRequest::default().with_endpoint_type(endpoint_type), &open_gate("PLAINTEXT")).error_code
        };
        assert_eq!((code(1), code(2), code(0), code(7)), (0, 114, 115, 115));
    }
}
