//! CPUs reserved for the broker: kernel command line and control group.

use super::{Class, Knob, Look};
use crate::facts::Facts;
use crate::layout::Layout;
use crate::value::{Value, list_of};

pub(super) const KNOB: Knob = Knob {
    id: "cpu_isolation",
    group: "cpu",
    class: Class::Check,
    reads: &["/proc/cmdline", "/sys/devices/system/cpu/isolated", "/sys/devices/system/cpu/nohz_full", "/sys/fs/cgroup/cpuset.cpus.isolated"],
    effect: "the kernel's own work and other programs interrupt the shards",
    why: "Isolated CPUs have no scheduler balancing, no timer tick and no RCU callbacks, which saves tens of microseconds in the tail.",
    source: "kernel isolcpus, nohz_full, rcu_nocbs, cgroup v2 cpuset partitions; tuned cpu-partitioning.",
    look,
    ..Knob::BASE
};

fn look(facts: &Facts, _: &Value) -> Look {
    const WANTED: &str = "isolated CPUs for the shards, for the lowest tail latency";
    let host = &facts.host_cpus;
    if !host.unscheduled.is_empty() {
        let isolated = list_of(&host.unscheduled);
        if facts.layout.shards.is_subset(&host.unscheduled) {
            return Look::ok(format!("isolated: {isolated}"));
        }
        let shards = list_of(&facts.layout.shards);
        return Look::hint(format!("{isolated} are isolated, but the broker runs on {shards} unless its setting `cpus` names them"), WANTED)
            .by(format!("coreline-tune persist --cpus {isolated} --out /"));
    }
    if host.online.len() < 4 {
        return Look::inapplicable("too few CPUs to isolate some");
    }
    // Without the cores a list could split them.
    let cpus = host.reserved.clone().or_else(|| Layout::to_reserve(host)).filter(|_| !facts.cut_short);
    let cpus = cpus.as_ref().map_or("LIST".to_owned(), list_of);
    Look::hint("no CPU is isolated", WANTED).by(format!("coreline-tune persist --cpus {cpus} reserves them and prints a kernel command line"))
}
