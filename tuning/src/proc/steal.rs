//! Steal time, which a hypervisor has kept from the CPUs, from the text of `/proc/stat`.
//!
//! `procfs` drops the number of each CPU. The kernel leaves out CPUs that are offline, so the position of a line does not tell its CPU.

/// The unit of times in `/proc` (`USER_HZ`) in microseconds, which is the same on every architecture that this builds for.
pub const TICK_US: u64 = 10_000;

/// The ticks of all CPUs together.
pub fn total(stat: &str) -> Option<u64> {
    lines(stat).find(|(cpu, _)| cpu.is_empty()).map(|(_, ticks)| ticks)
}

/// The number and the ticks of each CPU that is online.
pub fn by_cpu(stat: &str) -> impl Iterator<Item = (usize, u64)> {
    lines(stat).filter_map(|(cpu, ticks)| Some((cpu.parse().ok()?, ticks)))
}

/// What follows `cpu` in the first word, and the eighth number.
fn lines(stat: &str) -> impl Iterator<Item = (&str, u64)> {
    stat.lines().filter_map(|line| {
        let mut words = line.split_ascii_whitespace();
        Some((words.next()?.strip_prefix("cpu")?, words.nth(7)?.parse().ok()?))
    })
}
