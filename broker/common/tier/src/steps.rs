//! Reads and writes the files of a directory store in steps, between which the caller's [`Pacer`] can let more urgent work use the device.
//!
//! Steps go past the page cache where the file system allows that. The kernel would otherwise choose the time and size of the requests.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use nix::fcntl::{FcntlArg, OFlag, PosixFadviseAdvice, fcntl, posix_fadvise};

/// Positions, lengths and addresses of direct I/O are multiples of this.
const BLOCK_BYTES: usize = 4096;
/// The largest step. A write is flushed after so many bytes, since one flush of a whole pack would hold up a journal on the same device.
const STEP_BYTES: usize = 1 << 20;

/// What a step does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// It reads.
    Read,
    /// It writes.
    Write,
}

/// Gets the bytes that the next step could have. It may wait, and returns how many of them the step is to have.
pub type Pacer = Arc<dyn Fn(Access, usize) -> usize + Send + Sync>;

/// A file, and memory for one step of it.
struct Stepped<'a> {
    file: File,
    is_direct: bool,
    memory: Vec<u8>,
    pacer: &'a Pacer,
}

/// Reads a range that the file has.
pub(crate) fn read(mut file: File, position: u64, bytes: usize, pacer: &Pacer) -> io::Result<Vec<u8>> {
    let mut all = Vec::with_capacity(bytes);
    if pacer(Access::Read, bytes) >= bytes {
        // With nobody to give way to, the kernel's reading ahead is faster by half.
        file.seek(SeekFrom::Start(position))?;
        file.take(bytes as u64).read_to_end(&mut all)?;
        return if all.len() == bytes { Ok(all) } else { Err(ErrorKind::UnexpectedEof.into()) };
    }
    let mut stepped = Stepped::new(file, bytes, pacer);
    while all.len() < bytes {
        let at = position + all.len() as u64;
        let lead = (at % BLOCK_BYTES as u64) as usize;
        let step = stepped.next_step(Access::Read, lead + bytes - all.len());
        let read = stepped.call(|file, memory| file.read_at(&mut memory[..step], at - lead as u64))?;
        if read <= lead {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        all.extend_from_slice(&aligned(&mut stepped.memory)[lead..read.min(lead + bytes - all.len())]);
    }
    Ok(all)
}

/// Creates a file with these bytes, and flushes it.
pub(crate) fn write_flushed(path: &Path, bytes: &[u8], pacer: &Pacer) -> io::Result<()> {
    let mut stepped = Stepped::new(OpenOptions::new().write(true).create_new(true).open(path)?, bytes.len(), pacer);
    let (mut written, mut flushed) = (0, 0);
    while written < bytes.len() {
        let step = stepped.next_step(Access::Write, bytes.len() - written);
        let part = &bytes[written..bytes.len().min(written + step)];
        if part.len() < step {
            // The last block is not whole.
            stepped.use_cache()?;
        }
        aligned(&mut stepped.memory)[..part.len()].copy_from_slice(part);
        stepped.call(|file, memory| file.write_all_at(&memory[..part.len()], written as u64))?;
        written += part.len();
        if written - flushed >= STEP_BYTES || written == bytes.len() {
            stepped.file.sync_data()?;
            flushed = written;
            // A failure only costs memory.
            let _ = posix_fadvise(&stepped.file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
        }
    }
    Ok(())
}

impl<'a> Stepped<'a> {
    fn new(file: File, bytes: usize, pacer: &'a Pacer) -> Stepped<'a> {
        let is_direct = bytes > BLOCK_BYTES && fcntl(&file, FcntlArg::F_SETFL(OFlag::O_DIRECT)).is_ok();
        Stepped { file, is_direct, memory: Vec::new(), pacer }
    }

    /// Waits for the next step, and returns its length: whole blocks.
    fn next_step(&mut self, access: Access, left: usize) -> usize {
        let most = left.min(STEP_BYTES);
        let step = (self.pacer)(access, most).clamp(1, most).next_multiple_of(BLOCK_BYTES);
        if self.memory.len() < step + BLOCK_BYTES {
            self.memory = vec![0; step + BLOCK_BYTES];
        }
        step
    }

    /// Makes a call with the step's memory. A file system that wants larger blocks for direct I/O gets it again through the cache.
    fn call<T>(&mut self, call: impl Fn(&File, &mut [u8]) -> io::Result<T>) -> io::Result<T> {
        loop {
            match call(&self.file, aligned(&mut self.memory)) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::InvalidInput && self.is_direct => self.use_cache()?,
                outcome => return outcome,
            }
        }
    }

    fn use_cache(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.is_direct) {
            fcntl(&self.file, FcntlArg::F_SETFL(OFlag::empty()))?;
        }
        Ok(())
    }
}

fn aligned(memory: &mut [u8]) -> &mut [u8] {
    let lead = memory.as_ptr().addr().wrapping_neg() % BLOCK_BYTES;
    &mut memory[lead..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_range_comes_back_whatever_the_steps_and_one_beyond_the_end_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let content: Vec<u8> = (0..2_200_000u32).map(|at| (at % 251) as u8).collect();
        for (len, step) in [(1, 1), (4096, 0), (4097, 1), (8192, 4096), (300_001, 70_000), (1 << 20, 1 << 17), (content.len(), usize::MAX)]
        {
            let pacer: Pacer = Arc::new(move |_, _| step);
            let path = dir.path().join(len.to_string());
            write_flushed(&path, &content[..len], &pacer).unwrap();
            assert!(std::fs::read(&path).unwrap() == content[..len], "{len} bytes in steps of {step}");
            let read = |from: usize, to: usize| read(File::open(&path).unwrap(), from as u64, to - from, &pacer);
            for (from, to) in [(0, len), (len / 3, len), (len - 1, len), (len / 7, len / 2 + 1)] {
                assert!(read(from, to).unwrap() == content[from..to], "{from}..{to} of {len} bytes in steps of {step}");
            }
            assert_eq!(read(len / 2, len + 1).unwrap_err().kind(), ErrorKind::UnexpectedEof);
            assert_eq!(write_flushed(&path, b"again", &pacer).unwrap_err().kind(), ErrorKind::AlreadyExists);
        }
    }
}
