//! Reads ranges of segment files into the page cache on separate threads, so that no shard waits for the disk.
//!
//! Work is split into windows of a file. Windows that a consumer waits for are read first. Windows that it will need next are read ahead
//! within a budget of bytes, and skipped beyond it. Consumers that need the same window share one read, even across shards. Beside
//! producers the device gets small requests, and none while it has a journal write in flight, because producers have priority, up to the
//! limits of [`ReadThrottle`]. While no window is being read, records in the page cache are served without taking a lock.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};

use coreline_storage::io::in_flight::{Watched, Work};
use coreline_storage::io::{Journals, ReadThrottle};
use futures_channel::oneshot;
use hashbrown::HashMap;
use nix::errno::Errno;
use nix::sys::sendfile::sendfile64;

use crate::limits::{READ_WINDOW_BYTES, SENDFILE_STEP_BYTES};
use crate::runtime::blocking::SendSource;
use crate::sys;
use crate::time;

/// An open segment file.
pub type Source = Arc<dyn SendSource>;

/// The threads of the process and their work.
pub struct ReadAhead {
    state: Mutex<State>,
    work: Condvar,
    /// Number of windows in `State::jobs`, readable without the lock.
    in_work: AtomicUsize,
    ahead_bytes_max: u64,
}

#[derive(Default)]
struct State {
    jobs: HashMap<Window, Job>,
    /// Windows that a consumer waits for. A window can be in `asked` and `ahead` at once; a thread skips it if it is running or done.
    asked: VecDeque<Window>,
    ahead: VecDeque<Window>,
    ahead_bytes: u64,
}

/// An aligned piece of an open file. The file is identified by its address, which stays valid because the job keeps the file open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Window {
    file: usize,
    index: u64,
}

/// The range of a window to read, and the waiting requests.
struct Job {
    file: Source,
    from: u64,
    to: u64,
    running: bool,
    /// Bytes of the read-ahead budget that this job uses.
    ahead_bytes: u64,
    waiting: Vec<oneshot::Sender<Result<(), Errno>>>,
}

static THE: OnceLock<Arc<ReadAhead>> = OnceLock::new();

/// Starts the threads of the process. Later calls have no effect.
pub fn start(threads: usize, ahead_bytes_max: u64) -> io::Result<()> {
    let mut outcome = Ok(());
    THE.get_or_init(|| {
        let (all, started) = ReadAhead::start(threads, ahead_bytes_max);
        outcome = started;
        all
    });
    outcome
}

/// The read-ahead of the process. If none was started, as in tests, this starts a small one.
pub fn of_process() -> &'static ReadAhead {
    THE.get_or_init(|| ReadAhead::start(1, 0).0)
}

impl ReadAhead {
    fn start(threads: usize, ahead_bytes_max: u64) -> (Arc<ReadAhead>, io::Result<()>) {
        let all = Arc::new(ReadAhead { state: Mutex::default(), work: Condvar::new(), in_work: AtomicUsize::new(0), ahead_bytes_max });
        let mut outcome = Ok(());
        for i in 0..threads {
            let mine = Arc::clone(&all);
            let spawned = std::thread::Builder::new().name(format!("read-ahead-{i}")).spawn(move || mine.serve());
            outcome = outcome.and(spawned.map(drop));
        }
        (all, outcome)
    }

    /// Reads the window that contains `from` into the page cache, at most up to `to`, and waits for it. Errors come from the device.
    pub(crate) async fn bring_in(&self, file: &Source, from: u64, to: u64) -> io::Result<()> {
        let (sender, done) = oneshot::channel();
        self.ask(file, from, to, sender);
        // The sender is dropped only if a thread panics, which ends the process.
        done.await.unwrap_or(Err(Errno::ECANCELED)).map_err(io::Error::from)
    }

    fn ask(&self, file: &Source, from: u64, to: u64, waiter: oneshot::Sender<Result<(), Errno>>) {
        let window = Window::of(file, from);
        let to = to.min(window.end());
        let mut state = self.lock();
        let state = &mut *state;
        let job = state.jobs.entry(window).or_insert_with(|| Job::new(file, from, to));
        job.waiting.push(waiter);
        if !job.running {
            (job.from, job.to) = (job.from.min(from), job.to.max(to));
            state.asked.push_back(window);
        }
        self.in_work.store(state.jobs.len(), Ordering::Release);
        self.work.notify_one();
    }

    /// Queues a range that will soon be needed, as far as the budget allows. Returns the bytes added to the queue.
    pub fn ahead(&self, file: &Source, from: u64, to: u64) -> u64 {
        let mut added = 0;
        let mut state = self.lock();
        let state = &mut *state;
        let mut at = from;
        while at < to {
            let window = Window::of(file, at);
            let end = to.min(window.end());
            let bytes = end - at;
            if state.ahead_bytes + bytes > self.ahead_bytes_max {
                break;
            }
            if !state.jobs.contains_key(&window) {
                state.jobs.insert(window, Job { ahead_bytes: bytes, ..Job::new(file, at, end) });
                state.ahead.push_back(window);
                state.ahead_bytes += bytes;
                added += bytes;
                self.work.notify_one();
            }
            at = end;
        }
        self.in_work.store(state.jobs.len(), Ordering::Release);
        added
    }

    /// Whether some of the range is queued or being read. Pages that are still being read look like resident ones.
    pub(crate) fn is_in_work(&self, file: &Source, from: u64, to: u64) -> bool {
        if self.in_work.load(Ordering::Acquire) == 0 {
            return false;
        }
        let state = self.lock();
        let (first, last) = (Window::of(file, from), Window::of(file, to.saturating_sub(1)));
        (first.index..=last.index).any(|index| {
            let job = state.jobs.get(&Window { index, ..first });
            job.is_some_and(|job| job.from < to && from < job.to)
        })
    }

    /// Reads windows until the process ends.
    fn serve(&self) {
        sys::lower_this_thread();
        // `sendfile` to /dev/null waits for the pages without copying them.
        let null = File::options().write(true).open("/dev/null").ok();
        let mut throttle = ReadThrottle::new(time::now());
        loop {
            let (window, file, from, to) = self.next();
            throttle.window(time::now());
            let outcome = read_in(file.as_fd(), from, to, null.as_ref(), &mut throttle);
            if let Err(error) = outcome {
                tracing::error!(position = from, %error, "a segment file cannot be read");
            }
            let waiting = {
                let mut state = self.lock();
                let job = state.jobs.remove(&window);
                state.ahead_bytes -= job.as_ref().map_or(0, |job| job.ahead_bytes);
                self.in_work.store(state.jobs.len(), Ordering::Release);
                job.map_or(Vec::new(), |job| job.waiting)
            };
            for waiter in waiting {
                // The waiting connection may be gone.
                let _ = waiter.send(outcome);
            }
        }
    }

    /// Waits for the next window to read and marks it as running.
    fn next(&self) -> (Window, Source, u64, u64) {
        let mut state = self.lock();
        loop {
            let next = state.asked.pop_front().or_else(|| state.ahead.pop_front());
            match next {
                Some(window) => {
                    if let Some(job) = state.jobs.get_mut(&window).filter(|job| !job.running) {
                        job.running = true;
                        return (window, Arc::clone(&job.file), job.from, job.to);
                    }
                }
                None => state = self.work.wait(state).unwrap_or_else(PoisonError::into_inner),
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Window {
    fn of(file: &Source, position: u64) -> Window {
        Window { file: Arc::as_ptr(file).cast::<()>() as usize, index: position / READ_WINDOW_BYTES }
    }

    fn end(self) -> u64 {
        (self.index + 1) * READ_WINDOW_BYTES
    }
}

impl Job {
    fn new(file: &Source, from: u64, to: u64) -> Job {
        Job { file: Arc::clone(file), from, to, running: false, ahead_bytes: 0, waiting: Vec::new() }
    }
}

/// Reads a range into the page cache and waits for all of it. Stops at the end of the file without an error.
fn read_in(file: BorrowedFd<'_>, from: u64, to: u64, null: Option<&File>, throttle: &mut ReadThrottle) -> Result<(), Errno> {
    let (mut at, journals) = (from, Journals::beside(file));
    while at < to {
        let end = to.min(at + ReadThrottle::piece_bytes(journals) as u64);
        throttle.give_way(journals, end - at);
        let _watched = Watched::begin(Work::Read);
        if !read_piece(file, at, end, null)? {
            break;
        }
        at = end;
    }
    Ok(())
}

/// Reads one piece, the unit of device requests, into the page cache. Returns false at the end of the file.
fn read_piece(file: BorrowedFd<'_>, from: u64, to: u64, null: Option<&File>) -> Result<bool, Errno> {
    coreline_storage::io::page_cache::ask_for(file, from, to);
    let (Ok(mut at), Ok(to)) = (i64::try_from(from), i64::try_from(to)) else { return Err(Errno::EINVAL) };
    let mut copy = null.is_none().then(|| vec![0; SENDFILE_STEP_BYTES]);
    while at < to {
        let want = usize::try_from(to - at).unwrap_or(SENDFILE_STEP_BYTES).min(SENDFILE_STEP_BYTES);
        let before = at;
        let read = match (&mut copy, null) {
            (Some(buffer), _) => nix::sys::uio::pread(file, &mut buffer[..want], at).inspect(|n| at += *n as i64),
            (None, Some(null)) => sendfile64(null, file, Some(&mut at), want),
            (None, None) => Err(Errno::EINVAL),
        };
        match read {
            Ok(0) => return Ok(false),
            Ok(_) | Err(Errno::EINTR) => {}
            Err(Errno::EINVAL | Errno::ENOSYS) if copy.is_none() => {
                at = before;
                copy = Some(vec![0; SENDFILE_STEP_BYTES]);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use coreline_storage::io::page_cache::is_resident;
    use futures_lite::future::block_on;
    use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
    use std::io::Write;
    use std::os::fd::OwnedFd;

    const MIB: u64 = READ_WINDOW_BYTES;

    fn file(len: u64) -> Source {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&vec![7; len as usize]).unwrap();
        file.sync_all().unwrap();
        Arc::new(OwnedFd::from(file))
    }

    /// Has no threads: jobs stay queued until the test completes them.
    fn idle(ahead_bytes_max: u64) -> Arc<ReadAhead> {
        ReadAhead::start(0, ahead_bytes_max).0
    }

    fn asked(all: &ReadAhead, file: &Source, from: u64, to: u64) -> oneshot::Receiver<Result<(), Errno>> {
        let (sender, receiver) = oneshot::channel();
        all.ask(file, from, to, sender);
        receiver
    }

    #[test]
    fn those_who_want_the_same_window_share_one_read() {
        let (all, file) = (idle(0), file(10));
        let mut first = asked(&all, &file, 100, 5000);
        let mut second = asked(&all, &file, 50, 400);
        let mut other = asked(&all, &file, MIB, MIB + 10);
        let (window, _, from, to) = all.next();
        assert_eq!((window.index, from, to), (0, 50, 5000), "one read for both, of all that they want");
        let mut late = asked(&all, &file, 0, MIB);
        assert_eq!(all.next().0.index, 1, "the window that runs is not begun again");
        assert!(all.is_in_work(&file, 0, 60) && !all.is_in_work(&file, 0, 50) && all.is_in_work(&file, 5000, MIB + 1));
        let job = all.lock().jobs.remove(&window).unwrap();
        job.waiting.into_iter().for_each(|w| w.send(Ok(())).unwrap());
        for receiver in [&mut first, &mut second, &mut late] {
            assert_eq!(receiver.try_recv().unwrap(), Some(Ok(())));
        }
        assert_eq!(other.try_recv().unwrap(), None);
    }

    #[test]
    fn what_is_asked_for_goes_before_what_is_read_ahead_and_that_has_a_budget() {
        let (all, file) = (idle(3 * MIB), file(10));
        assert_eq!(all.ahead(&file, MIB / 2, 9 * MIB), 3 * MIB - MIB / 2, "as far as the budget goes, in whole windows");
        assert_eq!(all.ahead(&file, MIB, 2 * MIB), 0, "in work already");
        let _wanted = asked(&all, &file, 2 * MIB, 2 * MIB + 5);
        assert_eq!(all.next().0.index, 2);
        assert_eq!(all.next().0.index, 0);
        assert_eq!(all.next().0.index, 1);
        assert!(all.lock().ahead.pop_front().is_some(), "the third was named twice");
    }

    #[test]
    fn threads_read_and_answer_and_the_end_of_the_file_is_no_error() {
        let (all, started) = ReadAhead::start(2, 4 * MIB);
        started.unwrap();
        let file = file(3 * MIB / 2);
        posix_fadvise(file.as_fd(), 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
        block_on(async {
            all.bring_in(&file, 0, 4 * MIB).await.unwrap();
            all.bring_in(&file, MIB, 4 * MIB).await.unwrap();
            all.bring_in(&file, 3 * MIB, 4 * MIB).await.unwrap();
        });
        assert!(!all.is_in_work(&file, 0, 4 * MIB));
        assert!(is_resident(file.as_fd(), 0, 3 * MIB / 2));
        assert_eq!(all.lock().ahead_bytes, 0);
    }

    #[test]
    fn a_file_that_cannot_be_read_is_an_error_for_all_who_wait() {
        let (all, started) = ReadAhead::start(1, 0);
        started.unwrap();
        let directory: Source = Arc::new(OwnedFd::from(File::open("/proc").unwrap()));
        assert!(block_on(all.bring_in(&directory, 0, 10)).is_err());
    }
}
