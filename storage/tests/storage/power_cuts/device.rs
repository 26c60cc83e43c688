//! A block device whose power can be cut at any moment, without stopping the load on it.
//!
//! ```text
//! file system under test ─► loop device ─► page cache of a second loop device ─► file on an XFS with reflinks
//! ```
//! That page cache is the device's volatile cache: a write stays there until a flush. A reflink of the file is atomic, so it is what a
//! power cut leaves, also in the middle of a flush.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

/// The file systems under test.
#[derive(Clone, Copy, Debug)]
pub(super) enum FileSystem {
    /// With a journal, as `mkfs.ext4` makes it.
    Ext4,
    Xfs,
}

/// Runs a program, and returns what it printed.
fn run(program: &str, flags: &[&str], paths: &[&Path]) -> String {
    let output = Command::new(program).args(flags).args(paths).output().unwrap_or_else(|error| panic!("cannot run {program}: {error}"));
    assert!(output.status.success(), "{program} {flags:?} {paths:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn sparse_file(path: &Path, bytes: u64) {
    std::fs::File::create(path).unwrap().set_len(bytes).unwrap();
}

/// A loop device, until this is dropped.
struct Loop(PathBuf);

impl Loop {
    fn over(backing: &Path) -> Loop {
        Loop(run("losetup", &["--find", "--show"], &[backing]).into())
    }
}

impl Drop for Loop {
    fn drop(&mut self) {
        let _ = Command::new("losetup").arg("--detach").arg(&self.0).status();
    }
}

/// A mounted file system, until this is dropped.
pub(super) struct Mounted {
    pub(super) path: PathBuf,
    /// The upper one first.
    _devices: Vec<Loop>,
}

impl Mounted {
    fn new(devices: Vec<Loop>, file_system: FileSystem, path: PathBuf) -> Mounted {
        std::fs::create_dir_all(&path).unwrap();
        // An image has the UUID of its original.
        let flags: &[&str] = match file_system {
            FileSystem::Ext4 => &["-t", "ext4"],
            FileSystem::Xfs => &["-t", "xfs", "-o", "nouuid"],
        };
        run("mount", flags, &[&devices[0].0, &path]);
        Mounted { path, _devices: devices }
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        // The store closes its last files on another thread.
        let _ = Command::new("umount").arg("--lazy").arg(&self.path).status();
    }
}

/// A new file system on such a device. The fields are dropped in their order.
pub(super) struct Device {
    pub(super) mounted: Mounted,
    file_system: FileSystem,
    images: Mounted,
    dir: TempDir,
}

impl Device {
    pub(super) fn new(file_system: FileSystem) -> Device {
        let dir = tempfile::tempdir().unwrap();
        let outer = dir.path().join("images.xfs");
        sparse_file(&outer, 8 << 30);
        run("mkfs.xfs", &["-q", "-m", "reflink=1"], &[&outer]);
        let images = Mounted::new(vec![Loop::over(&outer)], FileSystem::Xfs, dir.path().join("images"));
        let platter = images.path.join("platter");
        sparse_file(&platter, 1 << 30);
        match file_system {
            FileSystem::Ext4 => run("mkfs.ext4", &["-q", "-O", "has_journal"], &[&platter]),
            FileSystem::Xfs => run("mkfs.xfs", &["-q"], &[&platter]),
        };
        let cache = Loop::over(&platter);
        let mounted = Mounted::new(vec![Loop::over(&cache.0), cache], file_system, dir.path().join("live"));
        Device { mounted, file_system, images, dir }
    }

    /// Keeps what a power cut would leave now.
    pub(super) fn take_image(&self, number: usize) {
        run("cp", &["--reflink=always"], &[&self.images.path.join("platter"), &self.images.path.join(number.to_string())]);
    }

    /// The file system of an image, as after a boot.
    pub(super) fn boot(&self, number: usize) -> Mounted {
        let device = Loop::over(&self.images.path.join(number.to_string()));
        Mounted::new(vec![device], self.file_system, self.dir.path().join(format!("booted-{number}")))
    }
}
