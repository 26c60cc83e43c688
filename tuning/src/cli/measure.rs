//! `prove` and `hold`, the commands that run for a while.

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use clap::Args;
use serde_json::json;

use super::stop::{self, Stopped};
use super::{Answer, Common, Failure};
use crate::facts::Facts;
use crate::journal::Locked;
use crate::knob::ProbeKind;
use crate::plan::{self, Plan};
use crate::process_settings::DmaLatency;
use crate::profile::{Profile, known};
use crate::prove::bench::{Bench, Figure};
use crate::prove::disk::DiskFile;
use crate::prove::probe::{Distribution, Probe};
use crate::prove::{self, Conclusion, Measure, Proof, ProveError, Subject, reach};
use crate::transaction::{self, Outcome};
use crate::tree::HostTree;

#[derive(Args)]
pub(super) struct Arguments {
    /// The knob to measure, with its default value or another one; may be repeated.
    #[arg(long = "knob", value_name = "KNOB[=VALUE]")]
    knobs: Vec<String>,
    /// Measure all knobs of this profile.
    #[arg(long, value_name = "NAME", conflicts_with = "knobs")]
    profile: Option<String>,
    /// Change nothing, only print what each probe measures.
    #[arg(long, conflicts_with_all = ["knobs", "profile", "keep"])]
    baseline: bool,
    /// Number of rounds, each without and with the knob.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(3..=1000))]
    rounds: u16,
    /// Duration of each probe, milliseconds.
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u64).range(10..=60_000))]
    probe_ms: u64,
    /// Directory for the file of the disk probes [default: the data directory or /tmp].
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// A command that measures in addition to the probes, run by `sh -c`; exit code 0 means success. Its last line is a number (lower is
    /// better), or see --figure.
    #[arg(long, value_name = "COMMAND")]
    bench: Option<String>,
    /// A number in the JSON document that the command writes to the file $CORELINE_PROVE_JSON, such as `latency.p99`. Lower is better, or
    /// higher with `:higher` at the end; may be repeated.
    #[arg(long = "figure", value_name = "PATH[:higher]", requires = "bench", value_parser = Figure::parse)]
    figures: Vec<Figure>,
    /// A scenario of the load tester in addition to the probes: `coreline-bench run ARGUMENTS`, such as 'latency --target
    /// 127.0.0.1:9092 --duration 10'.
    #[arg(long, value_name = "ARGUMENTS", conflicts_with = "bench")]
    scenario: Option<String>,
    /// Apply the knobs that helped.
    #[arg(long)]
    keep: bool,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
}

const ALL_PROBES: [ProbeKind; 6] = [
    ProbeKind::TimerJitter,
    ProbeKind::WakeUp,
    ProbeKind::Loopback,
    ProbeKind::WriteFlush,
    ProbeKind::SequentialDisk,
    ProbeKind::RandomDisk,
];

impl Arguments {
    fn time(&self) -> Duration {
        Duration::from_millis(self.probe_ms)
    }

    fn dir(&self, common: &Common) -> PathBuf {
        let default = if std::path::Path::new(&common.data_dir).is_dir() { PathBuf::from(&common.data_dir) } else { std::env::temp_dir() };
        self.dir.clone().unwrap_or(default)
    }

    fn disk(&self, common: &Common) -> Result<DiskFile, Failure> {
        let dir = self.dir(common);
        DiskFile::create(&dir).map_err(|e| Failure::Other(format!("cannot create the file of the disk probes in {}: {e}", dir.display())))
    }

    fn measures(&self, kinds: &[ProbeKind], disk: &Rc<RefCell<DiskFile>>) -> Vec<Box<dyn Measure>> {
        let time = self.time();
        let mut measures =
            Vec::from_iter(kinds.iter().map(|&kind| Box::new(Probe { kind, time, disk: Rc::clone(disk) }) as Box<dyn Measure>));
        measures.extend(self.bench().map(|bench| Box::new(bench) as Box<dyn Measure>));
        measures
    }

    /// The measurement of --bench or --scenario.
    fn bench(&self) -> Option<Bench> {
        let command = self.bench.as_ref().map(|command| Bench::command(command, self.figures.clone()));
        command.or_else(|| Some(Bench::scenario(self.scenario.as_ref()?)))
    }
}

/// A knob that is set by its own batch, with a journal.
struct Settings<'a> {
    common: &'a Common,
    facts: &'a Facts,
    plan: Plan,
    locked: &'a Locked<'a>,
    tree: HostTree,
    in_force: Option<(u64, crate::journal::FileLog)>,
}

impl Subject for Settings<'_> {
    fn on(&mut self) -> Result<(), String> {
        self.locked.tidy().map_err(|e| e.to_string())?;
        let (number, mut log) = self.locked.create().map_err(|e| e.to_string())?;
        let stamp = self.common.stamp(self.facts, &self.plan.profile);
        transaction::apply(&self.plan, stamp, &mut self.tree, &mut log).map_err(|e| e.to_string())?;
        self.in_force = Some((number, log));
        Ok(())
    }

    fn off(&mut self) -> Result<(), String> {
        let Some((number, mut log)) = self.in_force.take() else { return Ok(()) };
        let journal = self.common.store().find(number).map_err(|e| e.to_string())?.ok_or_else(|| format!("journal {number} is missing"))?;
        let undone = transaction::rollback(&journal, &mut self.tree, &mut log);
        match undone.iter().find(|u| !matches!(u.outcome, Outcome::Restored | Outcome::Unchanged)) {
            Some(u) => Err(format!("{}: {}", u.path, u.outcome.describe())),
            None => Ok(()),
        }
    }
}

/// The limit of idle states, held by this process.
struct Hold<'a> {
    common: &'a Common,
    latency_us: u16,
    held: Option<DmaLatency>,
}

impl Subject for Hold<'_> {
    fn on(&mut self) -> Result<(), String> {
        let held = DmaLatency::hold(&self.common.root(), self.latency_us).map_err(|e| format!("/dev/cpu_dma_latency: {e}"))?;
        self.held = Some(held);
        Ok(())
    }

    fn off(&mut self) -> Result<(), String> {
        self.held = None;
        Ok(())
    }
}

pub(super) fn prove(common: &Common, arguments: &Arguments) -> Result<Answer, Failure> {
    let disk = Rc::new(RefCell::new(arguments.disk(common)?));
    if arguments.baseline {
        return baseline(arguments, &disk);
    }
    let facts = common.facts();
    let mut chosen = match &arguments.profile {
        Some(name) => Profile::load(name)?,
        None => Profile { wishes: Default::default(), ..Profile::automatic() },
    };
    for knob in &arguments.knobs {
        add(&mut chosen, knob)?;
    }
    if chosen.wishes.is_empty() {
        return Err(Failure::Other("nothing to measure: add --knob KNOB, --profile NAME or --baseline".to_owned()));
    }
    if let Some(why) = plan::refusal(&facts, &chosen) {
        return Err(Failure::Other(why));
    }
    common.require_root(&facts, "prove")?;
    let names: Vec<&str> = chosen.wishes.keys().copied().collect();
    if !common.confirm(arguments.yes, &format!("{}\n", names.join(" ")), "set and reset these knobs during the measurement?")? {
        return Ok(Answer { code: 1, text: "nothing was written\n".to_owned(), json: json!({ "proofs": [] }) });
    }
    let mut stopped = Stopped::watch()?;
    let store = common.store();
    let locked = store.lock()?;
    super::change::refuse_unfinished(common)?;
    let bench = arguments.bench();
    // The disks of a recorded tree are not on this host.
    let disks = common.root().is_host().then(|| reach::disks_below(&arguments.dir(common), &facts)).flatten();
    let (mut proofs, mut not_measured, mut text) = (Vec::new(), Vec::new(), String::new());
    for (id, wish) in &chosen.wishes {
        let knob = known("", id)?;
        // `status` recognises by this name that `prove` was killed.
        let name = format!("{}{id}", super::status::PROOF);
        let plan = plan::plan(&facts, &Profile { name, wishes: [(*id, wish.clone())].into(), ..chosen.clone() });
        let holdable = *id == "cpu_dma_latency";
        if plan.steps.is_empty() && !holdable {
            let why = plan.skipped.last().map_or("nothing to write", |s| s.why.as_str());
            text += &format!("{id}: nothing to measure ({why})\n");
            continue;
        }
        if let Some(why) = reach::unseen(knob, &plan.steps, bench.as_ref(), disks.as_deref()) {
            text += &format!("{id}: cannot be measured here: {why}\n");
            not_measured.push(json!({ "knob": id, "why": why }));
            continue;
        }
        let mut measures = arguments.measures(knob.probes, &disk);
        let mut subject: Box<dyn Subject> = if holdable {
            let latency_us = u16::try_from(wish.number()).unwrap_or(u16::MAX);
            Box::new(Hold { common, latency_us, held: None })
        } else {
            Box::new(Settings { common, facts: &facts, plan, locked: &locked, tree: common.tree(), in_force: None })
        };
        match prove::prove(id, subject.as_mut(), &mut measures, usize::from(arguments.rounds), &mut || stopped.now()) {
            Ok(proof) => {
                text += &table(&proof);
                proofs.push(proof);
            }
            // The other knobs can still be measured.
            Err(ProveError::Subject { knob, why }) => text += &format!("{knob}: cannot be set on this host: {why}\n"),
            Err(error @ ProveError::Stopped) => return Err(Failure::Interrupted(error.to_string())),
            Err(error) => return Err(Failure::Other(error.to_string())),
        }
    }
    drop(locked);
    drop(stopped);
    let helped: Vec<&str> = proofs.iter().filter(|p| p.verdict == Conclusion::Helps).map(|p| p.knob.as_str()).collect();
    text += &if helped.is_empty() { "no knob helps more than the noise\n".to_owned() } else { format!("helps: {}\n", helped.join(" ")) };
    if !disk.borrow().is_direct {
        text += "no direct I/O on this file system: the disk figures are those of the page cache (use --dir)\n";
    }
    let code = u8::from(helped.is_empty());
    let mut json = json!({ "proofs": proofs, "not_measured": not_measured, "helps": helped });
    if arguments.keep {
        let keep: Vec<String> = helped.iter().filter_map(|id| Some(format!("{id}={}", chosen.wishes.get(id)?))).collect();
        let held = helped.contains(&"cpu_dma_latency");
        let keep: Vec<String> = keep.into_iter().filter(|k| !k.starts_with("cpu_dma_latency=")).collect();
        if held {
            text +=
                "cpu_dma_latency needs a process that holds it: set runtime.cpu.latency.us for the broker, or use `coreline-tune hold`\n";
        }
        if !keep.is_empty() {
            let choice = super::Choice { only: true, with: keep, ..Default::default() };
            let applied = super::change::apply(common, &choice, true, None)?;
            text += &applied.text;
            json["kept"] = applied.json;
        }
    }
    Ok(Answer { code, text, json })
}

/// Like `apply --with`, but also accepts the knob that is held instead of written.
fn add(profile: &mut Profile, argument: &str) -> Result<(), Failure> {
    let (id, value) = argument.split_once('=').unwrap_or((argument, "true"));
    let knob = known("", id)?;
    if id != "cpu_dma_latency" {
        return Ok(profile.add(argument)?);
    }
    let wish = knob.param.accept(value).map_err(|why| Failure::Other(format!("knob {id} {why}")))?;
    profile.wishes.insert(knob.id, wish);
    Ok(())
}

fn baseline(arguments: &Arguments, disk: &Rc<RefCell<DiskFile>>) -> Result<Answer, Failure> {
    let mut text =
        format!("{:<18} {:>8} {:>10} {:>10} {:>10} {:>10} {:>10}\n", "probe (us)", "samples", "p50", "p90", "p99", "p99.9", "max");
    let mut all = serde_json::Map::new();
    for kind in ALL_PROBES {
        let measured = Probe { kind, time: arguments.time(), disk: Rc::clone(disk) }.distribution();
        let d: Distribution = measured.map_err(|e| Failure::Other(format!("probe {}: {e}", prove::name(kind))))?;
        let high = if d.samples < 1000 { "-".to_owned() } else { format!("{:.1}", d.p999) };
        let name = prove::name(kind);
        text += &format!("{name:<18} {:>8} {:>10.1} {:>10.1} {:>10.1} {high:>10} {:>10.1}\n", d.samples, d.p50, d.p90, d.p99, d.max);
        all.insert(name.to_owned(), json!(d));
    }
    if !disk.borrow().is_direct {
        text += "no direct I/O on this file system: the disk figures are those of the page cache (use --dir)\n";
    }
    Ok(Answer { code: 0, text, json: json!({ "baseline": all, "direct": disk.borrow().is_direct }) })
}

/// Too few rounds on a busy host give huge intervals.
fn ratio(value: f64) -> String {
    if value < 1000.0 { format!("{value:.3}") } else { "over 1000".to_owned() }
}

fn table(proof: &Proof) -> String {
    let word = |v: Conclusion| match v {
        Conclusion::Helps => "helps",
        Conclusion::Unclear => "unclear",
        Conclusion::Harms => "HARMS",
    };
    let mut text = format!("{}: {} ({} rounds)\n", proof.knob, word(proof.verdict), proof.rounds);
    for c in &proof.comparisons {
        text += &format!(
            "  {:<26} {:>10.1} -> {:>10.1}   ratio {} [{}, {}]   noise {}   {}\n",
            c.metric,
            c.before,
            c.after,
            ratio(c.ratio),
            ratio(c.low),
            ratio(c.high),
            ratio(c.noise),
            word(c.verdict)
        );
    }
    text
}

pub(super) fn hold(common: &Common, latency_us: u16) -> Result<Answer, Failure> {
    let signals = stop::signals();
    signals.thread_block().map_err(|e| Failure::Other(format!("signals: {e}")))?;
    let held = DmaLatency::hold(&common.root(), latency_us);
    let _held = held.map_err(|e| Failure::Other(format!("/dev/cpu_dma_latency: {e}; root is required")))?;
    let signal = signals.wait().map_err(|e| Failure::Other(format!("signals: {e}")))?;
    let text = format!("held {latency_us} us until {signal}\n");
    Ok(Answer { code: 0, text, json: json!({ "latency_us": latency_us, "ended_by": signal.as_str() }) })
}
