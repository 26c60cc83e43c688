//! Answers the tagged field of DescribeCluster that asks about tiered storage.
//!
//! The report needs Describe on the cluster, and has only the topics that the client may describe. A claim needs Alter on the cluster.

use coreline_dataplane::runtime::blocking;
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::{Shard, ShardReply, ShardRequest};
use coreline_tier::Flaw;
use coreline_tier::entry::Entry;
use coreline_tier::report::{Question, Report, SUSPECTS_MAX, TieredTopic};
use coreline_wire::TopicPartition;
use coreline_wire::acl::ResourceType;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;

use super::describe_cluster::{Field, check_describes};

pub(super) async fn answer(shard: &Shard, gate: &Gate<'_>, question: &[u8]) -> Field {
    let unclear = |error| (ErrorCode::InvalidRequest, format!("the question is not understood: {error}"));
    let question = serde_json::from_slice(question).map_err(unclear)?;
    check_describes(gate)?;
    let tiering = shard.partitions.tiering();
    let refusal = |flaw: Flaw| (ErrorCode::InvalidRequest, flaw.to_string());
    let (sees, mut newer) = (|topic: &str| gate.sees(ResourceType::Topic, topic), Vec::new());
    match (&question, &tiering) {
        (Question::Status, _) | (Question::Check(_) | Question::Newer, None) => {}
        (Question::Newer, Some(tiering)) => newer = tiering.newer(&shard.image(), sees).await.map_err(refusal)?,
        (Question::Check(suspects), Some(tiering)) => {
            let image = shard.image();
            for suspect in suspects.iter().take(SUSPECTS_MAX).filter(|suspect| gate.sees(ResourceType::Topic, &suspect.topic)) {
                let id = image.topic_id(&suspect.topic).map(|topic| TopicPartition { topic, partition: suspect.partition });
                let is_here = |id: &TopicPartition| image.partition(*id).is_some_and(|now| now.replicas.contains(&shard.node_id()));
                id.filter(is_here).into_iter().for_each(|id| tiering.node.suspect(id, suspect.offset.into()));
            }
        }
        // As a move of replicas does, it needs Alter on the cluster.
        (Question::Claim | Question::ClaimEmpty | Question::DiscardNewer(_), _) if !gate.as_for(ApiKey::AlterReplicaLogDirs).cluster() => {
            return Err((ErrorCode::ClusterAuthorizationFailed, "it needs Alter on the cluster".into()));
        }
        (_, None) => return Err((ErrorCode::InvalidRequest, "this node has no remote.log.storage.url".into())),
        (Question::Claim, Some(tiering)) => tiering.claim(&shard.image()).await.map_err(refusal)?,
        (Question::ClaimEmpty, Some(tiering)) => tiering.claim_empty(&shard.image()).await.map_err(refusal)?,
        (Question::DiscardNewer(topics), Some(tiering)) => {
            let topics = std::collections::BTreeSet::from_iter(topics.iter().map(String::as_str));
            tiering.discard_newer(&shard.image(), |topic| topics.contains(topic) && sees(topic)).await.map_err(refusal)?;
        }
    }
    let (image, node) = (shard.image(), tiering.as_ref().map(|tiering| &tiering.node));
    let mut report = Report {
        node: shard.node_id().get(),
        url: node.map(|node| node.address.url.clone()),
        endpoint: node.and_then(|node| node.address.endpoint.clone()),
        outage: node.and_then(|node| node.outage()),
        may_remove: node.is_some_and(|node| node.may_remove()),
        dropped: image.tiers.dropped.keys().copied().collect(),
        newer,
        ..Report::default()
    };
    let mut pace = Pace::new();
    for (topic, tier) in image.tiers.topics.iter().filter_map(|(id, tier)| Some((image.topic(*id)?, tier))) {
        if !gate.sees(ResourceType::Topic, coreline_metadata::deleted::former_name(&topic.name)) {
            report.hides_topics = true;
            continue;
        }
        let entries = (0..topic.partitions.len() as i32)
            .map(|index| tier.entries.get(&index).map_or_else(Entry::default, |entry| Entry::clone(entry)));
        report.topics.push(TieredTopic {
            name: topic.name.to_string(),
            is_deleted: topic.is_deleted(),
            tier: tier.id,
            entries: entries.collect(),
        });
        pace.steps(topic.partitions.len()).await;
    }
    for id in shard.mesh.shards() {
        let Ok(ShardReply::Tiers(led)) = shard.mesh.call(id, ShardRequest::Tiers).await else {
            return Err((ErrorCode::RequestTimedOut, format!("shard {id} does not respond")));
        };
        report.led.extend(led.into_iter().filter(|row| gate.sees(ResourceType::Topic, &row.topic)));
    }
    Ok(blocking::compute(move || serde_json::to_vec(&report).expect("it has only texts and numbers")).await.into())
}
