//! Threads that do blocking writes for a shard, for writes that a producer waits for.
//!
//! The kernel completes a direct write from a ring on a worker of the CPU that gets the device's interrupt (`iomap`, Linux 6.18 and
//! earlier). That worker waits until the CPU is free, which takes a millisecond or more beside a busy client. A thread that waits in
//! `pwrite` is woken by the interrupt itself, and it can flush without returning to the shard first. Each thread does one write at a time;
//! if none is idle, the write goes through the ring.

#![allow(unsafe_code)]

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::mem::ManuallyDrop;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::path::Path;
use std::rc::Rc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::{Duration, Instant};

use coreline_reactor::{Crew, DmaBuffer};
use futures_util::task::AtomicWaker;
use nix::errno::Errno;
use nix::sys::uio::pwrite;
use nix::unistd::fdatasync;

use super::priority;
use super::shared_memory::Piece;

/// The idle write threads for one disk.
pub(super) enum WriteThreads {
    OfShard(RefCell<Vec<WriteThread>>),
    OfCrew(Arc<Crew>, Arc<Stock>),
}

/// The write threads of a crew. They start when they are needed.
pub(super) struct Stock {
    /// A place for each thread. Nobody waits for these locks: a place that is locked is passed over.
    idle: Vec<Mutex<Option<WriteThread>>>,
    /// Each thread holds a clone.
    running: Arc<()>,
}

/// The shard's handle of a thread. The thread ends when this is dropped.
pub(super) struct WriteThread {
    /// The thread parks instead of waiting on the channel, which would make the shard take a lock.
    jobs: SyncSender<Job>,
    /// After `jobs`, so that it finds the channel closed.
    thread: Unparked,
    results: Receiver<io::Result<Written>>,
    answered: Arc<AtomicWaker>,
}

/// A thread that is also woken when this is dropped.
struct Unparked(std::thread::Thread);

impl Drop for Unparked {
    fn drop(&mut self) {
        self.0.unpark();
    }
}

/// The result of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Written {
    /// Bytes written. If the kernel accepted only a part of the buffer, nothing was flushed.
    pub(super) bytes: usize,
    /// Duration of the flush after the write; `None` if there was none.
    pub(super) flush: Option<Duration>,
}

/// A write. `Lent` keeps its file and buffer alive until it is done.
struct Job {
    file: BorrowedFd<'static>,
    bytes: &'static [u8],
    position: i64,
    sync: bool,
}

/// The open file and the buffer that a thread works with. If the shard does not wait for the answer (it goes down), nobody releases them.
struct Lent<F, B>(ManuallyDrop<(F, Rc<B>)>);

/// Bytes that a thread may write while the shard keeps their owner. They stay where they are and are not changed while it has two owners.
pub(super) trait Lendable {
    fn lendable(&self) -> &[u8];
}

impl Lendable for DmaBuffer {
    fn lendable(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl Lendable for Piece {
    fn lendable(&self) -> &[u8] {
        self.bytes()
    }
}

impl<F, B> Lent<F, B> {
    fn take_back(self) {
        drop(ManuallyDrop::into_inner(self.0));
    }
}

impl WriteThreads {
    /// The threads of the calling shard, or those of its crew.
    pub(super) fn of_disk(root: &Path, count: usize) -> io::Result<WriteThreads> {
        let Some(crew) = Crew::current() else { return Ok(WriteThreads::start(count)) };
        let stock =
            crew.shared(root, || Ok(Stock { idle: (0..crew.threads()).map(|_| Mutex::new(None)).collect(), running: Arc::default() }))?;
        Ok(WriteThreads::OfCrew(crew, stock))
    }

    /// Starts the threads. Must be called on the shard's own thread, because they share its CPU. Writes without a thread go through the
    /// ring.
    fn start(count: usize) -> WriteThreads {
        let started = (0..count).map_while(|number| {
            let thread = WriteThread::start(number, || ());
            thread
                .inspect_err(|error| tracing::warn!(%error, "cannot start a thread for journal writes, they use io_uring and take longer"))
                .ok()
        });
        WriteThreads::OfShard(RefCell::new(started.collect()))
    }

    fn take(&self) -> Option<WriteThread> {
        match self {
            WriteThreads::OfShard(idle) => idle.borrow_mut().pop(),
            WriteThreads::OfCrew(crew, stock) => stock.idle.iter().find_map(|place| place.try_lock().ok()?.take()).or_else(|| {
                let counted = Arc::clone(&stock.running);
                let number = Some(Arc::strong_count(&counted) - 2).filter(|number| *number < stock.idle.len())?;
                let crew = Arc::clone(crew);
                let begin = move || {
                    crew.enter();
                    counted
                };
                WriteThread::start(number, begin).ok()
            }),
        }
    }

    /// A thread that finds no place ends, and another one starts later.
    fn put_back(&self, thread: WriteThread) {
        match self {
            WriteThreads::OfShard(idle) => idle.borrow_mut().push(thread),
            WriteThreads::OfCrew(_, stock) => {
                let places = stock.idle.iter().cycle().take(8 * stock.idle.len());
                if let Some(mut place) = places.filter_map(|place| place.try_lock().ok()).find(|place| place.is_none()) {
                    *place = Some(thread);
                }
            }
        }
    }

    /// Writes the buffer to a file, which stays open as long as its `owner` lives, and flushes the file if asked to. `None` when no thread
    /// is idle.
    pub(super) async fn write<F: AsFd + Clone, B: Lendable>(
        &self,
        owner: &F,
        buffer: &Rc<B>,
        position: u64,
        sync: bool,
    ) -> Option<io::Result<Written>> {
        let position = i64::try_from(position).ok()?;
        let thread = self.take()?;
        let lent = Lent(ManuallyDrop::new((owner.clone(), Rc::clone(buffer))));
        let (file, bytes) = (owner.as_fd().as_raw_fd(), buffer.lendable());
        // SAFETY: `lent` keeps the open file and the buffer until the thread has answered, and forever if nobody waits for the answer; a
        // buffer that has two owners is not written to.
        let (file, bytes) = unsafe { (BorrowedFd::borrow_raw(file), std::slice::from_raw_parts(bytes.as_ptr(), bytes.len())) };
        if thread.jobs.try_send(Job { file, bytes, position, sync }).is_err() {
            lent.take_back();
            return None;
        }
        thread.thread.0.unpark();
        let result = thread.answer().await;
        if let Ok(result) = result {
            lent.take_back();
            self.put_back(thread);
            return Some(result);
        }
        Some(Err(io::Error::other("a thread that writes does not answer")))
    }
}

impl WriteThread {
    /// The thread calls `begin` first, and keeps the result until it ends.
    fn start<T>(number: usize, begin: impl FnOnce() -> T + Send + 'static) -> io::Result<WriteThread> {
        let answered = Arc::new(AtomicWaker::new());
        let (jobs, to_do) = sync_channel(1);
        let (answers, results) = sync_channel(1);
        let wake = answered.clone();
        let started = std::thread::Builder::new().name(format!("write-{number}")).spawn(move || {
            let _kept = begin();
            serve(&to_do, &answers, &wake);
        })?;
        Ok(WriteThread { jobs, thread: Unparked(started.thread().clone()), results, answered })
    }

    /// Waits for the thread's result; fails if the thread has ended.
    async fn answer(&self) -> Result<io::Result<Written>, TryRecvError> {
        let mut answer = poll_fn(|cx| {
            self.answered.register(cx.waker());
            match self.results.try_recv() {
                Err(TryRecvError::Empty) => Poll::Pending,
                other => Poll::Ready(other),
            }
        });
        if let Poll::Ready(result) = futures_util::poll!(&mut answer) {
            // The thread has run before the shard. Yield all the same, or a loop of writes would keep the shard to itself.
            coreline_reactor::turn().await;
            return result;
        }
        futures_util::pending!();
        answer.await
    }
}

/// Runs writes until the shard has ended.
fn serve(jobs: &Receiver<Job>, answers: &SyncSender<io::Result<Written>>, wake: &AtomicWaker) {
    priority::before_shards();
    loop {
        match jobs.try_recv() {
            Ok(job) => {
                if answers.send(write(&job).map_err(io::Error::from)).is_err() {
                    return;
                }
                wake.wake();
            }
            Err(TryRecvError::Empty) => std::thread::park(),
            Err(TryRecvError::Disconnected) => return,
        }
    }
}

fn write(job: &Job) -> Result<Written, Errno> {
    let bytes = loop {
        match pwrite(job.file, job.bytes, job.position) {
            Err(Errno::EINTR) => {}
            // The shard writes what is left through the ring, which waits between its attempts.
            Err(Errno::EAGAIN | Errno::ENOMEM) => break 0,
            other => break other?,
        }
    };
    let began = Instant::now();
    let sync = job.sync && bytes == job.bytes.len();
    let flush = match sync.then(|| fdatasync(job.file)) {
        Some(Ok(())) => Some(began.elapsed()),
        // The shard flushes if the thread has not.
        None | Some(Err(Errno::EINTR | Errno::EAGAIN)) => None,
        Some(Err(error)) => return Err(error),
    };
    Ok(Written { bytes, flush })
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::FileExt;

    use coreline_reactor::Executor;

    use super::*;

    fn on_shard<T: Send + 'static>(body: impl AsyncFnOnce() -> T + Send + 'static) -> T {
        let shard = Executor::default().spawn(move || async move { body().await }).unwrap();
        shard.join().unwrap()
    }

    fn buffer(byte: u8) -> Rc<DmaBuffer> {
        let mut buffer = coreline_reactor::allocate_dma_buffer(4096);
        buffer.as_bytes_mut().fill(byte);
        Rc::new(buffer)
    }

    #[test]
    fn each_thread_has_one_write_at_a_time_and_the_rest_is_left_to_the_ring() {
        on_shard(async || {
            let threads = WriteThreads::start(2);
            let file = Arc::new(tempfile::tempfile().unwrap());
            let (a, b, c) = (buffer(1), buffer(2), buffer(3));
            let writes = futures_util::future::join3(
                threads.write(&file, &a, 0, true),
                threads.write(&file, &b, 4096, false),
                threads.write(&file, &c, 8192, false),
            );
            let (first, second, third) = writes.await;
            let (first, second) = (first.unwrap().unwrap(), second.unwrap().unwrap());
            assert_eq!((first.bytes, first.flush.is_some()), (4096, true));
            assert_eq!(second, Written { bytes: 4096, flush: None });
            assert!(third.is_none(), "both were busy");
            let mut found = vec![0; 8192];
            file.read_exact_at(&mut found, 0).unwrap();
            assert_eq!((found[0], found[4095], found[4096], found[8191]), (1, 1, 2, 2));
            assert!(threads.write(&file, &c, 8192, false).await.is_some(), "they are idle again");
            assert_eq!((Rc::strong_count(&a), Rc::strong_count(&c), Arc::strong_count(&file)), (1, 1, 1), "what was lent came back");
        });
    }

    #[test]
    fn the_shards_of_a_crew_share_the_threads_of_a_disk_and_leave_those_of_another_alone() {
        let test = async {
            let [one, same, other] = ["a", "a", "b"].map(|disk| WriteThreads::of_disk(Path::new(disk), 9).unwrap());
            let [first, _second] = [one.take().unwrap(), same.take().unwrap()];
            let file = Arc::new(tempfile::tempfile().unwrap());
            assert!(same.write(&file, &buffer(1), 0, false).await.is_none());
            assert!(other.write(&file, &buffer(1), 0, false).await.is_some());
            one.put_back(first);
            assert!(same.write(&file, &buffer(1), 0, false).await.is_some());
        };
        Executor { crew: Some(Crew::new(8, Vec::new())), ..Executor::default() }.run(test).unwrap();
    }

    #[test]
    fn a_write_that_fails_says_so_and_the_thread_goes_on() {
        on_shard(async || {
            let threads = WriteThreads::start(1);
            let (read_only, file) = (Arc::new(File::open("/dev/null").unwrap()), Arc::new(tempfile::tempfile().unwrap()));
            let refused = threads.write(&read_only, &buffer(1), 0, true).await.unwrap();
            assert_eq!(refused.unwrap_err().raw_os_error(), Some(libc::EBADF));
            assert!(threads.write(&file, &buffer(1), 0, true).await.unwrap().is_ok());
        });
    }

    #[test]
    fn who_does_not_wait_for_the_answer_leaves_file_and_buffer_to_the_thread() {
        on_shard(async || {
            let threads = WriteThreads::start(1);
            let (file, buffer) = (Arc::new(tempfile::tempfile().unwrap()), buffer(7));
            {
                let write = std::pin::pin!(threads.write(&file, &buffer, 0, false));
                assert!(futures_util::poll!(write).is_pending());
            }
            assert_eq!((Arc::strong_count(&file), Rc::strong_count(&buffer)), (2, 2));
            assert!(threads.write(&file, &buffer, 0, false).await.is_none(), "the thread went with it");
        });
    }
}
