//! Settings that a process applies to itself and that end with it: a limit of idle states (an open file), locked memory, huge pages.
//!
//! Callers: the broker if it is configured, `coreline-tune hold` and `prove`. For huge pages the broker only sets a process flag: its
//! allocator already advises them for its memory.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};

use nix::sys::mman::{MlockAllFlags, mlockall};

use crate::sysfs::{Root, bracketed};

/// Keeps all CPUs out of idle states with a longer wake-up time than a limit, as long as it exists.
#[derive(Debug)]
pub struct DmaLatency {
    _file: File,
}

impl DmaLatency {
    /// Holds `/dev/cpu_dma_latency` at `latency_us` microseconds; 0 disables idle states. Needs write permission on the device.
    pub fn hold(root: &Root, latency_us: u16) -> io::Result<DmaLatency> {
        let mut file = OpenOptions::new().write(true).open(root.path("/dev/cpu_dma_latency"))?;
        // The kernel expects four bytes in native byte order and drops the limit when the file is closed.
        file.write_all(&i32::from(latency_us).to_ne_bytes())?;
        Ok(DmaLatency { _file: file })
    }
}

/// Why memory cannot be locked.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// The limit is finite. The kernel counts whole mappings, used or not, and would later refuse further memory.
    #[error("RLIMIT_MEMLOCK is {0} bytes and must be unlimited")]
    Limit(u64),
    /// The error of the system.
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// Locks the present and future memory of the process, each page from its first use on.
///
/// Needs `CAP_IPC_LOCK` or an unlimited `RLIMIT_MEMLOCK` (soft). Freed memory then stays with the process.
pub fn lock_memory(root: &Root) -> Result<(), LockError> {
    let (status, limits) = (root.read("/proc/self/status"), root.read("/proc/self/limits"));
    may_lock(status.as_deref().unwrap_or(""), limits.as_deref().unwrap_or(""))?;
    // Without ONFAULT the kernel would allocate every page of the allocator's reserve, which is gigabytes.
    let on_fault = MlockAllFlags::from_bits_retain(nix::libc::MCL_ONFAULT);
    Ok(mlockall(MlockAllFlags::MCL_CURRENT | MlockAllFlags::MCL_FUTURE | on_fault).map_err(io::Error::from)?)
}

/// Decides from two files of `/proc/self`. If they have no answer, the kernel decides.
fn may_lock(status: &str, limits: &str) -> Result<(), LockError> {
    const CAP_IPC_LOCK: u32 = 14;
    let capabilities = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("CapEff:")?.trim(), 16).ok());
    if capabilities.is_some_and(|set| set >> CAP_IPC_LOCK & 1 == 1) {
        return Ok(());
    }
    let soft = limits.lines().find_map(|line| line.strip_prefix("Max locked memory")?.split_whitespace().next());
    match soft.and_then(|text| text.parse().ok()) {
        Some(bytes) => Err(LockError::Limit(bytes)),
        None => Ok(()),
    }
}

/// The host's setting for huge pages: `always`, `madvise` or `never`; `None` if the kernel does not support them.
pub fn huge_pages_of_host(root: &Root) -> Option<String> {
    root.read("/sys/kernel/mm/transparent_hugepage/enabled").map(|text| bracketed(&text).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_is_written_as_four_bytes() {
        let dir = tempfile::tempdir().expect("temporary directory");
        std::fs::create_dir(dir.path().join("dev")).expect("create");
        std::fs::write(dir.path().join("dev/cpu_dma_latency"), []).expect("write");
        let _hold = DmaLatency::hold(&Root::at(dir.path()), 10).expect("holds");
        assert_eq!(std::fs::read(dir.path().join("dev/cpu_dma_latency")).expect("reads"), 10_i32.to_ne_bytes());
        assert!(DmaLatency::hold(&Root::at("/no/such/root"), 10).is_err());
    }

    #[test]
    fn memory_is_locked_with_the_capability_or_without_a_limit() {
        const NONE: &str = "Name:\tx\nCapEff:\t0000000000000000\n";
        const IPC_LOCK: &str = "CapEff:\t0000000000004000\n";
        let limit =
            |text: &str| format!("Limit  Soft Limit  Hard Limit  Units\nMax locked memory         {text}              unlimited  bytes\n");
        assert!(may_lock(IPC_LOCK, &limit("65536")).is_ok());
        assert!(may_lock(NONE, &limit("unlimited")).is_ok());
        assert!(may_lock(NONE, &limit("8388608")).is_err_and(|e| e.to_string().contains("8388608")));
        assert!(may_lock("CapEff:\t00000000fffbbfff\n", &limit("0")).is_err(), "every capability but this one");
        assert!(may_lock("", "").is_ok(), "then the kernel decides");
    }
}
