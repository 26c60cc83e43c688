//! Decides why a shard stood still, from what it has noticed and from the kernel's counters before and after. Pure.

use coreline_health::latency::samples::StandstillCause;
use coreline_tuning::proc::steal;

/// A time in which a shard did not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Suspected {
    pub(super) shard: u16,
    /// The CPU that it ran on afterwards.
    pub(super) cpu: usize,
    pub(super) ended_us: u64,
    pub(super) length_us: u64,
    pub(super) evidence: Evidence,
}

/// How a shard knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// The scheduler has counted the time as a wait for the CPU.
    RunQueue,
    /// It slept on although its timer was due or bytes had arrived.
    Overslept,
    /// It did nothing while the watchdog was overdue. Perhaps it had nothing to do, and only the watchdog lacked a CPU.
    Watchdog,
    /// A task neither ran nor waited for the CPU. Perhaps it was blocked in the kernel.
    OffCpu,
}

/// The kernel's counters at one moment. What it does not tell is 0.
#[derive(Clone, Debug, Default)]
pub(super) struct Counters {
    pub(super) at_us: u64,
    /// By the CPU quotas of the process.
    pub(super) throttled_us: u64,
    /// The number of each CPU, and the time that the hypervisor has kept from it.
    pub(super) stolen_us: Vec<(usize, u64)>,
    /// How long the watchdog has waited for a CPU.
    pub(super) watchdog_waited_us: u64,
}

/// Most virtual machines lose a little time all along. So what they have lost counts only since a recent reading, or for a long standstill.
const RECENT_US: u64 = 3_000_000;
const RECENT_LENGTHS: u64 = 10;

impl Suspected {
    pub(super) fn began_us(&self) -> u64 {
        self.ended_us.saturating_sub(self.length_us)
    }

    /// `None` if it was no standstill. `continued_us` is the time of the last SIGCONT.
    pub(super) fn cause(&self, before: &Counters, after: &Counters, continued_us: u64) -> Option<StandstillCause> {
        let covers_half = |counter: fn(&Counters) -> u64| 2 * counter(after).saturating_sub(counter(before)) >= self.length_us;
        let stolen = |counters: &Counters| counters.stolen_us.iter().find(|(cpu, _)| *cpu == self.cpu).map_or(0, |(_, us)| *us);
        let is_recent = self.began_us().saturating_sub(before.at_us) <= RECENT_US.max(RECENT_LENGTHS * self.length_us);
        let is_stolen = is_recent && 4 * stolen(after).saturating_sub(stolen(before)) >= 3 * self.length_us;
        match self.evidence {
            evidence if evidence != Evidence::RunQueue && continued_us > self.began_us() => Some(StandstillCause::Stop),
            evidence if evidence != Evidence::OffCpu && covers_half(|counters| counters.throttled_us) => Some(StandstillCause::CpuQuota),
            Evidence::RunQueue => Some(StandstillCause::OtherProgram),
            Evidence::Watchdog if covers_half(|counters| counters.watchdog_waited_us) => None,
            _ if is_stolen => Some(StandstillCause::Hypervisor),
            Evidence::OffCpu => None,
            Evidence::Overslept | Evidence::Watchdog => Some(StandstillCause::Unknown),
        }
    }
}

/// [`Counters::stolen_us`] from the text of `/proc/stat`.
pub(super) fn stolen_us(stat: &str) -> Vec<(usize, u64)> {
    steal::by_cpu(stat).map(|(cpu, ticks)| (cpu, ticks.saturating_mul(steal::TICK_US))).collect()
}

#[cfg(test)]
mod tests {
    use StandstillCause::{CpuQuota, Hypervisor, OtherProgram, Stop, Unknown};

    use super::*;

    /// The causes of 100 ms that ended after 60 s, by evidence.
    fn causes(read_us: u64, after: &Counters, continued_us: u64) -> [Option<StandstillCause>; 4] {
        let before = Counters { at_us: read_us, ..Counters::default() };
        let suspected = |evidence| Suspected { shard: 0, cpu: 3, ended_us: 60_000_000, length_us: 100_000, evidence };
        let all = [Evidence::RunQueue, Evidence::Overslept, Evidence::Watchdog, Evidence::OffCpu];
        all.map(|evidence| suspected(evidence).cause(&before, after, continued_us))
    }

    #[test]
    fn a_cause_is_named_only_if_the_kernel_has_counted_enough_of_it() {
        let quiet = Counters::default();
        let untold = [Some(OtherProgram), Some(Unknown), Some(Unknown), None];
        assert_eq!(causes(59_000_000, &quiet, 50_000_000), untold, "an earlier stop");
        assert_eq!(causes(59_000_000, &quiet, 60_000_100), [Some(OtherProgram), Some(Stop), Some(Stop), Some(Stop)]);

        let throttled = |throttled_us| causes(59_000_000, &Counters { throttled_us, ..Counters::default() }, 0);
        assert_eq!(throttled(90_000), [Some(CpuQuota), Some(CpuQuota), Some(CpuQuota), None]);
        assert_eq!(throttled(9_000), untold);

        let stolen = |stat: &str| Counters { stolen_us: stolen_us(stat), ..Counters::default() };
        let from_own_cpu = stolen("cpu  1 2 3 4 5 6 7 9 0 0\ncpu0 1 2 3 4 5 6 7 0 0 0\ncpu3 1 2 3 4 5 6 7 9 0 0\nintr 1 2 3 4 5 6 7 8\n");
        assert_eq!(causes(59_000_000, &from_own_cpu, 0), [Some(OtherProgram), Some(Hypervisor), Some(Hypervisor), Some(Hypervisor)]);
        assert_eq!(causes(1_000_000, &from_own_cpu, 0), untold, "lost at any time in a minute");
        assert_eq!(causes(59_000_000, &stolen("cpu0 1 2 3 4 5 6 7 90 0 0\ncpu3 1 2 3 4 5 6 7 1 0 0\n"), 0), untold);
    }

    #[test]
    fn a_watchdog_without_a_cpu_proves_nothing_about_a_shard() {
        let starved = Counters { watchdog_waited_us: 70_000, ..Counters::default() };
        assert_eq!(causes(59_000_000, &starved, 0), [Some(OtherProgram), Some(Unknown), None, None]);
    }
}
