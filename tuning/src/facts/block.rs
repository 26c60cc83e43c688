//! Block devices that could hold data, with the attributes that decide how they behave, and the devices below a mount. Pure.

use std::collections::BTreeMap;

use serde::Serialize;

use super::part;
use crate::proc::mounts::Mount;
use crate::snapshot::Snapshot;
use crate::sysfs::bracketed;

/// Paths that are read for each device.
pub(crate) const READS: &[&str] = &[
    "/sys/block/*/*/dev",
    "/sys/block/*/dev",
    "/sys/block/*/device/model",
    "/sys/block/*/dm/name",
    "/sys/block/*/md/uuid",
    "/sys/block/*/mq/0/nr_tags",
    "/sys/block/*/queue/discard_max_bytes",
    "/sys/block/*/queue/fua",
    "/sys/block/*/queue/io_poll",
    "/sys/block/*/queue/logical_block_size",
    "/sys/block/*/queue/nomerges",
    "/sys/block/*/queue/nr_requests",
    "/sys/block/*/queue/physical_block_size",
    "/sys/block/*/queue/read_ahead_kb",
    "/sys/block/*/queue/rotational",
    "/sys/block/*/queue/rq_affinity",
    "/sys/block/*/queue/scheduler",
    "/sys/block/*/queue/wbt_lat_usec",
    "/sys/block/*/queue/write_cache",
    "/sys/block/*/slaves/*?",
];

/// Most layers of devices (encryption on LVM on RAID).
const DEPTH_MAX: usize = 8;

/// The kind of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskKind {
    /// NVMe.
    Nvme,
    /// A device of a hypervisor; the disk behind it is unknown (`rotational` means nothing).
    Virtual,
    /// Another solid-state device.
    Solid,
    /// A rotating disk.
    Rotating,
}

/// A block device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Disk {
    /// Name below `/sys/block`.
    pub name: String,
    /// Its kind.
    pub kind: DiskKind,
    /// Attributes of its queue, by file name.
    pub queue: BTreeMap<String, String>,
}

impl Disk {
    /// The path of a queue attribute.
    pub fn attribute(&self, name: &str) -> String {
        format!("/sys/block/{}/queue/{name}", self.name)
    }

    /// True if it does not rotate.
    pub(crate) fn is_fast(&self) -> bool {
        self.kind != DiskKind::Rotating
    }
}

/// Devices that have no queue of their own or hold no data.
pub(super) fn is_virtual(name: &str) -> bool {
    ["loop", "ram", "zram", "dm-", "md", "sr", "fd", "nbd", "drbd"].iter().any(|prefix| name.starts_with(prefix))
}

pub(super) fn disks(snapshot: &Snapshot) -> Vec<Disk> {
    let mut disks: BTreeMap<String, Disk> = BTreeMap::new();
    for (path, entry) in snapshot.matching("/sys/block/*/queue/*") {
        let name = part(path, 3);
        if is_virtual(name) {
            continue;
        }
        let disk =
            disks.entry(name.to_owned()).or_insert_with(|| Disk { name: name.to_owned(), kind: DiskKind::Solid, queue: BTreeMap::new() });
        disk.queue.insert(part(path, 5).to_owned(), bracketed(&entry.text).to_owned());
    }
    for disk in disks.values_mut() {
        let rotational = disk.queue.get("rotational").is_some_and(|r| r == "1");
        disk.kind = match disk.name.as_str() {
            n if n.starts_with("nvme") => DiskKind::Nvme,
            n if n.starts_with("vd") || n.starts_with("xvd") => DiskKind::Virtual,
            _ if rotational => DiskKind::Rotating,
            _ => DiskKind::Solid,
        };
    }
    disks.into_values().collect()
}

/// The device of a mount, as named below `/sys/block`; for a partition its disk.
pub(super) fn device_of(snapshot: &Snapshot, mount: &Mount) -> Option<String> {
    let has = |pattern: &'static str, text: &str| {
        // Beside its partitions a disk has links to other devices, which have numbers too.
        let is_own = |path: &str| !pattern.ends_with("*/*/dev") || part(path, 4).starts_with(part(path, 3));
        snapshot.matching(pattern).find(|(path, e)| e.text == text && is_own(path)).map(|(path, _)| part(path, 3).to_owned())
    };
    // Btrfs has a number of its own, so the source counts there.
    has("/sys/block/*/dev", &mount.number)
        .or_else(|| has("/sys/block/*/*/dev", &mount.number))
        .or_else(|| has("/sys/block/*/dm/name", mount.device.strip_prefix("/dev/mapper/")?))
        .or_else(|| whole(snapshot, mount.device.strip_prefix("/dev/")?))
}

/// The device of this name, or the disk of this partition: `sda` of `sda1`, `md0` of `md0p1`.
fn whole(snapshot: &Snapshot, name: &str) -> Option<String> {
    let stem = name.trim_end_matches(|c: char| c.is_ascii_digit());
    let exists = |disk: &&str| snapshot.matching(&format!("/sys/block/{disk}/queue/*")).next().is_some();
    [name, stem, stem.strip_suffix('p').unwrap_or(stem)].into_iter().find(exists).map(str::to_owned)
}

/// The disks at the bottom of a stack of devices; `None` if one of them is unknown.
pub(super) fn disks_below(snapshot: &Snapshot, device: &str) -> Option<Vec<String>> {
    let mut disks = Vec::new();
    let mut layer = vec![device.to_owned()];
    for _ in 0..DEPTH_MAX {
        for device in std::mem::take(&mut layer) {
            let pattern = format!("/sys/block/{device}/slaves/*?");
            let members = snapshot.matching(&pattern).map(|(path, _)| whole(snapshot, part(path, 5).trim_end_matches('?')));
            match members.collect::<Option<Vec<_>>>()? {
                members if members.is_empty() => disks.push(device),
                members => layer.extend(members),
            }
        }
        layer.sort_unstable();
        layer.dedup();
    }
    layer.is_empty().then_some(disks)
}
