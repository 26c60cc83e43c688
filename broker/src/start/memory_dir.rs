//! Where the journals keep records that are acknowledged and not written yet (`journal.memory.dir`): a tmpfs that outlives this process.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use coreline_storage::io::shared_memory::DEFAULT_DIR;
use coreline_tuning::proc::mounts::{self, Mount};

/// The value that leaves the choice to the broker.
const AUTO: &str = "auto";
/// The inode that Linux gives the PID namespace of the machine itself.
const MACHINES_PID_NAMESPACE: u64 = 0xEFFF_FFFC;

/// What the choice depends on.
#[derive(Clone, Copy)]
struct Host<'a> {
    /// The process is not known to be in the machine's PID namespace.
    is_contained: bool,
    /// Its `/dev/shm` is known to be that of process 1.
    shares_memory: bool,
    has_systemd: bool,
    is_root: bool,
    /// Directories that systemd has made for a service, separated by colons.
    runtime_directory: Option<&'a str>,
}

/// The directory; `None` for none. `setting` is empty, [`AUTO`] or a path.
pub(super) fn choose(setting: &str) -> Option<PathBuf> {
    let [own, first] = ["self", "1"].map(mounts::read);
    // A shell inherits the variable from the service that has started it.
    let runtime_directory = std::env::var("RUNTIME_DIRECTORY").ok().filter(|_| std::os::unix::process::parent_id() == 1);
    let host = Host {
        is_contained: !std::fs::metadata("/proc/self/ns/pid").is_ok_and(|namespace| namespace.ino() == MACHINES_PID_NAMESPACE),
        shares_memory: memory_device(&own).is_some_and(|device| memory_device(&first) == Some(device)),
        has_systemd: Path::new("/run/systemd/system").exists(),
        is_root: nix::unistd::geteuid().is_root(),
        runtime_directory: runtime_directory.as_deref(),
    };
    match decide(setting, &host) {
        Ok(chosen) => chosen,
        Err(why) => {
            tracing::info!("{why}: replicated records are acknowledged after their write. See journal.memory.dir");
            None
        }
    }
}

/// The device number of the topmost mount that has `/dev/shm`.
fn memory_device(mounts: &[Mount]) -> Option<&str> {
    mounts::mount_of(mounts, DEFAULT_DIR).filter(|mount| mount.point != "/").map(|mount| mount.number.as_str())
}

/// An error says why no memory is known to outlive the process.
fn decide(setting: &str, host: &Host<'_>) -> Result<Option<PathBuf>, &'static str> {
    match setting {
        "" => return Ok(None),
        AUTO => {}
        path => return Ok(Some(PathBuf::from(path))),
    }
    if host.is_contained {
        return Err("the /dev/shm of a container may end with this process");
    }
    if host.has_systemd && !host.is_root {
        let directory = host.runtime_directory.and_then(|all| all.split(':').next()).filter(|first| !first.is_empty());
        let why = "systemd may empty /dev/shm when this user's session or service ends, and there is no RuntimeDirectory";
        return directory.map(|first| Some(PathBuf::from(first))).ok_or(why);
    }
    if host.shares_memory { Ok(Some(PathBuf::from(DEFAULT_DIR))) } else { Err("/dev/shm is not known to be that of the machine") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_that_ends_with_the_process_is_not_chosen() {
        let root = Host { is_contained: false, shares_memory: true, has_systemd: true, is_root: true, runtime_directory: None };
        let (user, container) = (Host { is_root: false, ..root }, Host { is_contained: true, has_systemd: false, ..root });
        // ProtectProc hides process 1.
        let service = Host { runtime_directory: Some("/run/coreline:/run/other"), shares_memory: false, ..user };
        let path = |path: &str| Ok(Some(PathBuf::from(path)));
        assert_eq!(decide(AUTO, &root), path(DEFAULT_DIR));
        assert_eq!(decide(AUTO, &Host { has_systemd: false, ..user }), path(DEFAULT_DIR));
        assert_eq!(decide(AUTO, &service), path("/run/coreline"));
        for host in [user, container, Host { shares_memory: false, ..root }, Host { is_contained: true, ..service }] {
            assert!(decide(AUTO, &host).is_err());
        }
        assert_eq!(decide("/mnt/memory", &container), path("/mnt/memory"));
        assert_eq!(decide("", &root), Ok(None));
    }

    #[test]
    fn a_mount_over_the_machines_memory_is_another_device() {
        let mounts =
            ["24 27 0:6 / /dev rw - devtmpfs dev rw", "25 24 0:23 / /dev/shm rw - tmpfs a rw", "90 25 0:51 / /dev/shm rw - tmpfs b rw"];
        for (count, device) in [None, Some("0:6"), Some("0:23"), Some("0:51")].into_iter().enumerate() {
            assert_eq!(memory_device(&mounts::parse(&mounts[..count].join("\n"))), device);
        }
    }
}
