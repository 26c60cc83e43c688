//! Counts of a group of processes from `/proc`: CPU time, memory, context switches, I/O.

use std::collections::BTreeMap;
use std::fs;

use coreline_tuning::proc::steal::TICK_US;
use procfs_core::FromRead;
use procfs_core::process::{Io, Stat, Status};

/// Sums over processes. A process or figure that cannot be read counts as zero.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProcessCounts {
    /// The first process and when it started (clock ticks since boot): distinguishes servers with the same process id.
    pub first: (u32, u64),
    /// User CPU time, microseconds, waited-for children included.
    pub user_us: u64,
    /// System CPU time, microseconds.
    pub system_us: u64,
    /// Resident memory, bytes.
    pub rss_bytes: u64,
    /// Most resident memory of each process, summed, bytes.
    pub rss_peak_bytes: u64,
    /// Threads.
    pub threads: u64,
    /// Voluntary context switches of live threads.
    pub voluntary_switches: u64,
    /// Involuntary context switches of live threads.
    pub involuntary_switches: u64,
    /// Bytes from block devices.
    pub disk_read_bytes: u64,
    /// Bytes to block devices.
    pub disk_written_bytes: u64,
    /// Bytes through read-like calls.
    pub read_call_bytes: u64,
    /// Bytes through write-like calls.
    pub write_call_bytes: u64,
}

impl ProcessCounts {
    /// Sums over live processes; `None` when the first of them is gone or there is none.
    pub fn of(processes: &[u32]) -> Option<ProcessCounts> {
        let mut sum = ProcessCounts::default();
        let mut seen = false;
        for pid in processes {
            let Ok(stat) = Stat::from_file(format!("/proc/{pid}/stat")) else { continue };
            if !seen {
                sum.first = (*pid, stat.starttime);
                seen = true;
            }
            sum.add_times(&stat);
            sum.add_status(*pid);
            if let Ok(io) = Io::from_file(format!("/proc/{pid}/io")) {
                sum.disk_read_bytes += io.read_bytes;
                sum.disk_written_bytes += io.write_bytes;
                sum.read_call_bytes += io.rchar;
                sum.write_call_bytes += io.wchar;
            }
        }
        seen.then_some(sum)
    }

    fn add_times(&mut self, stat: &Stat) {
        self.user_us += stat.utime.saturating_add_signed(stat.cutime) * TICK_US;
        self.system_us += stat.stime.saturating_add_signed(stat.cstime) * TICK_US;
    }

    fn add_status(&mut self, pid: u32) {
        if let Ok(status) = Status::from_file(format!("/proc/{pid}/status")) {
            self.rss_bytes += status.vmrss.unwrap_or(0) * 1024;
            self.rss_peak_bytes += status.vmhwm.unwrap_or(0) * 1024;
        }
        for thread in fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten() {
            self.threads += 1;
            let Ok(status) = Status::from_file(thread.path().join("status")) else { continue };
            self.voluntary_switches += status.voluntary_ctxt_switches.unwrap_or(0);
            self.involuntary_switches += status.nonvoluntary_ctxt_switches.unwrap_or(0);
        }
    }
}

/// A process and all its descendants, itself first.
pub(crate) fn descendants(pid: u32) -> Vec<u32> {
    let mut children: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Some(child) = entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
        if let Ok(stat) = Stat::from_file(entry.path().join("stat")) {
            children.entry(stat.ppid.unsigned_abs()).or_default().push(child);
        }
    }
    let (mut all, mut next) = (vec![pid], 0);
    while let Some(parent) = all.get(next) {
        all.extend(children.remove(parent).unwrap_or_default());
        next += 1;
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recorded_stat_is_read_whatever_the_name_is() {
        let text = "77 (a) b (c) S 5 77 77 0 -1 4194560 100 0 0 0 11 22 3 4 20 0 9 0 123456 1000 200 18446744073709551615 \
                    0 0 0 0 0 0 0 0 0 0 0 0\n";
        let read = |text: &str| Stat::from_read(text.as_bytes());
        let (stat, mut counts) = (read(text).expect("reads"), ProcessCounts::default());
        counts.add_times(&stat);
        assert_eq!((stat.ppid, counts.user_us, counts.system_us, stat.starttime), (5, 140_000, 260_000, 123_456));
        assert!(read("77 (cut").is_err() && read("").is_err());
    }

    #[test]
    fn this_process_is_its_own_first_descendant() {
        let own = std::process::id();
        assert_eq!(descendants(own).first(), Some(&own));
        let counts = ProcessCounts::of(&[own]).expect("alive");
        assert!(
            counts.rss_bytes > 0 && counts.rss_peak_bytes >= counts.rss_bytes / 2 && counts.threads >= 1 && counts.first.1 > 0,
            "{counts:?}"
        );
        assert_eq!(ProcessCounts::of(&[]), None);
    }
}
