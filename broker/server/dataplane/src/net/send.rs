//! Sends responses: several memory parts per `sendmsg`. If the transport can, it lends the tail, and sends file parts by `sendfile`.
//!
//! Never blocks the shard: all calls are non-blocking, and a full socket is awaited.

use std::collections::VecDeque;
use std::io::{self, IoSlice};

use bytes::Buf;
use coreline_storage::io::backlog_meets_producers;
use futures_util::future::{Either, ready};

use super::lend::Borrower;
use super::sendfile::{self, Step};
use super::transport::Transport;
use crate::limits::{SEND_CALL_BYTES, SEND_CALL_BYTES_MAX, SEND_PARTS_MAX, SEND_STEP_BYTES, SENDFILE_SHORT_STEP_BYTES};
use crate::metrics::Counter;
use crate::request::Chunk;
use crate::request::reply::Reply;
use crate::runtime::{busy, stall, task_queue};

/// Most parts and bytes for [`at_once`].
const AT_ONCE_PARTS_MAX: usize = 16;
const AT_ONCE_BYTES_MAX: usize = 64 * 1024;

/// So many lent bytes take as long as one that is copied.
const LENT_BYTES_PER_COPIED: usize = 2;

/// What [`at_once`] has done.
pub(super) enum AtOnce {
    /// It has made the call, as [`Transport::send`].
    Called(io::Result<usize>),
    /// The reactor makes it, see [`Transport::poll_sent`].
    InRing,
    /// Nothing: the parts are none, too many or too large, or in files.
    Unsuited,
}

/// Tries to send short responses with one call.
#[inline]
pub(super) fn at_once(transport: &Transport, replies: &[Box<Reply>]) -> AtOnce {
    match replies {
        [reply] if reply.len() == reply.fields.len() => slices_at_once(transport, &[IoSlice::new(&reply.fields)], reply.len()),
        _ => parts_at_once(transport, replies),
    }
}

#[inline(never)]
fn parts_at_once(transport: &Transport, replies: &[Box<Reply>]) -> AtOnce {
    let (mut slices, mut used, mut bytes) = ([IoSlice::new(&[]); AT_ONCE_PARTS_MAX], 0, 0);
    for reply in replies {
        let fits = reply.all_in_memory(|part| {
            let Some(slice) = slices.get_mut(used) else { return false };
            *slice = IoSlice::new(part);
            used += usize::from(!part.is_empty());
            bytes += part.len();
            true
        });
        if !fits {
            return AtOnce::Unsuited;
        }
    }
    slices_at_once(transport, &slices[..used], bytes)
}

#[inline(always)]
fn slices_at_once(transport: &Transport, slices: &[IoSlice<'_>], bytes: usize) -> AtOnce {
    if !(1..=AT_ONCE_BYTES_MAX).contains(&bytes) {
        return AtOnce::Unsuited;
    }
    if transport.send_with_others(slices).is_some() { AtOnce::InRing } else { AtOnce::Called(transport.send(slices, false)) }
}

/// What sending has waited for.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    /// For room in the socket.
    pub(super) reader_us: u64,
    /// For file parts to be read.
    pub(super) disk_us: u64,
}

/// Sends all parts in order, and adds its waits to `waits`. Calls `progress` with the number of bytes that the transport took in each step.
/// An error ends the connection.
pub(crate) async fn send_all(
    transport: &Transport,
    borrower: &Borrower,
    parts: &mut VecDeque<Chunk>,
    waits: &mut Waits,
    mut progress: impl FnMut(usize),
) -> io::Result<()> {
    let mut since_turn = 0;
    transport.socket().inspect(|socket| borrower.settle(*socket));
    sendfile::announce(parts.iter());
    // A piece of old records has megabytes. While the kernel copies it, neither the shard nor its write threads serve a producer.
    let gives_way = parts.iter().any(|part| part.len() >= SEND_STEP_BYTES) && backlog_meets_producers();
    let call_bytes = if gives_way { SENDFILE_SHORT_STEP_BYTES } else { SEND_CALL_BYTES_MAX };
    while let Some(front) = parts.front_mut() {
        if front.is_empty() {
            parts.pop_front();
            continue;
        }
        // A consumer of old records always has something to send, unlike most other tasks, so it yields after each file step.
        let turn_bytes = if matches!(front, Chunk::File(_)) { sendfile::step_bytes() } else { SEND_STEP_BYTES.min(call_bytes) };
        let (way, step) = match front {
            Chunk::File(span) => {
                let may_pin = |span: &_, bytes| borrower.pin(span, bytes);
                match busy::timed(&mut waits.disk_us, || sendfile::step(transport, span, turn_bytes, may_pin)).await {
                    Ok(Step::Sent(sent)) => (Counter::FileBytesSent, Ok(sent)),
                    Ok(Step::Read(bytes)) => {
                        parts.push_front(Chunk::Bytes(bytes));
                        continue;
                    }
                    Err(error) => (Counter::FileBytesSent, Err(error)),
                }
            }
            Chunk::Bytes(_) | Chunk::Tail(_) => {
                if gives_way {
                    sendfile::let_journal_run();
                }
                // Giving way takes calls that are too short to pay for a loan.
                match transport.plain_socket().filter(|_| !gives_way).and_then(|socket| borrower.send(socket, parts)) {
                    Some(lent) => (Counter::LentBytesSent, lent.inspect(|sent| remove_sent(parts, *sent))),
                    None => (Counter::CopiedBytesSent, send_memory(transport, parts, call_bytes).await),
                }
            }
        };
        match step {
            Ok(sent) => {
                progress(sent);
                borrower.count(sent);
                task_queue::count(way, sent as u64);
                let work = if way == Counter::LentBytesSent { sent / LENT_BYTES_PER_COPIED } else { sent };
                since_turn += work.max(SEND_CALL_BYTES);
                if since_turn >= turn_bytes || (!parts.is_empty() && stall::is_turn_used_up()) {
                    since_turn = 0;
                    task_queue::reactor_turn().await;
                }
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                since_turn = 0;
                busy::timed(&mut waits.reader_us, || transport.writable()).await?;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Sends the memory parts at the front with one call of up to `call_bytes`, and removes the sent bytes.
async fn send_memory(transport: &Transport, parts: &mut VecDeque<Chunk>, call_bytes: usize) -> io::Result<usize> {
    let sent = start_send(transport, parts, call_bytes).await?;
    remove_sent(parts, sent);
    Ok(sent)
}

fn start_send<'a>(
    transport: &'a Transport,
    parts: &VecDeque<Chunk>,
    call_bytes: usize,
) -> impl Future<Output = io::Result<usize>> + use<'a> {
    let mut slices = [IoSlice::new(&[]); SEND_PARTS_MAX];
    let mut used = 0;
    let mut bytes = 0;
    let mut more_after = false;
    for part in parts.iter().filter(|part| !part.is_empty()) {
        let Some(part) = part.memory() else {
            more_after = true;
            break;
        };
        if used == SEND_PARTS_MAX || bytes >= SEND_STEP_BYTES.min(call_bytes) {
            more_after = true;
            break;
        }
        let step = &part[..part.len().min(call_bytes - bytes)];
        more_after = step.len() < part.len();
        slices[used] = IoSlice::new(step);
        used += 1;
        bytes += step.len();
    }
    match (!more_after).then(|| transport.send_with_others(&slices[..used])).flatten() {
        Some(sending) => Either::Left(sending),
        None => Either::Right(ready(transport.send(&slices[..used], more_after))),
    }
}

pub(crate) fn remove_sent(parts: &mut VecDeque<Chunk>, sent: usize) {
    let mut left = sent;
    while let Some(front) = parts.front_mut() {
        let Some(rest) = left.checked_sub(front.len()) else {
            return match front {
                Chunk::Bytes(bytes) => bytes.advance(left),
                Chunk::Tail(slice) => slice.advance(left),
                Chunk::File(_) => debug_assert_eq!(left, 0),
            };
        };
        left = rest;
        parts.pop_front();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::{Bytes, BytesMut};
    use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
    use std::io::{Read, Seek, SeekFrom, Write};
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixStream;
    use std::sync::Arc;

    use crate::net::memory::MemorySocket;
    use crate::request::FileSpan;

    /// Memory and file parts, with most of the file not in the page cache, and the bytes that must arrive.
    fn parts() -> (VecDeque<Chunk>, Vec<u8>) {
        let mut file = tempfile::tempfile().unwrap();
        let file_bytes: Vec<u8> = (0..3_000_000u32).map(|i| (i / 7) as u8).collect();
        file.write_all(&file_bytes).unwrap();
        file.seek(SeekFrom::Start(0)).unwrap();
        file.sync_all().unwrap();
        posix_fadvise(&file, 1_000_000, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
        let file = Arc::new(OwnedFd::from(file));
        let mut parts = VecDeque::new();
        let mut expected = Vec::new();
        for i in 0..200u32 {
            let bytes: Vec<u8> = (0..(i * 37) % 5000).map(|b| (b + i) as u8).collect();
            expected.extend_from_slice(&bytes);
            parts.push_back(Chunk::Bytes(Bytes::from(bytes)));
            if i % 50 == 0 {
                let position = u64::from(i) * 1001;
                let len = 700_001;
                expected.extend_from_slice(&file_bytes[position as usize..position as usize + len]);
                parts.push_back(Chunk::File(FileSpan { file: file.clone(), position, len: len as u32, ahead: 0 }));
            }
        }
        (parts, expected)
    }

    /// Sends all parts, closes the transport and returns the number of bytes reported as sent.
    async fn send_and_close(transport: Transport, mut parts: VecDeque<Chunk>) -> usize {
        let mut sent = 0;
        send_all(&transport, &Borrower::default(), &mut parts, &mut Waits::default(), |n| sent += n).await.unwrap();
        assert!(parts.is_empty());
        sent
    }

    fn assert_same(got: &[u8], expected: &[u8]) {
        assert_eq!(got.len(), expected.len());
        assert!(got == expected, "content differs");
    }

    #[test]
    fn memory_and_file_parts_arrive_in_order_byte_by_byte_through_a_full_socket() {
        let (parts, expected) = parts();
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        ours.set_nonblocking(true).unwrap();
        let reader = std::thread::spawn(move || {
            let mut got = Vec::new();
            theirs.read_to_end(&mut got).unwrap();
            got
        });
        let sent = coreline_reactor::Executor::default()
            .run(async move { send_and_close(Transport::plain(OwnedFd::from(ours)), parts).await })
            .unwrap();
        assert_same(&reader.join().unwrap(), &expected);
        assert_eq!(sent, expected.len());
    }

    #[test]
    fn short_calls_cut_parts_anywhere_and_keep_their_order() {
        let (ours, theirs) = MemorySocket::pair(10_000);
        let (ours, theirs) = (Transport::Memory(ours), Transport::Memory(theirs));
        let mut parts: VecDeque<_> = ["ab", "cdefghijkl", "m", "nopq"].map(|part| Chunk::Bytes(part.into())).into();
        for expected in ["abcd", "efgh", "ijkl", "mnop", "q"] {
            futures_lite::future::block_on(send_memory(&ours, &mut parts, 4)).unwrap();
            let mut got = BytesMut::with_capacity(100);
            theirs.receive(&mut got, 100).unwrap();
            assert_eq!(got, expected);
        }
        assert!(parts.is_empty());
    }

    #[test]
    fn a_part_of_megabytes_takes_several_calls_although_the_socket_has_room() {
        let (ours, _theirs) = MemorySocket::pair(4 * SEND_CALL_BYTES_MAX);
        let mut parts = VecDeque::from([Chunk::Bytes(vec![0; 2 * SEND_CALL_BYTES_MAX + 1].into())]);
        let mut calls = Vec::new();
        let sending = async {
            send_all(&Transport::Memory(ours), &Borrower::default(), &mut parts, &mut Waits::default(), |bytes| calls.push(bytes)).await
        };
        coreline_reactor::Executor::default().run(sending).unwrap().unwrap();
        assert_eq!(calls, [SEND_CALL_BYTES_MAX, SEND_CALL_BYTES_MAX, 1]);
    }

    #[test]
    fn the_same_parts_arrive_through_a_full_queue_in_memory() {
        let (parts, expected) = parts();
        let (ours, theirs) = MemorySocket::pair(10_000);
        let theirs = Transport::Memory(theirs);
        let read_to_end = async {
            let mut got = BytesMut::new();
            loop {
                got.reserve(8192);
                match theirs.receive(&mut got, 8192) {
                    Ok(0) => return got,
                    Ok(_) => {}
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => theirs.readable().await.unwrap(),
                    Err(error) => panic!("{error}"),
                }
            }
        };
        let sending = send_and_close(Transport::Memory(ours), parts);
        let (sent, got) = coreline_reactor::Executor::default().run(async { futures_util::join!(sending, read_to_end) }).unwrap();
        assert_same(&got, &expected);
        assert_eq!(sent, expected.len());
    }
}
