//! Counters of the whole host between two samples: busy time of CPUs and disks, steal, pressure stalls.

use std::collections::BTreeMap;
use std::fs;

use coreline_tuning::proc::steal::{self, TICK_US};
use procfs_core::{DiskStat, ExplicitSystemInfo, FromReadSI, KernelStats, parse_pressure_record};
use serde::{Deserialize, Serialize};

/// Counters of the host at one time. `None` if not available.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HostCounts {
    cpus: usize,
    idle_us: Option<u64>,
    steal_us: Option<u64>,
    /// Microseconds that some task waited for CPU, I/O, memory.
    pressure_us: [Option<u64>; 3],
    /// Microseconds in which each block device had a request.
    disks_us: BTreeMap<String, u64>,
}

/// The difference of two samples.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HostLoad {
    /// CPU seconds of all CPUs that were neither idle nor stolen.
    pub busy_cpu_s: Option<f64>,
    /// Steal time: CPU seconds that the hypervisor gave to others.
    pub steal_s: Option<f64>,
    /// Share of the time that some task waited for a CPU, percent (PSI).
    pub cpu_pressure_percent: Option<f64>,
    /// Share of the time that some task waited for I/O, percent.
    pub io_pressure_percent: Option<f64>,
    /// Share of the time that some task waited for memory, percent.
    pub memory_pressure_percent: Option<f64>,
    /// Seconds in which the busiest block device had a request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_busy_s: Option<f64>,
}

impl HostCounts {
    /// Reads them.
    pub fn read() -> HostCounts {
        let cpu = cpu(&fs::read_to_string("/proc/stat").unwrap_or_default());
        let pressure = |what: &str| fs::read_to_string(format!("/proc/pressure/{what}")).ok().and_then(|text| stalled(&text));
        let disks_us = disks(&fs::read_to_string("/proc/diskstats").unwrap_or_default());
        HostCounts { pressure_us: ["cpu", "io", "memory"].map(pressure), disks_us, ..cpu.unwrap_or_default() }
    }

    /// CPUs that are online.
    pub fn cpus(&self) -> usize {
        self.cpus
    }

    /// The difference to `before`, `seconds` ago.
    pub fn since(&self, before: &HostCounts, seconds: f64) -> HostLoad {
        let spent = |now: Option<u64>, then: Option<u64>| Some(now?.saturating_sub(then?) as f64 / 1e6);
        let share = |i: usize| spent(self.pressure_us[i], before.pressure_us[i]).filter(|_| seconds > 0.0).map(|s| 100.0 * s / seconds);
        let steal_s = spent(self.steal_us, before.steal_us);
        // The kernel measures idle time, but only samples busy time at its ticks. A load at a fixed rate may miss or hit them all.
        let busy = |idle_s: f64| (self.cpus as f64 * seconds - idle_s - steal_s.unwrap_or(0.0)).max(0.0);
        HostLoad {
            busy_cpu_s: spent(self.idle_us, before.idle_us).map(busy),
            steal_s,
            cpu_pressure_percent: share(0),
            io_pressure_percent: share(1),
            memory_pressure_percent: share(2),
            disk_busy_s: self
                .disks_us
                .iter()
                .filter_map(|(name, us)| spent(Some(*us), before.disks_us.get(name).copied()))
                .reduce(f64::max),
        }
    }
}

/// Steal time of these CPUs so far (empty: of all), in ticks of the kernel (mostly 10 ms); `None` if not available.
pub fn steal_ticks(cpus: &[usize]) -> Option<u64> {
    stolen(&fs::read_to_string("/proc/stat").ok()?, cpus)
}

fn stolen(stat: &str, cpus: &[usize]) -> Option<u64> {
    let of = |wanted: &usize| steal::by_cpu(stat).find(|(cpu, _)| cpu == wanted).map(|(_, ticks)| ticks);
    if cpus.is_empty() { steal::total(stat) } else { cpus.iter().map(of).sum() }
}

/// The number of CPUs, and their idle and stolen time.
fn cpu(stat: &str) -> Option<HostCounts> {
    // Only the ticks matter for this file.
    let units = ExplicitSystemInfo { ticks_per_second: 1_000_000 / TICK_US, boot_time_secs: 0, page_size: 0, is_little_endian: true };
    let KernelStats { total, cpu_time, .. } = KernelStats::from_read(stat.as_bytes(), &units).ok()?;
    let [idle_us, steal_us] = [total.idle + total.iowait.unwrap_or(0), total.steal.unwrap_or(0)].map(|ticks| Some(ticks * TICK_US));
    Some(HostCounts { cpus: cpu_time.len(), idle_us, steal_us, ..HostCounts::default() })
}

fn disks(stats: &str) -> BTreeMap<String, u64> {
    let disks = stats.lines().filter_map(|line| DiskStat::from_line(line).ok());
    disks.map(|disk| (disk.name, disk.time_in_progress.saturating_mul(1000))).collect()
}

/// `total` of the `some` line, which is the first. Older kernels have no other for the CPU.
fn stalled(pressure: &str) -> Option<u64> {
    parse_pressure_record(pressure.lines().next()?).ok().map(|some| some.total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_counters_are_read() {
        let counts = |stat: &str| cpu(&format!("{stat}ctxt 1\nbtime 2\nprocesses 3\n")).expect("whole");
        let one = counts("cpu  10 1 20 900 50 2 3 7 0 0\ncpu0 1 1 1 1\n");
        assert_eq!((one.idle_us, one.steal_us), (Some(950 * TICK_US), Some(7 * TICK_US)));
        assert_eq!(cpu("intr 5\n"), None);
        let stat =
            "cpu  10 1 20 900 50 2 3 17 0 0\ncpu0 1 1 1 1 1 1 1 5 0 0\ncpu1 1 1 1 1 1 1 1 9 0 0\ncpu11 1 1 1 1 1 1 1 3 0 0\nintr 5\n";
        assert_eq!(counts(stat).cpus, 3);
        assert_eq!((stolen(stat, &[]), stolen(stat, &[1]), stolen(stat, &[0, 11])), (Some(17), Some(9), Some(8)));
        assert_eq!((stolen(stat, &[2]), stolen("cpu  1 2 3 4\n", &[])), (None, None), "no such CPU, no such column");
        assert_eq!(stalled("some avg10=2.03 avg60=1.51 avg300=2.87 total=5419243973\nfull avg10=0.00 total=0\n"), Some(5_419_243_973));
        assert_eq!(stalled(""), None);
    }

    #[test]
    fn differences_are_shares_of_the_time() {
        let disks_us = disks("254 0 vda 1 2 3 4 5 6 7 8 0 9000 1\n254 16 vdb 1 2 3 4 5 6 7 8 0 100 1\n");
        let before = HostCounts { cpus: 2, idle_us: Some(1_000_000), steal_us: None, pressure_us: [Some(0), None, Some(5)], disks_us };
        let disks_us = disks("254 0 vda 1 2 3 4 5 6 7 8 0 9100 1\n254 16 vdb 1 2 3 4 5 6 7 8 0 1600 1\n7 0 new 1 2 3 4 5 6 7 8 0 7000 1\n");
        let now =
            HostCounts { cpus: 2, idle_us: Some(2_500_000), steal_us: Some(1), pressure_us: [Some(500_000), Some(1), Some(5)], disks_us };
        let load = now.since(&before, 2.0);
        assert_eq!((load.busy_cpu_s, load.steal_s, load.cpu_pressure_percent), (Some(2.5), None, Some(25.0)));
        assert_eq!((load.io_pressure_percent, load.memory_pressure_percent), (None, Some(0.0)));
        assert_eq!(load.disk_busy_s, Some(1.5));
    }
}
