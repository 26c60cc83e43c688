//! Broker settings for the broker's process: metrics, its own log, scheduling and shutdown.

use super::subject::subject;
use crate::config::key::{Spec, Unit};

subject! {
    /// Topics with metrics of their own in /metrics: those with the most traffic since the start. The number of others is reported. 0
    /// disables them. Coreline's own.
    metrics_topics_max: i32 = "metrics.topics.max" => Spec::new("1000").range(0, 100_000);
    /// Pairs of group and topic whose lag is in /metrics: those with the largest lag. The number of others is reported. 0 disables
    /// them. Coreline's own.
    metrics_group_lags_max: i32 = "metrics.group.lags.max" => Spec::new("1000").range(0, 100_000);
    /// Partitions of groups whose lag is in /metrics: the largest lags. 0, here or in `metrics.group.lags.max`, disables them.
    /// Coreline's own.
    metrics_partition_lags_max: i32 = "metrics.partition.lags.max" => Spec::new("1000").range(0, 100_000);
    /// Format of the log: text (`human`) or JSON (`json`). Coreline's own.
    log_format: String = "log.format" => Spec::new("human").one_of(&["human", "json"]);
    /// Lowest severity that is logged. Coreline's own.
    log_level: String = "log.level" => Spec::new("info").one_of(&["off", "error", "warn", "info", "debug", "trace"]);
    /// How shards wait for sockets and files. `uring` is io_uring, and the node does not start without it. `epoll` uses epoll and threads,
    /// with the same data and features but more CPU time. `auto` takes io_uring where it is allowed. Coreline's own.
    runtime_io: String = "runtime.io" => Spec::new("auto").one_of(&["auto", "uring", "epoll"]);
    /// How long a shard that always has ready tasks may go on before it looks for new requests and completed I/O. Coreline's own.
    runtime_preempt_timer_ms: i64 = "runtime.preempt.timer.ms" => Spec::new("10").range(1, 3_600_000).unit(Unit::Ms);
    /// CPU time slice of shards and their kernel workers, in microseconds. With a slice shorter than that of other threads (about 3 ms)
    /// a shard runs as soon as it wakes up. Linux 6.12 and later; 0 keeps the kernel's. Coreline's own.
    runtime_shard_slice_us: i32 = "runtime.shard.slice.us" => Spec::new("100").range(0, 100_000);
    /// How long a shard looks for new requests before it sleeps, in microseconds. For CPUs that are dedicated to shards: a value above
    /// the usual pause between requests takes the wake-up off each answer and uses the whole CPU; use 1000 from 1,000 requests/s
    /// on. A smaller value only costs CPU time, and flushes can take longer. Coreline's own.
    runtime_spin_us: i32 = "runtime.spin.us" => Spec::new("0").range(0, 10_000);
    /// End the process if a shard has work and makes no progress for this long, instead of leaving its partitions unavailable; 0 never.
    /// Coreline's own.
    runtime_watchdog_ms: i64 = "runtime.watchdog.ms" => Spec::new("60000").at_least(0).unit(Unit::Ms);
    /// Longest time in microseconds that a core may take to wake from idle, held in /dev/cpu_dma_latency while the broker runs. 0 keeps
    /// all cores of the host awake, -1 changes nothing. Needs write permission on the device and costs power. Coreline's own.
    runtime_cpu_latency_us: i32 = "runtime.cpu.latency.us" => Spec::new("-1").range(-1, 10_000);
    /// Lock the broker's memory and program into RAM, each page from its first use. Needs an unlimited locked memory limit or
    /// CAP_IPC_LOCK; otherwise the broker warns and runs unlocked. Locked memory is not returned to the host. Coreline's own.
    runtime_memory_lock: bool = "runtime.memory.lock" => Spec::new("false");
    /// Let the kernel use huge pages for the broker where the host allows them (`madvise` or `always`). Fewer TLB misses under load,
    /// but an idle broker uses about twice the memory, and the first use of each page zeroes 2 MiB. If false, see `tail.huge.pages`.
    /// Coreline's own.
    runtime_huge_pages: bool = "runtime.huge.pages" => Spec::new("false");
    /// How long a shutdown waits for running requests. Coreline's own.
    shutdown_drain_ms: i64 = "shutdown.drain.ms" => Spec::new("10000").range(0, 3_600_000).unit(Unit::Ms);
}
