//! `slo`: finds and confirms the highest rate at which a target meets an objective.

mod search;

use crate::adapter::Server;
use crate::conclusion::{backlog_slope, decide};
use crate::error::BenchError;
use crate::interrupt::{self, Flag};
use crate::objective::{Count, Figure, Figures, Latency, Objective, Term};
use crate::result::RunResult;
use crate::result::conclusion::{Conclusion, Holds};
use crate::result::search::{Answer, Purpose, SloResult, Sure, Trial, Unmet};
use crate::run::Progress;
use crate::run::session::{self, Around};
use crate::scenario::{Acks, Load, Scenario, Shape, Stream};

pub use search::{Search, Step};

/// Longest trial, seconds. High quantiles need long trials at low rates.
const TRIAL_SECONDS_MAX: f64 = 300.0;
/// Safety factor for the duration that the highest quantile needs.
const SPARE: f64 = 1.2;

/// How a search is done.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Lowest rate that is tried, records per second.
    pub floor: f64,
    /// Highest rate that is tried.
    pub ceiling: f64,
    /// Duration of each trial, seconds; longer if a quantile needs more samples.
    pub trial_s: u32,
    /// Seconds of warm-up before each trial but the first, which has the scenario's.
    pub warmup_s: u32,
}

/// Rejects an objective that this scenario cannot measure, before anything is started.
pub fn check(scenario: &Scenario, objective: &Objective, plan: &Plan) -> Result<(), BenchError> {
    let refuse = |what: String| Err(BenchError::Config(format!("objective `{}` and scenario {}: {what}", objective.text, scenario.name)));
    if scenario.is_counted() {
        return refuse("the scenario ends after a number of records and has no histograms".into());
    }
    if scenario.start_up.is_some() || scenario.producer_count() == 0 {
        return refuse("the scenario sends no records at a rate".into());
    }
    if scenario.backlog.is_some() {
        return refuse("the consumers pause for a backlog; add --set backlog.bytes=0".into());
    }
    for term in &objective.terms {
        let covered = || scenario.streams.iter().filter(|stream| term.covers(&stream.name));
        if let Some(name) = term.stream.as_ref().filter(|_| covered().next().is_none()) {
            let names: Vec<&str> = scenario.streams.iter().map(|stream| stream.name.as_str()).collect();
            let others =
                if scenario.has_named_streams() { format!("only {}", names.join(", ")) } else { "nor any [streams.NAME]".to_owned() };
            return refuse(format!("there is no stream {name}, {others}"));
        }
        let whose = term.stream.as_ref().map_or("the scenario".to_owned(), |name| format!("the stream {name}"));
        let mut consumers = covered().flat_map(|stream| &stream.consumers);
        match term.figure.latency() {
            Some(Latency::E2e) if !consumers.any(|set| set.latency) => {
                return refuse(format!("impossible: e2e is not measured; {whose} needs [consumers.NAME] with latency = true"));
            }
            Some(latency) if latency != Latency::E2e && covered().all(|stream| stream.producers.acks == Acks::None) => {
                return refuse(format!("impossible: {latency} is not measured, because acks=0 has no responses; use e2e, or acks=1"));
            }
            None if matches!(term.figure, Figure::Loss | Figure::Share(Count::Loss)) && consumers.next().is_none() => {
                return refuse(format!("impossible: loss is not measured because {whose} has no consumers"));
            }
            _ => {}
        }
    }
    if plan.floor > plan.ceiling {
        return refuse(format!("--min-rate {} is above --max-rate {}", plan.floor, plan.ceiling));
    }
    let needed = seconds_for(scenario, objective, plan.ceiling);
    if needed > TRIAL_SECONDS_MAX {
        return refuse(format!(
            "impossible: p{} needs {:.0} s of samples even at {} records/s",
            crate::objective::percent(objective.highest_quantile()),
            needed,
            plan.ceiling
        ));
    }
    Ok(())
}

/// Seconds that the samples of the objective's quantiles take, if all streams together have this rate.
fn seconds_for(scenario: &Scenario, objective: &Objective, rate: f64) -> f64 {
    let seconds = |term: &Term| {
        let Figure::Quantile(latency, quantile) = term.figure else { return 0.0 };
        let has_samples = |stream: &&Stream| term.covers(&stream.name) && (latency != Latency::E2e || !stream.consumers.is_empty());
        let own: Option<f64> = scenario.streams.iter().filter(has_samples).map(|stream| stream.load.mean_rate()).sum();
        let share = own.zip(scenario.mean_rate()).map_or(1.0, |(own, all)| own / all);
        SPARE * crate::stats::latency::SAMPLES_BEYOND / (1.0 - quantile) / (share * rate)
    };
    objective.terms.iter().map(seconds).fold(0.0, f64::max)
}

/// The rate that a factor of 1 stands for; `None` if a search does not keep the scenario's load.
pub(crate) fn base_rate(scenario: &Scenario) -> Option<f64> {
    let is_kept = scenario.has_named_streams() || scenario.stream().load.shape == Shape::Constant;
    scenario.mean_rate().filter(|_| is_kept).map(|rate| rate / scenario.scale)
}

/// Runs the search against a running server. `tell` is called after every trial. Raising `flag` ends the search with the complete trials,
/// and so does a target that fails after the first.
pub fn run(
    scenario: &Scenario,
    objective: &Objective,
    plan: &Plan,
    server: &mut Server,
    flag: &Flag,
    progress: &mut dyn FnMut(Progress<'_>),
    tell: &mut dyn FnMut(&Trial),
) -> Result<SloResult, BenchError> {
    check(scenario, objective, plan)?;
    let begun = interrupted_before(scenario, objective, &server.target().name());
    // Below this rate a trial would take too long.
    let floor = plan.floor.max(seconds_for(scenario, objective, 1.0) / TRIAL_SECONDS_MAX);
    let mut search = Search::new(
        base_rate(scenario).map(|rate| rate * scenario.scale).or(scenario.stream().load.rate).unwrap_or(plan.floor.max(1000.0)),
        floor,
        plan.ceiling,
    );
    let around = Around { probe: None, asks_nodes: true, objective: Some(objective.clone()), ..Around::default() };
    let mut lowest_unmet: Option<Unmet> = None;
    let (mut trials, mut durability) = (Vec::new(), String::new());
    let (answer, interrupted, ended) = loop {
        let (rate, purpose) = match search.next() {
            Step::Done(answer) => break (qualified(answer, &trials), false, None),
            Step::Try { rate, purpose } => (rate, purpose),
        };
        let scenario = at_rate(scenario, rate, objective, plan, trials.is_empty());
        let result = match session::measure(&scenario, server, &around, flag, progress).and_then(RunResult::unless_stopped) {
            Err(error) if !trials.is_empty() && !interrupt::is_raised(flag) => break (no_answer(FAILED), false, Some(error.to_string())),
            result => result?,
        };
        durability = crate::report::terminal::promise(&result);
        if result.interrupted || interrupt::is_raised(flag) {
            break (no_answer(INTERRUPTED), true, None);
        }
        let trial = judge(&result, objective, rate, purpose);
        search.record(rate, purpose, trial.met);
        if !trial.met && lowest_unmet.as_ref().is_none_or(|lowest| rate < lowest.rate) {
            lowest_unmet = result.objective.map(|conclusion| Unmet { rate, conclusion });
        }
        tell(&trial);
        trials.push(trial);
        if let Some(why) = result.target.died {
            // Further trials would fail too.
            break (no_answer(FAILED), false, Some(format!("the target died: {why}")));
        }
    };
    let target_sha256 = server.local().and_then(|local| local.sha256()).map(str::to_string);
    let factor = answer.rate.zip(begun.base_rate).map(|(rate, base)| rate / base);
    Ok(SloResult { durability, answer, factor, interrupted, ended, trials, lowest_unmet, target_sha256, ..begun })
}

const INTERRUPTED: &str = "interrupted before the end of the search";
const FAILED: &str = "the target failed before the end of the search";

fn no_answer(why: &str) -> Answer {
    Answer { rate: None, sure: Sure::Unsteady, confirmed: Vec::new(), why: why.to_string() }
}

/// The result of a search that was interrupted before its server was ready.
pub(crate) fn interrupted_before(scenario: &Scenario, objective: &Objective, target: &str) -> SloResult {
    SloResult {
        schema: 1,
        scenario: scenario.name.clone(),
        title: scenario.title.clone(),
        durability: String::new(),
        target: target.to_string(),
        objective: objective.text.clone(),
        answer: no_answer(INTERRUPTED),
        base_rate: base_rate(scenario),
        factor: None,
        interrupted: true,
        ended: None,
        trials: Vec::new(),
        lowest_unmet: None,
        started_unix_ms: Some(crate::clock::unix_ms()),
        overrides: scenario.overrides.clone(),
        target_sha256: None,
        tool_sha256: crate::probe::own_sha256(),
        host: crate::probe::host(),
    }
}

pub(crate) fn at_rate(scenario: &Scenario, rate: f64, objective: &Objective, plan: &Plan, first: bool) -> Scenario {
    let duration_s = f64::from(plan.trial_s).max(seconds_for(scenario, objective, rate)).ceil() as u32;
    let mut scenario = Scenario { duration_s, ..scenario.clone() };
    if let Some(present) = scenario.mean_rate().filter(|_| scenario.has_named_streams()) {
        scenario.scale_by(rate / present);
    } else {
        scenario.stream_mut().load = Load { rate: Some(rate), shape: Shape::Constant };
        scenario.settings.insert("load.rate".to_owned(), rate.to_string());
    }
    if !first {
        scenario.warmup_s = plan.warmup_s;
        scenario.warmup_max_s = plan.warmup_s;
    }
    scenario.fit_whole_load(TRIAL_SECONDS_MAX as u32);
    scenario
}

/// Whether a run met the objective and kept its schedule.
pub fn judge(result: &RunResult, objective: &Objective, rate: f64, purpose: Purpose) -> Trial {
    let Conclusion { holds, terms, reasons, .. } = decide(result, objective).conclusion;
    Trial {
        rate,
        seconds: result.measured.seconds,
        purpose,
        met: holds == Holds::Met,
        cannot_tell: holds == Holds::CannotTell,
        terms,
        delivered: result.figure(Figure::Delivered).unwrap_or(0.0),
        backlog_slope: backlog_slope(result).map(|(slope, _)| slope),
        reasons,
    }
}

/// The search takes a trial that cannot tell for a miss. An answer that rests on such trials must not claim a limit of the server.
fn qualified(mut answer: Answer, trials: &[Trial]) -> Answer {
    let lowest = trials.iter().filter(|trial| !trial.met).min_by(|a, b| a.rate.total_cmp(&b.rate));
    let Some(lowest) = lowest.filter(|trial| trial.cannot_tell) else { return answer };
    let doubt = format!("cannot tell at {:.0} records/s: {}", lowest.rate, lowest.reasons.join("; "));
    answer.why = if answer.sure == Sure::Never { doubt } else { format!("{}; {doubt}", answer.why) };
    answer.sure = match answer.sure {
        Sure::Confirmed | Sure::LowerBound => Sure::LowerBound,
        Sure::Unsteady | Sure::Never => Sure::Unsteady,
    };
    answer
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::result::{Phase, Validity, Window};
    use crate::scenario::{Overrides, load};

    fn result(acked_per_s: u64) -> RunResult {
        let mut result = RunResult { verdict: Validity { valid: true, ..Validity::default() }, ..RunResult::default() };
        result.phases = vec![Phase { name: "measured".into(), from_s: 5, to_s: 15, steady: None }];
        for second in 0..20 {
            let mut window = Window { from_s: second, seconds: 1, ..Window::default() };
            window.counts.scheduled = 1000;
            window.counts.acked = acked_per_s + u64::from(second % 2) * 2;
            if (5..15).contains(&second) {
                result.measured.counts.add(&window.counts);
            }
            result.timeline.push(window);
        }
        result.measured.seconds = 10.0;
        result
    }

    #[test]
    fn a_target_that_falls_behind_misses_whatever_the_objective_says() {
        let objective = Objective::parse("errors == 0").expect("parses");
        let met = |acked| judge(&result(acked), &objective, 1000.0, Purpose::Climb);
        assert!(met(999).met, "{:?}", met(999));
        let behind = met(900);
        assert!(!behind.met && behind.reasons.iter().any(|r| r.contains("backlog grows")), "{behind:?}");
        assert!(behind.reasons.iter().any(|r| r.contains("of the schedule was delivered")), "{behind:?}");
        let mut invalid = result(999);
        invalid.verdict = Validity { valid: false, reasons: vec!["3 records were given up".into()], notes: Vec::new() };
        assert!(!judge(&invalid, &objective, 1000.0, Purpose::Climb).met);
        invalid.verdict.reasons = vec!["the generator was late".into()];
        assert!(judge(&invalid, &objective, 1000.0, Purpose::Climb).met, "lateness causes no errors");
    }

    #[test]
    fn a_search_that_ends_at_a_trial_that_cannot_tell_claims_no_limit() {
        let trial = |objective| judge(&result(999), &Objective::parse(objective).expect("parses"), 500.0, Purpose::Climb);
        let answer = |sure, objective| qualified(Answer { sure, ..no_answer("missed") }, &[trial(objective)]);
        assert_eq!(answer(Sure::Never, "errors > 5").sure, Sure::Never);
        assert_eq!(answer(Sure::Confirmed, "p99(e2e) < 5ms").sure, Sure::LowerBound);
        let open = answer(Sure::Never, "p99(e2e) < 5ms");
        assert!(open.sure == Sure::Unsteady && open.why.starts_with("cannot tell at 500 records/s: "), "{open:?}");
    }

    #[test]
    fn an_objective_that_the_scenario_cannot_answer_is_refused_before_the_start() {
        let plan = Plan { floor: 10.0, ceiling: 1e6, trial_s: 10, warmup_s: 2 };
        let refused = |scenario: &str, text: &str| {
            let scenario = load(scenario, &Overrides::default()).expect("committed");
            check(&scenario, &Objective::parse(text).expect("parses"), &plan).err().map(|error| error.to_string())
        };
        assert!(refused("latency", "p99(e2e) <= 5ms").is_some_and(|why| why.contains("latency = true")));
        assert!(refused("latency", "loss == 0").is_some_and(|why| why.contains("no consumers")));
        assert!(refused("start-up", "errors == 0").is_some_and(|why| why.contains("no records at a rate")));
        assert!(refused("latency", "p99.9999999(produce) <= 5ms").is_some_and(|why| why.contains("of samples even at")));
        assert_eq!(refused("latency", "p99(produce) <= 5ms"), None);
        assert_eq!(refused("end-to-end", "p99.9(e2e) <= 5ms and errors == 0"), None);
    }

    #[test]
    fn streams_grow_by_one_factor_and_a_trial_lasts_until_the_thin_one_has_its_samples() {
        let text = "[streams.thin]\nload.rate = 10\n[streams.bursts]\nload.rates = [980, 1000]";
        let scenario = crate::scenario::of_text("t", text, vec!["scale=2".into()]).expect("sound");
        let plan = Plan { floor: 10.0, ceiling: 1e6, trial_s: 10, warmup_s: 2 };
        let trial = at_rate(&scenario, 4_000.0, &Objective::parse("p99(produce, thin) < 5ms").expect("parses"), &plan, false);
        assert_eq!((base_rate(&scenario), trial.scale, trial.duration_s), (Some(1_000.0), 4.0, 30));
        assert_eq!(trial.streams[0].load.shape, Shape::Replay { rates: [3_920.0, 4_000.0].into(), each_s: 1.0, from_s: 0.0 });
        let refusal = |text| check(&scenario, &Objective::parse(text).expect("parses"), &plan).expect_err(text).to_string();
        assert!(refusal("errors(think) == 0").ends_with("there is no stream think, only bursts, thin"));
        assert!(refusal("p50(e2e, thin) < 1s").contains("the stream thin needs [consumers.NAME]"));
    }

    #[test]
    fn a_high_quantile_at_a_low_rate_makes_a_trial_longer() {
        let scenario = load("latency", &Overrides::default()).expect("committed");
        let objective = Objective::parse("p99.9(produce) <= 5ms").expect("parses");
        let plan = Plan { floor: 10.0, ceiling: 1e6, trial_s: 10, warmup_s: 2 };
        let duration = |rate| at_rate(&scenario, rate, &objective, &plan, false).duration_s;
        assert_eq!(duration(100_000.0), 10);
        assert!((120..=121).contains(&duration(100.0)), "{}", duration(100.0));
    }
}
