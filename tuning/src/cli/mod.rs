//! The command line: prints one text or one JSON document and returns the exit code (0 fine, 1 findings, 2 error, 130 interrupted).

mod change;
mod explain;
mod measure;
mod status;
mod stop;
mod table;

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, CommandFactory, Parser, Subcommand};
use serde_json::{Value, json};

use crate::facts::{DATA_DIR, Facts};
use crate::journal::{Stamp, Store, StoreError};
use crate::manual;
use crate::profile::{Profile, ProfileError};
use crate::sysfs::Root;
use crate::tree::HostTree;
use crate::value::{CpuSet, cpu_list};
use crate::{report, worst};

/// Directory of the journals.
const STATE_DIR: &str = "/var/lib/coreline-tune";

/// Host tuning for Coreline: check, plan, apply, prove, roll back.
///
/// Exit code 0: fine or done; 1: findings, no improvement measured, or a setting was skipped; 2: error; 130: interrupted, all settings are
/// restored.
#[derive(Parser)]
#[command(name = "coreline-tune", version = concat!(env!("CARGO_PKG_VERSION"), " (", env!("CORELINE_BUILD_COMMIT"), ")"))]
struct Cli {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

/// Options of every command.
#[derive(Args)]
struct Common {
    /// Print a JSON document.
    #[arg(long, global = true)]
    json: bool,
    /// Use /proc and /sys below this directory instead of those of the host.
    #[arg(long, global = true, default_value = "/", value_name = "DIR")]
    root: String,
    /// Directory of the journals [default: /var/lib/coreline-tune below --root].
    #[arg(long, global = true, value_name = "DIR")]
    state: Option<String>,
    /// Directory of the broker's data, for the storage checks.
    #[arg(long, global = true, default_value = DATA_DIR, value_name = "DIR")]
    data_dir: String,
}

/// The selected knobs.
#[derive(Args, Clone, Default)]
struct Choice {
    /// laptop, bench-host, production-latency, production-throughput or the path of a .toml file [default: all knobs of class auto].
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// Add a knob, with its default value or another one.
    #[arg(long = "with", value_name = "KNOB[=VALUE]")]
    with: Vec<String>,
    /// Size TCP's buffers for the farthest node or client, which is this many milliseconds away and back.
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..=2000))]
    round_trip_ms: Option<u64>,
    /// The rate that one connection is to reach at that distance, in Mbit/s.
    #[arg(long, value_name = "MBIT", default_value_t = 1000, requires = "round_trip_ms", value_parser = clap::value_parser!(u64).range(1..=400_000))]
    rate_mbit: u64,
    /// Exclude a knob.
    #[arg(long = "without", value_name = "KNOB")]
    without: Vec<String>,
    /// Use only the knobs given with --with.
    #[arg(long, conflicts_with = "profile")]
    only: bool,
    /// CPUs for the broker's shards, such as 2-7 [default, except for persist: those that persist gave its unit].
    #[arg(long, value_name = "LIST")]
    cpus: Option<String>,
}

#[derive(Subcommand)]
enum Command {
    /// Reports limits and settings that should be changed; never writes.
    Check {
        /// Also show settings that are fine, do not apply or are optional.
        #[arg(long)]
        all: bool,
    },
    /// Shows the layout of the CPUs and what `apply` would write.
    Plan {
        #[command(flatten)]
        choice: Choice,
    },
    /// Writes the settings of a profile: all or none.
    Apply {
        #[command(flatten)]
        choice: Choice,
        /// Do not ask.
        #[arg(long)]
        yes: bool,
        /// Check again after this many seconds and undo everything if another program changed a setting [default: 30 if irqbalance runs
        /// and interrupts are assigned, otherwise 0].
        #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(0..=3600))]
        settle_s: Option<u64>,
    },
    /// Restores the old values, except of settings that were changed since.
    Rollback {
        /// Only undo the last batch.
        #[arg(long)]
        last: bool,
        /// Do not ask.
        #[arg(long)]
        yes: bool,
    },
    /// Shows active and interrupted batches, and settings that were changed since.
    Status,
    /// Measures the effect of knobs on this host; with --keep applies those that help.
    Prove(measure::Arguments),
    /// Writes a systemd unit, a sysctl file and udev rules that apply the settings at each boot.
    Persist {
        #[command(flatten)]
        choice: Choice,
        /// Write the files below this directory (`/` installs them) instead of printing them.
        #[arg(long, value_name = "DIR")]
        out: Option<String>,
        /// Remove the files of an earlier persist below --out.
        #[arg(long, requires = "out")]
        remove: bool,
    },
    /// Describes a knob: reason, risk, undo, source. Without a name: lists all knobs.
    Explain {
        /// The knob.
        knob: Option<String>,
    },
    /// Keeps CPUs out of deep idle states until it is stopped (Ctrl-C or a signal).
    Hold {
        /// Longest wake-up time of an idle state, microseconds.
        #[arg(long, default_value_t = 10)]
        latency_us: u16,
    },
    /// Prints all settings that the checks read, for a bug report or a test.
    Record,
    /// Prints completions for a shell: `source <(coreline-tune completions bash)`.
    Completions {
        /// The shell.
        #[arg(value_enum)]
        shell: manual::Shell,
    },
    /// Prints the man page, or writes a page for every command into a folder.
    Man {
        /// The folder; created when it does not exist.
        #[arg(value_name = "DIR")]
        folder: Option<PathBuf>,
    },
}

/// The result of a command.
struct Answer {
    code: u8,
    text: String,
    json: Value,
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Profile(#[from] ProfileError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{0}")]
    Other(String),
    /// By Ctrl-C or a signal; all settings are restored.
    #[error("{0}")]
    Interrupted(String),
}

impl Failure {
    fn exit_code(&self) -> u8 {
        if matches!(self, Failure::Interrupted(_)) { 130 } else { 2 }
    }
}

/// The command line of `coreline-tune`.
pub fn definition() -> clap::Command {
    Cli::command()
}

/// Runs a command line.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let cli = match Cli::try_parse_from(arguments) {
        Ok(cli) => cli,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(if error.use_stderr() { 2 } else { 0 });
        }
    };
    let json = cli.common.json;
    let mut stdout = io::stdout().lock();
    let (code, document, error) = match answer(&cli) {
        Ok(answer) if json => (answer.code, format!("{:#}\n", answer.json), None),
        Ok(answer) => (answer.code, answer.text, None),
        Err(failure) => {
            let text = failure.to_string();
            (failure.exit_code(), if json { format!("{:#}\n", json!({ "error": text })) } else { String::new() }, Some(text))
        }
    };
    if let Some(text) = error {
        let _ = writeln!(io::stderr(), "coreline-tune: {text}");
    }
    match stdout.write_all(document.as_bytes()).and_then(|()| stdout.flush()) {
        Ok(()) => ExitCode::from(code),
        // A reader that stops early (head) is no error.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::from(code),
        Err(_) => ExitCode::from(2),
    }
}

fn answer(cli: &Cli) -> Result<Answer, Failure> {
    let common = &cli.common;
    if !std::path::Path::new(&common.root).is_dir() {
        return Err(Failure::Other(format!("--root {}: not a directory", common.root)));
    }
    match &cli.command {
        Command::Check { all } => Ok(check(common, *all)),
        Command::Plan { choice } => change::plan(common, choice),
        Command::Apply { choice, yes, settle_s } => change::apply(common, choice, *yes, *settle_s),
        Command::Rollback { last, yes } => change::rollback(common, *last, *yes),
        Command::Status => status::status(common),
        Command::Prove(arguments) => measure::prove(common, arguments),
        Command::Persist { choice, out, remove } => change::persist(common, choice, out.as_deref(), *remove),
        Command::Explain { knob } => explain::explain(common, knob.as_deref()),
        Command::Hold { latency_us } => measure::hold(common, *latency_us),
        Command::Record => Ok(record(common)),
        Command::Completions { shell } => Ok(page(manual::completions(definition(), *shell))),
        Command::Man { folder } => match manual::man(definition(), folder.as_deref()) {
            Ok(text) => Ok(page(text)),
            Err(error) => {
                let folder = folder.as_deref().unwrap_or(Path::new("man page"));
                Err(Failure::Other(format!("{}: {error}", folder.display())))
            }
        },
    }
}

fn check(common: &Common, all: bool) -> Answer {
    let facts = common.facts();
    let findings = report(&facts);
    let code = u8::from(worst(&findings) > crate::Severity::Ok);
    let text = table::findings(&facts, &findings, all, &common.paint());
    Answer { code, text, json: json!({ "facts": facts, "findings": findings }) }
}

fn page(text: String) -> Answer {
    Answer { code: 0, json: json!({ "text": text }), text }
}

fn record(common: &Common) -> Answer {
    let facts = common.facts();
    let text = facts.snapshot.to_recording();
    Answer { code: 0, json: json!({ "recording": text }), text }
}

impl Common {
    fn root(&self) -> Root {
        Root::at(self.root.clone())
    }

    fn facts(&self) -> Facts {
        Facts::read_all(&self.root(), &self.data_dir)
    }

    fn tree(&self) -> HostTree {
        HostTree::new(self.root())
    }

    fn store(&self) -> Store {
        match &self.state {
            Some(dir) => Store::at(dir),
            None => Store::at(self.root().path(STATE_DIR)),
        }
    }

    /// Colour only on a terminal and without NO_COLOR.
    fn paint(&self) -> table::Paint {
        table::Paint { colour: !self.json && io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none() }
    }

    fn stamp(&self, facts: &Facts, profile: &str) -> Stamp {
        let user = std::env::var("SUDO_USER").unwrap_or_else(|_| format!("uid {}", nix::unistd::getuid()));
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        Stamp {
            profile: profile.to_owned(),
            boot_id: facts.boot_id.clone().unwrap_or_default(),
            who: user,
            at_unix_ms: u64::try_from(now.as_millis()).unwrap_or(u64::MAX),
            program: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }

    /// Settings of the host itself need root; a tree of files only needs its owner.
    fn require_root(&self, facts: &Facts, verb: &str) -> Result<(), Failure> {
        if self.root().is_host() && !facts.platform.root_user {
            return Err(Failure::Other(format!("{verb} needs root (sudo): it writes kernel settings and the journal in {STATE_DIR}")));
        }
        Ok(())
    }

    /// Asks on a terminal; otherwise `--yes` is required.
    fn confirm(&self, yes: bool, text: &str, question: &str) -> Result<bool, Failure> {
        if yes {
            return Ok(true);
        }
        if self.json || !io::stdin().is_terminal() {
            return Err(Failure::Other("nothing was written: add --yes, or run it on a terminal to confirm".to_owned()));
        }
        let mut error = io::stderr();
        let _ = write!(error, "{text}{question} [y/N] ");
        let mut line = String::new();
        io::stdin().read_line(&mut line).map_err(|e| Failure::Other(e.to_string()))?;
        Ok(matches!(line.trim(), "y" | "Y" | "yes"))
    }
}

impl Choice {
    fn profile(&self) -> Result<Profile, Failure> {
        let mut profile = match &self.profile {
            Some(name) => Profile::load(name)?,
            None => Profile::automatic(),
        };
        if self.only {
            profile.wishes.clear();
            "chosen".clone_into(&mut profile.name);
        }
        if let Some(round_trip_ms) = self.round_trip_ms {
            // The kernel uses about half of a buffer for bytes in flight.
            let bytes = 2 * round_trip_ms * self.rate_mbit * 1000 / 8;
            profile.add(&format!("tcp_buffers={}", bytes.clamp(4 << 20, 1 << 30)))?;
        }
        self.with.iter().try_for_each(|w| profile.add(w))?;
        self.without.iter().try_for_each(|w| profile.remove(w))?;
        Ok(profile)
    }

    /// The CPUs of `--cpus`.
    fn cpus(&self, facts: &Facts) -> Result<Option<CpuSet>, Failure> {
        let Some(text) = &self.cpus else { return Ok(None) };
        let Some(cpus) = cpu_list(text).filter(|list| !list.is_empty()) else {
            return Err(Failure::Other(format!("--cpus {text:?}: not a list of CPUs such as 2-7,10")));
        };
        let online = &facts.host_cpus.online;
        if let Some(absent) = cpus.iter().find(|cpu| !online.is_empty() && !online.contains(cpu)) {
            let has = facts.cpus_online.as_deref().unwrap_or("");
            return Err(Failure::Other(format!("--cpus {text}: this host has no CPU {absent}, only {has}")));
        }
        Ok(Some(CpuSet::from_iter(cpus)))
    }
}
