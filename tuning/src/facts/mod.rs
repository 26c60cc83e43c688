//! All facts of a host that the checks and the results of measurements need, read once.
//!
//! The named fields are for people and result files. Knobs use the [`Snapshot`] behind them, so that they see exactly the paths that they
//! declare. Callers: the checks, the bench harness (host section of a result), `coreline-tune check --json`.

pub(crate) mod block;
pub(crate) mod cpus;
pub(crate) mod net;
mod queue_names;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::Serialize;

pub use block::{Disk, DiskKind};
pub use cpus::HostCpus;
pub use net::{Interrupt, Nic};

use crate::ballast;
use crate::knob;
use crate::layout::{Layout, Mode};
use crate::platform::{self, Platform};
use crate::proc::mounts::{self, Mount};
use crate::proc::steal;
use crate::snapshot::Snapshot;
use crate::sysfs::{Root, bracketed};
use crate::value::{CpuSet, cpu_list};

/// Time limit for callers that only give advice and must not wait, such as a broker that starts. The rest counts as unread.
const READ_TIME_MAX: Duration = Duration::from_millis(350);

/// The broker's default data directory.
pub const DATA_DIR: &str = "/var/lib/coreline";

/// Paths that neither the knobs nor the platform declare.
const READS: &[&str] = &[
    "/etc/default/irqbalance-coreline",
    "/proc/meminfo",
    "/proc/pressure/*",
    "/proc/self/cgroup",
    "/proc/self/limits",
    "/proc/stat",
    "/proc/swaps",
    "/proc/sys/kernel/hostname",
    "/proc/sys/kernel/random/boot_id",
    "/sys/devices/system/cpu/cpu0/cpuidle/state*/disable",
    "/sys/devices/system/cpu/cpu0/cpuidle/state*/latency",
    "/sys/devices/system/cpu/cpu0/cpuidle/state*/name",
    "/sys/devices/system/cpu/cpufreq/policy*/scaling_driver",
    "/sys/devices/system/cpu/cpufreq/policy*/scaling_governor",
    "/sys/devices/system/cpu/vulnerabilities/*",
    "/sys/fs/cgroup/cpu.max",
    "/sys/fs/cgroup/memory.max",
];

/// An idle state of the first CPU.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct IdleState {
    /// Its name.
    pub name: String,
    /// Wake-up time, microseconds.
    pub exit_latency_us: u64,
    /// Switched off.
    pub disabled: bool,
}

/// Facts of a host. `None` or empty: missing or not readable.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Facts {
    /// Kernel release, such as `6.18.1`.
    pub kernel_release: Option<String>,
    /// The kernel's command line.
    pub kernel_command_line: Option<String>,
    /// Changes with each boot.
    pub boot_id: Option<String>,
    /// Bare metal, virtual machine, container, WSL, with the evidence.
    pub platform: Platform,
    /// `kernel.io_uring_disabled`: 0 allowed, 1 restricted, 2 disabled.
    pub io_uring_disabled: Option<u64>,
    /// Hard limit of locked memory in bytes, to which the broker raises its own; `u64::MAX` is unlimited.
    pub memlock_hard: Option<u64>,
    /// Hard limit of open files.
    pub nofile_hard: Option<u64>,
    /// The CPU's name.
    pub cpu_model: Option<String>,
    /// Online CPUs, as the kernel lists them.
    pub cpus_online: Option<String>,
    /// Frequency governors in use; empty on hosts without frequency control (most virtual machines).
    pub governors: Vec<String>,
    /// Driver of the frequency control.
    pub frequency_driver: Option<String>,
    /// Idle states of the first CPU.
    pub idle_states: Vec<IdleState>,
    /// Two threads per core in use.
    pub smt_active: Option<bool>,
    /// Number of NUMA nodes.
    pub numa_nodes: usize,
    /// Mitigation per CPU vulnerability.
    pub mitigations: BTreeMap<String, String>,
    /// The clock source in use.
    pub clocksource: Option<String>,
    /// Memory in bytes.
    pub memory_bytes: Option<u64>,
    /// Transparent huge pages: always, madvise or never.
    pub huge_pages: Option<String>,
    /// `vm.swappiness`.
    pub swappiness: Option<u64>,
    /// Whether any swap is active.
    pub swap_active: Option<bool>,
    /// (device, scheduler) of each block device that has a queue.
    pub block_schedulers: Vec<(String, String)>,
    /// Block devices that could hold data.
    pub disks: Vec<Disk>,
    /// Network devices with a driver.
    pub network: Vec<Nic>,
    /// Mounts of real devices.
    pub mounts: Vec<Mount>,
    /// Points below `/proc` and `/sys` that are mounted read-only, as in containers.
    pub read_only: Vec<String>,
    /// Points below `/proc` and `/sys` that are mounted writable.
    #[serde(skip)]
    pub writable: Vec<String>,
    /// `net.core.somaxconn`.
    pub somaxconn: Option<u64>,
    /// Limits of the control group, by file name.
    pub cgroup: BTreeMap<String, String>,
    /// Pressure stall information at the time of reading, by resource.
    pub pressure: BTreeMap<String, String>,
    /// Steal time since boot, clock ticks.
    pub steal_ticks: Option<u64>,
    /// Data directory for the storage checks, with its links resolved.
    pub data_dir: String,
    /// Paths that exist but could not be read by this user.
    pub not_seen: Vec<String>,
    /// Reading took too long and was cut short.
    pub cut_short: bool,
    /// The mount of the data directory, of whatever kind.
    #[serde(skip)]
    pub mount: Option<Mount>,
    /// Cores, nodes, isolated and reserved CPUs.
    #[serde(skip)]
    pub host_cpus: HostCpus,
    /// What runs on which CPUs.
    #[serde(skip)]
    pub layout: Layout,
    /// All settings that were read.
    #[serde(skip)]
    pub snapshot: Snapshot,
}

impl Facts {
    /// Reads the host below `root`, for data in [`DATA_DIR`].
    pub fn read(root: &Root) -> Facts {
        Facts::read_for(root, DATA_DIR)
    }

    /// Reads the host below `root`, for data in `data_dir`. Opens files for reading only, and is cut short after a third of a second.
    pub fn read_for(root: &Root, data_dir: &str) -> Facts {
        Facts::read_until(root, data_dir, Some(Instant::now() + READ_TIME_MAX))
    }

    /// The same without a time limit, for decisions.
    pub fn read_all(root: &Root, data_dir: &str) -> Facts {
        Facts::read_until(root, data_dir, None)
    }

    fn read_until(root: &Root, data_dir: &str, deadline: Option<Instant>) -> Facts {
        let patterns = READS.iter().chain(platform::READS).chain(block::READS).chain(cpus::READS).chain(net::READS);
        let patterns = patterns.chain(knob::ALL.iter().flat_map(|k| k.reads.iter())).copied();
        let mut snapshot = Snapshot::read_until(root, patterns, deadline);
        let data_dir = &root.resolve(data_dir);
        let ballast_path = ballast::path_in(data_dir);
        match ballast::read(root, &ballast_path) {
            Ok(bytes) => snapshot.insert(ballast_path, bytes),
            Err(error) if error.raw_os_error().is_some() => snapshot.note(ballast_path, &error),
            Err(_) => {}
        }
        if root.is_host() {
            add_space(&mut snapshot, data_dir);
            add_page_size(&mut snapshot);
            crate::ethtool::read_into(&mut snapshot, deadline);
            crate::netdev::read_into(&mut snapshot, deadline);
        }
        Facts::of(snapshot, data_dir)
    }

    /// The facts of a snapshot. Pure.
    pub fn of(snapshot: Snapshot, data_dir: &str) -> Facts {
        let text = |path: &str| snapshot.get(path).map(str::to_owned);
        let by_name = |pattern: &str| -> BTreeMap<String, String> {
            snapshot.matching(pattern).map(|(path, e)| (last(path).to_owned(), e.text.clone())).collect()
        };
        let cpuinfo = snapshot.get("/proc/cpuinfo").unwrap_or("");
        let mut cgroup = by_name("/sys/fs/cgroup/*.max");
        cgroup.extend(by_name("/sys/fs/cgroup/cpuset.cpus.effective"));
        let mounts = mounts::parse(snapshot.get("/proc/self/mountinfo").unwrap_or(""));
        let kernel_mounts = |read_only: bool| -> Vec<String> {
            let of_kernel = |point: &str| point.starts_with("/proc") || point.starts_with("/sys");
            mounts.iter().filter(|m| m.read_only == read_only && of_kernel(&m.point)).map(|m| m.point.clone()).collect()
        };
        let facts = Facts {
            read_only: kernel_mounts(true),
            writable: kernel_mounts(false),
            kernel_release: text("/proc/sys/kernel/osrelease"),
            kernel_command_line: text("/proc/cmdline"),
            boot_id: text("/proc/sys/kernel/random/boot_id"),
            platform: Platform::of(&snapshot),
            io_uring_disabled: snapshot.number("/proc/sys/kernel/io_uring_disabled"),
            memlock_hard: limit(&snapshot, "Max locked memory").map(|(_, hard)| hard),
            nofile_hard: limit(&snapshot, "Max open files").map(|(_, hard)| hard),
            cpu_model: cpuinfo.lines().find(|l| l.starts_with("model name")).and_then(|l| Some(l.split_once(':')?.1.trim().to_owned())),
            cpus_online: text("/sys/devices/system/cpu/online"),
            governors: snapshot.matching("/sys/devices/system/cpu/cpufreq/policy*/scaling_governor").map(|(_, e)| e.text.clone()).collect(),
            frequency_driver: snapshot
                .matching("/sys/devices/system/cpu/cpufreq/policy*/scaling_driver")
                .next()
                .map(|(_, e)| e.text.clone()),
            idle_states: idle_states(&snapshot),
            smt_active: snapshot.number("/sys/devices/system/cpu/smt/active").map(|n| n != 0),
            numa_nodes: snapshot.matching("/sys/devices/system/node/node*/cpulist").count(),
            mitigations: by_name("/sys/devices/system/cpu/vulnerabilities/*"),
            clocksource: text("/sys/devices/system/clocksource/clocksource0/current_clocksource"),
            memory_bytes: meminfo(&snapshot, "MemTotal:"),
            huge_pages: snapshot.choice("/sys/kernel/mm/transparent_hugepage/enabled").map(str::to_owned),
            swappiness: snapshot.number("/proc/sys/vm/swappiness"),
            swap_active: snapshot.get("/proc/swaps").map(|t| t.lines().count() > 1),
            block_schedulers: snapshot
                .matching("/sys/block/*/queue/scheduler")
                .filter(|(path, _)| !block::is_virtual(part(path, 3)))
                .map(|(path, e)| (part(path, 3).to_owned(), bracketed(&e.text).to_owned()))
                .collect(),
            disks: block::disks(&snapshot),
            network: net::nics(&snapshot),
            mounts: mounts.iter().filter(|m| m.device.starts_with("/dev/") || m.kind == "zfs" || m.kind == "overlay").cloned().collect(),
            somaxconn: snapshot.number("/proc/sys/net/core/somaxconn"),
            cgroup,
            pressure: by_name("/proc/pressure/*"),
            steal_ticks: snapshot.get("/proc/stat").and_then(steal::total),
            data_dir: data_dir.to_owned(),
            not_seen: snapshot.denied().map(str::to_owned).collect(),
            cut_short: snapshot.cut_short,
            mount: mounts::mount_of(&mounts, data_dir).cloned(),
            host_cpus: HostCpus::of(&snapshot),
            layout: Layout::default(),
            snapshot: Snapshot::default(),
        };
        Facts { snapshot, ..facts }.laid_out(Mode::Spread)
    }

    /// The same host with these CPUs reserved for the broker, whatever its unit says now.
    pub fn reserving(mut self, cpus: Option<CpuSet>) -> Facts {
        self.host_cpus.reserved = cpus;
        self.laid_out(Mode::Spread)
    }

    /// The same host with the layout for this way to place interrupts.
    pub(crate) fn laid_out(mut self, mode: Mode) -> Facts {
        self.layout = Layout::decide(&self, mode);
        self
    }

    /// Numbers of the online CPUs.
    pub fn cpus(&self) -> Vec<usize> {
        self.cpus_online.as_deref().and_then(cpu_list).unwrap_or_default()
    }

    /// The mount with the data directory.
    pub(crate) fn data_mount(&self) -> Option<&Mount> {
        self.mount.as_ref()
    }

    /// The block device of the data directory's file system, as named below `/sys/block`.
    pub(crate) fn data_device(&self) -> Option<String> {
        block::device_of(&self.snapshot, self.data_mount()?)
    }

    /// The mount option that keeps flushes of the data directory from its disks, unless those are known to cache no writes.
    pub(crate) fn dropped_flushes(&self) -> Option<&str> {
        const OPTIONS: [&str; 5] = ["nobarrier", "barrier=0", "fsync_mode=nobarrier", "volatile", "fsync=volatile"];
        let option = self.data_mount()?.options.split(',').find(|option| OPTIONS.contains(option))?;
        let disks = self.data_device().and_then(|device| block::disks_below(&self.snapshot, &device));
        let writes_through = |disk: &String| self.snapshot.get(&format!("/sys/block/{disk}/queue/write_cache")) == Some("write through");
        (!disks.is_some_and(|disks| disks.iter().all(writes_through))).then_some(option)
    }

    /// True if irqbalance runs and the files of `persist` do not exclude this device's driver from it.
    pub(crate) fn is_balanced(&self, nic: &Nic) -> bool {
        let ban = format!("--banmod={}", nic.driver.as_deref().unwrap_or(""));
        let variables = self.snapshot.get(&format!("/{}", crate::persist::IRQBALANCE_VARIABLES));
        let is_banned = variables.is_none_or(|text| text.split([' ', '"']).any(|word| word == ban));
        self.runs_irqbalance() && !(self.snapshot.exists(&format!("/{}", crate::persist::IRQBALANCE)) && is_banned)
    }

    /// The size of a memory page; recordings without it are from hosts with 4 KiB.
    pub fn page_bytes(&self) -> u64 {
        self.snapshot.number(PAGE_BYTES).filter(|bytes| *bytes > 0).unwrap_or(4096)
    }

    /// True when irqbalance runs.
    pub(crate) fn runs_irqbalance(&self) -> bool {
        ["/run/irqbalance", "/run/irqbalance.pid", "/run/irqbalance/irqbalance.pid"].iter().any(|path| self.snapshot.exists(path))
    }

    /// Whether this process has a capability (number in `linux/capability.h`). If the kernel does not report it, root has it.
    pub(crate) fn has_capability(&self, number: u32) -> bool {
        let status = self.snapshot.get("/proc/self/status").unwrap_or("");
        let set = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("CapEff:")?.trim(), 16).ok());
        set.map_or(self.platform.root_user, |set| set >> number & 1 == 1)
    }

    /// Why `path` cannot be written: a read-only mount or file mode.
    pub fn unwritable(&self, path: &str) -> Option<&'static str> {
        let depth = |points: &[String]| points.iter().filter(|p| mounts::is_below(path, p)).map(String::len).max();
        // The nearest mount above the path decides.
        if depth(&self.read_only) > depth(&self.writable) {
            let is_service = self.platform.systemd && self.platform.kind != platform::Kind::Container;
            return Some(if is_service { SANDBOXED } else { "mounted read-only, as in a container: set it on the host" });
        }
        self.snapshot.entry(path).filter(|e| e.read_only).map(|_| "managed by the kernel: it cannot be written")
    }
}

/// Why a service of the host cannot write a setting. Root's shell can.
pub(crate) const SANDBOXED: &str =
    "mounted read-only, as in a service with ProtectKernelTunables=: set it on the host, outside the service";

/// Soft and hard limit by the name in `/proc/self/limits`; unlimited is `u64::MAX`.
pub fn limit(snapshot: &Snapshot, name: &str) -> Option<(u64, u64)> {
    let line = snapshot.get("/proc/self/limits")?.lines().find_map(|l| l.strip_prefix(name))?;
    let mut values = line.split_whitespace().map(|v| if v == "unlimited" { Some(u64::MAX) } else { v.parse().ok() });
    Some((values.next()??, values.next()??))
}

/// A line of `/proc/meminfo` in bytes.
pub fn meminfo(snapshot: &Snapshot, name: &str) -> Option<u64> {
    let line = snapshot.get("/proc/meminfo")?.lines().find_map(|l| l.strip_prefix(name))?;
    line.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

/// The `n`-th name of a path; `/sys/block/sda`: 1 is `sys`, 3 is `sda`.
pub fn part(path: &str, n: usize) -> &str {
    path.split('/').nth(n).unwrap_or("")
}

/// The last name of a path.
pub fn last(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or("")
}

fn idle_states(snapshot: &Snapshot) -> Vec<IdleState> {
    let names = snapshot.matching("/sys/devices/system/cpu/cpu0/cpuidle/state*/name");
    names
        .map(|(path, name)| {
            let of = |file: &str| snapshot.number(&path.replace("/name", file)).unwrap_or(0);
            IdleState { name: name.text.clone(), exit_latency_us: of("/latency"), disabled: of("/disable") != 0 }
        })
        .collect()
}

/// Not a file.
const PAGE_BYTES: &str = "/@page_bytes";

fn add_page_size(snapshot: &mut Snapshot) {
    if let Ok(Some(bytes)) = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE) {
        snapshot.insert(PAGE_BYTES, bytes.to_string());
    }
}

/// Free and total space of the file system of the data directory or its nearest existing parent.
fn add_space(snapshot: &mut Snapshot, data_dir: &str) {
    let mut dir = std::path::Path::new(data_dir);
    loop {
        if let Ok(stat) = nix::sys::statvfs::statvfs(dir) {
            let unit = stat.fragment_size();
            snapshot.insert("/@space", format!("{} {}", stat.blocks_available() * unit, stat.blocks() * unit));
            return;
        }
        match dir.parent() {
            Some(parent) => dir = parent,
            None => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_and_memory_are_read_by_name() {
        let snapshot = Snapshot::parse(
            "/proc/self/limits = Limit  Soft Limit  Hard Limit  Units\\nMax open files            1024     524288     files\\nMax locked memory  unlimited  unlimited bytes\n/proc/meminfo = MemTotal:  2048 kB\\nMemFree: 1 kB\n",
        )
        .expect("parses");
        assert_eq!(limit(&snapshot, "Max open files"), Some((1024, 524_288)));
        assert_eq!(limit(&snapshot, "Max locked memory"), Some((u64::MAX, u64::MAX)));
        assert_eq!(meminfo(&snapshot, "MemTotal:"), Some(2 << 20));
        assert_eq!(limit(&snapshot, "Max nothing"), None);
    }

    #[test]
    fn what_was_not_read_in_time_is_neither_fine_nor_inapplicable() {
        let whole = Facts::read_all(&Root::at("/"), DATA_DIR);
        assert!(whole.kernel_release.is_some() && whole.boot_id.is_some() && !whole.cut_short);
        let late = Facts::read_until(&Root::at("/"), DATA_DIR, Some(Instant::now()));
        assert!(late.cut_short);
        for (early, late) in crate::report(&whole).iter().zip(crate::report(&late)) {
            assert!(late.severity == early.severity || late.severity == crate::Severity::Unknown, "{early:?} became {late:?}");
            assert!(late.id != "cpu_governor" || late.current.contains("not read in time"), "{late:?}");
        }
    }
}
