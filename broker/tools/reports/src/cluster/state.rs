//! Reads the [`State`] of a cluster and the disks of its nodes, for the commands that operate it.

use std::collections::{BTreeMap, BTreeSet};

pub use coreline_health::state::{Node, Placed, State, some_of};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::messages::{
    BrokerId, DescribeClusterRequest, DescribeClusterResponse, DescribeConfigsRequest, DescribeLogDirsRequest,
    DescribeTopicPartitionsRequest, ListPartitionReassignmentsRequest,
};

use crate::client::configs as rows;
use crate::client::metadata::Topics;
use crate::client::{ClientError, Cluster, Partition, To, address, text, topic_name};
use crate::failure::Failure;
use crate::health::{ASK_NODE, Answer, TAG};

/// The setting of a node that keeps leaders off it.
pub const DRAINED: &str = "broker.drained";
/// The setting of a drained node that takes its leads and its places in ISRs without its help.
pub const DRAINED_NOW: &str = "broker.drained.now";
/// The setting of a node that decommissions it.
pub const LEAVING: &str = "broker.leaving";
/// The setting of a node whose disk is full.
const FULL: &str = "broker.disk.full";
/// The setting that lists the damaged replicas of a node.
const DAMAGED: &str = "broker.damaged.replicas";
/// The setting of a node whose data directories are all cordoned.
const CORDONED: &str = "broker.cordoned";
/// A setting that only Coreline's brokers have.
const OWN_SETTING: &str = "log.durability.class";

/// What a node reports about its data directory.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    /// Of the volume with the most free space.
    pub free_bytes: Option<i64>,
    /// Of the largest volume.
    pub total_bytes: Option<i64>,
    /// The size of each partition.
    pub bytes: BTreeMap<Partition, i64>,
}

/// Reads the state, and retries if the node that answers fails.
pub fn read(cluster: &mut Cluster) -> Result<State, ClientError> {
    cluster.retry(|cluster| {
        // Reassignments first: one that ends in between then still shows its target.
        let mut moves = reassignments(cluster)?;
        let all = cluster.metadata(Topics::All)?;
        let mut nodes: Vec<Node> = all.brokers.iter().map(|b| node(b.id, &b.host, b.port, b.rack.clone(), false)).collect();
        if cluster.supports::<DescribeClusterRequest>(&To::Any)? {
            nodes = registered(cluster)?;
        }
        let is_coreline = read_settings(cluster, &mut nodes)?;
        let mut partitions = Vec::new();
        for (topic, p) in all.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p))) {
            let name = (topic.name.clone(), p.index);
            let (replicas, moving_to) = moves.remove(&name).map_or((p.replicas.clone(), None), |(from, to)| (from, Some(to)));
            let leader = Some(p.leader).filter(|leader| *leader >= 0);
            partitions.push(Placed { name, internal: topic.internal, leader, replicas, in_sync: p.in_sync.clone(), moving_to });
        }
        Ok(State { controller: all.controller, is_coreline, nodes, partitions, leader_racks: BTreeMap::new() })
    })
}

/// The nodes with their addresses, also the fenced ones, and without their settings. It needs no right, and does not retry.
pub fn registered(cluster: &mut Cluster) -> Result<Vec<Node>, ClientError> {
    let answer = cluster.call(&To::Any, |version| DescribeClusterRequest::default().with_include_fenced_brokers(version >= 2))?;
    ClientError::check(answer.error_code, answer.error_message.as_deref(), || "the cluster's brokers".into())?;
    let listed = answer.brokers.iter();
    let mut nodes =
        Vec::from_iter(listed.map(|b| node(*b.broker_id, &b.host, b.port, b.rack.as_ref().map(ToString::to_string), b.is_fenced)));
    nodes.sort_by_key(|node| node.id);
    Ok(nodes)
}

fn node(id: i32, host: &str, port: i32, rack: Option<String>, fenced: bool) -> Node {
    Node { id, address: address::join(host, port), rack, fenced, ..Node::default() }
}

/// The state for a plan or a verdict that would be wrong without some of the partitions.
pub fn read_whole(cluster: &mut Cluster) -> Result<State, Failure> {
    if hides_topics(cluster)? {
        return Err(Failure::Failed("this command must see every partition, but this user may not describe all topics".into()));
    }
    Ok(read(cluster)?)
}

/// True if a state lacks the topics that this user may not describe.
pub fn hides_topics(cluster: &mut Cluster) -> Result<bool, ClientError> {
    let answer = cluster.retry(|cluster| ask_coreline(cluster, &To::Any, ASK_NODE))?;
    Ok(matches!(answer, Some((_, Some(Answer { hides_topics: true, .. })))))
}

/// The bytes per second that clients write and read; `None` if a node does not tell.
pub fn traffic(cluster: &mut Cluster) -> Result<Option<u64>, ClientError> {
    let activity = crate::embed::activity::fetch(cluster, &crate::activity::Subject::Node)?;
    let rate = activity.rate();
    Ok(activity.missing.is_empty().then_some((rate.bytes_in + rate.bytes_out).ceil() as u64))
}

/// A node that the user has named.
pub fn named_node(state: &State, id: i32) -> Result<&Node, Failure> {
    state.find(id).ok_or_else(|| Failure::Failed(format!("there is no node {id}; `coreline cluster nodes` lists them")))
}

/// The receiver of changes. Coreline's nodes answer when they show the change themselves, so the next look sees it.
pub fn receiver(state: &State) -> To {
    if state.is_coreline { To::Any } else { To::Controller }
}

/// The partitions of `TOPIC` or `TOPIC:LIST`.
pub fn select<'a>(state: &'a State, (topic, only): &Selection) -> Result<Vec<&'a Placed>, Failure> {
    let all: Vec<&Placed> = state.partitions.iter().filter(|p| p.name.0 == *topic).collect();
    let Some(last) = all.last().map(|p| p.name.1) else { return Err(ClientError::NoTopic { topic: topic.clone() }.into()) };
    match only.iter().flatten().find(|index| **index > last) {
        Some(index) => Err(Failure::Failed(format!("topic '{topic}' has no partition {index}, only 0 to {last}"))),
        None => Ok(all.into_iter().filter(|p| only.as_ref().is_none_or(|only| only.binary_search(&p.name.1).is_ok())).collect()),
    }
}

/// The disks of the live nodes, or why a node cannot tell.
pub fn disks(state: &State, cluster: &mut Cluster) -> BTreeMap<i32, Result<Disk, ClientError>> {
    let read = |cluster: &mut Cluster, id: i32| {
        let answer = cluster.call(&To::Node(id), |_| DescribeLogDirsRequest::default().with_topics(None))?;
        ClientError::check(answer.error_code, None, || format!("log directories of broker {id}"))?;
        let mut disk = Disk::default();
        let has_working = answer.results.iter().any(|directory| directory.error_code == 0);
        for directory in answer.results.into_iter().filter(|directory| directory.error_code == 0 || !has_working) {
            ClientError::check(directory.error_code, None, || format!("directory {}", &*directory.log_dir))?;
            disk.free_bytes = disk.free_bytes.max(Some(directory.usable_bytes).filter(|bytes| *bytes >= 0));
            disk.total_bytes = disk.total_bytes.max(Some(directory.total_bytes).filter(|bytes| *bytes > 0));
            for topic in &directory.topics {
                disk.bytes.extend(topic.partitions.iter().map(|p| ((topic.name.to_string(), p.partition_index), p.partition_size)));
            }
        }
        Ok(disk)
    };
    state.nodes.iter().filter(|node| !node.fenced).map(|node| (node.id, cluster.briefly(|cluster| read(cluster, node.id)))).collect()
}

/// DescribeCluster with a question that only Coreline answers; `None` if the broker does not have that request.
pub(crate) fn ask_coreline(
    cluster: &mut Cluster,
    to: &To,
    question: &'static [u8],
) -> Result<Option<(DescribeClusterResponse, Option<Answer>)>, ClientError> {
    if !cluster.supports::<DescribeClusterRequest>(to)? {
        return Ok(None);
    }
    let described = cluster.call(to, |_| DescribeClusterRequest::default().with_unknown_tagged_field(TAG, question.into()))?;
    let answer = described.unknown_tagged_fields.get(&TAG).map(|json| serde_json::from_slice(json)).transpose();
    let answer = answer.map_err(|error| ClientError::Protocol { at: "DescribeCluster".into(), why: error.to_string() })?;
    Ok(Some((described, answer)))
}

/// A topic, and the sorted numbers of some of its partitions.
pub type Selection = (String, Option<Vec<i32>>);

/// Parses `TOPIC` or `TOPIC:LIST`.
pub fn selection(text: &str) -> Result<Selection, Failure> {
    match text.split_once(':') {
        None => Ok((text.to_string(), None)),
        Some((topic, list)) => Ok((topic.to_string(), Some(crate::partition_list(list).map_err(Failure::Usage)?))),
    }
}

/// The size of a partition on one node, if that node reports it.
pub fn size(disks: &BTreeMap<i32, Result<Disk, ClientError>>, node: Option<i32>, partition: &Partition) -> Option<i64> {
    disks.get(&node?)?.as_ref().ok()?.bytes.get(partition).copied()
}

fn ids(all: &[BrokerId]) -> Vec<i32> {
    all.iter().map(|id| **id).collect()
}

/// The replicas before and after each reassignment.
fn reassignments(cluster: &mut Cluster) -> Result<BTreeMap<Partition, (Vec<i32>, Vec<i32>)>, ClientError> {
    let mut moves = BTreeMap::new();
    if !cluster.supports::<ListPartitionReassignmentsRequest>(&To::Any)? {
        return Ok(moves);
    }
    let timeout_ms = cluster.timeout_ms();
    let answer = cluster.call(&To::Any, |_| ListPartitionReassignmentsRequest::default().with_topics(None).with_timeout_ms(timeout_ms))?;
    // Other clusters may refuse the list through this broker or to this client; the partitions are still worth showing.
    for (topic, p) in answer.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p))) {
        let without = |others: &[BrokerId]| p.replicas.iter().filter(|id| !others.contains(id)).map(|id| **id).collect();
        moves.insert((topic.name.to_string(), p.partition_index), (without(&p.adding_replicas), without(&p.removing_replicas)));
    }
    Ok(moves)
}

/// Reads which nodes are drained or leaving, or have a bad disk. Returns true if the cluster is Coreline, where any node answers for all.
fn read_settings(cluster: &mut Cluster, nodes: &mut [Node]) -> Result<bool, ClientError> {
    if !cluster.supports::<DescribeConfigsRequest>(&To::Any)? {
        return Ok(false);
    }
    let ask = |node: &Node| {
        let resource = DescribeConfigsResource::default().with_resource_type(4).with_resource_name(text(&node.id.to_string()));
        resource.with_configuration_keys(Some([DRAINED, LEAVING, FULL, DAMAGED, CORDONED, OWN_SETTING].map(text).to_vec()))
    };
    let answer = cluster.call(&To::Any, |_| DescribeConfigsRequest::default().with_resources(nodes.iter().map(ask).collect()))?;
    for node in nodes {
        let own = answer.results.iter().filter(|result| *result.resource_name == *node.id.to_string()).flat_map(|result| &result.configs);
        let is_set = |name: &str| own.clone().any(|setting| &*setting.name == name && setting.value.as_deref() == Some("true"));
        (node.drained, node.leaving, node.full) = (is_set(DRAINED), is_set(LEAVING), is_set(FULL));
        node.cordoned = own.clone().any(|setting| &*setting.name == CORDONED);
        let damaged = own.filter(|setting| &*setting.name == DAMAGED).filter_map(|setting| setting.value.as_deref());
        node.damaged = damaged.flat_map(|list| list.split(',')).map(str::to_owned).collect();
    }
    Ok(answer.results.iter().flat_map(|result| &result.configs).any(|setting| &*setting.name == OWN_SETTING))
}

fn topics_of(partitions: &[&Placed]) -> Vec<String> {
    partitions.iter().map(|p| p.name.0.clone()).collect::<BTreeSet<_>>().into_iter().collect()
}

/// The in-sync replicas that each of these partitions needs for `acks=all`.
pub fn min_isr(cluster: &mut Cluster, partitions: &[&Placed]) -> Result<BTreeMap<Partition, usize>, ClientError> {
    let settings = rows::of_topics(cluster, &topics_of(partitions))?;
    let of = |p: &Placed| settings.get(&p.name.0)?.iter().find(|row| row.name == "min.insync.replicas")?.value.as_ref()?.parse().ok();
    Ok(partitions.iter().map(|p| (p.name.clone(), of(p).unwrap_or(1).min(p.replicas.len()))).collect())
}

/// The effective value of a setting, by topic, for those of these partitions' topics that list it.
pub fn setting(cluster: &mut Cluster, partitions: &[&Placed], name: &str) -> Result<BTreeMap<String, String>, ClientError> {
    let settings = rows::of_topics(cluster, &topics_of(partitions))?.into_iter();
    Ok(settings.filter_map(|(topic, rows)| Some((topic, rows.into_iter().find(|row| row.name == name)?.value?))).collect())
}

/// The nodes that each of these partitions without a leader waits for: its eligible replicas, or else its last leader.
pub fn awaited(cluster: &mut Cluster, partitions: &[&Placed]) -> Result<BTreeMap<Partition, Vec<i32>>, ClientError> {
    let mut found: BTreeMap<Partition, Vec<i32>> = partitions.iter().map(|p| (p.name.clone(), p.in_sync.clone())).collect();
    if partitions.is_empty() || !cluster.supports::<DescribeTopicPartitionsRequest>(&To::Any)? {
        return Ok(found);
    }
    let topics: Vec<TopicRequest> = topics_of(partitions).iter().map(|name| TopicRequest::default().with_name(topic_name(name))).collect();
    let mut cursor = None;
    loop {
        let request = DescribeTopicPartitionsRequest::default().with_topics(topics.clone()).with_cursor(cursor);
        let page = cluster.ask(&To::Any, |_| request.clone(), Ok)?;
        for (topic, p) in page.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p))) {
            let name = (topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default(), p.partition_index);
            let eligible = [&p.eligible_leader_replicas, &p.last_known_elr].into_iter().flatten().find(|list| !list.is_empty());
            if let (Some(known), Some(eligible)) = (found.get_mut(&name), eligible) {
                *known = ids(eligible);
            }
        }
        let Some(next) = page.next_cursor else { return Ok(found) };
        cursor = Some(Cursor::default().with_topic_name(next.topic_name).with_partition_index(next.partition_index));
    }
}
