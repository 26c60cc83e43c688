//! `coreline-bench compare`.

use std::path::PathBuf;

use clap::Args;

use super::floor::Floors;
use super::gate::{self, GateArguments};
use super::progress::Live;
use super::{ScenarioArguments, ServerArguments, check_writable, interrupt, print, spec, to_json, write_files};
use crate::adapter::{Server, Spec};
use crate::compare::{self, Plan, Series};
use crate::conclusion::STALL_S_MIN;
use crate::disk::Disk;
use crate::error::{BenchError, EXIT_INTERRUPTED, EXIT_INVALID, EXIT_OK, EXIT_TARGET, graver};
use crate::interrupt::{Flag, is_raised};
use crate::objective::show_time;
use crate::probe;
use crate::report::{html_compare, summary, terminal};
use crate::result::comparison::{CompareResult, Measured};
use crate::run::Progress;
use crate::run::session::Around;
use crate::scenario::Scenario;
use crate::stats::PAIRS_MIN;
use crate::units;

#[derive(Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    scenario: ScenarioArguments,
    /// The first target; ratios are B / A.
    #[arg(long)]
    a: String,
    /// The second target.
    #[arg(long)]
    b: String,
    /// The name of the first target in the report [default: such as "Kafka 4.4"].
    #[arg(long, value_name = "NAME")]
    name_a: Option<String>,
    /// The name of the second.
    #[arg(long, value_name = "NAME")]
    name_b: Option<String>,
    /// Number of pairs of blocks; fewer than 4 give no winner [default: 10; for an objective alone as many as fit into 15 min].
    #[arg(long)]
    pairs: Option<usize>,
    /// Number of noise pairs between them: A against itself, B against itself, and so on [default: 2; 0 with several factors of --scale].
    #[arg(long)]
    noise_pairs: Option<usize>,
    /// Start each server only once and give it load until it no longer gets faster, at least for this time (Apache Kafka at least 60 s
    /// per node); the one that is not measured is stopped with SIGSTOP. 0: no warm-up.
    #[arg(long, value_name = "TIME", value_parser = units::seconds_within(0..=86_400))]
    keep: Option<u32>,
    /// Longest warm-up of each server with --keep, unless --keep is longer.
    #[arg(long, requires = "keep", value_name = "TIME", default_value = "180s", value_parser = units::seconds_within(1..=86_400))]
    keep_max: u32,
    /// Measure at these percentages of the slower target's capacity, such as 30,50,70,90. The capacity is measured first.
    #[arg(long, value_name = "LIST")]
    load_levels: Option<String>,
    /// Such as 'p99(e2e, orders) < 2ms'. With streams or --scale, says whether each side meets it; the exit code is B's answer. Otherwise
    /// compares the highest rates that meet it, and each block is a search of a few runs.
    #[arg(long, conflicts_with = "load_levels")]
    objective: Option<String>,
    #[command(flatten)]
    gate: GateArguments,
    /// Let --fail-if-worse judge the figures whose names contain this, such as 'e2e p99' [default: rate, p50, p99 and CPU time].
    #[arg(long, requires = "fail_if_worse", value_name = "NAME")]
    figure: Option<String>,
    /// Repeat a block in which only the load generator was late, at most this often.
    #[arg(long, value_name = "TIMES", default_value_t = 2)]
    repeat_late: usize,
    /// Adds blocks on a server that stores nothing and on one that keeps each promise, and shows how many times worse each target is.
    #[arg(long)]
    floor: bool,
    /// The commit that B was built from, for the result.
    #[arg(long, value_name = "ID")]
    commit: Option<String>,
    /// Seed of the bootstrap.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    #[command(flatten)]
    server: ServerArguments,
    /// Writes the comparison as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Writes a report for the browser.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

/// Most pairs of a comparison.
const PAIRS_MAX: usize = 1000;
const PAIRS_USUAL: usize = 10;
/// The answer to an objective needs no narrow interval, so by default it takes no longer than this.
const ANSWER_WITHIN_S: u64 = 15 * 60;
/// About what a block takes for its topics, its groups and its drain, and both servers for their start.
const AROUND_BLOCK_S: u64 = 4;
const START_S: u64 = 40;
/// Without an objective, a side holds a load if it keeps up and loses nothing.
const KEEPS_UP: &str = "errors == 0";

/// A comparison whose arguments are right.
pub(super) struct Checked {
    scenario: Scenario,
    targets: [Spec; 2],
    pub(super) plan: Plan,
}

/// What a comparison leaves to the next one of a series. The servers end before their disk.
#[derive(Default)]
pub(super) struct Held {
    series: Option<Series>,
    /// Paused servers, each with the seconds of its warm-ups.
    warm: [Option<(Spec, Server, u32)>; 2],
    disk: Option<Disk>,
    /// The options that they were made with.
    options: Option<ServerArguments>,
}

impl Held {
    pub(super) fn new(series: Option<Series>) -> Held {
        Held { series, ..Held::default() }
    }
}

pub(super) fn run(arguments: &Arguments) -> Result<u8, BenchError> {
    arguments.measure(&arguments.check()?, &mut Held::new(None), &interrupt()?)
}

impl Arguments {
    /// Its result file, or its scenario.
    pub(super) fn name(&self) -> String {
        self.json.as_ref().and_then(|file| file.file_stem()?.to_str()).unwrap_or(&self.scenario.scenario).to_owned()
    }

    pub(super) fn check(&self) -> Result<Checked, BenchError> {
        let targets = [spec(&self.a)?, spec(&self.b)?];
        let (mut scenario, scales) = self.load(&targets)?;
        let objective = self.objective.as_deref().or((!scales.is_empty()).then_some(KEEPS_UP)).map(super::objective::parse).transpose()?;
        // These say that the load is the question.
        let has_own_load = scenario.has_named_streams() || scenario.overrides.contains_key("scale");
        let (judged, searched) = if has_own_load { (objective, None) } else { (None, objective) };
        if self.load_levels.is_some() || searched.is_some() {
            scenario.title = scenario.heading_without_rate();
        }
        let (pairs, noise_pairs) = (self.pairs.unwrap_or(PAIRS_USUAL), self.noise_pairs.unwrap_or(if scales.is_empty() { 2 } else { 0 }));
        if !(1..=PAIRS_MAX).contains(&pairs) || noise_pairs > PAIRS_MAX {
            return Err(BenchError::Config(format!("--pairs {pairs}: must be 1 to {PAIRS_MAX}")));
        }
        let levels = self.load_levels.as_deref().map_or(Ok(Vec::new()), compare::parse_levels);
        let levels = levels.map_err(|why| BenchError::Config(format!("--load-levels: {why}")))?;
        self.server.check(&[&targets[0], &targets[1]])?;
        let mut plan = Plan {
            pairs,
            noise_pairs,
            scales,
            keep: self.keep,
            keep_max: self.keep_max,
            levels,
            objective: searched,
            repeat_late: self.repeat_late,
            seed: self.seed,
            around: Around { asks_nodes: judged.is_some(), objective: judged, is_compared: true, ..self.server.around() },
            probe: self.server.around().probe,
        };
        if self.pairs.is_none() && plan.around.objective.is_some() && self.gate.fail_if_worse.is_none() {
            shorten(&mut plan, &scenario, &targets);
        }
        compare::check(&scenario, &plan)?;
        check_writable(&[&self.json, &self.html])?;
        Ok(Checked { scenario, targets, plan })
    }

    /// The scenario, and the percentages of several factors of `--scale`.
    fn load(&self, targets: &[Spec]) -> Result<(Scenario, Vec<u32>), BenchError> {
        let factors = &self.scenario.scale;
        if factors.len() < 2 {
            return Ok((self.scenario.load(&self.server, targets)?, Vec::new()));
        }
        let refuse = |why: &str| BenchError::Config(format!("--scale: {why}"));
        let percents = compare::percents(factors).map_err(|why| refuse(&why))?;
        let mut scenario = ScenarioArguments { scale: vec![1.0], ..self.scenario.clone() }.load(&self.server, targets)?;
        if self.floor || self.load_levels.is_some() {
            return Err(refuse("several factors go with neither --floor nor --load-levels"));
        }
        if scenario.mean_rate().is_none_or(|rate| factors.iter().any(|factor| factor * rate > 1e9)) {
            return Err(refuse("needs a rate to multiply, up to 1e9 records/s; add --rate"));
        }
        scenario.overrides.insert("scale".to_owned(), Vec::from_iter(factors.iter().map(f64::to_string)).join(","));
        Ok((scenario, percents))
    }

    /// Runs the blocks, on held servers where they fit. `scenario` gets the guard of the running ones.
    fn blocks(
        &self,
        checked: &Checked,
        scenario: &mut Scenario,
        held: &mut Held,
        flag: &Flag,
        live: &mut Live,
    ) -> Result<CompareResult, BenchError> {
        let Checked { targets, plan, .. } = checked;
        if held.options.as_ref() != Some(&self.server) {
            *held = Held::new(held.series);
            held.disk = self.server.make_disk()?;
            held.options = Some(self.server.clone());
        }
        let is_kept = plan.keep.is_some() && !restarts(scenario);
        let [a, b] = [0, 1].map(|side| match held.warm[side].take().filter(|(spec, ..)| is_kept && *spec == targets[side]) {
            Some((_, server, loaded_s)) => Ok((server, loaded_s)),
            None => self.server.prepare_paused(&targets[side], held.disk.as_ref(), flag, is_kept).map(|server| (server, 0)),
        });
        let (a, b) = (a?, b?);
        let (series, mut servers) = (held.series.map(|series| Series { loaded_s: [a.1, b.1], ..series }), [a.0, b.0]);
        // The number of runs and their rates are open in a warm-up, at load levels and in a search.
        let is_planned =
            plan.keep.is_none_or(|seconds| seconds == 0) && plan.levels.is_empty() && plan.scales.is_empty() && plan.objective.is_none();
        let runs = (2 * (plan.pairs + plan.noise_pairs)) as u64;
        let bytes = scenario.bytes_max().filter(|_| is_planned).map(|bytes| bytes.saturating_mul(runs));
        servers.iter_mut().try_for_each(|server| server.admit(&mut scenario.guard, self.server.consent, bytes, flag))?;
        let live = std::cell::RefCell::new(live);
        let mut show = |event: Progress<'_>| live.borrow_mut().show(&event);
        let result = compare::run(series, scenario, &mut servers, plan, flag, &mut show, &mut |what, measured| {
            live.borrow_mut().line(&measured.map_or(what.to_string(), |measured| line(what, measured)));
        })?;
        // Dropping the caches restarts a server, which makes its JVM cold.
        let stays_warm = scenario.is_bulk || !scenario.preload.is_some_and(|preload| preload.drop_caches);
        for (mut server, warm_up) in servers.into_iter().zip(&result.warm_up) {
            if stays_warm && server.target().pid().is_some() {
                let side = warm_up.side as usize;
                held.warm[side] = Some((targets[side].clone(), server, warm_up.earlier_s + warm_up.seconds));
            }
        }
        Ok(result)
    }

    pub(super) fn measure(&self, checked: &Checked, held: &mut Held, flag: &Flag) -> Result<u8, BenchError> {
        let Checked { targets: [a, b], plan, .. } = checked;
        let scenario = &mut checked.scenario.clone();
        // Read now, so that it delays neither the measurement nor the end.
        let _ = probe::own_sha256();
        let mut live = Live::new(self.server.quiet);
        live.line(&format!("{}: {}\nA {}, B {}", scenario.name, scenario.title, self.a, self.b));
        if !scenario.is_counted() && scenario.start_up.is_none() && plan.objective.is_none() && plan.levels.is_empty() {
            let ((blocks, [warm_s, _]), each_s) = (plan.extent(&[a, b].map(Spec::to_string)), scenario.warmup_s + scenario.duration_s);
            let minutes = (blocks * u64::from(each_s) + warm_s).div_ceil(60);
            live.line(&format!("{blocks} blocks of {each_s} s take at least {minutes} min; --pairs and --duration change that"));
        }
        let outcome = self.blocks(checked, scenario, held, flag, &mut live);
        live.end();
        let mut result = match outcome {
            Err(BenchError::Interrupted) => compare::interrupted(scenario, [&a.to_string(), &b.to_string()], plan),
            outcome => outcome?,
        };
        result.b.commit.clone_from(&self.commit);
        [result.a.label, result.b.label] = [&self.name_a, &self.name_b].map(|name| name.clone().filter(|name| !name.trim().is_empty()));
        if self.floor && restarts(scenario) {
            result.notes.push("no floor: it forgets its topics at a restart".into());
        } else if self.floor && !result.interrupted {
            let mut floors = Floors { server: &self.server, disk: held.disk.as_ref(), flag, live: &mut live };
            floors.add_to_comparison(&mut result, scenario, plan, [a, b]);
            result.interrupted = is_raised(flag);
        }
        result.gate = self.gate.fail_if_worse.map(|limit| compare::gate(&result, limit, self.figure.as_deref()));
        result.summary = Some(summary::sentence(&result));
        print(&terminal::compare(&result))?;
        write_files(&[(&self.json, &|| to_json(&result)), (&self.html, &|| Ok(html_compare::page_of(&result)))], result.interrupted)?;
        let of_objective = result.answers.as_ref().map(|[_, of_b]| super::objective::exit_code(of_b.conclusion.holds));
        // Both know which complaints bear on their answer.
        let answered = of_objective.into_iter().chain(result.gate.as_ref().map(gate::exit_code)).reduce(graver);
        Ok(match answered {
            _ if result.interrupted => EXIT_INTERRUPTED,
            _ if result.ended.is_some() => EXIT_TARGET,
            Some(code) => code,
            None if result.complaints.is_empty() => EXIT_OK,
            None => EXIT_INVALID,
        })
    }
}

/// Takes pairs away until the answer is in time even after the longest warm-up, as long as a winner or a headroom can be told.
fn shorten(plan: &mut Plan, scenario: &Scenario, targets: &[Spec; 2]) {
    let (names, fewest) = (targets.each_ref().map(Spec::to_string), if plan.scales.is_empty() { PAIRS_MIN } else { 2 });
    let each_s = u64::from(scenario.warmup_s + scenario.duration_s) + AROUND_BLOCK_S;
    let seconds = |(blocks, [_, warm_s]): (u64, [u64; 2])| START_S + warm_s + blocks * each_s;
    while plan.pairs > fewest && seconds(plan.extent(&names)) > ANSWER_WITHIN_S {
        plan.pairs -= 1;
    }
}

fn restarts(scenario: &Scenario) -> bool {
    scenario.start_up.is_some() || scenario.restart.is_some()
}

fn line(what: &str, measured: &Measured) -> String {
    let shown = |name: &str| measured.figures.get(name).map_or(String::new(), |value| format!("  {}", summary::with_name(name, *value)));
    let invalid = if measured.verdict.valid { String::new() } else { format!("  INVALID: {}", measured.verdict.reasons.join("; ")) };
    let invalid = if measured.repeated { format!("{invalid}; measured again") } else { invalid };
    let invalid = if measured.stalled_s > 0 { format!("  no progress for {} s{invalid}", measured.stalled_s) } else { invalid };
    let stall = measured.longest_stall_s.filter(|seconds| *seconds >= STALL_S_MIN && measured.stalled_s == 0);
    let invalid = stall.map_or(String::new(), |seconds| format!("  held up for {}", show_time(seconds * 1e9))) + &invalid;
    format!("{what}{}{}{}{invalid}", shown("acknowledged records/s"), shown("produce p99 us"), shown("server CPU s/GB"))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::super::{Cli, Command};

    #[test]
    fn the_answer_for_a_capture_gets_the_pairs_that_fit_into_a_quarter_of_an_hour() {
        let pairs = |more: &str| {
            let line = format!("bench compare end-to-end --duration 30 --warmup 5 --a kafka,nodes=3 --b coreline,nodes=3 {more}");
            let Command::Compare(arguments) = Cli::parse_from(line.split_whitespace()).command else { panic!("{line}") };
            arguments.check().map(|checked| (checked.plan.pairs, checked.plan.noise_pairs)).unwrap()
        };
        let judged = "--scale 1 --objective p99(e2e)<5ms";
        assert_eq!([pairs(&format!("{judged} --keep 60")), pairs(judged), pairs("--scale 1,2,4")], [(4, 2), (9, 2), (3, 0)]);
        assert_eq!(
            [pairs("--keep 60"), pairs(&format!("{judged} --fail-if-worse 9%")), pairs(&format!("{judged} --pairs 10"))],
            [(10, 2); 3]
        );
    }
}
