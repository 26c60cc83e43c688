//! The size of the memory, swap and the page cache.

use super::{Class, Direction, Knob, Look, Setting, Write};
use crate::facts::Facts;
use crate::value::{Param, Value};

/// How early the kernel swaps.
pub(super) const SWAPPINESS: Knob = Knob {
    id: "swappiness",
    group: "memory",
    class: Class::Auto,
    reads: &["/proc/sys/vm/swappiness", "/proc/swaps"],
    writes: &[Write::plain("/proc/sys/vm/swappiness")],
    param: Param::Number { default: 1, min: 0, max: 200, unit: "" },
    effect: "a shard waits for the disk when it needs memory that was swapped out",
    why: "Matters only with swap. No swap for the broker's unit (MemorySwapMax=0, which `persist` writes) is better still.",
    risk: "Idle memory of other programs stays in RAM.",
    source: "kernel vm sysctl; tuned.",
    load: "programs that need more memory than the host has",
    look: swappiness,
    ..Knob::WRITES_VALUE
};

fn swappiness(facts: &Facts, wish: &Value) -> Look {
    let look = Look::number(facts, "/proc/sys/vm/swappiness", wish.number(), Direction::AtMost);
    match facts.swap_active {
        Some(false) if look.settings.is_empty() => Look::ok("no swap").wanting("<= 1, or no swap"),
        // No fault today, and written all the same: swap may be switched on after `apply`, also later in the same boot.
        Some(false) => Look { settings: look.settings, ..Look::hint(format!("{}, but no swap", look.current), look.wanted) },
        _ => look,
    }
}

/// Memory per CPU, for the buffers and the page cache of a shard.
pub(super) const MEMORY_SIZE: Knob = Knob {
    id: "memory_size",
    group: "memory",
    class: Class::Check,
    reads: &["/proc/meminfo", "/sys/devices/system/cpu/online"],
    effect: "shards have too little memory for buffers and page cache",
    why: "A shard needs about 2 GiB: buffers, recent records and enough page cache for consumers that lag a little.",
    source: "proc(5), /proc/meminfo.",
    look: memory_size,
    ..Knob::BASE
};

/// Per online CPU, bytes; a little less than 2 GiB because the kernel reserves a part.
const BYTES_PER_CPU: u64 = 1_800 << 20;

fn memory_size(facts: &Facts, _: &Value) -> Look {
    let (Some(bytes), cpus @ 1..) = (facts.memory_bytes, facts.cpus().len() as u64) else { return Look::unseen("cannot be read") };
    let text = format!("{} MiB for {cpus} CPUs", bytes >> 20);
    if bytes / cpus >= BYTES_PER_CPU { Look::ok(text) } else { Look::off(text, "2 GiB per CPU").by("fewer shards, or more memory") }
}

/// How much unwritten data the page cache may hold.
pub(super) const VM_DIRTY: Knob = Knob {
    id: "vm_dirty",
    group: "memory",
    class: Class::Check,
    reads: &[
        "/proc/sys/vm/dirty_bytes",
        "/proc/sys/vm/dirty_background_bytes",
        "/proc/sys/vm/dirty_ratio",
        "/proc/sys/vm/dirty_background_ratio",
        "/proc/meminfo",
    ],
    writes: &[
        Write { not_writable: Some("0"), ..Write::plain("/proc/sys/vm/dirty_bytes").leading(&["dirty_ratio"]) },
        Write { not_writable: Some("0"), ..Write::plain("/proc/sys/vm/dirty_background_bytes").leading(&["dirty_background_ratio"]) },
    ],
    param: Param::Number { default: 1073741824, min: 16777216, max: 1099511627776, unit: "bytes" },
    effect: "other programs can fill the page cache with gigabytes of unwritten data; then all wait for the disk",
    why: "The broker writes with direct I/O and flushes itself. This limit is for other programs on the same disk.",
    risk: "Slows programs that write in bursts.",
    source: "kernel vm sysctl; tuned. A 0 cannot be written, so rollback writes the ratio instead.",
    load: "programs with many buffered writes",
    look: vm_dirty,
    ..Knob::WRITES_VALUE
};

fn vm_dirty(facts: &Facts, wish: &Value) -> Look {
    let number = |name: &str| facts.snapshot.number(&format!("/proc/sys/vm/{name}"));
    let (Some(bytes), Some(ratio), Some(memory)) = (number("dirty_bytes"), number("dirty_ratio"), facts.memory_bytes) else {
        return Look::unseen("cannot be read");
    };
    let bound = if bytes > 0 { bytes } else { memory / 100 * ratio.min(100) };
    let wanted = format!("<= {} MiB", wish.number() >> 20);
    if bound <= wish.number() {
        return Look::ok(format!("{} MiB", bound >> 20)).wanting(wanted);
    }
    // Write-back starts at a quarter of the limit.
    let of = |name: &str, value: u64| Setting { path: format!("/proc/sys/vm/{name}"), wanted: value.to_string() };
    let settings = vec![of("dirty_background_bytes", wish.number() / 4), of("dirty_bytes", wish.number())];
    Look { settings, ..Look::hint(format!("up to {} MiB", bound >> 20), wanted) }
}

const ZONE_RECLAIM_PATH: &str = "/proc/sys/vm/zone_reclaim_mode";

/// Whether the kernel drops page cache of a NUMA node before it uses memory of another one.
pub(super) const ZONE_RECLAIM: Knob = Knob {
    id: "zone_reclaim",
    group: "memory",
    class: Class::Check,
    reads: &[ZONE_RECLAIM_PATH],
    writes: &[Write::plain(ZONE_RECLAIM_PATH)],
    param: Param::Number { default: 0, min: 0, max: 0, unit: "(off)" },
    effect: "the kernel drops page cache although other nodes have free memory",
    why: "The page cache serves consumers that lag; memory of another node is far faster than a disk.",
    risk: "None for a broker.",
    source: "kernel vm sysctl.",
    load: "readers of more data than the memory of one node holds",
    look: |facts, wish| Look::number(facts, ZONE_RECLAIM_PATH, wish.number(), Direction::Exactly),
    ..Knob::WRITES_NUMBER
};

/// Memory that the kernel keeps free for itself.
pub(super) const MIN_FREE_KBYTES: Knob = Knob {
    id: "min_free_kbytes",
    group: "memory",
    class: Class::Check,
    reads: &["/proc/sys/vm/min_free_kbytes", "/proc/meminfo"],
    writes: &[Write::plain("/proc/sys/vm/min_free_kbytes").raising()],
    effect: "if the page cache fills the memory, network interrupts may fail to allocate",
    why: "A broker fills the memory with page cache. The reserve must last for a burst of packets until the kernel has freed some.",
    risk: "Programs cannot use this memory.",
    source: "kernel vm sysctl.",
    load: "readers that fill the page cache",
    look: min_free_kbytes,
    ..Knob::WRITES_VALUE
};

fn min_free_kbytes(facts: &Facts, _: &Value) -> Look {
    const PATH: &str = "/proc/sys/vm/min_free_kbytes";
    let Some(memory) = facts.memory_bytes else { return Look::unseen("cannot be read") };
    // 0.2 percent, 16 MiB to 1 GiB.
    let wanted = (memory / 512 / 1024).clamp(16 << 10, 1 << 20);
    let look = Look::number(facts, PATH, wanted, Direction::AtLeast);
    if look.severity == crate::Severity::Advice { Look { severity: crate::Severity::Hint, ..look } } else { look }
}

const MAX_MAP_COUNT_PATH: &str = "/proc/sys/vm/max_map_count";

/// How many memory mappings a process may have.
pub(super) const MAX_MAP_COUNT: Knob = Knob {
    id: "max_map_count",
    group: "memory",
    class: Class::Check,
    reads: &[MAX_MAP_COUNT_PATH],
    writes: &[Write::plain(MAX_MAP_COUNT_PATH).raising()],
    param: Param::Number { default: 262144, min: 65530, max: 2147483647, unit: "maps" },
    effect: "a process with many mappings cannot allocate although memory is free",
    why: "Coreline does not map its files, so the default of 65530 is enough for thousands of partitions; other brokers on the host need more.",
    risk: "A faulty program can use more kernel memory.",
    source: "kernel vm sysctl; Kafka operations guide.",
    load: "a program with many mappings",
    look: |facts, wish| Look::number(facts, MAX_MAP_COUNT_PATH, wish.number(), Direction::AtLeast),
    ..Knob::WRITES_NUMBER
};
