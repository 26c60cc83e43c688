//! The knobs, in a file for each subject: the settings that each reads and may write, its reason, risk and undo; and the list of all.
//!
//! A knob's `look` is pure: it turns facts and a value into a [`Look`]. It sees the paths in `reads` and the facts of its devices. The
//! patterns in `writes` are all that is ever written for it (`plan` and `tree` both enforce this). A new knob goes into the file of its
//! subject, and into `ALL`.

#![allow(clippy::needless_update, reason = "knobs start from one base, whether or not they set every field")]

mod clock;
mod cpu_placement;
mod cpu_power;
mod data_dir;
mod disk;
mod huge_pages;
mod kernel;
mod look;
mod memory;
mod net_device;
mod net_steering;
mod start;
mod tcp;

use serde::Serialize;

pub use look::{Direction, Look, Setting};

use crate::facts::{Facts, block, cpus, net};
use crate::value::{Format, Param, Value};
use crate::{Finding, Severity};

/// When a knob is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum Class {
    /// By every profile that does not exclude it.
    Auto,
    /// If a profile or the command line names it.
    OptIn,
    /// Only reported; written only if the command line names it and there is something to write.
    Check,
    /// Never.
    Never,
}

/// A built-in measurement that can show the effect of a knob.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProbeKind {
    /// How late a short sleep ends.
    TimerJitter,
    /// How long a sleeping thread takes to run after a wake-up.
    WakeUp,
    /// Round trip of a small message over loopback.
    Loopback,
    /// Write of one block plus flush.
    WriteFlush,
    /// Large direct writes and reads.
    SequentialDisk,
    /// Random direct reads of single blocks.
    RandomDisk,
}

/// The load that shows the effect of knobs of network devices: loopback traffic does not pass them.
pub(crate) const DEVICE_TRAFFIC: &str = "traffic with another host over a network device";

/// A setting that a knob may write.
#[derive(Clone, Copy, Debug)]
pub struct Write {
    /// Paths, with `*`.
    pub pattern: &'static str,
    /// The kernel's format of the value.
    pub format: Format,
    /// Never lowered.
    pub raise_only: bool,
    /// Lower ranks are written first, by `apply` and by `rollback`.
    pub rank: u8,
    /// Files in the same directory that the kernel changes when this one is written.
    pub resets: &'static [&'static str],
    /// A value that the kernel shows but does not accept: it returns when one of `resets` is written.
    pub not_writable: Option<&'static str>,
}

impl Write {
    /// One pattern of plain values.
    pub const fn plain(pattern: &'static str) -> Write {
        Write { pattern, format: Format::Plain, raise_only: false, rank: 1, resets: &[], not_writable: None }
    }

    /// The same with another format.
    pub const fn spelled(self, format: Format) -> Write {
        Write { format, ..self }
    }

    /// The same, never lowered.
    pub(crate) const fn raising(self) -> Write {
        Write { raise_only: true, ..self }
    }

    /// The same, before all others, changing its neighbours.
    pub const fn leading(self, resets: &'static [&'static str]) -> Write {
        Write { rank: 0, resets, ..self }
    }
}

/// A host setting that can be checked and tuned.
#[derive(Debug)]
pub struct Knob {
    /// Stable name.
    pub id: &'static str,
    /// Part of the host that it belongs to; the order of [`GROUPS`].
    pub group: &'static str,
    /// When it is written.
    pub class: Class,
    /// The paths that it reads, besides those of CPUs and devices that [`Knob::unread`] adds.
    pub reads: &'static [&'static str],
    /// All paths that may be written for it; empty if there are none.
    pub writes: &'static [Write],
    /// The values it accepts.
    pub param: Param,
    /// What happens if it is not set, in one line.
    pub effect: &'static str,
    /// Why the value is right for a broker.
    pub why: &'static str,
    /// What can go wrong.
    pub risk: &'static str,
    /// How to undo it.
    pub undo: &'static str,
    /// Documentation.
    pub source: &'static str,
    /// Measurements that can show its effect.
    pub probes: &'static [ProbeKind],
    /// If no probe can: the load that shows it, which the user has to provide.
    pub load: &'static str,
    /// The decision.
    pub look: fn(&Facts, &Value) -> Look,
}

impl Knob {
    /// A knob that only reads; the base of most others.
    const BASE: Knob = Knob {
        id: "",
        group: "",
        class: Class::Check,
        reads: &[],
        writes: &[],
        param: Param::Fixed,
        effect: "",
        why: "",
        risk: "None: nothing is written.",
        undo: "Nothing to undo.",
        source: "",
        probes: &[],
        load: "",
        look: |_, _| Look::unseen(""),
    };

    /// The base of a knob that writes a setting of the kernel.
    const WRITES_VALUE: Knob =
        Knob { undo: "`coreline-tune rollback`, or write the old value back; lost at a reboot unless persisted.", ..Knob::BASE };

    /// The same for a number.
    const WRITES_NUMBER: Knob =
        Knob { undo: "`coreline-tune rollback`, or write the old number back; lost at a reboot unless persisted.", ..Knob::BASE };

    /// The finding for a host.
    pub fn finding(&self, facts: &Facts, wish: &Value) -> Finding {
        let mut look = self.unread(facts).map_or_else(|| (self.look)(facts, wish), Look::unseen);
        if !look.left.is_empty() {
            look.current += &format!("; left alone: {}", look::summary(&look.left));
        }
        let severity = match (look.severity, self.class) {
            // Settings that are written only on request, or never, are no problem of the host.
            (Severity::Advice, Class::OptIn | Class::Never) => Severity::Hint,
            (severity, _) => severity,
        };
        let remedy = match look.remedy {
            Some(remedy) => remedy,
            None if !look.settings.is_empty() => self.remedy(facts, &look.settings),
            None if severity >= Severity::Hint => format!("coreline-tune explain {}", self.id),
            None => String::new(),
        };
        Finding {
            id: self.id,
            group: self.group,
            class: self.class,
            severity,
            current: look.current,
            wanted: look.wanted,
            effect: self.effect,
            remedy,
        }
    }

    /// A file that its decision depends on and that was not read, with the reason.
    pub fn unread(&self, facts: &Facts) -> Option<String> {
        let of_many = self.reads.iter().any(|pattern| pattern.contains('*'));
        if facts.cut_short && of_many {
            return Some("not read in time: run coreline-tune check".to_owned());
        }
        let mounts = ["/proc/self/mountinfo"].as_slice();
        let shared: &[&[&str]] = match self.group {
            "cpu" => &[cpus::READS],
            "disk" if of_many => &[cpus::READS, block::READS, mounts],
            "network" if of_many => &[cpus::READS, net::READS],
            _ => &[],
        };
        shared.iter().copied().flatten().chain(self.reads).find_map(|pattern| facts.snapshot.unread(pattern))
    }

    /// The command to set it by hand, for users who do not want to run this program as root.
    fn remedy(&self, facts: &Facts, settings: &[Setting]) -> String {
        if let Some(why) = settings.iter().filter_map(|s| facts.unwritable(&s.path)).find(|why| *why != crate::facts::SANDBOXED) {
            return why.to_owned();
        }
        let first = &settings[0];
        let by_hand = match first.path.strip_prefix("/proc/sys/") {
            Some(sysctl) => format!("sysctl -w {}='{}'", sysctl.replace('/', "."), first.wanted),
            None if first.path.starts_with("/@") => format!("{} = {}", crate::tree::shown(&first.path), first.wanted),
            None => format!("echo '{}' > {}", first.wanted, first.path),
        };
        let more = if settings.len() > 1 { format!(" (and {} more)", settings.len() - 1) } else { String::new() };
        match self.class {
            Class::Auto => format!("coreline-tune apply --with {}, or: {by_hand}{more}", self.id),
            Class::OptIn if self.probes.is_empty() => format!("coreline-tune apply --with {}, or: {by_hand}{more}", self.id),
            Class::OptIn => format!("coreline-tune prove --knob {0}, then apply --with {0}, or: {by_hand}{more}", self.id),
            Class::Check | Class::Never => format!("{by_hand}{more}"),
        }
    }

    /// The declared write that covers `path`.
    pub fn write_for(&self, path: &str) -> Option<&'static Write> {
        self.writes.iter().find(|w| crate::snapshot::fits(w.pattern, path))
    }
}

/// The groups in the order of a report: first the settings that can stop the broker.
pub const GROUPS: &[&str] = &["start", "cpu", "memory", "disk", "network", "kernel"];

/// All knobs in the order they are reported.
pub const ALL: &[Knob] = &[
    start::IO_URING,
    start::MEMLOCK,
    start::OPEN_FILES,
    start::KERNEL_RELEASE,
    cpu_power::CPU_GOVERNOR,
    cpu_power::CPU_BOOST,
    cpu_power::CPU_ENERGY,
    cpu_power::CPU_DMA_LATENCY,
    cpu_power::CPU_RESUME_LATENCY,
    cpu_placement::CPU_SMT,
    cpu_placement::CPU_ISOLATION,
    cpu_placement::CPU_PARTITION,
    cpu_power::CPU_BOOT_LIMITS,
    cpu_placement::WORKQUEUE_CPUS,
    cpu_placement::NUMA_NODES,
    clock::CLOCKSOURCE,
    huge_pages::HUGE_PAGES,
    huge_pages::HUGE_PAGES_DEFRAG,
    huge_pages::HUGE_PAGES_COLLAPSE,
    memory::SWAPPINESS,
    memory::MEMORY_SIZE,
    memory::VM_DIRTY,
    memory::ZONE_RECLAIM,
    memory::MIN_FREE_KBYTES,
    memory::MAX_MAP_COUNT,
    disk::DISK_SCHEDULER,
    disk::DISK_NOMERGES,
    disk::DISK_NR_REQUESTS,
    disk::DISK_READ_AHEAD,
    disk::DISK_RQ_AFFINITY,
    disk::DISK_IO_POLL,
    disk::DISK_WBT,
    disk::DISK_IRQ,
    disk::DISK_WRITE_CACHE,
    data_dir::FILESYSTEM,
    data_dir::MOUNT_OPTIONS,
    data_dir::DISK_SPACE,
    data_dir::FSTRIM,
    data_dir::BALLAST_FILE,
    disk::IO_PROPERTIES,
    net_steering::NET_IRQ,
    net_steering::IRQBALANCE,
    net_steering::NET_RPS,
    net_steering::NET_RFS,
    net_steering::NET_ARFS,
    net_steering::NET_XPS,
    net_device::NET_CHANNELS,
    net_device::NET_RINGS,
    net_device::NET_COALESCING,
    net_device::NET_OFFLOADS,
    net_device::NAPI_DEFER,
    net_device::NAPI_THREADED,
    net_device::BUSY_POLL,
    tcp::ACCEPT_BACKLOG,
    tcp::SYN_BACKLOG,
    tcp::TCP_MEMORY,
    tcp::TCP_BUFFERS,
    tcp::TCP_SLOW_START,
    tcp::TCP_NOTSENT,
    tcp::TCP_FASTOPEN,
    kernel::STAT_INTERVAL,
    kernel::NUMA_BALANCING,
    kernel::TIMER_MIGRATION,
    kernel::NMI_WATCHDOG,
    kernel::AIO_EVENTS,
    kernel::CORE_DUMP,
    clock::CLOCK_SYNC,
];

/// The knob of a name.
pub fn find(id: &str) -> Option<&'static Knob> {
    ALL.iter().find(|k| k.id == id)
}

/// The most similar known name, for error messages.
pub fn nearest(id: &str) -> Option<&'static str> {
    crate::value::nearest(ALL.iter().map(|k| k.id), id)
}

#[cfg(test)]
mod tests;
