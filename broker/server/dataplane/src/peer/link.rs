//! `Link`: one connection to another node, which carries frames. One task may send while another receives.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::Shutdown;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use coreline_wire::cluster::frame::{self, FRAME_BYTES_MAX, FrameHeader, HEADER_BYTES, PREFACE};
use coreline_wire::ids::BrokerId;
use serde::{Deserialize, Serialize};

use super::hello::Hello;
use super::secure;
use crate::net::receive_buffer::TLS_HANDSHAKE;
use crate::net::transport::{Arrival, Transport};
use crate::spare;
use crate::sys;

/// Memory for frames of unknown length.
const BUFFER_BYTES: usize = 16 * 1024;
/// Most memory that is taken for bytes that a header has announced and that have not arrived. It is also limited to the size of a frame
/// that has arrived.
const AHEAD_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Header and body of up to so many bytes are made without an allocation.
const SHORT_HEAD_BYTES: usize = 256;
/// Most slices in one system call.
const SLICES_MAX: usize = 512;

/// A received frame.
#[derive(Clone, Debug)]
pub struct Frame {
    /// What the body is.
    pub kind: u16,
    /// The number of a request, repeated by its answer.
    pub request: u32,
    /// The message.
    pub body: Bytes,
    /// The bytes after the message.
    pub raw: Bytes,
}

impl Frame {
    /// Checks and divides all bytes of a frame.
    pub(super) fn verified(header: &FrameHeader, mut bytes: Bytes) -> io::Result<Frame> {
        let mut body = bytes.split_to(HEADER_BYTES + header.body_bytes);
        frame::verify(&body).map_err(invalid)?;
        body.advance(HEADER_BYTES);
        Ok(Frame { kind: header.kind, request: header.request, body, raw: bytes })
    }

    /// The message in the body.
    ///
    /// # Errors
    /// `InvalidData` when the body is not such a message.
    pub fn decode<'a, M: Deserialize<'a>>(&'a self) -> io::Result<M> {
        postcard::from_bytes(&self.body).map_err(|error| invalid(format!("a frame of kind {} cannot be read: {error}", self.kind)))
    }
}

/// Header and body of a frame whose `raw_bytes` the caller sends after them.
pub fn frame_head<M: Serialize>(kind: u16, request: u32, body: &M, raw_bytes: usize) -> Bytes {
    let mut short = [0; SHORT_HEAD_BYTES];
    if let Some(head) = short_head(&mut short, (kind, request), body, raw_bytes) {
        let mut copy = spare::buffer(head.len());
        copy.extend_from_slice(head);
        return copy.freeze();
    }
    let mut head = postcard::to_extend(body, vec![0; HEADER_BYTES]).expect("messages have no sequences of unknown length");
    frame::seal(&mut head, kind, request, raw_bytes);
    head.into()
}

/// The same in `memory`, if it fits.
fn short_head<'a, M: Serialize>(memory: &'a mut [u8], (kind, request): (u16, u32), body: &M, raw_bytes: usize) -> Option<&'a [u8]> {
    let body_bytes = postcard::to_slice(body, &mut memory[HEADER_BYTES..]).ok()?.len();
    let head = &mut memory[..HEADER_BYTES + body_bytes];
    frame::seal(head, kind, request, raw_bytes);
    Some(head)
}

/// A connection after both Hellos.
pub struct Link {
    pub(super) stream: Stream,
    other: Hello,
    /// Nodes are known by the host names in their certificates, not by ids.
    by_name: bool,
    /// Counts this connection among the accepted ones of its shard.
    _counted: Option<Rc<()>>,
}

impl Link {
    pub(super) fn new(stream: Stream, other: Hello, counted: Option<Rc<()>>) -> Link {
        Link { stream, other, by_name: false, _counted: counted }
    }

    pub(super) fn known_by_name(self, by_name: bool) -> Link {
        Link { by_name, ..self }
    }

    /// The other node, as it was when the connection was made.
    pub fn other(&self) -> &Hello {
        &self.other
    }

    /// Whether the other end may speak for this node: if certificates have ids, only with that of this node.
    pub fn may_be(&self, node: BrokerId) -> bool {
        secure::may_be(&self.stream.transport, self.by_name, node)
    }

    /// Sends a frame. If the future is dropped in the middle of the frame, later calls fail.
    ///
    /// # Errors
    /// When the connection is lost.
    pub async fn send<M: Serialize>(&self, kind: u16, request: u32, body: &M, raw: &[Bytes]) -> io::Result<()> {
        let head = frame_head(kind, request, body, raw.iter().map(Bytes::len).sum());
        self.stream.send(&head, raw).await
    }

    /// Waits for the next frame. Nothing is lost if the future is dropped.
    ///
    /// # Errors
    /// `UnexpectedEof` when the connection is closed, `InvalidData` for bytes that are no frame.
    pub async fn receive(&self) -> io::Result<Frame> {
        self.stream.receive(FRAME_BYTES_MAX).await
    }

    /// The same without a future.
    #[inline]
    pub(crate) fn poll_receive(&self, cx: &mut Context<'_>) -> Poll<io::Result<Frame>> {
        self.stream.poll_frame(FRAME_BYTES_MAX, cx)
    }

    /// Bytes that have arrived of frames that were not received yet.
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.stream.received.borrow().len()
    }

    /// The byte stream, for sending raw parts.
    pub fn transport(&self) -> &Transport {
        &self.stream.transport
    }

    /// The kernel's counters of the connection; `None` in a simulation.
    pub fn counts(&self) -> Option<sys::TcpCounts> {
        sys::tcp_counts(self.stream.transport.socket()?)
    }

    /// Closes both directions and wakes the tasks that wait for them.
    pub fn close(&self) {
        self.stream.transport.shutdown(Shutdown::Both);
    }
}

/// Frames on a transport, also before the Hellos.
pub(super) struct Stream {
    pub(super) transport: Transport,
    received: RefCell<BytesMut>,
    /// Most bytes that were in the buffer at once.
    largest: Cell<usize>,
    /// A frame is partly sent.
    in_frame: Cell<bool>,
    /// The last read has taken all that had arrived, so another attempt would only cost a system call.
    is_emptied: Cell<bool>,
}

impl Stream {
    pub(super) fn new(transport: Transport) -> Stream {
        Stream {
            transport,
            received: RefCell::default(),
            largest: Cell::new(BUFFER_BYTES),
            in_frame: Cell::new(false),
            is_emptied: Cell::new(true),
        }
    }

    pub(super) async fn send(&self, head: &[u8], raw: &[Bytes]) -> io::Result<()> {
        if self.in_frame.replace(true) {
            return Err(io::Error::new(io::ErrorKind::BrokenPipe, "an earlier frame was not sent completely"));
        }
        let (mut only_head, mut all);
        let mut rest: &mut [IoSlice<'_>] = if raw.is_empty() {
            only_head = [IoSlice::new(head)];
            &mut only_head
        } else {
            all = Vec::from_iter([head].into_iter().chain(raw.iter().map(|part| &part[..])).map(IoSlice::new));
            &mut all
        };
        while !rest.is_empty() {
            match self.transport.send(&rest[..rest.len().min(SLICES_MAX)], false) {
                Ok(sent) => IoSlice::advance_slices(&mut rest, sent),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.transport.writable().await?,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.in_frame.set(false);
        Ok(())
    }

    pub(super) async fn receive_preface(&self) -> io::Result<()> {
        self.fill(PREFACE.len()).await?;
        let preface = self.received.borrow_mut().split_to(PREFACE.len());
        if preface.starts_with(&TLS_HANDSHAKE) {
            return Err(invalid(secure::TLS_REQUIRED));
        }
        if preface[..] == PREFACE { Ok(()) } else { Err(invalid("the other end does not speak the protocol between Coreline nodes")) }
    }

    pub(super) async fn receive(&self, limit: usize) -> io::Result<Frame> {
        poll_fn(|cx| self.poll_frame(limit, cx)).await
    }

    fn poll_frame(&self, limit: usize, cx: &mut Context<'_>) -> Poll<io::Result<Frame>> {
        ready!(self.poll_fill(HEADER_BYTES, cx))?;
        let header = self.header(limit)?;
        ready!(self.poll_fill(header.frame_bytes(), cx))?;
        Poll::Ready(Frame::verified(&header, self.split_off(header.frame_bytes())))
    }

    /// The header of the next frame. Its bytes stay in the buffer.
    pub(super) async fn peek_header(&self, limit: usize) -> io::Result<FrameHeader> {
        self.fill(HEADER_BYTES).await?;
        self.header(limit)
    }

    fn header(&self, limit: usize) -> io::Result<FrameHeader> {
        FrameHeader::read(self.received.borrow().first_chunk().expect("it has arrived"), limit).map_err(invalid)
    }

    /// Waits for so many bytes, and takes them.
    pub(super) async fn take(&self, bytes: usize) -> io::Result<Bytes> {
        self.fill(bytes).await?;
        Ok(self.split_off(bytes))
    }

    fn split_off(&self, bytes: usize) -> Bytes {
        self.largest.set(self.largest.get().max(bytes));
        self.received.borrow_mut().split_to(bytes).freeze()
    }

    async fn fill(&self, wanted: usize) -> io::Result<()> {
        poll_fn(|cx| self.poll_fill(wanted, cx)).await
    }

    /// Receives until `wanted` bytes are there.
    #[inline]
    fn poll_fill(&self, wanted: usize, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let missing = || wanted.saturating_sub(self.received.borrow().len());
        while let missing @ 1.. = missing() {
            if ready!(self.poll_bytes(missing, cx))? == Some(0) {
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed")));
            }
        }
        Poll::Ready(Ok(()))
    }

    /// One read, and its bytes if it has not been in vain.
    fn poll_bytes(&self, missing: usize, cx: &mut Context<'_>) -> Poll<io::Result<Option<usize>>> {
        let received = &mut *self.received.borrow_mut();
        if self.is_emptied.get() {
            let keep = |bytes: &[u8], _| {
                self.make_room(received, missing);
                received.extend_from_slice(bytes);
            };
            if let Arrival::Taken { bytes, emptied } = ready!(self.transport.poll_next_bytes(cx, keep))? {
                self.is_emptied.set(emptied);
                return Poll::Ready(Ok(Some(bytes)));
            }
        }
        self.make_room(received, missing);
        let most = missing.max(BUFFER_BYTES).min(received.capacity() - received.len());
        let read = match self.transport.receive(received, most) {
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => None,
            read => Some(read?),
        };
        self.is_emptied.set(read.is_none_or(|bytes| bytes < most));
        Poll::Ready(Ok(read))
    }

    fn make_room(&self, received: &mut BytesMut, missing: usize) {
        if received.capacity() - received.len() < missing.min(BUFFER_BYTES) || received.is_empty() {
            self.largest.set(self.largest.get().max(received.len()));
            received.reserve(missing.min(self.largest.get()).clamp(BUFFER_BYTES, AHEAD_BYTES_MAX));
        }
    }
}

fn invalid(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, poll_once, zip};

    use super::*;
    use crate::net::memory::MemorySocket;

    fn pair() -> (Link, Link) {
        let link = |socket| Link::new(Stream::new(Transport::Memory(socket)), Hello::new("n:1".into(), [1; 16], 1), None);
        let (a, b) = MemorySocket::pair(1000);
        (link(a), link(b))
    }

    #[test]
    fn frames_larger_than_the_socket_arrive_whole_although_the_receiver_gives_up_in_between() {
        let (a, b) = pair();
        let raw = [Bytes::from(vec![1; 70_000]), Bytes::new(), Bytes::from_static(b"end"), Bytes::new()];
        let sending = async {
            a.send(100, 7, &"first", &raw).await.expect("sent");
            a.send(101, 8, &5u32, &[]).await.expect("sent");
        };
        let receiving = async {
            assert!(poll_once(b.receive()).await.is_none());
            (b.receive().await.expect("a frame"), b.receive().await.expect("a frame"))
        };
        let ((), (first, second)) = block_on(zip(sending, receiving));
        assert_eq!((first.kind, first.request, first.decode::<&str>().expect("text")), (100, 7, "first"));
        assert_eq!(first.raw, raw.concat());
        assert_eq!((second.kind, second.decode::<u32>().expect("a number"), second.raw.len()), (101, 5, 0));
        a.close();
        assert_eq!(block_on(b.receive()).expect_err("closed").kind(), io::ErrorKind::UnexpectedEof);
    }

    #[test]
    fn a_long_frame_is_an_ordinary_one_to_the_other_end() {
        let (a, b) = pair();
        let exchanging = async {
            for bytes in [0, 65_513, 200_000] {
                let text = "x".repeat(bytes);
                let (sent, frame) = zip(a.send_long(2, 7, text.clone()), b.receive()).await;
                sent.unwrap();
                assert_eq!(frame.unwrap().decode::<&str>().unwrap(), text);
                let (sent, received) = zip(a.send(2, 7, &text, &[]), b.receive_long::<String>()).await;
                sent.unwrap();
                assert_eq!(received.unwrap(), text);
            }
            let mut damaged = frame_head(2, 7, &"text", 0).to_vec();
            damaged[HEADER_BYTES + 1] ^= 1;
            a.stream.send(&damaged, &[]).await.unwrap();
            assert_eq!(b.receive_long::<String>().await.unwrap_err().kind(), io::ErrorKind::InvalidData);
        };
        coreline_reactor::Executor::default().run(exchanging).unwrap();
    }

    #[test]
    fn nothing_follows_half_a_frame() {
        let (a, _b) = pair();
        assert!(block_on(poll_once(a.send(1, 1, &(), &[Bytes::from(vec![0; 5000])]))).is_none());
        assert_eq!(block_on(a.send(1, 2, &(), &[])).expect_err("refused").kind(), io::ErrorKind::BrokenPipe);
    }

    #[test]
    fn an_announced_length_takes_no_memory() {
        let (ours, theirs) = crate::net::memory::MemorySocket::pair(4096);
        let stream = Stream::new(Transport::Memory(ours));
        theirs.send(&[IoSlice::new(&frame_head(2, 0, &0u8, FRAME_BYTES_MAX - 1))]).unwrap();
        assert!(futures_lite::future::block_on(futures_lite::future::poll_once(stream.receive(FRAME_BYTES_MAX))).is_none());
        let received = stream.received.borrow();
        assert!(received.len() == HEADER_BYTES + 1 && received.capacity() <= 4 * BUFFER_BYTES, "{} bytes", received.capacity());
    }
}
