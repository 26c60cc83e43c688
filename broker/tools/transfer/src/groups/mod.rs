//! Reads and writes the offsets of all groups: committed offsets with metadata and leader epoch, and the start offsets of share groups.
//!
//! | file | owns |
//! |---|---|
//! | `queues` | the requests for share groups |
//! | `finished_jobs` | the jobs that a share group has finished above its start offset |
//! | `open_offsets` | the groups that have offsets in an open transaction |

pub(crate) mod finished_jobs;
pub(crate) mod open_offsets;
pub(crate) mod queues;

use std::collections::BTreeMap;

use coreline_client::configs::{self as rows, Resource};
use coreline_client::groups::Listed;
use coreline_client::many::Results;
use coreline_client::metadata::Topics;
use coreline_client::offsets::delete_request;
use coreline_client::{ClientError, Cluster, To, text, topic_name};
use coreline_wire::ErrorCode;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteResponse};
use serde::{Deserialize, Serialize};

use self::finished_jobs::Finished;
use crate::AT_ONCE;

/// About so many bytes of one group's offsets are written in one request. Its coordinator stores them as one batch.
const WRITE_BYTES_MAX: usize = 256 << 10;
/// The responses for so many offsets fit into the buffers of a socket, and a request counts as so many more.
const OFFSETS_IN_FLIGHT: usize = 8_000;
const OFFSETS_OF_A_REQUEST: usize = 8;
/// What an offset takes in that batch beside its texts, with room to spare.
const OFFSET_BYTES: usize = 128;

/// The broker setting that limits the metadata of a committed offset.
pub(crate) const METADATA_LIMIT: &str = "offset.metadata.max.bytes";

/// Groups by name.
pub(crate) type Groups = BTreeMap<String, Group>;

/// The offsets of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Group {
    pub(crate) is_share: bool,
    /// By topic and partition.
    pub(crate) topics: BTreeMap<String, BTreeMap<i32, Offset>>,
}

/// Where a group continues in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offset {
    /// Of the next record to read.
    pub offset: i64,
    /// -1 for none.
    pub leader_epoch: i32,
    /// The client's own text.
    pub metadata: String,
    /// What a share group has finished above `offset`.
    #[serde(default, skip_serializing_if = "Finished::is_unknown")]
    pub finished: Finished,
}

impl Offset {
    /// The committed offset of a consumer group.
    pub fn committed(offset: i64, leader_epoch: i32, metadata: String) -> Offset {
        Offset { offset, leader_epoch, metadata, finished: Finished::Unknown }
    }

    /// The start offset of a share group.
    pub(crate) fn of_queue(offset: i64, finished: Finished) -> Offset {
        Offset { offset, leader_epoch: -1, metadata: String::new(), finished }
    }

    /// Whether writing this would leave `stored` as it is.
    pub(crate) fn is_stored_as(&self, stored: &Offset) -> bool {
        self.offset == stored.offset
            && self.leader_epoch == stored.leader_epoch
            && self.metadata == stored.metadata
            && self.finished.kept() == stored.finished.kept()
    }
}

impl Group {
    pub(crate) fn offsets(&self) -> impl Iterator<Item = &Offset> {
        self.topics.values().flat_map(BTreeMap::values)
    }

    pub(crate) fn get(&self, topic: &str, index: i32) -> Option<&Offset> {
        self.topics.get(topic)?.get(&index)
    }

    /// Its offsets, in pieces of at most [`WRITE_BYTES_MAX`].
    fn pieces(&self, name: &str) -> Vec<Group> {
        let mut pieces = Vec::new();
        let mut room = 0;
        for (topic, offsets) in &self.topics {
            for (index, at) in offsets {
                let bytes = OFFSET_BYTES + name.len() + topic.len() + at.metadata.len() + size_of_val(at.finished.kept());
                if bytes > room {
                    pieces.push(Group { is_share: self.is_share, topics: BTreeMap::new() });
                    room = WRITE_BYTES_MAX;
                }
                room = room.saturating_sub(bytes);
                let piece = pieces.last_mut().expect("the first offset finds no room, and begins a piece");
                piece.topics.entry(topic.clone()).or_default().insert(*index, at.clone());
            }
        }
        pieces
    }
}

/// Keeps the offsets for which `keep(group, topic, partition, offset)` holds, and the groups that have any. It may change them.
pub(crate) fn retain(groups: &mut Groups, mut keep: impl FnMut(&str, &str, i32, &mut Offset) -> bool) {
    groups.retain(|name, group| {
        group.topics.retain(|topic, offsets| {
            offsets.retain(|index, offset| keep(name, topic, *index, offset));
            !offsets.is_empty()
        });
        !group.topics.is_empty()
    });
}

/// The offsets from which all groups continue in a copy of the wanted topics.
pub(crate) fn read(cluster: &mut Cluster, is_wanted: impl Fn(&str) -> bool) -> Result<Groups, ClientError> {
    read_with(cluster, &is_wanted, queues::to_copy)
}

/// The offsets of all groups in the wanted topics, as the cluster stores them.
pub(crate) fn stored(cluster: &mut Cluster, is_wanted: impl Fn(&str) -> bool) -> Result<Groups, ClientError> {
    read_with(cluster, &is_wanted, queues::stored)
}

fn read_with(
    cluster: &mut Cluster,
    is_wanted: &dyn Fn(&str) -> bool,
    read_queues: fn(&mut Cluster, &queues::Asked<'_>) -> Result<Groups, ClientError>,
) -> Result<Groups, ClientError> {
    let mut groups = cluster.retry(|cluster| {
        let mut groups = Groups::new();
        let mut listed = list(cluster)?;
        listed.sort_by_key(|group| (group.coordinator, group.kind == "share"));
        for alike in listed.chunk_by(|a, b| (a.coordinator, a.kind == "share") == (b.coordinator, b.kind == "share")) {
            let (to, names) = (To::Node(alike[0].coordinator), Vec::from_iter(alike.iter().map(|group| GroupId(text(&group.group)))));
            if alike[0].kind == "share" {
                for names in names.chunks(queues::GROUPS_AT_ONCE) {
                    groups.extend(read_queues(cluster, &queues::Asked { coordinator: to.clone(), names, is_wanted })?);
                }
            } else {
                names.chunks(AT_ONCE).try_for_each(|some| read_committed(cluster, &to, some, &mut groups))?;
            }
        }
        Ok(groups)
    })?;
    retain(&mut groups, |_, topic, _, _| is_wanted(topic));
    Ok(groups)
}

/// All groups. The error is retriable if some may be missing.
pub(crate) fn list(cluster: &mut Cluster) -> Result<Vec<Listed>, ClientError> {
    let before = coordinators(cluster)?;
    let listed = cluster.list_groups()?;
    if coordinators(cluster)? != before {
        return Err(ClientError::kafka(ErrorCode::NotCoordinator.code(), Some("they keep moving"), "the group coordinators".into()));
    }
    Ok(listed)
}

/// The leaders of the offsets topic with their epochs. Nobody lists the groups of a partition that has none, or that moves meanwhile.
fn coordinators(cluster: &mut Cluster) -> Result<Vec<(i32, i32)>, ClientError> {
    let topics = cluster.metadata(Topics::Named(&["__consumer_offsets".to_owned()]))?.topics;
    let leaders = Vec::from_iter(topics.iter().flat_map(|topic| &topic.partitions).map(|p| (p.leader, p.leader_epoch)));
    match leaders.iter().any(|(leader, _)| *leader < 0) {
        true => Err(ClientError::kafka(ErrorCode::CoordinatorNotAvailable.code(), None, "the list of groups".into())),
        false => Ok(leaders),
    }
}

/// The lowest [`METADATA_LIMIT`], and the first node that has it. Any node can become a group's coordinator.
pub(crate) fn metadata_limit(cluster: &mut Cluster) -> Result<(usize, i32), ClientError> {
    let mut lowest = (usize::MAX, -1);
    for node in cluster.retry(|cluster| cluster.metadata(Topics::None))?.brokers {
        let rows = rows::describe(cluster, &Resource::Broker(node.id), Some(&[METADATA_LIMIT.to_owned()]))?;
        let limit = rows.iter().find(|row| row.name == METADATA_LIMIT).and_then(|row| row.value.as_ref()?.parse::<usize>().ok());
        lowest = limit.map_or(lowest, |limit| lowest.min((limit, node.id)));
    }
    Ok(lowest)
}

/// The longest metadata of these offsets. Despite the name of the limit, brokers count UTF-16 units, as Java does.
pub(crate) fn longest_metadata<'a>(offsets: impl Iterator<Item = &'a Offset>) -> usize {
    offsets.map(|at| at.metadata.encode_utf16().count()).max().unwrap_or(0)
}

/// A group or topic that was deleted since the listing has no offsets.
pub(crate) fn check_read(code: i16, group: &str) -> Result<(), ClientError> {
    match ErrorCode::from_code(code) {
        ErrorCode::GroupIdNotFound | ErrorCode::UnknownTopicOrPartition => Ok(()),
        _ => ClientError::check(code, None, || format!("offsets of group '{group}'")),
    }
}

pub(crate) fn read_committed(cluster: &mut Cluster, to: &To, names: &[GroupId], groups: &mut Groups) -> Result<(), ClientError> {
    take_committed(cluster.fetch_offsets(to, names)?, groups)
}

pub(crate) fn take_committed(answers: Vec<OffsetFetchResponseGroup>, groups: &mut Groups) -> Result<(), ClientError> {
    for found in answers {
        check_read(found.error_code, &found.group_id)?;
        let group = groups.entry(found.group_id.to_string()).or_default();
        for topic in found.topics {
            for p in topic.partitions {
                check_read(p.error_code, &found.group_id)?;
                if p.committed_offset >= 0 {
                    let at = Offset::committed(p.committed_offset, p.committed_leader_epoch, p.metadata.unwrap_or_default().to_string());
                    group.topics.entry(topic.name.to_string()).or_default().insert(p.partition_index, at);
                }
            }
        }
    }
    Ok(())
}

/// Sets these offsets and leaves all others. The groups must have no members.
pub(crate) fn write_one(cluster: &mut Cluster, name: &str, group: &Group) -> Result<(), ClientError> {
    let write = if group.is_share { queues::write } else { write_committed };
    group.pieces(name).iter().try_for_each(|piece| write(cluster, name, piece))
}

/// The same for many groups, with one round trip for most of them. Ends early if a coordinator does not answer.
pub(crate) fn write_all(cluster: &mut Cluster, groups: &Groups) -> Results<()> {
    let (bundles, singles) = bundles(groups);
    let mut results = Vec::new();
    for names in bundles {
        results.extend(cluster.ask_each_coordinator(&names, |name| commit_request(name, &groups[name]), check_commit));
        if is_cut_off(&results[results.len() - names.len()..]) {
            return results;
        }
    }
    for name in singles {
        results.push(write_one(cluster, name, &groups[name]));
        if is_cut_off(&results[results.len() - 1..]) {
            break;
        }
    }
    results
}

/// Removes these offsets, and the groups that have no others. A share group loses all that it has in their topics.
pub(crate) fn remove_all(cluster: &mut Cluster, groups: &Groups) -> Results<()> {
    let check = |name: &str, code| ClientError::check(code, None, || format!("cannot delete offsets of group '{name}'"));
    let partitions =
        |name: &str| Vec::from_iter(groups[name].topics.iter().flat_map(|(topic, all)| all.keys().map(|index| (topic.clone(), *index))));
    let read = |name: &str, answer: OffsetDeleteResponse| {
        let mut codes = answer.topics.iter().flat_map(|topic| &topic.partitions).map(|p| p.error_code).chain([answer.error_code]);
        codes.try_for_each(|code| if code == ErrorCode::GroupIdNotFound.code() { Ok(()) } else { check(name, code) })
    };
    let ((bundles, singles), mut results) = (bundles(groups), Vec::new());
    for names in bundles.into_iter().chain(singles.iter().filter(|name| !groups[**name].is_share).map(|name| vec![*name])) {
        results.extend(cluster.ask_each_coordinator(&names, |name| delete_request(name, &partitions(name)), read));
    }
    for name in singles.into_iter().filter(|name| groups[*name].is_share) {
        results.push(
            cluster
                .delete_share_offsets(name, &partitions(name))
                .and_then(|codes| codes.values().try_for_each(|code| check(name, code.code()))),
        );
    }
    if !groups.is_empty() && !is_cut_off(&results) {
        // An empty group that stays, because it has members or the user lacks the right, does no harm.
        let empty = stored(cluster, |_| true)
            .map(|left| Vec::from_iter(groups.keys().filter(|name| !left.contains_key(*name)).map(String::as_str)));
        results.push(
            empty.and_then(|empty| empty.chunks(AT_ONCE).flat_map(|some| cluster.delete_groups(some)).try_for_each(|code| code.map(drop))),
        );
    }
    results
}

fn is_cut_off(results: &[Result<(), ClientError>]) -> bool {
    results.iter().any(|result| result.as_ref().is_err_and(ClientError::is_retriable))
}

/// The names of small consumer groups in bundles that can be in flight together, and those of the others.
fn bundles(groups: &Groups) -> (Vec<Vec<&str>>, Vec<&str>) {
    let (mut bundles, mut singles, mut room) = (Vec::<Vec<&str>>::new(), Vec::new(), 0);
    for (name, group) in groups {
        let offsets = group.offsets().count() + OFFSETS_OF_A_REQUEST;
        if group.is_share || offsets > OFFSETS_IN_FLIGHT || group.pieces(name).len() != 1 {
            singles.push(name.as_str());
            continue;
        }
        if offsets > room {
            bundles.push(Vec::new());
            room = OFFSETS_IN_FLIGHT;
        }
        room -= offsets;
        bundles.last_mut().expect("the first group finds no room, and begins a bundle").push(name);
    }
    (bundles, singles)
}

fn write_committed(cluster: &mut Cluster, name: &str, group: &Group) -> Result<(), ClientError> {
    cluster.ask(&To::Coordinator(name.to_owned()), |_| commit_request(name, group), |answer| check_commit(name, answer))
}

fn commit_request(name: &str, group: &Group) -> OffsetCommitRequest {
    let partition = |(index, at): (&i32, &Offset)| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(*index)
            .with_committed_offset(at.offset)
            .with_committed_leader_epoch(at.leader_epoch)
            .with_committed_metadata(Some(text(&at.metadata)))
    };
    let topics = group.topics.iter().map(|(topic, offsets)| {
        OffsetCommitRequestTopic::default().with_name(topic_name(topic)).with_partitions(offsets.iter().map(partition).collect())
    });
    OffsetCommitRequest::default().with_group_id(GroupId(text(name))).with_generation_id_or_member_epoch(-1).with_topics(topics.collect())
}

fn check_commit(name: &str, answer: OffsetCommitResponse) -> Result<(), ClientError> {
    let check = |code| ClientError::check(code, None, || format!("cannot set the offsets of group '{name}'"));
    answer.topics.iter().flat_map(|topic| &topic.partitions).try_for_each(|p| check(p.error_code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_that_were_committed_one_by_one_are_written_in_pieces_that_fit_a_batch() {
        let offsets = (0..1_000).map(|index| (index, Offset::committed(7, -1, "m".repeat(4_000))));
        let group = Group { is_share: false, topics: [("t".to_owned(), offsets.collect())].into() };
        let pieces = group.pieces("g");
        assert!(pieces.iter().all(|piece| piece.offsets().count() * 4_000 <= WRITE_BYTES_MAX));
        assert!(pieces.iter().flat_map(|piece| &piece.topics["t"]).eq(&group.topics["t"]));
    }
}
