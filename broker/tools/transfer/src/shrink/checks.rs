//! What stands in the way of a shrink: rights, numbers, disk space, retention, replicas, limits and running clients.

use std::collections::{BTreeMap, BTreeSet};

use coreline_client::configs::{self as rows, Resource};
use coreline_client::metadata::Topic;
use coreline_client::{ClientError, Cluster};
use coreline_reports::moment::show_bytes;
use coreline_text::figures::list;
use coreline_wire::ErrorCode;
use coreline_wire::acl::{Operation, ResourceType};

use super::GroupOffsets;
use crate::checks::Right;
use crate::groups::{self, Groups, METADATA_LIMIT, open_offsets};
use crate::tiering;

/// A group that the user cannot see would be overlooked.
pub(super) const RIGHTS: &[Right] = &[
    (ResourceType::Cluster, Operation::Alter),
    (ResourceType::Topic, Operation::Read),
    (ResourceType::Topic, Operation::DescribeConfigs),
    (ResourceType::Group, Operation::Describe),
    (ResourceType::Group, Operation::Read),
    (ResourceType::TransactionalId, Operation::Describe),
];

/// Most members of one group that a refusal names.
const MEMBERS_NAMED_MAX: usize = 5;
/// Most groups and transactions that it names.
const CLIENTS_NAMED_MAX: usize = 20;

/// The settings of a topic that a shrink depends on.
pub(super) struct Terms {
    pub(super) is_compacted: bool,
    pub(super) is_tiered: bool,
    /// `retention.bytes`, if it applies.
    bytes_max: Option<u64>,
    /// `min.insync.replicas`.
    in_sync_min: usize,
}

impl Terms {
    pub(super) fn of(cluster: &mut Cluster, topic: &str) -> Result<Terms, ClientError> {
        let settings = rows::describe(cluster, &Resource::Topic(topic.to_owned()), None)?;
        let value = |name| settings.iter().find(|row| row.name == name).and_then(|row| row.value.as_deref()).unwrap_or_default();
        let policy = value("cleanup.policy");
        Ok(Terms {
            is_compacted: policy.contains("compact"),
            is_tiered: tiering::is_on(Some(value(tiering::ENABLE))),
            bytes_max: value("retention.bytes").parse().ok().filter(|_| policy.contains("delete")),
            in_sync_min: value("min.insync.replicas").parse().unwrap_or(1),
        })
    }
}

/// Keys stay where hashing sends them only if the new number divides the old one.
pub(super) fn keys(topic: &Topic, to: usize, terms: &Terms, ignores_keys: bool) -> Result<(), String> {
    let has = topic.partitions.len();
    if has.is_multiple_of(to) || ignores_keys && !terms.is_compacted {
        return Ok(());
    }
    let divisors = list(&Vec::from_iter((1..has).filter(|count| has.is_multiple_of(*count))));
    let or = if terms.is_compacted { ", since a compacted topic would keep old values for ever" } else { ", or add --ignore-keys" };
    Err(format!(
        "{to} does not divide {has}, so new records of a key would go to another partition than its old ones; choose from {divisors}{or}"
    ))
}

/// The copy must fit beside the old topic, and retention must not delete what was moved. `sizes` are those of the old partitions.
pub(super) fn room(topic: &Topic, to: usize, terms: &Terms, sizes: &[u64], free: &BTreeMap<i32, u64>) -> Result<(), String> {
    let (name, shown) = (&topic.name, |bytes: u64| show_bytes(bytes as i64));
    let mut needed: BTreeMap<i32, u64> = BTreeMap::new();
    for (index, partition) in topic.partitions.iter().enumerate().take(to) {
        let bytes: u64 = sizes.iter().skip(index).step_by(to).sum();
        if let Some(most) = terms.bytes_max.filter(|most| bytes > *most) {
            let enough = sizes.iter().copied().fold(most, u64::max).saturating_mul(sizes.len().div_ceil(to) as u64);
            let how = format!("`coreline topic alter {name} --set retention.bytes={enough}`");
            return Err(format!(
                "partition {index} would have {}, and retention.bytes={most} would delete records; run {how} first",
                shown(bytes)
            ));
        }
        // A tenth more for indexes and the journal.
        partition.replicas.iter().for_each(|node| *needed.entry(*node).or_default() += bytes + bytes / 10);
    }
    for (node, needed) in needed {
        if let Some(free) = free.get(&node).filter(|free| **free < needed) {
            return Err(format!("the copy needs {} of disk space on node {node}, which has room for {}", shown(needed), shown(*free)));
        }
    }
    Ok(())
}

/// A partition that commits nothing would hold the copy up with the topic closed.
pub(super) fn replicas(topic: &Topic, terms: &Terms) -> Result<(), String> {
    let Some(short) = topic.partitions.iter().find(|p| p.in_sync.len() < terms.in_sync_min.min(p.replicas.len())) else { return Ok(()) };
    Err(format!("partition {} has too few replicas in sync; `coreline cluster health` says why", short.index))
}

/// A sentence if a coordinator would refuse the metadata of a moved offset, because its limit was lowered since the commit.
pub(super) fn offset_metadata(cluster: &mut Cluster, groups: &[GroupOffsets]) -> Result<Option<String>, ClientError> {
    let longest = |group: &GroupOffsets| groups::longest_metadata(group.offsets.values());
    let Some(group) = groups.iter().max_by_key(|group| longest(group)).filter(|group| longest(group) > 0) else { return Ok(None) };
    let (limit, node) = match groups::metadata_limit(cluster) {
        // A shrink does not need the right to read the settings of brokers.
        Err(ClientError::Kafka { code: ErrorCode::ClusterAuthorizationFailed, .. }) => return Ok(None),
        lowest => lowest?,
    };
    let what = format!("group '{}' has an offset with {} characters of metadata", group.name, longest(group));
    let why = format!("{what}, which node {node} would refuse to store again; raise its {METADATA_LIMIT}={limit} first");
    Ok((limit < longest(group)).then_some(why))
}

/// A sentence that names those of these share groups that have members, if any has. Their offsets cannot be set.
pub(super) fn busy_queues(cluster: &mut Cluster, queues: &[GroupOffsets]) -> Result<Option<String>, ClientError> {
    let names: BTreeSet<_> = queues.iter().map(|queue| &queue.name).collect();
    let mut listed = cluster.list_groups()?;
    listed.retain(|group| names.contains(&group.group) && !matches!(group.state.as_str(), "Empty" | "Dead"));
    let running = Vec::from_iter(listed.iter().map(|group| format!("group '{}' has members", group.group)));
    Ok((!running.is_empty()).then(|| format!("stop the topic's share groups first: {}", some_of(&running))))
}

/// A sentence that names the groups with members on the topic, and the transactions with its records or offsets, if there are any.
pub(super) fn clients(cluster: &mut Cluster, topic: &str) -> Result<Option<String>, ClientError> {
    let mut running = Vec::new();
    let mut listed = cluster.list_groups()?;
    listed.retain(|group| !matches!(group.state.as_str(), "Empty" | "Dead"));
    let with_offsets = if listed.is_empty() { Groups::new() } else { groups::read(cluster, |name| name == topic)? };
    for (group, _) in cluster.survey(&listed)?.iter().filter(|(group, _)| group.state != "Empty") {
        // In a rebalance nobody has partitions. The offsets of a share group cannot be set while it has any member.
        let is_unclear = group.state != "Stable" || group.members.is_empty();
        let counts_all = with_offsets.get(&group.group).is_some_and(|known| known.is_share || is_unclear);
        let members = group.members.iter().filter(|member| counts_all || member.partitions.iter().any(|(name, _)| name == topic));
        let members = Vec::from_iter(members.map(|member| format!("{} at {}", member.client_id, member.host.trim_start_matches('/'))));
        match members.len() {
            0 => running.extend(counts_all.then(|| format!("group '{}' has members", group.group))),
            count => {
                let (some, more) =
                    (members[..count.min(MEMBERS_NAMED_MAX)].join(", "), if count > MEMBERS_NAMED_MAX { ", ..." } else { "" });
                running.push(format!("group '{}' has members ({some}{more})", group.group));
            }
        }
    }
    let mut open = cluster.transactions(|_| true)?;
    open.retain(|one| one.started_ms.is_some());
    let writing = open.iter().filter(|one| one.partitions.iter().any(|(name, _)| name == topic));
    running.extend(writing.map(|one| format!("transaction '{}' is open", one.id)));
    if !open.is_empty() {
        let committing = cluster.retry(|cluster| open_offsets::groups(cluster, &[topic.to_owned()]))?;
        running.extend(committing.iter().map(|group| format!("group '{group}' has offsets in an open transaction")));
    }
    Ok((!running.is_empty()).then(|| format!("stop the clients of topic '{topic}' first: {}", some_of(&running))))
}

fn some_of(clients: &[String]) -> String {
    let more = if clients.len() > CLIENTS_NAMED_MAX { format!("; and {} more", clients.len() - CLIENTS_NAMED_MAX) } else { String::new() };
    format!("{}{more}", clients[..clients.len().min(CLIENTS_NAMED_MAX)].join("; "))
}
