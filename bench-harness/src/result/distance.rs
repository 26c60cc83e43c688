//! What held a run back, and how far it is from the floor and from the raw disk. Pure.

use crate::result::disk::{DiskProbes, IOPS};
use crate::result::figures::{Named, comparable, server_cost};
use crate::result::floor::{Distance, Limit};
use crate::result::{Counts, RunResult, TargetInfo};
use crate::stats::{Better, median};

/// From this share on, a resource counts as used up.
const USED_UP: f64 = 0.85;
/// Beside a run with this share of the CPUs, the rest may be the kernel's work for it.
const MOST: f64 = 0.6;
/// The figures that are compared with the floor's.
const COMPARED: [&str; 8] =
    ["acknowledged bytes", "received bytes", "produce p50", "produce p99", "produce p99.9", "e2e p50", "e2e p99", "server CPU"];

impl Distance {
    pub(crate) fn of(own: f64, floor: &Named) -> Distance {
        let times = if floor.better == Better::Lower { own / floor.value } else { floor.value / own };
        Distance { figure: floor.label(), floor: floor.value, times }
    }
}

/// The figures of a run that have a distance.
pub(crate) fn compared(run: &RunResult) -> impl Iterator<Item = Named> {
    comparable(run).into_iter().filter(|own| COMPARED.contains(&own.name.as_str()) || own.name.ends_with("_per_s"))
}

/// Compares two runs of one scenario.
pub fn distances(run: &RunResult, floor: &RunResult) -> Vec<Distance> {
    let of_floor = comparable(floor);
    compared(run).filter_map(|own| Some(Distance::of(own.value, of_floor.iter().find(|other| other.label() == own.label())?))).collect()
}

/// Bytes per second of the raw disk: that of the probe's flushed appends, else of its large writes, or the cap if that is lower.
pub(crate) fn raw_rate(target: &TargetInfo, probes: Option<&DiskProbes>) -> Option<f64> {
    let probe = probes.map(|probes| &probes.before).filter(|probe| probe.is_direct);
    let probed = probe.map(|probe| 1e6 * probe.flushed_mb_per_s.unwrap_or(f64::from(1 << 20) / probe.write_1mib.p50));
    target.settings.get(crate::result::disk::RATE).and_then(|cap| cap.parse().ok()).into_iter().chain(probed).reduce(f64::min)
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
        let share_of_cpus = |busy_s: Option<f64>| {
            let busy = [busy_s.zip(Some(cpus.max(1))), server.map(|server| server.cpu_s).zip(allowed)];
            busy.into_iter().flatten().map(|(busy_s, cpus)| busy_s / cost.seconds / cpus as f64).reduce(f64::max)
        };
        let cpu = share_of_cpus(cost.host.busy_cpu_s);
        let own_cpu = server.and_then(|server| share_of_cpus(Some(server.cpu_s + run.measured.generator_cpu_s)));
        let probes = run.disk.clone().and_then(|probes| serde_json::from_value::<DiskProbes>(probes).ok());
        let moved = server.map(|server| (server.disk_read_bytes + server.disk_written_bytes) as f64);
        let disk = moved.zip(raw_rate(&run.target, probes.as_ref())).map(|(bytes, rate)| bytes / rate / run.measured.seconds);
        let iops = run.target.settings.get(IOPS).and_then(|cap| cap.parse::<f64>().ok());
        let disk =
            disk.into_iter().chain(cost.disk_operations.zip(iops).map(|(done, cap)| done as f64 / cap / cost.seconds)).reduce(f64::max);
        // A thread that spins is busy at any load.
        let client = run.generator.busiest_thread.filter(|_| run.generator.spin_us == 0);
        let (counts, is_paced) = (&run.measured.counts, run.is_paced());
        let has_kept = |counts: &Counts| counts.acked as f64 >= 0.99 * counts.scheduled as f64;
        let keeps_schedule = is_paced && counts.scheduled > 0 && run.parts().all(|(_, own)| has_kept(&own.measured.counts));
        let disk_busy = server.and(cost.host.disk_busy_s).map(|busy_s| (busy_s / cost.seconds).min(1.0));
        Some(Limit { cause: String::new(), client, cpu, own_cpu, disk, disk_busy }.with_cause(keeps_schedule))
    }

    /// The medians of several runs. A search keeps its schedule by design, so there only the resources count.
    pub(crate) fn typical(all: &[Limit], is_search: bool) -> Option<Limit> {
        let share = |of: fn(&Limit) -> Option<f64>| median(&all.iter().filter_map(of).collect::<Vec<_>>());
        let (client, cpu, disk) = (share(|one| one.client), share(|one| one.cpu), share(|one| one.disk));
        let keeps_schedule = !is_search && 2 * all.iter().filter(|one| one.cause == "schedule").count() > all.len();
        let (own_cpu, disk_busy) = (share(|one| one.own_cpu), share(|one| one.disk_busy));
        (!all.is_empty()).then(|| Limit { cause: String::new(), client, cpu, own_cpu, disk, disk_busy }.with_cause(keeps_schedule))
    }

    /// Other programs may take just the CPU time that a run leaves while it waits for its disk, so what the run itself uses up comes first.
    /// A disk that always has a request may still take more side by side, so that is weaker evidence.
    fn with_cause(self, keeps_schedule: bool) -> Limit {
        let is_used_up = |share: Option<f64>| share.is_some_and(|share| share >= USED_UP);
        let own_cpu = self.own_cpu.or(self.cpu);
        let own =
            [("client", self.client), ("cpu", own_cpu), ("disk", self.disk)].into_iter().filter_map(|(name, share)| Some((name, share?)));
        let cause = match own.filter(|(_, share)| *share >= USED_UP).max_by(|a, b| a.1.total_cmp(&b.1)) {
            _ if keeps_schedule => "schedule",
            Some((name, _)) => name,
            None if is_used_up(self.disk_busy) && !(is_used_up(self.cpu) && own_cpu >= Some(MOST)) => "disk",
            None if is_used_up(self.cpu) => "cpu",
            None => "unknown",
        };
        Limit { cause: cause.to_owned(), ..self }
    }

    /// One line for a report.
    pub fn line(&self) -> String {
        let shares = [("load thread", self.client), ("CPUs", self.cpu), ("raw disk's rate", self.disk), ("disk's time", self.disk_busy)];
        let shares: Vec<_> =
            shares.iter().filter_map(|(name, share)| share.map(|share| format!("{:.0} % of the {name}", share * 100.0))).collect();
        let are_all_measured = self.client.and(self.cpu).and(self.disk.or(self.disk_busy)).is_some();
        let cause = if self.cause == "unknown" && are_all_measured { "none of client, CPU and disk" } else { &self.cause };
        let others = self.cpu.zip(self.own_cpu).map(|(all, own)| all - own).filter(|share| *share >= 1.0 - MOST);
        let others =
            others.map_or(String::new(), |share| format!("; other programs and the kernel took {:.0} % of the CPUs", share * 100.0));
        if shares.is_empty() { cause.to_owned() } else { format!("{cause}; used were {}{others}", shares.join(", ")) }
    }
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
    fn a_report_rules_out_only_what_was_measured() {
        let limit = Limit::of(&run(0.3, 9.5, 900), 4).expect("records moved");
        assert!(limit.line().starts_with("none of client, CPU and disk; used were 30 % of the load thread"), "{limit:?}");
        assert!(Limit { disk: None, ..limit }.line().starts_with("unknown;"));
    }

    #[test]
    fn a_disk_is_judged_by_what_it_flushes_and_by_its_busy_time() {
        let cause = |run: &RunResult| Limit::of(run, 4).expect("records moved").cause;
        let mut cached = run(0.2, 5.0, 900);
        cached.disk.as_mut().expect("probed")["before"]["flushed_mb_per_s"] = 100.into();
        assert_eq!(cause(&cached), "disk");
        for (client, busy_s, expected) in [(0.2, 9.5, "disk"), (0.2, 5.0, "unknown"), (0.9, 9.5, "client")] {
            let mut run = run(client, 5.0, 100);
            run.server_cost.as_mut().expect("sampled")["host"]["disk_busy_s"] = busy_s.into();
            assert_eq!(cause(&run), expected);
        }
    }

    #[test]
    fn other_programs_on_the_cpus_do_not_hide_a_full_disk() {
        let beside_others = |written_mib, change: fn(&mut RunResult)| {
            let mut run = run(0.2, 5.0, written_mib);
            run.server_cost.as_mut().expect("sampled")["host"]["busy_cpu_s"] = 40.0.into();
            change(&mut run);
            Limit::of(&run, 4).expect("records moved").cause
        };
        assert_eq!([beside_others(1_800, |_| {}), beside_others(100, |_| {})], ["disk", "cpu"]);
        assert_eq!(beside_others(100, |run| run.server_cost.as_mut().expect("sampled")["host"]["disk_busy_s"] = 9.5.into()), "disk");
        let at_the_cap = |run: &mut RunResult| {
            run.target.settings.insert(IOPS.into(), "300".into());
            run.server_cost.as_mut().expect("sampled")["disk_operations"] = 2_900.into();
        };
        assert_eq!(beside_others(100, at_the_cap), "disk");
    }

    #[test]
    fn a_distance_above_one_is_worse_for_rates_and_for_costs() {
        let found = distances(&run(0.5, 6.0, 100), &run(0.5, 2.0, 400));
        let found: Vec<_> = found.iter().map(|distance| (distance.figure.as_str(), distance.times)).collect();
        assert_eq!(found, [("acknowledged bytes MB/s", 4.0), ("server CPU s/GB", 3.0)]);
    }
}
