//! A control group (v2) for a server: exact CPU time of all its processes.
//!
//! Created below the group of this process, if allowed. It needs no controller, because every group has `cpu.stat`. Otherwise `/proc` is
//! used.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use coreline_tuning::proc::cgroups;
use coreline_tuning::proc::mounts::{self, Mount};

/// Prefix of the directories' names, followed by the process id of their creator.
const PREFIX: &str = "coreline-bench-";

/// A control group; removed when dropped.
#[derive(Debug)]
pub struct Cgroup {
    path: PathBuf,
}

impl Cgroup {
    /// Creates one, or none without permission.
    pub fn create() -> Option<Cgroup> {
        let group = Cgroup::below(&own_group()?).ok()?;
        // Without these files the group is useless.
        (group.path.join("cgroup.procs").exists() && group.cpu_us().is_some()).then_some(group)
    }

    /// Creates one in a hierarchy of either version.
    pub(super) fn below(parent: &Path) -> std::io::Result<Cgroup> {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        remove_leftovers(parent);
        let path = parent.join(format!("{PREFIX}{}-{}", std::process::id(), NUMBER.fetch_add(1, Ordering::Relaxed)));
        fs::create_dir(&path)?;
        Ok(Cgroup { path })
    }

    /// Its directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// CPU time so far, microseconds: all, user, system.
    pub(crate) fn cpu_us(&self) -> Option<(u64, u64, u64)> {
        parse_cpu_stat(&fs::read_to_string(self.path.join("cpu.stat")).ok()?)
    }

    /// Its processes.
    pub fn processes(&self) -> Vec<u32> {
        let text = fs::read_to_string(self.path.join("cgroup.procs")).unwrap_or_default();
        text.lines().filter_map(|line| line.parse().ok()).collect()
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        remove_group(&self.path);
    }
}

/// Removes a group. Killed processes leave it a moment later.
#[allow(clippy::disallowed_methods)] // No shard here.
pub fn remove_group(path: &Path) {
    for _ in 0..40 {
        match fs::remove_dir(path) {
            Err(error) if error.kind() == std::io::ErrorKind::ResourceBusy => std::thread::sleep(Duration::from_millis(5)),
            _ => return,
        }
    }
}

/// Directory of the v2 group that this process is in.
fn own_group() -> Option<PathBuf> {
    let own = cgroups::path(&fs::read_to_string("/proc/self/cgroup").ok()?, None)?;
    Some(mount_point(&mounts::read("self"))?.join(own))
}

/// Mount point of the v2 hierarchy; the first writable one.
fn mount_point(mounts: &[Mount]) -> Option<PathBuf> {
    mounts.iter().find(|mount| mount.kind == "cgroup2" && !mount.read_only).map(|mount| PathBuf::from(&mount.point))
}

/// Removes the groups of killed runs; groups in use cannot be removed.
fn remove_leftovers(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let maker = name.to_str().and_then(|name| name.strip_prefix(PREFIX)).and_then(|rest| rest.split('-').next());
        if maker.is_some_and(|pid| !Path::new("/proc").join(pid).exists()) {
            let _ = fs::remove_dir(entry.path());
        }
    }
}

fn parse_cpu_stat(text: &str) -> Option<(u64, u64, u64)> {
    let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    Some((field("usage_usec ")?, field("user_usec ")?, field("system_usec ")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_v2_mount_is_found_in_every_layout() {
        let hybrid = "30 25 0:26 / /sys/fs/cgroup rw - tmpfs tmpfs rw\n31 30 0:27 / /sys/fs/cgroup/cpu rw shared:9 - cgroup cgroup rw,cpu\n\
                      38 30 0:34 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw\n";
        assert_eq!(mount_point(&mounts::parse(hybrid)), Some("/sys/fs/cgroup/unified".into()));
        let pure = "30 25 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";
        assert_eq!(mount_point(&mounts::parse(pure)), Some("/sys/fs/cgroup".into()));
        let container = "30 25 0:26 / /sys/fs/cgroup ro,nosuid - cgroup2 cgroup rw\n";
        assert_eq!(mount_point(&mounts::parse(container)), None);
    }

    #[test]
    fn cpu_time_is_read_by_name() {
        assert_eq!(parse_cpu_stat("usage_usec 12\nuser_usec 7\nsystem_usec 5\nnr_periods 0\n"), Some((12, 7, 5)));
        assert_eq!(parse_cpu_stat("usage_usec x\n"), None);
    }
}
