//! The command line: `run`, `slo`, `watch`, `compare` and the smaller commands. Scripts depend on it. Exit codes: `error.rs`.

mod capture;
mod compare;
mod floor;
mod gate;
mod history;
mod hosts;
mod merge;
mod neighbours;
mod objective;
mod progress;
mod run;
mod series;
mod slo;
mod watch;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, CommandFactory, Parser, Subcommand};
use coreline_tuning::manual;
use serde::Serialize;

use crate::adapter::{Server, Spec, Surroundings, supervise};
use crate::cost;
use crate::cpus;
use crate::disk::{self, Disk, Layout};
use crate::error::{BenchError, EXIT_INTERRUPTED, EXIT_OK};
use crate::guard::Consent;
use crate::interrupt::Flag;
use crate::run::session::Around;
use crate::scenario::{self, ClientFiles, Named, Overrides, Scenario};
use crate::units;

/// Schema of the JSON output.
const SCHEMA: &str = include_str!("../../schema/result-v1.json");

/// Load tester for Kafka-protocol servers.
///
/// Exit code 0: done and valid; 1: result invalid, objective missed or figure worse; 2: wrong input; 3: target or host failed;
/// 4: cannot tell whether the objective holds, a figure is worse, or what a neighbour does; 130: interrupted.
#[derive(Parser)]
#[command(name = "coreline-bench", version = concat!(env!("CARGO_PKG_VERSION"), " (", env!("CORELINE_BUILD_COMMIT"), ")"))]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Reads the recent traffic of a running cluster, and prints it as a scenario. It changes nothing there.
    Capture(capture::Arguments),
    /// Runs a scenario once and prints the result; with --objective, whether that is met and why not.
    Run(run::Arguments),
    /// Finds the highest rate, or factor of the load, that meets an objective.
    Slo(slo::Arguments),
    /// Keeps writing a trickle through every node and reading it back; judges each minute, and serves metrics for Prometheus.
    Watch(watch::Arguments),
    /// Measures two targets in turns and compares them.
    Compare(compare::Arguments),
    /// Runs several comparisons that share a warm Apache Kafka.
    Series(series::Arguments),
    /// Measures a quiet client beside clients that load the server in seven different ways.
    Neighbours(neighbours::Arguments),
    /// Adds up the results of load hosts that ran at the same time.
    Merge(merge::Arguments),
    /// Lists results over time and shows which figures changed.
    History(history::Arguments),
    /// Runs a server that stores nothing, or as cheaply as it can: the floor for any client.
    Floor(floor::Arguments),
    /// Lists the built-in scenarios.
    List {
        /// List the keys of scenario files.
        #[arg(long)]
        keys: bool,
    },
    /// Prints a scenario or a workload as a TOML file to start from.
    Show(ShowArguments),
    /// Prints the facts about this host as JSON, or how exactly it keeps a schedule.
    Host(HostArguments),
    /// Prints the JSON Schema of all JSON output.
    Schema,
    /// Prints completions for a shell: `source <(coreline-bench completions bash)`.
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
    /// Starts and stops one server for this program.
    #[command(hide = true)]
    Supervise(supervise::Launch),
    /// Makes and removes one loop device for this program.
    #[command(hide = true)]
    KeepDisk(ServerArguments),
    /// Makes this host's share of the load for `run --hosts` on another.
    #[command(hide = true)]
    LoadHost {
        /// Seconds of silence after which it stops.
        #[arg(long)]
        timeout: u64,
    },
}

/// The command line of `coreline-bench`.
pub fn definition() -> clap::Command {
    Cli::command()
}

#[derive(Args)]
struct HostArguments {
    /// Measure how late a load thread wakes up for this many deadlines per second.
    #[arg(long, value_name = "RATE", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pacing: Option<u32>,
    /// Duration of this measurement.
    #[arg(long, requires = "pacing", value_name = "TIME", default_value = "5s", value_parser = units::seconds_within(1..=3_600))]
    seconds: u32,
    /// Like generator.spin_us of a scenario.
    #[arg(long, requires = "pacing", default_value_t = 50, value_parser = clap::value_parser!(u64).range(0..=1_000_000))]
    spin_us: u64,
    /// Like generator.cpus.
    #[arg(long, requires = "pacing", default_value = "")]
    cpus: String,
    /// Like generator.realtime.
    #[arg(long, requires = "pacing", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=99))]
    realtime: u32,
}

fn host(arguments: &HostArguments) -> Result<u8, BenchError> {
    let Some(rate) = arguments.pacing else { return print_json(&crate::probe::host()) };
    let cpus = cpus::parse(&arguments.cpus).map_err(|why| BenchError::Config(format!("--cpus: {why}")))?;
    cpus::check(&cpus).map_err(|error| BenchError::host("--cpus", error))?;
    let (seconds, spin_us, realtime) = (arguments.seconds, arguments.spin_us, arguments.realtime);
    let attempt = crate::load::pacing::Attempt { rate, seconds, spin_us, cpus, realtime };
    print_json(&crate::load::pacing::measure(&attempt).map_err(|error| BenchError::host("pacing", error))?)
}

/// The scenario and its changes.
#[derive(Args, Clone)]
struct ScenarioArguments {
    /// Name of a built-in scenario, a TOML file, or a workload file of OpenMessaging Benchmark.
    scenario: String,
    /// Duration of the measured phase: seconds, or with a unit such as 90s, 1m30s or 2h.
    #[arg(long, value_name = "TIME", value_parser = units::seconds)]
    duration: Option<u32>,
    /// Duration of the warm-up, which does not count.
    #[arg(long, value_name = "TIME", value_parser = units::seconds)]
    warmup: Option<u32>,
    /// Records per second, such as 5000 or 10k; bytes per second, such as 10MB/s; or `max`.
    #[arg(long)]
    rate: Option<String>,
    /// Multiply the rates of all streams by this, such as 3 or 0.5. `compare` takes several, such as 1,2,4, and finds each side's headroom.
    #[arg(long, value_name = "FACTOR", value_parser = units::factor, value_delimiter = ',')]
    scale: Vec<f64>,
    /// Change any other key of the scenario.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
}

impl ScenarioArguments {
    fn overrides(&self) -> Result<Overrides, BenchError> {
        if self.scale.len() > 1 {
            return Err(BenchError::Config(
                "--scale: only `compare` takes several factors; `slo` finds the highest of one target".to_owned(),
            ));
        }
        let set = self.set.iter().cloned().chain(self.scale.iter().map(|factor| format!("scale={factor}"))).collect();
        Ok(Overrides { duration_s: self.duration, warmup_s: self.warmup, rate: self.rate.clone(), set })
    }

    /// `targets` are those that the command line names.
    fn load(&self, server: &ServerArguments, targets: &[Spec]) -> Result<Scenario, BenchError> {
        let scenario = self.load_for_any_host(server, targets)?;
        cpus::check(&scenario.generator.cpus).map_err(|error| BenchError::host("generator.cpus", error))?;
        Ok(scenario)
    }

    fn load_for_any_host(&self, server: &ServerArguments, targets: &[Spec]) -> Result<Scenario, BenchError> {
        let mut scenario = scenario::load_with(&self.scenario, &self.overrides()?, &server.client_files(targets))?;
        if scenario.tool.is_some() && server.driver.is_some() {
            return Err(BenchError::Config(format!("--driver: {} runs a stock client, which takes its settings from -F", scenario.name)));
        }
        for line in &scenario.unused {
            let _ = writeln!(io::stderr(), "coreline-bench: not used: {line}");
        }
        scenario.tool.iter_mut().for_each(|tool| tool.libs.clone_from(&server.kafka_libs));
        Ok(scenario)
    }
}

#[derive(Args)]
struct ShowArguments {
    #[command(flatten)]
    scenario: ScenarioArguments,
    /// A driver file of OpenMessaging Benchmark, as for `run`.
    #[arg(long, value_name = "FILE")]
    driver: Option<PathBuf>,
    /// A client.properties, as for `run`.
    #[arg(long, short = 'F', value_name = "FILE")]
    command_config: Option<PathBuf>,
}

fn show(arguments: ShowArguments) -> Result<u8, BenchError> {
    let files = ClientFiles { driver: arguments.driver, properties: arguments.command_config, target: Named::Nothing };
    print(&scenario::show(&arguments.scenario.scenario, &arguments.scenario.overrides()?, &files)?)
}

/// The target that the command line names, or else the brokers of a driver or of `-F`, or else a Coreline of its own.
fn target_of<'a>(named: Option<&'a str>, scenario: &'a Scenario) -> &'a str {
    named.or(scenario.brokers.as_deref()).unwrap_or("coreline")
}

/// The server of `run` and `slo`.
#[derive(Args)]
struct TargetArguments {
    /// The server: `coreline[:PATH]`, `kafka[:DIR]`, `floor[:ROUTE]`, `cmd:COMMAND` or `HOST:PORT`; see README.md.
    #[arg(long)]
    target: Option<String>,
    /// A running cluster instead, as for `coreline`.
    #[arg(short = 'b', long, value_name = "HOST:PORT,...", aliases = ["bootstrap-server", "bootstrap-servers"], conflicts_with = "target")]
    brokers: Option<String>,
}

impl TargetArguments {
    fn spec(&self) -> Result<Option<Spec>, BenchError> {
        match &self.brokers {
            Some(list) => {
                Spec::brokers(list).map(Some).map_err(|error| BenchError::Config(format!("{error}; for example: -b n1:9092,n2:9092")))
            }
            None => self.target.as_deref().map(spec).transpose(),
        }
    }

    /// The same with the brokers of a driver or of `-F` next, among which `kafka:9092` is an address too.
    fn spec_for(&self, scenario: &Scenario) -> Result<Spec, BenchError> {
        match (self.spec()?, &scenario.brokers) {
            (Some(named), _) => Ok(named),
            (None, Some(list)) => Spec::brokers(list).map_err(|error| BenchError::Config(format!("bootstrap.servers: {error}"))),
            (None, None) => spec(target_of(None, scenario)),
        }
    }

    /// As it was typed.
    fn text(&self) -> Option<&str> {
        self.brokers.as_deref().or(self.target.as_deref())
    }
}

/// Options for servers.
#[derive(Args, Clone, Default, PartialEq)]
struct ServerArguments {
    /// A client.properties: its brokers, TLS and SASL, and the settings of producers and consumers. The run lists those that it ignores.
    #[arg(long, short = 'F', value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// A Kafka driver file of OpenMessaging Benchmark: the same, and the replicas and settings of the topics.
    #[arg(long, value_name = "FILE")]
    driver: Option<PathBuf>,
    /// Directory with Apache Kafka's jars for the target `kafka` and the Java clients [default: download with Maven].
    #[arg(long, value_name = "DIR")]
    kafka_libs: Option<PathBuf>,
    /// Parent of the servers' data directories [default: the system's temporary directory].
    #[arg(long, value_name = "DIR")]
    data_root: Option<PathBuf>,
    /// Put the data on a new file system, on a loop device whose file is in --data-root. Needs root.
    #[arg(long, value_name = "TYPE", value_parser = ["ext4", "xfs"])]
    disk: Option<String>,
    /// Size of that device; only the blocks that were written take space.
    #[arg(long, requires = "disk", value_name = "SIZE", default_value = "16g", value_parser = cost::parse_size)]
    disk_size: u64,
    /// Cap on its writes and on its reads, such as 200MB/s [default: none].
    #[arg(long, requires = "disk", value_name = "RATE", value_parser = disk_rate)]
    disk_rate: Option<u64>,
    /// Cap on its writes and on its reads per second, such as 3000 [default: none].
    #[arg(long, requires = "disk", value_name = "N", value_parser = clap::value_parser!(u64).range(10..=100_000_000))]
    disk_iops: Option<u64>,
    /// CPUs for the servers, such as 0 or 0-1,4 [default: any].
    #[arg(long, value_name = "LIST")]
    server_cpus: Option<String>,
    /// Memory limit for each server, page cache included, such as 4g [default: none].
    #[arg(long, value_name = "SIZE", value_parser = cost::parse_size)]
    server_memory: Option<u64>,
    /// Count the servers' system calls with perf, which slows them a little.
    #[arg(long)]
    syscalls: bool,
    /// Do not measure the disk before and after the run.
    #[arg(long)]
    no_probe: bool,
    /// `HOST:PORT` of the metrics of a running Coreline broker, for its pauses and counters.
    #[arg(long, value_name = "HOST:PORT", value_parser = objective::admin_address)]
    admin: Option<String>,
    #[command(flatten)]
    consent: Consent,
    /// Do not show progress.
    #[arg(long, short)]
    quiet: bool,
}

fn disk_rate(text: &str) -> Result<u64, String> {
    cost::parse_size(text.trim_end_matches("/s")).map_err(|_| "must be at least 1MiB/s, such as 200MB/s".to_owned())
}

impl ServerArguments {
    fn layout(&self) -> Option<Layout> {
        self.disk.clone().map(|file_system| Layout { file_system, bytes: self.disk_size, rate: self.disk_rate, iops: self.disk_iops })
    }

    fn root(&self) -> PathBuf {
        self.data_root.clone().unwrap_or_else(std::env::temp_dir)
    }

    /// Makes the disk of `--disk`, which must outlive the servers.
    fn make_disk(&self) -> Result<Option<Disk>, BenchError> {
        self.layout().map(|layout| Disk::create(&layout, &self.root())).transpose().map_err(|error| BenchError::host("--disk", error))
    }

    fn surroundings(&self, flag: &Flag) -> Result<Surroundings, BenchError> {
        let mut around = Surroundings::of_this_process(flag)?;
        around.kafka_libs.clone_from(&self.kafka_libs);
        if let Some(list) = &self.server_cpus {
            around.server_cpus = cpus::parse(list).map_err(|why| BenchError::Config(format!("--server-cpus: {why}")))?;
            cpus::check(&around.server_cpus).map_err(|error| BenchError::host("--server-cpus", error))?;
        }
        around.server_memory = self.server_memory;
        Ok(around)
    }

    fn around(&self) -> Around {
        let mut around = Around { count_calls: self.syscalls, admin: self.admin.clone(), disk: self.layout(), ..Around::default() };
        if let Some(root) = &self.data_root {
            around.probe_dir.clone_from(root);
        }
        if self.no_probe {
            around.probe = None;
        }
        around
    }

    /// Rejects options without effect: limits for a server that this program does not start, and --admin for one that it does.
    fn check(&self, targets: &[&Spec]) -> Result<(), BenchError> {
        let refuse = |what: &str| Err(BenchError::Config(what.to_string()));
        let elsewhere = targets.iter().filter(|target| target.running_at().is_some()).count();
        match () {
            () if self.server_memory.is_some() && elsewhere > 0 => refuse("--server-memory: not possible for a running server"),
            () if self.server_cpus.is_some() && elsewhere > 0 => refuse("--server-cpus: not possible for a running server"),
            () if elsewhere == 0 && self.command_config.as_deref().is_some_and(scenario::has_protection) => {
                refuse("-F is for a running server: name it as the target HOST:PORT")
            }
            () if self.admin.is_some() && elsewhere != 1 => {
                refuse("--admin is for one target HOST:PORT; not needed for a server that this program starts")
            }
            () if self.disk.is_some() && elsewhere > 0 => refuse("--disk: not possible for a running server"),
            () if self.disk.is_some() => Layout::check(),
            () => Ok(()),
        }
    }

    /// `targets` are those that the command line names.
    fn client_files(&self, targets: &[Spec]) -> ClientFiles {
        let target = match targets {
            [] => Named::Nothing,
            _ if targets.iter().any(|target| matches!(target, Spec::Address(_))) => Named::Address,
            _ => Named::Other,
        };
        ClientFiles { driver: self.driver.clone(), properties: self.command_config.clone(), target }
    }

    /// The target with the file that has its TLS and SASL.
    fn secured(&self, target: &Spec) -> Spec {
        // A file that only changes the load must not hide the driver's TLS and SASL.
        let properties = self.command_config.clone().filter(|path| self.driver.is_none() || scenario::has_protection(path));
        match (target.clone(), properties.or_else(|| self.driver.clone())) {
            (Spec::Address(address), Some(config)) => Spec::Secured { address, config },
            (target, _) => target,
        }
    }

    fn prepare(&self, target: &Spec, disk: Option<&Disk>, flag: &Flag) -> Result<Server, BenchError> {
        self.prepare_paused(target, disk, flag, false)
    }

    fn prepare_paused(&self, target: &Spec, disk: Option<&Disk>, flag: &Flag, is_paused: bool) -> Result<Server, BenchError> {
        let data_root = disk.map_or_else(|| self.root(), |disk| disk.dir.clone());
        Server::prepare(&self.secured(target), &Surroundings { data_root, is_paused, ..self.surroundings(flag)? })
    }
}

/// Parses `--target`, `--a` or `--b`.
fn spec(target: &str) -> Result<Spec, BenchError> {
    Spec::parse(target).map_err(|error| BenchError::Config(error.to_string()))
}

/// Runs the command line.
pub fn main() -> ExitCode {
    let outcome = match Cli::parse().command {
        Command::Capture(arguments) => capture::run(&arguments),
        Command::Run(arguments) => run::run(&arguments),
        Command::Slo(arguments) => slo::run(&arguments),
        Command::Watch(arguments) => watch::run(&arguments),
        Command::Compare(arguments) => compare::run(&arguments),
        Command::Series(arguments) => series::run(&arguments),
        Command::Neighbours(arguments) => neighbours::run(&arguments),
        // With the handlers it outlives a SIGTERM to all processes, and cleans up.
        Command::KeepDisk(arguments) => interrupt().map(|_| {
            arguments.layout().iter().for_each(|layout| disk::keep(layout, &arguments.root()));
            EXIT_OK
        }),
        Command::LoadHost { timeout } => interrupt().and_then(|flag| {
            let followed = crate::hosts::follow(Duration::from_secs(timeout), &flag);
            followed.map(|()| EXIT_OK).map_err(|error| BenchError::host("starting a thread", error))
        }),
        Command::Merge(arguments) => merge::run(&arguments),
        Command::History(arguments) => history::run(&arguments),
        Command::Floor(arguments) => floor::run(&arguments),
        Command::List { keys: false } => list(),
        Command::List { keys: true } => print(&scenario::key_table()),
        Command::Show(arguments) => show(arguments),
        Command::Host(arguments) => host(&arguments),
        Command::Schema => print(SCHEMA),
        Command::Completions { shell } => print(&manual::completions(definition(), shell)),
        Command::Man { folder } => {
            let written = manual::man(definition(), folder.as_deref());
            written.map_err(|error| BenchError::host("writing man pages", error)).and_then(|text| print(&text))
        }
        Command::Supervise(launch) => {
            supervise::serve(&launch).map(|()| EXIT_OK).map_err(|error| BenchError::host("supervising a server", error))
        }
    };
    match outcome {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            let _ = writeln!(io::stderr(), "coreline-bench: {error}");
            ExitCode::from(error.exit_code())
        }
    }
}

fn list() -> Result<u8, BenchError> {
    let mut text = String::new();
    for name in scenario::names() {
        let scenario = scenario::load(name, &Overrides::default())?;
        text.push_str(&format!("{name:<22} {}\n", scenario.title));
    }
    print(&text)
}

fn print(text: &str) -> Result<u8, BenchError> {
    match io::stdout().write_all(text.as_bytes()).and_then(|()| io::stdout().flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(BenchError::host("writing to standard output", error)),
        _ => Ok(EXIT_OK),
    }
}

fn print_json(value: &impl Serialize) -> Result<u8, BenchError> {
    let text = serde_json::to_string_pretty(value).map_err(|error| BenchError::host("writing JSON", error.into()))?;
    print(&(text + "\n"))
}

/// JSON on one line, because histograms are long lists of numbers.
fn to_json(value: &impl Serialize) -> Result<String, BenchError> {
    serde_json::to_string(value).map_err(|error| BenchError::host("writing JSON", error.into()))
}

/// Rejects output files that cannot be written or are given twice, before anything is measured.
fn check_writable(paths: &[&Option<PathBuf>]) -> Result<(), BenchError> {
    let given: Vec<&PathBuf> = paths.iter().filter_map(|path| path.as_ref()).collect();
    if let Some(path) = given.iter().enumerate().find_map(|(i, path)| given[..i].contains(path).then_some(path)) {
        return Err(BenchError::Config(format!("{}: two outputs with the same file", path.display())));
    }
    for path in paths.iter().filter_map(|path| path.as_ref()) {
        let was_there = path.exists();
        let opened = std::fs::OpenOptions::new().create(true).truncate(false).write(true).open(path);
        opened.map_err(|error| BenchError::host(format!("writing {}", path.display()), error))?;
        // Without a result no empty file must remain.
        if !was_there && path.is_file() {
            let _ = std::fs::remove_file(path);
        }
    }
    Ok(())
}

/// An optional output file and the function that creates its text.
type Output<'a> = (&'a Option<PathBuf>, &'a dyn Fn() -> Result<String, BenchError>);

/// Writes all output files, also if one fails, and returns the first error. Text that could not be written goes to the system's temporary
/// directory. An interrupted result does not replace an earlier one but gets another name.
fn write_files(outputs: &[Output<'_>], interrupted: bool) -> Result<(), BenchError> {
    let mut failed = Ok(());
    for (path, text) in outputs.iter().filter_map(|(path, text)| Some((path.as_ref()?, text))) {
        let text = text()?;
        let is_taken = interrupted && std::fs::metadata(path).is_ok_and(|meta| meta.is_file() && meta.len() > 0);
        let beside = is_taken.then(|| beside(path));
        if let Some(beside) = &beside {
            let _ = writeln!(io::stderr(), "coreline-bench: {} has an earlier result; wrote {} instead", path.display(), beside.display());
        }
        let path = beside.as_ref().unwrap_or(path);
        if let Err(error) = std::fs::write(path, &text) {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let kept = tempfile::Builder::new().prefix("coreline-bench-").suffix(&format!("-{name}")).tempfile();
            let kept = kept.and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.keep().map_err(|error| error.error)));
            let instead = kept.map_or_else(|_| String::new(), |(_, kept)| format!(" (saved as {} instead)", kept.display()));
            failed = failed.and(Err(BenchError::host(format!("writing {}{instead}", path.display()), error)));
        }
    }
    failed
}

/// `result.json` becomes `result.interrupted.json`.
fn beside(path: &Path) -> PathBuf {
    let end = path.extension().map_or_else(String::new, |end| format!(".{}", end.to_string_lossy()));
    path.with_extension(format!("interrupted{end}"))
}

/// A flag that the first Ctrl-C (or SIGTERM) raises; the second one ends the program and its servers immediately.
fn interrupt() -> Result<Flag, BenchError> {
    let flag = Flag::default();
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
        let armed = signal_hook::flag::register_conditional_shutdown(signal, i32::from(EXIT_INTERRUPTED), Arc::clone(&flag));
        let set = armed.and_then(|_| signal_hook::flag::register(signal, Arc::clone(&flag)));
        set.map_err(|error| BenchError::host("handling signals", error))?;
    }
    Ok(flag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_brokers_of_a_file_are_addresses_whatever_their_hosts_are_called() {
        let mut scenario = scenario::load("latency", &Overrides::default()).expect("committed");
        for (written, list) in [("kafka:9092", "kafka:9092"), ("coreline, SSL://b:9093,", "coreline:9092,b:9093")] {
            scenario.brokers = Some(scenario::brokers_of_file(written));
            let target = TargetArguments { target: None, brokers: None }.spec_for(&scenario);
            assert_eq!(target.ok(), Some(Spec::Address(list.to_owned())));
        }
    }
}
