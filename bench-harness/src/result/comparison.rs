//! `CompareResult`: the result of a comparison, with its blocks, rows, levels and warm-ups.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::conclusion::Conclusion;
use super::disk::DiskProbes;
use super::figures::is_percentile;
use super::validity::is_late;
use super::{Metric, TargetInfo};
use crate::stages::Pauses;
use crate::stats::gate::Gate;
use crate::stats::latency::Latency;
use crate::stats::{Better, Ratio, Winner};

/// A finished comparison.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CompareResult {
    /// Version of this schema.
    pub schema: u32,
    /// Version of the harness.
    pub tool_version: String,
    /// Name of the scenario.
    pub scenario: String,
    /// Its title.
    pub title: String,
    /// Every key with its value.
    pub settings: BTreeMap<String, String>,
    /// What the command line changed.
    pub overrides: BTreeMap<String, String>,
    /// Durability of an acknowledgement; each server's flush policy is in its settings.
    pub durability: String,
    /// A.
    pub a: TargetInfo,
    /// B.
    pub b: TargetInfo,
    /// The text of `--objective`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objective: Option<String>,
    /// Whether A and B met it under the scenario's load; `None` if each block searched for the highest rate instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answers: Option<[Answer; 2]>,
    /// With several factors of `--scale`: the highest up to which A and B met it. `answers` are then those of the lowest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub headroom: Option<[Option<f64>; 2]>,
    /// The answer in one sentence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    /// The outcome of `--fail-if-worse`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gate: Option<Gate>,
    /// Each stream over time; empty if the blocks had different loads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub streams: Vec<Course>,
    /// The servers ran during all blocks.
    pub kept: bool,
    /// The warm-up of kept servers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warm_up: Vec<WarmUp>,
    /// Seed of the bootstrap.
    pub seed: u64,
    /// True if it was interrupted.
    pub interrupted: bool,
    /// Why it ended early, if a target failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<String>,
    /// Why it is invalid.
    pub complaints: Vec<String>,
    /// Further notes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Capacity of both targets and the loads; `None` without levels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub levels: Option<Levels>,
    /// The blocks that measured the capacity, in order; they do not count otherwise.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub capacity_blocks: Vec<Measured>,
    /// Ratios, in the order of a report.
    pub rows: Vec<Row>,
    /// Latency of all blocks of A and of B; with levels each level has its own.
    pub latency: BTreeMap<Metric, [Latency; 2]>,
    /// Stages of a Coreline in its last block: side and report.
    pub stages: Vec<(Side, serde_json::Value)>,
    /// Every block that counts, in order.
    pub blocks: Vec<Measured>,
    /// Blocks that were measured again, in order.
    #[serde(default)]
    pub repeated: Vec<Measured>,
    /// The first 16 digits of the SHA-256 of this program's executable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tool_sha256: Option<String>,
    /// Fingerprint of the host.
    pub host: serde_json::Value,
    /// Disk probe before and after.
    pub disk: Option<DiskProbes>,
}

/// What the blocks of one side say about an objective.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Answer {
    /// Of the records of all blocks together.
    pub conclusion: Conclusion,
    /// Its blocks, noise pairs included.
    pub blocks: u32,
    /// Those that missed it alone.
    pub blocks_missed: u32,
}

/// One stream on both sides.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Course {
    /// Its name; empty in a scenario without named streams.
    pub stream: String,
    /// Its load in one line.
    pub title: String,
    /// What its producers ask for.
    pub durability: String,
    /// What its topics promise on A and on B, as a target has it.
    pub promise: [BTreeMap<String, String>; 2],
    /// The latency of its records on A and on B; empty for the only stream.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub latency: BTreeMap<Metric, [Latency; 2]>,
    /// The measured phase on A and on B.
    pub moments: [Vec<Moment>; 2],
}

/// The same seconds of all blocks of a side.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Moment {
    /// Seconds from the start of the measured phase.
    pub at_s: u32,
    /// The rate at which records were due.
    pub records_per_s: f64,
    /// Their p50 and p99 until they were acknowledged, however few they are.
    pub produce_ns: Option<[u64; 2]>,
    /// The same until they were received.
    pub e2e_ns: Option<[u64; 2]>,
}

impl CompareResult {
    /// Whether each block searched for the highest rate that meets the objective.
    pub(crate) fn is_search(&self) -> bool {
        self.objective.is_some() && self.answers.is_none()
    }

    /// Whether it may be quoted.
    pub(crate) fn is_valid(&self) -> bool {
        self.complaints.is_empty() && !self.interrupted
    }

    /// A and B.
    pub(crate) fn sides(&self) -> [(Side, &TargetInfo); 2] {
        [(Side::A, &self.a), (Side::B, &self.b)]
    }

    /// The blocks in which a server made no progress or the load generator was late: a line for each reason.
    pub fn remarks(&self) -> Vec<String> {
        remarks(self.blocks.iter().chain(&self.repeated))
    }
}

fn remarks<'a>(blocks: impl Iterator<Item = &'a Measured>) -> Vec<String> {
    let mut all: BTreeMap<String, Vec<(Block, usize)>> = BTreeMap::new();
    for (why, block) in blocks.filter_map(|measured| Some((measured.remark()?, measured.block))) {
        let known = all.entry(why).or_default();
        match known.iter_mut().find(|(one, _)| *one == block) {
            Some((_, count)) => *count += 1,
            None => known.push((block, 1)),
        }
    }
    let name = |(block, count): &(Block, usize)| if *count == 1 { block.to_string() } else { format!("{block} ({count} times)") };
    all.iter().map(|(why, blocks)| format!("{why}: {}", blocks.iter().map(name).collect::<Vec<_>>().join("; "))).collect()
}

/// One block: its figures without the time line.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Measured {
    /// The block.
    pub block: Block,
    /// Figures by name and unit.
    pub figures: BTreeMap<String, f64>,
    /// Whether the run is valid.
    pub verdict: crate::result::Validity,
    /// Errors by kind.
    pub errors: BTreeMap<String, u64>,
    /// When it started, milliseconds since 1970.
    pub started_unix_ms: i64,
    /// CPU seconds stolen by the hypervisor during the measured phase.
    pub steal_s: Option<f64>,
    /// Seconds of the measured phase in which records were due and none was acknowledged.
    #[serde(default, skip_serializing_if = "super::is_zero")]
    pub stalled_s: u32,
    /// Seconds that the slowest record took beyond the usual time and the load generator's lateness.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub longest_stall_s: Option<f64>,
    /// The records behind its percentiles, by the words that their names begin with. A file has only those of all blocks together.
    #[serde(skip)]
    pub histograms: BTreeMap<String, Latency>,
    /// The pauses of a Coreline's shards.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pauses: Vec<Pauses>,
    /// It was repeated because only the load generator was late; its figures do not count.
    #[serde(default)]
    pub repeated: bool,
}

impl Measured {
    /// Why this block stands out; `None` for an ordinary one.
    fn remark(&self) -> Option<String> {
        let stalled = (self.stalled_s > 0).then(|| format!("no progress for {} s", self.stalled_s));
        let late = is_late(&self.verdict).then(|| "the generator was late".to_string());
        let again = self.repeated.then(|| "measured again".to_string());
        let why: Vec<String> = [stalled, late, again].into_iter().flatten().collect();
        (!why.is_empty()).then(|| why.join(", "))
    }
}

/// One run of one target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// The target.
    pub side: Side,
    /// Number of its pair, from 0; noise pairs are counted separately.
    pub pair: usize,
    /// True for a pair of one target against itself.
    pub noise: bool,
    /// The percentage of its level, with levels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<u32>,
}

impl fmt::Display for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(percent) = self.level {
            write!(f, "at {percent} %, ")?;
        }
        write!(f, "{}pair {} {}", if self.noise { "noise " } else { "" }, self.pair + 1, self.side)
    }
}

/// One of the two targets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::Display)]
pub enum Side {
    /// The first target.
    #[default]
    A = 0,
    /// The second.
    B = 1,
}

/// One figure of both targets.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Row {
    /// Name and unit.
    pub figure: String,
    /// The percentage of its level; `None` without levels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<u32>,
    /// Whether lower or higher values are better.
    pub better: Better,
    /// It is a percentile of the records of all blocks of each side.
    #[serde(default, skip_serializing_if = "super::is_zero")]
    pub of_all_records: bool,
    /// That percentile of A, or else the geometric mean over A's blocks in complete pairs; without a ratio the median of all blocks.
    pub a: Option<f64>,
    /// The same of B.
    pub b: Option<f64>,
    /// B / A.
    pub ratio: Option<Ratio>,
    /// The larger value of two blocks of the same target as a multiple of the smaller one; from the noise pairs of both targets.
    pub noise: Option<Ratio>,
    /// The verdict.
    pub verdict: Winner,
}

impl Row {
    /// Its figure after its level, if it has one.
    pub(crate) fn label(&self) -> String {
        self.level.map_or(self.name(), |percent| format!("{percent} %: {}", self.name()))
    }

    /// Its figure. Stock clients give no histograms, and releases before 0.4.0 merged none: a mean of percentiles is no percentile.
    pub(crate) fn name(&self) -> String {
        if is_percentile(&self.figure) && !self.of_all_records { format!("mean of blocks: {}", self.figure) } else { self.figure.clone() }
    }
}

/// The loads, and the capacity of the targets unless the loads are multiples of the scenario's.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Levels {
    /// Records per second that A and B acknowledged in a closed loop: geometric means of `capacity_blocks` of the comparison.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<[f64; 2]>,
    /// The target with the smaller one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slower: Option<Side>,
    /// The loads, ascending.
    pub at: Vec<Level>,
}

/// One load.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Level {
    /// Percent of the slower target's capacity, or of the scenario's load.
    pub percent: u32,
    /// Records per second.
    pub rate: f64,
    /// Latency of all of A's and all of B's blocks at it.
    pub latency: BTreeMap<Metric, [Latency; 2]>,
    /// Whether A and B met the objective at it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answers: Option<[Answer; 2]>,
}

/// The warm-up of a kept server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WarmUp {
    /// The server.
    pub side: Side,
    /// Seconds of load.
    pub seconds: u32,
    /// Seconds of warm-up that it had for earlier comparisons of a series.
    #[serde(default, skip_serializing_if = "super::is_zero")]
    pub earlier_s: u32,
    /// How it ended.
    pub end: End,
    /// The blocks, in order.
    pub blocks: Vec<WarmBlock>,
}

impl fmt::Display for WarmUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = if self.blocks.len() == 1 { "" } else { "s" };
        let after = format!("after {} block{plural}, {} s", self.blocks.len(), self.seconds);
        let after = if self.earlier_s > 0 { format!("{after}, and {} s for earlier comparisons", self.earlier_s) } else { after };
        match self.end {
            End::Fixed => write!(f, "{} measured {after}", self.side),
            End::Warm => write!(f, "{} warm {after}", self.side),
            End::StillFaster => write!(f, "{} still getting faster {after}", self.side),
            End::TooShort => write!(f, "{} perhaps not warm {after}", self.side),
        }
    }
}

/// How a warm-up ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum End {
    /// The server no longer got faster.
    Warm,
    /// The time was over and the server still got faster.
    StillFaster,
    /// The time was over before there were enough blocks to compare.
    TooShort,
    /// In a series a server without a JVM gets a fixed time.
    Fixed,
}

/// One block of a warm-up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WarmBlock {
    /// The server's CPU seconds per million records; without records its CPU time in percent of a core. `None` if it was not measured.
    pub cpu: Option<f64>,
    /// Median latency in microseconds: produce, or end to end without producers.
    pub p50_us: Option<f64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_without_progress_or_on_time_stands_out() {
        let block = Block { side: Side::B, pair: 1, noise: false, level: None };
        let stalled = Measured { stalled_s: 3, block, ..Measured::default() };
        let mut late = Measured { repeated: true, block: Block { noise: true, ..block }, ..Measured::default() };
        late.verdict.reasons.push("the generator was late: p99 of its lateness is 5000 us, the limit is 1000 us".into());
        let all = [Measured { block, ..Measured::default() }, stalled, late.clone(), late];
        assert_eq!(
            remarks(all.iter()),
            ["no progress for 3 s: pair 2 B", "the generator was late, measured again: noise pair 2 B (2 times)"]
        );
    }
}
