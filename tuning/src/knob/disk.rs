//! The queues, interrupts and caches of block devices.

use std::collections::BTreeMap;

use super::{Class, Knob, Look, ProbeKind, Setting, Write};
use crate::Severity;
use crate::facts::{Facts, part};
use crate::value::{Format, Param, Value, mask_of};

/// The I/O scheduler of each fast disk.
pub(super) const DISK_SCHEDULER: Knob = Knob {
    id: "disk_scheduler",
    group: "disk",
    class: Class::Auto,
    reads: &[
        "/sys/block/*/queue/scheduler",
        "/sys/block/*/queue/rotational",
        "/sys/block/*/queue/nr_requests",
        "/sys/block/*/queue/wbt_lat_usec",
    ],
    writes: &[Write::plain("/sys/block/*/queue/scheduler").spelled(Format::Choice).leading(&["nr_requests", "wbt_lat_usec"])],
    effect: "an I/O scheduler adds CPU time and latency to each journal write",
    why: "Fast disks schedule requests themselves, and the broker writes large sequential pieces.",
    risk: "Less fairness between programs on a slow disk. The kernel also resets nr_requests and the write-back throttle; rollback restores both.",
    source: "kernel blk-mq; perftune.",
    probes: &[ProbeKind::WriteFlush, ProbeKind::RandomDisk, ProbeKind::SequentialDisk],
    look: disk_scheduler,
    ..Knob::WRITES_VALUE
};

fn disk_scheduler(facts: &Facts, _: &Value) -> Look {
    // A rotating disk needs its scheduler. A disk without `none` in the list cannot do without one.
    let chosen = |d: &crate::facts::Disk| {
        d.is_fast() && facts.snapshot.get(&d.attribute("scheduler")).is_some_and(|s| s.split(['[', ']', ' ']).any(|w| w == "none"))
    };
    Look::disks(facts, chosen, "scheduler", "none", Format::Choice, "no fast disk found")
}

/// Whether the kernel tries to merge requests.
pub(super) const DISK_NOMERGES: Knob = Knob {
    id: "disk_nomerges",
    group: "disk",
    class: Class::OptIn,
    reads: &["/sys/block/*/queue/nomerges"],
    writes: &[Write::plain("/sys/block/*/queue/nomerges")],
    effect: "the kernel compares each request with the queued ones",
    why: "The broker's requests are already large, so the comparison finds nothing.",
    risk: "Slows small sequential I/O of other programs.",
    source: "kernel queue-sysfs; perftune.",
    probes: &[ProbeKind::WriteFlush, ProbeKind::RandomDisk, ProbeKind::SequentialDisk],
    look: disk_nomerges,
    ..Knob::WRITES_VALUE
};

fn disk_nomerges(facts: &Facts, _: &Value) -> Look {
    Look::disks(facts, |d| d.is_fast(), "nomerges", "2", Format::Plain, "no fast disk found")
}

/// How many requests for a disk the kernel queues.
pub(super) const DISK_NR_REQUESTS: Knob = Knob {
    id: "disk_nr_requests",
    group: "disk",
    class: Class::OptIn,
    reads: &["/sys/block/*/queue/nr_requests"],
    writes: &[Write::plain("/sys/block/*/queue/nr_requests")],
    param: Param::Number { default: 256, min: 4, max: 4096, unit: "requests" },
    effect: "with a short queue programs wait to submit requests; with a long one a flush waits for many writes",
    why: "The best value depends on the disk: measure both directions.",
    risk: "Higher tail latency with a longer queue.",
    source: "kernel queue-sysfs.",
    load: "many concurrent disk requests",
    look: disk_nr_requests,
    ..Knob::WRITES_VALUE
};

/// Longest queue of a scheduler (`MAX_SCHED_RQ`).
const SCHEDULED_MAX: u64 = 2048;

fn disk_nr_requests(facts: &Facts, wish: &Value) -> Look {
    let settings = facts.disks.iter().filter(|disk| disk.is_fast()).map(|disk| {
        let most = match facts.snapshot.choice(&disk.attribute("scheduler")) {
            // The kernel refuses more than the device has tags.
            Some("none") => facts.snapshot.number(&format!("/sys/block/{}/mq/0/nr_tags", disk.name)).unwrap_or(u64::MAX),
            _ => SCHEDULED_MAX,
        };
        (disk.name.clone(), Setting { path: disk.attribute("nr_requests"), wanted: wish.number().min(most).to_string() })
    });
    Look::each(&facts.snapshot, Format::Plain, settings, "no fast disk found")
}

/// How far the kernel reads ahead.
pub(super) const DISK_READ_AHEAD: Knob = Knob {
    id: "disk_read_ahead",
    group: "disk",
    class: Class::OptIn,
    reads: &["/sys/block/*/queue/read_ahead_kb"],
    writes: &[Write::plain("/sys/block/*/queue/read_ahead_kb").raising()],
    param: Param::Number { default: 1024, min: 0, max: 16384, unit: "KiB" },
    effect: "consumers that catch up wait for many small disk reads",
    why: "Consumers that catch up read sequentially through the page cache; a longer read-ahead makes fewer and larger requests. \
          It is set on all disks, and on the RAID or mapped device of the data directory, because only that one counts for its files.",
    risk: "Programs with random reads read more than they need.",
    source: "kernel queue-sysfs; tuned.",
    probes: &[ProbeKind::SequentialDisk],
    look: disk_read_ahead,
    ..Knob::WRITES_VALUE
};

fn disk_read_ahead(facts: &Facts, wish: &Value) -> Look {
    // The kernel keeps whole pages.
    let wanted = wish.number().next_multiple_of((facts.page_bytes() / 1024).max(1));
    let path = |device: &str| format!("/sys/block/{device}/queue/read_ahead_kb");
    let of_data = facts.data_device().filter(|device| facts.snapshot.number(&path(device)).is_some());
    let mut devices: Vec<&String> = facts.disks.iter().map(|disk| &disk.name).collect();
    devices.extend(of_data.iter().filter(|device| facts.disks.iter().all(|disk| disk.name != **device)));
    let found: Vec<(&String, u64)> =
        devices.into_iter().filter_map(|device| Some((device, facts.snapshot.number(&path(device))?))).collect();
    if found.is_empty() {
        return Look::inapplicable("no disk found");
    }
    // Btrfs has a value of its own, whatever its devices have.
    let unknown = facts.data_mount().filter(|mount| of_data.is_none() || mount.kind == "btrfs");
    let unknown = unknown.map(|mount| format!("no device is known to decide the read-ahead of {} at {}", mount.kind, mount.point));
    let short = found.into_iter().filter(|(_, now)| *now < wanted);
    let settings: Vec<_> = short.map(|(device, _)| (device.clone(), Setting { path: path(device), wanted: wanted.to_string() })).collect();
    let look = if settings.is_empty() {
        Look::ok(format!("{wanted} KiB or more"))
    } else {
        Look::each(&facts.snapshot, Format::Plain, settings, "")
    };
    look.doubting(Vec::from_iter(unknown))
}

/// Which CPU completes a disk request.
pub(super) const DISK_RQ_AFFINITY: Knob = Knob {
    id: "disk_rq_affinity",
    group: "disk",
    class: Class::OptIn,
    reads: &["/sys/block/*/queue/rq_affinity"],
    writes: &[Write::plain("/sys/block/*/queue/rq_affinity")],
    effect: "a request may complete on another CPU than the one of its shard",
    why: "With 2 a request completes on the CPU that submitted it, where the shard waits.",
    risk: "More interrupts between CPUs.",
    source: "kernel queue-sysfs.",
    probes: &[ProbeKind::WriteFlush, ProbeKind::RandomDisk],
    look: disk_rq_affinity,
    ..Knob::WRITES_VALUE
};

fn disk_rq_affinity(facts: &Facts, _: &Value) -> Look {
    Look::disks(facts, |d| d.is_fast(), "rq_affinity", "2", Format::Plain, "no fast disk found")
}

/// Whether disks complete requests by polling: only reported, because a driver creates poll queues only when it loads.
pub(super) const DISK_IO_POLL: Knob = Knob {
    id: "disk_io_poll",
    group: "disk",
    class: Class::Check,
    reads: &["/sys/block/*/queue/io_poll"],
    effect: "none: the broker does not poll for completions",
    why: "Polling saves an interrupt per request on the fastest disks. The driver needs poll queues (nvme.poll_queues=N).",
    source: "kernel queue-sysfs; nvme module parameter poll_queues.",
    look: disk_io_poll,
    ..Knob::BASE
};

fn disk_io_poll(facts: &Facts, _: &Value) -> Look {
    let polled: Vec<&str> =
        facts.disks.iter().filter(|d| d.queue.get("io_poll").is_some_and(|v| v == "1")).map(|d| d.name.as_str()).collect();
    if facts.disks.is_empty() {
        return Look::inapplicable("no disk found");
    }
    if facts.disks.iter().all(|d| !d.queue.contains_key("io_poll")) {
        return Look::inapplicable("not reported by this kernel");
    }
    Look::ok(if polled.is_empty() { "interrupts".to_owned() } else { format!("poll queues: {}", polled.join(", ")) })
}

/// The write-back throttle, which slows buffered writes when reads become slow.
pub(super) const DISK_WBT: Knob = Knob {
    id: "disk_wbt",
    group: "disk",
    class: Class::OptIn,
    reads: &["/sys/block/*/queue/wbt_lat_usec"],
    writes: &[Write::plain("/sys/block/*/queue/wbt_lat_usec")],
    effect: "the kernel delays writes to speed up reads",
    why: "0 disables it. The broker's direct writes gain nothing from it; it protects reads from other programs' writes.",
    risk: "Buffered writes of other programs slow reads down.",
    source: "kernel queue-sysfs, block/blk-wbt.",
    load: "programs with many buffered writes",
    look: disk_wbt,
    ..Knob::WRITES_VALUE
};

fn disk_wbt(facts: &Facts, _: &Value) -> Look {
    Look::disks(facts, |d| d.is_fast(), "wbt_lat_usec", "0", Format::Plain, "no disk with a throttle found")
}

/// Which CPUs handle the interrupts of disks.
pub(super) const DISK_IRQ: Knob = Knob {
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
    look: disk_irq,
    ..Knob::BASE
};

fn disk_irq(facts: &Facts, _: &Value) -> Look {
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
        Severity::Inapplicable if managed > 0 => {
            Look::ok(format!("{managed} assigned by the kernel")).wanting("one per CPU, assigned by the kernel")
        }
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

/// Whether the kernel flushes the cache of a disk: never changed.
pub(super) const DISK_WRITE_CACHE: Knob = Knob {
    id: "disk_write_cache",
    group: "disk",
    class: Class::Never,
    reads: &["/sys/block/*/queue/write_cache", "/sys/block/*/queue/fua"],
    effect: "none: the flushes keep acknowledged data safe",
    why: "With `write through` the kernel sends no flushes. If the disk loses its cache in a power cut, acknowledged data is lost.",
    risk: "Data loss, unless the disk has a power-safe cache and reports it wrongly, which a program cannot detect.",
    source: "kernel queue-sysfs.",
    look: disk_write_cache,
    ..Knob::BASE
};

fn disk_write_cache(facts: &Facts, _: &Value) -> Look {
    if let Some(option) = facts.dropped_flushes() {
        return Look::off(format!("no flush reaches the cache: the file system has {option}"), "flushes")
            .by("coreline-tune explain mount_options");
    }
    let caches: Vec<String> = facts.disks.iter().filter_map(|d| Some(format!("{}: {}", d.name, d.queue.get("write_cache")?))).collect();
    if caches.is_empty() { Look::inapplicable("no disk found") } else { Look::ok(caches.join(", ")).wanting("as the disk reports it") }
}

/// Latency and throughput of the disk, which only a measurement shows.
pub(super) const IO_PROPERTIES: Knob = Knob {
    id: "io_properties",
    group: "disk",
    class: Class::Check,
    reads: &["/sys/block/*/queue/rotational"],
    effect: "the cost of a flush on this disk is unknown",
    why: "Each durable acknowledgement takes at least one write and flush. `prove --baseline` measures it, with large and small reads and \
          writes. The broker needs no configuration for it: it measures its journal at start-up.",
    source: "measured with `coreline-tune prove --baseline`.",
    probes: &[ProbeKind::WriteFlush, ProbeKind::SequentialDisk, ProbeKind::RandomDisk],
    look: io_properties,
    ..Knob::BASE
};

fn io_properties(facts: &Facts, _: &Value) -> Look {
    if facts.disks.is_empty() {
        return Look::inapplicable("no disk found");
    }
    Look::ok("not measured by this command").by(format!("coreline-tune prove --baseline --probe-ms 3000 --dir {}", facts.data_dir))
}
