//! Probes of the disk: write plus flush, sequential and random I/O, on one temporary file without a name.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::fcntl::{OFlag, PosixFadviseAdvice, posix_fadvise};

use super::probe::{Distribution, SAMPLES_MAX, micros};
use crate::knob::ProbeKind;

/// Size of the file; small, since the machine may be in use.
const FILE_BYTES: u64 = 32 << 20;
const BLOCK: usize = 4096;
const LARGE: usize = 1 << 20;
const APPENDS_MAX: usize = 16;

/// A file for probes.
pub struct DiskFile {
    direct: File,
    buffered: File,
    /// False if the file system does not support direct I/O; the figures are then those of the page cache.
    pub is_direct: bool,
    buffer: Vec<u8>,
    start: usize,
    seed: u64,
}

impl DiskFile {
    /// Creates the file in `dir`, fills it and removes its name.
    pub fn create(dir: &Path) -> io::Result<DiskFile> {
        let path = dir.join(format!(".coreline-tune-probe-{}", std::process::id()));
        let buffered = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        let direct = OpenOptions::new().read(true).write(true).custom_flags(OFlag::O_DIRECT.bits()).open(&path);
        std::fs::remove_file(&path)?;
        let is_direct = direct.is_ok();
        let direct = direct.or_else(|_| buffered.try_clone())?;
        let buffer: Vec<u8> = (0..LARGE + BLOCK).map(|i| (i * 131 % 251) as u8).collect();
        let start = buffer.as_ptr().align_offset(BLOCK);
        let mut file = DiskFile { direct, buffered, is_direct, buffer, start, seed: 1 };
        for at in (0..FILE_BYTES).step_by(LARGE) {
            file.write_at(at, LARGE)?;
        }
        file.direct.sync_all()?;
        Ok(file)
    }

    fn write_at(&mut self, at: u64, bytes: usize) -> io::Result<()> {
        self.direct.write_all_at(&self.buffer[self.start..self.start + bytes], at)
    }

    /// A random position of a block; the sequence is always the same.
    fn random_place(&mut self) -> u64 {
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.seed >> 33) % (FILE_BYTES / BLOCK as u64) * BLOCK as u64
    }

    /// Latencies of one probe, microseconds (for large pieces: per MiB).
    pub fn distribution(&mut self, kind: ProbeKind, time: Duration) -> io::Result<Distribution> {
        let values = match kind {
            ProbeKind::WriteFlush => self.repeat(time, DiskFile::write_flush)?,
            ProbeKind::SequentialDisk => self.repeat(time, |file, i| file.write_at(i * LARGE as u64 % FILE_BYTES, LARGE))?,
            ProbeKind::RandomDisk => self.repeat(time, |file, _| {
                let (at, start) = (file.random_place(), file.start);
                file.direct.read_exact_at(&mut file.buffer[start..start + BLOCK], at)
            })?,
            _ => return Err(io::Error::new(io::ErrorKind::InvalidInput, "not a probe of the disk")),
        };
        Ok(Distribution::of(values))
    }

    fn write_flush(&mut self, block: u64) -> io::Result<()> {
        self.write_at(block * BLOCK as u64 % FILE_BYTES, BLOCK)?;
        self.direct.sync_data()
    }

    /// Latencies of a write and flush every `interval`, microseconds. Device and CPU go idle in between, as they do at a low rate.
    pub fn paced_write_flush(&mut self, interval: Duration, time: Duration) -> io::Result<Distribution> {
        let mut values = Vec::new();
        self.repeat(time, |file, block| {
            let begun = Instant::now();
            file.write_flush(block)?;
            values.push(micros(begun.elapsed()));
            #[allow(clippy::disallowed_methods)] // The pause is part of the probe.
            std::thread::sleep(interval.saturating_sub(begun.elapsed()));
            Ok(())
        })?;
        Ok(Distribution::of(values))
    }

    /// Bytes per second of up to 16 appends from an aligned buffer. Each is flushed, so that no cache in front of the medium counts.
    pub fn flushed_append_rate(&mut self, bytes: &mut [u8], time: Duration) -> io::Result<f64> {
        bytes.chunks_mut(LARGE).for_each(|part| part.copy_from_slice(&self.buffer[..part.len()]));
        let begun = Instant::now();
        let written = (0..APPENDS_MAX).take_while(|done| *done == 0 || begun.elapsed() < time).try_fold(0, |written, _| {
            self.direct.write_all_at(bytes, FILE_BYTES + written)?;
            self.direct.sync_data().map(|()| written + bytes.len() as u64)
        });
        let seconds = begun.elapsed().as_secs_f64();
        self.direct.set_len(FILE_BYTES)?;
        Ok(written? as f64 / seconds)
    }

    /// Drops the file from the page cache and reads it sequentially, like a consumer that catches up.
    pub(super) fn catch_up(&mut self, time: Duration) -> io::Result<Distribution> {
        self.buffered.sync_all()?;
        // An open file keeps the read-ahead setting from when it was opened; this applies the current one.
        posix_fadvise(&self.buffered, 0, 0, PosixFadviseAdvice::POSIX_FADV_NORMAL).map_err(io::Error::from)?;
        posix_fadvise(&self.buffered, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).map_err(io::Error::from)?;
        let once = FILE_BYTES / LARGE as u64;
        let (mut values, end) = (Vec::new(), Instant::now() + time);
        for i in 0..once {
            let begun = Instant::now();
            self.buffered.read_exact_at(&mut self.buffer[self.start..self.start + LARGE], i * LARGE as u64)?;
            values.push(micros(begun.elapsed()));
            if begun > end {
                break;
            }
        }
        Ok(Distribution::of(values))
    }

    fn repeat(&mut self, time: Duration, mut step: impl FnMut(&mut DiskFile, u64) -> io::Result<()>) -> io::Result<Vec<f64>> {
        let (mut values, end) = (Vec::new(), Instant::now() + time);
        for i in 0..SAMPLES_MAX as u64 {
            let begun = Instant::now();
            step(self, i)?;
            values.push(micros(begun.elapsed()));
            if Instant::now() > end {
                break;
            }
        }
        Ok(values)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_probe_gives_latencies_and_leaves_no_file() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let mut file = DiskFile::create(dir.path()).expect("creates");
        assert_eq!(std::fs::read_dir(dir.path()).expect("lists").count(), 0);
        for kind in [ProbeKind::WriteFlush, ProbeKind::SequentialDisk, ProbeKind::RandomDisk] {
            let d = file.distribution(kind, Duration::from_millis(20)).expect("runs");
            assert!(d.samples > 0 && d.p50 > 0.0, "{kind:?}: {d:?}");
        }
        assert!(file.catch_up(Duration::from_millis(20)).expect("runs").samples > 0);
        assert!(DiskFile::create(Path::new("/no/such/dir")).is_err());
    }
}
