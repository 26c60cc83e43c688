//! The command line: `coreline serve`, `coreline config`, `coreline log`, the commands for a cluster, `--version`. Scripts depend on it, so
//! existing options must not change.
//!
//! Invalid usage or configuration exits with code 2 and one line per error on standard error.

mod example;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use coreline_cli::completions::{self, CompletionShell};
use coreline_cli::{ConfigCommand, ToolCommand, help, kafka_words};
use coreline_metadata::config::{Config, ConfigError, Environment, print};
use coreline_offline::LogCommand;

use crate::start::bundle::Bundle;
use crate::start::clone::CloneCommand;
use crate::start::dev::DevCommand;
use crate::start::preflight::trial;
use crate::start::recover::RecoverCommand;

/// Exit code for wrong usage and wrong configuration.
pub const EXIT_USAGE: i32 = 2;

/// The command to run.
#[derive(Debug)]
pub enum Command {
    /// Run the broker.
    Serve(Box<Config>),
    /// Run a throw-away cluster.
    Dev(DevCommand),
    /// Inspect a stopped broker's data directory.
    Log(LogCommand),
    /// Write a debug bundle.
    Bundle(Box<Bundle>),
    /// Make a stopped node the only voter of its cluster.
    Recover(RecoverCommand),
    /// Make the copy of a data directory part of a new cluster.
    Clone(CloneCommand),
    /// Run a command against a cluster.
    Tool(Box<ToolCommand>),
    /// Show or change settings of a running cluster or a stopped broker.
    Config(ConfigCommand),
    /// Print this text and exit.
    Print(String),
}

/// Parses the process's arguments. Exits for `--help`, `--version` and errors.
pub fn parse() -> Command {
    completions::answer(command);
    match parse_from(std::env::args_os()) {
        Ok(command) => command,
        Err(CliError::Usage(error)) => error.exit(),
        Err(error) => {
            if let CliError::NoStart { printed, .. } = &error {
                coreline_cli::print(printed);
            }
            eprintln!("{error}");
            std::process::exit(EXIT_USAGE);
        }
    }
}

/// Reads the configuration again, from the process's arguments and their file, for a reload.
pub fn read_again() -> Result<Config, String> {
    match parse_from(std::env::args_os()) {
        Ok(Command::Serve(config)) => Ok(*config),
        Ok(_) => Err("the arguments do not start a broker".into()),
        Err(error) => Err(error.to_string()),
    }
}

/// The definition of all commands and options.
pub fn definition() -> clap::Command {
    // It is not among the commands of `coreline_cli`, which know nothing of a broker's files.
    Arguments::command()
        .mut_subcommand("cluster", |cluster| cluster.subcommand(RecoverCommand::augment_args(clap::Command::new("recover"))))
        .mut_subcommand("cluster", |cluster| cluster.subcommand(CloneCommand::augment_args(clap::Command::new("clone"))))
}

/// Parses arguments; the first one is the program's name.
pub(crate) fn parse_from(args: impl IntoIterator<Item = impl Into<OsString>>) -> Result<Command, CliError> {
    let args = kafka_words::translate(args.into_iter().map(Into::into).collect());
    let matches = command().try_get_matches_from(args)?;
    match matches.subcommand_matches("cluster").and_then(|cluster| cluster.subcommand()) {
        Some(("recover", recover)) => return Ok(Command::Recover(RecoverCommand::from_arg_matches(recover)?)),
        Some(("clone", clone)) => return Ok(Command::Clone(CloneCommand::from_arg_matches(clone)?)),
        _ => {}
    }
    let arguments = Arguments::from_arg_matches(&matches).map_err(|error| CliError::Usage(error.format(&mut command())))?;
    match arguments.action {
        Action::Serve(options) => Ok(Command::Serve(Box::new(options.load()?))),
        Action::Dev(command) => Ok(Command::Dev(command)),
        Action::Log { command } => Ok(Command::Log(command)),
        Action::Debug { command: DebugCommand::Bundle { output, log, options } } => {
            Ok(Command::Bundle(Box::new(options.bundle(output, log))))
        }
        Action::Tool(command) => Ok(Command::Tool(Box::new(command))),
        Action::Completions { shell } => Ok(Command::Print(completions::completions(shell))),
        Action::Man { folder } => completions::man(command(), folder.as_deref()).map(Command::Print).map_err(CliError::Man),
        Action::Config { command: Some(command), .. } => Ok(Command::Config(command)),
        Action::Config { docs: true, .. } => Ok(Command::Print(print::docs())),
        Action::Config { options, example: true, .. } => Ok(Command::Print(example::example(&options.load()?))),
        Action::Config { options, json, no_check, files_only, .. } => {
            let config = options.load()?;
            let printed = if json { print::json(&config) } else { print::toml(&config) };
            let reasons = match (no_check, files_only) {
                (true, _) => Vec::new(),
                (_, true) => trial::of_files(&config),
                _ => [trial::of_files(&config), trial::of_host(&config)].concat(),
            };
            if !no_check && let Ok(certificates) = coreline_dataplane::tls::Certificates::load(&config) {
                certificates.missing_names(&config).iter().for_each(|one| eprintln!("coreline: warning: {}", config.without_supplied(one)));
            }
            let reasons = Vec::from_iter(reasons.iter().map(|reason| config.without_supplied(reason)));
            if reasons.is_empty() { Ok(Command::Print(printed)) } else { Err(CliError::NoStart { printed, reasons }) }
        }
    }
}

/// The same with the additions of [`help::dress`].
fn command() -> clap::Command {
    help::dress(definition())
}

/// Why the arguments are invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CliError {
    /// The arguments themselves, or a request for help or the version.
    #[error("{0}")]
    Usage(#[from] clap::Error),
    /// The configuration.
    #[error("{}", problem_lines(.0))]
    Config(#[from] ConfigError),
    /// The directory for man pages.
    #[error("coreline: cannot write man pages: {0}")]
    Man(String),
    /// The settings are valid, but a broker would not start with them on this host.
    #[error("{}coreline: a start by this user on this host would fail; --no-check only prints the configuration", reason_lines(.reasons))]
    NoStart {
        /// The configuration, for standard output.
        printed: String,
        /// What the start would say.
        reasons: Vec<String>,
    },
}

fn problem_lines(error: &ConfigError) -> String {
    Vec::from_iter(error.0.iter().map(|problem| format!("coreline: {problem}"))).join("\n")
}

fn reason_lines(reasons: &[String]) -> String {
    reasons.iter().map(|reason| format!("coreline: {}\n", coreline_dataplane::sandbox::explain(reason))).collect()
}

/// A Kafka-protocol broker for bare-metal Linux.
#[derive(Parser, Debug)]
#[command(name = "coreline", version = super::VERSION, disable_help_subcommand = true)]
struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Run the broker.
    Serve(Box<Options>),
    /// Run a throw-away cluster on free ports. Ctrl-C, or the end of the program that started it, removes it with its data.
    Dev(DevCommand),
    /// Inspect or repair the data directory of a stopped broker.
    Log {
        #[command(subcommand)]
        command: LogCommand,
    },
    /// Collect what a report of a problem needs.
    Debug {
        #[command(subcommand)]
        command: DebugCommand,
    },
    #[command(flatten)]
    Tool(ToolCommand),
    /// Print shell completions: `source <(coreline completions bash)`.
    Completions {
        /// The shell.
        #[arg(value_enum)]
        shell: CompletionShell,
    },
    /// Print the man page, or write one page per command into a directory.
    Man {
        /// The directory; created if it does not exist.
        #[arg(value_name = "DIR")]
        folder: Option<PathBuf>,
    },
    /// Print the effective configuration with the source of each value, or list, get, set and unset settings of a running cluster or a
    /// stopped broker.
    #[command(args_conflicts_with_subcommands = true)]
    Config {
        #[command(subcommand)]
        command: Option<ConfigCommand>,
        #[command(flatten)]
        options: Box<Options>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
        /// Do not check files, addresses and this host as a start would.
        #[arg(long)]
        no_check: bool,
        /// Check only the files that the settings name, such as keys and the audit log.
        #[arg(long, conflicts_with = "no_check")]
        files_only: bool,
        /// Print the documentation of every setting instead.
        #[arg(long, conflicts_with = "json")]
        docs: bool,
        /// Print a sample configuration file with every setting and its description instead; options given here are set in it.
        #[arg(long, conflicts_with_all = ["json", "docs"])]
        example: bool,
    },
}

#[derive(Subcommand, Debug)]
enum DebugCommand {
    /// Write settings, health, latency, metrics, recent log and the host check of a node on this host into an archive, without secrets or
    /// records. The node may be down.
    Bundle {
        /// The archive, which must not exist [default: coreline-bundle-TIME.tar.gz].
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// A file with the broker's standard error [default: the service's journal].
        #[arg(long, value_name = "FILE")]
        log: Option<PathBuf>,
        #[command(flatten, next_help_heading = "The node, as for `serve` [default: ./coreline-data, else the installed service]")]
        options: Box<Options>,
    },
}

/// The configuration file of the package's service.
const SERVICE_CONFIG: &str = "/etc/coreline/coreline.toml";

#[derive(Args, Clone, Debug)]
struct Options {
    /// Configuration file with Kafka's setting names: TOML, or a Kafka server.properties.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Data directory, created if it does not exist; repeat it for several disks [default: ./coreline-data].
    #[arg(long, value_name = "DIR")]
    data_dir: Vec<String>,
    /// Kafka listener [default: 127.0.0.1:9092].
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// HTTP listener for /metrics, /health and /ready [default: 127.0.0.1:9644].
    #[arg(long, value_name = "HOST:PORT")]
    admin_listen: Option<String>,
    /// Web console, or `off` [default: 127.0.0.1:9645].
    #[arg(long, value_name = "HOST:PORT")]
    console_listen: Option<String>,
    /// Schema registry and records over HTTP, such as 127.0.0.1:8081 [default: off].
    #[arg(long, value_name = "HOST:PORT")]
    http_listen: Option<String>,
    /// Address advertised to clients [default: the listener's].
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// Number of shards, one core each [default: all CPUs the process may use].
    #[arg(long, value_name = "N")]
    shards: Option<String>,
    /// CPUs to run on, by number, such as 0-7,16 [default: all; shards avoid those of other brokers].
    #[arg(long, value_name = "LIST")]
    cpus: Option<String>,
    /// Run as part of a cluster with these nodes; the same list on all of them.
    #[arg(long, value_name = "HOST[:PORT],...")]
    join: Option<String>,
    /// Port between the nodes of a cluster [default: port 9093 on the listener's host].
    #[arg(long, value_name = "HOST:PORT")]
    cluster_listen: Option<String>,
    /// Id that a new cluster gets, such as that of the Kafka cluster it replaces [default: a random one].
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    cluster_id: Option<String>,
    /// Id of this node [default: 1, or given by the cluster].
    #[arg(long, value_name = "N")]
    node_id: Option<String>,
    /// Take settings from KAFKA_* and KAFKA_CFG_* variables, overriding the file.
    #[arg(long)]
    kafka_env: bool,
    /// Set any setting, overriding the file; repeatable.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
}

impl Options {
    /// An invalid configuration is a reason for a bundle, not against it.
    fn bundle(mut self, output: Option<PathBuf>, log: Option<PathBuf>) -> Bundle {
        if self.config.is_none() && self.data_dir.is_empty() && !self.clone().load().is_ok_and(|config| config.data_dir().exists()) {
            self.config = Some(PathBuf::from(SERVICE_CONFIG)).filter(|path| path.exists());
        }
        let named = self.data_dir.first().map(PathBuf::from);
        let config = self.load().map_err(|error| CliError::Config(error).to_string());
        Bundle { data_dir: config.as_ref().ok().map(Config::data_dir).or(named), config, log, output }
    }

    fn load(self) -> Result<Config, ConfigError> {
        let given = [
            ("--data-dir", "log.dirs", (!self.data_dir.is_empty()).then(|| self.data_dir.join(","))),
            ("--listen", "listeners", self.listen),
            ("--admin-listen", "admin.listen", self.admin_listen),
            ("--console-listen", "console.listen", self.console_listen),
            ("--http-listen", "http.listen", self.http_listen),
            ("--advertise", "advertised.listeners", self.advertise),
            ("--shards", "shards", self.shards),
            ("--cpus", "cpus", self.cpus),
            ("--join", "cluster.join", self.join),
            ("--cluster-listen", "cluster.listen", self.cluster_listen),
            ("--cluster-id", "cluster.founding.id", self.cluster_id),
            ("--node-id", "node.id", self.node_id),
        ];
        let flags: Vec<_> = given.into_iter().filter_map(|(flag, key, value)| Some((flag, key, value?))).collect();
        Config::load_in(&Environment::new(std::env::vars_os(), self.kafka_env), self.config.as_deref(), &self.set, &flags)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn serve(args: &[&str]) -> Result<Config, String> {
        let all = ["coreline", "serve"].iter().chain(args);
        match parse_from(all) {
            Ok(Command::Serve(config)) => Ok(*config),
            Ok(other) => Err(format!("{other:?}")),
            Err(error) => Err(error.to_string()),
        }
    }

    #[test]
    fn the_defaults_are_the_documented_ones() {
        let config = serve(&[]).expect("no arguments are needed");
        assert_eq!(config.data_dir(), PathBuf::from("./coreline-data"));
        let listen = config.client_listeners()[0].bind_address();
        assert_eq!((listen.to_string(), config.admin_listen().to_string()), ("127.0.0.1:9092".into(), "127.0.0.1:9644".into()));
        assert_eq!((config.node_id, config.shards, config.advertised_listeners.as_deref()), (1, 0, None));
    }

    #[test]
    fn every_flag_reaches_its_key_and_goes_before_set_and_file() {
        let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
        file.write_all(b"num.partitions = 5\n[node]\nid = 9\n").expect("written");
        let path = file.path().display().to_string();
        let config = serve(&[
            "--config",
            &path,
            "--data-dir",
            "/d",
            "--listen",
            "[::1]:1",
            "--admin-listen",
            "h:2",
            "--advertise",
            "a.b:3",
            "--shards",
            "2",
            "--node-id",
            "4",
            "--set",
            "node.id=8",
            "--set",
            "num.partitions=6",
        ])
        .expect("valid");
        let listen = config.client_listeners()[0].bind_address();
        assert_eq!(
            (config.data_dir(), listen.to_string(), config.admin_listen().to_string()),
            ("/d".into(), "[::1]:1".into(), "h:2".into())
        );
        assert_eq!((config.node_id, config.shards, config.num_partitions), (4, 2, 6));
        assert_eq!(config.entry("node.id").map(|(_, e)| e.source.to_string()).as_deref(), Some("--node-id"));
    }

    #[test]
    fn mistakes_are_one_clear_line_each() {
        assert_eq!(
            serve(&["--shards", "many", "--set", "num.partitons=1"]),
            Err("coreline: --set num.partitons: unknown key; did you mean num.partitions?\ncoreline: --shards: It takes a 32-bit integer, found \"many\"".into())
        );
        assert!(serve(&["--bogus"]).is_err_and(|e| e.contains("--bogus")));
        assert!(matches!(parse_from(["coreline"]), Err(CliError::Usage(_))));
        let Err(CliError::Usage(version)) = parse_from(["coreline", "--version"]) else { panic!("--version ends the run") };
        assert_eq!((version.exit_code(), version.to_string()), (0, format!("coreline {}\n", crate::start::VERSION)));
        let Err(CliError::Usage(usage)) = parse_from(["coreline", "serve", "--bogus"]) else { panic!("refused") };
        assert_eq!(usage.exit_code(), EXIT_USAGE);
    }

    #[test]
    fn every_command_for_people_is_documented() {
        let document = include_str!("../../docs/reference/cli.md");
        let mut open = vec![("coreline".to_string(), command())];
        let mut commands = 0;
        while let Some((path, command)) = open.pop() {
            let own = ["coreline serve", "coreline log verify", "coreline log dump"].contains(&path.as_str());
            if command.get_subcommands().next().is_none() && !own {
                commands += 1;
                assert!(document.contains(&format!("`{path}")), "broker/docs/reference/cli.md says nothing of `{path}`");
                assert!(command.get_about().is_some(), "`{path}` has no help");
            }
            if command.get_subcommands().next().is_none() {
                let help = command.clone().render_help().to_string();
                let example = help.split_once("Examples:").is_some_and(|(_, examples)| examples.contains(&path));
                assert!(example, "`{path}` has no example");
                let widest = help.lines().map(|line| line.chars().count()).max().unwrap_or(0);
                assert!(widest <= 100, "the help of `{path}` has {widest} columns");
            }
            open.extend(command.get_subcommands().map(|c| (format!("{path} {}", c.get_name()), c.clone())));
        }
        assert!(commands > 30, "{commands}");
        super::command().debug_assert();
    }

    #[test]
    fn config_of_a_cluster_and_of_this_process_do_not_mix() {
        assert!(matches!(parse_from(["coreline", "config", "list", "topic", "t", "--json"]), Ok(Command::Config(_))));
        assert!(matches!(parse_from(["coreline", "config", "--json"]), Ok(Command::Print(_))));
        assert!(matches!(parse_from(["coreline", "config", "--node-id", "3", "list", "topic", "t"]), Err(CliError::Usage(_))));
    }

    #[test]
    fn config_prints_values_with_their_source() {
        let Ok(Command::Print(text)) = parse_from(["coreline", "config", "--node-id", "3"]) else { panic!("prints") };
        assert!(text.lines().any(|l| l.starts_with("node.id = 3") && l.ends_with("# --node-id")), "{text}");
        let Ok(Command::Print(docs)) = parse_from(["coreline", "config", "--docs"]) else { panic!("prints") };
        assert!(docs.contains("| `retention.ms` |"));
    }
}
