//! Answers the tagged field of DescribeCluster that asks what the loss of a rack would do. `coreline_health::rack_loss` has the rules.
//!
//! It needs Describe on the cluster. Topics that the client may not describe count, but are not named.

use std::collections::{BTreeMap, BTreeSet};

use coreline_dataplane::runtime::ShardId;
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::{Shard, ShardReply, ShardRequest};
use coreline_health::rack_loss::{Case, Fate, Harm, Outlook, Replica};
use coreline_metadata::MetadataImage;
use coreline_metadata::config::promise::Promise;
use coreline_metadata::disks::Disks;
use coreline_metadata::racks::RackRules;
use coreline_wire::TopicPartition;
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::BrokerId;

use super::describe_cluster::{Field, check_describes, encoded};

pub(super) async fn answer(shard: &Shard, gate: &Gate<'_>, question: &[u8]) -> Field {
    check_describes(gate)?;
    let voters = voters(shard).await?;
    let image = shard.image();
    let racks = BTreeSet::from_iter(image.brokers().filter_map(|node| node.rack.as_deref()));
    let Some(rack) = racks.iter().copied().find(|rack| rack.as_bytes() == question) else {
        let known = if racks.is_empty() {
            "none has a broker.rack".to_owned()
        } else {
            format!("they are in {}", Vec::from_iter(racks).join(", "))
        };
        return Err((ErrorCode::InvalidRequest, format!("no node is in that rack: {known}")));
    };
    let nodes = Vec::from_iter(image.brokers().filter(|node| node.rack.as_deref() == Some(rack)).map(|node| node.id.get()));
    let voters_left = Vec::from_iter(voters.iter().copied().filter(|id| image.is_active(BrokerId::new(*id)) && !nodes.contains(id)));
    let has_quorum = 2 * voters_left.len() > voters.len();
    let mut outlook = Outlook { rack: rack.to_owned(), nodes, voters, voters_left, has_quorum, ..Outlook::default() };
    add_partitions(&mut outlook, &image, gate).await;
    Ok(encoded(outlook).await)
}

/// Without a controller this node's metadata may be out of date, and so would the answer be.
async fn voters(shard: &Shard) -> Result<Vec<i32>, (ErrorCode, String)> {
    if !shard.config.is_clustered() {
        return Ok(vec![shard.node_id().get()]);
    }
    match shard.mesh.call(ShardId::METADATA, ShardRequest::Quorum).await {
        Ok(ShardReply::Quorum(view)) if view.leader.is_some() => {
            Ok(view.members.iter().filter(|member| member.votes).map(|member| member.node.get()).collect())
        }
        _ => Err((ErrorCode::RequestTimedOut, "cannot tell, because the controller does not answer".into())),
    }
}

async fn add_partitions(outlook: &mut Outlook, image: &MetadataImage, gate: &Gate<'_>) {
    let (disks, mut pace, mut harms) = (Disks::of(image), Pace::new(), BTreeMap::new());
    for topic in image.topics().filter(|topic| !topic.is_deleted()) {
        let (promise, min_racks) = (Promise::of(image, &topic.name), RackRules::of(image, &topic.name).min());
        for (index, partition) in (0..).zip(&topic.partitions) {
            let tp = TopicPartition { topic: topic.id, partition: index };
            let replica = |id: &BrokerId| Replica {
                rack: image.broker(*id).and_then(|node| node.rack.as_deref()),
                works: image.is_active(*id) && !disks.refuses(*id, tp),
                is_in_sync: partition.isr.contains(id),
                is_complete: (partition.isr.contains(id) || partition.elr.contains(id)) && !disks.damaged.contains(&(*id, tp)),
            };
            let case = Case {
                replicas: &Vec::from_iter(partition.replicas.iter().map(replica)),
                min_isr: partition.min_isr(promise.min_insync_replicas),
                min_racks,
                elects_unclean: promise.unclean_leader_election_enable,
            };
            let fate = case.fate(&outlook.rack, outlook.has_quorum);
            outlook.partitions += 1;
            outlook.led += usize::from(outlook.nodes.contains(&partition.leader.get()));
            outlook.exposed += usize::from(!fate.could_lose && case.may_shrink_to(&outlook.rack));
            if fate != Fate::default() {
                harms.entry((image.public_name(topic), fate)).or_insert_with(Vec::new).push(index);
            }
            pace.steps(STEPS_OF_A_PARTITION).await;
        }
    }
    for ((name, fate), partitions) in harms {
        outlook.harms.push(Harm { topic: gate.sees(ResourceType::Topic, name).then(|| name.to_string()), partitions, fate });
        pace.step().await;
    }
}

/// Judging a partition takes about as long as this number of lookups.
const STEPS_OF_A_PARTITION: usize = 8;
