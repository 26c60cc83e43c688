//! The CPUs of a host: cores, NUMA nodes, and those that are isolated or reserved for the broker. Pure.

use std::collections::BTreeMap;

use super::part;
use crate::snapshot::Snapshot;
use crate::value::{CpuSet, cpu_list};

const ISOLATED: &str = "/sys/devices/system/cpu/isolated";
const TICKLESS: &str = "/sys/devices/system/cpu/nohz_full";
const PARTITIONS: &str = "/sys/fs/cgroup/cpuset.cpus.isolated";
/// Of control groups 2 and 1. In a container this is the container's own.
const CPUSETS: [&str; 2] = ["/sys/fs/cgroup/cpuset.cpus.effective", "/sys/fs/cgroup/cpuset/cpuset.effective_cpus"];
/// Where `persist --cpus` shows.
const DROP_IN: &str = "/etc/systemd/system/coreline.service.d/50-coreline-tune.conf";
const SLICE: &str = "/sys/fs/cgroup/coreline.slice/cpuset.cpus";
const NODES: &str = "/sys/devices/system/node/node*/cpulist";

/// Paths that are read.
pub(crate) const READS: &[&str] = &[
    "/proc/cmdline",
    "/sys/devices/system/cpu/cpu*/topology/thread_siblings_list",
    "/sys/devices/system/cpu/online",
    CPUSETS[0],
    CPUSETS[1],
    DROP_IN,
    ISOLATED,
    NODES,
    PARTITIONS,
    SLICE,
    TICKLESS,
];

/// The CPUs of a host. All sets have online CPUs only.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostCpus {
    /// All of them.
    pub online: CpuSet,
    /// For each CPU the first thread of its core.
    pub cores: BTreeMap<usize, usize>,
    /// The NUMA nodes that have CPUs. A CPU that no node lists counts as one of node 0.
    pub nodes: BTreeMap<usize, CpuSet>,
    /// The scheduler leaves them out: a program runs there only if it asks for them.
    pub unscheduled: CpuSet,
    /// The unscheduled ones, and those without a timer tick.
    pub isolated: CpuSet,
    /// Those that the control group allows.
    pub cpuset: CpuSet,
    /// The broker's, if `--cpus` or its unit names them.
    pub reserved: Option<CpuSet>,
}

impl HostCpus {
    pub(super) fn of(snapshot: &Snapshot) -> HostCpus {
        let online: CpuSet = snapshot.get("/sys/devices/system/cpu/online").and_then(cpu_list).into_iter().flatten().collect();
        let set = |text: &str| cpu_list(text).map(|list| list.into_iter().filter(|cpu| online.contains(cpu)).collect::<CpuSet>());
        let file = |path: &str| snapshot.get(path).and_then(set);
        let line = snapshot.get("/proc/cmdline").unwrap_or("");
        // The files say what the kernel made of its command line, so the line counts only without them.
        let at_boot = |path: &str, kind: &str| file(path).or_else(|| set(isolated_by(line, kind)?)).unwrap_or_default();
        let unscheduled = &at_boot(ISOLATED, "domain") | &file(PARTITIONS).unwrap_or_default();
        let core = |cpu: usize| file(&format!("/sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list"))?.first().copied();
        let listed =
            snapshot.matching(NODES).filter_map(|(path, e)| Some((part(path, 5).strip_prefix("node")?.parse().ok()?, set(&e.text)?)));
        let listed: Vec<(usize, CpuSet)> = listed.collect();
        let mut nodes: BTreeMap<usize, CpuSet> = BTreeMap::new();
        for cpu in &online {
            let node = listed.iter().find(|(_, cpus)| cpus.contains(cpu)).map_or(0, |(node, _)| *node);
            nodes.entry(node).or_default().insert(*cpu);
        }
        let of_unit = snapshot.get(DROP_IN).and_then(|text| set(text.lines().find_map(|line| line.strip_prefix("CPUAffinity="))?));
        HostCpus {
            cores: online.iter().map(|cpu| (*cpu, core(*cpu).unwrap_or(*cpu))).collect(),
            nodes,
            isolated: &unscheduled | &at_boot(TICKLESS, "nohz"),
            unscheduled,
            cpuset: CPUSETS.into_iter().filter_map(file).find(|cpus| !cpus.is_empty()).unwrap_or_else(|| online.clone()),
            reserved: of_unit.or_else(|| file(SLICE)).filter(|cpus| !cpus.is_empty()),
            online,
        }
    }

    /// The first thread of a CPU's core.
    pub fn core(&self, cpu: usize) -> usize {
        self.cores.get(&cpu).copied().unwrap_or(cpu)
    }

    /// `cpus` with the other threads of their cores.
    pub(crate) fn whole_cores(&self, cpus: &CpuSet) -> CpuSet {
        let cores: CpuSet = cpus.iter().map(|cpu| self.core(*cpu)).collect();
        self.online.iter().copied().filter(|cpu| cores.contains(&self.core(*cpu))).collect()
    }

    /// The CPUs of a device's node; all, if the node is unknown or has none.
    pub fn near(&self, node: Option<i64>) -> &CpuSet {
        node.and_then(|node| self.nodes.get(&usize::try_from(node).ok()?)).unwrap_or(&self.online)
    }
}

/// The list that a kernel command line gives for a flag of `isolcpus=`: `domain`, which is the default, or `nohz`.
fn isolated_by<'a>(line: &'a str, flag: &str) -> Option<&'a str> {
    line.split_whitespace().take_while(|word| *word != "--").find_map(|word| match word.split_once('=')? {
        ("nohz_full", list) if flag == "nohz" => Some(list),
        ("isolcpus", value) => {
            let (flags, list) = value.split_at(value.find(|c: char| c.is_ascii_digit())?);
            (flags.split(',').any(|given| given == flag) || (flags.is_empty() && flag == "domain")).then_some(list)
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::list_of;

    #[test]
    fn isolation_is_read_from_the_files_and_without_them_from_the_command_line() {
        for (more, unscheduled, isolated) in [
            ("/proc/cmdline = ro isolcpus=4-9 nohz_full=2", "4-7", "2,4-7"),
            ("/proc/cmdline = isolcpus=managed_irq,nohz,4,6", "", "4,6"),
            ("/proc/cmdline = isolcpus=managed_irq,4-7 -- nohz_full=1", "", ""),
            ("/proc/cmdline = isolcpus=0-7\n/sys/devices/system/cpu/isolated = 1-7", "1-7", "1-7"),
            ("/sys/devices/system/cpu/nohz_full = (null)\n/sys/fs/cgroup/cpuset.cpus.isolated = 3", "3", "3"),
        ] {
            let host = HostCpus::of(&Snapshot::parse(&format!("/sys/devices/system/cpu/online = 0-7\n{more}")).expect("parses"));
            assert_eq!([list_of(&host.unscheduled), list_of(&host.isolated)], [unscheduled, isolated], "{more}");
        }
    }
}
