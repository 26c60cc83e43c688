//! `compare`: two targets measured in interleaved blocks, ratios with intervals, and no winner without one.
//!
//! Pairs of A and B are in alternating order (A B, B A, ...), so that a drift of the host affects both. Between them are noise pairs (A A,
//! B B), which show how much a target differs from itself. Each block is a separate run: the server is started on an empty directory,
//! warmed up, measured and stopped. With `keep` both servers are started once and get load until they no longer get faster; the one that is
//! not measured is stopped with SIGSTOP, so that a JVM is warm in every block. A block that is invalid only because the load generator was
//! late is repeated a few times, and the result reports it. Nothing that a server did is repeated, so neither is a block with a stall.

mod collected;
mod course;
mod floor;
mod gate;
mod headroom;
mod highest_rate;
mod levels;
mod order;
mod rows;
mod steal;
mod warm_up;

use std::time::Duration;

use crate::adapter::Server;
use crate::conclusion::{STALL_S_MIN, longest_stall_s};
use crate::error::BenchError;
use crate::interrupt::{self, Flag};
use crate::objective::Objective;
use crate::probe;
use crate::result::comparison::{Block, CompareResult, End, Levels, Measured, Side, WarmBlock, WarmUp};
use crate::result::disk::DiskProbes;
use crate::result::validity::{NOTE_ON_COLD_JVM, is_only_late};
use crate::result::{RunResult, TargetInfo, figures};
use crate::run::Progress;
use crate::run::session::{self, Around};
use crate::scenario::{Preload, Scenario};
use crate::slo;

pub use levels::parse_levels;
pub use order::blocks;

pub(crate) use floor::{distances, on_floor};
pub(crate) use gate::gate;
pub(crate) use headroom::percents;
pub(crate) use warm_up::Series;

use collected::Collected;
use warm_up::{Bounds, jvm_s};

/// Time for a kept server to delete the topic of a counted run: the next run has no warm-up in which that could happen. Kafka waits for
/// `log.segment.delete.delay.ms` first, which the baseline sets to a second.
const DELETE_WAIT: Duration = Duration::from_millis(300);
const DELETE_WAIT_KAFKA: Duration = Duration::from_millis(1300);

/// How a comparison is done.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Pairs of A and B.
    pub pairs: usize,
    /// Pairs of one target against itself between them, A and B in turns.
    pub noise_pairs: usize,
    /// Keep the servers running during all blocks; fewest seconds of warm-up for each, 0: none.
    pub keep: Option<u32>,
    /// Most seconds of this warm-up, unless `keep` is longer.
    pub keep_max: u32,
    /// Loads as percentages of the slower target's capacity, ascending; empty: the scenario's own load.
    pub levels: Vec<u32>,
    /// Loads as percentages of the scenario's own, ascending, at which the objective of `around` is judged.
    pub scales: Vec<u32>,
    /// Each block searches for the highest rate that meets this.
    pub objective: Option<Objective>,
    /// How often a block is repeated if only the load generator was late.
    pub repeat_late: usize,
    /// Seed of the bootstrap.
    pub seed: u64,
    /// Measurements around each block. With an objective each block is judged by it, and each side gets an answer.
    pub around: Around,
    /// Time of the disk probes before and after; `None`: none.
    pub probe: Option<Duration>,
}

impl Plan {
    /// The blocks that are certain, and the fewest and the most seconds for warming up these targets.
    pub(crate) fn extent(&self, targets: &[String; 2]) -> (u64, [u64; 2]) {
        let bounds = targets.iter().filter_map(|name| Some(Bounds::new(self.keep.filter(|s| *s > 0)?, self.keep_max, jvm_s(name))));
        let warm_s = bounds.fold([0, 0], |[least, most], own| [least + u64::from(own.least_s), most + u64::from(own.most_s)]);
        ((2 * (self.pairs + self.noise_pairs) * self.scales.len().max(1)) as u64, warm_s)
    }
}

/// Compares two targets. `tell` is called after every block, and after a warm-up without one. Raising `flag` ends the comparison with the
/// complete pairs, and so does a target that fails.
///
/// In a series a kept Kafka may be running already, and it is left paused for the next comparison.
pub(crate) fn run(
    series: Option<Series>,
    scenario: &Scenario,
    servers: &mut [Server; 2],
    plan: &Plan,
    flag: &Flag,
    progress: &mut dyn FnMut(Progress<'_>),
    tell: &mut dyn FnMut(&str, Option<&Measured>),
) -> Result<CompareResult, BenchError> {
    check(scenario, plan)?;
    let probe_dir = servers.iter().find_map(Server::local).map_or_else(|| plan.around.probe_dir.clone(), |local| local.home().dir.clone());
    let probe =
        || plan.probe.filter(|_| scenario.guard.allows_probe(&probe_dir)).and_then(|time| probe::disk_unless(flag, &probe_dir, time));
    let before = probe();
    let keep = plan.keep.filter(|_| scenario.start_up.is_none() && scenario.restart.is_none());
    let disk = before.clone().and_then(|before| serde_json::to_value(DiskProbes { before, after: None }).ok());
    let mut collected = Collected::default();
    collected.disk = disk;
    for (target, server) in collected.targets.iter_mut().zip(servers.iter_mut()) {
        target.name = server.target().name();
    }
    let done = InTurns { servers, series, plan, keep, flag, progress, tell }.all(scenario, &mut collected);
    match done {
        Ok(()) | Err(BenchError::Interrupted) => {}
        // The blocks so far are kept.
        Err(error) if !collected.blocks.is_empty() => collected.ended = Some(error.to_string()),
        Err(error) => return Err(error),
    }
    let interrupted = interrupt::is_raised(flag);
    for server in servers.iter_mut() {
        if series.is_some() && keep.is_some() && !interrupted && collected.ended.is_none() && jvm_s(&server.target().name()) > 0 {
            continue;
        }
        // A failed target is only stopped.
        let ended = if interrupted { Ok(()) } else { server.thaw() }.and(server.stop());
        if collected.ended.is_none() {
            ended?;
        }
    }
    let disk = before.map(|before| DiskProbes { before, after: if interrupted { None } else { probe() } });
    Ok(collected.finish(scenario, plan, keep.is_some(), interrupted, disk))
}

/// Rejects impossible comparisons before anything is started.
pub fn check(scenario: &Scenario, plan: &Plan) -> Result<(), BenchError> {
    if let Some(objective) = &plan.objective {
        slo::check(scenario, objective, &trials(scenario))?;
    }
    if let Some(objective) = &plan.around.objective {
        slo::check(scenario, objective, &slo::Plan { ceiling: f64::INFINITY, ..trials(scenario) })?;
    }
    match levels::refused(scenario).filter(|_| !plan.levels.is_empty()) {
        Some(why) => Err(BenchError::Config(format!("--load-levels and scenario {}: {why}", scenario.name))),
        None => Ok(()),
    }
}

/// The trials of a search are as long as ordinary blocks.
fn trials(scenario: &Scenario) -> slo::Plan {
    slo::Plan { floor: 1.0, ceiling: 1e9, trial_s: scenario.duration_s, warmup_s: scenario.warmup_s }
}

/// The result of a comparison that was interrupted before its servers were ready.
pub fn interrupted(scenario: &Scenario, targets: [&str; 2], plan: &Plan) -> CompareResult {
    let mut collected = Collected::default();
    collected.targets = targets.map(|name| TargetInfo { name: name.to_string(), ..TargetInfo::default() });
    collected.finish(scenario, plan, plan.keep.is_some(), true, None)
}

/// Two servers with alternating blocks.
struct InTurns<'a> {
    servers: &'a mut [Server; 2],
    plan: &'a Plan,
    series: Option<Series>,
    keep: Option<u32>,
    flag: &'a Flag,
    progress: &'a mut dyn FnMut(Progress<'_>),
    tell: &'a mut dyn FnMut(&str, Option<&Measured>),
}

impl InTurns<'_> {
    /// Warms up kept servers, measures the capacity if there are levels, and then measures block after block.
    fn all(&mut self, scenario: &Scenario, collected: &mut Collected) -> Result<(), BenchError> {
        if self.keep.is_none() && scenario.start_up.is_none() {
            // Its first block may be many minutes later.
            self.servers[Side::B as usize].try_out(self.flag)?;
        }
        if let Some(warm_s) = self.keep {
            for side in [Side::A, Side::B] {
                let warm_up = self.warm(scenario, side, warm_s)?;
                collected.warm_up.extend(warm_up);
            }
        }
        if let Some(objective) = self.plan.around.objective.as_ref().filter(|_| !self.plan.scales.is_empty()) {
            self.at_loads(&collected.add_scales(scenario, &self.plan.scales), collected)?;
            let between = headroom::between(collected.answered(objective));
            return self.at_loads(&collected.add_scales(scenario, &between), collected);
        }
        if self.plan.levels.is_empty() {
            return blocks(self.plan.pairs, self.plan.noise_pairs).try_for_each(|block| self.block(scenario, block, collected));
        }
        let closed = levels::loaded(scenario, None);
        for (pair, side) in levels::CAPACITY_ORDER.into_iter().take(2 * self.plan.pairs).enumerate() {
            let result = self.one(&closed, side)?;
            let measured = collected.capacity(Block { side, pair: pair / 2, noise: false, level: None }, result);
            (self.tell)(&format!("capacity {side}"), Some(measured));
        }
        let (capacity, slower) = levels::capacity(&collected.capacity_blocks).map_err(|side| {
            let why = "no record was acknowledged at full speed, so there is no capacity for --load-levels";
            BenchError::target(&collected.targets[side as usize].name, why)
        })?;
        let at = levels::levels_of(capacity[slower as usize], &self.plan.levels);
        let loads: Vec<(u32, Scenario)> = at.iter().map(|level| (level.percent, levels::loaded(scenario, Some(level.rate)))).collect();
        collected.levels = Some(Levels { capacity: Some(capacity), slower: Some(slower), at });
        self.at_loads(&loads, collected)
    }

    /// All levels of a pair before the next pair, so that a drift of the host affects all levels.
    fn at_loads(&mut self, loads: &[(u32, Scenario)], collected: &mut Collected) -> Result<(), BenchError> {
        let all: Vec<Block> = blocks(self.plan.pairs, self.plan.noise_pairs).collect();
        for pair in all.chunks(2) {
            for (percent, scenario) in loads {
                pair.iter().try_for_each(|block| self.block(scenario, Block { level: Some(*percent), ..*block }, collected))?;
            }
        }
        Ok(())
    }

    /// Runs a block and repeats it if only the load generator was late.
    fn block(&mut self, scenario: &Scenario, block: Block, collected: &mut Collected) -> Result<(), BenchError> {
        for attempt in 0.. {
            let result = match &self.plan.objective {
                None => self.one(scenario, block.side)?,
                Some(objective) => self.highest_rate(scenario, objective, block.side, collected)?,
            };
            // The burst after a stall of the server can make the load generator late.
            let has_stalled = !plans_stalls(scenario) && longest_stall_s(&result).is_some_and(|seconds| seconds >= STALL_S_MIN);
            let again = attempt < self.plan.repeat_late && is_only_late(&result.verdict) && !has_stalled;
            let died = result.target.died.clone().filter(|_| self.keep.is_some());
            if let Some(objective) = self.plan.around.objective.as_ref().filter(|_| !again) {
                collected.judge(block, &result, objective);
            }
            if !again && self.plan.objective.is_none() && block.level.is_none() {
                collected.courses.add(block.side, &result);
            }
            let measured = collected.add(block, again, result);
            (self.tell)(&block.to_string(), Some(measured));
            if let Some(why) = died {
                // A restarted server would have neither its data nor its warm-up, so its blocks would not be comparable.
                return Err(BenchError::target(&collected.targets[block.side as usize].name, why));
            }
            if !again {
                break;
            }
        }
        Ok(())
    }

    /// The run with the highest rate that met the objective, or an invalid one.
    fn highest_rate(
        &mut self,
        scenario: &Scenario,
        objective: &Objective,
        side: Side,
        so_far: &Collected,
    ) -> Result<RunResult, BenchError> {
        let last = so_far.blocks.iter().rev().filter(|m| m.block.side == side).find_map(|m| m.figures.get(figures::HIGHEST_RATE));
        highest_rate::search(scenario, objective, last.copied(), &mut |trial| self.one(trial, side))
    }

    /// One run of one target.
    fn one(&mut self, scenario: &Scenario, side: Side) -> Result<RunResult, BenchError> {
        interrupt::check(self.flag)?;
        let server = &mut self.servers[side as usize];
        let result = match self.keep {
            Some(_) => {
                server.thaw()?;
                let result = session::measure(scenario, server, &self.plan.around, self.flag, self.progress);
                rest(server, scenario, self.flag);
                result?
            }
            None => session::run_fresh(scenario, server, &Around { probe: None, ..self.plan.around.clone() }, self.flag, self.progress)?,
        };
        if result.interrupted { result.unless_stopped().and(Err(BenchError::Interrupted)) } else { Ok(result) }
    }

    /// Starts a server, gives it load until it is warm, and stops it with SIGSTOP. `None` without a warm-up.
    fn warm(&mut self, scenario: &Scenario, side: Side, least_s: u32) -> Result<Option<WarmUp>, BenchError> {
        let server = &mut self.servers[side as usize];
        let earlier_s = self.series.map_or(0, |series| series.loaded_s[side as usize]);
        if earlier_s > 0 { server.thaw() } else { server.start_fresh() }?;
        let name = server.target().name();
        // Behind an address or a command there may be a JVM too.
        let bounds = match self.series.filter(|_| server.local().is_some() && !name.starts_with("cmd:")) {
            Some(series) => Bounds::in_series(least_s, self.plan.keep_max, jvm_s(&name), earlier_s, series.rewarm_max_s),
            None => Bounds::new(least_s, self.plan.keep_max, jvm_s(&name)),
        };
        let (mut blocks, mut seconds) = (Vec::new(), 0);
        let warm_up = loop {
            if least_s == 0 {
                break None;
            }
            let duration_s = match bounds.next(&blocks, seconds) {
                Ok(duration_s) => duration_s,
                Err(end) => break Some(WarmUp { side, seconds, earlier_s, end, blocks }),
            };
            // A preload that drops caches restarts the server.
            let preload = scenario.preload.filter(|preload| !preload.drop_caches || scenario.is_counted());
            let preload = preload.map(|preload| Preload { drop_caches: false, ..preload });
            let mut load = Scenario { warmup_s: 0, warmup_max_s: 0, duration_s, preload, backlog: None, ..scenario.clone() };
            load.aim_at_busiest();
            let result = session::measure(&load, server, &Around { probe: None, ..Around::default() }, self.flag, self.progress)?;
            let result = result.unless_stopped()?;
            interrupt::check(self.flag)?;
            if let Some(why) = result.target.died {
                return Err(BenchError::target(name, format!("during the warm-up: {why}")));
            }
            blocks.push(WarmBlock::of(&result));
            seconds += if scenario.is_counted() { loaded_s(scenario, &result) } else { duration_s };
        };
        rest(server, scenario, self.flag);
        interrupt::check(self.flag)?;
        if let Some(warm_up) = &warm_up {
            (self.tell)(&warm_up.to_string(), None);
        }
        Ok(warm_up)
    }
}

/// Whether the scenario itself holds records up in every block.
fn plans_stalls(scenario: &Scenario) -> bool {
    scenario.restart.is_some() || scenario.pauses.is_some() || scenario.backlog.is_some()
}

/// Seconds in which a counted run loaded the server, with the writing of a reader's backlog.
fn loaded_s(scenario: &Scenario, result: &RunResult) -> u32 {
    let backlog = scenario.preload.filter(|_| !scenario.is_bulk).zip(result.figures.get("preload.mb_per_s"));
    (result.measured.seconds + backlog.map_or(0.0, |(preload, rate)| preload.bytes as f64 / 1e6 / rate)).round().max(1.0) as u32
}

/// Pauses a kept server until its next block.
fn rest(server: &mut Server, scenario: &Scenario, flag: &Flag) {
    if scenario.is_counted() {
        let _ = interrupt::pause(if jvm_s(&server.target().name()) > 0 { DELETE_WAIT_KAFKA } else { DELETE_WAIT }, flag);
    }
    server.freeze();
}

/// Pairs and seconds per block for small differences.
const GOOD: (usize, u32) = (10, 20);

/// Notes about short measurements and warm-ups.
fn notes(scenario: &Scenario, plan: &Plan, warm_up: &[WarmUp], targets: &[TargetInfo; 2]) -> Vec<String> {
    if scenario.start_up.is_some() {
        return Vec::new();
    }
    let (pairs, seconds) = GOOD;
    let searched = |objective: &Objective| format!("each block is the run at the highest rate that met `{}`", objective.text);
    let mut notes: Vec<String> = plan.objective.iter().map(searched).collect();
    if !scenario.is_counted() && (plan.pairs < pairs || scenario.duration_s < seconds) {
        let plural = if plan.pairs == 1 { "" } else { "s" };
        notes.push(format!(
            "{} pair{plural} of {} s: to find small differences, use at least {pairs} pairs of {seconds} s",
            plan.pairs, scenario.duration_s
        ));
    }
    let cold = warm_up.iter().filter(|one| !matches!(one.end, End::Warm | End::Fixed));
    notes.extend(cold.map(|one| {
        if one.earlier_s > 0 { format!("{one}; use a longer --rewarm-max") } else { format!("{one} of load; use a longer --keep-max") }
    }));
    // The shorter one of two Kafkas.
    let each_s = if scenario.is_counted() { 0 } else { scenario.warmup_s };
    let load_s = |side: Side| each_s + warm_up.iter().find(|one| one.side == side).map_or(0, |one| one.seconds + one.earlier_s);
    let loads = [Side::A, Side::B].map(|side| (load_s(side), jvm_s(&targets[side as usize].name)));
    if let Some((before, needed)) = loads.into_iter().filter(|(before, needed)| before < needed).min() {
        notes.push(format!("{NOTE_ON_COLD_JVM}{before} s of load before the first block; its JVM needs at least {needed} s to warm up"));
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::{Overrides, load};

    pub(super) fn plan(pairs: usize, keep: Option<u32>) -> Plan {
        let around = Around::default();
        Plan {
            pairs,
            noise_pairs: 0,
            keep,
            keep_max: 180,
            levels: Vec::new(),
            scales: Vec::new(),
            objective: None,
            repeat_late: 0,
            seed: 1,
            around,
            probe: None,
        }
    }

    #[test]
    fn what_was_measured_too_shortly_is_said() {
        let scenario = |duration_s, warmup_s| {
            load("latency", &Overrides { duration_s: Some(duration_s), warmup_s: Some(warmup_s), ..Overrides::default() })
                .expect("committed")
        };
        let named = |name: &str| TargetInfo { name: name.into(), ..TargetInfo::default() };
        let warm_up =
            |side, seconds, end| WarmUp { side, seconds, earlier_s: 0, end, blocks: vec![WarmBlock::default(); seconds as usize / 4] };
        let targets = [named("kafka,durable"), named("coreline")];
        assert_eq!(notes(&scenario(20, 60), &plan(10, None), &[], &targets), Vec::<String>::new());
        let warm = [warm_up(Side::A, 60, End::Warm), warm_up(Side::B, 40, End::Warm)];
        assert_eq!(notes(&scenario(20, 0), &plan(10, Some(8)), &warm, &targets), Vec::<String>::new());
        let cold = [warm_up(Side::A, 8, End::TooShort), warm_up(Side::B, 180, End::StillFaster)];
        let short = notes(&scenario(4, 1), &plan(4, Some(8)), &cold, &targets);
        let begins = ["4 pairs of 4 s:", "A perhaps not warm after 2 blocks, 8 s", "B still getting faster after 45 blocks, 180 s of load"];
        assert!(begins.iter().zip(&short).all(|(words, note)| note.starts_with(words)), "{short:?}");
        assert!(short[3].contains("had 9 s of load") && short.len() == 4, "{short:?}");
        assert_eq!(notes(&scenario(20, 1), &plan(10, None), &[], &[named("coreline"), named("coreline")]), Vec::<String>::new());
    }
}
