//! The file system of the data directory.

use super::{Class, Knob, Look};
use crate::facts::Facts;
use crate::value::Value;

pub(super) const KNOB: Knob = Knob {
    id: "filesystem",
    group: "disk",
    class: Class::Check,
    reads: &["/proc/self/mountinfo"],
    effect: "direct I/O and flushes are slow or unsafe on some file systems",
    why: "XFS and ext4 are tested. overlayfs, tmpfs and network file systems can lose data; ZFS and Btrfs copy on write, which makes the journal slow.",
    source: "kernel file systems.",
    look,
    ..Knob::BASE
};

fn look(facts: &Facts, _: &Value) -> Look {
    let Some(mount) = facts.data_mount() else { return Look::unseen("mount not found") };
    let text = format!("{} at {}", mount.kind, mount.point);
    match mount.kind.as_str() {
        "xfs" | "ext4" => Look::ok(text).wanting("xfs or ext4"),
        "btrfs" | "zfs" | "f2fs" | "bcachefs" => Look::off(text, "xfs or ext4").by(format!("format a separate disk with mkfs.xfs and mount it at {}", facts.data_dir)),
        "tmpfs" | "overlay" | "nfs" | "nfs4" | "cifs" | "9p" | "virtiofs" | "fuse" => {
            Look::off(text, "xfs or ext4 on a disk").by("use a local disk (in a container a volume or a bind mount)")
        }
        _ => Look::off(text, "xfs or ext4").by("not tested: use xfs or ext4"),
    }
}
