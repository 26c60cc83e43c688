//! Frequencies and idle states of the CPUs.

use super::{Class, Knob, Look, ProbeKind, Setting, Write};
use crate::facts::Facts;
use crate::value::{Format, Param, Value};

/// The frequency governor of every policy.
pub(super) const CPU_GOVERNOR: Knob = Knob {
    id: "cpu_governor",
    group: "cpu",
    class: Class::Auto,
    reads: &[
        "/sys/devices/system/cpu/cpufreq/policy*/scaling_governor",
        "/sys/devices/system/cpu/cpufreq/policy*/scaling_available_governors",
    ],
    writes: &[Write::plain("/sys/devices/system/cpu/cpufreq/policy*/scaling_governor")],
    effect: "after a pause the first requests wait until the CPU frequency has risen again",
    why: "A broker is idle between bursts, and other governors lower the frequency in these pauses.",
    risk: "More power and heat; less battery life on a laptop.",
    source: "kernel cpufreq; tuned.",
    probes: &[ProbeKind::TimerJitter, ProbeKind::WakeUp, ProbeKind::Loopback],
    look: cpu_governor,
    ..Knob::WRITES_VALUE
};

fn cpu_governor(facts: &Facts, _: &Value) -> Look {
    let governors = facts.snapshot.matching("/sys/devices/system/cpu/cpufreq/policy*/scaling_governor");
    let settings = governors.filter_map(|(path, _)| {
        let available = facts.snapshot.get(&path.replace("scaling_governor", "scaling_available_governors"));
        // A driver without this governor would refuse it.
        if available.is_some_and(|a| !a.split_whitespace().any(|g| g == "performance")) {
            return None;
        }
        Some((crate::facts::part(path, 6).to_owned(), Setting { path: path.to_owned(), wanted: "performance".to_owned() }))
    });
    Look::each(&facts.snapshot, Format::Plain, settings, "no frequency control on this host")
}

/// Turbo frequencies: only reported.
pub(super) const CPU_BOOST: Knob = Knob {
    id: "cpu_boost",
    group: "cpu",
    class: Class::Check,
    reads: &["/sys/devices/system/cpu/cpufreq/boost", "/sys/devices/system/cpu/intel_pstate/no_turbo"],
    effect: "none: turbo gives lower latency, a fixed frequency gives steadier measurements",
    why: "Turbo on gives lower latency, off gives steadier measurements. The choice is yours.",
    source: "kernel cpufreq/boost and intel_pstate/no_turbo.",
    look: cpu_boost,
    ..Knob::BASE
};

fn cpu_boost(facts: &Facts, _: &Value) -> Look {
    let boost = facts.snapshot.number("/sys/devices/system/cpu/cpufreq/boost");
    let turbo = facts.snapshot.number("/sys/devices/system/cpu/intel_pstate/no_turbo").map(|off| 1 - off.min(1));
    match boost.or(turbo) {
        Some(0) => Look::ok("off").wanting("any"),
        Some(_) => Look::ok("on").wanting("any"),
        None => Look::inapplicable("no turbo control on this host"),
    }
}

/// Power or performance: energy preference and bias, lowest performance level.
pub(super) const CPU_ENERGY: Knob = Knob {
    id: "cpu_energy",
    group: "cpu",
    class: Class::OptIn,
    reads: &[
        "/sys/devices/system/cpu/cpufreq/policy*/energy_performance_preference",
        "/sys/devices/system/cpu/cpufreq/policy*/scaling_governor",
        "/sys/devices/system/cpu/cpu*/power/energy_perf_bias",
        "/sys/devices/system/cpu/intel_pstate/min_perf_pct",
        "/sys/devices/system/cpu/intel_pstate/max_perf_pct",
        "/sys/firmware/acpi/platform_profile",
        "/sys/firmware/acpi/platform_profile_choices",
    ],
    writes: &[
        Write::plain("/sys/devices/system/cpu/cpufreq/policy*/energy_performance_preference"),
        Write::plain("/sys/devices/system/cpu/cpu*/power/energy_perf_bias"),
        Write::plain("/sys/devices/system/cpu/intel_pstate/min_perf_pct"),
        Write::plain("/sys/firmware/acpi/platform_profile"),
    ],
    effect: "the processor saves power at the cost of speed, whatever the governor says",
    why: "With hardware-managed frequencies the governor is only a hint; the processor follows these settings.",
    risk: "More power and heat.",
    source: "kernel intel_pstate, amd-pstate, energy_perf_bias; tuned latency-performance.",
    probes: &[ProbeKind::TimerJitter, ProbeKind::WakeUp, ProbeKind::Loopback],
    look: cpu_energy,
    ..Knob::WRITES_VALUE
};

fn cpu_energy(facts: &Facts, _: &Value) -> Look {
    const EPP: &str = "/sys/devices/system/cpu/cpufreq/policy*/energy_performance_preference";
    const BIAS: &str = "/sys/devices/system/cpu/cpu*/power/energy_perf_bias";
    let every = |pattern: &'static str, n: usize, wanted: &str| {
        let wanted = wanted.to_owned();
        facts
            .snapshot
            .matching(pattern)
            .map(move |(path, _)| (crate::facts::part(path, n).to_owned(), Setting { path: path.to_owned(), wanted: wanted.clone() }))
    };
    // Under the performance governor the preference is fixed and the kernel refuses to change it.
    let preference = every(EPP, 6, "performance").filter(|(_, setting)| {
        facts.snapshot.get(&setting.path.replace("energy_performance_preference", "scaling_governor")) != Some("performance")
    });
    let profiles = facts.snapshot.get("/sys/firmware/acpi/platform_profile_choices").unwrap_or("");
    let platform =
        every("/sys/firmware/acpi/platform_profile", 4, "performance").filter(|_| profiles.split_whitespace().any(|p| p == "performance"));
    // The kernel lowers the floor to the ceiling, which a limit of power or heat may have set.
    let ceiling = facts.snapshot.get("/sys/devices/system/cpu/intel_pstate/max_perf_pct").unwrap_or("100");
    let floor = every("/sys/devices/system/cpu/intel_pstate/min_perf_pct", 6, ceiling);
    let settings = preference.chain(every(BIAS, 5, "0")).chain(floor).chain(platform);
    Look::each(&facts.snapshot, Format::Plain, settings, "not supported on this host")
}

/// The deepest idle state of all CPUs, limited by an open file as long as a process holds it.
pub(super) const CPU_DMA_LATENCY: Knob = Knob {
    id: "cpu_dma_latency",
    group: "cpu",
    class: Class::OptIn,
    reads: &[
        "/dev/cpu_dma_latency?",
        "/sys/devices/system/cpu/cpu0/cpuidle/state*/latency",
        "/sys/devices/system/cpu/cpu0/cpuidle/state*/name",
    ],
    param: Param::Number { default: 10, min: 0, max: 1000, unit: "us" },
    effect: "a CPU in a deep idle state needs 10 to 100 microseconds to wake up",
    why: "An open /dev/cpu_dma_latency with a limit keeps all CPUs out of deeper states. The limit ends with the process that holds it.",
    risk: "Some watts more per socket when idle, and less turbo for other CPUs.",
    undo: "Stop the broker or `coreline-tune hold`.",
    source: "kernel PM QoS; tuned force_latency.",
    probes: &[ProbeKind::WakeUp, ProbeKind::TimerJitter, ProbeKind::Loopback],
    look: cpu_dma_latency,
    ..Knob::BASE
};

fn cpu_dma_latency(facts: &Facts, wish: &Value) -> Look {
    if !facts.snapshot.exists("/dev/cpu_dma_latency") {
        return Look::inapplicable("no /dev/cpu_dma_latency on this host");
    }
    let wanted = wish.number();
    match facts.idle_states.iter().filter(|s| !s.disabled).max_by_key(|s| s.exit_latency_us) {
        None => Look::inapplicable("no idle states (the hypervisor manages them)"),
        Some(deepest) if deepest.exit_latency_us <= wanted => {
            Look::ok(format!("deepest state {} wakes up in {} us", deepest.name, deepest.exit_latency_us))
                .wanting(format!("<= {wanted} us"))
        }
        Some(deepest) => Look::hint(format!("{} wakes up in {} us", deepest.name, deepest.exit_latency_us), format!("<= {wanted} us"))
            .by(format!("set runtime.cpu.latency.us={wanted} for the broker, or: coreline-tune hold --latency-us {wanted}")),
    }
}

/// The deepest idle state of each CPU, limited by a kernel setting.
pub(super) const CPU_RESUME_LATENCY: Knob = Knob {
    id: "cpu_resume_latency",
    group: "cpu",
    class: Class::OptIn,
    reads: &["/sys/devices/system/cpu/cpu*/power/pm_qos_resume_latency_us", "/sys/devices/system/cpu/cpu0/cpuidle/state*/latency"],
    writes: &[Write::plain("/sys/devices/system/cpu/cpu*/power/pm_qos_resume_latency_us")],
    param: Param::Number { default: 10, min: 1, max: 1000, unit: "us" },
    effect: "a CPU in a deep idle state needs 10 to 100 microseconds to wake up",
    why: "Like cpu_dma_latency, but for each CPU and without a process that holds it: for hosts where the broker uses only some CPUs.",
    risk: "More power when idle, also after the broker has stopped.",
    source: "kernel PM QoS, Documentation/ABI/testing/sysfs-devices-power.",
    probes: &[ProbeKind::WakeUp, ProbeKind::TimerJitter, ProbeKind::Loopback],
    look: cpu_resume_latency,
    ..Knob::WRITES_VALUE
};

fn cpu_resume_latency(facts: &Facts, wish: &Value) -> Look {
    let wanted = wish.number();
    if facts.idle_states.iter().all(|s| s.exit_latency_us <= wanted) {
        return Look::inapplicable("no idle state takes longer");
    }
    // 0 means no limit; a lower limit stays.
    let files: Vec<_> = facts.snapshot.matching("/sys/devices/system/cpu/cpu*/power/pm_qos_resume_latency_us").collect();
    if files.is_empty() {
        return Look::inapplicable("no limit for single CPUs on this host");
    }
    let loose = files.into_iter().filter(|(_, e)| e.text != "n/a" && e.text.parse::<u64>().is_ok_and(|now| now == 0 || now > wanted));
    let settings =
        loose.map(|(path, _)| (crate::facts::part(path, 5).to_owned(), Setting { path: path.to_owned(), wanted: wanted.to_string() }));
    let settings: Vec<_> = settings.collect();
    if settings.is_empty() {
        return Look::ok(format!("{wanted} us or less on all CPUs")).wanting(format!("<= {wanted} us"));
    }
    Look::each(&facts.snapshot, Format::Plain, settings, "no limit for single CPUs on this host")
}

/// Limits of idle states and frequencies on the kernel command line: only reported.
pub(super) const CPU_BOOT_LIMITS: Knob = Knob {
    id: "cpu_boot_limits",
    group: "cpu",
    class: Class::Check,
    reads: &["/proc/cmdline"],
    effect: "none: idle states can be limited at run time, without a reboot",
    why: "`idle=poll` and `max_cstate` cost power as long as the host runs, and `intel_pstate=disable` removes the better driver. \
          The broker's setting `runtime.cpu.latency.us` has the same effect only while the broker runs.",
    source: "kernel-parameters.",
    look: cpu_boot_limits,
    ..Knob::BASE
};

fn cpu_boot_limits(facts: &Facts, _: &Value) -> Look {
    const LIMITS: &[&str] =
        &["intel_idle.max_cstate=", "processor.max_cstate=", "intel_pstate=disable", "amd_pstate=disable", "idle=", "mitigations="];
    let Some(line) = &facts.kernel_command_line else { return Look::unseen("cannot be read") };
    let found: Vec<&str> = line.split_whitespace().filter(|word| LIMITS.iter().any(|limit| word.starts_with(limit))).collect();
    Look::ok(if found.is_empty() { "none".to_owned() } else { found.join(" ") }).wanting("any")
}
