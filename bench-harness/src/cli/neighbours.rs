//! `coreline-bench neighbours`: its options, the targets in turn, and its exit code.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::progress::Live;
use super::{ServerArguments, TargetArguments, check_writable, interrupt, print, spec, to_json, write_files};
use crate::adapter::{Secured, Server, Spec, Surroundings};
use crate::clock::unix_ms;
use crate::cost;
use crate::cpus;
use crate::error::{BenchError, EXIT_CANNOT_TELL, EXIT_INTERRUPTED, EXIT_OK, EXIT_TARGET};
use crate::guard::{Consent, Guard};
use crate::interrupt::{Flag, is_raised, on_thread};
use crate::neighbours::{self, Listener, PARTITIONS_PER_TOPIC, Plan, Subject};
use crate::probe;
use crate::report;
use crate::result::SCHEMA;
use crate::result::neighbours::{Kind, NeighboursResult};
use crate::target::Target;
use crate::units;

/// Most targets of a run. All are prepared before the first is measured.
const TARGETS_MAX: usize = 8;
const PARTITIONS_MAX: u32 = 100_000;
const RATE_MAX: f64 = 10_000.0;

#[derive(Args)]
pub(super) struct Arguments {
    /// The rows to measure [default: all].
    #[arg(value_enum, value_name = "NEIGHBOUR")]
    neighbours: Vec<Kind>,
    /// The server, as for `run`. Several are measured one after the other [default: coreline].
    #[arg(long)]
    target: Vec<String>,
    /// A running cluster instead, as for `coreline`.
    #[arg(short = 'b', long, value_name = "HOST:PORT,...", aliases = ["bootstrap-server", "bootstrap-servers"], conflicts_with = "target")]
    brokers: Option<String>,
    /// A client.properties with the TLS and SASL of a running server.
    #[arg(long, short = 'F', value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// The listener of a running server for the storm of logins, and a client.properties with its TLS and SCRAM [default: the target].
    #[arg(long, value_name = "HOST:PORT,config=FILE")]
    logins: Option<String>,
    /// Duration of the measured phase of each row.
    #[arg(long, value_name = "TIME", default_value = "12s", value_parser = units::seconds_within(1..=300))]
    duration: u32,
    /// Duration of the warm-up of each row, which does not count.
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = units::seconds_within(0..=300))]
    warmup: u32,
    /// Time for which the target `kafka` gets the same loads before its first row.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = units::seconds_within(0..=600))]
    jvm_warmup: u32,
    /// The quiet client's records per second.
    #[arg(long, default_value = "100", value_parser = rate)]
    rate: u32,
    /// Partitions that the Metadata flood creates and asks for.
    #[arg(long, value_name = "COUNT", default_value = "10000", value_parser = partitions)]
    partitions: u32,
    /// Requests in flight of a neighbour that produces. With its defaults, librdkafka reaches 100 and Java 5.
    #[arg(long, value_name = "COUNT", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    in_flight: u32,
    /// Real-time priority (SCHED_FIFO) of the quiet client's thread; 0: none.
    #[arg(long, value_name = "PRIORITY", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=99))]
    realtime: u32,
    /// Directory with Apache Kafka's jars for the target `kafka` [default: download with Maven].
    #[arg(long, value_name = "DIR")]
    kafka_libs: Option<PathBuf>,
    /// Parent of the servers' data directories [default: the system's temporary directory].
    #[arg(long, value_name = "DIR")]
    data_root: Option<PathBuf>,
    /// CPUs for the servers, such as 0 or 0-1,4 [default: any].
    #[arg(long, value_name = "LIST")]
    server_cpus: Option<String>,
    /// Memory limit for each server, page cache included, such as 4g [default: none].
    #[arg(long, value_name = "SIZE", value_parser = cost::parse_size)]
    server_memory: Option<u64>,
    /// The commit that the last target was built from, for the result.
    #[arg(long, value_name = "ID")]
    commit: Option<String>,
    /// Writes the result as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    #[command(flatten)]
    consent: Consent,
    /// Do not show progress.
    #[arg(long, short)]
    quiet: bool,
}

fn rate(text: &str) -> Result<u32, String> {
    let rate = units::rate(text)?;
    if !(1.0..=RATE_MAX).contains(&rate) || rate.fract() != 0.0 {
        return Err(format!("must be a whole number from 1 to {RATE_MAX}"));
    }
    Ok(rate as u32)
}

fn partitions(text: &str) -> Result<u32, String> {
    let fills_topics = |count: &u32| *count < PARTITIONS_PER_TOPIC || count.is_multiple_of(PARTITIONS_PER_TOPIC);
    let count = text.parse().ok().filter(|count| (1..=PARTITIONS_MAX).contains(count)).filter(fills_topics);
    count.ok_or_else(|| format!("must be 1 to {PARTITIONS_PER_TOPIC}, or a multiple of that up to {PARTITIONS_MAX}"))
}

pub(super) fn run(arguments: &Arguments) -> Result<u8, BenchError> {
    let targets = arguments.targets()?;
    let listener = arguments.listener(&targets)?;
    check_writable(&[&arguments.json])?;
    let flag = interrupt()?;
    check_realtime(arguments.realtime, &flag)?;
    let mut subjects = arguments.prepare(&targets, listener.as_ref(), &flag)?;
    let mut plan = arguments.plan();
    let bytes = plan.bytes_max();
    subjects.iter_mut().try_for_each(|subject| subject.server.admit(&mut plan.guard, arguments.consent, bytes, &flag))?;
    let result = arguments.measure(subjects, &plan, &flag);
    print(&report::neighbours::text(&result))?;
    // A run that has measured nothing must not replace an earlier result.
    if result.targets.iter().any(|measured| !measured.rows.is_empty()) {
        write_files(&[(&arguments.json, &|| to_json(&result))], result.interrupted)?;
    }
    Ok(exit_code(&result))
}

impl Arguments {
    fn server(&self) -> ServerArguments {
        ServerArguments {
            command_config: self.command_config.clone(),
            kafka_libs: self.kafka_libs.clone(),
            data_root: self.data_root.clone(),
            server_cpus: self.server_cpus.clone(),
            server_memory: self.server_memory,
            ..ServerArguments::default()
        }
    }

    fn targets(&self) -> Result<Vec<Spec>, BenchError> {
        if self.target.len() > TARGETS_MAX {
            return Err(BenchError::Config(format!("--target: at most {TARGETS_MAX}")));
        }
        let mut targets = self.target.iter().map(|target| spec(target)).collect::<Result<Vec<_>, _>>()?;
        targets.extend(TargetArguments { target: None, brokers: self.brokers.clone() }.spec()?);
        if targets.is_empty() {
            targets.push(spec("coreline")?);
        }
        if self.command_config.is_some() && targets.iter().all(|target| target.running_at().is_none()) {
            return Err(BenchError::Config("-F is for a running server: name it with -b HOST:PORT".into()));
        }
        self.server().check(&targets.iter().collect::<Vec<_>>())?;
        Ok(targets)
    }

    /// That of `--logins`.
    fn listener(&self, targets: &[Spec]) -> Result<Option<Listener>, BenchError> {
        let Some(text) = &self.logins else { return Ok(None) };
        let refuse = |why: &str| BenchError::Config(format!("--logins: {why}"));
        if !matches!(targets, [only] if only.running_at().is_some()) {
            return Err(refuse("it is for one target HOST:PORT; a server that this program starts gets such a listener"));
        }
        let Ok(Spec::Secured { address, config }) = Spec::parse(text) else { return Err(refuse("write HOST:PORT,config=FILE")) };
        if address.contains(',') {
            return Err(refuse("name one listener"));
        }
        let secured = Secured::prepare(&address, &config)?;
        let access = secured.tls().filter(|access| access.has_tls_and_scram());
        let access = access.ok_or_else(|| refuse("its file needs security.protocol=SASL_SSL and a SCRAM mechanism"))?;
        Ok(Some(Listener { address, access: access.clone() }))
    }

    /// Prepares all targets, so that a wrong one is found before anything is measured.
    fn prepare(&self, targets: &[Spec], listener: Option<&Listener>, flag: &Flag) -> Result<Vec<Subject>, BenchError> {
        let options = self.server();
        let around = Surroundings { data_root: options.root(), ..options.surroundings(flag)? };
        let subject = |target: &Spec| {
            let server = Server::prepare_with_logins(&options.secured(target), &around)?;
            let own = server.local().and_then(|local| local.login_listener());
            let own = own.map(|(address, access)| Listener { address: address.to_owned(), access: access.clone() });
            let jvm_warm_up_s = if matches!(target, Spec::Kafka { .. }) { self.jvm_warmup } else { 0 };
            Ok(Subject { server, listener: own.or(listener.cloned()), jvm_warm_up: Duration::from_secs(jvm_warm_up_s.into()) })
        };
        targets.iter().map(subject).collect()
    }

    fn plan(&self) -> Plan {
        let is_wanted = |kind: &Kind| self.neighbours.is_empty() || self.neighbours.contains(kind);
        Plan {
            kinds: Kind::value_variants().iter().copied().filter(is_wanted).collect(),
            rate: self.rate,
            warmup: Duration::from_secs(self.warmup.into()),
            duration: Duration::from_secs(self.duration.into()),
            partitions: self.partitions,
            in_flight: self.in_flight,
            realtime: self.realtime,
            guard: Guard::default(),
        }
    }

    fn measure(&self, subjects: Vec<Subject>, plan: &Plan, flag: &Flag) -> NeighboursResult {
        let started_unix_ms = unix_ms();
        let count = subjects.len();
        let mut live = Live::new(self.quiet);
        let mut targets = Vec::new();
        for mut subject in subjects.into_iter().take_while(|_| !is_raised(flag)) {
            if !targets.is_empty() {
                // Otherwise the deletion of the previous server's files would take the disk from this one.
                on_thread(flag, Duration::ZERO, nix::unistd::sync);
            }
            let name = subject.server.target().name();
            live.label = format!("{}  ", name.split(',').next().unwrap_or_default());
            targets.push(neighbours::measure(subject, plan, flag, &mut |text| live.line(text)));
        }
        if let Some(last) = targets.get_mut(count - 1) {
            last.target.commit.clone_from(&self.commit);
        }
        NeighboursResult {
            schema: SCHEMA,
            tool_version: env!("CARGO_PKG_VERSION"),
            started_unix_ms,
            rate: self.rate,
            warmup_s: self.warmup,
            duration_s: self.duration,
            partitions: self.partitions,
            in_flight: self.in_flight,
            realtime: self.realtime,
            interrupted: is_raised(flag),
            targets,
            host: probe::host(),
        }
    }
}

/// Tries the priority on a thread that then ends.
fn check_realtime(priority: u32, flag: &Flag) -> Result<(), BenchError> {
    let tried = on_thread(flag, Duration::ZERO, move || cpus::realtime(priority));
    tried.ok_or(BenchError::Interrupted)?.map_err(|error| BenchError::host("--realtime", error))
}

fn exit_code(result: &NeighboursResult) -> u8 {
    if result.interrupted {
        return EXIT_INTERRUPTED;
    }
    if result.targets.iter().any(|measured| measured.target.died.is_some()) {
        return EXIT_TARGET;
    }
    let mut rows = result.targets.iter().flat_map(|measured| &measured.rows);
    if rows.any(|row| row.cannot_tell.is_some()) { EXIT_CANNOT_TELL } else { EXIT_OK }
}
