//! `coreline-bench floor`, and the runs on the floors that `--floor` adds to `run` and `compare`.

use std::net::TcpListener;
use std::path::PathBuf;

use clap::Args;

use super::progress::Live;
use super::{ServerArguments, print};
use crate::adapter::Spec;
use crate::compare::{self, Plan};
use crate::disk::Disk;
use crate::error::BenchError;
use crate::floor::Server;
use crate::floor::promise::{Best, promises};
use crate::interrupt::Flag;
use crate::result::RunResult;
use crate::result::comparison::CompareResult;
use crate::result::distance::distances;
use crate::result::floor::{Route, StoringFloor};
use crate::run::session::{self, Around};
use crate::scenario::{Program, Scenario};

#[derive(Args)]
pub(super) struct Arguments {
    /// Where it listens. Anybody who reaches it can use it.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9092")]
    listen: String,
    /// Check each batch and keep it in --dir, by this route.
    #[arg(long, value_name = "ROUTE", requires = "dir")]
    store: Option<Route>,
    /// A new or empty directory for --store.
    #[arg(long, value_name = "DIR", requires = "store")]
    dir: Option<PathBuf>,
}

pub(super) fn run(arguments: &Arguments) -> Result<u8, BenchError> {
    let failed = |error| BenchError::host(format!("--listen {}", arguments.listen), error);
    let listener = TcpListener::bind(&arguments.listen).map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    let Some((route, dir)) = arguments.store.zip(arguments.dir.as_ref()) else {
        print(&format!("listening on {address}; records are acknowledged and thrown away\n"))?;
        match Server::default().serve(&listener).map_err(failed)? {}
    };
    let failed = |error| BenchError::host(format!("--store {route}"), error);
    let server = Server::storing(dir, route).map_err(failed)?;
    print(&format!("listening on {address}; records are kept in {}, and cannot be read after a restart\n", dir.display()))?;
    match server.serve(&listener).map_err(failed)? {}
}

/// Where the floors run: under the limits of the target, and on its disk.
pub(super) struct Floors<'a> {
    pub(super) server: &'a ServerArguments,
    pub(super) disk: Option<&'a Disk>,
    pub(super) flag: &'a Flag,
    pub(super) live: &'a mut Live,
}

impl Floors<'_> {
    /// Adds the distances of a run, or a note on each floor that has failed.
    pub(super) fn add_to_run(&mut self, result: &mut RunResult, scenario: &Scenario, target: &Spec) {
        match self.measure(&Spec::Floor, scenario) {
            Ok(floor) => result.floor = distances(result, &floor),
            Err(error) => result.verdict.notes.push(format!("the floor was not measured: {error}")),
        }
        let mut best = Best::default();
        for promise in promises(target, scenario) {
            match best.of(promise, &mut |route| self.measure(&Spec::StoringFloor(route), scenario)) {
                Ok((route, floor)) => {
                    result.storing_floor.push(StoringFloor { promise, route: *route, distances: distances(result, floor) })
                }
                Err(error) => return result.verdict.notes.push(format!("the storing floor was not measured: {error}")),
            }
        }
    }

    /// The same for both targets of a comparison.
    pub(super) fn add_to_comparison(&mut self, result: &mut CompareResult, scenario: &Scenario, plan: &Plan, targets: [&Spec; 2]) {
        match compare::on_floor(result, scenario, plan, &mut |load| self.measure(&Spec::Floor, load)) {
            Ok(floor) => [result.a.floor, result.b.floor] = compare::distances(result, plan, &floor),
            Err(error) => result.notes.push(format!("the floor was not measured: {error}")),
        }
        let mut best = Best::default();
        for (side, target) in targets.into_iter().enumerate() {
            for promise in promises(target, scenario) {
                let mut on = |route| compare::on_floor(result, scenario, plan, &mut |load| self.measure(&Spec::StoringFloor(route), load));
                let (route, floor) = match best.of(promise, &mut on) {
                    Ok(best) => best,
                    Err(error) => return result.notes.push(format!("the storing floor was not measured: {error}")),
                };
                let distances = std::mem::take(&mut compare::distances(result, plan, floor)[side]);
                [&mut result.a, &mut result.b][side].storing_floor.push(StoringFloor { promise, route: *route, distances });
            }
        }
    }

    fn measure(&mut self, floor: &Spec, scenario: &Scenario) -> Result<RunResult, BenchError> {
        let Floors { server, disk, flag, live } = self;
        crate::interrupt::check(flag)?;
        if scenario.tool.as_ref().is_some_and(|tool| tool.program == Program::JavaApplication) {
            return Err(BenchError::target(floor.to_string(), "it cannot share partitions among the members of a group"));
        }
        live.line(&format!("target {floor}"));
        let mut scenario = scenario.clone();
        scenario.preload.iter_mut().for_each(|preload| preload.drop_caches = false);
        let around = Around { probe: None, disk: None, ..server.around() };
        let result = session::run_fresh(&scenario, &mut server.prepare(floor, *disk, flag)?, &around, flag, &mut |event| live.show(&event));
        live.end();
        let result = result?.unless_stopped()?;
        match &result.target.died {
            _ if result.interrupted => Err(BenchError::Interrupted),
            Some(why) => Err(BenchError::target(floor.to_string(), why.clone())),
            None => Ok(result),
        }
    }
}
