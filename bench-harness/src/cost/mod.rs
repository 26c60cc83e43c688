//! The cost of a run for the server and the host: CPU, memory, context switches, I/O and system calls between two samples.
//!
//! CPU seconds come from the server's control group if it has one (exact, with ended processes), otherwise from `/proc` (steps of 10 ms,
//! the server and its children). On loopback the sender also pays for receiving, so the CPU time of the whole host is reported too. Both
//! are given per GB and per million records. A GB is 10^9 bytes of keys and values, sent and received.

mod cgroup;
mod host_counts;
mod memory_group;
mod process;
mod syscalls;

use std::time::Instant;

use serde::{Deserialize, Serialize};

pub use cgroup::{Cgroup, remove_group};
pub use host_counts::{HostCounts, HostLoad, steal_ticks};
pub use memory_group::{limit_memory, parse_size};
pub use process::ProcessCounts;
pub(crate) use process::descendants;
pub use syscalls::SyscallCounter;

/// A sample of a server.
#[derive(Clone, Debug)]
pub struct Moment {
    at: Instant,
    group_us: Option<(u64, u64, u64)>,
    process: Option<ProcessCounts>,
    host: HostCounts,
}

impl Moment {
    /// Takes a sample. `pid` is the server's process, `None` if this program did not start it.
    pub fn now(pid: Option<u32>, cgroup: Option<&Cgroup>) -> Moment {
        let processes = match (cgroup, pid) {
            (Some(group), Some(pid)) => {
                // The supervisor is in the group too, but its memory does not count.
                let inside = process::descendants(pid);
                group.processes().into_iter().filter(|p| inside.contains(p)).collect()
            }
            (None, Some(pid)) => process::descendants(pid),
            (_, None) => Vec::new(),
        };
        Moment {
            at: Instant::now(),
            group_us: cgroup.and_then(Cgroup::cpu_us),
            process: ProcessCounts::of(&processes),
            host: HostCounts::read(),
        }
    }
}

/// The cost for server and host between two samples.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ServerCost {
    /// Seconds between the samples.
    pub seconds: f64,
    /// The cost for the server; `None` if this program did not start it.
    pub server: Option<ServerSpent>,
    /// With a cap on them: the reads or the writes of the server's disk, whichever were more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_operations: Option<u64>,
    /// The whole host.
    pub host: HostLoad,
    /// Bytes of keys and values, sent and received.
    pub bytes: u64,
    /// Records sent and received.
    pub records: u64,
    /// The server's CPU seconds per GB.
    pub server_cpu_s_per_gb: Option<f64>,
    /// The server's CPU seconds per million records.
    pub server_cpu_s_per_million: Option<f64>,
    /// The host's CPU seconds per GB, including the load generator.
    pub host_cpu_s_per_gb: Option<f64>,
    /// The host's busy CPU seconds per million records.
    pub host_cpu_s_per_million: Option<f64>,
}

/// The cost for the server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ServerSpent {
    /// CPU seconds, user and system.
    pub cpu_s: f64,
    /// Of these, user.
    pub cpu_user_s: f64,
    /// Of these, system.
    pub cpu_system_s: f64,
    /// Share of one core, percent.
    pub cpu_percent: f64,
    /// `cgroup` or `proc`.
    pub cpu_source: String,
    /// Resident memory at the end, bytes.
    pub rss_bytes: u64,
    /// Most resident memory since the process started, bytes.
    pub rss_peak_bytes: u64,
    /// Threads at the end.
    pub threads: u64,
    /// Voluntary context switches (waits) of threads that existed at the end.
    pub voluntary_switches: u64,
    /// Involuntary context switches.
    pub involuntary_switches: u64,
    /// Bytes read from block devices.
    pub disk_read_bytes: u64,
    /// Bytes written to block devices.
    pub disk_written_bytes: u64,
    /// Bytes through read-like calls, page cache and sockets included (not io_uring's).
    pub read_call_bytes: u64,
    /// Bytes through write-like calls (not io_uring's).
    pub write_call_bytes: u64,
    /// System calls of all kinds; `None` when they were not counted.
    pub system_calls: Option<u64>,
    /// Why system calls were not counted.
    pub system_calls_missing: Option<String>,
}

impl ServerCost {
    /// The cost between two samples with `records` records and `bytes` bytes. `calls` are system calls, or why they were not counted.
    pub fn between(begin: &Moment, end: &Moment, records: u64, bytes: u64, calls: Result<u64, String>) -> ServerCost {
        let seconds = end.at.duration_since(begin.at).as_secs_f64();
        let server = end.process.as_ref().map(|_| spent(begin, end, seconds, calls));
        let host = end.host.since(&begin.host, seconds);
        let per = |cpu_s: Option<f64>, n: u64, unit: f64| cpu_s.filter(|_| n > 0).map(|cpu_s| cpu_s / (n as f64 / unit));
        let (server_cpu, host_cpu) = (server.as_ref().map(|s| s.cpu_s), host.busy_cpu_s);
        ServerCost {
            seconds,
            disk_operations: None,
            server_cpu_s_per_gb: per(server_cpu, bytes, 1e9),
            server_cpu_s_per_million: per(server_cpu, records, 1e6),
            host_cpu_s_per_gb: per(host_cpu, bytes, 1e9),
            host_cpu_s_per_million: per(host_cpu, records, 1e6),
            server,
            host,
            bytes,
            records,
        }
    }
}

fn spent(begin: &Moment, end: &Moment, seconds: f64, calls: Result<u64, String>) -> ServerSpent {
    let now = end.process.clone().unwrap_or_default();
    // After a restart the counters begin at zero.
    let before = begin.process.clone().filter(|before| before.first == now.first).unwrap_or_default();
    let (cpu_us, user_us, system_us, source) = match (begin.group_us, end.group_us) {
        (Some(b), Some(e)) => (e.0.saturating_sub(b.0), e.1.saturating_sub(b.1), e.2.saturating_sub(b.2), "cgroup"),
        _ => {
            let (user, system) = (now.user_us.saturating_sub(before.user_us), now.system_us.saturating_sub(before.system_us));
            (user + system, user, system, "proc")
        }
    };
    let cpu_s = cpu_us as f64 / 1e6;
    ServerSpent {
        cpu_s,
        cpu_user_s: user_us as f64 / 1e6,
        cpu_system_s: system_us as f64 / 1e6,
        cpu_percent: if seconds > 0.0 { 100.0 * cpu_s / seconds } else { 0.0 },
        cpu_source: source.into(),
        rss_bytes: now.rss_bytes,
        rss_peak_bytes: now.rss_peak_bytes,
        threads: now.threads,
        voluntary_switches: now.voluntary_switches.saturating_sub(before.voluntary_switches),
        involuntary_switches: now.involuntary_switches.saturating_sub(before.involuntary_switches),
        disk_read_bytes: now.disk_read_bytes.saturating_sub(before.disk_read_bytes),
        disk_written_bytes: now.disk_written_bytes.saturating_sub(before.disk_written_bytes),
        read_call_bytes: now.read_call_bytes.saturating_sub(before.read_call_bytes),
        write_call_bytes: now.write_call_bytes.saturating_sub(before.write_call_bytes),
        system_calls: calls.as_ref().ok().copied(),
        system_calls_missing: calls.err(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A child that only burns user time and prints a byte: its cost must show, and not this process's.
    #[test]
    #[allow(clippy::disallowed_methods)] // Between looks at the counters of a busy child.
    fn a_childs_cpu_time_is_seen_and_shared_among_records() {
        let mut child = std::process::Command::new("/bin/sh").args(["-c", "while :; do :; done"]).spawn().expect("a shell");
        let begin = Moment::now(Some(child.id()), None);
        let burnt = || process::ProcessCounts::of(&[child.id()]).map_or(0, |p| p.user_us + p.system_us);
        let deadline = Instant::now() + std::time::Duration::from_secs(30);
        while burnt() < 50_000 && Instant::now() < deadline {
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        let cost = ServerCost::between(&begin, &Moment::now(Some(child.id()), None), 1_000_000, 500_000_000, Err("not asked for".into()));
        let _ = child.kill().and_then(|()| child.wait());
        let server = cost.server.expect("a process here");
        assert!(server.cpu_s >= 0.04 && server.cpu_source == "proc" && server.rss_bytes > 0 && server.threads == 1, "{server:?}");
        assert_eq!(cost.server_cpu_s_per_million, Some(server.cpu_s));
        assert!((cost.server_cpu_s_per_gb.expect("bytes") - 2.0 * server.cpu_s).abs() < 1e-9);
        assert!(cost.host.busy_cpu_s.expect("this host has /proc/stat") > 0.0 && server.system_calls_missing.is_some());
    }

    #[test]
    fn a_server_elsewhere_has_no_cost_of_its_own() {
        let cost = ServerCost::between(&Moment::now(None, None), &Moment::now(None, None), 0, 0, Err("elsewhere".into()));
        assert_eq!((cost.server, cost.host_cpu_s_per_gb), (None, None));
    }
}
