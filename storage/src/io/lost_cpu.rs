//! CPU time that the host of this virtual machine or the limit of this process's control group has taken away.

use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use procfs_core::{ExplicitSystemInfo, FromRead, FromReadSI, KernelStats, ProcessCGroups};

/// What `procfs` needs to read `/proc/stat`, of which it uses only the ticks. They are the same on every architecture that this builds for.
pub const PROC_UNITS: ExplicitSystemInfo =
    ExplicitSystemInfo { ticks_per_second: 100, boot_time_secs: 0, page_size: 0, is_little_endian: cfg!(target_endian = "little") };

/// Lost CPU time since an arbitrary start, as time of one CPU. It is the sum of two values: the time that the host kept ("steal",
/// proc_stat(5)), divided by the number of CPUs; and the time that the control group's threads were throttled (`cpu.stat`, cgroups(7),
/// version 2), summed over its CPUs. A value that cannot be read counts as 0. Reads two small files, so only threads that may block call
/// it.
pub(super) fn so_far() -> Duration {
    static GROUP: OnceLock<Option<String>> = OnceLock::new();
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let group = GROUP.get_or_init(|| group_file(&read("/proc/self/cgroup")).filter(|path| Path::new(path).exists()));
    stolen(&read("/proc/stat")) + group.as_ref().map_or(Duration::ZERO, |path| stopped(&read(path)))
}

/// The CPUs that the calling thread may use, within the limit of its control group.
pub(super) fn cpus() -> u64 {
    std::thread::available_parallelism().map_or(1, |cpus| cpus.get() as u64)
}

fn stolen(stat: &str) -> Duration {
    let Ok(stat) = KernelStats::from_read(stat.as_bytes(), &PROC_UNITS) else { return Duration::ZERO };
    stat.total.steal_duration().unwrap_or_default() / u32::try_from(stat.cpu_time.len().max(1)).unwrap_or(u32::MAX)
}

fn group_file(groups: &str) -> Option<String> {
    let group = ProcessCGroups::from_read(groups.as_bytes()).ok()?.into_iter().find(|group| group.hierarchy == 0)?;
    Some(format!("/sys/fs/cgroup{}/cpu.stat", group.pathname.trim_end_matches('/')))
}

fn stopped(stat: &str) -> Duration {
    let micros = stat.lines().find_map(|line| line.strip_prefix("throttled_usec ")).and_then(|micros| micros.trim().parse().ok());
    Duration::from_micros(micros.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_host_kept_is_the_eighth_number() {
        let stat = "cpu  50254 80 17197 28066 23197 0 1992 705 0 0\ncpu0 24761 14 6345 6727 21923 0 921 320 0 0\n\
                    cpu1 25493 66 10852 21339 1274 0 1071 385 0 0\nintr 7 8 9\nctxt 1\nbtime 2\nprocesses 3\n";
        assert_eq!(stolen(stat), Duration::from_millis(3_525));
        assert_eq!(stolen("cpu 1 2 3 4 5 6 7 8\nctxt 1\nbtime 2\nprocesses 3\n"), Duration::from_millis(80));
        assert_eq!(stolen(""), Duration::ZERO);
        assert_eq!(stolen("cpu 1 2"), Duration::ZERO);
    }

    #[test]
    fn a_group_that_was_stopped_says_how_long() {
        assert_eq!(
            group_file("4:memory:/a\n0::/system.slice/coreline.service\n").as_deref(),
            Some("/sys/fs/cgroup/system.slice/coreline.service/cpu.stat")
        );
        assert_eq!(group_file("0::/\n").as_deref(), Some("/sys/fs/cgroup/cpu.stat"));
        assert_eq!(group_file("4:memory:/a\n"), None);
        assert_eq!(stopped("usage_usec 5\nnr_throttled 3\nthrottled_usec 81000\n"), Duration::from_millis(81));
        assert_eq!(stopped("usage_usec 5\n"), Duration::ZERO);
    }

    #[test]
    fn this_machine_can_be_asked() {
        let before = so_far();
        assert!(so_far() >= before);
    }
}
