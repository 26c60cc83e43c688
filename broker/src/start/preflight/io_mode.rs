//! Hands `runtime.io` to the reactor, and says what came of it: the mode, and how to allow io_uring if it was refused.

use std::fs;
use std::io;

use coreline_dataplane::error::Fatal;
use coreline_reactor::{IoChoice, IoMode};
use nix::errno::Errno;

const ALLOW_IO_URING: &str = "add io_uring_setup, io_uring_enter and io_uring_register to the calls that the seccomp profile allows, \
    or use the package's /usr/share/coreline/seccomp.json \
    (Docker: --security-opt seccomp=FILE; Kubernetes: a seccompProfile of type Localhost; systemd: SystemCallFilter=)";

pub(super) const RAISE_LOCKED_MEMORY: &str = "raise the locked memory limit, which all processes of this user share \
    (`ulimit -l unlimited`, LimitMEMLOCK=infinity in the unit file, --ulimit memlock=-1 with Docker)";

/// Call after the limits of the process are raised. Fails only if the setting insists on io_uring.
pub(super) fn choose(setting: &str) -> Result<(), Fatal> {
    let wanted = if setting == IoMode::Epoll.name() { IoMode::Epoll } else { IoMode::Uring };
    match &wanted.prefer().refusal {
        Some(refusal) if setting == IoMode::Uring.name() => {
            Err(Fatal::new(format!("runtime.io is uring, but {}", explain(refusal, io_uring_disabled()))))
        }
        _ => Ok(()),
    }
}

/// Logs the mode.
pub(super) fn announce() {
    let IoChoice { mode, refusal } = IoMode::Uring.prefer();
    // The load tester reads the mode from these lines.
    match refusal {
        None => tracing::info!("I/O mode: {}", mode.name()),
        Some(refusal) => tracing::warn!(
            "I/O mode: {}, which has all features but can cost more CPU time and latency, because {}",
            mode.name(),
            explain(refusal, io_uring_disabled())
        ),
    }
}

/// `kernel.io_uring_disabled`, on kernels that have it (6.6 and later).
fn io_uring_disabled() -> Option<i32> {
    fs::read_to_string("/proc/sys/kernel/io_uring_disabled").ok()?.trim().parse().ok()
}

/// Why the kernel has refused a ring, and what to do about it.
fn explain(refusal: &io::Error, disabled: Option<i32>) -> String {
    let Some(number) = refusal.raw_os_error() else { return refusal.to_string() };
    match (Errno::from_raw(number), disabled) {
        // Only a kernel with io_uring has the setting.
        (Errno::ENOSYS, Some(_)) => format!("this kernel has io_uring, but a seccomp filter hides it from this process: {ALLOW_IO_URING}"),
        (Errno::ENOSYS, None) => format!(
            "io_uring is missing or hidden by a seccomp filter: it needs Linux 5.15 or later, built with CONFIG_IO_URING; \
             on such a kernel {ALLOW_IO_URING}"
        ),
        (Errno::EPERM | Errno::EACCES, Some(2)) => {
            "io_uring is disabled on this host (kernel.io_uring_disabled = 2): run `sysctl -w kernel.io_uring_disabled=0` as root".into()
        }
        (Errno::EPERM | Errno::EACCES, Some(1)) => {
            "io_uring is restricted to privileged processes on this host (kernel.io_uring_disabled = 1): \
             run `sysctl -w kernel.io_uring_disabled=0` as root, or add this user's group to kernel.io_uring_group"
                .into()
        }
        (Errno::EPERM | Errno::EACCES, _) => format!("io_uring is blocked for this process, most likely by a container: {ALLOW_IO_URING}"),
        (Errno::ENOMEM, _) => format!("there is not enough memory for io_uring: {RAISE_LOCKED_MEMORY}"),
        (Errno::EMFILE | Errno::ENFILE, _) => {
            "no file descriptor is left for io_uring: raise the limit (`ulimit -n 65536`, LimitNOFILE=65536 in the unit file)".into()
        }
        _ => format!("the kernel cannot set up io_uring: {refusal}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_io_uring_refusal_says_what_to_do() {
        for (errno, disabled, expected) in [
            (Errno::ENOSYS, None, "Linux 5.15"),
            (Errno::ENOSYS, Some(0), "this kernel has io_uring"),
            (Errno::EPERM, Some(2), "kernel.io_uring_disabled=0"),
            (Errno::EPERM, Some(1), "kernel.io_uring_group"),
            (Errno::EPERM, Some(0), "seccomp"),
            (Errno::EPERM, None, "seccomp"),
            (Errno::ENOMEM, None, "locked memory"),
            (Errno::EMFILE, None, "ulimit -n"),
            (Errno::EIO, None, "cannot set up io_uring"),
        ] {
            let sentence = explain(&errno.into(), disabled);
            assert!(sentence.contains(expected), "{errno:?}: {sentence}");
            assert_eq!(sentence.lines().count(), 1);
        }
    }
}
