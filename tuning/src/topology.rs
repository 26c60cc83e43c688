//! The CPUs of a host by core and NUMA node, and the CPU quota of this process. The broker places its shards by them.

use std::path::Path;

use crate::proc::cgroups;
use crate::value::cpu_list;

/// One hardware thread. The order is that in which shards take them: physical cores first, node by node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cpu {
    /// How many usable threads of its core come before it.
    pub sibling: usize,
    /// Its NUMA node.
    pub node: usize,
    /// The kernel's number.
    pub number: usize,
}

/// Nodes that are looked for if the kernel does not list them.
const NODES_TRIED: usize = 64;

/// Describes and sorts the `usable` CPUs. `read` gives the text of a file. What the kernel does not tell counts as a core of node 0.
pub fn cpus(usable: &[usize], read: impl Fn(&str) -> Option<String>) -> Vec<Cpu> {
    let list = |path: &str| cpu_list(&read(&format!("/sys/devices/system/{path}"))?);
    let nodes = list("node/online").unwrap_or_else(|| (0..NODES_TRIED).collect());
    let nodes: Vec<_> = nodes.into_iter().filter_map(|node| Some((node, list(&format!("node/node{node}/cpulist"))?))).collect();
    let describe = |&number: &usize| {
        let core = list(&format!("cpu/cpu{number}/topology/thread_siblings_list")).unwrap_or_default();
        let sibling = core.iter().filter(|other| **other < number && usable.contains(other)).count();
        Cpu { sibling, node: nodes.iter().find(|(_, cpus)| cpus.contains(&number)).map_or(0, |(node, _)| *node), number }
    };
    let mut cpus: Vec<Cpu> = usable.iter().map(describe).collect();
    cpus.sort_unstable();
    cpus
}

/// The tightest CPU quota of the process's control groups (version 1 or 2), in thousandths of a CPU.
pub fn quota_millis(read: impl Fn(&str) -> Option<String>) -> Option<u64> {
    let ratio = |quota: &str, period: &str| quota.trim().parse::<u64>().ok()?.saturating_mul(1000).checked_div(period.trim().parse().ok()?);
    let of_group = |controllers: &str, group: &str| {
        if controllers.is_empty() {
            return read(&format!("/sys/fs/cgroup{group}/cpu.max"))?.split_once(' ').and_then(|(quota, period)| ratio(quota, period));
        }
        let file = |name| ["cpu", controllers].iter().find_map(|mount| read(&format!("/sys/fs/cgroup/{mount}{group}/cpu.cfs_{name}_us")));
        ratio(&file("quota")?, &file("period")?)
    };
    cpu_groups(&read("/proc/self/cgroup")?).iter().filter_map(|(controllers, group)| of_group(controllers, group)).min()
}

/// For how long the quotas of those groups have kept their threads from running so far, in microseconds, summed over the CPUs.
pub fn throttled_us(read: impl Fn(&str) -> Option<String>) -> u64 {
    let number = |stat: String, name: &str| stat.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());
    let of_group = |controllers: &str, group: &str| {
        if controllers.is_empty() {
            return number(read(&format!("/sys/fs/cgroup{group}/cpu.stat"))?, "throttled_usec ");
        }
        let stat = ["cpu", controllers].iter().find_map(|mount| read(&format!("/sys/fs/cgroup/{mount}{group}/cpu.stat")))?;
        Some(number(stat, "throttled_time ")? / 1000)
    };
    cpu_groups(&read("/proc/self/cgroup").unwrap_or_default()).iter().filter_map(|(controllers, group)| of_group(controllers, group)).sum()
}

/// The controllers (none in version 2) and the path of each group that may limit the CPU time, from `/proc/self/cgroup`.
fn cpu_groups(own_groups: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for own in cgroups::parse(own_groups).iter().filter(|own| own.hierarchy == 0 || own.controllers.iter().any(|name| name == "cpu")) {
        // A limit may be on any group above. A container may see its own group at the root.
        let paths = Path::new(&own.pathname).ancestors().filter_map(Path::to_str);
        found.extend(paths.map(|path| (own.controllers.join(","), path.trim_end_matches('/').to_owned())));
    }
    found
}
