//! How the file system of the data directory is mounted.

use super::{Class, Knob, Look};
use crate::facts::Facts;
use crate::value::Value;

pub(super) const KNOB: Knob = Knob {
    id: "mount_options",
    group: "disk",
    class: Class::Check,
    reads: &["/proc/self/mountinfo"],
    effect: "reads update timestamps, deletions may wait for the disk, or flushes do not reach it",
    why: "`noatime` and `lazytime` save metadata writes; a scheduled fstrim is better than `discard` at each deletion.",
    source: "mount(8); kernel ext4 and xfs.",
    look,
    ..Knob::BASE
};

fn look(facts: &Facts, _: &Value) -> Look {
    let Some(mount) = facts.data_mount() else { return Look::unseen("mount not found") };
    if let Some(option) = facts.dropped_flushes() {
        let current = format!("{} is mounted with {option}: flushes do not reach the disk, so a power cut can lose acknowledged records", mount.point);
        return Look::off(current, format!("no {option}")).by(format!("remove {option} for {} from /etc/fstab and mount it again", mount.point));
    }
    let has = |option: &str| mount.options.split(',').any(|o| o == option);
    let mut add = Vec::new();
    if !has("noatime") {
        add.push("noatime");
    }
    if !has("lazytime") {
        add.push("lazytime");
    }
    if has("discard") {
        add.push("nodiscard");
    }
    if mount.kind == "ext4" && has("data=journal") {
        return Look::off("data=journal writes everything twice", "data=ordered").by(format!("change it in /etc/fstab for {} and remount", mount.point));
    }
    if add.is_empty() {
        return Look::ok(&mount.options);
    }
    let wanted = add.join(",");
    Look::hint(format!("{} is mounted without {wanted}", mount.point), "noatime,lazytime,nodiscard")
        .by(format!("mount -o remount,{wanted} {} (and in /etc/fstab)", mount.point))
}
