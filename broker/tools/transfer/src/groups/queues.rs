//! Reads and writes where share groups stand: their start offsets, and the jobs above them that are finished.
//!
//! A copy may deliver a finished job again, and then says so. It never skips a job that is not finished.

use std::collections::{BTreeMap, BTreeSet};

use coreline_client::flexible::Own;
use coreline_client::offsets::{EARLIEST, LATEST};
use coreline_client::{ClientError, Cluster, Partition, To, text, topic_name};
use coreline_wire::ErrorCode;
use coreline_wire::message::describe_share_group_offsets::{
    AskedGroup, DescribeShareGroupOffsetsRequest, FINISHED_TAG, FinishedRange, GroupOffsets, PartitionOffset,
};
use coreline_wire::message::flexible::Flexible;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, GroupId};

use super::finished_jobs::{Finished, QueuePosition, Repeats, Surroundings};
use super::{Group, Groups, Offset, check_read};
use crate::topics::{self, Offsets};

/// Whether the cluster has share groups.
pub(crate) fn are_offered(cluster: &mut Cluster) -> Result<bool, ClientError> {
    cluster.has_feature("share.version")
}

/// Share groups in one request. The coordinator asks other nodes about each of their partitions, one group after the other.
pub(super) const GROUPS_AT_ONCE: usize = 20;
/// Most groups that get a warning of their own.
const WARNINGS_MAX: usize = 20;

/// Share groups of one coordinator, and the topics that are wanted of them.
pub(super) struct Asked<'a> {
    pub(super) coordinator: To,
    pub(super) names: &'a [GroupId],
    pub(super) is_wanted: &'a dyn Fn(&str) -> bool,
}

/// The state as the cluster stores it.
pub(super) fn stored(cluster: &mut Cluster, asked: &Asked<'_>) -> Result<Groups, ClientError> {
    Ok(describe(cluster, asked)?.iter().map(|found| (found.group_id.clone(), group_of(found, &BTreeMap::new()))).collect())
}

/// The state from which the groups continue in a copy.
pub(super) fn to_copy(cluster: &mut Cluster, asked: &Asked<'_>) -> Result<Groups, ClientError> {
    let mut described = describe(cluster, asked)?;
    let mut logs = BTreeMap::new();
    let by_lag = described.iter().filter(|group| !group.tells_finished).flat_map(started_partitions);
    let by_lag = Vec::from_iter(by_lag.into_iter().collect::<BTreeSet<_>>());
    if !by_lag.is_empty() {
        let ends_before = offsets(cluster, &by_lag, LATEST)?;
        described = describe(cluster, asked)?;
        let ends_after = offsets(cluster, &by_lag, LATEST)?;
        let starts_after = offsets(cluster, &by_lag, EARLIEST)?;
        logs.extend(ends_before.into_iter().filter_map(|(partition, end_before)| {
            let log = Surroundings { end_before, end_after: *ends_after.get(&partition)?, start_after: *starts_after.get(&partition)? };
            Some((partition, log))
        }));
    }
    let names: BTreeSet<_> = described.iter().flat_map(|group| &group.topics).map(|topic| topic.name.clone()).collect();
    let existing = topics::existing(cluster, &Vec::from_iter(names))?;
    let counts: BTreeMap<_, _> = existing.into_iter().map(|topic| (topic.name, topic.partitions.len() as i32)).collect();
    let complete = |found: &GroupOffsets| {
        let mut group = group_of(found, &logs);
        add_unstarted(&mut group, found, &counts);
        (found.group_id.clone(), group)
    };
    Ok(described.iter().map(complete).collect())
}

/// Fits the share groups of a backup to its logs. `ends_of` gives the end offsets of a topic's partitions.
pub(crate) fn fit(groups: &mut Groups, ends_of: impl Fn(&str) -> Vec<i64>) {
    for (topic, offsets) in groups.values_mut().filter(|group| group.is_share).flat_map(|group| &mut group.topics) {
        for (index, end) in (0..).zip(ends_of(topic)) {
            let at = offsets.entry(index).or_insert_with(unstarted);
            at.finished.cut_at(end);
            if at.offset >= end {
                at.finished = Finished::NONE;
            }
        }
    }
}

/// A sentence for each share group that gets finished jobs again once these offsets are written to the target.
pub(crate) fn warnings(groups: &Groups) -> Vec<String> {
    let repeats = groups.iter().filter(|(_, group)| group.is_share).map(|(name, group)| {
        let mut sum = Repeats::default();
        group.offsets().for_each(|at| sum.add(at.finished.repeats()));
        (name.as_str(), sum)
    });
    sentences(repeats)
}

/// The warnings for these share groups. The last one sums up those beyond [`WARNINGS_MAX`].
pub(crate) fn sentences<'a>(groups: impl Iterator<Item = (&'a str, Repeats)>) -> Vec<String> {
    let mut affected = groups.filter(|(_, repeats)| *repeats != Repeats::default());
    let mut lines = Vec::from_iter(affected.by_ref().take(WARNINGS_MAX).filter_map(|(name, repeats)| repeats.warning(name)));
    let mut rest = Repeats::default();
    let further = affected.inspect(|(_, repeats)| rest.add(*repeats)).count();
    if further > 0 {
        let more = if rest.may_be_more { ", and may get more, whose number cannot be determined" } else { "" };
        lines.push(format!("{further} further share groups will get {} finished jobs again{more}", rest.count));
    }
    lines
}

/// Sets these start offsets in one request.
pub(super) fn write(cluster: &mut Cluster, name: &str, group: &Group) -> Result<(), ClientError> {
    let check = |code| ClientError::check(code, None, || format!("cannot set the offsets of group '{name}'"));
    let topics = group.topics.iter().map(|(topic, offsets)| {
        let partitions = offsets.iter().map(|(index, at)| altered(*index, at)).collect();
        AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(topic)).with_partitions(partitions)
    });
    let request = AlterShareGroupOffsetsRequest::default().with_group_id(GroupId(text(name))).with_topics(topics.collect());
    cluster.retry(|cluster| {
        let answer = cluster.call(&To::Coordinator(name.to_owned()), |_| request.clone())?;
        check(answer.error_code)?;
        answer.responses.iter().flat_map(|topic| &topic.partitions).try_for_each(|p| check(p.error_code))
    })
}

fn altered(index: i32, at: &Offset) -> AlterShareGroupOffsetsRequestPartition {
    let mut partition = AlterShareGroupOffsetsRequestPartition::default().with_partition_index(index).with_start_offset(at.offset);
    let ranges = Vec::from_iter(at.finished.kept().iter().map(|range| FinishedRange { first: range.start, end: range.end }));
    if !ranges.is_empty() {
        partition.unknown_tagged_fields.insert(FINISHED_TAG, ranges.encoded(0).into());
    }
    partition
}

/// The groups with their wanted topics.
fn describe(cluster: &mut Cluster, asked: &Asked<'_>) -> Result<Vec<GroupOffsets>, ClientError> {
    let groups = asked.names.iter().map(|name| AskedGroup { group_id: name.to_string(), topics: None, wants_finished: true }).collect();
    let mut described = cluster.call(&asked.coordinator, |_| Own(DescribeShareGroupOffsetsRequest { groups }))?.0.groups;
    for group in &mut described {
        check_read(group.error.code(), &group.group_id)?;
        group.topics.retain(|topic| (asked.is_wanted)(&topic.name));
        group.topics.iter().flat_map(|topic| &topic.partitions).try_for_each(|p| check_read(p.error.code(), &group.group_id))?;
    }
    Ok(described)
}

fn started_partitions(group: &GroupOffsets) -> impl Iterator<Item = Partition> {
    let topics = group.topics.iter();
    topics.flat_map(|topic| topic.partitions.iter().filter(|p| p.start_offset >= 0).map(|p| (topic.name.clone(), p.partition)))
}

fn group_of(found: &GroupOffsets, logs: &BTreeMap<Partition, Surroundings>) -> Group {
    let mut group = Group { is_share: true, ..Group::default() };
    for topic in &found.topics {
        for p in topic.partitions.iter().filter(|p| p.start_offset >= 0) {
            let QueuePosition { start, finished } = position_of(p, found.tells_finished, logs.get(&(topic.name.clone(), p.partition)));
            group.topics.entry(topic.name.clone()).or_default().insert(p.partition, Offset::of_queue(start, finished));
        }
    }
    group
}

fn position_of(p: &PartitionOffset, tells_finished: bool, log: Option<&Surroundings>) -> QueuePosition {
    let ranges = p.finished.iter().map(|range| range.first..range.end);
    match log {
        _ if tells_finished => QueuePosition { start: p.start_offset, finished: Finished::Ranges(ranges.collect()) },
        Some(log) => QueuePosition::by_lag(p.start_offset, p.lag, *log),
        None => QueuePosition { start: p.start_offset, finished: Finished::Unknown },
    }
}

/// Lets the partitions without state in a group's topics start at their first record. In the copy, `share.auto.offset.reset` would be
/// applied anew and at a later time, and could skip their jobs.
fn add_unstarted(group: &mut Group, found: &GroupOffsets, counts: &BTreeMap<String, i32>) {
    for topic in &found.topics {
        for index in 0..counts.get(&topic.name).copied().unwrap_or(0) {
            group.topics.entry(topic.name.clone()).or_default().entry(index).or_insert_with(unstarted);
        }
    }
}

/// A start offset below the log start stands for the first record.
fn unstarted() -> Offset {
    Offset::of_queue(0, Finished::NONE)
}

fn offsets(cluster: &mut Cluster, partitions: &[Partition], time: i64) -> Result<Offsets, ClientError> {
    topics::offsets(cluster, partitions, time, false).map_err(|error| match error {
        // The next try does not list a topic that was deleted meanwhile.
        ClientError::NoTopic { topic } => {
            ClientError::kafka(ErrorCode::RequestTimedOut.code(), Some("it was deleted"), format!("topic '{topic}'"))
        }
        error => error,
    })
}

#[cfg(test)]
mod tests {
    use coreline_wire::message::describe_share_group_offsets::TopicOffsets;

    use super::*;

    /// The start offsets to copy of a topic with four partitions, of which the group lists the first ones.
    fn starts(listed: &[i64]) -> Vec<Option<i64>> {
        let partition =
            |(partition, start_offset): (i32, &i64)| PartitionOffset { partition, start_offset: *start_offset, ..Default::default() };
        let topic = TopicOffsets { name: "t".into(), partitions: (0..).zip(listed).map(partition).collect(), ..Default::default() };
        let found = GroupOffsets { topics: vec![topic], ..Default::default() };
        let mut group = group_of(&found, &BTreeMap::new());
        add_unstarted(&mut group, &found, &[("t".into(), 4)].into());
        (0..4).map(|index| group.get("t", index).map(|at| at.offset)).collect()
    }

    #[test]
    fn a_partition_without_state_starts_at_its_first_record() {
        assert_eq!(starts(&[7, -1]), [Some(7), Some(0), Some(0), Some(0)]);
        assert_eq!(starts(&[-1, -1, -1]), [Some(0); 4]);
    }

    #[test]
    fn the_queue_of_a_released_backup_gets_its_missing_partitions_and_admits_what_it_lacks() {
        let stored = r#"{"q": {"is_share": true, "topics": {"t": {
            "0": {"offset": 9, "leader_epoch": -1, "metadata": ""}, "1": {"offset": 2, "leader_epoch": -1, "metadata": ""}}}}}"#;
        let mut groups: Groups = serde_json::from_str(stored).unwrap();
        fit(&mut groups, |_| vec![9, 5, 3]);
        let expected = [Offset::of_queue(9, Finished::NONE), Offset::of_queue(2, Finished::Unknown), Offset::of_queue(0, Finished::NONE)];
        assert!(groups["q"].offsets().eq(&expected));
    }

    #[test]
    fn many_warnings_are_summed_up() {
        let lines = sentences((0..WARNINGS_MAX + 3).map(|_| ("q", Repeats { count: 2, may_be_more: false })));
        assert_eq!(lines[0], "share group 'q' will get 2 finished jobs again");
        assert_eq!(lines[WARNINGS_MAX..], ["3 further share groups will get 6 finished jobs again"]);
    }
}
