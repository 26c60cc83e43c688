//! The cost of a run as rows of a table, in words and with units.

use super::number;
use crate::cost::ServerCost;

/// What was measured of server and host; the rest has no row.
pub(super) fn rows(cost: &ServerCost) -> Vec<(String, String)> {
    let mut rows = Vec::new();
    let mut add = |name: &str, value: Option<f64>, unit: &str| {
        rows.extend(value.map(|value| (name.to_owned(), format!("{} {unit}", number(value)).trim_end().to_owned())));
    };
    let count = |count: u64| Some(count as f64);
    let megabytes = |bytes: u64| Some(bytes as f64 / 1e6);
    add("Time in which it was measured", Some(cost.seconds), "s");
    add("Records written and read", count(cost.records), "");
    add("Their keys and values", megabytes(cost.bytes), "MB");
    if let Some(server) = &cost.server {
        add("CPU time of the server", Some(server.cpu_s), "s");
        add("Of that in its own code", Some(server.cpu_user_s), "s");
        add("Of that in the kernel", Some(server.cpu_system_s), "s");
        add("Share of one core that the server used", Some(server.cpu_percent), "%");
        add("CPU time of the server per GB", cost.server_cpu_s_per_gb, "s");
        add("CPU time of the server per million records", cost.server_cpu_s_per_million, "s");
        add("Memory of the server at the end", megabytes(server.rss_bytes), "MB");
        add("Most memory of the server since its start", megabytes(server.rss_peak_bytes), "MB");
        add("Threads of the server", count(server.threads), "");
        add("Times that one of them waited", count(server.voluntary_switches), "");
        add("Times that one of them had to give up its CPU", count(server.involuntary_switches), "");
        add("Read from disks by the server", megabytes(server.disk_read_bytes), "MB");
        add("Written to disks by the server", megabytes(server.disk_written_bytes), "MB");
        add("Read by its system calls, without io_uring", megabytes(server.read_call_bytes), "MB");
        add("Written by its system calls, without io_uring", megabytes(server.write_call_bytes), "MB");
        add("System calls of the server", server.system_calls.and_then(count), "");
    }
    let host = &cost.host;
    add("CPU time of the load tester's whole host", host.busy_cpu_s, "s");
    add("CPU time of that host per GB", cost.host_cpu_s_per_gb, "s");
    add("CPU time of that host per million records", cost.host_cpu_s_per_million, "s");
    add("CPU time that the hypervisor gave to others", host.steal_s, "s");
    add("Share of the time in which a task waited for a CPU", host.cpu_pressure_percent, "%");
    add("Share of the time in which a task waited for a disk", host.io_pressure_percent, "%");
    add("Share of the time in which a task waited for memory", host.memory_pressure_percent, "%");
    add("Time in which the busiest disk had a request", host.disk_busy_s, "s");
    rows
}
