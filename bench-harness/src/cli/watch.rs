//! The options of `coreline-bench watch`, and what they must not ask for.

use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;

use clap::Args;
use coreline_client::access::Protection;

use super::{interrupt, objective};
use crate::adapter::Spec;
use crate::error::{BenchError, EXIT_OK};
use crate::objective::{Figure, Objective};
use crate::scenario::{self, Acks, ClientFiles, Named, Overrides, Scenario};
use crate::stats::latency::SAMPLES_BEYOND;
use crate::units;
use crate::watch::{self, NAME, Settings};

/// The default rate is at least this, and has a fifth more records than the objective needs.
const RATE_MIN: f64 = 20.0;
const SPARE: f64 = 1.2;
const RATE_MAX: u32 = 10_000;
/// Seconds within which a record must be acknowledged and read, unless the objective allows more than half of them.
const TIMEOUT_S: f64 = 10.0;
const TIMEOUT_S_MAX: f64 = 600.0;
/// The keys of a scenario that may be changed, or their beginnings.
const KEYS: [&str; 6] =
    ["producers.acks", "producers.linger_ms", "producers.value_bytes", "producers.compression", "topic.replication", "topic.config."];

#[derive(Args)]
pub(super) struct Arguments {
    /// What each period must meet, such as 'p99(e2e) < 50ms'.
    #[arg(long)]
    objective: String,
    /// The cluster [default: bootstrap.servers of -F].
    #[arg(short = 'b', long, value_name = "HOST:PORT,...", aliases = ["bootstrap-server", "bootstrap-servers"])]
    brokers: Option<String>,
    /// A client.properties: its brokers, TLS and SASL, and the settings of producers and consumers.
    #[arg(long, short = 'F', value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// Where Prometheus finds /metrics.
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:9646")]
    listen: SocketAddr,
    /// Its topic, which it creates and keeps. The name must begin with the default; give each watcher of a cluster its own.
    #[arg(long, default_value = NAME)]
    topic: String,
    /// Records per second to all nodes together [default: 20, or as many as the objective's highest percentile needs].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=i64::from(RATE_MAX)))]
    rate: Option<u32>,
    /// The time that is judged as one; at most 10m.
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = units::seconds_within(1..=600))]
    period: u32,
    /// Changes producers.acks, .linger_ms, .value_bytes or .compression, or for a new topic topic.replication or topic.config.NAME.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
}

pub(super) fn run(arguments: &Arguments) -> Result<u8, BenchError> {
    let settings = arguments.settings()?;
    let listen = |error| BenchError::host(format!("--listen {}", arguments.listen), error);
    watch::run(settings, TcpListener::bind(arguments.listen).map_err(listen)?, &interrupt()?).map(|()| EXIT_OK)
}

fn refuse<T>(why: String) -> Result<T, BenchError> {
    Err(BenchError::Config(why))
}

impl Arguments {
    fn settings(&self) -> Result<Settings, BenchError> {
        let objective = objective::parse(&self.objective)?;
        let is_judged = |figure: Figure| figure.latency().is_some() || matches!(figure, Figure::Errors | Figure::Loss | Figure::Delivered);
        let counted = objective.terms.iter().map(|term| if let Figure::Share(count) = term.figure { count.figure() } else { term.figure });
        if let Some(figure) = counted.into_iter().find(|figure| !is_judged(*figure)) {
            return refuse(format!("watch does not judge {figure}, only latencies, errors, loss and delivered"));
        }
        if let Some(term) = objective.terms.iter().find(|term| term.stream.is_some()) {
            return refuse(format!("watch has no streams, so it does not judge {}", term.subject()));
        }
        let is_name = self.topic.len() <= 249 && self.topic.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        if !self.topic.starts_with(NAME) || !is_name {
            return refuse(format!("--topic must be a name that begins with {NAME}, such as {NAME}-east: it writes to no other topic"));
        }
        let longest_ns = objective.terms.iter().filter(|term| term.figure.latency().is_some()).map(|term| term.value).fold(0.0, f64::max);
        let timeout_s = (2.0 * longest_ns / 1e9).ceil().max(TIMEOUT_S);
        if timeout_s > TIMEOUT_S_MAX {
            return refuse(format!("watch judges no latency above {} s", TIMEOUT_S_MAX / 2.0));
        }
        let rate = self.rate(&objective)?;
        let scenario = self.scenario(rate, timeout_s as u32)?;
        let Some(list) = self.brokers.as_ref().or(scenario.brokers.as_ref()) else {
            return refuse("name the cluster, for example: -b n1:9092,n2:9092".to_owned());
        };
        let brokers = Spec::brokers(list).map_err(|error| BenchError::Config(format!("{error}; for example: -b n1:9092,n2:9092")))?;
        let seeds = brokers.running_at().unwrap_or(list).split(',').map(str::to_owned).collect();
        let read = self.command_config.as_deref().map(Protection::read).transpose().map_err(BenchError::Config)?;
        let (protection, warning) = read.unzip();
        // Nobody compares a watcher's figures with those of a stock client.
        let notes = scenario.notes.iter().filter(|note| !note.contains(scenario::NO_LINGER)).cloned();
        for line in scenario.unused.iter().map(|line| format!("not used: {line}")).chain(notes).chain(warning.flatten()) {
            let _ = writeln!(io::stderr(), "coreline-bench: {line}");
        }
        let (topic, period_s, timeout_s) = (self.topic.clone(), self.period, timeout_s as u32);
        Ok(Settings { objective, scenario, seeds, access: protection.map(Into::into), topic, rate, period_s, timeout_s })
    }

    fn rate(&self, objective: &Objective) -> Result<u32, BenchError> {
        let needed = (SAMPLES_BEYOND / (1.0 - objective.highest_quantile())).round() / f64::from(self.period);
        let rate = self.rate.map_or((SPARE * needed).ceil().clamp(RATE_MIN, RATE_MAX.into()), f64::from);
        if rate < needed {
            let advice = "raise --rate or --period, or judge a lower percentile";
            return refuse(format!("the objective needs {} records/s to be judged every {} s; {advice}", needed.ceil(), self.period));
        }
        Ok(rate as u32)
    }

    fn scenario(&self, rate: u32, timeout_s: u32) -> Result<Scenario, BenchError> {
        if let Some(other) = self.set.iter().find(|set| KEYS.iter().all(|key| !set.starts_with(key))) {
            return refuse(format!("--set {other}: watch takes only {}NAME", KEYS.join(", ")));
        }
        let own = [
            "producers.value_bytes=100",
            "producers.partitioner=round-robin",
            // A new producer id after each record that is given up would make one node's outage that of all.
            "producers.idempotent=false",
            "producers.retries=true",
            "generator.spin_us=0",
            "topic.config.cleanup.policy=delete",
            "topic.config.retention.ms=3600000",
            "topic.config.segment.ms=3600000",
        ];
        let timeouts = [("delivery", 1_000), ("request", 500)].map(|(kind, ms)| format!("producers.{kind}_timeout_ms={}", timeout_s * ms));
        let set = own.map(String::from).into_iter().chain(timeouts).chain(self.set.iter().cloned()).collect();
        let target = if self.brokers.is_some() { Named::Address } else { Named::Nothing };
        let files = ClientFiles { driver: None, properties: self.command_config.clone(), target };
        let scenario =
            scenario::load_with(objective::SCENARIO, &Overrides { rate: Some(rate.to_string()), set, ..Overrides::default() }, &files)?;
        if scenario.stream().producers.acks == Acks::None {
            return refuse("watch needs acknowledgements to tell a loss from an outage; add --set producers.acks=1".to_owned());
        }
        Ok(scenario)
    }
}
