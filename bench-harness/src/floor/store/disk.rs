//! `Disk`: the storing floor's files, with direct writes that go on beside the one thread: by io_uring, or on threads without it.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use compio_driver::op::{Sync, WriteVectoredAt};
use compio_driver::{Key, OpCode, Proactor, PushEntry};
use memmap2::MmapMut;
use nix::fcntl::{FallocateFlags, OFlag, fallocate};
use nix::sys::eventfd::{EfdFlags, EventFd};

use super::blocks::BLOCK;
use super::{Action, FileId, LogsState, Purpose, Route, Sizes, Step};

/// A file's size doubles, but grows by no more than this. A write that changes the size costs a write of metadata too.
const AHEAD_BYTES_MAX: u64 = 64 << 20;
const PREPARED_AT_ONCE: usize = 4 << 20;

pub(in crate::floor) struct Disk {
    route: Route,
    dir: PathBuf,
    files: BTreeMap<FileId, Opened>,
    ring: Proactor,
    /// The kernel signals it when a step has ended.
    signal: EventFd,
    writes: Vec<Running<WriteVectoredAt<Vec<Bytes>, Rc<File>>>>,
    flushes: Vec<Running<Sync<Rc<File>>>>,
}

struct Opened {
    file: Rc<File>,
    size: u64,
}

struct Running<T> {
    key: Key<T>,
    purpose: Purpose,
    /// What it must return.
    bytes: usize,
}

impl Disk {
    /// `dir` must be new or empty.
    pub(in crate::floor) fn open(dir: &Path, route: Route, sizes: Sizes) -> io::Result<Disk> {
        fs::create_dir_all(dir).map_err(|error| about(dir, &error))?;
        if fs::read_dir(dir).map_err(|error| about(dir, &error))?.next().is_some() {
            return Err(about(dir, &io::Error::other("it is not empty, and the floor cannot go on from earlier files")));
        }
        let signal = EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?;
        let ring = Proactor::builder().register_eventfd(signal.as_raw_fd()).build()?;
        let mut disk = Disk { route, dir: dir.to_owned(), files: BTreeMap::new(), ring, signal, writes: Vec::new(), flushes: Vec::new() };
        for journal in [0, 1].map(FileId::Journal).into_iter().filter(|_| route != Route::Behind) {
            disk.prepare_journal(journal, sizes.journal).map_err(|error| about(&disk.path(journal), &error))?;
        }
        File::open(dir)?.sync_all()?;
        Ok(disk)
    }

    /// One of them becomes readable when `reap` has something to do.
    #[allow(unsafe_code)]
    pub(in crate::floor) fn signals(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        // SAFETY: the driver keeps its descriptor open as long as it lives.
        let of_threads = self.has_threads().then(|| unsafe { BorrowedFd::borrow_raw(self.ring.as_raw_fd()) });
        std::iter::once(self.signal.as_fd()).chain(of_threads)
    }

    fn has_threads(&self) -> bool {
        self.ring.driver_type().is_polling()
    }

    /// Begins what is due.
    pub(in crate::floor) fn work(&mut self, logs: &mut LogsState, now_ns: u64) -> io::Result<()> {
        let steps = logs.steps(now_ns);
        if steps.is_empty() {
            return Ok(());
        }
        let has_new_files = steps.iter().any(|step| matches!(step.action, Action::Create));
        for step in steps {
            let file = step.purpose.file;
            self.begin(step).map_err(|error| about(&self.path(file), &error))?;
        }
        if has_new_files {
            // A flushed write is worth nothing in a file that a power cut can take from its folder.
            File::open(&self.dir)?.sync_all()?;
        }
        self.enter()
    }

    /// Tells `logs` which steps have ended. A failed one is an error, because nothing may be acknowledged after it.
    pub(in crate::floor) fn reap(&mut self, logs: &mut LogsState) -> io::Result<()> {
        self.enter()?;
        let reaped = reap(&mut self.ring, &mut self.writes, logs).and_then(|()| reap(&mut self.ring, &mut self.flushes, logs));
        reaped.map_err(|(file, error)| about(&self.path(file), &error))
    }

    /// Hands new steps to the kernel and takes its answers, without waiting.
    fn enter(&mut self) -> io::Result<()> {
        let has_answers = loop {
            match self.ring.poll(Some(Duration::ZERO)) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::TimedOut => break false,
                done => break done.map(|()| true)?,
            }
        };
        // Threads signal only after `flush`, and not for the answers that were just taken.
        if self.has_threads() && (self.ring.flush() || has_answers) {
            self.signal.write(1)?;
        }
        Ok(())
    }

    fn begin(&mut self, Step { purpose, action }: Step) -> io::Result<()> {
        match action {
            Action::Create => self.create(purpose.file).map(drop)?,
            Action::Remove => {
                self.files.remove(&purpose.file);
                fs::remove_file(self.path(purpose.file))?;
            }
            Action::Write { position, blocks } => {
                let bytes = blocks.len() * BLOCK;
                let file = self.with_size(purpose.file, position + bytes as u64)?;
                self.writes.push(Running { key: push(&mut self.ring, WriteVectoredAt::new(file, position, blocks))?, purpose, bytes });
            }
            Action::Flush => {
                let file = self.with_size(purpose.file, 0)?;
                self.flushes.push(Running { key: push(&mut self.ring, Sync::new(file, true))?, purpose, bytes: 0 });
            }
        }
        Ok(())
    }

    fn create(&mut self, id: FileId) -> io::Result<&mut Opened> {
        let flags = if id.is_synchronous(self.route) { OFlag::O_DIRECT | OFlag::O_DSYNC } else { OFlag::O_DIRECT };
        let opened = OpenOptions::new().write(true).create_new(true).custom_flags(flags.bits()).open(self.path(id));
        let file = opened.map_err(|error| match error.kind() {
            ErrorKind::InvalidInput => io::Error::other("its file system has no direct writes"),
            _ => error,
        })?;
        Ok(self.files.entry(id).or_insert(Opened { file: Rc::new(file), size: 0 }))
    }

    /// Writes a journal file once, so that a commit changes no metadata.
    fn prepare_journal(&mut self, id: FileId, bytes: u64) -> io::Result<()> {
        let zeros = MmapMut::map_anon(PREPARED_AT_ONCE)?;
        let opened = self.create(id)?;
        while opened.size < bytes {
            opened.file.write_all_at(&zeros, opened.size)?;
            opened.size += zeros.len() as u64;
        }
        Ok(())
    }

    /// The file, at least so long.
    fn with_size(&mut self, id: FileId, needed: u64) -> io::Result<Rc<File>> {
        let opened = self.files.get_mut(&id).ok_or(ErrorKind::NotFound)?;
        if opened.size < needed {
            let size = needed + needed.min(AHEAD_BYTES_MAX);
            fallocate(&*opened.file, FallocateFlags::empty(), opened.size as i64, (size - opened.size) as i64)?;
            opened.size = size;
        }
        Ok(Rc::clone(&opened.file))
    }

    fn path(&self, id: FileId) -> PathBuf {
        self.dir.join(match id {
            FileId::Journal(number) => format!("journal-{number}"),
            FileId::Log(log) => format!("{}-{}.log", log.topic, log.partition),
        })
    }
}

fn push<T: OpCode + 'static>(ring: &mut Proactor, operation: T) -> io::Result<Key<T>> {
    match ring.push(operation) {
        PushEntry::Pending(key) => Ok(key),
        PushEntry::Ready(refused) => Err(refused.0.err().unwrap_or_else(|| io::Error::other("a request was not queued"))),
    }
}

fn reap<T: OpCode>(ring: &mut Proactor, running: &mut Vec<Running<T>>, logs: &mut LogsState) -> Result<(), (FileId, io::Error)> {
    for Running { key, purpose, bytes } in std::mem::take(running) {
        match ring.pop(key).map_ready(|ended| ended.0) {
            PushEntry::Pending(key) => running.push(Running { key, purpose, bytes }),
            PushEntry::Ready(Ok(done)) if done == bytes => logs.complete(purpose),
            PushEntry::Ready(Ok(done)) => {
                return Err((purpose.file, io::Error::other(format!("only {done} of {bytes} bytes were written"))));
            }
            PushEntry::Ready(Err(error)) => return Err((purpose.file, error)),
        }
    }
    Ok(())
}

fn about(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
