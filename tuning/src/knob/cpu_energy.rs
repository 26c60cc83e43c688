//! Power or performance: energy preference and bias, lowest performance level.

use super::{Class, Knob, Look, ProbeKind, Setting, Write};
use crate::facts::Facts;
use crate::value::{Format, Value};

pub(super) const KNOB: Knob = Knob {
    id: "cpu_energy",
    group: "cpu",
    class: Class::OptIn,
    reads: &["/sys/devices/system/cpu/cpufreq/policy*/energy_performance_preference", "/sys/devices/system/cpu/cpufreq/policy*/scaling_governor", "/sys/devices/system/cpu/cpu*/power/energy_perf_bias", "/sys/devices/system/cpu/intel_pstate/min_perf_pct", "/sys/devices/system/cpu/intel_pstate/max_perf_pct", "/sys/firmware/acpi/platform_profile", "/sys/firmware/acpi/platform_profile_choices"],
    writes: &[
        Write::plain("/sys/devices/system/cpu/cpufreq/policy*/energy_performance_preference"),
        Write::plain("/sys/devices/system/cpu/cpu*/power/energy_perf_bias"),
        Write::plain("/sys/devices/system/cpu/intel_pstate/min_perf_pct"),
        Write::plain("/sys/firmware/acpi/platform_profile"),
    ],
    effect: "the processor saves power at the cost of speed, whatever the governor says",
    why: "With hardware-managed frequencies the governor is only a hint; the processor follows these settings.",
    risk: "More power and heat.",
    undo: "`coreline-tune rollback`, or write the old value back; lost at a reboot unless persisted.",
    source: "kernel intel_pstate, amd-pstate, energy_perf_bias; tuned latency-performance.",
    probes: &[ProbeKind::TimerJitter, ProbeKind::WakeUp, ProbeKind::Loopback],
    look,
    ..Knob::BASE
};

fn look(facts: &Facts, _: &Value) -> Look {
    const EPP: &str = "/sys/devices/system/cpu/cpufreq/policy*/energy_performance_preference";
    const BIAS: &str = "/sys/devices/system/cpu/cpu*/power/energy_perf_bias";
    let every = |pattern: &'static str, n: usize, wanted: &str| {
        let wanted = wanted.to_owned();
        facts.snapshot.matching(pattern).map(move |(path, _)| {
            (crate::facts::part(path, n).to_owned(), Setting { path: path.to_owned(), wanted: wanted.clone() })
        })
    };
    // Under the performance governor the preference is fixed and the kernel refuses to change it.
    let preference = every(EPP, 6, "performance").filter(|(_, setting)| {
        facts.snapshot.get(&setting.path.replace("energy_performance_preference", "scaling_governor")) != Some("performance")
    });
    let profiles = facts.snapshot.get("/sys/firmware/acpi/platform_profile_choices").unwrap_or("");
    let platform = every("/sys/firmware/acpi/platform_profile", 4, "performance").filter(|_| profiles.split_whitespace().any(|p| p == "performance"));
    // The kernel lowers the floor to the ceiling, which a limit of power or heat may have set.
    let ceiling = facts.snapshot.get("/sys/devices/system/cpu/intel_pstate/max_perf_pct").unwrap_or("100");
    let floor = every("/sys/devices/system/cpu/intel_pstate/min_perf_pct", 6, ceiling);
    let settings = preference.chain(every(BIAS, 5, "0")).chain(floor).chain(platform);
    Look::each(&facts.snapshot, Format::Plain, settings, "not supported on this host")
}
