//! Files: each operation, its errors, and what a dropped one keeps.

use std::path::Path;
use std::rc::Rc;

use futures_lite::future::poll_once;
use nix::fcntl::OFlag;

use super::*;
use crate::{DirectFile, DmaBuffer, Parts, allocate_dma_buffer};

const BLOCK: usize = 4096;

fn block(byte: u8) -> DmaBuffer {
    let mut buffer = allocate_dma_buffer(BLOCK);
    buffer.as_bytes_mut().fill(byte);
    buffer
}

async fn create(path: &Path) -> std::io::Result<DirectFile> {
    DirectFile::open(path, OFlag::O_RDWR | OFlag::O_CREAT | OFlag::O_EXCL, 0o600).await
}

fn descriptors_of(path: &Path) -> usize {
    let path = path.canonicalize().unwrap();
    std::fs::read_dir("/proc/self/fd").unwrap().flatten().filter(|fd| fd.path().read_link().is_ok_and(|to| to == path)).count()
}

impl Parts for [DmaBuffer; 2] {
    fn parts(&self) -> Vec<&[u8]> {
        self.iter().map(DmaBuffer::as_bytes).collect()
    }
}

#[test]
fn what_is_written_is_read_on_a_disk_and_in_a_tmpfs() {
    on_each_kernel(async |_| {
        for dir in [tempfile::tempdir().unwrap(), tempfile::tempdir_in("/dev/shm").unwrap()] {
            let file = create(&dir.path().join("file")).await.unwrap();
            file.reserve(1 << 20).await.unwrap();
            assert_eq!(file.size().unwrap(), 0);
            assert_eq!(file.write_at(Rc::new(block(1)), 0).await.unwrap(), BLOCK);
            assert_eq!(file.write_parts_at(Rc::new([block(2), block(3)]), BLOCK as u64).await.unwrap(), 2 * BLOCK);
            file.sync_data().await.unwrap();
            assert_eq!(file.read_at(0, 8 * BLOCK).await.unwrap().as_bytes(), [[1; BLOCK], [2; BLOCK], [3; BLOCK]].concat());
            file.truncate(BLOCK as u64 + 5).await.unwrap();
            assert_eq!(file.read_at(BLOCK as u64, BLOCK).await.unwrap().as_bytes(), [2; 5]);
            assert!(file.read_at(2 * BLOCK as u64, BLOCK).await.unwrap().is_empty());
        }
    });
}

#[test]
fn errors_keep_their_numbers() {
    on_each_kernel(async |_| {
        let existing = tempfile::NamedTempFile::new().unwrap();
        assert_eq!(create(existing.path()).await.unwrap_err().raw_os_error(), Some(libc::EEXIST));
        assert_eq!(create(Path::new("a\0b")).await.unwrap_err().kind(), std::io::ErrorKind::InvalidInput);
        let read_only = DirectFile::open(existing.path(), OFlag::O_RDONLY, 0).await.unwrap();
        assert_eq!(read_only.write_at(Rc::new(block(1)), 0).await.unwrap_err().raw_os_error(), Some(libc::EBADF));
    });
}

#[test]
fn each_operation_is_submitted_again_after_eagain_and_eintr_but_not_after_an_error_of_the_disk() {
    fn refuse(errors: &[i32]) {
        let reactor = Reactor::current();
        let refusals = &mut reactor.driver.borrow_mut().refusals;
        assert!(refusals.is_empty(), "the operation before has not met all its refusals");
        refusals.extend(errors);
    }
    on_each_kernel(async |_| {
        let passing = [libc::EAGAIN, libc::EINTR, libc::EAGAIN, libc::EAGAIN];
        let dir = tempfile::tempdir().unwrap();
        refuse(&passing);
        let file = create(&dir.path().join("file")).await.unwrap();
        refuse(&passing);
        file.reserve(1 << 20).await.unwrap();
        refuse(&passing);
        assert_eq!(file.write_at(Rc::new(block(1)), 0).await.unwrap(), BLOCK);
        refuse(&passing);
        assert_eq!(file.write_parts_at(Rc::new([block(2), block(3)]), BLOCK as u64).await.unwrap(), 2 * BLOCK);
        refuse(&passing);
        file.sync_data().await.unwrap();
        refuse(&passing);
        assert_eq!(file.read_at(0, 3 * BLOCK).await.unwrap().as_bytes(), [[1; BLOCK], [2; BLOCK], [3; BLOCK]].concat());
        refuse(&[libc::ENOMEM, libc::ENOMEM]);
        assert_eq!(file.write_at(Rc::new(block(1)), 0).await.unwrap(), BLOCK);
        // A flush that has failed may have dropped pages, so a second one would prove nothing.
        refuse(&[libc::ENOMEM]);
        assert_eq!(file.sync_data().await.unwrap_err().raw_os_error(), Some(libc::ENOMEM));
        refuse(&[libc::EAGAIN, libc::EIO]);
        assert_eq!(file.sync_data().await.unwrap_err().raw_os_error(), Some(libc::EIO));
    });
}

#[test]
fn a_device_that_refuses_for_a_minute_has_failed() {
    let error = std::io::Error::from_raw_os_error(libc::EAGAIN);
    let waited: Duration = (1..100_000).map_while(|attempts| crate::file::pause_before_next(&error, attempts)).sum();
    assert!((50..70).contains(&waited.as_secs()), "{waited:?}");
}

#[test]
fn a_dropped_write_keeps_its_buffer_and_file_until_it_has_completed() {
    on_each_kernel(async |_| {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let (file, buffer) = (create(&path).await.unwrap(), Rc::new(block(7)));
        assert!(poll_once(file.write_at(Rc::clone(&buffer), 0)).await.is_none());
        drop(file);
        assert_eq!((Rc::strong_count(&buffer), descriptors_of(&path)), (2, 1));
        until_drained().await;
        assert_eq!((Rc::strong_count(&buffer), descriptors_of(&path)), (1, 0));
        assert_eq!(std::fs::read(path).unwrap(), [7; BLOCK]);
    });
}

#[test]
fn a_dropped_open_ends_before_the_executor_and_leaves_no_descriptor() {
    for kernel in both_modes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        assert!(Executor::default().run_on(kernel, poll_once(create(&path))).unwrap().is_none());
        assert_eq!(descriptors_of(&path), 0);
    }
}

#[test]
fn operations_that_hang_leave_threads_for_others() {
    /// Each open for reading waits in a thread of the kernel until the last one opens for writing.
    async fn open_beside(waiting: usize) {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let ends = std::iter::repeat_n(OFlag::O_RDONLY, waiting).chain([OFlag::O_WRONLY]);
        futures_util::future::try_join_all(ends.map(|end| DirectFile::open(&pipe, end | OFlag::O_CREAT, 0o600))).await.unwrap();
    }
    in_time(|| {
        let Ok(_first) = io_uring::IoUring::new(1) else {
            return eprintln!("SKIPPED: the workers of a ring need io_uring");
        };
        let test = async {
            open_beside(4).await;
            crate::allow_kernel_workers(32);
            open_beside(20).await;
        };
        Executor::default().run(test).unwrap();
    });
}
