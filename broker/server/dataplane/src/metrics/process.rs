//! Process metrics, read from `/proc`.

use coreline_storage::io::PROC_UNITS;
use coreline_storage::io::page_cache::page_bytes;
use nix::sys::resource::{Resource, getrlimit};
use procfs_core::process::Stat;
use procfs_core::{FromRead, FromReadSI, KernelStats};

/// The process metrics in `/metrics`.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct ProcessFacts {
    /// CPU time, user and system, seconds.
    pub cpu_seconds: f64,
    /// Resident memory, bytes.
    pub resident_bytes: u64,
    /// Virtual memory, bytes.
    pub virtual_bytes: u64,
    /// Open file descriptors.
    pub open_fds: u64,
    /// Limit of open file descriptors.
    pub max_fds: u64,
    /// Threads.
    pub threads: u64,
    /// Start of the process, seconds since 1970.
    pub start_seconds: f64,
}

impl ProcessFacts {
    /// Reads `/proc`; unreadable values are 0. Takes tens of microseconds, without disk access.
    pub fn read() -> ProcessFacts {
        let boot_seconds = KernelStats::from_file("/proc/stat", &PROC_UNITS).map_or(0, |system| system.btime);
        let own = Stat::from_file("/proc/self/stat").map(|stat| of_stat(&stat, boot_seconds, page_bytes())).unwrap_or_default();
        ProcessFacts { open_fds: open_fds(), max_fds: getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft), ..own }
    }
}

/// The size of the directory, since Linux 6.2. On older kernels its entries are counted, which takes milliseconds for ten thousand of them.
fn open_fds() -> u64 {
    match std::fs::metadata("/proc/self/fd").map_or(0, |directory| directory.len()) {
        // Do not count the descriptor of the directory itself.
        0 => std::fs::read_dir("/proc/self/fd").map_or(0, |entries| entries.count() as u64).saturating_sub(1),
        known => known,
    }
}

fn of_stat(stat: &Stat, boot_seconds: u64, page_bytes: u64) -> ProcessFacts {
    let seconds = |ticks: u64| ticks as f64 / PROC_UNITS.ticks_per_second as f64;
    ProcessFacts {
        cpu_seconds: seconds(stat.utime + stat.stime),
        threads: stat.num_threads.unsigned_abs(),
        start_seconds: boot_seconds as f64 + seconds(stat.starttime),
        virtual_bytes: stat.vsize,
        resident_bytes: stat.rss * page_bytes,
        ..ProcessFacts::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recorded_process_is_read() {
        let stat = "4242 (a (strange) name) S 1 4242 4242 0 -1 4194560 2000 0 1 0 250 150 0 0 20 0 5 0 12345 104857600 7680 18446744073709551615 \
                    1 1 0 0 0 0 0 0 0 0 0 0";
        let facts = of_stat(&Stat::from_read(stat.as_bytes()).unwrap(), 1_700_000_000, 16_384);
        assert_eq!(
            facts,
            ProcessFacts {
                cpu_seconds: 4.0,
                resident_bytes: 7680 * 16_384,
                virtual_bytes: 104_857_600,
                open_fds: 0,
                max_fds: 0,
                threads: 5,
                start_seconds: 1_700_000_123.45
            }
        );
        assert!(Stat::from_read(&b""[..]).is_err());
    }

    #[test]
    fn this_process_has_memory_threads_and_descriptors() {
        let facts = ProcessFacts::read();
        assert!(facts.resident_bytes > 100_000 && facts.threads >= 1 && facts.open_fds >= 3 && facts.start_seconds > 1e9, "{facts:?}");
        assert!(facts.max_fds >= facts.open_fds, "{facts:?}");
    }
}
