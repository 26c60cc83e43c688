//! The file system of the data directory, and its free space.

use super::{Class, Knob, Look, Setting, Write};
use crate::ballast;
use crate::facts::Facts;
use crate::value::{Param, Value};

/// The file system of the data directory.
pub(super) const FILESYSTEM: Knob = Knob {
    id: "filesystem",
    group: "disk",
    class: Class::Check,
    reads: &["/proc/self/mountinfo"],
    effect: "direct I/O and flushes are slow or unsafe on some file systems",
    why: "XFS and ext4 are tested. overlayfs, tmpfs and network file systems can lose data; ZFS and Btrfs copy on write, which makes the journal slow.",
    source: "kernel file systems.",
    look: filesystem,
    ..Knob::BASE
};

fn filesystem(facts: &Facts, _: &Value) -> Look {
    let Some(mount) = facts.data_mount() else { return Look::unseen("mount not found") };
    let text = format!("{} at {}", mount.kind, mount.point);
    match mount.kind.as_str() {
        "xfs" | "ext4" => Look::ok(text).wanting("xfs or ext4"),
        "btrfs" | "zfs" | "f2fs" | "bcachefs" => {
            Look::off(text, "xfs or ext4").by(format!("format a separate disk with mkfs.xfs and mount it at {}", facts.data_dir))
        }
        "tmpfs" | "overlay" | "nfs" | "nfs4" | "cifs" | "9p" | "virtiofs" | "fuse" => {
            Look::off(text, "xfs or ext4 on a disk").by("use a local disk (in a container a volume or a bind mount)")
        }
        _ => Look::off(text, "xfs or ext4").by("not tested: use xfs or ext4"),
    }
}

/// How the file system of the data directory is mounted.
pub(super) const MOUNT_OPTIONS: Knob = Knob {
    id: "mount_options",
    group: "disk",
    class: Class::Check,
    reads: &["/proc/self/mountinfo"],
    effect: "reads update timestamps, deletions may wait for the disk, or flushes do not reach it",
    why: "`noatime` and `lazytime` save metadata writes; a scheduled fstrim is better than `discard` at each deletion.",
    source: "mount(8); kernel ext4 and xfs.",
    look: mount_options,
    ..Knob::BASE
};

fn mount_options(facts: &Facts, _: &Value) -> Look {
    let Some(mount) = facts.data_mount() else { return Look::unseen("mount not found") };
    if let Some(option) = facts.dropped_flushes() {
        let current = format!(
            "{} is mounted with {option}: flushes do not reach the disk, so a power cut can lose acknowledged records",
            mount.point
        );
        return Look::off(current, format!("no {option}"))
            .by(format!("remove {option} for {} from /etc/fstab and mount it again", mount.point));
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
        return Look::off("data=journal writes everything twice", "data=ordered")
            .by(format!("change it in /etc/fstab for {} and remount", mount.point));
    }
    if add.is_empty() {
        return Look::ok(&mount.options);
    }
    let wanted = add.join(",");
    Look::hint(format!("{} is mounted without {wanted}", mount.point), "noatime,lazytime,nodiscard")
        .by(format!("mount -o remount,{wanted} {} (and in /etc/fstab)", mount.point))
}

/// Free space for data.
pub(super) const DISK_SPACE: Knob = Knob {
    id: "disk_space",
    group: "disk",
    class: Class::Check,
    reads: &["/@space"],
    effect: "on a full disk the broker refuses produce requests",
    why: "Retention limits age and size of each partition, not the use of the disk.",
    source: "statvfs(3).",
    look: disk_space,
    ..Knob::BASE
};

fn disk_space(facts: &Facts, _: &Value) -> Look {
    let Some((free, total)) = facts.snapshot.get("/@space").and_then(|t| t.split_once(' ')) else { return Look::unseen("not available") };
    let (Ok(free), Ok(total @ 1..)) = (free.parse::<u64>(), total.parse::<u64>()) else { return Look::unseen("not available") };
    let text = format!("{} GiB free of {} GiB", free >> 30, total >> 30);
    if free < total / 10 || free < 5 << 30 {
        return Look::off(text, "10 percent and 5 GiB free").by("use a larger disk or shorter retention");
    }
    Look::ok(text)
}

/// Regular fstrim, which reports deleted blocks to the disk.
pub(super) const FSTRIM: Knob = Knob {
    id: "fstrim",
    group: "disk",
    class: Class::Check,
    reads: &[
        "/run/systemd/system?",
        "/etc/systemd/system/timers.target.wants/fstrim.timer?",
        "/var/lib/systemd/timers/stamp-fstrim.timer?",
        "/sys/block/*/queue/discard_max_bytes",
    ],
    effect: "a solid-state disk that does not know its free blocks becomes slower",
    why: "The broker deletes segments all the time; a weekly fstrim reports their blocks to the disk at a quiet time.",
    source: "fstrim(8).",
    look: fstrim,
    ..Knob::BASE
};

fn fstrim(facts: &Facts, _: &Value) -> Look {
    let can = facts.disks.iter().any(|d| d.queue.get("discard_max_bytes").is_some_and(|v| v != "0"));
    if !can {
        return Look::inapplicable("no disk supports discards");
    }
    if facts.snapshot.exists("/etc/systemd/system/timers.target.wants/fstrim.timer")
        || facts.snapshot.exists("/var/lib/systemd/timers/stamp-fstrim.timer")
    {
        return Look::ok("fstrim.timer is enabled");
    }
    let how = if facts.platform.systemd { "systemctl enable --now fstrim.timer" } else { "run fstrim -av once a week" };
    Look::hint("fstrim.timer is not enabled", "a weekly fstrim").by(how)
}

/// A file to delete when the disk is full.
pub(super) const BALLAST_FILE: Knob = Knob {
    id: "ballast_file",
    group: "disk",
    class: Class::OptIn,
    reads: &[ballast::PATTERN, "/@space"],
    writes: &[Write::plain(ballast::PATTERN).raising()],
    param: Param::Number { default: 1024, min: 1, max: 65_536, unit: "MiB" },
    effect: "on a completely full disk there is no space to clean up",
    why: "Deleting this file gives the operator space to start the broker and shorten retention.",
    risk: "Less space for records. The file is not created if it needs more than a tenth of the free space.",
    undo: "`coreline-tune rollback`, or delete the file `ballast` in the data directory; it survives a reboot.",
    source: "fallocate(2), which writes no data.",
    load: "no load: it does not make anything faster",
    look: ballast_file,
    ..Knob::BASE
};

fn ballast_file(facts: &Facts, wish: &Value) -> Look {
    let path = ballast::path_in(&facts.data_dir);
    let Some(now) = facts.snapshot.number(&path) else { return Look::inapplicable("the data directory does not exist") };
    let wanted = wish.number() << 20;
    let (now_text, wanted_text) = (format!("{} MiB", now >> 20), format!(">= {} MiB", wish.number()));
    if now >= wanted {
        return Look::ok(now_text).wanting(wanted_text);
    }
    let free = facts.snapshot.get("/@space").and_then(|t| t.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or(0);
    if free / 10 < wanted - now {
        return Look::inapplicable(format!("only {} MiB free, too little to reserve {} MiB", free >> 20, wish.number()));
    }
    let setting = Setting { path, wanted: wanted.to_string() };
    Look { settings: vec![setting], ..Look::off(if now == 0 { "no ballast file".to_owned() } else { now_text }, wanted_text) }.by(format!(
        "coreline-tune apply --only --with ballast_file, or: fallocate -l {}M {}",
        wish.number(),
        ballast::file_in(&facts.data_dir)
    ))
}
