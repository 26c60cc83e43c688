//! Which CPUs handle the interrupts of disks.

use std::collections::BTreeMap;

use super::{Class, Knob, Look, ProbeKind, Setting, Write};
use crate::Severity;
use crate::facts::{Facts, part};
use crate::value::{Format, Value, mask_of};

pub(super) const KNOB: Knob = Knob {
    id: "disk_irq",
    group: "disk",
    class: Class::Check,
    reads: &["/sys/kernel/irq/*/actions", "/proc/irq/*/smp_affinity"],
    writes: &[Write::plain("/proc/irq/*/smp_affinity").spelled(Format::Mask)],
    effect: "one CPU handles the disk interrupts of all shards",
    why: "NVMe has a queue for each CPU, and the kernel assigns the interrupts itself. The queues of older controllers can be spread \
          over the CPUs of their node that are not isolated, on request.",
    source: "kernel genirq affinity.",
    risk: "More load on other CPUs. If a driver refuses, the batch is undone.",
    undo: "`coreline-tune rollback`, or write the old value back; lost at a reboot.",
    probes: &[ProbeKind::RandomDisk, ProbeKind::WriteFlush],
    look,
    ..Knob::BASE
};

fn look(facts: &Facts, _: &Value) -> Look {
    let (mut managed, mut movable) = (0, BTreeMap::<&str, Vec<(&str, String)>>::new());
    for (path, actions) in facts.snapshot.matching("/sys/kernel/irq/*/actions") {
        let action = actions.text.as_str();
        let Some(driver) = driver(action) else { continue };
        let affinity = format!("/proc/irq/{}/smp_affinity", part(path, 4));
        match facts.snapshot.entry(&affinity) {
            // Only kernels from 6.10 on show this in the file mode; older ones refuse the write.
            Some(entry) if !entry.read_only && driver != "nvme" => movable.entry(driver).or_default().push((action, affinity)),
            _ => managed += 1,
        }
    }
    // A controller with one interrupt has nothing to spread.
    movable.retain(|_, interrupts| interrupts.len() > 1);
    let settings = movable.values().flat_map(|interrupts| {
        interrupts.iter().enumerate().filter_map(|(nth, (action, path))| {
            let node = facts.snapshot.get(&path.replace("smp_affinity", "node")).and_then(|node| node.parse().ok());
            let cpus = facts.host_cpus.near(node) - &facts.host_cpus.isolated;
            let cpu = cpus.iter().nth(nth.checked_rem(cpus.len())?)?;
            Some(((*action).to_owned(), Setting { path: path.clone(), wanted: mask_of([*cpu]) }))
        })
    });
    let look = Look::each(&facts.snapshot, Format::Mask, settings, "no disk interrupt found");
    match look.severity {
        Severity::Inapplicable if managed > 0 => Look::ok(format!("{managed} assigned by the kernel")).wanting("one per CPU, assigned by the kernel"),
        // Only written with `--with disk_irq`.
        Severity::Advice => Look { severity: Severity::Hint, wanted: "one per CPU".to_owned(), ..look },
        _ => look,
    }
}

/// The disk driver of an interrupt; the admin queue of NVMe does not count.
fn driver(action: &str) -> Option<&'static str> {
    let virtio = action.starts_with("virtio") && action.contains("req");
    match action {
        _ if action.starts_with("nvme") && !action.ends_with("q0") => Some("nvme"),
        _ if virtio => Some("virtio"),
        _ => ["ahci", "megasas", "mpt"].into_iter().find(|name| action.contains(name)),
    }
}
