//! Whether io_uring is allowed: without it, shards take the fallback.

use super::{Class, Knob, Look};
use crate::facts::Facts;
use crate::platform::status_line;
use crate::value::Value;

/// In `linux/capability.h`.
const CAP_SYS_ADMIN: u32 = 21;

pub(super) const KNOB: Knob = Knob {
    id: "io_uring",
    group: "start",
    class: Class::Check,
    reads: &["/proc/sys/kernel/io_uring_disabled", "/proc/sys/kernel/io_uring_group", "/proc/self/status"],
    effect: "the broker falls back to epoll and threads, which can cost CPU time and latency",
    why: "Some distributions and container runtimes switch io_uring off by default (1: allowed for one group and privileged processes, 2: disabled).",
    source: "kernel sysctl kernel.io_uring_disabled (since 6.6).",
    look,
    ..Knob::BASE
};

fn look(facts: &Facts, _: &Value) -> Look {
    const SECCOMP: &str =
        "the broker tests io_uring at start-up; with Docker use --security-opt seccomp=PROFILE with a profile that allows io_uring_setup, _enter and _register";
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
