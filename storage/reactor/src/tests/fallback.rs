//! What only the fallback has to get right: threads that hang, and descriptors that stay registered.

use std::io::{Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::rc::Rc;

use futures_lite::future::poll_once;
use futures_util::future::try_join_all;
use nix::fcntl::OFlag;

use super::*;
use crate::fallback::THREADS_PER_LANE;
use crate::{DirectFile, Lane, PollableFd, allocate_dma_buffer, sleep, spawn, turn};

fn on_fallback(test: impl AsyncFnOnce() + Send + 'static) {
    in_time(|| Executor::default().run_on(without_ring(), test()).unwrap());
}

/// Whether a sleep is one, and no loop over an event that nobody waits for.
async fn rests() -> bool {
    let before = calls();
    sleep(50 * MS).await;
    calls() - before < 10
}

#[test]
fn a_disk_that_hangs_with_all_its_threads_holds_up_no_other_and_goes_on_afterwards() {
    on_fallback(async || {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let (hung, sound) = (Lane::apart(), Lane::apart());
        // Each waits until the pipe has a writer.
        let opens = (0..3 * THREADS_PER_LANE).map(|_| DirectFile::open_in(hung, &pipe, OFlag::O_RDONLY, 0));
        let mut opens = futures_util::stream::FuturesUnordered::from_iter(opens);
        for _ in 0..3 * THREADS_PER_LANE {
            assert!(poll_once(futures_util::StreamExt::next(&mut opens)).await.is_none());
        }
        let behind = dir.path().join("behind");
        let mut waits = std::pin::pin!(DirectFile::open_in(hung, &behind, OFlag::O_RDWR | OFlag::O_CREAT, 0o600));
        assert!(poll_once(waits.as_mut()).await.is_none());

        let file = DirectFile::open_in(sound, &dir.path().join("file"), OFlag::O_RDWR | OFlag::O_CREAT, 0o600).await.unwrap();
        let mut block = allocate_dma_buffer(4096);
        block.as_bytes_mut().fill(1);
        let block = Rc::new(block);
        try_join_all((0..100).map(|n| file.write_at(Rc::clone(&block), n * 4096))).await.unwrap();
        file.sync_data().await.unwrap();
        assert!(!behind.exists(), "the lane has taken more threads than it may");

        let _writer = DirectFile::open_in(sound, &pipe, OFlag::O_WRONLY, 0).await.unwrap();
        waits.await.unwrap();
        assert_eq!(futures_util::StreamExt::count(opens).await, 3 * THREADS_PER_LANE);
    });
}

#[test]
fn a_dropped_write_that_waits_behind_hung_ones_keeps_its_buffer_and_is_done() {
    on_fallback(async || {
        let dir = tempfile::tempdir().unwrap();
        let (pipe, path) = (dir.path().join("pipe"), dir.path().join("file"));
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let file = DirectFile::open(&path, OFlag::O_RDWR | OFlag::O_CREAT, 0o600).await.unwrap();
        for _ in 0..THREADS_PER_LANE {
            assert!(poll_once(DirectFile::open(&pipe, OFlag::O_RDONLY, 0)).await.is_none());
        }
        let mut block = allocate_dma_buffer(4096);
        block.as_bytes_mut().fill(7);
        let block = Rc::new(block);
        assert!(poll_once(file.write_at(Rc::clone(&block), 0)).await.is_none());
        drop(file);
        sleep(10 * MS).await;
        assert_eq!(Rc::strong_count(&block), 2);
        let _writer = std::fs::File::options().write(true).open(&pipe).unwrap();
        until_drained().await;
        assert_eq!(Rc::strong_count(&block), 1);
        assert_eq!(std::fs::read(path).unwrap(), [7; 4096]);
    });
}

#[test]
fn bytes_room_and_a_hang_up_that_nobody_waits_for_let_the_shard_sleep() {
    on_fallback(async || {
        let (ours, mut client) = UnixStream::pair().unwrap();
        let socket = Rc::new(PollableFd::new(ours));
        let waiting = Rc::clone(&socket);
        let readable = spawn(async move { waiting.readable().await });
        socket.writable().await.unwrap();
        assert!(rests().await, "beside a wait for bytes, the socket has room");
        client.write_all(b"unread").unwrap();
        readable.await.unwrap();
        assert!(rests().await, "the bytes are still there");
        socket.readable().await.unwrap();
        drop(client);
        assert!(rests().await, "the client has gone");
        socket.writable().await.unwrap();
    });
}

#[test]
fn a_socket_that_lives_on_in_a_copy_is_not_reported_under_its_old_number() {
    on_fallback(async || {
        let (ours, mut client) = UnixStream::pair().unwrap();
        let socket = PollableFd::new(ours);
        assert!(poll_once(socket.readable()).await.is_none());
        let mut moved = UnixStream::from(socket.as_fd().try_clone_to_owned().unwrap());
        drop(socket);
        turn().await;
        client.write_all(b"x").unwrap();
        assert!(rests().await);
        assert_eq!(moved.read(&mut [0; 8]).unwrap(), 1);
    });
}
