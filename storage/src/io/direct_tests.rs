//! The production disk on the file system of the temporary directory.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coreline_wire::ids::{Offset, TopicPartition};
use futures_lite::future::zip;

use crate::io::SendFile;
use crate::io::closer::tests::{closed, inode};
use crate::io::{DirectDisk, Disk, DiskBuffer, DiskFile, IoOp, OpenMode};
use crate::segment::files::FileCache;

thread_local! {
    /// The reads of this thread stop at each multiple of this.
    static EXTENT_BYTES: Cell<u64> = const { Cell::new(u64::MAX) };
}

/// How much of a read the kernel is asked for.
pub(super) fn until_end_of_extent(position: u64, len: usize) -> usize {
    (len as u64).min(EXTENT_BYTES.get() - position % EXTENT_BYTES.get()) as usize
}

fn on_executor(body: impl AsyncFnOnce(DirectDisk, std::path::PathBuf) + Send + 'static) {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().to_path_buf();
    let shard = coreline_reactor::Executor::default().spawn(move || async move {
        let disk = DirectDisk::open(&root).await.unwrap();
        body(disk, root).await;
    });
    shard.unwrap().join().unwrap();
}

fn filled(disk: &DirectDisk, len: usize, fill: u8) -> Rc<<DirectDisk as Disk>::Buffer> {
    let mut buffer = disk.buffer_for_overwrite(len);
    buffer.bytes_mut().fill(fill);
    Rc::new(buffer)
}

#[test]
fn files_are_written_read_and_flushed() {
    on_executor(async |disk, root| {
        let (path, a) = (root.join("file"), disk.alignment());
        let file = disk.open(&path, OpenMode::CreateNew).await.unwrap();
        assert!(disk.buffer(2 * a).bytes().iter().all(|b| *b == 0));
        file.allocate(0, 1 << 20).await.unwrap();
        assert_eq!(file.size().await.unwrap(), 0, "reserving does not change the size");
        let writes = zip(file.write_at(filled(&disk, 2 * a, 1), 0), file.write_at(filled(&disk, a, 2), 2 * a as u64)).await;
        writes.0.and(writes.1).unwrap();
        file.sync().await.unwrap();
        assert_eq!(file.size().await.unwrap(), 3 * a as u64);
        let bytes = file.read_at(a as u64 - 3, a + 10).await.unwrap();
        assert_eq!((bytes.len(), bytes[0], bytes[a + 2], bytes[a + 3]), (a + 10, 1, 1, 2));
        assert_eq!(file.read_at(3 * a as u64 - 5, 100).await.unwrap(), [2; 5], "shorter at the end");
        assert!(file.read_at(1 << 30, 100).await.unwrap().is_empty());
        let dsync = disk.open(&path, OpenMode::ReadWriteDsync).await.unwrap();
        let mut short = disk.buffer(4 * a);
        short.bytes_mut().fill(3);
        short.shorten(a);
        dsync.write_at(Rc::new(short), 0).await.unwrap();
        assert_eq!(file.read_at(0, 2 * a).await.unwrap(), [vec![3; a], vec![1; a]].concat());
        let large: Vec<u8> = file.clone().read_at(0, 100 << 20).await.unwrap();
        assert_eq!(large.len(), 3 * a);
        file.truncate(a as u64).await.unwrap();
        assert_eq!(dsync.size().await.unwrap(), a as u64);
    });
}

#[test]
fn a_read_that_stops_at_the_end_of_an_extent_is_not_the_end_of_the_file() {
    on_executor(async |disk, root| {
        let path = root.join("file");
        let content: Vec<u8> = (0..(1 << 20) + 50_001).map(|at| (at % 251) as u8).collect();
        std::fs::write(&path, &content).unwrap();
        let file = disk.open(&path, OpenMode::Read).await.unwrap();
        for blocks in [1, 3, 64] {
            EXTENT_BYTES.set(blocks * disk.alignment() as u64);
            for range in [0..content.len(), 5..9_000, 12_287..12_290, 1_000_000..5_000_000, content.len()..content.len() + 1] {
                let read = file.read_at(range.start as u64, range.len()).await.unwrap();
                let expected = &content[range.start..range.end.min(content.len())];
                assert!(read == expected, "{} bytes of {range:?} with extents of {blocks} blocks", read.len());
            }
        }
    });
}

#[test]
fn errors_name_operation_path_and_position() {
    on_executor(async |disk, root| {
        let path = root.join("file");
        let missing = disk.open(&path, OpenMode::Read).await.err().unwrap();
        assert!(missing.is_not_found() && missing.op == IoOp::Open && missing.path == path, "{missing}");
        let file = disk.open(&path, OpenMode::CreateNew).await.unwrap();
        let exists = disk.open(&path, OpenMode::CreateNew).await.err().unwrap();
        assert_eq!(exists.source.kind(), std::io::ErrorKind::AlreadyExists);
        let unaligned = file.write_at(filled(&disk, 4096, 1), 100).await.unwrap_err();
        assert_eq!((unaligned.op, unaligned.position), (IoOp::Write, Some(100)));
        let reader = disk.open(&path, OpenMode::Read).await.unwrap();
        let refused = reader.write_at(filled(&disk, 4096, 1), 8192).await.unwrap_err();
        assert_eq!((refused.op, refused.position, refused.source.raw_os_error()), (IoOp::Write, Some(8192), Some(libc::EBADF)));
        assert!(disk.list_dir(&root.join("none")).await.unwrap_err().is_not_found());
        let gone = DirectDisk::open(Path::new("/nonexistent/data")).await.err().unwrap();
        assert!(gone.is_not_found(), "{gone}");
    });
}

#[test]
fn small_files_and_directories() {
    on_executor(async |disk, root| {
        let (dir, name, other) = (root.join("dir"), root.join("dir/name"), root.join("dir/other"));
        disk.create_dir(&dir).await.unwrap();
        disk.create_dir(&dir).await.unwrap();
        assert_eq!(disk.read_file(&name, 10).await.unwrap(), None);
        disk.write_file(&name, b"first content").await.unwrap();
        disk.write_file_unsynced(&other, b"second").await.unwrap();
        assert_eq!(disk.read_file(&name, 13).await.unwrap().unwrap(), b"first content");
        assert!(disk.read_file(&name, 12).await.is_err(), "longer than allowed");
        disk.rename(&other, &name).await.unwrap();
        disk.sync_dir(&dir).await.unwrap();
        disk.sync_all().await.unwrap();
        assert_eq!(disk.read_file(&name, 10).await.unwrap().unwrap(), b"second");
        disk.create_dir(&root.join("dir/a")).await.unwrap();
        let names: Vec<_> = disk.list_dir(&dir).await.unwrap().into_iter().map(|e| (e.name, e.is_dir, e.size_bytes)).collect();
        assert_eq!(names, [("a".to_string(), true, 0), ("name".to_string(), false, 6)]);
        let fd = disk.open_for_send(&name).await.unwrap();
        let mut text = String::new();
        std::io::Read::read_to_string(&mut std::fs::File::from(fd.try_clone().unwrap()), &mut text).unwrap();
        assert_eq!(text, "second");
        disk.remove_file(&name).await.unwrap();
        disk.remove_file(&name).await.unwrap();
        disk.remove_dir_all(&dir).await.unwrap();
        disk.remove_dir_all(&dir).await.unwrap();
        assert!(disk.list_dir(&dir).await.unwrap_err().is_not_found());
        let before = disk.now();
        disk.sleep(Duration::from_millis(2)).await;
        assert!(disk.now() >= before + Duration::from_millis(2));
    });
}

/// Background loops (retention, compaction, checkpoints) yield by sleeping for zero time. Disk operations of other tasks must complete
/// meanwhile, also in other queues. The executor does not interrupt the loop by itself in this test.
#[test]
fn a_loop_that_gives_way_lets_reads_of_other_queues_complete() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().to_path_buf();
    let shard = coreline_reactor::Executor { busy_max: Duration::MAX, ..Default::default() }.spawn(move || async move {
        let disk = DirectDisk::open(&root).await.unwrap();
        let file = disk.open(&root.join("file"), OpenMode::CreateNew).await.unwrap();
        file.write_at(filled(&disk, 4096, 1), 0).await.unwrap();
        let queue = || coreline_reactor::TaskQueue::new(100, "queue");
        let (ours, other) = (queue(), queue());
        let read = Rc::new(std::cell::Cell::new(0));
        let seen = Rc::clone(&read);
        let looping = async move {
            let began = std::time::Instant::now();
            while seen.get() < 10 && began.elapsed() < coreline_testkit::PATIENCE {
                disk.sleep(Duration::ZERO).await;
            }
            seen.get()
        };
        let reading = async move {
            while read.get() < 10 {
                assert_eq!(file.read_at(0, 10).await.unwrap(), [1; 10]);
                read.set(read.get() + 1);
            }
        };
        let looping = ours.spawn(looping);
        let reading = other.spawn(reading);
        assert_eq!(looping.await, 10, "reads completed while the loop gave way");
        reading.await;
    });
    shard.unwrap().join().unwrap();
}

/// Closing the last descriptor of a removed file frees its space, which takes long for a large file. It must happen on the closer's thread,
/// whether the file cache or a reader held the descriptor last.
#[test]
fn removed_files_are_closed_elsewhere() {
    on_executor(async |disk, root| {
        let name = |n: usize| root.join(format!("file-{n}"));
        let mut files = FileCache::<DirectDisk>::new(8);
        for (n, read) in [false, true, false, true].into_iter().enumerate() {
            let path = name(n);
            let key = (TopicPartition::default(), Offset::new(n as i64));
            let file = disk.open(&path, OpenMode::CreateNew).await.unwrap();
            file.write_at(filled(&disk, 4096, 1), 0).await.unwrap();
            let sent = disk.open_for_send(&path).await.unwrap();
            // A removed file of another test may have had the same inode.
            let (inode, before) = (inode(&sent), closed(inode(&sent)));
            let reader = read.then(|| file.clone());
            files.put_direct(key, file);
            files.put_send(key, Arc::new(SendFile::new(sent)));
            let expected = if n < 2 {
                // Without a removal only the descriptor for `sendfile` goes to the closer, because it cannot know whether the file was
                // removed.
                files.clear();
                drop(reader);
                1
            } else {
                files.remove(key);
                disk.remove_file(&path).await.unwrap();
                assert_eq!(closed(inode) - before, if read { 1 } else { 2 }, "a reader holds its own: {read}");
                drop(reader);
                2
            };
            assert_eq!(closed(inode) - before, expected, "file {n}");
        }
    });
}
