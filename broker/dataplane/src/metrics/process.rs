//! Process metrics, read from `/proc`.

use coreline_storage::io::page_cache::page_bytes;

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
        let text = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
        ProcessFacts {
            open_fds: open_fds(),
            ..parse(&text("/proc/self/stat"), &text("/proc/self/limits"), &text("/proc/stat"), page_bytes())
        }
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

/// Ticks per second in `/proc`: fixed at 100 by the kernel's user interface on every architecture we build for.
const TICKS_PER_SECOND: f64 = 100.0;

fn parse(stat: &str, limits: &str, system: &str, page_bytes: u64) -> ProcessFacts {
    // The second field is the program name in parentheses, which may itself contain spaces and parentheses: start after the last one.
    let fields: Vec<&str> = stat.rsplit_once(')').map_or(Vec::new(), |(_, rest)| rest.split_whitespace().collect());
    // `man 5 proc`: the field after the name is number 3.
    let field = |number: usize| fields.get(number - 3).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
    let boot_seconds = system.lines().find_map(|line| line.strip_prefix("btime ")?.trim().parse::<u64>().ok()).unwrap_or(0);
    let max_fds = limits.lines().find_map(|line| line.strip_prefix("Max open files")?.split_whitespace().next()?.parse().ok()).unwrap_or(0);
    ProcessFacts {
        cpu_seconds: (field(14) + field(15)) as f64 / TICKS_PER_SECOND,
        threads: field(20),
        start_seconds: boot_seconds as f64 + field(22) as f64 / TICKS_PER_SECOND,
        virtual_bytes: field(23),
        resident_bytes: field(24) * page_bytes,
        max_fds,
        open_fds: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recorded_process_is_read() {
        let stat = "4242 (a (strange) name) S 1 4242 4242 0 -1 4194560 2000 0 1 0 250 150 0 0 20 0 5 0 12345 104857600 7680 18446744073709551615 1 1";
        let limits = "Limit                     Soft Limit           Hard Limit           Units\nMax open files            1024                 524288               files\n";
        let facts = parse(stat, limits, "cpu  1 2 3\nbtime 1700000000\nprocesses 5\n", 16_384);
        assert_eq!(
            facts,
            ProcessFacts {
                cpu_seconds: 4.0,
                resident_bytes: 7680 * 16_384,
                virtual_bytes: 104_857_600,
                open_fds: 0,
                max_fds: 1024,
                threads: 5,
                start_seconds: 1_700_000_123.45
            }
        );
        assert_eq!(parse("", "", "", 4096), ProcessFacts::default());
    }

    #[test]
    fn this_process_has_memory_threads_and_descriptors() {
        let facts = ProcessFacts::read();
        assert!(facts.resident_bytes > 100_000 && facts.threads >= 1 && facts.open_fds >= 3 && facts.start_seconds > 1e9, "{facts:?}");
    }
}
