//! What held a run back, and how far it is from the floor and from the raw disk. Pure.

use serde::{Deserialize, Serialize};

use crate::figures::{comparable, server_cost};
use crate::probe::DiskProbes;
use crate::result::RunResult;
use crate::stats::Better;

/// From this share on, a resource counts as used up.
const USED_UP: f64 = 0.85;
/// The figures that are compared with the floor's.
const COMPARED: [&str; 7] = ["acknowledged bytes", "received bytes", "produce p50", "produce p99", "e2e p50", "e2e p99", "server CPU"];

/// One figure of the same load on the floor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Distance {
    /// Name and unit.
    pub figure: String,
    /// The floor's value.
    pub floor: f64,
    /// How many times worse the target is.
    pub times: f64,
}

/// Compares two runs of one scenario.
pub fn distances(run: &RunResult, floor: &RunResult) -> Vec<Distance> {
    let of_floor = comparable(floor);
    let compared = comparable(run).into_iter().filter(|own| COMPARED.contains(&own.name.as_str()) || own.name.ends_with("mb_per_s"));
    let distances = compared.filter_map(|own| {
        let floor = of_floor.iter().find(|other| (&other.name, other.unit) == (&own.name, own.unit))?.value;
        let times = if own.better == Better::Lower { own.value / floor } else { floor / own.value };
        Some(Distance { figure: format!("{} {}", own.name, own.unit).trim_end().to_owned(), floor, times })
    });
    distances.collect()
}

/// How much of each resource a run used, from 0 to 1. `None` where that was not measured.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Limit {
    /// `schedule`, `client`, `cpu`, `disk`, or `unknown` if nothing that was measured is used up.
    pub cause: String,
    /// The busiest load thread.
    pub client: Option<f64>,
    /// The CPUs of this host, or those of `--server-cpus` if they were busier.
    pub cpu: Option<f64>,
    /// The server's reads and writes, of the rate of the probe's large writes.
    pub disk: Option<f64>,
}

impl Limit {
    /// Of a run on a host with so many CPUs. `None` if it moved no records.
    pub fn of(run: &RunResult, cpus: usize) -> Option<Limit> {
        if run.measured.counts.acked_bytes == 0 && run.measured.counts.received_bytes == 0 {
            return None;
        }
        // Schedule and client can be judged also if the cost was sampled too late.
        let cost = server_cost(run).filter(|cost| cost.seconds > 0.0).unwrap_or_default();
        let server = cost.server.as_ref();
        let allowed = run.target.settings.get("--server-cpus").map(|list| list.split(',').count());
        let busy = [cost.host.busy_cpu_s.zip(Some(cpus.max(1))), server.map(|server| server.cpu_s).zip(allowed)];
        let probe = run.disk.clone().and_then(|probes| serde_json::from_value::<DiskProbes>(probes).ok()).map(|probes| probes.before);
        let disk = server.zip(probe.filter(|probe| probe.is_direct)).map(|(server, probe)| {
            let mib = (server.disk_read_bytes + server.disk_written_bytes) as f64 / f64::from(1 << 20);
            mib * probe.write_1mib.p50 / 1e6 / cost.seconds
        });
        let cpu = busy.into_iter().flatten().map(|(busy_s, cpus)| busy_s / cost.seconds / cpus as f64).reduce(f64::max);
        // A thread that spins is busy at any load.
        let client = run.generator.busiest_thread.filter(|_| run.generator.spin_us == 0);
        let (counts, is_paced) = (&run.measured.counts, run.settings.get("load.rate").is_some_and(|rate| rate != "max"));
        let keeps_schedule = is_paced && counts.scheduled > 0 && counts.acked as f64 >= 0.99 * counts.scheduled as f64;
        Some(Limit { cause: if keeps_schedule { "schedule" } else { most_used([client, cpu, disk]) }.to_owned(), client, cpu, disk })
    }

    /// One line for a report.
    pub fn line(&self) -> String {
        let shares = [("load thread", self.client), ("CPUs", self.cpu), ("raw disk's rate", self.disk)];
        let shares: Vec<_> =
            shares.iter().filter_map(|(name, share)| share.map(|share| format!("{:.0} % of the {name}", share * 100.0))).collect();
        if shares.is_empty() { self.cause.clone() } else { format!("{}; used were {}", self.cause, shares.join(", ")) }
    }
}

fn most_used(shares: [Option<f64>; 3]) -> &'static str {
    let known = ["client", "cpu", "disk"].into_iter().zip(shares).filter_map(|(name, share)| Some((name, share?)));
    known.filter(|(_, share)| *share >= USED_UP).max_by(|a, b| a.1.total_cmp(&b.1)).map_or("unknown", |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cost::{ServerCost, ServerSpent};

    /// Ten seconds on a disk that takes 200 MiB/s.
    fn run(client: f64, server_cpu_s: f64, written_mib: u64) -> RunResult {
        let server = ServerSpent { cpu_s: server_cpu_s, disk_written_bytes: written_mib << 20, ..ServerSpent::default() };
        let mut cost = ServerCost { seconds: 10.0, records: 1, server: Some(server), ..ServerCost::default() };
        (cost.host.busy_cpu_s, cost.server_cpu_s_per_gb) = (Some(client * 10.0 + server_cpu_s), Some(server_cpu_s));
        let (mut probes, mut run) = (DiskProbes::default(), RunResult::default());
        (probes.before.is_direct, probes.before.write_1mib.p50) = (true, 5_000.0);
        (run.server_cost, run.disk) = (serde_json::to_value(cost).ok(), serde_json::to_value(probes).ok());
        (run.generator.busiest_thread, run.measured.seconds, run.measured.counts.acked_bytes) = (Some(client), 10.0, written_mib << 20);
        run
    }

    #[test]
    fn only_a_resource_that_is_used_up_is_blamed() {
        let cause = |run: &RunResult| Limit::of(run, 4).expect("records moved").cause;
        assert_eq!([run(0.98, 5.0, 100), run(0.5, 33.0, 100), run(0.2, 5.0, 1_900)].each_ref().map(cause), ["client", "cpu", "disk"]);
        let mut waiting = run(0.3, 9.5, 900);
        assert_eq!(cause(&waiting), "unknown");
        waiting.target.settings.insert("--server-cpus".into(), "3".into());
        assert_eq!(cause(&waiting), "cpu");
        waiting.settings.insert("load.rate".into(), "10".into());
        (waiting.measured.counts.scheduled, waiting.measured.counts.acked) = (100, 60);
        assert_eq!(cause(&waiting), "cpu");
        waiting.measured.counts.acked = 100;
        assert_eq!(cause(&waiting), "schedule");
        assert_eq!(cause(&RunResult { server_cost: None, ..run(0.98, 5.0, 100) }), "client");
    }

    #[test]
    fn a_distance_above_one_is_worse_for_rates_and_for_costs() {
        let found = distances(&run(0.5, 6.0, 100), &run(0.5, 2.0, 400));
        let found: Vec<_> = found.iter().map(|distance| (distance.figure.as_str(), distance.times)).collect();
        assert_eq!(found, [("acknowledged bytes MB/s", 4.0), ("server CPU s/GB", 3.0)]);
    }
}
