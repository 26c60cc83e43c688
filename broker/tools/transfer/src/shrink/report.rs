//! `Report`: the new offsets of a shrink's partitions and what each group reads twice.

use coreline_text::visible::harmless;
use serde::Serialize;

use super::plan::Moved;
use super::{GroupOffsets, Plan};
use crate::groups::queues;

/// Where a shrink puts records and groups.
#[derive(Debug, Default, Serialize)]
#[allow(missing_docs)] // The manual has the fields.
pub struct Report {
    pub partitions: Vec<PartitionRow>,
    pub groups: Vec<GroupRow>,
}

/// An old partition, and its offsets in the new one.
#[derive(Debug, Serialize)]
#[allow(missing_docs)] // The manual has the fields.
pub struct PartitionRow {
    pub partition: i64,
    pub start: i64,
    pub end: i64,
    pub new_partition: i64,
    pub new_start: i64,
    pub new_end: i64,
}

/// A group after the shrink.
#[derive(Debug, Serialize)]
#[allow(missing_docs)] // The manual has the fields.
pub struct GroupRow {
    pub group: String,
    pub new_lag: i64,
    pub read_twice: i64,
    /// An earlier release has not told all jobs that a share group has finished.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_more: bool,
}

impl Report {
    pub(super) fn of(plan: &Plan, groups: &[GroupOffsets]) -> Report {
        let partitions = (0..).zip(&plan.sources).map(|(partition, source)| PartitionRow {
            partition,
            start: source.start,
            end: source.end,
            new_partition: partition % plan.to as i64,
            new_start: source.start + source.shift,
            new_end: source.end + source.shift,
        });
        let moved = Vec::from_iter(groups.iter().map(|group| plan.move_group(group)));
        let repeats = moved.iter().filter(|moved| moved.group.is_share).map(|moved| (moved.group.name.as_str(), moved.twice));
        queues::sentences(repeats).iter().for_each(|warning| note!("warning: {}", harmless(warning)));
        let row = |Moved { group, lag, twice }| GroupRow {
            group: group.name,
            new_lag: lag,
            read_twice: twice.count,
            may_be_more: twice.may_be_more,
        };
        Report { partitions: partitions.collect(), groups: moved.into_iter().map(row).collect() }
    }
}
