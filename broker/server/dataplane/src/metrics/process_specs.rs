//! The declarations of the metrics that every program with Prometheus's conventions has. Part of `registry.rs`.

use super::spec::{MetricKind, MetricSpec};

/// CPU time.
pub const PROCESS_CPU: MetricSpec = MetricSpec {
    name: "process_cpu_seconds_total",
    kind: MetricKind::Counter,
    help: "User and system CPU time of the process, in seconds.",
};
/// Resident memory.
pub const PROCESS_RESIDENT: MetricSpec =
    MetricSpec { name: "process_resident_memory_bytes", kind: MetricKind::Gauge, help: "Resident memory of the process, in bytes." };
/// Virtual memory.
pub const PROCESS_VIRTUAL: MetricSpec =
    MetricSpec { name: "process_virtual_memory_bytes", kind: MetricKind::Gauge, help: "Virtual memory of the process, in bytes." };
/// Open descriptors.
pub const PROCESS_OPEN_FDS: MetricSpec = MetricSpec { name: "process_open_fds", kind: MetricKind::Gauge, help: "Open file descriptors." };
/// Most descriptors.
pub const PROCESS_MAX_FDS: MetricSpec =
    MetricSpec { name: "process_max_fds", kind: MetricKind::Gauge, help: "Limit of open file descriptors." };
/// Threads.
pub const PROCESS_THREADS: MetricSpec = MetricSpec { name: "process_threads", kind: MetricKind::Gauge, help: "Threads of the process." };
/// Start of the process.
pub const PROCESS_START: MetricSpec =
    MetricSpec { name: "process_start_time_seconds", kind: MetricKind::Gauge, help: "Start time of the process, in seconds since 1970." };
