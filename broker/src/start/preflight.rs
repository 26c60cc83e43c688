//! Checks of the host before the first executor starts (CPUs, io_uring, locked memory, file descriptors, data directory), and process
//! settings: CPU wake-up latency, locked memory, huge pages.
//!
//! Pure functions decide on the facts that are read here. Each error is one sentence that says what to do. Callers: `main`, `shards`.

pub(super) mod data_dir;
mod io_mode;
pub mod kept_paths;
pub mod named_files;
pub mod trial;

use std::io;
use std::path::Path;

use coreline_dataplane::error::Fatal;
use coreline_dataplane::sys;
use coreline_metadata::config::Config;
use coreline_reactor::Executor;
use coreline_tuning::process_settings::{self as hold, DmaLatency};
use coreline_tuning::startup::{self, LOCKED_BYTES_MIN, LOCKED_BYTES_PER_SHARD, OPEN_FILES_MIN, OPEN_FILES_WANTED};
use coreline_tuning::sysfs::Root;
use nix::sys::prctl;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// The resources of the executors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The number of shards.
    pub shards: usize,
    /// I/O memory registered per shard, bytes.
    pub io_memory: usize,
    /// File descriptors that the process may open.
    pub descriptors: u64,
    /// Whether the kernel reports page cache residency for files in the data directory.
    pub reports_residency: bool,
}

/// I/O memory per shard that is registered with each of glommio's rings, in bytes. Small, because data is written from separate buffers.
const IO_MEMORY: usize = 256 * 1024;
/// The same if the locked memory limit is low: the executor's minimum.
const IO_MEMORY_MIN: usize = 64 * 1024;
/// The file that the executor reads to place its threads.
const CPU_TOPOLOGY: &str = "/sys/devices/system/cpu/online";
/// Rings of a shard that register its I/O memory.
const RINGS: u64 = Executor::IDLE_RINGS as u64;
const _: () = assert!(RINGS * IO_MEMORY as u64 == LOCKED_BYTES_PER_SHARD, "both crates must assume the same locked memory");

/// Checks the host and logs one line for each setting that costs latency or throughput. Changes nothing; takes up to half a second.
///
/// Fatal findings and io_uring are skipped: [`check_node`] has tested them directly, which is surer than reading a kernel file.
pub fn advise(data_dir: &Path) {
    for line in startup::check(&Root::at("/"), &data_dir.to_string_lossy()).iter().filter(|line| !line.fatal && line.id != "io_uring") {
        tracing::warn!("host: {}", line.text);
    }
}

/// Allows or forbids huge pages for this process. Call first, before memory is touched. A process-wide flag is needed because the allocator
/// requests huge pages by itself.
pub fn set_huge_pages(wanted: bool) {
    // By default, huge pages would double the memory of an idle broker, and a shard would have to zero 2 MiB on each first access. Kernels
    // without the flag return an error, which only costs memory.
    let set = prctl::set_thp_disable(!wanted);
    if !wanted {
        return;
    }
    match (set, hold::huge_pages_of_host(&Root::at("/")).as_deref()) {
        (Ok(()), Some(host @ ("madvise" | "always"))) => tracing::info!("using huge pages (host setting: {host})"),
        (Err(error), _) => tracing::warn!("runtime.huge.pages has no effect: refused by the kernel: {error}"),
        (Ok(()), host) => tracing::warn!(
            "runtime.huge.pages has no effect: /sys/kernel/mm/transparent_hugepage/enabled is {} on this host: write madvise to it as root",
            host.unwrap_or("missing")
        ),
    }
}

/// After `set_huge_pages(false)`: allows them again for memory that asks for them from now on, which the allocator's does not.
pub fn allow_huge_pages_for_records() {
    sys::keep_heap_in_small_pages();
    let Ok(maps) = std::fs::read_to_string("/proc/self/maps") else { return };
    for (from, to) in maps.lines().filter_map(|line| line.split(' ').next()?.split_once('-')) {
        if let (Ok(from), Ok(to)) = (usize::from_str_radix(from, 16), usize::from_str_radix(to, 16)) {
            coreline_dataplane::sys::advise_small_pages(from..to);
        }
    }
    if !coreline_dataplane::sys::allow_only_advised_huge_pages() && hold::huge_pages_of_host(&Root::at("/")).as_deref() == Some("madvise") {
        let _ = prctl::set_thp_disable(false);
    }
}

/// Limits the wake-up latency of the host's cores while the result lives. The setting is in microseconds, -1 for no limit.
pub(crate) fn hold_cpu_latency(latency_us: i32) -> Option<DmaLatency> {
    let latency_us = u16::try_from(latency_us).ok()?;
    match DmaLatency::hold(&Root::at("/"), latency_us) {
        Ok(held) => {
            tracing::info!("CPU wake-up latency limited to {latency_us} us on all cores while the broker runs (/dev/cpu_dma_latency)");
            Some(held)
        }
        Err(error) => {
            tracing::warn!("runtime.cpu.latency.us has no effect: {}", judge_cpu_latency(&error));
            None
        }
    }
}

fn judge_cpu_latency(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::PermissionDenied => "no permission to write /dev/cpu_dma_latency: give its group write permission with a udev rule \
             (KERNEL==\"cpu_dma_latency\", GROUP=\"coreline\", MODE=\"0660\"), or run `coreline-tune hold` as root"
            .to_string(),
        io::ErrorKind::NotFound => {
            "/dev/cpu_dma_latency does not exist: in a container, pass the device in (Docker: --device /dev/cpu_dma_latency)".to_string()
        }
        _ => format!("/dev/cpu_dma_latency: {error}"),
    }
}

/// Locks the memory of the process if the setting is on. On failure, it logs a warning and the broker runs unlocked. Takes milliseconds.
pub fn lock_memory(wanted: bool) {
    if !wanted {
        return;
    }
    match hold::lock_memory(&Root::at("/")) {
        Ok(()) => tracing::info!("memory locked: pages in use are not swapped out"),
        Err(error) => tracing::warn!(
            "runtime.memory.lock has no effect: {error}: set LimitMEMLOCK=infinity in the unit file, `ulimit -l unlimited`, \
            --ulimit memlock=-1 with Docker, or grant CAP_IPC_LOCK"
        ),
    }
}

/// Grows the kernel's table of descriptors while the process has one thread. With more, each doubling of the table holds the shard that
/// accepts a connection or opens a file for several milliseconds. Errors are reported by [`check_node`].
pub(crate) fn grow_descriptor_table() {
    /// Half a megabyte of kernel memory.
    const DESCRIPTORS: u64 = 65_536;
    if let Ok(limit) = prepare_descriptors()
        && let Ok(last) = nix::fcntl::fcntl(std::io::stderr(), nix::fcntl::F_DUPFD_CLOEXEC(limit.min(DESCRIPTORS) as i32 - 1))
    {
        let _ = nix::unistd::close(last);
    }
}

/// Prepares what all threads inherit, and what takes longer once there are several.
pub fn before_threads() {
    coreline_storage::io::priority::fix_io_class();
    coreline_reactor::prepare_process();
    coreline_reactor::tidy_pools_with(coreline_dataplane::sys::release_empty_pages);
    grow_descriptor_table();
}

/// Checks the host and prepares the process. `shards` is the setting, 0 for one per CPU; `path` is the data directory.
pub(super) fn check_node(config: &Config, shards: i32, path: &Path) -> Result<Plan, Fatal> {
    let plan = check_host(shards, &config.runtime_io)?;
    let reports_residency = data_dir::prepare(path, &named_files::in_data_dir(config))?;
    if !reports_residency {
        tracing::warn!("the kernel does not report page cache residency for the data directory: old records are read with direct I/O");
    }
    io_mode::announce();
    Ok(Plan { reports_residency, ..plan })
}

/// The part that changes nothing outside this process. `io` is `runtime.io`.
fn check_host(shards: i32, io: &str) -> Result<Plan, Fatal> {
    if !Path::new(CPU_TOPOLOGY).exists() {
        return Err(Fatal::new(format!(
            "{CPU_TOPOLOGY} does not exist, so the CPU layout is unknown: mount /sys (`mount -t sysfs sysfs /sys`)"
        )));
    }
    let shards = count_shards(&super::cpus::allowed()?, shards)?;
    // It is resident from the start, which adds up over many shards.
    let most = if shards > super::cpu_plan::CREW_SHARDS { IO_MEMORY_MIN } else { IO_MEMORY };
    let io_memory = prepare_locked_memory(shards as u64).min(most);
    let descriptors = prepare_descriptors()?;
    io_mode::choose(io)?;
    Ok(Plan { shards, io_memory, descriptors, reports_residency: false })
}

/// One shard for each allowed CPU, unless their number is given.
fn count_shards(allowed: &[usize], shards: i32) -> Result<usize, Fatal> {
    if allowed.is_empty() {
        return Err(Fatal::new("no CPU is available to this process: check taskset, cpusets or the container's CPU setting"));
    }
    Ok(usize::try_from(shards).ok().filter(|count| *count > 0).unwrap_or(allowed.len()))
}

/// The error for an executor that does not start after all checks.
pub(super) fn no_executor(shard: u16, cpu: Option<usize>, error: &io::Error) -> Fatal {
    let place = cpu.map(|cpu| format!(" on CPU {cpu}")).unwrap_or_default();
    let sentence = format!("cannot start the executor of shard {shard}{place}: {error}");
    Fatal::new(if error.kind() == io::ErrorKind::OutOfMemory {
        format!("{sentence}: {}, or set runtime.io=epoll", io_mode::RAISE_LOCKED_MEMORY)
    } else {
        sentence
    })
}

/// How to get enough locked memory.
#[derive(Debug, Clone, PartialEq, Eq)]
struct MemlockPlan {
    /// New limits to set first (soft, hard), if any.
    raise: Option<(u64, u64)>,
    io_memory: usize,
}

/// Locked memory of a shard in bytes: its I/O memory, and the rings themselves.
fn locked_per_shard(io_memory: usize) -> u64 {
    RINGS * io_memory as u64 + Executor::ring_bytes(coreline_dataplane::limits::RING_ENTRIES as u32) as u64
}

/// Decides from the limits, in bytes. `may_raise_hard` is true for a process with CAP_SYS_RESOURCE.
fn plan_memlock(soft: u64, hard: u64, shards: u64, may_raise_hard: bool) -> Option<MemlockPlan> {
    let need = LOCKED_BYTES_MIN.max(shards * locked_per_shard(IO_MEMORY));
    let need_least = LOCKED_BYTES_MIN.max(shards * locked_per_shard(IO_MEMORY_MIN));
    if soft >= need {
        Some(MemlockPlan { raise: None, io_memory: IO_MEMORY })
    } else if hard >= need {
        Some(MemlockPlan { raise: Some((hard, hard)), io_memory: IO_MEMORY })
    } else if may_raise_hard {
        Some(MemlockPlan { raise: Some((need, need)), io_memory: IO_MEMORY })
    } else if hard >= LOCKED_BYTES_MIN {
        // Below `need_least`, the rings use memory that is not registered.
        let raise = (soft < need_least.min(hard)).then_some((hard, hard));
        Some(MemlockPlan { raise, io_memory: IO_MEMORY_MIN })
    } else {
        None
    }
}

/// Raises the limit as far as it helps, and returns the I/O memory for each shard. If it stays too low, the reactor gets no ring.
fn prepare_locked_memory(shards: u64) -> usize {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_MEMLOCK) else { return IO_MEMORY_MIN };
    // Try to raise the hard limit first.
    let mut plans = [true, false].into_iter().filter_map(|may_raise_hard| plan_memlock(soft, hard, shards, may_raise_hard));
    let works = |plan: &MemlockPlan| plan.raise.is_none_or(|(soft, hard)| setrlimit(Resource::RLIMIT_MEMLOCK, soft, hard).is_ok());
    plans.find(works).map_or(IO_MEMORY_MIN, |plan| plan.io_memory)
}

/// Raises the limit of file descriptors as far as the host allows, and returns it.
pub(super) fn prepare_descriptors() -> Result<u64, Fatal> {
    let (soft, hard) =
        getrlimit(Resource::RLIMIT_NOFILE).map_err(|error| Fatal::new(format!("cannot read the open files limit: {error}")))?;
    let now = if soft < hard && setrlimit(Resource::RLIMIT_NOFILE, hard, hard).is_ok() { hard } else { soft };
    judge_descriptors(now).map(|()| now)
}

/// Rejects limits that are too low to run at all. [`advise`] warns about limits that are too low for many connections or partitions.
fn judge_descriptors(limit: u64) -> Result<(), Fatal> {
    if limit >= OPEN_FILES_MIN {
        return Ok(());
    }
    Err(Fatal::new(format!(
        "the open files limit is {limit}, the broker needs at least {OPEN_FILES_MIN}: raise the limit \
         (`ulimit -n {OPEN_FILES_WANTED}`, LimitNOFILE={OPEN_FILES_WANTED} in the unit file, --ulimit nofile={OPEN_FILES_WANTED} with Docker)"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_follow_the_allowed_cpus_unless_their_number_is_given() {
        for (allowed, shards, expected) in [
            (&[0, 1][..], 0, Some(2)),
            (&[2, 5, 7], 0, Some(3)),
            (&[2, 5, 7], 1, Some(1)),
            (&[2, 5], 5, Some(5)),
            (&[], 0, None),
            (&[], 1, None),
        ] {
            assert_eq!(count_shards(allowed, shards).ok(), expected, "{allowed:?}, {shards} shards");
        }
    }

    #[test]
    fn locked_memory_is_raised_shrunk_or_refused() {
        let enough = 2 * locked_per_shard(IO_MEMORY);
        let full = |raise| Some(MemlockPlan { raise, io_memory: IO_MEMORY });
        let small = |raise| Some(MemlockPlan { raise, io_memory: IO_MEMORY_MIN });
        for (soft, hard, may_raise_hard, expected) in [
            (u64::MAX, u64::MAX, false, full(None)),
            (enough, enough, false, full(None)),
            (0, u64::MAX, false, full(Some((u64::MAX, u64::MAX)))),
            (64 << 10, enough, false, full(Some((enough, enough)))),
            (0, 0, true, full(Some((enough, enough)))),
            (LOCKED_BYTES_MIN, LOCKED_BYTES_MIN, false, small(None)),
            (64 << 10, LOCKED_BYTES_MIN, false, small(Some((LOCKED_BYTES_MIN, LOCKED_BYTES_MIN)))),
            (0, LOCKED_BYTES_MIN - 1, false, None),
            (0, 0, false, None),
        ] {
            assert_eq!(plan_memlock(soft, hard, 2, may_raise_hard), expected, "{soft} {hard} {may_raise_hard}");
        }
    }

    #[test]
    fn few_open_files_are_refused() {
        assert_eq!(judge_descriptors(OPEN_FILES_MIN), Ok(()));
        let sentence = judge_descriptors(OPEN_FILES_MIN - 1).unwrap_err().sentence;
        assert!(sentence.contains("ulimit -n"), "{sentence}");
    }

    #[test]
    fn an_idle_bound_that_is_refused_says_what_to_do() {
        for (kind, expected) in [(io::ErrorKind::PermissionDenied, "udev"), (io::ErrorKind::NotFound, "--device")] {
            let sentence = judge_cpu_latency(&io::Error::from(kind));
            assert!(sentence.contains(expected) && !sentence.contains('\n'), "{sentence}");
        }
    }
}
