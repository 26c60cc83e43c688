//! `coreline-bench run --hosts`: its options, and what it refuses.

use std::path::PathBuf;

use clap::Args;

use super::progress::Live;
use super::{ScenarioArguments, ServerArguments, interrupt};
use crate::adapter::Spec;
use crate::error::BenchError;
use crate::guard;
use crate::hosts::{self, Job, Ssh};
use crate::interrupt::is_raised;
use crate::objective::Objective;
use crate::result::RunResult;
use crate::run;
use crate::scenario::{self, Scenario};
use crate::units;

// A doc comment would replace the help of the command.
#[derive(Args)]
pub(super) struct HostsArguments {
    /// Shares the load among these hosts, which are reached with ssh and have the same coreline-bench. This host makes no load.
    #[arg(long, value_name = "HOST,...", conflicts_with_all = ["floor", "syscalls"])]
    hosts: Option<String>,
    /// The configuration for ssh, with users, ports and keys [default: yours].
    #[arg(long, requires = "hosts", value_name = "FILE")]
    ssh_config: Option<PathBuf>,
    /// Where the hosts have coreline-bench.
    #[arg(long, requires = "hosts", value_name = "PATH", default_value = "coreline-bench")]
    host_program: String,
    /// A host that is silent for so long is lost, and stops its load if it hears nothing from this one.
    #[arg(long, requires = "hosts", value_name = "TIME", default_value = "15s", value_parser = units::seconds_within(1..=60))]
    host_timeout: u32,
}

/// A run as the other options describe it.
pub(super) struct Asked<'a> {
    pub(super) source: &'a ScenarioArguments,
    pub(super) scenario: &'a Scenario,
    /// What the command line names as the target.
    pub(super) named: Option<Spec>,
    pub(super) target: &'a Spec,
    pub(super) server: &'a ServerArguments,
    pub(super) objective: Option<&'a Objective>,
}

impl HostsArguments {
    pub(super) fn is_given(&self) -> bool {
        self.hosts.is_some()
    }

    /// Returns the result, and whether the user has interrupted it.
    pub(super) fn run(&self, asked: &Asked<'_>) -> Result<(RunResult, bool), BenchError> {
        let Asked { source, scenario, server, .. } = asked;
        let names = hosts::names(self.hosts.as_deref().unwrap_or_default()).map_err(|why| BenchError::Config(format!("--hosts: {why}")))?;
        hosts::check(scenario).map_err(BenchError::Config)?;
        let (brokers, protection) = match server.secured(asked.target) {
            Spec::Address(address) => (address, None),
            Spec::Secured { address, config } => (address, Some(config)),
            _ => return Err(BenchError::Config("--hosts needs a running cluster that the hosts reach; name it with -b HOST:PORT".into())),
        };
        if let Some(config) = &self.ssh_config {
            std::fs::metadata(config).map_err(|error| BenchError::Config(format!("--ssh-config {}: {error}", config.display())))?;
        }
        let mut job = Job {
            hosts: &names,
            ssh: Ssh { config: self.ssh_config.clone(), program: self.host_program.clone(), timeout_s: self.host_timeout },
            scenario,
            text: scenario::show(&source.scenario, &source.overrides()?, &server.client_files(asked.named.as_slice()))?,
            brokers: &brokers,
            protection: protection.as_deref(),
            admin: server.admin.as_deref(),
            objective: asked.objective,
            consent: server.consent,
        };
        let flag = interrupt()?;
        let mut live = Live::new(server.quiet);
        live.line(&format!("{}: {}\ntarget {brokers}, from {}", scenario.name, scenario.title, names.join(", ")));
        // The hosts look for traffic, because this one may not reach the cluster.
        let outcome = hosts::lead(&job, &flag, &mut |event| live.show(&event)).or_else(|error| {
            live.end();
            guard::ask(error, &flag)?;
            job.consent.yes = true;
            hosts::lead(&job, &flag, &mut |event| live.show(&event))
        });
        live.end();
        match outcome {
            Err(BenchError::Interrupted) => Ok((run::interrupted(scenario, &brokers), true)),
            outcome => Ok((outcome?, is_raised(&flag))),
        }
    }
}
