//! How far the kernel reads ahead.

use super::{Class, Knob, Look, ProbeKind, Setting, Write};
use crate::facts::Facts;
use crate::value::{Format, Param, Value};

pub(super) const KNOB: Knob = Knob {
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
    undo: "`coreline-tune rollback`, or write the old value back; lost at a reboot unless persisted.",
    source: "kernel queue-sysfs; tuned.",
    probes: &[ProbeKind::SequentialDisk],
    look,
    ..Knob::BASE
};

fn look(facts: &Facts, wish: &Value) -> Look {
    // The kernel keeps whole pages.
    let wanted = wish.number().next_multiple_of((facts.page_bytes() / 1024).max(1));
    let path = |device: &str| format!("/sys/block/{device}/queue/read_ahead_kb");
    let of_data = facts.data_device().filter(|device| facts.snapshot.number(&path(device)).is_some());
    let mut devices: Vec<&String> = facts.disks.iter().map(|disk| &disk.name).collect();
    devices.extend(of_data.iter().filter(|device| facts.disks.iter().all(|disk| disk.name != **device)));
    let found: Vec<(&String, u64)> = devices.into_iter().filter_map(|device| Some((device, facts.snapshot.number(&path(device))?))).collect();
    if found.is_empty() {
        return Look::inapplicable("no disk found");
    }
    // Btrfs has a value of its own, whatever its devices have.
    let unknown = facts.data_mount().filter(|mount| of_data.is_none() || mount.kind == "btrfs");
    let unknown = unknown.map(|mount| format!("no device is known to decide the read-ahead of {} at {}", mount.kind, mount.point));
    let short = found.into_iter().filter(|(_, now)| *now < wanted);
    let settings: Vec<_> = short.map(|(device, _)| (device.clone(), Setting { path: path(device), wanted: wanted.to_string() })).collect();
    let look = if settings.is_empty() { Look::ok(format!("{wanted} KiB or more")) } else { Look::each(&facts.snapshot, Format::Plain, settings, "") };
    look.doubting(Vec::from_iter(unknown))
}
