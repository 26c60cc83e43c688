//! `--disk`: a new file system on a loop device for the servers' data. `cap` limits its bytes and operations.
//!
//! A keeper process, `coreline-bench keep-disk`, makes the disk and removes it when its input ends, so also after a `kill -9` of the load
//! tester. It answers with one line: `at DIRECTORY`, or why it failed.

mod cap;

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::stat::makedev;
use procfs_core::DiskStat;

use crate::error::BenchError;
use crate::result::disk::{IOPS, RATE};

/// The disk that is asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// `ext4` or `xfs`.
    pub file_system: String,
    /// Its size.
    pub bytes: u64,
    /// Most bytes per second, for writes and for reads each.
    pub rate: Option<u64>,
    /// The same for operations.
    pub iops: Option<u64>,
}

impl Layout {
    /// Its options with their values.
    pub(crate) fn settings(&self) -> impl Iterator<Item = (String, String)> {
        let always = [("--disk", self.file_system.clone()), ("--disk-size", self.bytes.to_string())];
        let caps = [(RATE, self.rate), (IOPS, self.iops)].into_iter().filter_map(|(name, cap)| Some((name, cap?.to_string())));
        always.into_iter().chain(caps).map(|(name, value)| (name.to_owned(), value))
    }

    /// Refuses a user who cannot make it.
    pub(crate) fn check() -> Result<(), BenchError> {
        let why = "a loop device needs root; use sudo, or --data-root with a file system that is mounted already";
        if nix::unistd::geteuid().is_root() { Ok(()) } else { Err(BenchError::host("--disk", io::Error::other(why))) }
    }
}

/// A mounted disk; removed when dropped.
#[derive(Debug)]
pub(crate) struct Disk {
    keeper: Child,
    pub(crate) dir: PathBuf,
}

impl Disk {
    /// Makes it from a sparse file in `root`.
    pub(crate) fn create(layout: &Layout, root: &Path) -> io::Result<Disk> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["keep-disk", "--data-root"]).arg(root).args(layout.settings().map(|(name, value)| format!("{name}={value}")));
        let keeper = command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let (mut disk, mut answer) = (Disk { keeper, dir: PathBuf::new() }, String::new());
        if let Some(output) = disk.keeper.stdout.take() {
            BufReader::new(output).read_line(&mut answer)?;
        }
        disk.dir = answer.trim_end().strip_prefix("at ").ok_or_else(|| io::Error::other(answer.trim_end()))?.into();
        Ok(disk)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // This closes its input.
        let _ = self.keeper.wait();
    }
}

/// The reads and the writes so far of the device that has this directory. The cap counts them before the kernel merges any.
pub(crate) fn operations(dir: &Path) -> Option<[u64; 2]> {
    let device = std::fs::metadata(dir).ok()?.dev();
    let stats = std::fs::read_to_string("/proc/diskstats").ok()?;
    let mut disks = stats.lines().filter_map(|line| DiskStat::from_line(line).ok());
    let own = disks.find(|disk| makedev(disk.major as u64, disk.minor as u64) == device)?;
    Some([own.reads + own.merged, own.writes + own.writes_merged])
}

/// Runs as the keeper until the input ends.
pub(crate) fn keep(layout: &Layout, root: &Path) {
    if let Err(error) = hold(layout, root) {
        let _ = writeln!(io::stdout(), "{}", error.to_string().replace('\n', " "));
    }
}

/// Takes a step back when dropped.
struct Undo<F: FnMut()>(F);

impl<F: FnMut()> Drop for Undo<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

fn hold(layout: &Layout, root: &Path) -> io::Result<()> {
    let dir = tempfile::Builder::new().prefix("coreline-bench-disk-").tempdir_in(root)?;
    let image = tempfile::NamedTempFile::new_in(&dir)?;
    image.as_file().set_len(layout.bytes)?;
    // Direct, or the host's page cache would stand in for the disk.
    let device = output(Command::new("losetup").args(["--find", "--show", "--direct-io=on"]).arg(image.path()), "util-linux")?;
    // The kernel detaches a busy device when its last user has gone.
    let _attached = Undo(|| _ = output(Command::new("losetup").args(["--detach", &device]), "util-linux"));
    image.close()?;
    let (options, package): (&[&str], _) = match layout.file_system.as_str() {
        // Otherwise the kernel writes these tables during the measurement.
        "ext4" => (&["-E", "lazy_itable_init=0,lazy_journal_init=0"], "e2fsprogs"),
        _ => (&[], "xfsprogs"),
    };
    output(Command::new(format!("mkfs.{}", layout.file_system)).arg("-q").args(options).arg(&device), package)?;
    mount(Some(device.as_str()), dir.path(), Some(layout.file_system.as_str()), MsFlags::empty(), None::<&str>)
        .map_err(|error| io::Error::other(format!("mounting {device} as {}: {error}", layout.file_system)))?;
    let _mounted = Undo(|| _ = umount2(dir.path(), MntFlags::MNT_DETACH));
    let _cap = layout.rate.or(layout.iops).map(|_| cap::Cap::set(Path::new(&device), layout)).transpose()?;
    writeln!(io::stdout(), "at {}", dir.path().display())?;
    io::copy(&mut io::stdin(), &mut io::sink()).map(drop)
}

fn output(command: &mut Command, package: &str) -> io::Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let out = command.output().map_err(|error| io::Error::other(format!("{program}: {error}; install {package}")))?;
    if !out.status.success() {
        return Err(io::Error::other(format!("{program}: {}", String::from_utf8_lossy(&out.stderr).lines().next().unwrap_or("failed"))));
    }
    Ok(String::from_utf8_lossy(&out.stdout).trim().to_owned())
}
