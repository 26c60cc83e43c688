//! Finds before the copy what would stop it later: groups whose offsets the target refuses, and copies that the source cannot continue.

use std::collections::BTreeMap;
use std::time::Duration;

use coreline_client::batches::Position;
use coreline_client::groups::Listed;
use coreline_client::metadata::Metadata;
use coreline_client::offsets::{EARLIEST, LATEST};
use coreline_client::{ClientError, Cluster, Partition, named};
use coreline_wire::ErrorCode;

use super::survey::{Survey, start_over};
use crate::AT_ONCE;
use crate::copy::clusters::Clusters;
use crate::copy::track::{lost_records, old_format};
use crate::copy::trouble::{OnSide, Outcome};
use crate::groups::{self, Group, Groups, METADATA_LIMIT, queues};
use crate::topics::{Offsets, offsets, partitions};

/// Of a fetch that only looks at the first batches.
const SAMPLE_BYTES: usize = 256 << 10;

/// A sentence for each of the source's groups that the target would refuse.
pub(crate) fn of_groups(clusters: &mut Clusters, survey: &Survey, wanted: &Groups) -> Outcome<Vec<String>> {
    let target = &mut clusters.target;
    let mut listed = target.list_groups().on_target()?;
    listed.retain(|listed| wanted.contains_key(&listed.group));
    let stored = if listed.is_empty() { Groups::new() } else { groups::stored(target, |_| true).on_target()? };
    let of_listed = |listed: &Listed| conflict(&wanted[&listed.group], listed, stored.get(&listed.group), |topic| survey.copies(topic));
    let mut found = Vec::from_iter(listed.iter().filter_map(of_listed));

    if let Some((name, _)) = wanted.iter().find(|(_, group)| group.is_share)
        && !queues::are_offered(target).on_target()?
    {
        found.push(format!("group '{name}' is a share group, and the target has none; turn on its feature share.version"));
    }

    let limit = if wanted.is_empty() { usize::MAX } else { groups::metadata_limit(target).on_target()?.0 };
    for (name, group) in wanted {
        let longest = groups::longest_metadata(group.offsets());
        if longest > limit {
            found.push(format!(
                "group '{name}' has committed metadata of {longest} characters; raise the target's {METADATA_LIMIT} from {limit}"
            ));
        }
    }
    Ok(found)
}

/// A sentence for each partition whose copy cannot go on: the source has no records there any more, or has them in an old format.
pub(crate) fn of_copies(clusters: &mut Clusters, survey: &Survey) -> Outcome<Vec<String>> {
    let has_leader = |of: &Metadata, (topic, index): &Partition| {
        of.topic(topic).and_then(|topic| topic.partitions.get(*index as usize)).is_some_and(|partition| partition.leader >= 0)
    };
    let is_begun = |partition: &Partition| survey.closed.get(&partition.0).is_some_and(|copy| (partition.1 as usize) < copy.leaders.len());
    let mut led = partitions(&survey.copied);
    // A partition without a leader is waited for by the copy, which then makes the same checks.
    led.retain(|partition| has_leader(&survey.source, partition) && (!is_begun(partition) || has_leader(&survey.target, partition)));
    let begun = Vec::from_iter(led.iter().filter(|partition| is_begun(partition)).cloned());
    // In this order, a command that is still copying can make no partition seem overtaken or truncated.
    let starts = offsets(&mut clusters.source, &led, EARLIEST, false).on_source()?;
    let copied = offsets(&mut clusters.target, &begun, LATEST, false).on_target()?;
    let ends = offsets(&mut clusters.source, &led, LATEST, false).on_source()?;
    let mut stopped = Vec::new();
    let mut next = Offsets::new();
    for partition in &led {
        let offset = copied.get(partition).copied().filter(|end| *end > 0).unwrap_or(starts[partition]);
        match lost_records(offset, starts[partition]..ends[partition]) {
            Some(why) => stopped.push(format!("{} is stopped: {why}; {}", named(partition), start_over(&partition.0))),
            None if offset < ends[partition] => _ = next.insert(partition.clone(), offset),
            None => {}
        }
    }
    // Old formats are the oldest records of a log, or the newest after a downgrade of its format. Only a copy reads all between them.
    let mut last: Offsets = next.keys().map(|partition| (partition.clone(), ends[partition] - 1)).collect();
    for partition in in_old_format(clusters, &next)? {
        stopped.push(format!("{} cannot be copied: {}", named(&partition), old_format(next[&partition])));
        last.remove(&partition);
    }
    last.retain(|partition, offset| *offset > next[partition]);
    for partition in in_old_format(clusters, &last)? {
        stopped.push(format!("{} cannot be copied: {}", named(&partition), old_format(last[&partition])));
    }
    Ok(stopped)
}

/// The partitions whose batch at this offset has message format 0 or 1.
fn in_old_format(clusters: &mut Clusters, next: &Offsets) -> Outcome<Vec<Partition>> {
    let mut found = Vec::new();
    for some in Vec::from_iter(next.keys().cloned()).chunks(AT_ONCE) {
        let mut left = some.to_vec();
        while !left.is_empty() {
            clusters.go_on()?;
            let answered = clusters.source.retry(|source| first_batches(source, &left, next)).on_source()?;
            left.retain(|partition| !answered.contains_key(partition));
            let old = answered.into_iter().filter(|(_, error)| *error == ErrorCode::UnsupportedForMessageFormat);
            found.extend(old.map(|(partition, _)| partition));
        }
    }
    Ok(found)
}

/// One fetch from each leader. Returns the error codes of the partitions that had their turn, which the first of each leader always has.
fn first_batches(source: &mut Cluster, partitions: &[Partition], next: &Offsets) -> Result<BTreeMap<Partition, ErrorCode>, ClientError> {
    let mut answered = BTreeMap::new();
    for (node, led) in source.by_leader(partitions)? {
        answered.extend(led.first().map(|first| (first.clone(), ErrorCode::None)));
        let positions = led.iter().map(|partition| Position::new(partition.clone(), next[partition])).collect();
        let asked = source.ask_batches(node, positions, SAMPLE_BYTES, Duration::ZERO)?;
        let (chunks, ()) = source.take_batches(asked, |_| ())?;
        answered.extend(chunks.into_iter().filter(|chunk| !chunk.is_unanswered()).map(|chunk| (chunk.partition, chunk.error)));
    }
    Ok(answered)
}

pub(crate) fn has_members(listed: &Listed) -> bool {
    !["empty", "dead"].contains(&listed.state.to_ascii_lowercase().as_str())
}

/// Why the target's group of the same name takes none of these offsets. `stored` are its own.
fn conflict(wanted: &Group, listed: &Listed, stored: Option<&Group>, is_copied: impl Fn(&str) -> bool) -> Option<String> {
    let name = &listed.group;
    if wanted.is_share != (listed.kind == "share") {
        // The source has made the group anew with another type. The copy of the old one is deleted.
        let is_old_copy = !has_members(listed) && stored.is_some_and(|group| group.topics.keys().all(|topic| is_copied(topic)));
        let [there, here] = if wanted.is_share { ["share", "consumer"] } else { ["consumer", "share"] };
        let next = "delete the one that is not needed, or leave its topics out with --exclude";
        return (!is_old_copy).then(|| format!("group '{name}' is a {there} group on the source and a {here} group on the target; {next}"));
    }
    let is_stored =
        |topic: &str, index: i32, offset: i64| stored.and_then(|group| group.get(topic, index)).is_some_and(|at| at.offset == offset);
    let is_copied = wanted.topics.iter().all(|(topic, offsets)| offsets.iter().all(|(index, at)| is_stored(topic, *index, at.offset)));
    // A consumer group takes offsets of closed topics while it has members.
    let is_busy = wanted.is_share && has_members(listed) && !is_copied;
    is_busy.then(|| format!("share group '{name}' has members on the target, so its start offsets cannot be set; stop them for this wave"))
}
