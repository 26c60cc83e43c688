//! The cost and the accuracy of timestamps.

use super::{Class, Knob, Look, ProbeKind, Setting, Write};
use crate::facts::Facts;
use crate::value::Value;

/// The clock source, which decides the cost of a timestamp.
pub(super) const CLOCKSOURCE: Knob = Knob {
    id: "clocksource",
    group: "cpu",
    class: Class::Check,
    reads: &[
        "/sys/devices/system/clocksource/clocksource0/current_clocksource",
        "/sys/devices/system/clocksource/clocksource0/available_clocksource",
    ],
    writes: &[Write::plain("/sys/devices/system/clocksource/clocksource0/current_clocksource")],
    effect: "each timestamp costs a system call of about a microsecond",
    why: "Some clock sources can be read without a system call. Any of them is fine: tsc is wrong for KVM guests and does not exist on ARM.",
    risk: "If the kernel has marked the TSC as unstable, it may differ between sockets.",
    source: "kernel timekeeping.",
    probes: &[ProbeKind::TimerJitter, ProbeKind::Loopback],
    look: clocksource,
    ..Knob::WRITES_VALUE
};

const CLOCKSOURCE_PATH: &str = "/sys/devices/system/clocksource/clocksource0/current_clocksource";
/// Clock sources that are read without a system call, best first.
const FAST: &[&str] = &["tsc", "kvm-clock", "hyperv_clocksource_tsc_page", "arch_sys_counter"];

fn clocksource(facts: &Facts, _: &Value) -> Look {
    let Some(current) = &facts.clocksource else { return Look::unseen("not available") };
    if FAST.contains(&current.as_str()) {
        return Look::ok(current).wanting("one without a system call");
    }
    let available = facts.snapshot.get("/sys/devices/system/clocksource/clocksource0/available_clocksource").unwrap_or("");
    let best = FAST.iter().find(|fast| available.split_whitespace().any(|a| a == **fast));
    let look = Look::off(current, best.map_or("one without a system call", |b| b));
    match best {
        Some(best) => Look { settings: vec![Setting { path: CLOCKSOURCE_PATH.to_owned(), wanted: (*best).to_owned() }], ..look },
        None => look.by("no fast one is available; look for `clocksource: timekeeping watchdog` in the kernel log"),
    }
}

/// Whether a time daemon synchronizes the clock.
pub(super) const CLOCK_SYNC: Knob = Knob {
    id: "clock_sync",
    group: "kernel",
    class: Class::Check,
    reads: &[
        "/run/systemd/timesync/synchronized?",
        "/run/chrony/chronyd.pid?",
        "/run/chronyd.pid?",
        "/run/ntpd.pid?",
        "/run/ntp.pid?",
        "/sys/class/ptp/*/clock_name",
    ],
    effect: "timestamps of records are wrong, and with them retention by age and searches by time",
    why: "Clients and brokers write their time into records.",
    source: "chronyd(8), systemd-timesyncd(8).",
    look: clock_sync,
    ..Knob::BASE
};

fn clock_sync(facts: &Facts, _: &Value) -> Look {
    const DAEMONS: &[(&str, &str)] = &[
        ("/run/systemd/timesync/synchronized", "systemd-timesyncd, synchronized"),
        ("/run/chrony/chronyd.pid", "chronyd runs"),
        ("/run/chronyd.pid", "chronyd runs"),
        ("/run/ntpd.pid", "ntpd runs"),
        ("/run/ntp.pid", "ntpd runs"),
    ];
    if facts.platform.kind == crate::platform::Kind::Container {
        return Look::inapplicable("a container uses the clock of the host");
    }
    if let Some((_, text)) = DAEMONS.iter().find(|(path, _)| facts.snapshot.exists(path)) {
        return Look::ok(*text);
    }
    match facts.snapshot.matching("/sys/class/ptp/*/clock_name").find(|(_, e)| e.text.contains("kvm") || e.text.contains("hyperv")) {
        Some((_, clock)) => Look::hint(format!("no time daemon found; the hypervisor offers {}", clock.text), "a time daemon")
            .by("install chrony and add `refclock PHC /dev/ptp0`"),
        None => Look::off("no time daemon found", "chronyd or systemd-timesyncd").by("install chrony"),
    }
}
