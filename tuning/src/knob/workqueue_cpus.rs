//! CPUs for the kernel's deferred work.

use super::{Class, Knob, Look, Setting, Write};
use crate::facts::Facts;
use crate::value::{Format, Value, cpus_of_mask, mask_of};

pub(super) const KNOB: Knob = Knob {
    id: "workqueue_cpus",
    group: "cpu",
    class: Class::OptIn,
    reads: &["/sys/devices/virtual/workqueue/cpumask", "/sys/devices/system/cpu/isolated", "/sys/devices/system/cpu/online"],
    writes: &[Write::plain("/sys/devices/virtual/workqueue/cpumask").spelled(Format::Mask)],
    effect: "deferred kernel work (write-back, discards) runs on the CPUs of the shards",
    why: "If some CPUs are isolated for the broker, deferred work belongs on the others.",
    risk: "Slow write-back if the remaining CPUs are too few.",
    undo: "`coreline-tune rollback`, or write the old value back; lost at a reboot unless persisted.",
    source: "kernel workqueue documentation; tuned cpu-partitioning.",
    load: "a broker under load on the isolated CPUs",
    look,
    ..Knob::BASE
};

fn look(facts: &Facts, _: &Value) -> Look {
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
