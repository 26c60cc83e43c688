//! `Report`: the new offsets of a shrink's partitions and what each group reads twice, as a table or as JSON.

use serde::Serialize;

use super::plan::Moved;
use super::{GroupOffsets, Plan};
use crate::failure::Failure;
use crate::out::{Out, Row, harmless};
use crate::transfer::groups::queues;

#[derive(Default, Serialize)]
pub(super) struct Report {
    partitions: Vec<PartitionRow>,
    groups: Vec<GroupRow>,
}

#[derive(Serialize)]
struct PartitionRow {
    partition: i64,
    start: i64,
    end: i64,
    new_partition: i64,
    new_start: i64,
    new_end: i64,
}

impl Row for PartitionRow {
    const HEAD: &'static [&'static str] = &["PARTITION", "START", "END", "NEW-PARTITION", "NEW-START", "NEW-END"];

    fn cells(&self) -> Vec<String> {
        [self.partition, self.start, self.end, self.new_partition, self.new_start, self.new_end].map(|number| number.to_string()).into()
    }
}

#[derive(Serialize)]
struct GroupRow {
    group: String,
    new_lag: i64,
    read_twice: i64,
    /// An earlier release has not told all jobs that a share group has finished.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    may_be_more: bool,
}

impl Row for GroupRow {
    const HEAD: &'static [&'static str] = &["GROUP", "NEW-LAG", "READ-TWICE"];

    fn cells(&self) -> Vec<String> {
        let more = if self.may_be_more { " or more" } else { "" };
        vec![self.group.clone(), self.new_lag.to_string(), format!("{}{more}", self.read_twice)]
    }
}

/// `can_keep` says whether the cluster takes the finished jobs of share groups.
pub(super) fn print(out: &mut Out, plan: &Plan, groups: &[GroupOffsets], can_keep: bool) -> Result<(), Failure> {
    let partitions = (0..).zip(&plan.sources).map(|(partition, source)| PartitionRow {
        partition,
        start: source.start,
        end: source.end,
        new_partition: partition % plan.to as i64,
        new_start: source.start + source.shift,
        new_end: source.end + source.shift,
    });
    let moved = groups.iter().map(|group| plan.move_group(group));
    let moved = Vec::from_iter(moved.map(|moved| if can_keep { moved } else { moved.without_ranges() }));
    let repeats = moved.iter().filter(|moved| moved.group.is_share).map(|moved| (moved.group.name.as_str(), moved.twice));
    queues::sentences(repeats).iter().for_each(|warning| note!("warning: {}", harmless(warning)));
    let row =
        |Moved { group, lag, twice }| GroupRow { group: group.name, new_lag: lag, read_twice: twice.count, may_be_more: twice.may_be_more };
    let report = Report { partitions: partitions.collect(), groups: moved.into_iter().map(row).collect() };
    if out.json {
        out.value(&report)?;
    } else {
        out.table(&report.partitions)?;
        if !report.groups.is_empty() {
            out.line("")?;
            out.table(&report.groups)?;
        }
    }
    out.flush()
}
