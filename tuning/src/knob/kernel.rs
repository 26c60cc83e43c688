//! The kernel's periodic work, and two settings that are never changed.

use super::{Class, Direction, Knob, Look, ProbeKind, Write};
use crate::facts::Facts;
use crate::value::{Param, Value};

const STAT_INTERVAL_PATH: &str = "/proc/sys/vm/stat_interval";

/// How often each CPU updates the memory statistics.
pub(super) const STAT_INTERVAL: Knob = Knob {
    id: "stat_interval",
    group: "kernel",
    class: Class::OptIn,
    reads: &[STAT_INTERVAL_PATH],
    writes: &[Write::plain(STAT_INTERVAL_PATH)],
    param: Param::Number { default: 10, min: 1, max: 300, unit: "s" },
    effect: "a timer interrupts each shard once a second",
    why: "Fewer interruptions; the values in /proc/vmstat are up to ten seconds old.",
    risk: "Monitoring shows older memory statistics.",
    source: "kernel vm sysctl; tuned realtime and cpu-partitioning.",
    load: "a broker under load for minutes, because the timer runs once a second",
    look: |facts, wish| Look::number(facts, STAT_INTERVAL_PATH, wish.number(), Direction::AtLeast),
    ..Knob::WRITES_NUMBER
};

const NUMA_BALANCING_PATH: &str = "/proc/sys/kernel/numa_balancing";

/// Automatic NUMA balancing: the kernel moves pages to the node of the thread that uses them.
pub(super) const NUMA_BALANCING: Knob = Knob {
    id: "numa_balancing",
    group: "kernel",
    class: Class::OptIn,
    reads: &[NUMA_BALANCING_PATH],
    writes: &[Write::plain(NUMA_BALANCING_PATH)],
    param: Param::Number { default: 0, min: 0, max: 0, unit: "(off)" },
    effect: "the kernel unmaps pages to see which thread uses them, and each costs a shard a page fault",
    why: "Shards are pinned and use memory of their own node, so there is nothing to move.",
    risk: "Slows other programs that rely on it.",
    source: "kernel sysctl; tuned latency profiles.",
    load: "a program that uses much memory for minutes",
    look: |facts, wish| Look::number(facts, NUMA_BALANCING_PATH, wish.number(), Direction::Exactly),
    ..Knob::WRITES_NUMBER
};

const TIMER_MIGRATION_PATH: &str = "/proc/sys/kernel/timer_migration";

/// Whether timers of an idle CPU move to another one.
pub(super) const TIMER_MIGRATION: Knob = Knob {
    id: "timer_migration",
    group: "kernel",
    class: Class::OptIn,
    reads: &[TIMER_MIGRATION_PATH],
    writes: &[Write::plain(TIMER_MIGRATION_PATH)],
    param: Param::Number { default: 0, min: 0, max: 0, unit: "(off)" },
    effect: "timers of idle CPUs may interrupt a busy shard",
    why: "Each shard handles its own timers.",
    risk: "Idle CPUs wake up more often and use more power.",
    source: "kernel timers; tuned cpu-partitioning.",
    probes: &[ProbeKind::TimerJitter],
    look: |facts, wish| Look::number(facts, TIMER_MIGRATION_PATH, wish.number(), Direction::Exactly),
    ..Knob::WRITES_NUMBER
};

const NMI_WATCHDOG_PATH: &str = "/proc/sys/kernel/nmi_watchdog";

/// The hard-lockup detector.
pub(super) const NMI_WATCHDOG: Knob = Knob {
    id: "nmi_watchdog",
    group: "kernel",
    class: Class::OptIn,
    reads: &[NMI_WATCHDOG_PATH],
    writes: &[Write::plain(NMI_WATCHDOG_PATH)],
    param: Param::Number { default: 0, min: 0, max: 0, unit: "(off)" },
    effect: "each CPU is interrupted every few seconds, and one performance counter is in use",
    why: "Avoids the interrupts and leaves the counter to profilers.",
    risk: "The kernel does not report CPUs that hang with interrupts disabled.",
    source: "kernel lockup-watchdogs; tuned latency profiles.",
    load: "a broker under load for minutes, because it interrupts every few seconds",
    look: |facts, wish| Look::number(facts, NMI_WATCHDOG_PATH, wish.number(), Direction::Exactly),
    ..Knob::WRITES_NUMBER
};

/// Limit of the old asynchronous I/O, which the broker does not use.
pub(super) const AIO_EVENTS: Knob = Knob {
    id: "aio_events",
    group: "kernel",
    class: Class::Never,
    reads: &["/proc/sys/fs/aio-max-nr"],
    effect: "none: the broker uses io_uring",
    why: "Other brokers need a high fs.aio-max-nr; Coreline does not use it.",
    risk: "None.",
    source: "kernel fs sysctl.",
    look: |_, _| Look::inapplicable("the broker uses io_uring"),
    ..Knob::BASE
};

/// The handler of core dumps: never changed.
pub(super) const CORE_DUMP: Knob = Knob {
    id: "core_dump",
    group: "kernel",
    class: Class::Never,
    reads: &["/proc/sys/kernel/core_pattern"],
    effect: "none",
    why: "The kernel runs this program as root at each crash. Use systemd-coredump to collect core dumps.",
    risk: "If other users can change the program, they can run code as root.",
    source: "core(5).",
    look: core_dump,
    ..Knob::BASE
};

fn core_dump(facts: &Facts, _: &Value) -> Look {
    match facts.snapshot.get("/proc/sys/kernel/core_pattern") {
        None => Look::unseen("cannot be read"),
        Some(pattern) => Look::ok(pattern).wanting("any"),
    }
}
