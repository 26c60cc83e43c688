//! A memory limit for a server, page cache included: a control group, so that two compared servers have the same memory.
//!
//! If the server has a group (v2) with the memory controller, that group gets the limit. On hosts with the memory controller of version 1 a
//! group is created there, below the one of this process. Both include the page cache of the server, so the limit also makes old data cold.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use coreline_tuning::proc::{cgroups, mounts};

use super::cgroup::Cgroup;
use crate::units::Unit;
/// Limits the server's group, or creates one of version 1 that the server must join.
pub fn limit_memory(group: Option<&Cgroup>, bytes: u64) -> io::Result<Option<Cgroup>> {
    let max = group.map(|group| group.path().join("memory.max")).filter(|path| path.exists());
    if let Some(max) = max {
        fs::write(&max, bytes.to_string())?;
        // Otherwise memory would only move to the swap.
        let swap = max.with_file_name("memory.swap.max");
        return if swap.exists() { fs::write(swap, "0").map(|()| None) } else { Ok(None) };
    }
    let none = || io::Error::other("cannot create a control group with the memory controller (needs cgroup v2 delegation or cgroup v1)");
    let parent = version_one(&fs::read_to_string("/proc/self/mountinfo")?, &fs::read_to_string("/proc/self/cgroup")?).ok_or_else(none)?;
    let group = Cgroup::below(&parent)?;
    fs::write(group.path().join("memory.limit_in_bytes"), bytes.to_string())?;
    Ok(Some(group))
}

/// Directory of the group of version 1's memory controller that this process is in.
fn version_one(mountinfo: &str, membership: &str) -> Option<PathBuf> {
    let is_memory = |mount: &mounts::Mount| mount.kind == "cgroup" && mount.options.split(',').any(|name| name == "memory");
    // If the group is mounted as a root, its own path is unknown.
    let mount = mounts::parse(mountinfo).into_iter().find(|mount| is_memory(mount) && mount.root == "/")?;
    Some(Path::new(&mount.point).join(cgroups::path(membership, Some("memory"))?))
}

/// Parses a memory size.
pub fn parse_size(text: &str) -> Result<u64, String> {
    match Unit::Bytes.parse(text)? {
        bytes if (1_048_576.0..=1e18).contains(&bytes) => Ok(bytes as u64),
        _ => Err(format!("`{text}` is not a size for a server; use at least 1m, such as 512m or 4g")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_group_of_version_one_is_found() {
        let mounts = "30 25 0:26 / /sys/fs/cgroup rw - tmpfs tmpfs rw\n31 30 0:27 / /sys/fs/cgroup/cpu rw shared:9 - cgroup cgroup rw,cpu\n\
                      33 30 0:29 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory\n38 30 0:34 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n";
        let own = "5:cpu,cpuacct:/\n4:memory:/user/one\n0::/\n";
        assert_eq!(version_one(mounts, own), Some("/sys/fs/cgroup/memory/user/one".into()));
        assert_eq!(version_one(mounts, "0::/\n"), None);
        assert_eq!(version_one("38 30 0:34 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n", own), None);
        assert_eq!(version_one(&mounts.replace("0:29 /", "0:29 /docker/x"), own), None, "its own path is not known");
    }

    #[test]
    fn sizes_are_read() {
        assert_eq!((parse_size("512m"), parse_size("4G"), parse_size("1048576")), (Ok(512 << 20), Ok(4 << 30), Ok(1 << 20)));
        for text in ["", "g", "0", "5k", "-1g", "4gg", "99999999999g"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }
}
