//! The gap that a takeover leaves in the offsets of each partition.
//!
//! The lost site may have given the next offsets to records that never came here. A reader that has them, and keeps its offsets without
//! their leader epochs, would skip as many new records. So the new ones begin far beyond.

use std::collections::BTreeMap;
use std::ops::Range;

use coreline_client::batches::RESPONSE_BYTES;
use coreline_client::{ClientError, Cluster, Partition, named};
use coreline_text::visible::harmless;
use coreline_wire::message::gaps::Gaps;
use coreline_wire::message::import::{ClosedTopic, Part, Run};
use coreline_wire::record::retain;
use coreline_wire::{ErrorCode, TopicPartition};

use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::groups::{self, Groups};
use crate::import::{Importer, PARTITIONS_AT_ONCE};
use crate::migrate::mirror::Logs;
use crate::migrate::survey::LATER_EPOCHS;
use crate::some_of;

/// One batch spans the gap, and counts its offsets in 31 bits.
const OFFSETS_MAX: i32 = 2_000_000_000;

/// The offsets of each partition's gap.
pub(super) type Left = BTreeMap<Partition, Range<i64>>;

/// Timestamps do not tell a rate, because producers choose them. So all offsets that a partition has used are taken to be those of one
/// minute, and the gap has ten times as many for each minute that may be lost. `lost_ms` is `None` if the copy has never caught up.
fn size(used: i64, lost_ms: Option<i64>) -> i32 {
    let of_a_minute = used.saturating_mul(10).max(Gaps::OFFSETS_MIN);
    let offsets = lost_ms.map_or(i64::MAX, |ms| of_a_minute.saturating_mul(ms.max(0) / 60_000 + 1));
    i32::try_from(offsets).unwrap_or(OFFSETS_MAX).min(OFFSETS_MAX)
}

/// Ends each of the `logs` with a gap, unless an earlier run of this takeover has, and brings them up to date.
pub(super) fn leave(standby: &mut Cluster, run: Run, copies: &[ClosedTopic], logs: &mut Logs, lost_ms: Option<i64>) -> Outcome<Left> {
    let copies_by_name = BTreeMap::from_iter(copies.iter().map(|copy| (copy.name.as_str(), copy)));
    let of_copy = |(name, index): &Partition| {
        let copy = copies_by_name[name.as_str()];
        (TopicPartition { topic: copy.id, partition: *index }, copy.leaders[*index as usize].1)
    };
    let known = Vec::from_iter(logs.iter().filter_map(|(partition, log)| Some((partition.clone(), (*log)?))));
    // A gap in an epoch of the source is that of an earlier takeover.
    let own = known.iter().filter(|(partition, log)| log.end > log.start && of_copy(partition).1 - log.last_epoch < LATER_EPOCHS / 2);
    let own = BTreeMap::from_iter(own.map(|(partition, log)| (partition.clone(), log.end - 1)));
    let last = standby.retry(|standby| standby.first_batches(own.clone(), RESPONSE_BYTES)).on_target()?;
    let mut left: Left = last
        .into_iter()
        .filter(|(_, last)| last.is_gap())
        .map(|(partition, last)| (partition, last.base_offset..last.next_offset()))
        .collect();
    let earlier = standby.gaps(copies_by_name.keys().copied().collect()).on_target()?;
    let mut due = Vec::new();
    for (partition, log) in known.into_iter().filter(|(partition, _)| !left.contains_key(partition)) {
        let (address, leader_epoch) = of_copy(&partition);
        let offsets = size(earlier.get(&partition).copied().unwrap_or_default().count_beside(0..log.end), lost_ms);
        // In an epoch that the old site never had, so that its rejoin and its consumers find the fork.
        let batches = retain::gap(log.end, offsets, log.last_epoch.max(leader_epoch - 1)).into();
        let part = Part { partition: address, expected_end: Some(log.end), batches, ..Part::default() };
        due.push((partition, log.end..log.end.saturating_add(offsets.into()), part));
    }
    let (mut importer, mut without) = (Importer::knowing(run, copies), Vec::new());
    for some in due.chunks(PARTITIONS_AT_ONCE) {
        let parts = Vec::from_iter(some.iter().map(|(.., part)| part.clone()));
        let append = |standby: &mut Cluster| -> Result<Vec<_>, ClientError> {
            let results = importer.append_once(standby, &parts)?.into_iter().zip(some);
            let states = results.map(|(result, (partition, ..))| match result {
                Ok(log) => Ok(Some(log)),
                // It takes no records either, and must not keep the others closed.
                Err(refusal) if matches!(refusal.code, ErrorCode::NotEnoughReplicas | ErrorCode::KafkaStorageError) => Ok(None),
                Err(refusal) => Err(ClientError::kafka(refusal.code.code(), Some(&refusal.message), named(partition))),
            });
            states.collect()
        };
        for ((partition, gap, _), log) in some.iter().zip(standby.retry(append).on_target()?) {
            match log {
                // An earlier try may have appended it.
                Some(log) if log.end == gap.end => {
                    left.insert(partition.clone(), gap.clone());
                    logs.insert(partition.clone(), Some(log));
                }
                Some(_) => return Err(Trouble::failed(format!("{} has changed meanwhile; run this again", named(partition)))),
                None => without.push(&partition.0),
            }
        }
    }
    without.dedup();
    if !without.is_empty() {
        let why = "these topics have partitions that take no records now, and may give offsets of lost records to new ones";
        note!("warning: {why}: {}", harmless(&some_of(&without)));
    }
    Ok(left)
}

/// Moves the groups that have read all records behind the gaps, so that no tool shows a lag for them.
pub(super) fn pass(groups: &mut Groups, left: &Left) {
    groups::retain(groups, |_, topic, index, at| {
        if let Some(gap) = left.get(&(topic.to_owned(), index)) {
            at.finished.cut_at(gap.start);
            if at.offset >= gap.start {
                (at.offset, at.leader_epoch) = (gap.end, -1);
            }
        }
        true
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::finished_jobs::Finished;
    use crate::groups::{Group, Offset};

    #[test]
    fn a_gap_grows_with_the_partition_and_with_the_time_that_is_lost() {
        let sizes = [(0, Some(-5)), (100, Some(59_000)), (100, Some(60_000)), (500_000, Some(1)), (i64::MAX, Some(1)), (0, None)];
        assert_eq!(
            sizes.map(|(used, lost_ms)| size(used, lost_ms)),
            [1_000_000, 1_000_000, 2_000_000, 5_000_000, OFFSETS_MAX, OFFSETS_MAX]
        );
    }

    #[test]
    fn only_a_group_that_has_read_all_passes_the_gap() {
        let finished = |ends: [i64; 2]| Finished::Ranges(vec![90..92, ends[0]..ends[1]]);
        let group = |at: Offset| Group { is_share: false, topics: [("t".to_owned(), [(0, at)].into())].into() };
        let before =
            [Offset::committed(99, 3, "a".into()), Offset::committed(100, 3, "b".into()), Offset::of_queue(80, finished([95, 120]))];
        let after =
            [Offset::committed(99, 3, "a".into()), Offset::committed(500, -1, "b".into()), Offset::of_queue(80, finished([95, 100]))];
        let [mut before, after] = [before, after].map(|all| Groups::from_iter((0..).map(|name: i32| name.to_string()).zip(all.map(group))));
        pass(&mut before, &[(("t".to_owned(), 0), 100..500)].into());
        assert_eq!(before, after);
    }
}
