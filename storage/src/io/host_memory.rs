//! How much memory this process may have and could still get, by the host and by its control groups (version 1 or 2).
//!
//! `procfs` refuses `/proc/meminfo` as a whole if one of 17 lines is missing, so the two lines that count are read like those of a group.

use std::path::Path;

use procfs_core::{FromRead, ProcessCGroups};

/// Where a hierarchy is mounted, its files with limits, that with the usage, and the line of `memory.stat` with cache that is easily freed.
type Hierarchy = (&'static str, &'static [&'static str], &'static str, &'static str);
const V1: Hierarchy = ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"], "memory.usage_in_bytes", "total_inactive_file ");
const V2: Hierarchy = ("/sys/fs/cgroup", &["memory.max", "memory.high"], "memory.current", "inactive_file ");

/// In bytes; both are 0 if nothing can be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HostMemory {
    pub(crate) total: usize,
    pub(crate) available: usize,
}

impl HostMemory {
    /// Reads a few small files, so only threads that may block call it.
    pub(crate) fn now() -> HostMemory {
        HostMemory::of(|path| std::fs::read_to_string(path).unwrap_or_default())
    }

    fn of(read: impl Fn(&Path) -> String) -> HostMemory {
        let host = read(Path::new("/proc/meminfo"));
        let [mut total, mut available] = ["MemTotal:", "MemAvailable:"].map(|name| number(&host, name).unwrap_or(0).saturating_mul(1024));
        let host_total = total;
        for own in ProcessCGroups::from_read(read(Path::new("/proc/self/cgroup")).as_bytes()).into_iter().flatten() {
            let (root, limits, usage, cache) = match &own.controllers[..] {
                [] => V2,
                names if names.iter().any(|name| name == "memory") => V1,
                _ => continue,
            };
            // A limit may be on any group above. A container may see its own group at the root.
            for group in Path::new(own.pathname.trim_start_matches('/')).ancestors() {
                let value = |file: &str, name| number(&read(&Path::new(root).join(group).join(file)), name);
                // In version 1, only this line shows a limit on a group that is above all that a container can see.
                let inherited = value("memory.stat", "hierarchical_memory_limit ");
                let lowest = limits.iter().filter_map(|file| value(file, "")).chain(inherited).min();
                if let Some(limit) = lowest.filter(|limit| *limit < host_total) {
                    let used = value(usage, "").unwrap_or(limit).saturating_sub(value("memory.stat", cache).unwrap_or(0));
                    (total, available) = (total.min(limit), available.min(limit.saturating_sub(used)));
                }
            }
        }
        HostMemory { total, available }
    }
}

/// The memory that this process may have, if it can be read. Blocks.
pub fn limit_bytes() -> Option<u64> {
    Some(HostMemory::now().total as u64).filter(|bytes| *bytes > 0)
}

fn number(text: &str, name: &str) -> Option<usize> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(groups: &str, files: &[(&str, &str)]) -> (usize, usize) {
        let host = [("meminfo", "MemTotal: 100 kB\nMemAvailable:  50 kB\n"), ("self/cgroup", groups)];
        let read = |path: &Path| host.iter().chain(files).find(|(end, _)| path.ends_with(end)).map_or("", |(_, text)| text).to_owned();
        let memory = HostMemory::of(read);
        (memory.total, memory.available)
    }

    #[test]
    fn a_limit_above_the_visible_groups_counts() {
        let unlimited = "9223372036854771712";
        for (own, inherited, total) in [(unlimited, "600", 600), ("500", "500", 500), ("900", "600", 600), (unlimited, unlimited, 102_400)]
        {
            let stat = format!("cache 70\nhierarchical_memsw_limit 9\nhierarchical_memory_limit {inherited}\ntotal_inactive_file 50\n");
            let files = [("memory/memory.limit_in_bytes", own), ("memory/memory.usage_in_bytes", "200"), ("memory/memory.stat", &stat)];
            assert_eq!(seen("4:memory:/ecs/task/container", &files), (total, (total - 150).min(51_200)), "{own}, {inherited}");
        }
    }

    #[test]
    fn the_tightest_of_host_and_groups_counts() {
        assert_eq!(seen("0::/a", &[("a/memory.max", "max\n")]), (102_400, 51_200));
        let above = [("a/memory.high", "900\n"), ("a/memory.current", "800\n"), ("a/memory.stat", "anon 5\ninactive_file 30\n")];
        assert_eq!(seen("0::/a/b", &above), (900, 130));
        let container = [("memory/memory.limit_in_bytes", "700"), ("memory/memory.usage_in_bytes", "200")];
        assert_eq!(seen("3:cpu:/x\n4:memory:/docker/1\n0::/", &container), (700, 500));
        assert_eq!(HostMemory::of(|_| String::new()), HostMemory::default());
    }
}
