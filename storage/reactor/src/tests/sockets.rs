//! Sockets: receives and sends with and without provided buffers, cancellation, and more connections than the ring has room for.

use std::io::{IoSlice, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

use futures_lite::future::poll_once;

use super::*;
use crate::socket_buffers::BUFFERS;
use crate::{RingSocket, spawn, spawn_blocking, turn};

fn pair() -> (RingSocket, UnixStream) {
    let (ours, theirs) = UnixStream::pair().unwrap();
    ours.set_nonblocking(true).unwrap();
    (RingSocket::new(ours.into()), theirs)
}

/// The next bytes, and whether the ring has brought them.
async fn next(socket: &RingSocket) -> (Vec<u8>, bool) {
    let mut bytes = Vec::new();
    if std::future::poll_fn(|cx| socket.poll_receive(cx, |taken| bytes.extend(taken))).await.unwrap().is_some() {
        return (bytes, true);
    }
    let mut room = [0; 1024];
    let len = nix::unistd::read(socket.as_fd(), &mut room).unwrap();
    (room[..len].to_vec(), false)
}

/// Whether this executor must have provided buffers: it has asked for them, on Linux 5.19 or later.
fn has_buffers(kernel: Kernel) -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let version: Vec<u32> = release.split(|c: char| !c.is_ascii_digit()).take(2).map(|n| n.parse().unwrap()).collect();
    // Distributions bring them to older kernels too.
    kernel.provides_buffers && (version >= vec![5, 19] || Reactor::current().driver.borrow().buffers.is_some())
}

#[test]
fn a_request_costs_one_call_of_the_ring() {
    on_each_kernel(async |kernel| {
        let (socket, mut client) = pair();
        for n in 0..1000_u32 {
            client.write_all(&n.to_le_bytes()).unwrap();
            assert_eq!(next(&socket).await, (n.to_le_bytes().to_vec(), has_buffers(kernel)));
        }
        assert_eq!(calls(), 1000);
        drop(client);
        assert_eq!(next(&socket).await.0, []);
    });
}

#[test]
fn the_list_of_buffers_begins_at_a_page_of_any_size() {
    on_each_kernel(async |kernel| {
        let list = Reactor::current().driver.borrow().buffers.as_ref().map(|buffers| buffers.list.at(0, kernel.page_bytes).addr());
        assert_eq!(list.map(|list| list % kernel.page_bytes), has_buffers(kernel).then_some(0));
    });
}

#[test]
fn a_receive_that_is_given_up_again_and_again_loses_no_byte() {
    on_each_kernel(async |_| {
        let (socket, mut client) = pair();
        let sent: Vec<u8> = (0..100_000_u32).flat_map(u32::to_le_bytes).collect();
        let (copy, mut received) = (sent.clone(), Vec::new());
        std::thread::spawn(move || client.write_all(&copy).unwrap());
        while received.len() < sent.len() {
            assert!(poll_once(next(&socket)).await.is_none());
            turn().await;
            received.extend(next(&socket).await.0);
        }
        assert!(received == sent);
    });
}

#[test]
fn a_socket_that_is_dropped_at_any_stage_closes_and_returns_its_buffer() {
    on_each_kernel(async |kernel| {
        for round in 0..5 * BUFFERS {
            let (socket, mut client) = pair();
            assert!(poll_once(next(&socket)).await.is_none());
            if round & 1 == 1 {
                client.write_all(b"unread").unwrap();
            }
            if round & 2 == 2 {
                turn().await;
            }
            drop(socket);
            turn().await;
            until_drained().await;
            assert!(!matches!(client.read(&mut [0]), Ok(1..)));
        }
        let (socket, mut client) = pair();
        client.write_all(b"read").unwrap();
        assert_eq!(next(&socket).await, (b"read".to_vec(), has_buffers(kernel)));
    });
}

#[test]
fn more_connections_than_entries_completions_and_buffers_are_all_answered() {
    on_each_kernel(async |kernel| {
        let echo = async |socket: RingSocket| {
            let bytes = next(&socket).await.0;
            let collected = socket.send_with_others(&[IoSlice::new(&bytes[..1]), IoSlice::new(&bytes[1..])]);
            let sent = if collected { socket.sent().await.unwrap() } else { nix::unistd::write(&socket, &bytes).unwrap() };
            assert_eq!(sent, bytes.len());
            collected
        };
        let mut connections: Vec<_> =
            (0..2 * BUFFERS).map(|n| (n, pair())).map(|(n, (ours, client))| (n, spawn(echo(ours)), client)).collect();
        turn().await;
        connections.iter_mut().for_each(|(n, _, client)| client.write_all(&n.to_le_bytes()).unwrap());
        // With the completion queue full, this disarms the bell.
        crate::Alarm::of_this_thread().unwrap().ring();
        let mut collected = false;
        for (n, task, mut client) in connections {
            collected |= task.await;
            let mut answer = Vec::new();
            client.read_to_end(&mut answer).unwrap();
            assert_eq!(answer, n.to_le_bytes());
        }
        assert_eq!(collected, has_buffers(kernel));
        spawn_blocking(|| std::thread::park_timeout(10 * MS)).await;
    });
}

#[test]
fn a_full_socket_is_writable_after_its_client_has_read() {
    on_each_kernel(async |_| {
        let (socket, mut client) = pair();
        let filled: usize = std::iter::from_fn(|| nix::unistd::write(&socket, &[0; 4096]).ok()).sum();
        let mut writable = spawn(async move { socket.writable().await });
        crate::sleep(5 * MS).await;
        assert!(poll_once(&mut writable).await.is_none());
        client.read_exact(&mut vec![0; filled]).unwrap();
        writable.await.unwrap();
    });
}

#[test]
fn the_end_of_the_executor_closes_the_sockets_of_its_tasks() {
    in_time(|| {
        for kernel in both_modes() {
            let main = async {
                let (socket, client) = pair();
                spawn(async move { next(&socket).await }).detach();
                turn().await;
                client
            };
            assert_eq!(Executor::default().run_on(kernel, main).unwrap().read(&mut [0]).unwrap(), 0);
        }
    });
}

#[test]
fn a_wait_for_room_sleeps_on_a_socket_whose_peer_has_closed_its_sending_side() {
    on_each_kernel(async |_| {
        let (socket, mut client) = pair();
        let mut sent = 0;
        while let Ok(bytes) = nix::unistd::write(socket.as_fd(), &[0; 4096]) {
            sent += bytes;
        }
        client.shutdown(std::net::Shutdown::Write).unwrap();
        let mut room = std::pin::pin!(socket.writable());
        for _ in 0..10 {
            assert!(poll_once(room.as_mut()).await.is_none(), "the socket is full");
            turn().await;
        }
        client.read_exact(&mut vec![0; sent]).unwrap();
        room.await.unwrap();
    });
}
