//! What stands in the way of a shrink: rights, keys, disk space, retention and running clients.

use std::collections::BTreeMap;

use coreline_wire::acl::{Operation, ResourceType};

use crate::client::metadata::Topic;
use crate::client::{ClientError, Cluster};
use crate::config::rows::{self, Resource};
use crate::moment::show_bytes;
use crate::out::list;
use crate::transfer::checks::Right;
use crate::transfer::groups;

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

/// How a topic loses old records.
pub(super) struct Cleaning {
    pub(super) is_compacted: bool,
    /// `retention.bytes`, if it applies.
    bytes_max: Option<u64>,
}

impl Cleaning {
    pub(super) fn of(cluster: &mut Cluster, topic: &str) -> Result<Cleaning, ClientError> {
        let settings = rows::describe(cluster, &Resource::Topic(topic.to_owned()), None)?;
        let value = |name| settings.iter().find(|row| row.name == name).and_then(|row| row.value.as_deref()).unwrap_or_default();
        let policy = value("cleanup.policy");
        Ok(Cleaning {
            is_compacted: policy.contains("compact"),
            bytes_max: value("retention.bytes").parse().ok().filter(|_| policy.contains("delete")),
        })
    }
}

/// Keys stay where hashing sends them only if the new number divides the old one.
pub(super) fn keys(topic: &Topic, to: usize, cleaning: &Cleaning, ignores_keys: bool) -> Result<(), String> {
    let has = topic.partitions.len();
    if has.is_multiple_of(to) || ignores_keys && !cleaning.is_compacted {
        return Ok(());
    }
    let divisors = list(&Vec::from_iter((1..has).filter(|count| has.is_multiple_of(*count))));
    let or = if cleaning.is_compacted { ", since a compacted topic would keep old values for ever" } else { ", or add --ignore-keys" };
    Err(format!(
        "{to} does not divide {has}, so new records of a key would go to another partition than its old ones; choose from {divisors}{or}"
    ))
}

/// The copy must fit beside the old topic, and retention must not delete what was moved. `sizes` are those of the old partitions.
pub(super) fn room(topic: &Topic, to: usize, cleaning: &Cleaning, sizes: &[u64], free: &BTreeMap<i32, u64>) -> Result<(), String> {
    let (name, shown) = (&topic.name, |bytes: u64| show_bytes(bytes as i64));
    let mut needed: BTreeMap<i32, u64> = BTreeMap::new();
    for (index, partition) in topic.partitions.iter().enumerate().take(to) {
        let bytes: u64 = sizes.iter().skip(index).step_by(to).sum();
        if let Some(most) = cleaning.bytes_max.filter(|most| bytes > *most) {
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
    match needed.iter().find_map(|(node, needed)| Some((node, *needed, *free.get(node).filter(|free| *free < needed)?))) {
        Some((node, needed, free)) => {
            Err(format!("the copy needs {} of disk space on node {node}, which has room for {}", shown(needed), shown(free)))
        }
        None => Ok(()),
    }
}

/// A sentence that names the groups with members on the topic, and its open transactions, if there are any.
pub(super) fn clients(cluster: &mut Cluster, topic: &str) -> Result<Option<String>, ClientError> {
    let mut running = Vec::new();
    let (with_offsets, mut listed) = (groups::read(cluster, |name| name == topic)?, cluster.list_groups()?);
    listed.retain(|group| !matches!(group.state.as_str(), "Empty" | "Dead"));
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
    open.retain(|one| one.started_ms.is_some() && one.partitions.iter().any(|(name, _)| name == topic));
    running.extend(open.iter().map(|one| format!("transaction '{}' is open", one.id)));
    Ok((!running.is_empty()).then(|| format!("stop the clients of topic '{topic}' first: {}", running.join("; "))))
}
