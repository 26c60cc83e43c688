//! The options of `coreline-bench capture`, and what it takes from `-F`.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use coreline_client::client_config::{ClientConfig, Key};
use coreline_client::security::PROTOCOL;
use coreline_client::{ClientError, Security, Settings, Stop, password, sasl};
use coreline_text::figures::show_bytes;
use coreline_text::visible::harmless;

use super::progress::Live;
use super::{interrupt, objective, print};
use crate::adapter::Spec;
use crate::capture::{self, Failure, Request, Step};
use crate::error::{BenchError, EXIT_INVALID};
use crate::interrupt::LOOK;
use crate::run::Progress;
use crate::scenario::{self, ClientFiles, Named, Overrides};
use crate::units::{self, Unit};

/// Longest wait for a response.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The keys that a log cannot show and `-F` can.
const UNSEEN: [&str; 8] = [
    "producers.acks",
    "producers.in_flight",
    "consumers.tail.isolation",
    "consumers.tail.commit_ms",
    "consumers.tail.min_bytes",
    "consumers.tail.max_wait_ms",
    "consumers.tail.max_bytes",
    "consumers.tail.partition_max_bytes",
];

#[derive(Args)]
pub(super) struct Arguments {
    /// The cluster [default: bootstrap.servers of -F].
    #[arg(short = 'b', long, value_name = "HOST:PORT,...", aliases = ["bootstrap-server", "bootstrap-servers"])]
    brokers: Option<String>,
    /// A client.properties: its brokers, TLS and SASL, and the settings that a log cannot show, such as acks.
    #[arg(long, short = 'F', value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// The time before now to describe; at most 7 days.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = units::seconds_within(1..=604_800))]
    last: u32,
    /// The scenario is the busiest part of this length. Up to a minute it has steps of 10 ms, and up to ten minutes of 100 ms.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = units::seconds_within(1..=604_800))]
    duration: u32,
    /// Only these topics; a * at the end stands for any ending [default: all but the internal ones].
    #[arg(long, alias = "topic", value_name = "NAME,...", value_delimiter = ',')]
    topics: Vec<String>,
    /// Leave the names of topics and groups out of the file.
    #[arg(long)]
    anonymous: bool,
    /// Most streams in the file. Similar topics are always merged, and to keep this limit the quietest others too.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u8).range(1..=64))]
    streams: u8,
    /// Most bytes that the brokers read for it. A lookup of an offset by time counts as a batch of its topic.
    #[arg(long, value_name = "SIZE", default_value = "256MiB", value_parser = bytes)]
    max_bytes: u64,
    /// Most such bytes per second.
    #[arg(long, value_name = "RATE", default_value = "20MiB/s", value_parser = |text: &str| bytes(text.trim_end_matches("/s")))]
    max_rate: u64,
    /// How long to watch records arrive, which checks their timestamps, and gives the rate where those say nothing.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = units::seconds_within(1..=3_600))]
    watch: u32,
    /// Do not show progress.
    #[arg(long, short)]
    quiet: bool,
}

fn bytes(text: &str) -> Result<u64, String> {
    Some(Unit::Bytes.parse(text)? as u64).filter(|bytes| *bytes >= 64_000).ok_or_else(|| "must be at least 64kB".to_owned())
}

fn say(line: &str) {
    let _ = writeln!(io::stderr(), "coreline-bench: {}", harmless(line));
}

pub(super) fn run(arguments: &Arguments) -> Result<u8, BenchError> {
    // Without the warning about unknown names: the file is an application's.
    let (config, _) = ClientConfig::read(arguments.command_config.as_deref(), &[]).map_err(|bad| BenchError::Config(bad.0))?;
    let brokers = arguments.brokers(&config)?;
    let request = Request {
        last_s: arguments.last,
        duration_s: arguments.duration,
        watch_s: arguments.watch,
        topics: arguments.topics.iter().map(|name| name.trim().to_owned()).collect(),
        bytes_max: arguments.max_bytes,
        bytes_per_s_max: arguments.max_rate,
        streams_max: arguments.streams.into(),
        is_anonymous: arguments.anonymous,
        given: arguments.command_config.as_deref().map(given).transpose()?.unwrap_or_default(),
    };
    let security = arguments.security(&config)?;
    let flag = interrupt()?;
    let settings = Settings {
        brokers: brokers.split(',').map(str::to_owned).collect(),
        client_id: "coreline-bench-capture".to_owned(),
        timeout: TIMEOUT,
        answer: TIMEOUT,
        stop: Stop::on(flag.clone(), LOOK),
        security,
        host: None,
        notify: say,
    };
    let mut live = Live::new(arguments.quiet);
    let traffic = capture::survey(settings, &request, &flag, &mut |step| match step {
        Step::Began(text) => live.line(text),
        Step::Advanced(text) => live.show(&Progress::SettingUp(text)),
    });
    live.end();
    let traffic = traffic.map_err(|error| match error {
        Failure::Client(ClientError::Interrupted) => BenchError::Interrupted,
        error @ Failure::TooCostly { .. } => BenchError::Config(error.to_string()),
        // This program has no option -X.
        error => BenchError::target(&brokers, harmless(&error.to_string()).replace("with -X ", "with ")),
    })?;
    let [fetched, spent] = [traffic.fetched_bytes, traffic.spent_bytes].map(|bytes| show_bytes(bytes as i64));
    live.line(&format!("fetched {fetched} and looked up {} offsets by time, for which the brokers read about {spent}", traffic.lookups));
    traffic.notes.lines(false).for_each(|line| say(&line));
    let Some(text) = capture::write(&traffic, &request) else {
        let why =
            format!("no topic that this user may describe and read has records of the last {} s; try a longer --last", request.last_s);
        return Err(BenchError::target(brokers, why));
    };
    let code = print(&text)?;
    // A cluster can be larger than any run.
    let refused = scenario::of_text("the capture", &text, Vec::new()).err();
    Ok(refused.map_or(code, |error| {
        say(&format!("the file needs an edit before it can run: {error}"));
        EXIT_INVALID
    }))
}

impl Arguments {
    /// With commas between them.
    fn brokers(&self, config: &ClientConfig) -> Result<String, BenchError> {
        let refuse = |why: String| BenchError::Config(format!("{why}; for example: -b n1:9092,n2:9092"));
        let of_file = config.text(Key::Brokers).map(scenario::brokers_of_file);
        let list = self.brokers.clone().or(of_file).ok_or_else(|| refuse("name the cluster".to_owned()))?;
        Ok(Spec::brokers(&list).map_err(|error| refuse(error.to_string()))?.running_at().unwrap_or(&list).to_owned())
    }

    fn security(&self, config: &ClientConfig) -> Result<Security, BenchError> {
        let mut properties = config.security().clone();
        if properties.get(PROTOCOL).is_none() && sasl::names_user(&properties, false) {
            properties.0.insert(PROTOCOL.into(), "SASL_PLAINTEXT".into());
        }
        Security::new(&properties, password::prompt()).map_err(|why| {
            BenchError::Config(format!(
                "{}: {}",
                self.command_config.clone().unwrap_or_default().display(),
                why.replace("with -X ", "with ")
            ))
        })
    }
}

/// Those of [`UNSEEN`] that the file names, as a run would read them.
fn given(file: &Path) -> Result<BTreeMap<String, String>, BenchError> {
    let overrides = Overrides { set: vec!["consumers.tail.assignment=group".to_owned()], ..Overrides::default() };
    let files = ClientFiles { driver: None, properties: Some(file.to_owned()), target: Named::Address };
    let read = scenario::load_with(objective::SCENARIO, &overrides, &files)?;
    // A note lists the defaults that were laid under the file.
    let is_named = |key: &&str| !read.notes.iter().any(|note| note.contains(&format!("{key}=")));
    let named = UNSEEN.into_iter().filter(is_named).filter_map(|key| Some((key.replace(".tail.", "."), read.overrides.get(key)?.clone())));
    Ok(named.collect())
}
