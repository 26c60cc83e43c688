//! Which CPUs the shards get, and what else runs there.

use super::{Class, Knob, Look, Setting, Write};
use crate::facts::Facts;
use crate::layout::Layout;
use crate::value::{Format, Param, Value, cpus_of_mask, list_of, mask_of};

/// Two threads per core.
pub(super) const CPU_SMT: Knob = Knob {
    id: "cpu_smt",
    group: "cpu",
    class: Class::Check,
    reads: &["/sys/devices/system/cpu/smt/control", "/sys/devices/system/cpu/smt/active"],
    effect: "two shards on one core share its caches and slow each other down",
    why: "One shard per physical core gives the steadiest latency; one per thread gives about 20 percent more throughput.",
    source: "kernel CPU hotplug.",
    look: cpu_smt,
    ..Knob::BASE
};

fn cpu_smt(facts: &Facts, _: &Value) -> Look {
    match facts.smt_active {
        None => Look::inapplicable("not available"),
        Some(false) => Look::ok("one thread per core"),
        Some(true) => Look::hint("two threads per core", "one shard per core for latency")
            .by("run the broker on one CPU of each pair (see /sys/devices/system/cpu/cpu*/topology/thread_siblings_list)"),
    }
}

/// CPUs reserved for the broker: kernel command line and control group.
pub(super) const CPU_ISOLATION: Knob = Knob {
    id: "cpu_isolation",
    group: "cpu",
    class: Class::Check,
    reads: &[
        "/proc/cmdline",
        "/sys/devices/system/cpu/isolated",
        "/sys/devices/system/cpu/nohz_full",
        "/sys/fs/cgroup/cpuset.cpus.isolated",
    ],
    effect: "the kernel's own work and other programs interrupt the shards",
    why: "Isolated CPUs have no scheduler balancing, no timer tick and no RCU callbacks, which saves tens of microseconds in the tail.",
    source: "kernel isolcpus, nohz_full, rcu_nocbs, cgroup v2 cpuset partitions; tuned cpu-partitioning.",
    look: cpu_isolation,
    ..Knob::BASE
};

fn cpu_isolation(facts: &Facts, _: &Value) -> Look {
    const WANTED: &str = "isolated CPUs for the shards, for the lowest tail latency";
    let host = &facts.host_cpus;
    if !host.unscheduled.is_empty() {
        let isolated = list_of(&host.unscheduled);
        if facts.layout.shards.is_subset(&host.unscheduled) {
            return Look::ok(format!("isolated: {isolated}"));
        }
        let shards = list_of(&facts.layout.shards);
        return Look::hint(
            format!("{isolated} are isolated, but the broker runs on {shards} unless its setting `cpus` names them"),
            WANTED,
        )
        .by(format!("coreline-tune persist --cpus {isolated} --out /"));
    }
    if host.online.len() < 4 {
        return Look::inapplicable("too few CPUs to isolate some");
    }
    // Without the cores a list could split them.
    let cpus = host.reserved.clone().or_else(|| Layout::to_reserve(host)).filter(|_| !facts.cut_short);
    let cpus = cpus.as_ref().map_or("LIST".to_owned(), list_of);
    Look::hint("no CPU is isolated", WANTED)
        .by(format!("coreline-tune persist --cpus {cpus} reserves them and prints a kernel command line"))
}

/// The slice of the broker's unit. A partition must be directly below the root of the control groups.
const CPUS: &str = "/sys/fs/cgroup/coreline.slice/cpuset.cpus";
const PARTITION: &str = "/sys/fs/cgroup/coreline.slice/cpuset.cpus.partition";
const CONTROLLERS: &str = "/sys/fs/cgroup/cgroup.controllers";

/// CPUs reserved for the broker's control group, without a reboot.
pub(super) const CPU_PARTITION: Knob = Knob {
    id: "cpu_partition",
    group: "cpu",
    class: Class::OptIn,
    reads: &[CONTROLLERS, CPUS, PARTITION],
    writes: &[Write::plain(PARTITION)],
    param: Param::Word { default: "isolated", choices: &["isolated", "root"] },
    effect: "the scheduler moves other programs to the CPUs of the shards",
    why: "A partition of the cpuset controller reserves its CPUs for the broker; `isolated` also disables scheduler balancing between them. \
          Unlike isolcpus it needs no reboot and ends with the slice.",
    risk: "All other programs and kernel threads share the remaining CPUs. The kernel refuses a partition with all CPUs.",
    undo: "`coreline-tune rollback`, or write `member` to the file; ends with the slice.",
    source: "kernel cgroup-v2 (cpuset.cpus.partition, isolated since 6.1); tuned cpu-partitioning.",
    load: "a broker under load on the isolated CPUs",
    look: cpu_partition,
    ..Knob::BASE
};

fn cpu_partition(facts: &Facts, wish: &Value) -> Look {
    let Some(controllers) = facts.snapshot.get(CONTROLLERS) else { return Look::inapplicable("control groups v2 are not mounted") };
    if !controllers.split_whitespace().any(|c| c == "cpuset") {
        return Look::inapplicable("control groups v2 have no cpuset controller on this host");
    }
    if facts.cpus().len() < 4 {
        return Look::inapplicable("too few CPUs to isolate some");
    }
    let wanted = format!("{} for coreline.slice", wish.word());
    match (facts.snapshot.get(CPUS), facts.snapshot.get(PARTITION)) {
        (Some(cpus), Some(_)) if !cpus.is_empty() => {
            let setting = Setting { path: PARTITION.to_owned(), wanted: wish.word().to_owned() };
            Look { wanted, ..Look::each(&facts.snapshot, Format::Plain, [(format!("coreline.slice {cpus}"), setting)], "") }
        }
        (_, None) => Look::hint("there is no coreline.slice with the cpuset controller", wanted)
            .by("run coreline-tune persist --cpus LIST --out /, restart the broker, then apply --with cpu_partition"),
        _ => Look::hint("coreline.slice has no AllowedCPUs", wanted)
            .by("set AllowedCPUs=LIST in coreline.slice (`coreline-tune persist --cpus LIST` does)"),
    }
}

/// CPUs for the kernel's deferred work.
pub(super) const WORKQUEUE_CPUS: Knob = Knob {
    id: "workqueue_cpus",
    group: "cpu",
    class: Class::OptIn,
    reads: &["/sys/devices/virtual/workqueue/cpumask", "/sys/devices/system/cpu/isolated", "/sys/devices/system/cpu/online"],
    writes: &[Write::plain("/sys/devices/virtual/workqueue/cpumask").spelled(Format::Mask)],
    effect: "deferred kernel work (write-back, discards) runs on the CPUs of the shards",
    why: "If some CPUs are isolated for the broker, deferred work belongs on the others.",
    risk: "Slow write-back if the remaining CPUs are too few.",
    source: "kernel workqueue documentation; tuned cpu-partitioning.",
    load: "a broker under load on the isolated CPUs",
    look: workqueue_cpus,
    ..Knob::WRITES_VALUE
};

fn workqueue_cpus(facts: &Facts, _: &Value) -> Look {
    const PATH: &str = "/sys/devices/virtual/workqueue/cpumask";
    let kernel = &facts.layout.kernel;
    if kernel.is_empty() || *kernel == facts.host_cpus.online {
        return Look::inapplicable("no CPU is isolated");
    }
    // A choice among these CPUs that somebody has made stays.
    let chosen = facts.snapshot.get(PATH).and_then(cpus_of_mask).filter(|now| !now.is_empty() && now.is_subset(kernel));
    let setting = Setting { path: PATH.to_owned(), wanted: mask_of(chosen.unwrap_or_else(|| kernel.clone())) };
    Look::each(&facts.snapshot, Format::Mask, [("workqueues".to_owned(), setting)], "not available")
}

/// NUMA nodes of memory, disks and network devices.
pub(super) const NUMA_NODES: Knob = Knob {
    id: "numa_nodes",
    group: "cpu",
    class: Class::Check,
    reads: &["/sys/devices/system/node/node*/cpulist", "/sys/devices/system/node/node*/distance"],
    effect: "access to memory, disks and network devices of another node is slower",
    why: "Shards use memory of their own node; they should run on the node of the network device and the disks.",
    source: "kernel NUMA.",
    look: numa_nodes,
    ..Knob::BASE
};

fn numa_nodes(facts: &Facts, _: &Value) -> Look {
    let away: Vec<String> =
        facts.network.iter().filter_map(|n| Some(format!("{} on node {}", n.name, n.numa_node.filter(|n| *n >= 0)?))).collect();
    match facts.numa_nodes {
        0 => Look::inapplicable("not available"),
        1 => Look::ok("one node"),
        n => Look::hint(format!("{n} nodes; {}", away.join(", ")), "shards on the node of the network device and the disks")
            .by("set CPUAffinity= in the unit to the CPUs of that node (`coreline-tune persist --cpus LIST` does)"),
    }
}
