//! `GroupOffsets`: the offsets of all groups, read once and then brought up to date where transactions have written.
//!
//! Only offsets that transactions commit have to be read in the pause of commits. The records of `__consumer_offsets` name their groups,
//! so the pause grows with the traffic of the last moments, and not with the number of groups.

use std::collections::{BTreeMap, BTreeSet};

use coreline_client::batches::Position;
use coreline_client::offsets::LATEST;
use coreline_client::{ClientError, Cluster, Partition, text};
use coreline_tier::pack;
use coreline_wire::ErrorCode;
use coreline_wire::record::validate;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{GroupId, OffsetFetchRequest};

use super::instant::Filter;
use crate::groups::{self, Groups};
use crate::topics::{self, Offsets};

pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// After a batch that unpacks to more, all groups are read again.
const UNPACKED_BYTES_MAX: usize = 16 << 20;

/// Groups by their partitions of the offsets topic.
pub(crate) type Written = BTreeMap<Partition, BTreeSet<String>>;

pub(crate) struct GroupOffsets {
    pub(crate) groups: Groups,
    /// `groups` shows every transaction that has records below these offsets. `None` if the user may not read the offsets topic.
    settled: Option<Offsets>,
}

impl GroupOffsets {
    pub(crate) fn read(cluster: &mut Cluster, is_wanted: Filter<'_>) -> Result<GroupOffsets, ClientError> {
        let settled = if_allowed(ends(cluster, true))?;
        Ok(GroupOffsets { groups: groups::read(cluster, is_wanted)?, settled })
    }

    /// Whether [`GroupOffsets::refresh`] is cheaper than reading all groups.
    pub(super) fn follows_transactions(&self) -> bool {
        self.settled.is_some()
    }

    /// Afterwards it has the offsets of every transaction that had ended before the call.
    pub(super) fn refresh(&mut self, cluster: &mut Cluster, is_wanted: Filter<'_>) -> Result<(), ClientError> {
        let Some(settled) = &self.settled else {
            self.groups = groups::read(cluster, is_wanted)?;
            return Ok(());
        };
        let stable = ends(cluster, true)?;
        let Some(written) =
            if_allowed(ends(cluster, false).and_then(|ends| written_between(cluster, settled, &ends, Writers::Transactions)))?
        else {
            self.settled = None;
            return self.refresh(cluster, is_wanted);
        };
        match written {
            Some(written) => read_again(cluster, &mut self.groups, &written, is_wanted)?,
            None => self.groups = groups::read(cluster, is_wanted)?,
        }
        self.settled = Some(stable);
        Ok(())
    }
}

/// Renews these groups in one round trip.
pub(crate) fn read_again(cluster: &mut Cluster, groups: &mut Groups, written: &Written, is_wanted: Filter<'_>) -> Result<(), ClientError> {
    let mut fresh = Groups::new();
    let partitions = written.iter().filter(|(_, names)| !names.is_empty()).map(|(partition, _)| partition.clone());
    let by_leader = cluster.by_leader(&Vec::from_iter(partitions))?;
    let make = |node, _| {
        let names = by_leader[&node].iter().flat_map(|partition| &written[partition]);
        let asked = names.map(|name| OffsetFetchRequestGroup::default().with_group_id(GroupId(text(name))).with_topics(None));
        OffsetFetchRequest::default().with_groups(asked.collect())
    };
    for answer in cluster.call_each(&Vec::from_iter(by_leader.keys().copied()), make) {
        groups::take_committed(answer?.groups, &mut fresh)?;
    }
    groups::retain(&mut fresh, |_, topic, _, _| is_wanted(topic));
    for name in written.values().flatten() {
        groups.remove(name);
    }
    groups.extend(fresh);
    Ok(())
}

/// The last stable offsets, or the high watermarks. A cluster that has had no group has none.
fn ends(cluster: &mut Cluster, is_stable: bool) -> Result<Offsets, ClientError> {
    cluster.retry(|cluster| {
        let found = topics::existing(cluster, &[OFFSETS_TOPIC.to_owned()])?;
        topics::offsets(cluster, &topics::partitions(&found), LATEST, is_stable)
    })
}

/// Whose commits count.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writers {
    Transactions,
    All,
}

/// The groups that were written to between these offsets. `None` if not all those records can be read.
pub(crate) fn written_between(
    cluster: &mut Cluster,
    settled: &Offsets,
    ends: &Offsets,
    writers: Writers,
) -> Result<Option<Written>, ClientError> {
    let mut reached: Offsets = ends.keys().map(|partition| (partition.clone(), settled.get(partition).copied().unwrap_or(0))).collect();
    let mut written = Written::new();
    loop {
        reached.retain(|partition, offset| *offset < ends[partition]);
        if reached.is_empty() {
            return Ok(Some(written));
        }
        let positions = Vec::from_iter(reached.iter().map(|(partition, offset)| Position::new(partition.clone(), *offset)));
        let mut has_moved = false;
        for chunk in cluster.read_batches(&positions)? {
            if chunk.error == ErrorCode::OffsetOutOfRange {
                return Ok(None);
            }
            chunk.check()?;
            let Some(names) = groups_in(&chunk.batches, chunk.offset, chunk.next_offset, writers) else { return Ok(None) };
            has_moved |= chunk.next_offset > chunk.offset;
            reached.insert(chunk.partition.clone(), chunk.next_offset);
            written.entry(chunk.partition).or_default().extend(names);
        }
        if !has_moved {
            return Ok(None);
        }
    }
}

/// The groups in the batches for the offsets `from..to`. `None` if a record is missing or cannot be decoded.
fn groups_in(batches: &[u8], from: i64, to: i64, writers: Writers) -> Option<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    let mut reached = from;
    let mut scratch = Vec::new();
    for (header, at) in pack::batches(batches) {
        if header.base_offset > reached || header.record_count <= header.last_offset_delta {
            return None;
        }
        reached = header.next_offset();
        if (writers == Writers::All || header.attributes.is_transactional()) && !header.attributes.is_control() {
            for record in validate::records(&header, &batches[at], UNPACKED_BYTES_MAX, &mut scratch).ok()? {
                // The other records are about members, and no transaction writes those.
                match group_of(record.ok()?.key?) {
                    None if header.attributes.is_transactional() => return None,
                    group => names.extend(group.map(str::to_owned)),
                }
            }
        }
    }
    (reached >= to).then_some(names)
}

/// The key of a committed offset has the version 0 or 1, and then the group with its length.
fn group_of(key: &[u8]) -> Option<&str> {
    let [0, 0 | 1, high, low, rest @ ..] = key else { return None };
    std::str::from_utf8(rest.get(..usize::from(u16::from_be_bytes([*high, *low])))?).ok()
}

pub(crate) fn if_allowed<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(ClientError::Kafka { code: ErrorCode::TopicAuthorizationFailed, .. }) => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::record::BatchBuilder;

    use super::*;

    fn groups_in(batches: &[u8], from: i64, to: i64) -> Option<BTreeSet<String>> {
        super::groups_in(batches, from, to, Writers::Transactions)
    }

    fn commit(offset: i64, key: &[u8], is_transactional: bool) -> Vec<u8> {
        let plain = BatchBuilder::new().base_offset(offset);
        let mut builder = if is_transactional { plain.producer(1, 0, 0).transactional() } else { plain };
        builder.push(0, Some(key), Some(b"offset"), &[]);
        builder.build().unwrap().to_vec()
    }

    #[test]
    fn only_the_groups_of_transactions_are_read_again_and_all_after_a_gap() {
        let idle = commit(5, b"\0\x01\0\x04idle\0\x01t", false);
        let batches = [idle.clone(), commit(6, b"\0\x01\0\x04bank\0\x01t", true)].concat();
        assert_eq!(groups_in(&batches, 5, 7), Some(["bank".to_owned()].into()));
        assert_eq!(groups_in(&idle, 5, 6), Some(BTreeSet::new()));
        assert_eq!(groups_in(&batches, 4, 7), None);
        assert_eq!(groups_in(&batches, 5, 8), None);
        assert_eq!(groups_in(&commit(5, b"\0\x01\0\x09cut", true), 5, 6), None);
        assert_eq!(groups_in(&commit(5, b"\0\x63\0\x03new", true), 5, 6), None);
    }
}
