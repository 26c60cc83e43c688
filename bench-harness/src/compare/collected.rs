//! `Collected`: what a comparison keeps of its blocks, and the result that it makes of them.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::rows::{complaints, rows};
use super::{Plan, course, headroom, notes, steal};
use crate::conclusion::{Pool, longest_stall_s};
use crate::cost::HostCounts;
use crate::objective::Objective;
use crate::probe;
use crate::result::comparison::{Answer, Block, CompareResult, Level, Levels, Measured, Row, Side, WarmUp};
use crate::result::disk::DiskProbes;
use crate::result::floor::Limit;
use crate::result::validity::NOTE_ON_LOAD;
use crate::result::{Metric, RunResult, TargetInfo, figures};
use crate::run::session;
use crate::scenario::Scenario;
use crate::stages::StageReport;
use crate::stats::latency::Latency;
use crate::stats::{Better, Winner};

#[derive(Default)]
pub(super) struct Collected {
    steal: steal::Steal,
    /// By level.
    pools: BTreeMap<Option<u32>, [Pool; 2]>,
    pub(super) courses: course::Courses,
    /// The probe before the first block.
    pub(super) disk: Option<serde_json::Value>,
    /// Of each side's blocks; with levels of those at the highest.
    limits: [Vec<Limit>; 2],
    pub(super) blocks: Vec<Measured>,
    repeated: Vec<Measured>,
    pub(super) capacity_blocks: Vec<Measured>,
    pub(super) levels: Option<Levels>,
    pub(super) warm_up: Vec<WarmUp>,
    pub(super) targets: [TargetInfo; 2],
    latency: BTreeMap<Metric, [Latency; 2]>,
    stages: BTreeMap<Side, serde_json::Value>,
    better: Vec<(String, Better)>,
    durability: String,
    pub(super) ended: Option<String>,
}

impl Collected {
    pub(super) fn add(&mut self, block: Block, repeated: bool, mut result: RunResult) -> &Measured {
        let measured = Measured { repeated, ..self.kept(block, &result) };
        if !repeated {
            self.steal.add(block, &result);
            if block.level == self.levels.as_ref().and_then(|levels| Some(levels.at.last()?.percent)) {
                result.disk.clone_from(&self.disk);
                self.limits[block.side as usize].extend(Limit::of(&result, HostCounts::read().cpus()));
            }
            let level = self.levels.iter_mut().flat_map(|levels| &mut levels.at).find(|level| Some(level.percent) == block.level);
            let latency = level.map_or(&mut self.latency, |level| &mut level.latency);
            for (metric, some) in result.measured.latency {
                latency.entry(metric).or_default()[block.side as usize].merge(&some);
            }
            if let Some(stages) = result.stages {
                self.stages.insert(block.side, stages);
            }
        }
        let list = if repeated { &mut self.repeated } else { &mut self.blocks };
        list.push(measured);
        &list[list.len() - 1]
    }

    pub(super) fn judge(&mut self, block: Block, result: &RunResult, objective: &Objective) {
        self.pools.entry(block.level).or_default()[block.side as usize].add(&block.to_string(), result, objective);
    }

    fn answers(&self, level: Option<u32>, objective: &Objective) -> [Answer; 2] {
        self.pools.get(&level).cloned().unwrap_or_default().map(|pool| pool.answer(objective))
    }

    /// Adds these multiples of the scenario to the levels, and returns their loads.
    pub(super) fn add_scales(&mut self, scenario: &Scenario, percents: &[u32]) -> Vec<(u32, Scenario)> {
        let loads = Vec::from_iter(percents.iter().map(|percent| (*percent, headroom::scaled(scenario, *percent))));
        let at = &mut self.levels.get_or_insert_default().at;
        for (percent, load) in &loads {
            at.push(Level { percent: *percent, rate: load.mean_rate().unwrap_or_default(), latency: BTreeMap::new(), answers: None });
        }
        at.sort_by_key(|level| level.percent);
        loads
    }

    /// The levels, with the answers of their blocks so far.
    pub(super) fn answered(&mut self, objective: &Objective) -> &[Level] {
        let mut levels = self.levels.take();
        levels
            .iter_mut()
            .flat_map(|levels| &mut levels.at)
            .for_each(|level| level.answers = Some(self.answers(Some(level.percent), objective)));
        self.levels = levels;
        self.levels.as_ref().map_or(&[], |levels| &levels.at)
    }

    /// A block that measures the capacity of a target.
    pub(super) fn capacity(&mut self, block: Block, result: RunResult) -> &Measured {
        let measured = self.kept(block, &result);
        self.capacity_blocks.push(measured);
        &self.capacity_blocks[self.capacity_blocks.len() - 1]
    }

    fn kept(&mut self, block: Block, result: &RunResult) -> Measured {
        for figure in figures::comparable_in_sum(result) {
            let name = figure.label();
            if !self.better.iter().any(|(known, _)| *known == name) {
                self.better.push((name, figure.better));
            }
        }
        let steal_s = result.server_cost.as_ref().and_then(|cost| cost.get("host")?.get("steal_s")?.as_f64());
        self.targets[block.side as usize] = result.target.clone();
        self.durability.clone_from(&result.durability);
        let (verdict, errors, started_unix_ms) = (result.verdict.clone(), result.errors.clone(), result.started_unix_ms);
        let stalled_s = figures::stalled_s(result);
        let pauses = result.stages.as_ref().and_then(|stages| StageReport::deserialize(stages).ok()).unwrap_or_default().pauses;
        Measured {
            figures: figures::comparable(result).into_iter().map(|figure| (figure.label(), figure.value)).collect(),
            histograms: figures::histograms(result).map(|(name, histogram)| (name, histogram.clone())).collect(),
            longest_stall_s: longest_stall_s(result),
            repeated: false,
            pauses,
            verdict,
            errors,
            started_unix_ms,
            steal_s,
            stalled_s,
            block,
        }
    }

    pub(super) fn finish(
        mut self,
        scenario: &Scenario,
        plan: &Plan,
        kept: bool,
        interrupted: bool,
        disk: Option<DiskProbes>,
    ) -> CompareResult {
        let mut rows = rows(&self.blocks, &self.better, plan.seed);
        let mut notes = notes(scenario, plan, &self.warm_up, &self.targets);
        notes.extend(self.steal.void_verdicts(&mut rows));
        // An answer has them among its own notes.
        let of_load = self.blocks.iter().take(usize::from(plan.around.objective.is_none())).flat_map(|first| &first.verdict.notes);
        notes.extend(of_load.filter(|note| note.contains(NOTE_ON_LOAD)).cloned());
        let lacks_cost = |one: &&Measured| one.verdict.notes.iter().any(|note| note.starts_with(session::NOTE_ON_MISSING_COST));
        let lacking = self.blocks.iter().filter(lacks_cost).count();
        notes
            .extend((lacking > 0).then(|| format!("the cost lacks {lacking} of the blocks, in which this host was too busy to sample it")));
        let judged = plan.around.objective.as_ref();
        let answers = judged.map(|objective| self.answers(plan.scales.first().copied(), objective));
        let scales = judged.filter(|_| !plan.scales.is_empty()).map(|objective| self.answered(objective).to_vec());
        let mut against = complaints(&self.blocks, |one| scales.as_ref().is_none_or(|levels| headroom::bears_on_answer(levels, one)));
        against.extend(complaints(&self.capacity_blocks, |_| true).into_iter().map(|complaint| format!("capacity: {complaint}")));
        against.extend(self.ended.iter().map(|why| format!("ended before all pairs were complete: {why}")));
        let is_void = |row: &&mut Row| {
            interrupted || !against.is_empty() || self.blocks.iter().any(|one| one.block.level == row.level && !one.verdict.valid)
        };
        rows.iter_mut().filter(is_void).for_each(|row| row.verdict = Winner::Invalid);
        let [mut a, mut b] = self.targets;
        [a.limit, b.limit] = self.limits.map(|all| Limit::typical(&all, plan.objective.is_some()));
        CompareResult {
            schema: 1,
            tool_version: env!("CARGO_PKG_VERSION").into(),
            scenario: scenario.name.clone(),
            title: scenario.title.clone(),
            settings: scenario.settings.clone(),
            overrides: scenario.overrides.clone(),
            durability: self.durability,
            complaints: against,
            notes,
            levels: self.levels,
            capacity_blocks: self.capacity_blocks,
            a,
            b,
            objective: plan.objective.as_ref().or(judged).map(|objective| objective.text.clone()),
            answers,
            headroom: scales.as_deref().map(headroom::factors),
            summary: None,
            gate: None,
            streams: self.courses.finish(),
            kept,
            warm_up: self.warm_up,
            seed: plan.seed,
            interrupted,
            ended: self.ended,
            rows,
            latency: self.latency,
            stages: self.stages.into_iter().collect(),
            blocks: self.blocks,
            repeated: self.repeated,
            tool_sha256: probe::own_sha256(),
            host: probe::host(),
            disk,
        }
    }
}
