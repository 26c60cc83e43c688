//! The limits and the kernel that the broker needs for its start.

use super::{Class, Knob, Look};
use crate::facts::Facts;
use crate::platform::status_line;
use crate::startup::{LOCKED_BYTES_MIN, LOCKED_BYTES_PER_SHARD, OPEN_FILES_MIN, OPEN_FILES_WANTED};
use crate::value::Value;

/// In `linux/capability.h`.
const CAP_SYS_ADMIN: u32 = 21;

/// Whether io_uring is allowed: without it, shards take the fallback.
pub(super) const IO_URING: Knob = Knob {
    id: "io_uring",
    group: "start",
    class: Class::Check,
    reads: &["/proc/sys/kernel/io_uring_disabled", "/proc/sys/kernel/io_uring_group", "/proc/self/status"],
    effect: "the broker falls back to epoll and threads, which can cost CPU time and latency",
    why: "Some distributions and container runtimes switch io_uring off by default (1: allowed for one group and privileged processes, 2: disabled).",
    source: "kernel sysctl kernel.io_uring_disabled (since 6.6).",
    look: io_uring,
    ..Knob::BASE
};

fn io_uring(facts: &Facts, _: &Value) -> Look {
    const SECCOMP: &str = "the broker tests io_uring at start-up; with Docker use --security-opt seccomp=PROFILE with a profile that allows io_uring_setup, _enter and _register";
    const REMEDY: &str = "sysctl -w kernel.io_uring_disabled=0; in a container also allow io_uring_* in its seccomp profile";
    // The rules of a filter cannot be read, only that there is one. Container runtimes block io_uring by default.
    let filtered = facts.snapshot.get("/proc/self/status").is_some_and(|s| status_line(s, "Seccomp:") == Some("2"));
    // -1 means no group.
    let group = facts.snapshot.number("/proc/sys/kernel/io_uring_group");
    match facts.io_uring_disabled {
        None | Some(0) if filtered => {
            Look::hint("a seccomp filter is active and may block io_uring", "0, not blocked by seccomp").by(SECCOMP)
        }
        Some(0) => Look::ok("allowed").wanting("0"),
        Some(1) if facts.has_capability(CAP_SYS_ADMIN) => {
            Look::ok("1: allowed for this privileged user; other users must be in io_uring_group").wanting("0")
        }
        Some(1) => match (group, group.is_some_and(|group| is_member(facts, group))) {
            (Some(group), true) => Look::ok(format!("1: allowed for this user, a member of io_uring_group ({group})")).wanting("0"),
            (Some(group), false) => {
                let remedy = format!("add the broker's user to the group {group} (usermod -aG) and restart the broker, or: {REMEDY}");
                Look::off(format!("1 (only for the group {group} and privileged processes)"), "0").by(&remedy)
            }
            (None, _) => Look::off("1 (only for privileged processes: io_uring_group names no group)", "0").by(REMEDY),
        },
        Some(n) => Look::off(format!("{n} (disabled)"), "0").by(REMEDY),
        // Kernels before 6.6 have no such setting; the broker itself tests a ring when it starts.
        None => Look::unseen("this kernel has no such setting").wanting("0"),
    }
}

/// The kernel checks the group for file access (fsgid) and the supplementary groups.
fn is_member(facts: &Facts, group: u64) -> bool {
    let status = facts.snapshot.get("/proc/self/status").unwrap_or("");
    let numbers = |name| status_line(status, name).unwrap_or("").split_whitespace().map(|number| number.parse() == Ok(group));
    numbers("Gid:").nth(3).unwrap_or(false) || numbers("Groups:").any(|is_it| is_it)
}

/// Locked memory for rings and registered buffers.
pub(super) const MEMLOCK: Knob = Knob {
    id: "memlock",
    group: "start",
    class: Class::Check,
    reads: &["/proc/self/limits", "/proc/self/status"],
    effect: "shards cannot register their I/O memory: they copy more, and below 512 KiB fall back to epoll",
    why: "Each shard registers its I/O memory with three rings; the kernel counts it against RLIMIT_MEMLOCK of the user.",
    source: "io_uring_register(2), getrlimit(2).",
    look: memlock,
    ..Knob::BASE
};

/// Allows raising a hard limit; number in `linux/capability.h`.
const CAP_SYS_RESOURCE: u32 = 24;

fn memlock(facts: &Facts, _: &Value) -> Look {
    const REMEDY: &str =
        "set LimitMEMLOCK=infinity in the unit (`coreline-tune persist` does), or `ulimit -l unlimited`, or docker run --ulimit memlock=-1";
    let wanted = LOCKED_BYTES_MIN.max(facts.cpus().len() as u64 * LOCKED_BYTES_PER_SHARD);
    let (text, wanted_text) = (|n: u64| format!("{} KiB", n / 1024), format!(">= {} KiB, 768 for each shard", wanted / 1024));
    match facts.memlock_hard {
        None => Look::unseen("cannot be read"),
        Some(u64::MAX) => Look::ok("unlimited").wanting(wanted_text),
        Some(n) if n >= wanted => Look::ok(text(n)).wanting(wanted_text),
        Some(n) if facts.has_capability(CAP_SYS_RESOURCE) => Look::ok(format!("{}, this user may raise it", text(n))).wanting(wanted_text),
        Some(n) => Look::off(text(n), wanted_text).by(REMEDY),
    }
}

/// Open files and sockets.
pub(super) const OPEN_FILES: Knob = Knob {
    id: "open_files",
    group: "start",
    class: Class::Check,
    reads: &["/proc/self/limits"],
    effect: "connections are refused when files and sockets run out",
    why: "Two files per open segment and one per connection: 10,000 partitions with 10,000 clients need about 65,000.",
    source: "getrlimit(2).",
    look: open_files,
    ..Knob::BASE
};

fn open_files(facts: &Facts, _: &Value) -> Look {
    const REMEDY: &str = "set LimitNOFILE=1048576 in the unit (`coreline-tune persist` does) or the limit in /etc/security/limits.conf";
    let wanted = format!(">= {OPEN_FILES_WANTED}");
    match facts.nofile_hard {
        None => Look::unseen("cannot be read"),
        Some(u64::MAX) => Look::ok("unlimited").wanting(wanted),
        Some(n) if n >= OPEN_FILES_WANTED => Look::ok(n.to_string()).wanting(wanted),
        Some(n) if n < OPEN_FILES_MIN => Look::fatal(n.to_string(), wanted).by(REMEDY),
        Some(n) => Look::off(n.to_string(), wanted).by(REMEDY),
    }
}

/// The version of the kernel: whether it has the features that the broker uses.
pub(super) const KERNEL_RELEASE: Knob = Knob {
    id: "kernel_release",
    group: "start",
    class: Class::Check,
    reads: &["/proc/sys/kernel/osrelease"],
    effect: "without cachestat(2) the broker detects reads from disk more slowly; before 5.19 io_uring lacks features",
    why: "The broker uses features of io_uring up to 6.1 and cachestat(2) of 6.5 if the kernel has them.",
    source: "cachestat(2); liburing release notes.",
    look: kernel_release,
    ..Knob::BASE
};

/// First kernel with `cachestat(2)`, which shows whether a read would wait for the disk.
const RELEASE_WANTED: (u32, u32) = (6, 5);

fn kernel_release(facts: &Facts, _: &Value) -> Look {
    let Some(release) = &facts.kernel_release else { return Look::unseen("cannot be read") };
    match version(release) {
        Some(v) if v >= RELEASE_WANTED => Look::ok(release).wanting(">= 6.5"),
        Some(_) => Look::off(release, ">= 6.5").by("install a newer kernel"),
        None => Look::unseen(format!("no version in {release:?}")),
    }
}

fn version(release: &str) -> Option<(u32, u32)> {
    let mut parts = release.split(|c: char| !c.is_ascii_digit());
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}
