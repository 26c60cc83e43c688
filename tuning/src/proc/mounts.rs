//! The mounts of a process, from the text of `/proc/PID/mountinfo`.

use std::path::Path;

use procfs_core::process::MountInfo;
use serde::Serialize;

/// A line of `mountinfo`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Mount {
    /// Where.
    pub point: String,
    /// File system type.
    pub kind: String,
    /// Device or other source.
    pub device: String,
    /// Major and minor number of the device, such as `259:0`.
    #[serde(skip)]
    pub number: String,
    /// The folder of the file system that is mounted.
    #[serde(skip)]
    pub root: String,
    /// Options of the mount and of the file system.
    pub options: String,
    /// Mounted read-only here (the file system itself may be writable elsewhere).
    pub read_only: bool,
    /// The file system is read-only for all processes, as after an error of its disk.
    #[serde(skip)]
    pub read_only_for_all: bool,
}

/// Parses `mountinfo`; lines that make no sense are left out.
pub fn parse(text: &str) -> Vec<Mount> {
    let mount = |line: &str| {
        let info = MountInfo::from_line(line).ok()?;
        Some(Mount {
            // `procfs` leaves the kernel's escapes in a path, and loses the order of the options, which reports show.
            point: info.mount_point.to_str()?.replace("\\040", " ").replace("\\011", "\t").replace("\\134", "\\"),
            options: format!("{},{}", line.split(' ').nth(5)?, line.split_once(" - ")?.1.split(' ').nth(2)?),
            number: info.majmin,
            root: info.root,
            kind: info.fs_type,
            device: info.mount_source.unwrap_or_else(|| "none".to_owned()),
            read_only: info.mount_options.contains_key("ro"),
            read_only_for_all: info.super_options.contains_key("ro"),
        })
    };
    text.lines().filter_map(mount).collect()
}

/// Those of a process, such as `self`; none if they cannot be read.
pub fn read(process: &str) -> Vec<Mount> {
    parse(&String::from_utf8_lossy(&std::fs::read(format!("/proc/{process}/mountinfo")).unwrap_or_default()))
}

/// True if `path` is `point` or below it.
pub fn is_below(path: &str, point: &str) -> bool {
    point == "/" || path.strip_prefix(point).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The mount of `path`: the last of the longest points above it.
pub fn mount_of(mounts: &[Mount], path: impl AsRef<Path>) -> Option<&Mount> {
    mounts.iter().filter(|mount| mount.point == "/" || path.as_ref().starts_with(&mount.point)).max_by_key(|mount| mount.point.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_mount_point_wins() {
        let text = "1 0 8:1 / / rw,relatime - ext4 /dev/sda1 rw\n2 1 0:5 / /sys ro,nosuid - sysfs sysfs rw\n3 1 8:2 / /data rw,noatime - xfs /dev/nvme0n1 rw,noquota\nbad\n";
        let all = parse(text);
        assert_eq!(all.len(), 3);
        assert_eq!(mount_of(&all, "/data/x").map(|m| (m.kind.as_str(), m.options.as_str())), Some(("xfs", "rw,noatime,rw,noquota")));
        assert_eq!(mount_of(&all, "/database").map(|m| m.point.as_str()), Some("/"));
        assert!(mount_of(&all, "/sys/block").is_some_and(|m| m.read_only));
    }
}
