//! The caps on the bytes and operations of one loop device, by control groups of either version. It must hold for the kernel's write-back too.
//!
//! Version 1 charges write-back to the root group, so the device gets a rule there. Version 2 has no limits in the root and charges the
//! group that wrote the pages, so the load tester moves to a new group, in which it then starts the servers.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use coreline_tuning::proc::cgroups;
use nix::sys::stat::{major, minor};

use super::Layout;
use crate::cost::remove_group;

/// Lifted when dropped.
#[derive(Default)]
pub(super) struct Cap {
    /// Files, and the text that takes each change back.
    undo: Vec<(PathBuf, String)>,
    group: Option<PathBuf>,
}

impl Cap {
    /// Caps the device for the parent of this process.
    pub(super) fn set(device: &Path, layout: &Layout) -> io::Result<Cap> {
        let number = fs::metadata(device)?.rdev();
        let (device, membership) = (format!("{}:{}", major(number), minor(number)), fs::read_to_string("/proc/self/cgroup")?);
        Cap::below(Path::new("/sys/fs/cgroup"), &membership, std::os::unix::process::parent_id(), &device, layout)
    }

    fn below(root: &Path, membership: &str, pid: u32, device: &str, layout: &Layout) -> io::Result<Cap> {
        let caps = || [("bps", layout.rate), ("iops", layout.iops)].into_iter().filter_map(|(unit, most)| Some((unit, most?)));
        let mut cap = Cap::default();
        if let Some(own) = cgroups::path(membership, Some("blkio")) {
            let root = root.join("blkio");
            // Only the real root has this file.
            if !root.join("release_agent").exists() {
                return Err(io::Error::other("a cap needs the host's root blkio group to cap write-back; run it outside the container"));
            }
            for (file, most) in
                caps().flat_map(|(unit, most)| ["write", "read"].map(|way| (format!("blkio.throttle.{way}_{unit}_device"), most)))
            {
                for group in [&root, &root.join(&own)] {
                    write(&group.join(&file), &format!("{device} {most}"))?;
                    cap.undo.push((group.join(&file), format!("{device} 0")));
                }
            }
            return Ok(cap);
        }
        let control = root.join("cgroup.subtree_control");
        let enabled = fs::read_to_string(&control).unwrap_or_default();
        let Some(own) = cgroups::path(membership, None)
            .filter(|_| ["io", "memory"].iter().all(|name| enabled.split_whitespace().any(|on| on == *name)))
        else {
            return Err(io::Error::other(format!("a cap needs two controllers: echo +io +memory >{}", control.display())));
        };
        let group = root.join(format!("coreline-bench-{}-disk", std::process::id()));
        fs::create_dir(&group).map_err(|error| io::Error::other(format!("making {}: {error}", group.display())))?;
        cap.group = Some(group.clone());
        let limits = String::from_iter(caps().map(|(unit, most)| format!(" r{unit}={most} w{unit}={most}")));
        write(&group.join("io.max"), &format!("{device}{limits}"))?;
        cap.undo.push((group.join("io.max"), format!("{device} rbps=max wbps=max riops=max wiops=max")));
        write(&group.join("cgroup.procs"), &pid.to_string())?;
        cap.undo.push((root.join(own).join("cgroup.procs"), pid.to_string()));
        Ok(cap)
    }
}

impl Drop for Cap {
    fn drop(&mut self) {
        for (file, text) in &self.undo {
            let _ = write(file, text);
        }
        // After Ctrl-C the supervisors stay in the group until their servers have ended.
        for _ in 0..50 {
            self.group.iter().for_each(|group| remove_group(group));
        }
    }
}

fn write(file: &Path, text: &str) -> io::Result<()> {
    fs::write(file, text).map_err(|error| io::Error::other(format!("writing {}: {error}", file.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_two_moves_the_load_tester_to_a_capped_group_and_back() {
        let dir = tempfile::tempdir().expect("a directory");
        let set = |controllers: &str| {
            fs::write(dir.path().join("cgroup.subtree_control"), controllers).expect("written");
            Cap::below(
                dir.path(),
                "0::/session\n",
                42,
                "7:3",
                &Layout { file_system: "xfs".into(), bytes: 1, rate: Some(200), iops: Some(30) },
            )
        };
        let read = |file: PathBuf| fs::read_to_string(file).expect("written");
        fs::create_dir(dir.path().join("session")).expect("made");
        assert!(set("cpu io\n").is_err_and(|error| error.to_string().contains("+io +memory")));
        let cap = set("cpu io memory\n").expect("set");
        let group = cap.group.clone().expect("a group");
        assert_eq!([read(group.join("io.max")), read(group.join("cgroup.procs"))], ["7:3 rbps=200 wbps=200 riops=30 wiops=30", "42"]);
        drop(cap);
        assert_eq!(read(dir.path().join("session/cgroup.procs")), "42");
    }
}
