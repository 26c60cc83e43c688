//! Finds before the copy what would stop it later: groups whose offsets the target refuses, and copies that the source cannot continue.

use super::named;
use super::survey::{Clusters, Survey, offsets, partitions, start_over};
use super::track::lost_records;
use super::trouble::{Outcome, Place};
use crate::client::groups::Listed;
use crate::client::metadata::Metadata;
use crate::client::offsets::{EARLIEST, LATEST};
use crate::config::rows::{self, Resource};
use crate::transfer::groups::{self, Group, Groups};

const METADATA_LIMIT: &str = "offset.metadata.max.bytes";

/// A sentence for each of the source's groups that the target would refuse.
pub(super) fn of_groups(clusters: &mut Clusters, survey: &Survey, wanted: &Groups) -> Outcome<Vec<String>> {
    let target = &mut clusters.target;
    let mut listed = target.list_groups().on_target()?;
    listed.retain(|listed| wanted.contains_key(&listed.group));
    let stored = if listed.is_empty() { Groups::new() } else { groups::stored(target, |_| true).on_target()? };
    let of_listed = |listed: &Listed| conflict(&wanted[&listed.group], listed, stored.get(&listed.group), |topic| survey.copies(topic));
    let mut found = Vec::from_iter(listed.iter().filter_map(of_listed));

    let Some(broker) = survey.target.brokers.first().filter(|_| !wanted.is_empty()) else { return Ok(found) };
    let rows = rows::describe(target, &Resource::Broker(broker.id), Some(&[METADATA_LIMIT.to_owned()])).on_target()?;
    let limit = rows.iter().find_map(|row| row.value.as_ref()?.parse::<usize>().ok()).unwrap_or(usize::MAX);
    for (name, group) in wanted {
        // Brokers count UTF-16 units, as Java does.
        let lengths = group.offsets().map(|at| at.metadata.encode_utf16().count());
        if let Some(longest) = lengths.max().filter(|longest| *longest > limit) {
            found.push(format!(
                "group '{name}' has committed metadata of {longest} characters; raise the target's {METADATA_LIMIT} from {limit}"
            ));
        }
    }
    Ok(found)
}

/// A sentence for each partition whose copy ends where the source has no records any more.
pub(super) fn of_copies(clusters: &mut Clusters, survey: &Survey) -> Outcome<Vec<String>> {
    let mut begun = partitions(&survey.copied);
    // A partition without a leader is waited for by the copy, which then makes the same check.
    begun.retain(|(topic, index)| {
        let has_leader = |of: &Metadata| {
            of.topic(topic).and_then(|topic| topic.partitions.get(*index as usize)).is_some_and(|partition| partition.leader >= 0)
        };
        survey.closed.contains_key(topic) && has_leader(&survey.source) && has_leader(&survey.target)
    });
    // In this order, a command that is still copying can make no partition seem overtaken or truncated.
    let starts = offsets(&mut clusters.source, &begun, EARLIEST, false).on_source()?;
    let copied = offsets(&mut clusters.target, &begun, LATEST, false).on_target()?;
    let ends = offsets(&mut clusters.source, &begun, LATEST, false).on_source()?;
    let stopped = begun.iter().filter(|partition| copied[*partition] > 0).filter_map(|partition| {
        let why = lost_records(copied[partition], starts[partition]..ends[partition])?;
        Some(format!("{} is stopped: {why}; {}", named(partition), start_over(&partition.0)))
    });
    Ok(stopped.collect())
}

pub(super) fn has_members(listed: &Listed) -> bool {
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
